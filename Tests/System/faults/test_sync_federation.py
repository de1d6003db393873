"""A sync server whose users have spaces at a hostile home server, or do not read what they pull from it."""

import contextlib
import threading
import uuid

import cbor2
import pytest
from websockets.exceptions import ConnectionClosed
from websockets.sync.server import serve

from ..clients.sync_client_peer import User, compressed
from ..sync.accounts import IdentityProvider
from .sweep_sync import RESPONSE
from .test_sync_server import MIB, Client, Server, deaf_connection

CHUNK = 3
SPACE = str(uuid.uuid4())


def changes(space, *blobs):
    ends = {"space": space, "prev": 0, "cursor": 7}
    records = [("pull.record", {"space": space, "id": str(uuid.uuid4()), "blob": blob, "cursor": 7}) for blob in blobs]
    return [("pull.begin", ends | {"key_generation": 1}), *records, ("pull.commit", ends | {"count": len(blobs)})]


class Home:
    """Responds to every call with `chunks`."""

    chunks = ()

    def respond(self, socket):
        with contextlib.suppress(ConnectionClosed):
            for message in socket:
                call, chunks = cbor2.loads(message)["id"], self.chunks
                for name, data in chunks:
                    socket.send(cbor2.dumps({"type": CHUNK, "id": call, "name": name, "data": data}))
                socket.send(cbor2.dumps({"type": RESPONSE, "id": call, "result": {"_chunks": len(chunks)}}))


@pytest.fixture
def home():
    home = Home()
    with serve(home.respond, "127.0.0.1", 0, subprotocols=["betterbase-rpc-v1"], compression=None) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        home.address = f"127.0.0.1:{server.socket.getsockname()[1]}"
        yield home


@pytest.fixture
def server(folder, home):
    provider = IdentityProvider()
    provider.open()
    with Server(folder, provider.url) as node, node.sockets:
        # The running node must sign with a key of which it knew nothing at its start.
        node.start()
        node.run("sync", "federation-keygen", "--domain", "here.example.com")
        node.run("sync", "home", SPACE, home.address, "--root-key", compressed(User(provider.url, "root").key).hex())
        yield node
    provider.close()


def remote(user):
    """The entry for the space of the home server in a pull."""
    return {"id": SPACE, "since": 0, "ucan": User(user.issuer, "root").gives(user, "/space/read", SPACE)}


def test_a_home_server_cannot_send_chunks_of_other_spaces(server, home):
    alice = Client(server, "alice")
    entry = {"chain_seq": 1, "entry_hash": bytes(32), "payload": b"x"}
    file = {"id": str(uuid.uuid4()), "record_id": str(uuid.uuid4()), "dek": bytes(44), "cursor": 7}

    def every_kind(space):
        begin, record, commit = changes(space, b"x")
        member = ("pull.membership", {"space": space, "cursor": 7, "entries": [entry]})
        return [begin, record, member, ("pull.file", file | {"space": space}), commit]

    def pull(chunks):
        home.chunks = chunks
        assert alice.call("pull", spaces=[remote(alice)]) == {"_chunks": len(alice.chunks)}
        return alice.chunks

    own = every_kind(SPACE)
    invalid = [*every_kind(alice.space), ("pull.other", own[1][1]), ("pull.record", {"space": SPACE})]
    for chunk in invalid:
        assert pull([own[0], chunk, own[-1]]) == [own[0][1]]
    server.wait_for_lines("call to another server failed", count=len(invalid))
    # Some decoders drop the byte order mark of a key.
    assert pull([(name, data | {"\ufeffspace": alice.space}) for name, data in own]) == [data for _, data in own]


@pytest.mark.parametrize("mebibytes, ending", [(24, b"_chunks"), (150, b"rate_limited")])
def test_an_unread_pull_waits_in_the_share_of_its_user_and_delays_no_other(server, home, mebibytes, ending):
    alice, eve = Client(server, "alice"), User(server.issuer, "eve")
    home.chunks = changes(SPACE, *[bytes(3 * MIB)] * (mebibytes // 3))
    unread = deaf_connection(server, eve, "pull", spaces=[remote(eve)])
    blobs = [bytes([number]) * MIB for number in range(8)]
    home.chunks = changes(SPACE, *blobs)
    assert alice.call("pull", spaces=[remote(alice)]) == {"_chunks": 10}
    assert [chunk["blob"] for chunk in alice.chunks[1:-1]] == blobs
    # Alice did not have to wait until this connection was given up.
    received = b""
    while ending not in received:
        received = received[-len(ending) :] + (unread.recv(MIB) or pytest.fail("the connection has ended"))

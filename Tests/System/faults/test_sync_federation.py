"""A sync server whose users have spaces at a hostile home server, or do not read what they pull from it."""

import contextlib
import threading
import uuid

import cbor2
import pytest
from websockets.exceptions import ConnectionClosed
from websockets.sync.server import serve

from ..clients.sync_client_peer import User, change, compressed
from ..sync.accounts import IdentityProvider
from .sweep_sync import NOTIFICATION, RESPONSE
from .test_sync_server import MIB, Client, Server, deaf_connection

CHUNK = 3
SPACE = str(uuid.uuid4())


def changes(space, *blobs):
    ends = {"space": space, "prev": 0, "cursor": 7}
    records = [("pull.record", {"space": space, "id": str(uuid.uuid4()), "blob": blob, "cursor": 7}) for blob in blobs]
    return [("pull.begin", ends | {"epoch": 1, "key_generation": 1}), *records, ("pull.commit", ends | {"count": len(blobs)})]


class Home:
    """Responds to every pull with `chunks`. Its space changes during each call that subscribes."""

    chunks = revoked = ()
    cursor = 0

    def respond(self, socket):
        self.socket = socket
        with contextlib.suppress(ConnectionClosed):
            for call in map(cbor2.loads, socket):
                if "id" in call:
                    result = getattr(self, call["method"])(call, socket)
                    socket.send(cbor2.dumps({"type": RESPONSE, "id": call["id"], "result": result}))

    def pull(self, call, socket):
        for name, data in (chunks := self.chunks):
            socket.send(cbor2.dumps({"type": CHUNK, "id": call["id"], "name": name, "data": data}))
        return {"_chunks": len(chunks)}

    def push(self, call, socket):
        self.cursor += 1
        return {"ok": True, "cursor": self.cursor}

    def subscribe(self, call, socket):
        self.cursor += 1
        state = {"cursor": self.cursor, "key_generation": 1}
        notice = state | {"space": SPACE, "prev": self.cursor - 1, "records": []}
        socket.send(cbor2.dumps({"type": NOTIFICATION, "method": "sync", "params": notice}))
        if call["params"]["spaces"][0].get("ucan") in self.revoked:
            return {"spaces": [], "errors": [{"space": SPACE, "error": "forbidden"}]}
        return {"spaces": [state | {"id": SPACE, "token": "for a day"}]}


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
    """The entry for the space of the home server in a pull or a subscription."""
    return {"id": SPACE, "since": 0, "ucan": User(user.issuer, "root").gives(user, "/space/read", SPACE)}


def subscribe(client, home, entries):
    """Returns when the client has the notifications up to now."""
    for entry in entries:
        assert client.call("subscribe", spaces=[entry])["spaces"]
    while client.next_notification()["cursor"] < home.cursor:
        pass


def test_a_revoked_user_gets_no_notification_while_the_home_server_decides(server, home):
    eve = Client(server, "eve")
    entry = remote(eve)
    home.revoked = [entry["ucan"]]
    for _ in range(20):
        assert eve.call("subscribe", spaces=[entry])["errors"] == [{"space": SPACE, "error": "forbidden"}]
    assert eve.notifications == []


@pytest.mark.parametrize(("ucans", "revoked", "goes_on"), [(3, 0, True), (3, 1, False), (200, 0, False)])
def test_subscriptions_go_on_after_an_interruption_only_if_all_ucans_are_accepted_again(server, home, ucans, revoked, goes_on):
    eve = Client(server, "eve")
    entries = [remote(eve) for _ in range(ucans)]
    subscribe(eve, home, entries)
    home.revoked = [entry["ucan"] for entry in entries[:revoked]]
    home.socket.close()
    assert (eve.next_notification() is not None) == goes_on


def test_a_forwarded_push_is_announced_to_the_other_users_of_this_server(server, home):
    alice, bob = Client(server, "alice"), Client(server, "bob")
    subscribe(bob, home, [remote(bob)])
    ucan = User(alice.issuer, "root").gives(alice, "/space/write", SPACE)
    assert alice.call("push", space=SPACE, ucan=ucan, changes=[change(0, b"x")])["cursor"] == bob.next_notification()["cursor"]


def test_a_home_server_cannot_send_chunks_of_other_spaces(server, home):
    alice = Client(server, "alice")
    entry = {"chain_seq": 1, "entry_hash": bytes(32), "payload": b"x"}
    file = {"id": str(uuid.uuid4()), "record_id": str(uuid.uuid4()), "dek": bytes(44), "wrapped_dek": bytes(44), "cursor": 7}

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

"""The sync server with hostile users, damaged files and a log that has lost events."""

import base64
import contextlib
import hashlib
import shutil
import socket
import struct
import uuid
from concurrent.futures import ThreadPoolExecutor

import cbor2
import pytest
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

from ..clients.sync_client_peer import User, ask, change, compressed, url64
from ..harness import PATIENCE, Node, free_port
from ..harness.clock import Clock
from ..sync.accounts import IdentityProvider
from .sweep_sync import NOTIFICATION, REQUEST, RESPONSE, wrapped_key

MIB = 1 << 20
CONTENT_MAXIMUM = 4 * MIB - 4096
ORDER_OF_P256 = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551


class Server(Node):
    def __init__(self, folder, issuer):
        self.port, self.issuer, self.sockets = free_port(), issuer, contextlib.ExitStack()
        super().__init__(folder, {"sync.http.listen": f"127.0.0.1:{self.port}", "sync.issuers": [issuer]})

    def stop(self):
        self.sockets.close()
        super().stop()


class Client(User):
    """A user with a connection that accepts frames up to the documented limit."""

    def __init__(self, server, name):
        super().__init__(server.issuer, name)
        self.raw = server.sockets.enter_context(socket.create_connection(("127.0.0.1", server.port)))
        options = {"subprotocols": ["betterbase-rpc-v1"], "max_size": 4 * MIB, "open_timeout": PATIENCE, "ping_interval": None}
        self.socket = connect(f"ws://127.0.0.1:{server.port}/api/v1/ws", sock=self.raw, **options)
        server.sockets.callback(self.disconnect)
        self.notifications = []
        self.socket.send(cbor2.dumps({"type": NOTIFICATION, "method": "auth", "params": {"token": self.token()}}))

    def disconnect(self):
        with contextlib.suppress(OSError):
            self.raw.shutdown(socket.SHUT_RDWR)

    def call(self, method, name="1", **params):
        """Returns the result or the code of the error, and keeps the chunks and notifications."""
        self.socket.send(cbor2.dumps({"type": REQUEST, "id": name, "method": method, "params": params}))
        self.chunks = []
        while True:
            frame = cbor2.loads(self.socket.recv(PATIENCE))
            if frame and frame["type"] == RESPONSE:
                return frame["error"]["code"] if frame.get("error") else frame["result"]
            if frame and "data" in frame:
                self.chunks.append(frame["data"])
            if frame and frame["type"] == NOTIFICATION:
                self.notifications.append(frame["params"])

    def next_notification(self):
        """Returns its parameters, or None if the server ends the connection instead."""
        with contextlib.suppress(ConnectionClosed):
            while not self.notifications:
                if frame := cbor2.loads(self.socket.recv(PATIENCE)):
                    return frame["params"]
            return self.notifications.pop(0)

    def push(self, *blobs):
        return self.call("push", space=self.space, changes=[change(0, blob) for blob in blobs])

    def pull(self, since=0):
        self.call("pull", spaces=[{"id": self.space, "since": since}])
        return [chunk["blob"] for chunk in self.chunks if "blob" in chunk]


@pytest.fixture
def server(folder):
    provider = IdentityProvider()
    provider.open()
    with Server(folder, provider.url) as node, node.sockets:
        yield node.start()
    provider.close()


def twin(token):
    text, signature = token.rsplit(".", 1)
    signature = base64.urlsafe_b64decode(signature + "==")
    return f"{text}.{url64(signature[:32] + (ORDER_OF_P256 - int.from_bytes(signature[32:])).to_bytes(32))}"


def test_a_ucan_is_revoked_with_both_of_its_signatures(server):
    alice, eve, space = Client(server, "alice"), Client(server, "eve"), str(uuid.uuid4())
    alice.call("space.create", id=space, root_public_key=compressed(alice.key))
    own, given = alice.gives(alice, "/space/admin", space), alice.gives(eve, "/space/write", space)
    tokens = [given, twin(given), eve.gives(eve, "/space/write", space, [twin(given)], seconds=290)]

    def errors():
        return [eve.call("push", space=space, ucan=token, changes=[change(0, b"x")]).get("error") for token in tokens]

    assert errors() == [None] * 3
    alice.call("membership.revoke", space=space, ucan=own, ucan_cid=hashlib.sha256(given.encode()).hexdigest())
    assert errors() == ["forbidden"] * 3


def test_a_subscription_ends_with_its_ucan(server):
    server.stop()
    clock = Clock(server.folder)
    clock.control()
    server.start(env=clock.environment | {"FAKETIME_DONT_FAKE_MONOTONIC": 1})
    alice, eve, space = Client(server, "alice"), Client(server, "eve"), str(uuid.uuid4())
    alice.call("space.create", id=space, root_public_key=compressed(alice.key))
    spaces = [{"id": space, "since": 0, "ucan": alice.gives(eve, "/space/read", space, seconds=100)}]
    assert eve.call("subscribe", spaces=spaces)["spaces"]
    clock.advance(102)
    server.wait_until("the expiry", lambda: eve.call("pull", spaces=spaces) == {"_chunks": 0})
    assert alice.call("push", space=space, ucan=alice.gives(alice, "/space/write", space), changes=[change(0, b"x")])["ok"]
    assert eve.next_notification() is None


def test_only_an_administrator_revokes(server):
    alice, eve, space = Client(server, "alice"), Client(server, "eve"), str(uuid.uuid4())
    alice.call("space.create", id=space, root_public_key=compressed(alice.key))
    own = alice.gives(alice, "/space/admin", space)

    def push_after_revocation_with(permission):
        given = alice.gives(eve, permission, space)
        answer = eve.call("membership.revoke", space=space, ucan=given, ucan_cid=hashlib.sha256(own.encode()).hexdigest())
        return answer, alice.call("push", space=space, ucan=own, changes=[change(0, b"x")]).get("error")

    assert push_after_revocation_with("/space/write") == ("forbidden", None)
    assert push_after_revocation_with("/space/admin") == ({}, "forbidden")


def test_whatever_is_accepted_can_be_sent(server):
    alice, longest = Client(server, "alice"), bytes(CONTENT_MAXIMUM)

    def append(payload):
        digest = hashlib.sha256(payload).digest()
        return alice.call("membership.append", space=alice.space, expected_version=0, entry_hash=digest, payload=payload)

    assert append(longest + b"x") == alice.push(longest + b"x").get("error") == "payload_too_large"
    assert append(longest)["metadata_version"] == 1 and alice.push(longest)["ok"]
    assert alice.call("pull", name="n" * 1024, spaces=[{"id": alice.space, "since": 0}]) == {"_chunks": 4}
    assert len(alice.call("membership.list", space=alice.space)["entries"]) == 1
    for _ in range(33):
        alice.call("invitation.create", mailbox_id=alice.mailbox, payload="x" * (128 << 10))
    first = alice.call("invitation.list")["invitations"]
    assert len(first + alice.call("invitation.list", after=first[-1]["id"])["invitations"]) == 33
    with pytest.raises(ConnectionClosed):
        alice.call("pull", name="n" * 1025, spaces=[])


def test_a_space_counts_once_in_a_call(server):
    alice = Client(server, "alice")
    assert alice.push(b"x")["ok"]
    spaces = [{"id": name, "since": 0} for name in (alice.space, alice.space.upper())] * 500
    assert [space["id"] for space in alice.call("subscribe", spaces=spaces)["spaces"]] == [alice.space]
    assert alice.call("pull", spaces=spaces) == {"_chunks": 3}


def header(length):
    """The header of a binary frame whose mask changes nothing."""
    if length < 1 << 16:
        return struct.pack(">BBHI", 0x82, 0xFE, length, 0)
    return struct.pack(">BBQI", 0x82, 0xFF, length, 0)


def deaf_connection(server, user, method, **params):
    """Makes a call on a connection that reads no more than the first byte of the response."""
    raw = server.sockets.enter_context(socket.socket())
    raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    raw.settimeout(PATIENCE)
    raw.connect(("127.0.0.1", server.port))
    fields = "Host: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    fields += "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: betterbase-rpc-v1\r\n"
    raw.sendall(f"GET /api/v1/ws HTTP/1.1\r\n{fields}\r\n".encode())
    assert b" 101 " in raw.recv(4096)
    login = {"type": NOTIFICATION, "method": "auth", "params": {"token": user.token()}}
    for frame in map(cbor2.dumps, (login, {"type": REQUEST, "id": "n" * 126, "method": method, "params": params})):
        raw.sendall(header(len(frame)) + frame)
    assert raw.recv(1)
    return raw


def test_unread_responses_use_only_the_share_of_their_user(server):
    alice, eve, content = Client(server, "alice"), Client(server, "eve"), bytes(CONTENT_MAXIMUM)
    assert alice.push(content)["ok"] and eve.push(content, content)["ok"]

    def is_refused():
        for _ in range(4):
            deaf_connection(server, eve, "pull", spaces=[{"id": eve.space, "since": 0}])
        return server.metrics().get('varve_sync_calls_total{method="pull",outcome="rate_limited"}')

    assert any(is_refused() for _ in range(15))
    assert alice.pull() == [content]
    server.sockets.close()
    eve = Client(server, "eve")
    server.wait_until("the memory to be free again", lambda: eve.pull() == [content] * 2)


def test_unfinished_frames_use_only_the_share_of_their_user(server):
    alice = Client(server, "alice")
    for _ in range(5):
        deaf_connection(server, User(server.issuer, "eve"), "pull", spaces=[]).sendall(header(51 * MIB) + b"x")
    assert alice.pull() == []
    assert alice.push(bytes(3 * MIB), bytes(3 * MIB))["ok"]


def test_unread_pulls_do_not_occupy_the_readers_of_the_database(server):
    alice, eve = Client(server, "alice"), Client(server, "eve")
    assert eve.push(*[bytes(MIB)] * 16)["ok"]
    for _ in range(8):
        deaf_connection(server, eve, "pull", spaces=[{"id": eve.space, "since": 0}])
    assert alice.push(b"x")["ok"] and alice.pull() == [b"x"]
    # Nobody had to wait until one of these pulls was given up.
    assert not server.settle().metrics().get('varve_sync_calls_total{method="pull",outcome="internal"}')


def test_frames_below_the_size_of_a_record_count_in_the_share_of_their_user(server):
    alice, eve = Client(server, "alice"), Client(server, "eve")
    assert eve.pull() == []
    # These take the whole share. The server has seen the header when it responds to the ping before it.
    hoarders = [deaf_connection(server, eve, "pull", spaces=[]) for _ in range(32)]
    for raw in hoarders:
        raw.sendall(struct.pack(">BBI", 0x89, 0x84, 0) + b"ping" + header(4 * MIB))
        received = b""
        while b"ping" not in received:
            received += raw.recv(4096) or pytest.fail("the connection has ended")
    push = {"space": eve.space, "changes": [change(0, bytes(MIB))]}
    frame = cbor2.dumps({"type": REQUEST, "id": "1", "method": "push", "params": push})
    with ThreadPoolExecutor() as threads:
        sent = threads.submit(eve.socket.send, frame)
        assert alice.push(bytes(3 * MIB))["ok"]
        other = Client(server, "eve")
        assert other.pull() == []
        hoarders[0].close()
        sent.result(PATIENCE)
    server.wait_until("the push that had to wait", lambda: other.pull() == [bytes(MIB)])


def test_a_repeated_upload_replaces_a_content_that_was_never_recorded(server):
    alice, record = Client(server, "alice"), change(0, b"x")
    alice.call("push", space=alice.space, changes=[record])
    fields = {"X_Record_ID": record["id"], "X_Wrapped_DEK": base64.b64encode(wrapped_key(1)).decode()}
    for left in (b"with one key", b"of another size"):
        name = f"spaces/{alice.space}/files/{uuid.uuid4()}"
        stored = server.data / "files" / name
        stored.parent.mkdir(parents=True, exist_ok=True)
        stored.write_bytes(left)
        for method, body, response in (("PUT", b"with another", (201, b"")), ("GET", None, (200, b"with another"))):
            assert (
                ask(server.port, method, f"/api/v1/{name}", body, Authorization=f"Bearer {alice.token()}", **fields)[:2]
                == response
            )


def test_a_damaged_file_is_reported_and_can_be_uploaded_again(server):
    alice, record, content = Client(server, "alice"), change(0, b"x"), bytes(range(250)) * 20
    alice.call("push", space=alice.space, changes=[record])
    name = f"spaces/{alice.space}/files/{uuid.uuid4()}"
    stored = server.data / "files" / name

    def request(method, body=None, generation=1):
        fields = {"X_Record_ID": record["id"], "X_Wrapped_DEK": base64.b64encode(wrapped_key(generation)).decode()}
        return ask(server.port, method, f"/api/v1/{name}", body, Authorization=f"Bearer {alice.token()}", **fields)[:2]

    assert request("PUT", content)[0] == 201
    for damage, found in ((lambda: stored.write_bytes(content[:1000]), "1000 bytes"), (stored.unlink, "nothing")):
        damage()
        assert request("GET")[0] == request("HEAD")[0] == 500
        server.wait_for_lines("missing or damaged", path=name, found=found)
        assert request("PUT", content, generation=2)[0] == 409
        assert request("PUT", content)[0] == 204
        assert request("GET") == (200, content)
    assert request("PUT", bytes(len(content)))[0] == 204
    assert request("GET") == (200, content)


def test_renewed_cursors_are_later_than_those_that_a_restore_has_lost(server):
    Client(server, "alice").push(b"old")
    Client(server, "alice").pull(since=1 << 48)
    server.stop()
    copy = shutil.copytree(server.data, server.folder / "copy")
    cursor = 9
    # The second restore loses the first renewal as well.
    for _ in range(2):
        shutil.rmtree(server.data)
        shutil.copytree(copy, server.data)
        server.run("replay", "--projection", "sync", "--accept-loss")
        alice = Client(server.start(), "alice")
        assert alice.pull(since=cursor) == [b"old"]
        latest = alice.push(b"new")["cursor"]
        assert latest > cursor and alice.pull(since=cursor) == [b"old", b"new"]
        cursor = latest
        server.stop()


def test_commands_for_existing_spaces_create_nothing(folder):
    node = Node(folder)
    commands = [["federation-keys"], ["federation-retire", "key"], ["home", str(uuid.uuid4())]]
    for words in [*commands, ["export", "--to-database", "postgres://sync@127.0.0.1:1/sync"]]:
        assert "there is no log" in node.run("sync", *words, "--data", "typo", code=65).stderr
        assert not (node.folder / "typo").exists()
    node.run("cluster", "init", "lake")
    assert "no topic sync" in node.run("sync", "federation-keys", code=65).stderr
    node.run("sync", "migrate")
    node.run("sync", "federation-keys")


def segment_of(server):
    return next((server.data / "log" / "sync-0").glob("*.log"))


def lose(server, event):
    """Stops the server, damages the first event of a type, and accepts its loss. Returns the warnings."""
    server.stop()
    data = bytearray(segment_of(server).read_bytes())
    data[data.index(event)] ^= 1
    segment_of(server).write_bytes(data)
    server.run("log", "repair", "sync", "--yes")
    warnings = server.run("replay", "--projection", "sync", "--accept-loss").stderr
    assert "revoked again" in warnings
    return warnings


class SharedSpace:
    """A space with one record, whose second epoch has begun."""

    def __init__(self, owner):
        self.id, self.owner = str(uuid.uuid4()), owner
        owner.call("space.create", id=self.id, root_public_key=compressed(owner.key))
        assert self.push(owner, epoch=1)["ok"]
        self.call(owner, "epoch.begin", epoch=2, set_min_key_generation=True)

    def call(self, client, method, **params):
        return client.call(method, space=self.id, ucan=self.owner.gives(client, "/space/admin", self.id), **params)

    def push(self, client, epoch):
        return self.call(client, "push", changes=[change(0, b"x", dek=wrapped_key(epoch))])


def test_only_an_operator_unlocks_a_shared_space_whose_creation_is_lost(server):
    space = SharedSpace(Client(server, "alice"))
    assert f"varve sync home {space.id} --root-key" in lose(server, b".SpaceCreated")
    alice, eve = Client(server.start(), "alice"), Client(server, "eve")
    assert eve.call("space.create", id=space.id, root_public_key=compressed(eve.key)) == "conflict"
    assert space.push(alice, epoch=2)["error"] == "forbidden"
    server.run("sync", "home", space.id, "--root-key", compressed(space.owner.key).hex())
    assert space.push(alice, epoch=1)["error"] == "key_generation_stale"
    assert space.push(alice, epoch=2)["ok"]
    alice.call("pull", spaces=[{"id": space.id, "since": 0, "ucan": space.owner.gives(alice, "/space/read", space.id)}])
    assert sum("blob" in chunk for chunk in alice.chunks) == 2


@pytest.mark.parametrize("later", ["completion", "push"])
def test_a_later_event_restores_an_epoch_whose_beginning_is_lost(server, later):
    alice = Client(server, "alice")
    space = SharedSpace(alice)
    if later == "push":
        space.push(alice, epoch=2)
    else:
        space.call(alice, "epoch.complete", epoch=2)
    lose(server, b"EpochBegan")
    alice = Client(server.start(), "alice")
    assert space.push(alice, epoch=2)["ok"]
    assert space.push(alice, epoch=1)["error"] == "key_generation_stale"


def test_a_lost_purge_does_not_remove_a_later_file_with_the_same_id(server):
    def store(alice, name):
        record = change(0, b"x")
        cursor = alice.call("push", space=alice.space, changes=[record])["cursor"]
        fields = {"X_Record_ID": record["id"], "X_Wrapped_DEK": base64.b64encode(wrapped_key(1)).decode()}
        path, fields["Authorization"] = f"/api/v1/spaces/{alice.space}/files/{name}", f"Bearer {alice.token()}"
        server.wait_until("the upload", lambda: ask(server.port, "PUT", path, b"content", **fields)[0] == 201)
        return change(cursor, None, record["id"])

    def start_and_purge():
        server.start().wait_until("the purge", lambda: b"FilesPurged" in segment_of(server).read_bytes())

    alice, name = Client(server, "alice"), str(uuid.uuid4())
    alice.call("push", space=alice.space, changes=[store(alice, name)])
    server.stop()
    start_and_purge()
    alice = Client(server, "alice")
    store(alice, name)
    alice.call("push", space=alice.space, changes=[store(alice, uuid.uuid4())])
    lose(server, b"FilesPurged")
    start_and_purge()
    assert (server.data / "files" / "spaces" / alice.space / "files" / name).read_bytes() == b"content"


def test_a_personal_space_keeps_its_records_when_its_creation_is_lost(server):
    alice = Client(server, "alice")
    assert alice.pull() == []
    assert [alice.push(blob)["cursor"] for blob in (b"one", b"two")] == [1, 2]
    lose(server, b"PersonalSpaceCreated")
    alice = Client(server.start(), "alice")
    assert alice.push(b"three")["cursor"] == 3
    assert sorted(alice.pull()) == sorted([b"one", b"two", b"three"])


def test_an_operation_id_does_not_confirm_other_changes(server):
    anna, record = Client(server, "anna"), change(0, b"one")

    def push(record):
        return anna.call("push", space=anna.space, changes=[record], op_id=b"0123456789abcdef")

    first = push(record)
    for other in (change(0, b"one"), record | {"blob": b"two"}, record | {"expected_cursor": 1}):
        assert push(other).get("error") == "bad_request"
    assert first["ok"] and push(record) == first
    assert anna.pull() == [b"one"]

"""Sync servers among each other: one with none of our code calls ours and is called by it, and two of ours share a space."""

import asyncio
import base64
import hashlib
import http
import os
import signal
import time
import uuid

import cbor2
import pytest
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519
from websockets.asyncio.client import connect
from websockets.asyncio.server import serve
from websockets.exceptions import ConnectionClosed, InvalidStatus

from ..clients.sync_client_peer import Connection, User, ask, change, compressed, dek, url64
from ..harness import PATIENCE, free_port
from ..harness.certificates import Authority
from .server import eventually
from .sync_node import STORES, SyncNode, generate_key

PATH = "/api/v1/federation/ws"
COMPONENTS = '("@method" "@target-uri" "host")'


def base(url, host, parameters):
    return f'"@method": GET\n"@target-uri": {url}\n"host": {host}\n"@signature-params": {parameters}'.encode()


class Server:
    """A server that calls ours."""

    def __init__(self, name):
        self.key = ed25519.Ed25519PrivateKey.from_private_bytes(hashlib.sha256(name.encode()).digest())
        self.id = f"https://{name}.example.com/.well-known/jwks.json#key-1"

    def entry(self):
        public = self.key.public_key().public_bytes(serialization.Encoding.Raw, serialization.PublicFormat.Raw)
        return f"{self.id}={url64(public)}"

    def fields(self, port, created=None, keyid=None):
        created = created or int(time.time())
        parameters = f'{COMPONENTS};keyid="{keyid or self.id}";alg="ed25519";created={created}'
        text = base(f"wss://127.0.0.1:{port}{PATH}", f"127.0.0.1:{port}", parameters)
        signature = base64.b64encode(self.key.sign(text)).decode()
        return {"Signature-Input": f"sig={parameters}", "Signature": f"sig=:{signature}:"}

    async def open(self, port, **changes):
        # Two requests of one second have one signature, which is taken once.
        fields = changes.pop("fields", None) or self.fields(port, **changes)
        socket = await connect(
            f"ws://127.0.0.1:{port}{PATH}", subprotocols=["betterbase-rpc-v1"], additional_headers=fields, max_size=4 << 20
        )
        return Connection(socket)


async def refusal(attempt):
    try:
        await attempt
    except InvalidStatus as error:
        return error.response.status_code
    return None


@pytest.fixture(scope="module", params=STORES)
def port(request, module_folder, provider, postgres):
    """That of a node which trusts one server for each test."""
    settings = postgres.node_settings() | {
        "projections.store": request.param,
        "sync.federation.keys": ",".join(Server(name).entry() for name in ("entry", "records", "quotas")),
        "sync.federation.token_secret": "secret",
        "sync.federation.connections_maximum": 1,
        "sync.federation.spaces_maximum": 2,
        "sync.federation.records_per_hour_maximum": 5,
        "sync.federation.invitations_per_hour_maximum": 1,
    }
    node = SyncNode(module_folder / f"on-{request.param}", provider, settings).start()
    yield node.port
    node.stop_and_verify()


async def test_entry(port):
    """G1, G3, V1 to V4: who does not show a key that is trusted stays outside."""
    server = Server("entry")
    assert await refusal(connect(f"ws://127.0.0.1:{port}{PATH}")) == 400
    assert await refusal(connect(f"ws://127.0.0.1:{port}{PATH}", subprotocols=["betterbase-rpc-v1"])) == 401
    assert await refusal(server.open(port, created=int(time.time()) - 400)) == 401
    assert await refusal(server.open(port, keyid="invalid-key-id")) == 400
    assert await refusal(Server("stranger").open(port)) == 403
    fields = server.fields(port)
    assert (
        await refusal(server.open(port, fields=fields | {"Signature": "sig=:" + base64.b64encode(bytes(64)).decode() + ":"}))
        == 401
    )
    peer = await server.open(port, fields=fields)
    assert await refusal(server.open(port, fields=fields)) == 401, "a signature counts once"
    assert await peer.call("token.refresh", token="x") == ("method_not_found", "unknown method: token.refresh")
    await peer.socket.close()


async def test_records(port, alice, bob):
    """G4 to G6, G10, G11: what a person may, the server may for them."""
    a, peer = await Connection.open(port, alice.token()), await Server("records").open(port)
    space = str(uuid.uuid4())
    await a.call("space.create", id=space, root_public_key=compressed(alice.key))
    own = alice.gives(alice, "/space/admin", space)
    write = alice.gives(bob, "/space/write", space, [own])
    await a.call("subscribe", spaces=[{"id": space, "since": 0, "ucan": own}])
    first = await peer.call("subscribe", spaces=[{"id": space, "since": 0, "ucan": write}])
    token = first["spaces"][0]["token"]
    assert len(base64.urlsafe_b64decode(token + "=" * (-len(token) % 4))) == 105, first
    again = await peer.call(
        "subscribe", spaces=[{"id": space, "since": 0, "token": token}, {"id": alice.space, "since": 0, "token": token}]
    )
    assert again["spaces"][0]["cursor"] == 0 and again["errors"] == [{"space": alice.space, "error": "forbidden"}], again
    assert (await peer.call("subscribe", spaces=[{"id": space, "since": 0}]))["errors"][0]["error"] == "bad_request"
    assert (await peer.call("subscribe", spaces=[{"id": space, "since": 0}] * 1001))[0] == "bad_request"
    changes = [change(0, b"from afar", dek=dek(1))]
    assert await peer.call("push", space=space, changes=changes) == {"ok": False, "error": "forbidden"}
    assert await peer.call("push", space=str(uuid.uuid4()), ucan=write, changes=changes) == {"ok": False, "error": "not_found"}
    assert await peer.call("push", space=space, ucan=write, changes=changes) == {"ok": True, "cursor": 1}
    assert (await a.hear("sync"))["records"][0]["blob"] == b"from afar"
    assert await peer.call("pull", spaces=[{"id": space, "since": 0, "ucan": write}, {"id": alice.space, "since": 0}]) == {
        "_chunks": 3
    }
    assert [name for name, _ in peer.chunks] == ["pull.begin", "pull.record", "pull.commit"], peer.chunks
    assert (await a.call("push", space=space, ucan=own, changes=[change(0, b"from here", dek=dek(1))]))["cursor"] == 2
    assert (await peer.hear("sync"))["records"][0]["blob"] == b"from here"
    # N-9: the space is ours, and nobody else has anything to say about it.
    told = {"space": space, "prev": 2, "cursor": 3, "epoch": 1, "key_generation": 1, "records": []}
    await peer.send({"type": 2, "method": "sync", "params": told})
    assert (await peer.call("push", space=space, ucan=write, changes=[change(0, b"last", dek=dek(1))]))["cursor"] == 3
    assert (await a.hear("sync"))["records"][0]["blob"] == b"last"
    await a.socket.close()
    await peer.socket.close()


async def test_quotas(port, alice, bob):
    """G7, G8, G12 to G14, A3, A8 to A12: servers may ask for so much, and users see how much they did."""
    server = Server("quotas")
    a, peer = await Connection.open(port, alice.token()), await server.open(port)
    assert await peer.call("fed.invitation", mailbox_id=bob.mailbox, payload="come") == {"ok": True}
    assert await peer.call("fed.invitation", mailbox_id=bob.mailbox, payload="come") == (
        "rate_limited",
        "invitation quota exceeded",
    )
    spaces = [str(uuid.uuid4()) for _ in range(3)]
    for space in spaces:
        await a.call("space.create", id=space, root_public_key=compressed(alice.key))
    entries = [{"id": space, "since": 0, "ucan": alice.gives(bob, "/space/write", space)} for space in spaces]
    assert "errors" not in await peer.call("subscribe", spaces=entries[:2])
    assert await peer.call("subscribe", spaces=entries[2:]) == ("rate_limited", "space subscription quota exceeded")
    await peer.send({"type": 2, "method": "unsubscribe", "params": {"spaces": spaces[:1]}})
    assert "errors" not in await peer.call("subscribe", spaces=entries[2:])
    changes = [change(0, b"1234", dek=dek(1)) for _ in range(6)]
    push = {"space": spaces[0], "ucan": entries[0]["ucan"]}
    assert await peer.call("push", changes=changes, **push) == ("rate_limited", "record push quota exceeded")
    assert (await peer.call("push", changes=changes[:5], **push))["cursor"] == 1
    await asyncio.sleep(1.1)  # for another signature
    try:
        await (await server.open(port)).receive()
        raise AssertionError("one connection too many was let in")
    except ConnectionClosed as end:
        assert (end.rcvd.code, end.rcvd.reason) == (4003, "too many federation connections"), end.rcvd
    bearer = f"Bearer {alice.token()}"
    assert ask(port, "GET", "/api/v1/federation/trusted")[0] == 401
    status, body, _ = ask(port, "GET", "/api/v1/federation/trusted", Authorization=bearer)
    assert (status, body) == (200, b'{"domains":["entry.example.com","quotas.example.com","records.example.com"]}'), body
    status, body, _ = ask(port, "GET", "/api/v1/federation/status/QUOTAS.example.com", Authorization=bearer)
    assert body == (
        b'{"domain":"quotas.example.com","connections":1,"spaces":2,"records_this_hour":5,"bytes_this_hour":240,'
        b'"invitations_this_hour":1}'
    ), body
    assert ask(port, "GET", "/api/v1/federation/status/other.example.com", Authorization=bearer)[0] == 404
    assert ask(port, "GET", "/health")[1] == b'{"status":"healthy","federation":{"enabled":true,"peer_count":3,"connections":1}}'
    await a.socket.close()
    await peer.socket.close()


class Home:
    """A server that is called by ours. It knows one space, and loses its connection at the first push."""

    def __init__(self, entry):
        self.id, key = entry.split("=", 1)
        self.key = ed25519.Ed25519PublicKey.from_public_bytes(base64.urlsafe_b64decode(key + "=" * (-len(key) % 4)))
        self.calls, self.subscriber, self.refused = [], None, 0

    def check(self, connection, request):
        host, parameters = request.headers["Host"], request.headers["Signature-Input"].removeprefix("sig=")
        signature = base64.b64decode(request.headers["Signature"].removeprefix("sig=:").removesuffix(":"))
        try:
            assert f'keyid="{self.id}"' in parameters and request.path == PATH, parameters
            self.key.verify(signature, base(f"ws://{host}{request.path}", host, parameters))
        except (AssertionError, InvalidSignature):
            self.refused += 1
            return connection.respond(http.HTTPStatus.UNAUTHORIZED, "")

    async def serve(self, socket):
        async for data in socket:
            frame = cbor2.loads(data)
            if frame["type"] != 0:
                continue
            self.calls.append((frame["method"], frame["id"], frame["params"]))
            if frame["method"] == "subscribe":
                self.subscriber = socket
            if frame["method"] == "push" and [call[0] for call in self.calls].count("push") == 1:
                await socket.close(1011)
                return
            for name, data in self.chunks(frame):
                await socket.send(cbor2.dumps({"type": 3, "id": frame["id"], "name": name, "data": data}))
            await socket.send(cbor2.dumps({"type": 1, "id": frame["id"], "result": self.answer(frame)}))

    def chunks(self, frame):
        if frame["method"] != "pull":
            return []
        space = frame["params"]["spaces"][0]["id"]
        record = {"space": space, "id": str(uuid.uuid4()), "blob": b"there", "cursor": 241}
        return [
            ("pull.begin", {"space": space, "prev": 0, "cursor": 241, "key_generation": 1}),
            ("pull.record", record),
            ("pull.commit", {"space": space, "prev": 0, "cursor": 241, "count": 1}),
        ]

    def answer(self, frame):
        if frame["method"] == "subscribe":
            return {
                "spaces": [
                    {"id": space["id"], "cursor": 42, "key_generation": 3, "rewrap_epoch": 2, "token": "shown again"}
                    for space in frame["params"]["spaces"]
                ]
            }
        return {"push": {"ok": True, "cursor": 901}, "pull": {"_chunks": 3}, "fed.invitation": {"ok": True}}[frame["method"]]


async def protects_the_pulls_of_a_betterbase_client(client, home, space, ucan):
    async def heard_of(cursor):
        notice = {"space": space, "prev": cursor - 1, "cursor": cursor, "key_generation": 3, "records": []}
        await home.subscriber.send(cbor2.dumps({"type": 2, "method": "sync", "params": notice}))
        return (await asyncio.wait_for(client.hear("sync"), PATIENCE))["cursor"]

    spaces, unreached = [{"id": space, "since": 0, "ucan": ucan}], 2**53 - 1
    # The server recognizes the client by this form of an ID.
    await client.send({"type": 0, "id": "rpc-1-mjk2p0x1", "method": "pull", "params": {"spaces": []}})
    await client.call("subscribe", spaces=spaces)
    assert await heard_of(2**63 - 1) == unreached
    await client.call("pull", spaces=spaces)
    assert await heard_of(241) == unreached, "the client ignores the cursor that its pull has reached"
    await client.socket.close()


async def test_a_space_with_another_home(folder, provider, alice, bob):
    """R23 to R25, R51, R52, R65, R66, R69, R70, M1 to M8: a space of another server is used by way of this one."""
    node, root, space = SyncNode(folder, provider), User(provider.url, "root"), str(uuid.uuid4())
    there = Home(generate_key(node, "--domain here.example.com --kid one")["trusted_keys_entry"])
    async with serve(
        there.serve, "127.0.0.1", free_port(), subprotocols=["betterbase-rpc-v1"], process_request=there.check
    ) as server:
        here = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        node.enter(f"sync home {space} {here} --root-key {compressed(root.key).hex()}")
        node.settings["sync.federation.servers"] = here
        a, ucan = await Connection.open(node.start().port, alice.token()), root.gives(alice, "/space/write", space)
        told = await a.call("subscribe", spaces=[{"id": space, "since": 11, "ucan": ucan}, {"id": alice.space, "since": 0}])
        assert {entry["id"]: entry["cursor"] for entry in told["spaces"]} == {space: 42, alice.space: 0}, told
        assert "token" not in told["spaces"][0] and there.calls[0][2] == {"spaces": [{"id": space, "since": 11, "ucan": ucan}]}, (
            there.calls
        )
        notice = {"space": space, "prev": 42, "cursor": 43, "key_generation": 3, "records": []}
        await there.subscriber.send(cbor2.dumps({"type": 2, "method": "sync", "params": notice}))
        assert await a.hear("sync") == notice | {"epoch": 3}
        record = change(0, b"x", wrapped_dek=dek(3))
        pushed = await a.call("push", space=space, ucan=ucan, changes=[record])
        assert pushed == {"ok": True, "cursor": 901}, pushed
        pushes = [call for call in there.calls if call[0] == "push"]
        assert len(pushes) == 2 and pushes[0] == pushes[1], "the same push, by the same name"
        assert pushes[0][2]["changes"] == [record | {"dek": record["wrapped_dek"]}], "a server of February needs its own name"
        # The subscription is made again with the UCAN, which may have been revoked meanwhile.
        await eventually("the subscription", lambda: [call[0] for call in there.calls].count("subscribe") >= 3)
        restored = [call[2] for call in there.calls if call[0] == "subscribe"][2]
        assert restored == {"spaces": [{"id": space, "since": 0, "ucan": ucan}]}, restored
        assert await a.call("pull", spaces=[{"id": space, "since": 0, "ucan": ucan}]) == {"_chunks": 3}
        assert a.chunks[1][1]["blob"] == b"there", a.chunks
        made = await a.call("invitation.create", mailbox_id=bob.mailbox, payload="come", server=here)
        assert made == {"id": "forwarded", "payload": "come", "created_at": "", "expires_at": ""}, made
        assert there.calls[-1][2] == {"mailbox_id": bob.mailbox, "payload": "come"}, there.calls[-1]
        calls = len(there.calls)
        refused = await a.call("invitation.create", mailbox_id=bob.mailbox, payload="come", server="other.example.com")
        assert refused[0] == "bad_request" and len(there.calls) == calls, refused
        refused = await a.call("membership.list", space=space, ucan=ucan)
        assert refused[0] == "bad_request", refused
        await protects_the_pulls_of_a_betterbase_client(await Connection.open(node.port, alice.token()), there, space, ucan)
        assert there.refused == 0
        server.close()
        await server.wait_closed()
        assert (await a.call("push", space=space, ucan=ucan, changes=[change(0, b"x", dek=dek(3))])) == {
            "ok": False,
            "error": "internal",
        }
        assert await a.call("pull", spaces=[{"id": space, "since": 0, "ucan": ucan}]) == {"_chunks": 0}
        told = await a.call("subscribe", spaces=[{"id": space, "since": 0, "ucan": ucan}, {"id": alice.space, "since": 0}])
        assert told["errors"] == [{"space": space, "error": "internal"}] and len(told["spaces"]) == 1, told
        await a.socket.close()
    node.stop_and_verify()


async def test_users_of_two_servers_share_a_space_through_tls_a_restart_and_a_pause(folder, provider, alice, bob, monkeypatch):
    authority, space, pushed = Authority(folder / "authority"), str(uuid.uuid4()), []
    monkeypatch.setenv("SYNC_AUTHORITY", str(authority.certificate))
    tls = authority.settings("sync") | {"sync.federation.ca_file": authority.certificate}
    his = SyncNode(folder / "his", provider, tls)
    key = generate_key(his, "--domain localhost")["trusted_keys_entry"]
    hers = SyncNode(folder / "hers", provider, tls | {"sync.federation.keys": key, "sync.federation.token_secret": "secret"})
    own = alice.gives(alice, "/space/admin", space)
    write = alice.gives(bob, "/space/write", space, [own])

    async def push(connection, ucan):
        pushed.append(os.urandom(8))
        assert (await connection.call("push", space=space, ucan=ucan, changes=[change(0, pushed[-1], dek=dek(1))]))["ok"]

    async def bob_gets_a_push_of_alice():
        a = await Connection.open(hers.port, alice.token())
        await push(a, own)
        await a.socket.close()
        # Either the change itself or, when it came before the servers had found each other again, that there was one.
        await b.hear("sync")
        await b.call("pull", spaces=[{"id": space, "since": 0, "ucan": write}])
        assert [data["blob"] for name, data in b.chunks if name == "pull.record"] == pushed

    a = await Connection.open(hers.start().port, alice.token())
    assert (await a.call("space.create", id=space, root_public_key=compressed(alice.key)))["id"] == space
    his.enter(f"sync home {space} https://localhost:{hers.port} --root-key {compressed(alice.key).hex()}")
    b = await Connection.open(his.start().port, bob.token())
    assert "errors" not in await b.call("subscribe", spaces=[{"id": space, "since": 0, "ucan": write}])
    await push(a, own)
    assert (await b.hear("sync"))["records"][0]["blob"] == pushed[-1]
    await push(b, write)

    hers.kill()
    hers.start()
    await bob_gets_a_push_of_alice()
    # Her server goes on as soon as Alice waits for it.
    hers.process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, hers.process.pid, os.WSTOPPED)
    asyncio.get_running_loop().call_soon(hers.process.send_signal, signal.SIGCONT)
    await bob_gets_a_push_of_alice()
    await b.socket.close()
    his.stop_and_verify()
    hers.stop_and_verify()

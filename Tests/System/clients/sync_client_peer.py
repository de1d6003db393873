"""A client of the sync server, an identity provider and holders of UCANs, made of websockets, cbor2 and cryptography alone.

Each of the SCENARIOS takes the port of a server and two new users, and checks that the server follows the protocol.
"""

import asyncio
import base64
import hashlib
import http.client
import http.server
import json
import os
import ssl
import time
import uuid

import cbor2
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, utils
from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosed

SECRET = 0xD562690156C02AD6374B563A90843F55E62968F5D324CC6A25061DCCA9251046
BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"


def url64(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def sign(key, header, payload):
    text = url64(json.dumps(header).encode()) + "." + url64(json.dumps(payload).encode())
    r, s = utils.decode_dss_signature(key.sign(text.encode(), ec.ECDSA(hashes.SHA256())))
    return text + "." + url64(r.to_bytes(32, "big") + s.to_bytes(32, "big"))


def compressed(key):
    return key.public_key().public_bytes(serialization.Encoding.X962, serialization.PublicFormat.CompressedPoint)


def did(key):
    number, text = int.from_bytes(b"\x80\x24" + compressed(key), "big"), ""
    while number:
        number, digit = divmod(number, 58)
        text = BASE58[digit] + text
    return "did:key:z" + text


class Issuer(http.server.BaseHTTPRequestHandler):
    key = ec.derive_private_key(SECRET, ec.SECP256R1())

    def do_GET(self):
        numbers = self.key.public_key().public_numbers()
        keys = [
            {"kty": "RSA", "kid": "other", "n": "AQAB", "e": "AQAB"},
            {
                "kty": "EC",
                "crv": "P-256",
                "kid": "key-1",
                "alg": "ES256",
                "use": "sig",
                "x": url64(numbers.x.to_bytes(32, "big")),
                "y": url64(numbers.y.to_bytes(32, "big")),
            },
        ]
        body = json.dumps({"keys": keys}).encode()
        self.send_response(200 if self.path == "/.well-known/jwks.json" else 404)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class User:
    """Somebody with a token and a key."""

    def __init__(self, issuer, name, scope="sync files"):
        self.issuer, self.name, self.scope = issuer, name, scope
        # The same person has the same key in every run.
        number = int.from_bytes(hashlib.sha256(f"{issuer} {name}".encode()).digest()[:31], "big")
        self.key = ec.derive_private_key(number, ec.SECP256R1())
        namespace = uuid.uuid5(uuid.NAMESPACE_DNS, "betterbase.dev")
        self.space = str(uuid.uuid5(namespace, f"{issuer}\0{name}\0app"))
        self.mailbox = hashlib.sha256(name.encode()).hexdigest()

    def token(self, **changes):
        claims = {
            "iss": self.issuer,
            "sub": self.name,
            "client_id": "app",
            "scope": self.scope,
            "exp": int(time.time()) + 600,
            "personal_space_id": self.space,
            "did": did(self.key),
            "mailbox_id": self.mailbox,
            "aud": ["sync"],
        }
        return sign(Issuer.key, {"alg": "ES256", "kid": "key-1"}, claims | changes)

    def gives(self, other, command, space, proofs=(), seconds=300):
        # A UCAN is invalid if it outlasts its proof, which may be from the second before.
        ends = [json.loads(base64.urlsafe_b64decode(proof.split(".")[1] + "=="))["exp"] for proof in proofs]
        return sign(
            self.key,
            {"alg": "ES256", "typ": "JWT"},
            {
                "iss": did(self.key),
                "aud": [did(other.key)],
                "cmd": command,
                "with": f"space:{space}",
                "nonce": os.urandom(8).hex(),
                "exp": min([int(time.time()) + seconds, *ends]),
                "prf": list(proofs),
            },
        )


class Connection:
    def __init__(self, socket):
        self.socket, self.told, self.number = socket, [], 0

    @classmethod
    async def open(cls, port, token, **options):
        authority, trust = os.environ.get("SYNC_AUTHORITY"), {}
        if authority:
            trust = {"ssl": ssl.create_default_context(cafile=authority)}
        url = f"{'wss://localhost' if authority else 'ws://127.0.0.1'}:{port}/api/v1/ws"
        try:
            socket = await connect(url, subprotocols=["betterbase-rpc-v1"], max_size=4 << 20, **trust, **options)
        except EOFError as error:
            # A server that ends during the handshake closes or resets the connection, and callers treat both alike.
            raise ConnectionResetError(error) from error
        connection = cls(socket)
        await connection.send({"type": 2, "method": "auth", "params": {"token": token}})
        return connection

    async def send(self, frame):
        await self.socket.send(cbor2.dumps(frame, canonical=True))

    async def receive(self):
        while True:
            async with asyncio.timeout(120):
                data = await self.socket.recv()
            if data != b"\xf6":
                return cbor2.loads(data)

    async def call(self, method, **params):
        """The result, or the error's code and message, and the chunks."""
        self.number += 1
        name, chunks = f"rpc-{self.number}", []
        await self.send({"type": 0, "id": name, "method": method, "params": params})
        while True:
            frame = await self.receive()
            if frame["type"] == 2:
                self.told.append(frame)
            elif frame["type"] == 3:
                chunks.append((frame["name"], frame["data"]))
            elif frame["id"] == name:
                self.chunks = chunks
                error = frame.get("error")
                return (error["code"], error["message"]) if error else frame["result"]

    async def hear(self, method):
        """The next notification of a method."""
        while True:
            for place, frame in enumerate(self.told):
                if frame["method"] == method:
                    return self.told.pop(place)["params"]
            self.told.append(await self.receive())


def change(expected, blob, record=None, **more):
    return {"id": record or str(uuid.uuid4()), "blob": blob, "expected_cursor": expected} | more


def dek(epoch):
    return epoch.to_bytes(4, "big") + os.urandom(40)


def ask(port, method, path, body=None, **fields):
    connection = http.client.HTTPConnection("127.0.0.1", int(port), timeout=120)
    connection.request(method, path, body, {name.replace("_", "-"): value for name, value in fields.items()})
    answer = connection.getresponse()
    return answer.status, answer.read(), {name.lower(): value for name, value in answer.getheaders()}


async def own_space(port, alice, bob):
    "R61, R64, R67, P10: records are pushed, told of and pulled"
    a, b = await Connection.open(port, alice.token()), await Connection.open(port, alice.token())
    result = await b.call(
        "subscribe", spaces=[{"id": alice.space, "since": 0, "ucan": cbor2.undefined, "presence": cbor2.undefined}]
    )
    assert result == {"spaces": [{"id": alice.space, "cursor": 0, "epoch": 1, "key_generation": 1}]}, result
    one = change(0, b"\1\2\3")
    assert await a.call("push", space=alice.space, changes=[one]) == {"ok": True, "cursor": 1}
    told = await b.hear("sync")
    assert (told["prev"], told["cursor"], told["key_generation"]) == (0, 1, 1), told
    assert told["records"] == [{"id": one["id"], "blob": b"\1\2\3", "cursor": 1}], told
    assert await a.call("push", space=alice.space, changes=[one]) == {"ok": False, "error": "conflict"}
    assert await a.call("push", space=alice.space, changes=[change(1, None, one["id"])]) == {"ok": True, "cursor": 2}
    assert await b.call("pull", spaces=[{"id": alice.space, "since": 1}]) == {"_chunks": 3}
    assert [name for name, _ in b.chunks] == ["pull.begin", "pull.record", "pull.commit"], b.chunks
    assert b.chunks[1][1] == {"space": alice.space, "id": one["id"], "cursor": 2, "deleted": True}, b.chunks
    assert await b.call("pull", spaces=[{"id": alice.space, "since": 0}]) == {"_chunks": 2}
    await a.socket.close()
    await b.socket.close()


async def repeated_push(port, alice, bob):
    "a push whose answer was lost is answered again and not done again"
    a = await Connection.open(port, alice.token())
    params = {"space": alice.space, "changes": [change(0, b"x")], "op_id": os.urandom(16)}
    first = await a.call("push", **params)
    assert first["ok"] and await a.call("push", **params) == first, first
    await a.socket.close()


async def shared_space(port, alice, bob):
    "R5, R10, R15, R55, R57, R63, R71: a space is shared, and a token taken back"
    a, b = await Connection.open(port, alice.token()), await Connection.open(port, bob.token())
    space = str(uuid.uuid4())
    root = compressed(alice.key)
    assert await a.call("space.create", id=space, root_public_key=root) == {"id": space, "epoch": 1, "key_generation": 1}
    assert await a.call("space.create", id=space, root_public_key=root) == ("conflict", "space already exists")
    own = alice.gives(alice, "/space/admin", space)
    read, write = (alice.gives(bob, f"/space/{word}", space, [own]) for word in ("read", "write"))
    refused = await b.call("subscribe", spaces=[{"id": space, "since": 0}])
    assert refused == {"spaces": [], "errors": [{"space": space, "error": "forbidden"}]}, refused
    assert (await b.call("subscribe", spaces=[{"id": space, "since": 0, "ucan": read}]))["spaces"][0]["cursor"] == 0
    changes = [change(0, b"hello", dek=dek(1))]
    assert await b.call("push", space=space, ucan=read, changes=changes) == {"ok": False, "error": "forbidden"}
    assert await a.call("push", space=space, ucan=own, changes=changes) == {"ok": True, "cursor": 1}
    assert (await b.hear("sync"))["records"][0]["blob"] == b"hello"
    assert await b.call("push", space=space, ucan=write, changes=[change(0, b"", dek=dek(1))]) == {"ok": True, "cursor": 2}
    token = hashlib.sha256(read.encode()).hexdigest()
    assert await a.call("membership.revoke", space=space, ucan=own, ucan_cid=token) == {}
    assert await b.hear("revoked") == {"space": space, "reason": "ucan_revoked"}
    refused = await b.call("pull", spaces=[{"id": space, "since": 0, "ucan": read}])
    assert refused == {"_chunks": 0}, refused
    # The subscription went with the token: the next change is not told.
    assert await a.call("push", space=space, ucan=own, changes=[change(0, b"secret", dek=dek(1))]) == {"ok": True, "cursor": 3}
    await b.call("push", space=bob.space, changes=[])
    assert not [frame for frame in b.told if frame["method"] == "sync"], b.told
    await a.socket.close()
    await b.socket.close()


async def members_and_keys(port, alice, bob):
    "R12 to R14, R34 to R41: entries are chained, keys are wrapped anew"
    a = await Connection.open(port, alice.token())
    space = str(uuid.uuid4())
    await a.call("space.create", id=space, root_public_key=compressed(alice.key))
    own, previous = alice.gives(alice, "/space/admin", space), None
    for version in range(3):
        payload = f"member {version}".encode()
        digest = hashlib.sha256(payload).digest()
        entry = {"space": space, "ucan": own, "expected_version": version, "entry_hash": digest, "payload": payload}
        if previous:
            entry["prev_hash"] = previous
        result = await a.call("membership.append", **entry)
        assert result == {"chain_seq": version + 1, "metadata_version": version + 1}, result
        previous = digest
    assert (await a.call("membership.append", **entry))[0] == "conflict"
    listed = await a.call("membership.list", space=space, ucan=own, since_seq=1)
    assert listed["metadata_version"] == 3 and [e["chain_seq"] for e in listed["entries"]] == [2, 3], listed
    record = change(0, b"x", dek=dek(1))
    assert (await a.call("push", space=space, ucan=own, changes=[record]))["cursor"] == 4
    assert await a.call("epoch.begin", space=space, ucan=own, epoch=2, set_min_key_generation=True) == {"epoch": 2}
    conflict = await a.call("epoch.begin", space=space, ucan=own, epoch=2)
    assert conflict["error"] == "epoch_conflict" and conflict["current_epoch"] == 2 and conflict["rewrap_epoch"] == 2, conflict
    # The server ends a connection soon after this refusal, so that the client pushes again.
    outdated = await Connection.open(port, alice.token())
    stale = await outdated.call("push", space=space, ucan=own, changes=[change(0, b"y", dek=dek(1))])
    assert stale == {"ok": False, "error": "key_generation_stale"}, stale
    await outdated.socket.close()
    keys = await a.call("deks.get", space=space, ucan=own)
    assert keys["_chunks"] == 1 and keys["deks"][0]["id"] == record["id"] and a.chunks[0][0] == "deks.record", keys
    wrong = await a.call("deks.rewrap", space=space, ucan=own, deks=[{"id": record["id"], "dek": dek(1)}])
    assert wrong[0] == "conflict", wrong
    assert await a.call("deks.rewrap", space=space, ucan=own, deks=[{"id": record["id"], "dek": dek(2)}]) == {
        "ok": True,
        "count": 1,
    }
    assert await a.call("epoch.complete", space=space, ucan=own, epoch=2) == {}
    await a.socket.close()


async def current_names(port, alice, bob):
    "keys are stored whole, shared with single members, and replaced only if they are as they were read"
    a, b = await Connection.open(port, alice.token()), await Connection.open(port, bob.token())
    space, payload = str(uuid.uuid4()), b"accepted"
    await a.call("space.create", id=space, root_public_key=compressed(alice.key))
    own = alice.gives(alice, "/space/admin", space)
    admin = {"space": space, "ucan": own}
    reader, writer = (admin | {"ucan": alice.gives(bob, f"/space/{word}", space, [own])} for word in ("read", "write"))
    record = change(0, b"x", wrapped_dek=dek(1))
    assert (await a.call("push", **admin, changes=[record | {"nonce": b"needed"}]))[0] == "invalid_params"
    assert await a.call("push", **admin, epoch=1, changes=[record]) == {"ok": True, "cursor": 1}
    assert await a.call("push", **admin, changes=[change(0, b"no key")]) == {"ok": False, "error": "bad_request"}
    entry = {"expected_version": 0, "entry_hash": hashlib.sha256(payload).digest(), "payload": payload}
    assert (await b.call("membership.append", **reader, **entry))[0] == "forbidden"
    assert (await b.call("membership.append", **reader, **entry, kind="accept"))["chain_seq"] == 1
    assert (await b.call("epochKeys.get", **reader, epoch=1))[0] == "not_found"
    assert await a.call("epoch.begin", **admin, epoch=2, set_min_epoch=True) == {"epoch": 2}
    assert (await b.call("epochKeys.get", **reader, epoch=2))[0] == "conflict"
    shares = [{"member_did": did(bob.key), "wrapped_key": os.urandom(300)}]
    assert (await b.call("epochKeys.put", **writer, epoch=2, keys=shares))[0] == "forbidden"
    assert (await a.call("epochKeys.put", **admin, epoch=2, keys=[]))[0] == "bad_request"
    assert await a.call("epochKeys.put", **admin, epoch=2, keys=shares) == {"count": 1}
    assert await b.call("epochKeys.get", **reader, epoch=2) == {"wrapped_key": shares[0]["wrapped_key"]}
    assert await b.call("epochKeys.get", space=space, epoch=2) == ("forbidden", "forbidden")
    assert await a.call("epochKeys.get", **admin, epoch=2) == ("forbidden", "the key of epoch 2 was not shared with this member")
    rewrapped = {"id": record["id"], "wrapped_dek": dek(2), "observed_wrapped_dek": record["wrapped_dek"]}
    assert (await a.call("deks.rewrap", **admin, deks=[rewrapped | {"observed_wrapped_dek": dek(1)}]))[0] == "conflict"
    assert await a.call("deks.rewrap", **admin, deks=[rewrapped]) == {"ok": True, "count": 1}
    await b.call("pull", spaces=[{"id": space, "since": 0, "ucan": reader["ucan"]}])
    (_, begin), (_, pulled) = b.chunks[:2]
    assert (begin["epoch"], begin["key_generation"], begin["rewrap_epoch"]) == (2, 1, 2), begin
    assert pulled["wrapped_dek"] == pulled["dek"] == rewrapped["wrapped_dek"], pulled
    stale = await a.call("push", **admin, changes=[change(0, b"y", wrapped_dek=dek(1))])
    assert stale == {"ok": False, "error": "epoch_stale"}, stale
    await a.socket.close()
    await b.socket.close()


async def invitations(port, alice, bob):
    "R19 to R33: a letter reaches its mailbox, and nobody else"
    a, b = await Connection.open(port, alice.token()), await Connection.open(port, bob.token())
    # Authentication has no response; after this one, the server knows the connection's mailbox.
    assert (await b.call("invitation.list"))["invitations"] == []
    made = await a.call("invitation.create", mailbox_id=bob.mailbox, payload="come")
    assert made["payload"] == "come" and made["created_at"].endswith("Z"), made
    assert await b.hear("invitation") == {}
    assert (await b.call("invitation.list"))["invitations"] == [made]
    assert (await a.call("invitation.list"))["invitations"] == []
    assert await a.call("invitation.get", id=made["id"]) == ("not_found", "not found")
    assert await b.call("invitation.delete", id=made["id"]) == {}
    assert await b.call("invitation.get", id=made["id"]) == ("not_found", "not found")
    assert (await a.call("invitation.create", mailbox_id="x", payload="come"))[0] == "bad_request"
    await a.socket.close()
    await b.socket.close()


async def files(port, alice, bob):
    "A4 to A7, A14, X2 to X20: files are stored once and read by those who may"
    a = await Connection.open(port, alice.token())
    record, content = change(0, b"x"), os.urandom(3_000_000)
    await a.call("subscribe", spaces=[{"id": alice.space, "since": 0}])
    await a.call("push", space=alice.space, changes=[record])
    path = f"/api/v1/spaces/{alice.space}/files/{uuid.uuid4()}"
    key, bearer = base64.b64encode(dek(1)).decode(), f"Bearer {alice.token()}"
    fields = {"Authorization": bearer, "X_Wrapped_DEK": key, "X_Record_ID": record["id"]}
    assert ask(port, "GET", path)[:2] == (401, b'{"error":"missing authorization"}')
    assert ask(port, "GET", path, Authorization=bearer)[0] == 404
    assert ask(port, "PUT", path, content, Authorization=bearer, X_Record_ID=record["id"])[0] == 400
    assert ask(port, "PUT", path, content, **(fields | {"X_Record_ID": str(uuid.uuid4())}))[0] == 400
    assert ask(port, "PUT", path, content, **fields)[0] == 201
    assert (await a.hear("file"))["files"][0]["size"] == len(content)
    assert ask(port, "PUT", path, content, **fields)[0] == 204
    status, body, answer = ask(port, "GET", path, Authorization=bearer)
    assert status == 200 and body == content and answer["x-wrapped-dek"] == key and answer["x-protocol-version"] == "1", (
        status,
        answer,
    )
    status, body, answer = ask(port, "GET", path, Authorization=bearer, Range="bytes=10-19")
    assert status == 206 and body == content[10:20], status
    status, body, answer = ask(port, "HEAD", path, Authorization=bearer)
    assert status == 200 and body == b"" and answer["content-length"] == str(len(content)), (status, answer)
    assert ask(port, "GET", path, Authorization=f"Bearer {bob.token()}")[0] == 404
    assert ask(port, "GET", path, Authorization=f"Bearer {alice.token(scope='sync')}")[0] == 403
    assert ask(port, "DELETE", path, Authorization=f"Bearer {bob.token()}")[0] == 404
    assert [ask(port, method, path, Authorization=bearer)[0] for method in ("DELETE", "GET", "DELETE")] == [204, 404, 404]
    assert (await a.hear("file"))["files"] == [{"id": path.rpartition("/")[2], "record_id": record["id"], "deleted": True}]
    assert ask(port, "GET", "/nothing", Authorization=bearer)[0] == 404
    assert ask(port, "OPTIONS", path)[0] == 204
    status, body, answer = ask(port, "GET", "/.well-known/jwks.json")
    assert status == 200 and body == b'{"keys":[]}' and answer["cache-control"].startswith("public"), answer
    assert ask(port, "GET", "/health")[:2] == (200, b'{"status":"healthy"}')
    await a.socket.close()


async def strangers(port, alice, bob):
    "J2, J3, J10, K4: whoever shows no good token is told why"
    refused = {
        "expired auth token": alice.token(exp=int(time.time()) - 10),
        "untrusted auth issuer": alice.token(iss="https://elsewhere.example.com"),
        "sync scope required": alice.token(scope="files"),
        "invalid auth token": alice.token()[:-4] + "AAAA",
    }
    for reason, token in refused.items():
        stranger = await Connection.open(port, token)
        try:
            await stranger.receive()
            raise AssertionError("nobody was let in")
        except ConnectionClosed as end:
            # A new token removes the first reason.
            code = 1001 if reason.startswith("expired") else 4000
            assert (end.rcvd.code, end.rcvd.reason) == (code, reason), end.rcvd


async def many_pushers(port, alice, bob):
    "N-3: of those who change the same record one wins, and no change is lost"
    connections = [await Connection.open(port, User(alice.issuer, alice.name).token()) for _ in range(3)]
    before = (await connections[0].call("push", space=alice.space, changes=[])).get("cursor", 0)

    async def push(connection):
        won = 0
        for number in range(40):
            mine, contested = change(0, b"mine"), change(0, b"all", str(uuid.uuid5(uuid.NAMESPACE_DNS, f"{before}/{number}")))
            assert (await connection.call("push", space=alice.space, changes=[mine]))["ok"]
            won += (await connection.call("push", space=alice.space, changes=[contested]))["ok"]
        return won

    assert sum(await asyncio.gather(*map(push, connections))) == 40
    last = (await connections[0].call("push", space=alice.space, changes=[]))["cursor"]
    assert last == before + 160, (before, last)
    await connections[0].call("pull", spaces=[{"id": alice.space, "since": before}])
    cursors = [data["cursor"] for name, data in connections[0].chunks if name == "pull.record"]
    assert cursors == list(range(before + 1, last + 1)), cursors
    for connection in connections:
        await connection.socket.close()


async def refusals(port, alice, bob):
    "R15 to R17, R42 to R49, R52 to R54, R56, R58, R60, R62, R68: what may not be is refused, and the rest is done"
    a, b = await Connection.open(port, alice.token()), await Connection.open(port, bob.token(scope="sync"))
    space, spaces = str(uuid.uuid4()), [{"id": "no-id", "since": 0}]
    await a.call("space.create", id=space, root_public_key=compressed(alice.key))
    own = alice.gives(alice, "/space/admin", space)
    write = alice.gives(bob, "/space/write", space, [own])
    record, file = change(0, b"x", dek=dek(1)), str(uuid.uuid4())
    assert (await a.call("push", space=space, ucan=own, changes=[record]))["ok"]
    assert await a.call("subscribe", spaces=[]) == {"spaces": []}
    told = await b.call(
        "subscribe",
        spaces=spaces + [{"id": space, "since": 0}, {"id": bob.space, "since": 0}, {"id": space, "since": 0, "ucan": write}],
    )
    assert told["errors"] == [{"space": "no-id", "error": "bad_request"}, {"space": space, "error": "forbidden"}], told
    assert [entry["id"] for entry in told["spaces"]] == [bob.space, space] and told["spaces"][1]["cursor"] == 1, told
    assert await b.call("push", space="no-id", changes=[]) == {"ok": False, "error": "bad_request"}
    assert await b.call("pull", spaces=spaces + [{"id": space, "since": 0}, {"id": bob.space, "since": 0}]) == {"_chunks": 2}
    assert await b.call("membership.list", space=space) == ("forbidden", "forbidden")
    assert await b.call("membership.revoke", space=space, ucan_cid="0" * 64) == ("forbidden", "forbidden")
    # Keys of files need the scope of files.
    fields = {
        "Authorization": f"Bearer {alice.token()}",
        "X_Wrapped_DEK": base64.b64encode(dek(1)).decode(),
        "X_Record_ID": record["id"],
        "X_UCAN": own,
    }
    assert ask(port, "PUT", f"/api/v1/spaces/{space}/files/{file}", b"content", **fields)[0] == 201
    assert (await b.call("file.deks.get", space=space, ucan=write))[0] == "forbidden"
    listed = [await a.call(method, space=space, ucan=own) for method in ("file.deks.get", "deks.getFiles")]
    assert listed[0] == listed[1] and listed[0]["deks"][0]["cursor"] == 2, listed
    for method in ("file.deks.rewrap", "deks.rewrapFiles"):
        for wrong, code in (
            ({"id": "no-id", "dek": dek(1)}, "bad_request"),
            ({"id": file, "dek": b"short"}, "bad_request"),
            ({"id": file, "dek": dek(2)}, "conflict"),
        ):
            assert (await a.call(method, space=space, ucan=own, deks=[wrong]))[0] == code, (method, code)
        assert await a.call(method, space=space, ucan=own, deks=[{"id": file, "dek": dek(1)}]) == {"ok": True, "count": 1}
    # Taking back the token that another rests on ends both.
    token = hashlib.sha256(own.encode()).hexdigest()
    assert await a.call("membership.revoke", space=space, ucan=own, ucan_cid=token) == {}
    told = await b.call("subscribe", spaces=[{"id": space, "since": 0, "ucan": write}])
    assert told["errors"] == [{"space": space, "error": "forbidden"}], told
    await a.socket.close()
    await b.socket.close()


SCENARIOS = (
    own_space,
    repeated_push,
    shared_space,
    members_and_keys,
    current_names,
    invitations,
    files,
    strangers,
    many_pushers,
    refusals,
)

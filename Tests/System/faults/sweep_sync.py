"""The methods of docs/reference/protocols/sync.md for the boundary sweep."""

import hashlib
import time
import uuid

import cbor2
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

from ..clients.sync_client_peer import User, did, sign
from ..harness import PATIENCE
from .sweep import Gateway, ServerFault, new_name

REQUEST, RESPONSE, NOTIFICATION = 0, 1, 2
NOTIFICATIONS = ["unsubscribe", "presence.set", "presence.clear", "event.send"]
METHODS = ["subscribe", "push", "pull", "token.refresh", "space.create", "membership.append", "membership.list"]
METHODS += ["membership.revoke", "invitation.create", "invitation.list", "invitation.get", "invitation.delete", "epoch.begin"]
METHODS += ["epoch.complete", "epochKeys.put", "epochKeys.get", "deks.get", "file.deks.get", "deks.rewrap", "file.deks.rewrap"]


def wrapped_key(generation):
    return generation.to_bytes(4, "big") + bytes(40)


class Sync(Gateway):
    """Each request comes from a new user, whose space has a record."""

    # The space has no file whose key could be changed.
    REFUSED = ("file.deks.rewrap",)

    def __init__(self, port, issuer):
        self.port, self.issuer, self.socket = port, issuer, None

    def close(self):
        if self.socket:
            self.socket.close()

    def calls(self):
        return [*METHODS, *NOTIFICATIONS, "claims of a token", "claims of a UCAN"]

    def notify(self, method, params):
        self.socket.send(cbor2.dumps({"type": NOTIFICATION, "method": method, "params": params}))

    def exchange(self, method, params, seconds=PATIENCE):
        self.socket.send(cbor2.dumps({"type": REQUEST, "id": "1", "method": method, "params": params}))
        while True:
            frame = cbor2.loads(self.socket.recv(seconds))
            if frame and frame["type"] == RESPONSE:
                return frame

    def call(self, method, **params):
        """Sends a valid request that prepares another."""
        return self.exchange(method, params)["result"]

    def request(self, call):
        self.close()
        self.socket = connect(f"ws://127.0.0.1:{self.port}/api/v1/ws", subprotocols=["betterbase-rpc-v1"], open_timeout=PATIENCE)
        user = self.user = User(self.issuer, new_name())
        self.notify("auth", {"token": user.token()})
        space, record, now = {"space": user.space}, str(uuid.uuid4()), int(time.time())
        change = {"id": record, "blob": b"x", "expected_cursor": 0, "wrapped_dek": wrapped_key(1)}
        self.call("push", **space, changes=[change])
        public_key = user.key.public_key().public_bytes(Encoding.X962, PublicFormat.CompressedPoint)
        shared = {"id": str(uuid.uuid4()), "root_public_key": public_key}
        invitation = {"mailbox_id": user.mailbox, "payload": "x"}
        match call:
            case "subscribe" | "pull":
                return {"spaces": [{"id": user.space, "since": 0, "presence": True}]}
            case "push":
                return space | {"changes": [change | {"expected_cursor": 1}], "epoch": 1, "op_id": uuid.uuid4().bytes}
            case "token.refresh":
                return {"token": user.token()}
            case "space.create":
                return shared
            case "membership.append":
                return space | {
                    "expected_version": 0,
                    "entry_hash": hashlib.sha256(b"x").digest(),
                    "payload": b"x",
                    "kind": "accept",
                }
            case "membership.list" | "deks.get" | "file.deks.get":
                return space | {"since_seq" if call == "membership.list" else "since": 0}
            case "membership.revoke":
                return space | {"ucan_cid": "a" * 64}
            case "invitation.create":
                return invitation
            case "invitation.list" | "invitation.get" | "invitation.delete":
                created = self.call("invitation.create", **invitation)
                return {"limit": 10, "after": created["id"]} if call == "invitation.list" else {"id": created["id"]}
            case "epoch.begin":
                return space | {"epoch": 2, "set_min_epoch": True, "set_min_key_generation": True}
            case "epochKeys.put" | "epochKeys.get":
                self.call("epoch.begin", **space, epoch=2, set_min_epoch=True)
                shares = {"epoch": 2, "keys": [{"member_did": did(user.key), "wrapped_key": b"x"}]}
                if call == "epochKeys.get":
                    self.call("epochKeys.put", **space, **shares)
                return space | (shares if call == "epochKeys.put" else {"epoch": 2})
            case "epoch.complete" | "deks.rewrap" | "file.deks.rewrap":
                self.call("epoch.begin", **space, epoch=2, set_min_key_generation=True)
                keys = {"deks": [{"id": record, "wrapped_dek": wrapped_key(2), "observed_wrapped_dek": wrapped_key(1)}]}
                if call == "epoch.complete":
                    self.call("deks.rewrap", **space, **keys)
                return space | ({"epoch": 2} if call == "epoch.complete" else keys)
            case "claims of a token":
                return {"exp": now + 600, "nbf": now - 600, "iat": now, "did": did(user.key), "aud": ["sync"], "scope": "sync"}
            case "claims of a UCAN":
                self.shared = self.call("space.create", **shared)["id"]
                grant = {"iss": did(user.key), "aud": [did(user.key)], "cmd": "/space/admin", "with": f"space:{self.shared}"}
                return grant | {"nonce": "n", "exp": now + 600, "nbf": now - 600, "prf": []}
        self.call("subscribe", spaces=[{"id": user.space, "since": 0, "presence": True}])
        return {"spaces": [user.space]} if call == "unsubscribe" else space | {"data": b"x"}

    def send(self, call, request, seconds):
        if call == "claims of a token":
            call, request = "token.refresh", {"token": self.user.token(**request)}
        elif call == "claims of a UCAN":
            ucan = sign(self.user.key, {"alg": "ES256", "typ": "JWT"}, request)
            call, request = "subscribe", {"spaces": [{"id": self.shared, "since": 0, "ucan": ucan}]}
        try:
            if call in NOTIFICATIONS:
                self.notify(call, request)
                call, request = "invitation.list", {}
            response = self.exchange(call, request, seconds)
        except ConnectionClosed as closed:
            return str(closed)
        result = response.get("result") or {}
        refusal = response.get("error") or result.get("error") or result.get("errors")
        if "internal" in (refusal, (response.get("error") or {}).get("code")):
            raise ServerFault(str(refusal))
        return refusal

"""Users of an identity provider of the tests, and users of the server's trial accounts."""

import base64
import hashlib
import http.server
import json
import os
import threading
import types
import urllib.parse

from cryptography.hazmat.primitives import hashes, keywrap
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.concatkdf import ConcatKDFHash

from ..clients.sync_client_peer import Issuer, User, ask, did, url64
from ..harness import free_port


class IdentityProvider:
    """Publishes the key that signs access tokens, on a port that it keeps over restarts."""

    def __init__(self):
        self.port, self.token_seconds, self.listener = free_port(), 3600, None
        self.url = f"http://127.0.0.1:{self.port}"

    def __enter__(self):
        self.open()
        return self

    def __exit__(self, *error):
        self.close()

    def open(self):
        self.listener = http.server.ThreadingHTTPServer(("127.0.0.1", self.port), Issuer)
        threading.Thread(target=self.listener.serve_forever, args=[0.05], daemon=True).start()

    def close(self):
        self.listener.shutdown()
        self.listener.server_close()


class Account(User):
    def __init__(self, provider, name):
        super().__init__(provider.url, name)
        self.provider, self.secret = provider, hashlib.sha256(f"secret of {name}".encode()).digest()

    def log_in(self, now):
        """Returns an access token and the time at which it ends."""
        end = int(now) + self.provider.token_seconds
        return self.token(exp=end), end

    def look_up(self, name):
        return Account(self.provider, name)


class TrialAccount(User):
    """A user who logs in at the server with OAuth, as an app at another origin does it."""

    CLIENT, CALLBACK = "notes-app", "http://localhost:5173/callback?from=login"

    def __init__(self, host, port, name):
        self.host, self.port, self.name = f"{host}:{port}", port, name
        metadata = self.read("GET", "/.well-known/betterbase")
        assert metadata["accounts_endpoint"] == f"http://{self.host}/accounts"
        assert metadata["sync_endpoint"] == f"http://{self.host}/api/v1"
        recipient, verifier = ec.generate_private_key(ec.SECP256R1()), url64(os.urandom(32))
        code = self.authorize(recipient, verifier)
        tokens = self.grant("authorization_code", code=code, redirect_uri=self.CALLBACK, code_verifier=verifier)
        claims = json.loads(from_url64(tokens["access_token"].split(".")[1]))
        keys = json.loads(decrypt_jwe(tokens["keys_jwe"], recipient))
        self.key = ec.derive_private_key(number(keys["app-keypair"]["d"]), ec.SECP256R1())
        self.secret = from_url64(next(key["k"] for key in keys.values() if key["kty"] == "oct"))
        self.space, self.mailbox = claims["personal_space_id"], hashlib.sha256(self.secret).hexdigest()
        assert claims["did"] == did(self.key) and tokens["handle"] == f"{name}@localhost"
        body = json.dumps({"mailbox_id": self.mailbox})
        assert self.ask("POST", "/accounts/oauth/mailbox", body, Content_Type="application/json", **self.bearer())[0] == 204

    def authorize(self, recipient, verifier):
        """Fills in the login page, and returns the code that the app is called back with."""
        point, state = recipient.public_key().public_numbers(), url64(os.urandom(16))
        jwk = {"crv": "P-256", "kty": "EC", "x": url64(point.x.to_bytes(32, "big")), "y": url64(point.y.to_bytes(32, "big"))}
        jwk = json.dumps(jwk, separators=(",", ":"))
        page = "/accounts/oauth/authorize?" + urllib.parse.urlencode(
            {
                "client_id": self.CLIENT,
                "redirect_uri": self.CALLBACK,
                "response_type": "code",
                "scope": "openid sync files",
                "state": state,
                "code_challenge": digest(verifier + digest(jwk)),
                "code_challenge_method": "S256",
                "keys_jwk": url64(jwk.encode()),
            }
        )
        assert f"Log in to {self.CLIENT}" in self.ask("GET", page)[1].decode()
        callback = self.ask("POST", page, f"user={self.name}")[2]["location"]
        query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(callback).query))
        assert callback.startswith(self.CALLBACK) and query["state"] == state
        return query["code"]

    def grant(self, kind, **parameters):
        form = urllib.parse.urlencode({"grant_type": kind, "client_id": self.CLIENT} | parameters)
        self.tokens = self.read("POST", "/accounts/oauth/token", form)
        return self.tokens

    def log_in(self, now):
        tokens = self.grant("refresh_token", refresh_token=self.tokens["refresh_token"])
        return tokens["access_token"], now + tokens["expires_in"]

    def look_up(self, name):
        found = self.read("GET", f"/accounts/v1/users/{name}/keys/{self.CLIENT}", **self.bearer())
        key = types.SimpleNamespace(public_key=lambda: public_key(found["public_key"]))
        assert found["did"] == did(key)
        return types.SimpleNamespace(key=key, mailbox=found["mailbox_id"])

    def bearer(self):
        return {"Authorization": f"Bearer {self.tokens['access_token']}"}

    def ask(self, method, path, body=None, **fields):
        form = {"Content_Type": "application/x-www-form-urlencoded"} if body else {}
        return ask(self.port, method, path, body, Host=self.host, **(form | fields))

    def read(self, *request, **fields):
        status, body, answer = self.ask(*request, **fields)
        assert status == 200 and answer["access-control-allow-origin"] == "*", (request, status, body)
        return json.loads(body)


def from_url64(text):
    return base64.urlsafe_b64decode(text + "==")


def number(text):
    return int.from_bytes(from_url64(text), "big")


def digest(text):
    return url64(hashlib.sha256(text.encode()).digest())


def public_key(jwk):
    return ec.EllipticCurvePublicNumbers(number(jwk["x"]), number(jwk["y"]), ec.SECP256R1()).public_key()


def decrypt_jwe(text, key):
    """Decrypts the compact form with ECDH-ES+A256KW and A256GCM (RFC 7516 and RFC 7518)."""
    header, wrapped, nonce, content, tag = map(from_url64, text.split("."))
    header = json.loads(header)
    assert (header["alg"], header["enc"]) == ("ECDH-ES+A256KW", "A256GCM")
    parts = (header["alg"].encode(), b"", b"")
    context = b"".join(len(part).to_bytes(4, "big") + part for part in parts) + (256).to_bytes(4, "big")
    wrapping = ConcatKDFHash(hashes.SHA256(), 32, context).derive(key.exchange(ec.ECDH(), public_key(header["epk"])))
    return AESGCM(keywrap.aes_key_unwrap(wrapping, wrapped)).decrypt(nonce, content + tag, text.partition(".")[0].encode())

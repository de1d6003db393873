"""The parties of an application: the users of an identity provider, and a service that the node calls."""

import base64
import http.server
import json
import threading
import time

from standardwebhooks import Webhook

from ..clients.sync_client_peer import Issuer, sign
from ..harness import free_port
from .http_client import send

SECRET = "whsec_" + base64.b64encode(bytes(range(32))).decode()


def trusting(provider):
    return {"access.issuers": [f"{provider.url}={provider.url}/.well-known/jwks.json"]}


def token_of(provider, user, **claims):
    claims = {"iss": provider.url, "sub": user, "aud": "varve", "exp": int(time.time()) + 3600} | claims
    return sign(Issuer.key, {"alg": "ES256", "kid": "key-1"}, claims)


def bearing(token, **headers):
    """The options of `send` for a client with this token, or for a guest."""
    return {"user": None, "headers": headers | ({"Authorization": f"Bearer {token}"} if token else {})}


def post(node, projection, body, token, key=None):
    """Returns the status, and the result or the error."""
    headers = {"Idempotency-Key": key} if key else {}
    with send(node, f"/{projection}/events", body=body, **bearing(token, **headers)) as response:
        result = json.load(response)
    return response.status, result.get("error", result)


def event(key, type, **fields):
    return {"key": str(key), "value": {"type": type, **fields}}


class Target:
    """Verifies each call with the library of Standard Webhooks. `respond` maps a call's body to a status and a body."""

    def __init__(self, respond=lambda call: (200, b"{}")):
        self.respond, self.calls = respond, []
        target = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                call = Webhook(SECRET).verify(self.rfile.read(int(self.headers["Content-Length"])), dict(self.headers))
                target.calls.append((self.headers["webhook-id"], call))
                status, body = target.respond(call)
                self.wfile.write(b"HTTP/1.1 %d Status\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))

            def log_message(self, *_):
                pass

        class Server(http.server.ThreadingHTTPServer):
            request_queue_size = 128

            def handle_error(self, *_):
                """A node that is killed or stops waiting closes its connections. A wrong signature shows as a missing call."""

        self.server = Server(("127.0.0.1", free_port()), Handler)
        self.settings = {"url": f"http://127.0.0.1:{self.server.server_port}/calls", "secret": SECRET}

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, args=[0.05], daemon=True).start()
        return self

    def __exit__(self, *error):
        self.server.shutdown()
        self.server.server_close()

    def ids(self, key):
        return [id for id, call in self.calls if call["key"] == key]

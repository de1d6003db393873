"""The two programs that serve Bangumi's API, and a client for them."""

import http.client
import json
from pathlib import Path

from ..harness import PATIENCE, VARVE, Node, Process, free_port, is_listening

# Tests send more requests than the standard limit allows.
MANY_REQUESTS = 100_000_000
# Invented names of codes, which say their table, the type of subjects and the number.
CODES = Path(__file__).parent / "codes"


class Client:
    """A call sends a request, and returns status, headers and body. `raw` keeps the bytes of the last body."""

    def __init__(self, port):
        self.port = port

    def __call__(self, method, path, body=None, token=None, agent="varve-test/1", **headers):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        if agent:
            headers["User-Agent"] = agent
        if token:
            headers["Authorization"] = f"Bearer {token}"
        if body is not None:
            headers.setdefault("Content-Type", "application/json")
        connection.request(method, path, None if body is None else body if isinstance(body, str) else json.dumps(body), headers)
        response = connection.getresponse()
        text = self.raw = response.read()
        connection.close()
        is_json = response.headers.get("Content-Type", "").startswith("application/json")
        return response.status, response.headers, json.loads(text) if text and is_json else text

    def status(self, expected, method, path, body=None, **options):
        status, headers, found = self(method, path, body, **options)
        assert status == expected, f"{method} {path} {body or ''} {options or ''}: {found}"
        return found if not 300 <= expected < 400 else headers["Location"]


class BangumiNode(Node):
    """A node that serves the API from its log."""

    def __init__(self, folder, settings=None):
        self.port = free_port()
        self.client = Client(self.port)
        own = {"bangumi.http.listen": f"127.0.0.1:{self.port}", "bangumi.requests.maximum": MANY_REQUESTS}
        own |= {"bangumi.codes": str(CODES)}
        # Tests play a proxy when they need requests from several addresses.
        own |= {"listeners.proxies.trusted": ["127.0.0.1"], "listeners.proxies.field": "x-forwarded"}
        super().__init__(folder, own | (settings or {}))

    def import_dumps(self, *dumps):
        self.run("bangumi", "import", *dumps, *self.arguments())

    def start(self, **options):
        super().start(**options)
        self.wait_until("the node to be ready", self.is_ready)
        return self

    def verify_replay(self):
        self.run("replay", "--verify", "--projection", "catalogue", *self.arguments())


class APIServer:
    """`varve server`, which serves the API from a MySQL database. Its settings are environment variables."""

    def __init__(self, log, database, **env):
        self.log, self.port, self.process = log, free_port(), None
        self.client = Client(self.port)
        self.env = {"MYSQL_DSN": database.url, "HTTP_PORT": self.port, "RATE_LIMIT_COUNT": MANY_REQUESTS}
        self.env |= {"RUST_TRUSTED_PROXIES": "127.0.0.1", "VARVE_BANGUMI_CODES": CODES} | env

    def start(self):
        self.process = Process([VARVE, "server"], self.log, env=self.env, cwd=self.log.parent)
        self.process.wait_until("the server to start", lambda: is_listening(self.port))
        return self

    def stop(self):
        self.process.stop()

    def kill(self):
        self.process.kill()


def wait_for_search(server):
    """Waits for the search indexes, of which that of persons is built last. The requests count for an address of their own."""
    server.process.wait_until(
        "the search indexes", lambda: server.client("POST", "/v0/search/persons", {}, X_Forwarded_For="192.0.2.254")[0] == 200
    )

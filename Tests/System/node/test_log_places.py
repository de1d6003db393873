"""Every cell of the table in docs/operating/log-places.md, with both stores of tables.

A cell that says yes is written to, read, and verified by a replay. Any other cell must be refused with its reason.
`CombinationTests` in Swift compares that table with the one in the program.
"""

import base64
import contextlib
import json
import sys
import urllib.request
import uuid

import cbor2
import grpc
import pytest
from websockets.sync.client import connect

from ..bangumi.database import Database
from ..bangumi.servers import BangumiNode
from ..bangumi.test_workers import post
from ..capture.node import CaptureNode
from ..files.files_node import BAD_CONFIGURATION, FilesNode
from ..harness import PATIENCE, ROOT, Node, free_port, run
from ..harness.mysql import MARIADB, MySQL
from ..harness.ports import free_ports
from ..harness.postgres import Postgres
from ..harness.web import WITHOUT_PROXIES
from ..kafka.broker import Broker

EXAMPLES = ROOT / "docs/examples"
TOKEN = "a-token-for-this-test"
PLACES = ("own", "follower", "kafka", "cluster")
NOBODY = "127.0.0.1:1"
HISTORY = {"history.sync": "1s"}
CHANGES = {"projections.changes": ["cluster.storage_policies"]}


def table():
    """The cells by setting and place: None for yes, or else the reason."""
    text = (ROOT / "docs/operating/log-places.md").read_text().partition("## What works where")[2]
    rows = [line.strip("| ").split(" | ") for line in text.splitlines() if line.startswith("| `")]
    return {
        (key.strip("`"), place): None if cell == "yes" else cell.removeprefix("no: ")
        for key, *cells in rows
        for place, cell in zip(PLACES, cells, strict=True)
    }


def settings_of(place, address):
    return {
        "own": {},
        "follower": {"follow.node": address, "follow.token": TOKEN},
        "kafka": {"event_log.engine": "kafka", "event_log.kafka.brokers": address, "event_log.kafka.topic_prefix": "node."},
    }[place]


def command(node, *words):
    return node.run(*words, *node.arguments()).stdout


class Cell:
    """The servers around the node under test: the one that has the log, and the one that has the tables."""

    def __init__(self, folder, place, store, stack):
        self.folder, self.place, self.stack, self.leader, address = folder, place, stack, None, None
        if place == "follower":
            address = f"127.0.0.1:{free_port()}"
            self.leader = Node(
                folder / "leader", {"grpc.listen": address, "access.tokens": {"node": {"token": TOKEN, "right": "node"}}}
            )
        elif place == "kafka":
            address = stack.enter_context(Broker(folder / "cluster")).start().address
        self.settings = settings_of(place, address)
        if store == "postgres":
            postgres = stack.enter_context(Postgres(folder / "postgres"))
            self.settings |= {"projections.store": "postgres", "projections.postgres.connection": postgres.address}

    def prepare(self, node, *commands):
        """Puts a node into this cell, and runs commands where its log is."""
        self.node = self.stack.enter_context(node)
        node.settings |= self.settings
        engine = node.settings.pop("event_log.engine", None)
        for words in commands:
            command(self.leader or node, *words)
        if engine:
            node.settings |= {"event_log.engine": engine, "cluster.advertise": f"127.0.0.1:{free_ports(4)}"}
            if commands:
                command(node, "log", "migrate", "to-kafka")
        if self.leader:
            self.stack.enter_context(self.leader).start()
        return node

    def mysql(self):
        mysql = MySQL(self.folder / "mysql", MARIADB).start()
        self.stack.callback(mysql.stop)
        return mysql

    def start(self):
        self.node.start()
        self.node.wait_until("the node to be ready", self.node.is_ready)

    def restart(self):
        self.node.stop()
        self.start()

    def verify(self, projection):
        self.node.stop()
        assert f"{projection}." in command(self.node, "replay", "--verify", f"--projection={projection}")


# The rows


def check_cluster(cell):
    node = cell.prepare(Node(cell.folder / "node"), ("cluster", "init", "lake"), ("cluster", "policy", "set", "/films"))
    cell.start()
    assert "/films" in command(node, "cluster", "policy", "list")
    cell.verify("cluster")


def check_access(cell):
    node = cell.prepare(Node(cell.folder / "node"), ("access", "add", "billing", "--right=append"))
    cell.start()
    assert "billing" in command(node, "access", "list")
    cell.verify("access")


class SyncClient:
    def __init__(self, cell, files):
        self.address = f"localhost:{free_port()}"
        settings = {"sync.http.listen": self.address, "sync.trial_accounts": True, "sync.files.store": files}
        cell.prepare(Node(cell.folder / "node", settings))
        cell.start()
        self.token = run([sys.executable, EXAMPLES / "sync-login.py", self.address, "alice"]).stdout.strip()
        self.space = json.loads(base64.urlsafe_b64decode(self.token.split(".")[1] + "=="))["personal_space_id"]

    def call(self, method, **params):
        """Returns the frames of a call, of which the last is its response."""
        with connect(f"ws://{self.address}/api/v1/ws", subprotocols=["betterbase-rpc-v1"], open_timeout=PATIENCE) as socket:
            socket.send(cbor2.dumps({"type": 2, "method": "auth", "params": {"token": self.token}}))
            socket.send(cbor2.dumps({"type": 0, "id": "1", "method": method, "params": params}))
            frames = []
            while not frames or frames[-1]["type"] != 1:
                frames += filter(None, [cbor2.loads(socket.recv(PATIENCE))])
        return frames

    def push(self, blob):
        record = str(uuid.uuid4())
        response = self.call("push", space=self.space, changes=[{"id": record, "blob": blob, "expected_cursor": 0}])[-1]
        assert response["result"]["ok"], response
        return record

    def file(self, method, name, content=None, headers=None):
        url = f"http://{self.address}/api/v1/spaces/{self.space}/files/{name}"
        request = urllib.request.Request(url, content, {"Authorization": f"Bearer {self.token}"} | (headers or {}), method=method)
        with WITHOUT_PROXIES.open(request, timeout=PATIENCE) as response:
            return response.read()


def check_sync(cell):
    client = SyncClient(cell, "none")
    client.push(b"note")
    cell.restart()
    frames = client.call("pull", spaces=[{"id": client.space, "since": 0}])
    assert [frame["data"]["blob"] for frame in frames if frame.get("name") == "pull.record"] == [b"note"]
    cell.verify("sync")


def check_sync_files(cell):
    client, name = SyncClient(cell, "disk"), uuid.uuid4()
    headers = {"X-Record-ID": client.push(b"note"), "X-Wrapped-DEK": base64.b64encode(bytes(44)).decode()}
    client.file("PUT", name, b"content", headers | {"Content-Type": "application/octet-stream"})
    cell.restart()
    assert client.file("GET", name) == b"content"
    cell.verify("sync")


def check_catalogue(cell):
    node = cell.prepare(BangumiNode(cell.folder / "node"), ("bangumi", "import", EXAMPLES / "catalogue.sql"))
    cell.start()
    node.client.status(202, "POST", "/v0/users/-/collections/1", {"type": 2, "comment": "seen"}, token="example-token")
    cell.restart()
    user = node.client.status(200, "GET", "/v0/me", token="example-token")["username"]
    assert node.client.status(200, "GET", f"/v0/users/{user}/collections/1", token="example-token")["comment"] == "seen"
    cell.verify("catalogue")


def check_catalogue_on_mysql(cell):
    database = Database(cell.mysql()).fill()
    server = {"bangumi.mysql.address": f"127.0.0.1:{database.mysql.port}", "bangumi.mysql.user": "root"}
    node = cell.prepare(BangumiNode(cell.folder / "node", server))
    cell.start()
    node.client.status(202, "POST", "/v0/users/-/collections/7", {"type": 2}, token="token")
    node.client.status(200, "GET", "/v0/users/ni/collections/7")
    node.wait_until("the message for the timeline", lambda: "createdAt" in command(node, "log", "cat", "timeline"))


def check_timeline(cell):
    node = cell.prepare(Node(cell.folder / "node", {"bangumi.timeline": True}))
    cell.start()
    node.run("log", "append", "timeline", post("a teapot"))
    node.wait_until("the entry", lambda: "teapot" in command(node, "log", "cat", "timeline.entries"))
    cell.verify("timeline")


def check_capture(cell):
    mysql = cell.mysql()
    mysql.sql("CREATE DATABASE shop", "CREATE TABLE shop.orders (id INT PRIMARY KEY, item TEXT)")
    node = cell.prepare(CaptureNode(cell.folder / "node", mysql, ["shop.*"]))
    cell.start()
    cell.restart()
    mysql.sql("INSERT INTO shop.orders VALUES (1, 'a teapot')")
    node.wait_until("the row", lambda: "RowChanged" in command(node, "log", "cat", "canal"))
    cell.verify("canal")


def check_files(cell):
    node = cell.prepare(FilesNode.with_disks(cell.folder / "node", 3, {"files.data_chunks": 2, "files.parity_chunks": 1}))
    cell.start()
    node.store("/file", "content")
    cell.restart()
    assert node.retrieve("/file") == b"content"
    cell.verify("files")


def check_kafka_port(cell):
    node = cell.prepare(Broker(cell.folder / "node"))
    cell.start()
    assert node.produce("orders", "key", "teapot") is None
    assert "teapot" in command(node, "log", "cat", "orders")


def check_grpc_port(cell):
    address = f"127.0.0.1:{free_port()}"
    node = cell.prepare(
        Node(cell.folder / "node", {"grpc.listen": address, "access.anonymous": "append", "topics": {"orders": {}}})
    )
    cell.start()
    with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        # An AppendRequest with the topic and one record.
        channel.unary_unary("/varve.log.v1.Log/Append")(b"\x0a\x06orders\x1a\x08\x12\x06teapot", PATIENCE)
    assert "teapot" in command(node, "log", "cat", "orders")


def check_bridges(cell):
    source = cell.stack.enter_context(Broker(cell.folder / "source")).start()
    assert source.produce("orders", "key", "teapot") is None
    bridge = {"direction": "in", "brokers": [source.address], "topics": ["orders"]}
    node = cell.prepare(Node(cell.folder / "node", {"bridges": {"orders": bridge}}))
    cell.start()
    node.wait_until("the copy", lambda: "teapot" in node.run("log", "cat", "orders", code=None).stdout)


def check_declarations(cell):
    node = cell.prepare(Node(cell.folder / "node", {"projections.folder": "."}))
    (node.folder / "shop.sql").write_text(
        "-- @from orders\ncreate table orders (id text not null, primary key (id));\n"
        "-- @on * (id text)\ninsert into orders (id) values (:id);\n"
    )
    cell.start()
    node.wait_for_lines("declaration applied")
    node.run("log", "append", "orders", input='{"id":"teapot"}\n')
    node.wait_until("the row", lambda: "teapot" in node.run("projections", "show", "shop", "orders", code=None).stdout)


def check_changes(cell):
    node = cell.prepare(Node(cell.folder / "node", CHANGES), ("cluster", "init", "lake"))
    cell.start()
    command(node, "cluster", "policy", "set", "/films")
    node.wait_until(
        "the change", lambda: "/films" in node.run("log", "cat", "changes.cluster.storage_policies", code=None).stdout
    )


def check_history(cell):
    cell.settings |= HISTORY
    client = SyncClient(cell, "none")
    client.push(b"note")
    cell.node.wait_for_lines("tables renewed")
    cell.verify("sync")


BACKUPS = {"backup.location": "backups", "backup.interval": "1h"}


def check_backups(cell):
    node = cell.prepare(Node(cell.folder / "node", BACKUPS), ("cluster", "init", "lake"))
    node.start().wait_for_lines("backup complete")
    assert "cluster replayed" in command(node, "backup", "verify")


def check_topics(cell):
    node = cell.prepare(Node(cell.folder / "node", {"topics": {"orders": {}}}))
    cell.start()
    assert "orders" in command(node, "log", "topic", "list")


# For each row: its check, and settings that ask for it. PostgreSQL needs no check, since all others run with it.
POSTGRES = {"projections.store": "postgres", "projections.postgres.connection": f"postgres://{NOBODY}/none"}
SYNC = {"sync.http.listen": "127.0.0.1:0", "sync.trial_accounts": True}
ROWS = {
    "cluster": (check_cluster, {}),
    "access": (check_access, {}),
    "sync.http.listen": (check_sync, SYNC | {"sync.files.store": "none"}),
    "sync.files.store: disk": (check_sync_files, SYNC),
    "bangumi.http.listen": (check_catalogue, {"bangumi.http.listen": "127.0.0.1:0"}),
    "bangumi.mysql.address": (check_catalogue_on_mysql, {"bangumi.http.listen": "127.0.0.1:0", "bangumi.mysql.address": NOBODY}),
    "bangumi.timeline": (check_timeline, {"bangumi.timeline": True}),
    "canal": (check_capture, {"canal.mysql.address": NOBODY}),
    "files.disks": (check_files, {"files.disks": {"a": {"path": "a"}}}),
    "kafka.listen": (check_kafka_port, {"kafka.listen": "127.0.0.1:0"}),
    "grpc.listen": (check_grpc_port, {"grpc.listen": "127.0.0.1:0"}),
    "bridges": (check_bridges, {"bridges": {"orders": {"direction": "in", "brokers": [NOBODY], "topics": ["orders"]}}}),
    "projections.changes": (check_changes, CHANGES),
    "history": (check_history, HISTORY),
    "backup.interval": (check_backups, BACKUPS),
    "topics": (check_topics, {"topics": {"orders": {}}}),
    "projections.folder": (check_declarations, {"projections.folder": "."}),
    "projections.store: postgres": (None, POSTGRES),
}


def working_cells():
    for (key, place), reason in table().items():
        for store in () if reason or place == "cluster" or not ROWS[key][0] else ("sqlite", "postgres"):
            # Each feature meets each place and each store. A long run has all three together as well.
            is_pairing = store == "sqlite" or place == "own" or key == "sync.http.listen"
            yield pytest.param(key, place, store, marks=[] if is_pairing else [pytest.mark.long])


def test_the_table_has_every_row():
    assert list(table()) == [(key, place) for key in ROWS for place in PLACES]


@pytest.mark.parametrize(("key", "place", "store"), list(working_cells()))
def test_cell_works(folder, key, place, store):
    with contextlib.ExitStack() as stack:
        ROWS[key][0](Cell(folder, place, store, stack))


@pytest.mark.parametrize(("key", "place"), [cell for cell, reason in table().items() if reason and cell[1] != "cluster"])
def test_cell_is_refused_with_its_reason(folder, key, place):
    setting = {"follower": "follow.node", "kafka": "event_log.engine: kafka"}[place]
    for store in ({}, POSTGRES):
        node = Node(folder, settings_of(place, NOBODY) | store | ROWS[key][1])
        assert f"{key} cannot be set with {setting}: {table()[key, place]}" in node.launch().process.finish(BAD_CONFIGURATION)
        assert not (node.data / "log").exists()

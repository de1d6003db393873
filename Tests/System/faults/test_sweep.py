"""The boundary sweep against one node with every gateway, and against a volume server.

What a node has accepted must not end it later either. So after the requests its timers run, it is killed and started, and its log
and tables are verified.
"""

import itertools

import pytest

from ..admin.api import PREFIX, principals, send
from ..admin.terminal import create_lake
from ..files.files_node import FilesNode
from ..harness import PATIENCE, ROOT, VARVE, Node, Process, free_port, get, wait
from ..harness.clock import Clock
from ..harness.seaweedfs import Master, VolumeServer
from ..sync.accounts import IdentityProvider
from .sweep import MARKS, new_name, sweep
from .sweep_admin import Admin
from .sweep_bangumi import sweep_api
from .sweep_grpc import Files, Log, Volumes
from .sweep_http import Needles, WebDAV
from .sweep_kafka import Kafka
from .sweep_sync import Sync
from .sweep_tables import Tables

UID = 1000
DAY = 86_400
PAIRS = 100


def has_ended(process, port):
    """Waits until the process responds or has ended."""
    wait("a response or the end", lambda: process.poll() is not None or get(port, "/healthz") is not None, ignoring=OSError)
    return process.poll() is not None


class SweptNode(FilesNode):
    def __init__(self, folder, issuer):
        self.ports = {
            name: free_port() for name in ("kafka", "grpc", "files.http", "sync.http", "bangumi.http", "projections.http")
        }
        settings = {f"{name}.listen": f"127.0.0.1:{port}" for name, port in self.ports.items()}
        settings |= {
            "access.anonymous": "manage",
            "bangumi.requests.maximum": 100_000_000,
            "event_log.maintenance_interval": "1s",
            "files.disks": {name: {"path": name, "min_free": 0} for name in ("d0", "d1", "d2")},
            "files.data_chunks": 2,
            "files.parity_chunks": 1,
            "sync.issuers": [issuer],
        }
        super().__init__(folder, settings)
        self.issuer, self.clock, self.swept = issuer, Clock(folder), []
        self.clock.control()

    def start(self):
        # libfaketime does not move the deadlines of waiting threads, so the monotonic clock is left alone.
        return super().start(env=self.clock.environment | {"FAKETIME_DONT_FAKE_MONOTONIC": 1})

    def has_ended(self):
        return has_ended(self.process, self.admin_port)


@pytest.fixture(scope="module")
def node(module_folder):
    provider = IdentityProvider()
    provider.open()
    node = SweptNode(module_folder, provider.url)
    node.run("bangumi", "import", ROOT / "docs/examples/catalogue.sql")
    node.start()
    node.add_user("alice", "ab" * 32, f"uid={UID}")
    node.stop()
    yield node.start()
    provider.close()


GATEWAYS = {
    "kafka": lambda node, long: Kafka(node.ports["kafka"], all_versions=long),
    "log": lambda node, _: Log(node.ports["grpc"]),
    "files": lambda node, _: Files(node, "alice", UID),
    "files-admin": lambda node, _: Files(node, "local", 0),
    "webdav": lambda node, _: WebDAV(node.ports["files.http"], "local", node.key("local")),
    "tables": lambda node, _: Tables(node),
    "sync": lambda node, _: Sync(node.ports["sync.http"], node.issuer),
}


@pytest.mark.parametrize("gateway", GATEWAYS)
def test_requests_at_the_ends_of_their_ranges(node, gateway, long, seed):
    node.swept.append(gateway)
    sweep(node, lambda: GATEWAYS[gateway](node, long), PAIRS * long, seed)


def test_requests_to_bangumi(node, long, seed):
    node.swept.append("bangumi")
    sweep_api(f"http://127.0.0.1:{node.ports['bangumi.http']}", long, seed)


def test_long_runs_of_combining_marks_are_refused_in_names(node):
    sync, log = GATEWAYS["sync"](node, False), Log(node.ports["grpc"])
    sync.request("pull")
    for name in "a" + "\u0301" * 256, ("a" + "\u0301" * 256) * 9, "用户" * 999:
        assert not sync.send("invitation.list", {name: 1}, PATIENCE)
    for name in MARKS, "\u0301" * 257, "用" * 99 + "\u0f73" * 257 + "a":
        assert sync.send("invitation.list", {name: 1}, PATIENCE)
        request = {"name": new_name(), "settings": {"kafka_configs": [{"name": name}]}}
        assert "combining marks" in log.send(["CreateTopic"], request, PATIENCE)
        assert "combining marks" in log.send(["Append"], {"topic": name}, PATIENCE)
    topic = log.call("CreateTopic", name=new_name()).topic.name
    log.call("Append", topic=topic, records=[{"value": MARKS.encode(), "headers": [{"name": MARKS}]}])
    sync.close()
    log.close()


def run_timers(node):
    """Moves the clock a year ahead, and waits until retention has noticed."""
    log, topic = Log(node.ports["grpc"]), new_name()
    log.call("CreateTopic", name=topic, settings={"retention_ms": DAY * 1000, "segment_age_ms": DAY * 1000})
    log.call("Append", topic=topic, records=[{"value": b"v"}])
    log.close()
    node.clock.advance(366 * DAY)
    node.wait_until("retention", lambda: node.lines("expired segments deleted", partition=topic))


def test_accepted_requests_do_not_end_the_node_later(node):
    assert node.swept, "this test follows the sweep of a gateway"
    run_timers(node)
    node.kill()
    node.start().wait_until("the node to be ready", node.is_ready)
    run_timers(node)
    node.stop()
    node.command("replay", "--verify")
    node.run("log", "verify", *node.arguments(), seconds=3 * PATIENCE)


class AdministeredNode(Node):
    """A node of its own, since operations delete and rebuild what the other gateways need."""

    def has_ended(self):
        return has_ended(self.process, self.admin_port)


def test_admin_api(folder, long, seed):
    with create_lake(AdministeredNode(folder, {"access.tokens": principals(sweeper={"right": "node"})})).start() as node:
        sweep(node, lambda: Admin(node.admin_port, "sweeper", lambda _: True), PAIRS * long // 10, seed)
        node.kill()
        node.start().stop()
        node.run("replay", "--verify")


def test_admin_api_accepts_long_runs_of_combining_marks_only_in_content(folder):
    with Node(folder, {"access.tokens": principals(sweeper={"right": "node"})}).start() as node:

        def post(path, body):
            return send(node.admin_port, "POST", PREFIX + path, "sweeper", body)

        for body in {"topic": "jobs", MARKS: 1}, {"topic": MARKS}:
            assert "combining marks" in post("/topics", body).json["detail"]
        assert post("/topics", {"topic": "jobs"}).status == 200
        assert post("/topics/jobs/events", {"key": MARKS, "value": MARKS}).status == 200


def test_admin_api_of_files(folder, seed):
    def is_selected(operation):
        words = ("archive", "deletions", "digest", "directory", "layout", "rename", "retrieve", "show", "upload")
        return operation.name.startswith(tuple(f"files_{word}" for word in words))

    settings = {
        "access.tokens": principals(sweeper={"right": "node"}),
        "files.listen": "127.0.0.1:0",
        "files.disks": {name: {"path": name, "min_free": 0} for name in "abcdef"},
    }
    with AdministeredNode(folder, settings).start() as node:
        (folder / "video").write_bytes(bytes(5000))
        node.run("files", "store", "video", "/videos/holiday.mp4")
        sweep(node, lambda: Admin(node.admin_port, "sweeper", is_selected), 0, seed)


class SweptVolumeServer:
    def __init__(self, folder):
        flags = ["-max=1000", "-volume.allowUntrustedRemoteEndpoints"]
        self.server = VolumeServer(folder / "server", [VARVE, "volume"], Master(folder / "master"), *flags)
        self.process, self.port, self.address = self.server.process, self.server.port, self.server.address
        self.volume_ids = itertools.count(1000)

    def has_ended(self):
        return has_ended(self.process, self.port)

    def start(self):
        self.process = Process(self.process.command, self.process.log, cwd=self.server.folder)
        self.process.wait_until("the volume server", lambda: get(self.port, "/healthz") is not None, ignoring=OSError)


def test_volume_server(folder, long, seed):
    server = SweptVolumeServer(folder)
    Volumes(server).call("AllocateVolume", volume_id=1, replication="000", version=3)
    sweep(server, lambda: Needles(server.port, 1), PAIRS * long, seed)
    sweep(server, lambda: Volumes(server), PAIRS * long, seed)
    server.process.kill()
    server.start()
    server.process.stop()


def test_a_volume_server_does_not_copy_a_volume_from_itself(folder):
    server = SweptVolumeServer(folder)
    volumes = Volumes(server)
    request = volumes.request(("VolumeCopy", 0))
    assert "from itself" in volumes.send(("VolumeCopy", 0), request, PATIENCE)
    assert get(server.port, f"/{request['volume_id']},01637037d6")

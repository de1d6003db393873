"""A node with few descriptors: many partitions, floods of idle connections, and a time without any."""

import base64
import contextlib
import http.client
import os
import resource
import socket
import sys
import uuid

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from ..files.files_node import FilesNode
from ..harness import PATIENCE, ROOT, Node, free_port, get, run

EXAMPLES = ROOT / "docs/examples"
TOKEN = "a-token-for-this-test-0123456789"


class LimitedNode(FilesNode):
    """A node with every gateway. Kafka's clients have to log in."""

    def __init__(self, folder, soft, hard):
        self.limits = f"--nofile={soft}:{hard}"
        self.ports = {name: free_port() for name in ("kafka", "grpc", "files.http", "sync.http", "bangumi.http")}
        settings = {f"{name}.listen": f"127.0.0.1:{port}" for name, port in self.ports.items()}
        settings |= {
            "runtime.loops": 2,
            "access.tokens": {"tester": {"token": TOKEN, "right": "manage"}},
            "kafka.anonymous": "none",
            "sync.trial_accounts": True,
            "files.disks": {name: {"path": name, "min_free": 0} for name in ("d0", "d1", "d2")},
            "files.data_chunks": 2,
            "files.parity_chunks": 1,
            "shutdown.deadline": f"{PATIENCE}s",
        }
        super().__init__(folder, settings)
        self.kafka = {
            "bootstrap.servers": f"127.0.0.1:{self.ports['kafka']}",
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.username": "tester",
            "sasl.password": TOKEN,
        }
        self.run("bangumi", "import", EXAMPLES / "catalogue.sql")

    def launch(self, prefix=(), env=None):
        return super().launch(["prlimit", self.limits, *prefix], env)

    def open_files(self):
        """The targets of the process's descriptors."""
        folder, targets = f"/proc/{self.process.pid}/fd", []
        for name in os.listdir(folder):
            # The node may have closed it in the meantime.
            with contextlib.suppress(FileNotFoundError):
                targets.append(os.readlink(f"{folder}/{name}"))
        return targets

    def create_topics(self, topics, partitions):
        client = AdminClient(self.kafka)
        for name in topics:
            created = client.create_topics([NewTopic(name, partitions)], operation_timeout=PATIENCE, request_timeout=PATIENCE)
            created[name].result()

    def produce(self, partitions, value):
        errors, producer = [], Producer(self.kafka | {"enable.idempotence": True, "message.timeout.ms": 0})
        for topic, partition in partitions:
            producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
        # Each partition needs its own files and syncs, so the wait goes on for as long as acknowledgements arrive.
        pending = len(partitions)
        while remaining := producer.flush(PATIENCE):
            assert remaining < pending, f"none of {remaining} records was acknowledged in {PATIENCE} s"
            pending = remaining
        assert errors == [None] * len(partitions)

    def consume(self, partitions, count):
        """The first `count` values of each partition, read by one consumer."""
        values, consumer = {key: [] for key in partitions}, Consumer(self.kafka | {"group.id": "unused"})
        # With OFFSET_BEGINNING, librdkafka needs minutes to look up 10,000 offsets one by one.
        consumer.assign([TopicPartition(topic, partition, 0) for topic, partition in partitions])
        for _ in range(count * len(partitions)):
            message = consumer.poll(PATIENCE)
            assert message is not None and not message.error()
            values[message.topic(), message.partition()].append(message.value())
        consumer.close()
        return values

    def connect(self, gateway):
        return http.client.HTTPConnection("127.0.0.1", self.ports[gateway], timeout=PATIENCE)

    def put_file(self, connection):
        login = base64.b64encode(f"local:{self.key('local')}".encode()).decode()
        # An upload of unknown length needs new files for its chunks.
        fields = {"Authorization": f"Basic {login}", "Transfer-Encoding": "chunked"}
        return status(connection, "PUT", f"/{uuid.uuid4()}", b"7\r\ncontent\r\n0\r\n\r\n", fields)

    def collect_subject(self, connection):
        headers = {"User-Agent": "test/1", "Authorization": "Bearer example-token", "Content-Type": "application/json"}
        return status(connection, "POST", "/v0/users/-/collections/1", f'{{"type": 2, "comment": "{uuid.uuid4()}"}}', headers)

    def check_gateways(self):
        """Writes through new connections."""
        get(self.admin_port, "/healthz")
        assert self.put_file(self.connect("files.http")) == 201
        assert self.collect_subject(self.connect("bangumi.http")) < 300
        address = f"localhost:{self.ports['sync.http']}"
        token = run([sys.executable, EXAMPLES / "sync-login.py", address, "alice"]).stdout.strip()
        assert "'ok': True" in run([sys.executable, EXAMPLES / "sync-push.py", f"ws://{address}/api/v1/ws", token, "x"]).stdout
        self.store(f"/{uuid.uuid4()}", "content")


def status(connection, method, path, body, headers):
    connection.request(method, path, body, headers)
    response = connection.getresponse()
    response.read()
    return response.status


def test_soft_limit_is_raised_and_a_low_one_is_reported(folder):
    with Node(folder).start(["prlimit", "--nofile=256:4096"]) as node:
        assert node.metrics()["process_max_fds"] == 4096
        assert [line["level"] for line in node.lines("descriptor limit", limit="4096")] == ["info"]
    with Node(folder).start(["prlimit", "--nofile=256:1024"]) as node:
        assert node.lines("descriptor limit is low", limit="1024", hint="LimitNOFILE")


@pytest.mark.parametrize(("topics", "each", "limit"), [(1, 300, 320), pytest.param(20, 500, 4096, marks=pytest.mark.long)])
def test_more_written_partitions_than_descriptors(folder, topics, each, limit):
    names = [f"many{number}" for number in range(topics)]
    partitions = [(name, index) for name in names for index in range(each)]
    with LimitedNode(folder, limit, limit).start() as node:
        node.create_topics(names, each)
        node.produce(partitions, b"first")
        node.check_gateways()
        assert (node.data / "log/many0-0/00000000000000000000.log").stat().st_size <= 4096
        node.kill()
        node.start().produce(partitions, b"second")
        node.stop()
        node.settings["event_log.maintenance_interval"] = "1s"
        assert node.start().consume(partitions, 2) == {key: [b"first", b"second"] for key in partitions}
        node.produce(partitions[:10], b"third")
        node.check_gateways()
        node.wait_until("idle files to be closed", lambda: not [path for path in node.open_files() if "/many" in path])


@pytest.mark.parametrize(
    ("port", "announces_body"), [("kafka", False), ("bangumi.http", False), ("admin", False), ("admin", True)]
)
def test_idle_connections_do_not_lock_clients_out(folder, port, announces_body):
    node = LimitedNode(folder, 512, 512)
    # Nothing but the eviction ends the connections.
    node.settings |= {"listeners.idle_timeout": "1h", "listeners.transfer_timeout": "1h"}
    with node.start():
        node.create_topics(["topic"], 1)
        address = ("127.0.0.1", node.admin_port if port == "admin" else node.ports[port])
        # The admin port has 16 descriptors, and the others have 224.
        flood = [socket.create_connection(address) for _ in range(40 if port == "admin" else 520)]
        for connection in flood if announces_body else []:
            connection.sendall(b"POST /api/v1/topics HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n")
        node.produce([("topic", 0)], b"value")
        node.check_gateways()
        assert not node.lines("EMFILE")
        assert port == "admin" or node.metrics()["varve_client_connection_evictions_total"] > 0
        for connection in flood:
            connection.close()


def test_node_recovers_from_a_time_without_descriptors(folder):
    node = LimitedNode(folder, 4096, 4096)
    node.settings |= {"event_log.maintenance_interval": "1s", "files.disk_check_interval": "1s"}
    node.settings |= {"listeners.idle_timeout": "1h"}
    with node.start():
        files, catalogue = node.connect("files.http"), node.connect("bangumi.http")
        admin = http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=PATIENCE)
        assert node.put_file(files) == 201 and node.collect_subject(catalogue) < 300
        assert status(admin, "GET", "/healthz", None, {}) == 200
        node.wait_until("idle files to be closed", lambda: not [path for path in node.open_files() if "/durable-end" in path])

        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, 4096))
        waiting = node.connect("files.http")
        waiting.connect()
        assert node.collect_subject(catalogue) == 503
        assert node.put_file(files) >= 500
        node.wait_until("the log to be not ready", lambda: status(admin, "GET", "/readyz", None, {}) == 503)
        assert status(admin, "GET", "/healthz", None, {}) == 200, "a restart is not needed"

        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (4096, 4096))
        node.wait_until("a file to be stored", lambda: node.put_file(waiting) == 201)
        node.wait_until("a subject to be collected", lambda: node.collect_subject(catalogue) < 300)
        node.wait_until("the node to be ready", node.is_ready)
        node.check_gateways()
        node.stop()
        node.command("replay", "--verify")


def test_stored_files_are_private_and_exposed_ones_are_reported(folder):
    previous = os.umask(0o022)
    try:
        # A disk is usually a mount point that exists already.
        (folder / "d0").mkdir()
        with LimitedNode(folder, 4096, 4096).start() as node:
            node.check_gateways()
            node.files("retrieve", node.store("/file", "content"), "retrieved")
            node.run("log", "export", "files", "--output", "exported")
            stored = [path for name in ("data", "d0", "d1", "d2") for path in (folder / name).rglob("*")]
            stored += [folder / name for name in ("data", "d1", "exported")]
            assert node.chunks() and [path for path in stored if path.exists() and path.stat().st_mode & 0o077] == []
            assert (folder / "retrieved").stat().st_mode & 0o777 == 0o644
            node.stop()
            assert not node.start().lines("directory readable by all users")
            node.stop()

            for path in (folder / "d0").iterdir():
                path.chmod(0o755)
            [warning] = node.start().lines("directory readable by all users")
            node.stop()
            run(warning["hint"].split("run: ")[1].split())
            assert not node.start().lines("directory readable by all users")
    finally:
        os.umask(previous)

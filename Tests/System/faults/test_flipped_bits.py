"""One bit is flipped in each kind of file of a node. The test does what the messages say, and only the damaged batch is lost."""

import json
import os
import re
import shutil
import struct
import urllib.error
from contextlib import closing

import pytest

from ..files.files_node import BAD_DATA, FilesNode
from ..harness import PATIENCE, Node, free_port, get, run, wait
from .sweep_kafka import CALLS, TRANSACTIONAL, Coder, Kafka

RECORDS, FILES = 20, 3
COORDINATOR_NOT_AVAILABLE = 15


class Client(Kafka):
    """Names the topic `orders`, the group `billing` and the transactional ID `shop`, unless a call names others."""

    VALUES = {
        **dict.fromkeys(["timeout_ms", "transaction_timeout_ms", "max_bytes", "partition_max_bytes"], 60_000),
        **dict.fromkeys(["assignments", "configs"], []),
        "name": "orders",
        "group_id": "billing",
        "transactional_id": "shop",
        "acks": 1,
    }

    def __init__(self, port):
        super().__init__(port, all_versions=False)

    def send_request(self, call, version, **values):
        """Returns the response and its error codes."""
        return self.exchange(call, version, Coder(CALLS[call], version).fill(CALLS[call].request, self.VALUES | values), PATIENCE)

    def errors(self, call, version, **values):
        return self.send_request(call, version, **values)[1]

    def request_ok(self, call, version, **values):
        return self.call(call, version, self.VALUES | values)

    def create(self, name, partitions=1):
        return self.errors("CreateTopics", 2, name=name, num_partitions=partitions, replication_factor=1)

    def produce(self, value, name="orders", **producer):
        batch = self.batch() | (producer and producer | {"sequence": 0, "attributes": TRANSACTIONAL})
        batch["plain"][0]["value"] = value
        return self.errors("Produce", 3, name=name, records=batch, **({} if producer else {"transactional_id": None}))

    def abort(self, value):
        response = self.request_ok("InitProducerId", 0)
        producer = {key: response[key] for key in ("producer_id", "producer_epoch")}
        self.request_ok("AddPartitionsToTxn", 0, **producer)
        assert not self.produce(value, **producer)
        self.request_ok("EndTxn", 0, committed=False, **producer)

    def consume(self):
        """The batches of `orders` that have records, by their offsets, and its aborted transactions."""
        found, aborted, offset = {}, set(), 0
        while True:
            partition = self.request_ok("Fetch", 4, fetch_offset=offset, isolation_level=1)["topics"][0]["partitions"][0]
            aborted |= {tuple(transaction.values()) for transaction in partition["aborted_transactions"]}
            for _, batch in batches(partition["records"]):
                base, last_delta, count = struct.unpack(">q15xi30xi", batch[:61])
                found |= {base: batch} if count else {}
                offset = base + last_delta + 1
            if offset >= partition["high_watermark"]:
                return found, aborted


def batches(data):
    """The position and the bytes of each batch."""
    position = 0
    while position < len(data):
        end = position + 12 + struct.unpack_from(">i", data, position + 8)[0]
        yield position, data[position:end]
        position = end


def flip(path, position):
    with open(path, "r+b") as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, position)[0] ^ 1]), position)


def health(node):
    try:
        body = get(node.admin_port, "/readyz")
    except urllib.error.HTTPError as error:
        body = error.read()
    return {component["name"]: component for component in json.loads(body)["components"]}


class FilledNode(FilesNode):
    """A node with every kind of file. `restore` brings back its folder as it was after the filling."""

    def __init__(self, folder):
        self.kafka, self.backup = free_port(), folder / "backup"
        settings = {
            "kafka.listen": f"127.0.0.1:{self.kafka}",
            "event_log.maintenance_interval": "1s",
            "topics": {"files": {"segment_bytes": "4 KiB"}},
            "files.disks": {name: {"path": name, "min_free": 0} for name in ("d0", "d1", "d2")},
            "files.data_chunks": 2,
            "files.parity_chunks": 1,
        }
        super().__init__(folder / "node", settings)

    def client(self):
        return closing(Client(self.kafka))

    def fill(self):
        self.run("log", "topic", "create", "orders", "--partitions=2", "--segment-bytes=8KiB", "--retention-age=1d")
        self.run("log", "topic", "alter", "orders", "--retention-age=30d")
        self.run("log", "topic", "create", "repaired")
        self.run("log", "append", "repaired", "--batch=1", input="first\nsecond\nthird\n")
        flip(self.data / "log/repaired-0/00000000000000000000.log", 70)
        self.run("log", "repair", "repaired", "--salvage")
        self.start()
        with self.client() as client:
            for number in range(RECORDS):
                assert not client.produce(b"%d" % number + bytes(1000))
                client.request_ok("OffsetCommit", 2, committed_offset=number)
                if number == 2:
                    client.abort(b"aborted")
            client.request_ok("DeleteRecords", 0, name="repaired", offset=2)
        for number in range(FILES):
            self.store(f"/file-{number}", f"content {number}" * 1000)
        self.intact = self.state()
        self.stop()
        run(["cp", "--archive", self.folder, self.backup])

    def restore(self):
        self.kill()
        # The disks have thousands of directories, for which shutil is slow.
        run(["rm", "-r", self.folder])
        run(["cp", "--archive", self.backup, self.folder])

    def state(self):
        with self.client() as client:
            records, aborted = client.consume()
            committed = client.request_ok("OffsetFetch", 1)["topics"][0]["partitions"][0]["committed_offset"]
        return {
            "records": records,
            "aborted": aborted,
            "committed": committed,
            "files": {path: self.retrieve(path) for path in self.paths()},
            "topics": self.run("log", "topic", "list", "--json").stdout,
        }

    def complaint(self):
        """Starts the node. Returns the message with which it ends or reports damage, or None once it is scrubbed and ready."""

        def outcome():
            if self.process.poll() is not None:
                return [self.process.output()]
            if not self.lines("scrub finished"):
                return None
            reasons = [component.get("reason") or "" for component in health(self).values()]
            advice = [reason for reason in reasons if "`varve " in reason]
            is_intact = self.lines("scrub finished", damaged_partitions="0") and not any(reasons)
            return advice or (is_intact and [None])

        self.launch()
        return wait("the node to end, to report damage or to be ready", outcome, ignoring=OSError)[0]

    def follow_advice(self):
        """Runs the commands that the node names until it has no complaint. Returns what they said would be lost."""
        losses = []
        for _ in range(3):
            if (message := self.complaint()) is None:
                return losses
            if self.is_running:
                self.stop()
            words = re.search("`varve ([^`]+)`", message)[1].split()
            result = self.command(*words, code=None)
            # This node has no backup.
            if "varve recover" in result.stderr.partition("If you have a backup")[0]:
                self.recover()
            elif result.returncode:
                assert result.returncode == BAD_DATA and "repeat the command with --yes" in result.stderr, result.stderr
                losses += re.findall("offsets? (.*) (?:is|are) lost", result.stdout)
                self.command(*words, "--yes")
        raise AssertionError(f"the advice does not help: {message}")


@pytest.fixture(scope="module")
def filled(module_folder):
    node = FilledNode(module_folder)
    node.fill()
    return node


@pytest.fixture
def node(filled):
    filled.restore()
    with filled:
        yield filled


def segment(node, topic, index=0):
    return sorted(node.data.glob(f"log/{topic}-0/*.log"))[index]


def flip_batch(path, index, position):
    """Returns the offsets of the batch."""
    start, batch = list(batches(path.read_bytes()))[index]
    flip(path, start + position)
    base, last_delta = struct.unpack(">q15xi", batch[:27])
    return range(base, base + last_delta + 1)


# Positions in a batch. The checksum covers only the last.
BASE_OFFSET, LENGTH, RECORD = 6, 10, 70


@pytest.mark.parametrize(
    ("topic", "segment_index", "batch_index", "position"),
    [
        ("orders", 0, 1, RECORD),
        ("orders", -1, -1, RECORD),
        ("orders", 1, 2, LENGTH),
        ("orders", 1, 2, BASE_OFFSET),
        ("files", 0, 1, RECORD),
        ("files", -1, -1, RECORD),
        ("cluster", 0, 0, RECORD),
        ("__varve", 0, 1, RECORD),
        *(("__varve", 0, index, RECORD) for index in (0, 2, 3, 4, -1)),
        ("__consumer_offsets", 0, 10, BASE_OFFSET),
        ("__consumer_offsets", 0, 10, RECORD),
        ("__transaction_state", 0, 1, RECORD),
    ],
)
def test_a_bit_in_a_segment_costs_at_most_its_batch(node, topic, segment_index, batch_index, position):
    offsets = flip_batch(segment(node, topic, segment_index), batch_index, position)
    lost = [] if position == BASE_OFFSET or topic in ("files", "cluster") else offsets
    announced = [f"{lost[0]} to {lost[-1]}" if len(lost) > 1 else str(lost[0])] if lost else []
    assert node.follow_advice() == announced
    records = {offset: batch for offset, batch in node.intact["records"].items() if topic != "orders" or offset not in lost}
    assert node.state() == node.intact | {"records": records}
    with node.client() as client:
        assert not client.produce(b"more")
    node.store("/more", "more")
    node.stop()
    node.run("log", "verify")


# The other files, each with a position whose bit matters.
OTHER_FILES = {
    "data/log/orders-0/*.index": 3,
    "data/log/orders-0/*.timeindex": -10,
    "data/log/orders-0/*.txnindex": 9,
    "data/log/orders-0/*.snapshot": -1,
    "data/log/orders-0/clean-shutdown": 50,
    "data/log/orders-0/durable-end": 11,
    "data/log/orders-0/manifest": 37,
    "data/log/orders-0/topic": 90,
    "data/log/files-0/partition.metadata": 30,
    "data/log/repaired-0/accepted-gaps": 28,
    "data/log/repaired-0/log-start": 11,
    "data/projections/files/*-v*.sqlite": 0,
    "data/projections/files/current": 0,
    "data/projections/files/applied-*": 25,
    "d0/*/*/*.dat": -1,
}
# Segments have their own test, nothing reads the copies of a repair, and a changed key is another key. The samples of the
# charts exist only if the node has run for some seconds, and the console's tests damage them. The tests of jobs damage those.
NOT_FLIPPED = ["data/log/*/*.log", "data/log/*/aside/*/*", "data/identities/*", "data/samples", "data/jobs/*"]


def test_every_kind_of_file_is_flipped(node):
    def kind(path):
        return path.suffix or path.name

    exempt = {path for pattern in NOT_FLIPPED for path in node.folder.glob(pattern)}
    present = {kind(path) for path in node.data.rglob("*") if path.is_file() and path.stat().st_size and path not in exempt}
    assert present <= {kind(path) for pattern in OTHER_FILES for path in node.folder.glob(pattern)}


@pytest.mark.parametrize(
    "patterns",
    [pytest.param(list(OTHER_FILES), id="all"), *(pytest.param([name], id=name, marks=pytest.mark.long) for name in OTHER_FILES)],
)
def test_a_bit_in_another_file_costs_nothing(node, patterns):
    for pattern in patterns:
        path = min(node.folder.glob(pattern))
        flip(path, OTHER_FILES[pattern] % path.stat().st_size)
    # A start does not compare indexes with their segments, but a verification does.
    for topic in set(
        re.findall(r"^  (?:rebuildable|damage): \S*/log/(\w+)-0/", node.run("log", "verify", code=None).stdout, re.M)
    ):
        node.run("log", "repair", topic, "--yes")
    assert node.follow_advice() == []
    assert node.state() == node.intact
    node.stop()
    assert "rebuildable" not in node.run("log", "verify").stdout
    node.command("replay", "--verify")


def test_a_bit_in_a_value_of_the_tables_is_not_served(node):
    (tables,) = node.data.glob("projections/files/*-v*.sqlite")
    # As `file-3` it is still the last name, so nothing but a checksum can tell.
    for name in re.finditer(b"file-2", tables.read_bytes()):
        flip(tables, name.end() - 1)
    Node.start(node)

    def is_rebuilt():
        # A request meets the page, unless the start has met it.
        listing = node.command("files", "list", code=None)
        assert "file-3" not in listing.stdout
        return listing.returncode == 0 and node.is_ready()

    node.wait_until("the rebuild", is_rebuilt)
    assert node.state() == node.intact
    node.stop()
    node.command("replay", "--verify")


def test_damage_stops_only_what_needs_it(node):
    for topic in ("orders", "__consumer_offsets", "__transaction_state"):
        flip_batch(segment(node, topic, -1), 1, RECORD)
    (node.data / "log/orders-0/clean-shutdown").unlink()
    node.start().wait_until("the report", lambda: "3 partitions" in health(node)["log"].get("reason", "") and node.is_ready())
    assert health(node)["log"]["state"] == "degraded"
    assert node.settle().metrics()['varve_log_partition_damaged{topic="orders",partition="0"}'] == 1
    with node.client() as client:
        for call, version in [("OffsetFetch", 1), ("OffsetFetch", 5), ("OffsetCommit", 2), ("InitProducerId", 0)]:
            assert client.errors(call, version) == [COORDINATOR_NOT_AVAILABLE], call
        assert client.produce(b"refused")
        assert not client.create("other") and not client.produce(b"accepted", "other")
    node.store("/more", "more")


def test_a_lost_topic_list_and_a_lost_partition_stop_the_start(node):
    shutil.rmtree(node.data / "log/__varve-0")
    shutil.rmtree(node.data / "log/orders-1")
    assert "run `varve log repair __varve`" in node.complaint()
    assert "topic orders: restored with its settings" in node.run("log", "repair", "__varve").stdout
    assert "orders-1 is missing" in node.complaint()
    assert "orders-1 is missing" in node.run("log", "verify", code=BAD_DATA).stderr
    node.follow_advice()
    assert node.state() == node.intact


def test_a_lost_transaction_index_is_rebuilt(node):
    min(node.data.glob("log/orders-0/*.txnindex")).unlink()
    assert node.follow_advice() == []
    assert node.state() == node.intact


def test_a_damaged_abort_marker_is_replaced(node):
    path = segment(node, "orders")
    [marker] = flip_batch(path, 4, RECORD)
    assert node.follow_advice() == [str(marker)]
    state = node.state()
    # The key of the marker's record ends with its type, which is 0 for an abort.
    assert state["records"][marker][66:70] == bytes(4)
    assert state["aborted"] == node.intact["aborted"]


@pytest.mark.parametrize("is_open", [True, False])
def test_the_coordinator_ends_a_transaction_that_a_repair_cannot_judge(node, is_open):
    node.start()
    with node.client() as client:
        assert not client.create("jobs")
        response = client.request_ok("InitProducerId", 0)
        producer = {key: response[key] for key in ("producer_id", "producer_epoch")}
        client.request_ok("AddPartitionsToTxn", 0, name="jobs", **producer)
        assert not client.produce(b"in doubt", "jobs", **producer)
        if not is_open:
            # The marker is lost, and the producer's next transaction never comes to this partition.
            client.request_ok("EndTxn", 0, committed=False, **producer)
            client.request_ok("AddPartitionsToTxn", 0, **producer)
        assert not client.produce(b"plain", "jobs") and not client.produce(b"last", "jobs")
    node.kill()
    path = segment(node, "jobs")
    # One bit of a marker would be corrected.
    for position in (RECORD, RECORD + 1):
        flip(path, len(next(batches(path.read_bytes()))[1]) + position)
    assert "nothing confirms how" in node.run("log", "repair", "jobs", "--yes").stdout
    node.start()
    with node.client() as client:
        client.request_ok("EndTxn", 0, committed=True, **producer)

        def stable():
            partition = client.request_ok("Fetch", 4, name="jobs", fetch_offset=0, isolation_level=1)["topics"][0]["partitions"][
                0
            ]
            return partition["last_stable_offset"] == partition["high_watermark"] and partition

        partition = wait("the end of the transaction", stable)
    assert b"in doubt" in partition["records"]
    assert len(partition["aborted_transactions"]) == (0 if is_open else 1)


def test_a_lost_first_segment_is_reported(node):
    segment(node, "orders").unlink()
    node.run("log", "verify", code=BAD_DATA)
    assert node.follow_advice() == [f"0 to {int(segment(node, 'orders').stem) - 1}"]


def test_swapped_partitions_are_reported(node):
    node.run("log", "topic", "create", "jobs", "--partitions=3")
    for old, new in [("jobs-1", "moved"), ("jobs-2", "jobs-1"), ("moved", "jobs-2")]:
        (node.data / "log" / old).rename(node.data / "log" / new)
    assert "has the records of partition 2" in node.run("log", "verify", code=BAD_DATA).stderr
    node.start().wait_until("the report", lambda: "has the records of partition" in (health(node)["log"].get("reason") or ""))


def test_a_topic_with_the_longest_name_is_deleted(folder):
    name = "t" * 249
    with Node(folder) as node:
        node.run("log", "topic", "create", name, "--partitions=11")
        node.run("log", "topic", "delete", name, "--yes")
        assert not list(node.data.glob("log/t*"))
        node.start()


@pytest.mark.needs("root")
def test_a_topic_that_does_not_fit_on_the_disk_leaves_nothing(folder):
    port = free_port()
    with Node(folder, {"kafka.listen": f"127.0.0.1:{port}"}) as node, closing(Client(port)) as client:
        node.data.mkdir()
        run(["mount", "-t", "tmpfs", "-o", "size=4m,mode=700", "tmpfs", node.data])
        node.start()
        assert client.create("big", 500)
        assert not list(node.data.glob("log/big-*"))
        assert not client.create("big", 2) and not client.produce(b"fits", "big")
        assert client.errors("CreatePartitions", 0, name="big", count=500, assignments=None)
        node.kill()
        node.start()
        assert sorted(path.name for path in node.data.glob("log/big-*")) == ["big-0", "big-1"]


@pytest.mark.parametrize("name", ["federation.seal", "trial-accounts.json"])
def test_damaged_keys_of_the_sync_server_stop_only_that_server(folder, name):
    port = free_port()
    settings = {"kafka.listen": f"127.0.0.1:{port}", "sync.http.listen": f"127.0.0.1:{free_port()}", "sync.trial_accounts": True}
    with Node(folder, settings) as node:
        node.start().stop()
        node.run("sync", "federation-keygen", "--domain", "a.example.com")
        intact = (node.data / name).read_bytes()
        (node.data / name).write_bytes(b"z" + intact[1:])
        node.start()
        with closing(Client(port)) as client:
            assert not client.create("orders")
        assert not node.is_ready()
        (node.data / name).write_bytes(intact)
        node.wait_until("the sync server", node.is_ready)

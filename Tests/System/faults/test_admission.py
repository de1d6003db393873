"""Requests to the Kafka port and the log's gRPC service that must neither damage a topic nor take the node's memory."""

import gzip
import http.client
import os
import socket
import struct
from contextlib import closing, suppress
from pathlib import Path

import grpc
import lz4.frame
import pytest
import snappy
import zstandard

from ..admin.api import PREFIX, principals, token
from ..harness import PATIENCE, Node, free_port
from .sweep_grpc import Log
from .sweep_kafka import CALLS, GZIP, TOPIC_RESOURCE, Coder, Kafka, encode_batch

INVALID_RECORD = 87
SNAPPY, LZ4, ZSTD = 2, 3, 4


class Client(Kafka):
    """Sends requests for the topic `t`."""

    VALUES = {
        **dict.fromkeys(["name", "resource_name"], "t"),
        **dict.fromkeys(["timeout_ms", "max_bytes", "partition_max_bytes"], 60_000),
        **dict.fromkeys(["assignments", "configs"], []),
        **dict.fromkeys(["transactional_id", "configuration_keys"], None),
        "topic_names": ["t"],
        "resource_type": TOPIC_RESOURCE,
        "group_id": "g",
        "acks": 1,
    }

    def filled(self, name, version, **values):
        return Coder(CALLS[name], version).fill(CALLS[name].request, self.VALUES | values)

    def ask(self, name, version, **values):
        return self.call(name, version, self.VALUES | values)

    def produce(self, value=b"v", form=None, **header):
        """Returns the error codes."""
        batch = self.batch(form) | header
        batch[form or "plain"][0]["value"] = value
        return self.exchange("Produce", 3, self.filled("Produce", 3, records=batch), PATIENCE)[1]

    def fetch(self, offset, **values):
        return self.ask("Fetch", 4, fetch_offset=offset, **values)["topics"][0]["partitions"][0]["records"]


@pytest.fixture
def node(folder):
    ports = {name: free_port() for name in ("kafka", "grpc")}
    settings = {f"{name}.listen": f"127.0.0.1:{port}" for name, port in ports.items()}
    settings["access.tokens"] = principals(ops={"right": "manage"})
    with Node(folder, settings | {"access.anonymous": "manage", "event_log.maintenance_interval": "1s"}) as node:
        node.ports = ports
        yield node.start()


@pytest.fixture
def client(node):
    with closing(Client(node.ports["kafka"], all_versions=False)) as client:
        client.ask("CreateTopics", 2)
        yield client


def test_a_segment_with_the_earliest_timestamp_is_rolled_after_a_restart(node, client):
    assert not client.produce(timestamp=-(2**63) + 1)
    node.stop()
    node.start()
    node.wait_until("the next segment", lambda: list(node.data.glob("log/t-0/*1.log")))
    node.stop()
    node.run("log", "verify")


@pytest.mark.parametrize(
    "defect",
    [{"attributes": GZIP}, {"form": "compressed", "count": 2**31 - 1}, {"form": "compressed", "count": 2}],
    ids=["not gzip", "the largest count", "a false count"],
)
def test_records_after_an_unreadable_batch_are_kept(node, client, defect):
    assert client.produce(**defect) == [INVALID_RECORD]
    assert not client.produce(b"acknowledged")
    client.close()
    node.kill()
    node.start()
    assert b"acknowledged" in client.fetch(0)
    node.stop()
    node.run("log", "verify")


def test_compression_that_some_consumers_cannot_read_is_refused(client):
    def produce(codec, compress):
        batch = client.batch("compressed") | {"attributes": codec}
        batch["compressed"][0]["value"] = bytes(100_000)
        return client.exchange("Produce", 7, client.filled("Produce", 7, records=encode_batch(batch, compress)), PATIENCE)[1]

    def check(codec, frame):
        assert not produce(codec, frame)
        for compress in (
            lambda data: frame(data[:9]) + frame(data[9:]),
            lambda data: frame(b"") + frame(data),
            lambda data: frame(data) + frame(b""),
            lambda data: frame(data) + b"\0",
        ):
            assert produce(codec, compress) == [INVALID_RECORD]

    def snappy_java(data, version=1):
        blocks = map(snappy.compress, (data[:9], data[9:]))
        return b"\x82SNAPPY\0" + struct.pack(">ii", version, 1) + b"".join(len(block).to_bytes(4) + block for block in blocks)

    check(GZIP, gzip.compress)
    check(SNAPPY, snappy.compress)
    check(SNAPPY, snappy_java)
    check(LZ4, lambda data: lz4.frame.compress(data, block_linked=False))
    check(ZSTD, zstandard.compress)
    check(ZSTD, zstandard.ZstdCompressor(write_content_size=False).compress)
    assert produce(SNAPPY, lambda data: snappy_java(data, version=0)) == [INVALID_RECORD]
    assert produce(LZ4, lambda data: lz4.frame.compress(data, block_linked=True)) == [INVALID_RECORD]


def test_any_timestamps_of_an_append_are_read_back(node, client):
    times = [1, -(2**63), 2**63 - 1]
    with closing(Log(node.ports["grpc"])) as log:
        log.call("Append", topic="t", records=[{"value": b"v", "timestamp_ms": time} for time in times])
        assert [record.timestamp_ms for record in log.call("Read", topic="t").records] == times


@pytest.mark.parametrize(
    "fields, code",
    [({"records": [{}], "expected_next": -1}, "INVALID_ARGUMENT"), ({"records": [{}] * 250_001}, "RESOURCE_EXHAUSTED")],
    ids=["a negative offset", "too many records"],
)
def test_an_append_out_of_range_is_refused(node, client, fields, code):
    with closing(Log(node.ports["grpc"])) as log, pytest.raises(grpc.RpcError) as refusal:
        log.call("Append", topic="t", **fields)
    assert refusal.value.code().name == code


def test_a_repeated_name_gets_one_response(client):
    for name, version, field in [("Metadata", 1, "topics"), ("DescribeConfigs", 1, "resources"), ("OffsetCommit", 2, "topics")]:
        request = client.filled(name, version)
        request[field] *= 100
        response, errors = client.exchange(name, version, request, PATIENCE)
        assert (len(response[field]), errors) == (1, []), name


@pytest.mark.parametrize("target", ["records?limit=1", "dump?records=true"])
def test_reads_do_not_decode_all_records_of_a_batch_at_once(node, client, target):
    def peak_bytes():
        return int(Path(f"/proc/{node.process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) << 10

    batch = client.batch("compressed") | {"count": 5000}
    record = batch["compressed"][0] | {"headers": [{"name": b"", "value": b""}] * 100}
    batch["compressed"] = [record | {"offset_delta": delta} for delta in range(batch["count"])]
    assert not client.exchange("Produce", 3, client.filled("Produce", 3, records=batch), PATIENCE)[1]
    before = peak_bytes()
    with closing(http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=PATIENCE)) as connection:
        connection.request("GET", f"{PREFIX}/topics/t/{target}", headers={"Authorization": f"Bearer {token('ops')}"})
        response = connection.getresponse()
        assert response.status == 200 and any(b'"headers"' in line for line in response)
    assert peak_bytes() - before < 12 << 20


def test_an_idle_consumer_keeps_nothing_of_a_deleted_topic(node, client):
    for _ in range(5):
        assert not client.produce(b"old")
    assert b"old" in client.fetch(0, max_bytes=1)
    client.ask("DeleteTopics", 1)
    # The thread that has read the file may still hold it for a moment.
    node.settle()
    for descriptor in Path(f"/proc/{node.process.pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            assert not os.readlink(descriptor).endswith(".log (deleted)")
    client.ask("CreateTopics", 2)
    for _ in range(5):
        assert not client.produce(b"new")
    assert b"new" in client.fetch(1, max_bytes=1)


def test_answered_requests_are_freed_while_others_wait(node, client):
    def resident_bytes():
        return int(Path(f"/proc/{node.process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    # Each request waits a moment for records, so that the next ones are read meanwhile. Bytes after a message are ignored.
    message = client.frame("Fetch", 4, client.filled("Fetch", 4, min_bytes=1, max_wait_ms=5))[4:] + bytes(500_000)
    frame, before = struct.pack(">i", len(message)) + message, resident_bytes()
    with socket.create_connection(("127.0.0.1", node.ports["kafka"]), PATIENCE) as connection:
        connection.sendall(frame * 32)
        with connection.makefile("rb") as responses:
            growth = 0
            for _ in range(600):
                connection.sendall(frame)
                responses.read(struct.unpack(">i", responses.read(4))[0])
                growth = max(growth, resident_bytes() - before)
    assert growth < 150_000_000

"""Nodes on a Kafka cluster whose disks have only the newest records."""

import base64
import json
import os
from contextlib import closing
from datetime import UTC, datetime

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import OffsetSpec

from ..cluster.test_services import succeed, values
from ..faults.sweep_grpc import Log
from ..harness import Node, free_port, run, wait
from ..harness.web import get_from_socket
from .broker import new_broker
from .test_engine import BAD_DATA, command, delete_in_kafka, in_kafka, node_of, start

COUNTER = """-- @from orders
create table {0} (id integer primary key);
-- @on * (id integer)
insert into {0} values (:id);
"""


@pytest.fixture
def kafka(folder):
    return new_broker(folder / "kafka").start()


def cached(kafka, folder, name, cache="32KiB"):
    node = node_of(kafka.address, folder, name)
    node.settings |= {"event_log.kafka.cache": cache, "event_log.maintenance_interval": "1s"}
    return node


def append(node, topic, numbers):
    lines = [json.dumps({"id": number, "text": base64.b64encode(os.urandom(300)).decode()}) for number in numbers]
    node.run("log", "append", topic, input="\n".join(lines) + "\n")


def local_start(node, topic):
    return min(int(path.stem) for path in (node.data / f"log/{topic}-0").glob("0*.log"))


def ids(node, topic, *options):
    return [json.loads(line)["id"] for line in node.run("log", "cat", topic, "--value-only", *options).stdout.splitlines()]


def declare(node, table):
    (node.folder / f"{table}.sql").write_text(COUNTER.format(table))
    succeed(node, "projections", "apply", str(node.folder / f"{table}.sql"))


def wait_for_rows(node, table, count):
    query = ["query", table, f"--sql=select count(*) as n from {table}", "--json"]
    wait(f"the rows of {table}", lambda: json.loads(succeed(node, *query).stdout)["n"] == count)


def test_a_node_joins_leads_and_reads_without_the_older_records(folder, kafka):
    first, second, everything = start(cached(kafka, folder, "first")), cached(kafka, folder, "second"), list(range(300))
    # A stall of the machine must not make the second node depose the first.
    second.options = ["--set=cluster.election_timeout=30s"]
    for topic in ("orders", "jobs"):
        first.run("log", "topic", "create", topic)
        for base in range(0, 300, 100):
            append(first, topic, range(base, base + 100))
    wait("a small cache", lambda: min(local_start(first, topic) for topic in ("orders", "jobs")) > 200)
    declare(first, "early")
    wait_for_rows(first, "early", 300)
    first.wait_for_lines("snapshot taken", projection="early")
    assert local_start(start(second), "orders") == 300
    wait_for_rows(second, "early", 300)
    second.wait_for_lines("read model restored from snapshot")
    [usage] = json.loads(get_from_socket(first.data / "admin.sock", "/api/v1/log/usage?topic=orders"))["items"]
    assert usage["records"] == 300 and usage["remote_records"] > 200
    expiry = json.loads(get_from_socket(first.data / "admin.sock", "/api/v1/topics/jobs/retention?retention_age=1h"))
    assert expiry["records"] == 0 and expiry["remote_records"] > 200
    assert "older records of orders-0" in second.run("log", "stat", "orders").stderr

    # Without this file the older records look deleted, and a leader deletes such records in Kafka.
    for node in (second, first):
        node.stop()
    (second.data / "log/orders-0/remote-start").unlink()
    second.options = []
    assert ids(start(second), "orders") == everything
    assert ids(second, "orders", "--from=117", "--to=120") == [117, 118, 119]
    moment = datetime.fromtimestamp(values(second, "orders")[100]["timestamp"] / 1000, UTC)
    assert ids(second, "orders", f"--from={moment:%Y-%m-%dT%H:%M:%S.%fZ}") == everything[100:]
    for _ in range(2):
        second.run("backup", "create", folder / "backup")
    restored = Node(folder / "restored", {})
    restored.run("recover", folder / "backup", "--from-backup", "--yes")
    assert ids(restored, "orders") == everything

    second.run("log", "topic", "alter", "jobs", "--retention-bytes=40000")
    wait("the deletion", lambda: kafka_start(kafka, "lake.jobs") > 0)
    kept = ids(second, "jobs")
    assert 90 <= len(kept) <= 200 and kept == everything[-len(kept) :]
    assert len(in_kafka(kafka, "lake.orders")) == 300

    second.stop()
    assert "only in the Kafka cluster" in second.run("log", "cat", "orders", code=69).stderr
    first.settings |= {"event_log.kafka.topic_prefix": "again.", "event_log.engine": "segments"}
    for words in (["log", "migrate", "to-kafka"], ["recover", "--yes"]):
        assert "only the newest records" in command(first, *words, code=BAD_DATA)
    command(second, "log", "migrate", "from-kafka")
    assert (ids(second, "orders"), ids(second, "jobs")) == (everything, kept)

    delete_in_kafka(kafka, "lake.orders")
    first.settings |= {"event_log.kafka.topic_prefix": "lake.", "event_log.engine": "kafka"}
    assert "from the Kafka cluster failed" in command(first, "log", "cat", "orders", code=69)


def kafka_start(kafka, topic):
    return kafka.administer(
        lambda admin, keys: admin.list_offsets({keys[0]: OffsetSpec.earliest()}), TopicPartition(topic, 0)
    ).offset


@pytest.mark.long
@pytest.mark.needs("root")
def test_a_node_with_100_megabytes_replays_a_gigabyte(folder, kafka):
    def fill(node, numbers):
        with closing(Log(node.port_of_log)) as log:
            for number in numbers:
                log.call("Append", topic="orders", records=[{"key": os.urandom(1_000_000), "value": b'{"id": %d}' % number}])

    first, small = (cached(kafka, folder, name, "32MiB") for name in ("first", "small"))
    for node in (first, small):
        node.port_of_log = free_port()
        node.settings |= {"grpc.listen": f"127.0.0.1:{node.port_of_log}", "access.anonymous": "manage"}
    start(first).run("log", "topic", "create", "orders")
    fill(first, range(1000))
    small.data.mkdir(parents=True)
    run(["mount", "-t", "tmpfs", "-o", "size=100m,mode=700", "tmpfs", small.data])
    try:
        start(small)
        first.stop()
        declare(small, "late")
        fill(small, range(1000, 1200))
        wait_for_rows(small, "late", 1200)
        small.stop()
    finally:
        run(["umount", "--lazy", small.data])

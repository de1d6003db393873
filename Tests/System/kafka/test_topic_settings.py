"""The settings of topics as Kafka's clients and tools use them, and the node's defaults for them."""

import time

import pytest
from confluent_kafka import KafkaError

from ..faults.sweep_grpc import Log
from ..harness import Node, free_port
from .broker import Broker

# Every topic setting of Kafka 3.9 and 4, with a value that is valid there.
SETTINGS = {
    "cleanup.policy": "delete,compact",
    "compression.gzip.level": "6",
    "compression.lz4.level": "9",
    "compression.type": "uncompressed",
    "compression.zstd.level": "5",
    "delete.retention.ms": "86400000",
    "file.delete.delay.ms": "60000",
    "flush.messages": "9223372036854775807",
    "flush.ms": "9223372036854775807",
    "follower.replication.throttled.replicas": "*",
    "index.interval.bytes": "8192",
    "leader.replication.throttled.replicas": "0:1,1:2",
    "local.retention.bytes": "-2",
    "local.retention.ms": "3600000",
    "max.compaction.lag.ms": "9223372036854775806",
    "max.message.bytes": "2147483647",
    "message.downconversion.enable": "true",
    "message.format.version": "3.0-IV1",
    "message.timestamp.after.max.ms": "3600000",
    "message.timestamp.before.max.ms": "9223372036854775807",
    "message.timestamp.difference.max.ms": "9223372036854775807",
    "message.timestamp.type": "CreateTime",
    "min.cleanable.dirty.ratio": "0.01",
    "min.compaction.lag.ms": "0",
    "min.insync.replicas": "2",
    "preallocate": "true",
    "remote.log.copy.disable": "false",
    "remote.log.delete.on.disable": "false",
    "remote.storage.enable": "false",
    "retention.bytes": "9223372036854775807",
    "retention.ms": "9223372036854775807",
    "segment.bytes": "1024",
    "segment.index.bytes": "10485760",
    "segment.jitter.ms": "1000",
    "segment.ms": "100",
    "unclean.leader.election.enable": "true",
}


def test_every_setting_of_kafka_is_stored_reported_and_deleted(folder):
    broker = Broker(folder).start()
    broker.create("created", SETTINGS)
    broker.create("altered", {})
    assert broker.describe("altered").keys() == SETTINGS.keys()
    broker.alter("altered", SETTINGS)
    assert broker.produce("created", "key", "value") is None
    broker.kill()
    broker.start()
    assert broker.own_settings("created") == broker.own_settings("altered") == SETTINGS
    broker.alter("altered", dict.fromkeys(SETTINGS))
    assert broker.own_settings("altered") == {}
    broker.stop()
    # The extreme values are within the ranges of the node's own commands.
    export = broker.run("log", "export", "created").stdout
    broker.run("log", "import", "--create", "--topic", "copy", input=export)


def test_deleted_value_leaves_the_disk_of_an_idle_topic(folder):
    broker = Broker(folder, {"event_log.maintenance_interval": "1s"}).start()
    broker.create("users", {"cleanup.policy": "compact", "max.compaction.lag.ms": "1000", "delete.retention.ms": "1000"})
    for key, value in [("other", "kept value"), ("deleted key", "deleted value"), ("deleted key", None)]:
        assert broker.produce("users", key, value) is None

    def is_gone():
        stored = b"".join(path.read_bytes() for path in (broker.data / "log/users-0").glob("*.log*"))
        return b"kept value" in stored and b"deleted" not in stored

    broker.wait_until("the value and its tombstone to be removed", is_gone, ignoring=FileNotFoundError)


def test_timestamps_beyond_the_limits_are_refused(folder):
    broker = Broker(folder).start()
    day, now = 86_400_000, int(time.time() * 1000)
    broker.create("events", {"message.timestamp.before.max.ms": str(day), "message.timestamp.after.max.ms": str(day)})
    errors = [broker.produce("events", "key", "value", timestamp=now + days * day) for days in (-2, 0, 2)]
    assert errors == [KafkaError.INVALID_TIMESTAMP, None, KafkaError.INVALID_TIMESTAMP]


def test_defaults_apply_to_new_topics_of_users_only(folder):
    grpc = free_port()
    broker = Broker(folder, {"grpc.listen": f"127.0.0.1:{grpc}", "access.anonymous": "manage"})
    broker.run("log", "topic", "create", "earlier")
    defaults = {"retention_age": "7d", "partitions": 3}
    broker.settings |= {"topics": {"*": defaults, "configured": {"compression": "lz4"}, "cluster": {"compression": "lz4"}}}
    broker.run("log", "topic", "create", "offline", *broker.arguments())
    broker.start()
    Log(grpc).call("CreateTopic", name="remote")
    broker.create("created", {})
    broker.create("forever", {"retention.ms": "-1"})
    assert broker.produce("automatic", "key", "value") is None

    found = {topic: (each["retention_age"], each["partitions"]) for topic, each in broker.settings_in_log().items()}
    with_defaults = {"configured", "offline", "remote", "created", "automatic"}
    assert {topic for topic, values in found.items() if values == ("7d", 3)} == with_defaults
    for topic in ["earlier", "forever", "cluster", "__consumer_offsets", "__transaction_state"]:
        assert found[topic][0] == "forever", topic

    week = "604800000"
    assert broker.describe("1", "broker")["log.retention.ms"].value == week
    assert broker.own_settings("created") == {}
    assert broker.own_settings("earlier") == broker.own_settings("forever") == {"retention.ms": "-1"}
    broker.alter("forever", {"retention.ms": None})
    assert broker.describe("forever")["retention.ms"].value == week


@pytest.mark.parametrize("command", [["serve"], ["log", "topic", "create", "orders"]])
def test_defaults_that_contradict_each_other_are_refused(folder, command):
    errors = Node(folder).run(*command, "--set", "topics={'*': {batch_bytes_maximum: 1KiB}}", code=78).stderr
    assert "record_bytes_maximum" in errors and "section topics" in errors

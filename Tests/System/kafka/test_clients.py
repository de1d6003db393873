"""Clients of other projects against the optimized program. KafkaGatewayTests runs more scenarios of theirs, in a debug build."""

import sys

import pytest

import kafka

from ..harness import PATIENCE, ROOT, Node, free_port, run


@pytest.fixture
def port(folder):
    port = free_port()
    node = Node(folder, {"kafka.listen": f"127.0.0.1:{port}"}).start()
    yield port
    node.stop()


@pytest.mark.parametrize(
    "scenario",
    [
        "reads_from_any_offset",
        "finds_offsets_by_time",
        "assignors",
        "consumer_protocol",
        "kafka_python_and_aiokafka_share_a_group",
        "administration_of_groups",
    ],
)
def test_scenario(port, scenario):
    assert run([sys.executable, ROOT / "Tests/System/clients/kafka_client_peer.py", port, scenario]).stdout == "ok\n"


def test_kafka_python_reads_what_it_has_written_with_each_compression(port):
    server, codecs = f"127.0.0.1:{port}", [None, "gzip", "snappy", "lz4", "zstd"]
    values = [str(codec).encode() * 100 for codec in codecs]
    for offset, (codec, value) in enumerate(zip(codecs, values)):
        producer = kafka.KafkaProducer(bootstrap_servers=server, compression_type=codec)
        assert producer.send("codecs", value, partition=0).get(PATIENCE).offset == offset
        producer.close()
    consumer = kafka.KafkaConsumer(
        "codecs", bootstrap_servers=server, auto_offset_reset="earliest", consumer_timeout_ms=PATIENCE * 1000
    )
    assert [next(consumer).value for _ in values] == values
    consumer.close()

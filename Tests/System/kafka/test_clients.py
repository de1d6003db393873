"""Clients of other projects against the program. KafkaGatewayTests runs more scenarios of theirs."""

import re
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


def test_sarama_commits_offsets_and_lists_topics(folder, port):
    # Debian installs Go libraries as sources in this GOPATH. The cache saves compiling them again.
    environment = {"GOPATH": "/usr/share/gocode", "GO111MODULE": "off", "GOCACHE": ROOT / ".build/go-cache"}
    program = folder / "sarama_client"
    run(["go", "build", "-o", program, ROOT / "Tests/System/clients/sarama_client.go"], env=environment, seconds=500)
    # The oldest version of Kafka with the record format that a node accepts, and the newest that this Sarama knows.
    for version in ["0.11.0.0", "2.2.0"]:
        lines = run([program, f"127.0.0.1:{port}", version]).stdout.splitlines()
        assert lines == ["consumed first", "consumed second", "committed 2", "listed retention.ms"], version


def test_documented_versions_are_the_announced_ones(port):
    admin = kafka.KafkaAdminClient(bootstrap_servers=f"127.0.0.1:{port}")
    announced = {key.name: versions for key, versions in admin.api_versions().items()}
    admin.close()
    section = (ROOT / "docs/guides/kafka/clients.md").read_text().partition("## Protocol versions")[2].partition("\n## ")[0]
    documented = {name: (int(first), int(last)) for name, first, last in re.findall(r"(\w+) (\d+)–(\d+)", section)}
    # Produce is announced from version 0 on, for the sake of librdkafka.
    assert documented == announced | {"Produce": (3, announced["Produce"][1])}

"""Nodes on a Kafka cluster that refuses what Apache Kafka refuses. The fault proxy makes the Kafka port of a node so strict."""

import re

from ..harness import ROOT, Node, run
from .broker import strict_broker
from .test_engine import ON_KAFKA, command, node_of, records, start

UNAVAILABLE = 69


def test_scram_logs_in_with_the_library_of_the_packages_and_names_the_remedy_with_debians(folder):
    account = {"user": "varve", "password": "x" * 32}
    _, _, address = strict_broker(folder, {"access.tokens": {"varve": {"token": account["password"], "right": "manage"}}})
    old, new = (node_of(address, folder, name) for name in ("old", "new"))
    for node in (old, new):
        node.settings |= ON_KAFKA | {f"event_log.kafka.{key}": value for key, value in account.items()}
    bridge = Node(folder / "bridge", {"bridges": {"out": account | {"brokers": [address], "direction": "out", "topics": ["a"]}}})
    for node in (old, bridge):
        node.launch(env={"LD_LIBRARY_PATH": ""})

    run([ROOT / "scripts/copy-libraries", folder, "librdkafka.so.1"])
    new.launcher = ["env", f"LD_LIBRARY_PATH={folder}/lib/varve"]
    start(new).run("log", "topic", "create", "orders")
    new.run("log", "append", "orders", "one")
    assert records(new, "orders") == [(0, None, "one")]
    new.stop()
    for node in (old, bridge):
        node.wait_until("the remedy", lambda node=node: "librdkafka 2.6.1 or later" in node.process.output())


def test_the_rights_of_the_guide_suffice_and_an_error_names_the_missing_one(folder):
    _, proxy, address = strict_broker(folder)
    guide = (ROOT / "docs/guides/kafka/as-log.md").read_text()
    rights = set(re.findall(r"`(\w+)`", re.search(r"\| topics that begin with `PREFIX` \|(.*)", guide)[1]))

    def grant(prefix, granted):
        before = proxy.output().count("ready")
        proxy.stdin.write(f"Rights {prefix} {' '.join(granted)}\n\n".encode())
        proxy.wait_until("the rights", lambda: proxy.output().count("ready") > before)

    def without(right, topic):
        grant(f"lake.{topic}", rights - {right})
        return f"lacks the right {right} on the topic lake.{topic}"

    node = node_of(address, folder)
    node.settings |= ON_KAFKA
    grant("lake.", rights)
    assert without("Read", "varve.leader") in command(node, "serve", code=UNAVAILABLE)
    grant("lake.varve.leader", rights)
    grant("varve.lake.", ["Describe"])
    assert "Write on the transactional ID varve.lake." in command(node, "serve", code=UNAVAILABLE)
    grant("varve.lake.", ["Describe", "Write"])

    start(node)
    for right, topic in [("Create", "x1"), ("DescribeConfigs", "x2"), ("AlterConfigs", "x3")]:
        assert without(right, topic) in node.run("log", "topic", "create", topic, code=None).stderr
    for topic in ("orders", "jobs"):
        node.run("log", "topic", "create", topic)
        node.run("log", "append", topic, "one")
    node.run("log", "topic", "alter", "jobs", "--partitions=2")
    assert without("Alter", "jobs") in node.run("log", "topic", "alter", "jobs", "--partitions=3", code=None).stderr
    assert "Delete" in rights
    cause = without("Delete", "jobs")
    node.run("log", "topic", "delete", "jobs", "--yes")
    node.wait_for_lines("work postponed", cause=cause)
    without("Write", "orders")
    node.run("log", "append", "orders", "two", code=None)
    node.wait_for_lines("lacks the right Write", cause="lake.orders")

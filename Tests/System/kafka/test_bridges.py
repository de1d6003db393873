"""Bridges between a node and a Kafka cluster. The Kafka port of another node is the cluster."""

import json

import pytest
from confluent_kafka import Producer

from ..harness import PATIENCE, VARVE, Node, Process, wait
from .broker import Broker


@pytest.fixture
def cluster(folder):
    return Broker(folder / "cluster").start()


def command(node, *words):
    result = node.run(*words, *node.arguments())
    return result.stdout + result.stderr


@pytest.mark.parametrize("direction", ["in", "out"])
def test_lag_of_a_bridge_reaches_zero_after_an_aborted_transaction(folder, cluster, direction):
    bridge = {"direction": direction, "brokers": [cluster.address], "topics": ["orders"]}
    node = Broker(folder / "node", {"bridges": {"orders": bridge}})
    source = cluster if direction == "in" else node
    if source is cluster:
        cluster.create("orders", {})
    else:
        node.run("log", "topic", "create", "orders")
    node.start()
    producer = Producer({"bootstrap.servers": source.address, "transactional.id": "shop"})
    producer.init_transactions(PATIENCE)

    def is_copied(end):
        status = command(node, "bridge", "status", "--json", "--interval=100ms")
        return [(state["end"], state["lag"]) for state in map(json.loads, status.splitlines())] == [(end, 0)]

    # Each transaction takes an offset for its record, and one for its end.
    for finish, end in [(producer.commit_transaction, 2), (producer.abort_transaction, 4)]:
        producer.begin_transaction()
        producer.produce("orders", "order")
        assert producer.flush(PATIENCE) == 0
        finish(PATIENCE)
        node.wait_until("the lag to be 0", lambda end=end: is_copied(end))


def bridge_run(node, direction, cluster):
    bridges = {direction: {"direction": direction, "brokers": [cluster.address], "topics": ["orders"]}}
    return ["bridge", "run", "--until-end", *node.arguments(), f"--set=bridges={json.dumps(bridges)}"]


@pytest.mark.parametrize("before", [[], ["first"]])
def test_bridge_until_the_end_waits_for_an_open_transaction(folder, cluster, before):
    cluster.create("orders", {})
    for value in before:
        cluster.run("log", "append", "orders", value)
    producer = Producer({"bootstrap.servers": cluster.address, "transactional.id": "shop"})
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    producer.produce("orders", "aborted")
    assert producer.flush(PATIENCE) == 0
    cluster.run("log", "append", "orders", "last")
    node, output = Node(folder / "node"), folder / "bridge.log"
    bridge = Process([VARVE, *bridge_run(node, "in", cluster)], output, cwd=node.folder)
    bridge.wait_until("the note", lambda: f"open transaction at offset {len(before)} of orders-0" in output.read_text())
    producer.abort_transaction(PATIENCE)
    wait("the end", lambda: f"copied {len(before) + 1} record" in output.read_text())
    assert command(node, "log", "cat", "orders", "--value-only").split() == [*before, "last"]


@pytest.mark.parametrize(("there", "back"), [("out", "in"), ("in", "out")])
def test_bridge_counts_the_records_that_came_from_its_target(folder, cluster, there, back):
    node = Node(folder / "node")
    source = node if there == "out" else cluster
    source.run("log", "topic", "create", "orders")
    source.run("log", "append", "orders", input="a\nb\n")
    assert "skipped" not in node.run(*bridge_run(node, there, cluster)).stdout
    source.run("log", "topic", "delete", "orders", "--yes")
    assert "skipped 2 records" in node.run(*bridge_run(node, back, cluster)).stdout

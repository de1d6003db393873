"""A node with `event_log.engine: kafka`, and bridges. The Kafka port of another node is the cluster."""

import asyncio
import contextlib
import json
import subprocess
import sys

import pytest
from confluent_kafka import Producer

from ..clients import sync_client_peer as sync
from ..harness import PATIENCE, ROOT, VARVE, Node, Process, free_port, wait
from ..harness.postgres import Postgres
from ..sync.accounts import IdentityProvider
from .broker import Broker

ON_KAFKA = "--set=event_log.engine=kafka"
CONFIGURATION_ERROR = 78


@pytest.fixture
def cluster(folder):
    return Broker(folder / "cluster").start()


def node_of(address, folder):
    """A node that knows a cluster. The prefix is needed because the cluster has a topic `cluster` of its own."""
    return Node(folder / "node", {"event_log.kafka.brokers": address, "event_log.kafka.topic_prefix": "node."})


def command(node, *words, code=0):
    result = node.run(*words, *node.arguments(), code=code)
    return result.stdout + result.stderr


def add_policy(node, path, *options):
    command(node, "cluster", "policy", "set", path, *options)


def test_data_directory_remembers_that_its_events_have_moved(folder, cluster):
    node = node_of(cluster.address, folder)
    command(node, "cluster", "init", "home")
    command(node, "log", "migrate", "to-kafka")
    assert "0 events copied" in command(node, "log", "migrate", "to-kafka")
    assert "`varve log migrate from-kafka`" in command(node, "cluster", "status", code=CONFIGURATION_ERROR)
    add_policy(node, "/on-kafka", ON_KAFKA)
    for words in [["serve"], ["cluster", "init", "again"], ["replay", "--verify"], ["bangumi", "import", "-"]]:
        refusal = command(node, *words, code=CONFIGURATION_ERROR)
        assert "are in a Kafka cluster" in refusal and "set event_log.engine to kafka" in refusal, words
    for engine in [[], [ON_KAFKA]]:
        assert "--log data/log" in command(node, "log", "tail", "cluster", *engine, code=CONFIGURATION_ERROR)
    node.run("log", "tail", "cluster", "--log", "data/log")

    # Moving back from the wrong place must not make the old log count as current.
    wrong = [f"--set=event_log.kafka.brokers={cluster.address}", "--set=event_log.kafka.topic_prefix=wrong."]
    assert "nothing to move" in node.run("log", "migrate", "from-kafka", *wrong, code=65).stderr
    command(node, "serve", code=CONFIGURATION_ERROR)

    command(node, "log", "migrate", "from-kafka")
    node.start().stop()
    assert "/on-kafka" in command(node, "cluster", "policy", "list")

    # Now it is the cluster that is out of date.
    add_policy(node, "/on-segments")
    assert "`varve log migrate to-kafka`" in command(node, "serve", ON_KAFKA, code=None)
    command(node, "log", "migrate", "to-kafka")
    add_policy(node, "/again", ON_KAFKA)
    assert "/on-segments" in command(node, "cluster", "policy", "list", ON_KAFKA)


def test_data_directory_remembers_a_run_on_kafka(folder, cluster):
    node = node_of(cluster.address, folder)
    node.options = [ON_KAFKA]
    node.start().stop()
    refusal = command(node, "bangumi", "import", "-", code=CONFIGURATION_ERROR)
    assert "does not work with event_log.engine: kafka" in refusal
    node.options = []
    assert "are in a Kafka cluster" in command(node, "serve", code=CONFIGURATION_ERROR)


@pytest.fixture
def proxied(folder):
    """A cluster whose partitions seem to have three replicas, the proxy that makes it so, and a node that has not started."""
    port = free_port()
    cluster = Broker(folder / "cluster", {"kafka.advertise": f"127.0.0.1:{port}"})
    script = ROOT / "Tests/System/clients/kafka_fault_proxy.py"
    target = cluster.address.partition(":")[2]
    proxy = Process([sys.executable, script, port, target, 3], folder / "proxy.log", stdin=subprocess.PIPE, bufsize=0)
    proxy.wait_until("the proxy to listen", lambda: "listening" in proxy.output())
    node = node_of(f"127.0.0.1:{port}", folder)
    node.options = [ON_KAFKA]
    return cluster.start(), proxy, node


def test_first_start_waits_for_all_brokers_to_learn_of_the_topic(proxied):
    _, proxy, node = proxied
    proxy.stdin.write(b"Metadata shown node.cluster\nMetadata hidden node.cluster\n" * 3)
    node.start().wait_until("the node to be ready", lambda: node.is_ready() and proxy.output().count("hidden") == 3)
    assert not node.lines("", level="error") and not node.lines("", level="warn")


def test_two_of_the_default_three_replicas_must_have_an_event(proxied):
    cluster, _, node = proxied
    node.start().stop()
    assert cluster.own_settings("node.cluster")["min.insync.replicas"] == "2"
    assert cluster.own_settings("node.cluster")["retention.ms"] == "-1"
    # An existing topic gets the setting too, but the choice of an operator stays.
    for value, expected in [(None, "2"), ("1", "1")]:
        cluster.alter("node.cluster", {"min.insync.replicas": value})
        node.start().stop()
        assert cluster.own_settings("node.cluster")["min.insync.replicas"] == expected


async def write_and_read_in_turns(ports, user, turns):
    """Every call goes to another node than the one before, and must see what that one has confirmed."""
    first, second = [await sync.Connection.open(port, user.token()) for port in ports]
    record = sync.change(0, b"")
    for cursor in range(1, turns + 1):
        change = record | {"blob": b"%d" % cursor, "expected_cursor": cursor - 1}
        assert await first.call("push", space=user.space, changes=[change]) == {"ok": True, "cursor": cursor}
        if cursor % 3 == 0:
            await second.call("pull", spaces=[{"id": user.space, "since": cursor - 1}])
            assert [data["blob"] for name, data in second.chunks if name == "pull.record"] == [change["blob"]]
        first, second = second, first
    for connection in (first, second):
        await connection.socket.close()


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_a_client_may_change_nodes_although_markers_are_late(folder, proxied, store, long):
    _, proxy, template = proxied
    proxy.stdin.write(b"Markers late 0.3\n")
    with contextlib.ExitStack() as stack:
        provider, ports = IdentityProvider(), [free_port(), free_port()]
        provider.open()
        stack.callback(provider.close)
        settings = template.settings | {"event_log.engine": "kafka", "sync.issuers": [provider.url], "sync.files.store": "none"}
        if store == "postgres":
            postgres = stack.enter_context(Postgres(folder / "postgres"))
            settings |= {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
        nodes = [Node(folder / f"node-{port}", settings | {"sync.http.listen": f"127.0.0.1:{port}"}) for port in ports]
        for node in nodes:
            stack.enter_context(node).start().wait_until("the node to be ready", node.is_ready)
        turns = 60 if long else 6
        asyncio.run(write_and_read_in_turns(ports, sync.User(provider.url, "alice"), turns))
        assert proxy.output().count("marker delayed") >= turns
        for node in nodes:
            node.stop()
            assert not node.lines("", level="error")
            assert "sync." in command(node, "replay", "--verify", "--projection=sync")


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

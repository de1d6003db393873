"""Nodes with `event_log.engine: kafka`. The Kafka port of another node is the cluster; a proxy gives it Apache Kafka's habits.

With KAFKA_HOME, the tests without that proxy run on Apache Kafka.
"""

import asyncio
import contextlib
import json
import os
import shutil
import uuid
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from ..clients import sync_client_peer as sync
from ..cluster.history import TOPIC, History, LogClient
from ..cluster.test_services import on_leader, succeed, values
from ..harness import PATIENCE, Cluster, Node, free_port, wait
from ..harness.cluster import ETCD, KAFKA_SECRET, secret_of
from ..harness.ports import free_ports
from ..harness.postgres import Postgres
from ..sync.accounts import IdentityProvider
from ..tables.test_erasing import BANK, KEY, apply, await_balances, erase, pay
from .broker import new_broker, strict_broker

ON_KAFKA = {"event_log.engine": "kafka"}
BAD_DATA, CONFIGURATION_ERROR = 65, 78


@pytest.fixture
def kafka(folder):
    return new_broker(folder / "kafka").start()


def node_of(address, folder, name="node", prefix="lake."):
    """A node that knows a cluster. The prefix is needed because the cluster has a topic `cluster` of its own."""
    settings = {"event_log.kafka.brokers": address, "event_log.kafka.topic_prefix": prefix, "cluster.etcd.program": ETCD}
    node = Node(
        folder / name, settings | KAFKA_SECRET | {"cluster.node": name, "cluster.advertise": f"127.0.0.1:{free_ports(4)}"}
    )
    node.name = name
    return node


def start(node):
    node.settings |= ON_KAFKA
    node.start().wait_until("the node to be ready", node.is_ready)
    return node


def command(node, *words, code=0, **options):
    result = node.run(*words, *node.arguments(), code=code, **options)
    return result.stdout + result.stderr


def records(node, topic):
    return [(line["offset"], line.get("key"), line.get("value")) for line in values(node, topic)]


def in_kafka(kafka, topic, partition=0):
    """The committed records, as another program reads them."""
    settings = {"group.id": "other", "enable.partition.eof": True, "isolation.level": "read_committed"}
    consumer, found = Consumer({"bootstrap.servers": kafka.address, **settings}), []
    consumer.assign([TopicPartition(topic, partition, -2)])
    while not (message := consumer.poll(PATIENCE)).error():
        found.append(message)
    consumer.close()
    assert message.error().code() == KafkaError._PARTITION_EOF
    return found


def delete_in_kafka(kafka, topic):
    kafka.administer(AdminClient.delete_records, TopicPartition(topic, 0, -1))


def write_transactions(address, topic, transactions):
    """Each is a list of arguments of `produce`, and whether it is committed."""
    producer = Producer({"bootstrap.servers": address, "transactional.id": f"varve.{topic}.0"})
    producer.init_transactions(PATIENCE)
    for messages, is_committed in transactions:
        producer.begin_transaction()
        for message in messages:
            producer.produce(topic, **message)
        assert producer.flush(PATIENCE) == 0
        (producer.commit_transaction if is_committed else producer.abort_transaction)(PATIENCE)


# Moving


def test_the_whole_log_moves_to_kafka_and_back_with_its_offsets(folder, kafka):
    node, port = node_of(kafka.address, folder), f"127.0.0.1:{free_port()}"
    command(node, "cluster", "init", "home")
    node.options = [f"--set=kafka.listen={port}", "--set=kafka.anonymous=manage"]
    node.start()
    write_transactions(port, "orders", [([{"value": value}], value != "aborted") for value in ("one", "aborted", "two")])
    node.run("log", "topic", "create", "bank")
    apply(node, "bank", BANK)
    for key in (KEY, "ben", KEY):
        pay(node, (key, key, 1))
    erase(node)
    node.stop()
    node.options, orders = [], records(node, "orders")
    assert [(offset, value) for offset, _, value in orders] == [(0, "one"), (4, "two")]
    assert "`varve log migrate to-kafka`" in command(node, "serve", "--set=event_log.engine=kafka", code=BAD_DATA)

    assert "orders: 6 records copied" in command(node, "log", "migrate", "to-kafka")
    assert "has this log already" in command(node, "log", "migrate", "to-kafka")
    assert [message.value() for message in in_kafka(kafka, "lake.orders")] == [b"one", b"two"]
    attributes = dict(in_kafka(kafka, "lake.cluster")[0].headers())
    assert attributes["ce_id"] == b"cluster/0/0" and {"ce_specversion", "ce_source", "ce_time", "content-type"} < set(attributes)
    assert "set event_log.engine to kafka" in command(node, "serve", code=CONFIGURATION_ERROR)
    assert "only running nodes" in command(node, "cluster", "policy", "set", "/lost", code=69)

    shutil.rmtree(node.data / "log")
    start(node).run("log", "append", "orders", "three")
    node.run("cluster", "policy", "set", "/on-kafka")
    assert records(node, "orders") == [*orders, (6, None, "three")]
    node.stop()

    wrong = [f"--set=event_log.kafka.brokers={kafka.address}", "--set=event_log.kafka.topic_prefix=wrong."]
    assert "nothing to move" in node.run("log", "migrate", "from-kafka", *wrong, code=BAD_DATA).stderr
    shutil.rmtree(node.data / "log")
    command(node, "log", "migrate", "from-kafka")
    late = node_of(kafka.address, folder, "late")
    assert "has moved the log out" in command(late, "serve", "--set=event_log.engine=kafka", code=CONFIGURATION_ERROR)
    del node.settings["event_log.engine"]
    command(node, "cluster", "policy", "set", "/on-segments")
    command(node, "log", "verify")

    command(node, "log", "migrate", "to-kafka")
    shutil.rmtree(node.data / "log")
    assert succeed(start(node), "cluster", "policy", "list").stdout.count("/on-") == 2
    assert records(node, "orders") == [*orders, (6, None, "three")]
    # The erased offsets do not count as a loss.
    pay(node, ("ben", "ben", 1))
    node.run("replay", "--projection=bank")
    await_balances(node, {"ben": 2})
    node.run("replay", "--verify")


def test_a_cluster_moves_to_kafka_and_back(folder, kafka):
    with Cluster(folder, fails_over=True) as cluster:
        cluster.brokers = None
        on_leader(cluster.start(), "cluster", "policy", "set", "/on-etcd")
        leader, followers = cluster.leader(), cluster.followers()
        leader.stop()
        former, leader, followers = leader, cluster.leader(), [leader, *cluster.followers()]
        for node in [followers[1], leader]:
            node.stop()
        cluster.brokers = [kafka.address]
        for node in cluster.nodes:
            cluster.put_on_kafka(node)
        for node in (former, followers[1]):
            assert "may lack records" in command(node, "log", "migrate", "to-kafka", code=BAD_DATA)
        command(leader, "log", "migrate", "to-kafka")
        for node in followers:
            node.launch()
        on_leader(cluster, "cluster", "policy", "set", "/on-kafka")
        assert "is running" in command(leader, "log", "migrate", "from-kafka", code=BAD_DATA)
        for node in followers:
            node.stop()

        # This node has not run on Kafka yet.
        assert "join again" in command(leader, "log", "migrate", "from-kafka")
        assert "has moved it" in command(followers[0], "log", "migrate", "from-kafka", code=BAD_DATA)
        assert "has moved the log out" in command(followers[0], "log", "migrate", "to-kafka", code=BAD_DATA)
        followers[0].launch()
        wait("the reason", lambda: "has moved the log out" in cluster.status(followers[0]).get("obstacle", ""))
        followers[0].stop()
        cluster.brokers = None
        for node in cluster.nodes:
            del node.settings["event_log.engine"]
        leader.launch()
        for node in followers:
            cluster.join(node)
            node.launch()
        cluster.settle()
        for node in cluster.nodes:
            wait("the policies", lambda node=node: succeed(node, "cluster", "policy", "list").stdout.count("/on-") == 2)


# Nodes and topics


def test_nodes_that_start_together_form_one_cluster_and_can_lose_their_directories(folder, kafka):
    with Cluster(folder, brokers=[kafka.address], fails_over=True) as cluster:
        for node in cluster.nodes:
            cluster.put_on_kafka(node).launch()
        wait("three nodes", lambda: len(cluster.status(cluster.leader()).get("in_sync", [])) == 3)
        status = cluster.settle()
        assert status["differences"] == [] and len(status["survives_loss_of"]) == 3
        on_leader(cluster, "cluster", "policy", "set", "/kept")
        former = cluster.leader()
        former.kill()
        shutil.rmtree(former.data)
        former.launch()
        assert "/kept" in succeed(former, "cluster", "policy", "list").stdout
        assert cluster.settle()["differences"] == []
        key = secret_of(former, "secret")
        assert not any(key in (message.value() or b"") for message in in_kafka(kafka, "lake.varve.leader"))

        stranger = node_of(kafka.address, folder, "stranger")
        stranger.settings |= ON_KAFKA | {"cluster.bootstrap.secret": "x" * 32}
        assert "does not decrypt" in command(stranger, "serve", code=CONFIGURATION_ERROR)
        del stranger.settings["cluster.bootstrap.secret"]
        assert "need cluster.bootstrap.secret" in command(stranger, "serve", code=CONFIGURATION_ERROR)
        stranger.settings |= KAFKA_SECRET | {"sync.http.listen": "127.0.0.1:0", "sync.trial_accounts": True}
        assert "sync.blobs.store must be set" in command(stranger, "serve", code=CONFIGURATION_ERROR)
        stranger.settings["sync.blobs.store"] = "disk"
        assert "cannot be set in a cluster" in command(stranger, "serve", code=CONFIGURATION_ERROR)
        assert not (stranger.data / "access.key").exists()


def test_a_node_joins_while_the_leader_never_rests(folder, kafka):
    node, address = node_of(kafka.address, folder), f"127.0.0.1:{free_port()}"
    node.settings |= {"grpc.listen": address, "access.anonymous": "manage", "topics": {TOPIC: {}}}
    start(node)
    with contextlib.closing(LogClient(address)) as client, ThreadPoolExecutor(1) as pool:
        other = pool.submit(start, node_of(kafka.address, folder, "other"))
        while not other.done():
            client.append("value")
        assert records(other.result(), TOPIC)


def test_kafka_follows_the_deletion_of_records_and_topics(folder, kafka):
    with Cluster(folder, 2, {"event_log.maintenance_interval": "1s"}, brokers=[kafka.address]) as cluster:
        leader, [away] = cluster.start().leader(), cluster.followers()
        leader.run("log", "topic", "create", "orders", "--segment-bytes=16KiB", "--retention-bytes=16KiB")
        leader.run("log", "topic", "create", "jobs")
        for topic in ("orders", "jobs"):
            leader.run("log", "append", topic, "old")
        wait("the copy", lambda: records(away, "jobs"))
        away.stop()
        for _ in range(8):
            leader.run("log", "append", "orders", input=f"{'x' * 2000}\n" * 4)
        leader.run("log", "topic", "delete", "jobs", "--yes")
        wait("an empty topic", lambda: not in_kafka(kafka, "lake.jobs"))
        wait("the same start", lambda: len(in_kafka(kafka, "lake.orders")) == len(records(leader, "orders")) < 20)
        leader.run("log", "topic", "create", "jobs", "--partitions=2")
        leader.run("log", "append", "jobs", "new", "--partition=0")
        away.launch()
        for topic in ("orders", "jobs"):
            wait(f"the same {topic}", lambda topic=topic: records(away, topic) == records(leader, topic))
        assert records(away, "jobs") == [(0, None, "new")]
        away.run("log", "verify")


def test_kafka_loses_the_records_of_a_topic_that_is_deleted_at_once(folder, kafka):
    with start(node_of(kafka.address, folder)) as node:
        for topic in ("first", "second", "third"):
            node.run("log", "topic", "create", topic)
            node.run("log", "append", topic, "secret")
            node.run("log", "topic", "delete", topic, "--yes")
        wait("empty topics", lambda: not any(in_kafka(kafka, f"lake.{topic}") for topic in ("first", "second", "third")))


def test_a_partition_that_was_just_added_takes_records(folder, kafka):
    with start(node_of(kafka.address, folder)) as node:
        node.run("log", "topic", "create", "jobs")
        node.run("log", "append", "jobs", input="first\n")
        node.run("log", "topic", "alter", "jobs", "--partitions=2")
        node.run("log", "append", "jobs", "--partition=1", input="second\n")
        assert [message.value() for message in in_kafka(kafka, "lake.jobs", 1)] == [b"second"]


def test_records_of_other_programs_are_neither_taken_nor_deleted(folder, kafka):
    kafka.create("lake.theirs", {"retention.ms": "60000000"})
    kafka.produce("lake.theirs", "key", "value")
    node = start(node_of(kafka.address, folder))
    for name in ("theirs", "varve.leader"):
        node.run("log", "topic", "create", name, code=None)
        assert name not in node.run("log", "topic", "list", "--all").stdout
    assert "records of another program" in node.run("log", "topic", "create", "theirs", code=None).stderr
    assert kafka.own_settings("lake.theirs") == {"retention.ms": "60000000"}
    node.run("log", "topic", "create", "ours")
    node.run("log", "append", "ours", "one")
    kafka.produce("lake.ours", None, "foreign")
    node.run("log", "append", "ours", "two")
    other = start(node_of(kafka.address, folder, "other"))
    assert records(other, "ours") == [(0, None, "one"), (1, None, "two")]
    other.wait_for_lines("another program has written")


def test_names_of_a_log_with_an_overlapping_prefix_are_refused(folder, kafka):
    outer, inner = start(node_of(kafka.address, folder)), start(node_of(kafka.address, folder, "inner", "lake.b."))
    outer.run("log", "topic", "create", "b.first")
    inner.run("log", "topic", "create", "second")
    for node, name in [(inner, "first"), (outer, "b.second")]:
        assert "belongs to the log with the prefix" in node.run("log", "topic", "create", name, code=None).stderr
    assert "that Kafka allows" in outer.run("log", "topic", "create", "x" * 248, code=None).stderr


def test_imported_records_that_kafka_would_refuse_or_change_reach_the_other_nodes(folder, kafka, long):
    odd = [
        {"key": None},
        {"value": os.urandom(10_000_000 if long else 3_000_000).hex()},
        {"headers": [{"name": "a\0b", "value": "v"}]},
    ]
    odd += [{"headers": [{"name": "a", "value": ""}] * 65_536}]
    lines = [{"varve_export": 1, "id": str(uuid.uuid4()), "topic": "odd", "partitions": 1, "exported_at": 1, "settings": {}}]
    for offset, fields in enumerate(odd):
        lines.append({"partition": 0, "offset": offset, "timestamp": 1, "key": f"{offset}", "value": "x"} | fields)
    export = folder / "odd.jsonl"
    export.write_text("".join(f"{json.dumps(line)}\n" for line in [*lines, {"varve_export_end": 1, "records": len(odd)}]))
    node = start(node_of(kafka.address, folder))
    node.run("log", "topic", "create", "odd", "--cleanup=compact")
    node.run("log", "import", export)
    other = start(node_of(kafka.address, folder, "other"))
    own, copy = (each.run("log", "export", "odd").stdout.splitlines()[1:-1] for each in (node, other))
    assert len(own) == len(odd) and own == copy and not node.settle().lines("stepping down")

    # The next leader, too, removes the parts of a record that it replaces.
    node.stop()
    succeed(other, "log", "append", "odd", "small", "--key=1")
    latest = {message.key(): message.value() for message in in_kafka(kafka, "lake.odd")}
    assert latest[b"1"] == b"small" and sum(len(value or b"") for value in latest.values()) < 100


def test_a_node_that_another_program_holds_up_names_the_topic_and_can_stop(folder, kafka):
    node, other = (start(node_of(kafka.address, folder, name)) for name in ("node", "other"))
    node.run("log", "topic", "create", "orders")
    producer = Producer({"bootstrap.servers": kafka.address, "transactional.id": "foreign", "transaction.timeout.ms": 600_000})
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    producer.produce("lake.orders", "open")
    assert producer.flush(PATIENCE) == 0
    node.run("log", "append", "orders", "one")
    wait("the reason", lambda: "next records of lake.orders" in other.run("cluster", "status", "--json", code=None).stdout)
    other.stop()
    assert not other.lines("services not stopped")
    producer.abort_transaction(PATIENCE)
    assert records(start(other), "orders") == [(0, None, "one")]


def test_records_that_kafka_has_lost_are_reported_and_come_back_from_a_node(folder, kafka):
    node = start(node_of(kafka.address, folder))
    node.run("log", "topic", "create", "orders")
    node.run("log", "append", "orders", "kept")
    delete_in_kafka(kafka, "lake.orders")
    other = node_of(kafka.address, folder, "other")
    other.settings |= ON_KAFKA
    other.start().wait_for_lines("copying from the Kafka cluster failed", cause="lacks the next records of lake.orders")
    assert not other.is_ready()
    kafka.administer(AdminClient.delete_topics, "lake.orders")
    wait("the report", lambda: "has lost the topic lake.orders" in node.run("cluster", "status", "--json", code=None).stdout)
    for each in (other, node):
        each.stop()
        each.settings["event_log.kafka.topic_prefix"] = "again."
    command(node, "log", "migrate", "to-kafka")
    assert records(start(other), "orders") == [(0, None, "kept")]


def test_no_node_takes_over_without_the_records_that_a_restored_kafka_has_lost(folder, kafka):
    ahead, behind = (start(node_of(kafka.address, folder, name)) for name in ("ahead", "behind"))
    ahead.run("log", "topic", "create", "orders")
    for node in (behind, ahead, kafka):
        node.stop()
    shutil.copytree(kafka.data, folder / "backup")
    kafka.start()
    start(ahead).run("log", "append", "orders", "kept")
    for node in (ahead, kafka):
        node.stop()
    shutil.rmtree(kafka.data)
    (folder / "backup").rename(kafka.data)
    kafka.start()
    ahead.start()
    wait("the reason", lambda: "has lost records" in ahead.run("cluster", "status", "--json", code=None).stdout)
    behind.start().wait_for_lines("taking over failed", cause="ahead has records that the Kafka cluster lacks")
    assert not behind.is_ready()
    for node in (behind, ahead):
        node.stop()
        node.settings["event_log.kafka.topic_prefix"] = "again."
    command(ahead, "log", "migrate", "to-kafka")
    assert records(start(behind), "orders") == [(0, None, "kept")]


# The habits of Apache Kafka


@pytest.fixture
def proxied(folder):
    return strict_broker(folder)


def test_first_start_waits_for_all_brokers_to_learn_of_a_topic_and_requires_two_copies(folder, proxied):
    kafka, proxy, address = proxied
    proxy.stdin.write(b"Metadata hidden lake.varve.leader\nMetadata hidden lake.cluster\n" * 3)
    node = start(node_of(address, folder))
    assert proxy.output().count("hidden") == 6
    assert not node.lines("", level="error") and not node.lines("", level="warn")
    assert kafka.own_settings("lake.varve.leader")["min.insync.replicas"] == "2"
    # An existing topic gets the settings too, but an operator's minimum stays.
    for value, expected in [(None, "2"), ("1", "1")]:
        node.stop()
        kafka.alter("lake.cluster", {"min.insync.replicas": value, "retention.ms": "86400000"})
        start(node).wait_until("the settings", lambda: kafka.own_settings("lake.cluster")["retention.ms"] == "-1")
        assert kafka.own_settings("lake.cluster")["min.insync.replicas"] == expected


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
    _, proxy, address = proxied
    with contextlib.ExitStack() as stack:
        provider, ports = IdentityProvider(), {"n1": free_port(), "n2": free_port()}
        provider.open()
        stack.callback(provider.close)
        settings = {"sync.issuers": [provider.url], "sync.blobs.store": "none"}
        if store == "postgres":
            postgres = stack.enter_context(Postgres(folder / "postgres"))
            settings |= {"projections.store": "postgres", "projections.postgres.connection": postgres.address}

        def own(node):
            return settings | {"sync.http.listen": f"127.0.0.1:{ports[node.name]}"}

        cluster = stack.enter_context(Cluster(folder, 2, own, brokers=[address])).start()
        proxy.stdin.write(b"Markers late 0.2\n")
        turns = 60 if long else 6
        asyncio.run(write_and_read_in_turns(ports.values(), sync.User(provider.url, "alice"), turns))
        assert proxy.output().count("marker delayed") >= turns
        for node in cluster.nodes:
            assert not node.lines("", level="error")
            assert "sync." in succeed(node, "replay", "--verify", "--projection=sync").stdout


# The broker has done what was asked, but the node reads an error number, or nothing. It repeats the request after the first ones.
RETRIED = ["Produce 6", "Produce 7", "Produce 19", "Produce 20", "Produce lost", "Fetch 6", "Fetch lost"]
RETRIED += [f"{call} {fault}" for call in ("AddPartitionsToTxn", "EndTxn") for fault in (14, 15, 16, 51, "lost")]
FATAL = [["EndTxn 90", "InitProducerId 51"], ["Produce 10"], ["Produce 29"], ["Produce 45"], ["Produce 47"], ["Produce 90"]]
FATAL += [["AddPartitionsToTxn 29"], ["AddPartitionsToTxn 47"], ["AddPartitionsToTxn 90"], ["EndTxn 47"], ["EndTxn 48"]]
FATAL += [["EndTxn 90", f"InitProducerId {fault}"] for fault in (14, 90, "lost")]


def test_errors_of_the_cluster_lose_nothing(folder, proxied, long):
    _, proxy, address = proxied

    def settings(node):
        node.grpc = f"{node.host}:{free_port()}"
        return {"grpc.listen": node.grpc, "access.anonymous": "manage", "topics": {TOPIC: {}}}

    def inflict(faults):
        before = len(proxy.output())
        proxy.stdin.write("".join(f"{fault}\n" for fault in faults).encode())
        wait(f"{faults}", lambda: all(fault in proxy.output()[before:] for fault in faults))
        history.wait_for_writes(5)

    with Cluster(folder, 2, settings, fails_over=True, brokers=[address]) as cluster:
        cluster.start()
        with History([node.grpc for node in cluster.nodes], 0.1) as history:
            for fault in RETRIED:
                inflict([fault])
            assert not any(node.lines("stepping down", cause="transaction in Kafka failed") for node in cluster.nodes)
            for faults in FATAL if long else FATAL[::2]:
                inflict(faults)
        cluster.settle()
        wait("equal records", lambda: len({str(records(node, TOPIC)) for node in cluster.nodes}) == 1)
        history.check([value for _, _, value in records(cluster.leader(), TOPIC)])


def test_without_kafka_nothing_is_acknowledged_and_the_node_says_why(folder, kafka):
    address = f"127.0.0.1:{free_port()}"
    node = node_of(kafka.address, folder)
    node.settings |= {"grpc.listen": address, "access.anonymous": "manage", "topics": {TOPIC: {}}}
    start(node)
    with contextlib.closing(LogClient(address, 2)) as client:
        kafka.kill()
        for call in (lambda: client.append("lost"), client.end):
            with pytest.raises(grpc.RpcError):
                call()
        wait("the probe", lambda: not node.is_ready())
        wait("the reason", lambda: "Kafka cluster is unavailable" in node.run("cluster", "status", code=None).stderr)
    node.stop()
    kafka.start()
    assert records(start(node), TOPIC) == []

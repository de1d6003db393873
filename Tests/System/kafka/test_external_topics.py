"""Declared projections on other programs' topics, which the nodes read in place."""

import json

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions

from ..cluster.test_services import values
from ..harness import PATIENCE, Cluster, free_port, wait
from ..harness.clock import Clock
from ..harness.postgres import Postgres
from ..tables.http_client import fetch, ports
from ..tables.test_declared import OPEN, Ledger, new_node
from .broker import KAFKA_HOME, new_broker
from .test_engine import BAD_DATA, CONFIGURATION_ERROR, command, node_of, start

EXTERNAL, LOSS = "event_log.kafka.external_topics", ["--accept-loss"]
LATEST = """
create table accounts (id text primary key, n integer not null);
-- @on * (_key text as id, n integer)
insert into accounts values (:id, :n) on conflict (id) do update set n = excluded.n;
-- @on null (_key text as id)
delete from accounts where id = :id;
"""


@pytest.fixture(scope="module")
def kafka(module_folder):
    return new_broker(module_folder / "kafka").start()


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_all_nodes_have_the_same_rows_through_a_failover(request, folder, kafka, store):
    name = f"orders_{store}"
    settings = OPEN | {EXTERNAL: [name], "event_log.kafka.brokers": kafka.address}
    if store == "postgres":
        server = Postgres(folder / "database", settings={"fsync": "off"}).start()
        request.addfinalizer(server.stop)
        settings |= {"projections.store": "postgres", "projections.postgres.connection": server.address}

    def own(node):
        return settings | {"projections.http.listen": f"127.0.0.1:{free_port()}"}

    def rows(node, **parameters):
        path = f"/{name}/tables/accounts"
        return wait("rows", lambda: fetch(node, path, parameters, user="manager"), ignoring=(AssertionError, OSError))["rows"]

    def letters(count):
        found = wait("letters", lambda: len(found := values(ledger.node, "bad")) >= count and found)
        assert len(found) == count

    with Cluster(folder, 2, own, brokers=[kafka.address]) as cluster:
        cluster.prefix = f"{store}."
        leader, [follower] = cluster.start().leader(), cluster.followers()
        ledger = Ledger(leader, name, brokers=kafka.address)
        before = kafka.own_settings(name)
        for codec in ("gzip", "snappy", "lz4", "zstd"):
            ledger.pay(*range(50), producer=Producer(ledger.kafka | {"compression.type": codec}))
        ledger.pay(-1)
        ledger.apply("from own typed by field type", "errors topic bad", removal="expiring")
        leader.run("log", "append", "own", '{"type": "Paid", "id": "a", "v": 5}')
        ledger.administer(AdminClient.create_partitions, NewPartitions(name, 2))
        producer = Producer(ledger.kafka | {"transactional.id": name})
        producer.init_transactions(PATIENCE)
        for end in (producer.commit_transaction, producer.abort_transaction):
            producer.begin_transaction()
            ledger.pay(1, -2, 3, partition=1, producer=producer)
            end(PATIENCE)
        [row] = rows(follower, _after=f"{name}-1@8")
        assert row["n"] == 203 and rows(leader) == [row]
        letters(1)

        leader.stop()
        ledger.node = cluster.leader()
        ledger.pay(7, -3)
        assert rows(follower)[0]["n"] == 204
        letters(2)
        assert [(line["position"], line["lag"]) for line in ledger.statuses()] == [(203, 0), (8, 0), (1, 0)]
        ledger.verify()
        expected = rows(follower)
        follower.run("replay", "--projection", name)
        assert rows(follower) == expected == rows(follower, _as_of=f"{name}-0@203,{name}-1@8,own-0@1", _wait="30s")

        if store == "postgres":
            # These tables cannot be rebuilt, and a follower must not go on calling them healthy.
            ledger.node = leader.launch()
            rows(leader)
            ledger.administer(AdminClient.delete_records, TopicPartition(name, 0, 2))
            schemas = "select string_agg(nspname, ',') from pg_namespace where nspname like 'varve%'"
            wait("the loss", lambda: [server.query(f"drop schema {server.query(schemas)} cascade")], ignoring=AssertionError)
            ledger.stopped("has lost the tables")
            # After a restart the follower has never seen the tables.
            leader.stop()
            leader.start()
            cause = ledger.stopped("--accept-loss")["cause"]
            assert cause.index("varve recover") < cause.index("--accept-loss")
            wait("the status", lambda: f"error: projection {name}" in leader.run("status", code=None).stdout)
    assert kafka.own_settings(name) == before
    assert f"{store}.{name}" not in producer.list_topics(timeout=PATIENCE).topics


def test_no_loss_is_silent_and_no_other_topic_is_read(folder, kafka):
    node = node_of(kafka.address, folder)
    node.settings |= OPEN | {EXTERNAL: ["payments", "absent"]}
    for name in ("other.varve.leader", "lake.sync", "__consumer_offsets", "*"):
        assert "external topics need" in command(node, "serve", f'--set={EXTERNAL}=["{name}"]', code=CONFIGURATION_ERROR)
    ledger, secret = (Ledger(node, name, brokers=kafka.address) for name in ("payments", "secret"))
    kafka.alter("payments", {"retention.ms": "86400000"})
    start(node)
    secret.pay(1)
    secret.apply()
    assert secret.rows() == {}
    assert "another program's" in node.run("log", "topic", "create", "payments", code=None).stderr
    assert "has no topic absent" in ledger.apply("from absent", code=BAD_DATA)
    assert "another program's" in ledger.apply("errors topic absent", code=BAD_DATA)
    assert "retention limit" in ledger.apply(code=BAD_DATA)
    ledger.apply(removal="expiring")
    ledger.pay(1, -1, 2)
    ledger.stopped("Paid")
    ledger.skip(1)
    ledger.rows(2)

    # The new topic is longer than the former one, so its offsets show nothing.
    node.stop()
    ledger.administer(AdminClient.delete_topics, "payments")
    ledger = Ledger(node, "payments", brokers=kafka.address)
    ledger.pay(3, 4, 5, 6)
    start(node)
    ledger.stopped("is not the one")
    assert "is not the one" in node.run("replay", "--projection=payments", code=BAD_DATA).stderr
    node.run("replay", "--projection=payments", *LOSS)
    ledger.rows(4)

    # Tables outlast their events, and the move of the log.
    node.stop()
    ledger.administer(AdminClient.delete_records, TopicPartition("payments", 0, 4))
    command(node, "log", "migrate", "from-kafka")
    del node.settings["event_log.engine"]
    node.start()
    ledger.pay(7)
    ledger.rows(5)
    assert "are deleted" in node.run("replay", "--projection=payments", code=BAD_DATA).stderr

    node.stop()
    ledger.pay(8, 9)
    ledger.administer(AdminClient.delete_records, TopicPartition("payments", 0, 6))
    node.start()
    ledger.stopped("Kafka has deleted the offsets 5 to 5")
    ledger.rows(5)


def test_compaction_stops_the_tables_that_it_may_have_overtaken(folder, kafka):
    def put(ledger, key, value=1):
        assert kafka.produce(ledger.name, key, value and json.dumps({"n": value})) is None

    def read(ledger):
        page = fetch(node, f"/{ledger.name}/tables/accounts", {"_wait": "30s"}, user="manager")
        return page["state"], [row["id"] for row in page["rows"]]

    def is_compacted():
        # Only a new record closes a segment.
        put(overtaken, "ben")
        if not KAFKA_HOME:
            kafka.run("log", "compact", overtaken.name)
        consumer = Consumer(overtaken.kafka | {"group.id": "compaction"})
        consumer.assign([TopicPartition(overtaken.name, 0, OFFSET_BEGINNING)])
        first = consumer.poll(PATIENCE)
        consumer.close()
        return first.key() == b"ben"

    names, clock = ["overtaken", "idle", "complete"], Clock(folder)
    with new_node(folder, ports() | {EXTERNAL: names, "event_log.kafka.brokers": kafka.address}) as node:
        ledgers = overtaken, idle, complete = [Ledger(node, name, brokers=kafka.address) for name in names]
        for name in names:
            kafka.alter(name, {"cleanup.policy": "compact", "delete.retention.ms": "1"})
        kafka.alter(overtaken.name, {"segment.ms": "1000", "min.cleanable.dirty.ratio": "0"})
        node.start()
        for ledger in ledgers:
            ledger.apply(sql=LATEST)
            put(ledger, "anna")
            assert read(ledger) == ("running", ["anna"])
        node.stop()
        put(overtaken, "anna", None)
        put(complete, "ben")
        wait("the compaction", is_compacted)
        clock.control()
        clock.advance(3600)
        node.start(env=clock.environment)
        assert "varve replay --projection overtaken --accept-loss" in overtaken.stopped("delete.retention.ms")["cause"]
        assert [read(ledger) for ledger in ledgers] == [
            ("stopped", ["anna"]),
            ("running", ["anna"]),
            ("running", ["anna", "ben"]),
        ]
        assert "error: projection overtaken" in node.run("status", code=3).stdout
        node.run("replay", "--projection=overtaken", *LOSS)
        assert read(overtaken) == ("running", ["ben"])

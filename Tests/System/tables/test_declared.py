"""Declared projections in a running node: order, rejected events, changes, rebuilds, kills and failovers."""

import contextlib
import itertools
import json
import random
import shutil
import sqlite3
import threading
import urllib.request

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

from ..admin.api import principals, token
from ..harness import PATIENCE, Cluster, Node, free_port, get, wait
from ..harness.postgres import Postgres
from .stores import ANY_STORE, SQLITE_UNLESS_LONG

# `digest` depends on the order of an account's events, and `n` counts them.
ACCOUNTS = """
create table accounts (id text not null, n integer not null, digest integer not null, primary key (id));
create table latest (id text not null, v integer not null check (v >= 0), primary key (id));
-- @on Paid (id text, v integer)
insert into accounts (id, n, digest) values (:id, 1, :v)
on conflict (id) do update set n = accounts.n + 1, digest = (accounts.digest * 31 + :v) % 1000003;
insert into latest (id, v) values (:id, :v) on conflict (id) do update set v = excluded.v;
"""
DOUBLING = """
create table t (k integer not null, pad text not null, primary key (k));
-- @on Paid (id text, v integer)
insert into t (k, pad) values (0, :id) on conflict (k) do nothing;
insert into t (k, pad) select k + :v, pad from t;
-- @on Joined (id text)
insert into t (k, pad) select -count(*), '' from t a, t b, t c, t d, t e;
"""
OPEN = {"access.anonymous": "manage", "access.tokens": principals(manager={"right": "manage"})}


class Ledger:
    """A projection of accounts, and the topic of the same name."""

    def __init__(self, node, name, partitions=1, brokers=None):
        self.node, self.name = node, name
        self.kafka = {"bootstrap.servers": brokers or node.settings["kafka.listen"], "log_level": 0}
        self.kafka |= {"reconnect.backoff.ms": 10, "reconnect.backoff.max.ms": 100}
        self.producer = Producer(self.kafka | {"enable.idempotence": True, "linger.ms": 1})
        self.administer(AdminClient.create_topics, NewTopic(name, partitions))

    def administer(self, call, request):
        admin = AdminClient(self.kafka)
        [future] = call(admin, [request]).values()
        return future.result(PATIENCE)

    def delete_before(self, offset):
        self.node.run("log", "topic", "alter", self.name, "--retention-age=3650d", "--accept-loss")
        self.administer(AdminClient.delete_records, TopicPartition(self.name, 0, offset))
        self.node.run("log", "topic", "alter", self.name, "--retention-age=forever")

    def pay(self, *values, account="a", partition=0, kind="Paid", topic=None, producer=None):
        producer = self.producer if producer is None else producer
        errors = []
        for value in values:
            event = json.dumps({"id": account, "v": value})
            options = {"partition": partition, "headers": {"ce_type": kind}}
            producer.produce(topic or self.name, event, on_delivery=lambda error, _: errors.append(error), **options)
        assert producer.flush(PATIENCE) == 0 and not any(errors)

    def text(self, *directives, sql=ACCOUNTS, removal=""):
        return "".join(f"-- @{directive}\n" for directive in [f"from {self.name} {removal}".strip(), *directives]) + sql

    def apply(self, *directives, sql=ACCOUNTS, removal="", options=(), code=0):
        """Returns the action, or the error. `removal` is `expiring` or `compacted`."""
        (self.node.folder / f"{self.name}.sql").write_text(self.text(*directives, sql=sql, removal=removal))
        result = self.node.run("projections", "apply", f"{self.name}.sql", "--json", *options, code=code)
        return result.stderr if code else json.loads(result.stdout)["action"]

    def lines(self, *arguments, **options):
        return [json.loads(line) for line in self.node.run(*arguments, "--json", **options).stdout.splitlines()]

    def statuses(self, node=None):
        url = f"http://127.0.0.1:{(node or self.node).admin_port}/api/v1/projections?limit=1000"
        request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token('manager')}"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE) as response:
            return [status for status in json.load(response)["items"] if status["projection"] == self.name]

    def stopped(self, text=""):
        def find():
            return next((status for status in self.statuses() if status.get("cause") and text in status["cause"]), None)

        return self.node.wait_until(f"a stop with `{text}`", find)

    def rows(self, count=None):
        """The accounts, once they contain a number of events."""

        def read():
            return {row["id"]: row for row in self.lines("projections", "show", self.name, "accounts", code=None)}

        def complete():
            rows = read()
            return sum(row["n"] for row in rows.values()) == count and rows

        return read() if count is None else self.node.wait_until(f"{count} events", complete)

    def verify(self, code=0):
        return self.node.run("replay", "--verify", "--projection", self.name, code=code).stdout

    def skip(self, offset, code=0):
        self.node.run("projections", "skip", self.name, "--offset", offset, "--reason", "a test", code=code)

    def records(self, topic):
        settings = {"group.id": "test", "enable.partition.eof": True, "enable.auto.commit": False, "fetch.wait.max.ms": 10}
        with contextlib.closing(Consumer(self.kafka | settings)) as consumer:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
            return list(itertools.takewhile(lambda record: not record.error(), iter(lambda: consumer.poll(PATIENCE), None)))

    def changes(self, table="accounts"):
        records = self.records(f"changes.{self.name}.{table}")
        return [(json.loads(record.key())["id"], json.loads(record.value() or "null")) for record in records]

    def letters(self, count):
        topic = f"{self.name}.rejected"
        wait(f"{count} dead letters", lambda: len(self.records(topic)) >= count)
        return self.records(topic)


@pytest.fixture(scope="module")
def postgres(module_folder):
    with Postgres(module_folder / "database", settings={"fsync": "off"}) as server:
        yield server


def store_settings(request, store, schema):
    if store == "sqlite":
        return {}
    address = request.getfixturevalue("postgres").address
    return {"projections.store": store, "projections.postgres.connection": address, "projections.postgres.schema": schema}


def new_node(folder, settings=None):
    return Node(folder, OPEN | {"kafka.listen": f"127.0.0.1:{free_port()}"} | (settings or {}))


@pytest.fixture(scope="module", params=["sqlite", "postgres"])
def node(request, module_folder):
    with new_node(module_folder / request.param, store_settings(request, request.param, "shared")) as node:
        yield node.start()
        node.stop()


def test_a_rebuild_follows_the_live_order_while_the_topic_grows(node):
    ledger = Ledger(node, "growing")
    ledger.pay(1, 2)
    assert ledger.apply() == "create"
    digest, count = 33, 2
    for partitions in (2, 4):
        ledger.administer(AdminClient.create_partitions, NewPartitions(ledger.name, partitions))
        producer = Producer(ledger.kafka)
        for partition in reversed(range(partitions)):
            # A merge by time would give the opposite order.
            event = json.dumps({"id": "a", "v": count})
            producer.produce(ledger.name, event, partition=partition, headers={"ce_type": "Paid"}, timestamp=1000 - count)
            producer.flush(PATIENCE)
            digest, count = (digest * 31 + count) % 1000003, count + 1
            assert ledger.rows(count)["a"]["digest"] == digest
    node.run("replay", "--projection", ledger.name)
    assert ledger.rows()["a"]["digest"] == digest and ledger.statuses()[0]["generation"] == 2

    Ledger(node, "second").pay(5)
    assert ledger.apply("from second") == "rebuild"
    assert ledger.rows()["a"]["n"] == count + 1
    ledger.verify()


def test_a_verification_finds_a_free_order_that_matters(node):
    ledger = Ledger(node, "free", partitions=2)
    ledger.pay(1)
    ledger.apply("order free")
    ledger.pay(2, partition=1)
    ledger.rows(2)
    assert "live:     id='a' n=2 digest=33" in ledger.verify(code=65)


@pytest.mark.basic
def test_only_committed_transactions_are_applied(node):
    ledger = Ledger(node, "committed")
    producer = Producer(ledger.kafka | {"transactional.id": "payments"})
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    ledger.pay(7, producer=producer)
    producer.abort_transaction(PATIENCE)
    producer.begin_transaction()
    ledger.pay(1, producer=producer)
    ledger.pay(2)
    ledger.apply()
    assert ledger.rows() == {}
    producer.commit_transaction(PATIENCE)
    assert ledger.rows(2)["a"]["digest"] == 33
    ledger.verify()


@pytest.mark.basic
def test_a_rejected_event_stops_until_it_is_skipped_or_the_file_is_corrected(node):
    ledger = Ledger(node, "stopping")
    ledger.pay(1, -987654321, 2, "confidential", 3)
    assert "stopping-0 offset 1" in ledger.apply(code=65)
    # The first statement of the rejected event has left nothing.
    assert ledger.rows()["a"]["n"] == 1
    node.wait_until("the report", lambda: b"stopping has stopped" in get(node.admin_port, "/readyz"))
    ledger.skip(2, code=65)
    ledger.skip(1)
    node.wait_until("the next stop", lambda: ledger.statuses()[0].get("stopped_at") == 3)
    ledger.verify()

    assert ledger.apply("errors skip up to 3") == "update"
    ledger.pay(-1, 4, -1, 5)
    assert ledger.stopped("no more than 3")["stopped_at"] == 7
    assert "offset 7" in node.run("replay", "--projection", ledger.name, code=65).stderr
    rejects = ledger.lines("projections", "rejects", ledger.name)
    assert [reject["offset"] for reject in rejects] == [1, 3, 5]
    for value in ("987654321", "confidential"):
        assert value not in node.process.output() + str(rejects) + str(list(node.metrics()))

    assert ledger.apply("errors skip", sql=ACCOUNTS.replace("check (v >= 0)", "")) == "rebuild"
    assert ledger.rows()["a"]["n"] == 8


def test_dead_letters_are_sent_for_new_events_and_on_request(node):
    ledger = Ledger(node, "letters")
    ledger.administer(AdminClient.create_topics, NewTopic("letters.rejected", 1))
    ledger.pay(-1, *[1] * 8000, -2, *[1] * 9000, -3)
    ledger.apply("errors topic letters.rejected")
    assert ledger.rows()["a"]["n"] == 17000
    ledger.pay(-4)
    [letter] = ledger.letters(1)
    assert dict(letter.headers()).items() >= {"varve_at": b"letters-0@17004", "ce_type": b"Paid"}.items()
    node.run("replay", "--projection", ledger.name)
    ledger.pay(-5)
    ledger.letters(2)
    node.run("projections", "rejects", ledger.name, "--topic", "letters.rejected")
    assert [json.loads(letter.value())["v"] for letter in ledger.letters(5)] == [-4, -5, -1, -2, -3]


def test_each_change_of_the_file_costs_no_more_than_it_must(node):
    ledger = Ledger(node, "changing")
    ledger.pay(1, 2)
    ledger.pay(3, account="b")
    ledger.pay(0, account="b", kind="Closed")
    assert ledger.apply(options=["--plan"]) == "create" and not ledger.statuses()
    assert [ledger.apply(), ledger.apply()] == ["create", "none"]
    assert ledger.statuses()[0]["declared"]["unhandled"] == {"Closed": 1}
    published, sql = ("changes accounts", "changes latest"), ACCOUNTS.replace("insert into", "INSERT\nINTO")
    sql += "create index by_n on accounts (n);\ncreate view busy as select id from accounts where n > 1;\n"
    sql += "-- @on Purged (id text)\ndelete from accounts where id = :id;\n"
    assert ledger.apply(*published, sql=sql) == "update"
    assert ledger.apply(*published, sql=sql.replace("(n)", "(digest)").replace("select id", "select n, id")) == "update"
    assert ledger.statuses()[0]["generation"] == 1 and sorted(ledger.changes()) == list(ledger.rows().items())
    ledger.verify()

    assert ledger.apply(*published, sql=sql.replace("Purged", "Closed")) == "rebuild"
    assert ledger.changes()[2:] == [("b", None)]
    # A build that stops leaves the tables in use running, and the next declaration ends it.
    assert "offset 1" in ledger.apply(sql=ACCOUNTS.replace("v >= 0", "v < 2"), code=65)
    ledger.pay(4)
    assert list(ledger.rows(3)) == ["a"]
    assert "Closed" in node.run("projections", "show", ledger.name, "--sql").stdout
    assert ledger.apply("changes accounts", sql=ACCOUNTS.replace("latest", "newest")) == "rebuild"
    assert dict(ledger.changes("latest")) == {"a": None, "b": None} and dict(ledger.changes()) == ledger.rows()
    assert [line["in_use"] for line in ledger.lines("projections", "show", ledger.name, "--history")] == [False] * 5 + [True]

    node.run("replay", "--projection", ledger.name, "--as-of", "1", "--output", "past.sqlite")
    assert sqlite3.connect(node.folder / "past.sqlite").execute("select * from accounts").fetchall() == [("a", 1, 1)]
    node.run("projections", "drop", ledger.name, "--tables", "--topics")
    assert not ledger.statuses() and "changes.changing" not in node.run("log", "topic", "list").stdout
    assert ledger.apply() == "create" and len(ledger.rows()) == 2


@ANY_STORE
def test_a_rebuild_without_the_first_events_needs_consent(node):
    ledger = Ledger(node, "expired")
    ledger.pay(1, 2, 3)
    ledger.apply()
    ledger.delete_before(2)
    changed = ACCOUNTS.replace("31", "37")
    assert "offsets 0 to 1 of expired-0 are deleted" in ledger.apply(sql=changed, code=65)
    assert ledger.apply(options=["--accept-loss"]) == "none"
    assert ledger.apply(removal="expiring", options=["--accept-loss"]) == "update"
    ledger.pay(4)
    ledger.rows(4)
    ledger.apply(sql=changed, options=["--accept-loss"])
    assert ledger.rows()["a"]["digest"] == 3 * 37 + 4
    ledger.verify()
    ledger.administer(AdminClient.delete_topics, ledger.name)
    ledger.stopped("the topic expired was deleted")


@ANY_STORE
def test_declarations_that_are_refused(node):
    first, second = Ledger(node, "ping"), Ledger(node, "pong")
    first.apply("changes accounts")
    second.apply("from changes.ping.accounts compacted", "changes accounts")
    assert "ping -> pong -> ping" in first.apply("from changes.pong.accounts", "changes accounts", code=65)
    assert "is reserved" in first.apply("changes accounts", "errors topic varve.access", code=65)
    assert "pong reads the changes" in node.run("projections", "drop", "ping", "--topics", code=65).stderr
    node.run("log", "topic", "create", "changes.ping.latest")
    assert "changes.ping.latest exists" in first.apply("changes accounts", "changes latest", code=65)

    (node.folder / "token").touch(0o600)
    (node.folder / "token").write_text(token("manager"))
    remote = ["--node", f"http://127.0.0.1:{node.admin_port}", "--token-file", "token"]
    assert "varve.declarations" in first.apply("from varve.declarations", options=remote, code=77)
    assert first.apply("changes accounts", options=remote) == "none"
    first.name = "sync"
    assert "own projections" in first.apply(code=65)


def test_limits_stop_only_their_projection_and_skip_nothing(folder):
    settings = {"projections.statement_timeout": "200ms", "projections.size_maximum": "1 MiB"}
    with new_node(folder, settings | {"projections.required": ["slow"]}).start() as node:
        slow, large, other = (Ledger(node, name) for name in ("slow", "large", "other"))
        for ledger in (slow, large):
            ledger.apply("errors skip", sql=DOUBLING)
        node.wait_until("readiness", node.is_ready)
        slow.pay(*(1 << n for n in range(9)))
        slow.pay(0, kind="Joined")
        large.pay(*(1 << n for n in range(12)), account="x" * 1000)
        assert slow.stopped("@on Joined")["declared"]["rejected"] == 0
        assert large.stopped("projections.size_maximum")["declared"]["rejected"] == 0
        node.wait_until("unreadiness", lambda: not node.is_ready())
        other.apply()
        other.pay(1)
        other.rows(1)
        node.stop()


def test_the_folder_a_stopped_node_damage_and_loss(folder):
    (folder / "varve.yaml").write_text("projections: {unknown_types: stop}")
    (folder / "projections.d").mkdir()
    with new_node(folder) as node:
        node.options = ["--config", "varve.yaml"]
        ledger, file = Ledger(node.start(), "filed"), folder / "projections.d/filed.sql"
        file.write_text(ledger.text())
        ledger.pay(1)
        node.wait_for_lines("declaration applied")
        file.write_text(ledger.text("onn X"))
        node.wait_until("the error", lambda: "filed.sql was not applied: line 2" in str(ledger.statuses()))
        file.unlink()
        ledger.pay(0, kind="Strange")
        ledger.pay(2)
        ledger.stopped("unknown_types")
        node.stop()
        assert "stopped at offset 1" in node.run("projections", "list").stdout
        ledger.skip(1)
        assert "filed.accounts" in node.run("replay", "--verify").stdout

        shutil.copytree(node.data / "log", folder / "backup")
        with open(node.data / "projections/filed/filed.sqlite", "r+b") as tables:
            tables.seek(1000)
            tables.write(b"damage")
        node.start()
        ledger.pay(3)
        ledger.rows(3)
        node.stop()

        shutil.rmtree(node.data / "log")
        (folder / "backup").rename(node.data / "log")
        node.start()
        ledger.pay(4, 5, producer=Producer(ledger.kafka))
        node.kill()
        node.start()
        ledger.stopped("has lost events")
        node.run("replay", "--projection", ledger.name, code=65)
        node.run("replay", "--projection", ledger.name, "--accept-loss")
        assert ledger.rows()["a"]["n"] == 4


@contextlib.contextmanager
def traffic(ledger, partitions, seed, long):
    """Produces events, and yields a function that waits for more. Afterwards every change and letter must be there once."""
    name, choices, values, done = ledger.name, random.Random(seed), [], threading.Event()
    goal = 0
    ledger.administer(AdminClient.create_topics, NewTopic(f"{name}.rejected", 1))
    ledger.apply("changes accounts", f"errors topic {name}.rejected")

    def produce():
        # A short run is at full speed only until shortly after a wait for more events, which is when the faults come.
        while not done.wait(0 if long or len(values) < goal + 100 else 0.2):
            batch = [choices.randrange(-2, 100) for _ in range(choices.randint(1, 10))]
            ledger.pay(*batch, account=choices.choice("abcde"), partition=choices.randrange(partitions))
            values.extend(batch)

    def more():
        nonlocal goal
        goal = len(values) + choices.randint(100, 400)
        wait("more events", lambda: len(values) >= goal)

    thread = threading.Thread(target=produce, daemon=True)
    thread.start()
    try:
        yield more
        more()
    finally:
        done.set()
    thread.join(PATIENCE)
    rejected = sum(value < 0 for value in values)
    rows, changes = ledger.rows(len(values) - rejected), ledger.changes()
    assert dict(changes) == rows
    for account, last in rows.items():
        assert [row["n"] for key, row in changes if key == account] == list(range(1, last["n"] + 1))
    positions = [dict(letter.headers())["varve_at"] for letter in ledger.letters(rejected)]
    assert len(positions) == len(set(positions)) == rejected
    ledger.verify()


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_kills_lose_and_repeat_nothing(request, store, folder, seed, long):
    with new_node(folder, store_settings(request, store, "killed")).start() as node:
        with traffic(Ledger(node, "killed", partitions=8), 8, seed, long) as more:
            for number in range(60 if long else 4):
                more()
                node.kill()
                assert not node.lines("rebuilding damaged read model")
                # A power cut takes back commits of SQLite, but nothing that the log has synced.
                tables = node.data / "projections/killed"
                if store == "sqlite" and number == 1:
                    shutil.copytree(tables, folder / "older", symlinks=True)
                if store == "sqlite" and number == 3:
                    shutil.rmtree(tables)
                    (folder / "older").rename(tables)
                node.start()
            if store == "postgres":
                server = request.getfixturevalue("postgres")
                server.stop()
                more()
                server.start()


def test_commits_that_postgres_has_lost_are_applied_again(request, postgres, folder):
    with new_node(folder, store_settings(request, "postgres", "lost")).start() as node:
        ledger = Ledger(node, "restored")
        ledger.pay(1, 2)
        ledger.apply()
        postgres.query("set search_path = lost_restored_1; delete from accounts; update varve_positions set next_offset = 0")
        ledger.pay(3)
        ledger.rows(3)
        # The loss is also noticed without a new event.
        postgres.query("set search_path = lost_restored_1; delete from accounts; update varve_positions set next_offset = 0")
        ledger.rows(3)
        ledger.verify()


def test_a_build_continues_after_a_kill(folder):
    with new_node(folder).start() as node:
        ledger = Ledger(node, "resumed")
        ledger.pay(1, 1, 9, 1)
        ledger.apply()
        ledger.apply(sql=ACCOUNTS.replace("v >= 0", "v < 9"), code=65)
        node.kill()
        node.start()
        ledger.stopped()
        assert [(status["generation"], status["position"]) for status in ledger.statuses()] == [(1, 4), (2, 2)]
        ledger.skip(2)
        ledger.rows(3)
        ledger.verify()


@pytest.mark.parametrize("store", SQLITE_UNLESS_LONG)
def test_a_failover_loses_and_repeats_nothing(request, store, folder, seed, long):
    common = OPEN | store_settings(request, store, "failover")
    with Cluster(
        folder, settings=lambda node: common | {"kafka.listen": f"{node.host}:{free_port()}"}, fails_over=True
    ) as cluster:
        cluster.start()
        brokers = ",".join(node.settings["kafka.listen"] for node in cluster.nodes)
        single, several = Ledger(cluster.leader(), "single", 1, brokers), Ledger(cluster.leader(), "several", 3, brokers)
        with traffic(single, 1, seed, long) as more_of_one, traffic(several, 3, seed, long) as more:
            for _ in range(4 if long else 1):
                more_of_one()
                more()
                former = cluster.leader()
                former.kill()
                more()
                former.launch()
                cluster.settle()
            single.node = several.node = cluster.leader()
        single.node = several.node = cluster.leader()
        several.apply("errors skip", sql=ACCOUNTS.replace("31", "37"))
        for ledger, expected in [(single, single.rows()), (several, several.rows())]:
            for ledger.node in cluster.followers():
                wait("equal tables", lambda ledger=ledger, expected=expected: ledger.rows() == expected)

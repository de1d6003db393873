"""With tables in PostgreSQL, the leader of a cluster applies the declared projections, and every node serves them."""

import contextlib
import functools
import json
import random
import signal

import psycopg
import pytest
from confluent_kafka.admin import AdminClient, NewPartitions

from ..harness import Cluster, wait
from ..harness.cluster import signal_with_etcd
from ..harness.postgres import Postgres
from .http_client import fetch, ports
from .test_declared import ACCOUNTS, DOUBLING, OPEN, Ledger, traffic


class CommandLedger(Ledger):
    """A ledger that needs no Kafka port, which a cluster on Kafka lacks."""

    def __init__(self, node, name, partitions=1):
        self.node, self.name = node, name
        node.run("log", "topic", "create", name, "--partitions", partitions)

    def pay(self, *values, account="a", partition=0):
        events = "".join(json.dumps({"id": account, "v": value}) + "\n" for value in values)
        self.node.run("log", "append", self.name, "--header=ce_type=Paid", "--partition", partition, input=events)

    def changes(self):
        return [json.loads(line["value"]) for line in self.lines("log", "cat", f"changes.{self.name}.accounts")]


@contextlib.contextmanager
def started(folder, settings, fails_over=False):
    with Postgres(folder / "database", settings={"fsync": "off"}) as postgres:
        common = settings | {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
        with Cluster(folder, settings=lambda node: common | ports(node.host), fails_over=fails_over) as cluster:
            yield cluster.start(), postgres


@contextlib.contextmanager
def restoring(postgres, schema):
    """Gives the tables of a schema their present rows again at the end."""
    with psycopg.connect(postgres.address, autocommit=True) as server:
        tables = [name for (name,) in server.execute("select tablename from pg_tables where schemaname = %s", [schema])]

        def for_each_table(sql):
            statements = "; ".join(sql.format(table=f"{schema}.{name}", copy=name) for name in tables)
            server.execute(f"begin; lock table {schema}.varve_state in exclusive mode; {statements}; commit")

        for_each_table("create temporary table {copy} as table {table}")
        yield
        for_each_table("delete from {table}; insert into {table} table {copy}")


def applied(node, ledger):
    """The number of events that a process has applied to the tables in use."""
    return node.metrics().get(f'varve_projection_events_total{{projection="{ledger.name}"}}', 0)


def await_progress(nodes, ledger):
    """Waits until one of the nodes has applied further events."""
    before = {node: applied(node, ledger) for node in nodes}
    wait("applied events", lambda: any(applied(node, ledger) > before[node] for node in nodes))


@pytest.mark.any_engine
def test_the_leader_applies_events_and_every_node_serves_the_tables(folder):
    with started(folder, OPEN | {"projections.size_maximum": "2 MiB"}) as (cluster, postgres):
        leader = cluster.leader()
        ledgers = single, several = [CommandLedger(leader, "single"), CommandLedger(leader, "several", 2)]
        counts = dict.fromkeys(ledgers, 0)
        for ledger in ledgers:
            ledger.apply("changes accounts")

        def pay(ledger):
            counts[ledger] += 1
            ledger.pay(counts[ledger], partition=counts[ledger] % 2 if ledger is several else 0)

        def check(ledger):
            for node in cluster.nodes:
                # On Kafka, a busy machine may need more than the default of 2 s to take a partition over.
                read = functools.partial(fetch, node, f"/{ledger.name}/tables/accounts", {"_wait": "5s"}, user="manager")
                page = wait("a response", read, ignoring=AssertionError)
                assert page["rows"][0]["n"] == counts[ledger], page["state"]

        for ledger in ledgers:
            for _ in range(3):
                pay(ledger)
                check(ledger)
            wait("the leader's count", lambda ledger=ledger: applied(leader, ledger) == 3)
            assert not any(applied(follower, ledger) for follower in cluster.followers())

        single.pay(-1)
        for node in cluster.nodes:
            wait("the stop", lambda node=node: single.statuses(node)[0].get("stopped_at") == counts[single])
        single.skip(counts[single])

        # A restore sets the tables back, and no further event makes the leader notice.
        check(single)
        with restoring(postgres, "varve_single_1"):
            pay(single)
            check(single)
        check(single)

        # The next leader continues, also with tables in which release 0.1.0 has left the claim of a follower.
        with psycopg.connect(postgres.address, autocommit=True) as server:
            server.execute("insert into varve_several_1.varve_state (name, value) values ('claim', '1 node')")
        pay(several)
        leader.kill()
        leader.launch()
        cluster.settle()
        leader = single.node = several.node = cluster.leader()
        for ledger in (single, several):
            pay(ledger)
            check(ledger)
            assert [row["n"] for row in ledger.changes()] == list(range(1, counts[ledger] + 1))
        several.verify()

        several.apply("changes accounts", sql=ACCOUNTS.replace("31", "37"))
        event = {"key": "a", "type": "Paid", "value": {"id": "a", "v": 1}}
        options = {"body": [event], "user": "manager", "headers": {"Idempotency-Key": "once"}}
        wait("the append", lambda: fetch(leader, "/single/events", **options), ignoring=AssertionError)
        counts[single] += 1
        for ledger in (single, several):
            pay(ledger)
            check(ledger)
            assert ledger.changes()[-1] == ledger.rows()["a"]

        large = CommandLedger(leader, "large")
        large.apply(sql=DOUBLING)
        large.pay(*(1 << n for n in range(12)), account="x" * 1000)
        for large.node in cluster.nodes:
            large.stopped("projections.size_maximum")


def test_a_leader_that_freezes_in_its_transaction_is_fenced(folder):
    with started(folder, OPEN, fails_over=True) as (cluster, postgres):
        former, others = cluster.leader(), cluster.followers()
        ledger = CommandLedger(former, "ledger")
        ledger.apply("changes accounts")
        ledger.pay(1)
        ledger.rows(1)

        def has_events(node, count):
            return fetch(node, "/ledger/tables/accounts", user="manager")["rows"][0]["n"] == count

        # The leader freezes while it holds the lock, and wakes up with rows that it may no longer commit.
        with psycopg.connect(postgres.address) as blocker:
            blocker.execute("lock table varve_ledger_1.accounts in share mode")
            ledger.pay(2)
            wait("a waiting writer", lambda: blocker.execute("select from pg_locks where not granted").rowcount)
            signal_with_etcd(former, signal.SIGSTOP)
        try:
            ledger.node = wait("the successor", lambda: next((node for node in others if applied(node, ledger)), None))
            ledger.pay(3)
            for node in others:
                wait("the rows", lambda node=node: has_events(node, 3), ignoring=AssertionError)
        finally:
            signal_with_etcd(former, signal.SIGCONT)
        cluster.settle()
        ledger.node = cluster.leader()
        ledger.pay(4)
        for node in cluster.nodes:
            wait("the rows", lambda node=node: has_events(node, 4), ignoring=(AssertionError, OSError))
        assert [row["n"] for row in ledger.changes()] == [1, 2, 3, 4]
        ledger.verify()


@pytest.mark.long
def test_nothing_is_lost_or_repeated_while_nodes_die_and_freeze(folder, seed):
    with started(folder, OPEN, fails_over=True) as (cluster, _), contextlib.ExitStack() as stack:
        brokers = ",".join(node.settings["kafka.listen"] for node in cluster.nodes)
        sizes = {"own": 1, "grown": 1, "several": 3}
        ledgers = [Ledger(cluster.leader(), name, count, brokers) for name, count in sizes.items()]
        more = [stack.enter_context(traffic(ledger, sizes[ledger.name], seed, long=True)) for ledger in ledgers][-1]
        more()
        ledgers[1].administer(AdminClient.create_partitions, NewPartitions("grown", 2))
        faults = [(role, freezes) for role in ("leader", "follower") for freezes in (False, True)]
        for role, freezes in random.Random(seed).sample(faults, len(faults)):
            more()
            victim = cluster.leader() if role == "leader" else cluster.followers()[0]
            if freezes:
                signal_with_etcd(victim, signal.SIGSTOP)
            else:
                victim.kill()
            for ledger in ledgers:
                await_progress([node for node in cluster.nodes if node is not victim], ledger)
            if freezes:
                signal_with_etcd(victim, signal.SIGCONT)
            else:
                victim.launch()
            cluster.settle()
        for ledger in ledgers:
            ledger.node = cluster.leader()

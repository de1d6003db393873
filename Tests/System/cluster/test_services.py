"""The services that only the leader runs, and the tables of all nodes, through changes of the leader."""

import itertools
import json
import shutil
import signal
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from ..admin.api import PREFIX, send
from ..bangumi.test_workers import post
from ..faults.test_flipped_bits import RECORD, flip_batch, segment
from ..harness import PATIENCE, Process, run, wait
from ..harness.cluster import Cluster, signal_with_etcd
from ..harness.postgres import Postgres
from ..kafka.broker import Broker


def rows(node, projection, query):
    with closing(node.tables(projection)) as tables:
        return tables.execute(query).fetchall()


def succeed(node, *words):
    """Repeats a command while the node restarts, catches up or waits for a leader."""
    return wait(f"`{' '.join(words)}` on {node.name}", lambda: (result := node.run(*words, code=None)).returncode == 0 and result)


def on_leader(cluster, *words, among=None):
    def attempt():
        result = cluster.leader(among).run(*words, code=None)
        return result.returncode == 0 and result

    return wait(f"`{' '.join(words)}`", attempt).stdout


def values(node, topic):
    return [json.loads(line) for line in node.run("log", "cat", topic, "--json", code=None).stdout.splitlines()]


@pytest.mark.any_engine
def test_worker_and_bridge_go_on_after_the_leader_is_killed(folder):
    source = Broker(folder / "source").start()
    source.create("timeline", {})
    # The worker gets its messages from the bridge.
    settings = {"bridges": {"posts": {"direction": "in", "brokers": [source.address], "topics": ["timeline"]}}}
    stopped, sent = threading.Event(), []

    def send_posts():
        # The pause leaves the processor to the nodes.
        while not stopped.wait(0.05):
            assert source.produce("timeline", "key", post(f"post {len(sent)}")) is None
            sent.append((f"post {len(sent)}",))

    def posts(node, count):
        def has_them():
            found = rows(node, "timeline", "SELECT tml_memo FROM chii_timeline")
            return len(found) >= count and found

        return node.wait_until(f"{count} posts on {node.name}", has_them, ignoring=sqlite3.Error)

    with Cluster(folder, 3, settings | {"bangumi.timeline": True}, fails_over=True) as cluster, ThreadPoolExecutor(1) as pool:
        cluster.start()
        sending = pool.submit(send_posts)
        try:
            former = cluster.leader()
            posts(former, 10)
            former.kill()
            posts(cluster.leader(), len(sent) + 10)
            former.launch()
        finally:
            stopped.set()
        sending.result()
        for node in cluster.nodes:
            assert sorted(posts(node, len(sent))) == sorted(sent)
            assert "timeline." in succeed(node, "replay", "--verify", "--all").stdout
        assert len(values(cluster.leader(), "timeline")) == len(sent)


def policies(node):
    return succeed(node, "cluster", "policy", "list").stdout


@pytest.mark.needs("root")
def test_a_leader_whose_tables_lack_space_hands_over_once_another_node_has_some(folder):
    cluster = Cluster(folder, 2, fails_over=True)
    first, second = cluster.nodes

    def start(node):
        tables = node.data / "projections"
        tables.mkdir(exist_ok=True)
        run(["mount", "-t", "tmpfs", "-o", "size=8m,mode=700", "tmpfs", tables])
        node.launch()

    with cluster:
        start(cluster.init(first))
        cluster.join(second)
        start(second)
        cluster.settle()
        run(["dd", "if=/dev/zero", f"of={first.data}/projections/ballast", "bs=64k"], code=1)
        paths = (f"/{number}" for number in itertools.count())
        wait("a refusal", lambda: first.run("cluster", "policy", "set", next(paths), code=None).returncode != 0)
        wait("the leader to report it", lambda: not first.is_ready())
        runs = 'varve_periodic_job_runs_total{name="succession"}'
        before = first.metrics()[runs]
        wait("the job", lambda: first.metrics()[runs] >= before + 7)
        assert not first.settle().lines("transferring leadership")
        wait("the status", lambda: "the leader cannot serve" in second.run("cluster", "status", code=69).stderr)

        run(["mount", "-o", "remount,size=128m", second.data / "projections"])
        succeed(second, "cluster", "policy", "set", "/after")
        first.wait_for_lines("etcd adopted")


@pytest.mark.any_engine
def test_a_leader_that_hangs_is_locked_out_of_postgresql(folder):
    # The lock on the name of the schema is not a fence.
    fences = "locktype = 'advisory' AND objsubid = 2 AND classid NOT IN (SELECT hashtext(nspname)::oid FROM pg_namespace)"

    def status_with(token, node):
        return send(node.admin_port, "GET", f"{PREFIX}/projections", headers={"Authorization": f"Bearer {token}"}).status

    def connections(condition="true"):
        """The server's processes that work for a leader."""
        query = f"SELECT pid FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE {fences}"
        return set(postgres.query(f"{query} AND {condition}").split())

    with Postgres(folder / "postgres") as postgres:

        def settings(node):
            postgres.query(f"CREATE ROLE {node.name} LOGIN SUPERUSER")
            return {
                "projections.store": "postgres",
                "projections.postgres.connection": postgres.address.replace("varve@", f"{node.name}@"),
            }

        with Cluster(folder, 3, settings, fails_over=True) as cluster:
            cluster.start()
            on_leader(cluster, "cluster", "policy", "set", "/before")
            token = on_leader(cluster, "access", "add", "operator", "--right=manage").strip()
            for node in cluster.nodes:
                assert "/before" in policies(node)
                wait("the principal", lambda node=node: status_with(token, node) == 200, ignoring=OSError)
            former, followers = cluster.leader(), cluster.followers()

            # The leader is stopped in a transaction, which then gets the lock on its position.
            blocker = ["BEGIN", "LOCK varve_cluster_1.varve_positions IN EXCLUSIVE MODE", f"SELECT pg_sleep({PATIENCE})"]
            with ThreadPoolExecutor(1) as pool:
                pool.submit(postgres.run, "psql", "--no-psqlrc", f"--command={';'.join(blocker)}", code=None)
                sleeping = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
                wait("the lock", lambda: postgres.query(f"SELECT pid {sleeping}"))
                command = Process(
                    [former.program, "cluster", "policy", "set", "/lost"], folder / "command.log", cwd=former.folder
                )
                wait("the transaction", lambda: connections("wait_event_type = 'Lock'"))
                earlier = connections()
                signal_with_etcd(former, signal.SIGSTOP)
                postgres.query(f"SELECT pg_cancel_backend(pid) {sleeping}")
            on_leader(cluster, "cluster", "policy", "set", "/after", among=followers)
            assert not earlier & connections()
            on_leader(cluster, "access", "revoke", "operator", among=followers)

            signal_with_etcd(former, signal.SIGCONT)
            assert command.wait(PATIENCE) != 0
            cluster.settle()
            for node in cluster.nodes:
                wait("the revocation", lambda node=node: status_with(token, node) == 401, ignoring=OSError)
                listed = policies(node)
                assert "/before" in listed and "/after" in listed and "/lost" not in listed
                assert "cluster." in succeed(node, "replay", "--verify", "--all").stdout
                assert not (node.data / "projections").exists()
            assert postgres.query(f"SELECT count(DISTINCT objid) FROM pg_locks WHERE {fences}") == "1"

            postgres.stop()
            wait("all nodes to report the outage", lambda: not any(node.is_ready() for node in cluster.nodes))
            postgres.start()
            cluster.settle()

            # The database loses a commit, and the followers go over to the tables that the leader rebuilds.
            postgres.query(
                "UPDATE varve_cluster_1.varve_positions SET next_offset = next_offset - 1;"
                "UPDATE varve_cluster_1.policies SET scope_path = '/outdated' WHERE scope_path = '/after'"
            )
            for node in cluster.followers():
                assert "/after" in policies(node)

            # Only the leader loses the database.
            former, followers = cluster.leader(), cluster.followers()
            postgres.query(f"ALTER ROLE {former.name} NOLOGIN")
            postgres.query(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{former.name}'")
            on_leader(cluster, "cluster", "policy", "set", "/last", among=followers)


@pytest.mark.any_engine
def test_a_new_node_fetches_the_tables_that_a_log_with_a_gap_cannot_give(folder):
    with Cluster(folder, 2, fails_over=True) as cluster:
        first, second = cluster.nodes
        for name in ("early", "kept", "late"):
            first.run("access", "add", name, "--right=read")
        flip_batch(segment(first, "varve.access"), 1, RECORD)
        first.run("log", "repair", "varve.access", "--yes")
        cluster.start()
        assert "kept" in succeed(second, "access", "list").stdout
        second.wait_for_lines("fetching snapshot", projection="access", node="n1")
        # A follower takes snapshots without the leader, and passes them on.
        second.wait_for_lines("snapshot taken after a repair", projection="access")
        cluster.new_node()
        third = cluster["n3"]
        cluster.join(third)
        third.launch()
        cluster.settle()
        first.kill()
        on_leader(cluster, "access", "add", "new", "--right=read")
        shutil.rmtree(first.data / "projections")
        shutil.rmtree(first.data / "log")
        first.launch()
        first.wait_for_lines("snapshot fetched", projection="access")
        for node in cluster.nodes:
            wait("the newest principal", lambda node=node: "new" in succeed(node, "access", "list").stdout)
            assert "kept" in succeed(node, "access", "list").stdout

        # A loss that is accepted through any node holds for all nodes.
        succeed(first, "replay", "--projection=access", "--accept-loss")
        for node in cluster.nodes:
            wait("the rebuild", lambda node=node: "kept" not in succeed(node, "access", "list").stdout)


@pytest.mark.long
@pytest.mark.any_engine
def test_a_declared_projection_goes_on_under_the_next_leader(folder):
    declaration = folder / "shop.sql"
    declaration.write_text(
        "-- @from orders\ncreate table orders (id text not null, primary key (id));\n"
        "-- @on * (id text)\ninsert into orders (id) values (:id);\n"
    )
    with Cluster(folder, fails_over=True).start() as cluster:
        on_leader(cluster, "projections", "apply", str(declaration))
        for item in ("teapot", "cup"):
            leader = cluster.leader()
            leader.run("log", "append", "orders", json.dumps({"id": item}))
            leader.kill()
            leader.launch()
            cluster.settle()
        for node in cluster.nodes:
            expected = [("cup",), ("teapot",)]
            wait("the rows", lambda node=node: sorted(rows(node, "shop", "SELECT id FROM orders")) == expected)  # noqa: B023

"""Declared projections under strain: retention, lost tables, a full disk, competing requests and broken neighbours."""

import json
import re
import shutil
import sqlite3
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from ..admin import api
from ..admin.api import PREFIX, principals
from ..backup.commands import backup, create, recover
from ..faults.test_topics import fill_disk
from ..harness import PATIENCE, Cluster, Node, free_port, run, wait
from ..harness.clock import Clock
from ..harness.postgres import Postgres
from .http_client import fetch, ports, send
from .test_declared import ACCOUNTS, OPEN, Ledger, new_node


def damage(path):
    with open(path, "r+b") as file:
        file.seek(1000)
        file.write(b"damage")


def snapshots(ledger):
    return sorted((ledger.node.data / "projections" / ledger.name / "snapshots").glob("*.sqlite*"))


def test_retention_waits_for_the_tables_and_for_their_snapshot(folder):
    with new_node(folder).start() as node:
        # With the escapes of JSON, each event fills a segment.
        ledger, account = Ledger(node, "held"), "é" * 500

        def remaining():
            node.run("log", "retention", "held")
            return [record.offset() for record in ledger.records("held")]

        ledger.apply("changes accounts")
        node.run("log", "topic", "alter", "held", "--segment-bytes=4KiB")
        for value in (1, 2, -1, 3, 4, 5):
            ledger.pay(value, account=account)
        ledger.stopped()
        node.run("log", "topic", "alter", "held", "--retention-age=1s", "--accept-loss")
        wait("the expiry of the applied events", lambda: remaining()[0] >= 2)
        ledger.skip(2)
        expected = ledger.rows(5)
        node.stop()
        damage(node.data / "projections/held/held.sqlite")
        node.start()
        assert remaining() == [2, 3, 4, 5] and ledger.rows(5) == expected
        ledger.pay(6, account=account)
        ledger.rows(6)
        assert [row["n"] for _, row in ledger.changes()] == [1, 2, 3, 4, 5, 6]

        node.run("replay", "--projection", "held", "--as-of", "4", "--output", "past.sqlite")
        assert sqlite3.connect(folder / "past.sqlite").execute("select n, digest from accounts").fetchall() == [(3, 1026)]
        node.run("projections", "drop", "held", "--tables")
        assert not snapshots(ledger)


def test_tombstones_are_kept_for_a_snapshot_and_for_a_stopped_projection(folder):
    clock = Clock(folder)
    clock.control(is_prompt=True)
    with new_node(folder).start(env=clock.environment) as node:
        compacted, plain = Ledger(node, "compacted"), Ledger(node, "plain")
        node.run("log", "topic", "alter", "compacted", "--cleanup=compact")
        for ledger in (compacted, plain):
            ledger.apply(removal="compacted")
            for value in (1, -1):
                ledger.producer.produce(ledger.name, f'{{"id": "a", "v": {value}}}', key="a", headers={"ce_type": "Paid"})
            ledger.producer.flush(PATIENCE)
            ledger.stopped()

        def consumers():
            return node.run("log", "consumers", "list").stdout

        wait("a snapshot", lambda: clock.advance(3600) or snapshots(compacted))
        wait("the release of the other position", lambda: clock.advance(8 * 86_400) or "projection:plain" not in consumers())
        assert "projection:compacted" in consumers()
        wait("the warning", lambda: "no longer holds back" in str(plain.statuses()))


def test_an_older_snapshot_replaces_a_damaged_one_but_serves_no_rebuild(folder):
    clock = Clock(folder)
    clock.control(is_prompt=True)
    with new_node(folder).start(env=clock.environment) as node:
        ledger = Ledger(node, "older")
        node.run("log", "topic", "alter", "older", "--retention-age=3650d")
        ledger.pay(1, 2)
        assert "`expiring`" in ledger.apply(options=["--accept-loss"], code=65)
        ledger.apply(removal="expiring")
        wait("a snapshot", lambda: clock.advance(3600) or snapshots(ledger))
        ledger.administer(AdminClient.delete_records, TopicPartition("older", 0, 2))
        ledger.pay(3)
        assert ledger.apply(sql=ACCOUNTS + "create index by_n on accounts (n);") == "update"
        wait("a snapshot of the new revision", lambda: clock.advance(3600) or "v2" in snapshots(ledger)[-1].name)
        ledger.pay(4)
        wait("another one", lambda: clock.advance(3600) or sum("v2" in path.name for path in snapshots(ledger)) == 2)
        node.stop()
        damage(snapshots(ledger)[-1])
        damage(node.data / "projections/older/older.sqlite")
        node.start(env=clock.environment)
        assert ledger.rows(4)["a"]["digest"] == 1026 * 31 + 4
        node.wait_for_lines("snapshot is damaged")
        node.run("replay", "--projection", "older", "--accept-loss")
        assert ledger.rows()["a"]["n"] == 2


def test_nodes_fetch_the_tables_whose_events_are_deleted(folder):
    with Cluster(folder, 2, lambda node: OPEN | {"kafka.listen": f"{node.host}:{free_port()}"}) as cluster:
        cluster.start()
        leader = cluster.leader()
        ledger = Ledger(leader, "fetched", partitions=2)
        ledger.pay(1, 2)
        ledger.pay(3, partition=1)
        ledger.apply()
        ledger.delete_before(2)
        leader.wait_for_lines("snapshot taken", projection="fetched")
        ledger.pay(4, partition=1)
        ledger.pay(5)
        expected = ledger.rows(5)
        cluster.new_node()
        ledger.node = third = cluster["n3"]
        cluster.join(third)
        third.launch()
        third.wait_for_lines("snapshot fetched", projection="fetched")
        assert ledger.rows(5) == expected

        # Its tables and its own snapshot are now left behind the log.
        cluster.settle()
        third.stop()
        ledger.node = leader
        ledger.pay(6, 7)
        expected = ledger.rows(7)
        ledger.delete_before(5)
        wait("the next snapshot", lambda: len(snapshots(ledger)) == 2)
        third.launch()
        ledger.node = third
        assert ledger.rows(7) == expected


def test_a_snapshot_adopts_a_later_revision(folder):
    with new_node(folder).start() as node:
        ledger, tables = Ledger(node, "later"), node.data / "projections/later"
        ledger.pay(1, 2)
        ledger.apply()
        ledger.delete_before(2)
        node.wait_for_lines("snapshot taken")
        # The snapshot has the events of a later time.
        assert ledger.lines("query", "later", "accounts", "_as_of=2001-01-01T00:00Z", "_wait=30s") == []
        assert ledger.lines("query", "later", "accounts", "_as_of=24h") == []
        shutil.copytree(tables / "snapshots", folder / "kept/snapshots")
        ledger.apply("errors skip")
        ledger.pay(-1, 3)
        node.stop()
        shutil.rmtree(tables)
        (folder / "kept").rename(tables)
        node.start()
        assert ledger.rows(3)["a"]["digest"] == 1026


def test_lost_tables_return_to_the_revision_that_was_in_use(folder):
    with new_node(folder).start() as node:
        ledgers = replayed, restored, strict = [Ledger(node, name) for name in ("replayed", "restored", "strict")]
        for ledger in ledgers:
            ledger.pay(1, 2)
            ledger.apply("errors skip")
        for ledger, limit in [(replayed, 0), (replayed, 2), (restored, 0)]:
            ledger.apply(sql=ACCOUNTS.replace("v >= 0", f"v < {limit}"), code=65)
        # This revision stops only after its swap.
        strict.apply(sql=ACCOUNTS.replace("31", "37"))
        strict.pay(-1)
        restored.delete_before(1)
        node.wait_for_lines("snapshot taken", projection="restored")
        node.stop()
        damage(node.data / "projections/restored/restored.sqlite")
        for ledger in (replayed, strict):
            shutil.rmtree(node.data / "projections" / ledger.name)
        node.start()
        assert [ledger.rows(2)["a"]["digest"] for ledger in ledgers] == [33, 33, 39]
        replayed.stopped()


def with_view(condition, factor="31"):
    return ACCOUNTS.replace("31", factor) + f"create view shown as select id from accounts where {condition};"


def first_answer(ledger):
    """The IDs in the view, as soon as it is available."""

    def read():
        with send(ledger.node, f"/{ledger.name}/tables/shown", user="manager") as response:
            body = response.read()
        assert response.status in (200, 503), body
        return response.status == 200 and json.loads(body)

    return [row["id"] for row in wait("the view", read)["rows"]]


def test_a_replaced_revision_does_not_return_with_lost_or_older_tables(folder):
    with new_node(folder, ports()).start() as node:
        ledgers = [Ledger(node, name) for name in ("lost", "older")]
        for ledger in ledgers:
            ledger.pay(1)
            ledger.apply("errors skip", sql=with_view("n > 0"))
        node.stop()
        shutil.copytree(node.data / "projections/older", folder / "backup", symlinks=True)
        node.start()
        for ledger in ledgers:
            ledger.apply(sql=with_view("n < 0", "37"))
            # This event stops only the second revision, and seems to precede it.
            ledger.producer.produce(ledger.name, "{}", headers={"ce_type": "Paid"}, timestamp=5)
            ledger.producer.flush(PATIENCE)
            ledger.stopped()
        node.kill()
        for ledger in ledgers:
            shutil.rmtree(node.data / "projections" / ledger.name)
        (folder / "backup").rename(node.data / "projections/older")
        node.start()
        assert [first_answer(ledger) for ledger in ledgers] == [[], []]


def test_a_backup_has_the_tables_in_postgresql_that_have_outlived_their_events(folder):
    place = folder / "backups"
    with Postgres(folder / "database", settings={"fsync": "off"}) as server:
        settings = {"projections.store": "postgres", "projections.postgres.connection": server.address}
        with new_node(folder / "node", settings).start() as node:
            ledger = Ledger(node, "kept")
            ledger.apply("changes accounts")
            node.run("log", "topic", "alter", "kept", "--segment-bytes=4KiB")
            for number in range(20):
                ledger.pay(1, account=f"{number}" + "é" * 500)
            rows = ledger.rows(20)
            node.run("log", "topic", "alter", "kept", "--retention-bytes=1", "--accept-loss")
            node.run("log", "retention", "kept", "--force")
            assert len(ledger.records("kept")) < 20
            create(node, place)
        for name, store in (("postgres", settings | {"projections.postgres.schema": "restored"}), ("sqlite", {})):
            with new_node(folder / name, store | {"kafka.listen": node.settings["kafka.listen"]}) as restored:
                recover(restored, place)
                ledger.node = restored.start()
                assert ledger.rows(20) == rows
                ledger.pay(1, account="new", producer=Producer(ledger.kafka))
                assert len(ledger.rows(21)) == 21
        node.settings["projections.postgres.schema"] = "empty"
        assert "the tables of kept are missing" in backup(node, "create", place, code=65).stderr
        assert "no snapshot fits" in recover(Node(folder / "lossy"), place, "--accept-loss", code=4).stderr


def test_a_restore_of_postgresql_under_a_running_node_brings_back_no_revision(folder):
    with Postgres(folder / "database", settings={"fsync": "off"}) as server:
        settings = ports() | {"projections.store": "postgres", "projections.postgres.connection": server.address}
        with new_node(folder / "node", settings).start() as node:
            ledgers = updated, rebuilt, stopped, created = [Ledger(node, name) for name in ("p", "q", "r", "s")]
            for ledger in ledgers:
                ledger.pay(1)
            for ledger in (updated, rebuilt, stopped):
                ledger.apply(sql=with_view("n > 0"))
            node.stop()
            server.stop()
            run(["cp", "-a", server.data, folder / "backup"])
            server.start()
            node.start()
            for ledger in ledgers:
                ledger.apply(sql=with_view("n < 0", "37" if ledger is rebuilt else "31"))
            stopped.pay(-1)
            stopped.stopped()
            server.stop()
            shutil.rmtree(server.data)
            run(["cp", "-a", folder / "backup", server.data])
            server.start()
            assert [first_answer(ledger) for ledger in ledgers] == [[]] * 4
            for ledger in (updated, rebuilt, created):
                ledger.pay(2)
                ledger.rows(2)


def test_a_query_by_caller_is_not_open_through_the_rights_of_anonymous_clients(folder):
    tokens = principals(a={"topics": ["other"]}, b={"projections": {"own": "queries"}})
    with Node(folder, ports() | {"access.tokens": tokens, "access.anonymous_projections": {"own": "queries"}}).start() as node:
        queries = "-- @query mine\nselect n from accounts where id = :_caller;\n-- @query ids\nselect id from accounts;"
        (folder / "own.sql").write_text(f"-- @from own{ACCOUNTS}{queries}")
        node.run("projections", "apply", "own.sql")
        for query, user, status in [("ids", "a", 200), ("mine", "b", 200), ("mine", None, 401), ("mine", "a", 403)]:
            fetch(node, f"/own/queries/{query}", user=user, status=status)


def test_a_follower_builds_the_revision_that_it_missed_before_a_stopped_one(folder):
    with Cluster(folder, settings=lambda node: OPEN | {"kafka.listen": f"{node.host}:{free_port()}"}) as cluster:
        cluster.start()
        ledger, follower = Ledger(cluster.leader(), "missed"), cluster.followers()[0]
        ledger.pay(1, 2)
        ledger.apply()
        follower.wait_for_lines("switched to rebuilt read model", projection="missed")
        follower.stop()
        ledger.apply(sql=ACCOUNTS.replace("31", "37"))
        ledger.apply(sql=ACCOUNTS.replace("v >= 0", "v < 0"), code=65)
        expected = ledger.rows()
        follower.launch()
        ledger.node = follower
        wait("the second revision", lambda: ledger.rows() == expected)


@pytest.mark.needs("root")
def test_a_full_disk_rejects_no_event(folder):
    with new_node(folder).start() as node:
        ledger, disk = Ledger(node, "full"), node.data / "projections/full"
        disk.mkdir(parents=True)
        run(["mount", "-t", "tmpfs", "-o", "size=16m,mode=700", "tmpfs", disk])
        ledger.pay(1)
        ledger.apply("errors skip", "changes accounts")
        fill_disk(disk / "filler")
        for number in range(9):
            ledger.pay(1, account=f"{number:1000}")
        assert ledger.stopped("disk is full")["declared"]["rejected"] == 0
        (disk / "filler").unlink()
        assert sorted(ledger.rows(10).items()) == sorted(ledger.changes())
        ledger.verify()


def test_concurrent_applies_are_stored_in_turn_or_refused(folder):
    with new_node(folder).start() as node:
        ledger = Ledger(node, "raced")
        ledger.pay(1, 0)

        def apply(factor):
            file = folder / str(factor) / "raced.sql"
            file.parent.mkdir()
            file.write_text(ledger.text(sql=ACCOUNTS.replace("31", str(factor))))
            result = node.run("projections", "apply", file, code=None)
            assert result.returncode == 0 or "is running already" in result.stderr
            return None if result.returncode else factor

        with ThreadPoolExecutor(8) as pool:
            accepted = list(filter(None, pool.map(apply, range(41, 49))))
        history = ledger.lines("projections", "show", "raced", "--history")
        stored = [int(re.search(r"digest \* (\d+)", line["text"])[1]) for line in history]
        assert sorted(stored) == accepted and [line["revision"] for line in history] == list(range(1, len(stored) + 1))
        assert history[-1]["in_use"] and ledger.rows()["a"]["digest"] == stored[-1]
        ledger.verify()


def test_a_slow_build_shows_its_speed_and_its_handler(folder):
    sql = """
create table t (k integer not null, primary key (k));
-- @on Paid (v integer)
insert into t (k) values (:v % 500) on conflict (k) do nothing;
-- @on Joined (v integer)
insert into t (k) select -count(*) from t a, t b, t c, t d, t e;
"""
    with ThreadPoolExecutor(1) as pool, new_node(folder, {"projections.statement_timeout": "1m"}).start() as node:
        ledger = Ledger(node, "slow")
        # The first transaction commits, and the second never ends.
        ledger.pay(*range(17000))
        ledger.pay(0, kind="Joined")
        pool.submit(ledger.apply, sql=sql)
        wait("the speed", lambda: re.search(r"building, \d+ events/s, \d+ s left", node.run("projections", "list").stdout))
        counts = {name: value for name, value in node.metrics().items() if "projection_statement_seconds_count" in name}
        assert [60 < value < 600 for name, value in counts.items() if 'handler="Paid"' in name] == [True]
        node.kill()


def test_a_hundred_broken_projections_leave_the_node_ready_and_can_be_repaired(folder):
    with new_node(folder).start() as node:
        ledger = Ledger(node, "broken")
        ledger.pay(1, -1, 2)
        ledger.apply(code=65)

        def call(method, path, body=None):
            return api.send(node.admin_port, method, PREFIX + path, "manager", body).json

        for number in range(1, 100):
            job = call("POST", f"/projections/p{number}/declaration", {"text": ledger.text()})["id"]
            assert "offset 1" in wait("the stop", lambda: call("GET", f"/jobs/{job}?wait_ms=1000")["problem"])["detail"]
        (folder / "p100.sql").write_text(ledger.text())
        assert "the maximum" in node.run("projections", "apply", "p100.sql", code=65).stderr
        node.kill()
        node.start()
        wait("all stops", lambda: node.run("projections", "list").stdout.count("stopped at offset 1") == 100)
        assert node.is_ready()
        ledger.apply("errors skip")
        ledger.pay(3)
        ledger.rows(3)
        node.stop()

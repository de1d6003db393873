"""An erased key is in no file, and nothing else removes events that a rebuild needs without consent."""

import contextlib
import json
import subprocess

import pytest
from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from ..harness import Cluster, wait
from ..harness.postgres import Postgres
from .test_declared import Ledger, new_node, store_settings

BANK = """-- @from bank
-- @changes accounts
create table accounts (id text primary key, note text, cents integer not null check (cents >= 0));
-- @on * (payee text, cents integer)
insert into accounts values (:_key, :payee, 0) on conflict (id) do nothing;
update accounts set cents = cents + :cents where id = :payee;
"""
COPY = """-- @from changes.bank.accounts
-- @changes accounts
create table accounts (id text primary key, cents integer not null);
-- @on * (_key.id text as id, cents integer)
insert into accounts values (:id, :cents) on conflict (id) do update set cents = excluded.cents;
-- @on null (_key.id text as id)
delete from accounts where id = :id;
"""
KEY = "forgotten-anna"


@pytest.fixture(scope="module")
def postgres(module_folder):
    with Postgres(module_folder / "database", settings={"fsync": "off"}) as server:
        yield server


def apply(node, name, text, *options, code=0):
    (node.folder / f"{name}.sql").write_text(text)
    return node.run("projections", "apply", f"{name}.sql", *options, code=code)


def pay(node, *payments, memo=""):
    lines = [f"{key}:{json.dumps({'payee': payee, 'cents': cents, 'memo': memo or key[::-1]})}" for key, payee, cents in payments]
    node.run("log", "append", "bank", "--key-separator=:", input="\n".join(lines))


def await_balances(node, expected, name="bank"):
    def read():
        lines = node.run("projections", "show", name, "accounts", "--json", code=None).stdout.splitlines()
        return {row["id"]: row["cents"] for row in map(json.loads, lines)}

    node.wait_until(f"{expected} in {name}", lambda: read() == expected)


def erase(node, *options, key=KEY, topic="bank", code=0):
    result = node.run("log", "erase", topic, "--key", key, "--yes", *options, code=code)
    return result.stderr if code else result.stdout


def traces(*folders):
    """The files with the key, or with the values of its events."""
    search = ["grep", "-rlas", "--devices=skip", "-e", KEY, "-e", KEY[::-1], *folders]
    return subprocess.run(search, capture_output=True, text=True, check=False).stdout.split()


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_an_erased_key_is_in_no_file(request, folder, store):
    with new_node(folder / "node", store_settings(request, store, "erased")).start() as node:
        ledger = Ledger(node, "bank")
        apply(node, "bank", "-- @errors topic bank.rejected\n" + BANK)
        apply(node, "copy", COPY)
        pay(node, ("ben", "ben", 10), (KEY, "ben", 5), ("cem", "cem", 1), (KEY, "ben", -99), ("cem", "ben", -99))
        pay(node, (KEY, KEY, 7))
        ledger.letters(2)
        node.run("projections", "rejects", "bank", "--topic", "copied")
        node.run("replay", "--projection", "bank")
        await_balances(node, {"ben": 15, "cem": 1, KEY: 7}, "copy")
        assert KEY in node.run("query", "bank", "accounts", "_as_of=bank-0@5", "_wait=30s").stdout
        node.run("backup", "create", folder / "backups")
        old_packs = [path for path in (folder / "backups/packs").rglob("*") if path.is_file()]

        plan = json.loads(erase(node, "--plan", "--json"))
        assert [event["offset"] for event in plan["first_events"]] == [1, 3, 5] and plan["projections"] == ["bank", "copy"]
        ben, anna = plan["changes"][0]["tables"][0]["examples"]
        assert "cents=15" in ben["before"] and "cents=10" in ben["after"] and not anna.get("after")
        assert traces(node.data) and old_packs
        assert "confirm with --yes" in node.run("log", "erase", "bank", "--key", KEY, code=64).stderr
        assert "erased 3 events" in erase(node)
        (node.data / "aside-1").mkdir()
        assert "aside-1" in erase(node, code=75)
        (node.data / "aside-1").rmdir()
        assert traces(node.folder) == []

        assert [record.offset() for record in ledger.records("bank")] == [0, 2, 4]
        assert [letter.key() for topic in ("bank.rejected", "copied") for letter in ledger.records(topic)] == [b"cem"] * 2
        assert [(key, row["cents"]) for key, row in ledger.changes()] == [("cem", 1), ("ben", 10)]
        node.run("backup", "create", folder / "backups", "--keep=1")
        assert not any(pack.exists() for pack in old_packs)
        node.run("backup", "verify", folder / "backups")

        # Without its mark, the partition is erased again.
        pay(node, (KEY, "ben", 1))
        node.kill()
        (node.data / "log/bank-0/erased").unlink()
        node.start().run("replay", "--verify")
        node.run("log", "verify")
        await_balances(node, {"ben": 11, "cem": 1, KEY: 0}, "copy")


def test_an_erasure_that_cannot_finish_is_refused(folder):
    with new_node(folder).start() as node:
        apply(node, "bank", BANK)
        pay(node, ("ben", "ben", 0), (KEY, "ben", 5), ("ben", "ben", -5), ("cem", "cem", 1))
        for options in ([], ["--plan"]):
            assert "would stop at bank-0 offset 2" in erase(node, *options, code=65)
        pay(node, ("dan", "dan", 5), ("eve", "dan", -5), ("dan", "dan", 5))
        apply(node, "small", COPY.replace("not null", "check (cents <= 5)"))
        assert "a rebuild of small would stop" in erase(node, key="eve", code=65)
        pay(node, *[(f"user{n}", "nobody", 0) for n in range(1200)], *[("rich", f"user{n}", 1) for n in range(0, 1200, 2)])
        node.run("query", "bank", "accounts", "_after=bank-0@1807", "_wait=30s")
        [table] = json.loads(erase(node, "--plan", "--json", key="rich"))["changes"][0]["tables"]
        assert (table["changed"], table["removed"], len(table["examples"])) == (600, 1, 11)
        for options in ([], ["--plan"]):
            assert "no event" in erase(node, *options, key="mistyped", code=65)
        for topic in ("varve.audit", "changes.bank.accounts"):
            assert "only the node" in erase(node, topic=topic, code=65)
        apply(node, "sums", COPY.replace("excluded.cents", "accounts.cents + 1").replace("\n", " compacted\n", 1))
        assert "sums cannot be rebuilt" in erase(node, key="cem", code=65)
        node.run("projections", "drop", "sums")
        assert "has kept its tables" in erase(node, key="cem", code=65)
        node.run("projections", "drop", "sums", "--tables", "--topics")
        node.stop()
        assert "erased 1 event" in erase(node, key="cem")
        assert len(node.run("log", "cat", "bank", "--json").stdout.splitlines()) == 1806


def test_an_erasure_keeps_a_deletion_until_a_consumer_group_has_read_it(folder):
    with new_node(folder).start() as node:
        ledger, topic = Ledger(node, "bank"), "changes.bank.accounts"
        apply(node, "bank", BANK)
        pay(node, ("ben", "ben", 10), (KEY, KEY, 5))
        settings = ledger.kafka | {"auto.offset.reset": "earliest", "enable.auto.commit": False}
        with contextlib.closing(Consumer(settings | {"group.id": "mail"})) as group:
            group.subscribe([topic])
            wait("the row", lambda: (record := group.poll(0.1)) and KEY in record.key().decode())
            assert "the consumer group mail has not read the deletions" in erase(node, code=75)
            wait("the deletion", lambda: (record := group.poll(0.1)) is not None and record.value() is None)
            with contextlib.closing(Consumer(settings | {"group.id": "absent"})) as absent:
                absent.commit(offsets=[TopicPartition(topic, 0, 0)], asynchronous=False)
            group.commit(asynchronous=False)
        assert "these keys have not been erased" in (refusal := erase(node, key="ben", code=75)) and "group absent" in refusal
        node.run("log", "consumers", "remove", "absent", "--group")
        erase(node)
        assert traces(node.data) == []


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_an_erasure_outlasts_its_leader_and_reaches_a_node_that_was_down(request, folder, store):
    with Cluster(folder, settings=store_settings(request, store, "cluster"), fails_over=True) as cluster:
        leader, (follower, _) = cluster.start().leader(), cluster.followers()
        apply(leader, "bank", BANK)
        apply(leader, "copy", COPY)
        pay(leader, ("ben", "ben", 10), (KEY, "ben", 5))
        leader.run("log", "consumers", "commit", "slow", "changes.bank.accounts", "0")
        assert "slow has not read the deletions" in erase(follower, code=75)
        leader.kill()
        cluster.leader().run("log", "consumers", "remove", "slow")
        assert f"{leader.name} (the node does not respond)" in erase(follower, code=75)
        assert traces(leader.data)
        leader.start()
        wait("the erasure", lambda: erase(follower), ignoring=AssertionError)
        assert traces(*(node.folder for node in cluster.running)) == []
        for node in cluster.running:
            await_balances(node, {"ben": 10}, "copy")
        if store == "postgres":
            server = request.getfixturevalue("postgres")
            dump = server.run("pg_dump", "--schema=cluster*", server.address).stdout
            assert "ben" in dump and KEY not in dump


def test_only_an_operator_can_give_up_the_events_of_a_projection(folder):
    with new_node(folder, {"topics": {"*": {"retention_age": "7d"}}}).start() as node:
        expiring = Ledger(node, "expiring")
        assert "has a retention limit" in expiring.apply(code=65)
        apply(node, "bank", BANK)
        apply(node, "latest", COPY.replace("changes.bank.accounts", "latest"))
        node.run("log", "topic", "alter", "latest", "--cleanup=compact")
        assert "latest is compacted" in apply(node, "sums", BANK.replace("bank", "latest"), code=65).stderr
        for change in ("--cleanup=compact", "--retention-age=7d", "--retention-bytes=1GiB"):
            assert "--accept-loss" in node.run("log", "topic", "alter", "bank", change, code=64).stderr
        entry = ConfigEntry("cleanup.policy", "compact", incremental_operation=AlterConfigOpType.SET)
        with pytest.raises(KafkaException, match="could not be rebuilt"):
            expiring.administer(
                AdminClient.incremental_alter_configs, ConfigResource("topic", "bank", incremental_configs=[entry])
            )
        with pytest.raises(KafkaException, match="POLICY_VIOLATION"):
            expiring.administer(AdminClient.delete_records, TopicPartition("bank", 0, 0))
        node.stop()
        for place in ([], ["--log", node.data / "log"]):
            assert "--accept-loss" in node.run("log", "topic", "alter", "bank", "--cleanup=compact", *place, code=64).stderr
        node.run("log", "topic", "alter", "bank", "--cleanup=compact", "--accept-loss")


def test_a_follower_that_has_missed_compacted_events_takes_a_snapshot(folder):
    with Cluster(folder, fails_over=True) as cluster:
        leader, (follower, _) = cluster.start().leader(), cluster.followers()
        leader.run("log", "topic", "create", "bank", "--cleanup=compact", "--segment-bytes=4KiB")
        apply(leader, "bank", BANK.replace("@from bank", "@from bank compacted"))
        wait("the tables", lambda: follower.run("query", "bank", "accounts"), ignoring=AssertionError)
        follower.stop()
        # One batch fills a segment, so the first snapshot has that whole segment.
        pay(leader, *[("ben", "ben", 1)] * 5, memo="x" * 1000)
        pay(leader, ("ben", "ben", 1))
        wait("a compaction", lambda: json.loads(leader.run("log", "compact", "bank", "--json").stdout)["after"]["records"] == 1)
        await_balances(follower.start(), {"ben": 6})
        assert "--accept-loss" in leader.run("replay", "--projection", "bank", code=65).stderr

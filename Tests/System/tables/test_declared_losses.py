"""Declared projections keep their rows, changes and dead letters through operators' mistakes, costly events and repairs."""

import json

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from ..backup.commands import create, recover
from ..harness import PATIENCE
from .test_declared import ACCOUNTS, Ledger, new_node


@pytest.fixture(scope="module")
def node(module_folder):
    with new_node(module_folder / "node", {"projections.statement_timeout": "300ms"}) as node:
        yield node.start()
        node.stop()


def test_tables_that_cannot_be_rebuilt_are_replaced_only_with_consent(node):
    ledger, source = Ledger(node, "kept"), Ledger(node, "expiring")
    source.pay(1, 2, 3)
    ledger.apply("from expiring")
    source.delete_before(2)
    assert "--accept-loss" in ledger.apply("from mistyped", code=65)
    error = node.run("replay", "--verify", "--projection", "kept", code=65).stderr
    assert "cannot be verified" in error and "--accept-loss" not in error
    for command in [
        "query kept accounts _as_of=expiring-0@1 _wait=30s",
        "replay --projection kept --as-of 1 --output past.sqlite",
    ]:
        error = node.run(*command.split(), code=65).stderr
        assert "no longer has the events of that moment" in error and "--accept-loss" not in error
    node.run("projections", "drop", "kept")
    assert "--accept-loss" in ledger.apply("from expiring", code=65)
    ledger.apply("from expiring", options=["--accept-loss"])
    assert ledger.rows()["a"]["n"] == 1


def test_the_earlier_file_returns_to_the_tables_in_use(node):
    ledger, failing = Ledger(node, "undone"), ACCOUNTS.replace("v >= 0", "v < 0")
    ledger.pay(1, 2, 3)
    ledger.apply()
    assert "offset 0" in ledger.apply("from added", sql=failing, code=65)
    assert ledger.apply() == "update"
    ledger.delete_before(2)
    assert "offset 2" in ledger.apply(sql=failing, options=["--accept-loss"], code=65)
    assert ledger.apply() == "update" and ledger.rows()["a"]["n"] == 3


def test_the_order_and_the_changes_are_protected(node):
    ledger = Ledger(node, "ordered", partitions=2)
    ledger.pay(1)
    ledger.apply("changes accounts")
    ledger.producer.produce("ordered", '{"id": "a", "v": 2}', partition=1, headers={"ce_type": "Paid"}, timestamp=5)
    ledger.producer.flush(PATIENCE)
    rows = ledger.rows(2)
    node.run("replay", "--projection", "ordered", "--accept-loss")
    assert ledger.rows() == rows
    for change in [
        "varve.order.ordered.1 --cleanup compact",
        "varve.order.ordered.1 --retention-age 1s",
        "changes.ordered.accounts --cleanup delete",
        "changes.ordered.accounts --partitions 2",
    ]:
        assert "in one partition" in node.run("log", "topic", "alter", *change.split(), code=64).stderr
    assert "publishes the changes" in node.run("log", "topic", "delete", "changes.ordered.accounts", "--yes", code=65).stderr

    Ledger(node, "reader").apply("from changes.ordered.accounts compacted")
    assert "reader reads the changes" in ledger.apply(code=65)
    assert "reader reads the changes" in node.run("projections", "drop", "ordered", code=65).stderr
    assert "compacted topic" in node.run("replay", "--projection", "reader").stderr


def test_skips_and_letters_do_not_pass_to_another_topic_of_the_same_name(node):
    ledger, policy = Ledger(node, "reused"), "errors topic reused.rejected"
    ledger.pay(-1)
    ledger.apply(code=65)
    ledger.skip(0)
    ledger.apply(policy)
    node.run("projections", "rejects", "reused", "--topic", "reused.rejected")
    ledger.administer(AdminClient.delete_topics, "reused")
    ledger = Ledger(node, "reused")
    ledger.pay(-2)
    assert "was deleted" in node.run("projections", "rejects", "reused", "--topic", "other", code=65).stderr
    assert "offset 0" in ledger.apply(options=["--accept-loss"], code=65)
    ledger.apply(policy, options=["--accept-loss"])
    node.run("projections", "rejects", "reused", "--topic", "reused.rejected")
    assert [json.loads(letter.value())["v"] for letter in ledger.letters(2)] == [-1, -2]


def test_letters_fit_their_topic_and_are_sent_before_a_drop(node):
    ledger = Ledger(node, "dropped")
    node.run("log", "topic", "create", "dropped.rejected", "--record-bytes-maximum", "4KiB")
    ledger.apply("errors topic dropped.rejected")
    assert "dropped reads" in node.run("projections", "rejects", "dropped", "--topic", "dropped", code=65).stderr
    ledger.pay("x" * 9000, -1, 1)
    ledger.rows(1)
    node.run("projections", "drop", "dropped", "--tables")
    assert ["varve_truncated" in dict(letter.headers()) for letter in ledger.records("dropped.rejected")] == [True, False]


@pytest.mark.parametrize(
    ("name", "signature", "select", "value"),
    [
        ("large", "v text", "length(replace(:v, 'x', :v)) from accounts", "x" * 8000),
        ("slow", "v[*] integer as i", ":i + 0 * count(*) from t a join t b on a.k + b.k <> :i", list(range(10000))),
    ],
    ids=["memory", "time"],
)
def test_an_event_that_exceeds_a_limit_can_be_skipped(node, name, signature, select, value):
    ledger = Ledger(node, name)
    ledger.pay(1)
    ledger.pay(value, kind="Costly")
    ledger.pay(2)
    sql = f"{ACCOUNTS}create table t (k integer primary key);\n-- @on Costly ({signature})\ninsert into t select {select};\n"
    assert "--offset 1" in ledger.apply(sql=sql, code=65)
    ledger.skip(1)
    ledger.rows(2)
    assert [reject["offset"] for reject in ledger.lines("projections", "rejects", name)] == [1]
    ledger.verify()


def lose_batches(node, topic, *texts):
    """Damages the batches that contain one of the texts, and repairs the topic."""
    for segment in (node.data / f"log/{topic}-0").glob("*.log"):
        for text in texts:
            segment.write_bytes(segment.read_bytes().replace(text, b"?" * len(text)))
    node.run("log", "repair", topic, "--yes")


def test_a_repair_neither_costs_tables_that_cannot_be_rebuilt_nor_undoes_a_drop(folder):
    with new_node(folder).start() as node:
        gap, vanished, ended = (Ledger(node, name) for name in ("gap", "vanished", "ended"))
        for ledger in (gap, vanished):
            ledger.pay(1, 2, 3)
            ledger.apply(sql=ACCOUNTS.replace("@on Paid", "@on *"))
            ledger.delete_before(2)
        ended.apply()
        node.run("projections", "drop", "ended", "--tables")
        node.stop()
        for account in ("damaged", "a"):
            node.run("log", "append", "gap", input=json.dumps({"id": account, "v": 1}))
        lose_batches(node, "gap", b"damaged")
        lose_batches(node, "varve.declarations", b"vanished", b"ProjectionDropped")
        node.start()
        gap.stopped("--accept-loss")
        node.run("replay", "--projection", "gap", "--accept-loss")
        assert gap.rows()["a"]["n"] == 4
        vanished.apply(sql=ACCOUNTS.replace("@on Paid", "@on *"))
        assert vanished.rows()["a"]["n"] == 3
        ended.stopped("removed the drop")
        node.run("projections", "drop", "ended")


def test_a_backup_has_the_tables_whose_topic_was_deleted(folder):
    with new_node(folder / "node").start() as node:
        ledger = Ledger(node, "orphan")
        ledger.pay(1, 2, 3)
        ledger.apply()
        rows = ledger.rows(3)
        ledger.administer(AdminClient.delete_topics, "orphan")
        create(node, folder / "backups")
    ledger.node = new_node(folder / "restored")
    recover(ledger.node, folder / "backups")
    with ledger.node.start():
        ledger.stopped("was deleted")
        assert ledger.rows() == rows


def test_repairs_of_changes_and_declarations(folder):
    with new_node(folder).start() as node:
        vanished, published, revised = (Ledger(node, name) for name in ("vanished", "published", "revised"))
        changed = ACCOUNTS.replace("31", "7777")
        vanished.apply()
        published.apply("changes accounts")
        revised.pay(1, 2)
        revised.apply()
        revised.apply(sql=changed)
        for count, account in enumerate(["first", "second", "third"], 1):
            published.pay(1, account=account)
            published.rows(count)
        node.stop()
        for topic, texts in {"changes.published.accounts": [b"second"], "varve.declarations": [b"vanished", b"* 7777"]}.items():
            lose_batches(node, topic, *texts)
        node.start()
        published.pay(1, producer=Producer(published.kafka))
        rows = published.rows(4)
        assert dict(published.changes()) == rows
        vanished.stopped("removed the declaration")
        revised.stopped("removed revision 2")
        for ledger in (vanished, revised):
            ledger.apply(sql=changed)
            assert [status.get("cause") for status in ledger.statuses()] == [None]
        assert revised.rows()["a"]["digest"] == 7779

"""Moments follow the cuts that the node records, whatever times the records have."""

import json
import time

from confluent_kafka import Producer

from ..files.files_node import BAD_DATA
from ..harness import PATIENCE
from ..harness.clock import WrongClock
from ..harness.moments import moment
from ..node.test_history import DAY, FILES, SECRET, wait_until_gone
from ..tables.test_declared import Ledger, new_node
from .commands import create, files_node, recover, values


def test_a_moment_ignores_the_times_of_producers_and_splits_no_transaction(folder):
    def pay(account, seconds):
        event = json.dumps({"id": account, "v": 1})
        ledger.producer.produce("paid", event, partition=0, headers={"ce_type": "Paid"}, timestamp=int(seconds * 1000))
        assert ledger.producer.flush(PATIENCE) == 0

    def accounts(as_of):
        return sorted(row["id"] for row in ledger.lines("query", "paid", "accounts", f"_as_of={as_of}", "_wait=30s"))

    node, place = new_node(folder / "node").start(), folder / "backups"
    ledger = Ledger(node, "paid", partitions=2)
    ledger.apply()
    pay("ahead", time.time() + 365 * DAY)
    early = moment(node)
    producer = Producer(ledger.kafka | {"transactional.id": "transfer"})
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    ledger.pay(1, account="debit", producer=producer)
    pay("before", time.time())
    wanted = moment(node)
    pay("copied", time.time() - DAY)
    ledger.pay(1, account="credit", partition=1, producer=producer)
    producer.commit_transaction(PATIENCE)
    ledger.rows(5)
    assert accounts(wanted) == ["ahead", "before"]
    create(node, place)
    node.stop()

    restored = new_node(folder / "restored")
    for mistyped, reason in (("2001", "before the first moment"), ("2201", "after the backup")):
        assert reason in recover(restored, place, "--as-of", mistyped + "-01-01T00:00:00Z", code=BAD_DATA).stderr
    assert " 4 later records of paid\n" in recover(restored, place, "--as-of", wanted).stdout
    ledger.node = restored.start()
    # The producer's next instance aborts the open transaction.
    Producer({"bootstrap.servers": restored.settings["kafka.listen"], "transactional.id": "transfer"}).init_transactions(PATIENCE)
    assert sorted(ledger.rows(2)) == ["ahead", "before"]
    assert accounts(early) == ["ahead"]


def test_history_and_moments_survive_a_clock_that_was_ahead(folder):
    node, place, clock = files_node(folder / "node", settings=FILES), folder / "backups", WrongClock(folder)
    node.start().stop()
    clock.set(365 * DAY)
    node.start(env=clock.environment).store("/ahead", b"ahead")
    node.stop()
    node.start().store(f"/{SECRET}", b"content")
    query = ["query", "files", "files", "_wait=30s"]
    node.wait_until("the tables of a moment", lambda: SECRET in node.run(*query, f"_as_of={moment()}", code=None).stdout)
    node.files("delete", f"/{SECRET}")
    wait_until_gone(SECRET, node.data / "log/files-0", node.data / ".tmp-queries")
    node.stop()
    # Commands record their cuts too.
    node.run("log", "topic", "create", "jobs")
    node.run("log", "append", "jobs", "first")
    wanted = moment()
    node.run("log", "append", "jobs", "second")
    assert node.paths("--as-of", wanted) == ["/ahead"]
    create(node, place)
    restored = files_node(folder / "restored")
    recover(restored, place, "--as-of", wanted)
    assert (restored.retrieve("/ahead"), values(restored, "jobs")) == (b"ahead", ["first"])

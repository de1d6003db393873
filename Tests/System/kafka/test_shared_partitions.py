"""Partitions of sync, which have a transactional ID each."""

import contextlib

from confluent_kafka import Producer

from ..cluster.applications import Pusher
from ..harness import PATIENCE, Node, free_port
from ..node.test_history import QUICK, wait_for_trim
from ..sync.accounts import IdentityProvider
from .broker import new_broker
from .test_engine import CONFIGURATION_ERROR, command, in_kafka, node_of, start


def test_the_open_transaction_of_a_dead_writer_stops_neither_writes_nor_an_election_nor_a_trim_nor_a_move(folder):
    kafka, provider, port = new_broker(folder / "kafka").start(), IdentityProvider(), free_port()
    provider.open()
    node = node_of(kafka.address, folder)
    node.settings |= {"sync.http.listen": f"127.0.0.1:{port}", "sync.issuers": [provider.url]}
    node.settings |= {"sync.blobs.store": "none", "sync.partitions": 2}
    pushers = [Pusher(port, provider.url, f"user-{number}") for number in range(6)]

    def push_and_pull():
        for pusher in pushers:
            pusher.push()
            assert pusher.pull(0) == pusher.records

    def die_in_transaction():
        settings = {"transactional.id": "varve.lake.sync.1", "transaction.timeout.ms": 900_000}
        producer = Producer({"bootstrap.servers": kafka.address} | settings)
        producer.init_transactions(PATIENCE)
        producer.begin_transaction()
        producer.produce("lake.varve.leader", None, "bounds/sync-1")
        assert producer.flush(PATIENCE) == 0

    def transactions():
        return sum(message.key().startswith(b"bounds/sync-") for message in in_kafka(kafka, "lake.varve.leader"))

    with contextlib.closing(provider):
        start(node)
        push_and_pull()
        before = transactions()
        push_and_pull()
        assert transactions() == before + len(pushers)

        die_in_transaction()
        node.wait_for_lines("ending the open transactions of shared partitions")
        push_and_pull()

        node.kill()
        die_in_transaction()
        node.settings |= QUICK | {"history.sync": "1s"}
        start(node)
        push_and_pull()
        wait_for_trim(node, "sync")
        node.wait_until("the deletion in Kafka", lambda: not any(in_kafka(kafka, "lake.sync", index) for index in range(2)))
        push_and_pull()

        node.kill()
        Node(node.folder, node.settings | {"sync.partitions": 3}).launch().process.finish(code=CONFIGURATION_ERROR)
        die_in_transaction()
        command(node, "log", "migrate", "from-kafka")
        del node.settings["event_log.engine"], node.settings["cluster.bootstrap.secret"]
        # A trim would drop the tables of the verification.
        node.settings["history.sync"] = "all"
        node.start()
        push_and_pull()
        node.run("replay", "--verify")

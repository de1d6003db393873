"""Partitions of sync, which have a transactional ID each."""

import contextlib
import shutil

from confluent_kafka import Producer

from ..cluster.applications import Pusher
from ..harness import PATIENCE, Node, free_port
from ..node.test_history import QUICK, wait_for_trim
from ..sync.accounts import IdentityProvider
from .broker import new_broker
from .test_engine import CONFIGURATION_ERROR, command, in_kafka, node_of, start


def test_a_dead_writer_loses_no_commit_and_stops_neither_an_election_nor_a_trim_nor_a_move(folder):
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
        producer.produce("lake.sync", "never committed", partition=1)
        assert producer.flush(PATIENCE) == 0

    def published(prefix):
        return [message for message in in_kafka(kafka, "lake.varve.leader") if message.key().startswith(prefix)]

    def take_ends_back(earlier):
        """Leaves varve.leader as if the writers had died between their commits and the records with their ends."""
        producer = Producer({"bootstrap.servers": kafka.address})
        for key, value in [("end/sync-0", None), ("end/sync-1", None)] + [
            (message.key(), message.value()) for message in earlier
        ]:
            producer.produce("lake.varve.leader", value, key)
        assert producer.flush(PATIENCE) == 0

    with contextlib.closing(provider):
        start(node)
        push_and_pull()
        before, bounds = len(published(b"end/sync-")), published(b"bounds/sync-")
        push_and_pull()
        assert len(published(b"end/sync-")) == before + len(pushers)

        die_in_transaction()
        push_and_pull()

        node.kill()
        shutil.rmtree(node.data)
        take_ends_back(bounds)
        start(node)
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

"""Kafka clients that copy a topic in transactions, and the check that each record arrives exactly once."""

import sys

from confluent_kafka import Consumer, KafkaError, TopicPartition

from ..harness import ROOT, Process, wait
from ..kafka.history_clients import PARTITIONS, SOURCE, TARGET, Journal

# For the setting `topics` of the nodes.
TOPICS = {topic: {"partitions": PARTITIONS} for topic in (SOURCE, TARGET)}
FEEDING_PAUSE_SECONDS = 0.1


def java_copier(protocol):
    """The command for a `Pipeline` with Java's clients, in a group of the protocol `classic` or `consumer`."""
    return ["java", "-cp", f"{ROOT}/.peers/java/*", ROOT / "Tests/System/clients/KafkaCopier.java", SOURCE, TARGET, protocol]


class Pipeline:
    """Starts an idempotent producer, a member of a group that copies its records, and a reader of the committed copies.

    `copier` is the command of another program than librdkafka's. It gets the servers, and a file whose existence ends it.
    """

    def __init__(self, folder, addresses, copier=None, pause=FEEDING_PAUSE_SECONDS):
        self.folder, self.servers = folder / "pipeline", ",".join(addresses)
        self.folder.mkdir()
        self.feeder = self.client("feed", "stop-feeding", pause)
        self.reader = self.client("read", "stop", TARGET, "read_committed")
        if copier:
            self.copier = Process([*copier, self.servers, self.folder / "stop"], self.folder / "copier.log")
        else:
            self.copier = self.client("transform", "stop", 0)

    def client(self, function, stop, *arguments):
        command = [sys.executable, "-m", "System.kafka.history_clients", function, self.servers, self.folder, self.folder / stop]
        return Process([*command, *arguments], self.folder / f"{function}.log", cwd=ROOT / "Tests")

    def seen(self):
        """The (partition, offset, value) that the reader has got so far."""
        return [tuple(entry) for _, entry in Journal.read(self.folder, f"seen-{TARGET}")]

    def wait_for_records(self, count=21):
        """The count is more than a transaction has, so the copier must have committed one since the call."""
        target = len(self.seen()) + count
        self.copier.wait_until(f"{count} more copies", lambda: len(self.seen()) >= target)

    def check(self):
        """Lets the clients finish their work. Returns the leader epochs of the copies."""
        (self.folder / "stop-feeding").touch()
        self.feeder.finish()
        [(_, (acknowledged, unsent))] = Journal.read(self.folder, "fed")
        assert unsent == 0
        # On a busy machine the copier is far behind.
        while (count := len(self.seen())) < len(acknowledged):
            self.copier.wait_until("further copies", lambda count=count: len(self.seen()) > count)
        (self.folder / "stop").touch()
        self.copier.finish()
        self.reader.finish()
        copies = self.stored()
        stored = [(copy.partition(), copy.offset(), copy.value().decode()) for copy in copies]
        assert sorted(self.seen()) == sorted(stored), "the reader has got other records than the topic has in the end"
        expected = sorted((int(value) % PARTITIONS, int(value)) for value in acknowledged)
        assert [(partition, int(value)) for partition, _, value in sorted(stored)] == expected, "lost, doubled or reordered"
        return {copy.leader_epoch() for copy in copies}

    def stored(self):
        settings = {"group.id": "check", "enable.auto.commit": False, "enable.partition.eof": True, "log_level": 0}
        consumer = Consumer({"bootstrap.servers": self.servers, "isolation.level": "read_committed", **settings})
        consumer.assign([TopicPartition(TARGET, partition, 0) for partition in range(PARTITIONS)])
        copies, ended = [], set()

        def read():
            for message in consumer.consume(10_000, 0.1):
                if message.error() is None:
                    copies.append(message)
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    ended.add(message.partition())
            return len(ended) == PARTITIONS

        wait("the end of the copies", read)
        consumer.close()
        return copies

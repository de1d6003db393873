"""Clients whose histories are checked. Each is a process that runs until it is killed or the file STOP exists.

Usage: python -m System.kafka.history_clients FUNCTION SERVERS FOLDER STOP [ARGUMENT...]
"""

import contextlib
import json
import os
import random
import sys
import threading
import time
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from ..harness import PATIENCE

PARTITIONS = 3
TRANSACTIONS, PLAIN, SOURCE, TARGET = "transactions", "plain", "source", "target"
# After librdkafka 2.16 has bootstrapped again, its transactions may wait for ever for a broker object that it has given up.
TRANSACTIONAL = {"metadata.recovery.strategy": "none", "transaction.timeout.ms": 10000, "log_level": 0}


class Journal:
    """What a process has seen, a JSON document a line, which survives its death."""

    def __init__(self, folder, name):
        self.file = open(os.path.join(folder, f"{name}.{os.getpid()}"), "a", encoding="utf-8")

    def write(self, *entry):
        self.file.write(json.dumps(entry) + "\n")
        self.file.flush()

    @staticmethod
    def read(folder, name):
        for path in sorted(os.listdir(folder)):
            if path.split(".")[0] == name:
                with open(os.path.join(folder, path), encoding="utf-8") as file:
                    for line in file:
                        if line.endswith("\n"):
                            yield path, json.loads(line)


def transact(servers, folder, stop, number, seed):
    """Writes transactions of a few records, and commits or aborts them at random."""
    chance = random.Random(seed)
    journal, errors = Journal(folder, "transactions"), Journal(folder, "errors")
    count = 0
    while not stop.exists():
        producer = Producer({"bootstrap.servers": servers, "transactional.id": f"writer-{number}", **TRANSACTIONAL})
        try:
            producer.init_transactions(20)
            while not stop.exists():
                count += 1
                name = f"{number}.{os.getpid()}.{count}"
                records = [(chance.randrange(PARTITIONS), f"{name}.{index}") for index in range(chance.randint(1, 5))]
                commits = chance.random() < 0.7
                journal.write("begin", name, records)
                producer.begin_transaction()
                for partition, value in records:
                    producer.produce(TRANSACTIONS, value, partition=partition)
                    producer.poll(0)
                if not commits:
                    producer.flush(5)
                    producer.abort_transaction(20)
                    journal.write("aborted", name)
                    continue
                while True:
                    try:
                        producer.commit_transaction(20)
                        journal.write("committed", name)
                        break
                    except KafkaException as error:
                        if error.args[0].retriable():
                            continue
                        if not error.args[0].txn_requires_abort():
                            raise
                        producer.abort_transaction(20)
                        journal.write("aborted", name)
                        break
        except KafkaException as error:
            # A new instance fences the old one; the outcome of the last transaction stays unknown.
            errors.write(f"writer-{number}", str(error))
            time.sleep(0.05)  # lint:allow-sleep


def produce(servers, folder, stop, number, seed):
    """Writes numbered records with an idempotent producer."""
    chance = random.Random(seed)
    journal = Journal(folder, "plain")
    count = 0
    producer = Producer(
        {
            "bootstrap.servers": servers,
            "enable.idempotence": True,
            "log_level": 0,
            "linger.ms": chance.choice([0, 5]),
            "compression.type": chance.choice(["none", "gzip", "snappy", "lz4", "zstd"]),
        }
    )

    def delivered(error, message):
        if error is None:
            journal.write("stored", message.partition(), message.offset(), message.value().decode())

    while not stop.exists():
        count += 1
        value = f"{number}.{os.getpid()}.{count}"
        try:
            producer.produce(PLAIN, value, partition=count % PARTITIONS, on_delivery=delivered)
        except BufferError:
            producer.poll(0.1)
        producer.poll(0)
        if count % 50 == 0:
            time.sleep(0.01)  # lint:allow-sleep
    producer.flush(30)


def read(servers, folder, stop, topic, isolation):
    """Reads a topic from its beginning and reports what it sees."""
    journal = Journal(folder, f"seen-{topic}")
    consumer = Consumer(
        {
            "bootstrap.servers": servers,
            "group.id": f"reader-{os.getpid()}",
            "enable.auto.commit": False,
            "isolation.level": isolation,
            "auto.offset.reset": "error",
            "log_level": 0,
        }
    )
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    while not stop.exists():
        if (message := consumer.poll(0.2)) is None:
            continue
        if message.error():
            print(message.error(), flush=True)
        else:
            journal.write(message.partition(), message.offset(), message.value().decode())
    consumer.close()


@contextlib.contextmanager
def restarting_after(seconds):
    """Starts this process again if a call outlasts its own timeout, as librdkafka's can after a failover (its issue 5456)."""
    timer = threading.Timer(seconds, os.execv, [sys.executable, sys.orig_argv])
    timer.start()
    try:
        yield
    finally:
        timer.cancel()


def transform(servers, folder, stop, number):
    """Copies records from one topic to another, exactly once."""
    journal, errors = Journal(folder, "positions"), Journal(folder, "errors")
    while not stop.exists():
        consumer = Consumer(
            {
                "bootstrap.servers": servers,
                "group.id": "transform",
                "enable.auto.commit": False,
                "isolation.level": "read_committed",
                "auto.offset.reset": "earliest",
                "session.timeout.ms": 6000,
                # Otherwise the first partition of a long backlog keeps it from the others until it is killed.
                "max.partition.fetch.bytes": 10_000,
                "log_level": 0,
            }
        )
        producer = Producer({"bootstrap.servers": servers, "transactional.id": f"transform-{number}", **TRANSACTIONAL})
        try:
            producer.init_transactions(20)
            consumer.subscribe([SOURCE])
            while not stop.exists():
                messages = [message for message in consumer.consume(20, 0.3) if message.error() is None]
                if not messages:
                    continue
                producer.begin_transaction()
                for message in messages:
                    producer.produce(TARGET, message.value(), partition=message.partition())
                positions = consumer.position(consumer.assignment())
                with restarting_after(30):
                    producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), 20)
                producer.commit_transaction(20)
                journal.write([[place.partition, place.offset] for place in positions if place.offset >= 0])
        except KafkaException as error:
            # Begin again at the committed offsets, with a new producer.
            errors.write(f"transform-{number}", str(error))
            time.sleep(0.05)  # lint:allow-sleep
        finally:
            consumer.close()


def feed(servers, folder, stop, pause=0.02):
    """Writes the input of `transform`."""
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "log_level": 0})
    acknowledged = []
    count = 0
    while not stop.exists():
        count += 1
        producer.produce(
            SOURCE,
            str(count),
            partition=count % PARTITIONS,
            on_delivery=lambda error, message: error is None and acknowledged.append(message.value().decode()),
        )
        producer.poll(0)
        # Slower than workers that are killed all the time.
        time.sleep(float(pause))  # lint:allow-sleep
    left = producer.flush(PATIENCE)
    Journal(folder, "fed").write(acknowledged, left)


if __name__ == "__main__":
    function, servers, folder, stop, *arguments = sys.argv[1:]
    globals()[function](servers, folder, Path(stop), *arguments)

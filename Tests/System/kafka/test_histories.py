"""Random histories of Kafka clients on a node, checked as Jepsen checks Kafka.

Processes produce, transform and read while the node is killed, clients are killed, and connections are cut. Afterwards:

- every acknowledged record is there, once, and in its producer's order;
- records of committed transactions are there, those of aborted ones never were, and those whose outcome is unknown are
  there either all or none, over all partitions;
- nothing that a reader has seen has moved or gone;
- every input of the consume-transform-produce workers has exactly one output;
- committed offsets of groups never go back.

Usage: histories.py PROGRAM [--seconds N] [--seed N] [--data FOLDER]
"""

import argparse
import json
import multiprocessing
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../TestKit"))
from free_port import free_port  # noqa: E402

PARTITIONS = 3
TRANSACTIONS, PLAIN, SOURCE, TARGET = "transactions", "plain", "source", "target"
# After librdkafka 2.16 has bootstrapped again, its transactions may wait for ever for a broker object that it has given up.
TRANSACTIONAL = {"metadata.recovery.strategy": "none", "transaction.timeout.ms": 10000, "log_level": 0}


class Node:
    """The node under test, which is killed and started again on the same data."""

    def __init__(self, program, data, port, advertised):
        self.program, self.data, self.port, self.advertised = program, data, port, advertised
        self.log = open(f"{data}.log", "ab")
        self.process = None

    def start(self):
        settings = {
            "kafka.listen": f"127.0.0.1:{self.port}",
            "kafka.advertise": f"127.0.0.1:{self.advertised}",
            "admin.listen": f"unix:{self.data}.sock",
        }
        command = [self.program, "serve", "--data", self.data]
        for key, value in settings.items():
            command += ["--set", f"{key}={value}"]
        self.process = subprocess.Popen(command, stdout=self.log, stderr=self.log)

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        if self.process.wait(60) != 0:
            raise SystemExit(f"the node ended with {self.process.returncode}")


class Proxy(threading.Thread):
    """Forwards connections to the node and cuts them on request."""

    def __init__(self, target):
        super().__init__(daemon=True)
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=256)
        self.port = self.listener.getsockname()[1]
        self.pairs = {}
        self.lock = threading.Lock()

    def run(self):
        while True:
            client, _ = self.listener.accept()
            try:
                server = socket.create_connection(("127.0.0.1", self.target), timeout=1)
            except OSError:
                client.close()
                continue
            server.settimeout(None)
            with self.lock:
                self.pairs[client] = server
            for source, sink in ((client, server), (server, client)):
                threading.Thread(target=self.forward, args=(client, source, sink), daemon=True).start()

    def forward(self, key, source, sink):
        try:
            while data := source.recv(65536):
                sink.sendall(data)
        except OSError:
            pass
        self.close(key)

    def close(self, key):
        with self.lock:
            server = self.pairs.pop(key, None)
        if server is not None:
            for end in (key, server):
                try:
                    end.shutdown(socket.SHUT_RDWR)
                except OSError:
                    pass
                end.close()

    def cut(self, share, chance):
        with self.lock:
            keys = [key for key in self.pairs if chance.random() < share]
        for key in keys:
            self.close(key)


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


# Processes. Each runs until it is killed or `stop` is set.


def transact(servers, folder, number, seed, stop):
    """Writes transactions of a few records, and commits or aborts them at random."""
    chance = random.Random(seed)
    journal, errors = Journal(folder, "transactions"), Journal(folder, "errors")
    count = 0
    while not stop.is_set():
        producer = Producer({"bootstrap.servers": servers, "transactional.id": f"writer-{number}", **TRANSACTIONAL})
        try:
            producer.init_transactions(20)
            while not stop.is_set():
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


def produce(servers, folder, number, seed, stop):
    """Writes numbered records with an idempotent producer."""
    chance = random.Random(seed)
    journal = Journal(folder, "plain")
    count = 0
    producer = Producer({
        "bootstrap.servers": servers, "enable.idempotence": True, "log_level": 0, "linger.ms": chance.choice([0, 5]),
        "compression.type": chance.choice(["none", "gzip", "snappy", "lz4", "zstd"])})

    def delivered(error, message):
        if error is None:
            journal.write("stored", message.partition(), message.offset(), message.value().decode())

    while not stop.is_set():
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


def read(servers, folder, topic, isolation, stop):
    """Reads a topic from its beginning and reports what it sees."""
    journal = Journal(folder, f"seen-{topic}")
    consumer = Consumer({
        "bootstrap.servers": servers, "group.id": f"reader-{os.getpid()}", "enable.auto.commit": False,
        "isolation.level": isolation, "auto.offset.reset": "error", "log_level": 0})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    while not stop.is_set():
        message = consumer.poll(0.2)
        if message is not None and message.error() is None:
            journal.write(message.partition(), message.offset(), message.value().decode())
    consumer.close()


def transform(servers, folder, number, stop):
    """Copies records from one topic to another, exactly once."""
    journal, errors = Journal(folder, "positions"), Journal(folder, "errors")
    while not stop.is_set():
        consumer = Consumer({
            "bootstrap.servers": servers, "group.id": "transform", "enable.auto.commit": False,
            "isolation.level": "read_committed", "auto.offset.reset": "earliest", "session.timeout.ms": 6000,
            # Otherwise the first partition of a long backlog keeps it from the others until it is killed.
            "max.partition.fetch.bytes": 10_000, "log_level": 0})
        producer = Producer({"bootstrap.servers": servers, "transactional.id": f"transform-{number}", **TRANSACTIONAL})
        try:
            producer.init_transactions(20)
            consumer.subscribe([SOURCE])
            while not stop.is_set():
                messages = [message for message in consumer.consume(20, 0.3) if message.error() is None]
                if not messages:
                    continue
                producer.begin_transaction()
                for message in messages:
                    producer.produce(TARGET, message.value(), partition=message.partition())
                positions = consumer.position(consumer.assignment())
                producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), 20)
                producer.commit_transaction(20)
                journal.write([[place.partition, place.offset] for place in positions if place.offset >= 0])
        except KafkaException as error:
            # Begin again at the committed offsets, with a new producer.
            errors.write(f"transform-{number}", str(error))
            time.sleep(0.05)  # lint:allow-sleep
        finally:
            consumer.close()


def feed(servers, stop, fed):
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "log_level": 0})
    acknowledged = []
    count = 0
    while not stop.is_set():
        count += 1
        producer.produce(
            SOURCE, str(count), partition=count % PARTITIONS,
            on_delivery=lambda error, message: error is None and acknowledged.append(message.value().decode()))
        producer.poll(0)
        # Slower than workers that are killed all the time.
        time.sleep(0.02)  # lint:allow-sleep
    left = producer.flush(60)
    fed.put((acknowledged, left))


# Checks.


class Violations(list):
    def expect(self, holds, text):
        if not holds:
            self.append(text)


def contents(servers, topic):
    """All committed records: a list of (offset, value) for each partition."""
    consumer = Consumer({
        "bootstrap.servers": servers, "group.id": "check", "isolation.level": "read_committed",
        "enable.partition.eof": True, "auto.offset.reset": "error", "check.crcs": True})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    found = {partition: [] for partition in range(PARTITIONS)}
    ended = set()
    deadline = time.time() + 60
    while len(ended) < PARTITIONS:
        if time.time() > deadline:
            raise SystemExit(f"reading {topic} does not end: an open transaction holds readers back")
        message = consumer.poll(1)
        if message is None:
            continue
        if message.error() is None:
            ended.discard(message.partition())
            found[message.partition()].append((message.offset(), message.value().decode()))
        elif message.error().code() == KafkaError._PARTITION_EOF:
            _, end = consumer.get_watermark_offsets(TopicPartition(topic, message.partition()), timeout=10)
            if consumer.position([TopicPartition(topic, message.partition())])[0].offset >= end:
                ended.add(message.partition())
    consumer.close()
    return found


def check_transactions(folder, found, violations):
    places = {}
    for partition, records in found.items():
        for offset, value in records:
            violations.expect(value not in places, f"{value} is there twice")
            places[value] = (partition, offset)
    begun, outcomes = {}, {}
    for _, entry in Journal.read(folder, "transactions"):
        if entry[0] == "begin":
            begun[entry[1]] = entry[2]
        else:
            outcomes[entry[1]] = entry[0]
    for name, records in begun.items():
        present = [value in places for _, value in records]
        outcome = outcomes.get(name, "unknown")
        if outcome == "committed":
            violations.expect(all(present), f"committed transaction {name} is incomplete")
        elif outcome == "aborted":
            violations.expect(not any(present), f"aborted transaction {name} is visible")
        else:
            violations.expect(len(set(present)) == 1, f"transaction {name} is visible in part")
        for partition in range(PARTITIONS):
            offsets = [places[value][1] for target, value in records if target == partition and value in places]
            violations.expect(offsets == sorted(offsets), f"records of transaction {name} are out of order")
    return len(begun), sum(outcome == "committed" for outcome in outcomes.values())


def check_plain(folder, found, violations):
    stored = {partition: dict(records) for partition, records in found.items()}
    count = 0
    for _, (_, partition, offset, value) in Journal.read(folder, "plain"):
        count += 1
        violations.expect(stored[partition].get(offset) == value, f"acknowledged {value} is not at {partition}:{offset}")
    for partition, records in found.items():
        last = {}
        for _, value in records:
            producer, number = value.rsplit(".", 1)
            violations.expect(int(number) > last.get(producer, 0), f"{value} is repeated or out of order")
            last[producer] = int(number)
    return count


def check_seen(folder, topic, found, violations):
    final = {partition: dict(records) for partition, records in found.items()}
    positions = {}
    for reader, (partition, offset, value) in Journal.read(folder, f"seen-{topic}"):
        violations.expect(offset > positions.get((reader, partition), -1), f"a reader went back to {partition}:{offset}")
        positions[reader, partition] = offset
        violations.expect(final[partition].get(offset) == value, f"{value} was read at {partition}:{offset} and is gone")


def check_transformed(folder, acknowledged, found, violations):
    copied = [value for records in found.values() for _, value in records]
    violations.expect(len(copied) == len(set(copied)), "the output has duplicates")
    missing = set(acknowledged) - set(copied)
    violations.expect(not missing, f"{len(missing)} inputs have no output, such as {sorted(missing)[:3]}")
    positions = {}
    for worker, (offsets,) in Journal.read(folder, "positions"):
        for partition, offset in offsets:
            went_back = offset < positions.get((worker, partition), 0)
            violations.expect(not went_back, f"the position in partition {partition} went back")
            positions[worker, partition] = offset
    return len(copied)


def main():
    options = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    options.add_argument("program")
    options.add_argument("--seconds", type=int, default=20)
    options.add_argument("--seed", type=int, default=int(time.time()))
    options.add_argument("--data", help="keeps the data in this folder")
    arguments = options.parse_args()
    chance = random.Random(arguments.seed)
    folder = arguments.data or tempfile.mkdtemp(prefix="varve-histories-")
    os.makedirs(f"{folder}/journals", exist_ok=True)
    journals = f"{folder}/journals"

    port = free_port()
    proxy = Proxy(port)
    proxy.start()
    node = Node(arguments.program, f"{folder}/node", port, proxy.port)
    node.start()
    servers = f"127.0.0.1:{proxy.port}"
    admin = AdminClient({"bootstrap.servers": servers, "log_level": 0})
    topics = [NewTopic(name, PARTITIONS, 1) for name in (TRANSACTIONS, PLAIN, SOURCE, TARGET)]
    for future in admin.create_topics(topics, request_timeout=30).values():
        future.result()

    context = multiprocessing.get_context("spawn")
    stop, last_stop, fed = context.Event(), context.Event(), context.Queue()

    def spawn(work, *parameters):
        process = context.Process(target=work, args=parameters, daemon=True)
        process.start()
        return process

    fixed = [spawn(feed, servers, stop, fed)]
    for topic, isolation in ((TRANSACTIONS, "read_committed"), (PLAIN, "read_uncommitted")):
        fixed.append(spawn(read, servers, journals, topic, isolation, stop))
    mortal = {}
    for number in range(3):
        mortal["transact", number] = lambda number=number: spawn(
            transact, servers, journals, number, chance.random(), stop)
        mortal["produce", number] = lambda number=number: spawn(
            produce, servers, journals, number, chance.random(), stop)
    for number in range(2):
        mortal["transform", number] = lambda number=number: spawn(transform, servers, journals, number, last_stop)
    running = {key: begin() for key, begin in mortal.items()}

    counts = {"node killed": 0, "client killed": 0, "connections cut": 0}
    end = time.time() + arguments.seconds
    while time.time() < end:
        time.sleep(chance.uniform(0.5, 3))
        event = chance.random()
        if event < 0.35:
            node.kill()
            time.sleep(chance.choice([0, 0, 1]))
            node.start()
            counts["node killed"] += 1
        elif event < 0.65:
            key = chance.choice(list(running))
            running[key].kill()
            running[key].join()
            running[key] = mortal[key]()
            counts["client killed"] += 1
        else:
            proxy.cut(chance.choice([0.3, 1]), chance)
            counts["connections cut"] += 1

    stop.set()
    acknowledged, left = fed.get(timeout=120)
    for key, process in running.items():
        if key[0] != "transform":
            process.join(60)
    # Transactions of killed clients end by their timeout. The transforming workers go on until nothing is left.
    violations = Violations()
    violations.expect(left == 0, f"{left} records were not acknowledged after the end of all faults")
    deadline = time.time() + 90
    while time.time() < deadline:
        copied = contents(servers, TARGET)
        if sum(map(len, copied.values())) >= len(acknowledged):
            break
        time.sleep(1)  # lint:allow-sleep
    last_stop.set()
    for process in list(running.values()) + fixed:
        process.join(60)

    found = {topic: contents(servers, topic) for topic in (TRANSACTIONS, PLAIN, TARGET)}
    begun, committed = check_transactions(journals, found[TRANSACTIONS], violations)
    stored = check_plain(journals, found[PLAIN], violations)
    check_seen(journals, TRANSACTIONS, found[TRANSACTIONS], violations)
    check_seen(journals, PLAIN, found[PLAIN], violations)
    transformed = check_transformed(journals, acknowledged, found[TARGET], violations)
    # What was there before must be there after a clean restart.
    node.stop()
    node.start()
    for topic, before in found.items():
        violations.expect(contents(servers, topic) == before, f"{topic} has changed by a restart")
    node.stop()

    print(
        f"seed {arguments.seed}, {arguments.seconds} s: {begun} transactions, {committed} committed; {stored} records "
        f"acknowledged; {transformed} transformed; " + ", ".join(f"{count} x {name}" for name, count in counts.items()))
    if violations:
        print(f"{len(violations)} violations; data in {folder}")
        print("\n".join(violations[:20]))
        sys.exit(1)
    if not arguments.data:
        shutil.rmtree(folder)


if __name__ == "__main__":
    main()

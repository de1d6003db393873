"""The Kafka port in turns with the Apache Kafka in KAFKA_HOME, on one node and on three.

`make bench-kafka` runs it. The load comes from Kafka's own tools: records of 1 kB, with acks=all. Kafka has its default settings,
so it does not sync, except in a further topic with one partition. Each system has a copy of each record on every node,
and is warmed up first.
"""

import argparse
import os
import pathlib
import re
import statistics
import tempfile
import time

from confluent_kafka.admin import AdminClient, NewTopic

from figures import record
from System.harness import Cluster, free_port, run
from System.harness.process import kill_processes
from System.kafka.broker import ApacheKafka, Broker, Clients

RECORD_BYTES = 1000
STEADY_RATE = 2000
IDLE_SECONDS = 10
# After a join, the nodes watch etcd closely for a while.
SETTLING_SECONDS = 25
COLUMNS = {
    "produce": "produce, MB/s",
    "produce CPU": "produce, ms of CPU/MB",
    "consume": "consume, MB/s",
    "consume CPU": "consume, ms of CPU/MB",
    "p99": f"p99 at {STEADY_RATE} records/s, ms",
}


class System(Clients):
    def __init__(self, name, address, nodes):
        self.name, self.address, self.nodes = name, address, nodes

    def cpu_seconds(self):
        # This is the clock of clock_getcpuclockid(3).
        return sum(time.clock_gettime(~node.process.pid << 3 | 2) for node in self.nodes)

    def tool(self, name, topic, records, *arguments):
        """Returns the last line of a tool, and the milliseconds of CPU that the nodes have taken for each MB."""
        os.sync()
        before = self.cpu_seconds()
        command = [*ApacheKafka.JAVA, f"org.apache.kafka.tools.{name}", "--bootstrap-server", self.address, "--topic", topic]
        output = run([*command, "--num-records", records, *arguments], seconds=600).stdout
        return output.strip().splitlines()[-1], (self.cpu_seconds() - before) * 1e9 / records / RECORD_BYTES

    def produce(self, topic, records, rate=-1, batch=16384):
        """Returns MB/s, the CPU time, and the p99 in ms. The rate and the p99 leave out the first third of the records."""
        options = ["--throughput", rate, "--warmup-records", records // 3, "--payload-file", self.payload]
        line, cpu = self.tool("ProducerPerformance", topic, records, *options, "--command-property", f"batch.size={batch}")
        speed, p99 = re.search(r"([\d.]+) records/sec.* (\d+) ms 99th", line).groups()
        return float(speed) * RECORD_BYTES / 1e6, cpu, int(p99)

    def turn(self, topic, records):
        speed, cpu, _ = self.produce(topic, records)
        line, consuming = self.tool("ConsumerPerformance", topic, records, "--timeout", 60_000)
        # The last column has the records a second, without the time for joining the group.
        fetching = float(line.split(",")[-1]) * RECORD_BYTES / 1e6
        return speed, cpu, fetching, consuming, self.produce(topic, 6 * STEADY_RATE, STEADY_RATE)[2]


def start_varve(folder, count):
    if count == 1:
        node = Broker(folder).start()
        return System("Varve", node.address, [node])
    cluster = Cluster(folder, count, lambda node: {"kafka.listen": f"{node.host}:{free_port()}"}, fails_over=True).start()
    return System("Varve", cluster.leader().settings["kafka.listen"], cluster.nodes)


def start_kafka(folder, count):
    controllers = [f"127.0.0.1:{free_port()}" for _ in range(count)]
    brokers = [ApacheKafka(folder / str(number), controllers, number) for number in range(1, count + 1)]
    for broker in brokers:
        broker.launch(ApacheKafka.PRODUCTION_JAVA)
    return System("Kafka", brokers[0].address, [broker.wait_until_ready() for broker in brokers])


def show(what, ours, *theirs):
    labels = [": {:.2f}x of Kafka's {:.2f}", "; {:.2f}x of its {:.2f} with syncs"]
    ratios = "".join(label.format(ours / figure, figure) for label, figure in zip(labels, theirs))
    print(f"  {what:32} {ours:7.2f}{ratios}", flush=True)


def measure(folder, count, options):
    """Returns Varve's CPU time for large batches."""
    varve = start_varve(folder / "varve", count)
    print(f"nodes: {count}")
    if not options.short:
        time.sleep(SETTLING_SECONDS)
        before = varve.cpu_seconds()
        time.sleep(IDLE_SECONDS)
        show("an idle node, % of a core", (varve.cpu_seconds() - before) * 100 / IDLE_SECONDS / count)
    systems = [varve] if options.alone else [varve, start_kafka(folder / "kafka", count)]
    records = options.megabytes * 10**6 // RECORD_BYTES
    for system in systems:
        system.payload = folder / "payload"
        system.payload.write_text(os.urandom(RECORD_BYTES // 2).hex())
        system.administer(AdminClient.create_topics, NewTopic("warm", 1, count))
        system.turn("warm", records)
    large = None
    if not options.short:
        large = statistics.median(varve.produce("warm", records, batch=256 << 10)[1] for _ in range(options.turns))
        show("large batches, ms of CPU/MB", large)
    for partitions in options.partitions:
        topic = f"partitions-{partitions}"
        for system in systems:
            system.administer(AdminClient.create_topics, NewTopic(topic, partitions, count))
            system.produce(topic, records)
        sides = [(system, topic, records) for system in systems]
        if partitions == 1 and not options.alone:
            systems[1].administer(AdminClient.create_topics, NewTopic("synced", 1, count, config={"flush.messages": "1"}))
            # Kafka syncs each batch on its own, so all records would take minutes.
            sides.append((systems[1], "synced", records // 10))
        turns = [[system.turn(name, amount) for system, name, amount in sides] for _ in range(options.turns)]
        print(f"nodes: {count}, partitions: {partitions}")
        for column, (name, title) in enumerate(COLUMNS.items()):
            ours, *theirs = (statistics.median(row[column] for row in rows) for rows in zip(*turns))
            show(title, ours, *theirs)
            for suffix, figure in zip(["", " synced"], theirs):
                record(f"kafka {name} {count}x{partitions}{suffix}", ours, {"kafka": figure})
    return large


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 3])
    parser.add_argument("--partitions", type=int, nargs="*", default=[1, 100, 1000])
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--megabytes", type=int, default=300)
    parser.add_argument("--short", action="store_true", help="leave out the idle node and the large batches")
    parser.add_argument("--alone", action="store_true", help="leave Kafka's brokers out")
    parser.add_argument("--dir", help="a folder on the disk to measure; needs 30 GB")
    options, large = parser.parse_args(), {}
    for count in options.nodes:
        with tempfile.TemporaryDirectory(dir=options.dir) as folder:
            try:
                large[count] = measure(pathlib.Path(folder), count, options)
            finally:
                kill_processes()
    if large.get(1) and large.get(3):
        print(f"large batches, CPU of three nodes: {large[3] / large[1]:.1f}x of one node")


if __name__ == "__main__":
    main()

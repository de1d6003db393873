"""The CPU time of a declared projection on a topic that is read in place, beside one on a topic of the log."""

import json
import os
import statistics
from pathlib import Path

from confluent_kafka import Producer

from System.harness import PATIENCE, Cluster
from System.kafka.broker import Broker
from System.tables.test_declared import ACCOUNTS


def measure(folder, turns, count=300_000):
    def rebuild(topic):
        before = cpu_seconds()
        node.run("replay", "--projection", topic)
        return (cpu_seconds() - before) / count * 1e6

    def cpu_seconds():
        """It includes the threads that have ended."""
        fields = Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    events = [json.dumps({"type": "Paid", "id": f"account-{number % 10_000}", "v": number}) for number in range(count)]
    kafka = Broker(f"{folder}/broker")
    settings = {"event_log.kafka.brokers": kafka.address, "event_log.kafka.external_topics": ["theirs"], "topics": {"ours": {}}}
    with kafka.start(), Cluster(folder, 1, settings, brokers=[kafka.address]) as cluster:
        node = cluster.start().leader()
        producer = Producer({"bootstrap.servers": kafka.address, "queue.buffering.max.messages": count})
        for event in events:
            producer.produce("theirs", event)
        assert producer.flush(PATIENCE) == 0
        for start in range(0, count, 50_000):
            node.run("log", "append", "ours", input="\n".join(events[start : start + 50_000]))
        for topic in ("theirs", "ours"):
            (node.folder / f"{topic}.sql").write_text(f"-- @from {topic} typed by field type expiring{ACCOUNTS}")
            node.run("projections", "apply", f"{topic}.sql")
        external, local = map(statistics.median, zip(*[(rebuild("theirs"), rebuild("ours")) for _ in range(turns)]))
    print(f"CPU of an event: read in place {external:.2f} µs, from the log {local:.2f} µs: {external / local:.2f}x (goal: 1.5)")

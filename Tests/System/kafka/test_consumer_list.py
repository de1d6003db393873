"""Kafka's consumer groups, and the jobs that look after them, as operators see them."""

import json

from confluent_kafka import Consumer, TopicPartition

from .broker import Broker


def positions(node):
    rows = map(json.loads, node.run("log", "consumers", "list", "--json").stdout.splitlines())
    return [(row["kind"], row["consumer"], row["position"], row["lag"]) for row in rows if row["topic"] == "orders"]


def test_groups_are_listed_with_their_lag_beside_a_node_and_without_it(folder):
    with Broker(folder) as node:
        node.start()
        node.create("orders", {})
        for value in ["a", "b", "c"]:
            assert node.produce("orders", None, value) is None
        consumer = Consumer({"bootstrap.servers": node.address, "group.id": "billing"})
        consumer.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
        consumer.close()
        assert positions(node) == [("group", "billing", 1, 2)]
        assert node.metrics()['varve_log_consumer_lag{kind="group",consumer="billing",topic="orders",partition="0"}'] == 2
        assert "billing" in node.run("log", "topic", "describe", "orders").stdout
        runs = 'varve_periodic_job_runs_total{name="kafka-transactions"}'
        node.wait_until("a run of the periodic job", lambda: node.metrics().get(runs, 0) > 0)
        node.stop()
        node.run("log", "consumers", "commit", "archive", "orders", "3")
        assert positions(node) == [("consumer", "archive", 3, 0), ("group", "billing", 1, 2)]

"""A node with a wrong clock."""

import pytest

from ..faults.sweep_kafka import Kafka
from ..harness import Cluster, free_port, wait
from ..harness.clock import WrongClock
from .test_membership import expect_records, records
from .test_services import on_leader

DAY = 86_400


@pytest.mark.any_engine
def test_one_wrong_clock_deletes_nothing_and_is_reported(folder):
    clock, values = WrongClock(folder), []

    def append(prefix):
        """Each record fills a segment."""
        for number in range(3):
            values.append(f"{prefix}{number}" + "." * 3000)
            on_leader(cluster, "log", "append", "jobs", values[-1])

    def expect_all_records():
        on_leader(cluster, "log", "retention", "jobs")
        assert records(wrong) == values
        expect_records(cluster.nodes, values)

    def expect_warnings(*warnings):
        for node in cluster.nodes:
            wait(f"{warnings} on {node.name}", lambda node=node: cluster.status(node).get("wrong_clocks") == list(warnings))

    with Cluster(folder, settings={"event_log.maintenance_interval": "1s"}) as cluster:
        wrong, other = cluster.start().followers()
        on_leader(cluster, "log", "topic", "create", "jobs", "--retention-age=7d", "--segment-bytes=4KiB")
        append("early")
        wrong.stop()
        clock.set(8 * DAY)
        wrong.launch(env=clock.environment)
        cluster.settle()
        on_leader(cluster, "cluster", "transfer", wrong.name)
        cluster.settle()
        expect_all_records()
        expect_warnings(f"the clock of {wrong.name} is 8 days ahead of the cluster's time")
        other.wait_for_lines("clock differs from the cluster's time", node=wrong.name)
        wait("degraded health", lambda: other.metrics().get('varve_component_degraded{component="clock"}') == 1)

        clock.set(-8 * DAY)
        expect_warnings(f"the clock of {wrong.name} is 8 days behind the cluster's time")
        append("late")
        clock.set(0)
        expect_warnings()
        expect_all_records()

        on_leader(cluster, "log", "topic", "alter", "jobs", "--retention-age=1s")
        expect_records(cluster.nodes, values[-1:])


def test_records_without_timestamps_do_not_expire_by_the_clock_of_the_kernel(folder):
    # The kernel, which gives files their times, is then behind the cluster.
    clock, port = WrongClock(folder), free_port()
    clock.set(8 * DAY)
    with Cluster(folder, 1, {"kafka.listen": f"127.0.0.1:{port}"}) as cluster:
        node, client = cluster.init(cluster.nodes[0]).launch(env=clock.environment), Kafka(port, False)
        cluster.settle()
        node.run("log", "topic", "create", "jobs", "--retention-age=7d", "--segment-bytes=4KiB", "--cleanup=compact-delete")
        for key in b"aabcd":
            batch = client.batch() | {"timestamp": -1}
            batch["plain"][0] |= {"key": bytes([key]), "value": b"." * 1500}
            client.call(
                "Produce", 3, {"transactional_id": None, "acks": -1, "timeout_ms": 300_000, "name": "jobs", "records": batch}
            )
        client.close()
        for command in ("retention", "compact", "retention"):
            node.run("log", command, "jobs")
        assert len(records(node)) == 4

"""Nodes that form their cluster from `cluster.bootstrap`, without commands."""

import shutil

import pytest

from ..harness import VARVE, Cluster, Process, wait
from ..harness.ports import free_ports

SECRET = "the-secret-that-all-the-nodes-share"


@pytest.fixture
def cluster(folder):
    with Cluster(folder, fails_over=True) as cluster:
        addresses = {node.name: f"{node.host}:{free_ports(5)}" for node in cluster.nodes}
        for node in cluster.nodes:
            (node.folder / "secret").write_text(SECRET)
            node.settings |= {"cluster.node": node.name, "cluster.bootstrap.nodes": addresses}
            node.settings["cluster.bootstrap.secret_file"] = "secret"
        yield cluster


def wait_for_reason(node, reason):
    node.wait_until(reason, lambda: f"waiting for the cluster: {reason}" in node.process.output())
    assert not (node.data / "cluster").exists()


def formed(cluster):
    for node in cluster.nodes:
        node.wait_for_lines("replication started")
    return wait("three nodes in sync", lambda: len((status := cluster.settle())["in_sync"]) == 3 and status)


def test_cluster_forms_only_when_all_nodes_have_the_secret(cluster):
    first, second, third = cluster.nodes
    first.run("log", "topic", "create", "jobs")
    first.run("log", "append", "jobs", "kept")
    (third.folder / "secret").write_text(SECRET.upper())
    for node in cluster.nodes:
        node.launch()
    wait_for_reason(first, "n3: it may have another cluster.bootstrap.secret")
    third.stop()
    shutil.copy(second.folder / "secret", third.folder)
    third.launch()
    formed(cluster)
    third.wait_until("the record", lambda: "kept" in third.run("log", "cat", "jobs", code=None).stdout)
    for node in cluster.nodes:
        assert SECRET not in node.log.read_text() and "varve1." not in node.log.read_text()
    third.stop()


def test_only_the_first_node_may_have_data(cluster):
    cluster["n2"].run("log", "topic", "create", "jobs")
    assert "has data already" in cluster["n2"].launch().process.finish(65)


def test_waiting_for_the_cluster_begins_before_a_node_has_entered_it(cluster):
    first = cluster.nodes[0].launch()
    wait_for_reason(first, "n2: ")
    waiting = Process([VARVE, "cluster", "status", "--wait", "--data", first.data], first.folder / "wait.log")
    waiting.wait_until("its report", lambda: "waiting: " in waiting.output())
    waiting.kill()
    first.stop()
    assert "no node is running" in first.run("cluster", "status", *first.arguments(), code=69).stderr


def test_first_node_without_its_data_rejoins_and_creates_no_second_cluster(cluster):
    first, second, third = (node.launch() for node in cluster.nodes)
    identity = formed(cluster)["id"]
    for node in cluster.nodes:
        node.kill()
    shutil.rmtree(first.data)
    wait_for_reason(first.launch(), "n2: ")
    second.launch()
    wait_for_reason(first, "n2: no token")
    third.launch()
    assert formed(cluster)["id"] == cluster.status(first)["id"] == identity

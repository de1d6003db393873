"""Nodes in network namespaces are killed, paused, cut off, filled and replaced, while clients use all of them."""

import contextlib
import functools
import itertools
import json
import math
import os
import random
import shutil
import signal
import socket
import time

import pytest

from ..harness import PATIENCE, wait
from ..harness.clock import WrongClock
from ..harness.cluster import Cluster, etcd_of, signal_with_etcd
from ..harness.disks import LoopDisk
from ..harness.network import Network
from .applications import Applications
from .harm import changed_syncs, cut_power_of, flip, truncate
from .history import TOPIC, History
from .pipeline import TOPICS, Pipeline, java_copier
from .wide import WIDE, WideHistory

pytestmark = pytest.mark.needs("root", "loop")

GRPC_PORT, KAFKA_PORT = 7411, 9092


class Hosts(Cluster):
    """A cluster whose nodes each have a host of their own."""

    def __init__(self, folder, count, delay=0):
        self.network = Network(folder, delay)
        super().__init__(folder, count, fails_over=True)

    def __exit__(self, *error):
        super().__exit__(*error)
        self.network.close()

    def new_node(self):
        node = super().new_node()
        node.machine, node.disk = self.network.new_host(), LoopDisk(node.data, 1 << 30)
        node.data.chmod(0o700)
        if self.broker:
            node.machine.forward(int(self.brokers[0].rpartition(":")[2]))
        node.host, node.launcher = node.machine.address, node.machine.prefix
        node.admin_host, node.address = node.host, f"{node.host}:4001"
        node.settings |= {"grpc.listen": f"{node.host}:{GRPC_PORT}", "access.anonymous": "manage"}
        node.settings |= {"topics": {TOPIC: {"segment_bytes": "16KiB"}, **TOPICS}}
        node.settings |= {"kafka.listen": f"0.0.0.0:{KAFKA_PORT}"}
        return node

    @functools.cached_property
    def clock(self):
        return WrongClock(self.folder)

    def wait_for_copies(self):
        """Waits while the nodes outside the in-sync set gain on the leader. Late in a long run, a copy takes minutes."""
        least = math.inf

        def has_gained():
            nonlocal least
            status = self.status(self.leader())
            lags = [node["lag"] for node in status.get("nodes", []) if node["name"] not in status["in_sync"]]
            if status.get("role") != "leader" or None in lags or sum(lags) >= least:
                return False
            least = sum(lags)
            return True

        while least > 0:
            wait("the copies to advance", has_gained)

    def wide_history(self, partitions, pause):
        """Call it before the start."""
        for node in self.nodes:
            node.settings["topics"] |= {WIDE: {"partitions": partitions}}
        return WideHistory([(node.host, KAFKA_PORT) for node in self.nodes], partitions, pause)

    def cut(self, some):
        self.network.cut([node.machine for node in some], [node.machine for node in self.nodes if node not in some])


# Each fault lasts until writes have resumed without the node, if they can.


def kill_leader(cluster, history, leader, followers):
    leader.kill()
    history.wait_for_writes()


def kill_follower(cluster, history, leader, followers):
    followers[0].kill()
    history.wait_for_writes()


def kill_all(cluster, history, leader, followers):
    for node in cluster.nodes:
        node.kill()


def cut_power_and_lose_records(cluster, history, leader, followers):
    cut_power_of(cluster.nodes)
    for partition, harm in zip(sorted(followers[0].data.glob("log/*-0")), itertools.cycle([flip, truncate])):
        harm(max(partition.glob("*.log")), None)
    # The node that starts first campaigns first.
    followers[0].launch().wait_for_lines("replication started")


def fail_syncs(node, history):
    before = len(node.lines("partition stopped after a write error"))
    with changed_syncs(node, "error=EIO"):
        node.wait_for_lines("partition stopped after a write error", before + 1)
        history.wait_for_writes()


def fail_syncs_of_leader(cluster, history, leader, followers):
    fail_syncs(leader, history)


def fail_syncs_of_follower(cluster, history, leader, followers):
    fail_syncs(followers[0], history)


def slow_down_follower(cluster, history, leader, followers):
    with changed_syncs(followers[0], "delay_exit=200ms"):
        wait("its removal", lambda: followers[0].name not in cluster.status(cluster.leader()).get("in_sync", [followers[0].name]))


def set_clock_of_follower(cluster, history, leader, followers):
    clock, node = cluster.clock, followers[0]
    node.kill()
    clock.set(400 * 86_400)
    node.launch(env=clock.environment).wait_for_lines("clock differs")
    history.wait_for_writes()
    # Later rounds must find this clock on no other node.
    node.kill()


def pause_leader(cluster, history, leader, followers):
    signal_with_etcd(leader, signal.SIGSTOP)
    cluster.leader(among=followers)
    history.wait_for_writes()
    signal_with_etcd(leader, signal.SIGCONT)


def cut_off_leader(cluster, history, leader, followers):
    # Clients still reach it, and of five nodes it keeps a follower.
    minority = [leader, *followers[: len(cluster.nodes) // 2 - 1]]
    cluster.cut(minority)
    cluster.leader(among=[node for node in followers if node not in minority])
    history.wait_for_writes()


def cut_off_follower(cluster, history, leader, followers):
    cluster.cut(followers[:1])
    history.wait_for_writes()


def lose_packets_to_leader(cluster, history, leader, followers):
    for node in followers:
        cluster.network.drop(node.machine, leader.machine)
    cluster.leader(among=followers)
    history.wait_for_writes()


def empty_leader(cluster, history, leader, followers):
    leader.kill()
    shutil.rmtree(leader.data / "log")


def fill_disk(node, history):
    with open(node.data / "ballast", "wb") as ballast:
        for size in (64 << 20, 1 << 20, 4096):
            with contextlib.suppress(OSError):
                while True:
                    os.posix_fallocate(ballast.fileno(), os.fstat(ballast.fileno()).st_size, size)
    # This is more than a segment of the topic holds.
    history.wait_for_writes(100)
    os.unlink(ballast.name)


def fill_leader(cluster, history, leader, followers):
    fill_disk(leader, history)


def fill_follower(cluster, history, leader, followers):
    fill_disk(followers[0], history)


def pause_etcd(cluster, history, leader, followers):
    members = [member for node in followers for member in etcd_of(node)]
    for member in members:
        os.kill(member, signal.SIGSTOP)
    wait("the loss of the quorum", lambda: cluster.status(leader).get("etcd_failure"))
    # Without etcd a follower that is late cannot be removed, and the leader steps down.
    target = len(history.writes) + 20
    wait("further writes", lambda: len(history.writes) >= target or cluster.status(leader).get("role") != "leader")
    for member in members:
        os.kill(member, signal.SIGCONT)


def replace_follower(cluster, history, leader, followers):
    node = followers[0]
    node.kill()
    for entry in node.data.iterdir():
        shutil.rmtree(entry) if entry.is_dir() else entry.unlink()

    def is_removed():
        cluster.leader().run("cluster", "node", "remove", node.name, code=None)
        return node.name not in [other["name"] for other in cluster.status(cluster.leader()).get("nodes", [{"name": node.name}])]

    def has_joined():
        token = cluster.leader().run("cluster", "token", code=None).stdout.strip()
        return token and cluster.join(node, token=token, code=None).returncode == 0

    wait("the removal", is_removed)
    wait("the join", has_joined)


def restart_leader(cluster, history, leader, followers):
    leader.stop()
    leader.launch()


def transfer(cluster, history, leader, followers):
    # On a busy machine the follower may have left the in-sync set by now, and is refused.
    leader.run("cluster", "transfer", followers[0].name, code=None)


FAULTS = [pause_leader, cut_off_leader, empty_leader, kill_all]
FAULTS += [kill_leader, kill_follower, cut_off_follower, lose_packets_to_leader, transfer]
FAULTS += [fill_leader, fill_follower, pause_etcd, replace_follower, restart_leader]
FAULTS += [cut_power_and_lose_records, fail_syncs_of_leader, fail_syncs_of_follower, slow_down_follower, set_clock_of_follower]
# A short run leaves these faults to test_membership.py, test_mounts.py, test_clocks.py and ops/test_balancers.py.
TESTED_ELSEWHERE = [kill_all, kill_follower, transfer, set_clock_of_follower, restart_leader]


def inflict(fault, cluster, history, leader, followers):
    """Returns when the cluster is whole again."""
    fault(cluster, history, leader, followers)
    cluster.network.heal()
    for node in cluster.nodes:
        if not node.is_running:
            assert node.process.returncode == -signal.SIGKILL, node.process.describe_end()
            node.launch()
    if fault in (empty_leader, replace_follower):
        # Writes resume once the former log has left the set.
        history.wait_for_writes()
        cluster.wait_for_copies()
    cluster.settle()


def check_logs(cluster, history):
    def equal_records():
        found = [node.run("log", "cat", TOPIC, "--json", code=None).stdout for node in cluster.nodes]
        return len(set(found)) == 1 and found[0]

    history.check([line["value"] for line in map(json.loads, wait("equal records", equal_records).splitlines())])
    for node in cluster.nodes:
        node.run("log", "verify")
        node.run("replay", "--verify")


@pytest.mark.parametrize(
    ("count", "copier"), [pytest.param(3, None, id="3"), pytest.param(5, java_copier("classic"), id="5", marks=pytest.mark.long)]
)
def test_nothing_acknowledged_is_lost_doubled_or_missed_by_a_later_read(folder, count, copier, seed, duration, long):
    choices, faults = random.Random(seed), [fault for fault in FAULTS if duration(0, 1) or fault not in TESTED_ELSEWHERE]
    with Hosts(folder, count) as cluster:
        applications = Applications(folder, cluster, pause=0.1 if long else 0.5)
        wide = cluster.wide_history(1000 if long else 4, pause=0.3 if long else 0.6)
        cluster.start()
        pipeline = Pipeline(folder, [f"{node.host}:{KAFKA_PORT}" for node in cluster.nodes], copier)
        history = History([f"{node.host}:{GRPC_PORT}" for node in cluster.nodes], 0.02 if long else 0.25)
        with history, applications, wide:
            end = time.monotonic() + duration(0, 1800)
            for number in itertools.takewhile(lambda number: number < len(faults) or time.monotonic() < end, itertools.count()):
                history.wait_for_writes()
                pipeline.wait_for_records()
                applications.wait_for_changes()
                leader = cluster.leader()
                fault = faults[number] if number < len(faults) else choices.choice(faults)
                print(f"{time.strftime('%T')} {fault.__name__}, led by {leader.name}, after {len(history.writes)} writes")
                followers = choices.sample([node for node in cluster.nodes if node is not leader], count - 1)
                inflict(fault, cluster, history, leader, followers)
            history.wait_for_writes()
        pipeline.check()
        applications.check()
        wide.check()
        check_logs(cluster, history)


@pytest.mark.long
def test_nodes_that_have_lost_their_write_ahead_files_wait_for_the_intact_node(folder):
    with Hosts(folder, 3) as cluster:
        wide = cluster.wide_history(4, pause=0)
        for node in cluster.nodes:
            node.settings["event_log.maintenance_interval"] = "1h"
        *sick, intact = cluster.start().nodes
        with wide:
            wide.wait_for_writes(20)
            cut_power_of(cluster.nodes)
        for node in sick:
            for path in node.data.glob("log/*.wal"):
                path.with_suffix(".used").touch()
                path.unlink()
            node.run("log", "verify", code=65)
            assert "this log is not among them" in node.run("recover", "--dry-run").stdout
        for node in sick:
            node.launch().wait_for_lines("write-ahead file damaged")
        intact.launch()
        cluster.settle()
        assert cluster.leader() is intact
        wide.check()


@pytest.mark.long
def test_power_cuts_of_all_nodes_lose_no_record_of_a_thousand_partitions(folder, seed, duration):
    choices = random.Random(seed)
    with Hosts(folder, 3) as cluster:
        wide = cluster.wide_history(1000, pause=0)
        with History([f"{node.host}:{GRPC_PORT}" for node in cluster.start().nodes]) as history, wide:
            for _ in range(duration(1, 20)):
                history.wait_for_writes()
                wide.wait_for_writes(choices.randrange(1, 100))
                inflict(lambda *_: cut_power_of(cluster.nodes), cluster, history, None, None)
        wide.check()
        check_logs(cluster, history)


def test_a_blocked_relay_a_frozen_leader_and_lost_logs_do_not_pass_unnoticed(folder):
    with Hosts(folder, 3) as cluster:
        leader, followers = cluster.start().leader(), cluster.followers()
        blocked, rules = followers[0], [f"ipproto tcp {side} 4002 prohibit" for side in ("sport", "dport")]
        blocked.stop()
        blocked.machine.ip(*(f"rule add {rule}" for rule in rules))
        blocked.launch()
        wait("the warning", lambda: "has no connection" in (cluster.status(leader).get("unsettled") or ""))
        assert not blocked.is_ready()
        blocked.machine.ip(*(f"rule delete {rule}" for rule in rules))
        cluster.settle()

        leader, followers = cluster.leader(), cluster.followers()
        with History([f"{leader.host}:{GRPC_PORT}"], 0.1) as history:
            history.wait_for_writes()
            with socket.create_connection((leader.host, KAFKA_PORT), PATIENCE) as client:
                leader.disk.freeze()
                try:
                    assert client.recv(1) == b""
                finally:
                    leader.disk.thaw()
        cluster.settle()

        for node in cluster.nodes:
            node.kill()
        for node in followers:
            shutil.rmtree(node.data / "log")
            node.launch()
        wait("the true set", lambda: cluster.status(followers[0]).get("in_sync") == [leader.name])

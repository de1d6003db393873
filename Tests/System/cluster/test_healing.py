"""Files of one node are damaged, and that node is made the leader. Nothing is lost, and nobody has to do anything.

`HealingTests` does this to every file of the log, within one process. These tests cover the whole data directory.
"""

import itertools
import random
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from ..harness import Cluster, wait
from ..harness.cluster import signal_with_etcd
from ..harness.disks import LoopDisk
from .files import FilesCluster
from .harm import age, cut_power_of, delete, flip, kinds_of_files, truncate

pytestmark = pytest.mark.needs("root", "loop")


class Sweep(FilesCluster):
    def __init__(self, folder):
        super().__init__(folder, settings={"topics": {"orders": {"segment_bytes": "4KiB"}}}, fails_over=True)
        self.victim, self.older, self.records, self.files = self.nodes[1], folder / "older", [], {}
        for node in self.nodes:
            node.disk = LoopDisk(node.data, 2 << 30)
            node.data.chmod(0o700)

    def prepare(self):
        self.start().wait_for_disks()
        self.write()
        self.victim.stop()
        subprocess.run(["cp", "--archive", "--sparse=always", self.victim.data, self.older], check=True)
        self.victim.launch()
        return self

    def copy_tables(self):
        """Gives the older copy the tables from the middle of the previous run, since a clean stop leaves no write-ahead log."""
        waiting = self.older.with_name("running-tables")
        if waiting.exists():
            shutil.rmtree(self.older / "projections")
            waiting.rename(self.older / "projections")
        # A file may disappear during the copy.
        subprocess.run(["cp", "--archive", self.victim.data / "projections", waiting], check=False)

    def find(self, pattern):
        """The last file that the victim has, or that only the older copy has."""
        found = list(self.victim.data.glob(pattern))
        return max(found or [self.victim.data / path.relative_to(self.older) for path in self.older.glob(pattern)])

    def write(self):
        self.settle()
        records, path = [f"{len(self.records) + number:0300}" for number in range(15)], f"/{len(self.records) % 4}"
        text = "\n".join(records)
        wait(
            "the records", lambda: self.leader().run("log", "append", "orders", "--batch=1", input=text), ignoring=AssertionError
        )
        self.records += records
        self.files[path] = random.randbytes(100_000)
        self.store(path, self.files[path])
        if self.older.exists():
            self.copy_tables()

    def stop_cleanly(self):
        self.victim.stop()

    def cut_power(self):
        cut_power_of(self.nodes)

    def harm(self, harm, path):
        print(harm.__name__, path)
        harm(path, self.older / path.relative_to(self.victim.data))

    def check(self):
        def leads():
            return self.leader() is self.victim or not self.leader().run("cluster", "transfer", self.victim.name, code=None)

        def has_all(node):
            # An append that was repeated after a failover may have doubled some.
            return set(node.run("log", "cat", "orders", "--value-only", code=None).stdout.split()) == set(self.records)

        # The node that starts first campaigns first.
        self.victim.launch().wait_for_lines("replication started")
        for node in self.nodes:
            if not node.is_running:
                node.launch()
        self.settle()
        wait("the damaged node to lead", leads)
        self.settle()
        for node in self.nodes:
            wait(f"the records on {node.name}", lambda node=node: has_all(node))
        assert {path: self.retrieve(path) for path in self.files} == self.files
        assert self.running == self.nodes

    def verify_tables(self):
        for node in self.nodes:
            result = node.run("replay", "--verify", code=None)
            # The node rebuilds tables only when it reads a damaged page, which it may never need.
            assert result.returncode == 0 or (node is self.victim and "a page does not match" in result.stderr), result.stderr


OLDER_LOG, OLDER_FILE = {"projections/files/*-v*.sqlite-wal": age}, {"projections/files/*-v*.sqlite": age}
SAMPLE = [
    (Sweep.cut_power, {"log/files-0/*.log": flip, "log/orders-0/*.log": truncate, "log/leader-epochs": age}),
    (Sweep.stop_cleanly, {"log/__varve-0": delete, "log/replica": flip, "etcd/member/wal/*.wal": flip} | OLDER_LOG),
    (Sweep.cut_power, {"log/files-0": delete, "cluster/leadership": flip, "projections/cluster/*.sqlite": truncate} | OLDER_FILE),
]


@pytest.mark.any_engine
def test_a_sample_of_damaged_files(folder):
    with Sweep(folder) as sweep:
        sweep.prepare()
        for stop, harms in SAMPLE:
            sweep.write()
            stop(sweep)
            for pattern, harm in harms.items():
                if not (sweep.brokers and pattern.startswith("etcd")):
                    sweep.harm(harm, sweep.find(pattern))
            sweep.check()
        sweep.verify_tables()


def test_a_killed_node_vouches_for_its_log_unless_its_data_directory_has_gone_back_in_time(folder):
    def kill(*nodes):
        for node in nodes:
            signal_with_etcd(node, signal.SIGKILL)
            node.kill()

    def leave_behind(node):
        node.stop()
        wait("a smaller set", lambda: node.name not in cluster.status(cluster.leader()).get("in_sync", [node.name]))

    def append(value):
        wait("the record", lambda: cluster.leader().run("log", "append", "orders", input=value), ignoring=AssertionError)

    with Cluster(folder, settings={"topics": {"orders": {}}}, fails_over=True) as cluster:
        third = cluster.start().followers()[-1]
        leave_behind(third)
        append("one")
        first, (second,) = cluster.leader(), cluster.followers()
        kill(first, second)
        first.launch()
        third.launch()
        cluster.settle()

        # The copy and the node that is off would be a majority that knows nothing of the second record.
        third.stop()
        subprocess.run(["cp", "--archive", "--sparse=always", third.data, folder / "older"], check=True)
        mark = third.memory / "etcd-mark"
        mark.unlink(missing_ok=True)
        third.launch()
        append("two")
        wait("the mark", mark.exists)
        kill(first, third)
        age(third.data, folder / "older")
        second.launch()
        third.launch().wait_for_lines("etcd member damaged")
        first.launch()
        cluster.settle()
        assert set(cluster.leader().run("log", "cat", "orders", "--value-only").stdout.split()) == {"one", "two"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("harm", "stop"), list(itertools.product([flip, truncate, delete, age], [Sweep.stop_cleanly, Sweep.cut_power]))
)
def test_every_kind_of_file(folder, harm, stop):
    with Sweep(folder) as sweep:
        done = set()
        sweep.prepare()
        while True:
            sweep.write()
            stop(sweep)
            kinds = kinds_of_files(sweep.victim.data)
            if harm is age:
                logs = {kind: path for kind, path in kinds_of_files(sweep.older).items() if kind.endswith("-wal")}
                kinds = {kind: sweep.victim.data / path.relative_to(sweep.older) for kind, path in logs.items()} | kinds
            # A round takes one file from each part of the data directory.
            chosen = {
                Path(kind).parent.parts[: 2 if kind.startswith(("log/", "projections/")) else 1]: kind
                for kind in sorted(kinds.keys() - done)
            }
            for kind in chosen.values():
                sweep.harm(harm, kinds[kind])
                done.add(kind)
            sweep.check()
            if not chosen:
                break
        assert len(done) > 30
        sweep.verify_tables()

"""A cluster of three nodes on this machine beside a single node: failover, durable writes, catching up, and the cost of idling.

`make bench-cluster` runs it. The load comes from kafka.c, and for etcd from h2load.
"""

import argparse
import contextlib
import itertools
import os
import pathlib
import re
import shutil
import signal
import statistics
import subprocess
import tempfile
import threading
import time

import grpc

import cluster_external
import cluster_files
import cluster_followers
import cluster_growth
import cluster_kafka
import cluster_owners
import files
from System.cluster.history import TOPIC, LogClient
from System.harness import Node, Process, free_port, run, wait
from System.harness.cluster import ETCD, Cluster, etcd_of, signal_with_etcd

HERE = pathlib.Path(__file__).parent
RECORD_BYTES = 100


def settings(node):
    host = getattr(node, "host", "127.0.0.1")
    node.grpc, node.kafka = f"{host}:{free_port()}", f"{host}:{free_port()}"
    return {"grpc.listen": node.grpc, "kafka.listen": node.kafka, "access.anonymous": "manage", "topics": {TOPIC: {}}}


def seconds_without_writes(cluster, fault):
    """The longest pause between two writes that a follower acknowledges, around a fault of the leader."""
    leader, follower = cluster.leader(), cluster.followers()[0]
    times, is_over = [], threading.Event()

    def write():
        with contextlib.closing(LogClient(follower.grpc)) as client:
            while not is_over.wait(0.005):
                try:
                    client.append("value")
                    times.append(time.monotonic())
                except grpc.RpcError:
                    client.reconnect()

    def wait_for_writes():
        target = len(times) + 5
        wait("writes", lambda: len(times) >= target)

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    wait_for_writes()
    undo = fault(leader, follower)
    wait_for_writes()
    is_over.set()
    writer.join()
    undo()
    cluster.settle()
    return max(later - earlier for earlier, later in itertools.pairwise(times))


def kill(leader, follower):
    leader.kill()
    return leader.launch


def pause(leader, follower):
    signal_with_etcd(leader, signal.SIGSTOP)
    return lambda: signal_with_etcd(leader, signal.SIGCONT)


def transfer(leader, follower):
    # The pause counts even if another node wins.
    leader.run("cluster", "transfer", follower.name, code=None)
    return lambda: None


def usage(node):
    """The CPU seconds and the resident MiB of a node with its etcd."""
    seconds = pages = 0
    for process in [node.process.pid, *etcd_of(node)]:
        fields = pathlib.Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
        seconds += (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
        pages += int(fields[21])
    return seconds, pages * os.sysconf("SC_PAGESIZE") / (1 << 20)


@contextlib.contextmanager
def etcd_cluster(folder):
    """Three members of their own, without TLS. Yields the address of the first."""
    peers, clients = ([f"http://127.0.0.1:{free_port()}" for _ in range(3)] for _ in range(2))
    members = []
    for number, (peer, client) in enumerate(zip(peers, clients)):
        options = [f"--name=m{number}", f"--data-dir={folder}/etcd-{number}"]
        options += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
        options += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
        options += ["--initial-cluster=" + ",".join(f"m{index}={url}" for index, url in enumerate(peers))]
        members.append(Process([ETCD, *options], pathlib.Path(folder) / f"etcd-{number}.log"))
    try:
        leader = wait("a leader", lambda: [url for url, member in zip(clients, members) if "became leader" in member.output()])
        yield leader[0]
    finally:
        for member in members:
            member.kill()


def put_rate(folder, address, connections):
    request = b"\x0a\x01k\x12" + bytes([RECORD_BYTES]) + os.urandom(RECORD_BYTES)
    pathlib.Path(f"{folder}/put").write_bytes(b"\0" + len(request).to_bytes(4, "big") + request)
    load = [
        "h2load",
        "--duration=2",
        f"--clients={connections}",
        f"--data={folder}/put",
        "--header=content-type: application/grpc",
    ]
    return float(re.search(r"([\d.]+) req/s", run([*load, f"{address}/etcdserverpb.KV/Put"]).stdout)[1])


def seconds_to_catch_up(cluster):
    """The time from the start of a follower without a log until it is in sync, and that for copying its files durably."""
    leader, node = cluster.leader(), cluster.followers()[0]
    node.stop()
    os.sync()
    began = time.monotonic()
    shutil.copytree(node.data / "log", node.folder / "copy")
    os.sync()
    copying = time.monotonic() - began
    for folder in (node.data / "log", node.folder / "copy"):
        shutil.rmtree(folder)
    os.sync()
    changes = len(leader.lines("in-sync set changed", nodes=node.name))
    began = time.monotonic()
    node.launch()
    leader.wait_for_lines("in-sync set changed", changes + 1, nodes=node.name)
    seconds = time.monotonic() - began
    cluster.settle()
    return seconds, copying


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--faults", type=int, default=20, help="the number of each kind")
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--dir", default=tempfile.gettempdir(), help="a folder on the disk to measure")
    parts = ["log", "kafka", "owners", "growth", "start", "followers", "files", "peers", "memory"]
    parser.add_argument("--only", choices=parts, help="the files need root and FUSE")
    parser.add_argument("--chunks", type=int, default=1_000_000, help="for the memory; each takes a block and an inode")
    parser.add_argument("--rate", type=int, default=600, help="for the growth: requests a second")
    parser.add_argument("--megabytes", type=int, default=2000, help="for the start: the size of the larger log")
    options = parser.parse_args()
    if options.only in (None, "log"):
        measure_log(options)
    if options.only in (None, "kafka"):
        with tempfile.TemporaryDirectory(dir=options.dir) as folder:
            cluster_external.measure(f"{folder}/external", options.turns)
            cluster_kafka.measure(folder, options, seconds_without_writes, [kill, pause, transfer])
    for part, measure in (("growth", cluster_growth.measure), ("start", cluster_growth.measure_start)):
        if options.only in (None, part):
            with tempfile.TemporaryDirectory(dir=options.dir) as folder:
                measure(folder, options)
    for part, module in (("owners", cluster_owners), ("followers", cluster_followers), ("files", cluster_files)):
        if options.only in (None, part):
            with tempfile.TemporaryDirectory(dir=options.dir) as folder:
                module.measure(folder, options.turns)
    if options.only in (None, "peers"):
        rows = ["untar", "write", "read", "poke", "counts"]
        files.main(
            [*rows, "--peers=weed,moosefs,gluster,cluster", "--size=256", f"--turns={options.turns}", f"--dir={options.dir}"]
        )
    if options.only in (None, "memory"):
        with tempfile.TemporaryDirectory(dir=options.dir) as folder:
            cluster_files.measure_memory(folder, options.chunks)


def measure_log(options):
    with tempfile.TemporaryDirectory(dir=options.dir) as folder, Cluster(folder, 3, settings, fails_over=True) as cluster:
        subprocess.run(["cc", "-O2", "-o", f"{folder}/load", HERE / "kafka.c"], check=True)
        cluster.start()
        before = [usage(node)[0] for node in cluster.nodes]
        time.sleep(10)
        for node, seconds in zip(cluster.nodes, before):
            print(
                f"idle {node.name}, with etcd: {(usage(node)[0] - seconds) * 10:.1f} % of a core, {usage(node)[1]:.0f} MiB",
                flush=True,
            )

        def rate(node, connections, size=RECORD_BYTES, seconds=2):
            return float(run([f"{folder}/load", "produce", node.kafka, TOPIC, size, connections, seconds]).stdout.split()[0])

        with Node(f"{folder}/single") as single, etcd_cluster(folder) as etcd:
            single.settings = settings(single)
            wait("the single node", single.start().is_ready)
            for connections in (1, 64):
                rates = [
                    (rate(cluster.leader(), connections), rate(single, connections), put_rate(folder, etcd, connections))
                    for _ in range(options.turns)
                ]
                three, one, puts = (statistics.median(side) for side in zip(*rates))
                print(f"durable produce, {connections} connections: {three:,.0f}/s", end="; ")
                print(f"one node {one:,.0f}/s: {three / one:.2f}x; etcd {puts:,.0f}/s: {three / puts:.1f}x", flush=True)

        for fault in (kill, pause, transfer):
            seconds = [seconds_without_writes(cluster, fault) for _ in range(options.faults)]
            print(
                f"{fault.__name__} of the leader: median {statistics.median(seconds):.2f} s, at most {max(seconds):.2f} s",
                flush=True,
            )

        def log_bytes():
            return sum(path.stat().st_size for path in (cluster.leader().data / "log").rglob("*.log"))

        while log_bytes() < 1 << 30:
            rate(cluster.leader(), 4, size=500_000)
        cluster.settle()
        ours, copying = (statistics.median(side) for side in zip(*(seconds_to_catch_up(cluster) for _ in range(options.turns))))
        print(f"catching up with {log_bytes() >> 20} MiB: {ours:.1f} s; copying the files {copying:.1f} s: {copying / ours:.2f}x")


main()

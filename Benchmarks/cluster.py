"""A cluster of three nodes on this machine beside a single node: failover, durable writes, and the cost of idling.

`make bench-cluster` runs it. The load comes from kafka.c.
"""

import argparse
import os
import pathlib
import signal
import statistics
import subprocess
import tempfile
import time

import grpc

from System.cluster.history import TOPIC, LogClient
from System.harness import Node, free_port, wait
from System.harness.cluster import Cluster

HERE = pathlib.Path(__file__).parent


def settings(node):
    host = getattr(node, "host", "127.0.0.1")
    node.grpc, node.kafka = f"{host}:{free_port()}", f"{host}:{free_port()}"
    return {"grpc.listen": node.grpc, "kafka.listen": node.kafka, "access.anonymous": "manage", "topics": {TOPIC: {}}}


def seconds_without_writes(cluster, fault):
    """The time from a fault of the leader to the next write that another node acknowledges."""
    leader, follower = cluster.leader(), cluster.followers()[0]
    client = LogClient(follower.grpc)
    client.append("before")
    began = time.monotonic()
    undo = fault(leader, follower)
    # A connection through a paused leader stays open for seconds, so each attempt has a new one, as behind a load balancer.
    while True:
        client.close()
        client.channel = grpc.insecure_channel(follower.grpc, [("grpc.use_local_subchannel_pool", 1)])
        try:
            client.append("after", seconds=0.25)
            break
        except grpc.RpcError:
            assert time.monotonic() < began + 60, "no write for a minute"
    seconds = time.monotonic() - began
    client.close()
    undo()
    cluster.settle()
    return seconds


def kill(leader, follower):
    leader.kill()
    return leader.launch


def pause(leader, follower):
    os.killpg(leader.process.pid, signal.SIGSTOP)
    return lambda: os.killpg(leader.process.pid, signal.SIGCONT)


def transfer(leader, follower):
    leader.run("cluster", "transfer", follower.name)
    return lambda: None


def usage(node):
    """The CPU seconds and the resident MiB of a node with its etcd."""
    seconds = pages = 0
    for path in pathlib.Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = path.read_text().rpartition(")")[2].split()
        except OSError:
            continue
        if int(fields[2]) == node.process.pid:
            seconds += (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
            pages += int(fields[21])
    return seconds, pages * os.sysconf("SC_PAGESIZE") / (1 << 20)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--faults", type=int, default=20, help="the number of each kind")
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--dir", default=tempfile.gettempdir(), help="a folder on the disk to measure")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=options.dir) as folder, Cluster(folder, 3, settings) as cluster:
        subprocess.run(["cc", "-O2", "-o", f"{folder}/load", HERE / "kafka.c"], check=True)
        cluster.start()
        before = [usage(node)[0] for node in cluster.nodes]
        time.sleep(10)
        for node, seconds in zip(cluster.nodes, before):
            print(
                f"idle {node.name}, with etcd: {(usage(node)[0] - seconds) * 10:.1f} % of a core, {usage(node)[1]:.0f} MiB",
                flush=True,
            )

        with Node(f"{folder}/single") as single:
            single.settings = settings(single)
            wait("the single node", single.start().is_ready)
            for connections in (1, 64):

                def rate(node, connections=connections):
                    command = [f"{folder}/load", "produce", node.kafka, TOPIC, "100", str(connections), "2"]
                    return float(subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.split()[0])

                rates = [(rate(cluster.leader()), rate(single)) for _ in range(options.turns)]
                three, one = (statistics.median(side) for side in zip(*rates))
                print(
                    f"durable produce, {connections} connections: {three:,.0f}/s, one node {one:,.0f}/s: {three / one:.2f}x",
                    flush=True,
                )

        for fault in (kill, pause, transfer):
            seconds = [seconds_without_writes(cluster, fault) for _ in range(options.faults)]
            print(
                f"{fault.__name__} of the leader: median {statistics.median(seconds):.2f} s, at most {max(seconds):.2f} s",
                flush=True,
            )


main()

"""Nodes on a Kafka cluster: pushes with one node and with three, what each node spends on them, and the pauses after failures.

`make bench-cluster` runs it. The brokers are the Kafka ports of another cluster of three.
"""

import asyncio
import contextlib
import os
import statistics
import time

from System.clients import sync_client_peer as sync
from System.cluster.history import TOPIC
from System.harness import Cluster, free_port
from System.harness.postgres import Postgres
from System.sync.accounts import IdentityProvider

SECONDS, CLIENTS = 3, 192


def cpu_seconds(node):
    return node.cpu_nanoseconds("") / 1e9


async def push(ports, issuer):
    """Returns the number of pushes of all clients."""

    async def client(number):
        user = sync.User(issuer, f"user-{number}")
        connection, count = await sync.Connection.open(ports[number % len(ports)], user.token()), 0
        while time.monotonic() < end:
            result = await connection.call("push", space=user.space, changes=[sync.change(0, os.urandom(100))])
            assert result["ok"], result
            count += 1
        await connection.socket.close()
        return count

    end = time.monotonic() + SECONDS
    return sum(await asyncio.gather(*map(client, range(CLIENTS))))


def measure(folder, options, seconds_without_writes, faults):
    def start(name, count, further=None):
        cluster = Cluster(
            f"{folder}/{name}",
            count,
            lambda node: settings(node) | (further or {}),
            brokers=list(addresses.values()),
            fails_over=True,
        )
        cluster.prefix = f"{name}."
        return stack.enter_context(cluster).start()

    def settings(node):
        node.grpc, node.sync = f"{node.host}:{free_port()}", free_port()
        own = {"grpc.listen": node.grpc, "access.anonymous": "manage", "topics": {TOPIC: {}}, "sync.blobs.store": "none"}
        return own | {"sync.http.listen": f"127.0.0.1:{node.sync}", "sync.issuers": [provider.url]}

    def pushes(cluster):
        """The rate, and the CPU microseconds of a push on the leader and on a follower."""
        nodes = [cluster.leader(), *cluster.followers()]
        before = list(map(cpu_seconds, nodes))
        count = asyncio.run(push([node.sync for node in nodes], provider.url))
        spent = [(cpu_seconds(node) - seconds) / count * 1e6 for node, seconds in zip(nodes, before)]
        return count / SECONDS, spent[0], spent[-1]

    def compare(title, one, three):
        turns = [(*pushes(one), *pushes(three)) for _ in range(options.turns)]
        single, alone, _, rate, leader, follower = map(statistics.median, zip(*turns))
        print(
            f"on Kafka with {title}, {CLIENTS} clients: three nodes {rate:,.0f} pushes/s, one {single:,.0f}: {rate / single:.2f}x"
        )
        print(f"CPU of a push: one node {alone:.0f} µs; of three, the leader {leader:.0f} µs and a follower {follower:.0f} µs")

    def move_brokers(leader, follower):
        brokers.leader().run("cluster", "transfer", brokers.followers()[0].name, code=None)
        return brokers.settle

    provider, addresses = IdentityProvider(), {f"n{number}": f"127.0.0.{number}:{free_port()}" for number in (1, 2, 3)}
    provider.open()
    with contextlib.ExitStack() as stack:
        brokers = stack.enter_context(
            Cluster(f"{folder}/kafka", 3, lambda node: {"kafka.listen": addresses[node.name]}, fails_over=True)
        ).start()
        one, three = start("one", 1), start("three", 3)
        before = list(map(cpu_seconds, three.nodes))
        time.sleep(10)
        for node, seconds in zip(three.nodes, before):
            print(f"on Kafka, idle {node.name}: {(cpu_seconds(node) - seconds) * 10:.1f} % of a core", flush=True)
        compare("SQLite", one, three)
        for fault in (*faults, move_brokers):
            seconds = [seconds_without_writes(three, fault) for _ in range(options.faults)]
            print(
                f"on Kafka, {fault.__name__}: median {statistics.median(seconds):.2f} s, at most {max(seconds):.2f} s", flush=True
            )
        for node in [*one.nodes, *three.nodes]:
            node.kill()
        # PostgreSQL runs as another user.
        os.chmod(folder, 0o711)
        postgres = stack.enter_context(Postgres(f"{folder}/postgres", initdb=[]))

        def shared(name, count, partitions):
            tables = {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
            return start(name, count, tables | {"projections.postgres.schema": name, "sync.partitions": partitions})

        one = shared("alone", 1, 1)
        compare("PostgreSQL", one, shared("relayed", 3, 1))
        compare("PostgreSQL and a partition for each node", one, shared("spread", 3, 3))

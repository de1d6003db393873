"""Gateways on Kafka and PostgreSQL: the CPU time of the busiest of 1, 2 and 4 under the same load, and the start of a new one.

`make bench-cluster` runs it. The broker is the Apache Kafka in KAFKA_HOME, or else the Kafka port of another node.
"""

import asyncio
import contextlib
import os
import pathlib
import statistics
import time

from cluster_followers import push, usage
from System.clients import sync_client_peer as sync
from System.cluster.history import TOPIC
from System.harness import Cluster, free_port, wait
from System.harness.postgres import Postgres
from System.kafka.broker import new_broker
from System.sync.accounts import IdentityProvider

SECONDS, CLIENTS, PARTITIONS = 3, 256, 4
GOALS = {1: 1, 2: 0.65, 4: 0.4}


@contextlib.contextmanager
def gateways(folder):
    """Yields a cluster without nodes, and the URL of its identity provider."""

    def settings(node):
        node.sync = free_port()
        own = {"projections.store": "postgres", "projections.postgres.connection": postgres.address, "topics": {TOPIC: {}}}
        own |= {"sync.http.listen": f"127.0.0.1:{node.sync}", "sync.issuers": [provider.url]}
        return own | {"sync.blobs.store": "none", "sync.partitions": PARTITIONS}

    # PostgreSQL runs as another user.
    os.chmod(folder, 0o711)
    with contextlib.ExitStack() as stack:
        provider = stack.enter_context(contextlib.closing(IdentityProvider()))
        provider.open()
        broker = new_broker(pathlib.Path(folder) / "kafka").start()
        stack.callback(broker.kill)
        postgres = stack.enter_context(Postgres(f"{folder}/postgres", initdb=[]))
        yield stack.enter_context(Cluster(folder, 0, settings, fails_over=True, brokers=[broker.address])), provider.url


def add_gateway(cluster):
    node = cluster.put_on_kafka(cluster.new_node()).launch()
    node.wait_until("the gateway to be ready", node.is_ready)
    # Until then the gateway relays its clients to the leader.
    node.wait_for_lines("listening", module="sync")
    return node


async def pull(connection, user):
    await connection.call("pull", spaces=[{"id": user.space, "since": 0}])
    assert sum(name == "pull.record" for name, _ in connection.chunks) == 1, connection.chunks


async def at_rate(clients, operation, rate):
    """Each client has its moments in a fixed schedule. A client that is late catches up, so the number of operations is fixed."""

    async def client(number):
        for turn in range(number, rate * SECONDS, len(clients)):
            await asyncio.sleep(began + turn / rate - time.monotonic())
            await operation(*clients[number])

    began = time.monotonic()
    await asyncio.gather(*map(client, range(len(clients))))


async def connect(nodes, issuer):
    """Returns connections with their users, who have one record each. The choice of a node ignores the space."""

    async def client(number):
        user = sync.User(issuer, f"user-{len(nodes)}-{number}")
        connection = await sync.Connection.open(nodes[number % len(nodes)].sync, user.token(), ping_interval=None)
        await push(connection, user)
        return connection, user

    return await asyncio.gather(*map(client, range(CLIENTS)))


def is_spread(cluster):
    return all(node.metrics().get("varve_sync_led_partitions") == PARTITIONS / len(cluster.nodes) for node in cluster.nodes)


def measure(folder, options):
    def row(operation, clients):
        nodes, count = [cluster.leader(), *cluster.followers()], options.rate * SECONDS
        turns = [usage(nodes, lambda: runner.run(at_rate(clients, operation, options.rate))) for _ in range(options.turns)]
        costs = [statistics.median(spent) / count for spent in zip(*(spent for _, _, spent in turns))]
        reached = count / statistics.median(seconds for _, seconds, _ in turns)
        ratio = max(costs) / alone.setdefault(operation, costs[0])
        print(f"{operation.__name__}, {reached:,.0f} of {options.rate:,} a second, nodes: {len(nodes)}", end="; ")
        print(f"CPU µs, the leader first: {', '.join(f'{cost:.0f}' for cost in costs)}", end="; ")
        print(f"the busiest {ratio:.2f}x (goal: {GOALS[len(nodes)]})", flush=True)

    alone = {}
    with gateways(folder) as (cluster, issuer), asyncio.Runner() as runner:
        for count in GOALS:
            while len(cluster.nodes) < count:
                add_gateway(cluster)
            wait("evenly spread partitions", lambda: is_spread(cluster))
            clients = runner.run(connect(cluster.nodes, issuer))
            for operation in (pull, push):
                row(operation, clients)
            for connection, _ in clients:
                runner.run(connection.socket.close())


def measure_start(folder, options):
    with gateways(folder) as (cluster, _):
        leader, written = add_gateway(cluster), 0
        for size in (10, options.megabytes):
            for _ in range(written, size, 10):
                leader.run("log", "append", TOPIC, input=f"{os.urandom(250_000).hex()}\n" * 20)
            written, seconds = size, []
            for _ in range(options.turns):
                began = time.monotonic()
                node = add_gateway(cluster)
                seconds.append(time.monotonic() - began)
                node.stop()
            print(
                f"with a log of {size} MB, a new gateway is ready after {statistics.median(seconds):.1f} s (goal: 3)", flush=True
            )

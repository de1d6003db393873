"""The CPU time that the leader spends on an operation that is sent to a follower, beside one that is sent to the leader.

`make bench-cluster` runs it. The time of the third node shows what a node spends only on replication and on the chunks that it
holds. The times leave out etcd, PostgreSQL, and what an idle node spends.
"""

import asyncio
import contextlib
import json
import os
import pathlib
import re
import statistics
import time

from System.bangumi.servers import MANY_REQUESTS
from System.clients import sync_client_peer as sync
from System.cluster.applications import import_catalogue
from System.cluster.files import FilesCluster, credentials
from System.harness import free_port, run
from System.harness.postgres import Postgres
from System.sync.accounts import IdentityProvider

HERE = pathlib.Path(__file__).parent
SECONDS, CLIENTS, ROWS, PULLED_RECORDS = 1, 64, 1000, 10
# The files are together larger than a node's cache of stripes.
FILES, FILE_BYTES = 32, 4 << 20
DECLARATION = """-- @from orders
create table orders (id text not null, status text not null, primary key (id));
-- @on * (id text, status text)
insert into orders (id, status) values (:id, :status);
"""


def request(address, path, keys=1, headers=None, clients=CLIENTS):
    """Returns the number of responses. A `%d` in the path stands for a random key."""
    command = ["wrk", "-t1", f"-c{clients}", f"-d{SECONDS}s", "--timeout=60s", "-HUser-Agent: varve-bench/1"]
    command += [f"-H{name}: {value}" for name, value in (headers or {}).items()]
    output = run([*command, "-s", HERE / "tables.lua", f"http://{address}", "--", path, keys]).stdout
    assert not re.search("Non-2xx|Socket errors", output), output
    return int(re.search(r"(\d+) requests in", output)[1])


async def push(connection, user, records=1):
    result = await connection.call("push", space=user.space, changes=[sync.change(0, os.urandom(100)) for _ in range(records)])
    assert result["ok"], result


async def pull(connection, user):
    await connection.call("pull", spaces=[{"id": user.space, "since": 0}])
    assert sum(name == "pull.record" for name, _ in connection.chunks) == PULLED_RECORDS, connection.chunks


class SyncClients:
    """Connections that stay open, so that no measurement includes the check of a token."""

    def __init__(self, runner, nodes, issuer, name):
        self.runner, self.users = runner, [sync.User(issuer, f"{name}-{number}") for number in range(CLIENTS)]
        self.connections = {
            node: [runner.run(sync.Connection.open(node.sync, user.token(), ping_interval=None)) for user in self.users]
            for node in nodes
        }
        self.each(nodes[0], lambda connection, user: push(connection, user, PULLED_RECORDS))
        for node in nodes:
            self.each(node, pull)

    def each(self, node, operation):
        async def together():
            return await asyncio.gather(*map(operation, self.connections[node], self.users))

        return self.runner.run(together())

    def repeat(self, node, operation):
        """Returns the number of operations of all clients."""

        async def client(connection, user):
            count = 0
            while time.monotonic() < end:
                await operation(connection, user)
                count += 1
            return count

        end = time.monotonic() + SECONDS
        return sum(self.each(node, client))

    def close(self):
        for node in self.connections:
            self.each(node, lambda connection, user: connection.socket.close())


def usage(nodes, work):
    """Returns the result of the work, its seconds, and the CPU microseconds of each node."""
    began, before = time.monotonic(), [node.cpu_nanoseconds("") for node in nodes]
    result = work()
    return result, time.monotonic() - began, [(node.cpu_nanoseconds("") - was) / 1000 for node, was in zip(nodes, before)]


def compare(title, nodes, idle_rates, turns, load):
    def microseconds(target):
        count, seconds, spent = usage(nodes, lambda: load(target))
        return [(total - rate * seconds) / count for total, rate in zip(spent, idle_rates)]

    rows = [(microseconds(nodes[0])[0], *microseconds(nodes[1])) for _ in range(turns)]
    ratios = [row[1] / row[0] for row in rows]
    direct, leader, follower, third = map(statistics.median, zip(*rows))
    print(f"{title}: the leader spends {direct:,.0f} µs, and {leader:,.1f} µs through a follower", end=": ")
    print(f"{statistics.median(ratios):.2f}x [{min(ratios):.2f} .. {max(ratios):.2f}]", end="; ")
    print(f"that follower {follower:,.0f} µs, the third node {third:,.1f} µs", flush=True)


def measure_store(store, cluster, issuer, turns):
    import_catalogue(cluster.nodes[0])
    cluster.start().wait_for_disks()
    leader = cluster.leader()
    nodes = [leader, *cluster.followers()]

    def row(title, load):
        compare(f"{store}, {title}", nodes, idle_rates, turns, load)

    leader.run(
        "log", "append", "orders", input="".join(json.dumps({"id": str(key), "status": "placed"}) + "\n" for key in range(ROWS))
    )
    (leader.folder / "orders.sql").write_text(DECLARATION)
    leader.run("projections", "apply", "orders.sql")
    _, seconds, spent = usage(nodes, lambda: time.sleep(5))
    idle_rates = [total / seconds for total in spent]
    row("a row by its key", lambda node: request(node.rows, "/projections/orders/tables/orders/%d", ROWS))
    row("a subject of Bangumi", lambda node: request(node.bangumi, "/v0/subjects/1"))
    for title, operation in ((f"a pull of {PULLED_RECORDS} records", pull), ("a push", push)):
        with (
            asyncio.Runner() as runner,
            contextlib.closing(SyncClients(runner, nodes[:2], issuer, operation.__name__)) as clients,
        ):
            row(title, lambda node, operation=operation: clients.repeat(node, operation))

    cluster.store("/empty", b"")
    row("a download without chunks", lambda node: request(node.dav, "/empty", headers=credentials(leader)))
    for number in range(FILES):
        cluster.store(f"/{number}", os.urandom(FILE_BYTES))
    row(f"a download of {FILE_BYTES >> 20} MiB", lambda node: request(node.dav, "/%d", FILES, credentials(leader), clients=4))


def measure(folder, turns):
    def settings(node):
        node.sync, node.rows, node.bangumi = free_port(), f"{node.host}:{free_port()}", f"{node.host}:{free_port()}"
        return {
            "topics": {"orders": {}},
            "projections.http.listen": node.rows,
            "access.anonymous_projections": {"*": "tables"},
            "bangumi.http.listen": node.bangumi,
            "bangumi.requests.maximum": MANY_REQUESTS,
            "sync.http.listen": f"127.0.0.1:{node.sync}",
            "sync.issuers": [provider.url],
            "sync.blobs.store": "none",
            "files.stripe": "1MiB",
            "files.scrub.quick_interval": "1h",
        }

    provider = IdentityProvider()
    provider.open()
    with FilesCluster(f"{folder}/own", 3, settings) as cluster:
        measure_store("SQLite", cluster, provider.url, turns)
    # PostgreSQL runs as another user.
    os.chmod(folder, 0o711)
    with Postgres(f"{folder}/postgres") as postgres:
        shared = {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
        with FilesCluster(f"{folder}/shared", 3, lambda node: settings(node) | shared) as cluster:
            measure_store("PostgreSQL", cluster, provider.url, turns)

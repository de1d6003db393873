"""A sync client and a user of Bangumi behind nginx, and a captured database, each with the check of what it was told."""

import asyncio
import contextlib
import os
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor

from websockets.exceptions import WebSocketException

from ..bangumi.servers import MANY_REQUESTS
from ..bangumi.writers import ADD_USERS, USERS, Writer
from ..clients import sync_client_peer as sync
from ..harness import ROOT, wait
from ..harness.balancer import Balancer, gateways_of
from ..harness.mysql import MARIADB, MySQL
from ..sync.accounts import IdentityProvider

BANGUMI_PORT, SYNC_PORT = 3000, 5379
# It leaves the processor to the nodes.
PAUSE_SECONDS = 0.1
ORDERS = "SELECT id, changes FROM orders ORDER BY id"


def import_catalogue(node):
    users = node.folder / "users.sql"
    users.write_text("".join(f"{statement};\n" for statement in ADD_USERS))
    node.run("bangumi", "import", ROOT / "docs/examples/catalogue.sql", users, *node.arguments())


class Pusher:
    """Repeats each push under its id until it is confirmed, and pulls it through a new connection, which gets to another node."""

    def __init__(self, port, issuer, name="pusher", pause=PAUSE_SECONDS):
        self.port, self.user, self.records, self.pause = port, sync.User(issuer, name), [], pause

    @property
    def changes(self):
        return len(self.records)

    def call(self, method, is_done, **params):
        async def attempt():
            connection = await sync.Connection.open(self.port, self.user.token())
            try:
                result = await connection.call(method, **params)
            finally:
                connection.socket.transport.abort()
            return is_done(result) and (result, connection.chunks)

        return wait(f"a {method}", lambda: asyncio.run(attempt()), ignoring=(OSError, WebSocketException))

    def pull(self, since):
        _, chunks = self.call(
            "pull", lambda result: not isinstance(result, tuple), spaces=[{"id": self.user.space, "since": since}]
        )
        return [(data["cursor"], data["id"]) for name, data in chunks if name == "pull.record"]

    def push(self):
        def is_decided(result):
            return not isinstance(result, tuple) and result.get("error") != "internal"

        record, cursor = sync.change(0, os.urandom(100)), len(self.records) + 1
        result, _ = self.call("push", is_decided, space=self.user.space, changes=[record], op_id=os.urandom(16))
        assert result == {"ok": True, "cursor": cursor}, "a push was lost or doubled"
        assert self.pull(cursor - 1) == [(cursor, record["id"])], "a pull is stale"
        self.records.append((cursor, record["id"]))

    def run(self, is_over):
        while not is_over.wait(self.pause):
            self.push()


class Shop:
    """Changes a table that the cluster captures."""

    def __init__(self, folder, pause):
        self.mysql, self.changes, self.pause = MySQL(folder, MARIADB).start(), 0, pause
        self.mysql.sql("CREATE DATABASE shop", "CREATE TABLE shop.orders (id int PRIMARY KEY, changes int)")
        self.settings = {"canal.mysql.address": f"127.0.0.1:{self.mysql.port}", "canal.mysql.user": "root"}
        self.settings |= {"canal.tables": ["shop.*"], "canal.separate": True}

    def run(self, is_over):
        while not is_over.wait(self.pause):
            self.mysql.sql(
                f"INSERT INTO shop.orders VALUES ({self.changes}, 0)",
                f"UPDATE shop.orders SET changes = changes + 1 WHERE id = {self.changes // 2}",
            )
            self.changes += 1

    def check(self, node, postgres):
        """Call it when the changes have ended."""
        expected = [(int(key), int(changes)) for key, changes in self.mysql.sql(ORDERS, database="shop")]

        def has_them():
            if postgres:
                schema = postgres.query("SELECT max(table_schema) FROM information_schema.tables WHERE table_name = 'orders'")
                found = postgres.query(ORDERS.replace("orders", f"{schema.strip()}.orders")).split()
                return [tuple(map(int, row.split("|"))) for row in found] == expected
            with contextlib.closing(node.tables("canal_separate")) as tables:
                return tables.execute(ORDERS).fetchall() == expected

        node.wait_until(f"the orders on {node.name}", has_them, ignoring=sqlite3.Error)
        events = node.run("log", "cat", "canal_separate", "--json").stdout.splitlines()
        assert sum("RowChanged" in event for event in events) == 2 * self.changes


class Applications:
    """Configures the nodes of `Hosts` before their start. As a context, it keeps its clients at work."""

    def __init__(self, folder, cluster, partitions=1, pause=PAUSE_SECONDS):
        self.cluster, self.provider, self.shop = cluster, IdentityProvider(), Shop(folder / "mysql", pause)
        self.provider.open()
        for node in cluster.nodes:
            node.machine.forward(self.provider.port, self.shop.mysql.port)
            node.settings |= self.shop.settings | {"sync.blobs.store": "none", "sync.issuers": [self.provider.url]}
            node.settings |= {"sync.http.listen": f"{node.host}:{SYNC_PORT}", "bangumi.requests.maximum": MANY_REQUESTS}
            node.settings |= {"bangumi.http.listen": f"{node.host}:{BANGUMI_PORT}", "sync.partitions": partitions}
        import_catalogue(cluster.nodes[0])

        self.balancer = Balancer(folder, gateways_of(cluster.nodes))
        self.collector = Writer(USERS[0], self.balancer.ports["bangumi"], [1, 2, 3, 4], retries=True, pause=pause)
        port, count = self.balancer.ports["sync"], 2 * partitions - 1
        self.pushers = [Pusher(port, self.provider.url, f"pusher-{number}", count * pause) for number in range(count)]
        self.clients, self.is_over = [self.collector, *self.pushers, self.shop], threading.Event()

    def __enter__(self):
        self.pool = ThreadPoolExecutor(len(self.clients))
        self.futures = [self.pool.submit(self.run, client) for client in self.clients]
        return self

    def run(self, client):
        client.run(self.is_over)

    def __exit__(self, *error):
        self.is_over.set()
        self.pool.shutdown()

    def wait_for_changes(self, count=2):
        """Raises the error of a client that has failed."""
        goals = [client.changes + count for client in self.clients]

        def is_reached():
            for future in self.futures:
                if future.done():
                    future.result()
            return all(client.changes >= goal for client, goal in zip(self.clients, goals))

        wait("further changes", is_reached)

    def check(self, postgres=None):
        """`postgres` is the server with the tables, unless each node has its own."""
        for future in self.futures:
            future.result()
        for pusher in self.pushers:
            assert pusher.pull(0) == pusher.records
        found = self.collector.request(200, "GET", f"/v0/users/u{USERS[0]}/collections")["data"]
        assert {item["subject_id"]: item["rate"] for item in found} == {
            subject: change["rate"] for subject, change in self.collector.collections.items()
        }
        for node in self.cluster.nodes:
            self.shop.check(node, postgres)
        self.provider.close()

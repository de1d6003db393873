"""A captured database, and the checks that tests make on its mirror."""

import json
import sqlite3

from ..harness import free_port, get
from .node import CaptureNode


class Shop:
    """The database `shop` with the table `good`, and a node that captures it."""

    def __init__(self, folder, server, postgres):
        self.server, self.postgres, self.marker = server, postgres, 0
        server.sql("DROP DATABASE IF EXISTS shop", "CREATE DATABASE shop CHARACTER SET utf8mb4")
        self.sql("CREATE TABLE good (id int PRIMARY KEY)")
        settings = {
            "canal.mysql.user": "varve",
            "canal.debezium_prefix": "dbz",
        }
        if postgres:
            self.schema = f"s{free_port()}"
            settings |= {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
            settings["projections.postgres.schema"] = self.schema
        self.node = CaptureNode(folder / "node", server, ["shop.*"], settings)

    def sql(self, *statements):
        return self.server.sql(*statements, database="shop")

    def query(self, text):
        """The rows of a query on the mirror, as psql prints them."""
        if not self.postgres:
            rows = self.node.tables("canal").execute(text)
            return "\n".join("|".join("" if value is None else str(value) for value in row) for row in rows)
        schema = self.postgres.query(
            f"SELECT schemaname FROM pg_tables WHERE tablename = 'varve_canal_tables' AND schemaname LIKE '{self.schema}%'"
        )
        return self.postgres.query(f"SET search_path = {schema}; {text}").removeprefix("SET").strip()

    def expect(self, query, rows):
        def has_rows():
            assert self.query(query) == rows
            return True

        self.node.wait_until(query, has_rows, ignoring=(AssertionError, sqlite3.OperationalError))

    def messages(self, topic):
        records = map(json.loads, self.node.run("log", "cat", topic, "--json", code=None).stdout.splitlines())
        return [json.loads(record["value"])["after"] for record in records if record.get("value")]

    def catch_up(self):
        """Waits until a new row of `good` is in its mirror and in its topic, and no table is to be read."""
        # The snapshots of some tables may follow the first row.
        for _ in range(2):
            self.marker += 1
            self.sql(f"INSERT INTO good VALUES ({self.marker})")
            self.expect("SELECT max(id) FROM good", str(self.marker))
            self.node.wait_until("the snapshots", self.node.is_streaming)
        self.node.wait_until("the message", lambda: {"id": self.marker} in self.messages("dbz.shop.good"))

    def command(self, *arguments, **options):
        return self.node.run(*arguments, *self.node.arguments(), **options)

    def failures(self):
        status = json.loads(self.command("canal", "status", "--json").stdout)
        return {failure["table"]: failure["stage"] for failure in status["failed_tables"]}

    def expect_failure(self, table, stage, cause):
        """Waits until log, health, metrics and status report the table, and checks that the others go on."""
        self.node.wait_until("the failure", lambda: self.node.lines("table failed", table=table, stage=stage, cause=cause))
        self.catch_up()
        self.node.wait_until("the health", lambda: table in get(self.node.admin_port, "/readyz").decode(), ignoring=OSError)
        assert self.node.settle().metrics()[f'varve_canal_failed_tables{{stage="{stage}"}}'] == 1
        assert self.failures() == {table: stage}

    def expect_recovery(self):
        self.node.wait_until("the recovery", lambda: not self.failures())
        self.node.wait_until("the health", lambda: b"degraded" not in get(self.node.admin_port, "/readyz"), ignoring=OSError)

    def verify(self):
        self.node.stop()
        self.command("replay", "--verify", "--projection", "canal")

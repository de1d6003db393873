"""One node serves Bangumi's API from its log, and captures another database at the same time."""

import json
import sqlite3

import pytest

from ..harness import ROOT
from .servers import BangumiNode

EXAMPLES = ROOT / "docs/examples"
STOPPED = 69


@pytest.fixture
def shop(mysql):
    """The settings that capture a database with one order."""
    mysql.sql("DROP DATABASE IF EXISTS shop", "CREATE DATABASE shop")
    mysql.sql("CREATE TABLE orders (id int PRIMARY KEY)", "INSERT INTO orders VALUES (1)", database="shop")
    return {"canal.mysql.address": f"127.0.0.1:{mysql.port}", "canal.mysql.user": "root", "canal.tables": ["shop.*"]}


def wait_for_orders(node, *ids):
    def orders():
        tables = node.tables("canal_separate")
        try:
            return [number for (number,) in tables.execute("SELECT id FROM orders ORDER BY id")]
        finally:
            tables.close()

    node.wait_until("the orders", lambda: orders() == list(ids), ignoring=sqlite3.Error)


def collected(node):
    return [item["subject_id"] for item in node.client.status(200, "GET", "/v0/users/alice/collections")["data"]]


def test_imported_tables_stay_while_another_database_is_captured(folder, mysql, shop):
    node = BangumiNode(folder, shop | {"bangumi.codes": str(EXAMPLES / "codes")})
    node.import_dumps(EXAMPLES / "catalogue.sql")
    node.start()
    assert node.client.status(200, "GET", "/v0/subjects/1")["platform"] == "Broadcast series"
    node.client.status(202, "POST", "/v0/users/-/collections/1", {"type": 2}, token="example-token")
    mysql.sql("INSERT INTO shop.orders VALUES (2)")
    wait_for_orders(node, 1, 2)
    node.stop()
    # The commands find the capture without its configuration, and leave Bangumi's tables alone.
    assert json.loads(node.run("canal", "status", "--json").stdout)["tables"] == 1
    node.run("canal", "snapshot", "--yes")
    mysql.sql("INSERT INTO shop.orders VALUES (3)")
    node.start()
    wait_for_orders(node, 1, 2, 3)
    assert collected(node) == [1]
    node.stop()
    verified = node.run("replay", "--verify", *node.arguments()).stdout
    assert "catalogue" in verified and "canal_separate" in verified

    # Without the API the default is the other topic, to which the capture must not move unnoticed.
    node.settings["bangumi.http.listen"] = []
    node.launch().process.finish(code=STOPPED)
    assert "canal.separate: true to continue there" in node.process.output()


def test_tables_that_came_from_mysql_stay_while_another_database_is_captured(folder, database, shop):
    database.fill()
    node = BangumiNode(folder, shop | {"canal.tables": ["bangumi.*"]}).start()
    node.stop()
    node.settings |= shop
    node.launch().process.finish(code=STOPPED)
    assert "earlier changes went to canal" in node.process.output()
    node.settings["canal.separate"] = True
    node.run("bangumi", "take-over", "--accept-loss")
    node.start()
    node.client.status(202, "POST", "/v0/users/-/collections/7", {"type": 2}, token="token")
    wait_for_orders(node, 1)
    assert node.client.status(200, "GET", "/v0/users/ni/collections")["total"] == 1
    assert database.sql("SELECT interest_id FROM chii_subject_interests") == [], "the change is on the log"
    node.stop()
    node.run("replay", "--verify", *node.arguments())


def test_a_node_serves_from_mysql_without_tables_and_shows_codes_as_numbers(folder, database):
    server = {"bangumi.mysql.address": f"127.0.0.1:{database.fill().mysql.port}", "bangumi.mysql.user": "root"}
    node = BangumiNode(folder, server | {"bangumi.codes": str(folder)})
    node.launch().process.finish(code=78)
    assert "platform.go.json cannot be used" in node.process.output()
    del node.settings["bangumi.codes"]
    node.start()
    assert node.client.status(200, "GET", "/v0/subjects/7")["platform"] == "1"
    assert len(node.settle().lines("platforms, relations and staff positions are shown as numbers")) == 1
    node.client.status(202, "POST", "/v0/users/-/collections/7", {"type": 2}, token="token")
    assert database.sql("SELECT interest_subject_id FROM chii_subject_interests") == [("7",)]
    node.stop()
    assert "createdAt" in node.run("log", "cat", "timeline").stdout


def test_a_table_whose_capture_has_failed_is_not_exported(folder, database, shop):
    database.fill()
    node = BangumiNode(folder, shop | {"canal.tables": ["bangumi.*"]}).start()
    database.sql("ALTER TABLE chii_usergroup ADD `\u00e9` int, ADD `e\u0301` int")
    try:
        node.wait_until("the failure", lambda: "chii_usergroup failed" in node.run("canal", "status", code=None).stdout)
        node.stop()
    finally:
        database.sql("ALTER TABLE chii_usergroup DROP `\u00e9`, DROP `e\u0301`")
    refusal = node.run("bangumi", "export", "--data", node.data, code=65)
    assert "chii_usergroup lacks rows" in refusal.stderr and not refusal.stdout
    node.run("bangumi", "take-over", "--accept-loss")
    assert "INSERT" in node.run("bangumi", "export", "--data", node.data, "chii_subjects").stdout

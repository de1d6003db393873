"""Statements and transactions that the capture follows without reading or locking more than it has to."""

import contextlib
import json

import pymysql
import pytest

from ..harness.mysql import MARIADB, MYSQL_RELEASES, MySQL
from ..harness.postgres import Postgres
from .shop import Shop

NEWEST = MYSQL_RELEASES[-1]


@pytest.fixture(scope="module")
def servers(module_folder):
    servers = {release: MySQL(module_folder / release, release).start() for release in (NEWEST, MARIADB)}
    for server in servers.values():
        server.sql(
            "CREATE USER varve", "GRANT SELECT, RELOAD, LOCK TABLES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO varve"
        )
    return servers


def test_the_capture_continues_after_transactions_with_tags(folder, servers):
    shop = Shop(folder, servers[NEWEST], None)

    def insert(tag, number):
        shop.sql(f"SET gtid_next = 'AUTOMATIC:{tag}'", f"INSERT INTO good VALUES ({number})")

    insert("first", -1)
    shop.node.start_streaming()
    insert("Second_2", -2)
    shop.catch_up()
    shop.node.kill()
    insert("first", -3)
    shop.node.start()
    shop.catch_up()
    assert [row["id"] for row in shop.messages("dbz.shop.good")] == [-1, -2, 1, 2, -3, 3, 4]
    gtids = json.loads(shop.command("canal", "status", "--json").stdout)["gtids"]
    assert shop.sql(f"SELECT gtid_subtract('{gtids}', '') = @@gtid_executed") == [("1",)]


def test_the_authority_that_mysql_has_created_identifies_the_server(folder, servers):
    shop = Shop(folder, servers[NEWEST], None)
    shop.sql("CREATE USER secured IDENTIFIED BY 'a secret' REQUIRE SSL", "GRANT ALL ON *.* TO secured")
    shop.node.settings |= {"canal.mysql.user": "secured", "canal.mysql.password": "a secret"}
    own, other = shop.server.folder / "data/ca.pem", MySQL(folder / "other").folder / "data/ca.pem"
    both = folder / "both.pem"
    both.write_text((own.read_text() + other.read_text()).replace("\0", ""))
    for authorities in (other, both):
        shop.node.settings["canal.mysql.ca_file"] = str(authorities)
        shop.node.start().wait_until("the refusal", lambda: "was refused" in shop.node.run("status", code=None).stdout)
        shop.node.stop()
    shop.node.settings["canal.mysql.ca_file"] = str(own)
    shop.node.start_streaming()


def tables_read(shop):
    return [line["table"].removeprefix("shop.") for line in shop.node.settle().lines("table read")]


@pytest.mark.parametrize("release", [NEWEST, MARIADB])
def test_changes_that_were_rolled_back_are_undone_for_consumers(folder, servers, release):
    shop = Shop(folder, servers[release], None)
    shop.sql("CREATE TABLE t (id int PRIMARY KEY, v int)", "CREATE TABLE kept (id int PRIMARY KEY) ENGINE=MyISAM")
    shop.node.start_streaming()
    undone = ["INSERT INTO t VALUES (3, 3)", "UPDATE t SET v = 0", "DELETE FROM t WHERE id = 2"]
    first = ["BEGIN", "INSERT INTO kept VALUES (1)", "INSERT INTO t VALUES (1, 1), (2, 2)"]
    shop.sql(*first, "SAVEPOINT s", *undone, "ROLLBACK TO S", "INSERT INTO t VALUES (4, 4)", "COMMIT")
    shop.sql("BEGIN", "SAVEPOINT s", "INSERT INTO kept VALUES (2)", *undone, "ROLLBACK TO s", "COMMIT")
    shop.catch_up()
    rows = {}
    for record in map(json.loads, shop.node.run("log", "cat", "dbz.shop.t", "--json").stdout.splitlines()):
        change = json.loads(record.get("value") or "{}")
        if before := change.get("before"):
            assert rows.pop(before["id"]) == before["v"]
        if after := change.get("after"):
            rows[after["id"]] = after["v"]
    assert rows == {1: 1, 2: 2, 4: 4}
    assert shop.query("SELECT * FROM t").split() == ["1|1", "2|2", "4|4"]
    assert shop.query("SELECT * FROM kept").split() == ["1", "2"]
    assert tables_read(shop).count("t") == 1


def test_virtual_columns_and_sequences_leave_no_former_rows(folder, servers):
    shop = Shop(folder, servers[MARIADB], None)
    shop.sql("CREATE TABLE t (a int, r double AS (rand()))", "INSERT INTO t (a) VALUES (1), (1), (2)")
    shop.node.start_streaming()
    shop.sql("CREATE SEQUENCE numbers START WITH 7 NOCACHE", "DELETE FROM t WHERE a = 2", "UPDATE t SET a = nextval(numbers)")
    shop.catch_up()
    assert shop.query("SELECT a FROM t ORDER BY a").split() == ["7", "8"]
    assert shop.query("SELECT DISTINCT mirror FROM varve_canal_tables ORDER BY 1").split() == ["good", "t"]
    shop.verify()


def test_an_alter_that_fails_or_changes_a_new_default_leaves_the_mirror_right(folder, servers):
    shop = Shop(folder, servers[MARIADB], None)
    shop.sql("CREATE TABLE t (id int PRIMARY KEY, v int)", "INSERT INTO t VALUES (1, 0), (2, 0)")
    shop.node.start_streaming()
    with pytest.raises(pymysql.IntegrityError):
        shop.sql("SET binlog_alter_two_phase = 1", "ALTER TABLE t ADD UNIQUE (v), RENAME TO other")
    shop.sql("SET binlog_alter_two_phase = 1", "ALTER TABLE t ADD c varchar(9), ALTER c SET DEFAULT 'new'")
    shop.catch_up()
    assert shop.query("SELECT c FROM t").split() == ["new", "new"]


ADDITIONS = [
    "ADD INDEX (id)",
    "ADD a int NOT NULL DEFAULT -7 FIRST",
    "ALTER a SET DEFAULT 8",
    "ADD COLUMN b varchar(9) DEFAULT 'it''s' AFTER id, ADD c datetime, ADD INDEX (b)",
    "ADD d decimal(5,2) DEFAULT 1.5, ADD e decimal(30,10) NOT NULL DEFAULT '2', ADD f double NOT NULL, ADD g blob",
    "ADD h enum('x', 'y') DEFAULT 'y', ADD i text NOT NULL, ADD j bool DEFAULT TRUE, ADD k bigint DEFAULT 5000000000",
    "ADD l decimal(5,2), ADD m int",
]


@pytest.mark.parametrize("release, store", [(NEWEST, "sqlite"), (MARIADB, "postgres")])
def test_added_columns_get_the_values_that_a_snapshot_would_read(folder, servers, release, store):
    with Postgres(folder / "postgres") if store == "postgres" else contextlib.nullcontext() as postgres:
        shop = Shop(folder, servers[release], postgres)
        values = "9007199254740993, 0.1234567890123456, x'00ff', 7, 12345678901234567890.0000000001"
        for name, key in [("keyed", "PRIMARY KEY"), ("loose", "")]:
            shop.sql(f"CREATE TABLE {name} (id int {key}, v bigint, w double, x blob, y decimal(5,2), z decimal(30,10))")
            shop.sql(f"INSERT INTO {name} VALUES (1, {values}), (2, {values})")
        shop.node.start_streaming()
        # The catalogue is ahead of each statement when the node reads it.
        shop.node.stop()
        for name in ("keyed", "loose"):
            shop.sql(*(f"ALTER TABLE {name} {clauses}" for clauses in ADDITIONS), f"DELETE FROM {name} WHERE id = 2")
        shop.node.start_streaming()
        shop.catch_up()
        assert len(shop.messages("dbz.shop.keyed")) == len(shop.messages("dbz.shop.loose")) == 3
        rows = shop.query("SELECT * FROM keyed")
        assert shop.query("SELECT * FROM loose").rpartition("|")[0] == rows
        shop.command("canal", "snapshot", "shop.keyed")
        shop.catch_up()
        shop.node.wait_until("the snapshot", lambda: len(shop.messages("dbz.shop.keyed")) == 4)
        shop.catch_up()
        assert shop.query("SELECT * FROM keyed") == rows
        shop.verify()


def test_an_unknown_statement_affects_only_the_tables_that_it_names(folder, servers):
    shop = Shop(folder, servers[MARIADB], None)
    shop.sql("CREATE TABLE t (a int)")
    shop.node.start_streaming()
    shop.sql("CREATE OR REPLACE SEQUENCE shop.t")
    shop.catch_up()
    assert shop.query("SELECT mirror FROM varve_canal_tables WHERE is_current = 1") == "good"
    assert sorted(tables_read(shop)) == ["good", "t"]


def test_mysql_is_locked_globally_only_if_a_table_cannot_be_locked(folder, servers):
    def global_locks():
        return int(shop.sql("SHOW GLOBAL STATUS LIKE 'Com_flush'")[0][1])

    shop = Shop(folder, servers[NEWEST], None)
    shop.sql("CREATE TABLE t (a int)", "INSERT INTO t VALUES (1)")
    before = global_locks()
    shop.node.start_streaming()
    shop.sql("ALTER TABLE t CHANGE a b int")
    shop.expect("SELECT b FROM t", "1")
    shop.catch_up()
    assert global_locks() == before
    reads = tables_read(shop).count("t")
    with shop.server.connect("shop") as connection:
        connection.begin()
        connection.query("INSERT INTO t VALUES (2)")
        shop.command("canal", "snapshot", "shop.t")
        shop.catch_up()
        shop.node.wait_for_lines("table read", reads + 1, table="shop.t")
        connection.commit()
    shop.expect("SELECT b FROM t ORDER BY b", "1\n2")


def test_an_account_without_the_global_lock_reads_many_tables(folder, servers):
    shop = Shop(folder, servers[NEWEST], None)
    shop.sql("CREATE USER hosted", "GRANT SELECT, LOCK TABLES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO hosted")
    shop.sql(*(f"CREATE TABLE t{number} (a int)" for number in range(17)))
    shop.node.settings["canal.mysql.user"] = "hosted"
    shop.node.start_streaming()
    assert len(tables_read(shop)) == 18


def test_a_table_is_read_at_the_beginning_of_a_binlog_file_without_global_ids(folder):
    shop = Shop(folder, MySQL(folder / "server", options=["--gtid-mode=OFF"]).start(), None)
    shop.node.settings["canal.mysql.user"] = "root"
    shop.node.start_streaming().stop()
    shop.sql("FLUSH BINARY LOGS")
    shop.command("canal", "snapshot", "shop.good")
    shop.node.start_streaming()
    shop.catch_up()
    assert shop.query("SELECT id FROM good").split() == ["1", "2"]

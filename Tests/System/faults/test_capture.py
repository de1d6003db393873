"""Change data capture with unusual tables, unusual settings of the server, and the data directory of another use."""

import json
import shutil

import pytest

from ..capture.node import CaptureNode
from ..capture.shop import Shop
from ..harness import ROOT, Node, free_port, wait
from ..harness.mysql import MARIADB, MYSQL_RELEASES, MySQL
from ..harness.postgres import Postgres

STORES = pytest.mark.parametrize("store", ["sqlite", "postgres"])
LONG_NAME = "用" * 21


@pytest.fixture(scope="module", params=[MARIADB, pytest.param(MYSQL_RELEASES[0], marks=pytest.mark.long)])
def server(request, module_folder):
    server = MySQL(module_folder / request.param, request.param, ["--max-allowed-packet=256M", "--secure-file-priv="]).start()
    # The account of docs/guides/capture.md, which sees less of the catalogue than root.
    server.sql("CREATE USER varve", "GRANT SELECT, RELOAD, LOCK TABLES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO varve")
    return server


@pytest.fixture(scope="module")
def postgres(module_folder):
    with Postgres(module_folder / "postgres") as server:
        yield server


@pytest.fixture
def store():
    return "sqlite"


@pytest.fixture
def shop(request, folder, server, store):
    return Shop(folder, server, request.getfixturevalue("postgres") if store == "postgres" else None)


# Statements, a query on the mirror, and its rows.
UNUSUAL_TABLES = [
    ("CREATE TABLE Good (x int PRIMARY KEY, y int); INSERT INTO Good VALUES (1, 2)", 'SELECT * FROM "Good_2"', "1|2"),
    ("CREATE TABLE low (x int); INSERT INTO low VALUES (3); RENAME TABLE low TO Low", 'SELECT x FROM "Low"', "3"),
    ("CREATE TABLE sqlite_sequence (x int); INSERT INTO sqlite_sequence VALUES (4)", "SELECT x FROM _sqlite_sequence", "4"),
    ("CREATE TABLE pg_class (xmin int); INSERT INTO pg_class VALUES (5)", "SELECT xmin_2 FROM _pg_class", "5"),
    ("CREATE TABLE good_pkey (x int); INSERT INTO good_pkey VALUES (6)", "SELECT x FROM good_pkey_", "6"),
    ("CREATE TABLE own (varve_row int); INSERT INTO own VALUES (7), (7)", "SELECT varve_row FROM own", "7\n7"),
    ('CREATE TABLE odd (`a"b` int PRIMARY KEY, `DECIMAL` int); INSERT INTO odd VALUES (8, 9)', "SELECT * FROM odd", "8|9"),
    (f"CREATE TABLE {LONG_NAME}户 (x int); INSERT INTO {LONG_NAME}户 VALUES (10)", f"SELECT x FROM {LONG_NAME}户", "10"),
    (
        f"CREATE TABLE {LONG_NAME}单 ({LONG_NAME}a int PRIMARY KEY, {LONG_NAME}b int); INSERT INTO {LONG_NAME}单 VALUES (11, 12)",
        f"SELECT * FROM {'用' * 17}_2",
        "11|12",
    ),
    (
        f"CREATE TABLE wide ({', '.join(f'c{number} tinyint' for number in range(1000))}); "
        "INSERT INTO wide (c999) VALUES (13), (14); DELETE FROM wide WHERE c999 = 13",
        "SELECT c999 FROM wide",
        "14",
    ),
    ("CREATE TABLE `\u00c9` (x int); INSERT INTO `\u00c9` VALUES (18)", 'SELECT x FROM "\u00c9"', "18"),
    ("CREATE TABLE `E\u0301` (y int); INSERT INTO `E\u0301` VALUES (19)", 'SELECT y FROM "E\u0301_2"', "19"),
    ("ALTER TABLE `E\u0301` ADD z int DEFAULT 20", 'SELECT y, z FROM "E\u0301_2"', "19|20"),
    ("DROP TABLE `E\u0301`; UPDATE `\u00c9` SET x = 21", 'SELECT x FROM "\u00c9"', "21"),
    ("CREATE TABLE renamed (a int); INSERT INTO renamed VALUES (15)", "SELECT a FROM renamed", "15"),
    ("ALTER TABLE renamed CHANGE a b int", "SELECT b FROM renamed", "15"),
    ("CREATE TABLE typed (a varchar(5)); INSERT INTO typed VALUES ('16')", "SELECT a FROM typed", "16"),
    ("ALTER TABLE typed MODIFY a int", "SELECT a + 1 FROM typed", "17"),
]


@STORES
def test_tables_with_unusual_names_and_shapes_are_mirrored(shop):
    shop.node.start_streaming()
    for statements, query, rows in UNUSUAL_TABLES:
        shop.sql(*statements.split("; "))
        shop.expect(query, rows)
    shop.catch_up()
    assert shop.failures() == {}
    topics = [json.loads(line)["topic"] for line in shop.node.run("log", "topic", "list", "--json").stdout.splitlines()]
    escaped = [shop.messages(topic)[0] for topic in topics if topic.startswith("dbz.shop.___")]
    assert sorted(escaped, key=len) == [{"x": 10}, {f"{LONG_NAME}a": 11, f"{LONG_NAME}b": 12}]
    shop.verify()


def test_a_limit_on_the_rows_of_queries_does_not_cut_a_snapshot_short(shop):
    shop.sql("CREATE TABLE many (id int PRIMARY KEY)", "INSERT INTO many VALUES (1), (2), (3)")
    shop.sql("SET GLOBAL sql_select_limit = 2")
    try:
        shop.node.start_streaming()
    finally:
        shop.sql("SET GLOBAL sql_select_limit = DEFAULT")
    shop.catch_up()
    assert shop.query("SELECT count(*) FROM many") == "3"


def test_a_table_that_the_account_cannot_read_completely_fails_alone(shop):
    shop.sql(
        "CREATE TABLE partly (id int PRIMARY KEY, secret int)",
        "CREATE TABLE hidden (id int PRIMARY KEY)",
        "INSERT INTO partly VALUES (1, 2)",
        "INSERT INTO hidden VALUES (1)",
        "DROP USER IF EXISTS narrow",
        "CREATE USER narrow",
        "GRANT RELOAD, LOCK TABLES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO narrow",
        "GRANT SELECT ON shop.good TO narrow",
        "GRANT SELECT (id) ON shop.partly TO narrow",
    )
    shop.node.settings["canal.mysql.user"] = "narrow"
    shop.node.start_streaming()
    shop.expect_failure("shop.partly", "source", "GRANT SELECT ON")
    shop.sql("INSERT INTO hidden VALUES (2)", "UPDATE partly SET secret = 3")
    shop.catch_up()
    assert shop.failures() == {"shop.partly": "source", "shop.hidden": "source"}

    shop.sql("GRANT SELECT ON shop.* TO narrow")
    shop.command("canal", "snapshot", "shop.partly", "shop.hidden")
    shop.expect_recovery()
    shop.expect("SELECT * FROM partly", "1|3")
    shop.expect("SELECT id FROM hidden", "1\n2")
    shop.verify()


def test_the_binlog_and_the_catalogue_agree_on_a_table(shop):
    """Otherwise each change would make the node read the whole table again."""
    shop.sql(
        "CREATE TABLE unique_key (a int NOT NULL, c int, b int NOT NULL, UNIQUE (b, a))",
        "CREATE TABLE places (g geometry, name varchar(9) CHARACTER SET latin1, other varchar(9))",
    )
    shop.node.start_streaming()
    shop.sql("INSERT INTO unique_key VALUES (1, 2, 3)", "INSERT INTO places VALUES (NULL, 'é', '汉')")
    shop.catch_up()
    assert shop.query("SELECT name, other FROM places") == "é|汉"
    assert len(shop.node.wait_for_lines("table read", 3)) == 3
    shop.verify()


@STORES
def test_decimals_are_numbers_and_indexes_are_mirrored(shop, store):
    wide = ["12345678901234567890.0000000001", "12345678901234567890.0000000002"]
    shop.sql(
        "CREATE TABLE payment (id int PRIMARY KEY, amount decimal(5,2), note text, KEY (amount, id), KEY (note(9)))",
        "INSERT INTO payment (id, amount) VALUES (1, 9.25), (2, 11.5), (3, -20), (4, NULL)",
        "CREATE TABLE ledger (total decimal(30,10) PRIMARY KEY)",
        "CREATE TABLE loose (amount decimal(5,2) ZEROFILL, total decimal(30,10) ZEROFILL)",
        "INSERT INTO loose VALUES (0.1, 0.1), (0.1, NULL), (0.25, 7)",
    )
    shop.node.start_streaming()
    shop.sql(
        f"INSERT INTO ledger VALUES ({wide[0]}), ({wide[1]}), (9), (-3)",
        f"DELETE FROM ledger WHERE total = {wide[0]}",
        "DELETE FROM loose WHERE amount = 0.1",
        "CREATE INDEX by_id ON payment (id, amount)",
    )
    shop.catch_up()
    assert shop.query("SELECT sum(amount), min(id) FROM payment") == "0.75|1"
    assert shop.query("SELECT id FROM payment WHERE amount > 10") == "2"
    assert shop.query("SELECT total_exact FROM ledger ORDER BY total").split() == ["-3.0000000000", "9.0000000000", wide[1]]
    assert shop.query("SELECT amount, total_exact FROM loose") == "0.25|7.0000000000"
    if store == "postgres":
        assert shop.query("SELECT max(total) FROM ledger") == wide[1]
        indexes = shop.query("SELECT indexdef FROM pg_indexes WHERE tablename = 'payment' AND schemaname = current_schema()")
    else:
        indexes = shop.query("SELECT sql FROM sqlite_schema WHERE type = 'index' AND tbl_name = 'payment'").replace('"', "")
    assert "(amount, id)" in indexes and "(id, amount)" in indexes and "note" not in indexes
    assert len(shop.node.wait_for_lines("table read", table="shop.payment")) == 1
    shop.verify()


def test_foreign_key_actions_are_warned_of(shop):
    child = "CREATE TABLE {} (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES good (id) {})"
    shop.sql(child.format("first", "ON DELETE CASCADE"), child.format("harmless", "ON DELETE RESTRICT"))
    shop.node.start_streaming()
    shop.sql(child.format("later", "ON UPDATE CASCADE"))
    shop.catch_up()
    warnings = shop.node.wait_for_lines("foreign key action", 2)
    assert [(line["table"], line["constraint"][-17:]) for line in warnings] == [
        ("shop.first", "ON DELETE CASCADE"),
        ("shop.later", "ON UPDATE CASCADE"),
    ]


def test_a_table_in_an_unknown_character_set_fails_alone_until_it_is_converted(shop):
    shop.sql("CREATE TABLE old (id int PRIMARY KEY, name text CHARACTER SET dec8)")
    shop.node.start_streaming()
    shop.sql("INSERT INTO old VALUES (1, 'é')")
    shop.expect_failure("shop.old", "source", "dec8")
    shop.node.kill()
    shop.node.start()
    shop.expect_failure("shop.old", "source", "dec8")
    shop.sql("ALTER TABLE old CONVERT TO CHARACTER SET utf8mb4")
    shop.expect("SELECT * FROM old", "1|é")
    shop.expect_recovery()


# Statements of a session, and the values of `v` that they leave in `t`, which had 1 and 2.
CHANGES_WITHOUT_ROWS = [
    (["ALTER TABLE t DROP v, ADD v int DEFAULT 7, ALGORITHM = COPY"], "7 7"),
    (["ALTER TABLE parts EXCHANGE PARTITION p0 WITH TABLE t"], "9"),
    (["SET binlog_format = 'STATEMENT'", "INSERT INTO triggering VALUES (1)"], "10"),
    (["SET binlog_format = 'STATEMENT'", "LOAD DATA INFILE '{file}' INTO TABLE t"], "10 11"),
    (["SET NAMES gbk", "RENAME TABLE t TO old, `用户` TO t".encode("gbk")], "12"),
]


def test_statements_that_change_rows_without_events_make_the_node_read_tables_again(shop, folder):
    (folder / "rows").write_text("5\t11\n")
    shop.sql(
        "CREATE TABLE t (id int PRIMARY KEY, v int) SELECT 1 id, 1 v UNION SELECT 2, 2",
        "CREATE TABLE parts (id int PRIMARY KEY, v int) PARTITION BY HASH (id) PARTITIONS 1 SELECT 3 id, 9 v",
        "CREATE TABLE 用户 SELECT 12 v",
        "CREATE TABLE triggering (id int)",
        "CREATE TRIGGER counts AFTER INSERT ON triggering FOR EACH ROW UPDATE t SET v = v + 1",
    )
    shop.node.start_streaming()
    snapshots = len(shop.node.settle().lines("reading tables"))
    shop.sql("ANALYZE TABLE t", "OPTIMIZE TABLE t", "FLUSH TABLES", "ALTER TABLE t FORCE", "CREATE VIEW seen AS SELECT 1")
    shop.catch_up()
    assert len(shop.node.settle().lines("reading tables")) == snapshots
    for statements, values in CHANGES_WITHOUT_ROWS:
        shop.sql(*(text.format(file=folder / "rows") if "LOAD" in str(text) else text for text in statements))
        shop.expect("SELECT v FROM t ORDER BY v", values.replace(" ", "\n"))


def test_prepared_transactions_outlast_snapshots_and_restarts(shop, server):
    def prepare(name, statement):
        with server.connect("shop") as connection, connection.cursor() as cursor:
            for text in (f"XA START '{name}'", statement, f"XA END '{name}'", f"XA PREPARE '{name}'"):
                cursor.execute(text)
        # Another session can finish the transaction only when the server and InnoDB have both let go of this one.
        number = connection.thread_id()
        wait(
            "the end of the session",
            lambda: (
                not server.sql(f"SELECT 1 FROM information_schema.processlist WHERE id = {number}")
                and f" thread id {number}," not in server.sql("SHOW ENGINE INNODB STATUS")[0][2]
            ),
        )

    def finish(statement, rows):
        shop.sql(statement)
        shop.catch_up()
        assert shop.query("SELECT id FROM t ORDER BY id").split() == rows.split()

    shop.sql("CREATE TABLE t (id int PRIMARY KEY)")
    prepare("first", "INSERT INTO t VALUES (1)")
    shop.node.start_streaming()
    finish("XA COMMIT 'first'", "1")

    prepare("kept", "INSERT INTO t VALUES (2)")
    prepare("undone", "INSERT INTO t VALUES (3)")
    finish("DO 0", "1 2 3")
    shop.node.stop()
    shop.node.start_streaming()
    # The snapshot that follows the rollback does not see the other transaction either.
    finish("XA ROLLBACK 'undone'", "1")
    finish("XA COMMIT 'kept'", "1 2")

    snapshots = len(shop.node.lines("reading tables"))
    prepare("usual", "INSERT INTO t VALUES (4)")
    finish("XA COMMIT 'usual'", "1 2 4")
    assert len(shop.node.settle().lines("reading tables")) == snapshots
    shop.verify()


def test_a_temporary_table_is_not_taken_for_the_table_that_it_hides(shop, server):
    shop.sql("CREATE TABLE t (id int PRIMARY KEY) SELECT 1 id")
    shop.node.start_streaming()
    for mode, statement in [
        ("STATEMENT", "TRUNCATE t"),
        ("STATEMENT", "ALTER TABLE t RENAME TO u"),
        ("ROW", "RENAME TABLE t TO u"),
    ]:
        # MySQL would rename the real table.
        if mode == "ROW" and server.release != MARIADB:
            continue
        shop.sql(f"SET binlog_format = {mode}", "CREATE TEMPORARY TABLE t (id int)", statement)
        shop.catch_up()
        assert shop.query("SELECT id FROM t") == "1"
    shop.verify()


def test_a_table_that_is_selected_again_gets_the_changes_that_it_has_missed(shop):
    shop.sql("CREATE TABLE t (id int PRIMARY KEY) SELECT 1 id", "CREATE TABLE u (id int PRIMARY KEY)")
    shop.node.start_streaming()
    shop.node.stop()
    shop.node.settings["canal.tables"] = ["shop.*", "!shop.t", "!shop.u"]
    shop.node.start_streaming()
    shop.sql("UPDATE t SET id = 2", "INSERT INTO u VALUES (3)", "RENAME TABLE u TO v")
    shop.catch_up()
    assert shop.query("SELECT t.id, v.id FROM t, v") == "1|3"
    shop.node.stop()
    shop.node.settings["canal.tables"] = ["shop.*"]
    shop.node.start_streaming()
    shop.expect("SELECT id FROM t", "2")
    shop.verify()


def test_a_table_whose_keys_could_be_confused_fails_alone(shop):
    table = "CREATE TABLE {} (id varchar(9) COLLATE {}_bin PRIMARY KEY, v int)"
    sets = {"zero": "utf8mb4", "twins": "cp932", "unassigned": "gbk", "dashes": "gbk"}
    shop.sql(*(table.format(*pair) for pair in sets.items()))
    # The server and the C library have different characters for the keys of `dashes`.
    shop.sql("INSERT INTO unassigned VALUES (x'aaa1', 1)", "INSERT INTO dashes VALUES (x'a1a4', 1), (x'a1aa', 2)")
    shop.node.start_streaming()
    shop.sql("INSERT INTO zero VALUES (x'6100', 1)", "INSERT INTO twins VALUES (x'8790', 1)", "UPDATE dashes SET v = v + 10")
    shop.catch_up()
    assert shop.query("SELECT v FROM dashes ORDER BY v") == "11\n12"
    assert shop.failures() == {"shop.zero": "source", "shop.twins": "source", "shop.unassigned": "source"}
    shop.node.wait_for_lines("table failed", 3, cause="key column id")


def test_a_table_whose_values_a_query_cannot_tell_apart_fails_alone(shop, server):
    shop.sql("CREATE TABLE blank (id enum('', 'a') PRIMARY KEY)", "CREATE TABLE fine (id int PRIMARY KEY, e enum('', 'a'))")
    failed = {"shop.blank": "source"}
    if server.release == MARIADB:
        shop.sql("CREATE TABLE short (id int PRIMARY KEY, y year(2))")
        failed["shop.short"] = "source"
    shop.node.start_streaming()
    shop.sql("INSERT INTO blank VALUES ('a')")
    shop.catch_up()
    assert shop.failures() == failed


def test_a_snapshot_has_the_same_floating_point_numbers_as_the_binlog(shop):
    shop.sql("CREATE TABLE t (d double(10,2), f float(10,2))", "INSERT INTO t VALUES (1.14, 1.14), (-0.07, -0.07)")
    shop.node.start_streaming()
    shop.sql("DELETE FROM t")
    shop.catch_up()
    assert shop.query("SELECT count(*) FROM t") == "0"


def test_merge_tables_and_tables_with_equivalent_columns_fail_alone(shop):
    shop.sql("CREATE TABLE part (x int) ENGINE=MyISAM", "CREATE TABLE whole (x int) ENGINE=MERGE UNION=(part)")
    shop.node.start_streaming()
    shop.sql("CREATE TABLE accents (`\u00e9` int, `e\u0301` int PRIMARY KEY)", "INSERT INTO accents VALUES (1, 2)")
    shop.catch_up()
    assert shop.failures() == {"shop.whole": "source", "shop.accents": "source"}


def test_a_replica_that_does_not_log_what_it_replicates_is_warned_of(folder):
    server = MySQL(folder / "server", MARIADB, ["--log-slave-updates=0"]).start()
    server.sql(f"CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {free_port()}", "START SLAVE")
    with CaptureNode(folder / "node", server, ["shop.*"]) as node:
        node.start_streaming()
        node.wait_for_lines("the server is a replica", remedy="log_slave_updates")


def test_the_servers_options_for_names_and_databases_are_respected(folder):
    server = MySQL(folder / "server", MARIADB, ["--lower-case-table-names=1", "--binlog-ignore-db=ignored"]).start()
    shop = Shop(folder, server, None)
    shop.sql("CREATE DATABASE ignored", "CREATE TABLE ignored.t (v int)", "CREATE TABLE t SELECT 1 v")
    shop.node.settings |= {"canal.mysql.user": "root", "canal.tables": ["shop.*", "ignored.*"]}
    shop.node.start_streaming()
    shop.expect("SELECT v FROM shop_t", "1")
    shop.sql("TRUNCATE SHOP.T")
    shop.expect("SELECT v FROM shop_t", "")
    assert shop.failures() == {"ignored.t": "source"}


@pytest.mark.parametrize("seconds, cause", [(1, "another file has this name"), (0, "the file has another event")])
def test_a_binlog_that_was_reset_is_not_taken_for_the_old_one(shop, seconds, cause):
    def reset(time):
        shop.sql(f"SET timestamp = {time}", "RESET MASTER")

    reset(1_700_000_000)
    shop.node.start_streaming()
    shop.catch_up()
    shop.node.stop()
    reset(1_700_000_000 + seconds)
    # Transactions of the same size lead through the old position.
    shop.sql(*(f"INSERT INTO good VALUES ({-number})" for number in range(1, 5)))
    shop.node.start()
    shop.node.wait_for_lines("capturing changes failed", cause=cause)
    shop.node.run("canal", "snapshot", "--yes")
    shop.expect("SELECT count(*) FROM good", "6")


def test_a_reset_is_noticed_if_nothing_was_read_after_the_snapshot(shop):
    shop.sql("SET timestamp = 1700000000", "RESET MASTER", "INSERT INTO good VALUES (-1)")
    shop.node.start_streaming()
    shop.node.stop()
    shop.sql("SET timestamp = 1700000000", "RESET MASTER", "INSERT INTO good VALUES (-2)", "INSERT INTO good VALUES (-3)")
    shop.node.start()
    shop.node.wait_for_lines("capturing changes failed", cause="the file has another event")


def test_a_row_that_is_too_large_fails_alone(shop):
    shop.sql("CREATE TABLE large (id int PRIMARY KEY, content longblob)")
    shop.node.start_streaming()
    shop.sql("INSERT INTO large VALUES (1, repeat('x', 70000000)), (2, 'x')")
    shop.expect_failure("shop.large", "source", "more than")
    snapshots = len(shop.node.lines("reading tables"))
    shop.node.run("canal", "snapshot", "shop.large")
    shop.node.wait_until("the snapshot", lambda: len(shop.node.lines("reading tables")) > snapshots)
    shop.expect_failure("shop.large", "source", "more than")
    shop.sql("DELETE FROM large WHERE id = 1")
    shop.node.run("canal", "snapshot", "shop.large")
    shop.expect("SELECT id FROM large", "2")
    shop.expect_recovery()


def test_a_table_that_sqlite_refuses_fails_alone_until_it_is_excluded(shop):
    shop.node.start_streaming()
    shop.sql(f"CREATE TABLE wide ({', '.join(f'c{number} tinyint' for number in range(2001))}) ENGINE=MyISAM")
    shop.sql("INSERT INTO wide (c0) VALUES (1)")
    shop.expect_failure("shop.wide", "mirror", "too many columns")
    assert shop.messages("dbz.shop.wide")[0]["c0"] == 1
    shop.verify()
    shop.node.settings["canal.tables"] = ["shop.*", "!shop.wide"]
    shop.node.start()
    shop.expect_recovery()


@pytest.mark.parametrize("store", ["postgres"])
def test_a_row_that_postgres_refuses_fails_alone_until_its_table_is_read_again(shop):
    shop.sql("CREATE TABLE pages (url text, PRIMARY KEY (url(9)))")
    shop.node.start_streaming()
    key = "concat(" + ", ".join(f"sha2({number}, 512)" for number in range(60)) + ")"
    shop.sql(f"INSERT INTO pages VALUES ('before'), ({key}), ('after')")
    shop.expect_failure("shop.pages", "mirror", "index row")
    shop.verify()
    shop.node.start()
    shop.expect_failure("shop.pages", "mirror", "index row")
    shop.sql("DELETE FROM pages WHERE length(url) > 9")
    shop.node.run("canal", "snapshot", "shop.pages")
    shop.expect("SELECT url FROM pages ORDER BY url", "after\nbefore")
    shop.expect_recovery()
    shop.verify()


def test_a_debezium_topic_that_refuses_messages_fails_alone_and_loses_none(shop):
    shop.sql("CREATE TABLE notes (id int PRIMARY KEY, note text)")
    shop.node.start_streaming()
    shop.node.run("log", "topic", "create", "dbz.shop.notes", "--record-bytes-maximum", "2KiB")
    for number, length in enumerate([1, 5000, 2]):
        shop.sql(f"INSERT INTO notes VALUES ({number}, repeat('x', {length}))")
    shop.expect_failure("shop.notes", "debezium", "dbz.shop.notes")
    shop.node.kill()
    shop.node.start()
    shop.expect_failure("shop.notes", "debezium", "dbz.shop.notes")
    shop.node.run("log", "topic", "alter", "dbz.shop.notes", "--record-bytes-maximum", "1MiB")
    shop.expect_recovery()
    shop.catch_up()
    assert [len(row["note"]) for row in shop.messages("dbz.shop.notes")] == [1, 5000, 2]
    assert [row["id"] for row in shop.messages("dbz.shop.good")] == list(range(1, shop.marker + 1))


def test_debezium_topics_miss_no_change_after_canal_is_restored_from_an_older_copy(shop):
    node, topic, backup = shop.node, shop.node.data / "log/canal-0", shop.node.folder / "backup"
    node.start_streaming()
    shop.catch_up()
    node.stop()
    shutil.copytree(topic, backup)
    # Newer moments would show that the partition has been put back.
    moments = shutil.copytree(node.data / "log/varve.moments-0", node.folder / "moments")
    node.start_streaming()
    shop.catch_up()
    # The events of a snapshot are not captured again, so that new changes get their offsets.
    shop.sql("INSERT INTO good VALUES " + ", ".join(f"({-number})" for number in range(1, 50)))
    shop.node.run("canal", "snapshot", "shop.good")
    node.wait_until("the snapshot", lambda: shop.messages("dbz.shop.good").count({"id": -1}) == 2)
    shop.catch_up()
    node.stop()
    shutil.rmtree(topic)
    backup.rename(topic)
    shutil.rmtree(node.data / "log/varve.moments-0")
    moments.rename(node.data / "log/varve.moments-0")
    assert "`varve canal snapshot`" in shop.command("replay", "--projection", "canal", "--accept-loss").stderr
    node.start_streaming()
    shop.catch_up()
    assert {row["id"] for row in shop.messages("dbz.shop.good")} >= set(range(1, shop.marker + 1))
    node.wait_for_lines("Debezium topic is ahead of canal, changes may be sent again", topic="dbz.shop.good")


def test_rows_without_names_or_values_of_columns_make_the_node_read_their_table_again(shop):
    shop.sql("CREATE TABLE items (id int PRIMARY KEY, count int, other int)")
    shop.node.start_streaming()
    try:
        shop.sql("SET GLOBAL binlog_row_metadata = 'MINIMAL'", "INSERT INTO items VALUES (1, 1, 1)")
        shop.node.wait_until(
            "the advice", lambda: shop.node.lines("capturing changes failed", cause="binlog_row_metadata = 'FULL'")
        )
    finally:
        shop.sql("SET GLOBAL binlog_row_metadata = 'FULL'")
    shop.expect("SELECT * FROM items", "1|1|1")
    shop.sql("SET binlog_row_image = 'MINIMAL'", "UPDATE items SET count = 2")
    shop.expect("SELECT * FROM items", "1|2|1")
    shop.catch_up()


def test_imported_tables_are_dropped_only_with_the_operators_word(shop):
    node = shop.node
    node.run("bangumi", "import", ROOT / "docs/examples/catalogue.sql")
    rows = node.run("bangumi", "export", "--data", node.data).stdout
    node.launch().process.finish(code=69)
    assert "tables that were imported" in node.process.output()
    refusal = node.run("canal", "snapshot", code=64).stderr
    assert "bangumi.chii_subjects" in refusal and "only copy" in refusal and "--yes" in refusal
    node.launch().process.finish(code=69)
    assert node.run("bangumi", "export", "--data", node.data).stdout == rows
    node.run("canal", "snapshot", "--yes")
    node.start_streaming()
    node.wait_for_lines("table dropped", table="bangumi.chii_subjects")
    shop.catch_up()
    assert "shop.good" in shop.node.run("canal", "snapshot", code=64).stderr


@pytest.mark.parametrize("setting", [{"retention_age": "7d"}, {"retention_bytes": "1GiB"}, {"cleanup": "compact"}], ids=str)
def test_settings_that_lose_events_of_a_domain_are_not_stored(folder, setting):
    ((key, value),) = setting.items()
    node = Node(folder, {"topics": {"cluster": setting}})
    node.launch().process.finish(code=69)
    assert f"topics.cluster.{key} is refused" in node.process.output()
    node.settings = {}
    node.start().stop()
    alter = ["log", "topic", "alter", "cluster", f"--{key.replace('_', '-')}", value]
    assert "keeps all events" in node.run(*alter, code=64).stderr
    # A log that is not named as a node's accepts the setting.
    node.run(*alter, "--log", node.data / "log")
    node.start()
    assert node.lines("stored settings removed", topic="cluster", settings=key)

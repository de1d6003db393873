"""Clients that change random rows and tables of a MySQL or MariaDB server."""

import json
import random

import pymysql

RECONNECT_SECONDS = 0.05
# The codes of deadlocks and lock timeouts, and of errors about a table that another client has altered or dropped.
CONFLICTS = (1205, 1213, 1054, 1146, 1050, 1060, 1091, 1412, 1051, 1017, 1032, 1114, 1072, 1136)
TYPES = [
    "int",
    "bigint unsigned",
    "varchar(40)",
    "text",
    "decimal(12,4)",
    "double",
    "float",
    "date",
    "datetime(3)",
    "timestamp(6) NULL",
    "time(2)",
    "year",
    "enum('a','b','c')",
    "set('x','y','z')",
    "varbinary(20)",
    "char(8)",
    "bit(12)",
    "mediumint",
    "varchar(30) character set latin1",
    "varchar(30) character set gbk",
    "blob",
    "tinyint(1)",
    "json",
]


def value(kind, rng):
    """A literal for a column of a type."""
    if rng.random() < 0.1:
        return "NULL"
    name = kind.split("(")[0].split(" ")[0]
    if name in ("int", "mediumint", "tinyint"):
        return str(rng.choice([0, 1, -1, rng.randint(-128, 127)]))
    if name == "bigint":
        return str(rng.choice([0, 2**63 - 1, rng.getrandbits(40)]))
    if name == "bit":
        return str(rng.getrandbits(12))
    if name in ("decimal", "double", "float"):
        return repr(round(rng.uniform(-1e6, 1e6), 3))
    if name == "year":
        return str(rng.randint(1950, 2100))
    if name == "date":
        return f"'{rng.randint(1000, 9999)}-{rng.randint(1, 12):02}-{rng.randint(1, 28):02}'"
    if name in ("datetime", "timestamp"):
        day = f"20{rng.randint(10, 37)}-0{rng.randint(1, 9)}-1{rng.randint(0, 9)}"
        return f"'{day} 1{rng.randint(0, 9)}:00:59.{rng.randint(0, 999999):06}'"
    if name == "time":
        return f"'{rng.choice(['', '-'])}{rng.randint(0, 800)}:01:59.{rng.randint(0, 99):02}'"
    if name == "enum":
        return rng.choice(["'a'", "'b'", "'c'"])
    if name == "set":
        return rng.choice(["''", "'x'", "'x,z'", "'y,z'"])
    if name in ("varbinary", "blob"):
        # If the column becomes text, the server takes a surrogate (ED A0 80) for UTF-8, and PyMySQL cannot read the table.
        return "x'" + rng.randbytes(rng.randint(1, 20)).replace(b"\xed", b"\xec").hex() + "'"
    if name == "json":
        return "'" + json.dumps({"k" * rng.randint(1, 9): rng.choice([1, 1.5, "x", None, [1, 2, {}]])}) + "'"
    text = "".join(
        rng.choice("abc XYZ'\\é" if "latin1" in kind or "gbk" in kind else "ab 'é汉😀\\\n") for _ in range(rng.randint(0, 8))
    )
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


class Client:
    """A client that changes random tables until it is stopped."""

    def __init__(self, number, server, seed, stopped, engines):
        self.server, self.stopped, self.engines = server, stopped, engines
        self.rng = random.Random(seed * 100 + number)
        self.changes = 0
        self.connection = None

    def run(self):
        while not self.stopped.is_set():
            try:
                if self.connection is None:
                    self.connection = self.server.connect(database="shop")
                with self.connection.cursor() as cursor:
                    self.step(cursor)
                self.changes += 1
            except (pymysql.err.OperationalError, pymysql.err.InterfaceError, pymysql.err.InternalError) as error:
                if error.args and error.args[0] in CONFLICTS:
                    continue
                # The server was killed.
                self.connection = None
                self.stopped.wait(RECONNECT_SECONDS)
            except pymysql.MySQLError:
                continue  # a duplicate key, or a value that another type does not accept
        # An error may have left a transaction open. Another client's ALTER TABLE would wait for it, and hold up every snapshot.
        if self.connection:
            self.connection.close()

    def columns(self, cursor, table):
        cursor.execute(
            f"SELECT COLUMN_NAME, COLUMN_TYPE, CHARACTER_SET_NAME FROM information_schema.COLUMNS "
            f"WHERE TABLE_SCHEMA = 'shop' AND TABLE_NAME = '{table}' AND COLUMN_NAME LIKE 'c%'"
        )
        return [(name, kind + (f" {charset}" if charset else "")) for name, kind, charset in cursor.fetchall()]

    def step(self, cursor):
        rng = self.rng
        table = f"t{rng.randint(0, 7)}"
        action = rng.random()
        if action < 0.02:
            return self.alter(cursor, table)
        columns = self.columns(cursor, table)
        if not columns:
            return self.create(cursor, table)
        names = [name for name, _ in columns]
        if action < 0.45:
            rows = []
            for _ in range(rng.choice([1, 1, 1, 20, 300 if rng.random() < 0.1 else 2])):
                rows.append(
                    f"({rng.randint(1, 5000)}, '{rng.choice('ABCdef')}', "
                    + ", ".join(value(kind, rng) for _, kind in columns)
                    + ")"
                )
            cursor.execute(f"INSERT IGNORE INTO {table} (id, part, {', '.join(names)}) VALUES " + ", ".join(rows))
        elif action < 0.75:
            name, kind = rng.choice(columns)
            low = rng.randint(1, 5000)
            if kind == "json":
                key = "k" * rng.randint(1, 9)
                changes = [
                    f"JSON_SET({name}, '$.{key}', {rng.randint(0, 99)})",
                    f"JSON_REMOVE({name}, '$.{key}')",
                    f"JSON_SET({name}, '$.{key}[1]', 'two')",
                    f"JSON_REPLACE({name}, '$.{key}', CAST('[1, {{\"a\": 2}}]' AS JSON))",
                ]
                cursor.execute(f"UPDATE IGNORE {table} SET {name} = {rng.choice(changes)} WHERE id BETWEEN {low} AND {low + 500}")
                return
            change = rng.choice([f"{name} = {value(kind, rng)}"] * 4 + [f"id = id + {rng.randint(5000, 9000)}", "part = 'z'"])
            cursor.execute(f"UPDATE IGNORE {table} SET {change} WHERE id BETWEEN {low} AND {low + rng.choice([1, 50, 500])}")
        elif action < 0.85:
            low = rng.randint(1, 15000)
            cursor.execute(f"DELETE FROM {table} WHERE id BETWEEN {low} AND {low + rng.choice([1, 30, 300])}")
        elif action < 0.98:
            self.transaction(cursor)
        elif action < 0.983:
            # Larger than what is appended at once.
            cursor.execute(
                f"INSERT IGNORE INTO {table} (id, part, {names[0]}) SELECT a.n * 100 + b.n + {rng.randint(10000, 900000)}, "
                "'L', NULL "
                "FROM numbers a, numbers b, (SELECT 1) c"
            )
        else:
            cursor.execute(f"INSERT INTO ignored_table VALUES ({rng.getrandbits(30)})")

    def transaction(self, cursor):
        rng = self.rng
        cursor.execute("BEGIN")
        for _ in range(rng.randint(1, 6)):
            table = f"t{rng.randint(0, 7)}"
            if rng.random() < 0.2:
                cursor.execute("SAVEPOINT s")
            cursor.execute(f"INSERT IGNORE INTO {table} (id, part) VALUES ({rng.randint(1, 9000)}, 'T')")
            cursor.execute(f"DELETE FROM {table} WHERE id = {rng.randint(1, 9000)}")
            if rng.random() < 0.1:
                try:
                    cursor.execute("ROLLBACK TO s")
                except pymysql.MySQLError:
                    break
        cursor.execute(rng.choice(["COMMIT", "COMMIT", "ROLLBACK"]))

    def create(self, cursor, table):
        rng = self.rng
        kinds = rng.sample(TYPES, rng.randint(2, 10))
        key = {"t6": "", "t7": "", "t5": ", PRIMARY KEY (part, id)"}.get(table, ", PRIMARY KEY (id)")
        columns = ", ".join(f"c{index} {kind}" for index, kind in enumerate(kinds))
        cursor.execute(
            f"CREATE TABLE {table} (id int unsigned NOT NULL, part char(3) NOT NULL, {columns}{key}) "
            f"ENGINE={rng.choice(self.engines)} CHARACTER SET utf8mb4"
        )

    def alter(self, cursor, table):
        rng = self.rng
        other = f"c{rng.randint(0, 12)}"
        cursor.execute(
            rng.choice(
                [
                    f"ALTER TABLE {table} ADD COLUMN {other} {rng.choice(TYPES)} {rng.choice(['', 'FIRST', 'AFTER id'])}",
                    f"ALTER TABLE {table} ADD COLUMN {other} int NOT NULL DEFAULT 7",
                    f"ALTER TABLE {table} DROP COLUMN {other}",
                    f"ALTER TABLE {table} RENAME COLUMN {other} TO c{rng.randint(0, 12)}",
                    f"ALTER TABLE {table} MODIFY {other} varchar(200)",
                    f"ALTER TABLE {table} ADD INDEX i{rng.randint(0, 99)} (part)",
                    f"TRUNCATE TABLE {table}",
                    f"DROP TABLE {table}",
                    f"CREATE TABLE t{rng.randint(0, 7)} LIKE {table}",
                    f"RENAME TABLE {table} TO swap, t{rng.randint(0, 5)} TO {table}",
                    f"RENAME TABLE swap TO t{rng.randint(0, 5)}",
                    f"CREATE TABLE t{rng.randint(0, 5)} (PRIMARY KEY (id)) AS SELECT * FROM {table}",
                ]
            )
        )


def create_database(server):
    server.sql(
        "CREATE DATABASE shop CHARACTER SET utf8mb4",
        "USE shop",
        "CREATE TABLE ignored_table (id int)",
        "CREATE TABLE ignored_numbers (n int PRIMARY KEY)",
        "CREATE VIEW numbers AS SELECT n FROM ignored_numbers",
        "INSERT INTO ignored_numbers VALUES " + ", ".join(f"({n})" for n in range(150)),
    )

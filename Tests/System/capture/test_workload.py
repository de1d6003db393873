"""Random changes of a MySQL or MariaDB server, captured by a node.

Several clients change tables at once: rows of many types, keys, savepoints, rollbacks, large transactions, and the tables
themselves. Meanwhile the node and the server are killed. Afterwards:

- the tables in the read model equal those of the server, row for row;
- they equal a replay of the topic;
- every row event follows from the one before it: what an update or a deletion says of the old row is what the events before it
  made, and no row is inserted twice. So there is one event for each change.

Usage: workload.py PROGRAM SERVER [--seconds N] [--seed N] [--kills node,server]

SERVER is mysql-8.0, mysql-8.4, mysql-9 or mariadb.
"""

import argparse
import base64
import glob
import json
import os
import random
import shutil
import signal
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time

import cbor2
import pymysql

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
sys.path.insert(0, f"{ROOT}/Tests/Support/TestKit")
from free_port import free_port  # noqa: E402

CLIENTS = 4
POLL_SECONDS = 0.1


class Server:
    """The server whose changes are captured."""

    def __init__(self, version, folder, options):
        self.is_mariadb = version == "mariadb"
        self.folder, self.port, self.process = folder, free_port(), None
        self.program = "/usr/sbin/mariadbd" if self.is_mariadb else f"{ROOT}/.peers/{version}/bin/mysqld"
        os.mkdir(folder)
        if self.is_mariadb:
            command = ["mariadb-install-db", "--no-defaults", "--auth-root-authentication-method=normal", "--skip-test-db"]
        else:
            command = [self.program, "--no-defaults", "--initialize-insecure"]
        subprocess.run(command + ["--user=root", f"--datadir={folder}/data"], check=True, capture_output=True)
        self.options = options + (
            ["--log-bin=binlog", "--binlog-format=ROW"]
            if self.is_mariadb
            else ["--mysqlx=OFF", "--gtid-mode=ON", "--enforce-gtid-consistency"]
        )

    def start(self):
        self.process = subprocess.Popen(
            [self.program, "--no-defaults", "--user=root", f"--datadir={self.folder}/data", f"--port={self.port}",
             f"--socket={self.folder}/socket", "--bind-address=127.0.0.1", f"--log-error={self.folder}/log", "--server-id=1",
             "--binlog-row-metadata=FULL", "--innodb-buffer-pool-size=256M", "--max-binlog-size=16M"] + self.options,
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        for _ in range(600):
            try:
                self.connect().close()
                return
            except pymysql.MySQLError:
                if self.process.poll() is not None:
                    break
                time.sleep(POLL_SECONDS)
        raise SystemExit(f"the server did not start: see {self.folder}/log")

    def connect(self, **options):
        # Without conversions, every value is text as the server shows it.
        return pymysql.connect(
            unix_socket=f"{self.folder}/socket", user="root", charset="utf8mb4", autocommit=True,
            init_command="SET sql_mode = '', time_zone = '+00:00'", read_timeout=120, **options)

    def kill(self):
        self.process.kill()
        self.process.wait()


class Node:
    """The node under test."""

    def __init__(self, program, data, server):
        self.program, self.data, self.process = program, data, None
        self.log = open(f"{data}.log", "ab")
        self.settings = {
            "admin.listen": f"unix:{data}.sock", "canal.mysql.address": f"127.0.0.1:{server.port}",
            "canal.mysql.user": "root", "canal.tables": "['shop.*', '!shop.ignored*']", "log.level": "info",
        }

    def start(self):
        command = [self.program, "serve", "--data", self.data]
        for key, value in self.settings.items():
            command += ["--set", f"{key}={value}"]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.process.terminate()
        if self.process.wait(30) != 0:
            raise SystemExit(f"the node ended with {self.process.returncode}: see {self.data}.log")

    def is_streaming(self):
        """True if no table has to be read."""
        metrics = subprocess.run(["curl", "-s", "--unix-socket", f"{self.data}.sock", "http://node/metrics"], capture_output=True, text=True)
        return "varve_canal_streaming 1\n" in metrics.stdout and "varve_canal_pending_tables 0\n" in metrics.stdout

    def tables(self):
        """A connection to the current tables."""
        files = sorted(glob.glob(f"{self.data}/projections/canal/*.sqlite"))
        return sqlite3.connect(f"file:{files[-1]}?mode=ro", uri=True)


TYPES = [
    "int", "bigint unsigned", "varchar(40)", "text", "decimal(12,4)", "double", "float", "date", "datetime(3)", "timestamp(6) NULL",
    "time(2)", "year", "enum('a','b','c')", "set('x','y','z')", "varbinary(20)", "char(8)", "bit(12)", "mediumint",
    "varchar(30) character set latin1", "varchar(30) character set gbk", "blob", "tinyint(1)", "json",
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
        return f"'20{rng.randint(10, 37)}-0{rng.randint(1, 9)}-1{rng.randint(0, 9)} 1{rng.randint(0, 9)}:00:59.{rng.randint(0, 999999):06}'"
    if name == "time":
        return f"'{rng.choice(['', '-'])}{rng.randint(0, 800)}:01:59.{rng.randint(0, 99):02}'"
    if name == "enum":
        return rng.choice(["'a'", "'b'", "'c'"])
    if name == "set":
        return rng.choice(["''", "'x'", "'x,z'", "'y,z'"])
    if name in ("varbinary", "blob"):
        return "x'" + rng.randbytes(rng.randint(1, 20)).hex() + "'"
    if name == "json":
        return "'" + json.dumps({"k" * rng.randint(1, 9): rng.choice([1, 1.5, "x", None, [1, 2, {}]])}) + "'"
    text = "".join(rng.choice("abc XYZ'\\é" if "latin1" in kind or "gbk" in kind else "ab 'é汉😀\\\n") for _ in range(rng.randint(0, 8)))
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


class Client(threading.Thread):
    """A client that changes random tables until it is stopped."""

    def __init__(self, number, server, seed, stopped, engines):
        super().__init__()
        self.number, self.server, self.stopped, self.engines = number, server, stopped, engines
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
                # Lost connections, deadlocks and lock timeouts; a table that another client has altered or dropped.
                if error.args and error.args[0] in (1205, 1213, 1054, 1146, 1050, 1060, 1091, 1412, 1051, 1017, 1032, 1114, 1072, 1136):
                    continue
                self.connection = None
                time.sleep(POLL_SECONDS / 2)
            except pymysql.MySQLError:
                continue  # a duplicate key, or a value that another type does not accept

    def columns(self, cursor, table):
        cursor.execute(f"SELECT COLUMN_NAME, COLUMN_TYPE, CHARACTER_SET_NAME FROM information_schema.COLUMNS "
                       f"WHERE TABLE_SCHEMA = 'shop' AND TABLE_NAME = '{table}' AND COLUMN_NAME LIKE 'c%'")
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
                rows.append(f"({rng.randint(1, 5000)}, '{rng.choice('ABCdef')}', " + ", ".join(value(kind, rng) for _, kind in columns) + ")")
            cursor.execute(f"INSERT IGNORE INTO {table} (id, part, {', '.join(names)}) VALUES " + ", ".join(rows))
        elif action < 0.75:
            name, kind = rng.choice(columns)
            low = rng.randint(1, 5000)
            if kind == "json":
                key = "k" * rng.randint(1, 9)
                changes = [f"JSON_SET({name}, '$.{key}', {rng.randint(0, 99)})", f"JSON_REMOVE({name}, '$.{key}')",
                           f"JSON_SET({name}, '$.{key}[1]', 'two')", f"JSON_REPLACE({name}, '$.{key}', CAST('[1, {{\"a\": 2}}]' AS JSON))"]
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
            cursor.execute(f"INSERT IGNORE INTO {table} (id, part, {names[0]}) SELECT a.n * 100 + b.n + {rng.randint(10000, 900000)}, 'L', NULL "
                           "FROM numbers a, numbers b, (SELECT 1) c")
        else:
            cursor.execute(f"INSERT INTO ignored_table VALUES ({rng.getrandbits(30)})")

    def transaction(self, cursor):
        rng = self.rng
        cursor.execute("BEGIN")
        for number in range(rng.randint(1, 6)):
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
        cursor.execute(f"CREATE TABLE {table} (id int unsigned NOT NULL, part char(3) NOT NULL, {columns}{key}) "
                       f"ENGINE={rng.choice(self.engines)} CHARACTER SET utf8mb4")

    def alter(self, cursor, table):
        rng = self.rng
        other = f"c{rng.randint(0, 12)}"
        cursor.execute(rng.choice([
            f"ALTER TABLE {table} ADD COLUMN {other} {rng.choice(TYPES)} {rng.choice(['', 'FIRST', 'AFTER id'])}",
            f"ALTER TABLE {table} ADD COLUMN {other} int NOT NULL DEFAULT 7",
            f"ALTER TABLE {table} DROP COLUMN {other}", f"ALTER TABLE {table} RENAME COLUMN {other} TO c{rng.randint(0, 12)}",
            f"ALTER TABLE {table} MODIFY {other} varchar(200)", f"ALTER TABLE {table} ADD INDEX i{rng.randint(0, 99)} (part)",
            f"TRUNCATE TABLE {table}", f"DROP TABLE {table}", f"CREATE TABLE t{rng.randint(0, 7)} LIKE {table}",
            f"RENAME TABLE {table} TO swap, t{rng.randint(0, 5)} TO {table}", f"RENAME TABLE swap TO t{rng.randint(0, 5)}",
            f"CREATE TABLE t{rng.randint(0, 5)} (PRIMARY KEY (id)) AS SELECT * FROM {table}",
        ]))


def wait(what, seconds, condition):
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"{what} took more than {seconds} s")
        time.sleep(POLL_SECONDS)


def marker(server, node, number):
    """Waits until the read model has everything that was committed before this call."""
    with server.connect(database="shop") as connection, connection.cursor() as cursor:
        cursor.execute("CREATE TABLE IF NOT EXISTS markers (id int PRIMARY KEY)")
        cursor.execute(f"INSERT INTO markers VALUES ({number})")

    def is_there():
        try:
            if not node.is_streaming():
                return False
            tables = node.tables()
            found = tables.execute("SELECT count(*) FROM markers WHERE id = ?", (number,)).fetchone()[0] == 1
            return found and tables.execute("SELECT count(*) FROM sqlite_schema WHERE name LIKE 'varve_new_%'").fetchone()[0] == 0
        except (sqlite3.OperationalError, IndexError):
            return False

    wait("capturing the changes", 60, is_there)


def comparable(kind, left):
    """A value of the server, as the read model has it."""
    if left is None:
        return None
    if kind in ("tinyint", "smallint", "mediumint", "int", "bigint", "year"):
        number = int(left)
        return number - 2**64 if number >= 2**63 else number
    if kind in ("double", "float"):
        return float(left)
    if kind == "bit":
        return int.from_bytes(left, "big")
    return left.decode() if isinstance(left, bytes) and kind not in ("varbinary", "blob") else left


def compare(server, node):
    """Compares all tables with the server's."""
    tables = node.tables()
    count = 0
    with server.connect(database="shop", conv={}) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop' AND TABLE_TYPE = 'BASE TABLE' AND TABLE_NAME NOT LIKE 'ignored%'")
        names = [row[0] for row in cursor.fetchall()]
        for name in names:
            cursor.execute(f"SELECT COLUMN_NAME, DATA_TYPE FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'shop' AND TABLE_NAME = '{name}' ORDER BY ORDINAL_POSITION")
            columns = cursor.fetchall()
            selection = ", ".join(f"`{column}` + 0e0" if kind == "float" else f"`{column}`" for column, kind in columns)
            cursor.execute(f"SELECT {selection} FROM {name}")
            expected = sorted((tuple(comparable(kind, item) for item, (_, kind) in zip(row, columns)) for row in cursor.fetchall()), key=repr)
            found = sorted(tables.execute("SELECT " + ", ".join(f'"{column}"' for column, _ in columns) + f' FROM "{name}"'), key=repr)
            if found != expected:
                different = next((pair for pair in zip(expected, found) if pair[0] != pair[1]), None)
                raise SystemExit(f"table {name} differs: {len(expected)} rows in the server, {len(found)} in the read model; first: {different}")
            count += len(found)
        mirrored = {row[0] for row in tables.execute("SELECT mirror FROM varve_canal_tables WHERE is_current = 1")}
        if mirrored != set(names):
            raise SystemExit(f"the server has {sorted(names)}, the read model {sorted(mirrored)}")
    return len(names), count


def check_events(program, data, is_strict_check):
    """Follows every row through its events.

    Tables without transactions may change while they are read: then a change comes both with the snapshot and as an event."""
    output = subprocess.Popen([program, "log", "cat", "canal", "--json", "--data", data], stdout=subprocess.PIPE, text=True)
    tables, rows, complete, rebuilt, events = {}, {}, {}, {}, 0
    for line in output.stdout:
        record = json.loads(line)
        event, kind = record["event"], record["event_type"].split(".")[-2]
        table = event.get("table", 0)
        if kind == "TableDescribed":
            key = [column["name"] for column in sorted(event["columns"], key=lambda c: c.get("key_position", 0)) if column.get("key_position")]
            names = [column["name"] for column in event["columns"]]
            tables[table] = [names.index(name) for name in key]
            old = event.get("replaces", 0)
            same = old and [c["name"] for c in rows.get(("columns", old), [])] == names and rows[("columns", old)] == event["columns"]
            rows[("columns", table)] = event["columns"]
            rows[table] = rows.pop(old, {}) if same else {}
            # The rows of a new table are known if its description came with CREATE TABLE: a snapshot follows otherwise.
            complete[table] = complete.pop(old, False) if same else False
        elif kind == "TableSnapshotBegan":
            rebuilt[table] = {}
        elif kind == "TableSnapshotEnded":
            rows[table], complete[table] = rebuilt.pop(table), True
        elif kind == "TableTruncated":
            rows[table], complete[table] = {}, True
        elif kind == "RowChanged":
            events += 1
            before, after = (cbor2.loads(base64.b64decode(event[name])) if event.get(name) else None for name in ("before", "after"))
            destination = event.get("destination", "DESTINATION_TABLE")
            places = []
            if destination != "DESTINATION_SNAPSHOT":
                places.append((rows[table], is_strict_check and complete.get(table, False)))
            if destination != "DESTINATION_TABLE":
                places.append((rebuilt[table], False))
            for place, is_strict in places:
                key = tables[table]
                if not key:
                    continue  # equal rows cannot be told apart
                if before is not None:
                    old = place.pop(tuple(before[index] for index in key), None)
                    if is_strict and old != before:
                        raise SystemExit(f"offset {record['offset']}: the row was {old}, but the event says {before}")
                if after is not None:
                    identity = tuple(after[index] for index in key)
                    if is_strict and identity in place:
                        raise SystemExit(f"offset {record['offset']}: the row {identity} exists already")
                    place[identity] = after
    if output.wait() != 0:
        raise SystemExit("reading the topic failed")
    return events


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    parser.add_argument("server", choices=["mysql-8.0", "mysql-8.4", "mysql-9", "mariadb"])
    parser.add_argument("--seconds", type=int, default=15)
    parser.add_argument("--seed", type=int, default=None)
    parser.add_argument("--kills", default="node,server")
    parser.add_argument("--option", action="append", default=[], help="a further option of the server")
    parser.add_argument("--keep", action="store_true", help="keep the files")
    arguments = parser.parse_args()
    seed = arguments.seed if arguments.seed is not None else random.randrange(10**6)
    rng = random.Random(seed)
    kills = [kill for kill in arguments.kills.split(",") if kill]
    # After a crash of the server, its tables without transactions may differ from its own binlog.
    engines = ["InnoDB"] if "server" in kills else ["InnoDB", "InnoDB", "MyISAM"]
    folder = tempfile.mkdtemp(prefix="varve-canal-")
    print(f"seed {seed}, files in {folder}", flush=True)
    server = Server(arguments.server, f"{folder}/server", arguments.option)
    node = Node(arguments.program, f"{folder}/data", server)
    stopped = threading.Event()
    done = {"node": 0, "server": 0}
    try:
        server.start()
        with server.connect() as connection, connection.cursor() as cursor:
            cursor.execute("CREATE DATABASE shop CHARACTER SET utf8mb4")
            cursor.execute("USE shop")
            cursor.execute("CREATE TABLE ignored_table (id int)")
            cursor.execute("CREATE TABLE ignored_numbers (n int PRIMARY KEY)")
            cursor.execute("CREATE VIEW numbers AS SELECT n FROM ignored_numbers")
            cursor.execute("INSERT INTO ignored_numbers VALUES " + ", ".join(f"({n})" for n in range(150)))
        clients = [Client(number, server, seed, stopped, engines) for number in range(CLIENTS)]
        for client in clients:
            client.start()
        time.sleep(1)  # lint:allow-sleep: so that there are rows for the snapshot
        node.start()
        end = time.monotonic() + arguments.seconds
        while time.monotonic() < end:
            time.sleep(rng.uniform(0.3, 3))
            if kills:
                kill = rng.choice(kills)
                victim = {"node": node, "server": server}[kill]
                victim.kill()
                victim.start()
                done[kill] += 1
        stopped.set()
        for client in clients:
            client.join()
        marker(server, node, 1)
        tables, rows = compare(server, node)
        node.stop()
        subprocess.run([arguments.program, "replay", "--verify", "--projection", "canal", "--data", node.data], check=True,
                       stdout=subprocess.DEVNULL)
        events = check_events(arguments.program, node.data, "MyISAM" not in engines)
        print(f"{arguments.server}: {sum(client.changes for client in clients)} statements, {events} row events, {tables} tables with "
              f"{rows} rows are equal; killed {done['node']} times the node, {done['server']} times the server")
    except BaseException:
        arguments.keep = True
        print(f"FAILED: --seed {seed}; files in {folder}", file=sys.stderr)
        raise
    finally:
        stopped.set()
        for part in (node, server):
            if part.process and part.process.poll() is None:
                part.process.kill()
        if not arguments.keep:
            shutil.rmtree(folder)


if __name__ == "__main__":
    main()

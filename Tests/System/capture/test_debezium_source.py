"""A node that captures changes from the topics of a Debezium installation, with and without schemas.

Debezium reads a MySQL server, and its messages go to topics of one node. Another node reads them with a Kafka client, is killed
meanwhile, and must end with the server's rows.

Usage: debezium_source.py PROGRAM SERVER
"""

import json
import shutil
import subprocess
import sys
import tempfile
import time

import confluent_kafka

from debezium import PREFIX, start_debezium
from workload import Node, Server, free_port, wait

TABLES = [
    """CREATE TABLE kinds (id int unsigned, part varchar(5), d date, dt datetime(3), dt6 datetime(6), ts timestamp(6) NULL, ti time(6),
       y year, js json, db double, de decimal(30,10), b1 bit(1), b3 bit(11), e enum('a','b'), s set('p','q'), v text, bi bigint,
       bl blob, late int, PRIMARY KEY (part, id))""",
    "CREATE TABLE members (id int PRIMARY KEY, name varchar(20))",
]
ROW = """({id}, 'k', '1969-12-31', '2008-04-06 01:02:03.120', '1960-02-29 01:02:03.123456', '2030-12-21 14:16:28.500000', '-01:02:03.450000',
  2008, '{{"a": 1}}', 1.5, -1234567890.5, 1, b'10000000001', 'b', 'p,q', 'tab\\t汉 😀', -9000000000000000000, x'00ff', {late})"""


def server_rows(server, table):
    """The rows with the values as the server shows them, except for floating point numbers."""
    with server.connect(database="shop", conv={}) as connection, connection.cursor() as cursor:
        cursor.execute(f"SELECT * FROM {table} ORDER BY id")
        names = [column[0] for column in cursor.description]
        return [[convert(name, value) for name, value in zip(names, row)] for row in cursor.fetchall()]


def convert(name, value):
    if value is None or name == "bl":
        return value
    if name in ("b1", "b3"):
        return str(int.from_bytes(value if isinstance(value, bytes) else value.encode("latin1"), "big"))
    # Debezium sends JSON without spaces.
    return float(value) if name == "db" else value.replace(": ", ":") if name == "js" else value


class Forwarder:
    """Sends Debezium's messages to the topics of a node."""

    def __init__(self, folder, port):
        self.lines = open(f"{folder}/debezium", encoding="utf-8")
        self.producer = confluent_kafka.Producer({"bootstrap.servers": f"127.0.0.1:{port}"})
        self.rest, self.count = "", 0

    def forward(self):
        while line := self.lines.readline():
            self.rest += line
            if not self.rest.endswith("\n"):
                break
            topic, key, value = self.rest[:-1].split("\t")
            self.producer.produce(topic, key=None if key == "null" else key, value=None if value == "null" else value)
            self.rest = ""
            self.count += 1
        self.producer.flush(10)
        return self.count


def run(program, version, has_schemas):
    folder = tempfile.mkdtemp(prefix="varve-debezium-")
    server = Server(version, f"{folder}/server", [])
    broker, reader = Node(program, f"{folder}/broker", server), Node(program, f"{folder}/reader", server)
    port = free_port()
    broker.settings = {"admin.listen": f"unix:{broker.data}.sock", "kafka.listen": f"127.0.0.1:{port}"}
    reader.settings = {
        "admin.listen": f"unix:{reader.data}.sock", "canal.debezium.brokers": f"127.0.0.1:{port}", "canal.debezium.topic_prefix": PREFIX,
        "canal.tables": "shop.*",
    }
    debezium = None
    try:
        server.start()
        with server.connect() as connection, connection.cursor() as cursor:
            cursor.execute("CREATE DATABASE shop CHARACTER SET utf8mb4")
            cursor.execute("USE shop")
            for statement in TABLES:
                cursor.execute(statement)
            cursor.execute("INSERT INTO members VALUES (1, 'first'), (2, 'second')")
            broker.start()
            debezium = start_debezium(server, folder, settings={"converter.schemas.enable": str(has_schemas).lower()})
            wait("Debezium's messages", 60, lambda: open(f"{folder}/debezium").read().count("\n") >= 2)
            forwarder = Forwarder(folder, port)
            forwarder.forward()
            reader.start()
            time.sleep(2)  # lint:allow-sleep: Debezium does not tell when it reads the binlog
            cursor.execute("INSERT INTO kinds VALUES " + ROW.format(id=1, late="NULL") + "," + ROW.format(id=2, late="NULL"))
            forwarder.forward()
            time.sleep(1)  # lint:allow-sleep: the reader is killed at any moment
            reader.kill()
            cursor.execute("UPDATE kinds SET v = NULL, late = 7, db = 2 WHERE id = 2")
            cursor.execute("INSERT INTO members VALUES (3, 'third')")
            cursor.execute("UPDATE members SET id = 20 WHERE id = 2")
            cursor.execute("DELETE FROM members WHERE id = 1")
            reader.start()
            wait("all messages", 30, lambda: forwarder.forward() >= 11)

            def has_all():
                try:
                    return reader.tables().execute("SELECT id FROM members ORDER BY id").fetchall() == [(3,), (20,)]
                except Exception:  # The tables are not there yet.
                    return False

            wait("the rows", 30, has_all)
            for table in ("members", "kinds") if has_schemas else ("members",):
                found = [
                    [value if value is None or isinstance(value, (float, bytes)) else str(value) for value in row]
                    for row in reader.tables().execute(f"SELECT * FROM {table} ORDER BY id")]
                expected = server_rows(server, table)
                if found != expected:
                    raise SystemExit(f"{table}:\nserver: {expected}\nnode:   {found}")
            if not has_schemas:
                found = reader.tables().execute("SELECT id, d, late, v, db, b1 FROM kinds ORDER BY id").fetchall()
                if found != [(1, -1, None, "tab\t汉 😀", 1.5, 1), (2, -1, 7, None, 2.0, 1)]:
                    raise SystemExit(f"rows without schemas: {found}")
        events = subprocess.run([program, "log", "cat", "canal", "--json", "--data", reader.data], capture_output=True, text=True).stdout
        changes = sum(1 for line in events.splitlines() if "RowChanged" in json.dumps(json.loads(line).get("headers")))
        if changes != 9:
            raise SystemExit(f"{changes} changes instead of 9")
        reader.stop()
        print(f"{version}, {'with' if has_schemas else 'without'} schemas: rows are equal")
        shutil.rmtree(folder)
    except BaseException:
        print(f"FAILED: files in {folder}", file=sys.stderr)
        raise
    finally:
        for process in (broker.process, reader.process, debezium, server.process):
            if process and process.poll() is None:
                process.kill()


if __name__ == "__main__":
    for has_schemas in (True, False):
        run(sys.argv[1], sys.argv[2], has_schemas)

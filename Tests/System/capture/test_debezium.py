"""Compares the topics that a node writes for consumers of Debezium with the messages of Debezium itself.

Both capture the same server. Members that differ by their nature are left out: the times at which messages were made, and during
a snapshot its time, its position, and the notation of some values.

Usage: debezium.py PROGRAM SERVER
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time

from workload import ROOT, Node, Server, wait

PREFIX = "debezium.chii"
# Values that Debezium shows differently in a snapshot than in the binlog, or not as the server does: docs/canal.md.
TABLES = """
SET sql_mode = '';
CREATE TABLE kinds (
  id int, part varchar(5), d date NOT NULL, dn date, dt datetime NOT NULL, dt6 datetime(6) NOT NULL, ts timestamp NOT NULL DEFAULT 0,
  tsn timestamp NULL, t3 timestamp(3) NULL, ti time(2), y year, js json, f float, db double, de decimal(30,10), b1 bit(1), b3 bit(11),
  e enum('a','b') NOT NULL, s set('p','q'), v text, su smallint unsigned, bu bigint unsigned, bn binary(4), bl blob, c char(6),
  t1 tinyint(1), PRIMARY KEY (part, id));
CREATE TABLE keyless (a int, b varchar(10));
CREATE TABLE places (id int PRIMARY KEY, g geometry, p point);
"""
CHANGES = [
    """INSERT INTO kinds VALUES (1, 'k', '2000-02-29', '0000-00-00', '0000-00-00', '2008-04-06 01:02:03.123456', 0, '2030-12-21 14:16:28',
       '2008-04-06 01:02:03.120', '-01:02:03.45', 2008, '{"b": [1, 2.5, "x: , "], "aa": null}', 0.1, 1e-5, -1234567890.5, 1, b'10000000001', 'b', 'p,q',
       'tab\\t <&"\\\\/ é汉😀 \x1f', 65535, 18446744073709551615, x'01', x'00ff', 'ab ', 7)""",
    "INSERT INTO kinds (id, part, dt) VALUES (2, 'k', '2008-04-06 01:02:03'), (3, 'l', '1000-01-01')",
    "UPDATE kinds SET v = 'new', f = 1e10, db = 1234567.125 WHERE part = 'k'",
    "UPDATE kinds SET id = id + 10 WHERE part = 'k'",
    "DELETE FROM kinds WHERE part = 'k'",
    "INSERT INTO keyless VALUES (1, 'x'), (1, 'x')", "UPDATE keyless SET a = 2 LIMIT 1", "DELETE FROM keyless",
    "INSERT INTO places VALUES (1, ST_GeomFromText('LINESTRING(0 0, 1 1)'), ST_GeomFromText('POINT(1 2.5)'))",
    "BEGIN; INSERT INTO keyless VALUES (5, 'in'); UPDATE places SET p = NULL; COMMIT",
]


def start_debezium(server, folder, database="shop", settings={}):
    settings = {
        "name": "peer", "connector.class": "io.debezium.connector.mysql.MySqlConnector", "database.hostname": "127.0.0.1",
        "database.port": server.port, "database.user": "root", "database.password": "", "database.server.id": 777, "topic.prefix": PREFIX,
        "database.include.list": database, "include.schema.changes": "false", "tombstones.on.delete": "true",
        "offset.storage": "org.apache.kafka.connect.storage.FileOffsetBackingStore", "offset.storage.file.filename": f"{folder}/offsets",
        "schema.history.internal": "io.debezium.storage.file.history.FileSchemaHistory",
        "schema.history.internal.file.filename": f"{folder}/history", "converter.schemas.enable": "false",
    } | settings
    return subprocess.Popen(
        ["java", "-cp", f"{ROOT}/.jars/*", f"{ROOT}/Tests/System/clients/DebeziumPrinter.java"] + [f"{key}={value}" for key, value in settings.items()],
        stdin=subprocess.DEVNULL, stdout=open(f"{folder}/debezium", "wb"), stderr=open(f"{folder}/debezium.log", "wb"))


def comparable(key, value):
    """A message without the members that differ by their nature."""
    if value is None:
        return key, None
    for name in ("ts_ms", "ts_us", "ts_ns"):
        del value[name]
    if value["op"] == "r":
        # Members of the snapshot's own.
        value["source"] = {name: value["source"][name] for name in ("version", "connector", "name", "db", "table", "server_id", "gtid", "thread")}
    # Text keeps the order of the members.
    return key, json.dumps(value, ensure_ascii=False)


def debezium_messages(folder):
    topics = {}
    for line in open(f"{folder}/debezium", encoding="utf-8"):
        if line.endswith("\n"):
            topic, key, value = line[:-1].split("\t")
            topics.setdefault(topic, []).append(comparable(None if key == "null" else key, json.loads(value)))
    return topics


def own_messages(program, data):
    topics = {}
    for table in ("kinds", "keyless", "places"):
        name = f"{PREFIX}.shop.{table}"
        output = subprocess.run([program, "log", "cat", name, "--json", "--data", data], capture_output=True, text=True)
        topics[name] = [
            comparable(record.get("key"), json.loads(record["value"]) if record.get("value") else None)
            for record in map(json.loads, output.stdout.splitlines())]
    return topics


def main():
    program, version = sys.argv[1:]
    folder = tempfile.mkdtemp(prefix="varve-debezium-")
    server = Server(version, f"{folder}/server", [])
    node = Node(program, f"{folder}/data", server)
    node.settings["canal.debezium_prefix"] = PREFIX
    debezium = None
    try:
        server.start()
        with server.connect() as connection, connection.cursor() as cursor:
            cursor.execute("CREATE DATABASE shop CHARACTER SET utf8mb4")
            cursor.execute("USE shop")
            for statement in TABLES.split(";\n")[:-1]:
                cursor.execute(statement)
            cursor.execute("INSERT INTO keyless VALUES (0, 'first')")
            node.start()
            debezium = start_debezium(server, folder)
            wait("Debezium's snapshot", 60, lambda: len(debezium_messages(folder)) > 0)
            wait("the snapshot", 60, lambda: node.is_streaming())
            time.sleep(2)  # lint:allow-sleep: Debezium does not tell when it reads the binlog
            for statements in CHANGES:
                for statement in statements.split("; "):
                    cursor.execute(statement)
        expected = {}

        def is_complete():
            nonlocal expected
            found, expected = own_messages(program, node.data), debezium_messages(folder)
            return sum(map(len, expected.values())) >= 20 and {key: len(value) for key, value in found.items()} == {key: len(value) for key, value in expected.items()}

        try:
            wait("all messages", 30, is_complete)
        except SystemExit:
            pass  # the comparison names the difference
        count = 0
        found = own_messages(program, node.data)
        for topic, messages in sorted(expected.items()):
            for index, message in enumerate(messages):
                ours = found[topic][index] if index < len(found[topic]) else None
                if ours != message:
                    raise SystemExit(f"{topic}, message {index}:\nDebezium: {message}\nVarve:    {ours}")
                count += 1
            if len(found[topic]) != len(messages):
                raise SystemExit(f"{topic} has {len(found[topic])} messages instead of {len(messages)}: {found[topic][len(messages)]}")
        print(f"{version}: {count} messages are equal")
        shutil.rmtree(folder)
    except BaseException:
        print(f"FAILED: files in {folder}", file=sys.stderr)
        raise
    finally:
        for process in (node.process, debezium, server.process):
            if process and process.poll() is None:
                process.kill()


if __name__ == "__main__":
    main()

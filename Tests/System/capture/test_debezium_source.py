"""A node that captures changes from the topics of a Debezium installation, with and without schemas.

Debezium reads a MySQL server, and its messages go to topics of one node. Another node reads them with a Kafka client, is
killed meanwhile, and must end with the server's rows.
"""

import json
import sqlite3
import time

import confluent_kafka
import pytest

from ..harness import PATIENCE, Node, free_port, wait
from ..harness.debezium import PREFIX, Debezium
from ..harness.mysql import MYSQL_RELEASES, MySQL

RELEASES = [MYSQL_RELEASES[0], *(pytest.param(release, marks=pytest.mark.long) for release in MYSQL_RELEASES[1:])]
TABLES = [
    """CREATE TABLE kinds (id int unsigned, part varchar(5), d date, dt datetime(3), dt6 datetime(6), ts timestamp(6) NULL,
       ti time(6), y year, js json, db double, de decimal(30,10), b1 bit(1), b3 bit(11), e enum('a','b'), s set('p','q'),
       v text, bi bigint, bl blob, late int, PRIMARY KEY (part, id))""",
    "CREATE TABLE members (id int PRIMARY KEY, name varchar(20))",
]
ROW = """({id}, 'k', '1969-12-31', '2008-04-06 01:02:03.120', '1960-02-29 01:02:03.123456', '2030-12-21 14:16:28.500000',
  '-01:02:03.450000', 2008, '{{"a": 1}}', 1.5, -1234567890.5, 1, b'10000000001', 'b', 'p,q', 'tab\\t汉 😀',
  -9000000000000000000, x'00ff', {late})"""


def server_rows(server, table):
    """The rows with the values as the server shows them, except for floating point numbers."""
    with server.connect(database="shop") as connection, connection.cursor() as cursor:
        cursor.execute(f"SELECT * FROM {table} ORDER BY id")
        names = [column[0] for column in cursor.description]
        # The mirror has the exact digits of a long decimal in a further column.
        exact = [index for index, name in enumerate(names) if name == "de"]
        return [[*map(convert, names, row), *(row[index] for index in exact)] for row in cursor.fetchall()]


def convert(name, value):
    if value is None or name == "bl":
        return value
    if name in ("b1", "b3"):
        return str(int.from_bytes(value if isinstance(value, bytes) else value.encode("latin1"), "big"))
    # Debezium sends JSON without spaces.
    return float(value) if name in ("db", "de") else value.replace(": ", ":") if name == "js" else value


def node_rows(node, table):
    rows = node.tables("canal").execute(f"SELECT * FROM {table} ORDER BY id")
    return [[value if value is None or isinstance(value, float | bytes) else str(value) for value in row] for row in rows]


class Forwarder:
    """Sends Debezium's messages to the topics of a node."""

    def __init__(self, debezium, port):
        self.debezium, self.port, self.count = debezium, port, 0

    def forward(self, count):
        """Waits until Debezium has that many messages in all, and sends the new ones."""
        self.debezium.process.wait_until(f"{count} messages", lambda: len(self.debezium.messages()) >= count)
        with confluent_kafka.Producer({"bootstrap.servers": f"127.0.0.1:{self.port}"}) as producer:
            for topic, key, value in self.debezium.messages()[self.count :]:
                producer.produce(topic, key=key, value=value)
                self.count += 1
            assert producer.flush(PATIENCE) == 0


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.parametrize("has_schemas", [True, False], ids=["with-schemas", "without-schemas"])
def test_rows_from_debeziums_topics_equal_those_of_the_server(folder, release, has_schemas):
    server, port = MySQL(folder / "server", release).start(), free_port()
    members = "INSERT INTO members VALUES (1, 'first'), (2, 'second')"
    server.sql("CREATE DATABASE shop CHARACTER SET utf8mb4", "USE shop", *TABLES, members)
    Node(folder / "broker", {"kafka.listen": f"127.0.0.1:{port}"}).start()
    forwarder = Forwarder(Debezium(folder / "debezium", server, "shop", has_schemas).start(), port)
    forwarder.forward(2)
    settings = {"canal.debezium.brokers": f"127.0.0.1:{port}", "canal.debezium.topic_prefix": PREFIX, "canal.tables": "shop.*"}
    reader = Node(folder / "reader", settings).start()
    server.sql(f"INSERT INTO kinds VALUES {ROW.format(id=1, late='NULL')}, {ROW.format(id=2, late='NULL')}", database="shop")
    forwarder.forward(4)
    time.sleep(1)  # lint:allow-sleep: the reader is killed at any moment
    reader.kill()
    server.sql(
        "UPDATE kinds SET v = NULL, late = 7, db = 2 WHERE id = 2",
        "INSERT INTO members VALUES (3, 'third')",
        "UPDATE members SET id = 20 WHERE id = 2",
        "DELETE FROM members WHERE id = 1",
        database="shop",
    )
    reader.start()
    forwarder.forward(11)

    def has_all_rows():
        assert node_rows(reader, "members") == server_rows(server, "members") == [["3", "third"], ["20", "second"]]
        if has_schemas:
            assert node_rows(reader, "kinds") == server_rows(server, "kinds")
        else:
            found = reader.tables("canal").execute("SELECT id, d, late, v, db, b1 FROM kinds ORDER BY id").fetchall()
            assert found == [(1, -1, None, "tab\t汉 😀", 1.5, 1), (2, -1, 7, None, 2.0, 1)]
        return True

    wait("the rows", has_all_rows, ignoring=(AssertionError, sqlite3.OperationalError))
    records = map(json.loads, reader.run("log", "cat", "canal", "--json").stdout.splitlines())
    assert sum("RowChanged" in json.dumps(record.get("headers")) for record in records) == 9
    reader.stop()

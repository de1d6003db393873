"""The views of the built-in projections, and their change topics."""

import contextlib
import datetime
import json
import random
import re
import sqlite3
import urllib.parse
import uuid
from types import SimpleNamespace

import confluent_kafka
import psycopg
import pytest

from ..bangumi.servers import BangumiNode
from ..capture.node import CaptureNode
from ..files.client import Client
from ..files.files_node import BAD_CONFIGURATION, FilesNode
from ..harness import PATIENCE, ROOT, Cluster, Node, free_port, get, wait
from ..harness.mysql import MARIADB, MySQL
from ..harness.postgres import Postgres
from ..node.test_log_places import SyncClient

RENAME_EXCHANGE = 2
SHOWN = {
    b"plain": "plain",
    "好 é😀\n\ufffd".encode(): "好 é😀\n\ufffd",
    b"\xff": r"\xff",
    rb"\xff": r"\x5c786666",
    b"a\xc0\xaf": r"\x61c0af",
    b"\xed\xa0\x80": r"\xeda080",
    b"\xc3\xa9\x80": r"\xc3a980",
    b"\xf4\x90\x80\x80": r"\xf4908080",
    b"\xef\xbf\xbf": r"\xefbfbf",
}


@pytest.fixture(scope="module")
def postgres(module_folder):
    with Postgres(module_folder / "postgres", settings={"fsync": "off"}) as server:
        yield server


@pytest.fixture(params=["sqlite", "postgres"])
def store(request):
    if request.param == "sqlite":
        return {}
    return {
        "projections.store": "postgres",
        "projections.postgres.connection": request.getfixturevalue("postgres").address,
        "projections.postgres.schema": f"s{uuid.uuid4().hex[:6]}",
    }


def publishing(*views):
    return {
        "projections.changes": list(views),
        "kafka.listen": f"127.0.0.1:{free_port()}",
        "projections.http.listen": f"127.0.0.1:{free_port()}",
        "access.anonymous": "read",
        "access.anonymous_projections": {view.partition(".")[0]: "sql" for view in views},
    }


def rows(node, view):
    """The rows of a view as another program reads them, at its stable address."""
    projection, name = view.split(".")
    if address := node.settings.get("projections.postgres.connection"):
        connection, name = psycopg.connect(address), f"{node.settings['projections.postgres.schema']}_{view}"
    else:
        link = node.data / f"projections/{projection}/{projection}.sqlite"
        node.wait_until("the stable address", link.exists)
        connection = sqlite3.connect(f"file:{link}?mode=ro", uri=True)
    with contextlib.closing(connection):
        cursor = connection.execute(f"SELECT * FROM {name}")
        found = [dict(zip((column[0] for column in cursor.description), row, strict=True)) for row in cursor]
    return sorted(json.loads(json.dumps(found, default=float)), key=str)


def fetch(node, resource, **parameters):
    port = node.settings["projections.http.listen"].rpartition(":")[2]
    query = urllib.parse.urlencode(parameters, quote_via=urllib.parse.quote)
    return json.loads(get(port, f"/projections/{resource}?{query}"))["rows"]


def fetch_new(node, resource):
    """The port learns of a new view within a second."""
    return node.wait_until(resource, lambda: fetch(node, resource), ignoring=OSError)


def assert_documented(view, row):
    text = (ROOT / "docs/reference/views.md").read_text().partition(f"### `{view}`")[2].partition("\n#")[0]
    assert set(row) <= set(re.findall(r"`(\w+)`", text)), view


class Copy:
    """A table that a Kafka client keeps from the changes alone. Every record must change it."""

    def __init__(self, view):
        self.view, self.rows, self.offset = view, {}, 0

    def read(self, consumer):
        for message in consumer.consume(1000, 0.05):
            assert not message.error()
            self.offset = message.offset() + 1
            if message.value() is None:
                del self.rows[message.key()]
            else:
                assert self.rows.get(message.key()) != json.loads(message.value())
                self.rows[message.key()] = json.loads(message.value())
        return sorted(self.rows.values(), key=str)

    def follow(self, node, until=None):
        """Reads until the copy equals the view, or meets another condition, and returns its rows."""
        topic = f"changes.{self.view}"
        node.wait_for_lines("change topic is current", topic=topic)
        settings = {"bootstrap.servers": node.settings["kafka.listen"], "group.id": "copy", "enable.auto.commit": False}
        with contextlib.closing(confluent_kafka.Consumer(settings | {"fetch.wait.max.ms": 50})) as consumer:
            consumer.list_topics(topic, PATIENCE)
            consumer.assign([confluent_kafka.TopicPartition(topic, 0, self.offset)])
            until = until or (lambda copy: copy == rows(node, self.view))
            node.wait_until(topic, lambda: until(self.read(consumer)), ignoring=psycopg.errors.UndefinedTable)
        return sorted(self.rows.values(), key=str)


def change_names(client, directories, choices, count):
    """Random changes, of which the file system refuses some."""
    for _ in range(count):
        parent, other = choices.choices(directories[-6:] + [1], k=2)
        name, new_name = choices.choices([b"a", b"b", b"\xfe"], k=2)
        place = {"parent": parent, "name": name}
        move = {"old_parent": parent, "old_name": name, "new_parent": other, "new_name": new_name}
        if client.outcome("Lookup", place)[0] == "OK":
            link = {"parent": other, "name": new_name, "ref": {"ino": client.Lookup(**place).attr.ino}}
            calls = [("Rename", move), ("Rename", move | {"flags": RENAME_EXCHANGE}), ("Link", link)]
            client.outcome(*choices.choice([*calls, ("Unlink", place), ("Rmdir", place)]))
        elif choices.random() < 0.7:
            client.outcome("Symlink", place | {"target": new_name})
        elif client.outcome("Mkdir", place | {"mode": 0o755})[0] == "OK":
            directories.append(client.Lookup(**place).attr.ino)


def test_files_are_followed_through_renames_kills_and_a_rebuild(folder, store, seed, long):
    settings = {"files.data_chunks": 2, "files.parity_chunks": 1, "files.identities": "identities"}
    settings["access.anonymous_topics"] = ["*", "files"]
    node = FilesNode.with_disks(folder, 3, settings | store | publishing("files.files"))
    node.add_user("root", "ab" * 32, "role=admin")
    node.start()
    copy, choices, directories = Copy("files.files"), random.Random(seed), []

    def follow():
        # Only a query through the node waits for the changes that are still in the journal.
        fetch(node, "files/queries/stat", path="/")
        return copy.follow(node)

    with Client(node, "root") as client:
        photos = client.Mkdir(parent=1, name=b"photos", mode=0o1750).attr.ino
        for name in SHOWN:
            client.Symlink(parent=client.Mkdir(parent=photos, name=name, mode=0o755).attr.ino, name=b"link", target=name)
        file_id = node.store("/photos/plain/cat.jpg", "meow")
        found = {row["path"]: row for row in follow()}
        assert [found[f"/photos/{shown}/link"]["target"] for shown in SHOWN.values()] == list(SHOWN.values())
        assert found["/photos"].items() >= {"directory": "/", "kind": "directory", "mode": "1750"}.items()
        cat = found["/photos/plain/cat.jpg"]
        assert cat.items() >= {"name": "cat.jpg", "kind": "file", "size": 4, "file_id": file_id}.items()
        assert datetime.datetime.fromisoformat(cat["modified"]).tzinfo == datetime.UTC
        assert_documented("files.files", cat)
        assert_documented("cluster.cluster_disks", rows(node, "cluster.cluster_disks")[0])
        for path in ("/", "/photos", r"/photos/\xff", r"/photos/\x5c786666", cat["path"], "/missing/below"):
            listed = sorted((row for row in found.values() if row["directory"] == path), key=lambda row: row["name"])
            assert fetch(node, "files/queries/list", path=path) == fetch(node, "files/tables/files", directory=path) == listed
            assert fetch(node, "files/queries/stat", path=path) == ([found[path]] if path in found else [])

        before = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
        client.Rename(old_parent=1, old_name=b"photos", new_parent=1, new_name=b"album")
        assert {row["path"] for row in follow()} == {path.replace("photos", "album") for path in found}
        assert wait(
            "the past", lambda: fetch(node, "files/queries/stat", path=cat["path"], _as_of=before), ignoring=KeyError
        ) == [cat]

    for _ in range(20 if long else 1):
        with Client(node, "root") as client:
            change_names(client, directories, choices, 100)
            follow()
            change_names(client, directories, choices, choices.randrange(1, 20))
            node.kill()
        node.start()
        follow()

    node.run("replay", "--projection=files")
    assert int(node.wait_for_lines("change topic is current", 2)[-1]["differences"]) == 0
    node.store("/after", "the swap")
    assert "/after" in [row["path"] for row in follow()]
    assert not node.settle().lines("publishing changes failed")
    node.verify_and_stop()


def test_the_views_of_sync_have_neither_content_nor_keys(folder, store):
    views = ["sync.sync_spaces", "sync.sync_records", "sync.sync_files"]
    node, copies = Node(folder, store | publishing(*views)), [Copy(view) for view in views]
    cell = SimpleNamespace(folder=folder, prepare=lambda wanted: node.settings.update(wanted.settings), start=node.start)
    client, file = SyncClient(cell, "disk"), str(uuid.uuid4())
    node.wait_for_lines("change topic is current", 3)
    record = client.push(b"secret")
    client.file(
        "PUT",
        file,
        b"content",
        {"X-Record-ID": record, "X-Wrapped-DEK": "A" * 59 + "=", "Content-Type": "application/octet-stream"},
    )
    [space], [found], [attached] = (copy.follow(node) for copy in copies)
    assert space.items() >= {"space_id": client.space, "is_shared": 0, "cursor": 2}.items()
    assert found == {"space_id": client.space, "record_id": record, "cursor": 1, "size": 6, "is_deleted": 0}
    assert attached == found | {"file_id": file, "cursor": 2, "size": 7}
    assert fetch(node, "sync/tables/sync_records", space_id=client.space) == [found]
    for view, row in zip(views, (space, found, attached), strict=True):
        assert_documented(view, row)
    client.call("push", space=client.space, changes=[{"id": record, "blob": None, "expected_cursor": 1}])
    assert [copy.follow(node)[0]["is_deleted"] for copy in copies[1:]] == [1, 1]
    node.stop()


def test_a_collection_that_becomes_private_leaves_the_views_of_bangumi(folder, store):
    node = BangumiNode(folder, store | publishing("catalogue.collections", "timeline.entries") | {"bangumi.timeline": True})
    node.import_dumps(ROOT / "docs/examples/catalogue.sql")
    collections = Copy("catalogue.collections")
    collections.follow(node.start())
    node.client.status(202, "POST", "/v0/users/-/collections/1", {"type": 2, "comment": "seen"}, token="example-token")
    assert "seen" in [row["comment"] for row in collections.follow(node)]
    assert_documented("timeline.entries", Copy("timeline.entries").follow(node, until=bool)[0])
    for name in ("subjects", "episodes", "characters", "persons", "users", "collections"):
        assert_documented(f"catalogue.{name}", fetch(node, f"catalogue/tables/{name}")[0])
    assert set(rows(node, "catalogue.users")[0]) == {"id", "username", "nickname", "avatar", "sign"}
    node.client.status(202, "POST", "/v0/users/-/collections/1", {"private": True}, token="example-token")
    assert "seen" not in [row["comment"] for row in collections.follow(node)]
    if store:
        with psycopg.connect(store["projections.postgres.connection"]) as reader:
            reader.execute(
                "create function pg_temp.peek(text) returns bool language plpgsql cost 0.0001"
                " as $$ begin assert $1 <> 'seen'; return true; end $$"
            )
            for probe in (
                "pg_temp.peek(comment)",
                "id between 1 and 9 and comment >= 'seen' and episodes >= (select 1 / (random() * 0)::int)",
            ):
                reader.execute(f"select id from {store['projections.postgres.schema']}_catalogue.collections where {probe}")

    # An import replaces the tables below the views.
    node.stop()
    node.import_dumps(ROOT / "docs/examples/catalogue.sql")
    collections.follow(node.start())
    assert rows(node, "catalogue.subjects")
    node.stop()


def test_mirrored_tables_are_followed_through_changes_of_their_columns(folder, store):
    mysql = MySQL(folder / "mysql", MARIADB).start()
    mysql.sql(
        "CREATE DATABASE shop",
        "CREATE TABLE shop.orders (id INT PRIMARY KEY, price DECIMAL(5, 2))",
        "CREATE TABLE shop.notes (note TEXT)",
        "CREATE TABLE shop.chii_members (uid INT PRIMARY KEY, password_crypt TEXT)",
        "CREATE TABLE shop._chii_members_new LIKE shop.chii_members",
    )
    node = CaptureNode(folder / "node", mysql, ["shop.*"], store | publishing("canal.orders", "canal.notes")).start_streaming()
    orders, notes = Copy("canal.orders"), Copy("canal.notes")
    for statement, expected in [
        ("INSERT INTO orders VALUES (1, 1.25), (2, NULL)", [{"id": 1, "price": 1.25}, {"id": 2, "price": None}]),
        ("DELETE FROM orders WHERE id = 2", [{"id": 1, "price": 1.25}]),
        ("UPDATE orders SET id = 3", [{"id": 3, "price": 1.25}]),
        ("ALTER TABLE orders ADD COLUMN item INT DEFAULT 7", [{"id": 3, "price": 1.25, "item": 7}]),
    ]:
        mysql.sql(statement, database="shop")
        orders.follow(node, until=expected.__eq__)
    assert orders.follow(node) == expected
    node.wait_until("the new column", lambda: fetch_new(node, "canal/tables/orders") == expected)
    for statement, count in [
        ("INSERT INTO notes VALUES ('a'), ('a')", 2),
        ("DELETE FROM notes LIMIT 1", 1),
        ("DROP TABLE notes", 0),
    ]:
        mysql.sql(statement, database="shop")
        notes.follow(node, until=lambda copy, count=count: len(copy) == count)
    for name in ("chii_members", "_chii_members_new"):
        with pytest.raises(OSError, match="404"):
            fetch(node, f"canal/tables/{name}")
    node.run("replay", "--verify", "--projection=canal")
    node.stop()
    mysql.stop()


def test_the_next_leader_continues_a_change_topic(folder):
    with Cluster(folder, settings=lambda node: publishing("cluster.storage_policies"), fails_over=True).start() as cluster:
        first, copy = cluster.leader(), Copy("cluster.storage_policies")
        first.run("cluster", "policy", "set", "/before")
        follower = cluster.followers()[0]
        served = wait("its views", lambda: fetch(follower, "cluster/tables/storage_policies"), ignoring=OSError)
        assert served == copy.follow(first)
        first.run("cluster", "policy", "set", "/during")
        first.kill()
        second = cluster.leader()
        second.wait_for_lines("change topic is current")
        wait("a command", lambda: second.run("cluster", "policy", "remove", "/before"), ignoring=AssertionError)
        assert [row["path"] for row in copy.follow(second)] == ["/", "/during"]
        for view in ("cluster.storage_policies", "cluster.cluster_nodes"):
            assert_documented(view, rows(second, view)[0])


def test_mistakes_in_the_names_of_views_are_explained(folder):
    node = Node(folder, {"projections.changes": ["access.principals"]})
    assert "access is not a built-in projection with views" in node.launch().process.finish(BAD_CONFIGURATION)
    node.run("cluster", "init", "lake")
    node.settings["projections.changes"] = ["cluster.cluster_node"]
    node.start().wait_until("the report", lambda: "did you mean cluster_nodes?" in node.run("status", code=None).stdout)
    node.stop()

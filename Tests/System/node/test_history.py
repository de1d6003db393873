"""A limit of history: the data directory stays flat, deleted data leaves it, and everything works from the baseline."""

import base64
import contextlib
import json
import random
import re
import shutil
import signal
import sys
import time
import uuid

import pytest

from ..bangumi.servers import BangumiNode
from ..bangumi.test_workers import post
from ..capture.node import CaptureNode
from ..cluster.files import FilesCluster
from ..faults.test_principals import access, api
from ..faults.test_topics import fill_disk
from ..faults.test_unseen_events import mount_small_disk
from ..files.files_node import BAD_CONFIGURATION, FilesNode
from ..harness import Node, free_port, run, wait
from ..harness.clock import Clock
from ..harness.mysql import MARIADB, MySQL
from ..harness.postgres import Postgres
from ..kafka.broker import Broker
from .test_features import CODING, components
from .test_log_places import EXAMPLES, SyncClient, command

SECRET = "a-deleted-secret"
QUICK = {"event_log.maintenance_interval": "1s"}
FILES = QUICK | {"history.files": "4s", "history.cluster": "4s", "files.keep_deleted": "1s", "files.checkpoint_interval": "1s"}
DAY = 86400


def files_with(text, *folders):
    """Raises OSError if a file vanishes meanwhile."""
    return [path for folder in folders for path in folder.rglob("*") if path.is_file() and text.encode() in path.read_bytes()]


def wait_until_gone(text, *folders):
    def is_gone():
        # A search of all folders is expensive, so it is repeated only once the files of the last search have lost the text.
        if not any(path.exists() and text.encode() in path.read_bytes() for path in found):
            found[:] = files_with(text, *folders)
        return not found

    found = []
    wait(f"`{text}` to be in no file", is_gone, ignoring=OSError)


def first_segment(node, topic):
    return min(int(path.stem) for path in (node.data / f"log/{topic}-0").glob("*.log"))


def wait_for_trim(node, projection):
    """Waits until all events so far are deleted, and the tables were built without them."""
    prefix = f'varve_projection_position{{projection="{projection}",'
    end = sum(value for name, value in node.metrics().items() if name.startswith(prefix))
    node.wait_until(
        f"the renewal of {projection} at {end}",
        lambda: any(line["first"] >= end for line in node.lines("tables renewed", projection=projection)),
    )


def stop_and_verify(node):
    node.stop()
    command(node, "log", "verify")
    command(node, "replay", "--verify")


def in_postgres(server):
    return {"projections.store": "postgres", "projections.postgres.connection": server.address}


class Notes(SyncClient):
    """The records of one user, with what the server must have of them."""

    def __init__(self, node):
        self.address, self.expected, self.cursors = f"localhost:{free_port()}", {}, {}
        node.settings |= {"sync.http.listen": self.address, "sync.trial_accounts": True, "sync.blobs.store": "none"}

    def sign_in(self):
        self.token = run([sys.executable, EXAMPLES / "sync-login.py", self.address, "alice"]).stdout.strip()
        self.space = json.loads(base64.urlsafe_b64decode(self.token.split(".")[1] + "=="))["personal_space_id"]

    def write(self, number, blob):
        record = str(uuid.UUID(int=number, version=4))
        change = {"id": record, "blob": blob, "expected_cursor": self.cursors.get(record, 0)}
        result = self.call("push", space=self.space, changes=[change])[-1]["result"]
        assert result["ok"], result
        self.cursors[record], self.expected[record] = result["cursor"], blob

    def check(self):
        frames = self.call("pull", spaces=[{"id": self.space, "since": 0}])
        records = [frame["data"] for frame in frames if frame.get("name") == "pull.record"]
        found = {record["id"]: record["blob"] for record in records if record.get("blob")}
        assert found == {record: blob for record, blob in self.expected.items() if blob}


def test_months_with_an_hour_of_history_leave_the_directory_flat(folder, long):
    clock = Clock(folder)
    clock.control()
    node = Node(folder / "node", QUICK | {"history.sync": "1h"})
    notes, sizes = Notes(node), []
    node.start(env=clock.environment)

    def size():
        # The samples of the charts have a limit of their own, and zeros are space that is reserved for the next records.
        paths = [path for path in node.data.rglob("*") if path.is_file() and not path.is_symlink() and path.name != "samples"]
        paths = [path for path in paths if path.parent != node.data / "jobs"]
        return sum(len(path.read_bytes().rstrip(b"\0")) for path in paths)

    for week in range(26 if long else 3):
        notes.sign_in()
        for number in [1, 2, 3] * 3:
            notes.write(number, random.randbytes(200_000))
        notes.write(100 + week, SECRET.encode() * 1000)
        notes.write(100 + week, None)
        assert wait("a look at all files", lambda: files_with(SECRET, node.data), ignoring=OSError)
        assert len(node.settle().lines("history trimmed")) == week, "events were deleted before their time"
        clock.advance(7 * DAY)
        # A request to the node could time out by the jump.
        node.wait_for_lines("tables renewed", week + 1)
        wait_until_gone(SECRET, node.data)
        sizes.append(wait("the size", size, ignoring=OSError))
    print("bytes in the data directory, by week:", sizes)
    assert max(sizes) < 1.2 * sizes[0]

    notes.sign_in()
    notes.write(4, b"after the baseline")
    notes.check()
    past = ["replay", "--projection=sync", f"--output={folder}/past.sqlite"]
    assert "the history of sync is limited" in node.run(*past, "--as-of=1", code=None).stderr
    node.run(*past, f"--as-of={first_segment(node, 'sync')}")
    stop_and_verify(node)


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_kills_during_steps_lose_nothing(folder, store, seed, duration):
    with contextlib.ExitStack() as stack:
        node, chance = Node(folder / "node", QUICK | {"history.sync": "1s"}), random.Random(seed)
        if store == "postgres":
            node.settings |= in_postgres(stack.enter_context(Postgres(folder / "postgres")))
        notes, kills, end = Notes(node), 0, time.monotonic() + duration(0, 60)
        node.start()
        notes.sign_in()
        notes.write(0, SECRET.encode())
        notes.write(0, None)

        def baseline_files():
            # A new baseline may have the size of the old one.
            return {path.name: path.stat().st_size for path in node.data.glob("log/varve.baseline.sync-0/*.log")}

        while kills < 2 or time.monotonic() < end:
            kills += 1
            before = wait("the files", lambda: [baseline_files()], ignoring=OSError)[0]
            for _ in range(4):
                notes.write(chance.randrange(1, 20), chance.randbytes(chance.choice([10, 700_000])))
            node.wait_until("a step", lambda before=before: baseline_files() != before, ignoring=OSError)
            time.sleep(chance.expovariate(3))
            node.kill()
            if store == "sqlite" and chance.random() < 0.3:
                shutil.rmtree(node.data / "projections")
            node.start().wait_until("the tables", node.is_ready)
            notes.check()
        notes.write(1, b"last")
        wait_for_trim(node, "sync")
        wait_until_gone(SECRET, node.data)
        stop_and_verify(node)
        # The baseline suits either store.
        node.settings["projections.store"] = "sqlite"
        node.start()
        notes.check()


def test_a_consumer_holds_events_back_and_a_damaged_baseline_is_replaced(folder):
    node = Node(folder, QUICK | {"history.sync": "1s"})
    notes = Notes(node)
    node.start()
    node.run("log", "consumers", "commit", "billing", "sync", "0")
    notes.sign_in()
    notes.write(1, b"the only copy")
    node.wait_until("the report", lambda: "the consumer billing still needs" in (components(node)["history"] or ""))
    assert node.is_ready() and first_segment(node, "sync") == 0
    node.run("log", "consumers", "remove", "billing")
    wait_for_trim(node, "sync")
    node.stop()

    for segment in files_with("the only copy", node.data / "log/varve.baseline.sync-0"):
        segment.write_bytes(segment.read_bytes().replace(b"the only copy", b"the only cope"))
    node.run("log", "repair", "varve.baseline.sync", "--yes")
    assert "the baseline that replaces them lacks" in node.run("replay", "--projection=sync", code=None).stderr
    node.start().wait_for_lines("damaged baseline replaced")
    stop_and_verify(node)
    shutil.rmtree(node.data / "projections")
    node.start()
    notes.check()


def recover_onto(node, left):
    """A log that ends before the copies begin may be that of another file system, so only the operator can give it up."""
    if left == "nothing":
        return node.recover()
    assert "cannot be compared with the copies" in node.recover("--force", code=BAD_CONFIGURATION)
    assert not (node.data / "log/damaged").exists()
    assert "kept in data/log/damaged/" in node.command("recover", "--yes", "--replace-log").stderr
    node.files("repair")


def test_trimmed_copies_do_not_replace_a_later_log_of_other_disks(folder):
    node = FilesNode.with_disks(folder, 3, CODING | QUICK | {"history.files": "2s"}).start()
    for number in range(5):
        node.store(f"/{number}", "content")
    wait_for_trim(node, "files")
    node.kill()
    node.settings["history.files"] = "all"
    node.store("/latest", "content")
    other = FilesNode.with_disks(folder / "other", 3, CODING)
    other.store("/other", "content")
    shutil.rmtree(node.data)
    other.data.rename(node.data)
    assert "has changes of its own" in node.recover("--force", "--replace-log", code=BAD_CONFIGURATION)
    assert not (node.data / "log/damaged").exists()


@pytest.mark.parametrize("left", ["nothing", pytest.param("an old backup", marks=pytest.mark.long)])
def test_files_are_recovered_from_trimmed_copies(folder, left):
    node = FilesNode.with_disks(folder, 3, CODING | FILES).start()
    node.store("/old", "old content")
    node.store(f"/{SECRET}", "content")
    if left == "an old backup":
        node.wait_for_lines("history trimmed")
        node.stop()
        shutil.copytree(node.data, folder / "backup", symlinks=True)
        node.start()
    node.files("delete", f"/{SECRET}")
    node.command("cluster", "policy", "set", f"/{SECRET}", "--data-chunks=1", "--parity-chunks=1")
    node.command("cluster", "policy", "remove", f"/{SECRET}")
    topics = [path for path in (node.data / "log").iterdir() if path.name != "varve.audit-0"]
    wait_until_gone(SECRET, *topics, node.data / "projections", *folder.glob("d?"))
    node.kill()
    node.settings |= {"history.files": "all", "history.cluster": "all"}
    node.start().store("/new", "new content")
    node.verify_and_stop()

    shutil.rmtree(node.data)
    if left == "an old backup":
        (folder / "backup").rename(node.data)
    shutil.rmtree(next(folder.glob("d?/log-copy/files")).parent)
    recover_onto(node, left)
    node.start()
    assert first_segment(node, "files") > 0 and first_segment(node, "cluster") > 0
    assert [node.retrieve("/old"), node.retrieve("/new")] == [b"old content", b"new content"]
    node.verify_and_stop()
    node.command("log", "verify")


@pytest.mark.parametrize("left", [pytest.param("nothing", marks=pytest.mark.long), "an old backup"])
def test_policies_are_recovered_if_all_events_of_the_cluster_are_deleted(folder, left):
    node = FilesNode.with_disks(folder, 3, CODING | QUICK | {"history.cluster": "2s"})
    node.store("/file", "content")
    if left == "an old backup":
        shutil.copytree(node.data, folder / "backup", symlinks=True)
    node.start().command("cluster", "policy", "set", "/safe", "--data-chunks=1", "--parity-chunks=2")

    def are_trimmed():
        copies = list(folder.glob("d?/log-copy/cluster"))
        return len(copies) == 3 and all([path.stat().st_size for path in copy.glob("*.log")] == [0] for copy in copies)

    node.wait_until("the copies of cluster to be empty", are_trimmed, ignoring=OSError)
    node.kill()
    marker = (folder / "d0/.wormfs_disk.json").read_bytes()
    shutil.rmtree(node.data)
    if left == "an old backup":
        (folder / "backup").rename(node.data)
    recover_onto(node, left)
    assert "/safe" in node.command("cluster", "policy", "list").stdout
    assert json.loads((folder / "d0/.wormfs_disk.json").read_bytes())["cluster_id"] == json.loads(marker)["cluster_id"]
    assert node.start().retrieve("/file") == b"content"
    node.verify_and_stop()


def test_disks_without_a_copy_get_no_segment_from_a_step(folder):
    node = FilesNode.with_disks(folder, 3, CODING | FILES).start()
    node.store("/file", "content")
    wait_for_trim(node, "files")
    node.stop()
    node.files("list")
    assert [bool(list(folder.glob(f"d{number}/log-copy/*/*.log"))) for number in range(3)] == [True, True, False]


def test_trimmed_copies_do_not_replace_a_log_that_has_gone_on_without_them(folder):
    def move(source, target, *disks):
        for disk in disks:
            (folder / source.format(disk)).rename(folder / target.format(disk))

    node = FilesNode.with_disks(folder, 4, CODING | {"files.data_chunks": 1, "files.disk_check_interval": "1s"} | QUICK)
    node.store("/file", "content")
    shutil.copytree(node.data, folder / "backup", symlinks=True)
    # With the history of `cluster` limited too, either topic could be the first to disagree.
    node.settings |= {key: value for key, value in FILES.items() if key != "history.cluster"}
    node.start()
    move("{}", "away-{}", "d2", "d3")
    node.wait_for_lines("disk offline", 2)
    for number in range(10):
        node.store(f"/{number}", "content")
    wait_for_trim(node, "files")
    node.stop()

    shutil.rmtree(node.data)
    (folder / "backup").rename(node.data)
    for disk in ("d2", "d3"):
        # They were away at that time.
        (folder / f"away-{disk}/log-copy/end").unlink()
    move("away-{}", "{}", "d2", "d3")
    move("{}", "away-{}", "d0", "d1")
    node.start().wait_for_lines("log copy current", 2)
    node.store("/latest", "latest")
    node.stop()
    move("away-{}", "{}", "d0", "d1")
    # The reason depends on how far the history of each side was trimmed.
    reasons = "the disks d2, d3 and the disks d0, d1 have different events", "has other events than its copies"
    refusal = node.recover(code=BAD_CONFIGURATION)
    assert any(reason in refusal for reason in reasons), refusal
    node.recover("--disregard=d0", "--disregard=d1")
    assert node.retrieve("/latest") == b"latest"


def test_history_and_deleted_files_wait_for_a_disk_that_was_away_at_the_start(folder):
    node = FilesNode.with_disks(folder, 4, CODING | QUICK | {"files.lease": "1s", "files.disk_check_interval": "100ms"})
    node.store("/earlier", "earlier content")
    node.files("delete", "/earlier")
    (folder / "d3").rename(folder / "away")
    earlier = node.chunks()
    node.settings |= FILES
    node.start().store("/later", "later content")
    node.files("delete", "/later")
    node.wait_until("the removal of the later file", lambda: len(node.chunks()) <= len(earlier))
    node.wait_for_lines("history held back", cause="the disks d3 have not confirmed the log")
    assert earlier and node.chunks() == earlier and first_segment(node, "files") == 0
    (folder / "away").rename(folder / "d3")
    node.wait_until("the removal of the earlier file", lambda: not set(earlier) & set(node.chunks()))
    node.wait_for_lines("history trimmed", topic="files")
    stop_and_verify(node)


def test_an_outdated_copy_is_passed_over_and_the_others_repair_the_baseline(folder):
    node = FilesNode.with_disks(folder, 3, CODING | FILES).start()
    node.store(f"/{SECRET}", "content")
    wait_for_trim(node, "files")
    node.stop()
    copy = next(folder.glob("d?/log-copy/files")).parent
    shutil.copytree(copy, folder / "outdated")
    node.start().store("/a-kept-name", "content")
    node.files("delete", f"/{SECRET}")
    wait_until_gone(SECRET, node.data / "log", *folder.glob("d?"))
    node.stop()

    # The disk comes back as it was before those steps.
    shutil.rmtree(copy)
    (folder / "outdated").rename(copy)
    segments = files_with("a-kept-name", node.data / "log/varve.baseline.files-0")
    assert segments and files_with(SECRET, copy)
    for segment in segments:
        segment.write_bytes(segment.read_bytes().replace(b"a-kept-name", b"a-lost-name"))
    shutil.rmtree(node.data / "projections")
    node.recover()
    assert node.start().retrieve("/a-kept-name") == b"content"
    wait_until_gone(SECRET, *folder.glob("d?"))
    stop_and_verify(node)


@pytest.mark.needs("root")
def test_principals_outlive_their_events_and_can_be_revoked_on_a_full_disk(folder):
    with Node(folder, QUICK | {"history.access": "2s"}) as node:
        mount_small_disk(node)
        node.start()
        anna, ben, _ = (access(node, "add", name, "--right=manage") for name in ("anna", "ben", SECRET))
        access(node, "add", "follower", "--right=node")
        access(node, "revoke", SECRET)
        wait_for_trim(node, "access")
        wait_until_gone(SECRET, *node.data.glob("log/*access-0"), node.data / "projections")
        node.kill()
        node.settings["history.access"] = "all"
        shutil.rmtree(node.data / "projections")
        node.start()
        node.wait_until("the principals", lambda: api(node, anna)[0] == 200)
        assert api(node, anna, path="/topics/varve.baseline.varve.access/records")[0] == 403
        # This gives the new segment its preallocated space.
        access(node, "add", "carl")
        fill_disk(node.data / "filler")
        assert access(node, "revoke", "anna") == "revoked anna"
        assert [api(node, token, path="/topics")[0] for token in (anna, ben)] == [401, 200]
        assert [api(node, ben, "DELETE", f"/access/{name}")[0] for name in ("follower", "anna")] == [403, 404]
        (node.data / "filler").unlink()
        node.wait_until("the tables", lambda: api(node, ben)[0] == 200)
        stop_and_verify(node)


def test_the_timeline_keeps_its_entries(folder):
    node = Broker(folder, QUICK | {"bangumi.timeline": True, "history.timeline": "1s"}).start()
    assert node.produce("timeline", "key", post("a teapot")) is None
    node.wait_for_lines("tables renewed", projection="timeline")
    assert "a teapot" in command(node, "projections", "show", "timeline", "chii_timeline")
    stop_and_verify(node)


def test_the_catalogue_forgets_a_comment_and_takes_another_import(folder):
    node = BangumiNode(folder, QUICK | {"history.canal": "2s", "topics": {"timeline": {"retention_age": "1s"}}})
    node.run("log", "topic", "create", "timeline", "--segment-age=1s")
    node.import_dumps(EXAMPLES / "catalogue.sql")
    node.start()
    for comment in (SECRET, "kept"):
        node.client.status(202, "POST", "/v0/users/-/collections/1", {"type": 2, "comment": comment}, token="example-token")
    wait_for_trim(node, "catalogue")
    wait_until_gone(SECRET, node.data)
    user = node.client.status(200, "GET", "/v0/me", token="example-token")["username"]
    assert node.client.status(200, "GET", f"/v0/users/{user}/collections/1", token="example-token")["comment"] == "kept"
    node.stop()
    node.import_dumps(EXAMPLES / "catalogue.sql")
    node.verify_replay()


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_captured_tables_and_their_readers_outlive_their_descriptions(folder, store):
    with contextlib.ExitStack() as stack:
        mysql = MySQL(folder / "mysql", MARIADB).start()
        stack.callback(mysql.stop)
        mysql.sql(
            "CREATE DATABASE shop",
            "CREATE TABLE shop.orders (id INT PRIMARY KEY, item TEXT, price DECIMAL(8, 2), exact DECIMAL(40, 20))",
            "CREATE TABLE shop.Keyless (value DOUBLE, content BLOB)",
            "INSERT INTO shop.orders VALUES (1, 'teapot', 19.99, 12345678901234567890.12345678901234567890), (2, '', NULL, NULL)",
            "INSERT INTO shop.Keyless VALUES " + ", ".join(["(0.1, x'00ff'), (NULL, '')"] * 100),
        )
        settings = QUICK | {"history.canal": "2s", "canal.debezium_prefix": "dbz", "projections.changes": ["canal.orders"]}
        settings |= {"projections.folder": "."}
        if store == "postgres":
            settings |= in_postgres(stack.enter_context(Postgres(folder / "postgres")))
        node = CaptureNode(folder / "node", mysql, ["shop.*"], settings).start_streaming()
        mysql.sql("INSERT INTO shop.orders (id, item) VALUES (3, 'cup')")
        node.wait_until("the row", lambda: "cup" in node.run("log", "cat", "dbz.shop.orders", code=None).stdout)
        wait_for_trim(node, "canal")
        node.stop()

        node.settings["history.canal"] = "1h"
        (node.folder / "items.sql").write_text(
            "-- @from canal captured\ncreate table items (item text not null, primary key (item));\n"
            "-- @on shop.orders.insert (after.item text)\ninsert into items (item) values (:item);\n"
        )
        node.start_streaming().wait_for_lines("declaration applied")
        mysql.sql("INSERT INTO shop.orders (id, item) VALUES (4, 'saucer')", "DELETE FROM shop.Keyless LIMIT 3")
        readers = [("log", "cat", topic) for topic in ("dbz.shop.orders", "changes.canal.orders")]
        for words in [*readers, ("projections", "show", "items", "items")]:
            node.wait_until(f"the row in {words}", lambda words=words: "saucer" in node.run(*words, code=None).stdout)
        assert "12345678901234567890.12345678901234567890" in command(node, "log", "cat", "changes.canal.orders")
        stop_and_verify(node)


@pytest.mark.any_engine
def test_absent_and_new_nodes_of_a_cluster_begin_at_the_baseline(folder):
    with FilesCluster(folder, 3, FILES | {"history.access": "2s"}, fails_over=True).start() as cluster:
        contents = {}

        def store_and_trim(name):
            contents[name] = random.randbytes(100)
            cluster.store(name, contents[name])
            wait_for_trim(cluster.leader(), "files")

        cluster.store(f"/{SECRET}", "content")
        store_and_trim("/first")
        absent = cluster.followers()[0]
        absent.kill()
        cluster.command("files", "delete", f"/{SECRET}")
        store_and_trim("/second")
        absent.launch()
        cluster.settle()

        # This one has its tables open when it learns that the next events are gone.
        frozen = cluster.followers()[0]
        anna, ben = (cluster.command("access", "add", name).strip() for name in ("anna", "ben"))
        wait("the principals", lambda: "ben" in frozen.run("access", "list", code=None).stdout)
        frozen.process.send_signal(signal.SIGSTOP)
        cluster.nodes.remove(frozen)
        for name in ("/third", "/fourth"):
            store_and_trim(name)
        cluster.command("access", "revoke", "anna")
        wait_for_trim(cluster.leader(), "access")
        cluster.nodes.append(frozen)
        frozen.process.send_signal(signal.SIGCONT)
        cluster.settle()
        wait("the revocation", lambda: re.findall("anna|ben", frozen.run("access", "list", code=None).stdout) == ["ben"])
        assert [api(frozen, token, path="/jobs")[0] for token in (anna, ben)] == [401, 200]

        former = cluster.leader()
        cluster.store("/fifth", contents.setdefault("/fifth", b"five"))
        former.kill()
        store_and_trim("/sixth")
        former.launch()
        cluster.settle()
        new = cluster.new_node()
        cluster.join(new)
        new.launch()
        cluster.settle()

        wait_until_gone(
            SECRET,
            *(
                node.data / part
                for node in cluster.nodes
                for part in ("log/files-0", "log/varve.baseline.files-0", "projections")
            ),
        )
        for name, content in contents.items():
            cluster.command("files", "retrieve", name, folder / name[1:])
            assert (folder / name[1:]).read_bytes() == content
        for table in ("inodes", "entries", "stripes"):
            wait(
                f"equal rows in {table}",
                lambda table=table: len({node.run("projections", "show", "files", table).stdout for node in cluster.nodes}) == 1,
                ignoring=AssertionError,
            )

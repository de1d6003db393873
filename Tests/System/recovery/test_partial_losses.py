"""Losses between two points, with the backup in a directory and in SeaweedFS's S3. One node lives through all of them in turn."""

import contextlib
import itertools
import json
import os
import re
import shutil
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from ..backup.commands import backup, create, files_node, recover, shipped, values, verify_node
from ..cluster.files import FilesCluster
from ..files.files_node import BAD_DATA, DATA_LOST, delete_disk, read, write
from ..harness import Node, free_port, wait
from ..harness.clock import Clock
from ..harness.moments import moment
from ..harness.seaweedfs import start_bucket
from ..tables.http_client import send

LAG = 'varve_backup_lag_seconds{kind="records"}'
NOT_STARTED, FAILED = 69, 70
BANK = """-- @from bank guarded
create table accounts (id text primary key, cents integer not null check (cents >= 0));
-- @on * (cents integer)
insert into accounts values (:_key, :cents) on conflict (id) do update set cents = accounts.cents + :cents;
"""
COUNTS = """-- @from visits compacted
create table counts (id text primary key, visits integer not null);
-- @on *
insert into counts values (:_key, 1) on conflict (id) do update set visits = counts.visits + 1;
"""


class Directory:
    def __init__(self, folder):
        self.path = folder / "backups"
        self.settings = {"backup.location": str(self.path)}

    @contextlib.contextmanager
    def failing(self):
        """The share is not mounted."""
        self.path.rename(self.path.with_name("unmounted"))
        self.path.mkdir()
        yield
        self.path.rmdir()
        self.path.with_name("unmounted").rename(self.path)


class Bucket:
    def __init__(self, gateway, name):
        self.gateway = gateway
        self.settings = {"backup.location": f"s3://safe/{name}", "backup.endpoint": f"http://127.0.0.1:{gateway.port}"}
        self.settings |= {"backup.access_key": "key", "backup.secret_key": "secret"}

    @contextlib.contextmanager
    def failing(self):
        """The service hangs."""
        self.gateway.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.gateway.process.send_signal(signal.SIGCONT)


@pytest.fixture(scope="module")
def gateway(module_folder):
    return start_bucket(module_folder, "safe")


class Site:
    """A single node, and all that it has acknowledged."""

    def __init__(self, folder, location):
        self.location, self.numbers = location, itertools.count()
        settings = {"projections.http.listen": f"127.0.0.1:{free_port()}", "access.anonymous": "manage"}
        settings |= {"access.anonymous_projections": {"*": "sql"}, "topics": {"jobs": {"segment_bytes": 4096}}}
        # The scrubber begins after this time.
        settings |= {"event_log.maintenance_interval": "1s"}
        self.node = files_node(folder / "node", settings=settings | location.settings).start()
        self.node.run("projections", "apply", write(folder / "bank.sql", BANK))
        self.cents, self.jobs, self.files = 0, [], {}
        self.node.wait_for_lines("backup complete")

    def pay(self):
        with send(self.node, "/bank/events", user=None, body=[{"key": "anna", "value": {"cents": 1}}]) as response:
            assert response.status == 200, response.read()
        self.cents += 1

    def write(self):
        number, content = next(self.numbers), os.urandom(300_000)
        self.pay()
        self.node.run("log", "append", "jobs", job := f"job {number} " + "." * 1500)
        self.jobs.append(job)
        self.node.store(f"/{number}", content)
        self.files[f"/{number}"] = content

    def balance(self):
        return json.loads(self.node.run("query", "bank", "--sql", "select cents from accounts", "--json").stdout)["cents"]

    def check(self):
        wait("the balance", lambda: self.balance() == self.cents, ignoring=AssertionError)
        assert values(self.node, "jobs") == self.jobs
        assert {path: self.node.retrieve(path) for path in self.node.paths()} == self.files

    def vanish(self):
        self.node.kill()
        for folder in [self.node.data, *self.node.folder.glob("d[0-9]")]:
            delete_disk(folder)

    def resume(self):
        self.node.start()
        create(self.node)


def machine_vanishes_under_load(site):
    def work():
        # A request fails when the node is killed.
        with contextlib.suppress(AssertionError, OSError):
            while not ended.is_set():
                site.write()

    node, ended = site.node, threading.Event()
    with ThreadPoolExecutor() as pool:
        worker = pool.submit(work)
        wait("some load", lambda: len(site.files) >= 5)
        cents, jobs, files = site.cents, list(site.jobs), dict(site.files)
        shipped(node)
        wait("more load", lambda: len(site.files) > len(files) + 2)
        node.kill()
        ended.set()
        worker.result()
    site.vanish()
    result = recover(node, code=None)
    named = re.findall(r"not restored: (/\d+), whose content", result.stderr)
    assert result.returncode == (DATA_LOST if named else 0) and files.keys().isdisjoint(named), result.stderr
    for path in named:
        node.files("delete", path)
    site.resume()
    # The three kinds of data were written in turn, so they end at one moment only if their numbers are this close.
    balance, found, paths = wait("the tables", site.balance, ignoring=AssertionError), values(node, "jobs"), node.paths()
    assert cents <= balance and 0 <= balance - len(found) <= 1 and len(paths) + len(named) <= len(found)
    assert found[: len(jobs)] == jobs and files.keys() <= set(paths)
    # The write that was under way may have been stored without its response.
    site.files = {path: site.files.get(path) or node.retrieve(path) for path in paths}
    site.cents, site.jobs = balance, found


def snapshot_boots_by_itself(site):
    node, snapshot = site.node, site.node.folder.with_name("snapshot")
    node.stop()
    shutil.copytree(node.folder, snapshot, symlinks=True)
    node.start().run("log", "topic", "create", "orders")
    node.run("log", "append", "orders", "first")
    site.write()
    node.stop()
    before = backup(node, "list").stdout
    for folder in [node.data, *node.folder.glob("d[0-9]")]:
        shutil.rmtree(folder)
        (snapshot / folder.name).rename(folder)
    assert "varve recover --from-backup" in node.launch().process.finish(NOT_STARTED)
    assert backup(node, "list").stdout == before
    recover(node)
    site.resume()
    assert values(node, "orders") == ["first"]


def segment_is_damaged(site):
    node = site.node
    for _ in range(3):
        site.write()
    shipped(node)
    with site.location.failing():
        site.write()
        node.kill()
    for job in (site.jobs[0], site.jobs[-2]):
        [segment] = [path for path in node.data.glob("log/jobs-0/*.log") if job.encode() in read(path)]
        write(segment, read(segment).replace(job.encode(), job.upper().encode()))
    node.start().wait_until("the healing", lambda: site.check() is None, ignoring=AssertionError)


def topic_is_deleted(site):
    node = site.node
    site.write()
    before = moment(node)
    node.run("log", "topic", "delete", "jobs", "--yes")
    create(node)
    node.stop()
    recover(node, "--as-of", before)
    site.resume()


def location_fails(site):
    node = site.node
    shipped(node)
    with site.location.failing():
        for _ in range(3):
            site.write()
        node.wait_until("the lag", lambda: node.metrics()[LAG] > 2)
        assert re.search(r"backup  [1-9]\d* s behind the log", node.run("status", code=None).stdout)
    shipped(node)
    site.vanish()
    recover(node)
    site.resume()


@pytest.mark.parametrize("kind", ["directory", "bucket"])
def test_a_node_loses_at_most_the_last_second(request, folder, kind):
    site = Site(folder, Directory(folder) if kind == "directory" else Bucket(request.getfixturevalue("gateway"), "node"))
    for loss in (machine_vanishes_under_load, snapshot_boots_by_itself, segment_is_damaged, topic_is_deleted, location_fails):
        print("loss:", loss.__name__)
        loss(site)
        site.check()
    verify_node(site.node)
    backup(site.node, "verify")
    create(site.node, "--keep=1")
    backup(site.node, "verify")


def test_a_node_that_has_run_on_a_snapshot_stops_when_its_backup_returns(folder):
    location, clock = Directory(folder), Clock(folder)
    node = files_node(folder / "node", settings=location.settings | {"topics": {"jobs": {}}}).start()
    node.wait_for_lines("backup complete")
    node.stop()
    shutil.copytree(node.folder, folder / "snapshot", symlinks=True)
    node.start().run("log", "append", "jobs", input="shipped\n" * 3)
    node.stop()
    shutil.rmtree(node.folder)
    (folder / "snapshot").rename(node.folder)
    clock.control()
    with location.failing():
        node.start(env=clock.environment).run("log", "append", "jobs", input="instead\n" * 2)
        moment(node)
        clock.advance(60)
        node.wait_until("the report", lambda: "s behind the log: " in node.run("status", code=None).stdout)
    clock.advance(60)
    assert "has been set back" in node.process.finish(FAILED)
    assert "has been set back" in backup(node, "create", "--full", "--keep=1", code=BAD_DATA).stderr
    assert "--without-backup" in recover(node, code=BAD_DATA).stderr
    assert "the last 2 records of jobs" in recover(node, "--from-backup", code=DATA_LOST).stderr
    assert values(node, "jobs") == ["shipped"] * 3


def test_a_file_whose_content_has_not_arrived_is_named(folder):
    node = files_node(folder / "node", settings=Directory(folder).settings | {"backup.rate": "64KiB"}).start()
    node.store("/early", b"early")
    node.wait_for_lines("backup complete")
    shipped(node)
    node.store("/video", os.urandom(30 << 20))
    shipped(node, "records")
    node.wait_until("the lag", lambda: re.search(r"backup  [1-9]\d* s behind", node.run("status", code=None).stdout))
    node.kill()
    restored = files_node(folder / "restored")
    assert "/video, whose content has not reached the backup" in recover(restored, folder / "backups", code=DATA_LOST).stderr
    assert restored.retrieve("/early") == b"early"


def test_no_command_hides_a_missing_segment_or_partition(folder):
    node = Node(folder / "node", Directory(folder).settings | {"topics": {"jobs": {"segment_bytes": 4096}}}).start()
    node.wait_for_lines("backup complete")
    for number in range(3):
        node.run("log", "append", "jobs", f"{number}" * 3000)
    node.stop()
    jobs = values(node, "jobs")
    sorted(node.data.glob("log/jobs-0/*.log"))[1].unlink()
    assert "jobs-0 is damaged" in node.run("log", "cat", "jobs", code=BAD_DATA).stderr
    for _ in ("a segment", "the partition"):
        node.run("log", "repair", "jobs", "--yes")
        assert "the backup has records of jobs that the log lacks" in recover(node, code=DATA_LOST).stderr
        shutil.rmtree(node.data / "log/jobs-0")
    recover(node, "--from-backup")
    assert values(node, "jobs") == jobs
    # A gap that the operator accepts in shipped records must not make the later states unrestorable.
    create(node)
    node.start()
    for number in range(3, 6):
        node.run("log", "append", "jobs", f"{number}" * 3000)
    node.stop()
    sorted(node.data.glob("log/jobs-0/*.log"))[-2].unlink()
    node.run("log", "repair", "jobs", "--yes")
    node.start().run("log", "append", "jobs", "before the point")
    shipped(node)
    create(node)
    node.run("log", "append", "jobs", "after the point")
    node.stop()
    recover(restored := Node(folder / "restored", node.settings))
    assert values(restored, "jobs") == values(node, "jobs") and "4" * 3000 not in values(node, "jobs")


def test_new_tables_over_a_compacted_topic_get_a_point(folder):
    clock, topics = Clock(folder), {"topics": {"visits": {"cleanup": "compact"}}}
    clock.control()
    node = Node(folder / "node", Directory(folder).settings | topics).start(env=clock.environment)
    node.wait_for_lines("backup complete")
    node.run("log", "append", "visits", "--key", "anna", "{}")
    node.run("projections", "apply", write(folder / "counts.sql", COUNTS))
    clock.advance(10)
    shipped(node)
    node.run("log", "append", "visits", "--key", "anna", "{}")
    shipped(node)
    node.kill()
    restored = Node(folder / "restored", Directory(folder).settings)
    recover(restored)
    restored.start()
    sql = "select visits from counts"
    wait("both visits", lambda: '"visits":2' in restored.run("query", "counts", "--sql", sql, "--json", code=None).stdout)


@pytest.mark.any_engine
def test_the_next_leader_continues_the_backup(folder, gateway):
    location, content = Bucket(gateway, "cluster"), os.urandom(1_000_000)
    with FilesCluster(folder / "lost", 3, lambda _: location.settings, fails_over=True) as lost:
        lost.start().wait_for_disks()
        lost.command("log", "topic", "create", "jobs")
        wait("a point", lambda: create(lost.leader()), ignoring=AssertionError)
        with location.failing():
            lost.command("log", "append", "jobs", "first")
            lost.store("/video", content)
            lost.leader().kill()
            lost.command("log", "append", "jobs", "second")
        shipped(lost.leader())
        for node in lost.nodes:
            node.kill()
    restored = files_node(folder / "restored", settings=location.settings)
    recover(restored)
    assert (values(restored, "jobs")[0], values(restored, "jobs")[-1], restored.retrieve("/video")) == (
        "first",
        "second",
        content,
    )

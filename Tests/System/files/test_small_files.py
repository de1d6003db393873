"""The calls and commits that a small file takes, and what the saving must not change."""

import contextlib
import errno
import fcntl
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from ..cluster.harm import changed_syncs
from ..harness import Process, run, wait
from ..harness.disks import LoopDisk
from .files_node import FilesNode, read, write
from .test_open_files import NEW, OLD, create_node, mount_remotely

pytestmark = pytest.mark.needs("root", "fuse")

CALLS = "varve_grpc_calls_total"
COMMITS = 'varve_projection_commands_total{projection="files"'
UNPACKED = (0o640, 7, 8, 5, NEW)


def cost(node, metric, work, paths, prepare=lambda path: None):
    """The least that a metric rises for one path. Timers add to some of them."""

    def count():
        return sum(value for name, value in node.metrics().items() if name.startswith(metric))

    def measure(path):
        prepare(path)
        before = count()
        work(path)
        return count() - before

    costs = list(map(measure, paths))
    assert any(costs), f"{metric} counts nothing"
    return min(costs)


@pytest.fixture
def node(folder):
    with create_node(folder).start() as node, mount_remotely(node) as client:
        node.mount_process = client
        yield node
        client.stop()
        node.verify_and_stop()


def test_reading_takes_one_call_and_misses_no_change(node):
    own, remote = node.folder / "own", node.folder / "remote"
    paths = [write(remote / str(number), OLD) for number in range(12)]
    for path in paths:
        os.utime(path, (1, 2))
    opened, appended, locked, removed, *others = paths

    def compare(path):
        assert read(path) == OLD

    assert cost(node, CALLS, compare, others, prepare=os.stat) <= 1
    os.close(os.open(opened, os.O_RDONLY))
    assert all(os.stat(path).st_atime > 1 for path in others)
    assert os.stat(own / opened.name).st_atime == 1
    with open(appended, "rb", 0) as file, open(own / appended.name, "ab", 0) as writer:
        assert file.read() == OLD
        writer.write(NEW)
        assert wait("the appended bytes", file.read) == NEW
    with open(locked, "rb", 0) as file:
        write(own / locked.name, NEW)
        fcntl.flock(file, fcntl.LOCK_SH)
        assert file.read() == NEW
    with open(removed, "rb", 0) as file:
        write(removed, OLD[::-1]).unlink()
        assert (os.fstat(file.fileno()).st_nlink, file.read()) == (0, OLD[::-1])


@contextlib.contextmanager
def unpacking(path):
    """The calls of tar, up to its `close`."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        os.write(descriptor, NEW)
        os.utime(descriptor, (5, 5))
        os.fchown(descriptor, 7, 8)
        os.fchmod(descriptor, 0o640)
        yield descriptor
    finally:
        os.close(descriptor)


def unpack(path):
    with unpacking(path):
        pass


UNPACK = """
import os, sys
file = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT, 0o600)
os.write(file, sys.argv[2].encode()), os.utime(file, (5, 5)), os.fchown(file, 7, 8), os.fchmod(file, 0o640)
print("holding", flush=True)
sys.stdin.read()
os.close(file)
"""


@contextlib.contextmanager
def unpacking_elsewhere(path, folder):
    """A node that the test starts would close a copy of the test's own descriptor, and wait for the flush."""
    log = folder / f"holder-{path.parent.name}.log"
    holder = Process([sys.executable, "-c", UNPACK, path, NEW.decode()], log, stdin=subprocess.PIPE)
    holder.wait_until("the attributes", lambda: "holding" in holder.output())
    yield
    holder.stdin.close()
    holder.finish()


def state(path):
    with open(path, "rb") as file:
        status = os.fstat(file.fileno())
        return status.st_mode & 0o7777, status.st_uid, status.st_gid, status.st_mtime, file.read()


def in_new_directory(mount, name):
    (mount / name).mkdir()
    return mount / name / "file"


def assert_cost_of_untar(node, mount, folder, writers=1):
    """At most 1.4 commits for a file, with its share of the directories."""
    files = [write(folder / f"tree/{number % 2}/{number}", NEW) for number in range(48)]
    run(["tar", "cf", folder / "tree.tar", "-C", folder / "tree", "0", "1"])

    def untar(directory):
        directory.mkdir()
        run(["tar", "xf", folder / "tree.tar", "-C", directory])

    def work(attempt):
        with ThreadPoolExecutor(writers) as threads:
            list(threads.map(untar, [mount / f"{mount.name}-{attempt}-{writer}" for writer in range(writers)]))

    # A lease ends while the machine stalls.
    assert any(cost(node, COMMITS, work, [attempt]) <= 1.4 * len(files) * writers for attempt in range(5))
    run(["tar", "df", folder / "tree.tar", "-C", mount / f"{mount.name}-0-0"])


def test_writing_takes_one_call_and_one_commit(node):
    own, remote = node.folder / "own", node.folder / "remote"
    for metric, name in [(CALLS, "calls"), (COMMITS, "commits")]:
        (remote / name).mkdir()
        assert any(cost(node, metric, unpack, [remote / name / str(number)]) == 1 for number in range(50))
    assert state(own / "calls/0") == UNPACKED
    assert os.stat(remote / "calls/0").st_ctime_ns == os.stat(own / "calls/0").st_ctime_ns
    assert_cost_of_untar(node, own, node.folder, writers=2)


def test_a_write_and_its_fsync_take_one_call(node):
    with open(write(node.folder / "remote/file", OLD), "r+b", 0) as file:

        def poke(offset):
            os.pwrite(file.fileno(), NEW, offset)
            os.fsync(file.fileno())

        assert cost(node, CALLS, poke, range(0, 20 * len(NEW), len(NEW))) == 1
        assert read(node.folder / "own/file") == NEW * 20 + OLD[20 * len(NEW) :]


def test_closed_files_that_are_written_behind_share_commits_and_are_found_by_others(folder):
    with create_node(folder).start() as node, mount_remotely(node, "-o", "write_behind") as client:
        own, remote, names = folder / "own", folder / "remote", [str(number) for number in range(100)]

        def save_all(directory):
            directory.mkdir()
            for name in names:
                unpack(directory / "temporary" if int(name) % 2 else directory / name)
                if int(name) % 2:
                    (directory / "temporary").rename(directory / name)
            assert {path.name: state(path) for path in (own / directory.name).iterdir()} == dict.fromkeys(names, UNPACKED)

        def unpack_all(directory):
            directory.mkdir()
            for name in names:
                unpack(directory / name)
            run(["sync", directory])

        save_all(remote / "saved")
        assert any(cost(node, COMMITS, unpack_all, [remote / f"tree-{attempt}"]) <= len(names) / 4 for attempt in range(5))
        # An unmount stores the last files.
        unpack(in_new_directory(remote, "last"))
        client.stop()
        assert state(own / "last/file") == UNPACKED
        node.verify_and_stop()


def test_a_photo_costs_each_disk_at_most_two_syncs(node):
    log = node.folder / "syncs"

    def syncs(number):
        before = len(read(log))
        write(node.folder / f"own/photo-{number}", os.urandom(3_000_000))
        calls = read(log)[before:].decode()
        return [calls.count(f"<{node.folder}/{disk}") for disk in node.settings["files.disks"]]

    with changed_syncs(node, "delay_exit=1us", log):
        # Checks of the disks add some syncs.
        assert any(set(syncs(number)) <= {1, 2} for number in range(5))


def extents(path):
    """The ranges of a file that are no holes."""
    found, offset = [], 0
    with open(path, "rb", 0) as file:
        while True:
            try:
                start = os.lseek(file.fileno(), offset, os.SEEK_DATA)
            except OSError as error:
                assert error.errno == errno.ENXIO
                return found
            offset = os.lseek(file.fileno(), start, os.SEEK_HOLE)
            found.append((start, offset))


def test_seeking_skips_holes_and_no_content(node):
    own, remote, stripe = node.folder / "own", node.folder / "remote", 1 << 20
    expected = [(2 * stripe, 4 * stripe), (9 * stripe, 10 * stripe)]
    with open(remote / "sparse", "wb", 0) as file:
        file.truncate(20 * stripe)
        os.pwrite(file.fileno(), OLD, 3 * stripe - 5)
        os.fsync(file.fileno())
        os.pwrite(file.fileno(), NEW, 9 * stripe + 50_000)
        assert extents(remote / "sparse") == expected
    node.files("snapshot", "create", "s")
    content = read(own / "sparse")
    for path in (own / "sparse", remote / "sparse", remote / ".snapshots/s/sparse"):
        assert extents(path) == expected
        run(["cp", "--sparse=always", path, node.folder / "copy"])
        assert read(node.folder / "copy") == content
    with open(own / ".snapshots/s/sparse", "rb", 0) as file:
        node.files("snapshot", "delete", "s")
        with pytest.raises(OSError) as failure:
            os.lseek(file.fileno(), 0, os.SEEK_DATA)
        assert failure.value.errno == errno.ESTALE


@pytest.mark.needs("loop")
def test_a_synced_block_costs_the_device_at_most_twelve_blocks(folder):
    """With 4+2, and including the checkpoint that stores the blocks as chunks."""
    disk, blocks = LoopDisk(folder / "disk"), range(0, 32 << 20, 128 << 10)
    (disk.path / "mnt").mkdir()
    with FilesNode.with_disks(disk.path, 6, {"files.mounts": ["mnt"], "files.checkpoint_interval": "1h"}).start() as node:
        with open(disk.path / "mnt/file", "wb", 0) as file:
            file.write(bytes(blocks.stop))
            for _ in range(2):
                node.store_chunks()
                before = disk.written_bytes()
                for offset in blocks:
                    os.pwrite(file.fileno(), os.urandom(4096), offset)
                    os.fsync(file.fileno())
        node.store_chunks()
        # The first round has preallocated the journal and its copies.
        assert 4 <= (disk.written_bytes() - before) / len(blocks) / 4096 <= 12


def test_a_new_file_exists_for_all_while_it_is_open(node):
    own, remote = node.folder / "own", node.folder / "remote"
    for one, other in [(own / "a", remote / "a"), (remote / "b", own / "b")]:
        one.mkdir()
        with unpacking(in_new_directory(one, "read")) as descriptor:
            assert state(other / "read/file") == UNPACKED
            os.write(descriptor, NEW)
        assert read(other / "read/file") == NEW * 2
        with unpacking(in_new_directory(one, "exclusive")), pytest.raises(FileExistsError):
            unpack(other / "exclusive/file")
        for name, mount in [("here", one), ("there", other)]:
            with unpacking(in_new_directory(one, f"listed-{name}")):
                assert os.listdir(mount / f"listed-{name}") == ["file"]
            with unpacking(in_new_directory(one, f"removed-{name}")), pytest.raises(OSError, match="not empty"):
                os.rmdir(mount / f"removed-{name}")
        with unpacking(in_new_directory(one, "renamed")):
            os.rename(one / "renamed/file", one / "moved")
            assert state(other / "moved") == UNPACKED
        with unpacking(in_new_directory(one, "large")) as descriptor:
            os.write(descriptor, OLD * 20)
        assert read(other / "large/file") == NEW + OLD * 20 and os.stat(other / "large/file").st_mtime > 5

    with unpacking_elsewhere(in_new_directory(remote, "saved"), node.folder):
        node.run("files", "snapshot", "create", "s")
    assert state(own / ".snapshots/s/saved/file") == UNPACKED
    unpack(in_new_directory(own, "closed"))
    with unpacking_elsewhere(in_new_directory(remote, "restarted"), node.folder):
        node.kill()
        node.start()
    assert state(own / "restarted/file") == state(own / "closed/file") == UNPACKED


@pytest.mark.long
def test_a_mount_that_hangs_delays_others_and_loses_nothing(node):
    own, remote = node.folder / "own", node.folder / "remote"
    with unpacking_elsewhere(in_new_directory(remote, "hung"), node.folder):
        os.kill(node.mount_process.pid, signal.SIGSTOP)
        try:
            unpack(own / "hung/other")
        finally:
            os.kill(node.mount_process.pid, signal.SIGCONT)
    with unpacking_elsewhere(in_new_directory(remote, "restarted"), node.folder):
        node.kill()
        node.start()
        with pytest.raises(FileExistsError):
            unpack(own / "restarted/file")
    assert state(own / "hung/file") == state(remote / "hung/other") == state(remote / "restarted/file") == UNPACKED

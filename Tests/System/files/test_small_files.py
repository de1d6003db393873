"""The calls and commits that a small file takes, and what the saving must not change."""

import contextlib
import fcntl
import os
import subprocess
import sys

import pytest

from ..harness import Process, wait
from .files_node import read, write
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
def unpacking(path, after_creation=lambda: None):
    """The calls of tar, up to its `close`."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        after_creation()
        os.write(descriptor, NEW)
        os.utime(descriptor, (5, 5))
        os.fchown(descriptor, 7, 8)
        os.fchmod(descriptor, 0o640)
        yield descriptor
    finally:
        os.close(descriptor)


def unpack(path, after_creation=lambda: None):
    with unpacking(path, after_creation):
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
    holder = Process([sys.executable, "-c", UNPACK, path, NEW.decode()], folder / "holder.log", stdin=subprocess.PIPE)
    holder.wait_until("the attributes", lambda: "holding" in holder.output())
    yield
    holder.stdin.close()
    holder.finish()


def state(path):
    with open(path, "rb") as file:
        status = os.fstat(file.fileno())
        return status.st_mode & 0o7777, status.st_uid, status.st_gid, status.st_mtime, file.read()


def test_attributes_are_committed_with_the_content(node):
    own, remote = node.folder / "own", node.folder / "remote"
    assert cost(node, COMMITS, unpack, [remote / name for name in "abcde"]) <= 2
    assert cost(node, CALLS, unpack, [remote / name for name in "fghij"]) <= 6
    assert state(own / "a") == UNPACKED
    with unpacking(remote / "written") as descriptor:
        assert os.fstat(descriptor).st_uid == 7
        os.write(descriptor, NEW)
    assert os.stat(own / "written").st_mtime > 5
    with unpacking(remote / "temporary"):
        os.rename(remote / "temporary", remote / "renamed")
        assert state(own / "renamed") == UNPACKED
    with unpacking(remote / "restricted"):
        os.chmod(own / "restricted", 0o400)
    assert state(remote / "restricted") == (0o400, *UNPACKED[1:])

    def look_up():
        """Has a creation in the node's own mount recorded, as a second writer would."""
        assert not (own / os.urandom(4).hex()).exists()

    assert cost(node, COMMITS, lambda path: unpack(path, look_up), [own / name for name in "klm"]) <= 2
    with unpacking(own / "shared", look_up):
        assert state(remote / "shared") == UNPACKED
        os.chmod(remote / "shared", 0o400)
    with unpacking_elsewhere(remote / "open", node.folder):
        node.kill()
        node.start()
    assert state(own / "open") == state(own / "k") == UNPACKED
    assert state(own / "shared") == (0o400, *UNPACKED[1:])

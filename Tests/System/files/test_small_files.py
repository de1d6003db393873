"""The calls and commits that a small file takes, and what the saving must not change."""

import fcntl
import os

import pytest

from ..harness import wait
from .files_node import read, write
from .test_open_files import NEW, OLD, create_node, mount_remotely

pytestmark = pytest.mark.needs("root", "fuse")

CALLS = "varve_grpc_calls_total"


def cost(node, metric, work, paths, prepare=lambda path: None):
    """The least that a metric rises for one path. Timers add to some of them."""

    def count():
        return sum(value for name, value in node.metrics().items() if name.startswith(metric))

    def measure(path):
        prepare(path)
        before = count()
        work(path)
        return count() - before

    return min(map(measure, paths))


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

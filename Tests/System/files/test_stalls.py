"""Disks that hang instead of failing."""

import concurrent.futures
import contextlib
import os
import time
from random import randbytes

import pytest

from ..harness import PATIENCE
from ..harness.disks import LoopDisk
from ..harness.web import get
from .files_node import ISSUES_FOUND, FilesNode, read, write
from .packs import LARGE_STRIPES, UNPACKED
from .test_disks import FAST_CHECKS, SETTINGS, STRIPE, compare, fill, finish, is_clean, start, states

pytestmark = pytest.mark.needs("root", "fuse")


def completes(what, action):
    """Runs the action on a thread, so that one that hangs fails the test. `pytest -s` shows how long it took."""
    executor, begin = concurrent.futures.ThreadPoolExecutor(1), time.monotonic()
    try:
        return executor.submit(action).result(PATIENCE)
    finally:
        executor.shutdown(wait=False)
        print(f"{what}: {time.monotonic() - begin:.1f} s")


def save(node, files, name):
    files[name] = randbytes(8 * STRIPE + 1)
    with open(node.folder / "mnt" / name, "wb") as file:
        file.write(files[name])
        file.flush()
        os.fsync(file.fileno())


def wait_until_online(node, disk):
    node.wait_until(f"disk {disk} to return", lambda: states(node)[disk] == "online")


@pytest.mark.needs("loop")
@pytest.mark.parametrize("count", [4, 3])
def test_a_frozen_disk_is_gone_around_and_returns(folder, count):
    disks = [LoopDisk(folder / name, 64 << 20) for name in "abcd"[:count]]
    (folder / "mnt").mkdir()
    node = FilesNode.on_disks(folder, disks, SETTINGS | {"files.scrub.stripes_per_second": 100_000}).start()
    files = fill(node)
    with disks[1].frozen():
        completes("first write and fsync", lambda: save(node, files, "first"))
        completes("second write and fsync", lambda: save(node, files, "second"))
        completes("reads", lambda: compare(node, files))
        completes("overwrite", lambda: save(node, files, "d0/f3"))
        completes("statfs", lambda: os.statvfs(folder / "mnt"))
        assert states(node)["b"] == "suspect"
        node.files("stats")
        node.wait_for_lines("disk suspect", disk="b", reason="does not respond")
        assert node.metrics()['varve_files_disk_online{disk="b"}'] == 0
        node.wait_until("degraded health", lambda: b"suspect" in get(node.admin_port, "/readyz"))
    wait_until_online(node, "b")
    node.wait_until("all chunks to be intact", lambda: is_clean(node))
    finish(node, files)


@pytest.mark.needs("loop")
def test_a_node_starts_and_stops_with_a_frozen_disk(folder):
    disks = [LoopDisk(folder / name, 64 << 20) for name in "abc"]
    (folder / "mnt").mkdir()
    node = FilesNode.on_disks(folder, disks, SETTINGS).start()
    files = {}
    save(node, files, "before")
    node.stop()
    with disks[1].frozen():
        node.start()
        completes("write and fsync", lambda: save(node, files, "during"))
        node.process.terminate()
        # The kernel keeps the process until the thaw.
        node.wait_for_lines("node stopped")
    assert node.process.wait(PATIENCE) == 0
    # The new file has its parity without the frozen disk.
    disks[0].unmount()
    compare(node.start(), files)
    node.stop()


@pytest.mark.needs("loop")
def test_the_health_check_reports_a_frozen_data_directory(folder):
    disk = LoopDisk(folder / "data", 64 << 20)
    with start(folder, 3) as node, concurrent.futures.ThreadPoolExecutor(1) as executor:
        with disk.frozen():
            created = executor.submit(os.mkdir, folder / "mnt/new")
            node.wait_until("the watchdog", lambda: not node.is_ready())
            assert "the log is not ready" in node.files("health-check", code=ISSUES_FOUND)
        created.result(PATIENCE)
        node.wait_until("good health", lambda: node.command("files", "health-check", code=None).stdout == "OK\n")


@contextlib.contextmanager
def hanging(paths):
    """Puts FIFOs in the place of files, since opening one blocks until it has a writer."""
    contents = {path: read(path) for path in paths}
    for path in contents:
        os.mkfifo(f"{path}.fifo")
        os.link(f"{path}.fifo", f"{path}.new")
        os.replace(f"{path}.new", path)
    yield
    for path, content in contents.items():
        os.replace(write(f"{path}.new", content), path)
        os.close(os.open(f"{path}.fifo", os.O_RDWR))
        os.remove(f"{path}.fifo")


def test_a_disk_whose_reads_hang_is_read_around_also_at_the_start(folder):
    node = start(folder, 3, FAST_CHECKS | LARGE_STRIPES)
    files = fill(node, [UNPACKED] * 12)
    with hanging(node.chunks("d1")):
        completes("reads", lambda: compare(node, files))
        completes("further reads", lambda: compare(node, files))
        node.wait_for_lines("disk suspect", disk="d1", reason="does not respond")
        completes("write and fsync", lambda: save(node, files, "during"))
        node.stop()
    with hanging([f"{folder}/d1/.wormfs_disk.json"]):
        node.start()
        assert states(node)["d1"] == "offline"
        completes("reads after the start", lambda: compare(node, files))
    wait_until_online(node, "d1")
    node.wait_until("all chunks to be intact", lambda: is_clean(node))
    finish(node, files)


@pytest.mark.needs("loop")
def test_a_new_disk_that_hangs_is_not_added(folder):
    disk = LoopDisk(folder / "new", 32 << 20)
    with start(folder, 3) as node:
        add = ["files", "disk", "add", "new", disk.path / "chunks", "--min-free=0"]
        with disk.frozen():
            result = node.run(*add, *node.arguments(), code=None, seconds=120 + PATIENCE)
            assert result.returncode != 0 and "does not respond, and was not added" in result.stderr
            assert "new" not in states(node)
        node.command(*add)
        wait_until_online(node, "new")
        node.verify_and_stop()

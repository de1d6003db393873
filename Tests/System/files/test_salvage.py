"""`varve files salvage` only reads the disks, and says which files may not have their last content."""

import os
import shutil
from random import randbytes

import pytest

from ..harness.clock import Clock
from .files_node import BAD_DATA, DATA_LOST, ISSUES_FOUND, TRY_LATER, FilesNode, read, write
from .packs import LARGE_STRIPES, UNPACKED, packed_chunks, tear_chunk
from .test_log_copies import NO_CHECKPOINTS, STRIPE, fsync, start

pytestmark = pytest.mark.needs("root", "fuse")


@pytest.fixture
def mount(folder):
    (folder / "mnt").mkdir()
    return folder / "mnt"


def disk_contents(folder):
    return {path: read(path) for path in folder.glob("d?/**/*") if path.is_file()}


def test_chunks_alone_give_the_content_of_files_but_no_file_system(folder, mount):
    with start(folder, 3, NO_CHECKPOINTS) as node:
        identity = node.store("/stored", randbytes(2 * STRIPE + 1))
        for name in ("shorter", "cut", "same"):
            write(mount / name, randbytes(3 * STRIPE))
        fsync(mount)
        # The chunks that these changes replace are still there.
        write(mount / "shorter", b"short")
        os.truncate(mount / "cut", 100)
        node.store_chunks()
        files = {"complete": {read(path) for path in mount.iterdir()}}
        assert "stop the node" in node.files("salvage", "new", code=TRY_LATER)
        node.kill()
        shutil.rmtree(node.data)
        node.remove_log_copies()
        assert node.salvage() == files and not node.data.exists()
        assert f"complete/{identity}: {2 * STRIPE + 1} bytes" in (folder / "salvaged/report.txt").read_text()
        assert "is not empty" in node.files("salvage", "salvaged", code=BAD_DATA)
        assert "is inside the disk" in node.files("salvage", "d0/new", code=BAD_DATA)

        shutil.rmtree(folder / "d2")
        (folder / "d1/.wormfs_disk.json").unlink()
        before = disk_contents(folder)
        assert node.salvage(code=ISSUES_FOUND) == files
        assert "varve files salvage" in node.recover("--force", code=DATA_LOST)
        assert disk_contents(folder) == before

        shutil.rmtree(folder / "d1")
        assert "complete" not in node.salvage(code=DATA_LOST)
        # The refused recovery does not keep the data directory from beginning again on new disks.
        shutil.rmtree(folder / "d0")
        assert node.paths() == []


def test_files_with_missing_or_former_bytes_are_set_apart(folder, mount):
    with start(folder, 3, NO_CHECKPOINTS | LARGE_STRIPES) as node:

        def change(name, mode, content):
            before = set(node.chunks())
            with open(mount / name, mode) as file:
                file.write(content)
            return sorted(set(node.chunks()) - before)

        old = {name: randbytes(2 * UNPACKED) for name in ("mended", "corrupt", "hole", "torn", "headless")}
        first = {name: [path for path in change(name, "wb", old[name]) if "chunk_0_" in path] for name in old}
        later = {name: change(name, "r+b", randbytes(UNPACKED)) for name in ("torn", "headless")}
        node.kill()
    for path in first["mended"][:1] + first["corrupt"][:2]:
        write(path, read(path)[:-16] + bytes(16))
    for path in first["hole"] + later["torn"][:2]:
        os.unlink(path)
    for path in later["headless"]:
        tear_chunk(path)
    assert node.salvage(code=DATA_LOST) == {
        "complete": {old["mended"]},
        "doubtful": {old["torn"], old["headless"], bytes(UNPACKED) + old["hole"][UNPACKED:]},
        "incomplete": {bytes(UNPACKED) + old["corrupt"][UNPACKED:]},
    }
    report = (folder / "salvaged/report.txt").read_text()
    for reason in ("the first at byte 0", "no chunk has byte 0", "a later write has too few chunks", "hidden on 3 disks"):
        assert report.count(reason) == 1, report


def test_a_write_whose_packed_records_are_all_damaged_is_not_passed_over(folder, mount):
    with start(folder, 3, NO_CHECKPOINTS) as node:
        old = read(write(mount / "file", randbytes(STRIPE)))
        node.store_chunks()
        before = set(node.chunks())
        write(mount / "file", b"later")
        node.store_chunks()
        node.kill()
    for path in packed_chunks(folder / "d?").keys() - before:
        tear_chunk(path)
    assert node.salvage(code=ISSUES_FOUND) == {"doubtful": {old}}


def test_the_newest_content_is_salvaged_after_a_start_with_the_clock_behind(folder, mount):
    clock = Clock(folder)
    clock.control()
    clock.advance(7200)
    with FilesNode.with_disks(folder, 2, {"files.data_chunks": 1, "files.parity_chunks": 1, "files.mounts": ["mnt"]}) as node:
        for content, environment in ((b"old", clock.environment), (b"new", None)):
            node.start(env=environment)
            write(mount / "file", content)
            node.files("snapshot", "create", content.decode())
            node.stop()
        assert node.salvage() == {"complete": {b"new"}}

"""Disks that are deleted, away, full, corrupt, added and retired; power failures; the loss of the data directory."""

import concurrent.futures
import errno
import os
import shutil
import tempfile
import threading
from random import randbytes

import pytest

from ..harness import PATIENCE, run, wait
from .files_node import BAD_CONFIGURATION, BAD_DATA, DATA_LOST, ISSUES_FOUND, TRY_LATER, FilesNode, delete_disk, read, write
from .packs import LARGE_STRIPES, UNPACKED

pytestmark = pytest.mark.needs("root", "fuse")

STRIPE = 64 << 10
SETTINGS = {
    "files.data_chunks": 2,
    "files.parity_chunks": 1,
    "files.stripe": STRIPE,
    "files.read_cache": 0,
    "files.mounts": ["mnt"],
}
FAST_CHECKS = {"files.scrub.stripes_per_second": 100_000, "files.scrub.rate": "1GiB", "files.disk_check_interval": "100ms"}


def start(folder, disks, settings=None):
    """Starts a node that is mounted at `mnt`."""
    os.makedirs(f"{folder}/mnt", exist_ok=True)
    return FilesNode.with_disks(folder, disks, SETTINGS | (settings or {})).start()


def fill(node, sizes=(5000, 1, STRIPE, 3 * STRIPE + 7) * 3):
    """Writes files of these sizes into three directories, and returns their content by name."""
    files = {f"d{number % 3}/f{number}": randbytes(size) for number, size in enumerate(sizes)}
    for name, content in files.items():
        write(f"{node.folder}/mnt/{name}", content)
    return files


def stored(node, name):
    """The content of a file, without the kernel's cache."""
    with open(f"{node.folder}/mnt/{name}", "rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return file.read()


def compare(node, files):
    assert [name for name, content in files.items() if stored(node, name) != content] == []


def is_clean(node):
    return node.command("files", "verify", "--deep", code=None).returncode == 0


def finish(node, files):
    compare(node, files)
    node.verify_and_stop()


def states(node):
    return {disk["name"]: disk["state"] for disk in node.objects("disk", "list")}


@pytest.mark.basic
def test_reads_and_writes_go_on_while_a_disk_is_deleted(folder):
    with start(folder, 3) as node:
        files, is_done = fill(node), threading.Event()

        def work():
            while not is_done.is_set():
                compare(node, files)
                files["new"] = randbytes(2 * STRIPE)
                write(f"{folder}/mnt/new", files["new"])

        with concurrent.futures.ThreadPoolExecutor() as pool:
            worker = pool.submit(work)
            try:
                delete_disk(f"{folder}/d1")
                assert "OfflineDisk" in node.files("verify", code=None)
                node.files("disk", "add", "d1", folder / "d1", "--min-free=0")
                node.files("repair", code=None)
            finally:
                is_done.set()
            worker.result(PATIENCE)
        node.files("repair")
        # Now the disk has all that it had.
        delete_disk(f"{folder}/d2")
        compare(node, files)
        node.replace_disks("d2")
        finish(node, files)


def test_repair_creates_no_disk_in_the_place_of_one_that_may_not_be_mounted(folder):
    with start(folder, 3) as node:
        files = fill(node)
        node.stop()
        for disk in ("d0", "d1"):
            os.rename(folder / disk, folder / f"away-{disk}")
        write(folder / "d1/NOT_MOUNTED", b"")
        node.files("repair", code=DATA_LOST)
        assert not (folder / "d0").exists() and os.listdir(folder / "d1") == ["NOT_MOUNTED"]
        shutil.rmtree(folder / "d1")
        for disk in ("d0", "d1"):
            os.rename(folder / f"away-{disk}", folder / disk)
        finish(node.start(), files)


def test_a_disk_that_is_mounted_over_its_replacement_gets_the_chunks_that_it_hides(folder):
    with start(folder, 3, FAST_CHECKS) as node:
        node.stop()
        os.rename(folder / "d0", folder / "away")
        node.start().replace_disks("d0")
        files = fill(node)
        run(["sync", folder / "mnt"])
        run(["mount", "--bind", folder / "away", folder / "d0"])
        try:
            node.wait_for_lines("disk suspect", disk="d0")
            wait("the rebuilding", lambda: is_clean(node))
            finish(node, files)
        finally:
            run(["umount", "--lazy", folder / "d0"])


def test_disk_that_was_away_gets_the_chunks_that_it_missed(folder):
    """The mount point of a disk that is away stays empty."""
    with start(folder, 3, FAST_CHECKS) as node:
        files = fill(node)
        os.rename(f"{folder}/d0", f"{folder}/away")
        os.mkdir(f"{folder}/d0")
        wait("an offline disk", lambda: states(node)["d0"] == "offline")
        files["meanwhile"] = read(write(f"{folder}/mnt/meanwhile", randbytes(3 * STRIPE)))
        assert "varve files disk" in node.files("repair", code=ISSUES_FOUND)
        assert os.listdir(f"{folder}/d0") == []
        compare(node, files)
        os.rename(f"{folder}/away", f"{folder}/d0")
        wait("the repair", lambda: is_clean(node))
        finish(node, files)


def test_disks_are_added_and_retired(folder):
    with start(folder, 3) as node:
        files = fill(node)
        assert "add one first" in node.files("disk", "retire", "d0", code=TRY_LATER)
        assert "disk d1 is at" in node.files("disk", "add", "other", "d1", code=BAD_DATA)
        node.files("disk", "add", "new", "d3", "--min-free=0")
        with open(f"{folder}/mnt/open", "wb", 0) as file:
            file.write(files.setdefault("open", randbytes(4 * STRIPE)))
            node.files("disk", "retire", "d0")
        assert node.chunks("d0") == [], "chunks of the retired disk"
        # A dead disk is drained from the others.
        node.files("disk", "add", "newer", "d4", "--min-free=0")
        delete_disk(f"{folder}/d1")
        node.files("disk", "retire", "d1")
        node.stop()
        node.start()
        assert states(node) == {"d2": "online", "new": "online", "newer": "online"}
        assert "given up" in node.files("disk", "retire", "d2", "--force")
        compare(node, files)
        node.files("disk", "add", "newest", "d5", "--min-free=0")
        wait("the repair", lambda: is_clean(node))
        finish(node, files)


def stopped_node(folder, disks=3):
    node = FilesNode.with_disks(folder, disks, SETTINGS | {"files.mounts": [], "files.node": "alpha"})
    node.store("/file", b"x" * STRIPE)
    return node


def directories(node):
    return {disk["name"]: os.path.basename(disk["path"]) for disk in node.objects("disk", "list")}


def swap(folder, first, second):
    for old, new in ((first, "swapped"), (second, first), ("swapped", second)):
        os.rename(folder / old, folder / new)


@pytest.mark.parametrize("has_labels", [True, False])
def test_a_retired_disk_is_not_taken_for_its_successor(folder, has_labels):
    node = stopped_node(folder, 4)
    node.files("disk", "retire", "d0")
    node.files("disk", "add", "d0", "new", "--min-free=0")
    if not has_labels:
        node.remove_log_copies()
    node.files("disk", "retire", "d1")
    assert node.chunks("new") and not node.chunks("d0")
    swap(folder, "d0", "new")
    assert directories(node)["d0"] == "d0"
    assert "no issues" in node.files("verify")
    if has_labels:
        swap(folder, "d0", "new")
        assert "is a retired disk" in node.files("list", code=BAD_CONFIGURATION)
        node.recover("--disregard=d0")
        assert node.retrieve("/file") == b"x" * STRIPE


def test_the_paths_of_moved_disks_are_recorded(folder):
    node = stopped_node(folder)
    swap(folder, "d0", "d1")
    os.rename(folder / "d2", folder / "moved")
    moved = {"d0": "d1", "d1": "d0", "d2": "moved", "d3": "d2"}
    node.settings["files.disks"] = {name: {"path": path, "min_free": 0} for name, path in moved.items()}
    assert directories(node) == moved
    del node.settings["files.disks"]["d2"]
    assert "no issues" in node.files("verify")
    node.command("replay", "--verify", "--projection=cluster")


def test_a_backup_does_not_start_on_disks_that_were_retired_since(folder):
    node = stopped_node(folder)
    shutil.copytree(folder / "data", folder / "backup")
    for number in range(3):
        node.files("disk", "add", f"e{number}", f"e{number}", "--min-free=0")
        node.files("disk", "retire", f"d{number}")
    swap(folder, "data", "backup")
    assert "was retired after" in node.files("list", code=BAD_CONFIGURATION)
    node.settings["files.disks"] |= {name: {"path": name} for name in ("e0", "e1", "e2")}
    node.recover()
    assert node.retrieve("/file") == b"x" * STRIPE


def test_recover_refuses_while_an_unlisted_disk_has_a_newer_copy(folder):
    node = stopped_node(folder)
    node.files("disk", "add", "d3", "d3", "--min-free=0")
    for disk in ("d0", "d1"):
        os.rename(folder / disk, folder / f"away-{disk}")
    with node.start():
        node.store("/new", "new")
        node.wait_until("a copy", lambda: (folder / "d3/log-copy/data-directory").exists())
        node.stop()
    for disk in ("d0", "d1"):
        os.rename(folder / f"away-{disk}", folder / disk)
    for lost in ("d2", "data"):
        shutil.rmtree(folder / lost)
    assert "newer copy of the log: d3" in node.recover(code=BAD_CONFIGURATION)
    node.settings["files.disks"]["d3"] = {"path": "d3"}
    node.recover()
    assert node.retrieve("/new") == b"new"


def test_a_sync_fails_if_the_directories_of_its_disks_were_swapped(folder):
    with start(folder, 3, {"files.disk_check_interval": "1h"}):
        write(folder / "mnt/before", b"content")
        run(["sync", folder / "mnt/before"])
        swap(folder, "d0", "d1")
        with pytest.raises(OSError), open(folder / "mnt/file", "wb", 0) as file:
            file.write(randbytes(STRIPE))
            os.fsync(file.fileno())


def fits(path, content):
    try:
        write(path, content)
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        return False
    return True


def test_full_disks_refuse_writes_and_harm_nothing(folder, long):
    """The error is ENOSPC, and deleted files give way to new ones."""
    for number in range(3):
        os.mkdir(f"{folder}/d{number}")
        run(["mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", f"{folder}/d{number}"])
    with start(folder, 3) as node:
        files = fill(node)
        for _ in range(3 if long else 2):
            assert not fits(f"{folder}/mnt/large", randbytes(16 << 20))
            compare(node, files)
            os.unlink(f"{folder}/mnt/large")
            files["fits"] = randbytes(2 << 20)
            # The kernel reports the last close of the deleted file a moment later.
            wait("space", lambda: fits(f"{folder}/mnt/fits", files["fits"]))
        node.files("repair")
        finish(node, files)


def test_only_the_oldest_deleted_files_give_way_and_only_when_space_is_needed(folder):
    for number, size in enumerate(("2m", "16m", "16m")):
        os.mkdir(f"{folder}/d{number}")
        run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", f"{folder}/d{number}"])
    with start(folder, 3, {"files.stripe": 64 << 10}) as node:
        content = randbytes(1 << 20)
        for number in range(12):
            os.unlink(write(f"{folder}/mnt/deleted-{number}", content))
        # The small disk is full. A deep check begins its search for orphans by removing what is unused.
        node.files("verify", "--deep", code=None)
        assert len(node.objects("restore")) == 12
        write(f"{folder}/mnt/new", randbytes(7 << 20))
        left = [file["path"] for file in node.objects("restore")]
        assert 4 <= len(left) < 12 and set(left) == {f"/deleted-{number}" for number in range(12 - len(left), 12)}
        node.files("restore", "/deleted-11")
        assert node.retrieve("/deleted-11") == content


def test_an_empty_mount_point_does_not_become_a_disk(folder):
    os.mkdir(folder / "d1")
    table = write(folder / "fstab", f"# disks\nLABEL=d1 {folder}/d1 ext4 nofail 0 2\n")
    node = FilesNode.with_disks(folder, 3, {"files.data_chunks": 2, "files.parity_chunks": 1})
    with_table = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/fstab && exec "$@"', table]
    command = [*with_table, node.program, "files", "list", *node.arguments()]
    assert "is not mounted" in run(command, cwd=folder, code=BAD_CONFIGURATION).stderr
    assert not (folder / "d0").exists() and os.listdir(folder / "d1") == []
    run(["mount", "-t", "tmpfs", "tmpfs", folder / "d1"])
    run(command, cwd=folder)


def test_each_close_reports_a_full_disk(folder):
    """The last close reports a full disk, even if that of a copy of the descriptor has done so."""
    os.mkdir(f"{folder}/small")
    run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", f"{folder}/small"])
    for number in range(3):
        os.mkdir(f"{folder}/small/d{number}")
        os.symlink(f"small/d{number}", f"{folder}/d{number}")
    with start(folder, 3):
        assert not fits(f"{folder}/small/ballast", bytes(2 << 20))
        descriptor = os.open(f"{folder}/mnt/file", os.O_WRONLY | os.O_CREAT)
        os.write(descriptor, b"content")
        for closed in (os.dup(descriptor), descriptor):
            with pytest.raises(OSError) as error:
                os.close(closed)
            assert error.value.errno == errno.ENOSPC


def corrupt(path):
    with open(path, "r+b") as file:
        file.seek(-1, os.SEEK_END)
        last = file.read(1)[0]
        file.seek(-1, os.SEEK_END)
        file.write(bytes([last ^ 1]))


def test_scrubbing_repairs_damage_and_finds_orphans(folder):
    """Damage that no read meets is repaired. Superseded orphans are removed, those of unknown files only by a command."""
    settings = {"files.keep_deleted": "0s", "files.lease": "1s", "files.checkpoint_interval": "200ms"} | LARGE_STRIPES
    with start(folder, 4, settings) as node:
        write(f"{folder}/mnt/rewritten", randbytes(UNPACKED))
        write(f"{folder}/mnt/deleted", randbytes(UNPACKED))
        # A checkpoint during a write stores a part of the stripe as an earlier version.
        wait("the removal of earlier versions", lambda: len(node.chunks()) == 6)
        orphans = {path: read(path) for path in node.chunks()}
        write(f"{folder}/mnt/rewritten", second := randbytes(UNPACKED))
        os.unlink(f"{folder}/mnt/deleted")
        wait("the removal of chunks", lambda: not any(map(os.path.exists, orphans)))
        files = fill(node, [UNPACKED] * 8) | {"rewritten": second}
        node.stop()
        for number, path in enumerate(node.chunks("d0")):
            (corrupt if number % 2 else os.unlink)(path)
        # The next start cannot confirm its log, which may therefore have lost the unknown file.
        node.remove_log_copies()
    for path, content in orphans.items():
        os.utime(write(path, content), (1, 1))
    with start(folder, 4, FAST_CHECKS | {"files.scrub.interval": "1s"} | LARGE_STRIPES) as node:
        wait("the scrub", lambda: node.lines("chunks found that the log does not know"))
        assert sum(map(os.path.exists, orphans)) == 3
        assert "no issues" in node.files("verify")
        assert node.files("verify", "--deep", code=None).count("OrphanedChunk") == 3
        node.files("repair", "--orphans")
        finish(node, files)


def test_replaced_disks_that_return_are_merged_with_their_replacements(folder):
    with start(folder, 3) as node:
        files = fill(node)
        node.stop()
        for disk in ("d0", "d1"):
            os.rename(folder / disk, folder / f"away-{disk}")
        node.start()
        for disk in ("d0", "d1"):
            add = ["disk", "add", disk, folder / disk, "--min-free=0"]
            for words in (add, ["disk", "retire", disk, "--force"]):
                assert "parity does not cover" in node.files(*words, code=BAD_DATA)
            assert not (folder / disk).exists()
            assert "keep the old disk" in node.command("files", *add, "--accept-loss").stderr
        files["new"] = read(write(folder / "mnt/new", randbytes(STRIPE)))
        assert "varve recover --merge" in node.files("repair", code=DATA_LOST)
        node.stop()
        assert "is not a former disk" in node.recover("--merge=data", code=BAD_CONFIGURATION)
        node.recover("--merge=away-d0", "--merge=away-d1")
        node.start().files("repair")
        compare(node, files)


def test_disks_take_writes_without_their_empty_directories(folder):
    with start(folder, 3) as node:
        node.stop()
        for directory in list(folder.glob("d?/[0-9]*")):
            directory.rmdir()
        finish(node, fill(node.start()))


@pytest.mark.parametrize("step", ["write", "extend", "truncate"])
def test_a_file_keeps_its_content_if_disks_vanish_unnoticed(folder, step):
    with start(folder, 3, {"files.checkpoint_interval": "2s", "files.disk_check_interval": "1h"}) as node:
        path = write(folder / "mnt/file", b"old")
        run(["sync", folder / "mnt"])
        for disk in ("d0", "d1"):
            os.rename(folder / disk, folder / f"away-{disk}")
        with pytest.raises(OSError, match="No space"):
            if step == "truncate":
                os.truncate(path, 0)
            with open(path, "wb", buffering=0) as file:
                if step == "extend":
                    file.truncate(100)
                node.wait_until("a checkpoint to notice the loss", lambda: node.lines("disk suspect"))
                file.write(b"new")
        node.stop()
        for disk in ("d0", "d1"):
            os.rename(folder / f"away-{disk}", folder / disk)
        assert node.retrieve("/file") == b"old"


def test_a_disk_inside_the_mount_of_its_node_is_refused(folder):
    with start(folder, 3) as node:
        os.mkdir(folder / "mnt/directory")
        os.symlink(folder / "mnt/directory", folder / "link")
        for path in ("mnt", "mnt/new/chunks", "link/chunks"):
            assert "is inside" in node.command("files", "disk", "add", "new", folder / path, code=None).stderr
        assert [path.name for path in (folder / "mnt").rglob("*")] == ["directory"]
        node.stop()
        assert "is inside" in node.command("files", "disk", "add", "new", folder / "mnt/chunks", code=None).stderr
        node.files("disk", "add", "new", folder / "mnt2")


def test_a_new_disk_overlaps_with_no_other(folder):
    with start(folder, 3) as node:
        os.symlink(folder / "d0", folder / "alias")
        os.symlink(folder / "d0/001", folder / "deep")
        write(folder / "foreign/.wormfs_disk.json", "{}")
        for path, reason in [
            (folder, "contains"),
            (folder / "alias", "the directory of disk d0"),
            (folder / "d0/001", "is inside"),
            (folder / "deep/new", "is inside"),
            (f"{node.data}/log", "is inside"),
            (folder / "mnt/new", "is inside"),
            (node.data, "is or contains the data directory"),
            (f"{node.data}/jobs/new", "where the node has other data"),
            (folder / "foreign/001/new", "a disk of another node"),
        ]:
            assert reason in node.command("files", "disk", "add", "new", path, code=None).stderr, path


def test_a_disk_in_memory_is_refused_if_the_log_outlasts_a_reboot(folder_on_disk):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        node = FilesNode(folder_on_disk, {"files.disks": {"a": {"path": memory}}})
        assert "is in memory" in node.files("list", code=BAD_CONFIGURATION)
        assert os.listdir(memory) == []


def test_chunks_of_a_nested_disk_are_no_orphans(folder):
    with start(folder, 3, LARGE_STRIPES) as node:
        write(f"{folder}/mnt/file", randbytes(2 * UNPACKED))
        node.stop()
        shutil.copytree(folder / "d1", folder / "d0/1000", dirs_exist_ok=True)
        nested = set((folder / "d0/1000").glob("[0-9][0-9][0-9]*/*.dat"))
        assert nested
        for chunk in nested:
            os.utime(chunk, (0, 0))
        node.files("repair", "--orphans")
        assert all(map(os.path.exists, nested))


def test_repair_advises_a_restart_for_disks_that_were_mounted_again(folder):
    with start(folder, 3) as node:
        write(folder / "mnt/file", b"content")
        os.rename(folder / "d0", folder / "away")
        os.mkdir(folder / "d0")
        assert "restart the node if disks were remounted or replaced" in node.files("repair", code=ISSUES_FOUND)

"""Power failures on real disks, and the chunks that crashes leak."""

import concurrent.futures
import contextlib
import ctypes
import errno
import os
import random
import shutil
import sys
import threading
from random import randbytes
from subprocess import PIPE, Popen

import pytest

from ..harness import PATIENCE, VARVE, Process, free_port, run
from ..harness.disks import LoopDisk, cut_power
from ..mount.unsynced import UnsyncedTree
from . import watchdog
from .files_node import ISSUES_FOUND, FilesNode, read, write
from .packs import LARGE_STRIPES, UNPACKED, packed_chunks, read_chunk
from .test_http_clients import KEYS, Client

pytestmark = pytest.mark.needs("root", "fuse")

STRIPE = 64 << 10
SETTINGS = {
    "files.data_chunks": 2,
    "files.parity_chunks": 1,
    "files.stripe": STRIPE,
    "files.mounts": ["mnt"],
    "files.checkpoint_interval": "1h",
}
QUICK_COLLECTION = {"files.scrub.quick_interval": "1s", "files.scrub.stripes_per_second": 100_000}
AT_FDCWD, RENAME_EXCHANGE = -100, 2


def stop_timed_syncs(node):
    """From the next start on, only a sync that the file system asks for makes its events durable."""
    if not node.is_running:
        node.start()
    node.run("log", "topic", "alter", "files", "--flush-interval=1h")
    node.stop()
    return node


class Machine:
    """A node whose data directory and three disks lose power together."""

    def __init__(self, folder, settings=None):
        self.data = LoopDisk(folder / "data", 1 << 30)
        self.disks = [LoopDisk(folder / f"d{number}") for number in range(3)]
        self.mount = folder / "mnt"
        self.mount.mkdir()
        self.node = FilesNode.on_disks(folder, self.disks, SETTINGS | (settings or {}))

    def cut(self, ahead=()):
        """The disks in `ahead` have happened to write everything in time."""
        self.node.kill()
        for disk in ahead:
            disk.sync()
        disks = [self.data, *self.disks]
        cut_power(disks)
        watchdog.abort_mounts(self.mount)
        for disk in disks:
            disk.remount()


# Ways of saving


def by_rename(path, content):
    os.rename(write(f"{path}.tmp", content), path)


def by_truncation(path, content):
    write(path, content)


def in_place(path, content):
    with open(path, "r+b") as file:
        file.write(content)


def by_exchange(path, content):
    new = write(f"{path}.tmp", content)
    assert ctypes.CDLL(None).renameat2(AT_FDCWD, new.encode(), AT_FDCWD, path.encode(), RENAME_EXCHANGE) == 0
    os.unlink(new)


def twice(path, content):
    by_rename(path, content)
    by_rename(path, content)


def with_backup(path, content):
    write(f"{path}.tmp", content)
    os.rename(path, f"{path}~")
    os.rename(f"{path}.tmp", path)


def after_unlink(path, content):
    write(f"{path}.tmp", content)
    os.unlink(path)
    os.rename(f"{path}.tmp", path)


def as_new_file(path, content):
    os.rename(path, f"{path}~")
    write(path, content)
    os.unlink(f"{path}~")


def in_parts(path, content):
    os.truncate(path, 0)
    for start in range(0, len(content), STRIPE):
        with open(path, "ab") as file:
            file.write(content[start : start + STRIPE])


def with_fsync(path, content):
    with open(path, "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())


# These also hold on ext4, and wherever the log ends.
WAYS_OF_EXT4 = [by_rename, by_truncation, in_place]
WAYS = [*WAYS_OF_EXT4, by_exchange, twice, with_backup, after_unlink, as_new_file, in_parts]


def outcome(path, old, new):
    content = read(path) if os.path.exists(path) else None
    return {old: "old", new: "new", None: "missing"}.get(content) or f"{len(content)} other bytes"


@pytest.mark.needs("loop")
def test_power_cut_leaves_the_old_or_the_new_file(folder):
    machine, control = Machine(folder), LoopDisk(folder / "ext4")
    node, data, disks = machine.node.start(), machine.data, machine.disks
    for ahead in ([data], disks, []):
        old, new = randbytes(2 * STRIPE + 100), randbytes(3 * STRIPE + 5)
        saves = {f"{machine.mount}/{save.__name__}": save for save in (WAYS if data in ahead else WAYS_OF_EXT4)}
        saves |= {f"{control.path}/{save.__name__}": save for save in WAYS_OF_EXT4}
        times = {path: os.stat(write(path, old)).st_mtime_ns for path in saves}
        run(["sync", machine.mount])
        control.sync()
        for path, save in saves.items():
            save(path, new)
        cut_power([control])
        machine.cut(ahead)
        control.remount()
        node.start()
        outcomes = {path: outcome(path, old, new) for path in saves}
        assert {path: found for path, found in outcomes.items() if found not in ("old", "new")} == {}
        assert [path for path in saves if outcomes[path] == "old" and os.stat(path).st_mtime_ns != times[path]] == []
        if data in ahead:
            assert {outcomes[path] for path in saves if path.startswith(str(machine.mount))} == {"new"}
        # The result is durable before anyone sees it.
        machine.cut()
        node.start()
        assert {path: outcome(path, old, new) for path in saves} == outcomes
    node.verify_and_stop()


@pytest.mark.needs("loop")
def test_power_cut_undoes_nothing_that_was_synced(folder):
    client = Client(free_port())
    machine = Machine(folder, {"files.http.listen": f"127.0.0.1:{client.port}"})
    node, old, new = machine.node, randbytes(2 * STRIPE), randbytes(3 * STRIPE)
    node.start().add_user("admin", KEYS["admin"], "role=admin")
    node.stop()
    node.start()

    def with_sync_command(path, content):
        by_rename(path, content)
        run(["sync", machine.mount])

    def by_put(path, content):
        client.request(204, "PUT", "/file", content)

    def by_store(path, content):
        node.store("/file", content, "--replace")

    def emptied(path, content):
        with_fsync(path, b"")

    path = f"{machine.mount}/file"
    for save, synced in ((with_fsync, new), (with_sync_command, new), (by_put, new), (by_store, new), (emptied, b"")):
        with_fsync(path, old)
        save(path, new)
        later = randbytes(3 * STRIPE)
        in_place(path, later)
        machine.cut([machine.data])
        node.start()
        assert outcome(path, synced, later) in ("old", "new"), save.__name__
    node.verify_and_stop()


def begin_save(node, path, content):
    """Returns a descriptor through which full stripes were written, but not committed."""
    # A program that the test starts would close an inherited descriptor, and so commit the file.
    count, descriptor = len(node.chunks("d*/chunks")), os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    os.write(descriptor, content)
    node.wait_until("the chunks", lambda: len(node.chunks("d*/chunks")) == count + 3 * len(content) // STRIPE)
    return descriptor


def sync_directory(path):
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


@pytest.mark.needs("loop")
def test_power_cut_of_some_disks_leaves_the_old_or_the_new_file(folder):
    machine = Machine(folder)
    node, failing = machine.node.start(), machine.disks[:2]
    path, old, new = machine.mount / "file", randbytes(2 * STRIPE + 100), randbytes(3 * STRIPE)
    closed = [write(f"{machine.mount}/{save.__name__}", old) for save in WAYS]
    for save, name in zip(WAYS, closed, strict=True):
        save(name, new)
    descriptor = begin_save(node, write(path, old), new)
    cut_power(failing)
    with pytest.raises(OSError, match="Input/output"):
        os.close(descriptor)
    node.wait_for_lines("written content discarded", path="/file")
    for disk in failing:
        disk.remount(lazily=True)
    node.files("repair")
    with_fsync(machine.mount / "other", new)
    assert node.retrieve("/file") == old and {read(name) for name in closed} == {new}
    node.verify_and_stop()


@pytest.mark.needs("loop")
def test_power_cut_of_disks_that_loses_no_content_needs_no_restart(folder):
    machine = Machine(folder)
    node, path, content = machine.node.start(), f"{machine.mount}/file", randbytes(3 * STRIPE)
    for failing, save in ((machine.disks[:1], by_rename), (machine.disks[1:], with_fsync)):
        save(path, content)
        cut_power(failing)
        for disk in failing:
            disk.remount(lazily=True)
        node.files("repair")
        with_fsync(f"{machine.mount}/other", content)
        assert node.retrieve("/file") == content
    node.verify_and_stop()


@pytest.mark.needs("loop")
@pytest.mark.parametrize("course", ["stop", "recover", "late return"])
def test_chunks_that_a_sync_went_around_are_repaired_after_a_restart(folder, course):
    machine = Machine(folder)
    node, failing, content = machine.node.start(), machine.disks[0], randbytes(3 * STRIPE)
    sync_directory(machine.mount)
    descriptor = begin_save(node, machine.mount / "file", content)
    cut_power([failing])
    os.close(descriptor)
    sync_directory(machine.mount)
    with_fsync(f"{machine.mount}/later", content)
    if course == "stop":
        node.stop()
    else:
        node.kill()
        watchdog.abort_mounts(machine.mount)
    failing.unmount()
    if course == "late return":
        node.start()
    failing.mount()
    if course == "recover":
        for entry in machine.data.path.iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
        node.recover()
    if course == "late return":
        node.files("disk", "list")
    else:
        node.start()
    node.wait_until("the repair", lambda: node.run("files", "health-check", code=None).returncode == 0)
    node.stop()
    machine.disks[1].unmount()
    assert node.start().retrieve("/file") == content


@pytest.mark.needs("loop")
def test_a_chunk_with_a_damaged_inode_stops_neither_checks_nor_recovery(folder):
    machine = Machine(folder, settings=LARGE_STRIPES)
    node, disk, content = machine.node.start(), machine.disks[0], randbytes(UNPACKED)
    with_fsync(machine.mount / "file", content)
    node.stop()
    (chunk,) = node.chunks("d0/chunks")
    disk.unmount()
    run(["debugfs", "-w", "-R", f"clri {os.path.relpath(chunk, disk.path)}", disk.image])
    disk.mount()
    node.recover()
    node.start().files("verify", "--deep", code=ISSUES_FOUND)
    assert node.retrieve("/file") == content
    assert not node.lines("disk suspect")


@pytest.mark.needs("loop")
def test_a_copy_that_sets_the_mode_first_does_not_expose_the_old_content(folder):
    machine = Machine(folder)
    node, path = machine.node.start(), f"{machine.mount}/file"
    with_fsync(path, b"old")
    with open(path, "wb") as file:
        os.fchmod(file.fileno(), 0o777)
        file.write(b"new")
    machine.cut(ahead=[machine.data])
    assert (node.start().retrieve("/file"), os.stat(path).st_mode & 0o777 == 0o777) in (
        (b"old", False),
        (b"", False),
        (b"", True),
        (b"new", True),
    )


@pytest.mark.needs("loop")
def test_a_save_that_finds_the_disks_failed_leaves_the_old_file(folder):
    machine = Machine(folder)
    node, path, old = machine.node.start(), f"{machine.mount}/file", randbytes(2 * STRIPE)
    with_fsync(path, old)
    cut_power(machine.disks[:2])
    with pytest.raises(OSError):
        by_truncation(path, randbytes(STRIPE))
    machine.cut(ahead=[machine.data])
    assert node.start().retrieve("/file") == old


def lose_chunk(disk, chunk):
    record = packed_chunks(disk.path / "chunks").get(chunk)
    disk.lose_write(*((record.pack, record.offset) if record else (chunk,)))


@pytest.mark.needs("loop")
def test_a_check_reads_the_devices_and_not_the_cache(folder):
    machine = Machine(folder)
    stop_timed_syncs(machine.node)
    node, disk = machine.node.start(), machine.disks[0]
    with_fsync(machine.mount / "file", randbytes(2 * STRIPE))
    assert "no issues" in node.files("verify", "--deep")
    lose_chunk(disk, node.chunks("d0/chunks")[0])
    disk.lose_write(min(disk.path.glob("chunks/log-copy/files/*.log")))
    found = node.command("files", "verify", "--deep", code=ISSUES_FOUND).stdout
    assert "/file" in found and "log-copy" in found
    node.files("repair")
    node.verify_and_stop()


@pytest.mark.needs("loop")
def test_closed_files_that_a_failed_log_has_lost_can_be_salvaged(folder):
    log = LoopDisk(folder / "log")
    (log.path / "log").mkdir()
    (folder / "data").mkdir()
    (folder / "data/log").symlink_to(log.path / "log")
    with stop_timed_syncs(start(folder, QUICK_COLLECTION)).start() as node:
        mount, old, new = folder / "mnt", randbytes(2 * STRIPE), randbytes(2 * STRIPE)
        with_fsync(mount / "changed", old)
        in_place(mount / "changed", new)
        write(mount / "created", new[1:])
        cut_power([log])
        assert fsync_fails(mount)
        assert "files cannot be changed" in node.files("health-check", code=ISSUES_FOUND)
        for is_first in (True, False):
            node.kill()
            watchdog.abort_mounts(mount)
            log.remount()
            node.start().wait_for_lines("search for orphans finished")
            assert bool(node.lines("the log may have lost writes")) == is_first
            assert contents(node) == {"changed": old}
            log.sync()
        node.stop()
        assert node.salvage() == {"complete": {new, new[1:]}}


@pytest.mark.needs("loop")
def test_a_synced_block_costs_twelve_times_its_size_and_survives_the_data_directory(folder):
    disk, blocks = LoopDisk(folder / "all", 1 << 30), [randbytes(4096) for _ in range(790)]
    (disk.path / "mnt").mkdir()
    settings = SETTINGS | {"files.data_chunks": 4, "files.parity_chunks": 2, "files.stripe": 1 << 20}
    node = stop_timed_syncs(FilesNode.with_disks(disk.path, 6, settings)).start()
    path, device = disk.path / "mnt/file", disk.path.stat().st_dev

    def stored():
        node.files("snapshot", "create", f"checkpoint-{os.urandom(4).hex()}")
        disk.sync()
        return 512 * int(read(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").split()[6])

    def write_blocks(numbers):
        with open(path, "r+b", 0) as file:
            for number in numbers:
                os.pwrite(file.fileno(), blocks[number], number << 16)
                os.fsync(file.fileno())

    with_fsync(path, b"x" * (len(blocks) << 16))
    # The first block that takes no checkpoint creates the copies of the journal.
    node.wait_until("the copies", lambda: write_blocks([0]) or len(list(disk.path.glob("d?/log-copy/journal"))) == 3)
    before = stored()
    write_blocks(range(780))
    assert (stored() - before) / (780 * 4096) <= 12
    write_blocks(range(780, 790))
    node.kill()
    watchdog.abort_mounts(disk.path / "mnt")
    for lost in ("data", "d0", "d1"):
        shutil.rmtree(disk.path / lost)
    node.recover()
    assert node.start().retrieve("/file") == b"".join(block.ljust(1 << 16, b"x") for block in blocks)
    node.stop()


# Crashes and remote mounts


def start(folder, settings=None):
    os.makedirs(folder / "mnt", exist_ok=True)
    return FilesNode.with_disks(folder, 3, SETTINGS | (settings or {})).start()


def contents(node):
    return {name: read(node.folder / "mnt" / name) for name in os.listdir(node.folder / "mnt")}


@contextlib.contextmanager
def remote_mount(node, *options):
    remote = node.folder / "remote"
    remote.mkdir()
    client = Process([VARVE, "mount", node.address, remote, *options], node.folder / "remote.log", cwd=node.folder)
    try:
        client.wait_until("the mount", lambda: "node ready" in client.output() and os.path.ismount(remote))
        yield remote, client
    finally:
        client.stop()


@pytest.mark.needs("loop")
def test_a_synchronous_write_without_the_page_cache_outlasts_a_power_cut(folder):
    machine = Machine(folder)
    with machine.node as node, remote_mount(node.start(), "-o", "cache=off") as (remote, _):
        descriptor = os.open(remote / "file", os.O_WRONLY | os.O_CREAT | os.O_DSYNC)
        os.write(descriptor, b"synced")
        os.close(descriptor)
        machine.cut()
        assert node.start().retrieve("/file") == b"synced"


def test_the_option_writeback_cache_loses_no_append_of_another_client(folder):
    with start(folder) as node, remote_mount(node, "-o", "writeback_cache") as (remote, _):
        for mount, line in ((remote, "1"), (folder / "mnt", "2"), (remote, "3")):
            with open(mount / "file", "a") as file:
                file.write(line)
        assert node.retrieve("/file") == b"123"


def fsync_fails(path):
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        assert error.errno == errno.EIO
        return True
    finally:
        os.close(descriptor)
    return False


@pytest.mark.needs("loop")
def test_save_that_continues_on_a_remote_mount_fails_after_a_power_cut(folder):
    machine = Machine(folder)
    with stop_timed_syncs(machine.node) as node, remote_mount(node.start()) as (remote, _):
        old, part = randbytes(2 * STRIPE), randbytes(STRIPE)
        write(remote / "renamed.tmp", b"")
        for name in ("renamed", "appended", "closed", "saved again"):
            with_fsync(remote / name, old)
        for name in ("renamed.tmp", "appended", "saved again"):
            write(remote / name, part)
        # With a descriptor of this process, each program that the cut starts would flush the file, and wait for the node.
        command = (
            "import os; file = os.open('remote/closed', os.O_WRONLY); os.write(file, bytes(100)); input('.'); os.close(file)"
        )
        writer = Popen([sys.executable, "-Suc", command], cwd=folder, stdin=PIPE, stdout=PIPE, stderr=PIPE)
        assert writer.stdout.read(1) == b"."
        # This has the mount store the write, as it does by itself within seconds.
        os.truncate(remote / "closed", len(old))
        machine.cut()
        node.start()
        with pytest.raises(OSError, match="Input/output"):
            os.rename(remote / "renamed.tmp", remote / "renamed")
        assert b"Input/output" in writer.communicate(b"\n", PATIENCE)[1]
        with open(remote / "appended", "ab", buffering=0) as file:
            with pytest.raises(OSError, match="Input/output"):
                file.write(part)
            assert [read(remote / name) for name in ("renamed", "appended", "closed")] == [old] * 3
            file.write(part)
        assert read(remote / "appended") == old + part
        assert read(write(remote / "saved again", part)) == part


@pytest.mark.needs("loop")
def test_fsync_of_a_remote_mount_fails_once_if_the_log_has_lost_its_changes(folder):
    machine = Machine(folder)
    stop_timed_syncs(machine.node)
    with machine.node as node, remote_mount(node.start()) as (remote, client):
        names = ["written", "chmod", "spared"]
        for name in names:
            write(remote / name, b"old")
        for end in (node.kill, node.stop):
            write(remote / "spared", b"kept")
            end()
            node.start()
            assert not fsync_fails(remote / "spared") and not fsync_fails(remote)
        assert "may have lost" not in client.output()

        # The node's own checkpoints count as well as the mount's syncs.
        write(remote / "spared", b"synced by another client")
        assert not fsync_fails(machine.mount)
        write(remote / "written", b"new")
        os.chmod(remote / "chmod", 0o600)
        machine.cut()
        node.start()
        assert read(machine.mount / "written") == b"old"
        paths = [remote / name for name in names] + [remote]
        assert [fsync_fails(path) for path in paths] == [True, True, False, True]
        assert not any(fsync_fails(path) for path in paths)
        assert "the node may have lost unsynced changes" in client.output()


def test_killed_node_undoes_nothing(folder):
    with start(folder) as node:
        old, new = randbytes(2 * STRIPE + 100), randbytes(3 * STRIPE)
        for save in WAYS:
            save(write(f"{folder}/mnt/{save.__name__}", old), new)
        node.kill()
        node.start()
        assert contents(node) == {save.__name__: new for save in WAYS} | {"with_backup~": old}
        node.verify_and_stop()


def test_chunks_that_a_crash_has_leaked_are_removed(folder):
    """Chunks of a file that the log has never known stay."""
    with start(folder / "other") as other:
        write(other.folder / "mnt/unknown", b"all that is left")
        other.stop()
    with start(folder) as node:
        mount = folder / "mnt"
        unknown = [write(chunk.replace("/other/", "/"), read_chunk(chunk)) for chunk in other.chunks()]
        files = {name: read(write(mount / name, randbytes(2 * STRIPE))) for name in ("replaced", "truncated", "open")}
        node.stop()
        node.start()
        files["replaced"], files["truncated"] = randbytes(2 * STRIPE), b""
        in_place(mount / "replaced", files["replaced"])
        os.truncate(mount / "truncated", 0)
        count = len(node.chunks())
        descriptor = os.open(mount / "open", os.O_WRONLY | os.O_APPEND)
        os.write(descriptor, randbytes(2 * STRIPE))
        node.wait_until("the uncommitted chunks", lambda: len(node.chunks()) == count + 6)
        node.kill()
        with pytest.raises(OSError):
            os.close(descriptor)
        node.settings |= QUICK_COLLECTION
        node.start().wait_for_lines("search for orphans finished")
        assert len(node.chunks()) == 4 * 3 + len(unknown)
        assert set(unknown) <= set(node.chunks())
        assert contents(node) == files


def test_chunks_that_are_newer_than_a_backup_are_not_taken_for_leaks(folder):
    """A backup of a running node looks like a crash. Here the disks have no copy of the log that would refuse it."""
    with start(folder) as node:
        path, content = f"{folder}/mnt/file", randbytes(2 * STRIPE)
        with_fsync(path, b"")
        node.kill()
        shutil.copytree(node.data, folder / "backup", ignore=shutil.ignore_patterns("admin.sock"))
        node.start()
        with_fsync(path, content)
        node.stop()
        shutil.rmtree(node.data)
        os.rename(folder / "backup", node.data)
        node.remove_log_copies()
        node.start().stop()
        # This crash starts a collection, whose end the test can wait for.
        node.start().kill()
        node.settings |= QUICK_COLLECTION
        node.start().wait_for_lines("search for orphans finished")
        node.stop()
        assert node.salvage() == {"complete": {content}}


# Random operations


@pytest.mark.needs("loop")
@pytest.mark.parametrize("series", [0, *(pytest.param(series, marks=pytest.mark.long) for series in (1, 2, 3))])
def test_power_cuts_at_random_moments(folder, seed, series, duration):
    """A long run has 500 cuts in four series. With --seconds, a series has one cut for each of the seconds."""
    seed += series
    rng, machine = random.Random(seed), Machine(folder, {"files.keep_deleted": "1s", "files.stripe": 16 << 10})
    node = machine.node.start()
    trees = [UnsyncedTree(machine.mount / f"worker-{number}", f"{seed} {number}") for number in range(3)]
    run(["sync", machine.mount])
    cuts = duration(4, 125)

    def work(tree, done):
        try:
            while True:
                tree.step()
                done.release()
        except OSError as error:
            if error.errno not in (errno.ENOTCONN, errno.ECONNABORTED):
                raise
        finally:
            done.release(1 << 10)

    def cut():
        disks = [disk for disk in machine.disks if rng.random() < 0.3]
        machine.cut(disks + [machine.data] * (rng.random() < 0.8))

    for number in range(cuts):
        done = threading.Semaphore(0)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            workers = [pool.submit(work, tree, done) for tree in trees]
            try:
                for _ in range(rng.randrange(1, 100)):
                    assert done.acquire(timeout=PATIENCE)
            finally:
                node.kill()
            for worker in workers:
                worker.result()
        for tree in trees:
            tree.abandon_log()
        cut()
        node.settings["files.checkpoint_interval"] = rng.choice(["100ms", "1s", "1h"])
        if rng.random() < 0.2 or number == cuts - 1:
            # Again, at some moment of the start.
            node.launch()
            threading.Event().wait(rng.random() * 0.5)
            cut()
        node.start()
        for tree in trees:
            tree.compare_after_cut()
    node.verify_and_stop()

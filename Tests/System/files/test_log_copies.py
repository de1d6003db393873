"""The copies of the log on the disks: names survive the loss of the data directory, and of as many disks as content does."""

import os
import re
import shutil
import stat
from random import randbytes

import pytest

from ..faults.test_flipped_bits import flip
from ..harness import get, run
from ..harness.disks import LoopDisk, cut_power
from .files_node import BAD_CONFIGURATION, DATA_LOST, ISSUES_FOUND, FilesNode, read, write
from .packs import read_chunk, tear_chunk
from .test_power import stop_timed_syncs

pytestmark = pytest.mark.needs("root", "fuse")

UNAVAILABLE = 69
JOURNAL = "varve.journal.files"
STRIPE = 16 << 10
SETTINGS = {"files.data_chunks": 2, "files.parity_chunks": 1, "files.stripe": STRIPE, "files.mounts": ["mnt"]}
NO_CHECKPOINTS = {"files.checkpoint_interval": "1h"}


@pytest.fixture
def mount(folder):
    (folder / "mnt").mkdir()
    return folder / "mnt"


def start(folder, disks, settings=None):
    return FilesNode.with_disks(folder, disks, SETTINGS | (settings or {})).start()


def tree(root):
    """All that a recovery is to bring back, by path."""
    nodes, first_names = {}, {}
    for path in sorted(root.rglob("*")):
        status = path.lstat()
        content = read(path) if stat.S_ISREG(status.st_mode) else os.readlink(path) if path.is_symlink() else status.st_rdev
        attributes = {name: os.getxattr(path, name, follow_symlinks=False) for name in os.listxattr(path, follow_symlinks=False)}
        name = str(path.relative_to(root))
        link = first_names.setdefault(status.st_ino, name)
        nodes[name] = (status.st_mode, status.st_uid, status.st_gid, status.st_mtime_ns, link, content, attributes)
    return nodes


def fsync(path):
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def segments(disk):
    return sorted([*disk.glob("log-copy/files/*.log"), *disk.glob("chunks/log-copy/files/*.log")])


def holders(folder):
    """The disks that have a copy."""
    return [disk.name for disk in sorted(folder.glob("d?")) if segments(disk)]


def copied_bytes(folder):
    return {path: read(path) for disk in folder.glob("d?") for path in segments(disk)}


def wait_for_copies(node, *disks):
    def are_current():
        return holders(node.folder) == list(disks) and node.metrics()["varve_files_log_copies"] == len(disks)

    node.wait_until(f"copies on {disks}", are_current, ignoring=OSError)


def lose(folder, *names):
    for name in names:
        shutil.rmtree(folder / name)


def test_a_tree_survives_the_loss_of_the_data_directory_and_of_two_disks(folder, mount):
    source = folder / "source"
    for name, size in (("photos/2025/IMG_1.jpg", 3 * STRIPE + 1), ("photos/文件", 1), ("empty", 0), ("program", 100)):
        write(source / name, randbytes(size))
    (source / "empty directory").mkdir(0o750)
    os.link(source / "program", source / "photos/hard link")
    os.symlink("photos/nowhere", source / "symbolic link")
    os.mkfifo(source / "pipe")
    os.mknod(source / "device", stat.S_IFCHR | 0o620, os.makedev(1, 3))
    os.mknod(source / "socket", stat.S_IFSOCK | 0o600)
    os.chown(source / "program", 7, 8)
    os.chmod(source / "program", 0o4711)
    for number, path in enumerate(source.rglob("*")):
        os.utime(path, ns=(0, 1_500_000_000_123_456_789 + number), follow_symlinks=False)
    settings = {"files.parity_chunks": 2, "files.checkpoint_interval": "100ms", "files.keep_deleted": "0s", "files.lease": "1s"}
    with start(folder, 4, settings) as node:
        # A crash or an absent disk can leave the chunks of a file that was removed for good.
        write(mount / "deleted", b"deleted")
        leftovers = {path: read_chunk(path) for path in node.chunks()}
        os.unlink(mount / "deleted")
        node.wait_until("the removal of the chunks", lambda: node.chunks() == [])
        run(["rsync", "-aH", f"{source}/", mount / "copy"])
        assert tree(mount / "copy") == tree(source)
        os.setxattr(mount / "copy/photos", "user.wormfs.policy", b"1+2/4096")
        os.setxattr(mount / "copy/empty", "user.last", b"the last change")
        before = tree(mount)
        node.wait_until("a checkpoint", lambda: all(b"the last change" in read(segments(folder / f"d{n}")[-1]) for n in range(3)))
        node.kill()
        assert holders(folder) == ["d0", "d1", "d2"]
        assert {stat.S_IMODE(path.stat().st_mode) for path in copied_bytes(folder)} == {0o600}
        for path, chunk in leftovers.items():
            write(path, chunk)
        lose(folder, "data", "d0", "d1")
        assert "varve recover" in node.files("list", code=BAD_CONFIGURATION)
        assert "events restored" in node.recover()
        assert "restored" not in node.recover()
        node.start()
        assert tree(mount) == before
        assert os.getxattr(mount / "copy/photos", "user.wormfs.policy") == b"1+2/4096"
        for path in leftovers:
            if os.path.exists(path):
                os.unlink(path)
        node.replace_disks("d0", "d1")
        assert len(holders(folder)) == 3
        node.verify_and_stop()


@pytest.mark.needs("root", "fuse", "loop")
def test_what_was_synced_survives_a_power_cut_that_destroys_the_data_directory(folder, mount):
    disks = [LoopDisk(folder / f"d{number}", 32 << 20) for number in range(3)]
    with FilesNode.on_disks(folder, disks, SETTINGS | NO_CHECKPOINTS).start() as node:
        fsync(write(mount / "directory/.temporary", randbytes(2 * STRIPE)))
        # No chunk is written from here on, so only the copies make the disks sync.
        os.rename(mount / "directory/.temporary", mount / "directory/saved")
        os.chmod(mount / "directory/saved", 0o604)
        fsync(mount / "directory")
        before = tree(mount)
        cut_power(disks, [node])
        for disk in disks:
            disk.remount()
        lose(folder, "data", "d0/chunks")
        node.recover()
        node.start().replace_disks("d0")
        assert tree(mount) == before
        node.verify_and_stop()


def fill(disks):
    for disk in disks:
        for size in ("1M", "1k"):
            run(["dd", "if=/dev/zero", f"of={disk.path}/filler-{size}", f"bs={size}", "conv=fsync"], code=1)


@pytest.mark.needs("root", "fuse", "loop")
@pytest.mark.parametrize("change", ["content", "names", "content and a deletion"])
def test_a_checkpoint_on_full_disks_takes_nothing_from_a_recovery(folder, mount, change):
    """The fourth disk is away from the second start on."""
    disks = [LoopDisk(folder / f"d{number}", 32 << 20) for number in range(4)]
    paths, expected = [mount / str(number) for number in range(20)], b"old"
    with FilesNode.on_disks(folder, disks, SETTINGS | NO_CHECKPOINTS | {"files.stripe": 1 << 20}).start() as node:
        write(mount / "large", bytes(4 << 20))
        for path in paths:
            write(path, expected)
        node.stop()
        away = (disks.pop().path / "chunks").rename(folder / "d3/away")
        node.start()
        if change == "names":
            for number in range(60):
                os.symlink("x/" * 2000, mount / f"link {number}")
            paths, expected = paths[:1], bytes(100_000)
            fsync(write(paths[0], expected))
        else:
            for path in paths:
                write(path, bytes(60_000))
        fill(disks)
        if change == "content":
            with pytest.raises(OSError, match="No space"):
                fsync(mount / "large")
        if "deletion" in change:
            os.truncate(mount / "large", 0)
            expected = bytes(60_000)
        node.stop()
        away.rename(folder / "d3/chunks")
        lose(folder, "data")
        for disk in disks:
            (disk.path / "filler-1M").unlink()
        node.recover()
        node.start()
        assert {read(path) for path in paths} == {expected}


@pytest.mark.needs("root", "fuse", "loop")
def test_synced_content_that_full_disks_have_refused_survives_the_loss_of_the_data_directory(folder, mount):
    disks, content = [LoopDisk(folder / f"d{number}", 32 << 20) for number in range(3)], randbytes(STRIPE - 1)
    with FilesNode.on_disks(folder, disks, SETTINGS | NO_CHECKPOINTS).start() as node:
        for number in range(20):
            fsync(write(mount / str(number), content))
        fill(disks)
        node.stop()
        assert node.lines("storing small files failed")
        node.settings |= {"history.files": "1s"}
        node.start().wait_until("the refusal to trim", lambda: "small files wait" in node.command("status", code=None).stdout)
        node.kill()
        lose(folder, "data")
        node.recover()
        for disk in disks:
            (disk.path / "filler-1M").unlink()
        node.start()
        assert {read(mount / str(number)) for number in range(20)} == {content}


@pytest.mark.parametrize("damaged, position", [(["d0"], 100), (["d0", "d1"], 100), (["d0", "d1"], 0)])
def test_a_recovery_says_so_if_all_copies_of_the_journal_are_damaged(folder, mount, damaged, position):
    with start(folder, 3, NO_CHECKPOINTS) as node:
        for name in "abcd":
            fsync(write(mount / name, b"content"))
        node.kill()
        lose(folder, "data")
        for disk in damaged:
            flip(folder / disk / "log-copy/journal", position)
        is_lost = damaged == holders(folder)
        assert ("the journal are damaged" in node.recover(code=DATA_LOST if is_lost else 0)) == is_lost
        node.start()
        assert (mount / "d").exists() != is_lost


def test_damaged_copies_of_the_journal_are_no_loss_after_a_checkpoint(folder, mount):
    with start(folder, 3, NO_CHECKPOINTS) as node:
        for name in "abcd":
            fsync(write(mount / name, b"content"))
        node.stop()
        lose(folder, "data")
        for disk in holders(folder):
            flip(folder / disk / "log-copy/journal", 100)
        assert "damaged" not in node.recover()


def test_a_recovery_from_the_backup_keeps_the_files_that_only_the_journal_has(folder, mount):
    with start(folder, 3, NO_CHECKPOINTS) as node:
        node.command("backup", "create", folder / "backups")
        write(mount / "closed", b"content")
        node.kill()
        assert "delete that topic first" in node.command("log", "topic", "delete", JOURNAL, "--yes", code=None).stderr
        assert "must take" in node.command("log", "topic", "alter", JOURNAL, "--record-bytes-maximum=2KiB", code=None).stderr
        node.recover("--from-backup", folder / "backups")
        assert node.start().retrieve("/closed") == b"content"


def test_a_recovery_names_the_salvage_for_what_was_written_after_the_last_sync(folder, mount):
    with start(folder, 3, NO_CHECKPOINTS) as node:
        files = {"renamed": read(write(mount / "first name", b"renamed"))}
        write(mount / "deleted", b"deleted")
        os.rename(mount / "first name", mount / "renamed")
        os.unlink(mount / "deleted")
        fsync(mount)
        # Less content would only be in the journal.
        write(mount / "later", b"later" * 20_000)
        node.kill()
        lose(folder, "data")
        since = re.search(r"varve files salvage DIRECTORY --since (\S+)", node.command("recover", "--yes").stderr)[1]
        node.start()
        assert {path.name: read(path) for path in mount.rglob("*") if path.is_file()} == files
        node.verify_and_stop()
        # One disk may have got none of these few chunks.
        assert node.salvage("--since", since, code=None) == {"complete": {b"later" * 20_000}}


def test_a_restored_backup_is_refused_and_then_continued(folder, mount):
    with start(folder, 3) as node:
        write(mount / "old", b"content")
        node.stop()
        shutil.copytree(folder / "data", folder / "backup")
        node.start()
        os.rename(mount / "old", mount / "new")
        before = tree(mount)
        node.stop()
        lose(folder, "data")
        os.rename(folder / "backup", folder / "data")
        copies = copied_bytes(folder)
        errors = node.command("serve", code=UNAVAILABLE).stderr
        assert "d0, d1 have newer changes" in errors and "varve recover" in errors
        assert copied_bytes(folder) == copies
        node.recover()
        node.start()
        assert tree(mount) == before
        assert list(folder.glob("d?/log-copy/*aside*")) == []
        node.verify_and_stop()


def test_a_snapshot_with_entries_in_the_journal_is_refused_and_then_continued(folder, mount):
    with stop_timed_syncs(start(folder, 3, NO_CHECKPOINTS)).start() as node:
        write(mount / "old", b"content")
        shutil.copytree(folder / "data", folder / "backup", ignore=shutil.ignore_patterns("admin.sock"))
        os.rename(mount / "old", mount / "new")
        node.stop()
        lose(folder, "data")
        os.rename(folder / "backup", folder / "data")
        assert "have newer changes" in node.command("serve", code=UNAVAILABLE).stderr
        node.recover()
        assert node.start().retrieve("/new") == b"content"


def test_a_copy_with_other_events_is_kept(folder, mount):
    """The node has run on a backup while it could not see the copies."""
    with start(folder, 3) as node:
        node.stop()
        shutil.copytree(folder / "data", folder / "backup")
        node.start()
        (mount / "only in the copy").mkdir()
        node.stop()
        os.rename(folder / "d0/log-copy", folder / "hidden")
        # Reports of free space come at any time, so the copy of `cluster` might continue the backup and stop the start.
        lose(folder, "data", "hidden/cluster")
        node.remove_log_copies()
        os.rename(folder / "backup", folder / "data")
        node.start().stop()
        node.remove_log_copies()
        os.rename(folder / "hidden", folder / "d0/log-copy")
        [copy] = copied_bytes(folder).values()
        assert "other events than its copies on the disks d0" in node.recover(code=BAD_CONFIGURATION)
        node.start().wait_for_lines("log copy set aside, since it has events that the log lacks", disk="d0")
        assert [read(path) for path in folder.glob("d0/log-copy/files.aside-*/*.log")] == [copy]
        node.stop()
        [aside] = folder.glob("d0/log-copy/files.aside-*")
        assert str(aside) in node.start().files("health-check", code=ISSUES_FOUND)
        node.stop()
        node.recover("--disregard", aside)
        node.start()
        node.wait_until("the health", lambda: node.command("files", "health-check", code=None).returncode == 0)
        (mount / "only in the log").mkdir()
        node.verify_and_stop()

        [aside] = folder.glob("d0/log-copy/files.disregarded-*")
        copies = copied_bytes(folder)
        assert "needs an empty data directory" in node.recover("--use-copy", aside, code=BAD_CONFIGURATION)
        lose(folder, "data")
        assert "is not a copy" in node.recover("--use-copy", aside.parent / "files", code=BAD_CONFIGURATION)
        assert copied_bytes(folder) == copies
        node.recover("--use-copy", aside)
        node.start()
        assert os.listdir(mount) == ["only in the copy"]
        node.verify_and_stop()

        lose(folder, "data")
        node.recover("--use-copy", *folder.glob("d1/log-copy/files.disregarded-*"))
        node.start()
        assert os.listdir(mount) == ["only in the log"]
        node.verify_and_stop()


def move(folder, source, target, *disks):
    for disk in disks:
        shutil.rmtree(folder / target.format(disk), ignore_errors=True)
        os.rename(folder / source.format(disk), folder / target.format(disk))


def test_a_former_data_directory_is_refused_after_a_recovery(folder, mount):
    with start(folder, 3, NO_CHECKPOINTS) as node:
        fsync(mount)
        (mount / "not in the copies").mkdir()
        node.kill()
        os.rename(folder / "data", folder / "former")
        node.recover()
        node.store("/new", b"new")
        copies = copied_bytes(folder)
        os.rename(folder / "data", folder / "current")
        os.rename(folder / "former", folder / "data")
        assert "d0, d1 have other and later changes" in node.files("list", code=BAD_CONFIGURATION)
        assert copied_bytes(folder) == copies
        move(folder, "current", "data", "")
        assert node.retrieve("/new") == b"new"


def test_an_outdated_copy_does_not_vouch_for_a_backup(folder, mount):
    with start(folder, 5) as node:
        fsync(write(mount / "old", b"content"))
        node.kill()
        shutil.copytree(folder / "data", folder / "backup", ignore=shutil.ignore_patterns("*.sock"))
        move(folder, "{}", "away-{}", "d0")
        wait_for_copies(node.start(), "d1", "d2")
        write(mount / "new", randbytes(8 * STRIPE))
        node.stop()
        move(folder, "backup", "data", "")
        move(folder, "away-{}", "{}", "d0")
        move(folder, "{}", "away-{}", "d1", "d2")
        # These disks lose their record of the end of the log.
        lose(folder, "d3/log-copy", "d4/log-copy")
        # The journal still has the small file, whose chunks are replaced if the file was placed on a disk that is away.
        unknown = {chunk for chunk in node.chunks() if len(read_chunk(chunk)) > STRIPE // 2}
        node.settings["files.scrub.quick_interval"] = "1s"
        node.start().wait_for_lines("search for orphans finished")
        node.stop()
        assert unknown and unknown <= set(node.chunks())


def restore_after_a_backup(folder, mount, content):
    """Leaves a data directory that has /file as deleted, and five disks on which it was restored just before a crash."""
    with start(folder, 5, NO_CHECKPOINTS) as node:
        fsync(write(mount / "file", content))
        wait_for_copies(node, "d0", "d1")
        os.unlink(mount / "file")
        node.stop()
        shutil.copytree(folder / "data", folder / "backup")
        node.start().files("restore", "/file")
    move(folder, "backup", "data", "")
    node.settings |= {"files.keep_deleted": "0s", "files.checkpoint_interval": "100ms", "files.disk_check_interval": "100ms"}
    return node


def wait_for_cleanups(node):
    def runs():
        return node.metrics().get('varve_periodic_job_runs_total{name="files-cleanup"}', 0)

    goal = runs() + 3
    node.wait_until("the cleanup", lambda: runs() >= goal)


def test_disks_without_a_copy_refuse_a_backup(folder, mount):
    content = randbytes(8 * STRIPE)
    with restore_after_a_backup(folder, mount, content) as node:
        for holders in ("away", "empty mount points", "without copies"):
            hidden = "{}/log-copy" if holders == "without copies" else "{}"
            move(folder, hidden, "away-{}", "d0", "d1")
            for disk in ("d0", "d1") if holders == "empty mount points" else ():
                (folder / disk).mkdir()
            chunks = node.chunks()
            assert "d2, d3, d4 have seen changes" in node.command("serve", code=UNAVAILABLE).stderr, holders
            assert "--force" in node.recover(code=BAD_CONFIGURATION), holders
            assert node.chunks() == chunks, holders
            move(folder, "away-{}", hidden, "d0", "d1")
        node.recover()
        wait_for_cleanups(node.start())
        assert read(mount / "file") == content
        node.verify_and_stop()


def test_a_recovery_without_a_current_copy_asks_for_a_salvage_first(folder, mount):
    content = randbytes(8 * STRIPE)
    with restore_after_a_backup(folder, mount, content) as node:
        lose(folder, "d0/log-copy", "d1/log-copy")
        assert "varve files salvage" in node.recover(code=BAD_CONFIGURATION)
        assert node.salvage(code=None) == {"complete": {content}}
        node.recover("--force")
        node.start()
        node.files("health-check")
        node.verify_and_stop()


def test_disks_that_return_to_a_backup_end_its_cleanup(folder, mount):
    content, disks = randbytes(8 * STRIPE), [f"d{number}" for number in range(5)]
    with restore_after_a_backup(folder, mount, content) as node:
        lose(folder, "d0/log-copy", "d1/log-copy")
        chunks = node.chunks()
        move(folder, "{}", "away-{}", *disks)
        node.start()
        move(folder, "away-{}", "{}", *disks)
        node.wait_for_lines("disk has seen changes that the log lacks", count=3)
        for _ in range(2):
            wait_for_cleanups(node)
            assert "have seen changes" in node.files("health-check", code=ISSUES_FOUND)
            assert "orphans are not removed" in node.command("files", "repair", "--orphans", code=None).stderr
            node.stop()
            assert node.chunks() == chunks
            node.start()
        node.stop()
        node.recover("--force")
        node.start()
        node.files("health-check")
        node.verify_and_stop()


def test_a_damaged_record_of_the_logs_end_is_written_again(folder):
    node = FilesNode.with_disks(folder, 3, SETTINGS)
    node.store("/file", b"content")
    first, second, third = (folder / f"d{number}/log-copy/end" for number in range(3))
    write(first, b"\x7f" + read(first)[1:])
    write(second, b"")
    assert node.retrieve("/file") == b"content"
    assert read(first) == read(second) == read(third)
    node.files("health-check")


def test_a_backup_is_refused_if_the_copies_have_moved_to_later_disks(folder, mount):
    with start(folder, 2) as node:
        wait_for_copies(node, "d0", "d1")
        node.stop()
        shutil.copytree(folder / "data", folder / "backup")
        for disk in ("d2", "d3"):
            node.files("disk", "add", disk, folder / disk, "--min-free=0")
        move(folder, "{}", "away-{}", "d0", "d1")
        wait_for_copies(node.start(), "d2", "d3")
        write(mount / "new", b"new")
        node.stop()
        move(folder, "away-{}", "{}", "d0", "d1")
        node.start().wait_until("the removal of the former copies", lambda: not list(folder.glob("d[01]/log-copy/files")))
        node.stop()
        move(folder, "backup", "data", "")
        assert "the disks d0, d1 have seen changes" in node.files("list", code=BAD_CONFIGURATION)
        node.settings["files.disks"] |= {disk: {"path": disk, "min_free": 0} for disk in ("d2", "d3")}
        node.recover()
        assert node.retrieve("/new") == b"new"


def test_recover_does_not_ignore_current_copies_that_return(folder, mount):
    with start(folder, 3) as node:
        write(mount / "old", b"content")
        write(mount / "deleted", b"deleted")
        node.stop()
        shutil.copytree(folder / "d0/log-copy", folder / "outdated")
        node.start()
        os.rename(mount / "old", mount / "new")
        os.unlink(mount / "deleted")
        node.stop()
        lose(folder, "data", "d0/log-copy")
        os.rename(folder / "outdated", folder / "d0/log-copy")
        move(folder, "{}", "away-{}", "d1")
        assert "d2 have seen changes" in node.recover(code=BAD_CONFIGURATION)
        node.recover("--force")
        wait_for_copies(node.start(), "d0", "d2")
        write(mount / "meanwhile", b"meanwhile")
        node.stop()
        move(folder, "away-{}", "{}", "d1")
        copies = copied_bytes(folder)
        errors = node.recover(code=BAD_CONFIGURATION)
        assert "copies on the disks d1" in errors and "directory and --disregard d0 --disregard d2;" in errors
        lose(folder, "data")
        assert "the disks d0, d2 and the disks d1 have different events" in node.recover(code=BAD_CONFIGURATION)
        assert "has no disk d9" in node.recover("--disregard=d0", "--disregard=d9", code=BAD_CONFIGURATION)
        assert copied_bytes(folder) == copies
        node.recover("--disregard=d0", "--disregard=d2")
        assert b"meanwhile" in node.salvage(code=None)["complete"]
        node.start()
        assert {path.name: read(path) for path in mount.rglob("*") if path.is_file()} == {"new": b"content"}
        node.files("repair")
        node.verify_and_stop()


def test_recover_takes_no_disk_over_while_those_with_the_copies_are_away(folder, mount):
    with start(folder, 3) as node:
        os.rename(write(mount / "old", randbytes(STRIPE)), mount / "new")
        before = tree(mount)
        node.stop()
        lose(folder, "data")
        move(folder, "{}", "away-{}", "d0", "d1")
        marker = read(folder / "d2/.wormfs_disk.json")
        assert "files.disks.d0 is missing" in node.recover(code=BAD_CONFIGURATION)
        assert "nothing was recovered" in node.recover("--force", code=DATA_LOST)
        assert read(folder / "d2/.wormfs_disk.json") == marker and not (folder / "d0").exists()
        move(folder, "away-{}", "{}", "d0", "d1")
        node.recover()
        node.start()
        assert tree(mount) == before
        node.verify_and_stop()


def test_a_disk_that_returns_after_a_recovery_completes_a_synced_write(folder, mount):
    with start(folder, 3, NO_CHECKPOINTS) as node:
        content = randbytes(STRIPE)
        fsync(write(mount / "file", content))
        node.kill()
        lose(folder, "data")
        tear_chunk(*node.chunks("d2"), 100)
        move(folder, "{}", "away-{}", "d0")
        assert "d0" in node.recover(code=None)
        node.start().stop()
        move(folder, "away-{}", "{}", "d0")
        node.start()
        assert read(mount / "file") == content


def test_recover_fails_if_it_leaves_files_missing_or_unreadable(folder):
    node = FilesNode.with_disks(folder, 5, SETTINGS)
    node.store("/file", randbytes(STRIPE))
    for disk in ("d0", "d4"):
        node.files("disk", "retire", disk)
    disks = node.settings["files.disks"]
    lose(folder, "data")
    node.settings["files.disks"] = {"d0": disks["d0"]}
    assert "those of the disks d0 were moved to others" in node.recover(code=BAD_CONFIGURATION)
    node.settings["files.disks"] = {"d4": disks["d4"]}
    marker = read(folder / "d4/.wormfs_disk.json")
    assert "nothing was recovered" in node.recover("--force", code=DATA_LOST)
    assert read(folder / "d4/.wormfs_disk.json") == marker
    node.settings["files.disks"] = {name: disks[name] for name in ("d1", "d2", "d3")}
    move(folder, "{}", "away-{}", "d2", "d3")
    errors = node.recover(code=DATA_LOST)
    assert "the disks d2, d3 are offline" in errors and errors.count("has too few chunks") == 1
    move(folder, "away-{}", "{}", "d2", "d3")
    node.recover()


def test_names_are_copied_while_the_topic_cluster_is_damaged(folder, mount):
    with start(folder, 3) as node:
        write(mount / "old", b"content")
        node.stop()
        [path] = folder.glob("data/log/cluster-0/*.log")
        with open(path, "r+b") as file:
            file.seek(read(path).index(b"/d0"))
            file.write(b"/D0")
        node.start()
        os.rename(mount / "old", mount / "new")
        result = node.command("files", "repair", code=ISSUES_FOUND)
        assert "UnreadableLog" in result.stdout and "cluster-0 is damaged" in result.stdout
        assert "the log in the data directory cannot be read" in result.stderr
        fsync(mount)
        before = tree(mount)
        node.kill()
        lose(folder, "data")
        node.recover()
        node.start()
        assert tree(mount) == before
        node.verify_and_stop()


def test_recover_refuses_the_disks_of_another_data_directory(folder):
    node, other = FilesNode.with_disks(folder, 3, SETTINGS), FilesNode.with_disks(folder / "other", 3, SETTINGS)
    other.folder.mkdir(exist_ok=True)
    node.store("/file", b"content")
    other.files("list")
    copies, disks = copied_bytes(folder), node.settings["files.disks"]
    mistyped = FilesNode(folder, node.settings, ["--data", "mistyped"])
    assert f"belongs to the data directory {folder}/data" in mistyped.recover(code=BAD_CONFIGURATION)
    lose(folder, "data", "other/data")
    node.settings["files.disks"] = disks | {"d1": {"path": "other/d1"}}
    assert "logs of different file systems" in node.recover(code=BAD_CONFIGURATION)
    node.settings["files.disks"] = disks | {"d1": disks["d2"], "d2": disks["d1"]}
    assert "is the disk d2" in node.recover(code=BAD_CONFIGURATION)
    assert copied_bytes(folder) == copies
    node.settings["files.disks"] = disks
    node.recover()
    assert node.retrieve("/file") == b"content"


def test_flipped_bits_are_found_repaired_and_bridged(folder, mount):
    def flip_bits():
        for disk, name in (("d0", b"first"), ("d1", b"second")):
            [path] = segments(folder / disk)
            with open(path, "r+b") as file:
                file.seek(read(path).index(name))
                file.write(name.upper())

    with start(folder, 3) as node:
        for name in ("first", "second", "third"):
            (mount / name).mkdir()
            node.store_chunks()
        before = tree(mount)
        flip_bits()
        assert node.command("files", "verify", code=ISSUES_FOUND).stdout.count("CorruptedLogCopy") == 2
        assert "2 issues, 2 repaired" in node.files("repair")
        node.verify_and_stop()
        flip_bits()
        lose(folder, "data")
        node.recover()
        node.start()
        assert tree(mount) == before
        node.verify_and_stop()


def test_copies_follow_the_disks_and_the_policies(folder, mount):
    with start(folder, 5, {"files.disk_check_interval": "100ms"}) as node:
        write(mount / "file", b"content")
        node.stop()
        node.remove_log_copies()
        wait_for_copies(node.start(), "d0", "d1")
        os.rename(folder / "d0", folder / "away")
        wait_for_copies(node, "d1", "d2")
        node.stop()
        os.rename(folder / "away", folder / "d0")
        wait_for_copies(node.start(), "d1", "d2")
        node.files("disk", "retire", "d1")
        assert holders(folder) == ["d0", "d2"]
        os.setxattr(mount, "user.wormfs.policy", f"1+3/{STRIPE}".encode())
        wait_for_copies(node, "d0", "d2", "d3", "d4")

        os.rename(folder / "d4", folder / "away")
        shortage = "3 of 4 copies of the log are current"
        node.wait_until("the health", lambda: shortage in get(node.admin_port, "/readyz").decode())
        assert (node.settle().metrics()["varve_files_log_copies"], node.metrics()["varve_files_log_copies_wanted"]) == (3, 4)
        assert shortage in node.command("files", "verify", code=ISSUES_FOUND).stdout
        os.rename(folder / "away", folder / "d4")
        wait_for_copies(node, "d0", "d2", "d3", "d4")
        node.files("repair")
        node.verify_and_stop()


def test_content_and_names_keep_their_parity_when_a_policy_no_longer_applies(folder, mount):
    with start(folder, 4) as node:
        (mount / "safe").mkdir()
        os.setxattr(mount / "safe", "user.wormfs.policy", f"2+2/{STRIPE}".encode())
        write(mount / "safe/file", randbytes(2 * STRIPE))
        node.command("cluster", "policy", "remove", "/safe")
        node.stop()
        node.start()
        content = read(write(mount / "safe/file", randbytes(2 * STRIPE)))
        assert "Safe from the loss of 2 disks: 2 stripes" in node.files("stats")
        os.rename(mount / "safe", mount / "renamed")
        wait_for_copies(node, "d0", "d1", "d2")
        node.stop()
        lose(folder, "data", "d0", "d1")
        node.recover()
        assert node.retrieve("/renamed/file") == content


@pytest.mark.needs("fuse")
def test_a_copy_that_begins_later_than_the_log_is_completed(folder, mount):
    """A crash can leave one copy trimmed and the others whole, and a recovery then takes the log from a whole copy."""
    node = FilesNode.with_disks(folder, 3, SETTINGS)
    node.store("/file", "content")
    [segment] = segments(folder / "d0")
    content = read(segment)
    # A batch begins with its offset and its length.
    second = content[12 + int.from_bytes(content[8:12]) :]
    assert int.from_bytes(second[:8]) > 0
    segment.unlink()
    write(segment.with_name(f"{int.from_bytes(second[:8]):020}.log"), second)
    node.start().verify_and_stop()


@pytest.mark.needs("root", "fuse", "loop")
def test_neither_a_full_nor_a_frozen_disk_stops_the_copies(folder, mount):
    disks = [LoopDisk(folder / f"d{number}", 32 << 20) for number in range(3)]
    with FilesNode.on_disks(folder, disks, SETTINGS | NO_CHECKPOINTS).start() as node:
        write(mount / "deleted", b"deleted")
        for disk in disks:
            # The second round takes the blocks that ext4 had set aside for the first.
            for _ in range(2):
                with open(disk.path / "filler", "ab", buffering=0) as file, pytest.raises(OSError, match="No space"):
                    while True:
                        file.write(bytes(4096))
                disk.sync()
        os.unlink(mount / "deleted")
        # This is more than a segment of these disks.
        for number in range(30):
            os.symlink("x/" * 500, mount / f"link {number}")
        fsync(mount)
        assert node.settle().lines("log copy left out") == [] and len(segments(folder / "d0")) == 2
        for disk in disks:
            os.unlink(disk.path / "filler")

        with disks[0].frozen():
            (mount / "while frozen").mkdir()
            fsync(mount)
            node.wait_for_lines("log copy current", disk="d2")
        (mount / "last").mkdir()
        fsync(mount)
        before = tree(mount)
        node.kill()
        lose(folder, "data", "d1/chunks")
        node.recover()
        node.start().replace_disks("d1")
        assert tree(mount) == before
        node.verify_and_stop()


def test_an_empty_data_directory_initializes_no_mount_point_beside_a_disk_that_is_in_use(folder):
    node = FilesNode.with_disks(folder, 3, SETTINGS)
    node.store("/file", b"content")
    node.remove_log_copies()
    lose(folder, "data", "d0")
    (folder / "d0").mkdir()
    assert "is --data the directory" in node.files("list", code=BAD_CONFIGURATION)
    assert os.listdir(folder / "d0") == []


@pytest.mark.parametrize("damage", [(b"{", b"z"), (b'"d1"', b'"e1"')], ids=["syntax", "name"])
def test_recover_writes_a_damaged_marker_again(folder, damage):
    node, marker = FilesNode.with_disks(folder, 3, SETTINGS), folder / "d1/.wormfs_disk.json"
    content = randbytes(3 * STRIPE)
    node.store("/file", content)
    lose(folder, "data")
    write(marker, read(marker).replace(*damage))
    node.recover()
    assert "no issues" in node.files("verify", "--deep") and node.retrieve("/file") == content


def test_another_name_for_the_node_is_refused_and_leaves_no_trace(folder):
    node = FilesNode.with_disks(folder, 3, SETTINGS | {"files.node": "nas"})
    node.store("/file", "content")
    node.settings["files.node"] = "other"
    move(folder, "{}", "away-{}", "d0", "d1", "d2")
    assert "set files.node to nas" in node.files("list", code=BAD_CONFIGURATION)
    assert "other" not in node.command("cluster", "node", "list").stdout
    move(folder, "away-{}", "{}", "d0", "d1")
    lose(folder, "data")
    assert "set files.node to nas" in node.recover(code=BAD_CONFIGURATION)
    assert not (folder / "d2").exists()
    del node.settings["files.node"]
    node.recover()
    assert node.retrieve("/file") == b"content" and len(node.objects("disk", "list")) == 3


def test_recover_does_not_blame_the_markers_of_swapped_disks(folder):
    node = FilesNode.with_disks(folder, 3, SETTINGS)
    node.store("/file", "content")
    lose(folder, "data")
    for old, new in (("d0", "swap"), ("d1", "d0"), ("swap", "d1")):
        os.rename(folder / old, folder / new)
    advice = node.recover(code=BAD_CONFIGURATION)
    assert "mount each at its own path" in advice and "delete" not in advice


def test_writes_on_disks_that_the_node_has_forgotten_return_with_these_disks(folder, mount):
    with FilesNode.with_disks(folder, 1, SETTINGS | NO_CHECKPOINTS) as node:
        node.start().wait_until("the first moment", (node.data / "log/varve.moments-0").exists)
        node.stop()
        shutil.copytree(node.data / "log/cluster-0", folder / "backup")
        # Newer moments would show that the partition has been put back.
        shutil.copytree(node.data / "log/varve.moments-0", folder / "moments")
        added = {name: {"path": name, "min_free": 0} for name in ("d1", "d2")}
        for name in added:
            node.files("disk", "add", name, name, "--min-free=0")
        node.start()
        content = randbytes(STRIPE)
        write(mount / "file", content)
        node.kill()
        lose(folder, "data/log/cluster-0", "data/log/varve.moments-0", "data/projections/cluster")
        os.rename(folder / "backup", node.data / "log/cluster-0")
        os.rename(folder / "moments", node.data / "log/varve.moments-0")
        lose(folder, *folder.glob("d?/log-copy"))
        node.start().stop()
        node.settings["files.disks"] |= added
        node.recover()
        assert node.retrieve("/file") == content


def test_writes_on_swapped_disks_return_with_these_disks(folder, mount):
    with start(folder, 3, NO_CHECKPOINTS) as node:
        content = os.urandom(3 * STRIPE)
        write(mount / "file", content)
        node.kill()
        for old, new in (("d0", "swap"), ("d1", "d0"), ("swap", "d1")):
            os.rename(folder / old, folder / new)
        node.start().wait_for_lines("if disks are swapped")
        for disk in ("d0", "d1"):
            os.unlink(folder / disk / ".wormfs_disk.json")
        node.files("repair", code=None)
        node.stop()
        node.recover()
        assert node.start().retrieve("/file") == content

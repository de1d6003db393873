"""Stripes keep their parity on disks that are unequal, full or away; the reports about it; widening, rebuilding and balancing."""

import contextlib
import errno
import itertools
import os
import shutil
from random import randbytes

import pytest

from ..harness import free_port, get, run, wait
from .files_node import DATA_LOST, ISSUES_FOUND, TRY_LATER, FilesNode, read, write
from .packs import LARGE_STRIPES, UNPACKED, tear_chunk
from .test_power import remote_mount

pytestmark = pytest.mark.needs("root", "fuse")

MIB = 1 << 20
STRIPE = 256 << 10
SETTINGS = {
    "files.data_chunks": 2,
    "files.parity_chunks": 1,
    "files.stripe": STRIPE,
    "files.read_cache": 0,
    "files.mounts": ["mnt"],
    "files.disk_check_interval": "200ms",
    "files.checkpoint_interval": "500ms",
}


def mount_disk(path, options):
    os.mkdir(path)
    run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", path])


def start(folder, disks, settings=None):
    """Starts a node that is mounted at `mnt`. A disk is a small file system with these options, or for None a directory."""
    os.mkdir(folder / "mnt")
    for number, options in enumerate(disks):
        if options:
            mount_disk(folder / f"d{number}", options)
    return FilesNode.with_disks(folder, len(disks), SETTINGS | (settings or {})).start()


def store(node, count, size=2 * STRIPE, prefix="f"):
    files = {f"{prefix}{number}": randbytes(size) for number in range(count)}
    for name, content in files.items():
        write(node.folder / "mnt" / name, content)
    return files


def fill(node, size):
    """Writes files until there is no space, and returns those that were stored."""
    files = {}
    for number in itertools.count():
        try:
            files |= store(node, 1, size, f"{number}-")
        except OSError as error:
            assert error.errno == errno.ENOSPC
            return files


def unreadable(node, files):
    def is_intact(name):
        with contextlib.suppress(OSError), open(node.folder / "mnt" / name, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            return file.read() == files[name]

    return [name for name in files if not is_intact(name)]


def spare_disks(node):
    """The number of stripes by the disks that they can lose."""
    return {level["spare_disks"]: level["stripes"] for level in node.statistics()["redundancy"]}


def finish(node):
    # The copies of the log catch up in the background when a disk returns.
    wait("a clean check", lambda: node.command("files", "verify", code=None).returncode == 0)
    node.verify_and_stop()


def wait_for_state(node, disk, state):
    wait(f"{disk} to be {state}", lambda: node.disk_states()[disk] == state)


@contextlib.contextmanager
def away(node, *disks):
    """Hides disks behind empty directories, as if they were not mounted."""
    for disk in disks:
        run(["mount", "-t", "tmpfs", "-o", "size=4k", "tmpfs", node.folder / disk])
    for disk in disks:
        wait_for_state(node, disk, "offline")
    yield
    for disk in disks:
        run(["umount", "--lazy", node.folder / disk])
    for disk in disks:
        wait_for_state(node, disk, "online")


def test_unequal_disks_take_what_df_offers_and_any_of_them_may_be_lost(folder):
    with start(folder, ["size=3m", "size=9m", "size=9m"]) as node:
        status = os.statvfs(folder / "mnt")
        files = fill(node, STRIPE)
        # 6 MiB fit as 2+1, and 6 more as 1+1. Headers and the copies of the log take a part of that.
        offered, stored = status.f_bavail * status.f_frsize, len(files) * STRIPE
        assert 11 * MIB < offered <= 12 * MIB and offered - 2 * MIB < stored <= offered
        assert os.statvfs(folder / "mnt").f_bavail * status.f_frsize < 2 * STRIPE
        assert list(spare_disks(node)) == [1] and node.statistics()["narrow_stripes"] > 0
        node.wait_for_lines("stripes are narrower than their policy")
        assert "too few disks have space" in node.files("health-check", code=ISSUES_FOUND)
        for disk in ("d0", "d1", "d2"):
            with away(node, disk):
                assert unreadable(node, files) == []
        finish(node)


def test_nothing_gives_way_for_a_write_that_lacks_a_disk(folder):
    with start(folder, ["size=2m", "size=12m", "size=12m"]) as node:
        store(node, 12)
        files, deleted = store(node, 1, prefix="kept"), store(node, 1, prefix="deleted")
        os.unlink(folder / "mnt/deleted0")
        with away(node, "d1"):
            with pytest.raises(OSError, match="No space"):
                write(folder / "mnt/kept0", randbytes(STRIPE))
            # The last close arrives later and tries again. With the disk back, it would store the new content.
            node.wait_for_lines("written content discarded")
        node.files("restore", "/deleted0")
        assert unreadable(node, files | deleted) == []


def test_old_content_and_deleted_files_stay_if_their_space_would_not_help(folder):
    with start(folder, ["size=12m"] * 3) as node:
        files, path = store(node, 2), folder / "mnt/f0"
        path.chmod(0o600)
        os.unlink(folder / "mnt/f1")
        node.stop()
        for disk in node.settings["files.disks"].values():
            disk["min_free"] = 20 * MIB
        node.start()
        with pytest.raises(OSError, match="No space"), open(path, "wb") as file:
            path.chmod(0o644)
            file.write(b"new")
        # FUSE reports the last close after the call has returned.
        node.wait_for_lines("written content discarded")
        node.files("restore", "/f1")
        assert unreadable(node, files) == []
        wait("the former mode", lambda: path.stat().st_mode & 0o777 == 0o600)


@pytest.mark.parametrize("is_remote", [False, True])
def test_writes_that_a_close_has_discarded_fail_the_next_sync_or_rename(folder, is_remote):
    with start(folder, [None] * 3) as node, remote_mount(node) as (remote, _):
        mount = remote if is_remote else folder / "mnt"
        files = store(node, 2, STRIPE)
        run(["sync", mount])
        with away(node, "d0", "d1"):
            with open(mount / "f0"):
                run(["sh", "-ec", "echo lost >> f0; echo lost >> f1"], cwd=mount)
                assert (mount / "f0").stat().st_size == STRIPE + 5
            node.wait_for_lines("written content discarded", 2, path="/f")
        wait("the stored size", lambda: (mount / "f0").stat().st_size == STRIPE)
        assert unreadable(node, files) == []
        for command in (["sync", "."], ["sync", "f0"], ["mv", "f1", "f0"]):
            assert "No space" in run(command, cwd=mount, code=1).stderr
            run(command, cwd=mount)


def test_a_chunk_that_has_the_content_of_another_files_chunk_is_repaired(folder):
    with start(folder, [None] * 3, LARGE_STRIPES) as node:
        store(node, 2, UNPACKED)
        shutil.copy(*node.chunks("d0"))
        node.files("repair")
        node.verify_and_stop()


def test_recover_reports_the_stripes_that_emptied_disks_lack(folder):
    with start(folder, [None] * 3) as node:
        store(node, 2)
        node.stop()
        for chunk in node.chunks("d[01]"):
            tear_chunk(chunk)
        shutil.rmtree(node.data)
        assert "has too few chunks" in node.recover(code=DATA_LOST)


def test_directories_of_one_file_system_are_counted_once(folder):
    mount_disk(folder / "all", "size=30m")
    os.mkdir(folder / "mnt")
    disks = {name: {"path": f"all/{name}", "min_free": 0} for name in "abc"}
    with FilesNode(folder, SETTINGS | {"files.disks": disks}).start():
        status = os.statvfs(folder / "mnt")
        assert status.f_blocks * status.f_frsize == pytest.approx(20 * MIB, rel=0.01)


def test_small_files_need_no_inodes_but_a_disk_without_inodes_is_full(folder):
    with start(folder, ["size=192m,nr_inodes=1060"] * 3, LARGE_STRIPES) as node:
        assert 54_000 < os.statvfs(folder / "mnt").f_favail < 3 * 192 * MIB / (2 * 4096)
        for number in range(100):
            write(folder / f"mnt/small{number}", randbytes(4096))
        files = fill(node, UNPACKED)
        assert 0 < len(files) < 90
        wait("df", lambda: os.statvfs(folder / "mnt").f_favail <= 1 and node.statistics()["free_bytes"] == 0)
        assert spare_disks(node) == {1: 100 + len(files)}


def test_chunks_leave_inodes_for_the_copies_of_the_log(folder):
    with start(folder, ["size=64m,nr_inodes=1300"] * 3, {"files.disk_check_interval": "1h"}) as node:
        # Many segments of the log, which no check of the disks counts.
        for _ in range(40):
            os.setxattr(folder / "mnt", "user.filler", randbytes(15_000))
        # Otherwise a fast machine fills the disks before a checkpoint copies them.
        run(["sync", folder / "mnt"])
        fill(node, STRIPE)
        assert min(os.statvfs(folder / f"d{number}").f_favail for number in range(3)) > 0
        node.verify_and_stop()


def test_lost_stripes_are_not_counted_as_safe_and_those_of_deleted_files_are_named(folder):
    with start(folder, [None] * 3) as node:
        [name] = store(node, 1)
        node.stop()
        for disk in ("d0", "d1"):
            shutil.rmtree(folder / disk)
        node.start()
        for disk in ("d0", "d1"):
            node.command("files", "disk", "add", disk, folder / disk, "--min-free=0", "--accept-loss")
        node.files("repair", code=DATA_LOST)
        node.wait_until("the end of the rebuild", lambda: node.statistics()["lost_stripes"] == 2 and spare_disks(node) == {})
        os.unlink(folder / "mnt" / name)
        assert "is deleted, and is kept for files.keep_deleted" in node.command("files", "verify", code=DATA_LOST).stdout


def test_a_configured_disk_that_is_added_again_keeps_its_reserve(folder):
    with start(folder, ["size=9m"] * 4) as node:
        node.files("disk", "retire", "d3")
        node.files("disk", "add", "d3", folder / "d3")
        store(node, 4)
        assert node.chunks("d3")
        finish(node)


def test_a_lost_disk_is_reported_at_once_and_new_files_are_narrow_until_it_returns(folder):
    with start(folder, [None] * 3) as node:
        files = store(node, 2)
        assert spare_disks(node) == {1: 4}
        wait("good health", lambda: node.command("files", "health-check", code=None).stdout == "OK\n")
        with away(node, "d0"):
            narrow = store(node, 3, prefix="narrow")
            for restarts in (False, True):
                if restarts:
                    node.stop()
                    node.start()
                assert spare_disks(node) == {0: 4, 1: 6}
                assert "At risk if a disk fails: 4 stripes, 1.00 MiB" in node.files("stats")
                assert "4 may not survive the loss of another disk" in node.files("health-check", code=ISSUES_FOUND)
                node.wait_until("/readyz", lambda: b"4 stripes lack chunks" in get(node.admin_port, "/readyz"), ignoring=OSError)
                assert node.settle().metrics()['varve_files_stripe_bytes{spare_disks="0"}'] == 4 * STRIPE
                assert (node.metrics()["varve_files_degraded_stripes"], node.metrics()["varve_files_narrow_stripes"]) == (4, 6)
                node.wait_for_lines("redundancy reduced")
            with away(node, "d1"):
                assert (unreadable(node, narrow), node.statistics()["lost_stripes"]) == ([], 4)
            before = os.stat(folder / "mnt/narrow0")
        wait("the widening", lambda: node.statistics()["narrow_stripes"] == 0 and len(node.chunks()) == 3 * 10)
        node.wait_for_lines("redundancy restored")
        node.stop()
        node.start()
        after = os.stat(folder / "mnt/narrow0")
        assert (after.st_mtime_ns, after.st_ctime_ns) == (before.st_mtime_ns, before.st_ctime_ns)
        assert unreadable(node, files | narrow) == []
        finish(node)


def test_narrow_and_widened_stripes_are_salvaged_from_their_chunks(folder):
    with start(folder, [None] * 2) as node:
        files = store(node, 2)
        for disks in (2, 3):
            node.stop()
            assert node.salvage() == {"complete": set(files.values())}
            assert unreadable(node.start(), files) == []
            if disks == 2:
                assert node.statistics()["narrow_stripes"] == 4
                node.files("disk", "add", "d2", "d2", "--min-free=0")
                node.settings["files.disks"]["d2"] = {"path": "d2", "min_free": 0}
                wait("the widening", lambda: node.statistics()["narrow_stripes"] == 0 and len(node.chunks()) == 3 * 4)
        assert (spare_disks(node), node.statistics()["narrow_stripes"]) == ({1: 4}, 0)
        finish(node)


def test_parity_is_only_given_up_if_the_configuration_allows_it(folder):
    with start(folder, [None] * 3) as node:
        with away(node, "d0", "d1"):
            assert fill(node, STRIPE) == {}
            node.stop()
            node.settings["files.parity_chunks_minimum"] = 0
            files = store(node.start(), 1)
            assert spare_disks(node) == {0: 2}
        wait("the repair", lambda: spare_disks(node) == {1: 2} and node.statistics()["narrow_stripes"] == 0)
        assert unreadable(node, files) == []
        finish(node)


def test_disks_that_were_never_added_count_like_failed_ones(folder):
    with start(folder, [None], {"files.parity_chunks_minimum": 0}) as node:
        files = store(node, 1)
        assert spare_disks(node) == {0: 2}
        node.files("disk", "add", "d1", "d1", "--min-free=0")
        wait("the parity", lambda: spare_disks(node) == {1: 2})
        assert unreadable(node, files) == []


def test_a_replaced_disk_is_rebuilt_without_the_limits_of_the_scrubber(folder):
    with start(folder, [None] * 3, {"files.scrub.rate": "1KiB", "files.scrub.stripes_per_second": 1}) as node:
        files = store(node, 40, 5000)
        node.store_chunks()
        os.rename(folder / "d1", folder / "dead")
        node.files("disk", "add", "d1", "d1", "--min-free=0")
        wait("the rebuild", lambda: len(node.chunks("d1")) == 40 and spare_disks(node) == {1: 40})
        node.wait_for_lines("rebuilding finished")
        with away(node, "d2"):
            assert unreadable(node, files) == []


def test_a_new_disk_is_filled_from_the_others(folder):
    def usage():
        return [100 * shutil.disk_usage(folder / f"d{number}").used / (8 * MIB) for number in range(4)]

    with start(folder, ["size=8m"] * 3) as node:
        files = store(node, 16)
        mount_disk(folder / "d3", "size=8m")
        node.files("disk", "add", "d3", "d3", "--min-free=0")
        node.wait_for_lines("balancing finished")
        assert all(abs(percent - sum(usage()) / 4) < 6 for percent in usage()), usage()
        assert (len(node.chunks()), spare_disks(node)) == (3 * 32, {1: 32})
        with away(node, "d0"):
            assert unreadable(node, files) == []
        finish(node)


def test_a_file_is_not_emptied_while_too_few_disks_are_online_to_write_it(folder):
    (folder / "mnt").mkdir()
    settings = {"files.data_chunks": 2, "files.parity_chunks": 1, "files.mounts": ["mnt"], "files.disk_check_interval": "100ms"}
    with FilesNode.with_disks(folder, 3, settings).start() as node:
        paths = [write(folder / "mnt" / name, b"old") for name in ("opened before", "opened after")]
        run(["sync", folder / "mnt"])
        with pytest.raises(OSError, match="No space"), open(paths[0], "wb", buffering=0) as file:
            file.write(b"new")
            for disk in ("d0", "d1"):
                os.rename(folder / disk, folder / f"away-{disk}")
            node.wait_until("offline disks", lambda: len(node.lines("disk offline")) >= 2)
        with pytest.raises(OSError, match="No space"):
            open(paths[1], "wb")
        with pytest.raises(OSError, match="No space"), open(paths[1], "r+b") as file:
            file.truncate(0)
        node.stop()
        for disk in ("d0", "d1"):
            os.rename(folder / f"away-{disk}", folder / disk)
        node.start()
        assert [read(path) for path in paths] == [b"old", b"old"]


def test_deleted_files_do_not_give_way_to_an_upload_that_cannot_fit(folder):
    address = f"127.0.0.1:{free_port()}"
    with start(folder, ["size=4m"] * 3, {"files.http.listen": address}) as node:
        files, large = store(node, 1), bytes(12 * MIB)
        os.unlink(folder / "mnt/f0")
        curl = ["curl", "-s", "-o", os.devnull, "-w", "%{http_code}", "-u", f"local:{node.key('local')}", f"{address}/large"]
        for request in (
            ["-T", node.source(large), "--expect100-timeout", "60"],
            ["-X", "POST", "-H", "Tus-Resumable: 1.0.0", "-H", f"Upload-Length: {len(large)}"],
        ):
            assert run(curl + request).stdout == "507"
            assert "/f0" in node.files("restore")
        node.store("/large", large, code=TRY_LATER)
        node.files("restore", "/f0")
        assert unreadable(node, files) == []


def test_a_file_that_outgrows_the_disks_keeps_its_beginning(folder):
    with start(folder, ["size=8m"] * 3, {"files.checkpoint_interval": "1h"}) as node:
        content = randbytes(20 * MIB)
        with pytest.raises(OSError, match="No space"):
            write(folder / "mnt/recording", content)
        node.wait_for_lines("written content discarded")
        kept = node.retrieve("/recording")
        assert len(kept) >= STRIPE and content.startswith(kept)
        assert "No space" in run(["sync", folder / "mnt/recording"], code=1).stderr


def test_a_disk_inside_a_remote_mount_is_refused(folder):
    with start(folder, [None] * 3) as node, remote_mount(node) as (remote, _):
        assert "is inside" in node.command("files", "disk", "add", "new", remote / "new/chunks", code=None).stderr
        assert os.listdir(remote) == []

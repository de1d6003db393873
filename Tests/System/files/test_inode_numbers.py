"""Clients remember inode numbers, so a number is not given out again even if the log loses the creation of its file."""

import shutil

import pytest

from . import watchdog
from .files_node import FilesNode, write
from .test_log_copies import lose
from .test_power import SETTINGS, Machine

pytestmark = pytest.mark.needs("root", "fuse")


def create(mount, name):
    """Returns the numbers of some new files."""
    return [write(mount / f"{name}{number}", b"").stat().st_ino for number in range(3)]


def assert_rising(numbers):
    assert numbers == sorted(set(numbers))


@pytest.mark.needs("root", "fuse", "loop")
def test_numbers_skip_ahead_after_each_power_cut_but_not_after_a_stop(folder):
    machine = Machine(folder)
    with machine.node.start() as node:
        numbers = create(machine.mount, "first")
        node.stop()
        node.start()
        numbers += create(machine.mount, "second")
        assert numbers == list(range(2, 8))
        for name in ("third", "fourth"):
            machine.cut()
            node.start()
            numbers += create(machine.mount, name)
        assert_rising(numbers)
        assert numbers[-1] < 1 << 32
        node.verify_and_stop()


def test_a_recovery_from_an_old_backup_skips_the_numbers_of_all_later_runs(folder):
    mount = folder / "mnt"
    mount.mkdir()
    with FilesNode.with_disks(folder, 3, SETTINGS).start() as node:
        numbers = create(mount, "saved")
        node.stop()
        shutil.copytree(folder / "data", folder / "backup")
        for name in ("first", "second"):
            node.start()
            numbers += create(mount, name)
            node.kill()
            watchdog.abort_mounts(mount)
        lose(folder, "data")
        node.remove_log_copies()
        (folder / "backup").rename(folder / "data")
        node.recover()
        node.start()
        assert not (mount / "second0").exists()
        assert_rising(numbers + create(mount, "recovered"))
        node.verify_and_stop()

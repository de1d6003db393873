"""What `varve recover` finds, asks and refuses on a single node."""

import os
import pty
import shutil
import subprocess

import pytest

from ..backup.commands import create, files_node, recover, values, verify_node
from ..files.files_node import BAD_CONFIGURATION, BAD_DATA, USAGE
from ..harness import PATIENCE, VARVE
from ..harness.moments import moment

EARLY, LATE = os.urandom(300_000), os.urandom(300_000)


@pytest.fixture
def node(folder):
    """A stopped node with a file and a record from before its backup, and a file from after the backup."""
    node = files_node(folder / "node", settings={"backup.location": str(folder / "backups"), "topics": {"jobs": {}}})
    node.start().store("/early", EARLY)
    node.run("log", "append", "jobs", "early")
    create(node)
    node.store("/late", LATE)
    node.stop()
    return node


def has_all(node):
    return (values(node, "jobs"), node.retrieve("/early"), node.retrieve("/late")) == (["early"], EARLY, LATE)


def answer(node, text):
    master, terminal = pty.openpty()
    with open(master, "wb", 0) as keyboard, open(terminal) as input:
        keyboard.write(text)
        return subprocess.run([VARVE, "recover", *node.arguments()], cwd=node.folder, stdin=input, timeout=PATIENCE).returncode


def test_intact_disks_are_kept_and_nothing_changes_without_consent(node):
    chunks = node.chunks()
    shutil.rmtree(node.data)
    assert "except those of files" in node.command("recover", "--dry-run").stdout
    assert "--yes" in node.command("recover", code=USAGE).stderr
    assert answer(node, b"\n") == USAGE and not node.data.exists()
    # A service manager tries this before anyone has noticed the loss.
    assert "varve recover" in node.launch().process.finish(69)
    assert answer(node, b"y\n") == 0
    assert has_all(node) and node.chunks() == chunks
    create(node)
    verify_node(node)


def test_the_backup_can_be_added_after_a_recovery_without_it(node):
    shutil.rmtree(node.data)
    recover(node, "--without-backup")
    assert "--from-backup" in recover(node, code=BAD_DATA).stderr
    recover(node, "--from-backup")
    assert has_all(node) and (node.data / "aside-1/log").is_dir()


def test_disks_that_may_be_newer_are_given_up_only_on_request(node):
    shutil.rmtree(node.data)
    node.remove_log_copies()
    assert "may have newer files" in recover(node, code=BAD_CONFIGURATION).stderr
    recover(node, "--from-backup")
    assert node.paths() == ["/early"] and node.chunks("d*/aside-1")
    verify_node(node)


def test_a_copy_cannot_take_the_disks_of_the_real_node(node):
    assert "still has its log" in recover(node, "--data=copy", "--from-backup", code=BAD_CONFIGURATION).stderr
    assert has_all(node)


def test_an_outdated_data_directory_does_not_hide_a_newer_backup(node):
    shutil.copytree(node.data, node.folder / "old", symlinks=True)
    node.run("log", "append", "jobs", "late")
    create(node)
    shutil.rmtree(node.data)
    (node.folder / "old").rename(node.data)
    assert "records that the data directory lacks" in recover(node, code=BAD_DATA).stderr


def test_disks_that_were_restored_to_a_moment_overrule_the_backup(node):
    before = moment()
    node.store("/mistake", b"mistake")
    create(node)
    recover(node, "--as-of", before)
    shutil.rmtree(node.data)
    recover(node)
    assert has_all(node) and sorted(node.paths()) == ["/early", "/late"]


def test_content_that_has_rotted_beyond_parity_comes_from_the_backup(node):
    create(node)
    for chunk in node.chunks():
        with open(chunk, "r+b") as file:
            file.seek(-9, os.SEEK_END)
            file.write(b"rot")
    node.start().files("verify", code=4)
    assert "the lost content of 2 files" in recover(node).stdout
    assert has_all(node)
    node.wait_until("the end of the alarm", lambda: node.run("files", "health-check", code=None).returncode == 0)

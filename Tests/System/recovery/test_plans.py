"""What `varve recover` finds, asks and refuses on a single node."""

import os
import pty
import shutil
import subprocess

import pytest

from ..backup.commands import backup, create, files_node, recover, values, verify_node
from ..files.files_node import BAD_CONFIGURATION, BAD_DATA, DATA_LOST, USAGE, write
from ..harness import PATIENCE, VARVE, Node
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
    assert "except changes to files" in node.command("recover", "--dry-run").stdout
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
    assert has_all(node) and node.chunks("d*/aside-1")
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
    shutil.copytree(node.data, node.folder / "old", symlinks=True)
    node.run("log", "append", "jobs", input="instead\n" * 2)
    assert "records that the data directory lacks" in recover(node, code=BAD_DATA).stderr
    shutil.rmtree(node.data)
    (node.folder / "old").rename(node.data)
    recover(node)
    assert values(node, "jobs") == ["early", "late"]


def test_a_recovery_reads_all_records_and_reports_those_that_are_missing(node):
    shutil.copytree(node.data / "log/jobs-0", node.folder / "old")
    node.run("log", "append", "jobs", "late")
    [segment] = node.data.glob("log/jobs-0/*.log")
    segment.write_bytes(segment.read_bytes().replace(b"early", b"?????"))
    assert "jobs-0 is damaged" in recover(node, "--without-backup", code=DATA_LOST).stderr
    assert "restored the damaged records of jobs-0" in recover(node).stdout
    assert values(node, "jobs") == ["early", "late"]
    node.run("log", "append", "jobs", "last")
    shutil.rmtree(node.data / "log/jobs-0")
    (node.folder / "old").rename(node.data / "log/jobs-0")
    assert "jobs-0 is damaged" in node.run("log", "append", "jobs", "instead", code=BAD_DATA).stderr
    assert "jobs-0 is damaged" in recover(node, code=DATA_LOST).stderr
    node.run("log", "repair", "jobs", "--yes")
    node.run("log", "append", "jobs", "instead")
    assert values(node, "jobs") == ["early", "instead"]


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
    node.start()
    assert "the lost content of 2 files" in recover(node).stdout
    assert has_all(node)
    node.wait_until("the end of the alarm", lambda: node.run("files", "health-check", code=None).returncode == 0)


def test_a_key_comes_from_the_last_complete_backup(node):
    node.run("access", "add", "auditor")
    create(node)
    key = (node.data / "access.key").read_bytes()
    (node.data / "access.key").unlink()
    backup(node, "create", code=BAD_DATA)
    recover(node)
    assert (node.data / "access.key").read_bytes() == key


def test_a_moment_after_a_repair_has_none_of_the_records_that_were_given_up(node):
    [segment] = node.data.glob("log/jobs-0/*.log")
    segment.write_bytes(segment.read_bytes().replace(b"early", b"?????"))
    node.run("log", "repair", "jobs", "--truncate", "--yes")
    node.run("log", "append", "jobs", "instead")
    wanted = moment()
    create(node)
    recover(node, "--as-of", wanted)
    assert values(node, "jobs") == ["instead"]


def test_the_folders_that_were_set_aside_are_a_working_node(node):
    wanted = moment()
    create(node)
    node.store("/newest", b"newest")
    recover(node, "--as-of", wanted)
    node.settings["data"] = "data/aside-1"
    for disk in node.settings["files.disks"].values():
        disk["path"] += "/aside-1"
    assert node.retrieve("/newest") == b"newest"


COUNTER = """-- @from clicks typed by field type compacted
create table counts (id text not null, n integer not null, primary key (id));
-- @on Click (id text)
insert into counts (id, n) values (:id, 1) on conflict (id) do update set n = counts.n + 1;
"""


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_lost_tables_over_a_compacted_topic_stop_until_they_come_from_the_backup(request, folder, store):
    def has_all_clicks():
        return node.run("query", "counter", "--sql", "select n from counts", "--json", code=None).stdout.strip() == '{"n":40}'

    def new_store():
        return request.getfixturevalue("postgres").node_settings() if store == "postgres" else {}

    node = Node(folder / "node", {"backup.location": str(folder / "backups")} | new_store()).start()
    node.run("log", "topic", "create", "clicks", "--segment-bytes=4KiB", "--cleanup=compact")
    node.run("projections", "apply", write(folder / "counter.sql", COUNTER))
    for _ in range(4):
        node.run("log", "append", "clicks", "--key=a", input=('{"type": "Click", "id": "a"' + " " * 400 + "}\n") * 10)
        node.wait_for_lines("snapshot taken", count=store == "sqlite")
    node.wait_until("the tables", has_all_clicks)
    node.run("log", "compact", "clicks")
    create(node)
    node.stop()
    shutil.rmtree(node.data / "projections", ignore_errors=True)
    node.settings |= new_store()
    node.start().wait_until("the report", lambda: "would give other rows" in node.run("status", code=None).stdout)
    assert "the tables of counter are missing" in backup(node, "create", "--keep=1", code=BAD_DATA).stderr
    assert "restored the tables of counter" in recover(node).stdout
    node.stop()
    node.start().wait_until("the restored tables", has_all_clicks)

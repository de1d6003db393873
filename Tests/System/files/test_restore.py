"""`varve files restore` after accidents in a mount, and the times that files get."""

import datetime
import json
import os
import shutil
import stat
from pathlib import Path

import pytest

from ..harness import VARVE, Process, wait
from .files_node import BAD_DATA, ISSUES_FOUND, USAGE, FilesNode, read, write

pytestmark = pytest.mark.needs("root", "fuse")


@pytest.fixture
def node(folder, has_passed):
    os.mkdir(folder / "mnt")
    settings = {"files.data_chunks": 2, "files.parity_chunks": 1, "files.mounts": ["mnt"]}
    node = FilesNode.with_disks(folder, 3, settings).start()
    yield node
    if has_passed():
        node.verify_and_stop()


@pytest.fixture
def mnt(node):
    return Path(node.folder) / "mnt"


def make_tree(top):
    """One of each kind, with attributes that a new file would not have."""
    write(top / "a/b/file", b"content")
    write(top / "a" / os.fsdecode(b"not utf-8 \xff"), b"")
    os.mkdir(top / "empty", 0o1700)
    os.symlink("a/b/file", top / "symlink")
    os.link(top / "a/b/file", top / "link")
    os.link(top / "a/b/file", top.parent / "outside")
    os.mkfifo(top / "pipe")
    os.mknod(top / "device", stat.S_IFCHR | 0o600, os.makedev(1, 3))
    for number, path in enumerate([top, *top.rglob("*")]):
        os.chown(path, 1000 + number, 2000 + number, follow_symlinks=False)
        os.setxattr(path, "trusted.note", b"%d" % number, follow_symlinks=False)
        os.utime(path, ns=(0, 10**18 + number), follow_symlinks=False)


def describe(top):
    """Everything about a tree that a restoration keeps."""
    tree = {}
    for path in [top, *top.rglob("*")] if os.path.lexists(top) else []:
        status = os.lstat(path)
        content = read(path) if stat.S_ISREG(status.st_mode) else os.readlink(path) if path.is_symlink() else status.st_rdev
        notes = [os.getxattr(path, name, follow_symlinks=False) for name in os.listxattr(path, follow_symlinks=False)]
        fields = ("ino", "mode", "nlink", "uid", "gid", "mtime_ns")
        tree[str(path.relative_to(top))] = (*(getattr(status, f"st_{field}") for field in fields), content, notes)
    return tree


def expect_tree(top, expected):
    """Mounts are notified of changes, but a command does not wait for that."""
    try:
        wait("the restored tree", lambda: describe(top) == expected)
    finally:
        assert describe(top) == expected


def restore(node, *arguments, code=0):
    """Returns the problems by their paths, and the totals. The time from which on deletions were undone is left out."""
    output = node.command("files", "restore", *arguments, "--json", code=code).stdout
    *problems, totals = map(json.loads, output.splitlines())
    del totals["since"]
    return {problem["path"]: problem["problem"] for problem in problems}, {name: count for name, count in totals.items() if count}


def now():
    return datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def test_tree_returns_as_it_was_also_while_a_program_is_in_it(node, mnt):
    make_tree(mnt / "p")
    before, time = describe(mnt / "p"), now()
    # Like a shell's working directory, this keeps the removed directory in the kernel.
    held = os.open(mnt / "p/a", os.O_PATH)
    try:
        shutil.rmtree(mnt / "p")
        assert not os.path.exists(mnt / "p")
        assert [file["path"] for file in node.objects("restore")] == ["/p/a/not utf-8 \ufffd"]
        assert restore(node, "/p", "--as-of", time) == ({}, {"restored": len(before)})
        expect_tree(mnt / "p", before)
    finally:
        os.close(held)
    assert restore(node, "/p", "--as-of", time) == ({}, {"restored_before": len(before)})
    write(mnt / "p/a/new", b"new")


def test_tree_returns_on_a_stopped_node_and_after_an_interruption(node, mnt):
    # Each level of directories needs a commit of its own, so the job can be stopped in the middle.
    write(mnt / "p" / ("d/" * 30) / "file", b"deep")
    for number in range(150):
        os.mkfifo(mnt / f"p/{number}")
    before, time = describe(mnt / "p"), now()
    shutil.rmtree(mnt / "p")
    command = Process([VARVE, "files", "restore", "/p"], node.folder / "restore.log", cwd=node.folder)
    wait("the first name", (mnt / "p").exists)
    node.stop()
    command.kill()
    problems, totals = restore(node, "/p", "--as-of", time)
    assert (problems, sum(totals.values())) == ({}, len(before))
    node.start()
    assert describe(mnt / "p") == before


def test_nothing_that_exists_is_replaced(node, mnt):
    for name in ("kept", "lost", "directory/file"):
        write(mnt / "p" / name, name)
    os.chmod(mnt / "p", 0o750)
    time = now()
    shutil.rmtree(mnt / "p")
    write(mnt / "p/kept", "new")
    write(mnt / "p/directory", "new")
    os.chmod(mnt / "p", 0o750)
    problems = {"/p/kept": "exists", "/p/directory": "exists"}
    assert restore(node, "/p", "--as-of", time, code=ISSUES_FOUND) == (problems, {"restored": 2, "skipped": 3})
    assert "--path" in node.files("restore", "/p", "--as-of", time, code=ISSUES_FOUND)
    assert restore(node, "/p", "--as-of", time, "--path", "/old/p") == ({}, {"restored": 4, "restored_before": 1})
    expected = {"p/kept": b"new", "p/directory": b"new", "p/lost": b"lost", "old/p/kept": b"kept"}
    expected["old/p/directory/file"] = b"directory/file"
    wait("the files", lambda: {str(path.relative_to(mnt)): read(path) for path in mnt.rglob("*") if path.is_file()} == expected)
    assert stat.S_IMODE(os.stat(mnt / "old/p").st_mode) == 0o750


def test_files_return_from_directories_that_exist_and_by_their_ids(node, mnt):
    write(mnt / "p/q/doc", "first")
    write(mnt / "p/q/sibling", "")
    os.chown(mnt / "p/q", 5, 6)
    os.rename(write(mnt / "p/q/new", "second"), mnt / "p/q/doc")
    assert restore(node, "/p/q/doc", code=ISSUES_FOUND) == ({"/p/q/doc": "exists"}, {"skipped": 1})
    assert restore(node, "/", "--path", "/copy") == ({}, {"restored": 1})
    assert (node.retrieve("/copy/p/q/doc"), os.stat(mnt / "copy/p/q").st_uid) == (b"first", 5)
    shutil.rmtree(mnt / "p")
    ids = {file["path"]: file["file_id"] for file in node.objects("restore")}
    assert node.objects("restore", ids["/p/q/doc"]) == [{"path": "/p/q/doc"}]
    assert node.files("restore", ids["/p/q/sibling"], "--path", "/other") == "restored: /other\n"
    assert (node.retrieve("/p/q/doc"), node.paths()) == (b"second", ["/copy/p/q/doc", "/other", "/p/q/doc"])


def test_losses_are_reported(node, mnt):
    write(mnt / "p/overwritten", "first")
    write(mnt / "p/q/expired", "gone")
    time = now()
    write(mnt / "p/overwritten", "second")
    assert "overwritten content is not kept" in node.files("restore", "/p/overwritten", code=BAD_DATA)
    assert "neither a time nor an age" in node.files("restore", "/p", "--as-of", "12", code=USAGE)
    os.unlink(mnt / "p/q/expired")
    node.stop()
    node.settings |= {"files.keep_deleted": "0s"}
    node.start()
    wait("the expiry", lambda: not node.objects("restore"))
    problems = {"/p/overwritten": "overwritten", "/p/q": "expired"}
    assert restore(node, "/p", "--as-of", time, code=ISSUES_FOUND) == (problems, {})


def test_later_changes_have_later_times(mnt):
    times = []
    for number in range(30):
        written = os.stat(write(mnt / "written", b"x"))
        os.mkdir(mnt / str(number))
        times += [written.st_mtime_ns, written.st_ctime_ns, os.stat(mnt / str(number)).st_mtime_ns]
    assert times == sorted(times)
    assert len({time % 1_000_000 for time in times[2::3]}) > 1, "all times have nanoseconds"

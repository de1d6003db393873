"""The changes of open files that are not committed yet: truncations, failed commits, attributes and memory."""

import contextlib
import errno
import os
import resource
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from ..harness import VARVE, Process, run, wait
from .files_node import FilesNode, read, write

pytestmark = pytest.mark.needs("root", "fuse")

OLD, NEW = b"old " * 5000, b"new " * 100


def create_node(folder, disks=3, settings=None):
    """The node has its mount at `own`, and makes no checkpoints unless a test asks for them."""
    os.mkdir(folder / "own")
    defaults = {
        "files.data_chunks": disks - 1,
        "files.parity_chunks": 1,
        "files.mounts": ["own"],
        "files.checkpoint_interval": "1h",
    }
    return FilesNode.with_disks(folder, disks, defaults | (settings or {}))


def mount_remotely(node, *options):
    directory = node.folder / "remote"
    os.mkdir(directory)
    client = Process([VARVE, "mount", node.address, directory, *options], f"{directory}.log", cwd=node.folder)
    client.wait_until("the mount", lambda: "node ready" in client.output() and os.path.ismount(directory))
    return client


def start_saving(node, path):
    """Starts a shell that has truncated the file and waits for the new content on its input."""
    shell = Process(["sh", "-c", 'exec cat > "$0"', path], node.folder / "shell.log", stdin=subprocess.PIPE)
    shell.wait_until("the program after the redirection", lambda: read(f"/proc/{shell.pid}/comm") == b"cat\n")
    return shell


def test_a_new_file_is_listed_once_the_tables_take_it(folder):
    node = create_node(folder).start(prefix=["sh", "-c", "trap '' XFSZ; exec \"$@\"", "sh"])
    limits = resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE)
    directory = folder / "own/directory"
    directory.mkdir()
    with open(directory / "file", "wb", 0) as file:
        file.write(NEW)
        resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (48 << 10, limits[1]))
        with contextlib.suppress(OSError):
            os.mkdir(folder / "own/other")
        node.wait_for_lines("projection stopped", projection="files")
        # The first listing makes the kernel ask for the directory's times again. After the second it has all that it needs.
        assert os.listdir(directory) == os.listdir(directory)
        resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, limits)
        wait("fsync to succeed", lambda: os.fsync(file.fileno()) is None, ignoring=(OSError,))
    # The kernel would keep the empty listing for a minute.
    wait("the name", lambda: os.listdir(directory) == ["file"], seconds=20)
    assert node.retrieve("/directory/file") == NEW
    node.verify_and_stop()


def test_a_change_that_the_tables_cannot_commit_is_visible_and_kept(folder):
    node = create_node(folder).start(prefix=["sh", "-c", "trap '' XFSZ; exec \"$@\"", "sh"])
    node.store_chunks()
    limits = resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (48 << 10, limits[1]))
    os.symlink("target", folder / "own/link")
    node.wait_for_lines("projection stopped", projection="files")
    with pytest.raises(OSError):
        os.mkdir(folder / "own/later")
    assert os.listdir(folder / "own") == ["link"] and os.readlink(folder / "own/link") == "target"
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, limits)
    wait("the next change", lambda: os.mkdir(folder / "own/later") is None, ignoring=(OSError,))
    assert sorted(os.listdir(folder / "own")) == ["later", "link"]
    node.verify_and_stop()


def test_a_write_through_a_descriptor_of_root_clears_the_set_user_id_bit(folder):
    node = create_node(folder).start()
    with mount_remotely(node) as client:
        for path in (folder / "own/near", folder / "remote/far"):
            with open(path, "wb", 0) as file:
                os.fchmod(file.fileno(), 0o4755)
                file.write(b"root ")
                assert os.stat(path).st_mode & 0o7777 == 0o4755
                subprocess.run(["echo", "user"], stdout=file, user=1000, cwd="/", check=True)
            assert (os.stat(path).st_mode & 0o7777, read(path)) == (0o755, b"root user\n")
        client.stop()
    node.verify_and_stop()


def test_crash_after_a_redirection_leaves_the_old_file(folder):
    node = create_node(folder).start()
    # The kernel releases a file some time after it was closed, which could commit the shell's truncation.
    node.store("/file", OLD)
    path = folder / "own/file"
    shell = start_saving(node, path)
    assert os.stat(path).st_size == 0
    assert read(path) == b""
    node.kill()
    shell.kill()
    node.start()
    assert read(path) == OLD
    node.verify_and_stop()


def test_remote_mount_repeats_a_truncation_after_a_crash(folder):
    node = create_node(folder).start()
    client = mount_remotely(node)
    path = write(folder / "remote/file", OLD)
    shell = start_saving(node, path)
    shell.stdin.write(NEW[:100])
    shell.stdin.flush()
    shell.wait_until("the first write", lambda: os.stat(path).st_size == 100)
    node.kill()
    node.start()
    shell.stdin.write(NEW[100:])
    shell.stdin.close()
    shell.finish()
    assert read(folder / "own/file") == NEW
    client.stop()
    node.verify_and_stop()


def test_wider_permissions_wait_for_the_truncation_that_a_mount_repeats(folder):
    node = create_node(folder).start()
    os.chmod(write(folder / "own/file", OLD), 0o600)
    client = mount_remotely(node)
    shell = start_saving(node, folder / "remote/file")
    os.kill(client.pid, signal.SIGSTOP)
    try:
        node.kill()
        node.start()
        chmod = Process(["chmod", "644", folder / "own/file"], folder / "chmod.log")
        with contextlib.suppress(subprocess.TimeoutExpired):
            chmod.wait(0.5)
    finally:
        os.kill(client.pid, signal.SIGCONT)
    chmod.finish()
    assert read(folder / "own/file") == b""
    shell.stdin.write(NEW)
    shell.stdin.close()
    shell.finish()
    assert read(folder / "own/file") == NEW
    client.stop()
    node.verify_and_stop()


# Opens a file with flags, writes to it, and prints the errors of fsync and close after its input has ended.
HOLDER = """
import os, sys
file = os.open(sys.argv[1], os.O_WRONLY | int(sys.argv[2]))
os.write(file, sys.argv[3].encode())
print("holding", flush=True)
sys.stdin.read()
for call in (os.fsync, os.close):
    try:
        call(file)
    except OSError as error:
        print(error.errno)
"""


@pytest.mark.parametrize("flags, written", [(os.O_TRUNC, ""), (os.O_APPEND, "mine")], ids=["truncation", "append"])
def test_remote_mount_repeats_nothing_over_what_another_has_synced(folder, flags, written):
    node = create_node(folder).start()
    node.store("/file", NEW)
    client = mount_remotely(node)
    command = [sys.executable, "-c", HOLDER, folder / "remote/file", str(flags), written]
    holder = Process(command, folder / "holder.log", stdin=subprocess.PIPE)
    holder.wait_until("the change", lambda: "holding" in holder.output())
    os.kill(client.pid, signal.SIGSTOP)
    try:
        node.kill()
        node.start()
        with open(folder / "own/file", "wb", 0) as file:
            file.write(OLD)
            os.utime(file.fileno(), (0, 0))
            os.fsync(file.fileno())
    finally:
        os.kill(client.pid, signal.SIGCONT)
    holder.stdin.close()
    errors = holder.finish().split()[1:]
    assert node.retrieve("/file") == OLD
    # There is no error if the mount's periodic flush came before the crash. A close flushes only after writes.
    failures = (2 if written else 1) if "unflushed changes were dropped" in client.output() else 0
    assert errors == [str(errno.EIO)] * failures
    client.stop()
    node.verify_and_stop()


def test_file_can_be_replaced_if_only_one_of_its_versions_fits(folder):
    for disk in ("d0", "d1", "d2"):
        os.mkdir(folder / disk)
        run(["mount", "-t", "tmpfs", "-o", "size=8M", "tmpfs", folder / disk])
    node = create_node(folder).start()
    for content in (os.urandom(10 << 20), os.urandom(10 << 20)):
        write(folder / "own/file", content)
    assert node.retrieve("/file") == content
    with open(folder / "own/file", "wb") as file:
        os.posix_fallocate(file.fileno(), 0, len(content))
        file.write(content[::-1])
    assert node.retrieve("/file") == content[::-1]
    node.verify_and_stop()


def test_commit_is_repeated_after_a_failure_that_left_its_event_in_the_log(folder):
    node = create_node(folder).start(prefix=["sh", "-c", "trap '' XFSZ; exec \"$@\"", "sh"])
    path = write(folder / "own/file", OLD)
    with open(path, "r+b", 0) as file:
        file.write(NEW)
        # The log is still short and takes the event, but the tables cannot grow.
        limits = resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE)
        resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (48 << 10, limits[1]))
        with pytest.raises(OSError) as failure:
            os.fsync(file.fileno())
        assert failure.value.errno in (errno.EIO, errno.ENOSPC)
        node.wait_for_lines("read model recovery failed")
        resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, limits)
        wait("fsync to succeed", lambda: os.fsync(file.fileno()) is None, ignoring=(OSError,))
    node.stop()
    # A patch has two chunks.
    assert len(node.chunks()) == 5
    assert node.retrieve("/file") == NEW + OLD[len(NEW) :]


def test_attributes_include_buffered_content(folder):
    """`tar --sparse` takes a file without blocks for one hole, and backup programs compare the time of the last change."""
    node = create_node(folder).start()
    with open(folder / "own/file", "wb", 0) as file:
        created = os.fstat(file.fileno())
        file.write(OLD)
        written = os.fstat(file.fileno())
    assert written.st_blocks * 512 >= len(OLD)
    assert written.st_ctime_ns == written.st_mtime_ns > created.st_ctime_ns
    node.verify_and_stop()


def test_many_large_stripes_take_bounded_memory(folder, long):
    """Each step needs a stripe of 64 MiB for a few bytes, in many files at once: over 1.3 GiB without limits, plus copies."""
    stripe, files = 64 << 20, 24 if long else 21
    node = create_node(folder, 5, {"files.stripe": stripe, "files.checkpoint_interval": "5s"}).start()

    def peak():
        return int(read(f"/proc/{node.process.pid}/status").split(b"VmHWM:")[1].split()[0]) << 10

    def create(descriptor):
        os.pwrite(descriptor, b"end", stripe - 4)

    def change(descriptor):
        os.pwrite(descriptor, b"start", 0)

    def cut(descriptor):
        os.ftruncate(descriptor, stripe - 2)

    def compare(descriptor):
        assert (os.pread(descriptor, 5, 0), os.pread(descriptor, 9, stripe - 4)) == (b"start", b"en")

    def perform(step, number):
        descriptor = os.open(folder / f"own/{number}", os.O_RDWR | os.O_CREAT)
        try:
            step(descriptor)
        finally:
            os.close(descriptor)

    with ThreadPoolExecutor(files) as threads:
        for step in (create, change, cut, compare):
            list(threads.map(perform, [step] * files, range(files)))
            assert peak() < 1280 << 20, step.__name__
    node.stop()

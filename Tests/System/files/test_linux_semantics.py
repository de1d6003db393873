"""What programs on Linux expect of a mount beyond POSIX, and how mounts and WebDAV clients share files."""

import concurrent.futures
import contextlib
import ctypes
import errno
import fcntl
import os
import shutil
import stat
import struct
from functools import partial

import pytest

from ..harness import VARVE, Process, free_port, run, wait
from ..harness.disks import LoopDisk
from . import test_http_clients as webdav
from .client import Client
from .files_node import FilesNode, read, write

pytestmark = pytest.mark.needs("root", "fuse")

LIBC = ctypes.CDLL(None, use_errno=True)
AT_FDCWD = -100


class Site:
    """A node with a mount of its own and WebDAV. The user ann has the number 1000."""

    def __init__(self, folder, settings=None):
        self.folder, self.own, self.web = folder, f"{folder}/own", webdav.Client(free_port())
        os.mkdir(self.own)
        common = {
            "files.data_chunks": 2,
            "files.parity_chunks": 1,
            "files.mounts": ["own"],
            "files.lease": "60s",
            "files.http.listen": f"127.0.0.1:{self.web.port}",
        }
        self.node = FilesNode.with_disks(folder, 3, common | (settings or {}))
        for name in ("admin", "ann"):
            self.node.add_user(name, webdav.KEYS[name], webdav.USERS[name])
        self.node.start()

    @contextlib.contextmanager
    def mount(self, options="rw", user="admin"):
        directory = f"{self.folder}/{os.urandom(4).hex()}"
        os.mkdir(directory)
        command = [
            VARVE,
            "mount",
            self.node.address,
            directory,
            "-o",
            f"{options},identity={user},key_file={self.node.key_file(user)}",
        ]
        client = Process(command, f"{directory}.log", cwd=self.folder)
        client.wait_until("the mount", lambda: "node ready" in client.output() and os.path.ismount(directory))
        yield directory
        client.stop()

    def lock(self, path, fields=None):
        """Returns the token. It waits, because a mount closes files after close(2) has returned."""
        responses = []

        def is_granted():
            responses.append(self.web.request(None, "LOCK", path, webdav.EXCLUSIVE, fields))
            return responses[-1].status == 200

        wait(f"the lock of {path}", is_granted)
        return responses[-1].headers["Lock-Token"]


@pytest.fixture
def site(folder, has_passed):
    site = Site(folder)
    yield site
    if has_passed():
        site.node.stop()


def error_of(function, *arguments):
    """The name of the errno; None after success."""
    try:
        function(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno]
    return None


def checked(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def lock_call(file, command, kind):
    """Calls fcntl for the whole file, and returns the type of the lock in its result."""
    return struct.unpack_from("h", fcntl.fcntl(file, command, struct.pack("hhqqi4x", kind, os.SEEK_SET, 0, 0, 0)))[0]


# Mounting


def test_dead_mounts_do_not_pile_up(site):
    def count():
        return read("/proc/self/mounts").decode().count(f" {site.own} ")

    for _ in range(2):
        # The kernel keeps the attributes of the root for longer than a restart takes.
        os.stat(site.own)
        site.node.kill()
        site.node.start()
        assert count() == 1
    site.node.kill()
    for _ in range(2):
        device = os.open("/dev/fuse", os.O_RDWR)
        options = f"fd={device},rootmode=40000,user_id=0,group_id=0"
        checked(LIBC.mount(b"dead", site.own.encode(), b"fuse", 0, options.encode()))
        os.close(device)
    assert count() == 3
    site.node.start()
    assert count() == 1


def test_access_times_follow_the_options(site):
    def records_accesses(directory, flags=0):
        """For a file and for a directory."""
        name = os.urandom(4).hex()
        write(f"{site.own}/{name}/file", "content")
        for path, access in ((f"{name}/file", os.read), (name, lambda descriptor, _: os.listdir(descriptor))):
            os.utime(f"{site.own}/{path}", (1, 2))
            descriptor = os.open(f"{directory}/{path}", os.O_RDONLY | flags)
            assert access(descriptor, 1)
            os.close(descriptor)
            # The news of a read may travel with the mount's next call.
            os.statvfs(directory)
            yield api.GetAttr(ref={"path": f"/{path}"}).attr.atime.sec != 1

    with Client(site.node, "admin") as api:
        for options, expected in (("relatime", True), ("noatime", False), ("ro", False)):
            with site.mount(options) as directory:
                assert list(records_accesses(directory)) == [expected] * 2, options
                assert list(records_accesses(directory, os.O_NOATIME)) == [False] * 2, options


# Calls


def test_fallocate_needs_free_space(folder):
    for disk in range(3):
        os.mkdir(f"{folder}/d{disk}")
        run(["mount", "-t", "tmpfs", "-o", "size=12m", "tmpfs", f"{folder}/d{disk}"])
    site = Site(folder)
    with site.mount() as remote:
        free = shutil.disk_usage(site.own).free
        for directory in (site.own, remote):
            with open(f"{directory}/file", "wb") as file:
                assert error_of(os.posix_fallocate, file.fileno(), 0, 2 * free) == "ENOSPC"
                assert os.fstat(file.fileno()).st_size == 0
                os.posix_fallocate(file.fileno(), 0, free // 2)
                assert os.fstat(file.fileno()).st_size == free // 2
    # Neither stored content nor a deleted file takes the space away.
    size = free * 6 // 10
    write(f"{site.own}/file", bytes(size))
    wait("less free space", lambda: shutil.disk_usage(site.own).free < size)
    with open(f"{site.own}/file", "r+b") as file, open(f"{site.own}/other", "wb") as other:
        os.posix_fallocate(file.fileno(), 0, size)
        assert error_of(os.posix_fallocate, other.fileno(), 0, size) == "ENOSPC"
        file.close()
        os.unlink(file.name)
        os.posix_fallocate(other.fileno(), 0, size)
    site.node.stop()


def test_removed_inodes_have_attributes_through_their_descriptors(site):
    cases = [
        (os.mkdir, os.O_RDONLY, os.rmdir, stat.S_IFDIR),
        (os.mkfifo, os.O_RDWR, os.unlink, stat.S_IFIFO),
        (partial(os.symlink, "target"), os.O_PATH | os.O_NOFOLLOW, os.unlink, stat.S_IFLNK),
        (partial(write, content="content"), os.O_PATH, os.unlink, stat.S_IFREG),
    ]
    os.chmod(site.own, 0o777)
    # Without the cache, each fstat reaches the node.
    with site.mount("cache=off") as admin, site.mount("cache=off", "ann") as user:
        for directory in (site.own, admin, user):
            for create, flags, remove, kind in cases:
                path = f"{directory}/{os.urandom(4).hex()}"
                create(path)
                descriptor = os.open(path, flags)
                size = os.stat(descriptor).st_size
                remove(path)
                status = os.fstat(descriptor)
                os.close(descriptor)
                assert (stat.S_IFMT(status.st_mode), status.st_nlink, status.st_size) == (kind, 0, size)


def handle_of(path):
    handle = ctypes.create_string_buffer(struct.pack("I", 128), 136)
    checked(LIBC.name_to_handle_at(AT_FDCWD, path.encode(), handle, ctypes.byref(ctypes.c_int()), 0))
    return handle


@contextlib.contextmanager
def opened(directory, handle):
    mount = os.open(directory, os.O_RDONLY)
    try:
        descriptor = checked(LIBC.open_by_handle_at(mount, handle, os.O_RDONLY))
    finally:
        os.close(mount)
    yield descriptor
    os.close(descriptor)


def test_file_handles_survive_a_remount_and_renames(site):
    for name in ("old/inner/file", "deleted", "closed/secret"):
        write(f"{site.own}/{name}", name)
    os.chmod(f"{site.own}/closed", 0o700)
    file, inner, deleted, secret = (
        handle_of(f"{site.own}/{name}") for name in ("old/inner/file", "old/inner", "deleted", "closed/secret")
    )
    os.rename(f"{site.own}/old", f"{site.own}/new")
    os.unlink(f"{site.own}/deleted")
    site.node.stop()
    site.node.start()
    with site.mount(user="ann") as remote:
        for directory in (site.own, remote):
            with opened(directory, file) as descriptor:
                assert os.read(descriptor, 100) == b"old/inner/file"
            # The kernel finds the path of a directory through its parents.
            with opened(directory, inner) as descriptor:
                assert os.readlink(f"/proc/self/fd/{descriptor}") == f"{directory}/new/inner"
            assert error_of(opened(directory, deleted).__enter__) == "ESTALE"
        assert error_of(opened(remote, secret).__enter__) in ("EACCES", "ESTALE")


def test_extended_attribute_has_the_size_that_linux_allows(site):
    value = os.urandom(64 << 10)
    with site.mount() as remote:
        for directory in (site.own, remote):
            path = write(f"{directory}/{os.urandom(4).hex()}", "")
            os.setxattr(path, "user.small", b"value")
            os.setxattr(path, "user.large", value)
            assert os.getxattr(path, "user.large") == value
            assert error_of(os.setxattr, path, "user.second", value) == "ENOSPC"


@pytest.mark.needs("loop")
def test_changes_fail_with_enospc_while_the_data_directory_is_full(folder):
    LoopDisk(folder / "data", 64 << 20)
    site = Site(folder)
    for directory in ("own", "remote"):
        for name in ("kept", "changed", "renamed", "removed"):
            write(f"{site.own}/{directory}/{name}", name)
    with site.mount() as remote:
        with open(f"{folder}/data/filler", "wb", 0) as filler:
            for size in (1 << 20, 1 << 10):
                while not error_of(filler.write, bytes(size)):
                    pass
        # The files of the log and of the tables have some space left.
        errors = (error_of(os.mkdir, f"{site.own}/{number}") for number in range(10_000))
        assert next(filter(None, errors)) == "ENOSPC"
        for directory in (f"{site.own}/own", f"{remote}/remote"):
            changes = [
                (write, f"{directory}/new", "content"),
                (write, f"{directory}/changed", "content"),
                (os.mkdir, f"{directory}/directory"),
                (os.chmod, f"{directory}/changed", 0o600),
                (os.setxattr, f"{directory}/changed", "user.name", b"value"),
                (os.rename, f"{directory}/renamed", f"{directory}/other"),
                (os.unlink, f"{directory}/removed"),
            ]
            # A small event may still fit into the last block of a file.
            assert {error_of(*change) for change in changes} - {None} == {"ENOSPC"}
            assert read(f"{directory}/kept") == b"kept"
        os.unlink(filler.name)
        wait("a change", lambda: not error_of(write, f"{remote}/after", "content"))
    site.node.verify_and_stop()


def test_closed_files_survive_a_log_that_runs_out_of_space(folder):
    LoopDisk(folder / "log", 32 << 20)
    (folder / "log/log").mkdir()
    (folder / "data").mkdir()
    (folder / "data/log").symlink_to(folder / "log/log")
    site = Site(folder, {"event_log.maintenance_interval": "1s", "files.checkpoint_interval": "1h"})
    # This gives the journal a block, in which the next files fit.
    write(f"{site.own}/0", "content")
    with open(f"{folder}/log/filler", "wb", 0) as filler:
        for size in (1 << 20, 1 << 10):
            while not error_of(filler.write, bytes(size)):
                pass
    closed = next(number for number in range(1, 10_000) if error_of(write, f"{site.own}/{number}", "content"))
    os.unlink(filler.name)
    wait("a change", lambda: not error_of(write, f"{site.own}/after", "content"))
    site.node.stop()
    site.node.start()
    assert closed and {read(f"{site.own}/{number}") for number in range(closed)} == {b"content"}
    site.node.verify_and_stop()


# WebDAV


def test_webdav_lock_binds_mounts_and_the_api(site):
    for name in ("tree/locked", "tree/free", "other"):
        write(f"{site.own}/{name}", name)
    os.link(f"{site.own}/tree/locked", f"{site.own}/link")
    token = site.lock("/tree/locked")
    with site.mount() as remote, Client(site.node, "admin") as api:
        for directory in (site.own, remote):
            path = f"{directory}/tree/locked"
            changes = [
                (write, path, "new"),
                (open, f"{directory}/link", "ab"),
                (os.truncate, path, 0),
                (os.chmod, path, 0o600),
                (os.setxattr, path, "user.name", b"value"),
                (os.unlink, path),
                (os.rename, path, f"{directory}/away"),
                (os.rename, f"{directory}/other", path),
                (os.rename, f"{directory}/tree", f"{directory}/away"),
            ]
            assert [error_of(*change) for change in changes] == ["EBUSY"] * len(changes)
            with open(path, "rb") as file:
                assert file.read() == b"tree/locked"
                assert error_of(fcntl.flock, file, fcntl.LOCK_SH | fcntl.LOCK_NB) == "EAGAIN"
                assert lock_call(file, fcntl.F_GETLK, fcntl.F_RDLCK) == fcntl.F_WRLCK
            write(f"{directory}/tree/free", "new")
        # The lock stays with the path when its holder replaces the file.
        site.web.request(204, "PUT", "/tree/locked", "put", {"If": f"({token})"})
        api.refused(errno.EBUSY, "Truncate", ref={"path": "/tree/locked"})
        site.web.request(204, "UNLOCK", "/tree/locked", None, {"Lock-Token": token})
        api.Truncate(ref={"path": "/tree/locked"})
        token = site.lock("/tree")
        assert [error_of(write, f"{remote}/tree/{name}", "new") for name in ("free", "new")] == ["EBUSY"] * 2
        site.web.request(200, "LOCK", "/tree", None, {"If": f"({token})", "Timeout": "Second-1"})
        with open(f"{remote}/tree/free", "rb") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
        write(f"{remote}/tree/new", "new")


def test_webdav_respects_files_that_programs_write_or_have_locked(site):
    path = write(f"{site.own}/tree/file", "old")
    with open(path, "ab"):
        for locked in ("/tree/file", "/tree"):
            site.web.request(423, "LOCK", locked, webdav.EXCLUSIVE)
    with open(path, "rb") as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        site.web.request(423, "LOCK", "/tree/file", webdav.EXCLUSIVE)
        site.web.request(423, "PUT", "/tree/file", "new")
        site.web.request(423, "MOVE", "/tree/file", None, {"Destination": "/away"})
        assert b"423 Locked" in site.web.request(207, "DELETE", "/tree").body
    assert site.web.get("/tree/file") == b"old"
    site.lock("/tree")


@pytest.mark.parametrize("method", ["MOVE", "COPY"])
def test_source_survives_a_rename_into_the_destination(site, method):
    write(f"{site.own}/parent/source/file", "content")
    os.mkdir(f"{site.own}/destination")
    for number in range(200):
        os.mkdir(f"{site.own}/destination/{number}")
    with concurrent.futures.ThreadPoolExecutor() as pool, Client(site.node, "admin") as api:
        destination = api.GetAttr(ref={"path": "/destination"}).attr.ino
        response = pool.submit(site.web.request, None, method, "/parent/source", None, {"Destination": "/destination"})
        # Without a pause, to meet the removal while it runs. If the request is faster, the rename fails.
        while api.outcome("Lookup", {"parent": destination, "name": b"0"})[0] == "OK" and not response.done():
            pass
        api.outcome("Rename", {"old_parent": 1, "old_name": b"parent", "new_parent": destination, "new_name": b"parent"})
        place = {204: "/destination", 409: "/destination/parent/source"}[response.result().status]
    assert site.web.get(f"{place}/file") == b"content"

"""What `recover` makes of chunks that the log does not know: it mixes no contents, takes no name away and opens nothing."""

import base64
import os
import shutil
import stat
import struct
import urllib.request
from random import randbytes

import pytest

from ..harness import free_port, run
from ..harness.clock import Clock
from ..harness.web import WITHOUT_PROXIES
from .files_node import DATA_LOST, FilesNode, read, write
from .packs import tear_chunk
from .test_log_copies import move

pytestmark = pytest.mark.needs("root", "fuse")

STRIPE = 16 << 10
SETTINGS = {
    "files.data_chunks": 2,
    "files.parity_chunks": 1,
    "files.stripe": STRIPE,
    "files.mounts": ["mnt"],
    "files.checkpoint_interval": "1h",
}
USER = 1000
AWAY = ("d3", "d4", "d5")


@pytest.fixture
def mount(folder):
    (folder / "mnt").mkdir()
    return folder / "mnt"


@pytest.fixture
def node(folder, mount):
    with FilesNode.with_disks(folder, 3, SETTINGS).start() as node:
        yield node


def sync(mount):
    descriptor = os.open(mount, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def append(path, content):
    with open(path, "ab") as file:
        file.write(content)


def lose_data_directory(node):
    node.kill()
    run(["umount", "--lazy", node.folder / "mnt"])
    shutil.rmtree(node.data)


def mode(path):
    return stat.S_IMODE(path.lstat().st_mode)


def found(directory):
    """The files in lost+found, by the paths that they had."""
    return {os.getxattr(path, "user.original_path").decode(): path for path in directory.iterdir()}


def acl(user):
    """The owner and `user` may read and write, nobody else."""
    entries = [(1, 6, -1), (2, 6, user), (4, 0, -1), (16, 6, -1), (32, 0, -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def test_later_content_is_put_beside_a_file_that_the_log_has(node, mount):
    old = {name: read(write(mount / name, randbytes(2 * STRIPE + 5))) for name in ("appended", "longer", "shorter", "cut")}
    os.chown(mount / "appended", USER, USER)
    os.chmod(mount / "appended", 0o4777)
    sync(mount)
    append(mount / "appended", randbytes(3 * STRIPE))
    write(mount / "longer", randbytes(4 * STRIPE))
    write(mount / "shorter", b"short")
    os.truncate(mount / "cut", STRIPE + 1)
    new = {f"/{name}": read(mount / name) for name in old}
    lose_data_directory(node)
    for _ in range(2):
        assert node.files("recover").endswith("4 files recovered, 4 of them in /lost+found\n")
    node.start()
    assert {name: read(mount / name) for name in old} == old
    copies = found(mount / "lost+found")
    assert {name: read(path) for name, path in copies.items()} == new
    assert (mode(mount / "lost+found"), mode(copies["/appended"]), copies["/appended"].stat().st_uid) == (0o700, 0o600, USER)
    node.verify_and_stop()


def test_torn_writes_change_nothing_that_was_synced(node, mount):
    old = {name: read(write(mount / name, randbytes(100))) for name in ("saved", "torn", "gap")}
    old["cut"] = read(write(mount / "cut", randbytes(2 * STRIPE)))
    sync(mount)

    def lose_chunks(change, pattern, disks):
        before = set(node.chunks())
        change()
        for path in set(node.chunks(disks)) - before:
            if pattern in path:
                tear_chunk(path)

    os.rename(mount / "saved", mount / "saved~")
    lose_chunks(lambda: write(mount / "saved", randbytes(STRIPE)), "chunk_0_", "d[01]")
    lose_chunks(lambda: append(mount / "torn", randbytes(3 * STRIPE)), "chunk_0_", "d[01]")
    lose_chunks(lambda: append(mount / "gap", randbytes(3 * STRIPE)), "chunk_0_", "d*")
    lose_chunks(lambda: os.truncate(mount / "cut", STRIPE + 10), "chunk_1_", "d*")
    with open(mount / "cut", "r+b") as file:
        file.write(b"later")
    lose_data_directory(node)
    result = node.command("files", "recover", code=DATA_LOST)
    assert result.stdout.endswith("1 file recovered, 1 of them in /lost+found\n")
    assert all(f"/{name} is as the log has it" in result.stderr for name in ("torn", "gap", "cut"))
    node.start()
    assert {name: read(mount / name) for name in old} == old
    assert list(found(mount / "lost+found")) == ["/saved"]


def test_paths_in_chunks_follow_no_links_and_open_no_files(node, mount):
    write(mount / "secrets/keys", b"keys")
    write(mount / "replaced", b"old")
    (mount / "home/open").mkdir(parents=True)
    os.symlink("../secrets", mount / "home/link")
    os.symlink("home/open", mount / "lost+found")
    os.setxattr(mount, "system.posix_acl_default", acl(USER))
    sync(mount)
    os.removexattr(mount, "system.posix_acl_default")
    os.unlink(mount / "home/link")
    os.unlink(mount / "replaced")
    os.rmdir(mount / "home/open")
    for name in ("link", "open", "private"):
        (mount / "home" / name).mkdir(0o700)
    for name in ("home/link/keys", "home/link/new", "home/open/secret", "home/private/secret", "replaced"):
        write(mount / name, b"new")
    with open(mount / "acl", "wb") as file:
        os.setxattr(file.fileno(), "system.posix_acl_access", acl(USER))
        file.write(b"new")
    with open(mount / "program", "wb") as file:
        os.fchmod(file.fileno(), 0o4755)
        file.write(b"new")
    lose_data_directory(node)
    assert node.files("recover").endswith("7 files recovered, 3 of them in /lost+found.1\n")
    node.start()
    assert (os.listdir(mount / "secrets"), read(mount / "secrets/keys"), read(mount / "replaced")) == (["keys"], b"keys", b"old")
    assert sorted(found(mount / "lost+found.1")) == ["/home/link/keys", "/home/link/new", "/replaced"]
    modes = {"lost+found.1": 0o700, "home/private": 0o700, "home/open/secret": 0o600, "acl": 0o600, "program": 0o700}
    assert {name: mode(mount / name) for name in modes} == modes
    assert os.listxattr(mount / "program") == []
    node.verify_and_stop()


def test_a_file_that_an_old_backup_cannot_read_gets_all_its_later_content_and_no_privileges(node, mount, folder):
    write(mount / "program", randbytes(STRIPE + 5))
    os.chmod(mount / "program", 0o4777)
    node.stop()
    shutil.copytree(node.data, folder / "backup")
    node.start()
    append(mount / "program", b"synced")
    node.stop()
    node.start()
    # The chunks that this replaces are still there.
    content = read(write(mount / "program", randbytes(3 * STRIPE)))
    lose_data_directory(node)
    os.rename(folder / "backup", node.data)
    node.remove_log_copies()
    node.files("recover")
    node.start()
    assert (read(mount / "program"), mode(mount / "program")) == (content, 0o700)


def test_without_a_log_stripes_that_were_cut_off_do_not_return(node, mount):
    for name in ("shorter", "cut"):
        write(mount / name, randbytes(3 * STRIPE))
    sync(mount)
    write(mount / "shorter", b"short")
    os.truncate(mount / "cut", 100)
    files = {path: read(path) for path in mount.iterdir()}
    lose_data_directory(node)
    node.remove_log_copies()
    node.files("recover")
    node.start()
    assert {path: read(path) for path in files} == files


def test_the_newest_content_is_recovered_after_a_start_with_the_clock_behind(folder, mount):
    clock = Clock(folder)
    clock.control()
    clock.advance(7200)
    with FilesNode.with_disks(folder, 3, SETTINGS) as node:
        for content, environment in ((b"old", clock.environment), (b"new", None)):
            node.start(env=environment)
            (mount / "file").unlink(missing_ok=True)
            write(mount / "file", content)
            node.stop()
        shutil.rmtree(node.data)
        node.remove_log_copies()
        node.files("recover")
        assert node.retrieve("/file") == b"new"


def test_writes_on_swapped_disks_do_not_pass_for_torn(folder, mount):
    with FilesNode.with_disks(folder, 3, SETTINGS).start() as node:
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
        assert node.start().retrieve("/file") == content


def test_an_upload_whose_end_the_log_lacks_is_kept(folder, mount):
    address, part = f"127.0.0.1:{free_port()}", os.urandom(2 << 20)
    with FilesNode.with_disks(folder, 3, SETTINGS | {"files.http.listen": address}).start() as node:

        def parts():
            yield part
            node.wait_until("the first chunks", node.chunks)
            run(["sync", mount])
            shutil.copytree(node.data / "log", folder / "backup/log")
            yield part

        headers = {"Authorization": "Basic " + base64.b64encode(f"local:{node.key('local')}".encode()).decode()}
        WITHOUT_PROXIES.open(urllib.request.Request(f"http://{address}/file", parts(), headers, method="PUT")).close()
        node.stop()
        shutil.rmtree(node.data)
        os.rename(folder / "backup", node.data)
        node.remove_log_copies()
        node.files("recover")
        assert all(path.startswith("/lost+found/") for path in node.paths())
        assert part * 2 in map(node.retrieve, node.paths())


def test_later_content_does_not_get_the_former_permissions(node, mount):
    restrictions = {
        "mode": lambda path: path.chmod(0o600),
        "owner": lambda path: (os.chown(path, 0, 0), path.chmod(0o600)),
        "acl": lambda path: run(["setfacl", "-m", f"u:{USER}:-", path]),
        "moved": lambda path: path.rename(mount / "private/moved"),
        "closed/file": lambda path: path.parent.chmod(0o700),
        "in the root": lambda path: mount.chmod(0o700),
    }
    (mount / "private").mkdir(0o700)
    for name in restrictions:
        os.chmod(write(mount / name, ""), 0o644)
    os.chown(mount / "owner", USER, USER)
    sync(mount)
    for name, restrict in restrictions.items():
        restrict(mount / name)
        write(mount / name.replace("moved", "private/moved"), "secret")
    write(mount / "new", "secret")
    lose_data_directory(node)
    node.files("recover")
    node.start()
    paths = [mount / name for name in [*restrictions, "new"]]
    assert {path: (read(path), path.stat().st_uid, mode(path)) for path in paths} == dict.fromkeys(paths, (b"secret", 0, 0o600))
    node.verify_and_stop()


def is_doubtful(path):
    return "user.maybe_incomplete" in os.listxattr(path)


def recover_without_half_of_the_disks(node, mount):
    """Fills a node with six disks, and loses its log. Returns the content of the files by their paths."""
    sizes = [4 * STRIPE] * 12 + [100] * 12
    files = {write(mount / str(number), content): content for number, content in enumerate(map(randbytes, sizes))}
    node.stop()
    shutil.rmtree(node.data)
    node.remove_log_copies()
    move(node.folder, "{}", "away-{}", *AWAY)
    assert "mount these disks and run this again" in node.files("recover", "--force", code=DATA_LOST)
    assert [path for path in node.paths() if not path.startswith("/lost+found/")] == []
    return files


def test_files_get_their_names_only_when_no_stripe_can_be_hidden_on_offline_disks(folder, mount):
    with FilesNode.with_disks(folder, 6, SETTINGS).start() as node:
        files = recover_without_half_of_the_disks(node, mount)
        node.start()
        assert mode(mount) == 0o700
        for name, path in sorted(found(mount / "lost+found").items())[::2]:
            assert is_doubtful(path)
            path.rename(mount / name.lstrip("/"))
        node.stop()
        move(folder, "away-{}", "{}", *AWAY)
        assert "24 files recovered, 0 of them" in node.files("recover", "--force")
        node.start()
        assert [path for path, content in files.items() if is_doubtful(path) or read(path) != content] == []
        node.verify_and_stop()


def test_files_that_may_have_lost_whole_stripes_get_no_name_after_their_disks_were_replaced(folder, mount):
    with FilesNode.with_disks(folder, 6, SETTINGS).start() as node:
        files = recover_without_half_of_the_disks(node, mount)
        for name in AWAY:
            node.command("files", "disk", "add", name, folder / name, "--min-free=0")
        node.store("/later", randbytes(20 * STRIPE))
        node.files("recover", "--force", code=DATA_LOST)
        node.start()
        named = [path for path in files if path.exists()]
        assert named and all(read(path) == files[path] and len(files[path]) < STRIPE for path in named)
        assert any(is_doubtful(path) for path in (mount / "lost+found").iterdir())


def test_files_that_were_deleted_before_the_history_begins_stay_deleted(folder, mount):
    settings = {"history.files": "2s", "event_log.maintenance_interval": "1s", "files.keep_deleted": "1s"}
    settings |= {"files.checkpoint_interval": "500ms", "files.disk_check_interval": "100ms"}
    with FilesNode.with_disks(folder, 3, SETTINGS | settings).start() as node:
        sizes = {"kept": 100, "large": 3 * STRIPE} | {f"small-{number}": 100 for number in range(6)}
        files = {name: read(write(mount / name, randbytes(size))) for name, size in sizes.items()}
        sync(mount)
        move(folder, "{}", "away-{}", "d2")
        node.wait_for_lines("disk offline")
        for name in sizes.keys() - {"kept"}:
            os.unlink(mount / name)

        def is_forgotten():
            return not any(b"small-" in read(path) for path in (node.data / "log").glob("*files-0/*.log"))

        node.wait_until("the names to leave the log", is_forgotten, ignoring=OSError)
        node.stop()
        move(folder, "away-{}", "{}", "d2")
        assert "were probably deleted" in node.command("files", "recover").stderr
        assert [path for path in node.paths() if not path.startswith("/lost+found/")] == ["/kept"]
        assert node.retrieve("/kept") == files["kept"]

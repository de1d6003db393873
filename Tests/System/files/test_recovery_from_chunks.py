"""What `recover` makes of chunks that are newer or older than the log, or that are not all there."""

import os
import shutil
import stat
from random import randbytes

import pytest

from ..harness import run
from .files_node import DATA_LOST, read, write
from .test_disks import STRIPE, finish, start
from .test_log_copies import NO_CHECKPOINTS, fsync, move

pytestmark = pytest.mark.needs("root", "fuse")

USER = 1002
AWAY = ("d3", "d4", "d5")


def mode(path):
    return stat.S_IMODE(os.stat(path).st_mode)


def is_doubtful(path):
    return "user.maybe_incomplete" in os.listxattr(path)


def recover_without_half_of_the_disks(node):
    """Fills a node with six disks, and loses its log. Returns the content of the files by name."""
    sizes = [4 * STRIPE] * 12 + [100] * 12
    files = {str(number): read(write(node.folder / f"mnt/{number}", randbytes(size))) for number, size in enumerate(sizes)}
    node.stop()
    shutil.rmtree(node.data)
    node.remove_log_copies()
    move(node.folder, "{}", "away-{}", *AWAY)
    assert "mount these disks and run this again" in node.files("recover", "--force", code=DATA_LOST)
    assert [path for path in node.paths() if not path.startswith("/lost+found/")] == []
    return files


def test_later_content_does_not_get_the_former_permissions(folder):
    mount = folder / "mnt"
    restrictions = {
        "mode": lambda path: path.chmod(0o600),
        "owner": lambda path: (os.chown(path, 0, 0), path.chmod(0o600)),
        "acl": lambda path: run(["setfacl", "-m", f"u:{USER}:-", path]),
        "moved": lambda path: path.rename(mount / "private/moved"),
        "closed/file": lambda path: path.parent.chmod(0o700),
    }
    with start(folder, 3, NO_CHECKPOINTS) as node:
        (mount / "private").mkdir(0o700)
        for name in [*restrictions, "in the root"]:
            os.chmod(write(mount / name, ""), 0o644)
        os.chown(mount / "owner", USER, USER)
        fsync(mount)
        for name, restrict in restrictions.items():
            restrict(mount / name)
            write(mount / name.replace("moved", "private/moved"), "secret")
        mount.chmod(0o700)
        names = [*restrictions, "in the root", "new"]
        for name in names[-2:]:
            write(mount / name, "secret")
        node.kill()
        shutil.rmtree(node.data)
        node.files("recover")
        node.start()
        assert {name: ((mount / name).stat().st_uid, mode(mount / name)) for name in names} == dict.fromkeys(names, (0, 0o600))
        finish(node, dict.fromkeys(names, b"secret"))


def test_files_get_their_names_only_when_no_stripe_can_be_hidden_on_offline_disks(folder):
    mount = folder / "mnt"
    with start(folder, 6) as node:
        files = recover_without_half_of_the_disks(node)
        node.start()
        assert mode(mount) == 0o700
        for path in sorted((mount / "lost+found").iterdir())[::2]:
            assert is_doubtful(path)
            path.rename(mount / os.getxattr(path, "user.original_path").decode().lstrip("/"))
        node.stop()
        move(folder, "away-{}", "{}", *AWAY)
        assert "24 files recovered, 0 of them" in node.files("recover", "--force")
        node.start()
        assert [name for name in files if is_doubtful(mount / name)] == []
        finish(node, files)


def test_files_that_may_have_lost_whole_stripes_get_no_name_after_their_disks_were_replaced(folder):
    mount = folder / "mnt"
    with start(folder, 6) as node:
        files = recover_without_half_of_the_disks(node)
        for name in AWAY:
            node.command("files", "disk", "add", name, folder / name, "--min-free=0")
        node.store("/later", randbytes(20 * STRIPE))
        node.files("recover", "--force", code=DATA_LOST)
        node.start()
        named = [name for name in files if (mount / name).exists()]
        assert named and all(read(mount / name) == files[name] and len(files[name]) < STRIPE for name in named)
        assert any(is_doubtful(path) for path in (mount / "lost+found").iterdir())
        node.stop()


def test_files_that_were_deleted_before_the_history_begins_stay_deleted(folder):
    settings = {"history.files": "2s", "event_log.maintenance_interval": "1s", "files.keep_deleted": "1s"}
    with start(folder, 3, settings | {"files.checkpoint_interval": "500ms", "files.disk_check_interval": "100ms"}) as node:
        sizes = {"kept": 100, "large": 3 * STRIPE} | {f"small-{number}": 100 for number in range(6)}
        files = {name: read(write(folder / "mnt" / name, randbytes(size))) for name, size in sizes.items()}
        fsync(folder / "mnt")
        move(folder, "{}", "away-{}", "d2")
        node.wait_for_lines("disk offline")
        for name in sizes.keys() - {"kept"}:
            os.unlink(folder / "mnt" / name)

        def is_forgotten():
            return not any(b"small-" in read(path) for path in (node.data / "log").glob("*files-0/*.log"))

        node.wait_until("the names to leave the log", is_forgotten, ignoring=OSError)
        node.stop()
        move(folder, "away-{}", "{}", "d2")
        assert "were probably deleted" in node.command("files", "recover").stderr
        assert [path for path in node.paths() if not path.startswith("/lost+found/")] == ["/kept"]
        assert node.retrieve("/kept") == files["kept"]

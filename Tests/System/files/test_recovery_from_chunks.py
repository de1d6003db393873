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
        for name in [*restrictions, "public"]:
            os.chmod(write(mount / name, ""), 0o644)
        os.chown(mount / "owner", USER, USER)
        fsync(mount)
        for name, restrict in restrictions.items():
            restrict(mount / name)
            write(mount / name.replace("moved", "private/moved"), "secret")
        write(mount / "public", "news")
        node.kill()
        shutil.rmtree(node.data)
        node.files("recover")
        node.start()
        found = {name: os.stat(mount / name) for name in restrictions}
        assert {name: (status.st_uid, stat.S_IMODE(status.st_mode)) for name, status in found.items()} == dict.fromkeys(
            restrictions, (0, 0o600)
        )
        assert stat.S_IMODE(os.stat(mount / "public").st_mode) == 0o644
        finish(node, dict.fromkeys(restrictions, b"secret") | {"public": b"news"})


def test_files_get_their_names_only_when_no_stripe_can_be_hidden_on_offline_disks(folder):
    away = ("d3", "d4", "d5")
    with start(folder, 6) as node:
        files = {str(number): read(write(folder / f"mnt/{number}", randbytes(4 * STRIPE))) for number in range(12)}
        node.stop()
        shutil.rmtree(node.data)
        node.remove_log_copies()
        move(folder, "{}", "away-{}", *away)
        assert "mount these disks and run this again" in node.files("recover", "--force", code=DATA_LOST)
        assert [path for path in node.paths() if not path.startswith("/lost+found/")] == []
        move(folder, "away-{}", "{}", *away)
        assert "12 files recovered, 0 of them" in node.files("recover", "--force")
        finish(node.start(), files)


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

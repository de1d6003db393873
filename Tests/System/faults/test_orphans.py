"""Chunks that are on other disks than the log says, and the health of a file system that has lost some."""

import os
import shutil
from random import randbytes

from ..files.files_node import DATA_LOST, ISSUES_FOUND, FilesNode
from ..harness import get

SETTINGS = {"files.data_chunks": 2, "files.parity_chunks": 1, "files.disk_check_interval": "100ms"}


def health(node):
    return get(node.admin_port, "/readyz").decode()


def restore_backup_from_before_retiring(folder, count):
    """Returns a stopped node whose log has missed the move of `count` disks' chunks, and the ID and content of its file."""
    node, content = FilesNode.with_disks(folder, 3, SETTINGS), randbytes(30_000)
    file = node.start().store("/file", content)
    node.stop()
    shutil.copytree(folder / "data", folder / "backup")
    added = {f"d{3 + number}": {"path": f"d{3 + number}", "min_free": 0} for number in range(count)}
    node.settings["files.disks"] |= added
    node.start()
    for number in range(count):
        node.files("disk", "retire", f"d{number}")
    node.stop()
    shutil.rmtree(folder / "data")
    os.rename(folder / "backup", folder / "data")
    node.remove_log_copies()
    for chunk in node.chunks():
        os.utime(chunk, (1, 1))
    return node, file, content


def test_chunks_of_lost_stripes_are_kept_and_recovered(folder):
    node, file, content = restore_backup_from_before_retiring(folder, 2)
    chunks = node.chunks()
    node.start()
    errors = node.files("repair", "--orphans", code=DATA_LOST)
    assert node.chunks() == chunks
    assert "no orphans were removed" in errors and "varve recover" in errors
    node.wait_until("the health", lambda: "1 stripe is lost" in health(node), ignoring=OSError)
    node.stop()
    node.recover()
    assert node.start().retrieve(file) == content
    node.verify_and_stop()


def test_a_chunk_that_a_readable_stripe_lacks_is_kept(folder):
    """The scrubber waits for the disk that the log names, so the stripe stays without the chunk."""
    node, _, _ = restore_backup_from_before_retiring(folder, 1)
    os.rename(folder / "d0", folder / "away")
    chunks = node.chunks()
    node.settings["files.scrub.interval"] = "1s"
    node.start()
    node.wait_for_lines("search for orphans finished")
    assert node.chunks() == chunks
    node.files("verify", code=ISSUES_FOUND)
    node.wait_until("the health", lambda: "1 disk is offline" in health(node), ignoring=OSError)
    assert "degraded" in health(node)

"""Data directories that earlier releases have written. Running this module adds that of the built program."""

import sys
import tempfile
from pathlib import Path

from ..harness import ROOT, VARVE, Node, run

ARCHIVES = Path(__file__).with_name("data")
CONTENT = "A file that every release can read.\n" * 1000
SETTINGS = {
    "files.disks": {name: {"path": name} for name in "abc"},
    "files.data_chunks": 2,
    "files.parity_chunks": 1,
    "files.node": "first",
    "files.listen": "127.0.0.1:0",
}


def fill(node):
    (node.folder / "file").write_text(CONTENT)
    node.run("log", "topic", "create", "jobs")
    node.run("log", "append", "jobs", "first")
    node.run("files", "store", "file", "/file")
    node.run("access", "add", "anna", "--right", "read")
    node.run("projections", "apply", ROOT / "docs/examples/projections/poll.sql")


def check(node):
    assert "first" in node.run("log", "cat", "jobs").stdout
    node.run("files", "retrieve", "/file", "copy")
    assert (node.folder / "copy").read_text() == CONTENT
    assert "anna" in node.run("access", "list").stdout
    assert "poll" in node.run("projections", "list").stdout
    node.run("log", "append", "jobs", "second")
    node.run("log", "verify")
    node.run("replay", "--verify")


if __name__ == "__main__":
    name = sys.argv[1] if sys.argv[1:] else run([VARVE, "--version"]).stdout.split()[1]
    with tempfile.TemporaryDirectory() as folder, Node(folder, SETTINGS).start() as node:
        fill(node)
        node.stop()
        run(["tar", "--create", "--xz", "--sparse", "--file", ARCHIVES / f"{name}.tar.xz", "data", *"abc"], cwd=folder)

"""The commands `varve backup`, and what the tests compare."""

import json
import time

from ..files.files_node import FilesNode

NOT_EMPTY = 73


def backup(node, *words, code=0):
    __tracebackhide__ = True
    return node.run("backup", *words, *node.arguments(), code=code)


def recover(node, *words, code=0):
    __tracebackhide__ = True
    return node.run("recover", "--yes", *words, *node.arguments(), code=code)


def create(node, *words):
    __tracebackhide__ = True
    return json.loads(backup(node, "create", "--json", *words).stdout)


def listed(node, *words):
    return [json.loads(line) for line in backup(node, "list", "--json", *words).stdout.splitlines()]


def shipped(node, kind="content"):
    """Waits until the backup has all that the node has acknowledged."""
    # A query brings the last changes of files from the journal into their topic. Not every node has files.
    node.run("query", "files", "--sql", "SELECT 1", code=None)
    start = time.monotonic()

    def is_current():
        waited, lags = time.monotonic() - start, node.metrics()
        return all(lags.get(f'varve_backup_lag_seconds{{kind="{each}"}}', waited) < waited for each in ("records", kind))

    node.wait_until("the backup to catch up", is_current)


def files_node(folder, disks=3, settings=None):
    coding = {"files.data_chunks": 2, "files.parity_chunks": 1, "files.stripe": 1 << 18, "files.checkpoint_interval": "500ms"}
    return FilesNode.with_disks(folder, disks, coding | (settings or {}))


def values(node, topic):
    return [json.loads(line)["value"] for line in node.run("log", "cat", topic, "--json").stdout.splitlines()]


def verify_node(node):
    __tracebackhide__ = True
    node.run("log", "verify")
    node.run("replay", "--verify", *node.arguments())
    if "files.disks" in node.settings:
        assert "no issues" in node.run("files", "verify", "--deep", *node.arguments()).stdout

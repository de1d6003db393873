"""The cuts that a node records of its log."""

import json
import time
from datetime import UTC, datetime

from . import wait


def cuts(node):
    lines = node.run("log", "cat", "varve.moments", "--json").stdout.splitlines()
    return [cut for line in lines for cut in json.loads(line)["event"]["cuts"]]


def moment(node=None):
    """A time that is after all records so far, and before all later records. It waits for a cut of a running node."""
    if node is not None:
        # A query brings the last changes of files from the journal into their topic. Not every node has files.
        node.run("query", "files", "--sql", "SELECT 1", code=None)
        start = time.time() * 1000
        # An idle node records no cut, so the log has to change after the start.
        node.run("log", "topic", "create", f"mark-{time.time_ns()}")
        node.wait_until("a cut", lambda: int(cuts(node)[-1]["time_ms"]) >= int(start))
    now = datetime.now(UTC)
    wait("the next millisecond", lambda: time.time() > now.timestamp() + 0.001)
    return now.isoformat().replace("+00:00", "Z")

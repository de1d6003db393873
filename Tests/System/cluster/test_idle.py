"""An idle node rarely wakes. `pytest -s` prints the wakeups of each kind of thread."""

import contextlib
import re
import time
from collections import Counter
from pathlib import Path

from ..harness import ROOT, free_port, wait
from ..harness.cluster import Cluster

# The heartbeats of a cluster with the real timeouts cause most of these.
WAKEUPS_A_MINUTE_MAXIMUM = {"leader": 4500, "follower": 3300}
WINDOW_SECONDS = 3


def switches(node):
    """The times that the node's threads have gone to sleep, by their names. Preemptions are not counted."""
    counts = Counter()
    for path in Path(f"/proc/{node.process.pid}/task").glob("*/status"):
        # A thread may end at any moment.
        with contextlib.suppress(OSError):
            fields = dict(re.findall(r"^(\w+):\s+(.*)$", path.read_text(), re.MULTILINE))
            counts[fields["Name"]] += int(fields["voluntary_ctxt_switches"])
    return counts


def usual_services(node):
    ports = ("grpc", "kafka", "bangumi.http", "sync.http", "projections.http", "files", "files.http")
    return {f"{port}.listen": f"{node.host}:{free_port()}" for port in ports} | {
        "access.anonymous": "manage",
        "bangumi.timeline": True,
        "sync.trial_accounts": True,
        "projections.changes": ["files.files"],
        "files.disks": {name: {"path": f"data/disks/{name}", "min_free": 0} for name in "ab"},
    }


def test_an_idle_node_rarely_wakes(folder):
    def is_idle():
        leader = cluster.leader()
        before = [switches(node) for node in cluster.nodes]
        began = time.monotonic()
        time.sleep(WINDOW_SECONDS)
        counts = [switches(node) - earlier for node, earlier in zip(cluster.nodes, before, strict=True)]
        minutes = (time.monotonic() - began) / 60
        for node, count in zip(cluster.nodes, counts, strict=True):
            role = "leader" if node is leader else "follower"
            rates = {thread: round(number / minutes) for thread, number in count.most_common()}
            print(role, sum(rates.values()), rates)
            assert sum(rates.values()) <= WAKEUPS_A_MINUTE_MAXIMUM[role], f"the {role} wakes too often: {rates}"
        return True

    with Cluster(folder, 3, usual_services, fails_over=True) as cluster:
        first = cluster.nodes[0]
        first.run("bangumi", "import", ROOT / "docs/examples/catalogue.sql", *first.arguments())
        cluster.start()
        # The work that follows a start, or an election on a busy machine, spoils only some windows.
        wait("an idle cluster", is_idle, ignoring=AssertionError)

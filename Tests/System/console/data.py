"""A node with something on its pages, for tests and pictures."""

import json
import random
import shutil

from ..admin.api import principals
from ..harness import ROOT, Node

PATIENT_TABLES = {"projections.http.query_timeout": "10m", "projections.statement_timeout": "10m"}
FILES = {"/photos/2026/lake.jpg": 310_000, "/photos/2026/core-sample.jpg": 120_000, "/reports/annual.pdf": 48_000}


def append(node, topic, events):
    node.run("log", "append", topic, "--batch=100", input="".join(json.dumps(event) + "\n" for event in events))


def start_full_node(folder):
    """Its principals are `reader` and `manager`, and the projection `poll` counts the topic `votes`."""
    settings = {
        "access.tokens": principals(reader={"right": "read"}, manager={"right": "manage"}),
        "files.disks": {name: {"path": f"{folder}/disks/{name}"} for name in "abc"},
        "files.listen": "127.0.0.1:0",
        "files.data_chunks": 2,
        "files.parity_chunks": 1,
        **PATIENT_TABLES,
        "projections.folder": folder / "projections.d",
    }
    node, choices = Node(folder, settings), random.Random(1)
    (folder / "projections.d").mkdir(mode=0o700)
    shutil.copy(ROOT / "docs/examples/projections/poll.sql", folder / "projections.d")
    node.run("log", "topic", "create", "orders", "--partitions=3")
    node.run("log", "topic", "create", "votes")
    node.start().wait_until("the node to be ready", node.is_ready)

    cities = ["Graz", "Lund", "Turku", "Bern"]
    append(node, "orders", ({"order": n, "city": choices.choice(cities), "total": choices.randrange(5, 400)} for n in range(240)))
    append(node, "votes", ({"choice": choices.choice(["tea", "coffee", "cocoa"])} for _ in range(60)))
    node.run("log", "consumers", "commit", "billing", "orders", "beginning", "--partition=0")
    for path, size in FILES.items():
        (folder / "file").write_bytes(choices.randbytes(size))
        node.run("files", "store", "file", path)
    total = ["query", "poll", "--sql", "select sum(votes) as total from results"]
    node.wait_until("the votes to be counted", lambda: "60" in node.run(*total, code=None).stdout)
    return node

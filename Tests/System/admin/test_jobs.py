"""What `varve jobs wait` tells about checks that have run to their end."""

import os

from ..faults.test_tables import change_with_checksums, flip
from ..files.files_node import BAD_DATA, DATA_LOST, FilesNode
from .api import principals
from .test_admin import afar, objects


def test_waiting_for_a_check_ends_like_its_command(folder):
    checks = [
        ["files", "verify"],
        ["files", "repair"],
        ["log", "verify", "orders"],
        ["replay", "--verify", "--projection=cluster"],
    ]

    def compare(codes):
        for words, code in zip(checks, codes, strict=True):
            known = {job["id"] for job in objects(node.run("jobs", "list", "--json"))}
            # With the data directory at hand, `log verify` would read the files itself.
            command = afar(node, *words, code=code)
            [job] = {job["id"] for job in objects(node.run("jobs", "list", "--json"))} - known
            waited = node.run("jobs", "wait", job, code=code)
            assert "\nresult: " in waited.stdout
            assert code == 0 or waited.stderr.splitlines()[-1] == command.stderr.splitlines()[-1]
            assert objects(node.run("jobs", "wait", job, "--json", code=code))[0]["state"] == "succeeded"

    settings = {"files.data_chunks": 2, "files.parity_chunks": 1, "access.tokens": principals(ops={"right": "node"})}
    with FilesNode.with_disks(folder, 3, settings).start() as node:
        node.store("/file", "content")
        node.run("log", "topic", "create", "orders")
        for value in ("first order", "second order"):
            node.run("log", "append", "orders", value)
        compare([0, 0, 0, 0])
        node.stop()
        [tables] = node.data.glob("projections/cluster/*-v*.sqlite")
        change_with_checksums(tables, "UPDATE nodes SET failure_domain = 'changed'")
        node.start()
        for chunk in node.chunks():
            os.remove(chunk)
        [segment] = node.data.glob("log/orders-0/*.log")
        flip(segment, segment.read_bytes().index(b"first order"))
        compare([DATA_LOST, DATA_LOST, BAD_DATA, BAD_DATA])

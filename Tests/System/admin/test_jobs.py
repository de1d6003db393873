"""What `varve jobs wait` tells about checks that have run to their end, and how long jobs are kept."""

import json
import os

from ..faults.test_tables import change_with_checksums, flip
from ..files.files_node import BAD_DATA, DATA_LOST, FilesNode
from ..harness import Node
from .api import PREFIX, principals, send
from .test_admin import TOKENS, afar, objects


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


def test_jobs_outlast_a_restart_unless_they_are_old_or_torn(folder):
    with Node(folder, {"access.tokens": TOKENS}).start() as node:
        node.run("log", "topic", "create", "orders")
        for _ in range(3):
            afar(node, "log", "retention", "orders")
        kept, old, torn = (node.data / "jobs" / f"{job['id']}.json" for job in objects(node.run("jobs", "list", "--json")))
        target = f"{PREFIX}/jobs/{kept.stem}"
        before = send(node.admin_port, "GET", target, "ops").json
        node.wait_until("the files", lambda: all(path.exists() for path in (kept, old, torn)))
        node.kill()
        record = json.loads(old.read_text())
        record["job"]["ended_at"] = "2020" + record["job"]["ended_at"][4:]
        old.write_text(json.dumps(record))
        torn.write_text(torn.read_text()[:40])
        node.start()
        assert send(node.admin_port, "GET", target, "ops").json == before
        assert [send(node.admin_port, "GET", target, name).status for name in ("reader", "shop")] == [404, 404]
        assert list(kept.parent.iterdir()) == [kept]


def finished_job(node, name, path):
    job = send(node.admin_port, "POST", PREFIX + path, name, {}).json
    while job["state"] == "running":
        job = send(node.admin_port, "GET", f"{PREFIX}/jobs/{job['id']}?wait_ms=1000", name).json
    return job["id"]


def test_a_check_whose_result_was_not_kept_does_not_pass(folder):
    with Node(folder, {"access.tokens": principals(ops={"right": "node"})}).start() as node:
        node.run("log", "topic", "create", "orders")
        path = node.data / "jobs" / f"{finished_job(node, 'ops', '/log/verification')}.json"
        node.wait_until("the file", path.exists)
        node.stop()
        record = json.loads(path.read_text())
        del record["job"]["result"]
        path.write_text(json.dumps(record))
        assert "too long to keep" in node.start().run("jobs", "wait", path.stem, code=69).stderr


def test_a_principal_pushes_out_only_its_own_jobs(folder):
    with Node(folder, {"access.tokens": principals(ops={"right": "node"}, busy={"right": "node"})}).start() as node:
        jobs = [finished_job(node, name, "/log/statistics") for name in ["ops"] + ["busy"] * 500]
        assert [send(node.admin_port, "GET", f"{PREFIX}/jobs/{job}", "ops").status for job in jobs[:3]] == [200, 404, 200]

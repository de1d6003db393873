"""Requests that would reveal private names, lose records or damage the node's own state."""

import http.client
import json
import os

from ..files.files_node import FilesNode
from ..harness import PATIENCE, Node, get
from .api import PREFIX, principals, send, token
from .test_admin import afar, objects

TOKENS = {
    "access.tokens": principals(
        ops={"right": "manage"}, peer={"right": "node"}, reader={"right": "read"}, shop={"right": "manage", "topics": ["shop.*"]}
    )
}


def test_paths_of_files_need_the_right_node(folder):
    with FilesNode.with_disks(folder, 3, TOKENS | {"files.data_chunks": 2, "files.parity_chunks": 1}).start() as node:
        node.store("/secret", "content")
        os.remove(next(iter(node.chunks())))
        assert "/secret" in afar(node, "files", "repair", name="peer").stdout
        afar(node, "files", "restore", "/secret-too", name="peer", code=65)
        for command in ("verify", "repair"):
            assert "lacks the permission node" in afar(node, "files", command, code=77).stderr
        for job in objects(node.run("jobs", "list", "--json")):
            assert send(node.admin_port, "GET", f"{PREFIX}/jobs/{job['id']}", "ops").status == 404
        for path in ("jobs", "audit", "overview", "files/health", "files/statistics", "files/disks"):
            response = send(node.admin_port, "GET", f"{PREFIX}/{path}", "ops")
            assert response.status == 200 and "secret" not in json.dumps(response.json)
        for name, count in (("ops", 0), ("peer", 2)):
            assert len(send(node.admin_port, "GET", f"{PREFIX}/audit?filter=subject~secret", name).json["items"]) == count

        for command in ("verify", "stat"):
            for name, code in (("peer", 0), ("ops", 0), ("reader", 77), ("shop", 77)):
                assert "cannot create" not in afar(node, "log", command, "files", name=name, code=code).stderr


def test_an_idempotency_key_covers_the_records(folder):
    def append(*values):
        connection = http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=PATIENCE)
        headers = {"Authorization": f"Bearer {token('ops')}", "Idempotency-Key": "k", "Content-Type": "application/x-ndjson"}
        connection.request("POST", f"{PREFIX}/topics/jobs/records", "\n".join(json.dumps({"value": v}) for v in values), headers)
        response = connection.getresponse()
        result = response.status, json.loads(response.read())
        connection.close()
        return result

    with Node(folder, TOKENS).start() as node:
        node.run("log", "topic", "create", "jobs")
        first = append("a", "b")
        assert first[0] == 200
        for values in (["a"], ["a", "c"], ["a", "b", "c"], []):
            status, problem = append(*values)
            assert (status, problem["code"]) == (422, "key_reused")
            assert append("a", "b") == first
        assert node.run("log", "cat", "jobs", "--value-only").stdout.split() == ["a", "b"]


def test_positions_of_the_node_change_only_with_force(folder):
    with Node(folder).start() as node:
        node.run("log", "topic", "create", "jobs")
        for name in ("canal:messages", "bangumi:timeline", "snapshot.cluster.1"):
            for words in (["commit", name, "jobs", "0"], ["remove", name]):
                assert "the node's own consumer" in node.run("log", "consumers", *words, code=64).stderr
                node.run("log", "consumers", *words, "--force")


def test_the_audit_stays_writable_or_the_node_says_so(folder):
    alter = ["log", "topic", "alter", "varve.audit"]
    with Node(folder, TOKENS).start() as node:
        for setting in ("--cleanup=compact", "--record-bytes-maximum=100B"):
            assert "entries" in node.run(*alter, setting, code=64).stderr
        afar(node, *alter, "--retention-age=1s", name="peer", code=77)
        node.run(*alter, "--retention-age=30d")
        node.run("log", "topic", "create", "small", "--cleanup=compact")
        node.run("log", "export", "small", "--output", "small.jsonl")
        node.stop()
        # An import brings along the settings of its export.
        node.run("log", "topic", "delete", "varve.audit", "--yes", "--log", node.data / "log")
        node.run("log", "import", "small.jsonl", "--topic", "varve.audit", "--create", "--log", node.data / "log")
        node.start()
        afar(node, "log", "topic", "create", "jobs", code=75)
        assert "the audit cannot be written" in node.run("status").stdout
        assert "the audit cannot be written" in get(node.admin_port, "/readyz").decode()
        node.run(*alter, "--cleanup=delete")
        assert "audit" not in get(node.admin_port, "/readyz").decode()

"""Tokens and key files that are edited on only one node of a cluster."""

import base64
import json
import os
import signal
import urllib.error
import urllib.request

import pytest

from ..admin.api import PREFIX, principals, send
from ..harness import PATIENCE, get, wait
from ..harness.web import WITHOUT_PROXIES
from .files import FilesCluster

KEY = "ab" * 32


def configure(node, **rights):
    tokens = principals(**{name: {"right": right} for name, right in rights.items()})
    (node.folder / "access.yaml").write_text(json.dumps({"access": {"tokens": tokens}}))
    if node.is_running:
        os.kill(node.process.pid, signal.SIGHUP)


def rights_on(node):
    entries = map(json.loads, node.run("access", "list", "--json").stdout.splitlines())
    return {entry["name"]: entry["right"] for entry in entries if entry["name"] != "local"}


def reporters(node):
    """The number of nodes that have reported each name. A record also has each name once among the values in force."""
    lines = node.run("log", "cat", "varve.settings", "--json", code=None).stdout.splitlines()
    values = [base64.b64decode(json.loads(line)["value_base64"]) for line in lines]
    return {name: max((value.count(f"{name} ".encode()) - 1 for value in values), default=0) for name in ("gone", "anna")}


def statuses(node):
    fields = {"Authorization": "Basic " + base64.b64encode(f"anna:{KEY}".encode()).decode(), "Depth": "0"}
    request = urllib.request.Request(f"http://{node.dav}/", None, fields, method="PROPFIND")
    try:
        files = WITHOUT_PROXIES.open(request, timeout=PATIENCE).status
    except urllib.error.HTTPError as error:
        files = error.code
    return [files, *(send(node.admin_port, "GET", f"{PREFIX}/access", name).status for name in ("gone", "lowered"))]


@pytest.mark.any_engine
def test_an_edit_on_one_node_counts_on_all(folder):
    with FilesCluster(folder, 2) as cluster:
        for node in cluster.nodes:
            node.options = ["--config=access.yaml"]
            configure(node, gone="manage", lowered="manage")
        cluster.start().wait_for_disks()
        leader, (follower,) = cluster.leader(), cluster.followers()
        for node in (leader, follower):
            (node.data / "identities/anna.psk").touch(0o600)
            (node.data / "identities/anna.psk").write_text(f"{KEY}\nrole=admin\n")
            wait("the key file", lambda node=node: "anna" in rights_on(node))
            assert statuses(node) == [207, 200, 200]
        wait("the reports of both nodes", lambda: reporters(leader) == {"gone": 2, "anna": 2})

        (follower.data / "identities/anna.psk").unlink()
        configure(leader, lowered="read")
        for node in cluster.nodes:
            wait("the edits", lambda node=node: rights_on(node) == {"lowered": "read"})
            assert statuses(node) == [401, 401, 403]
        follower.stop()
        follower.start()
        wait("a warning", lambda: follower.is_ready() and b"edit here: gone, lowered" in get(follower.admin_port, "/readyz"))
        assert statuses(follower) == [401, 401, 403]
        configure(leader, gone="manage", lowered="manage")
        wait("the restored tokens", lambda: rights_on(follower) == {"gone": "manage", "lowered": "manage"})

"""Every operation of the admin API works on a follower, for tokens and for commands."""

import contextlib
import json
import random
import urllib.request

import pytest

from ..admin.api import PREFIX, operations, principals, send, token
from ..harness import PATIENCE, free_port, wait
from ..harness.postgres import Postgres
from ..harness.web import WITHOUT_PROXIES
from .files import FilesCluster, credentials

pytestmark = pytest.mark.any_engine

POLL = """-- @from votes
create table results (choice text primary key);
-- @on * (choice text)
insert into results values (:choice);
"""


@pytest.fixture(scope="module", params=["sqlite", "postgres"])
def cluster(request, module_folder):
    def settings(node):
        return shared | {
            "access.tokens": principals(**{f"only-{node.name}": {"right": "manage"}}),
            "kafka.listen": f"{node.host}:{free_port()}",
            "sync.http.listen": f"127.0.0.1:{free_port()}",
            "sync.issuers": ["http://127.0.0.1:1"],
        }

    with contextlib.ExitStack() as stack:
        shared = {}
        if request.param == "postgres":
            postgres = stack.enter_context(Postgres(module_folder / "server"))
            shared = {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
        cluster = stack.enter_context(FilesCluster(module_folder / request.param, 2, settings))
        cluster.start().wait_for_disks()
        yield cluster


def test_a_follower_passes_on_records_with_the_rights_of_their_sender(cluster):
    def append(secret, topic="bank", **headers):
        headers["Authorization"] = f"Bearer {secret}"
        return send(follower.admin_port, "POST", f"{PREFIX}/topics/{topic}/events", body={"value": "x"}, headers=headers).status

    (follower,) = cluster.followers()
    for topic in ("bank", "other"):
        follower.run("log", "topic", "create", topic)
    secret = follower.run("access", "add", "app", "--right=append", "--topic=bank").stdout.strip()
    assert [append(secret, **{"Idempotency-Key": "once"}) for _ in range(2)] == [200, 200]
    assert (append(secret, "other"), append(token(f"only-{follower.name}"))) == (403, 403)
    follower.run("access", "revoke", "app")
    assert append(secret) in (401, 403)

    lines = [random.randbytes(300_000).hex() for _ in range(5)]
    follower.run("log", "append", "bank", input="\n".join(lines))
    assert follower.run("log", "cat", "bank", "--value-only").stdout.split() == ["x", *lines]
    # Both nodes record the beginning.
    entries = [json.loads(line) for line in follower.run("audit", "--json").stdout.splitlines()]
    assert [entry["outcome"] for entry in entries if entry["operation"] == "access revoke"] == ["begun", "begun", "succeeded"]


def test_a_principal_replaces_its_own_secret_and_rights_through_a_follower(cluster):
    def call(node, secret, method="GET", path="", body=None):
        return send(node.admin_port, method, f"{PREFIX}/access{path}", None, body, {"Authorization": f"Bearer {secret}"})

    (follower,) = cluster.followers()
    old = follower.run("access", "add", "self", "--right=manage").stdout.strip()
    new = call(follower, old, "POST", "/self/secret").json["secret"]
    for node in cluster.nodes:
        assert (call(node, new).status, call(node, old).status) == (200, 401)
    assert call(follower, new, "PATCH", "/self", {"right": "read"}).status == 200
    wait("the lower right", lambda: [call(node, new).status for node in cluster.nodes] == [403, 403])


def test_a_command_finds_the_running_node_by_its_settings_too(cluster):
    (follower,) = cluster.followers()
    (follower.folder / "poll.sql").write_text(POLL)
    follower.run("log", "topic", "create", "votes")
    follower.run("projections", "apply", "poll.sql")
    for node in cluster.nodes:
        wait("the tables", lambda node=node: "results" in node.run("projections", "show", "poll", code=None).stdout)
        assert "poll.results" in node.run("replay", "--verify", "--projection=poll", *node.arguments()).stdout


def test_a_follower_lists_the_volume_map_at_once_after_the_first_report(cluster):
    (follower,) = cluster.followers()
    headers = {"Authorization": "Bearer " + follower.run("access", "add", "reporter", "--right=manage").stdout.strip()}
    shards = {"volume": 1, "collection": "", "disk": "", "directory": "/a", "origin": "received", "source": "two"}
    shards |= {"data_shards": 10, "parity_shards": 4, "cut_at_ns": 1, "shards": [0], "unmounted_shards": []}
    report = {"server": "one", "shards": [shards]}
    assert send(follower.admin_port, "POST", f"{PREFIX}/volume-reports", None, report, headers).status == 200
    listed = send(follower.admin_port, "GET", f"{PREFIX}/shards", headers=headers)
    assert listed.status == 200 and [item["server"] for item in listed.json["items"]] == ["one"], listed.json


def test_a_request_passes_one_barrier(cluster):
    def barriers(method, body=None):
        request = urllib.request.Request(f"http://{leader.dav}/counted", body, credentials(leader), method=method)
        before = leader.metrics()["varve_log_barriers_total"]
        WITHOUT_PROXIES.open(request, timeout=PATIENCE).read()
        return leader.metrics()["varve_log_barriers_total"] - before

    leader = cluster.leader()
    # The node's own jobs pass barriers too, so only a request in a quiet moment shows the count.
    wait("a PUT with one barrier", lambda: barriers("PUT", b"content") == 1)
    wait("a GET with one barrier", lambda: barriers("GET") == 1)


def test_no_operation_fails_on_a_follower_unless_it_fails_on_the_leader_too(cluster):
    def problem(node, operation):
        target = operation.target(operation.example)
        response = send(node.admin_port, operation.method, target, None, operation.example.get("body"), root)
        if response.status != 202:
            return response.json if response.status >= 400 else None
        job = response.json
        while job["state"] == "running":
            job = send(node.admin_port, "GET", f"{PREFIX}/jobs/{job['id']}?wait_ms=500", headers=root).json
        return job["problem"]

    leader, (follower,), wrong, succeeded = cluster.leader(), cluster.followers(), [], 0
    secret = follower.run("access", "add", "root", "--right=node", "--files=manage", "--uid=0", "--gid=0").stdout.strip()
    root = {"Authorization": f"Bearer {secret}"}
    # The examples then find the objects that earlier examples have created.
    order = {"GET": 1, "DELETE": 2}
    for operation in sorted(operations(follower.admin_port), key=lambda operation: order.get(operation.method, 0)):
        if not (found := problem(follower, operation)):
            succeeded += 1
        elif found["code"] in ("no_leader", "internal") or found["code"] != (problem(leader, operation) or {}).get("code"):
            wrong.append(f"{operation.name}: {found['detail']}")
    assert not wrong, "\n".join(wrong)
    assert succeeded > 90

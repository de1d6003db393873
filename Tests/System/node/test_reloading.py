"""Tokens, passwords and certificates change without a restart."""

import json
import os
import signal

import pytest

from ..admin.api import PREFIX, principals, send, token
from ..console.test_access import api_status, sign_in
from ..harness import Node, free_port, wait
from ..harness.cluster import Cluster
from ..harness.postgres import Postgres


def reload(node):
    """Returns the line with the outcome for the secrets."""
    before = len(node.lines("reload", what="secrets"))
    node.process.send_signal(signal.SIGHUP)
    return node.wait_for_lines("reload", before + 1, what="secrets")[-1]


def admitted(node, *names):
    return [name for name in names if send(node.admin_port, "GET", f"{PREFIX}/jobs", name).status == 200]


def test_tokens_are_added_changed_and_removed(folder):
    def configure(*names, **more):
        tokens = {name: {"token_file": name, "right": "manage"} for name in names}
        (folder / "varve.yaml").write_text(json.dumps({"access": {"tokens": tokens}} | more))

    (folder / "ops").write_text(token("old"))
    configure("ops")
    with Node(folder, options=["--config=varve.yaml"]).start() as node:
        (folder / "ops").write_text(token("new"))
        configure("ops", "guest")
        assert "guest" in reload(node)["cause"]
        assert admitted(node, "old", "new") == ["old"]
        assert (
            node.settle().metrics()["varve_secrets_reload_failed"] == 1 and "the last reload failed" in node.run("status").stdout
        )

        (folder / "guest").write_text(token("guest"))
        assert reload(node)["msg"] == "reloaded" and not node.lines("need a restart")
        assert admitted(node, "old", "new", "guest") == ["new", "guest"]
        assert node.settle().metrics()["varve_secrets_reload_failed"] == 0

        configure("guest", runtime={"loops": 3})
        assert send(node.admin_port, "POST", f"{PREFIX}/certificates/reload", "guest", {}).json == {
            "need_restart": ["runtime.loops"]
        }
        node.wait_for_lines("reloaded", 2, what="secrets")
        assert admitted(node, "new", "guest") == ["guest"]
        assert [json.loads(line)["name"] for line in node.run("access", "list", "--json").stdout.splitlines()] == ["guest"]
        assert node.wait_for_lines("need a restart")[0]["keys"] == "runtime.loops"
        assert token("new") not in node.process.output()


@pytest.mark.any_engine
def test_a_leader_that_steps_down_keeps_its_configuration_and_its_secrets(folder):
    secret, file = folder / "ops", folder / "varve.yaml"
    configuration = {"access": {"tokens": {"ops": {"token_file": str(secret), "right": "manage"}}}}
    secret.write_text(token("old"))
    file.write_text(json.dumps(configuration))
    with Cluster(folder, 2) as cluster:
        for node in cluster.nodes:
            node.options.append(f"--config={file}")
        leader, [follower] = cluster.start().leader(), cluster.followers()
        secret.write_text(token("new"))
        file.write_text(json.dumps(configuration | {"data": "another"}))
        assert reload(leader)["msg"] == "reloaded"
        secret.unlink()
        assert reload(leader)["msg"] == "reload failed"
        leader.run("cluster", "transfer", follower.name)
        leader.wait_for_lines("node ready", 2)
        assert cluster.settle()["in_sync"] and cluster.status(leader)["role"] == "follower"
        assert admitted(leader, "old", "new") == ["new"] and not (leader.folder / "another").exists()
        assert leader.settle().metrics()["varve_secrets_reload_failed"] == 1

        # A SIGHUP during a transfer has no effect, so the restart itself reloads.
        secret.write_text(token("newest"))
        follower.run("cluster", "transfer", leader.name)
        follower.wait_for_lines("node ready", 2)
        assert admitted(follower, "old", "newest") == ["newest"]


def write_tokens(folder, tokens):
    (folder / "varve.yaml").write_text(json.dumps({"access": {"tokens": tokens}}))


@pytest.mark.parametrize("restarts", [False, True])
def test_a_restored_token_does_not_restore_its_sessions(folder, restarts):
    def restart(node):
        node.stop()
        node.start()

    def link():
        return send(node.admin_port, "POST", f"{PREFIX}/sign-in-links", "lowered", {}).json["path"].split("#")[1]

    tokens = principals(kept={}, lowered={"right": "manage"}, removed={})
    write_tokens(folder, tokens)
    with Node(folder, options=["--config=varve.yaml"]).start() as node:
        clients, unused = [sign_in(node, secret) for secret in (*map(token, tokens), link())], link()
        for step in (principals(kept={}, lowered={}), tokens):
            write_tokens(folder, step)
            (restart if restarts else reload)(node)
        clients += [sign_in(node, token("removed")), sign_in(node, link())]
        assert list(map(api_status, clients)) == [200, 401, 401, 401, 200, 200]
        sign_in(node, unused, 401)
        restart(node)
        assert list(map(api_status, clients)) == [200, 401, 401, 401, 200, 200]

        (node.data / "console.tokens").unlink()
        restart(node)
        assert list(map(api_status, clients)) == [200, 401, 401, 401, 200, 200]

        for name in ["console.tokens", "console.tokens.copy"]:
            (node.data / name).write_text("{")
        write_tokens(folder, principals(kept={}))
        restart(node)
        write_tokens(folder, tokens)
        reload(node)
        assert set(map(api_status, clients)) == {401}
        assert api_status(sign_in(node, token("kept"))) == 200


def test_a_shared_token_has_the_lowest_right(folder):
    tokens = {name: {"token": token("same"), "right": "read" if name in "de" else "node"} for name in "abcdefgh"}
    with Node(folder, {"access.tokens": tokens}).start() as node:
        assert send(node.admin_port, "GET", f"{PREFIX}/sessions", "same").status == 403
        assert node.wait_for_lines("principals have the same token")[0]["used"] == "d"


def test_a_reload_that_hangs_fails_and_lets_the_next_one_run(folder):
    os.mkfifo(folder / "pipe")
    write_tokens(folder, principals(old={}))
    with Node(folder, options=["--config=varve.yaml"]).start() as node:
        write_tokens(folder, {"stuck": {"token_file": "pipe"}})
        assert "not read within" in reload(node)["cause"]
        assert "the last reload failed" in node.run("status").stdout
        write_tokens(folder, principals(new={}))
        assert reload(node)["msg"] == "reloaded"
        (folder / "pipe").write_text(token("stuck"))
        assert admitted(node, "old", "stuck", "new") == ["new"]


def test_new_connections_to_postgres_use_the_new_password(folder):
    postgres = Postgres(folder / "postgres")
    (postgres.data / "pg_hba.conf").write_text("host all node 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n")
    with postgres, Node(folder, {"projections.store": "postgres", "projections.postgres.connection_file": "connection"}) as node:
        postgres.query("create role node superuser login password 'old'")
        (folder / "connection").write_text(postgres.address.replace("varve@", "node:old@"))
        node.start().run("access", "add", "anna", "--right=read")

        (folder / "connection").write_text(postgres.address.replace("varve@", "other:theirs@"))
        reload(node)
        assert node.settle().lines("need a restart", keys="projections.postgres.connection") and not node.lines("secret changed")

        postgres.query("alter role node password 'new'")
        (folder / "connection").write_text(postgres.address.replace("varve@", "node:new@"))
        reload(node)
        postgres.query("select pg_terminate_backend(pid, 60000) from pg_stat_activity where usename = 'node'")
        wait("a change", lambda: node.run("cluster", "init", "lake", code=None).returncode == 0)


def test_a_bridge_reconnects_with_the_new_password(folder):
    (folder / "token").write_text(token("old"))
    address, tokens = f"127.0.0.1:{free_port()}", {"bridge": {"token_file": "../token", "right": "manage"}}
    bridge = {"direction": "in", "brokers": [address], "topics": ["jobs"], "user": "bridge", "password_file": "../token"}
    broker = Node(folder / "broker", {"kafka.listen": address, "access.tokens": tokens, "topics": {"jobs": {}}})
    with broker.start(), Node(folder / "node", {"bridges": {"jobs": bridge}}).start() as node:

        def copy(value):
            broker.run("log", "append", "jobs", value)
            wait("the copy", lambda: value in node.run("log", "cat", "jobs", code=None).stdout)

        copy("before")
        (folder / "token").write_text(token("new"))
        reload(broker)
        reload(node)
        copy("after")

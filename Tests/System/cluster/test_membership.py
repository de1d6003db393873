"""Making a cluster, changing its nodes, and replacing its leader, with the commands of an operator."""

import collections
import contextlib
import functools
import shutil
import signal
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest

from ..console.client import Client, url
from ..faults.test_flipped_bits import RECORD, flip, segment
from ..harness import PATIENCE, Cluster, Process, free_port, wait
from ..harness.cluster import ETCD, secret_of


def records(node):
    return node.run("log", "cat", "jobs", "--value-only", code=None).stdout.split()


def append(cluster, value):
    leader = cluster.leader()
    wait("the leader to take commands", lambda: leader.run("log", "topic", "list", code=None).returncode == 0)
    leader.run("log", "append", "jobs", value)


def expect_records(nodes, values):
    __tracebackhide__ = True
    for node in nodes:
        node.wait_until(f"{values} on {node.name}", lambda node=node: records(node) == values)


def member_states(node):
    rows = node.run("cluster", "node", "list", code=None).stdout.splitlines()[1:]
    return collections.defaultdict(str, (row.split()[:2] for row in rows))


def transfer(node, successor):
    """On a busy machine the successor may be out of the in-sync set for a moment, and the command is refused."""
    wait("the transfer", lambda: node.run("cluster", "transfer", successor.name), ignoring=AssertionError)


def etcd_connections(holder, nodes):
    """Opens the client port and the peer port of each node with the files of `holder`, and returns the accepted connections."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # With TLS 1.2, a refused certificate fails the handshake.
    context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, ssl.TLSVersion.TLSv1_2
    context.load_cert_chain(holder.data / "cluster/etcd.crt", holder.data / "cluster/etcd.key")
    accepted = []
    for node in nodes:
        for offset in (2, 3):
            with contextlib.suppress(OSError):
                plain = socket.create_connection((node.host, int(node.address.split(":")[1]) + offset), PATIENCE)
                accepted.append(context.wrap_socket(plain))
    return accepted


def with_data(cluster):
    cluster.nodes[0].run("log", "topic", "create", "jobs")
    cluster.nodes[0].run("log", "append", "jobs", "old")
    return cluster


@pytest.mark.basic
def test_node_with_data_becomes_a_cluster_that_outlives_its_leader(folder):
    cluster = with_data(Cluster(folder, settings=lambda node: {"grpc.listen": f"{node.host}:{free_port()}"}, fails_over=True))
    first, second, third = cluster.nodes
    # The only client of that port is in the log, which the others do not have when they start.
    first.run("access", "add", "reader")
    (first.data / "identities").mkdir()
    (first.data / "identities/anna.key").write_text("key")
    status = cluster.start().settle()
    assert sorted(status["survives_loss_of"]) == ["n1", "n2", "n3"]
    wait("its status", lambda: "survives  the loss of any one node\n" in second.run("cluster", "status", code=None).stdout)
    assert status["differences"] == []
    for path in ["identities/anna.key", "access.key", "federation.seal", "trial-accounts.json"]:
        assert (third.data / path).read_bytes() == (first.data / path).read_bytes()
    assert secret_of(third, "secret") == secret_of(first, "secret") is not None
    assert {path.stat().st_mode & 0o777 for path in (third.data / "cluster").iterdir()} == {0o600}
    append(cluster, "one")
    expect_records(cluster.nodes, ["old", "one"])

    killed = cluster.leader()
    killed.kill()
    append(cluster, "two")
    wait("the failure to be recorded", lambda: member_states(cluster.leader())[killed.name] in ("suspect", "offline"))
    (killed.data / "access.key").write_text("0" * 64)
    killed.launch()
    assert cluster.settle()["epoch"] > status["epoch"]
    wait("the return to be recorded", lambda: member_states(killed) == dict.fromkeys(["n1", "n2", "n3"], "active"))
    wait("the warning", lambda: "has another access.key than the leader" in killed.run("cluster", "status", code=None).stdout)
    expect_records(cluster.nodes, ["old", "one", "two"])

    # A leader that was replaced restarts within its process, and keeps its etcd.
    paused = cluster.leader()
    paused.process.send_signal(signal.SIGSTOP)
    cluster.leader(among=[node for node in cluster.nodes if node is not paused])
    paused.process.send_signal(signal.SIGCONT)
    paused.wait_for_lines("etcd adopted")
    cluster.settle()
    append(cluster, "three")
    expect_records(cluster.nodes, ["old", "one", "two", "three"])
    for node in cluster.nodes:
        node.stop()


@pytest.mark.long
def test_five_nodes_survive_the_loss_of_two_and_say_so(folder):
    def says(text):
        return f"survives  {text}\n" in cluster.leader().run("cluster", "status", code=None).stdout

    with with_data(Cluster(folder, 5, fails_over=True)) as cluster:
        cluster.start().settle()
        for text in ["the loss of any two nodes", "the loss of any one node"]:
            wait(text, functools.partial(says, text))
            cluster.leader().kill()
        append(cluster, "new")
        wait("no spare node", lambda: says("no loss of a node"))


def test_a_follower_does_not_report_the_cluster_complete_just_after_a_join(folder):
    cluster = Cluster(folder, 2).start()
    follower = cluster.followers()[0]
    cluster.join(cluster.new_node())
    assert cluster.status(follower)["unsettled"]


def test_any_majority_of_a_new_cluster_resumes_after_all_nodes_were_killed(folder):
    cluster = with_data(Cluster(folder, fails_over=True)).start()
    # The job that has promoted the last member has ended when it has run twice more.
    leader, runs = cluster.leader(), 'varve_periodic_job_runs_total{name="etcd-members"}'
    before = leader.metrics()[runs]
    wait("the job", lambda: leader.metrics()[runs] >= before + 2)
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes[1:]:
        node.launch()
    append(cluster, "one")


def test_a_follower_that_has_stopped_copying_is_reported_and_serves_no_revoked_principal(folder):
    cluster = with_data(Cluster(folder))
    secret = folder / "secret"
    secret.write_text(cluster.nodes[0].run("access", "add", "eve", "--right", "manage").stdout)
    stopped, other = cluster.start().followers()
    as_eve = ["--node", f"http://127.0.0.1:{stopped.admin_port}", "--token-file", secret]
    wait("the principal", lambda: "old" in stopped.run("log", "cat", "jobs", *as_eve, code=None).stdout)
    # A file is in the way of the new topic's directory.
    (stopped.data / "log/blocked-0").touch()
    cluster.leader().run("log", "topic", "create", "blocked")
    wait("the warning", lambda: f"warning   {stopped.name}: " in cluster.leader().run("cluster", "status", code=None).stdout)
    cluster.leader().run("access", "revoke", "eve")
    for command in (["cluster", "node", "remove", other.name], ["log", "cat", "jobs"]):
        assert stopped.run(*command, *as_eve, code=None).returncode != 0
    wait("the status", lambda: cluster.status(other).get("survives_loss_of") == [stopped.name])
    wait("its state", lambda: f"{stopped.name} is stuck: " in (cluster.status(other).get("unsettled") or ""))
    assert "not in sync first" in cluster.leader().run("cluster", "node", "remove", other.name, code=65).stderr
    wait("its own status", lambda: "does not follow the leader" in stopped.run("cluster", "status", code=None).stderr)


def test_refusals_change_nothing(folder):
    cluster = with_data(Cluster(folder))
    first, second, third = cluster.nodes
    assert "does not replicate" in first.run("cluster", "token", code=65).stderr
    refused = first.run("cluster", "init", "lake", "--advertise", first.address, "--set=cluster.etcd.program=/none", code=78)
    assert "install etcd" in refused.stderr
    cluster.init(first)
    assert "already" in first.run("cluster", "init", "lake", "--advertise", first.address, code=65).stderr
    assert "only a running node" in first.run("log", "append", "jobs", "lost", code=69).stderr
    first.launch()
    token = cluster.token()

    assert "not a join token" in cluster.join(second, token=token[:20] + token[21:], code=65).stderr
    assert "the name n1 is taken" in cluster.join(second, token=token, name="n1", code=65).stderr
    assert "is taken: n1 uses" in cluster.join(second, token=token, address=first.address, code=65).stderr
    assert "cannot listen" in cluster.join(second, token=token, address="192.0.2.1", code=78).stderr
    assert [path.name for path in second.data.iterdir()] == ["lock"]
    third.run("log", "topic", "create", "own")
    assert "has data already" in cluster.join(third, token=token, code=65).stderr
    assert [node["name"] for node in cluster.status(first)["nodes"]] == ["n1"]

    cluster.join(second, token=token)
    shutil.rmtree(third.data)
    assert "has been used" in cluster.join(third, token=token, code=65).stderr
    assert "is that of the node n2" in cluster.join(second, name="other", address=third.address, code=65).stderr

    # The leader has admitted the node, but its response was lost.
    (second.data / "cluster").rename(second.data / "cluster.new")
    cluster.join(second, token=token)
    expect_records([second.launch()], ["old"])
    cluster.join(third, token=cluster.token(second))
    assert "is the leader" in first.run("cluster", "node", "remove", "n1", code=65).stderr
    assert "is not in sync" in second.run("cluster", "transfer", "n3", code=65).stderr


def test_transfer_replacement_of_lost_directories_and_removal(folder):
    cluster = with_data(Cluster(folder, settings={"event_log.maintenance_interval": "1s"})).start()
    old = cluster.leader()
    new, other = cluster.followers()
    with ThreadPoolExecutor() as pool:
        step_down = pool.submit(transfer, old, new)
        # The old leader restarts its process. A command waits for the node instead of taking the node for a stopped one.
        while not step_down.done():
            assert "only running nodes" not in old.run("log", "topic", "create", "jobs", code=None).stderr
        step_down.result()
    assert cluster.leader() is new
    old.wait_for_lines("etcd adopted")
    cluster.settle()

    # Each start is followed by a pass of the scrubber.
    other.stop()
    flip(segment(other, "jobs"), RECORD)
    other.launch().wait_for_lines("scrub found damage")
    other.wait_for_lines("segment healed")
    other.run("log", "verify")

    other.stop()
    assert "start this node" in other.run("log", "repair", "jobs", "--yes", code=65).stderr
    shutil.rmtree(other.data / "log/jobs-0")
    shutil.rmtree(other.data / "etcd")
    append(cluster, "one")
    other.launch().wait_for_lines("etcd started")
    cluster.settle()
    expect_records([other], ["old", "one"])

    wait("the node to be recorded", lambda: member_states(cluster.leader())[other.name])
    cluster.leader().run("cluster", "node", "update", other.name, "--name", "renamed")
    cluster.leader().run("cluster", "node", "update", old.name, "--name", other.name)
    wait("the refusal", lambda: "names two" in cluster.leader().run("cluster", "node", "remove", other.name, code=65).stderr)
    cluster.leader().run("cluster", "node", "update", other.name, "--name", old.name)
    # On a busy machine the third node may be out of the set for a moment, and the removal is refused.
    wait("the command", lambda: cluster.leader().run("cluster", "node", "remove", "renamed", code=None).returncode == 0)
    assert other.name not in [member["name"] for member in cluster.status(cluster.leader())["etcd_members"]]
    other.wait_until("the removal", lambda: "removed" in (cluster.status(other).get("obstacle") or ""))
    other.stop()
    assert sorted(cluster.settle()["in_sync"]) == sorted([old.name, new.name])
    wait("the removal to be recorded", lambda: set(member_states(new)) == {old.name, new.name})
    append(cluster, "two")
    expect_records([old, new], ["old", "one", "two"])


def test_a_removed_node_gets_nowhere_with_its_files(folder):
    cluster = with_data(Cluster(folder, 4))
    first, late, third, removed = cluster.nodes
    cluster.init(first).launch()
    for node in (late, third, removed):
        cluster.join(node)
    # The late node knows only one of the three members of etcd when it starts.
    third.launch()
    removed.launch()
    cluster.settle()
    late.launch()
    cluster.settle()
    wait("the late node", lambda: len(cluster.status(late).get("nodes", [])) == 4)
    token, held = cluster.token(removed), etcd_connections(removed, [first, third])
    assert len(held) == 4
    removed.stop()
    wait("the removal", lambda: first.run("cluster", "node", "remove", removed.name), ignoring=AssertionError)
    for connection in held:
        with connection, contextlib.suppress(ConnectionError, ssl.SSLError):
            assert connection.recv(1) == b""
    cluster.settle()
    rest = cluster.running
    assert len(etcd_connections(late, rest)) == 6 and not etcd_connections(removed, rest)
    assert "removal of a node" in cluster.join(cluster.new_node(), token=token, code=65).stderr

    # The node still takes itself for a member.
    removed.start()
    wait("its status", lambda: "have removed this node" in (cluster.status(removed).get("obstacle") or ""))
    append(cluster, "one")
    expect_records(rest, ["old", "one"])
    removed.run("cluster", "token", code=69)
    removed.stop()
    assert records(removed) == ["old"]


def test_a_member_that_has_missed_a_removal_learns_of_it_before_it_opens_its_ports(folder):
    cluster = Cluster(folder, 3).start()
    away, removed = cluster.followers()[0], cluster.new_node()
    cluster.join(removed)
    # Each member restarts for the new node, and etcd needs the other two as soon as one is stopped.
    for node in cluster.running:
        wait("its access", lambda node=node: etcd_connections(removed, [node]))
    away.stop()
    assert f"{away.name} has not confirmed" in cluster.leader().run("cluster", "node", "remove", removed.name).stderr
    # A token needs the quorum of etcd.
    cluster.token()
    away.launch()
    assert wait("its ports", lambda: etcd_connections(away, [away])) and not etcd_connections(removed, [away])


@pytest.mark.any_engine
def test_replaced_keys_reach_running_stopped_and_new_nodes(folder):
    def keys(node):
        return [(node.data / name).read_text() for name in ("access.key", "federation.seal", "identities/local.psk")]

    def accepts(node, visitor):
        client = Client(url(node, ""))
        client.cookies = dict(visitor.cookies)
        return client.request("GET", "/", follow=False).status == 200

    with Cluster(folder, 2) as cluster:
        first, second = cluster.nodes
        first.run("access", "add", "old")
        (first.data / "identities").mkdir()
        (first.data / "identities/local.psk").write_text("0a" * 32 + "\nuid=7\ngid=7\nrole=admin\n")
        cluster.start()
        stolen, intruder = keys(second), Client(first).sign_in_as_owner()
        wait("the session", lambda: accepts(second, intruder))
        second.run("cluster", "replace-keys")
        assert keys(first) == keys(second) and keys(first)[2].endswith("\nuid=7\ngid=7\nrole=admin\n")
        assert all(new.split()[0] not in old for new, old in zip(keys(first), stolen, strict=True))
        assert not accepts(first, intruder) and not accepts(second, intruder)

        second.stop()
        assert "n2 has not confirmed" in first.run("cluster", "replace-keys").stderr
        first.run("access", "add", "new")
        second.launch()
        cluster.join(third := cluster.new_node())
        third.start()
        owner = Client(first).sign_in_as_owner()
        for node in cluster.nodes:
            wait("the keys", lambda node=node: keys(node) == keys(first) and accepts(node, owner))
            assert "new" in node.run("access", "list").stdout
            wait("the principals", lambda node=node: "cannot use SCRAM" not in node.run("status", code=None).stdout)
        assert cluster.status(first)["differences"] == []


@pytest.mark.any_engine
def test_a_node_out_of_contact_applies_no_outdated_retention(folder):
    cluster = with_data(Cluster(folder, 2, {"event_log.maintenance_interval": "1h"}))
    first, second = cluster.nodes
    for topic in ("kept", "expiring"):
        first.run("log", "topic", "create", topic, "--retention-age=1s", "--segment-bytes=4KiB")
    cluster.start()
    for topic in ("kept", "expiring"):
        cluster.leader().run("log", "append", topic, "--batch=1", input=("x" * 3000 + "\n") * 4)
    second.stop()
    cluster.leader().run("log", "topic", "alter", "kept", "--retention-age=forever")
    first.stop()
    second.settings["event_log.maintenance_interval"] = "1s"
    second.start()
    wait("its maintenance", lambda: second.metrics()['varve_periodic_job_runs_total{name="log-maintenance"}'] >= 3)
    first.launch()
    second.wait_for_lines("expired segments deleted", partition="expiring")
    assert not second.settle().lines("expired segments deleted", partition="kept")


def test_a_cluster_moves_to_another_node(folder):
    cluster = with_data(Cluster(folder, 2, fails_over=True)).start()
    old, new = cluster.nodes
    transfer(new, new)
    wait("the removal", lambda: new.run("cluster", "node", "remove", old.name, code=None).returncode == 0)
    old.kill()
    new.kill()
    new.launch()
    append(cluster, "one")
    expect_records([new], ["old", "one"])


def test_the_only_complete_log_gives_up_no_partition_and_can_be_repaired_and_recovered(folder):
    cluster = with_data(Cluster(folder, 1, fails_over=True)).start()
    (node,) = cluster.nodes
    append(cluster, "one")
    cluster.join(cluster.new_node())
    node.kill()
    flip(segment(node, "jobs"), RECORD)
    (node.data / "log/jobs-0").rename(node.data / "jobs-0")
    assert "jobs-0 is missing" in node.run("serve", *node.arguments({"admin.listen": "127.0.0.1:0"}), code=69).stderr
    (node.data / "jobs-0").rename(node.data / "log/jobs-0")
    node.run("log", "repair", "jobs", "--yes")
    key = secret_of(node, "key")
    node.run("recover", "--yes", *node.arguments())
    assert secret_of(node, "key") != key
    node.launch()
    append(cluster, "two")
    expect_records([node], ["one", "two"])
    wait("the members", lambda: member_states(node) == {"n1": "active"})


def test_witness_lets_one_of_two_go_on_and_recovery_replaces_a_lost_quorum(folder):
    cluster = with_data(Cluster(folder, fails_over=True)).start(witnesses=1)
    witness, stopped = cluster["n3"], cluster.leader()
    wait("the witness to know the leader", lambda: cluster.status(witness).get("leader") == stopped.name)
    assert not any((witness.data / name).exists() for name in ["log", "projections", "federation.seal"])
    assert not secret_of(witness, "secret")
    assert "only a data node" in witness.run("cluster", "token", code=65).stderr
    assert "varve_cluster_has_leader" not in witness.metrics()
    entries = stopped.run("audit", "--json").stdout.count("token")
    cluster.token(cluster.followers()[0])
    assert stopped.run("audit", "--json").stdout.count("token") > entries
    stopped.stop()
    append(cluster, "one")
    survivor = cluster.leader()
    wait("the status", lambda: cluster.status(survivor).get("survives_loss_of") == ["n3"])

    assert "is running at" in stopped.run("recover", "--yes", *stopped.arguments(), code=65).stderr
    assert "keep the log as it is" in survivor.run("recover", "--yes").stdout
    witness.kill()
    survivor.stop()
    survivor.start()
    assert "there is no leader" in survivor.run("cluster", "status", code=69).stderr
    survivor.stop()
    assert "belongs to a cluster" in survivor.run("recover", "--merge=old", "--yes", code=64).stderr
    report = survivor.run("recover", "--dry-run").stdout
    assert "this log is among them" in report
    assert "records were written" in report
    survivor.run("recover", "--yes", *survivor.arguments())
    versions = [int(node.run("recover", "--dry-run").stdout.split(" version ")[1].split()[0]) for node in (stopped, survivor)]
    assert versions[0] < versions[1]
    survivor.launch()
    append(cluster, "two")
    assert "aside-1" in cluster.join(stopped).stdout
    stopped.launch()
    assert cluster.settle()["epoch"] > 1000
    expect_records([survivor, stopped], ["old", "one", "two"])


def test_cluster_of_one_goes_on_beside_a_damaged_topic_and_repairs_it(folder):
    cluster = with_data(Cluster(folder, 1, fails_over=True))
    (node,) = cluster.nodes
    node.run("log", "topic", "create", "damaged")
    cluster.start()
    for value in ("lost", "kept"):
        node.run("log", "append", "damaged", value)
    # Only the start after a crash reads the batches.
    node.kill()
    flip(segment(node, "damaged"), RECORD)
    node.launch()
    append(cluster, "one")
    node.run("log", "append", "damaged", "refused", code=65)
    wait("the damage", lambda: cluster.status(node).get("unsettled") == "the log of n1 is damaged")
    assert "n1: its copy of damaged-0 is damaged" in node.run("cluster", "status").stdout
    node.stop()
    node.run("log", "repair", "damaged", "--yes")
    shutil.rmtree(node.data / "log/__varve-0")
    assert "has left its cluster" in node.run("log", "repair", "__varve", "--yes").stderr
    node.run("recover", "--yes", *node.arguments())
    node.launch()
    append(cluster, "two")
    assert node.run("log", "cat", "damaged", "--value-only").stdout.split() == ["kept"]


def test_new_node_copies_at_a_limited_rate_and_reports_its_progress(folder):
    cluster = with_data(Cluster(folder, 2, {"cluster.catch_up_rate": "1MiB"}))
    first, second = cluster.nodes
    first.run("log", "topic", "create", "large")
    first.run("log", "append", "large", "--batch=10", input=("x" * 10_000 + "\n") * 1500)
    cluster.start()
    assert second.settle().lines("copying the log")
    expect_records([second], ["old"])


def test_cluster_uses_an_existing_etcd(folder):
    client, peer = (f"127.0.0.1:{free_port()}" for _ in range(2))
    urls = [f"--{kind}-client-urls=http://{client}" for kind in ["listen", "advertise"]]
    Process([ETCD, f"--data-dir={folder}/etcd", f"--listen-peer-urls=http://{peer}", *urls], folder / "etcd.log")
    cluster = with_data(Cluster(folder, 2, {"cluster.etcd.endpoints": [client]}, fails_over=True)).start()
    killed = cluster.leader()
    killed.kill()
    assert "is running at" in killed.run("recover", "--yes", *killed.arguments(), code=65).stderr
    append(cluster, "one")
    expect_records(cluster.running, ["old", "one"])
    assert not any((node.data / "etcd").exists() for node in cluster.nodes)
    for node in cluster.nodes:
        node.kill()
        assert "cluster.etcd.endpoints is not set" in node.run("serve", "--set=admin.listen=127.0.0.1:0", code=78).stderr


@pytest.mark.any_engine
def test_an_election_does_not_apply_the_configuration_to_an_altered_topic(folder):
    with Cluster(folder, 2, {"topics": {"jobs": {"partitions": 1, "retention_age": "1h"}}}) as cluster:
        first, second = cluster.nodes
        first.start().run("log", "topic", "alter", "jobs", "--partitions=2")
        first.stop()
        first.start().stop()
        cluster.start()
        first.run("log", "topic", "alter", "jobs", "--partitions=3", "--retention-age=30d")
        altered = first.run("log", "topic", "list", "--json").stdout
        assert "another node" in second.run("cluster", "node", "remove", "n2", code=65).stderr
        transfer(first, second)
        cluster.settle()
        second.wait_for_lines("topic differs from the configuration")
        [line] = [line for line in altered.splitlines() if '"jobs"' in line]
        assert line in second.run("log", "topic", "list", "--json").stdout

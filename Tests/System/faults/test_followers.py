"""Nodes that cannot get all events: gaps of a repair, and a leader that is down or rejects the token."""

import hashlib
import shutil
import uuid

import pytest
from confluent_kafka import Producer

from ..bangumi.servers import BangumiNode
from ..clients.sync_client_peer import change, compressed
from ..files.files_node import BAD_DATA
from ..harness import PATIENCE, Node
from ..kafka.broker import Broker
from ..sync.accounts import IdentityProvider
from .test_principals import access, api
from .test_sync_server import Client, Server
from .test_tables import BAD_CONFIGURATION, CATALOGUE, TOKEN, flip, leader_and_follower, wait_until_not_ready, wait_until_ready
from .test_unseen_events import give_foreign_events


def lose(node, topic, content):
    """Has a repair remove the last batch with this content."""
    segment = next((node.data / "log" / f"{topic}-0").glob("*.log"))
    flip(segment, segment.read_bytes().rindex(content))
    node.run("log", "repair", topic, "--yes")


@pytest.fixture
def sync_nodes(folder):
    """A leader and a follower, both with the sync server, and not started."""
    provider, (as_leader, as_follower) = IdentityProvider(), leader_and_follower()
    provider.open()
    with Server(folder / "leader", provider.url) as leader, Server(folder / "follower", provider.url) as follower:
        leader.settings |= as_leader
        follower.settings |= as_follower | {"sync.files.store": "none"}
        with leader.sockets, follower.sockets:
            yield leader, follower
    provider.close()


@pytest.mark.parametrize("is_last", [True, False])
def test_a_follower_serves_no_principal_beyond_a_gap(folder, is_last):
    as_leader, as_follower = leader_and_follower()
    with Node(folder / "leader", as_leader) as leader, Node(folder / "follower", as_follower) as follower:
        anna, ben = (access(leader, "add", name, "--right=manage") for name in ("anna", "ben"))
        leader.start()
        follower.start()
        follower.wait_until("the principals", lambda: api(follower, anna)[0] == 200)
        leader.stop()
        access(leader, "revoke", "anna")
        if not is_last:
            access(leader, "add", "carl")
        lose(leader, "varve.access", b"anna")
        leader.start()
        wait_until_not_ready(follower, "access, varve.access-0: the tables would lack")
        follower.wait_until("the refusal", lambda: api(follower, anna, path="/overview")[0] == 401)
        assert "which a repair has removed" in follower.run("projections", "list").stdout
        assert "--accept-loss" in follower.run("replay", "--projection=access", code=BAD_DATA).stderr
        follower.run("replay", "--projection=access", "--accept-loss")
        follower.wait_until("the principals", lambda: api(follower, ben)[0] == 200)
        wait_until_ready(follower)
        follower.run("replay", "--projection=access")


def test_a_follower_serves_no_space_beyond_a_gap(sync_nodes):
    leader, follower = sync_nodes
    alice, eve, space = Client(leader.start(), "alice"), Client(follower.start(), "eve"), str(uuid.uuid4())
    alice.call("space.create", id=space, root_public_key=compressed(alice.key))
    own, given = alice.gives(alice, "/space/admin", space), alice.gives(eve, "/space/write", space)

    def subscribed():
        result = eve.call("subscribe", spaces=[{"id": space, "ucan": given, "since": 0}])
        return result != "internal" and result["spaces"]

    follower.wait_until("the space", subscribed)
    leader.stop()
    address = leader.settings.pop("grpc.listen")
    admin, digest = Client(leader.start(), "alice"), hashlib.sha256(given.encode())
    assert admin.call("membership.revoke", space=space, ucan=own, ucan_cid=digest.hexdigest()) == {}
    assert admin.call("push", space=space, ucan=own, changes=[change(0, b"secret")])["ok"]
    leader.stop()
    lose(leader, "sync", digest.digest())
    leader.settings["grpc.listen"] = address
    leader.start()
    wait_until_not_ready(follower, "varve replay --projection sync --accept-loss")
    assert not subscribed()


def test_a_follower_that_has_missed_a_revocation_refuses_the_ucan(sync_nodes):
    leader, follower = sync_nodes
    alice, eve, space = Client(leader.start(), "alice"), Client(follower.start(), "eve"), str(uuid.uuid4())
    alice.call("space.create", id=space, root_public_key=compressed(alice.key))
    own, given = alice.gives(alice, "/space/admin", space), alice.gives(eve, "/space/write", space)
    assert eve.push(b"personal")["ok"]
    assert isinstance(eve.call("membership.list", space=space, ucan=given), dict)
    leader.stop()
    del leader.settings["grpc.listen"]
    admin, digest = Client(leader.start(), "alice"), hashlib.sha256(given.encode())
    assert admin.call("membership.revoke", space=space, ucan=own, ucan_cid=digest.hexdigest()) == {}
    assert eve.pull() == [b"personal"]
    assert eve.call("membership.list", space=space, ucan=given) == "internal"


def test_commands_leave_the_unused_log_of_a_stopped_follower_alone(folder):
    _, as_follower = leader_and_follower()
    node = Node(folder, as_follower).start()
    node.stop()
    for words in (["access", "add", "anna"], ["cluster", "init", "lake"], ["log", "topic", "create", "jobs"]):
        assert "this node follows another" in node.run(*words, code=BAD_CONFIGURATION).stderr
    with Node(folder).start() as node:
        access(node, "add", "anna")


def test_a_rebuild_passes_only_the_gaps_that_were_accepted(folder):
    node = Node(folder)
    for name in ("anna", "ben", "carl", "dora"):
        access(node, "add", name)
    for name in ("carl", "anna"):
        access(node, "revoke", name)
    access(node, "add", "emil")
    # The second gap lies before the position at which the first was accepted.
    for name in (b"anna", b"carl"):
        lose(node, "varve.access", name)
        gaps = node.data / "log/varve.access-0/accepted-gaps"
        listed = gaps.read_bytes()
        for content in (b"damaged", listed):
            gaps.write_bytes(content)
            assert "--accept-loss" in node.run("replay", "--projection=access", code=BAD_DATA).stderr
        node.run("replay", "--projection=access", "--accept-loss")
        node.run("replay", "--projection=access")


def test_a_migration_hides_no_gap(folder):
    node = Node(folder)
    access(node, "add", "anna")
    access(node, "revoke", "anna")
    lose(node, "varve.access", b"anna")
    with Broker(folder / "cluster").start() as cluster:
        kafka = [f"--set=event_log.kafka.{setting}" for setting in (f"brokers={cluster.address}", "topic_prefix=node.")]
        node.run("log", "migrate", "to-kafka", *kafka)
        shutil.rmtree(node.data / "log")
        node.run("log", "migrate", "from-kafka", *kafka)
    assert "--accept-loss" in node.run("replay", "--projection=access", code=BAD_DATA).stderr


def test_the_marker_of_a_transaction_is_no_gap(folder):
    def write(address):
        producer = Producer({"bootstrap.servers": address, "transactional.id": "one"})
        producer.init_transactions(PATIENCE)
        for end in (producer.abort_transaction, producer.commit_transaction):
            producer.begin_transaction()
            producer.produce("jobs", b"", headers={"ce_type": "varve.projections.CommandAnswered.v1"})
            assert producer.flush(PATIENCE) == 0
            end(PATIENCE)

    as_leader, as_follower = leader_and_follower()
    with Node(folder / "leader", as_leader) as leader:
        give_foreign_events(leader, write)
        assert "from 4 offsets" in leader.run("replay", "--projection=cluster").stdout
        leader.start()
        leader.run("cluster", "init", "lake")
        with Node(folder / "follower", as_follower).start() as follower:
            wait_until_ready(follower)
            assert "lake" in follower.run("cluster", "status").stdout


def test_a_follower_waits_while_its_token_is_rejected(sync_nodes):
    leader, follower = sync_nodes
    tokens = leader.settings["access.tokens"]

    def restart_leader(token):
        leader.stop()
        tokens["gateway"]["token"] = token
        leader.start()

    leader.start()
    alice = Client(follower.start(), "alice")
    assert alice.push(b"one")["ok"]
    restart_leader("another-token-for-this-test")
    wait_until_not_ready(follower, "follow.token")
    follower.wait_until("the refusal", lambda: alice.call("pull", spaces=[{"id": alice.space, "since": 0}]) == "internal")
    restart_leader(TOKEN)
    wait_until_ready(follower)
    assert alice.pull() == [b"one"]

    follower.stop()
    restart_leader("another-token-for-this-test")
    follower.start()
    wait_until_not_ready(follower, "follow.token")
    restart_leader(TOKEN)
    wait_until_ready(follower)


def test_a_follower_stays_ready_after_a_write_without_its_leader(folder):
    as_leader, as_follower = leader_and_follower()
    with BangumiNode(folder / "leader", as_leader) as leader, BangumiNode(folder / "follower", as_follower) as follower:

        def write(kind):
            return follower.client("POST", "/v0/users/-/collections/1", {"type": kind}, token="example-token")[0]

        def health_runs():
            return sum(count for name, count in follower.metrics().items() if "job_runs" in name and "read-models" in name)

        leader.import_dumps(CATALOGUE)
        leader.start()
        follower.start()
        assert write(1) == 202
        leader.stop()
        assert write(2) == 503
        follower.wait_for_lines("projection stopped")
        runs = health_runs()
        follower.wait_until("new reports of health", lambda: health_runs() > runs + 1)
        assert follower.is_ready()
        follower.client.status(200, "GET", "/v0/subjects/1")
        leader.start()
        follower.wait_until("a write", lambda: write(3) == 202)

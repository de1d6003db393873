"""A node that cannot read or write what protects its clients refuses their requests, and says so."""

import concurrent.futures
import shutil

import pytest

from ..harness import PATIENCE, Node, free_port
from ..harness.disks import LoopDisk
from .test_access import CLUSTER_DENIED, GROUP_DENIED, TRANSACTION_DENIED, KafkaUser, LogUser, access_settings, port
from .test_flipped_bits import COORDINATOR_NOT_AVAILABLE, RECORD, Client, flip_batch, health, segment
from .test_principals import access, api
from .test_tables import flip

INVALID_GROUP_ID, INVALID_REQUEST, INVALID_PRODUCER_EPOCH, STORAGE_ERROR = 24, 42, 47, 56


class User(KafkaUser, Client):
    def __init__(self, node, user=None):
        Client.__init__(self, port(node, "kafka"))
        self.user = user

    def producer(self, **values):
        response = self.request_ok("InitProducerId", 0, **values)
        return {key: response[key] for key in ("producer_id", "producer_epoch")}

    def produce_idempotently(self, producer, sequence):
        return self.errors("Produce", 3, transactional_id=None, records=self.batch() | producer | {"sequence": sequence})


def start(folder, anonymous):
    node = Node(folder, access_settings(anonymous) | {"event_log.maintenance_interval": "1s"}).start()
    assert not User(node, "owner").create("orders")
    return node


def make_unreadable(node, topic):
    """Keeps a partition from opening, also for root. Returns the function that undoes it."""
    path = node.data / f"log/{topic}-0/manifest"
    content = path.read_bytes()
    path.unlink()
    path.symlink_to(path.name)

    def restore():
        (draft := node.folder / "draft").write_bytes(content)
        draft.replace(path)

    return restore


def test_names_are_not_free_while_their_owners_cannot_be_read(folder):
    node = start(folder, "append")
    user = User(node, "neighbour")
    user.request_ok("OffsetCommit", 2)
    user.producer()
    old = user.producer(transactional_id=None)
    assert not user.produce_idempotently(old, 0)
    LogUser(node, "neighbour").call("CommitPosition", consumer="c", topic="orders", position=1)
    node.stop()
    restore = make_unreadable(node, "varve.owners")
    node.start()

    def attack():
        stranger = User(node)
        errors = stranger.errors("OffsetCommit", 2) + stranger.errors("InitProducerId", 0) + stranger.produce_idempotently(old, 1)
        return [*errors, LogUser(node, None).attempt("CommitPosition", {"consumer": "c", "topic": "orders"})[0]]

    assert attack() == [COORDINATOR_NOT_AVAILABLE, COORDINATOR_NOT_AVAILABLE, STORAGE_ERROR, "UNAVAILABLE"]
    assert health(node)["access"]["state"] == "degraded"
    # An operator does not take a name over by using it, and a new producer needs no stored owner.
    User(node, "owner").request_ok("OffsetCommit", 2)
    user = User(node, "neighbour")
    new = user.producer(transactional_id=None)
    assert not user.produce_idempotently(new, 0)

    restore()
    node.wait_until("the owners to be read", lambda: health(node)["access"]["state"] == "ready")
    assert attack() == [GROUP_DENIED, TRANSACTION_DENIED, CLUSTER_DENIED, "PERMISSION_DENIED"]
    assert user.errors("OffsetCommit", 2) == user.produce_idempotently(old, 1) == user.produce_idempotently(new, 1) == []

    node.stop()
    flip_batch(segment(node, "varve.owners"), 0, RECORD)
    node.start()
    assert attack() == [COORDINATOR_NOT_AVAILABLE, COORDINATOR_NOT_AVAILABLE, STORAGE_ERROR, "UNAVAILABLE"]
    node.stop()
    assert "goes to the next user" in node.run("log", "repair", "varve.owners", "--dry-run").stdout


def test_coordinators_protect_their_state_until_they_can_read_it(folder):
    node = start(folder, "append")
    user = User(node, "neighbour")
    user.request_ok("OffsetCommit", 2, committed_offset=7)
    producer = user.producer()
    node.stop()
    restorations = [make_unreadable(node, topic) for topic in ("__transaction_state", "__consumer_offsets")]
    node.start()
    assert User(node).produce_idempotently(producer, 0) == [STORAGE_ERROR]
    for restore in restorations:
        restore()
    user = User(node, "neighbour")
    node.wait_until("the coordinators", lambda: not user.errors("OffsetFetch", 1) and not user.errors("ListTransactions", 0))
    assert user.request_ok("OffsetFetch", 1)["topics"][0]["partitions"][0]["committed_offset"] == 7
    assert User(node).produce_idempotently(producer, 0) == [CLUSTER_DENIED]
    user.request_ok("AddPartitionsToTxn", 0, **producer)


def test_principals_that_cannot_be_read_keep_their_names(folder):
    node = Node(folder, {"kafka.listen": f"127.0.0.1:{free_port()}", "kafka.anonymous": "append"})
    node.run("log", "topic", "create", "orders")
    node.run("access", "add", "shop", "--right=append", "--group=billing")
    for words in (["add", "other", "--right=read"], ["revoke", "other"]):
        node.run("access", *words)
    flip_batch(segment(node, "varve.access"), -1, RECORD)
    shutil.rmtree(node.data / "projections/access")
    node.start()
    assert User(node).errors("OffsetCommit", 2) == [COORDINATOR_NOT_AVAILABLE]
    assert "varve.access cannot be read" in health(node)["access"]["reason"]
    node.stop()
    assert "whose revocation is lost" in node.run("log", "repair", "varve.access", "--dry-run").stdout
    assert "run `varve recover` first" in node.run("log", "repair", "varve.access", code=65).stderr
    node.run("log", "repair", "varve.access", "--yes")
    assert "revoke it again" in node.run("replay", "--projection", "access", "--accept-loss").stderr


def test_a_revocation_after_old_damage_leaves_the_other_principals(folder):
    with Node(folder).start() as node:
        secrets = [access(node, "add", name, "--right=manage") for name in ("anna", "ben")]
        # The node reads its own new events in the background, and would find the damage before the revocation.
        node.settle()
        flip(segment(node, "varve.access"), RECORD)
        revocation = node.run("access", "revoke", "anna", code=None)
        assert [api(node, secret, path="/overview")[0] for secret in secrets] == [401, 200]
        assert revocation.returncode == 0


@pytest.mark.parametrize("lost", [["orders", "invoices"], ["orders"]], ids=["second-partition", "beginning"])
def test_a_transaction_that_has_lost_a_part_of_its_state_is_aborted_as_a_whole(folder, lost):
    node = start(folder, "manage")
    user = User(node)
    assert not user.create("invoices")
    producer = user.producer()
    for topic in lost:
        user.request_ok("AddPartitionsToTxn", 0, name=topic, **producer)
        assert not user.produce(b"half", topic, **producer)
    node.stop()
    flip_batch(segment(node, "__transaction_state"), -1, RECORD)
    node.run("log", "repair", "__transaction_state", "--yes")
    node.start()
    user = User(node)
    assert user.errors("EndTxn", 0, committed=True, **producer) == [INVALID_PRODUCER_EPOCH]
    assert user.errors("AddPartitionsToTxn", 0, **producer) == [INVALID_PRODUCER_EPOCH]
    user.producer()
    for topic in lost:
        partition = user.request_ok("Fetch", 4, name=topic, isolation_level=1)["topics"][0]["partitions"][0]
        assert [aborted["producer_id"] for aborted in partition["aborted_transactions"]] == [producer["producer_id"]]


def test_another_spelling_of_a_name_does_not_reach_its_state(folder):
    user = User(start(folder, "manage"))
    for name, other in [("\u00f6l", "o\u0308l"), ("K", "\u212a")]:
        user.request_ok("OffsetCommit", 2, group_id=name, committed_offset=3)
        producer = user.producer(transactional_id=name)
        assert user.errors("OffsetCommit", 2, group_id=other) == [INVALID_GROUP_ID]
        assert user.errors("DeleteGroups", 0, group_ids=[other]) == [INVALID_GROUP_ID]
        assert user.errors("InitProducerId", 0, transactional_id=other) == [INVALID_REQUEST]
        assert user.errors("JoinGroup", 5, group_instance_id=other, session_timeout_ms=60_000) == [INVALID_REQUEST]
        assert user.errors("ConsumerGroupHeartbeat", 1, member_id=other) == [INVALID_REQUEST]
        assert user.request_ok("OffsetFetch", 1, group_id=name)["topics"][0]["partitions"][0]["committed_offset"] == 3
        user.request_ok("AddPartitionsToTxn", 0, transactional_id=name, **producer)


@pytest.mark.needs("root", "loop")
def test_a_write_that_hangs_is_reported(folder):
    disk = LoopDisk(folder / "data", 64 << 20)
    with start(folder, "manage") as node, concurrent.futures.ThreadPoolExecutor(1) as executor:
        with disk.frozen():
            produced = executor.submit(User(node).produce, b"slow")
            node.wait_until("the report", lambda: "has not returned" in (health(node)["log"].get("reason") or ""))
            assert not node.is_ready() and node.metrics()["varve_log_write_stalled_seconds"] > 0
            node.wait_for_lines("write to the log does not return")
        assert not produced.result(PATIENCE)
        node.wait_until("the recovery", node.is_ready)
        assert node.settle().metrics()["varve_log_write_stalled_seconds"] == 0


def test_a_lost_revocation_does_not_undo_a_rotation_and_is_not_for_managers_to_accept(folder):
    with Node(folder).start() as node:
        old = access(node, "add", "anna", "--right=manage")
        access(node, "revoke", "anna")
        new = access(node, "add", "anna", "--right=manage")
        remote = [f"--node=http://127.0.0.1:{node.admin_port}", f"--token-file={folder}/token"]
        (folder / "token").write_text(new)
        replay = ["replay", "--projection=access", "--accept-loss"]
        assert "needs the permission node" in node.run(*replay, *remote, code=77).stderr
        node.stop()
        flip_batch(segment(node, "varve.access"), 1, RECORD)
        node.run("log", "repair", "varve.access", "--yes")
        node.run(*replay)
        node.start()
        assert [api(node, secret, path="/overview")[0] for secret in (old, new)] == [401, 200]

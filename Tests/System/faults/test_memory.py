"""The memory that one user can make the Kafka port hold, and what is left to the others."""

import struct

import pytest

from ..harness import Node
from .test_access import KafkaUser, access_settings

LOAD_IN_PROGRESS, COMMIT_TOO_LARGE, POLICY_VIOLATION, MEMBER_ID_REQUIRED, GROUP_TOO_LARGE = 14, 28, 44, 79, 81
MIB = 1 << 20
# The coordinators get half as much.
SMALL = {"kafka.request_memory_maximum": "2 MiB"}
LONG = "n" * 2000


def start(folder, settings):
    node = Node(folder, access_settings("none") | settings).start()
    topic = {"name": "t", "num_partitions": 1, "replication_factor": 1, "assignments": [], "configs": []}
    KafkaUser(node, "owner").attempt("CreateTopics", 2, **topic)
    return node


def join(client, group, metadata=b"", version=0):
    values = {"session_timeout_ms": 600_000, "protocol_type": "other", "supported_protocols.name": "range"}
    return client.attempt("JoinGroup", version, group_id=group, metadata=metadata, **values)


def assign(client, group, size):
    """Joins a new group, and returns the errors of an assignment of this size."""
    joined, errors = join(client, group)
    values = {name: joined[name] for name in ("member_id", "generation_id")}
    return errors or client.attempt("SyncGroup", 0, group_id=group, assignment=bytes(size), **values)[1]


def commit(client, group):
    return client.attempt("OffsetCommit", 2, group_id=group, name="t", committed_metadata="m" * 4096)[1]


def subscribe(client, group):
    values = {"member_id": "m", "member_epoch": 0, "rebalance_timeout_ms": 60_000, "topic_partitions": []}
    values |= dict.fromkeys(["instance_id", "subscribed_topic_regex", "server_assignor"])
    topics = [f"{index}{LONG}" for index in range(50)]
    return client.attempt("ConsumerGroupHeartbeat", 1, group_id=group, subscribed_topic_names=topics, **values)[1]


def begin(client, name):
    return client.attempt("InitProducerId", 0, transactional_id=name, transaction_timeout_ms=60_000)[1]


# A request that makes the node keep something under a new name; its errors before the limit and at the limit.
GROWTH = {
    "metadata": (lambda client, name: join(client, name, bytes(100_000))[1], [], GROUP_TOO_LARGE),
    "pending members": (lambda client, name: join(client, name + LONG, version=4)[1], [MEMBER_ID_REQUIRED], GROUP_TOO_LARGE),
    "assignments": (lambda client, name: assign(client, name, 100_000), [], GROUP_TOO_LARGE),
    "subscriptions": (subscribe, [], GROUP_TOO_LARGE),
    "offsets": (lambda client, name: commit(client, name + LONG), [], COMMIT_TOO_LARGE),
    "transactional IDs": (lambda client, name: begin(client, name + LONG), [], POLICY_VIOLATION),
}


def fill(client, kind):
    """Returns the number of requests that pass."""
    request, accepted, refused = GROWTH[kind]
    for count in range(100):
        if (errors := request(client, f"{client.user}-{count}")) != accepted:
            assert errors == [refused]
            return count
    pytest.fail("no limit")


@pytest.mark.parametrize("kind", GROWTH)
def test_a_user_fills_only_its_share_of_the_coordinators(folder, kind):
    node = start(folder, SMALL)
    first, second = (fill(KafkaUser(node, user), kind) for user in ("neighbour", "owner"))
    assert first > second > 0
    node.wait_until("the warning", lambda: node.lines("Kafka request exceeds the memory", user="neighbour"))


def test_a_user_at_its_limit_keeps_committing_and_gets_memory_back(folder):
    node = start(folder, SMALL)
    fill(KafkaUser(node, "reader"), "offsets")
    node.kill()
    reader = KafkaUser(start(folder, SMALL), "reader")
    assert (commit(reader, "reader-0" + LONG), commit(reader, "reader-x" + LONG)) == ([], [COMMIT_TOO_LARGE])
    assert reader.attempt("DeleteGroups", 0, group_ids=["reader-0" + LONG])[1] == []
    assert commit(reader, "reader-x" + LONG) == []


def test_a_response_repeats_a_limited_part_of_the_groups(folder):
    reader, groups = KafkaUser(start(folder, {}), "reader"), list("abcde")
    for group in groups:
        assert assign(reader, group, 7 * MIB) == []
    assert reader.attempt("DescribeGroups", 0, groups=groups)[1] == [LOAD_IN_PROGRESS]
    assert reader.attempt("DescribeGroups", 0, groups=groups[-1:])[1] == []


def test_announced_requests_do_not_delay_other_users(folder):
    node = start(folder, {"kafka.request_memory_maximum": "4 MiB"})
    readers = [KafkaUser(node, "reader") for _ in range(6)]
    for reader in readers:
        reader.call("ApiVersions", 0, {})
        # The node reads the announcement while it responds to the request before it.
        reader.socket.sendall(reader.frame("ApiVersions", 0, {}) + struct.pack(">ihhi", MIB, 0, 3, 1))
        assert reader.socket.recv(1)
    writer = KafkaUser(node, "neighbour")
    batch = writer.batch()
    batch["plain"][0]["value"] = bytes(200_000)
    assert writer.attempt("Produce", 3, transactional_id=None, acks=1, timeout_ms=60_000, name="t", records=batch)[1] == []
    # Without a share for each user, the request passes only once the node has closed stalled connections.
    assert node.settle().lines("idle Kafka connection closed") == []

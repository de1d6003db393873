"""Tables that cannot get all events, because a repair has left a gap."""

import shutil

import pytest
from confluent_kafka import Producer

from ..files.files_node import BAD_DATA
from ..harness import PATIENCE, Node
from ..kafka.broker import Broker
from .test_principals import access, api
from .test_tables import flip, replace_folder, wait_until_ready
from .test_unseen_events import give_foreign_events


def lose(node, topic, content):
    """Has a repair remove the last batch with this content."""
    segment = next((node.data / "log" / f"{topic}-0").glob("*.log"))
    flip(segment, segment.read_bytes().rindex(content))
    node.run("log", "repair", topic, "--yes")


@pytest.mark.parametrize("is_last", [True, False])
def test_no_principal_is_served_beyond_a_gap(folder, is_last):
    with Node(folder) as node:
        anna, ben = (access(node, "add", name, "--right=manage") for name in ("anna", "ben"))
        replace_folder(node.data / "projections", folder / "earlier")
        access(node, "revoke", "anna")
        if not is_last:
            access(node, "add", "carl")
        lose(node, "varve.access", b"anna")
        replace_folder(folder / "earlier", node.data / "projections")
        node.start().wait_for_lines("which a repair has removed")
        assert api(node, anna, path="/overview")[0] == 401
        assert "--accept-loss" in node.run("replay", "--projection=access", code=BAD_DATA).stderr
        node.run("replay", "--projection=access", "--accept-loss")
        node.wait_until("the principals", lambda: "ben" in node.run("access", "list", code=None).stdout)
        assert api(node, ben)[0] == 200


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
        node.run("log", "migrate", "to-kafka", *kafka, f"--set=cluster.bootstrap.secret={'s' * 32}")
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

    with Node(folder) as node:
        give_foreign_events(node, write)
        assert "from 4 offsets" in node.run("replay", "--projection=cluster").stdout
        node.run("cluster", "init", "lake")
        shutil.rmtree(node.data / "projections")
        wait_until_ready(node.start())
        assert "lake" in node.run("cluster", "status").stdout

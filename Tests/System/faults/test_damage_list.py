"""The list of damage of a single node: it outlasts restarts, and drives the health and the repairs."""

from random import randbytes

import pytest

from ..files.files_node import ISSUES_FOUND, FilesNode, read, write
from ..files.packs import UNPACKED
from ..files.test_disks import start
from ..harness import Node
from .test_flipped_bits import RECORD, flip, health, segment

CODING = {"files.data_chunks": 2, "files.parity_chunks": 1, "files.checkpoint_interval": "200ms"}


def wait_for_health(node):
    node.wait_until("good health", lambda: node.command("files", "health-check", code=None).stdout == "OK\n")


def test_a_corrupt_chunk_is_reported_after_a_restart_and_repaired_without_an_operator(folder):
    with FilesNode.with_disks(folder, 3, CODING) as node:
        node.store("/file", randbytes(UNPACKED))
        flip(node.chunks("d1")[0], 10_000)
        node.files("verify", "--deep", code=ISSUES_FOUND)
        assert "1 stripe lacks chunks" in node.files("health-check", code=ISSUES_FOUND)
        write(node.data / "damage", b"garbage\n" + read(node.data / "damage"))
        assert node.start().lines("list of damage is incomplete")
        wait_for_health(node)
        node.verify_and_stop()
        assert read(node.data / "damage") == b""


@pytest.mark.needs("root", "fuse")
def test_damaged_markers_packs_and_indexes_heal(folder):
    with start(folder, 3, CODING) as node:
        # Each run has a pack of its own.
        for number in range(3):
            write(folder / f"mnt/{number}", randbytes(60_000))
            node.stop()
            node.start()
        node.wait_until("the indexes", lambda: len(list(folder.glob("d0/packs-v2/*.index"))) == 3)
        node.settings["files.scrub.interval"] = "1s"
        node.stop()
        marker, (flipped, cut, deleted) = folder / "d0/.wormfs_disk.json", sorted(folder.glob("d0/packs-v2/*.pack"))
        flip(marker, read(marker).index(b'"d0"') + 2)
        flip(flipped, 1000)
        flip(flipped.with_suffix(".index"), 10)
        write(cut, read(cut)[:1000])
        deleted.unlink()
        node.start().wait_for_lines("scrub finished", depth="deep")
        wait_for_health(node)
        node.verify_and_stop()


def test_damage_in_the_log_is_reported_across_restarts_until_it_is_gone(folder):
    def damaged():
        return {topic for topic in "ab" if f"segment/{topic}-0/0 " in (node.data / "damage").read_text()}

    with Node(folder, {"event_log.maintenance_interval": "1s"}) as node:
        for topic in "ab":
            node.run("log", "topic", "create", topic, "--segment-bytes=4KiB")
            node.run("log", "append", topic, "--batch=1", input=("x" * 1000 + "\n") * 12)
            flip(segment(node, topic), RECORD)
        node.start().wait_for_lines("scrub finished", damaged_partitions="2")
        node.stop()
        node.settings["event_log.scrub.rate"] = 0
        assert "damaged" in health(node.start())["log"]["reason"]
        node.wait_for_lines("scrub found damage", count=2)
        assert damaged() == {"a", "b"}
        node.run("log", "topic", "delete", "a", "--yes")
        node.stop()
        assert damaged() == {"b"}
        node.run("log", "repair", "b", "--yes")
        node.start().wait_until("the end of the report", lambda: not damaged() and not health(node)["log"].get("reason"))

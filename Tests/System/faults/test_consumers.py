"""Consumers of a partition that has lost its end."""

import json
import shutil

from ..harness import Node


def test_positions_beyond_the_end_go_back_before_the_next_append(folder):
    node = Node(folder)
    partition, backup = node.data / "log/jobs-0", folder / "backup"

    def append(count):
        node.run("log", "append", "jobs", input="job\n" * count)

    node.run("log", "topic", "create", "jobs")
    append(2)
    shutil.copytree(partition, backup)
    append(2)
    for consumer, position in [("behind", "1"), ("ahead", "4")]:
        node.run("log", "consumers", "commit", consumer, "jobs", position)
    shutil.rmtree(partition)
    backup.rename(partition)
    append(3)
    positions = map(json.loads, node.run("log", "consumers", "list", "--json").stdout.splitlines())
    assert {entry["consumer"]: entry["position"] for entry in positions} == {"behind": 1, "ahead": 2}

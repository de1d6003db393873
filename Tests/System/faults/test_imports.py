"""Imports of faulty exports, and their repetition, neither lose nor double a record."""

import json
import re

from ..files.files_node import BAD_DATA, USAGE
from ..harness import Node
from .test_flipped_bits import RECORD, flip_batch, segment

UNAVAILABLE, TEMPORARY_FAILURE = 69, 75
VALUES = [str(number) for number in range(1200)]


def export(node, topic):
    return node.run("log", "export", topic).stdout.splitlines()


def load(node, lines, *options, code=0):
    return node.run("log", "import", "--create", *options, input="\n".join(lines), code=code)


def beginning(lines, records):
    """An export that leaves a topic as an interrupted import does."""
    return [*lines[: records + 1], json.dumps({"varve_export_end": 1, "records": records})]


def test_a_faulty_export_imports_nothing_and_a_repetition_keeps_its_placement(folder):
    with Node(folder).start() as node:
        node.run("log", "topic", "create", "jobs")
        node.run("log", "append", "jobs", input="\n".join(VALUES))
        lines = export(node, "jobs")
        for faulty in (lines[:100] + lines[101:], lines[:-1], [*lines[:900], "{", *lines[901:]]):
            load(node, faulty, "--topic=copy", code=BAD_DATA)
        node.run("log", "topic", "describe", "copy", code=BAD_DATA)
        for topic, first, other in [("copy", [], ["--by-key"]), ("keyed", ["--by-key"], [])]:
            load(node, beginning(lines, 500), "--topic", topic, *first)
            assert "resume it in the same way" in load(node, lines, "--topic", topic, *other, code=USAGE).stderr
            assert "500 already imported" in load(node, lines, "--topic", topic, *first).stdout
            assert node.run("log", "cat", topic, "--value-only").stdout.split() == VALUES


def test_a_repeated_import_warns_of_records_that_are_gone(folder):
    with Node(folder) as node:
        node.run("log", "topic", "create", "jobs")
        node.run("log", "append", "jobs", input="\n".join(VALUES))
        lines = export(node, "jobs")
        load(node, lines, "--topic=copy")
        assert "warning" not in load(node, lines, "--topic=copy").stderr
        flip_batch(segment(node, "copy"), 1, RECORD)
        node.run("log", "repair", "copy", "--yes")
        node.run("log", "append", "copy", input="\n".join(VALUES))
        assert "copy may lack records" in load(node, lines, "--topic=copy").stderr


def interrupt_import(node, topic):
    """Interrupts an import into `topic` after its first batch, and returns the lines of its export."""
    node.run("log", "topic", "create", "jobs")
    node.run("log", "append", "jobs", input="\n".join(VALUES))
    lines = export(node, "jobs")
    (node.folder / "export").write_text("\n".join(lines))
    node.run("log", "topic", "create", topic, "--segment-bytes=8KiB", "--batch-bytes-maximum=4KiB", "--record-bytes-maximum=1KiB")
    # The second batch begins a segment, which fails at the snapshot. An import leaves the same after an error as after a kill.
    obstacle = segment(node, topic).with_name(f"{500:020}.snapshot")
    obstacle.mkdir()
    assert node.run("log", "import", "export", "--topic", topic, code=None).returncode != 0
    obstacle.rmdir()
    assert node.run("log", "cat", topic, "--value-only").stdout.split() == VALUES[:500]
    return lines


def test_an_import_that_was_interrupted_is_reported_until_it_is_repeated(folder):
    def reports():
        commands = ["status", "log topic list", "log topic describe copy", "log verify", "log export copy"]
        results = [node.run(*line.split()) for line in commands]
        return {"into copy is not finished" in result.stdout + result.stderr for result in results}

    with Node(folder) as node:
        lines = interrupt_import(node, "copy")
        node.start().wait_for_lines("import is not finished", topic="copy")
        assert reports() == {True}
        assert "with the same file" in load(node, export(node, "jobs"), "--topic=copy", code=BAD_DATA).stderr
        load(node, lines, "--topic=copy")
        assert reports() == {False}
        assert node.run("log", "cat", "copy", "--value-only").stdout.split() == VALUES


def test_a_node_does_not_use_a_part_of_its_events(folder):
    with Node(folder) as node:
        interrupt_import(node, "sync")
        refusal = node.run("cluster", "init", "lake", code=BAD_DATA).stderr
        assert "into sync is not finished" in refusal
        failure = node.run("serve", "--set=admin.listen=127.0.0.1:0", code=UNAVAILABLE).stderr
        assert "into sync is not finished" in failure and "repeat `varve log import`" in failure
        node.run(*re.search(r"`varve (log consumers remove .*)`", refusal)[1].split())
        node.run("cluster", "init", "lake")


def test_the_events_of_one_domain_are_not_imported_into_another(folder):
    with Node(folder) as node:
        node.run("access", "add", "anna")
        assert "would stop the tables" in load(node, export(node, "varve.access"), "--topic=sync", code=USAGE).stderr


def test_an_import_into_a_topic_of_the_node_is_resumed(folder):
    with Node(folder) as node:
        node.run("log", "topic", "create", "jobs")
        node.run("log", "append", "jobs", input="\n".join(VALUES))
        lines = export(node, "jobs")
        load(node, beginning(lines, 500), "--topic=sync")
        assert "700 records imported" in load(node, lines, "--topic=sync").stdout


def test_a_gap_in_the_events_of_a_node_must_be_accepted(folder):
    with Node(folder / "old") as old, Node(folder / "new") as new:
        for words in (["add", "anna"], ["revoke", "anna"], ["add", "ben"]):
            old.run("access", *words)
        flip_batch(segment(old, "varve.access"), 1, RECORD)
        old.run("log", "repair", "varve.access", "--yes")
        exported = old.run("log", "export", "varve.access")
        assert "has lost records in a repair, the first at offset 1" in exported.stderr
        lines = exported.stdout.splitlines()
        assert "lacks the event at offset 1" in load(new, lines, code=BAD_DATA).stderr
        assert "2 records imported" in load(new, lines, "--accept-loss").stdout


def test_the_state_of_kafka_clients_is_not_written_beside_a_node(folder):
    with Node(folder).start() as node:
        node.run("log", "topic", "create", "jobs")
        for topic in ("__consumer_offsets", "__transaction_state"):
            assert "only the node writes" in node.run("log", "append", topic, "x", code=USAGE).stderr
            assert "stop the node" in load(node, export(node, "jobs"), "--topic", topic, code=TEMPORARY_FAILURE).stderr


def test_export_fails_if_the_first_segment_is_lost(folder):
    node = Node(folder)
    node.run("log", "topic", "create", "jobs", "--segment-bytes=4KiB")
    node.run("log", "append", "jobs", "--batch=10", input=f"{'x' * 100}\n" * 100)
    first, second, *_ = sorted(node.data.glob("log/jobs-0/*.log"))
    first.unlink()

    def check():
        for words in (["export"], ["cat"], ["export", "--from=1d"], ["cat", "--from=0"]):
            assert "no segment before offset" in node.run("log", *words, "jobs", code=65).stderr
        assert len(node.run("log", "cat", "jobs", f"--from={int(second.stem)}").stdout.splitlines()) == 100 - int(second.stem)

    check()
    node.start()
    check()
    node.stop()
    node.run("log", "repair", "jobs", "--yes")
    node.run("log", "export", "jobs")

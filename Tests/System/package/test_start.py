"""The parts of an unattended start or upgrade that need no package."""

import shlex

import pytest

from ..harness import Node

BAD_DATA = 65
# The intact manifests of a new log in other formats.
MANIFEST = "varve partition manifest {}\npartition 0\nfirst_segment 0\ncompacted_end 0\naborted_crc32c 0\ncrc32c {}\n"
OLDER, NEWER = MANIFEST.format(1, 2380619502), MANIFEST.format(5, 2510764568)


def state(directory):
    return {path: (path.stat().st_mtime_ns, path.is_file() and path.read_bytes()) for path in [directory, *directory.rglob("*")]}


@pytest.mark.parametrize("age", ["an older", "a newer"])
def test_a_data_directory_of_another_format_is_refused_and_left_untouched(folder, age):
    node = Node(folder)
    node.run("cluster", "init", "lake")
    for manifest in node.data.glob("log/*/manifest"):
        manifest.write_text(OLDER if age == "an older" else NEWER)
    if age == "a newer":
        (node.data / "log/__varve-0/manifest").unlink()
    before = state(node.data)
    for line in (
        "serve",
        "config check",
        "log cat cluster",
        "log topic create jobs",
        "log topic create jobs --log data/log",
        "log repair cluster",
        "replay",
        "backup create backups",
        "recover --yes --set 'files.disks={a: {path: a}}'",
    ):
        assert f"was written by {age} version of Varve" in node.run(*shlex.split(line), code=BAD_DATA).stderr, line
        assert state(node.data) == before, line


def test_a_damaged_version_is_not_taken_for_another_format(folder):
    node = Node(folder)
    node.run("log", "topic", "create", "jobs")
    manifest = node.data / "log/__varve-0/manifest"
    intact = manifest.read_text()
    manifest.write_text(intact.replace("manifest 4", "manifest 5"))
    node.run("log", "append", "jobs", "first")
    assert manifest.read_text() == intact


def test_config_check_refuses_what_a_start_refuses_and_writes_nothing(folder):
    node = Node(folder)
    node.run("config", "check")
    conflict = ["event_log.engine=kafka", "event_log.kafka.brokers=host:9092", "kafka.listen=127.0.0.1:9092"]
    for settings in (["lisen=1"], [f"cluster.bootstrap.secret={'s' * 32}", *conflict], ["cluster.bootstrap.nodes=n1=host"]):
        assert settings[-1].split("=")[0] in node.run("config", "check", *(f"--set={text}" for text in settings), code=78).stderr
    assert "no client has access" in node.run("config", "check", "--set=kafka.listen=127.0.0.1:9092", code=78).stderr
    assert list(folder.iterdir()) == []

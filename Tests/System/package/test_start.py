"""The parts of an unattended start or upgrade that need no package."""

from ..harness import Node, run
from . import releases


def test_data_of_earlier_releases_opens(folder):
    archives = list(releases.ARCHIVES.iterdir())
    assert archives
    for archive in archives:
        node = Node(folder / archive.name, releases.SETTINGS)
        run(["tar", "--extract", "--file", archive], cwd=node.folder)
        node.start().wait_until("readiness", node.is_ready)
        releases.check(node)
        node.stop()


def test_config_check_refuses_what_a_start_refuses_and_writes_nothing(folder):
    node = Node(folder)
    node.run("config", "check")
    for settings in (["lisen=1"], ["follow.node=127.0.0.1:1", "kafka.listen=127.0.0.1:0"], ["cluster.bootstrap.node=n1"]):
        assert settings[-1].split("=")[0] in node.run("config", "check", *(f"--set={text}" for text in settings), code=78).stderr
    assert list(folder.iterdir()) == []

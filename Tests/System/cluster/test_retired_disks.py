"""Retired disks in a cluster."""

from ..harness import wait
from .files import FilesCluster


def test_an_outdated_configuration_does_not_bring_retired_disks_into_a_cluster(folder):
    disks = {name: {"path": folder / name} for name in "abcd"}
    with FilesCluster(folder, 1, {"files.disks": disks, "files.data_chunks": 2, "files.parity_chunks": 1}) as cluster:
        node = cluster.nodes[0].start()
        for change in (("retire", "a"), ("add", "a", folder / "successor"), ("retire", "d")):
            node.run("files", "disk", *change)
        node.stop()
        cluster.start()
        remedies = (f"set the path in files.disks to {folder}/successor", "remove the disk from files.disks")
        wait("both refusals", lambda: all(remedy in node.process.output() for remedy in remedies))
        assert not {f"{folder}/a", f"{folder}/d"} & {disk["path"] for disk in cluster.objects("disk", "list")}


def test_retiring_leaves_disks_on_two_nodes(folder):
    with FilesCluster(folder) as cluster:
        cluster.start().wait_for_disks()
        *first, last = sorted(disk["name"] for disk in cluster.objects("disk", "list") if not disk["name"].startswith("n1:"))
        for name in first:
            cluster.leader().run("files", "disk", "retire", name)
        assert "one node would have all content" in cluster.leader().run("files", "disk", "retire", last, code=None).stderr

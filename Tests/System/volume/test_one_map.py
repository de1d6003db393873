"""Volume servers that report to the nodes of a cluster."""

import json

import pytest

from ..cluster.test_services import on_leader, succeed
from ..harness import VARVE, Cluster, free_port, wait
from ..harness.seaweedfs import Master, VolumeServer

TOKEN = "a-token-for-this-test"


@pytest.mark.any_engine
def test_one_table_has_the_volumes_of_all_servers(folder):
    def settings(node):
        return {"grpc.listen": f"{node.host}:{free_port()}", "access.tokens": {"volumes": {"token": TOKEN, "right": "node"}}}

    def servers_on(node):
        return sorted(json.loads(line)["server"] for line in succeed(node, "volumes", "list", "--json").stdout.splitlines())

    (folder / "token").write_text(TOKEN)
    master, servers = Master(folder / "master"), []
    with Cluster(folder, 2, settings).start() as cluster:
        for name, node in zip(("one", "two"), cluster.nodes):
            flags = [f"-id={name}", "-eventLog=map", f"-eventNode={node.settings['grpc.listen']}", "-preStopSeconds=0"]
            servers.append(VolumeServer(folder / name, [VARVE, "volume"], master, *flags, f"-eventNode.tokenFile={folder}/token"))
        master.ask("/vol/grow?count=2&replication=001")
        for node in cluster.nodes:
            wait("all volumes", lambda node=node: servers_on(node) == ["one", "one", "two", "two"])
        servers[0].process.stop()
        on_leader(cluster, "volumes", "forget", "one")
        for node in cluster.nodes:
            wait("the other server", lambda node=node: servers_on(node) == ["two", "two"])
            assert "volumes." in succeed(node, "replay", "--verify").stdout

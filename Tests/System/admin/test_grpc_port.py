"""Clients that reach a node's log through its gRPC port."""

import contextlib

import grpc
import pytest

from ..harness import PATIENCE, Node, free_port
from ..harness.certificates import Authority
from .api import principals, token

TOKENS = principals(ops={"right": "manage"}, reader={"right": "read"}, follower={"right": "node"})


class GRPCNode(Node):
    def __init__(self, folder, settings=None):
        self.address = f"127.0.0.1:{free_port()}"
        super().__init__(folder, {"grpc.listen": self.address, "access.tokens": TOKENS} | (settings or {}))


def test_a_client_needs_tls_and_a_token_with_the_right(folder):
    def create_topic(channel, name):
        # A request with only the name `jobs`.
        call = channel.unary_unary("/varve.log.v1.Log/CreateTopic")
        call(b"\n\x04jobs", metadata=[("authorization", f"Bearer {token(name)}")], timeout=PATIENCE)

    authority = Authority(folder / "authority")
    node = GRPCNode(folder, authority.settings("grpc")).start()
    with open(authority.certificate, "rb") as file:
        credentials = grpc.ssl_channel_credentials(file.read())
    with grpc.secure_channel(node.address, credentials) as secure, grpc.insecure_channel(node.address) as plain:
        refused = [(plain, "ops", "UNAVAILABLE"), (secure, "unknown", "UNAUTHENTICATED"), (secure, "reader", "PERMISSION_DENIED")]
        for channel, name, code in refused:
            with pytest.raises(grpc.RpcError, match=code):
                create_topic(channel, name)
        create_topic(secure, "ops")
    assert "jobs" in node.run("log", "topic", "list").stdout


def test_a_follower_has_the_tables_of_its_leader_after_both_were_killed(varve, folder):
    def wait_for_position(position):
        name = 'varve_projection_position{projection="cluster",partition="0"}'
        follower.wait_until(f"position {position}", lambda: follower.metrics().get(name) == position)

    def rows(node):
        with contextlib.closing(node.tables("cluster")) as tables:
            names = [name for (name,) in tables.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
            names = [name for name in names if not name.startswith(("varve_", "sqlite_"))]
            return "\n".join(sorted(f"{name} {row}" for name in names for row in tables.execute(f'SELECT * FROM "{name}"')))

    varve.enter("cluster init lake")
    varve.enter("cluster node join alpha --address /ip4/10.0.0.1/tcp/4001")
    leader = GRPCNode(folder).start()
    follower = Node(folder / "second", {"follow.node": leader.address, "follow.token": token("follower")}).start()
    wait_for_position(2)
    leader.kill()
    varve.enter("cluster node join beta --address /dns4/beta/tcp/4001")
    leader.start()
    wait_for_position(3)
    follower.kill()
    leader.stop()
    varve.enter("cluster policy set /films --data-chunks 6 --parity-chunks 3")
    follower.start()
    leader.start()
    wait_for_position(4)
    follower.stop()
    leader.stop()
    assert rows(leader) == rows(follower) and "beta" in rows(leader) and "films" in rows(leader)

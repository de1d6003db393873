"""Clients that reach a node's log through its gRPC port."""

import grpc
import pytest

from ..harness import PATIENCE, Node, free_port
from ..harness.certificates import Authority
from .api import principals, token

TOKENS = principals(ops={"right": "manage"}, reader={"right": "read"}, root={"right": "node"})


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

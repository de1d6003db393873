"""The HTTP and gRPC ports of followers, which relay their connections to the leader."""

import http.client
import socket
from contextlib import closing

from ..harness import PATIENCE, free_port, wait
from ..harness.cluster import Cluster
from .history import TOPIC, LogClient


def settings(node):
    node.grpc, node.sync = f"{node.host}:{free_port()}", (node.host, free_port())
    return {
        "grpc.listen": node.grpc,
        "access.anonymous": "manage",
        "sync.http.listen": "{}:{}".format(*node.sync),
        "sync.files.store": "none",
        "sync.trial_accounts": True,
        "sync.http.access_log": "info",
        "topics": {TOPIC: {}},
    }


def test_every_node_serves_every_port_through_a_failover(folder):
    with Cluster(folder, 3, settings) as cluster:
        cluster.start()
        leader, follower = cluster.leader(), cluster.followers()[0]
        # These are larger than the window of a stream.
        values = [character * 900_000 for character in "abc"]
        with closing(LogClient(follower.grpc)) as client:
            assert [client.append(value, PATIENCE) for value in values] == [0, 1, 2]
            responses = client.responses("Read", {"topic": TOPIC}, PATIENCE, None)
            assert [record.value.decode() for response in responses for record in response.records] == values

        # The server sees the client's address, and answers a client that has finished sending.
        with socket.create_connection(follower.sync, PATIENCE, ("127.0.0.77", 0)) as client:
            client.sendall(b"GET /nowhere HTTP/1.1\r\nHost: varve\r\n\r\n")
            client.shutdown(socket.SHUT_WR)
            assert client.makefile("rb").read().startswith(b"HTTP/1.1 401 ")
        leader.wait_for_lines("127.0.0.77")
        wait("the relays to end", lambda: follower.metrics()["varve_relay_connections"] == 0)

        # A connection to the former leader ends, and new ones get to the next.
        with socket.create_connection(follower.sync, PATIENCE) as idle:
            idle.sendall(b"GET /healthz HTTP/1.1\r\nHost: varve\r\n\r\n")
            assert idle.recv(65536).startswith(b"HTTP/1.1 200 ")
            leader.kill()
            while idle.recv(65536):
                pass
        for node in cluster.running:

            def is_ready(node=node):
                with closing(http.client.HTTPConnection(*node.sync, timeout=PATIENCE)) as client:
                    client.request("GET", "/readyz")
                    return client.getresponse().status == 200

            wait("the next leader's server", is_ready, ignoring=(OSError,))
            with closing(LogClient(node.grpc)) as client:
                assert client.end() == 3

"""Followers relay the connections of a port that only the leader can serve: here a sync server with trial accounts."""

import http.client
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from ..harness import PATIENCE, free_port, wait
from ..harness.cluster import Cluster


def settings(node):
    node.sync = (node.host, free_port())
    return {
        "sync.http.listen": "{}:{}".format(*node.sync),
        "sync.blobs.store": "none",
        "sync.trial_accounts": True,
        "listeners.access_log": "info",
    }


@pytest.mark.any_engine
def test_every_node_serves_a_relayed_port_through_a_failover(folder):
    with Cluster(folder, 3, settings, fails_over=True) as cluster:
        cluster.start()
        leader, follower = cluster.leader(), cluster.followers()[0]
        # The requests and the responses are each larger than the window of a stream.
        request, count = b"OPTIONS / HTTP/1.1\r\nHost: varve\r\nX-Padding: " + b"x" * 400 + b"\r\n\r\n", 4000
        with socket.create_connection(follower.sync, PATIENCE) as client, ThreadPoolExecutor() as pool:
            responses = pool.submit(client.makefile("rb").read)
            client.sendall(request * count)
            wait("the relay", lambda: follower.metrics()["varve_relay_connections"] == 1)
            client.shutdown(socket.SHUT_WR)
            assert responses.result().count(b"HTTP/1.1 204 ") == count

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

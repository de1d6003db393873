"""The limit on concurrent reads of records."""

import contextlib
import http.client

from ..harness import PATIENCE, Node
from .api import PREFIX, principals, send, token

SHARE = 4


@contextlib.contextmanager
def stream(node, target):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=PATIENCE)) as connection:
        connection.request("GET", PREFIX + target, headers={"Authorization": f"Bearer {token('slow')}"})
        response = connection.getresponse()
        assert response.status == 200
        yield response


def test_slow_readers_use_up_only_their_own_share(folder):
    def status(target, name="slow"):
        return send(node.admin_port, "GET", f"{PREFIX}/topics/small/{target}", name).status

    tokens = principals(slow={"right": "read"}, other={"right": "read"})
    with Node(folder, {"access.tokens": tokens}).start() as node, contextlib.ExitStack() as following:
        for topic in ("small", "large"):
            node.run("log", "topic", "create", topic)
        node.run("log", "append", "small", "first")
        # The topic is larger than the buffers of a connection, so the node waits for the clients.
        node.run("log", "append", "large", input=("x" * 500_000 + "\n") * 24)
        followers = [following.enter_context(stream(node, "/topics/small/records?follow=true")) for _ in range(SHARE + 1)]
        assert all(b"first" in follower.readline() for follower in followers)

        with contextlib.ExitStack() as reading:
            for target in ("records", "export", "dump?records=true", "records?follow=true"):
                reading.enter_context(stream(node, f"/topics/large/{target}"))
            assert [status(target) for target in ("records", "export", "dump")] == [429] * 3
            assert status("records", "other") == 200
            assert "first" in node.run("log", "cat", "small").stdout
            node.run("log", "append", "small", "second")
        assert all(b"second" in follower.readline() for follower in followers)
        node.wait_until("a free place", lambda: status("records") == 200)

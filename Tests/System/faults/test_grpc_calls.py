"""Clients of the gRPC port that leave their calls unfinished."""

import socket

import pytest

from ..harness import PATIENCE, Node
from .test_access import access_settings, port, token
from .test_descriptors import LimitedNode

DATA, HEADERS, SETTINGS, WINDOW_UPDATE = 0, 1, 4, 8
END_STREAM, ACKNOWLEDGED, END_HEADERS = 1, 1, 4
APPEND = "/varve.log.v1.Log/Append"


class Connection:
    """An HTTP/2 client that begins messages and never completes them."""

    def __init__(self, number):
        self.socket = socket.create_connection(("127.0.0.1", number), PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.windows, self.initial_window, self.answered, self.stream = {0: 65535}, 65535, set(), -1
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.send(SETTINGS, 0, 0)

    def close(self):
        self.input.close()
        self.socket.close()

    def send(self, kind, flags, stream, payload=b""):
        self.socket.sendall(len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload)

    def receive(self):
        head = self.input.read(9)
        kind, flags, stream = head[3], head[4], int.from_bytes(head[5:], "big")
        payload = self.input.read(int.from_bytes(head[:3], "big"))
        if kind == WINDOW_UPDATE:
            self.windows[stream] += int.from_bytes(payload, "big")
        elif kind == HEADERS and flags & END_STREAM:
            self.answered.add(stream)
        elif kind == SETTINGS and not flags & ACKNOWLEDGED:
            for start in range(0, len(payload), 6):
                if payload[start : start + 2] == b"\0\4":
                    self.initial_window = int.from_bytes(payload[start + 2 : start + 6], "big")
            self.send(SETTINGS, ACKNOWLEDGED, 0)

    def open(self, path, user=None):
        fields = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "x", "content-type": "application/grpc"}
        fields |= {"authorization": f"Bearer {token(user)}"} if user else {}
        self.stream += 2
        self.windows[self.stream] = 0
        block = "".join(f"\0{chr(len(name))}{name}{chr(len(value))}{value}" for name, value in fields.items())
        self.send(HEADERS, END_HEADERS, self.stream, block.encode())
        return self.stream

    def is_buffered(self, path, size, user=None):
        """Sends a message but for its last byte. False if the server has ended the call before."""
        stream = self.open(path, user)
        left = memoryview(b"\0" + size.to_bytes(4, "big") + bytes(size - 1))
        while left and stream not in self.answered:
            if count := min(16384, len(left), self.windows[0], self.initial_window + self.windows[stream]):
                self.send(DATA, 0, stream, bytes(left[:count]))
                self.windows[0] -= count
                self.windows[stream] -= count
                left = left[count:]
            else:
                self.receive()
        return not left


@pytest.fixture(scope="module")
def node(module_folder):
    # An unfinished message must keep its memory for as long as the test needs to send the others.
    return Node(module_folder, access_settings("none") | {"listeners.transfer_timeout": "1h"}).start()


@pytest.mark.parametrize(
    "path", [APPEND, "/grpc.health.v1.Health/Check", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"]
)
def test_large_messages_of_strangers_are_not_read(node, path):
    connection = Connection(port(node, "grpc"))
    assert not connection.is_buffered(path, 4 << 20)
    connection.close()


def test_unfinished_messages_of_one_user_take_half_of_the_budget(node):
    first, second = Connection(port(node, "grpc")), Connection(port(node, "grpc"))
    assert [first.is_buffered(APPEND, 60 << 20, "neighbour") for _ in range(3)] == [True] * 3
    assert not second.is_buffered(APPEND, 4 << 20, "neighbour")
    assert second.is_buffered(APPEND, 4 << 20, "owner")
    first.close()
    node.wait_until("the memory to be returned", lambda: second.is_buffered(APPEND, 4 << 20, "neighbour"))
    second.close()


def test_reflection_streams_do_not_lock_clients_out(folder):
    with LimitedNode(folder, 512, 512).start() as node:
        # Clients have 224 descriptors.
        flood = [Connection(node.ports["grpc"]) for _ in range(260)]
        for connection in flood:
            connection.open("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
        node.wait_until("an eviction", lambda: node.metrics()["varve_client_connection_evictions_total"] > 0)
        node.create_topics(["topic"], 1)
        for connection in flood:
            connection.close()

"""An HTTP client that sends exactly the given bytes. A library would correct malformed requests."""

import contextlib
import http.client
import socket
from typing import NamedTuple

from ..harness import PATIENCE


class Response(NamedTuple):
    status: int
    fields: http.client.HTTPMessage
    body: str


def request(path="/version", *fields, method="GET"):
    return "\r\n".join([f"{method} {path} HTTP/1.1", "Host: localhost", *fields, "", ""])


class RawClient:
    """One connection to the admin port of a node. `tls` is an SSLContext."""

    def __init__(self, node, tls=None):
        self.socket = socket.create_connection((node.admin_host, node.admin_port), PATIENCE)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
        self.input = self.socket.makefile("rb")

    def send(self, text):
        self.socket.sendall(text.encode())
        return self

    def is_closed(self):
        """Waits until the server sends something or closes the connection."""
        with contextlib.suppress(ConnectionResetError):
            return not self.input.peek()
        return True

    def receive(self, has_body=True):
        status, fields = int(self.input.readline().split()[1]), http.client.parse_headers(self.input)
        length = int(fields.get("Content-Length", 0)) if has_body else 0
        body = self.input.read(length)
        assert len(body) == length, "the body was cut short"
        return Response(status, fields, body.decode())

    def get(self, path="/version"):
        return self.send(request(path)).receive()

"""A node that captures a hostile or broken MySQL server."""

import contextlib
import itertools
import socket
import threading
import urllib.error

import pytest

from ..harness import Node, get

GREETING = b"\x0a8.0.0\0\1\0\0\00012345678\0\xff\xf7\x2d\2\0\xff\xdf\x15" + bytes(10) + b"123456789012\0mysql_native_password\0"
SWITCH = b"\xfemysql_native_password\00012345678901234567890\0"
OK, END, COLUMN = bytes(7), b"\xfe\0\0\0\0", b"\0\0\0\0\1a"


def packets(first, *payloads):
    return b"".join(len(data).to_bytes(3, "little") + bytes([number % 256]) + data for number, data in enumerate(payloads, first))


def switch_methods(connection):
    for number in itertools.count(2, 2):
        connection.sendall(packets(number, SWITCH))
        connection.recv(65536)


def announce_more(connection):
    while True:
        connection.sendall(packets(2, *[b"\1\3"] * 256))


def queries(connection):
    """Accepts the login and the session's settings, and yields each other statement."""
    connection.sendall(packets(2, OK))
    while statement := connection.recv(65536):
        if statement[5:].startswith(b"SET "):
            connection.sendall(packets(1, OK))
        else:
            yield statement


def respond(*payloads, repeating=None):
    """A server that responds to the first query with these packets."""

    def serve(connection):
        next(queries(connection), None)
        connection.sendall(packets(1, *payloads))
        while repeating is not None:
            connection.sendall(packets(len(payloads) + 1, *[repeating] * 2560))
        connection.recv(65536)

    return serve


def too_few_columns(connection):
    for _ in queries(connection):
        connection.sendall(packets(1, b"\1", COLUMN, END, b"\0011", END))


# The behaviour after the client's login, the value of canal.statement_timeout, and the cause in the health report.
SERVERS = {
    "endless changes of the method": (switch_methods, None, "more than 8 packets during authentication"),
    "endless authentication data": (announce_more, None, "more than 8 packets during authentication"),
    "silence": (respond(), "200ms", "did not respond in time"),
    "silence within a result": (respond(b"\1", COLUMN, END, b"\0011"), "200ms", "did not respond in time"),
    "endless rows": (respond(b"\1", COLUMN, END, repeating=b"\0011"), "200ms", "did not respond in time"),
    "empty packets": (respond(b"\1", COLUMN, END, repeating=b""), None, "ends too early"),
    "too few columns": (too_few_columns, None, "1 columns in response"),
}


@contextlib.contextmanager
def serving(behaviour):
    """Yields the address of a server."""

    def serve(listener):
        while True:
            try:
                connection, _ = listener.accept()
            except OSError:
                return
            # The node hangs up on it.
            with connection, contextlib.suppress(OSError):
                connection.sendall(packets(0, GREETING))
                connection.recv(65536)
                behaviour(connection)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, args=[listener], daemon=True).start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        listener.shutdown(socket.SHUT_RDWR)


def health(node):
    try:
        return get(node.admin_port, "/readyz").decode()
    except urllib.error.HTTPError as error:
        return error.read().decode()


@pytest.mark.parametrize("name", SERVERS)
def test_the_attempt_ends_and_health_names_the_cause(folder, name):
    behaviour, timeout, cause = SERVERS[name]
    with serving(behaviour) as address, Node(folder, {"canal.mysql.address": address}) as node:
        if timeout:
            node.settings["canal.statement_timeout"] = timeout
        node.start().wait_until("the report", lambda: cause in health(node))
        node.stop()

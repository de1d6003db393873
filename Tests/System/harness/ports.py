"""Ports for servers under test, reserved as in FreePort.swift.

Usage: ports.py COUNT     prints so many different ports, which are reserved only while it runs
"""

import random
import socket
import sys
import threading

BLOCK_LENGTH = 100


def binds(probe, port):
    try:
        probe.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True


def is_free(port):
    with socket.socket() as probe:
        return binds(probe, port)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def reserved_ports():
    """A block belongs to the process that has bound its first port for UDP."""
    blocks, reservations = list(range(12_000, 22_000, BLOCK_LENGTH)), []
    random.SystemRandom().shuffle(blocks)
    for first in blocks:
        reservation = socket.socket(type=socket.SOCK_DGRAM)
        if binds(reservation, first):
            reservations.append(reservation)
            yield from range(first, first + BLOCK_LENGTH)
    raise RuntimeError("all ports from 12000 to 22000 are reserved")


PORTS, LOCK = reserved_ports(), threading.Lock()


def free_port():
    """A TCP port that no other test gets while this process runs, and the one for SeaweedFS's gRPC 10,000 above it."""
    with LOCK:
        return next(port for port in PORTS if is_free(port) and is_free(port + 10_000))


def free_ports(count):
    """The first of `count` consecutive ports, for a server that derives its ports from one."""
    with LOCK:
        found = []
        while len(found) < count:
            port = next(port for port in PORTS if is_free(port))
            found = [*found, port] if found and found[-1] == port - 1 else [port]
        return found[0]


if __name__ == "__main__":
    print(*(free_port() for _ in range(int(sys.argv[1]))))

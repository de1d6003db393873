"""Hosts in network namespaces of their own, between which a test can drop and delay packets. Tests declare `needs("root")`."""

import contextlib
import ctypes
import ipaddress
import os
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from . import delayed_link
from .ports import free_port
from .process import Process, run

# The range for benchmarks (RFC 2544), which no real network uses.
ADDRESSES = ipaddress.ip_network("198.18.0.0/15")
NOBODY = "02:00:00:00:00:00"
CLONE_NEWNET = 0x40000000
# Each frame of a delayed link passes through a Python process, so they should be few.
DELAYED_MTU = 65_000


def in_background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def copy_bytes(source, target):
    # Either side may be killed at any moment.
    with source, contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


class Host:
    """A namespace that ends with its process, and takes its interfaces with it."""

    def __init__(self, folder, address=None):
        self.address = address
        self.process = Process(["unshare", "--net", "sleep", "infinity"], folder / "namespaces.log")
        self.namespace = namespace = f"/proc/{self.process.pid}/ns/net"
        self.process.wait_until("its namespace", lambda: os.readlink(namespace) != os.readlink("/proc/self/ns/net"))
        # The words before a command that is to run on this host.
        self.prefix = ["nsenter", f"--net={namespace}"]

    def ip(self, *commands):
        run([*self.prefix, "ip", "-batch", "-"], input="\n".join(commands))

    def forward(self, *ports):
        """Makes servers on the test's loopback address appear on the host's."""

        def listen(port):
            with open(self.namespace) as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) == 0
            return socket.create_server(("127.0.0.1", port))

        def accept(listener, port):
            while True:
                client, _ = listener.accept()
                with contextlib.suppress(OSError):
                    server = socket.create_connection(("127.0.0.1", port))
                    in_background(copy_bytes, client, server)
                    in_background(copy_bytes, server, client)

        # Only this thread enters the namespace, and its sockets stay there.
        with ThreadPoolExecutor(1) as thread:
            for listener, port in zip(list(thread.map(listen, ports)), ports):
                in_background(accept, listener, port)


class Network:
    """A switch that connects the test with hosts.

    A packet takes at least `delay` seconds from one host to another. A delay needs /dev/net/tun.
    """

    def __init__(self, folder, delay=0):
        self.delay = delay
        # No other test has this number.
        number = free_port() - 12_000
        self.folder, self.addresses, self.dropped = folder, (ADDRESSES[number * 8 + 1 + index] for index in range(6)), []
        self.switch, own = Host(folder), f"varve{number}"
        self.switch.ip("link add switch type bridge", "link set switch up")
        run(["ip", "link", "add", own, "type", "veth", "peer", "name", "test", "netns", self.switch.process.pid])
        # That of the test itself.
        self.address = str(next(self.addresses))
        run(["ip", "-batch", "-"], input=f"address add {self.address}/29 dev {own}\nlink set {own} up")
        self.switch.ip("link set test master switch up")

    def close(self):
        """Removes the test's interface now. With its namespace, it would go at some time during the next test."""
        self.switch.ip("link delete test")

    def new_host(self):
        host = Host(self.folder, str(next(self.addresses)))
        pid = host.process.pid
        if self.delay:
            # A packet crosses the links of both hosts.
            command = [*self.switch.prefix, sys.executable, "-I", delayed_link.__file__, self.delay / 2, f"to{pid}", "eth0"]
            link = Process(command, self.folder / "links.log")
            link.wait_until("its interfaces", lambda: "link ready" in link.output())
            self.switch.ip(f"link set to{pid} mtu {DELAYED_MTU}", f"link set eth0 mtu {DELAYED_MTU} netns {pid}")
        else:
            self.switch.ip(f"link add to{pid} type veth peer name eth0 netns {pid}")
        self.switch.ip(f"link set to{pid} master switch up")
        host.ip("link set lo up", f"address add {host.address}/29 dev eth0", "link set eth0 up")
        return host

    def drop(self, source, target):
        """Loses the packets of one direction in silence, by sending them to a hardware address that nobody has."""
        source.ip(f"neighbour replace {target.address} lladdr {NOBODY} dev eth0 nud permanent")
        self.dropped.append((source, target))

    def cut(self, some, others):
        for one in some:
            for other in others:
                self.drop(one, other)
                self.drop(other, one)

    def heal(self):
        while self.dropped:
            source, target = self.dropped.pop()
            source.ip(f"neighbour delete {target.address} dev eth0")

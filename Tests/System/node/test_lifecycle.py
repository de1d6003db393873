"""How a node starts and stops: alone, under systemd, in a container and behind a load balancer."""

import contextlib
import ctypes
import fcntl
import os
import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from ..admin.api import PREFIX, principals, send
from ..harness import PATIENCE, VARVE, Cluster, Node, free_port, is_listening, run, wait
from ..harness.disks import LoopDisk
from ..harness.postgres import children_of
from .raw_client import RawClient, request

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT, WAIT_FOR_THREADS = 17, 0x4206, 0x4207, 0x40000000
WATCHDOG, EXTENSION = "WATCHDOG=1", "EXTEND_TIMEOUT_USEC=30000000"


class Manager:
    """The receiving end of sd_notify(3)."""

    def __init__(self, folder):
        self.socket, self.lines = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM), []
        self.socket.bind(str(folder / "notify"))
        self.env = {"NOTIFY_SOCKET": folder / "notify", "WATCHDOG_USEC": 100_000}

    def receive(self):
        while message := self.socket.recv(4096):
            self.lines += message.decode().split("\n")

    def wait_for(self, line, count=1):
        wait(f"{count} times {line}", lambda: self.lines.count(line) >= count)

    @property
    def states(self):
        return [line.removesuffix("=1") for line in self.lines if line in ("READY=1", "RELOADING=1", "STOPPING=1")]


@contextlib.contextmanager
def managing(folder):
    manager = Manager(folder)
    receiver = threading.Thread(target=manager.receive)
    receiver.start()
    try:
        yield manager
    finally:
        manager.socket.shutdown(socket.SHUT_RD)
        receiver.join()
        manager.socket.close()


@pytest.fixture
def manager(folder):
    with managing(folder) as manager:
        yield manager


@contextlib.contextmanager
def leased(path):
    """Makes other processes wait when they open a file, for up to 45 seconds."""
    with open(path, "r+b") as file:
        # The holder is notified by a signal, and this one is ignored by default.
        fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        yield


@contextlib.contextmanager
def suspended_thread(node, name):
    tasks = Path(f"/proc/{node.process.pid}/task").iterdir()
    thread = next(int(task.name) for task in tasks if (task / "comm").read_text().strip() == name)
    ptrace = ctypes.CDLL(None).ptrace
    assert ptrace(PTRACE_SEIZE, thread, None, None) == ptrace(PTRACE_INTERRUPT, thread, None, None) == 0
    os.waitpid(thread, WAIT_FOR_THREADS)
    try:
        yield
    finally:
        assert ptrace(PTRACE_DETACH, thread, None, None) == 0


def activation(**addresses):
    listeners = [f"--listen={address}" for address in addresses.values()]
    return ["systemd-socket-activate", *listeners, f"--fdname={':'.join(addresses)}", "--setenv=NOTIFY_SOCKET"]


def status(port, path):
    return send(port, "GET", path).status


def test_a_long_recovery_is_reported_and_notifications_come_in_order(folder, manager):
    with Node(folder) as node:
        node.run("log", "topic", "create", "jobs")
        node.run("log", "append", "jobs", "first")
        with leased(next(node.data.glob("log/jobs-0/*.log"))):
            node.launch(env=manager.env)
            wait("the progress", lambda: any(line.startswith("STATUS=log: opening partition") for line in manager.lines))
            manager.wait_for(EXTENSION, manager.lines.count(EXTENSION) + 3)
            assert status(node.admin_port, "/healthz") == 200
            assert (
                "opening partition"
                in node.run("health", "--ready", f"--address=127.0.0.1:{node.admin_port}", "--timeout=1m", code=1).stderr
            )
            assert WATCHDOG in manager.lines and manager.states == []
        manager.wait_for("STATUS=ready")

        before = time.monotonic_ns() // 1000
        node.process.send_signal(signal.SIGHUP)
        manager.wait_for("READY=1", 2)
        stamp = manager.lines[manager.lines.index("RELOADING=1") + 1]
        assert before <= int(stamp.removeprefix("MONOTONIC_USEC=")) <= time.monotonic_ns() // 1000
        node.stop()
        manager.wait_for("STOPPING=1")
        assert manager.states == ["READY", "RELOADING", "READY", "STOPPING"]
        assert EXTENSION not in manager.lines[manager.lines.index("READY=1") :]


@pytest.mark.needs("root")
def test_a_loop_that_hangs_stops_the_watchdog(folder, manager):
    with Node(folder, {"runtime.loops": 2}).start(env=manager.env) as node:
        manager.wait_for(WATCHDOG)
        with suspended_thread(node, "varve-loop-1"):
            manager.socket.sendto(b"suspended", manager.socket.getsockname())
            manager.wait_for("suspended")
            # One notification may be under way, and the probe for another may have run already.
            limit = manager.lines.count(WATCHDOG) + 2
            with Node(folder / "healthy") as healthy, managing(healthy.folder) as other:
                healthy.launch(env=other.env)
                other.wait_for(WATCHDOG, 40)
            assert manager.lines.count(WATCHDOG) <= limit
        manager.wait_for(WATCHDOG, limit + 1)


def test_a_draining_node_is_not_ready_and_serves_requests(folder):
    with Node(folder, {"shutdown.drain_delay": "1h", "access.tokens": principals(ops={"right": "manage"})}).start() as node:
        node.process.terminate()
        node.wait_for_lines("waiting for load balancers")
        assert (status(node.admin_port, "/healthz"), status(node.admin_port, "/readyz")) == (200, 503)
        assert node.run("health", "--timeout=1m").stdout == "alive\n"
        assert "not ready" in node.run("health", "--ready", "--timeout=1m", code=1).stderr
        assert send(node.admin_port, "POST", f"{PREFIX}/cluster", "ops", {"name": "lake"}).status == 200
        node.process.stop(code=143)

        node.settings["shutdown.drain_delay"] = "100ms"
        node.start().stop()
        stopped = [line["service"] for line in node.lines("service stopped")]
        assert stopped[0] == "drain" and stopped[-2:] == ["admin", "loops"]
        node.run("health", "--data=data", code=1)


def test_health_works_over_tls_and_unix_sockets(folder):
    subject = ["-subj", "/CN=node", "-addext", "subjectAltName=IP:127.0.0.1"]
    run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-keyout", "key", "-out", "pem", *subject], cwd=folder)
    address = f"127.0.0.1:{free_port()}"
    with Node(
        folder, {"admin.listen": address, "tls": [{"ports": ["admin"], "certificate_file": "pem", "key_file": "key"}]}
    ).start() as node:

        def health(*options, code=0):
            return node.run("health", "--ready", "--timeout=1m", *options, code=code)

        assert health(f"--address=https://{address}", "--tls-ca=pem").stdout == "ready\n"
        assert "certificate" in health(f"--address=https://{address}", code=1).stderr
        health(*node.arguments(), "--set=data=inaccessible")
        health("--address=unix:data/admin.sock")
        node.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, node.process.pid, os.WSTOPPED)
        assert "no response" in node.run("health", "--timeout=100ms", code=1).stderr


def test_inherited_sockets_are_found_by_name(folder):
    admin, tables = free_port(), free_port()
    with Node(folder, {"access.anonymous": "read"}) as node:
        node.launch(activation(tables=f"127.0.0.1:{tables}", admin=f"127.0.0.1:{admin}"))
        node.wait_until("the sockets", lambda: node.process.output().count("Listening on") == 2)
        # This connection is what starts the node.
        assert not node.data.exists() and status(tables, "/projections") == 200
        assert status(admin, "/version") == 200
        assert not is_listening(node.admin_port)
        node.stop()

        node.launch(activation(console=f"127.0.0.1:{admin}"))
        wait("the socket", lambda: is_listening(admin))
        assert "FileDescriptorName=" in node.process.finish(78)


def test_a_leader_keeps_its_sockets_through_a_transfer_and_hands_over_after_draining(folder, manager):
    with Cluster(folder, settings={"shutdown.drain_delay": "1s", "access.anonymous": "read"}) as cluster:
        first, second, _ = cluster.nodes
        tables = free_port()
        for node in cluster.nodes:
            node.settings["projections.http.listen"] = f"127.0.0.1:{free_port()}"
        cluster.init(first).launch(activation(tables=f"127.0.0.1:{tables}"), manager.env)
        wait("the socket", lambda: is_listening(tables))
        for node in cluster.nodes[1:]:
            cluster.join(node)
            node.launch()
        cluster.settle()

        first.run("cluster", "transfer", second.name)
        assert status(tables, "/healthz") == 200
        manager.wait_for("READY=1", 2)
        assert "STOPPING" not in manager.states and not first.settle().lines("waiting for load balancers")
        cluster.settle()
        second.stop()
        assert second.lines("waiting for load balancers")
        assert second.lines("leader elected")[-1]["node"] == cluster.leader().name


@pytest.mark.needs("root")
def test_process_1_reaps_orphans_and_stops_on_sigterm(folder):
    with Node(folder).start(["unshare", "--pid", "--mount-proc", "--kill-child"]) as node:
        (first,) = children_of(node.process.pid)
        run(["nsenter", "--pid", f"--target={first}", "sh", "-c", f"sleep {10 * PATIENCE} >/dev/null 2>&1 &"])
        (orphan,) = children_of(first)
        os.kill(orphan, signal.SIGKILL)
        wait("the end of the zombie", lambda: not children_of(first))
        os.kill(first, signal.SIGTERM)
        node.process.finish()


@pytest.mark.needs("root")
def test_a_data_directory_of_another_user_is_explained(folder):
    (folder / "data").mkdir(mode=0o700)
    # The other user may not be able to reach the program by its path.
    with open(VARVE, "rb") as program:
        user = ["setpriv", "--reuid=10001", "--regid=10001", "--clear-groups"]
        errors = run(
            [*user, f"/proc/self/fd/{program.fileno()}", "serve"], code=73, cwd=folder, pass_fds=[program.fileno()]
        ).stderr
    assert "belongs to user 0 (root)" in errors and "chown -R 10001:10001 data" in errors


@pytest.mark.needs("root")
def test_root_leaves_no_files_in_the_data_directory_of_another_user(folder):
    node = Node(folder)
    node.run("cluster", "init", "lake")
    run(["chown", "-R", "10001", node.data])
    for command in (["backup", "create", folder / "backups"], ["replay"], ["log", "topic", "create", "jobs"]):
        assert "sudo -u" in node.run(*command, code=77).stderr
    assert not run(["find", node.data, "-user", "root"]).stdout


def test_alerts_have_metrics_for_space_and_scrubbing(folder):
    with Node(folder, {"topics": {"jobs": {}}, "event_log.maintenance_interval": "1s"}).start() as node:
        node.run("log", "append", "jobs", os.urandom(5000).hex())
        wait("a scrub", lambda: 'varve_scrub_last_success_timestamp_seconds{kind="log"}' in node.metrics())
        metrics = wait("a sample", lambda: "varve_data_size_bytes" in node.metrics() and node.metrics())
        assert 5000 < metrics['varve_log_size_bytes{topic="jobs"}'] < 20_000
        assert 0 < metrics["varve_data_free_bytes"] <= metrics["varve_data_size_bytes"]
        assert any(name.startswith("varve_build_info{version=") for name in metrics)


@pytest.mark.needs("loop")
def test_a_full_disk_is_reported_and_appends_resume_when_space_is_back(folder):
    LoopDisk(folder / "data", 64 << 20)
    with Node(folder, {"topics": {"jobs": {}}}).start() as node:

        def append():
            return node.run("log", "append", "jobs", input=os.urandom(400_000).hex(), code=None).returncode == 0

        assert append()
        stored = node.run("log", "cat", "jobs", "--value-only").stdout
        with open(node.data / "filler", "wb", buffering=0) as filler, pytest.raises(OSError):
            while True:
                filler.write(bytes(4096))
        wait("a refused append", lambda: not append())
        assert node.run("log", "cat", "jobs", "--value-only").stdout.startswith(stored)
        assert "the largest are jobs" in node.run("status", code=3).stdout
        node.wait_for_lines("disk space is running out", level="error", subject="data directory")
        # Otherwise the watchdog would restart the node.
        assert status(node.admin_port, "/healthz") == 200
        (node.data / "filler").unlink()
        wait("an append", append)
        wait("the node to be ready", node.is_ready)


def test_a_data_directory_is_locked_until_its_node_is_killed(folder):
    with Node(folder).start() as node:
        assert f"locked by process {node.process.pid} " in node.run("serve", "--set=admin.listen=127.0.0.1:0", code=75).stderr
        assert status(node.admin_port, "/healthz") == 200
        for _ in range(3):
            node.kill()
            node.start()
        node.wait_until("the node to be ready", node.is_ready)


def stop_during_a_request(folder, deadline):
    """Returns a node that is stopping, and a client whose request lacks its last line."""
    settings = {
        "shutdown.deadline": deadline,
        "listeners.transfer_timeout": "10m",
        "listeners.idle_timeout": "10m",
        "runtime.loops": 1,
    }
    node = Node(folder, settings).start()
    client, idle = RawClient(node).send(request().removesuffix("\r\n")), RawClient(node)
    # With one loop, a response on a later connection proves that the beginning of the request has been read.
    assert idle.get().status == 200
    node.process.terminate()
    node.wait_for_lines("stopping")
    assert idle.is_closed()
    return node, client


def test_a_request_in_flight_is_answered_after_sigterm(folder):
    node, client = stop_during_a_request(folder, "10m")
    # Connections learn of the stop one after the other.
    node.settle()
    response = client.send("\r\n").receive()
    assert (response.status, response.fields["Connection"]) == (200, "close")
    node.process.finish()


def test_a_second_signal_does_not_wait_for_requests(folder):
    node, client = stop_during_a_request(folder, "1h")
    node.process.stop(code=143)
    assert client.is_closed()


def test_requests_are_cut_at_the_deadline(folder):
    # After the cut a tenth of the time is left, which has to outlast a pause of the process.
    node, client = stop_during_a_request(folder, "40s")
    assert "connections cut at the deadline" in node.process.finish() and client.is_closed()


def test_sigterm_cuts_no_response_under_load(folder):
    def is_served(client):
        with contextlib.suppress(ConnectionError):
            return not client.send(request("/metrics")).is_closed()

    def load(client):
        while is_served(client):
            statuses.append(client.receive().status)

    statuses = []
    with ThreadPoolExecutor(8) as pool, Node(folder).start() as node:
        loads = [pool.submit(load, RawClient(node)) for _ in range(8)]
        node.wait_until("some responses", lambda: len(statuses) >= 100)
        node.stop()
    for future in loads:
        future.result()
    assert set(statuses) == {200}

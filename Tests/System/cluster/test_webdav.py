"""Followers answer reads of files over HTTP themselves, and forward all other requests to the leader."""

import contextlib
import http.client
import os
import socket
import ssl
import struct
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from ..files.files_node import read, write
from ..files.packs import tear_chunk
from ..files.test_http_clients import EXCLUSIVE, PART, TUS, encoded
from ..harness import PATIENCE, run, wait
from ..harness.certificates import self_sign
from .files import STRIPE, FilesCluster, credentials

pytestmark = pytest.mark.any_engine

CONTENT = os.urandom(9 * STRIPE + 7)


class Client(http.client.HTTPSConnection):
    """All requests share one connection."""

    def __init__(self, node):
        context = ssl.create_default_context(cafile=node.settings["tls"][0]["certificate_file"])
        super().__init__(node.dav, timeout=PATIENCE, source_address=("127.0.0.77", 0), context=context)
        self.node, self.auto_open = node, False
        self.connect()

    def begin(self, method, path, body=None, **fields):
        self.request(method, path, body, credentials(self.node) | fields)
        return self.getresponse()

    def __call__(self, status, *request, **fields):
        response = self.begin(*request, **fields)
        response.body = response.read()
        assert response.status == status, response.body[:300]
        return response


@pytest.fixture(scope="module")
def cluster(module_folder):
    key, certificate = module_folder / "key.pem", module_folder / "certificate.pem"
    self_sign(certificate, key, "test", "IP:127.0.0.1,IP:127.0.0.2,IP:127.0.0.3")
    settings = {
        "tls": [{"ports": ["webdav"], "key_file": key, "certificate_file": certificate}],
        "listeners.access_log": "info",
        "listeners.idle_timeout": "1h",
        "files.keep_deleted": "0s",
        "files.scrub.quick_interval": "1h",
    }
    with FilesCluster(module_folder, settings=settings, fails_over=True) as cluster:
        cluster.start().wait_for_disks()
        for node in cluster.nodes:
            wait("the node's own server", lambda node=node: 'varve_http_connections{server="files.http"}' in node.metrics())
        yield cluster


@pytest.fixture
def leader(cluster):
    with contextlib.closing(Client(cluster.leader())) as client:
        yield client


@pytest.fixture
def follower(cluster):
    with contextlib.closing(Client(cluster.followers()[0])) as client:
        yield client


@pytest.fixture
def mount(cluster, request):
    process = cluster.mount(request.node.name, [cluster.leader()])
    yield process.path
    process.stop()


def test_a_read_costs_the_leader_one_call_and_one_barrier(leader, follower):
    def counts():
        there, here = leader.node.metrics(), follower.node.metrics()
        return {
            "requests": there['varve_http_request_seconds_count{server="files.http"}'],
            "sent bytes": there['varve_http_response_body_bytes_total{server="files.http"}'],
            "read bytes": there["varve_files_read_bytes_total"],
            "cache hits": there["varve_files_cache_hits_total"],
            "calls": sum(here[f'varve_peer_calls_total{{method="{method}"}}'] for method in ("files-state", "locate")),
            "barriers": there["varve_log_barriers_total"] + here["varve_log_barriers_total"],
            "direct bytes": here["varve_files_direct_read_bytes_total"],
        }

    def check(status, method, path, **more):
        def has_cost():
            before = counts()
            for _ in range(10):
                follower(status, method, path, Depth="1")
            cost = {name: (value - before[name]) / 10 for name, value in counts().items() if value != before[name]}
            assert 1 <= cost.pop("barriers") < 2 and cost == {"calls": 1} | more
            return True

        # The nodes' own jobs pass barriers too, and the access time takes a call until the leader has stored it.
        wait(f"the cost of {method}", has_cost, ignoring=AssertionError)

    leader(201, "PUT", "/counted", CONTENT)
    check(200, "GET", "/counted", **{"direct bytes": len(CONTENT)})
    check(200, "HEAD", "/counted")
    check(207, "PROPFIND", "/")


def test_reads_and_changes_share_a_connection(leader, follower):
    follower(201, "PUT", "/first", iter([CONTENT[:5], CONTENT[5:]]))
    follower(201, "MOVE", "/first", Destination=f"https://{follower.node.dav}/second", **{"X-Request-Id": "the-move"})
    assert "127.0.0.77" in str(leader.node.wait_for_lines("the-move"))
    follower(404, "GET", "/first")
    assert follower(200, "GET", "/second").body == CONTENT
    for size in range(20):
        (leader, follower)[size % 2](204, "PUT", "/second", CONTENT[:size])
        assert follower(200, "GET", "/second").body == CONTENT[:size]

    upload = follower(201, "POST", "/resumed", **TUS, **{"Upload-Length": 6}).headers["Location"]
    for offset in ("0", "3"):
        assert follower(200, "HEAD", upload, **TUS).headers["Upload-Offset"] == offset
        follower(204, "PATCH", upload, b"abc", **PART, **{"Upload-Offset": offset})
    token = follower(200, "LOCK", "/resumed", EXCLUSIVE).headers["Lock-Token"]
    assert token[1:-1].encode() in follower(207, "PROPFIND", "/", Depth="1").body
    assert follower(200, "GET", "/resumed", If=f"({token})").body == b"abcabc"
    follower(204, "UNLOCK", "/resumed", **{"Lock-Token": token})
    # The body of a follower of release 0.1.0 is not the content.
    leader(503, "PUT", "/resumed", **{"varve-deposited-length": 1 << 20})
    # The refusal comes before the content is sent.
    follower(409, "PUT", "/no/parent", Expect="100-continue", **{"Content-Length": 2 << 20})


def test_an_upload_is_streamed_and_leaves_no_file_if_it_breaks_off(leader, follower):
    written = leader.node.metrics()["varve_files_written_bytes_total"]
    follower.request("PUT", "/broken", None, credentials(leader.node) | {"Transfer-Encoding": "chunked"})
    # The follower passes the content on in parts of 8 MiB.
    follower.send(b"%x\r\n%s\r\n" % (4 * len(CONTENT), 4 * CONTENT))
    wait("the first stripes", lambda: leader.node.metrics()["varve_files_written_bytes_total"] > written)
    follower.close()
    leader.node.wait_for_lines("/broken")
    leader(404, "GET", "/broken")


def test_http2_is_forwarded_too(follower, folder):
    curl = ["curl", "-fsS", "--noproxy", "*", "--cacert", follower.node.settings["tls"][0]["certificate_file"]]
    curl += ["-H", "Authorization: " + credentials(follower.node)["Authorization"], f"https://{follower.node.dav}/curl"]
    assert run([*curl, "-T", write(folder / "source", CONTENT), "-w", "%{http_version} %{http_code}"]).stdout == "2 201"
    run([*curl, "-H", "If: (Not <urn:x>)", "-o", folder / "copy"])
    assert read(folder / "copy") == CONTENT


def test_a_follower_answers_as_the_leader_does(cluster, leader, follower):
    def answer(client, method, path, **fields):
        response = client.begin(method, path, **fields)
        return response.status, sorted(f for f in response.getheaders() if f[0] not in ("Date", "X-Request-Id")), response.read()

    leader(201, "MKCOL", "/d")
    leader(201, "PUT", "/d/file", CONTENT)
    leader(207, "PROPPATCH", "/d/file", "<propertyupdate xmlns='DAV:'><set><prop><a>b</a></prop></set></propertyupdate>")
    cluster.command("files", "snapshot", "create", "s")
    leader(204, "PUT", "/d/file", CONTENT[::-1])
    for path in ("/d", "/d/file", "/d/file/x", "/none", "/.snapshots", "/.snapshots/s/d", "/.snapshots/s/d/file", "/.uploads"):
        for method in ("GET", "HEAD", "PROPFIND"):
            for fields in ({"Depth": "1"}, {"Range": f"bytes={STRIPE - 1}-{5 * STRIPE}"}, {"If": "(Not <urn:x>)"}):
                assert answer(follower, method, path, **fields) == answer(leader, method, path, **fields), (method, path, fields)
    quota = "<propfind xmlns='DAV:'><prop><quota-used-bytes/></prop></propfind>"
    assert b"200 OK" in follower(207, "PROPFIND", "/", quota, Depth="0").body


@pytest.mark.needs("root", "fuse")
def test_permissions_and_revocations_hold_at_once(cluster, leader, follower, mount):
    leader(201, "MKCOL", "/home")
    leader(201, "PUT", "/home/file", b"secret")
    key = cluster.command("access", "add", "ann", "--files=read", "--uid=4000", "--gid=4000").strip()
    ann = {"Authorization": "Basic " + encoded(f"ann:{key}")}
    for path in ("home/file", "home"):
        for mode, status in ((0o700, 403), (0o755, 200)):
            (mount / path).chmod(mode)
            follower(status, "GET", "/home/file", **ann)
    cluster.command("access", "revoke", "ann")
    follower(401, "GET", "/home/file", **ann)


@pytest.mark.needs("root", "fuse")
def test_no_upload_takes_the_directory_of_the_sync_server(cluster, follower, mount):
    key = cluster.command("access", "add", "bob", "--files=append", "--uid=4003", "--gid=4003").strip()
    bob = {"Authorization": "Basic " + encoded(f"bob:{key}")}
    mount.chmod(0o777)
    follower(201, "PUT", "/free", b"small", **bob)
    for body in (b"small", iter([b"streamed"])):
        follower(403, "PUT", "/.sync", body, **bob)


@pytest.mark.needs("root", "fuse")
def test_a_small_upload_gives_the_same_file_as_a_streamed_one(leader, follower, mount):
    entries = [(1, 6, -1), (2, 4, 4001), (4, 0, -1), (16, 4, -1), (32, 0, -1)]
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
    attributes = {"system.posix_acl_access": acl, "user.colour": b"red", "user.wormfs.policy": b"2+2/16384"}
    content = CONTENT[:40_000]
    for name, body in (("small", content), ("streamed", iter([content]))):
        path = write(mount / name, b"")
        os.chown(path, 4000, 4002)
        for attribute in attributes.items():
            os.setxattr(path, *attribute)
        tag = follower(204, "PUT", f"/{name}", body).headers["ETag"]
        response = leader(200, "GET", f"/{name}")
        assert (response.body, response.headers["ETag"]) == (content, tag)
        wait("the new file", lambda path=path: read(path) == content, ignoring=OSError)
        status = path.stat()
        assert (status.st_uid, status.st_gid, status.st_mode, status.st_nlink) == (4000, 4002, 0o100640, 1)
        assert {key: os.getxattr(path, key) for key in os.listxattr(path)} == attributes


def test_damaged_chunks_are_left_to_the_leader(cluster, leader, follower):
    before = set(cluster.chunks(follower.node))
    leader(201, "PUT", "/damaged", CONTENT)
    torn = 0
    for chunk in set(cluster.chunks(follower.node)) - before:
        # The chunks of earlier tests may come and go meanwhile.
        with contextlib.suppress(FileNotFoundError):
            tear_chunk(chunk, 300)
            torn += 1
    assert torn > 0
    assert follower(200, "GET", "/damaged").body == CONTENT


@pytest.mark.needs("root", "fuse")
def test_holes_patches_and_uncommitted_writes_are_read(leader, follower, mount):
    with open(write(mount / "edited", CONTENT), "r+b", 0) as file:
        for offset, piece in ((STRIPE + 9, b"patch"), (14 * STRIPE, CONTENT)):
            os.pwrite(file.fileno(), piece, offset)
            assert len(leader(200, "GET", "/edited").body) <= len(follower(200, "GET", "/edited").body)
            os.fsync(file.fileno())
            assert follower(200, "GET", "/edited").body == read(mount / "edited")


def test_the_download_of_a_replaced_file_breaks_off_once_the_file_is_gone(leader, follower):
    content = CONTENT * 6
    inode = leader(201, "PUT", "/replaced", content).headers["ETag"].strip('"').split("-")[0]
    follower.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 256 << 10)
    response = follower.begin("GET", "/replaced")
    leader(204, "PUT", "/replaced", content[::-1])
    wait(
        "the removal", lambda: not follower.node.tables("files").execute(f"SELECT 1 FROM inodes WHERE inode = {inode}").fetchall()
    )
    with pytest.raises(http.client.IncompleteRead) as failure:
        response.read()
    assert content.startswith(failure.value.partial)


@pytest.mark.needs("root", "fuse")
def test_a_rolling_restart_fails_no_request(cluster, leader):
    """Each node stops while an upload and a download are halfway through every node, and while a mount writes."""
    content, half = CONTENT * 9, 5 * len(CONTENT)
    leader(201, "PUT", "/download", content)
    token = leader(201, "LOCK", "/locked", EXCLUSIVE).headers["Lock-Token"]
    leader.close()
    mount, is_done = cluster.mount("rolling", cluster.nodes, options="write_behind"), threading.Event()

    def begin_transfers(node, path):
        sender, receiver = Client(node), Client(node)
        sender.request("PUT", path, None, credentials(node) | {"Content-Length": len(content)})
        sender.send(content[:half])
        receiver.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 256 << 10)
        download = receiver.begin("GET", "/download")

        def finish():
            with contextlib.closing(sender), contextlib.closing(receiver):
                sender.send(content[half:])
                assert sender.getresponse().status == 201
                assert download.read() == content

        return finish

    def write_files():
        names = []
        while not is_done.wait(0.05):
            names.append(str(len(names)))
            write(mount.path / "written" / names[-1], names[-1])
        run(["sync", mount.path])
        return names

    with ThreadPoolExecutor(1) as threads:
        writer = threads.submit(write_files)
        try:
            for stopping in (cluster.followers()[0], cluster.leader()):
                paths = {node: f"/{stopping.name}-{node.name}" for node in cluster.nodes}
                transfers = {node: begin_transfers(node, path) for node, path in paths.items()}
                stopping.process.terminate()
                wait("the stop to begin", lambda stopping=stopping: not stopping.is_ready())
                transfers.pop(stopping)()
                assert stopping.process.wait(PATIENCE) == 0
                for finish in transfers.values():
                    finish()
                stopping.launch()
                cluster.settle()
                cluster.wait_for_disks()
                with contextlib.closing(Client(cluster.leader())) as client:
                    assert all(client(200, "GET", path).body == content for path in paths.values())
                    client(423, "PUT", "/locked", b"intruder")
                    client(204, "PUT", "/locked", b"holder", If=f"({token})")
        finally:
            is_done.set()
        names = writer.result()
    mount.stop()
    with contextlib.closing(Client(cluster.leader())) as client:
        assert all(client(200, "GET", f"/written/{name}").body == name.encode() for name in names)


def test_connections_to_followers_outlast_a_failover(cluster):
    former, clients = cluster.leader(), [Client(node) for node in cluster.followers()]
    former.stop()
    cluster.leader()
    for writer, reader in (clients, clients[::-1]):
        writer(201, "MKCOL", f"/{writer.node.name}")
        reader(200, "GET", f"/{writer.node.name}")
    for client in clients:
        client.close()
    former.launch()
    cluster.settle()
    cluster.wait_for_disks()

"""A volume server with damaged files, and with clients that reach for the files of others or for its memory."""

import gzip
import http.client
import json
import re
import socket
import struct
import zlib
from pathlib import Path

import grpc
import pytest

from ..harness import PATIENCE, VARVE, Process, free_port, get, run, wait
from ..harness.clock import Clock
from ..harness.disks import LoopDisk, cut_power
from ..harness.seaweedfs import Master, VolumeServer, passive_master
from ..volume.servers import file_token
from .test_tables import request

KEY = "secret"
MINE, THEIRS, THIRD = "1,0111111111", "1,0222222222", "1,0333333333"
MIB = 1 << 20


@pytest.fixture
def folder(folder_on_disk):
    """The server's fastest reads are those from the page cache that must not wait, which tmpfs refuses."""
    return folder_on_disk


@pytest.fixture(scope="module")
def shared_master(module_folder):
    return passive_master(module_folder / "master")


@pytest.fixture
def master(shared_master):
    """A master that knows no server."""
    wait("the master to forget the last server", lambda: b'"Url"' not in get(shared_master.port, "/dir/status"))
    return shared_master


def message(*fields):
    """A protobuf message from pairs of number and value. Numbers and lengths are below 128."""
    encoded = b""
    for number, value in fields:
        value = value.encode() if isinstance(value, str) else value
        encoded += bytes([number << 3, value]) if isinstance(value, int) else bytes([number << 3 | 2, len(value)]) + value
    return encoded


def token(fid):
    return {"Authorization": f"Bearer {file_token(KEY, fid)}"}


def manifest(*fids, size=4):
    return json.dumps({"chunks": [{"fid": fid, "offset": n * size, "size": size} for n, fid in enumerate(fids)]}).encode()


def png(width, height):
    def chunk(kind, data):
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    header, rows = struct.pack(">IIBBBBB", width, height, 1, 0, 0, 0, 0), bytes(((width + 7) // 8 + 1) * height)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", header) + chunk(b"IDAT", zlib.compress(rows)) + chunk(b"IEND", b"")


class Server:
    """A volume server with volume 1. Each server of a test needs its own master, so that the volumes are not replicas."""

    def __init__(self, folder, *flags, key="", master=None):
        self.folder, self.port, self.master = folder, free_port(), master or Master(folder / "master")
        self.environment = {"WEED_JWT_SIGNING_KEY": key} if key else {}
        self.start(*flags)
        self.call("AllocateVolume", message((1, 1), (4, "000"), (8, 3)))
        wait(
            "the master to know the volume", lambda: self.master.ask("/dir/lookup?volumeId=1").get("locations"), ignoring=OSError
        )

    def launch(self, *flags):
        command = [VARVE, "volume", "-ip=127.0.0.1", f"-port={self.port}", f"-master={self.master.address}", "-dir=."]
        command += ["-preStopSeconds=0", "-minFreeSpace=0", *flags]
        self.process = Process(command, self.folder / "volume.log", self.environment, cwd=self.folder)

    def start(self, *flags):
        self.launch(*flags)
        self.process.wait_until("the volume server to answer", lambda: self.ask("GET", "/status")[0] == 200, ignoring=OSError)

    def start_later(self, seconds):
        clock = Clock(self.folder)
        clock.control()
        clock.advance(seconds)
        # Otherwise the times of the files would move with the clock.
        self.environment |= clock.environment | {"NO_FAKE_STAT": 1}
        self.start()

    def ask(self, method, target, body=None, headers=None):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)
        try:
            connection.request(method, "/" + target.lstrip("/"), body, headers or {})
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def put(self, target, body, headers=None):
        status, text = self.ask("PUT", target, body, headers)
        assert status == 201, text

    def call(self, method, *requests):
        with grpc.insecure_channel(f"127.0.0.1:{self.port + 10_000}", [("grpc.enable_http_proxy", 0)]) as channel:
            send = channel.stream_unary(f"/volume_server_pb.VolumeServer/{method}")
            return send(iter(requests), timeout=PATIENCE, wait_for_ready=True)

    def replace_by_shards(self):
        self.call("VolumeEcShardsGenerate", message((1, 1)))
        self.call("VolumeEcShardsMount", message((1, 1), (3, bytes(range(14)))))
        self.call("VolumeDelete", message((1, 1)))

    def receive(self, ending, content, is_shard=False):
        return self.call("ReceiveFile", message((1, message((1, 1), (2, ending), (4, int(is_shard))))), message((2, content)))

    def leave_unread(self, count, target, fields=""):
        """Requests a file on new connections. Returns them, and the statuses, after which nothing is read."""
        connections = [socket.socket() for _ in range(count)]
        for connection in connections:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            connection.settimeout(PATIENCE)
            connection.connect(("127.0.0.1", self.port))
            connection.sendall(f"GET /{target} HTTP/1.1\r\nHost: a\r\n{fields}\r\n".encode())
        return connections, [int(connection.recv(12)[9:]) for connection in connections]

    def peak_memory(self):
        return int(Path(f"/proc/{self.process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) << 10


@pytest.mark.basic
def test_writes_and_deletions_outlast_a_kill(folder, master):
    server = Server(folder, master=master)
    for fid, content in (MINE, b"first"), (MINE, b"second"), (THEIRS, b"deleted"):
        server.put(fid, content)
    assert server.ask("DELETE", THEIRS)[0] == 202
    server.process.kill()
    server.start()
    assert server.ask("GET", MINE) == (200, b"second")
    assert server.ask("GET", MINE, headers={"Range": "bytes=1-3"}) == (206, b"eco")
    with_wrong_cookie = MINE[:-1] + "2"
    assert [server.ask("GET", fid)[0] for fid in (THEIRS, THIRD, with_wrong_cookie)] == [404] * 3


def test_token_is_valid_only_for_its_own_file(folder, master):
    server = Server(folder, key=KEY, master=master)
    server.put(THEIRS, b"safe", token(THEIRS))
    assert server.ask("PUT", f"1/{MINE[2:]}/{THEIRS}", b"evil", token(MINE))[0] == 400
    server.put(f"{MINE}?cm=true", manifest(THEIRS), token(MINE))
    status, text = server.ask("DELETE", MINE, None, token(MINE))
    assert status == 500 and b"cm=false" in text
    assert server.ask("DELETE", f"{MINE}?cm=false", None, token(MINE))[0] == 202
    assert server.ask("GET", MINE)[0] == 404
    assert server.ask("GET", THEIRS) == (200, b"safe")

    server.put(f"{THIRD}_1", b"part", token(THIRD))
    server.put(f"{THIRD}?cm=true", manifest(f"{THIRD}_1"), token(THIRD))
    assert server.ask("DELETE", THIRD, None, token(THIRD))[0] == 202
    assert server.ask("GET", f"{THIRD}_1")[0] == 404


def test_manifest_reaches_only_plain_needles_with_their_cookies(folder, master):
    server = Server(folder, master=master)
    server.put(THEIRS, b"safe")
    server.put(THIRD, b"part")
    server.put(f"{MINE}?cm=true", manifest(THIRD, "1,0200000001"))
    assert server.ask("GET", MINE, None, {"Range": "bytes=0-3"}) == (206, b"part")
    assert server.ask("DELETE", MINE)[0] == 202
    assert server.ask("GET", THEIRS) == (200, b"safe")
    assert server.ask("GET", THIRD)[0] == 404

    for chunk, size, reason in [
        (f"{THIRD}?readDeleted=true", 4, b"Invalid fileId"),
        (THEIRS, 1, b"longer than its manifest says"),
        (MINE, 4, b"[409]"),
    ]:
        server.put(f"{MINE}?cm=true", manifest(chunk, size=size))
        status, text = server.ask("GET", MINE)
        assert status == 500 and reason in text
    assert server.ask("DELETE", MINE)[0] == 202


def test_white_list_guards_calls_that_change_files(folder, master):
    server = Server(folder, master=master)
    server.process.stop()
    server.start("-whiteList=10.9.9.9")
    for method in ["ReceiveFile", "WriteNeedleBlob", "VolumeEcBlobDelete", "VolumeEcShardsMount"]:
        with pytest.raises(grpc.RpcError) as refusal:
            server.call(method, b"")
        assert refusal.value.code() == grpc.StatusCode.PERMISSION_DENIED, method


def test_received_files_cannot_destroy_an_open_volume(folder, master):
    server = Server(folder, master=master)
    server.put(THEIRS, b"safe")
    for ending in [".note", ".cpd", ".cpx", ".cpc", ".sdx", ".tier", ".dat", ".idx"]:
        assert b"is mounted" in server.receive(ending, b"x")
        assert b"not a file of an ec volume" in server.receive(ending, b"x", is_shard=True)
    assert b"is mounted" in server.receive(".vif", b"{}")
    assert b"offsets of 5 bytes" in server.receive(".vif", b'{"bytesOffset":5}', is_shard=True)
    assert b"remote storage" in server.receive(".vif", b'{"files":[{"key":"k"}]}', is_shard=True)
    server.process.stop()
    server.start()
    assert server.ask("GET", THEIRS) == (200, b"safe")


def test_a_start_removes_temporary_files_but_no_collection_that_is_named_like_them(folder, master):
    server, leftover = Server(folder, master=master), folder / ".tmp-1.vif.12-3"
    server.call("AllocateVolume", message((1, 2), (2, ".tmp-x"), (4, "000"), (8, 3)))
    server.put("2,0111111111", b"safe")
    server.process.stop()
    leftover.touch()
    server.start()
    assert server.ask("GET", "2,0111111111") == (200, b"safe")
    assert not leftover.exists()


def test_a_damaged_state_leaves_the_files_readable(folder, master):
    server = Server(folder, master=master)
    server.put(MINE, b"safe")
    server.process.stop()
    (folder / "state.pb").write_bytes(b"\x10\x81")
    server.start()
    assert server.ask("GET", MINE) == (200, b"safe")
    assert server.call("GetState", b"") == message((1, message((1, 1))))
    server.process.wait_until("the error", lambda: "server state is damaged" in server.process.output())


@pytest.mark.parametrize(("name", "offset"), [("1.ecj", 7), ("1.ecj.crc", 3)])
def test_a_flipped_bit_among_the_deletions_of_shards_deletes_no_other_needle(folder, master, name, offset):
    server = Server(folder, master=master)
    for fid in (THEIRS, THIRD):
        server.put(fid, b"safe")
    server.replace_by_shards()
    server.call("VolumeEcBlobDelete", message((1, 1), (3, 2), (4, 3)))
    server.process.stop()
    content = bytearray((folder / name).read_bytes())
    content[offset] ^= 1
    (folder / name).write_bytes(content)
    server.start()
    assert [server.ask("GET", fid)[0] for fid in (THEIRS, THIRD)] == [404, 200]
    assert (folder / "1.ecj").read_bytes() == (2).to_bytes(8)


def test_a_flipped_shard_count_leaves_the_needles_readable(folder, master):
    server, description = Server(folder, master=master), folder / "1.vif"
    server.put(MINE, b"safe")
    server.replace_by_shards()
    server.process.stop()
    description.write_text(re.sub(r'("dataShards": *)10', r"\g<1>18", description.read_text()))
    (folder / "1.ec00").unlink()
    server.start()
    assert server.ask("GET", MINE) == (200, b"safe")


def test_a_new_or_copied_volume_leaves_the_description_of_its_shards(folder):
    source, target = Server(folder / "source"), Server(folder / "target", "-volume.allowUntrustedRemoteEndpoints")
    for server in (source, target):
        server.put(MINE, b"safe")
    target.replace_by_shards()
    description = (target.folder / "1.vif").read_text()
    for _ in range(2):
        with pytest.raises(grpc.RpcError, match="ALREADY_EXISTS"):
            target.call("AllocateVolume", message((1, 1), (4, "000"), (8, 3)))
        target.call("VolumeEcShardsUnmount", message((1, 1), (3, bytes(range(14)))))
    target.call("VolumeCopy", message((1, 1), (5, f"127.0.0.1:{source.port}")))
    target.call("VolumeDelete", message((1, 1)))
    assert (target.folder / "1.vif").read_text() == description


def test_a_tail_has_empty_needles_and_deletions_and_fails_after_a_vacuum(folder):
    source, target = Server(folder / "source"), Server(folder / "target", "-volume.allowUntrustedRemoteEndpoints")
    tail = message((1, 1), (2, 1), (3, 1), (4, f"127.0.0.1:{source.port}"))
    source.put(MINE, b"")
    source.put(THEIRS, b"deleted")
    source.ask("DELETE", THEIRS)
    target.call("VolumeTailReceiver", tail)
    assert [target.ask("GET", fid)[0] for fid in (MINE, THEIRS)] == [200, 404]
    source.master.ask("/vol/vacuum?garbageThreshold=0.0001")
    with pytest.raises(grpc.RpcError, match="copy it again"):
        target.call("VolumeTailReceiver", tail)


@pytest.mark.needs("loop")
@pytest.mark.parametrize("method", ["VolumeTailReceiver", "WriteNeedleBlob"])
def test_needles_from_another_server_survive_a_power_failure(folder, method):
    disk, source = LoopDisk(folder / "disk"), Server(folder / "source")
    flags = [f"-dir={disk.path}", "-volume.allowUntrustedRemoteEndpoints"]
    target = Server(folder / "target", *flags)
    source.put(MINE, b"moved")
    if method == "VolumeTailReceiver":
        target.call(method, message((1, 1), (3, 1), (4, f"127.0.0.1:{source.port}")))
    else:
        record = (source.folder / "1.dat").read_bytes()[8:]
        target.call(method, message((1, 1), (2, 1), (3, int.from_bytes(record[12:16])), (4, record)))
    cut_power([disk], [target.process])
    disk.remount()
    target.start(*flags)
    assert target.ask("GET", MINE) == (200, b"moved")


@pytest.mark.needs("loop")
@pytest.mark.parametrize("is_repeated", [False, True])
def test_deletion_with_fsync_survives_a_power_failure_on_all_replicas(folder, is_repeated):
    master, disks = Master(folder / "master"), [LoopDisk(folder / name) for name in "ab"]
    servers = [VolumeServer(disk.path / "server", [VARVE, "volume"], master, "-minFreeSpace=0") for disk in disks]
    fid = master.ask("/dir/assign?replication=001")["fid"]
    assert request(servers[0].port, "PUT", f"/{fid}?fsync=true", b"secret")[0] == 201
    if is_repeated:
        assert request(servers[0].port, "DELETE", f"/{fid}")[0] == 202
    assert request(servers[0].port, "DELETE", f"/{fid}?fsync=true")[0] == (404 if is_repeated else 202)
    cut_power(disks, [server.process for server in servers])
    for disk, server in zip(disks, servers, strict=True):
        disk.remount()
        # The last row of the index has the size of a tombstone.
        assert (server.disk / f"{fid.split(',')[0]}.idx").read_bytes().endswith(b"\xff" * 4)


def test_a_bit_in_the_ttl_of_a_volume_does_not_delete_it(folder, master):
    server = Server(folder, master=master)
    for volume, ttl in [(2, "1M"), (3, "1m")]:
        server.call("AllocateVolume", message((1, volume), (4, "000"), (5, ttl), (8, 3)))
        server.put(f"{volume},0111111111", b"safe")
    server.process.stop()
    with open(folder / "2.dat", "r+b") as file:
        file.seek(3)
        # The unit was 5, for months.
        file.write(b"\1")
    server.start_later(600)
    for line in ("needle 1 has a TTL of 1M", "deleted expired volume"):
        server.process.wait_until(line, lambda line=line: line in server.process.output())
    assert server.ask("GET", "2,0111111111") == (200, b"safe")
    assert not (folder / "3.dat").exists()


def test_volumes_of_both_offset_widths_end_the_start(folder, master):
    server = Server(folder, master=master)
    server.call("AllocateVolume", message((1, 2), (4, "000"), (8, 3)))
    server.put(THEIRS, b"safe")
    server.process.stop()
    description = (folder / "1.vif").read_bytes()
    (folder / "1.vif").write_text('{"bytesOffset":5}')
    server.launch()
    assert server.process.wait(PATIENCE) != 0
    assert "1.vif says that offsets have 5 bytes" in server.process.output() and "2.vif" in server.process.output()
    (folder / "1.vif").write_bytes(description)
    server.start()
    assert server.ask("GET", THEIRS) == (200, b"safe")


def test_compressed_files_are_not_expanded_in_memory(folder, master):
    server = Server(folder, "-fileSizeLimitMB=100", master=master)
    zeros, compressed = gzip.compress(bytes(MIB)), {"Content-Encoding": "gzip"}
    before = server.peak_memory()
    server.put(MINE, gzip.compress(b"first") + zeros * 96 + gzip.compress(b"last"), compressed)
    assert server.ask("GET", MINE, None, {"Range": "bytes=1-4"}) == (206, b"irst")
    assert server.ask("GET", MINE, None, {"Range": "bytes=-5"}) == (206, b"\0last")
    assert server.ask("GET", MINE) == (200, b"first" + bytes(96 * MIB) + b"last")
    assert server.peak_memory() - before < 64 * MIB
    for target, count in [(THEIRS, 101), (f"{THEIRS}?cm=true", 5)]:
        status, text = server.ask("PUT", target, zeros * count, compressed)
        assert status == 400 and b"over the limited" in text


def test_unread_responses_hold_few_decompressed_files(folder, master):
    server = Server(folder, "-idleTimeout=600", master=master)
    server.put(MINE, gzip.compress(bytes(7 * MIB)), {"Content-Encoding": "gzip"})
    before = server.peak_memory()
    connections, statuses = server.leave_unread(64, MINE)
    assert set(statuses) == {200}
    assert server.ask("GET", MINE) == (200, bytes(7 * MIB))
    assert server.peak_memory() - before < 320 * MIB
    for connection in connections:
        connection.close()


def test_unread_responses_hold_few_needles(folder, master):
    server = Server(folder, "-idleTimeout=600", "-inflightDownloadDataTimeout=100ms", master=master)
    stored, plain = gzip.compress(bytes(32 * MIB), compresslevel=0), bytes(range(256)) * 2048
    server.put(MINE, stored, {"Content-Encoding": "gzip"})
    server.put(THEIRS, plain)
    server.put(THIRD, gzip.compress(b"small"), {"Content-Encoding": "gzip"})
    connections, statuses = server.leave_unread(20, MINE, "Accept-Encoding: gzip\r\n")
    assert sorted(statuses) == [200] * 16 + [429] * 4
    assert server.ask("GET", THEIRS) == (200, plain)
    assert server.ask("GET", THIRD) == (200, b"small")
    for connection in connections:
        connection.close()
    wait("the memory to be free", lambda: server.ask("GET", MINE, None, {"Accept-Encoding": "gzip"}) == (200, stored))


def begin_upload(server, length, content, is_form=False):
    method, fields = ("POST", "Content-Type: multipart/form-data; boundary=b\r\n") if is_form else ("PUT", "")
    connection = socket.create_connection(("127.0.0.1", server.port), PATIENCE)
    connection.sendall(f"{method} /{MINE} HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n{fields}\r\n".encode())
    connection.sendall(content)
    return connection


def test_announced_length_of_an_upload_is_not_allocated(folder, master):
    server = Server(folder, master=master)
    for length in (1 << 40, 1 << 56, (1 << 63) - 1):
        with begin_upload(server, length, b"x") as connection, connection.makefile("rb") as response:
            connection.shutdown(socket.SHUT_WR)
            response.read()
        server.put(THEIRS, str(length).encode())


@pytest.mark.parametrize("is_form", [False, True])
def test_unfinished_uploads_hold_limited_memory(folder, master, is_form):
    server = Server(folder, "-idleTimeout=600", master=master)
    content = b'--b\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\n' + bytes(100 * MIB)
    connections = [begin_upload(server, len(content) + 1, content, is_form) for _ in range(12)]
    server.put(THEIRS, b"small")
    with connections.pop() as last:
        last.sendall(b"x")
        assert last.recv(12)[9:] == b"429"
    for connection in connections:
        connection.close()
    wait("the memory to be free", lambda: server.ask("PUT", THIRD, bytes(MIB))[0] == 201)


def test_unread_ranges_of_http2_do_not_hold_their_needles(folder, master):
    def frame(kind, flags, stream, payload):
        return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload

    server = Server(folder, "-idleTimeout=600", master=master)
    server.put(MINE, gzip.compress(bytes(7 * MIB)), {"Content-Encoding": "gzip"})
    before = server.peak_memory()
    fields = {":method": "GET", ":scheme": "http", ":authority": "a", ":path": f"/{MINE}", "range": "bytes=0-19999"}
    block = b"".join(b"\0%c%b%c%b" % (len(name), name.encode(), len(text), text.encode()) for name, text in fields.items())
    with socket.create_connection(("127.0.0.1", server.port), PATIENCE) as connection, connection.makefile("rb") as frames:
        # With a window of 0, the server can send nothing but HEADERS (1).
        connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, struct.pack(">HI", 4, 0)))
        for stream in range(1, 100, 2):
            connection.sendall(frame(1, 5, stream, block))
            kind = None
            while kind != 1:
                head = frames.read(9)
                kind, _ = head[3], frames.read(int.from_bytes(head[:3]))
    assert server.peak_memory() - before < 192 * MIB


def test_images_that_would_take_much_memory_are_served_unchanged(folder, master):
    server = Server(folder, master=master)
    before = server.peak_memory()
    for image, query in [
        (png(2, 2), "width=1&height=4000000"),
        (png(5000, 5000), "width=10"),
        (png(2, 9000), "width=9000&height=1"),
    ]:
        server.put(MINE, image)
        assert server.ask("GET", f"{MINE}.png?{query}") == (200, image)
    assert server.peak_memory() - before < 64 * MIB


def test_a_jpeg_cannot_hide_its_size_behind_a_decoy(folder, master):
    def segment(kind, body):
        return struct.pack(">BBH", 0xFF, kind, len(body) + 2) + body

    def frame(side):
        return segment(0xC0, struct.pack(">BHHBBBB", 8, side, side, 1, 1, 0x11, 0))

    server = Server(folder, master=master)
    for marker in (0x00, 0x01, 0xD0):
        # A reader that takes the 6 for a length lands inside the comment.
        image = bytes([0xFF, 0xD8, 0xFF, marker, 0, 6]) + segment(0xFE, frame(20))
        image += segment(0xDB, bytes([0] + [1] * 64)) + frame(5000) + segment(0xDA, bytes([1, 1, 0, 0, 63, 0])) + b"\0\xff\xd9"
        server.put(MINE, image)
        assert server.ask("GET", f"{MINE}.jpg?width=5") == (200, image)


def test_a_damaged_sorted_index_is_rebuilt(folder, master):
    server = Server(folder, master=master)
    server.put(MINE, b"safe")
    server.call("VolumeMarkReadonly", message((1, 1), (2, 1)))
    server.process.stop()
    server.start()
    server.process.stop()
    (folder / "1.sdx").write_bytes(b"\x80" + (folder / "1.sdx").read_bytes()[1:])
    server.start()
    assert server.ask("GET", MINE) == (200, b"safe")


def test_volume_with_truncated_index_is_reported_and_kept_until_its_repair(folder, master):
    server = Server(folder, master=master)
    for fid in (MINE, THEIRS):
        server.put(fid, fid.encode())
    server.process.stop()
    index = folder / "1.idx"
    index.write_bytes(index.read_bytes()[:16])
    (folder / "2.idx").write_bytes(index.read_bytes())
    for name in ("3.ec00", "4.ec00", "4.ecx", "4.vif"):
        (folder / name).write_bytes(b"damaged")
    # A file that cannot even be examined does not stop the server either.
    (folder / "5.vif").mkdir()
    (folder / "6.ec00").symlink_to("nowhere")
    metrics_port = free_port()
    server.start(f"-metricsPort={metrics_port}")
    for method in ("VacuumVolumeCompact", "VolumeEcShardsGenerate"):
        with pytest.raises(grpc.RpcError, match="volume 1 is damaged"):
            server.call(method, message((1, 1)))
    for text in ("volume 1 is damaged", "volume has an index but no data", "volume has shards but no index"):
        wait(f"the log to say that {text}", lambda text=text: text in (folder / "volume.log").read_text())
    wait(
        "the health to name it",
        lambda: b"damaged volumes: 1, 2, 3, 4, 5, 6 (6 in all)" in get(metrics_port, "/readyz"),
        ignoring=OSError,
    )
    server.call("VolumeMarkWritable", message((1, 1)))
    assert server.ask("GET", THEIRS) == (200, THEIRS.encode())


@pytest.mark.parametrize(
    ("change", "vacuums"),
    [
        *((change, True) for change in ("write", "replace", "delete", "delete all")),
        ("write", False),
        *((change, False) for change in ("replace", "delete", "delete all")),
    ],
)
def test_shards_neither_hide_nor_replace_a_newer_volume(folder, master, change, vacuums):
    server, volume = Server(folder, master=master), message((1, 1))
    files = {MINE: b"old", THEIRS: b"old"}
    # The first version is garbage, so that a vacuum makes the volume shorter than it was when it was encoded.
    for fid, content in [(MINE, bytes(range(256))), *files.items()]:
        server.put(fid, content)
    for method in ("VolumeMarkReadonly", "VolumeEcShardsGenerate", "VolumeMarkWritable"):
        server.call(method, volume)
    shards = message((1, 1), (3, bytes(range(14))))
    server.call("VolumeEcShardsMount", shards)
    changes = {"write": {THIRD: b"new"}, "replace": {MINE: b"new"}, "delete": {MINE: None}, "delete all": dict.fromkeys(files)}
    for fid, content in changes[change].items():
        assert server.ask("PUT" if content else "DELETE", fid, content)[0] in (201, 202)
    if vacuums:
        server.call("VacuumVolumeCompact", volume)
        server.call("VacuumVolumeCommit", volume)

    def check():
        for fid, content in (files | changes[change]).items():
            assert server.ask("GET", fid) == ((200, content) if content else (404, b""))

    for method in ("VolumeMount", "VolumeUnmount"):
        server.call(method, volume)
        with pytest.raises(grpc.RpcError, match="changed after it was encoded"):
            server.call("VolumeEcShardsToVolume", volume)
    server.call("VolumeMount", volume)
    check()
    server.process.stop()
    server.start()
    with pytest.raises(grpc.RpcError, match="changed after it was encoded"):
        server.call("VolumeEcShardsMount", shards)
    with pytest.raises(grpc.RpcError, match="ec volume 1 not found"):
        server.call("VolumeEcShardsToVolume", volume)
    check()


def test_shards_keep_their_deletions_beside_an_unchanged_or_decoded_volume(folder, master):
    server, volume = Server(folder, master=master), message((1, 1))
    for fid in (MINE, THEIRS, THIRD):
        server.put(fid, b"old")
    server.call("VolumeEcShardsGenerate", volume)
    server.call("VolumeEcShardsMount", message((1, 1), (3, bytes(range(14)))))
    server.call("VolumeUnmount", volume)
    for key, fid in enumerate((MINE, THEIRS), 1):
        server.call("VolumeEcBlobDelete", message((1, 1), (3, key)))
        server.process.stop()
        server.start()
        assert server.ask("GET", fid)[0] == 404 and server.ask("GET", THIRD) == (200, b"old")
        server.call("VolumeEcShardsToVolume", volume)


def test_a_decoded_volume_gets_the_later_deletions_of_its_shards(folder, master):
    server, volume = Server(folder, master=master), message((1, 1))
    for fid in (MINE, THEIRS, THIRD):
        server.put(fid, b"old")
    server.replace_by_shards()
    server.call("VolumeEcShardsToVolume", volume)
    assert server.ask("DELETE", MINE)[0] == 202
    server.call("VolumeMount", volume)
    assert server.ask("GET", MINE)[0] == 404
    server.call("VolumeEcBlobDelete", message((1, 1), (3, 2)))
    server.call("VolumeEcShardsDelete", message((1, 1), (3, bytes(range(14)))))
    assert [server.ask("GET", fid)[0] for fid in (MINE, THEIRS, THIRD)] == [404, 404, 200]


def test_the_same_data_is_stored_again_if_anything_else_differs(folder, master):
    server = Server(folder, master=master)
    uploads = [
        ("", {}, 201),
        ("", {}, 204),
        ("?ttl=1m", {}, 201),
        ("?ttl=1m", {}, 201),
        ("", {}, 201),
        ("?ts=1000", {}, 201),
        ("?ts=1000", {}, 204),
        ("?ts=2000", {}, 201),
        ("", {}, 204),
        ("", {"Seaweed-Owner": "anna"}, 201),
        ("", {"Seaweed-Owner": "bert"}, 201),
        ("", {"Content-Type": "a/b"}, 201),
        ("", {"Content-Type": "a/c"}, 201),
        ("", {"Content-Type": "a/c"}, 204),
    ]
    assert [(query, fields, server.ask("PUT", MINE + query, b"same", fields)[0]) for query, fields, _ in uploads] == uploads


def test_one_needle_with_a_longer_ttl_keeps_its_volume(folder, master):
    server = Server(folder, master=master)
    server.call("AllocateVolume", message((1, 2), (4, "000"), (5, "1m"), (8, 3)))
    for key in range(1, 200):
        server.put(f"2,{key:02x}11111111" + ("?ttl=1d" if key == 0x45 else ""), b"safe")
    server.process.stop()
    server.start_later(600)
    server.process.wait_until("the expiry", lambda: re.search("has a TTL of 1d|deleted expired", server.process.output()))
    assert server.ask("GET", "2,4511111111") == (200, b"safe")


def flip_bits(path, offset, mask):
    content = bytearray(path.read_bytes())
    content[offset] ^= mask
    path.write_bytes(content)


@pytest.mark.parametrize("field", ["version", "extra size"])
def test_a_rebuild_loses_nothing_to_a_bit_in_the_superblock(folder, master, field):
    server, volume = Server(folder, master=master), message((1, 1))
    for fid in (MINE, THEIRS, THIRD):
        server.put(fid, b"safe")
    server.call("VolumeUnmount", volume)
    (folder / "1.idx").unlink()
    flip_bits(folder / "1.dat", 0 if field == "version" else 6, 1)
    if field == "version":
        with pytest.raises(grpc.RpcError, match="has version 2"):
            server.call("VolumeMount", volume)
        flip_bits(folder / "1.dat", 0, 1)
    server.call("VolumeMount", volume)
    assert [server.ask("GET", fid) for fid in (MINE, THEIRS, THIRD)] == [(200, b"safe")] * 3


@pytest.mark.parametrize("flips", [{7: 4}, {7: 4, 12: 128}])
def test_a_vacuum_notices_a_deletion_whose_row_is_damaged(folder, master, flips):
    server, volume = Server(folder, master=master), message((1, 1))
    server.put(MINE, b"gone")
    server.ask("DELETE", MINE)
    server.put(THEIRS, b"safe")
    server.call("VolumeUnmount", volume)
    for offset, mask in flips.items():
        flip_bits(folder / "1.idx", 16 + offset, mask)
    server.call("VolumeMount", volume)
    server.call("VolumeMarkWritable", volume)
    with pytest.raises(grpc.RpcError, match="tombstone of needle 1"):
        server.call("VacuumVolumeCompact", volume)
    assert server.ask("DELETE", MINE)[0] == 202
    server.call("VacuumVolumeCompact", volume)


def test_a_deletion_is_not_lost_to_the_id_of_a_needle_that_is_written_later(folder, master):
    server, volume = Server(folder, master=master), message((1, 1))
    server.put(THEIRS, b"old")
    server.put(THIRD, b"gone")
    server.ask("DELETE", THIRD)
    server.put(THEIRS, b"new")
    server.call("VolumeUnmount", volume)
    flip_bits(folder / "1.idx", 2 * 16 + 7, 1)
    server.call("VolumeMount", volume)
    for method in ("VacuumVolumeCompact", "VolumeEcShardsGenerate"):
        with pytest.raises(grpc.RpcError, match="tombstone of needle 3"):
            server.call(method, volume)
    assert server.ask("DELETE", THIRD)[0] == 202
    server.call("VacuumVolumeCompact", volume)


def test_a_repair_corrects_rows_that_point_beyond_the_data(folder, master):
    server, volume, index = Server(folder, master=master), message((1, 1)), folder / "1.idx"
    for fid, content in ((MINE, b"old"), (MINE, b"new"), (THEIRS, b"last")):
        server.put(fid, content)
    intact = index.read_bytes()
    # The offsets of both versions, and a size.
    for position in (8, 16 + 8, 16 + 13):
        server.call("VolumeUnmount", volume)
        flip_bits(index, position, 1)
        server.call("VolumeMount", volume)
        server.call("VolumeMarkWritable", volume)
        assert server.ask("GET", MINE) == (200, b"new") and index.read_bytes() == intact


def test_a_repair_brings_back_no_deleted_or_emptied_file(folder, master):
    server, volume, index = Server(folder, master=master), message((1, 1)), folder / "1.idx"
    server.put(MINE, b"deleted")
    server.ask("DELETE", MINE)
    for fid, content in ((THEIRS, b"emptied"), (THEIRS, b""), (THIRD, b"last")):
        server.put(fid, content)
    intact = index.read_bytes()
    # The sizes in the rows of the tombstone and of the empty needle.
    for position, mask in ((16 + 12, 128), (48 + 12, 1)):
        server.call("VolumeUnmount", volume)
        flip_bits(index, position, mask)
        server.call("VolumeMount", volume)
        server.call("VolumeMarkWritable", volume)
        assert (server.ask("GET", MINE)[0], server.ask("GET", THEIRS)) == (404, (200, b""))
        assert index.read_bytes() == intact


@pytest.mark.parametrize(("method", "name"), [("ScrubVolume", "1.dat"), ("ScrubEcVolume", "1.ec00")])
def test_the_health_shows_what_a_scrub_has_found(folder, master, method, name):
    def is_damaged_after(mode):
        server.call(method, message((1, mode)))
        return b"damaged volumes: 1 " in wait("the health", lambda: get(metrics_port, "/readyz"), ignoring=OSError)

    metrics_port, index, local = free_port(), 1, 3
    server = Server(folder, f"-metricsPort={metrics_port}", master=master)
    server.put(MINE, b"content")
    if method == "ScrubEcVolume":
        server.replace_by_shards()
    position = (folder / name).read_bytes().index(b"content")
    flip_bits(folder / name, position, 1)
    assert [is_damaged_after(mode) for mode in (index, local, index)] == [False, True, True]
    server.process.stop()
    server.start(f"-metricsPort={metrics_port}")
    assert is_damaged_after(index)
    flip_bits(folder / name, position, 1)
    assert not is_damaged_after(local)


def test_a_query_that_would_occupy_a_thread_is_refused(folder, master):
    server = Server(folder, master=master)
    server.put(MINE, json.dumps({"a": "a" * MIB}))
    source = message((2, MINE), (4, message((3, b""))))
    selection = message((1, "*" + "a" * 100))
    assert server.call("Query", selection * 20 + source)
    with pytest.raises(grpc.RpcError, match="too complex"):
        server.call("Query", selection * 21 + source)


def test_a_suffix_does_not_extend_a_token_to_the_empty_files_of_others(folder, master):
    server = Server(folder, key=KEY, master=master)
    server.put(THIRD, b"", token(THIRD))
    server.process.stop()
    server.environment["WEED_JWT_SIGNING_READ_KEY"] = KEY
    server.start()
    assert [server.ask(method, f"{MINE}_2", None, token(MINE))[0] for method in ("GET", "DELETE")] == [404, 400]
    assert [server.ask(method, THIRD, None, token(THIRD))[0] for method in ("GET", "DELETE")] == [200, 202]


def test_only_the_volume_server_needs_libgd(folder, master):
    (folder / "libgd.so.3").write_bytes(b"")
    run([VARVE, "--version"], env={"LD_LIBRARY_PATH": folder})
    server = Server(folder, master=master)
    server.process.stop()
    server.environment["LD_LIBRARY_PATH"] = folder
    server.launch()
    assert server.process.wait(PATIENCE) != 0 and "apt-get install libgd3" in server.process.output()

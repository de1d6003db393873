"""Volume servers of either implementation, and their volumes, as clients of gRPC and HTTP see them."""

import base64
import contextlib
import functools
import hmac
import http.client
import itertools
import json
import signal
import socket
import struct
from collections import namedtuple

import crc32c
import grpc
import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from ..harness import PATIENCE, ROOT, VARVE, get, is_listening, run, wait
from ..harness.seaweedfs import FOUR_BYTE_WEED, WEED, VolumeServer

PROGRAMS = {"varve": VARVE, "seaweed": WEED, "seaweed-4.18": FOUR_BYTE_WEED}
OTHER = {"varve": "seaweed", "seaweed": "varve"}
only_varve = pytest.mark.parametrize("kind", ["varve"])
all_pairs = pytest.mark.parametrize(
    "kind, other_kind", [("varve", "varve"), *OTHER.items(), pytest.param("seaweed", "seaweed", marks=pytest.mark.long)]
)

MIB = 1 << 20
COOKIE, WRONG_COOKIE = 0x12345678, 0x12345679
ALL_SHARDS = list(range(14))
ANY_REVISION = 2**32 - 1
HAS_MODIFICATION_TIME, IS_MANIFEST = 0x08, 0x80
# No id is used twice, so that tests can share masters and servers. There is never a volume 9.
# The gaps are for volumes whose ids a master chooses.
VOLUME_IDS = itertools.count(100, 100)
# This is the default, under which a server does not connect to others on the same machine.
CHECKING_ENDPOINTS = "-volume.allowUntrustedRemoteEndpoints=false"

IndexEntry = namedtuple("IndexEntry", "needle offset size")

# MARK: gRPC


@functools.cache
def schemas():
    command = ["protoc", "--include_imports", "-o/dev/stdout", "volume_server.proto", "master.proto"]
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(run(command, cwd=ROOT / "Schemas/seaweed", text=False).stdout).file:
        pool.Add(file)
    return pool


def open_channel(port, credentials=None):
    """A channel to the server with this HTTP port. It shares no connection, which could be a dead one after a restart."""
    address, options = f"127.0.0.1:{port + 10_000}", [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
    if credentials:
        return grpc.secure_channel(address, credentials, [*options, ("grpc.ssl_target_name_override", "node")])
    return grpc.insecure_channel(address, options)


def responses(channel, name, requests, service="volume_server_pb.VolumeServer"):
    """Makes a call of any kind with a list of requests, each a dictionary of fields, and returns what can be iterated over."""
    method = schemas().FindServiceByName(service).methods_by_name[name]
    request, response = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
    description, declared = (
        (f"/{service}/{name}", request.SerializeToString, response.FromString),
        descriptor_pb2.MethodDescriptorProto(),
    )
    method.CopyToProto(declared)
    if declared.client_streaming or declared.server_streaming:
        return channel.stream_stream(*description)(iter([request(**fields) for fields in requests]), timeout=PATIENCE)
    # This is several times cheaper, since it starts no threads.
    return [channel.unary_unary(*description)(request(**requests[0]), timeout=PATIENCE)]


@contextlib.contextmanager
def fails(*parts, code=None):
    """Expects that a call fails with a message that contains all `parts`, ignoring case."""
    with pytest.raises(grpc.RpcError) as caught:
        yield caught
    for part in parts:
        assert part.lower() in caught.value.details().lower()
    assert code in (None, caught.value.code().name) and caught.value.code() != grpc.StatusCode.DEADLINE_EXCEEDED


# MARK: HTTP


class Response:
    """A complete response. `response[name]` is a field of the header, or empty."""

    def __init__(self, connection, method="GET"):
        with http.client.HTTPResponse(connection, method=method) as response:
            response.begin()
            self.status, self.headers = response.status, response.headers
            # The library would overlook a body where none is allowed, as after HEAD.
            self.body = response.fp.read() if response.will_close and response.length == 0 else response.read()
        self.text = self.body.decode(errors="replace")

    def __getitem__(self, name):
        return self.headers.get(name, "")

    def __repr__(self):
        return f"{self.status} {self.text[:300]}"

    def json(self):
        return json.loads(self.body)


def encoded(data):
    return data.encode() if isinstance(data, str) else data


def begin_request(port, method, path, headers=None, body=b"", receive_bytes=None):
    """Sends a request on a new connection, and returns the connection."""
    connection, body = socket.socket(), encoded(body)
    if receive_bytes:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_bytes)
    connection.settimeout(PATIENCE)
    connection.connect(("127.0.0.1", port))
    headers = {"Host": "127.0.0.1", "Connection": "close"} | ({"Content-Length": len(body)} if body else {}) | (headers or {})
    lines = [f"{method} {path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
    connection.sendall("\r\n".join(lines).encode() + body)
    return connection


def ask(port, method, path, headers=None, body=b""):
    with begin_request(port, method, path, headers, body) as connection:
        return Response(connection, method)


def file_token(key, fid, **claims):
    """A JWT like those of a master."""

    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    signed = encode(b'{"alg":"HS256","typ":"JWT"}') + b"." + encode(json.dumps({"fid": fid, **claims}).encode())
    return (signed + b"." + encode(hmac.digest(key.encode(), signed, "sha256"))).decode()


def metrics(port):
    return get(port, "/metrics").decode()


# MARK: Servers and volumes


def shell(master, command, *flags):
    """The output of a command of `weed shell` that must succeed."""
    output = master.shell(command, *flags, code=0)
    assert "error" not in output, output
    return output


class Server(VolumeServer):
    """`kind` is a key of PROGRAMS. A flag that is given twice has its last value. `leading` flags precede `volume`."""

    def __init__(self, folder, kind, master, *flags, leading=(), **options):
        defaults = ["-max=16", "-preStopSeconds=0", "-minFreeSpace=0"]
        if kind != "seaweed-4.18":
            defaults.append("-volume.allowUntrustedRemoteEndpoints")
        super().__init__(folder, [PROGRAMS[kind], *leading, "volume"], master, *defaults, *flags, **options)
        self.grpc_address = f"{self.address}.{self.port + 10_000}"

    def start(self):
        super().start()
        self.channel = open_channel(self.port)

    def has_joined(self, master):
        return is_listening(self.port + 10_000) and super().has_joined(master)

    def stop(self, number=signal.SIGINT):
        """Returns the exit code, once the master has noticed."""
        self.process.send_signal(number)
        code = self.process.wait(PATIENCE)
        self.channel.close()
        self.wait_until_forgotten()
        return code

    def kill(self):
        self.stop(signal.SIGKILL)

    def restart(self):
        self.stop()
        self.start()

    def wait_until_forgotten(self):
        wait("the master to forget the server", lambda: not self.master.lists(self))

    def get(self, path):
        return ask(self.port, "GET", path)

    def stream(self, name, **fields):
        return list(responses(self.channel, name, [fields]))

    def call(self, name, **fields):
        """Returns the only or last response, if there is any."""
        return [None, *self.stream(name, **fields)][-1]

    def receive(self, *messages):
        [response] = responses(self.channel, "ReceiveFile", messages)
        return response

    def set_maintenance(self, is_on):
        self.call("SetState", state={"version": self.call("GetState").state.version, "maintenance": is_on})

    def batch_delete(self, *fids, **fields):
        """Returns the HTTP status for each needle."""
        results = self.call("BatchDelete", file_ids=fids, **fields).results
        assert tuple(result.file_id for result in results) == fids
        for result in results:
            assert (result.status >= 400) == bool(result.error) and (result.status == 202) == (result.size > 0)
        return [result.status for result in results]

    def allocate(self, collection="", id=None, **fields):
        volume = Volume(self, id or next(VOLUME_IDS), collection)
        volume.call("AllocateVolume", collection=collection, **{"replication": "000", "version": 3} | fields)
        return volume


class Volume:
    """A volume on one server, which need not have it."""

    def __init__(self, server, id, collection=""):
        self.server, self.id, self.collection = server, id, collection
        self.name = f"{collection}_{id}" if collection else str(id)

    def on(self, server):
        return Volume(server, self.id, self.collection)

    def fid(self, needle, cookie=COOKIE):
        return f"{self.id},{needle:02x}{cookie:08x}"

    def locations(self):
        """What the master knows of the copies, by the address of their server."""
        found = ask(self.server.master.port, "GET", f"/dir/lookup?volumeId={self.id}").json()
        return {location["url"]: location for location in found.get("locations") or []}

    def wait_until_registered(self):
        """A server responds before it has reported a volume."""
        wait("the master to know the volume", lambda: self.server.address in self.locations())
        return self

    # Files on the disk

    def path(self, ending):
        return self.server.disk / f"{self.name}{ending}"

    def endings(self, pattern=".*", disk=None):
        return sorted(path.name.removeprefix(self.name) for path in (disk or self.server.disk).glob(self.name + pattern))

    def overwrite(self, ending, offset, data=b"\xff"):
        with open(self.path(ending), "r+b") as file:
            file.seek(offset)
            file.write(data)

    def append(self, ending, data):
        self.overwrite(ending, self.path(ending).stat().st_size, data)

    # HTTP

    def ask(self, method, needle, query="", headers=None, body=b"", cookie=COOKIE):
        return ask(self.server.port, method, f"/{self.fid(needle, cookie)}{query}", headers, body)

    get = functools.partialmethod(ask, "GET")
    delete = functools.partialmethod(ask, "DELETE")

    def upload(self, needle, body, query="", headers=None, type="application/octet-stream", status=201):
        """A `status` of None accepts any."""
        response = self.ask("POST", needle, query, {"Content-Type": type} | (headers or {}), body)
        assert status in (None, response.status), response
        return response

    def upload_all(self, texts):
        for needle, text in enumerate(texts, 1):
            self.upload(needle, text)
        return self

    def check(self, texts, deleted=()):
        """The needles from 1 on have these texts."""
        for needle, text in enumerate(texts, 1):
            response = self.get(needle)
            is_right = response.status == 404 if needle in deleted else (response.status, response.text) == (200, text)
            assert is_right, f"{self.fid(needle)} at {self.server.address}: {response}"

    # gRPC

    def call(self, name, **fields):
        return self.server.call(name, volume_id=self.id, **fields)

    def stream(self, name, **fields):
        return self.server.stream(name, volume_id=self.id, **fields)

    def status(self):
        return self.call("VolumeStatus")

    def put(self, needle, data, flags=0):
        """Stores a needle as an encoded record."""
        data = encoded(data)
        body = len(data).to_bytes(4) + data + bytes([flags | HAS_MODIFICATION_TIME]) + (1_700_000_000).to_bytes(5)
        record = struct.pack(">IQI", COOKIE, needle, len(body)) + body + struct.pack(">IQ", crc32c.crc32c(data), 1)
        self.call("WriteNeedleBlob", needle_id=needle, size=len(body), needle_blob=record + bytes(8 - len(record) % 8))

    def put_all(self, *texts):
        for needle, text in enumerate(texts, 1):
            self.put(needle, text)
        return self

    def batch_delete(self, *needles):
        return self.server.batch_delete(*map(self.fid, needles))

    def needles(self):
        """The texts of the live needles, in the order of the file."""
        live = []
        for needle in self.server.stream("ReadAllNeedles", volume_ids=[self.id]):
            try:
                if needle.needle_blob:
                    self.call("VolumeNeedleStatus", needle_id=needle.needle_id)
                    live.append(needle.needle_blob.decode())
            except grpc.RpcError as error:
                # SeaweedFS also returns deleted needles until the vacuum.
                assert "already deleted" in error.details()
        return live

    def file(self, ending, **fields):
        pieces = self.stream("CopyFile", ext=ending, stop_offset=2**63 - 1, compaction_revision=ANY_REVISION, **fields)
        return b"".join(piece.file_content for piece in pieces)

    def index(self, offset_bytes=5):
        rows = struct.iter_unpack(f">Q4s{offset_bytes - 4}si", self.file(".idx"))
        return [IndexEntry(needle, 8 * int.from_bytes(high + low), size) for needle, low, high, size in rows]

    def receive(self, ending, *pieces, **fields):
        info = {"volume_id": self.id, "ext": ending, **fields}
        return self.server.receive({"info": info}, *({"file_content": piece} for piece in pieces))

    def copy_to(self, server):
        self.on(server).call("VolumeCopy", source_data_node=self.server.grpc_address)
        return self.on(server)

    # Shards

    def encode(self, mounting=ALL_SHARDS):
        self.call("VolumeEcShardsGenerate", collection=self.collection)
        return self.mount(mounting)

    def replace_by_shards(self, mounting=ALL_SHARDS):
        self.encode(mounting).call("VolumeDelete")
        return self.wait_for_shards(mounting)

    def mount(self, shards, **fields):
        self.call("VolumeEcShardsMount", collection=self.collection, shard_ids=shards, **fields)
        return self

    def unmount(self, shards, **fields):
        self.call("VolumeEcShardsUnmount", shard_ids=shards, **fields)
        return self

    def delete_shards(self, shards):
        self.call("VolumeEcShardsDelete", collection=self.collection, shard_ids=shards)

    def mounted_shards(self):
        return sorted(shard.shard_id for shard in self.call("VolumeEcShardsInfo").ec_shard_infos)

    def shard_file(self, ending):
        return self.file(ending, collection=self.collection, is_ec_volume=True)

    def copy_shards_to(self, server, shards, **fields):
        fields |= {"copy_ecx_file": True, "copy_ecj_file": True, "copy_vif_file": True, "collection": self.collection}
        self.on(server).call("VolumeEcShardsCopy", shard_ids=shards, source_data_node=self.server.grpc_address, **fields)
        return self.on(server)

    def registered_shards(self):
        """The shards that the master knows to be on this server."""
        try:
            with open_channel(self.server.master.port) as channel:
                [found] = responses(channel, "LookupEcVolume", [{"volume_id": self.id}], "master_pb.Seaweed")
        except grpc.RpcError as error:
            assert "not found" in error.details()
            return []
        shards = found.shard_id_locations
        return sorted(shard.shard_id for shard in shards if any(place.url == self.server.address for place in shard.locations))

    def wait_for_shards(self, shards):
        """Servers ask the master for shards, and would cache an earlier state."""
        wait("the master to know the shards", lambda: self.registered_shards() == list(shards))
        return self

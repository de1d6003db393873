"""The gRPC services of the log, the file system and the volume server for the boundary sweep. Reflection supplies their calls."""

import itertools
import os
import time

import grpc
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor import FieldDescriptor
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

from ..clients.sync_client_peer import ask
from ..files.client import Client
from ..harness import PATIENCE
from .sweep import DoesNotFit, Gateway, ServerFault, new_name

PLAIN_VALUES = {FieldDescriptor.TYPE_STRING: "", FieldDescriptor.TYPE_BYTES: b"", FieldDescriptor.TYPE_BOOL: False}
# A stream may be endless, or as long as a sparse file.
RESPONSES_MAXIMUM = 3


def connect(port):
    # Channels share connections by default, so a new one could get the dead connection to a server that has restarted.
    return grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.use_local_subchannel_pool", 1)])


def fill(message, values, choice=0):
    """A message with the `values` of `Message.name` or of `name` in its fields. Of each `oneof` it has the member `choice`."""
    fields = {}
    for field in message.fields:
        group = field.containing_oneof
        if group and field is not group.fields[choice % len(group.fields)]:
            continue
        value = fill(field.message_type, values, choice) if field.message_type else PLAIN_VALUES.get(field.type, 0)
        value = [value] if field.label == field.LABEL_REPEATED else value
        fields[field.name] = values.get(f"{message.name}.{field.name}", values.get(field.name, value))
    return fields


def choices(message):
    """The number of members of the largest `oneof` in a message."""
    inner = (choices(field.message_type) for field in message.fields if field.message_type)
    return max([1, *(len(group.fields) for group in message.oneofs), *inner])


class Service(Gateway):
    FAULTS = ("INTERNAL", "UNKNOWN", "DATA_LOSS")
    # Calls that are not sent, since no later one would be served.
    OMITTED = ()
    metadata = ()

    def __init__(self, channel, name):
        self.channel = channel
        self.service = descriptor_pool.DescriptorPool(ProtoReflectionDescriptorDatabase(channel)).FindServiceByName(name)

    def close(self):
        self.channel.close()

    def calls(self):
        methods = (method for method in self.service.methods if method.name not in self.OMITTED)
        return [(method.name, choice) for method in methods for choice in range(choices(method.input_type))]

    def values(self, name):
        """Creates what a call needs, and returns the values for `fill`."""
        raise NotImplementedError

    def request(self, call):
        return fill(self.service.methods_by_name[call[0]].input_type, self.values(call[0]), call[1])

    def check(self, call, request):
        try:
            return message_factory.GetMessageClass(self.service.methods_by_name[call[0]].input_type)(
                **request
            ).SerializeToString()
        except (ValueError, TypeError) as error:
            raise DoesNotFit from error

    def responses(self, name, request, seconds, count):
        method, path = self.service.methods_by_name[name], f"/{self.service.full_name}/{name}"
        decode, encoded = message_factory.GetMessageClass(method.output_type).FromString, self.check([name], request)
        options = {"timeout": seconds, "metadata": self.metadata}
        # gRPC starts threads for each stream, which cost more than most calls.
        if not method.server_streaming:
            return [self.channel.unary_unary(path, response_deserializer=decode)(encoded, **options)]
        stream = self.channel.unary_stream(path, response_deserializer=decode)(encoded, **options)
        try:
            return list(itertools.islice(stream, count))
        finally:
            stream.cancel()

    def call(self, method, /, **request):
        """Sends a valid request that prepares another."""
        return self.responses(method, request, PATIENCE, None)[-1]

    def send(self, call, request, seconds):
        try:
            self.responses(call[0], request, seconds, 1 if call[0] in ("Tail", "WatchEvents") else RESPONSES_MAXIMUM)
        except grpc.RpcError as error:
            refusal = f"{error.code().name} {error.details()[:200]}"
            if error.code().name in self.FAULTS:
                raise ServerFault(refusal) from None
            return refusal


class Log(Service):
    def __init__(self, port):
        super().__init__(connect(port), "varve.log.v1.Log")
        self.topic = None

    def values(self, name):
        record = {"key": b"k", "value": b"v", "headers": [{"name": "n", "value": b"v"}], "timestamp_ms": int(time.time() * 1000)}
        if not self.topic or name.startswith(("Append", "Alter", "Delete")):
            self.topic = self.call("CreateTopic", name=new_name()).topic
            self.call("Append", topic=self.topic.name, records=[record])
        topic, consumer = self.topic.name, new_name()
        settings = {field.name: getattr(self.topic.settings, field.name) for field in self.topic.settings.DESCRIPTOR.fields}
        settings = {key: value for key, value in settings.items() if isinstance(value, int)}
        if "Position" in name:
            self.call("CommitPosition", consumer=consumer, topic=topic, position=1)
        if name.startswith(("Append", "Alter", "Delete")):
            self.topic = None
        return {
            "name": new_name() if name == "CreateTopic" else topic,
            "topic": topic,
            "consumer": consumer,
            "settings": settings | {"retention_ms": 86_400_000, "retention_bytes": 1 << 30},
            "previous": None,
            "records": [record, dict(record)],
            "expected_next": 1,
            "id": 7,
            "beginning": True,
            "end": True,
        }


class Files(Service):
    """As a user who is not root, or as an administrator."""

    OMITTED = ("CloseSession",)
    READING = (
        "Lookup",
        "GetAttr",
        "ReadLink",
        "Read",
        "Seek",
        "ReadDir",
        "ReadStripe",
        "RetrieveFile",
        "ListFiles",
        "GetXattr",
        "ListXattr",
    )
    SURVIVES_REFUSALS = True
    ADMINISTRATION = ("ListFiles", "ReadStripe", "WriteStripe", "SetStoragePolicy", "GetClusterStatus", "GetNodeHealth")

    def __init__(self, node, user, uid):
        self.client, self.uid = Client(node, user), uid
        super().__init__(self.client.channel, self.client.service.full_name)
        # The last form of a reference is a handle, which Fallocate needs and a symbolic link cannot have.
        self.REFUSED = [("ReadLink", 3), *(("Fallocate", form) for form in range(3)), *(self.ADMINISTRATION if uid else ())]
        self.home_name, self.handle, self.session = new_name(), None, ""
        with Client(node, "local") as root:
            self.home = root.Mkdir(parent=1, name=self.home_name.encode(), mode=0o777).attr.ino

    def close(self):
        self.client.__exit__()

    def calls(self):
        # Administrators differ from other users only in these calls and in what they may set.
        return [
            call for call in super().calls() if self.uid or call[0] in (*self.ADMINISTRATION, "SetAttr", "StoreFile", "Mknod")
        ]

    def leased_files(self):
        """The values for files that a client with a name has created under a lease."""
        moment = {"sec": int(time.time()), "nsec": 0}
        self.session = self.call("OpenSession", previous=self.session, client="sweep").session
        self.metadata = [("wormfs-session", self.session)]
        directory = self.call("Mkdir", parent=self.home, name=new_name().encode(), mode=0o755).attr.ino
        block = self.call("LeaseDirectory", ino=directory, serial=1).block
        file = {"parent": directory, "name": b"file", "mode": 0o644, "ino": block, "crtime": moment, "content": b"x"}
        return {"files": [file, file | {"name": b"other", "ino": block + 1}]}

    def values(self, name):
        self.metadata = ()
        if name == "CreateFiles":
            return self.leased_files()
        if self.handle:
            self.client.outcome("Release", {"handle": self.handle})
        existing, absent = new_name().encode(), new_name().encode()
        path = f"/{self.home_name}/{existing.decode()}"
        if name in ("Rmdir", "ReadLink"):
            create = {"mode": 0o755} if name == "Rmdir" else {"target": b"target"}
            attributes = self.call("Mkdir" if name == "Rmdir" else "Symlink", parent=self.home, name=existing, **create).attr
        else:
            created = self.call("Create", parent=self.home, name=existing, mode=0o644, open_flags=os.O_RDWR)
            attributes, self.handle = created.attr, created.handle
        ref, moment = {"ino": attributes.ino}, {"sec": int(time.time()), "nsec": 0}
        if name in ("Read", "ReadStripe", "RetrieveFile", "Truncate", "Write", "Fallocate", "Seek"):
            self.call("Write", handle=self.handle, data=b"content")
        if name.endswith("Stripe"):
            self.call("Fsync", handle=self.handle)
        if name.endswith("Xattr"):
            self.call("SetXattr", ref=ref, name=b"user.a", value=b"v")
        lock = {
            "mode": 2,
            "start": 0,
            "end": 10,
            "owner": "o",
            "ttl_ms": 1000,
            "owner_number": 1,
            "whole_file": False,
            "process": 1,
        }
        if name in ("RenewLock", "ReleaseLock"):
            lock["lock_id"] = self.call("AcquireLock", ref=ref, lock=lock).lock.lock_id
        if name == "GetNodeHealth":
            return {"node_id": self.call("ListNodes").nodes[0].node_id}
        return ref | {
            **dict.fromkeys(["parent", "old_parent", "new_parent", "ReadDirRequest.ino"], self.home),
            **dict.fromkeys(["uid", "gid"], self.uid),
            **dict.fromkeys(["atime", "mtime", "ctime", "crtime"], moment),
            **dict.fromkeys(["size", "length", "max", "page_size", "data_shards", "parity_shards", "kind"], 1),
            **dict.fromkeys(["data", "value", "target"], b"x"),
            "name": existing if name in ("Lookup", "Unlink", "Rmdir") else absent,
            "XattrRequest.name": b"user.a",
            "CreateRequest.ino": 0,
            "mark": "1.1.2.0",
            "namespace": bytes(16),
            "old_name": existing,
            "new_name": absent,
            "path": path,
            "scope_path": path,
            "file_id": attributes.file_id,
            "StoreFileRequest.file_id": b"",
            "StoreFileRequest.crc32": None,
            "StoreFileRequest.policy": None if self.uid else {"data_shards": 1, "parity_shards": 1, "stripe_size": 4096},
            "StripeRequest.crc32": 0x8CDC1683,
            "stripe_size": 4096,
            **dict.fromkeys(["handle", "source"], self.handle or b""),
            "groups": [self.uid],
            "mode": 0o644,
            "deposit": b"",
            "FallocateRequest.mode": 0,
            "MknodRequest.kind": 4,
            "open_flags": os.O_RDWR,
            # All attributes that the owner of a file may set.
            "valid": 0b111001,
            "lock": lock,
        }


class Volumes(Service):
    # SeaweedFS reports most refusals as UNKNOWN.
    FAULTS = ()
    SURVIVES_REFUSALS = True
    OMITTED = ("VolumeServerLeave", "SetState")
    READING = """
        CopyFile Ping Query ReadAllNeedles ReadNeedleBlob ReadNeedleMeta ReadVolumeFileStatus ScrubEcVolume ScrubVolume
        VacuumVolumeCheck VolumeEcShardRead VolumeEcShardsInfo VolumeIncrementalCopy VolumeNeedleStatus VolumeStatus
        VolumeSyncStatus VolumeTailSender
    """.split()
    # There is no remote storage and no other server.
    REFUSED = ("FetchAndWriteNeedle", "VolumeTierMoveDatToRemote", "VolumeTierMoveDatFromRemote", "VolumeCopy", "Ping")

    def __init__(self, server):
        super().__init__(connect(server.port + 10_000), "volume_server_pb.VolumeServer")
        self.server, self.volume = server, None

    def values(self, name):
        if self.volume:
            self.send(["DeleteCollection"], {"collection": self.collection}, PATIENCE)
        self.volume, self.collection = next(self.server.volume_ids), new_name()
        volume, file_id = {"volume_id": self.volume, "collection": self.collection}, f"{self.volume},01637037d6"
        if name != "AllocateVolume":
            self.call("AllocateVolume", **volume, replication="000", version=3)
            assert ask(self.server.port, "PUT", f"/{file_id}", b'{"a": 1}')[0] == 201
        size = self.call("VolumeNeedleStatus", volume_id=self.volume, needle_id=1).size if "Needle" in name else 1
        needle = self.call("ReadNeedleBlob", volume_id=self.volume, offset=8, size=size).needle_blob if "Blob" in name else b""
        if "Ec" in name and name != "VolumeEcShardsGenerate":
            self.call("VolumeEcShardsGenerate", **volume)
            self.call("VolumeEcShardsMount", **volume, shard_ids=list(range(14)))
        if name == "VacuumVolumeCommit":
            self.responses("VacuumVolumeCompact", {"volume_id": self.volume}, PATIENCE, None)
        source = f"{self.server.address}.{self.server.port + 10_000}"
        return volume | {
            **dict.fromkeys(["file_ids", "from_file_ids"], [file_id]),
            **dict.fromkeys(["source_data_node", "source_volume_server", "target"], source),
            **dict.fromkeys(["needle_id", "file_key", "mode", "idle_timeout_seconds"], 1),
            "size": size,
            "volume_ids": [self.volume],
            "replication": "000",
            "ttl": "3m",
            "version": 3,
            "ext": ".dat",
            "offset": 8,
            "stop_offset": 1000,
            "needle_blob": needle,
            "target_type": "volumeServer",
            "remote_conf": None,
            # It would take the space that it asks for.
            "preallocate": None,
        }

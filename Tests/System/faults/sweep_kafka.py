"""The calls of Schemas/kafka/calls.txt for the boundary sweep."""

import gzip
import io
import runpy
import socket
import struct
import time

from crc32c import crc32c

from ..harness import PATIENCE, ROOT
from .sweep import DoesNotFit, Gateway, ServerFault, new_name

FORMATS = {"int8": ">b", "int16": ">h", "error": ">h", "int32": ">i", "int64": ">q", "bool": ">?"}
UNKNOWN_SERVER_ERROR, STORAGE_ERROR = -1, 56
TOPIC_RESOURCE, GZIP, TRANSACTIONAL = 2, 1, 16
CONCURRENT_TRANSACTIONS = 51


class Call:
    def __init__(self, heading, lines, parse):
        _, key, self.name, versions, *flexible = heading.split()
        first, last = map(int, versions.split("-"))
        self.key, self.versions = int(key), range(first, last + 1)
        self.flexible_from = int(flexible[1]) if flexible else last + 1
        middle = lines.index("  response")
        self.request, self.response = parse(lines[1:middle], (first, last)), parse(lines[middle + 1 :], (first, last))


def read_calls():
    generator = runpy.run_path(str(ROOT / "scripts/kafka-messages"))
    calls = (
        Call(heading, lines, generator["parse"]) for heading, lines in generator["messages"](ROOT / "Schemas/kafka/calls.txt")
    )
    return {call.name: call for call in calls}


CALLS = read_calls()


def unsigned_varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + unsigned_varint(number >> 7)


def varint(number):
    return unsigned_varint((number << 1 ^ number >> 63) % 2**64)


def encode_batch(batch, compress=gzip.compress):
    def sized(data):
        return varint(-1) if data is None else varint(len(data)) + data

    def encode(record):
        headers = b"".join(sized(header["name"]) + sized(header["value"]) for header in record["headers"])
        deltas = varint(record["timestamp_delta"]) + varint(record["offset_delta"])
        return sized(b"\0" + deltas + sized(record["key"]) + sized(record["value"]) + varint(len(record["headers"])) + headers)

    # The records that the batch is to compress are under another key, so that a short sweep varies both kinds.
    records = b"".join(map(encode, batch.get("plain", []) + batch.get("compressed", [])))
    times = batch["timestamp"], batch["timestamp"] + batch["timestamp_span"]
    producer = batch["producer_id"], batch["producer_epoch"], batch["sequence"]
    body = struct.pack(">hiqqqhii", batch["attributes"], batch["count"] - 1, *times, *producer, batch["count"])
    body += compress(records) if "compressed" in batch else records
    return struct.pack(">qiibI", batch["base_offset"], len(body) + 9, batch["leader_epoch"], 2, crc32c(body)) + body


class Coder:
    """Encodes and decodes the structures of one version of a call."""

    def __init__(self, call, version):
        self.version, self.is_flexible = version, version >= call.flexible_from

    def present(self, fields):
        return [field for field in fields if field.range[0] <= self.version <= field.range[1]]

    def fill(self, fields, values, parent=""):
        """A structure whose fields have the `values` of their names, or of `parent.name`. Arrays get one element."""
        structure = {}
        for field in self.present(fields):
            name = field.raw_name
            plain = {"string": "", "bytes": b"x", "uuid": bytes(16), "bool": False}.get(field.kind, 0)
            if field.is_structure:
                value = self.fill(field.fields, values, name)
            else:
                value = int(field.default) if field.default and field.kind != "bool" else plain
            structure[name] = values.get(f"{parent}.{name}", values.get(name, [value] if field.is_array else value))
        return structure

    def length(self, kind, count):
        return unsigned_varint(count + 1) if self.is_flexible else struct.pack(">h" if kind == "string" else ">i", count)

    def encode(self, fields, structure):
        plain, tags = b"", []
        for field in self.present(fields):
            value = structure[field.raw_name]
            if field.tag is None:
                plain += self.encode_field(field, value, field.is_array)
            elif value is not None:
                data = self.encode_field(field, value, field.is_array)
                tags.append(unsigned_varint(field.tag) + unsigned_varint(len(data)) + data)
        return plain + (unsigned_varint(len(tags)) + b"".join(tags) if self.is_flexible else b"")

    def encode_field(self, field, value, is_array):
        if is_array:
            elements = b"".join(self.encode_field(field, element, False) for element in value or [])
            return self.length("array", -1 if value is None else len(value)) + elements
        if field.kind == "{}" and field.is_nullable:
            return b"\xff" if value is None else b"\1" + self.encode(field.fields, value)
        if field.is_structure:
            return self.encode(field.fields, value)
        if field.kind in FORMATS:
            return struct.pack(FORMATS[field.kind], value)
        if field.kind == "uuid":
            return struct.pack("16s", value)
        data = value.encode() if isinstance(value, str) else encode_batch(value) if isinstance(value, dict) else value
        return self.length(field.kind, -1 if data is None else len(data)) + (data or b"")

    def decode(self, fields, stream, errors):
        """Returns the structure without its tagged fields, and appends its error codes to `errors`."""
        untagged = (field for field in self.present(fields) if field.tag is None)
        structure = {field.raw_name: self.decode_field(field, stream, errors, field.is_array) for field in untagged}
        for _ in range(self.read_varint(stream) if self.is_flexible else 0):
            self.read_varint(stream)
            stream.read(self.read_varint(stream))
        return structure

    def decode_field(self, field, stream, errors, is_array):
        if is_array:
            return [self.decode_field(field, stream, errors, False) for _ in range(self.read_length("array", stream))]
        if field.kind == "{}" and field.is_nullable and stream.read(1) == b"\xff":
            return None
        if field.is_structure:
            return self.decode(field.fields, stream, errors)
        if field.kind in FORMATS:
            value = self.read_number(FORMATS[field.kind], stream)
            errors += [value] if field.kind == "error" and value else []
            return value
        data = stream.read(16 if field.kind == "uuid" else max(0, self.read_length(field.kind, stream)))
        return data.decode() if field.kind == "string" else data

    def read_number(self, layout, stream):
        return struct.unpack(layout, stream.read(struct.calcsize(layout)))[0]

    def read_varint(self, stream):
        byte = stream.read(1)[0]
        return byte if byte < 128 else byte & 127 | self.read_varint(stream) << 7

    def read_length(self, kind, stream):
        return self.read_varint(stream) - 1 if self.is_flexible else self.read_number(">h" if kind == "string" else ">i", stream)


class Kafka(Gateway):
    # An anonymous connection has no SASL exchange to continue, and a node has no ACLs.
    # Version 4 of JoinGroup has no static members, so a new member is first told its ID.
    REFUSED = ("SaslAuthenticate", "DescribeAcls", ("JoinGroup", 4, None))

    def __init__(self, port, all_versions):
        self.port, self.all_versions, self.socket, self.topic = port, all_versions, None, None

    def close(self):
        if self.socket:
            self.socket.close()
        self.socket = None

    def frame(self, name, version, request):
        call = CALLS[name]
        coder = Coder(call, version)
        try:
            body = coder.encode(call.request, request)
        except (struct.error, TypeError) as error:
            raise DoesNotFit from error
        message = struct.pack(">hhih", call.key, version, 1, -1) + b"\0" * coder.is_flexible + body
        return struct.pack(">i", len(message)) + message

    def exchange(self, name, version, request, seconds):
        """Returns the response and its error codes, or None if the node has closed the connection, as for a malformed request."""
        coder, errors, frame = Coder(CALLS[name], version), [], self.frame(name, version, request)
        self.socket = self.socket or socket.create_connection(("127.0.0.1", self.port))
        self.socket.settimeout(seconds)
        try:
            self.socket.sendall(frame)
            with self.socket.makefile("rb") as file:
                stream = io.BytesIO(file.read(struct.unpack(">i", file.read(4))[0]))
        except (ConnectionError, struct.error):
            self.close()
            return None, ["a closed connection"]
        except TimeoutError:
            self.close()
            raise
        stream.read(4 + (coder.is_flexible and name != "ApiVersions"))
        return coder.decode(CALLS[name].response, stream, errors), errors

    def call(self, name, version, values):
        """Sends a valid request that prepares another."""
        request = Coder(CALLS[name], version).fill(CALLS[name].request, values)
        response, errors = self.exchange(name, version, request, PATIENCE)
        if errors == [CONCURRENT_TRANSACTIONS]:
            # The producer has continued on another connection.
            response, errors = self.exchange(name, version, request, PATIENCE)
        assert not errors, f"{name} got {errors}"
        return response

    def calls(self):
        values = self.values("DescribeConfigs")
        settings = [config["name"] for config in self.call("DescribeConfigs", 1, values)["resources"][0]["configs"]]
        names = {call.key: name for name, call in CALLS.items()}
        for offered in self.call("ApiVersions", 0, {})["calls"]:
            first, last = offered["min_version"], offered["max_version"]
            # Produce offers versions that it does not take, for the sake of old clients.
            versions = [version for version in CALLS[names[offered["api_key"]]].versions if first <= version <= last]
            for version in reversed(versions if self.all_versions else sorted({versions[0], versions[-1]})):
                yield names[offered["api_key"]], version, None
        yield from (("Produce", 9, form) for form in ("compressed", "transactional"))
        yield from ((f"the setting {setting}", 1, setting) for setting in settings)

    def batch(self, form=None):
        record = {"timestamp_delta": 0, "offset_delta": 0, "key": b"k", "value": b"v", "headers": [{"name": b"n", "value": b"v"}]}
        batch = {"base_offset": 0, "leader_epoch": -1, "count": 1, "timestamp": int(time.time() * 1000), "timestamp_span": 0}
        batch |= {"producer_id": -1, "producer_epoch": -1, "sequence": -1}
        return batch | (
            {"attributes": GZIP, "compressed": [record]} if form == "compressed" else {"attributes": 0, "plain": [record]}
        )

    def values(self, name):
        """The values that all calls share. They name a topic with a record, and a group and a producer that are new."""
        is_new = not self.topic
        topic, group, producer = self.topic["name"] if self.topic else new_name(), new_name(), new_name()
        values = {
            **dict.fromkeys(["name", "resource_name", "topic_name"], topic),
            **dict.fromkeys(["topic_names", "subscribed_topic_names"], [topic]),
            **dict.fromkeys(["group_id", "key"], group),
            **dict.fromkeys(["group_ids", "coordinator_keys"], [group]),
            **dict.fromkeys(["timeout_ms", "session_timeout_ms", "rebalance_timeout_ms", "transaction_timeout_ms"], 60_000),
            **dict.fromkeys(["max_bytes", "partition_max_bytes", "response_partition_limit"], 1000),
            **dict.fromkeys(["acks", "min_bytes", "offset", "committed_offset"], 1),
            **dict.fromkeys(["client_software_name", "client_software_version", "reason"], "sweep"),
            **dict.fromkeys(["forgotten_topics", "states_filter", "types_filter", "state_filters", "topic_partitions"], []),
            **dict.fromkeys(["configuration_keys", "cluster_id", "cursor", "replica_state", "server_assignor"], None),
            **dict.fromkeys(["group_instance_id", "instance_id", "subscribed_topic_regex"], None),
            "transactional_id": None if name == "Produce" else producer,
            "transactional_ids": [producer],
            "resource_type": TOPIC_RESOURCE,
            "resource_types": [TOPIC_RESOURCE],
            "configs.name": "retention.ms",
            "configs.value": "86400000",
            "protocol_type": "consumer",
            "protocol_name": "range",
            "supported_protocols.name": "range",
            "mechanism": "PLAIN",
            "count": 2,
            "records": self.batch(),
        }
        if is_new:
            self.topic = self.call("CreateTopics", 7, values | {"assignments": [], "configs": []})["topics"][0]
            self.call("Produce", 3, values | {"transactional_id": None})
        return values | {"topic_id": self.topic["topic_id"]}

    def begin_transaction(self, values):
        values["transactional_id"] = values["transactional_ids"][0]
        response = self.call("InitProducerId", 0, values)
        values |= {name: response[name] for name in ("producer_id", "producer_epoch")}
        self.call("AddPartitionsToTxn", 0, values)

    def join_group(self, values):
        response = self.call("JoinGroup", 0, values)
        values |= {name: response[name] for name in ("member_id", "generation_id")}

    def request(self, call):
        name, version, form = call
        values = self.values(name)
        if name.startswith("the setting"):
            return {"value": "1000"}
        if "Txn" in name or name in ("InitProducerId", "DescribeTransactions") or form == "transactional":
            self.begin_transaction(values)
        match name:
            case "Produce" if form == "transactional":
                producer = {key: values[key] for key in ("producer_id", "producer_epoch")}
                values["records"] |= producer | {"sequence": 0, "attributes": TRANSACTIONAL}
            case "Produce":
                values["records"] = self.batch(form)
            case "TxnOffsetCommit":
                self.call("AddOffsetsToTxn", 0, values)
            case "Heartbeat" | "LeaveGroup" | "SyncGroup":
                self.join_group(values)
            case "OffsetFetch" | "OffsetDelete" | "DeleteGroups" | "DescribeGroups":
                self.call("OffsetCommit", 2, values)
                values |= {"groups": values["group_ids"]} if name == "DescribeGroups" else {"member_id": None}
            case "ConsumerGroupDescribe":
                self.call("ConsumerGroupHeartbeat", 1, values | {"member_id": new_name(), "member_epoch": 0})
            case "ConsumerGroupHeartbeat":
                values |= {"member_id": new_name(), "member_epoch": 0}
            case "JoinGroup" if version >= 5:
                values["group_instance_id"] = new_name()
            case "CreateTopics":
                values |= {"name": new_name(), "assignments": [], "num_partitions": 1, "replication_factor": 1}
            case "CreatePartitions":
                values["assignments"] = None
            case "DeleteTopics" | "Metadata":
                values["topic_id"] = bytes(16)
        return Coder(CALLS[name], version).fill(CALLS[name].request, values)

    def check(self, call, request):
        if call[0] in CALLS:
            self.frame(*call[:2], request)

    def send(self, call, request, seconds):
        name, version, form = call
        if name.startswith("the setting"):
            return self.change_setting(form, request["value"])
        topic, self.topic = self.topic, None
        _, errors = self.exchange(name, version, request, seconds)
        if name.startswith("Sasl"):
            self.close()
        if UNKNOWN_SERVER_ERROR in errors or STORAGE_ERROR in errors:
            raise ServerFault(f"the error codes {errors}")
        # A topic that has been changed stays as it is, for the timers and the next start to find.
        is_changed = not errors and (name == "Produce" or name.endswith("AlterConfigs"))
        if not is_changed and name not in ("DeleteTopics", "DeleteRecords", "CreatePartitions"):
            self.topic = topic
        return errors or None

    def change_setting(self, setting, value):
        """Appends a record if the setting is accepted. Not all settings are numbers, so no refusal counts."""
        values = self.values("Produce") | {"configs.name": setting, "configs.value": value}
        for name, version in ("IncrementalAlterConfigs", 1), ("Produce", 3):
            topic = self.topic
            if self.send((name, version, None), Coder(CALLS[name], version).fill(CALLS[name].request, values), PATIENCE):
                break
            self.topic = topic

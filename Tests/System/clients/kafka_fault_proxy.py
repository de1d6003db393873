"""Passes connections on to a Kafka broker and changes its responses.

    kafka_fault_proxy.py PORT TARGET [REPLICAS]

Each line of standard input is a fault for the next response of a kind: `EndTxn 90` gives it this error number, although the
broker has done what was asked; `EndTxn lost` ends the connection instead. The fault is printed when it happens.
`Metadata hidden TOPIC` and `Metadata shown TOPIC` wait for a response with the partitions of that topic; the first denies its
existence, as a broker does that has not learned of it yet. With REPLICAS, every partition seems to have so many.
After `Markers late SECONDS`, it responds to commits itself and passes them on so much later. Apache Kafka, too, writes the
marker of a transaction only after its response, and responds with CONCURRENT_TRANSACTIONS until then.
After `Rights PREFIX RIGHT…`, a request for a topic or transactional ID with that prefix is denied if it needs another right.
An empty line prints `ready`, once the faults before it are in place.

Like Kafka 4, it always refuses a SCRAM login that changes the nonce. Like hosted clusters, it caps `max.message.bytes`.
"""

import asyncio
import functools
import re
import struct
import sys

from kafka.protocol.api_message import ApiMessage
from kafka.protocol.data_container import DataContainer

NAMES = {0: "Produce", 1: "Fetch", 3: "Metadata", 22: "InitProducerId", 24: "AddPartitionsToTxn", 26: "EndTxn"}
NAMES |= {2: "ListOffsets", 19: "CreateTopics", 21: "DeleteRecords", 32: "DescribeConfigs", 33: "AlterConfigs"}
NAMES |= {36: "SaslAuthenticate", 37: "CreatePartitions"}
NEEDED_RIGHTS = {"Produce": "Write", "InitProducerId": "Write", "AddPartitionsToTxn": "Write", "Fetch": "Read"}
NEEDED_RIGHTS |= {"ListOffsets": "Describe", "CreateTopics": "Create", "CreatePartitions": "Alter", "DeleteRecords": "Delete"}
NEEDED_RIGHTS |= {"DescribeConfigs": "DescribeConfigs", "AlterConfigs": "AlterConfigs"}
MESSAGES = {name: type(f"{name}Response", (ApiMessage,), {}) for name in NAMES.values()}
UNKNOWN_TOPIC, TOPIC_DENIED, POLICY_VIOLATION, CONCURRENT_TRANSACTIONS, TRANSACTION_DENIED, LOGIN_FAILED = 3, 29, 44, 51, 53, 58
MESSAGE_BYTES_CAP = 1_000_000
port, target, *replicas = map(int, sys.argv[1:])
faults, rights = [], {}


class Coordinator:
    """Delays the ends of transactions. It knows which producers are fenced by the connection of the last InitProducerId."""

    def __init__(self):
        self.delay, self.owners, self.endings = 0, {}, {}

    def pass_on(self, request, client):
        # The ID ends with the number of a partition. The byte after it is part of a number, and may look like a digit.
        transaction = re.search(rb"varve\.[\w.]+?\.\d", request.frame)[0]
        owner, ending = self.owners.get(transaction), self.endings.get(transaction)
        if ending and not ending.done() and not owner.is_closing():
            return request.refuse(transaction, CONCURRENT_TRANSACTIONS)
        if request.name == "InitProducerId":
            self.owners[transaction], self.endings[transaction] = client, None
        if request.name != "EndTxn" or not self.delay or owner is not client:
            return request.send()
        # The correlation ID, no throttling, and no error.
        success = request.frame[4:8] + bytes(6)
        send_frame(client, success)
        print("marker delayed", flush=True)
        ending = self.endings[transaction] = asyncio.get_running_loop().create_future()

        def withhold(response):
            ending.set_result(None)
            assert response == success

        asyncio.get_running_loop().call_later(self.delay, request.send, withhold)


class Request:
    def __init__(self, frame, broker, waiting):
        key, self.version = struct.unpack_from(">hh", frame)
        self.name, self.frame, self.broker, self.waiting = NAMES.get(key), frame, broker, waiting

    def send(self, convert=None):
        """`convert` gets the response, and returns the one for the client, or None."""
        self.waiting.append((self.name, self.version, convert))
        send_frame(self.broker, self.frame)

    def refuse(self, text, code):
        """Spoils a text in the request, so that the broker does nothing, but gives a response of the right shape."""
        print(self.name, "refused with", code, flush=True)
        spoiled = b"!" + text[1:]
        self.frame = self.frame.replace(text, spoiled)

        def change(response):
            is_partial = self.name == "Fetch"
            set_errors([each for each in response.responses if each.topic[0] == "!"] if is_partial else response, code)

        self.send(lambda frame: changed(frame, self.name, self.version, change).replace(spoiled, text))

    def objection(self, nonces):
        """The arguments of `refuse`, if a strict cluster would refuse this request."""
        if self.name == "SaslAuthenticate" and (found := re.search(rb",r=([^,]+),p=", self.frame)) and found[1] not in nonces:
            return b"c=biws", LOGIN_FAILED
        if self.name in ("CreateTopics", "AlterConfigs"):
            limits = re.findall(rb"max\.message\.bytes\D{1,2}(\d+)", self.frame)
            if any(int(limit) > MESSAGE_BYTES_CAP for limit in limits):
                return b"max.message.bytes", POLICY_VIOLATION
        for prefix, granted in rights.items() if self.name in NEEDED_RIGHTS else []:
            if NEEDED_RIGHTS[self.name] not in granted and re.search(rb"(?<!\.)" + re.escape(prefix), self.frame):
                return prefix, TRANSACTION_DENIED if self.name == "InitProducerId" else TOPIC_DENIED
        return None


coordinator = Coordinator()


def set_errors(value, code):
    """Sets all fields with an error number, those of partitions too."""
    if isinstance(value, list):
        for element in value:
            set_errors(element, code)
    elif isinstance(value, DataContainer):
        for name in value._struct.fields:
            if name.endswith("error_code"):
                setattr(value, name, code)
            else:
                set_errors(getattr(value, name), code)


def change_metadata(metadata):
    for topic in metadata.topics:
        fault = next((fault for fault in faults if fault[2:] == [topic.name]), None)
        if fault and topic.partitions:
            faults.remove(fault)
            print(*fault, flush=True)
            if fault[1] == "hidden":
                topic.error_code, topic.partitions = UNKNOWN_TOPIC, []
        for partition in topic.partitions if replicas else []:
            partition.replica_nodes = partition.isr_nodes = list(range(1, replicas[0] + 1))


def changed(frame, name, version, change):
    kind = MESSAGES[name]
    header = 5 if kind.flexible_version_q(version) else 4
    message = kind.decode(frame[header:], version=version)
    message._header = None
    change(message)
    return frame[:header] + message.encode(version=version)


async def read_frame(reader):
    return await reader.readexactly(struct.unpack(">i", await reader.readexactly(4))[0])


def send_frame(writer, frame):
    writer.write(struct.pack(">i", len(frame)) + frame)


async def pass_requests(reader, writer, requests, client):
    nonces = []

    def note_nonce(response):
        nonces.extend(re.findall(rb"r=([^,]+),s=", response))
        return response

    while True:
        request = Request(await read_frame(reader), writer, requests)
        if objection := request.objection(nonces):
            request.refuse(*objection)
        elif request.name in ("InitProducerId", "AddPartitionsToTxn", "EndTxn"):
            coordinator.pass_on(request, client)
        else:
            request.send(note_nonce if request.name == "SaslAuthenticate" else None)
        await writer.drain()


async def pass_responses(reader, writer, requests):
    while True:
        frame = await read_frame(reader)
        name, version, convert = requests.pop(0)
        if convert and not (frame := convert(frame)):
            continue
        fault = next((fault for fault in faults if fault[0] == name), None)
        if name == "Metadata":
            frame = changed(frame, "Metadata", version, change_metadata)
        elif fault:
            faults.remove(fault)
            print(*fault, flush=True)
            if fault[1] == "lost":
                return
            frame = changed(frame, fault[0], version, functools.partial(set_errors, code=int(fault[1])))
        send_frame(writer, frame)
        await writer.drain()


async def until_closed(way):
    try:
        await way
    except (asyncio.IncompleteReadError, ConnectionError):
        pass


async def serve(reader, writer):
    requests, writers = [], [writer]
    try:
        there_reader, there_writer = await asyncio.open_connection("127.0.0.1", target)
        writers.append(there_writer)
        ways = [pass_requests(reader, there_writer, requests, writer), pass_responses(there_reader, writer, requests)]
        done, pending = await asyncio.wait(
            [asyncio.ensure_future(until_closed(way)) for way in ways], return_when=asyncio.FIRST_COMPLETED
        )
        for way in pending:
            way.cancel()
        for way in done:
            way.result()
    finally:
        for each in writers:
            each.close()


async def main():
    server = await asyncio.start_server(serve, "127.0.0.1", port)
    print("listening", flush=True)
    async with server:
        while line := await asyncio.to_thread(sys.stdin.readline):
            if line.startswith("Markers late"):
                coordinator.delay = float(line.split()[2])
            elif line.startswith("Rights"):
                _, prefix, *granted = line.split()
                rights[prefix.encode()] = granted
            elif line.strip():
                faults.append(line.split())
            else:
                print("ready", flush=True)


asyncio.run(main())

"""Passes connections on to a Kafka broker and changes its responses.

    kafka_fault_proxy.py PORT TARGET [REPLICAS]

Each line of standard input is a fault for the next response of a kind: `EndTxn 90` gives it this error number, although the
broker has done what was asked; `EndTxn lost` ends the connection instead. The fault is printed when it happens.
`Metadata hidden TOPIC` and `Metadata shown TOPIC` wait for a response with the partitions of that topic; the first denies its
existence, as a broker does that has not learned of it yet. With REPLICAS, every partition seems to have so many.
After `Markers late SECONDS`, it responds to commits itself and passes them on so much later. Apache Kafka, too, writes the
marker of a transaction only after its response.
An empty line prints `ready`, once the faults before it are in place.
"""

import asyncio
import collections
import functools
import re
import struct
import sys

from kafka.protocol.api_data import ApiData
from kafka.protocol.api_message import ApiMessage

NAMES = {0: "Produce", 1: "Fetch", 3: "Metadata", 22: "InitProducerId", 24: "AddPartitionsToTxn", 26: "EndTxn"}
MESSAGES = {name: type(f"{name}Response", (ApiMessage,), {}) for name in NAMES.values()}
UNKNOWN_TOPIC = 3
port, target, *replicas = map(int, sys.argv[1:])
faults = []


class Coordinator:
    """Delays the ends of transactions. It knows which producers are fenced by the connection of the last InitProducerId."""

    def __init__(self):
        self.delay, self.owners, self.locks = 0, {}, collections.defaultdict(asyncio.Lock)

    async def pass_on(self, frame, name, client, send):
        """`send` passes the request on. With a future, it sets that to the response instead of passing this back."""
        # The ID ends with the number of a partition. The byte after it is part of a number, and may look like a digit.
        transaction = re.search(rb"varve\.[\w.]+?\.\d", frame)[0]
        # Kafka refuses further requests of the transactional ID until the marker is written, and clients repeat them.
        async with self.locks[transaction]:
            if name == "InitProducerId":
                self.owners[transaction] = client
            if name != "EndTxn" or not self.delay or self.owners.get(transaction) is not client:
                return send()
            # The correlation ID, no throttling, and no error.
            success = frame[4:8] + bytes(6)
            send_frame(client, success)
            print("marker delayed", flush=True)
            await asyncio.sleep(self.delay)
            response = asyncio.get_running_loop().create_future()
            send(response)
            assert await response == success


coordinator = Coordinator()


def set_errors(value, code):
    """Sets all fields with an error number, those of partitions too."""
    if isinstance(value, list):
        for element in value:
            set_errors(element, code)
    elif isinstance(value, (ApiData, ApiMessage)):
        for name in value._struct.fields:
            if name == "error_code":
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
    while True:
        frame = await read_frame(reader)
        key, version = struct.unpack_from(">hh", frame)

        def send(withheld=None, frame=frame, key=key, version=version):
            requests.append((key, version, withheld))
            send_frame(writer, frame)

        if NAMES.get(key) in ("InitProducerId", "AddPartitionsToTxn", "EndTxn"):
            await coordinator.pass_on(frame, NAMES[key], client, send)
        else:
            send()
        await writer.drain()


async def pass_responses(reader, writer, requests):
    while True:
        frame = await read_frame(reader)
        key, version, withheld = requests.pop(0)
        if withheld:
            withheld.set_result(frame)
            continue
        fault = next((fault for fault in faults if fault[0] == NAMES.get(key)), None)
        if NAMES.get(key) == "Metadata":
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
            elif line.strip():
                faults.append(line.split())
            else:
                print("ready", flush=True)


asyncio.run(main())

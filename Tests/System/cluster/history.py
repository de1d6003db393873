"""Clients that write and read through all nodes of a cluster, and the check of what they were told."""

import bisect
import itertools
import threading
import time

import grpc

from ..faults.sweep_grpc import Service
from ..harness import wait

TOPIC = "history"
CALL_SECONDS = 8


class LogClient(Service):
    def __init__(self, address, seconds=CALL_SECONDS):
        self.address, self.seconds = address, seconds
        super().__init__(self.connect(), "varve.log.v1.Log")

    def connect(self):
        return grpc.insecure_channel(self.address, [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)])

    def reconnect(self):
        """A channel that has failed may take most of a minute to connect again by itself."""
        self.close()
        self.channel = self.connect()

    def append(self, value):
        return self.responses("Append", {"topic": TOPIC, "records": [{"value": value.encode()}]}, self.seconds, None)[0].first

    def end(self):
        return self.responses("Topics", {"topic": TOPIC}, self.seconds, None)[0].topics[0].partitions[0].extent.end


class History:
    """One writer and one reader for each address. No write is repeated, so only the cluster can double a value."""

    def __init__(self, addresses, pause=0.02):
        # The pause leaves the processor to the nodes.
        self.pause = pause
        # (time of the response, offset, value) and (time of the request, end)
        self.writes, self.reads = [], []
        self.is_over, self.values = threading.Event(), itertools.count()
        self.threads = self.threads_for(addresses)

    def threads_for(self, addresses):
        return [
            threading.Thread(target=self.repeat, args=(step, LogClient(address)), daemon=True)
            for address in addresses
            for step in (self.write, self.read)
        ]

    def add(self, addresses):
        """Starts the clients of nodes that have joined meanwhile."""
        for thread in self.threads_for(addresses):
            self.threads.append(thread)
            thread.start()

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *error):
        self.is_over.set()
        for thread in self.threads:
            thread.join()

    def repeat(self, step, client):
        while not self.is_over.wait(self.pause):
            try:
                step(client)
            except grpc.RpcError:
                self.is_over.wait(5 * min(self.pause, 0.1))
                client.reconnect()
        client.close()

    def write(self, client):
        value = f"{next(self.values):0200}"
        offset = client.append(value)
        self.writes.append((time.monotonic(), offset, value))

    def read(self, client):
        began = time.monotonic()
        self.reads.append((began, client.end()))

    def wait_for_writes(self, count=10):
        target = len(self.writes) + count
        wait(f"{count} more writes", lambda: len(self.writes) >= target)

    def check(self, values):
        """`values` are those of the topic in the end."""
        assert len(set(values)) == len(values), "a record was doubled"
        assert [(offset, value) for _, offset, value in self.writes if values[offset : offset + 1] != [value]] == [], "lost"
        writes = sorted(self.writes)
        times, ends = [at for at, _, _ in writes], [0, *itertools.accumulate((offset + 1 for _, offset, _ in writes), max)]
        assert [(began, end) for began, end in self.reads if end < ends[bisect.bisect_left(times, began)]] == [], "stale"
        assert 0 < max(end for _, end in self.reads) <= len(values), "a read has shown a record that was taken back"

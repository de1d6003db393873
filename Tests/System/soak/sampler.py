"""Writes the size of each process and the latency of each client into a file, a JSON document a line."""

import collections
import contextlib
import http.client
import json
import os
import statistics
import threading
import time
from pathlib import Path

INTERVAL_SECONDS = 10


def size_of(process):
    status = dict(line.split(":", 1) for line in Path(f"/proc/{process.pid}/status").read_text().splitlines())
    if "RssAnon" not in status:
        raise ProcessLookupError
    # Pages of files come and go with the kernel's cache.
    kibibytes = sum(int(status[name].split()[0]) for name in ("RssAnon", "VmSwap"))
    descriptors = len(os.listdir(f"/proc/{process.pid}/fd"))
    return {"memory_mib": round(kibibytes / 1024, 1), "descriptors": descriptors, "threads": int(status["Threads"])}


class Sampler:
    """As a context, it takes samples in a thread. `latencies` has a list of seconds for each client, which it empties."""

    def __init__(self, path, nodes, processes, latencies):
        self.path, self.nodes, self.processes, self.latencies = path, nodes, processes, latencies
        self.turns, self.lives = collections.Counter(), collections.Counter()
        self.is_over, self.thread = threading.Event(), threading.Thread(target=self.run, daemon=True)

    def __enter__(self):
        self.path.parent.mkdir(parents=True, exist_ok=True)
        self.thread.start()

    def __exit__(self, *error):
        self.is_over.set()
        self.thread.join()

    def run(self):
        start = time.monotonic()
        with open(self.path, "w") as file:
            while not self.is_over.wait(INTERVAL_SECONDS):
                for sample in self.samples():
                    print(json.dumps({"second": round(time.monotonic() - start)} | sample), file=file, flush=True)

    def samples(self):
        for node in self.nodes:
            # A fault may have ended the node.
            with contextlib.suppress(OSError, http.client.HTTPException):
                yield self.sample_of(node)
        for role, process in self.processes.items():
            yield {"name": role, "role": role, "life": 0} | size_of(process)
        for name, latencies in list(self.latencies.items()):
            if taken := [1000 * latencies.pop() for _ in range(len(latencies))]:
                figures = {"milliseconds": round(statistics.median(taken), 1), "slowest": round(max(taken)), "steps": len(taken)}
                yield {"name": name, "role": "client"} | figures

    def sample_of(self, node):
        totals = collections.Counter()
        for series, value in node.metrics().items():
            totals[series.partition("{")[0]] += value
        # A leader that steps down executes its program again under the same process id, which only its counters show.
        self.lives[node] += totals["varve_loop_turns_total"] < self.turns[node]
        self.turns[node] = totals["varve_loop_turns_total"]
        role = "leader" if totals["varve_cluster_is_leader"] else "follower"
        figures = {"tasks": totals["varve_loop_tasks"], "cpu_seconds": totals["process_cpu_seconds_total"]}
        figures["heap_mib"] = round(totals["varve_heap_used_bytes"] / (1 << 20), 1)
        return {"name": node.name, "role": role, "life": self.lives[node]} | size_of(node.process) | figures

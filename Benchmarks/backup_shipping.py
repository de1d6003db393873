"""The part of backup.py that measures continuous shipping of guarded writes to SeaweedFS's S3.

For the long history, the node's clock runs faster than real time, and the load is raised by the same factor.
"""

import json
import re
import shutil
import statistics
import time

from System.backup.commands import create, shipped
from System.harness import Node, Process, free_port, get, run, wait
from System.harness.clock import Clock
from System.harness.seaweedfs import start_bucket
from tables_guard import BANK, CLIENTS, REQUESTS

RATE, HOUR, SPEED, TURNS = 1000, 3600, 6, 7


class Bank:
    def __init__(self, folder, port=None, env=None):
        self.port, self.bucket = free_port(), f"/safe?list-type=2&prefix={folder.name}/increments/"
        settings = {"projections.http.listen": f"127.0.0.1:{self.port}", "access.anonymous": "manage"}
        if port:
            settings |= {"backup.location": f"s3://safe/{folder.name}", "backup.endpoint": f"http://127.0.0.1:{port}"}
            settings |= {"backup.access_key": "key", "backup.secret_key": "secret"}
        self.node = Node(folder, settings).start(env=env)
        (folder / "bank.sql").write_text(BANK)
        self.node.run("projections", "apply", "bank.sql")
        if port:
            self.node.wait_for_lines("backup complete")

    def load(self, seconds, rate=None):
        """The command of the load. Without a rate, the clients write as fast as they can."""
        pause = f"function delay() return {round(1000 * CLIENTS / rate) - 1} end" if rate else ""
        (script := self.node.folder / "requests.lua").write_text(REQUESTS + pause)
        url = f"http://127.0.0.1:{self.port}/projections/bank/events"
        return ["wrk", "-t1", f"-c{CLIENTS}", f"-d{seconds}s", "--timeout=60s", "-s", script, url]

    def rate(self, seconds, rate=None):
        output = run(self.load(seconds, rate), seconds=2 * HOUR).stdout
        assert not re.search("Non-2xx|Socket errors", output), output
        return float(re.search(r"Requests/sec:\s+(\S+)", output)[1])

    def restore(self, *options):
        """Returns the seconds that a restore takes, and its number of events."""
        copy = Node(self.node.folder.with_name("restored"), self.node.settings)
        began = time.monotonic()
        copy.run("recover", "--yes", *options, *copy.arguments(), seconds=HOUR)
        taken, events = time.monotonic() - began, end_of(copy)
        shutil.rmtree(copy.folder)
        return taken, events


def end_of(node):
    return json.loads(node.run("log", "topic", "describe", "bank", "--json").stdout)["partitions"][0]["end_offset"]


def measure_cost(folder, port):
    plain, shipping = Bank(folder / "plain"), Bank(folder / "shipping", port)
    turns = [(plain.rate(5), shipping.rate(5)) for _ in range(TURNS)]
    alone, beside = (statistics.median(rates) for rates in zip(*turns, strict=True))
    print(f"guarded writes: {alone:,.0f}/s, and {beside:,.0f}/s with shipping: {beside / alone:.2f} times")
    before, began = get(port, shipping.bucket).count(b"<Key>"), time.monotonic()
    rate = shipping.rate(10, RATE)
    increments = get(port, shipping.bucket).count(b"<Key>") - before
    print(f"increments at {rate:,.0f} writes/s: {increments / (time.monotonic() - began):.2f}/s")
    plain.node.stop()
    shipping.node.stop()


def measure_loss(folder, port):
    losses = []
    for turn in range(TURNS):
        bank = Bank(folder / f"lost-{turn}", port)
        load = Process(bank.load(60, RATE), bank.node.folder / "wrk.log")
        # The kills fall into different parts of a round.
        time.sleep(3 + turn / TURNS)
        bank.node.kill()
        load.kill()
        losses.append(end_of(bank.node) - bank.restore()[1])
    print(f"writes that a vanished machine loses at {RATE}/s: median {statistics.median(losses)}, maximum {max(losses)}")


def measure_restore(folder, port, seconds):
    clock = Clock(folder)
    clock.control(speed=SPEED)
    bank = Bank(folder / "history", port, clock.environment)
    bank.rate(seconds // SPEED, RATE * SPEED)
    shipped(bank.node)
    bank.node.stop()
    chain = [bank.restore() for _ in range(3)]
    point = wait("a point", lambda: create(bank.node, "--full"))["id"]
    whole = [bank.restore("--backup", point) for _ in range(3)]
    [events] = {events for _, events in chain + whole}
    ours, theirs = (statistics.median(taken for taken, _ in runs) for runs in (chain, whole))
    print(f"restore of {events:,} events: {ours:.2f} s from increments, {theirs:.2f} s from a point: {ours / theirs:.2f} times")


def measure(folder, seconds):
    port = start_bucket(folder / "seaweedfs", "safe").port
    measure_cost(folder, port)
    measure_loss(folder, port)
    measure_restore(folder, port, seconds)

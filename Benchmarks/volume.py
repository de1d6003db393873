"""What a volume server costs beside SeaweedFS's: `varve volume` and `weed volume` under one master, in turns.

For reading, nginx takes its turn, too, with the same bytes as files. The servers run on core 0 and the load on core 1. A figure
is the time that the scheduler gave to a server's threads, over the requests that it answered; ratios are medians of the turns'
ratios. `make bench-volume` runs it; docs/internals/benchmarks.md describes it.
"""

import argparse
import json
import os
import pathlib
import re
import resource
import shutil
import signal
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

import grpc

from figures import record
from System.harness import free_port

HERE = pathlib.Path(__file__).parent

COOKIE = 0x637037D6


def get(url, data=None, method=None, headers=None):
    request = urllib.request.Request(url, data=data, method=method, headers=headers or {})
    with urllib.request.urlopen(request, timeout=60) as answer:
        return answer.read()


def wait_for(condition, what, seconds=60):
    """It looks far more often than the `wait` of the tests, because the time that a server takes to start is measured with it."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        try:
            if condition():
                return
        except OSError:
            pass
        time.sleep(0.002)
    sys.exit(f"bench-volume: no {what} within {seconds} s")


class Server:
    """A process on core 0 with an HTTP port."""

    def __init__(self, name, arguments, port, ready="/status"):
        self.name, self.port = name, port
        self.log = tempfile.TemporaryFile()
        began = time.monotonic()
        self.process = subprocess.Popen(["taskset", "-c", "0", *arguments], stdout=self.log, stderr=self.log)
        wait_for(lambda: get(self.url(ready)) is not None, f"answer of {name}", 300)
        self.seconds_to_start = time.monotonic() - began

    def url(self, path=""):
        return f"http://127.0.0.1:{self.port}{path}"

    def cpu_nanoseconds(self):
        tasks = pathlib.Path(f"/proc/{self.process.pid}/task")
        return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks.iterdir())

    def resident_bytes(self):
        status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.search(r"VmRSS:\s+(\d+)", status)[1]) * 1024

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        self.process.wait()


def volume_server(name, program, folder, master, more=()):
    """The same flags for both."""
    port = free_port()
    os.makedirs(folder, exist_ok=True)
    return Server(
        name,
        [
            program,
            "volume",
            "-ip=127.0.0.1",
            f"-port={port}",
            f"-port.grpc={port + 10_000}",
            f"-dir={folder}",
            "-max=100",
            f"-master=127.0.0.1:{master.port}",
            "-preStopSeconds=0",
            "-minFreeSpace=0.1",
            *more,
        ],
        port,
    )


def start_master(weed, folder):
    port = free_port()
    os.makedirs(folder, exist_ok=True)
    return Server(
        "master",
        [
            weed,
            "master",
            "-ip=127.0.0.1",
            f"-port={port}",
            f"-port.grpc={port + 10_000}",
            f"-mdir={folder}",
            "-peers=none",
            "-volumeSizeLimitMB=30000",
            "-telemetry=false",
        ],
        port,
        "/cluster/status",
    )


def volumes_of(server):
    return {volume["Id"] for volume in json.loads(get(server.url("/status")))["Volumes"] or []}


def new_volume(master, server):
    """Has the master make a volume on one server."""
    before = volumes_of(server)
    wait_for(lambda: f"127.0.0.1:{server.port}".encode() in get(master.url("/dir/status")), "server at the master")
    get(master.url(f"/vol/grow?count=1&replication=000&dataNode=127.0.0.1:{server.port}"))
    wait_for(lambda: volumes_of(server) - before, "new volume")
    return (volumes_of(server) - before).pop()


def start_nginx(folder):
    """nginx with what it has for speed: one process, sendfile, every file kept open, no log."""
    port = free_port()
    os.makedirs(f"{folder}/files")
    pathlib.Path(f"{folder}/files/ready").touch()
    pathlib.Path(f"{folder}/nginx.conf").write_text(f"""
        {"user root;" if os.getuid() == 0 else ""}
        daemon off; master_process off; pid {folder}/pid; error_log {folder}/log;
        events {{ worker_connections 1024; use epoll; multi_accept on; }}
        http {{
            access_log off; sendfile on; tcp_nopush on; tcp_nodelay on; keepalive_requests 1000000000; keepalive_timeout 1h;
            open_file_cache max=15000 inactive=1h; open_file_cache_valid 1h;
            client_body_temp_path {folder}/a; proxy_temp_path {folder}/b; fastcgi_temp_path {folder}/c;
            uwsgi_temp_path {folder}/d; scgi_temp_path {folder}/e;
            server {{ listen 127.0.0.1:{port} backlog=4096; root {folder}/files; }}
        }}
    """)
    return Server(
        "nginx",
        [shutil.which("nginx", path="/usr/sbin:/usr/local/sbin:/usr/bin"), "-c", f"{folder}/nginx.conf", "-p", folder],
        port,
        "/ready",
    )


class Load:
    """wrk, for some seconds."""

    def __init__(self, server, kind, volume, first, count, size, free, connections, seconds):
        before = server.cpu_nanoseconds()
        text = subprocess.run(
            [
                "taskset",
                "-c",
                "1",
                "wrk",
                "-t1",
                "--latency",
                f"-c{connections}",
                f"-d{seconds}s",
                "-s",
                str(HERE / "volume.lua"),
                server.url(),
                "--",
                kind,
                *map(str, (volume, first, count, size, free)),
            ],
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        # A server that answers with errors is quick and proves nothing.
        if "Non-2xx" in text or "Socket errors" in text or " 0 requests in" in text:
            sys.exit(f"bench-volume: {kind} at {server.name}: {text}")
        self.requests = int(re.search(r"(\d+) requests in", text)[1])
        self.rate = float(re.search(r"Requests/sec:\s+(\S+)", text)[1])
        self.nanoseconds = (server.cpu_nanoseconds() - before) / self.requests
        figure, unit = re.search(r"99%\s+([0-9.]+)(us|ms|s)", text).groups()
        self.p99 = float(figure) * {"us": 1, "ms": 1e3, "s": 1e6}[unit]


ROWS = [
    # name, what is done, bytes of a needle, how many there are to begin with
    ("write-1k", "write", 1 << 10, 0),
    ("write-1k-durable", "durable", 1 << 10, 0),
    ("read-1k", "read", 1 << 10, 10_000),
    ("read-64k", "read", 64 << 10, 2_000),
    ("read-1m", "read", 1 << 20, 100),
    ("range-4k", "range", 1 << 20, 100),
    ("mixed-1k", "mixed", 1 << 10, 20_000),
    ("delete-1k", "delete", 1 << 10, 100_000),
]


REPLICATED = ("write-1k-replicated", "write", 1 << 10, 0)


class Side:
    """One server, its volume, and the numbers of its needles that were used."""

    def __init__(self, server, volume):
        self.server, self.volume, self.next = server, volume, 1

    def fill(self, count, size):
        """Stores `count` needles, and says where they begin."""
        first, self.next = self.next, self.next + count
        # A connection serves 100,000 requests.
        for begin in range(first, first + count, 50_000):
            self.store(begin, min(50_000, first + count - begin), size)
        return first

    def store(self, first, count, size):
        """Stores `count` needles by one connection."""
        body = b"x" * size
        with socket.create_connection(("127.0.0.1", self.server.port)) as connection:
            answers = connection.makefile("rb")
            for begin in range(first, first + count, 64):
                batch = range(begin, min(begin + 64, first + count))
                for number in batch:
                    connection.sendall(
                        b"POST /%d,%x%08x HTTP/1.1\r\nHost: a\r\n"
                        b"Content-Type: application/octet-stream\r\nContent-Length: %d\r\n\r\n"
                        % (self.volume, number, COOKIE, size)
                        + body
                    )
                for _ in batch:
                    self.read_answer(answers)

    def read_answer(self, answers):
        status = answers.readline()
        if b" 20" not in status:
            sys.exit(f"bench-volume: {self.server.name} refused a needle: {status}")
        length = 0
        while (line := answers.readline()) != b"\r\n":
            if line.lower().startswith(b"content-length:"):
                length = int(line.split(b":")[1])
        answers.read(length)


class Files:
    """nginx, and needles that are files."""

    def __init__(self, server, folder):
        self.server, self.folder, self.volume, self.next = server, folder, "1", 1

    def fill(self, count, size):
        first, self.next = self.next, self.next + count
        for number in range(first, first + count):
            pathlib.Path(f"{self.folder}/files/{self.volume},{number:x}{COOKIE:08x}").write_bytes(b"x" * size)
        return first


def measure_row(row, sides, files, options):
    name, kind, size, count = row
    if kind in ("read", "range"):
        sides = [*sides, files]
    if kind == "delete":
        count = count * options.seconds
    firsts = {side: side.fill(count, size) if count and kind != "delete" else 0 for side in sides}
    for connections in map(int, options.connections.split(",")):
        measure((name, kind, size, count), sides, firsts, connections, options)


def measure(row, sides, firsts, connections, options):
    name, kind, size, count = row
    turns = {side: [] for side in sides}
    for _ in range(options.turns):
        for side in sides:
            first = side.fill(count, size) if kind == "delete" else firsts[side]
            load = Load(side.server, kind, side.volume, first, count, size, side.next, connections, options.seconds)
            # wrk has asked for a few more than were answered.
            side.next += load.requests + 1000
            turns[side].append(load)
    ours, theirs, *others = (turns[side] for side in sides)

    def ratio_to(loads):
        return statistics.median(a.nanoseconds / b.nanoseconds for a, b in zip(ours, loads))

    ratio = ratio_to(theirs)

    def middle(loads, value):
        return statistics.median(map(value, loads))

    our_rate, their_rate = (middle(loads, lambda load: load.rate) for loads in (ours, theirs))
    record(f"volume {name}", our_rate, {"weed-volume": their_rate})
    cpu, p99 = (lambda load: load.nanoseconds / 1000), (lambda load: load.p99 / 1000)
    print(
        f"{name:19} {connections:3} connections: {middle(ours, cpu):7.1f} µs vs {middle(theirs, cpu):7.1f} µs of CPU: "
        f"{ratio:.2f}x; p99 {middle(ours, p99):.1f} ms vs {middle(theirs, p99):.1f} ms; {our_rate:,.0f}/s vs {their_rate:,.0f}/s",
        flush=True,
    )
    for loads in others:
        ratio = ratio_to(loads)
        print(
            f"{'':18} {connections:3} connections: nginx {middle(loads, cpu):.1f} µs of CPU: {ratio:.2f}x; "
            f"p99 {middle(loads, p99):.1f} ms",
            flush=True,
        )


class Copies:
    """Two servers with copies of a volume. Clients write to the first."""

    def __init__(self, servers):
        self.name, self.url, self.servers = servers[0].name, servers[0].url, servers

    def cpu_nanoseconds(self):
        return sum(server.cpu_nanoseconds() for server in self.servers)


def measure_replicated(row, options, scratch):
    """Writing to a volume with a copy on another server. Each pair has a master of its own, which is asked before each write."""
    sides, running = [], []
    for name, program in (("varve", options.varve), ("weed", options.weed)):
        master = start_master(options.weed, f"{scratch}/copies-master-{name}")
        servers = [volume_server(name, program, f"{scratch}/copies-{name}-{number}", master) for number in range(2)]
        running += [*servers, master]
        wait_for(
            lambda: all(f"127.0.0.1:{server.port}".encode() in get(master.url("/dir/status")) for server in servers),
            "servers at the master",
        )
        get(master.url("/vol/grow?count=1&replication=001"))
        wait_for(lambda: volumes_of(servers[0]) & volumes_of(servers[1]), "volume with a copy")
        sides.append(Side(Copies(servers), volumes_of(servers[0]).pop()))
    measure_row(row, sides, None, options)
    for server in running:
        server.stop()


def write_volume(folder, number, needles):
    """A volume of small needles as a server would have left it, without asking one."""
    os.makedirs(folder, exist_ok=True)
    needle = struct.Struct(">IQI I1sB IQ")
    index = struct.Struct(">QIBi")
    size = 4 + 1 + 1
    # Header, body, checksum, time, and padding to a multiple of 8.
    length = 16 + size + 4 + 8
    length += 8 - length % 8
    padding = struct.pack(">I", size) + b"\0" * 4
    # CRC-32C of the one byte that each needle has.
    checksum = 0xA93C5F93
    pathlib.Path(f"{folder}/{number}.vif").write_text('{"version": 3, "bytesOffset": 5}')
    with open(f"{folder}/{number}.dat", "wb", 1 << 20) as data, open(f"{folder}/{number}.idx", "wb", 1 << 20) as rows:
        data.write(bytes([3, 0, 0, 0, 0, 0, 0, 0]))
        offset, now = 8, time.time_ns()
        tail = padding[: length - needle.size]
        for key in range(1, needles + 1):
            data.write(needle.pack(COOKIE, key, size, 1, b"x", 0, checksum, now + key) + tail)
            units = offset // 8
            rows.write(index.pack(key, units & 0xFFFFFFFF, units >> 32, size))
            offset += length


def measure_start(options, master, scratch):
    """How long a server takes to be there with many needles, and how much memory they take."""
    print(f"loading {options.needles:,} needles", flush=True)
    write_volume(f"{scratch}/many", 900, options.needles)
    figures = {}
    for name, program in (("varve", options.varve), ("weed", options.weed)):
        starts, bytes_each = [], []
        for _ in range(options.turns):
            empty = volume_server(name, program, f"{scratch}/empty-{name}", master)
            idle, quick = empty.resident_bytes(), empty.seconds_to_start
            empty.stop()
            full = volume_server(name, program, f"{scratch}/many", master, ["-index=memory"])
            wait_for(lambda: volumes_of(full), "volume of many needles")
            starts.append(full.seconds_to_start - quick)
            bytes_each.append((full.resident_bytes() - idle) / options.needles)
            full.stop()
        figures[name] = statistics.median(starts), statistics.median(bytes_each)
    (our_start, our_bytes), (their_start, their_bytes) = figures["varve"], figures["weed"]
    print(f"start              {our_start:.2f} s vs {their_start:.2f} s: {our_start / their_start:.2f}x")
    print(
        f"memory             {our_bytes:.1f} bytes a needle vs {their_bytes:.1f}: {our_bytes / their_bytes:.2f}x",
        flush=True,
    )


def measure_vacuum(options, scratch):
    """Vacuum throughput of a volume with half of its needles deleted."""
    seconds = {}
    for name, program in (("varve", options.varve), ("weed", options.weed)):
        master = start_master(options.weed, f"{scratch}/vacuum-master-{name}")
        server = volume_server(name, program, f"{scratch}/vacuum-{name}", master)
        side = Side(server, new_volume(master, server))
        count = 4000 if options.seconds > 1 else 1000
        first = side.fill(count, 64 << 10)
        for number in range(first, first + count, 2):
            get(server.url(f"/{side.volume},{number:x}{COOKIE:08x}"), method="DELETE")
        # The master learns of it with the next heartbeat.
        time.sleep(6)
        before = server.cpu_nanoseconds()
        get(master.url("/vol/vacuum?garbageThreshold=0.1"))
        seconds[name] = (server.cpu_nanoseconds() - before) / 1e9
        if json.loads(get(server.url("/status")))["Volumes"][0]["CompactRevision"] != 1:
            sys.exit(f"bench-volume: {name} has not vacuumed its volume")
        server.stop()
        master.stop()
    ratio = seconds["varve"] / seconds["weed"]
    print(
        f"vacuum             {seconds['varve']:.3f} s vs {seconds['weed']:.3f} s of CPU "
        f"for {count * 32 // 1024} MiB kept: {ratio:.2f}x",
        flush=True,
    )


def measure_shards(options, scratch):
    """Reading from an erasure-coded volume on one server, with all of its shards and without four that have data."""
    sides = []
    for name, program in (("varve", options.varve), ("weed", options.weed)):
        master = start_master(options.weed, f"{scratch}/shards-master-{name}")
        server = volume_server(name, program, f"{scratch}/shards-{name}", master)
        sides.append((master, Side(server, new_volume(master, server))))

    def shell(master, command):
        text = f"lock\n{command}\nunlock\nexit\n"
        return subprocess.run(
            [options.weed, "shell", f"-master=127.0.0.1:{master.port}"], input=text, capture_output=True, text=True, check=True
        ).stdout

    rows = [("shards-1k", 1 << 10, 20_000), ("shards-1m", 1 << 20, 100)]
    firsts = [[side.fill(count, size) for _, size, count in rows] for _, side in sides]
    for master, side in sides:
        story = shell(master, f"ec.encode -volumeId={side.volume} -force -rebalance=false")
        if "Successfully completed" not in story:
            sys.exit(f"bench-volume: {side.server.name} did not cut its volume: {story}")
    for missing in (False, True):
        if missing:
            for _, side in sides:
                side.server.stop()
            for place, (master, side) in enumerate(sides):
                name, program = side.server.name, (options.varve, options.weed)[place]
                for shard in ("00", "03", "05", "08"):
                    os.remove(f"{scratch}/shards-{name}/{side.volume}.ec{shard}")
                side.server = volume_server(name, program, f"{scratch}/shards-{name}", master)
        for row, (name, size, count) in enumerate(rows):
            for connections in map(int, options.connections.split(",")):
                turns = {place: [] for place in range(2)}
                for _ in range(options.turns):
                    for place, (_, side) in enumerate(sides):
                        first = firsts[place][row]
                        wait_for(lambda: get(side.server.url(f"/{side.volume},{first:x}{COOKIE:08x}")), "file in shards")
                        turns[place].append(
                            Load(side.server, "read", side.volume, first, count, size, 0, connections, options.seconds)
                        )
                cpu = [statistics.median(load.nanoseconds / 1000 for load in turns[place]) for place in range(2)]
                p99 = [statistics.median(load.p99 / 1000 for load in turns[place]) for place in range(2)]
                ratio = statistics.median(a.nanoseconds / b.nanoseconds for a, b in zip(*turns.values()))
                print(
                    f"{name + ('-four-lost' if missing else ''):20} {connections:3} connections: "
                    f"{cpu[0]:7.1f} µs vs {cpu[1]:7.1f} µs of CPU: {ratio:.2f}x; "
                    f"p99 {p99[0]:.1f} ms vs {p99[1]:.1f} ms",
                    flush=True,
                )
    for master, side in sides:
        side.server.stop()
        master.stop()


def call(server, method, volume):
    """Has a volume server do something with a volume. Its number is the first field of every such request."""
    number = bytearray([0x08])
    while volume > 127:
        number.append(volume & 127 | 128)
        volume >>= 7
    number.append(volume)
    with grpc.insecure_channel(f"127.0.0.1:{server.port + 10_000}") as channel:
        channel.unary_unary(f"/volume_server_pb.VolumeServer/{method}")(bytes(number), timeout=600)


def measure_cutting(options, scratch):
    """Encodes a large volume, and reads small files of another one while four lost shards are rebuilt."""
    count = 2000 if options.seconds > 1 else 250
    master = start_master(options.weed, f"{scratch}/cut-master")
    sides = []
    for name, program in (("varve", options.varve), ("weed", options.weed)):
        server = volume_server(name, program, f"{scratch}/cut-{name}", master)
        small, large = Side(server, new_volume(master, server)), Side(server, new_volume(master, server))
        large.fill(count, 1 << 20)
        sides.append((small, large, small.fill(1000, 1 << 10)))

    def seconds_of(method, side):
        began = time.monotonic()
        call(side.server, method, side.volume)
        return time.monotonic() - began

    cuts, synced, work, calm, busy, rebuilds = ({name: [] for name in ("varve", "weed")} for _ in range(6))
    for _ in range(options.turns):
        for _, large, _ in sides:
            # What others have written is not to be waited for here.
            os.sync()
            before, began = large.server.cpu_nanoseconds(), time.monotonic()
            cuts[large.server.name].append(seconds_of("VolumeEcShardsGenerate", large))
            work[large.server.name].append((large.server.cpu_nanoseconds() - before) / 1e9)
            os.sync()
            synced[large.server.name].append(time.monotonic() - began)
    for _ in range(options.turns):
        for small, large, first in sides:
            name = large.server.name

            def read():
                return Load(small.server, "read", small.volume, first, 1000, 1 << 10, 0, 16, options.seconds).p99 / 1000

            os.sync()
            calm[name].append(read())
            for shard in ("00", "03", "05", "11"):
                os.remove(f"{scratch}/cut-{name}/{large.volume}.ec{shard}")
            rebuild = threading.Thread(target=lambda: rebuilds[name].append(seconds_of("VolumeEcShardsRebuild", large)))
            rebuild.start()
            busy[name].append(read())
            rebuild.join()
    for small, _, _ in sides:
        small.server.stop()
    master.stop()

    def both(figures):
        return statistics.median(figures["varve"]), statistics.median(figures["weed"])

    ours, theirs = both(cuts)
    record("volume cutting", count / ours, {"weed-volume": count / theirs})
    # SeaweedFS leaves the shards to the kernel; we wait until they are on the disk.
    print(f"cutting            {ours:.2f} s, with shards synced, vs {theirs:.2f} s without, for {count} MiB")
    ours, theirs = both(synced)
    record("volume cutting synced", count / ours, {"weed-volume": count / theirs})
    print(f"                   {ours:.2f} s vs {theirs:.2f} s until the disk is synced")
    ours, theirs = both(work)
    print(f"                   {ours:.2f} s vs {theirs:.2f} s of CPU: {ours / theirs:.2f}x")
    ours, theirs = both(rebuilds)
    print(f"rebuilding         {ours:.2f} s vs {theirs:.2f} s, while files are read")
    for name in cuts:
        before, during = statistics.median(calm[name]), statistics.median(busy[name])
        print(
            f"reading meanwhile  {name}: p99 {during:.1f} ms, {before:.1f} ms before: {during / before:.1f}x",
            flush=True,
        )


def measure_benchmark(options, scratch):
    """`weed benchmark`, which asks the master where to write, so each server has one of its own."""
    clusters, count, turns = [], 10_000 * options.seconds, {}
    for name, program in (("varve", options.varve), ("weed", options.weed)):
        master = start_master(options.weed, f"{scratch}/benchmark-master-{name}")
        clusters.append((master, volume_server(name, program, f"{scratch}/benchmark-{name}", master)))
    for _ in range(options.turns):
        for master, server in clusters:
            wait_for(lambda: f"127.0.0.1:{server.port}".encode() in get(master.url("/dir/status")), "server at the master")
            for kind in ("write", "read"):
                before = server.cpu_nanoseconds()
                text = subprocess.run(
                    [
                        "taskset",
                        "-c",
                        "1",
                        options.weed,
                        "benchmark",
                        f"-master=127.0.0.1:{master.port}",
                        "-c=16",
                        f"-n={count}",
                        f"-{kind}Only",
                        f"-list={scratch}/{server.name}.list",
                    ],
                    capture_output=True,
                    text=True,
                    check=True,
                ).stdout
                if not re.search(r"Failed requests: +0\n", text):
                    sys.exit(f"bench-volume: weed benchmark at {server.name}: {text}")
                speed = float(re.search(r"Requests per second: +([0-9.]+)", text)[1])
                turns.setdefault((kind, server.name), []).append(((server.cpu_nanoseconds() - before) / count / 1000, speed))
    for master, server in clusters:
        server.stop()
        master.stop()
    for kind in ("write", "read"):
        ours, theirs = turns[kind, "varve"], turns[kind, "weed"]
        ratio = statistics.median(a[0] / b[0] for a, b in zip(ours, theirs))
        (cpu, speed), (their_cpu, their_speed) = (map(statistics.median, zip(*figures)) for figures in (ours, theirs))
        print(
            f"{'benchmark-' + kind:18}  16 connections: {cpu:7.1f} µs vs {their_cpu:7.1f} µs of CPU: {ratio:.2f}x; "
            f"{speed:,.0f} a second vs {their_speed:,.0f}",
            flush=True,
        )


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("varve", help="the program under test, optimized")
    parser.add_argument("rows", nargs="*", help="beginnings of rows' names; all when there are none")
    parser.add_argument("--weed", default=str(HERE.parent / ".venv/bin/weed"), help="SeaweedFS")
    parser.add_argument("--short", dest="seconds", action="store_const", const=1, default=3, help="turns of one second")
    parser.add_argument("--turns", type=int, default=5, help="turns of each server; figures are medians")
    parser.add_argument("--needles", type=int, default=10_000_000, help="how many are loaded to see the memory that they take")
    parser.add_argument("--connections", default="1,16,64", help="at how many connections to measure")
    options = parser.parse_intermixed_args()

    def wanted(name):
        return not options.rows or any(name.startswith(row) for row in options.rows)

    # nginx keeps every file open: some 13,000 of them.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    scratch = tempfile.mkdtemp(prefix="bench-volume-")
    master = start_master(options.weed, f"{scratch}/master")
    servers = [
        volume_server("varve", options.varve, f"{scratch}/varve", master),
        volume_server("weed", options.weed, f"{scratch}/weed", master),
        start_nginx(f"{scratch}/nginx"),
    ]
    try:
        files = Files(servers[2], f"{scratch}/nginx")
        sides = [Side(server, new_volume(master, server)) for server in servers[:2]]
        for row in ROWS:
            if wanted(row[0]):
                measure_row(row, sides, files, options)
        for server in servers:
            server.stop()
        servers = []
        if wanted(REPLICATED[0]):
            measure_replicated(REPLICATED, options, scratch)
        if wanted("shards"):
            measure_shards(options, scratch)
        if wanted("cutting") or wanted("rebuilding"):
            measure_cutting(options, scratch)
        if wanted("benchmark"):
            measure_benchmark(options, scratch)
        if wanted("start") or wanted("memory"):
            measure_start(options, master, scratch)
        if wanted("vacuum"):
            measure_vacuum(options, scratch)
    finally:
        for server in servers + [master]:
            server.process.kill()
        shutil.rmtree(scratch)


if __name__ == "__main__":
    main()

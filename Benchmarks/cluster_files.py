"""A mount of a cluster with three nodes, beside one of SeaweedFS with three volume servers and two copies.

`make bench-cluster` runs it, as root. SeaweedFS does not sync its volumes, so each write ends with a sync of the machine.
"""

import datetime
import os
import pathlib
import random
import shutil
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from System.cluster.files import FilesCluster
from System.harness import Process, free_port, run
from System.harness.nginx import start_nginx
from System.harness.process import kill_processes
from System.harness.seaweedfs import WEED, Master, VolumeServer

MEBIBYTES = 256
BLOCK = os.urandom(1 << 20)


def seconds(work, *arguments):
    os.sync()
    began = time.monotonic()
    work(*arguments)
    os.sync()
    return time.monotonic() - began


def write(path):
    with open(path, "wb", 0) as file:
        for _ in range(MEBIBYTES):
            file.write(BLOCK)
        os.fsync(file.fileno())


def read(path):
    with open(path, "rb", 0) as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        assert all(file.read(len(BLOCK)) == BLOCK for _ in range(MEBIBYTES))


def mount_seaweedfs(folder):
    master = Master(folder / "master", "-defaultReplication=001", "-volumeSizeLimitMB=1024")
    port, path = free_port(), folder / "mount"
    for number in range(3):
        VolumeServer(folder / f"volume-{number}", [WEED, "volume"], master)
    path.mkdir()
    Process([WEED, "filer", "-ip=127.0.0.1", f"-port={port}", f"-master={master.address}"], folder / "filer.log", cwd=folder)
    command = [WEED, "mount", f"-filer=127.0.0.1:{port}", f"-dir={path}", "-cacheDir=.", "-cacheCapacityMB=0", "-replication=001"]
    Process(command, folder / "mount.log", cwd=folder).wait_until("the mount", lambda: os.path.ismount(path))
    return path


def tls_rate(folder, turns):
    """The MiB/s at which curl gets a file from nginx."""
    folder.mkdir()
    write(folder / "file")
    run(["openssl", *"req -x509 -newkey ed25519 -nodes -subj /CN=localhost -keyout key -out pem".split()], cwd=folder)
    port = free_port()
    certificate = f"ssl_certificate {folder}/pem; ssl_certificate_key {folder}/key;"
    start_nginx(folder, port, f"server {{ listen 127.0.0.1:{port} ssl; {certificate} root {folder}; }}")
    command = ["curl", "--fail", "--insecure", "--noproxy", "*", "--output", os.devnull, f"https://127.0.0.1:{port}/file"]
    return MEBIBYTES / statistics.median(seconds(run, command) for _ in range(turns))


def read_latency_during(work, paths):
    """The 99th percentile, in milliseconds, of a client that reads random blocks at a modest rate."""
    times = []
    with ThreadPoolExecutor(1) as thread:
        working = thread.submit(work)
        while not working.done() or len(times) < 2:
            with open(random.choice(paths), "rb", 0) as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                began = time.monotonic()
                os.pread(file.fileno(), 4096, random.randrange(MEBIBYTES) << 20)
                times.append(time.monotonic() - began)
            time.sleep(0.03)
        working.result()
    return 1000 * statistics.quantiles(times, n=100, method="inclusive")[-1]


def measure_memory(folder, chunks):
    """Prints the memory of the nodes while tiny stripes add up to so many chunks, and after a check of them all."""
    stripe, steps = 4096, 4
    with FilesCluster(folder, settings={"files.stripe": stripe, "files.scrub.quick_interval": "1h"}, fails_over=True) as cluster:
        cluster.start().wait_for_disks()
        leader, source = cluster.leader(), cluster.folder / "source"

        def report(moment):
            sizes = [node.metrics()["process_resident_memory_bytes"] / (1 << 20) for node in cluster.nodes]
            print(f"memory {moment}: {', '.join(f'{size:.0f}' for size in sizes)} MiB, led by {leader.name}", flush=True)

        source.write_bytes(os.urandom((chunks // 6 // steps + 1) * stripe))
        for step in range(steps):
            leader.run("files", "store", source, f"/{step}", seconds=None)
            report(f"with {sum(len(cluster.chunks(node)) for node in cluster.nodes):,} chunks")
        leader.run("files", "verify", "--quick", seconds=None)
        report("after a check")


def measure(folder, turns):
    folder = pathlib.Path(folder)
    try:
        cluster = FilesCluster(
            folder, settings={"files.stripe": "1MiB", "files.scrub.quick_interval": "1h"}, fails_over=True
        ).start()
        cluster.wait_for_disks()
        mounts = [cluster.mount("mount", [cluster.leader()]).path, mount_seaweedfs(folder / "seaweedfs")]

        def rates(work, paths):
            rows = [[MEBIBYTES / seconds(work, path / str(turn)) for path in paths] for turn in range(turns)]
            return [statistics.median(column) for column in zip(*rows)]

        for work in (write, read):
            ours, theirs = rates(work, mounts)
            print(f"sequential {work.__name__}: {ours:.0f} MiB/s; SeaweedFS {theirs:.0f} MiB/s: {ours / theirs:.2f}x", flush=True)
        node, other = cluster.followers()
        [direct] = rates(read, [cluster.mount("follower", [other]).path])
        print(f"read through a follower: {direct:.0f} MiB/s: {direct / ours:.2f}x of the leader", flush=True)

        # A deep check brings all chunks to the leader. Those of the other nodes are as large as the files.
        leader = cluster.leader()
        transfer = turns * MEBIBYTES / statistics.median(seconds(leader.run, "files", "verify", "--deep") for _ in range(turns))
        tls = tls_rate(folder / "tls", turns)
        print(f"chunk transfer, with a deep check: {transfer:.0f} MiB/s; TLS {tls:.0f} MiB/s: {transfer / tls:.2f}x", flush=True)

        files = [mounts[0] / str(turn) for turn in range(turns)]
        usual = read_latency_during(lambda: time.sleep(10), files)
        copying = seconds(shutil.copytree, node.data / "disks", folder / "copy")
        cluster.destroy(node)
        [degraded] = rates(read, mounts[:1])
        print(f"read with one node dead: {degraded:.0f} MiB/s: {degraded / ours:.2f}x", flush=True)
        restorations = len(leader.lines("redundancy restored"))
        cluster.replace(node)
        slowed = read_latency_during(lambda: leader.wait_for_lines("redundancy restored", restorations + 1), files)
        began, ended = (
            datetime.datetime.fromisoformat(leader.lines(message)[index]["time"])
            for message, index in (("rebuilding started", 0), ("redundancy restored", -1))
        )
        rebuilding = (ended - began).total_seconds()
        print(f"rebuilding a node: {rebuilding:.1f} s; copying its files {copying:.1f} s: {copying / rebuilding:.2f}x")
        print(f"p99 of reads meanwhile: {slowed:.0f} ms; otherwise {usual:.0f} ms: {slowed / usual:.1f}x", flush=True)
    finally:
        for name in ("mount", "follower", "seaweedfs/mount"):
            run(["umount", "--lazy", folder / name], code=None)
        kill_processes(folder)

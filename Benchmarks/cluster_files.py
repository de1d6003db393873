"""A mount of a cluster with three nodes, beside one of SeaweedFS with three volume servers and two copies.

`make bench-cluster` runs it, as root. SeaweedFS does not sync its volumes, so each write ends with a sync of the machine.
"""

import os
import pathlib
import shutil
import statistics
import time

from System.cluster.files import FilesCluster
from System.harness import Process, free_port, run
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


def measure(folder, turns):
    folder = pathlib.Path(folder)
    try:
        cluster = FilesCluster(folder, settings={"files.stripe": "1MiB", "files.scrub.quick_interval": "1h"}).start()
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

        copying = seconds(shutil.copytree, node.data / "disks", folder / "copy")
        cluster.destroy(node)
        [degraded] = rates(read, mounts[:1])
        print(f"read with one node dead: {degraded:.0f} MiB/s: {degraded / ours:.2f}x", flush=True)
        rebuilding = seconds(lambda: (cluster.replace(node), cluster.wait_for_redundancy()))
        print(f"replacing a node: {rebuilding:.1f} s; copying its files {copying:.1f} s: {copying / rebuilding:.2f}x")
    finally:
        for name in ("mount", "follower", "seaweedfs/mount"):
            run(["umount", "--lazy", folder / name], code=None)
        kill_processes(folder)

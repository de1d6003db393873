"""A point and a restore beside `cp`, the latency of appends during a point, and continuous shipping. `make bench-backup` runs it.

Half of the data is in a topic, and half in files that are stored 2+1. `cp` copies as many bytes, from a few large files.
The backups are encrypted. The records are JSON that can be compressed, and the files are random bytes.
Each measurement begins with its source out of the page cache, and ends with a sync. It needs three times the size of the data.
"""

import argparse
import os
import pathlib
import random
import shutil
import statistics
import tempfile
import time

from confluent_kafka import Producer

import backup_shipping
from System.files.files_node import FilesNode
from System.harness import VARVE, Process, free_port, run
from System.harness.node import BACKUP_ENVIRONMENT
from System.harness.process import kill_processes

FILES, RECORD_BYTES, HOUR = 8, 10_000, 3600
FULL_SPEED = "--rate=1TiB"


def evict(folder):
    os.sync()
    for path in folder.rglob("*"):
        if path.is_file():
            with open(path, "rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def seconds(source, work):
    evict(source)
    began = time.monotonic()
    work()
    os.sync()
    return time.monotonic() - began


def new_node(folder):
    settings = {"files.data_chunks": 2, "files.parity_chunks": 1, "kafka.listen": f"127.0.0.1:{free_port()}"}
    return FilesNode.with_disks(folder, 3, settings | {"topics": {"bulk": {}, "probe": {}}})


def write_files(folder, size):
    folder.mkdir()
    block = os.urandom(1_000_000)
    for number in range(FILES):
        with open(folder / str(number), "wb") as file:
            file.writelines([block] * max(1, size // FILES // len(block)))


def fill(node, plain, size):
    for number in range(FILES // 2):
        node.run("files", "store", plain / str(number), f"/{number}", seconds=HOUR)
    producer = Producer({"bootstrap.servers": node.settings["kafka.listen"]})
    # The records repeat at a distance beyond the reach of the compression.
    text = b"".join(b'{"order": %d, "state": "paid", "token": "%016x"}' % (n, random.getrandbits(64)) for n in range(100_000))
    records = [text[start : start + RECORD_BYTES] for start in range(0, len(text) - RECORD_BYTES, RECORD_BYTES)]
    for number in range(size // 2 // RECORD_BYTES):
        producer.produce("bulk", records[number % len(records)])
        if number % 5000 == 0:
            producer.flush()
    producer.flush()


def p99(producer, goes_on):
    """The milliseconds that durable appends take, one after the other."""
    latencies = []
    while goes_on() or len(latencies) < 2:
        began = time.monotonic()
        producer.produce("probe", bytes(100))
        producer.flush()
        latencies.append(time.monotonic() - began)
        time.sleep(0.001)
    return 1000 * statistics.quantiles(latencies, n=100, method="inclusive")[98]


def measure_latency(node, place, rate):
    producer = Producer({"bootstrap.servers": node.settings["kafka.listen"], "linger.ms": 0})
    for name, options in (("at full speed", [FULL_SPEED]), ("at the default pace", []), (f"at {rate}/s", [f"--rate={rate}"])):
        evict(node.folder)
        end = time.monotonic() + 5
        alone = p99(producer, lambda end=end: time.monotonic() < end)
        command = [VARVE, "backup", "create", place, "--full", *options]
        backup = Process(command, node.folder / "backup.log", cwd=node.folder, env=BACKUP_ENVIRONMENT)
        beside = p99(producer, lambda backup=backup: backup.poll() is None)
        backup.finish()
        shutil.rmtree(place)
        print(f"p99 of appends {alone:.2f} ms, and {beside:.2f} ms beside a backup {name}: {beside / alone:.2f} times")


def measure(folder, target, size, rate):
    plain, place = folder / "plain", target / "backups"
    write_files(plain, size)
    copying = seconds(plain, lambda: run(["cp", "-r", "--reflink=never", plain, place], seconds=HOUR))
    shutil.rmtree(place)

    def report(name, taken):
        print(f"{name:20}{taken:8.2f} s{size / taken / 1e6:8.0f} MB/s{copying / taken:8.2f} of cp", flush=True)

    report("cp", copying)
    node = new_node(folder / "node").start()
    fill(node, plain, size)
    shutil.rmtree(plain)
    measure_latency(node, place, rate)
    create = ["backup", "create", place, FULL_SPEED]
    report("backup", seconds(node.folder, lambda: node.run(*create, "--full", seconds=HOUR)))
    print(f"the backup takes {sum(path.stat().st_size for path in place.glob('*/*')) / size:.2f} of the size of the data")
    report("second backup", seconds(node.folder, lambda: node.run(*create, seconds=HOUR)))
    report("verify", seconds(place, lambda: node.run("backup", "verify", place, seconds=HOUR)))
    node.stop()
    shutil.rmtree(node.folder)
    restored = new_node(folder / "restored")

    def restore():
        restored.run("recover", "--yes", place, *restored.arguments(), seconds=HOUR)
        restored.launch().wait_until("the node to be ready", restored.is_ready, HOUR)

    report("restore until ready", seconds(place, restore))
    restored.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gigabytes", type=float, default=10)
    parser.add_argument("--dir", help="the folder for the node")
    parser.add_argument("--target", help="the folder for the backup, such as one on another disk")
    parser.add_argument("--rate", default="32MiB", help="a further pace at which to measure the latency")
    parser.add_argument("--shipped-seconds", type=int, default=HOUR, help="the history that is shipped before a restore")
    parser.add_argument("part", nargs="?", choices=["points", "shipping"], help="default: both")
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(dir=options.dir) as folder,
        tempfile.TemporaryDirectory(dir=options.target or folder) as target,
    ):
        try:
            if options.part != "shipping":
                measure(pathlib.Path(folder), pathlib.Path(target), int(options.gigabytes * 1e9), options.rate)
            if options.part != "points":
                backup_shipping.measure(pathlib.Path(folder), options.shipped_seconds)
        finally:
            kill_processes()


if __name__ == "__main__":
    main()

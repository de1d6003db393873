"""What a disk that lies does to the files of one node."""

import contextlib
import re
import shutil
import signal
import subprocess
from pathlib import Path

from ..harness import wait
from ..harness.cluster import signal_with_etcd
from ..harness.disks import cut_power


def cut_power_of(nodes):
    """Each node must have a `disk`."""
    for node in nodes:
        signal_with_etcd(node, signal.SIGKILL)
    cut_power([node.disk for node in nodes], nodes)
    for node in nodes:
        node.clear_memory()
        node.disk.remount()


def middle(content):
    # The rest of a segment is preallocated.
    return len(content.rstrip(b"\0")) // 2


def flip(path, older):
    with open(path, "r+b") as file:
        if content := file.read():
            file.seek(middle(content))
            file.write(bytes([content[middle(content)] ^ 4]))


def truncate(path, older):
    with open(path, "r+b") as file:
        file.truncate(middle(file.read()))


def delete(path, older):
    shutil.rmtree(path) if path.is_dir() else path.unlink()


def age(path, older):
    """`older` is the path in an earlier copy of the data directory."""
    if path.exists():
        delete(path, older)
    if older.exists():
        subprocess.run(["cp", "--archive", older, path], check=True)


def kinds_of_files(data):
    """The largest file of each kind, by its path with `*` for numbers. Of the node's own topics, two stand for the others."""
    paths = sorted((path for path in data.rglob("*") if path.is_file()), key=lambda path: path.stat().st_size)
    kinds = {re.sub(r"(?<![a-z])[0-9a-f]{2,}(?![a-z])|\d+", "*", str(path.relative_to(data))): path for path in paths}
    return {kind: path for kind, path in kinds.items() if not re.match(r"log/(?!__varve-|files-|orders-).*/|.*aside", kind)}


def changed_syncs(node, effect, log="/dev/null"):
    """Changes each sync of a running node, as by `error=EIO` or `delay_exit=200ms`."""
    return changed_calls(node, "fsync,fdatasync,syncfs", effect, log)


@contextlib.contextmanager
def changed_calls(node, calls, effect, log="/dev/null", path=None):
    """With a path, changes only the calls that name this path."""
    pid = node.process.pid
    options = [f"-o{log}", f"-etrace={calls}", f"-einject={calls}:{effect}", f"-p{pid}", *([f"-P{path}"] if path else [])]
    with subprocess.Popen(["strace", "-qqfy", *options]) as tracer:
        try:
            wait("the tracer", lambda: f"TracerPid:\t{tracer.pid}" in Path(f"/proc/{pid}/status").read_text())
            yield
        finally:
            tracer.kill()

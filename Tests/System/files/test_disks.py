"""Disks that are deleted, away, full, corrupt, added and retired; power failures; the loss of the data directory.

Usage: disks.py VARVE [SCENARIO ...]
"""

import contextlib
import errno
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time

from files_node import Node, expect, expect_in, read, wait, write

STRIPE = 64 << 10
CODING = ("files.data_chunks=2", "files.parity_chunks=1", f"files.stripe={STRIPE}", "files.read_cache=0", "files.mounts=[mnt]")
FAST = ("files.scrub.stripes_per_second=100000", "files.scrub.rate=1GiB", "files.disk_check_interval=100ms")
rng = random.Random(1)


def start(program, folder, disks, *settings):
    os.makedirs(f"{folder}/mnt", exist_ok=True)
    return Node.with_disks(program, folder, disks, *CODING, *settings).start()


def fill(node, count=12):
    files = {f"d{number % 3}/f{number}": rng.randbytes(rng.choice([1, 5000, STRIPE, 3 * STRIPE + 7])) for number in range(count)}
    for name, content in files.items():
        write(f"{node.folder}/mnt/{name}", content)
    return files


def stored(node, name):
    """The content of a file, without the kernel's cache."""
    with open(f"{node.folder}/mnt/{name}", "rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return file.read()


def compare(node, files):
    expect("files that differ", [name for name, content in files.items() if stored(node, name) != content], [])


def is_clean(node, depth="--deep"):
    return node.run("files", "verify", depth, code=None).returncode == 0


def finish(node, files):
    compare(node, files)
    expect_in("verify", node.files("verify", "--deep"), "no issues")
    node.stop()
    node.run("replay", "--verify", "--projection=files")


def states(node):
    return {disk["name"]: disk["state"] for disk in node.objects("disk", "list")}


def delete(path):
    # The node may be writing there.
    wait(f"the end of {path}", lambda: shutil.rmtree(path, ignore_errors=True) or not os.path.exists(path))


def deleted_disk(program, folder):
    """Reads and writes go on while a disk is deleted, and `repair` makes the files whole."""
    with start(program, folder, 3) as node:
        files, is_done, errors = fill(node), threading.Event(), []

        def work():
            try:
                while not is_done.is_set():
                    compare(node, files)
                    files["new"] = rng.randbytes(2 * STRIPE)
                    write(f"{folder}/mnt/new", files["new"])
            except BaseException as error:
                errors.append(error)
        worker = threading.Thread(target=work)
        worker.start()
        try:
            delete(f"{folder}/d1")
            expect_in("verify", node.run("files", "verify", code=None).stdout, "OfflineDisk")
            node.run("files", "repair", code=None)
        finally:
            is_done.set()
            worker.join()
        expect("errors", errors, [])
        node.files("repair")
        # Now the disk has all that it had.
        delete(f"{folder}/d2")
        compare(node, files)
        node.files("repair")
        finish(node, files)


def unmounted_disk(program, folder):
    """The mount point of a disk that is away stays empty. When the disk returns, it gets the chunks that it has missed."""
    with start(program, folder, 3, *FAST) as node:
        files = fill(node)
        os.rename(f"{folder}/d0", f"{folder}/away")
        os.mkdir(f"{folder}/d0")
        wait("an offline disk", lambda: states(node)["d0"] == "offline")
        files["meanwhile"] = read(write(f"{folder}/mnt/meanwhile", rng.randbytes(3 * STRIPE)))
        expect_in("repair", node.files("repair", code=3), "varve files disk")
        expect("the mount point", os.listdir(f"{folder}/d0"), [])
        compare(node, files)
        os.rename(f"{folder}/away", f"{folder}/d0")
        wait("the repair", lambda: is_clean(node))
        finish(node, files)


def added_and_retired_disks(program, folder):
    with start(program, folder, 3) as node:
        files = fill(node)
        expect_in("no other disk", node.files("disk", "retire", "d0", code=75), "add one first")
        expect_in("another name", node.files("disk", "add", "other", "d1", code=65), "disk d1 is at")
        node.files("disk", "add", "new", "d3", "--min-free=0")
        with open(f"{folder}/mnt/open", "wb", 0) as file:
            file.write(files.setdefault("open", rng.randbytes(4 * STRIPE)))
            node.files("disk", "retire", "d0")
        expect("chunks of the retired disk", node.chunks("d0"), [])
        # A dead disk is drained from the others.
        node.files("disk", "add", "newer", "d4", "--min-free=0")
        delete(f"{folder}/d1")
        node.files("disk", "retire", "d1")
        node.stop()
        node.start()
        expect("disks", states(node), {"d2": "online", "new": "online", "newer": "online"})
        expect_in("forced", node.files("disk", "retire", "d2", "--force"), "given up")
        compare(node, files)
        node.files("disk", "add", "newest", "d5", "--min-free=0")
        wait("the repair", lambda: is_clean(node))
        finish(node, files)


def full_disks(program, folder):
    """Writes fail with ENOSPC and harm nothing. Deleted files give way to new ones."""
    disks = [f"{folder}/d{number}" for number in range(3)]
    for disk in disks:
        os.makedirs(disk)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", disk], check=True)
    try:
        with start(program, folder, 3) as node:
            files = fill(node)
            for _ in range(3):
                try:
                    write(f"{folder}/mnt/large", rng.randbytes(16 << 20))
                    raise SystemExit("16 MiB fit on 8")
                except OSError as error:
                    expect("error", error.errno, errno.ENOSPC)
                compare(node, files)
                os.unlink(f"{folder}/mnt/large")
                files["fits"] = rng.randbytes(2 << 20)
                # The kernel reports the last close of the deleted file a moment later.
                wait("space", lambda: fits(f"{folder}/mnt/fits", files["fits"]))
            node.files("repair")
            finish(node, files)
    finally:
        for disk in disks:
            subprocess.run(["umount", "--lazy", disk], check=True)


def fits(path, content):
    try:
        return write(path, content)
    except OSError as error:
        expect("error", error.errno, errno.ENOSPC)


def corrupt(path):
    with open(path, "r+b") as file:
        file.seek(-1, os.SEEK_END)
        last = file.read(1)[0]
        file.seek(-1, os.SEEK_END)
        file.write(bytes([last ^ 1]))


def failed_close(program, folder):
    """The last close reports a full disk, even if that of a copy of the descriptor has done so."""
    os.mkdir(f"{folder}/small")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", f"{folder}/small"], check=True)
    for number in range(3):
        os.mkdir(f"{folder}/small/d{number}")
        os.symlink(f"small/d{number}", f"{folder}/d{number}")
    with start(program, folder, 3):
        with contextlib.suppress(OSError):
            write(f"{folder}/small/ballast", bytes(1 << 20))
        descriptor = os.open(f"{folder}/mnt/file", os.O_WRONLY | os.O_CREAT)
        os.write(descriptor, b"content")
        for closed in (os.dup(descriptor), descriptor):
            try:
                os.close(closed)
                raise SystemExit("a close succeeds on full disks")
            except OSError as error:
                expect("the error of a close", error.errno, errno.ENOSPC)


def scrubbing(program, folder):
    """Damage that no read meets is repaired. Superseded orphans are removed, those of unknown files only by a command."""
    with start(program, folder, 4, "files.keep_deleted=0s", "files.lease=1s", "files.checkpoint_interval=200ms") as node:
        write(f"{folder}/mnt/rewritten", b"first")
        write(f"{folder}/mnt/deleted", b"deleted")
        orphans = {path: read(path) for path in node.chunks()}
        write(f"{folder}/mnt/rewritten", b"second")
        os.unlink(f"{folder}/mnt/deleted")
        wait("the removal of chunks", lambda: not any(map(os.path.exists, orphans)))
        files = fill(node) | {"rewritten": b"second"}
        node.stop()
        for number, path in enumerate(node.chunks("d0")):
            (corrupt if number % 2 else os.unlink)(path)
    for path, content in orphans.items():
        os.utime(write(path, content), (1, 1))
    with start(program, folder, 4, *FAST, "files.scrub.interval=1s") as node:
        wait("the scrub", lambda: node.lines("chunks found that the log does not know"))
        expect("orphans", sum(map(os.path.exists, orphans)), 2)
        expect_in("verify", node.files("verify"), "no issues")
        expect("reported orphans", node.run("files", "verify", "--deep", code=None).stdout.count("OrphanedChunk"), 2)
        node.files("repair", "--orphans")
        finish(node, files)


def torn_writes(program, folder):
    """After a power failure the log has events whose chunks were lost. Their stripes have the content that they had before."""
    old, new = rng.randbytes(2 * STRIPE), rng.randbytes(3 * STRIPE)
    with start(program, folder, 3, "files.checkpoint_interval=1h") as node:
        path = write(f"{folder}/mnt/file", old)
        node.stop()
        durable = set(node.chunks())
        node.start()
        for content in (rng.randbytes(2 * STRIPE), new):
            with open(path, "r+b") as file:
                file.write(content)
        write(f"{folder}/mnt/new", new)
        # The second failure tears what the rollback has written.
        for rollbacks in (4, 1):
            node.kill()
            for chunk in set(node.chunks()) - durable:
                # The first stripe of each file reached the disks.
                if "chunk_0_" not in chunk:
                    os.truncate(chunk, 0)
            # Nothing is given up while disks are away that may have it.
            for disk in ("d0", "d1"):
                os.rename(f"{folder}/{disk}", f"{folder}/away-{disk}")
            expect("rollbacks without the disks", node.start().lines("torn write rolled back"), [])
            node.stop()
            for disk in ("d0", "d1"):
                os.rename(f"{folder}/away-{disk}", f"{folder}/{disk}")
            expect("rollbacks", len(node.start().lines("torn write rolled back")), rollbacks)
        finish(node, {"file": new[:STRIPE] + old[STRIPE:], "new": new[:STRIPE]})


def recovery_without_disks(program, folder):
    """Stripes whose disks are missing during `recover` are unreadable, not zeros, and a second run adds them."""
    with start(program, folder, 3) as node:
        files = {"file": read(write(f"{folder}/mnt/file", rng.randbytes(3 * STRIPE)))}
        node.stop()
        shutil.rmtree(f"{folder}/data")
        for disk in ("d0", "d1"):
            os.rename(f"{folder}/{disk}", f"{folder}/away-{disk}")
        expect_in("recover", node.files("recover", code=4), "3 stripes")
        node.start().files("verify", code=4)
        node.stop()
        for disk in ("d0", "d1"):
            shutil.rmtree(f"{folder}/{disk}")
            os.rename(f"{folder}/away-{disk}", f"{folder}/{disk}")
        node.files("recover")
        finish(node.start(), files)


def older_backup(program, folder):
    """`recover` adds what was written since the backup of the data directory, and changes nothing else."""
    with start(program, folder, 3) as node:
        files = {name: read(write(f"{folder}/mnt/{name}", rng.randbytes(2 * STRIPE + 5))) for name in ("changed", "same", "shorter", "hole")}
        write(f"{folder}/mnt/empty", b"")
        chunks = {path: read(path) for path in node.chunks()}
        subprocess.run(["fallocate", "--punch-hole", "--length", str(STRIPE + 1), f"{folder}/mnt/hole"], check=True)
        files["hole"] = stored(node, "hole")
        node.stop()
        # As if a crash had kept the node from removing them.
        for path, chunk in chunks.items():
            write(path, chunk)
        shutil.copytree(f"{folder}/data", f"{folder}/backup")
        node.start()
        for name, offset in (("changed", STRIPE + 1), ("empty", 0)):
            with open(f"{folder}/mnt/{name}", "r+b") as file:
                file.seek(offset)
                file.write(rng.randbytes(3 * STRIPE))
            files[name] = stored(node, name)
        files["shorter"] = read(write(f"{folder}/mnt/shorter", b"short"))
        node.stop()
        shutil.rmtree(f"{folder}/data")
        os.rename(f"{folder}/backup", f"{folder}/data")
        expect_in("recover", node.files("recover"), "3 files recovered")
        expect_in("a second time", node.files("recover"), "0 files recovered")
        node.files("repair", "--orphans")
        finish(node.start(), files)


def lost_data_directory(program, folder):
    """`recover` rebuilds paths, owners, modes, times and content from chunks, without one of the disks."""
    with start(program, folder, 3) as node:
        files = fill(node)
        files["stored/whole"] = rng.randbytes(2 * STRIPE + 1)
        identity = node.store("/stored/whole", files["stored/whole"])
        with open(f"{folder}/mnt/sparse", "wb") as file:
            os.fchown(file.fileno(), 7, 8)
            os.fchmod(file.fileno(), 0o640)
            file.seek(5 * STRIPE)
            file.write(b"end")
        files["sparse"], before = bytes(5 * STRIPE) + b"end", os.stat(f"{folder}/mnt/sparse")
        files["cut"] = read(write(f"{folder}/mnt/cut", rng.randbytes(3 * STRIPE)))[:100]
        os.truncate(f"{folder}/mnt/cut", 100)
        os.unlink(f"{folder}/mnt/d0/f0")
        replaced, files["d0/f0"] = files["d0/f0"], read(write(f"{folder}/mnt/d0/f0", b"newer"))
        node.stop()
        shutil.rmtree(f"{folder}/data")
        shutil.rmtree(f"{folder}/d2")
        expect_in("without recovery", node.files("list", code=78), "varve files recover")
        expect("recover", node.files("recover"), f"{len(files) + 1} files recovered, 1 of them in /lost+found\n")
        node.files("recover")
        node.files("repair")
        node.start()
        after = os.stat(f"{folder}/mnt/sparse")
        expect("attributes", (after.st_uid, after.st_gid, after.st_mode, after.st_mtime_ns), (7, 8, before.st_mode, before.st_mtime_ns))
        expect("by id", node.retrieve(identity), files["stored/whole"])
        [name] = os.listdir(f"{folder}/mnt/lost+found")
        finish(node, files | {f"lost+found/{name}": replaced})


SCENARIOS = [
    deleted_disk, unmounted_disk, added_and_retired_disks, full_disks, failed_close, scrubbing, torn_writes, lost_data_directory,
    older_backup, recovery_without_disks]

if __name__ == "__main__":
    if os.geteuid() != 0 or not os.path.exists("/dev/fuse"):
        print("skipped: needs root and /dev/fuse")
        sys.exit()
    for scenario in SCENARIOS:
        if sys.argv[2:] and scenario.__name__ not in sys.argv[2:]:
            continue
        began = time.monotonic()
        with tempfile.TemporaryDirectory() as temporary:
            try:
                scenario(sys.argv[1], temporary)
            finally:
                for line in read("/proc/mounts").decode().splitlines():
                    if (directory := line.split()[1]).startswith(f"{temporary}/"):
                        subprocess.run(["umount", "--lazy", directory], check=True)
        print(f"{scenario.__name__}: ok, {time.monotonic() - began:.1f} s", flush=True)

"""Measures a mounted file system beside the disk itself, libfuse's passthrough example, SeaweedFS, MooseFS and GlusterFS.

`make bench-files` runs it; --help says what each row measures. The load comes from files.c.
Needs root, or write access to /dev/fuse. JuiceFS has no official package: mount it, and add --mount juicefs=DIRECTORY.
"""

import argparse
import contextlib
import functools
import mmap
import os
import pathlib
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import unittest.mock

from figures import record
from System.cluster.files import FilesCluster
from System.files.test_small_files import COMMITS
from System.harness import VARVE, Process, free_port, is_listening, wait

HERE = pathlib.Path(__file__).parent

EXAMPLES = "/usr/share/doc/libfuse3-dev/examples"
MIB = 1 << 20
WRITERS = 32
DISKS = 6
STAT_FILES = 1000
DIRECTORY_FILES = 1000
# No further turn begins after these.
ROW_SECONDS = 20
# The fields of the counts in files_counts.c.
DELAY, SYNCS, ROUNDS, COPIED = range(4)

ROWS = {
    "write": "a file of 1 GiB, with fsync; ext4 writes 1.5 GiB, which is what 4+2 writes",
    "read": "the file, from the page cache of the disk below, with none of the mount",
    "small": "creating, listing and deleting 100,000 files of 4 KiB in one directory",
    "space": "the blocks and inodes that 100,000 files of 6 KiB take; only when it is named",
    "untar": "unpacking the project's Sources and docs, `git add` of them, and `ls -lR`",
    "poke": "writes of 4 KiB with fsync at random places of the file, and the bytes that are stored for them",
    "photos": "files of 3 MB on disks whose syncs take 15 ms, and the syncs for each of six disks; only for Varve",
    "peek": "reads of 4 KiB at random places of the file, with O_DIRECT",
    "stat": "stat of 1,000 files again and again",
    "memory": f"resident memory of the server's processes with {WRITERS} writers",
    "million": "listing 1,000,000 empty files, and a snapshot of them; only when it is named",
    "repair": "rebuilding a disk with a chunk of each of 100,000 tiny files, and the bytes read for that; only when it is named",
    "counts": "the commits and syncs of untar, the rounds of syncs of poke, and the copies of read; only for Varve",
    "growth": "memory and start with 2,000,000 files, against 200,000; only for a single node, and when it is named",
}
NAMED_ROWS = ("space", "million", "repair", "growth")

# The lines of which Varve's figure is printed as a multiple of each peer's.
RATIOS = [
    "write",
    "read",
    "read CPU",
    "create",
    "list",
    "delete",
    "untar",
    "untar CPU",
    "git add",
    "ls -lR",
    "poke",
    "peek",
    "stat",
]
OURS = ("varve", "cluster", "write-behind")
# Installing these starts services, so they are measured only where an operator has done so.
PROGRAMS = {"moosefs": "mfsmaster", "moosefs-sync": "mfsmaster", "gluster": "glusterd"}


def fail(text):
    sys.exit(f"bench-files: {text}")


class Mount:
    """A directory to measure, the directories of the disk below that hold its bytes, and the processes that serve it.

    Rows with more files than `maximum` use that many.
    """

    def __init__(self, name, directory, backing, maximum=None):
        self.name, self.directory, self.backing, self.maximum = name, str(directory), backing, maximum
        self.processes, self.cluster, self.stop_signal = [], None, signal.SIGTERM

    def start(self, what, arguments, is_ready):
        process = Process(arguments, pathlib.Path(self.directory).with_name(f"{what}.log"))
        self.processes.append(process)
        try:
            process.wait_until(f"{what} to start", is_ready)
        except AssertionError:
            self.stop()
            raise

    def log_tails(self):
        """The last lines that its processes have logged."""
        return "\n".join(process.output()[-1500:] for process in self.processes)

    def is_mounted(self):
        return os.path.ismount(self.directory)

    def family(self):
        """The fields of /proc/PID/stat after the name, for its processes and their descendants, by their IDs."""
        table, found = {}, [process.pid for process in self.processes]
        for path in pathlib.Path("/proc").glob("[0-9]*/stat"):
            with contextlib.suppress(OSError):
                table[int(path.parent.name)] = path.read_text().rpartition(")")[2].split()
        for parent in found:
            found += [child for child, fields in table.items() if int(fields[1]) == parent]
        return {process: table[process] for process in found}

    def resident_bytes(self):
        return sum(int(fields[21]) for fields in self.family().values()) * mmap.PAGESIZE

    def read_bytes(self):
        """The bytes that its processes have read, also from the page cache."""
        return sum(int(pathlib.Path(f"/proc/{process}/io").read_text().split()[1]) for process in self.family())

    def cpu_seconds(self):
        """The CPU time of its processes, and of the commands that the benchmark has run."""
        # This is the clock of clock_getcpuclockid(3).
        servers = sum(time.clock_gettime(~process << 3 | 2) for process in self.family())
        return servers + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    def stop(self):
        if self.processes and self.is_mounted():
            subprocess.run(["umount", "--lazy", self.directory], check=True)
        for process in reversed(self.processes):
            process.send_signal(self.stop_signal)
            try:
                process.wait(20)
            except subprocess.TimeoutExpired:
                process.kill()
        self.processes = []


# Starting


def start_ext4(options, folder):
    return Mount("ext4", folder, [folder])


def start_passthrough(options, folder):
    """libfuse's passthrough_ll, built from Debian's package. It keeps a descriptor for every file that the kernel knows."""
    program, source = folder / "passthrough_ll", pathlib.Path(EXAMPLES, "passthrough_ll.c")
    if not source.exists():
        fail(f"no {source}: install libfuse3-dev, and let dpkg keep documentation (path-exclude in /etc/dpkg)")
    flags = subprocess.run(
        ["pkg-config", "--cflags", "--libs", "fuse3"], capture_output=True, text=True, check=True
    ).stdout.split()
    subprocess.run(["cc", "-O2", "-w", "-o", program, source, *flags], check=True)
    for name in ("below", "mount"):
        (folder / name).mkdir()
    mount = Mount("passthrough", folder / "mount", [folder / "below"], resource.getrlimit(resource.RLIMIT_NOFILE)[0] - 1000)
    mount.start("passthrough_ll", [program, "-f", "-o", f"source={folder / 'below'}", mount.directory], mount.is_mounted)
    return mount


def start_weed(options, folder):
    """`weed server` with a filer on its embedded database, and `weed mount`, with their defaults."""
    weed = HERE.parent / ".peers/seaweedfs/bin/weed"
    if not weed.exists():
        fail(f"no {weed}: run scripts/setup bench")
    for name in ("data", "mount", "cache"):
        (folder / name).mkdir()
    # It creates some hundreds of files a second.
    mount = Mount("weed", folder / "mount", [folder / "data"], 20_000)
    master, volume, filer = free_port(), free_port(), free_port()
    mount.start(
        "weed server",
        [
            weed,
            "server",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            f"-dir={folder / 'data'}",
            "-filer",
            f"-master.port={master}",
            f"-volume.port={volume}",
            f"-filer.port={filer}",
            "-volume.max=100",
            "-master.telemetry=false",
            "-master.volumeSizeLimitMB=30000",
            "-volume.minFreeSpacePercent=1",
        ],
        lambda: is_listening(filer + 10_000),
    )
    mount.start(
        "weed mount",
        [
            weed,
            "mount",
            f"-filer=127.0.0.1:{filer}",
            f"-dir={mount.directory}",
            f"-cacheDir={folder / 'cache'}",
            f"-localSocket={folder / 'socket'}",
        ],
        mount.is_mounted,
    )
    # Writes fail until the master has made volumes.
    wait("weed mount to accept writes", lambda: can_write(folder / "mount/first"))
    return mount


def can_write(path):
    try:
        with open(path, "wb", 0) as file:
            for _ in range(WRITERS):
                file.write(bytes(MIB))
            os.fsync(file.fileno())
        os.unlink(path)
        return True
    except OSError:
        return False


def start_varve(options, folder):
    """A node with six directories as its disks, which mounts its file system itself."""
    disks = [folder / f"disk-{number}" for number in range(1, DISKS + 1)]
    for path in [*disks, folder / "mount"]:
        path.mkdir(parents=True, exist_ok=True)
    mount = Mount("varve", folder / "mount", [*disks, folder / "data"])
    settings = [f"admin.listen=unix:{folder / 'admin'}", f"files.mounts={[mount.directory]}", "files.listen=[]"]
    settings.append(f"files.disks={ {disk.name: {'path': str(disk)} for disk in disks} }")
    mount.start(
        "varve",
        [
            VARVE,
            "serve",
            "--quiet",
            "--data",
            folder / "data",
            *(word for setting in settings for word in ("--set", setting)),
        ],
        mount.is_mounted,
    )
    return mount


def start_cluster(options, folder, name="cluster", mount_options="hard"):
    """Three nodes with two disks each, and `varve mount` with the leader as its first address."""
    settings = {"files.stripe": "1MiB", "files.checkpoint_interval": "5s", "files.scrub.quick_interval": "1h"}
    cluster = FilesCluster(folder, settings=settings).start()
    cluster.wait_for_disks()
    client = cluster.mount("mount", [cluster.leader(), *cluster.followers()], options=mount_options)
    mount = Mount(
        name, client.path, [node.data / part for node in cluster.nodes for part in ("disks", "log", "projections")], 20_000
    )
    mount.processes, mount.cluster, mount.stop_signal = (
        [*(node.process for node in cluster.nodes), client],
        cluster,
        signal.SIGKILL,
    )
    return mount


def start_isolated(options, folder):
    mount = Mount(folder.name, folder / "mount", [folder / "data"], 20_000)
    mount.stop_signal = signal.SIGKILL
    command = ["unshare", "--net", "--pid", "--kill-child", HERE / "files_peers.sh", folder.name, folder]
    mount.start(folder.name, command, (folder / "ready").exists)
    return mount


PEERS = {
    "ext4": start_ext4,
    "passthrough": start_passthrough,
    "weed": start_weed,
    "moosefs": start_isolated,
    "moosefs-sync": start_isolated,
    "gluster": start_isolated,
    "varve": start_varve,
    "cluster": start_cluster,
    "write-behind": functools.partial(start_cluster, name="write-behind", mount_options="hard,write_behind"),
}


# Measuring


class Bench:
    def __init__(self, options, scratch):
        self.options, self.scratch = options, scratch
        self.load_program = f"{scratch}/files-load"
        subprocess.run(["cc", "-O2", "-o", self.load_program, HERE / "files.c"], check=True)
        self.mounts, self.medians = [], {}
        self.archive = f"{scratch}/tree.tar"
        subprocess.run(["tar", "-cf", self.archive, "-C", HERE.parent, *options.tree.split(",")], check=True)

    def start(self):
        for name, start in PEERS.items():
            if name in self.options.peers:
                folder = pathlib.Path(self.scratch, name)
                folder.mkdir()
                self.mounts.append(start(self.options, folder))
        for text in self.options.mount:
            name, _, directory = text.partition("=")
            folder = tempfile.mkdtemp(prefix="bench-files-", dir=directory)
            self.mounts.append(Mount(name, folder, []))

    def stop(self):
        for mount in self.mounts:
            if not mount.processes:
                shutil.rmtree(mount.directory, ignore_errors=True)
            mount.stop()

    def load(self, mount, command, path, *arguments, attempts=3):
        """Runs files.c with a path in the mount, and returns its figures."""
        done = subprocess.run(
            [self.load_program, command, f"{mount.directory}/{path}", *map(str, arguments)], capture_output=True, text=True
        )
        # While its master makes volumes, `weed mount` may close a connection that other uploads use.
        if done.returncode and mount.name == "weed" and command == "write" and attempts > 1:
            return self.load(mount, command, path, *arguments, attempts=attempts - 1)
        if done.returncode:
            fail(f"{mount.name}: {done.stderr.strip() or done.returncode}\n{mount.log_tails()}")
        return [float(figure) for figure in done.stdout.split()]

    def in_turns(self, measure):
        """Medians of what `measure` returns for each mount, in the order of mounts."""
        results, spent = {mount: [] for mount in self.mounts}, dict.fromkeys(self.mounts, 0)
        for _ in range(self.options.turns):
            for mount in self.mounts:
                if spent[mount] < ROW_SECONDS:
                    began = time.monotonic()
                    results[mount].append(measure(mount))
                    spent[mount] += time.monotonic() - began
        return {
            mount.name: [None if figures[0] is None else statistics.median(figures) for figures in zip(*turns)]
            for mount, turns in results.items()
        }

    def show_head(self):
        print(f"{'':30}" + "".join(f"{mount.name:>13}" for mount in self.mounts), flush=True)

    def show(self, name, unit, figures):
        """Prints a line of the table. `figures` has one for each mount, by its name."""
        self.medians[name] = figures
        cells = (
            f"{'-':>13}"
            if figures.get(mount.name) is None
            else f"{figures[mount.name]:13,.{0 if figures[mount.name] >= 100 else 2}f}"
            for mount in self.mounts
        )
        print(f"{name + ', ' + unit:30}" + "".join(cells), flush=True)

    def sync(self):
        subprocess.run(["sync", "-f", self.scratch], check=True)

    def stored_bytes(self):
        """The bytes that the device has written. The counts of a process would have a whole folio for each changed byte."""
        self.sync()
        device = os.stat(self.scratch).st_dev
        path = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        return int(path.read_text().split()[6]) * 512 if path.exists() else float("nan")

    def write_file(self, mount):
        """Writes the file. The time includes all that is written to the disk for it, because not every fsync waits for that."""
        size = self.options.size * (3 if mount.name == "ext4" else 2) // 2
        self.sync()
        [seconds, _] = self.load(mount, "write", "file", size)
        began = time.monotonic()
        self.sync()
        return [self.options.size / MIB / (seconds + time.monotonic() - began)]

    def measure_write(self):
        self.show("write", "MiB/s", {name: speed for name, [speed] in self.in_turns(self.write_file).items()})

    def read_file(self, mount):
        drop_caches(3)
        for folder in mount.backing:
            for path in pathlib.Path(folder).rglob("*"):
                if path.is_file():
                    with contextlib.suppress(FileNotFoundError), open(path, "rb", 0) as file:
                        while file.read(MIB):
                            pass
        before = mount.cpu_seconds()
        [seconds, size] = self.load(mount, "read", "file")
        return size / MIB / seconds, (mount.cpu_seconds() - before) / size * MIB * 1e6

    def prepare_files(self):
        for mount in self.mounts:
            if not os.path.exists(f"{mount.directory}/file"):
                self.load(mount, "write", "file", self.options.size)

    def show_all(self, lines, figures):
        """Prints several lines, each with its name and unit. `figures` has a value of each line for each mount."""
        for index, (name, unit) in enumerate(lines):
            self.show(name, unit, {mount: values[index] for mount, values in figures.items()})

    def poke(self, mount):
        before = self.stored_bytes()
        [seconds] = self.load(mount, "poke", "file", self.options.calls)
        return self.options.calls / seconds, (self.stored_bytes() - before) / self.options.calls / 4096

    def measure_poke(self):
        self.prepare_files()
        self.show_all([("poke", "writes/s"), ("  stored", "of the size")], self.in_turns(self.poke))

    def peek(self, mount):
        drop_caches(3)
        return [self.options.calls / self.load(mount, "peek", "file", self.options.calls)[0]]

    def measure_peek(self):
        self.prepare_files()
        self.show_all([("peek", "reads/s")], self.in_turns(self.peek))

    def untar(self, mount):
        def timed(*command):
            began = time.monotonic()
            subprocess.run(command, cwd=tree, check=True, stdout=subprocess.DEVNULL)
            return time.monotonic() - began

        tree = tempfile.mkdtemp(dir=mount.directory)
        stored, before = self.stored_bytes(), mount.cpu_seconds()
        unpacked = timed("tar", "-xf", self.archive)
        busy, stored = mount.cpu_seconds() - before, self.stored_bytes() - stored
        count = sum(len(names) for _, _, names in os.walk(tree))
        timed("git", "init", "--quiet")
        drop_caches(2)
        added = timed("git", "add", "--force", ".")
        drop_caches(2)
        return count / unpacked, busy / count * 1e6, stored / count / 1024, count / added, count / timed("ls", "-lR")

    def measure_untar(self):
        lines = [
            ("untar", "files/s"),
            ("untar CPU", "µs a file"),
            ("  stored", "KiB a file"),
            ("git add", "files/s"),
            ("ls -lR", "files/s"),
        ]
        self.show_all(lines, self.in_turns(self.untar))

    def varve_files(self, mount, *arguments):
        """Runs a command of `varve files` for the node of a mount, and returns its seconds."""
        began = time.monotonic()
        subprocess.run([VARVE, "files", *arguments, "--data", mount.backing[-1]], check=True, capture_output=True)
        return time.monotonic() - began

    def repair(self, mount):
        os.mkdir(f"{mount.directory}/repair")
        self.load(mount, "create", "repair", self.options.files, 400)
        self.sync()
        disk = mount.backing[0]
        disk.rename(disk.with_name("lost"))
        stored = (
            sum(path.stat().st_size for root in mount.backing[:DISKS] for path in root.glob("packs-v2/*")) * DISKS / (DISKS - 1)
        )
        before = mount.read_bytes()
        seconds = self.varve_files(mount, "disk", "add", disk.name, disk) + self.varve_files(mount, "repair")
        return self.options.files / seconds, (mount.read_bytes() - before) / stored

    def measure_repair(self):
        figures = {mount.name: self.repair(mount) for mount in self.mounts if mount.name == "varve"}
        self.show_all([("repair", "chunks/s"), ("  read", "of the stored")], figures)

    def measure_read(self):
        self.prepare_files()
        self.show_all([("read", "MiB/s"), ("read CPU", "µs a MiB")], self.in_turns(self.read_file))

    def small_files(self, mount):
        os.mkdir(f"{mount.directory}/small")
        count = min(self.options.files, mount.maximum or self.options.files)
        created = self.load(mount, "create", "small", count, 4096)
        # The mount shall have to answer; what the disk below has read stays in memory.
        drop_caches(2)
        [listed, _] = self.load(mount, "list", "small", count)
        [deleted] = self.load(mount, "delete", "small", count)
        os.rmdir(f"{mount.directory}/small")
        return [count / created[0], *(part / count * 1e6 for part in created[1:]), count / listed, count / deleted]

    def measure_small(self):
        self.show_all(
            [
                ("create", "files/s"),
                ("  open", "µs a file"),
                ("  write", "µs a file"),
                ("  close", "µs a file"),
                ("list", "files/s"),
                ("delete", "files/s"),
            ],
            self.in_turns(self.small_files),
        )

    def space(self, mount):
        """Chunks, packs and volumes count as content. The rest is metadata, such as the log and its copies."""

        def usage():
            self.sync()
            paths = [path for root in mount.backing for path in pathlib.Path(root).rglob("*")]
            content = [path for path in paths if path.suffix == ".dat" or path.parent.name == "packs-v2"]
            return [sum(path.stat().st_blocks * 512 for path in part) for part in (content or paths, paths)] + [len(paths)]

        os.mkdir(f"{mount.directory}/space")
        count, before = min(self.options.files, mount.maximum or self.options.files), usage()
        self.load(mount, "create", "space", count, 6144)
        content, total, inodes = (after - earlier for after, earlier in zip(usage(), before))
        return content / count / 6144, total / count / 6144, inodes

    def measure_space(self):
        figures = {mount.name: self.space(mount) for mount in self.mounts if mount.backing}
        self.show_all([("space", "of the size"), ("  in all", "of the size"), ("  inodes", "")], figures)

    def measure_stat(self):
        for mount in self.mounts:
            os.mkdir(f"{mount.directory}/stat")
            self.load(mount, "create", "stat", STAT_FILES, 1)
        times = self.options.files * 10
        figures = self.in_turns(lambda mount: [times / self.load(mount, "stat", "stat", STAT_FILES, times)[0]])
        self.show("stat", "calls/s", {name: speed for name, [speed] in figures.items()})

    def resident_while(self, mount, commands):
        """The largest resident memory, in MiB, of a mount's processes while commands run; none if it is not known."""
        running = [subprocess.Popen([self.load_program, *command], stdout=subprocess.DEVNULL) for command in commands]
        largest = 0
        while any(process.poll() is None for process in running):
            largest = max(largest, mount.resident_bytes() / MIB)
            time.sleep(0.02)
        if any(process.returncode for process in running):
            fail(f"{mount.name}: {commands[0][0]} failed")
        return largest if mount.processes else None

    def many_writers(self, mount):
        paths = [f"{mount.directory}/writer-{number}" for number in range(WRITERS)]
        largest = self.resident_while(mount, [("write", path, str(self.options.size // 16)) for path in paths])
        for path in paths:
            os.unlink(path)
        return largest

    def measure_memory(self):
        self.show("memory", "MiB", {mount.name: self.many_writers(mount) for mount in self.mounts})

    def measure_million(self):
        figures = {}
        for mount in self.mounts:
            folder, count = f"{mount.directory}/million", min(self.options.million, mount.maximum or self.options.million)
            os.mkdir(folder)
            self.load(mount, "create", "million", count, 0)
            drop_caches(2)
            before = mount.resident_bytes() / MIB
            largest = self.resident_while(mount, [("names", folder, str(count))])
            [seconds, first] = self.load(mount, "names", "million", count)
            snapshot = None
            if mount.name == "varve":
                snapshot = (
                    statistics.median(self.varve_files(mount, "snapshot", "create", f"s{turn}") for turn in range(5)) * 1000
                )
            figures[mount.name] = largest and max(0, largest - before), count / seconds, first * 1000, snapshot
        self.show_all([("million", "MiB more"), ("  speed", "names/s"), ("  first name", "ms"), ("  snapshot", "ms")], figures)

    @contextlib.contextmanager
    def counting(self, name):
        """Yields a mount and the counts of files_counts.c. Counting takes time, so it has processes of its own."""
        folder = pathlib.Path(tempfile.mkdtemp(prefix="counted-", dir=self.scratch))
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", folder / "counts.so", HERE / "files_counts.c"], check=True)
        with open(folder / "counts", "w+b") as file:
            file.truncate(mmap.PAGESIZE)
            counts = memoryview(mmap.mmap(file.fileno(), 0)).cast("l")
        with unittest.mock.patch.dict(os.environ, LD_PRELOAD=f"{folder}/counts.so", COUNTS=f"{folder}/counts"):
            mount = PEERS[name](self.options, folder)
        try:
            yield mount, counts
        finally:
            mount.stop()

    def photos(self, name):
        with self.counting(name) as (mount, counts):
            content, count = os.urandom(3_000_000), 50
            counts[DELAY], counts[SYNCS], began = 15_000, 0, time.monotonic()
            for number in range(count):
                pathlib.Path(mount.directory, str(number)).write_bytes(content)
            return count / (time.monotonic() - began), counts[SYNCS] / count / DISKS

    def measure_photos(self):
        figures = {name: self.photos(name) for name in OURS if name in self.options.peers}
        self.show_all([("photos", "files/s"), ("  syncs", "a file and disk")], figures)

    def count(self, name):
        def commits():
            metrics = mount.cluster.leader().metrics() if mount.cluster else {}
            return sum(value for metric, value in metrics.items() if metric.startswith(COMMITS))

        with self.counting(name) as (mount, counts):
            before, counts[SYNCS] = commits(), 0
            subprocess.run(["tar", "-xf", self.archive, "-C", mount.directory], check=True)
            subprocess.run(["sync", mount.directory], check=True)
            synced, committed = counts[SYNCS], commits() - before
            files = sum(len(names) for _, _, names in os.walk(mount.directory))
            self.load(mount, "write", "file", self.options.size)
            drop_caches(1)
            counts[COPIED] = 0
            self.load(mount, "read", "file")
            copies, writes = counts[COPIED] / self.options.size, 100
            counts[DELAY], counts[ROUNDS] = 10_000, 0
            self.load(mount, "poke", "file", writes)
            return committed / files or None, synced / files, counts[ROUNDS] / writes, copies

    def measure_counts(self):
        lines = [
            ("commits", "a file of untar"),
            ("syncs", "a file of untar"),
            ("rounds", "a synced write"),
            ("copies", "a byte read"),
        ]
        self.show_all(lines, {name: self.count(name) for name in OURS if name in self.options.peers})

    def measure_growth(self):
        """At both sizes, reading the same number of files fills the caches."""
        folder, results = pathlib.Path(self.scratch, "growth"), []
        tenth = max(1, self.options.growth // 10 // DIRECTORY_FILES)
        mount = start_varve(self.options, folder)
        try:
            for first, end in ((0, tenth), (tenth, 10 * tenth)):
                for number in range(first, end):
                    os.mkdir(f"{mount.directory}/{number}")
                    self.load(mount, "create", number, DIRECTORY_FILES, 4200)
                starts = []
                for _ in range(self.options.turns):
                    mount.stop()
                    before, began = mount.cpu_seconds(), time.monotonic()
                    mount = start_varve(self.options, folder)
                    starts.append([(time.monotonic() - began) * 1000, (mount.cpu_seconds() - before) * 1000])
                for number in range(0, end, end // tenth):
                    for path in pathlib.Path(mount.directory, str(number)).iterdir():
                        path.read_bytes()
                self.varve_files(mount, "stats")
                results.append([end * DIRECTORY_FILES, *map(statistics.median, zip(*starts)), mount.resident_bytes() / MIB])
        finally:
            mount.stop()
        for name, small, large in zip(["files", "start, ms", "start, ms of CPU", "memory, MiB"], *results):
            print(f"growth of {name}: from {small:,.0f} to {large:,.0f}: {large / small:.2f}x", flush=True)

    def show_ratios(self):
        for ours in OURS:
            for name in RATIOS:
                figures = self.medians.get(name, {})
                if ours in figures and (peers := [peer for peer in figures if peer not in OURS]):
                    record(
                        f"files {ours} {name}", figures[ours], {peer: figures[peer] for peer in peers if peer != "moosefs-sync"}
                    )
                    if "moosefs-sync" in peers:
                        record(f"files {ours} {name} synced", figures[ours], {"moosefs": figures["moosefs-sync"]})
                    print(f"{ours} {name}:", ", ".join(f"{figures[ours] / figures[peer]:.2f}x {peer}" for peer in peers))


def drop_caches(kinds):
    try:
        pathlib.Path("/proc/sys/vm/drop_caches").write_text(str(kinds))
    except PermissionError:
        fail("may not drop the page cache; run as root, or select the rows write, stat and memory")


def main(arguments=None):
    parser = argparse.ArgumentParser(
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="rows:\n" + "\n".join(f"  {name:8} {text}" for name, text in ROWS.items()),
    )
    parser.add_argument("rows", nargs="*", help="the rows to measure; most of them when there are none")
    parser.add_argument(
        "--peers", help=f"what to measure: {','.join(PEERS)}", default="ext4,passthrough,weed,moosefs,gluster,varve"
    )
    parser.add_argument("--mount", action="append", default=[], metavar="NAME=DIRECTORY", help="measure a mounted directory, too")
    parser.add_argument("--dir", default=str(HERE), help="a folder on the disk to measure; needs 10 GiB")
    parser.add_argument(
        "--turns", type=int, default=5, help=f"turns of each; figures are medians. No further turn begins after {ROW_SECONDS} s"
    )
    parser.add_argument("--files", type=int, default=100_000, help="the number of small files")
    parser.add_argument("--size", type=int, default=1024, help="the size of the large file in MiB")
    parser.add_argument("--million", type=int, default=1_000_000, help="the number of files of the row million")
    parser.add_argument("--growth", type=int, default=2_000_000, help="the larger number of files of the row growth; 10 kB each")
    parser.add_argument("--calls", type=int, default=1000, help="the number of random reads or writes")
    parser.add_argument("--tree", default="Sources,docs", help="the folders of the project that are unpacked")
    parser.add_argument("--short", action="store_true", help="one turn with a file of 128 MiB and 5,000 small files")
    options = parser.parse_intermixed_args(arguments)
    if unknown := set(options.rows) - set(ROWS):
        parser.error(f"unknown rows: {', '.join(sorted(unknown))}; there are {', '.join(ROWS)}")
    options.peers = options.peers.split(",") if options.peers else []
    if unknown := set(options.peers) - set(PEERS):
        parser.error(f"unknown peers: {', '.join(sorted(unknown))}; there are {', '.join(PEERS)}")
    for text in options.mount:
        if not os.path.isdir(text.partition("=")[2]):
            parser.error(f"--mount {text}: expected NAME=DIRECTORY, with a directory that exists")
    if options.short:
        options.turns, options.files, options.size = 1, 5_000, 128
    options.size *= MIB
    for name, program in PROGRAMS.items():
        if name in options.peers and not shutil.which(program):
            print(f"without {name}, which `scripts/setup file-peers` installs")
            options.peers.remove(name)
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    scratch = tempfile.mkdtemp(prefix=".build-bench-files-", dir=os.path.abspath(options.dir))
    bench = Bench(options, scratch)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        bench.start()
        bench.show_head()
        for row in options.rows or [row for row in ROWS if row not in NAMED_ROWS]:
            getattr(bench, f"measure_{row}")()
        bench.show_ratios()
    finally:
        bench.stop()
        shutil.rmtree(scratch, ignore_errors=True)


if __name__ == "__main__":
    main()

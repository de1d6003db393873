"""Measures a mounted file system beside the disk itself, libfuse's passthrough example and SeaweedFS's `weed mount`.

`make bench-files` runs it; docs/operating/performance.md says what each row measures. The load comes from files.c.
Needs root, or write access to /dev/fuse. JuiceFS has no official package: mount it, and add --mount juicefs=DIRECTORY.
"""

import argparse
import os
import pathlib
import re
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time

from System.harness import Process, free_port, is_listening, wait

HERE = pathlib.Path(__file__).parent

EXAMPLES = "/usr/share/doc/libfuse3-dev/examples"
MIB = 1 << 20
WRITERS = 32
DISKS = 6
STAT_FILES = 1000
RANDOM_CALLS = 1000
# No further turn begins after these.
ROW_SECONDS = 20

ROWS = {
    "write": "a file of 1 GiB, with fsync; ext4 writes 1.5 GiB, which is what 4+2 writes",
    "read": "the file, from the page cache of the disk below, with none of the mount",
    "small": "creating, listing and deleting 100,000 files of 4 KiB in one directory",
    "space": "the blocks and inodes that 100,000 files of 6 KiB take; only when it is named",
    "untar": "unpacking the project's Sources and docs, `git add` of them, and `ls -lR`",
    "poke": "writes of 4 KiB with fsync at random places of the file, and the bytes that are stored for them",
    "peek": "reads of 4 KiB at random places of the file, with O_DIRECT",
    "stat": "stat of 1,000 files again and again",
    "memory": f"resident memory of the server's processes with {WRITERS} writers",
    "million": "listing 1,000,000 empty files, and a snapshot of them; only when it is named",
    "repair": "rebuilding a disk with a chunk of each of 100,000 small files; only for Varve, and when it is named",
}
NAMED_ROWS = ("space", "million", "repair")

# The figures whose ratio is printed, each with its peer.
RATIOS = [
    ("write", "ext4"),
    ("read", "passthrough"),
    *((name, peer) for peer in ("weed", "juicefs") for name in ("create", "list", "delete")),
    ("untar", "weed"),
    ("poke", "ext4"),
    ("peek", "weed"),
    ("stat", "passthrough"),
]


def fail(text):
    sys.exit(f"bench-files: {text}")


class Mount:
    """A directory to measure, the directories of the disk below that hold its bytes, and the processes that serve it.

    Rows with more files than `maximum` use that many.
    """

    def __init__(self, name, directory, backing, maximum=None):
        self.name, self.directory, self.backing, self.maximum = name, str(directory), backing, maximum
        self.processes = []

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

    def resident_bytes(self):
        return sum(
            int(re.search(r"VmRSS:\s+(\d+)", pathlib.Path(f"/proc/{process.pid}/status").read_text())[1]) * 1024
            for process in self.processes
        )

    def stored_bytes(self):
        """The bytes of the pages that its processes have dirtied."""
        return sum(
            int(re.search(r"^write_bytes: (\d+)", pathlib.Path(f"/proc/{process.pid}/io").read_text(), re.M)[1])
            for process in self.processes
        )

    def stop(self):
        if self.processes and self.is_mounted():
            subprocess.run(["umount", "--lazy", self.directory], check=True)
        for process in reversed(self.processes):
            process.send_signal(signal.SIGTERM)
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
        path.mkdir()
    mount = Mount("varve", folder / "mount", [*disks, folder / "data"])
    settings = [f"admin.listen=unix:{folder / 'admin'}", f"files.mounts={[mount.directory]}", "files.listen=[]"]
    settings.append(f"files.disks={ {disk.name: {'path': str(disk)} for disk in disks} }")
    mount.start(
        "varve",
        [
            options.varve,
            "serve",
            "--quiet",
            "--data",
            folder / "data",
            *(word for setting in settings for word in ("--set", setting)),
        ],
        mount.is_mounted,
    )
    return mount


PEERS = {"ext4": start_ext4, "passthrough": start_passthrough, "weed": start_weed, "varve": start_varve}


# Measuring


class Bench:
    def __init__(self, options, scratch):
        self.options, self.scratch = options, scratch
        self.load_program = f"{scratch}/files-load"
        subprocess.run(["cc", "-O2", "-o", self.load_program, HERE / "files.c"], check=True)
        self.mounts, self.medians = [], {}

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
        print(f"{'':26}" + "".join(f"{mount.name:>13}" for mount in self.mounts), flush=True)

    def show(self, name, unit, figures):
        """Prints a line of the table. `figures` has one for each mount, by its name."""
        self.medians[name] = figures
        cells = (
            f"{'-':>13}"
            if figures[mount.name] is None
            else f"{figures[mount.name]:13,.{0 if figures[mount.name] >= 100 else 1}f}"
            for mount in self.mounts
        )
        print(f"{name + ', ' + unit:26}" + "".join(cells), flush=True)

    def sync(self):
        subprocess.run(["sync", "-f", self.scratch], check=True)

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
                    with open(path, "rb", 0) as file:
                        while file.read(MIB):
                            pass
        [seconds, size] = self.load(mount, "read", "file")
        return [size / MIB / seconds]

    def prepare_files(self):
        for mount in self.mounts:
            if not os.path.exists(f"{mount.directory}/file"):
                self.load(mount, "write", "file", self.options.size)

    def show_all(self, lines, figures):
        """Prints several lines, each with its name and unit. `figures` has a value of each line for each mount."""
        for index, (name, unit) in enumerate(lines):
            self.show(name, unit, {mount: values[index] for mount, values in figures.items()})

    def poke(self, mount):
        self.sync()
        before = mount.stored_bytes()
        [seconds] = self.load(mount, "poke", "file", RANDOM_CALLS)
        return RANDOM_CALLS / seconds, (mount.stored_bytes() - before) / RANDOM_CALLS / 4096 if mount.processes else None

    def measure_poke(self):
        self.prepare_files()
        self.show_all([("poke", "writes/s"), ("  stored", "of the size")], self.in_turns(self.poke))

    def peek(self, mount):
        drop_caches(3)
        return [RANDOM_CALLS / self.load(mount, "peek", "file", RANDOM_CALLS)[0]]

    def measure_peek(self):
        self.prepare_files()
        self.show_all([("peek", "reads/s")], self.in_turns(self.peek))

    def untar(self, mount):
        def timed(*command):
            began = time.monotonic()
            subprocess.run(command, cwd=tree, check=True, stdout=subprocess.DEVNULL)
            return time.monotonic() - began

        tree = tempfile.mkdtemp(dir=mount.directory)
        self.sync()
        before = busy_seconds()
        unpacked = timed("tar", "-xf", f"{self.scratch}/tree.tar")
        busy = busy_seconds() - before
        count = sum(len(names) for _, _, names in os.walk(tree))
        timed("git", "init", "--quiet")
        drop_caches(2)
        added = timed("git", "add", "--force", ".")
        drop_caches(2)
        return count / unpacked, busy / count * 1e6, count / added, count / timed("ls", "-lR")

    def measure_untar(self):
        subprocess.run(["tar", "-cf", f"{self.scratch}/tree.tar", "-C", HERE.parent, "Sources", "docs"], check=True)
        lines = [("untar", "files/s"), ("  CPU", "µs a file"), ("git add", "files/s"), ("ls -lR", "files/s")]
        self.show_all(lines, self.in_turns(self.untar))

    def varve_files(self, mount, *arguments):
        """Runs a command of `varve files` for the node of a mount, and returns its seconds."""
        began = time.monotonic()
        subprocess.run([self.options.varve, "files", *arguments, "--data", mount.backing[-1]], check=True, capture_output=True)
        return time.monotonic() - began

    def repair(self, mount):
        os.mkdir(f"{mount.directory}/repair")
        self.load(mount, "create", "repair", self.options.files, 6144)
        self.sync()
        disk = mount.backing[0]
        disk.rename(disk.with_name("lost"))
        return self.varve_files(mount, "disk", "add", disk.name, disk) + self.varve_files(mount, "repair")

    def measure_repair(self):
        speeds = {mount.name: self.options.files / self.repair(mount) if mount.name == "varve" else None for mount in self.mounts}
        self.show("repair", "chunks/s", speeds)

    def measure_read(self):
        self.prepare_files()
        self.show("read", "MiB/s", {name: speed for name, [speed] in self.in_turns(self.read_file).items()})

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
            content = [path for path in paths if path.suffix == ".dat" or path.parent.name == "packs"]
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

    def show_ratios(self):
        for name, peer in RATIOS:
            figures = self.medians.get(name, {})
            if "varve" in figures and peer in figures:
                ratio = figures["varve"] / figures[peer]
                print(f"{name:8} {ratio:.2f}x the speed of {peer}")


def busy_seconds():
    """The CPU time of the whole machine, which includes the servers and the threads of the kernel."""
    user, nice, system, _, _, interrupts, soft = map(int, pathlib.Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + interrupts + soft) / os.sysconf("SC_CLK_TCK")


def drop_caches(kinds):
    try:
        pathlib.Path("/proc/sys/vm/drop_caches").write_text(str(kinds))
    except PermissionError:
        fail("may not drop the page cache; run as root, or select the rows write, stat and memory")


def main():
    parser = argparse.ArgumentParser(
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="rows:\n" + "\n".join(f"  {name:8} {text}" for name, text in ROWS.items()),
    )
    parser.add_argument("rows", nargs="*", help="the rows to measure; most of them when there are none")
    parser.add_argument("--varve", help="the program under test, optimized; without it, only others are measured")
    parser.add_argument("--peers", help=f"what to measure: {','.join(PEERS)}", default=",".join(PEERS))
    parser.add_argument("--mount", action="append", default=[], metavar="NAME=DIRECTORY", help="measure a mounted directory, too")
    parser.add_argument("--dir", default=str(HERE), help="a folder on the disk to measure; needs 10 GiB")
    parser.add_argument(
        "--turns", type=int, default=5, help=f"turns of each; figures are medians. No further turn begins after {ROW_SECONDS} s"
    )
    parser.add_argument("--files", type=int, default=100_000, help="the number of small files")
    parser.add_argument("--size", type=int, default=1024, help="the size of the large file in MiB")
    parser.add_argument("--million", type=int, default=1_000_000, help="the number of files of the row million")
    parser.add_argument("--short", action="store_true", help="one turn with a file of 128 MiB and 5,000 small files")
    options = parser.parse_intermixed_args()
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
    if options.varve:
        options.varve = os.path.abspath(options.varve)
    elif "varve" in options.peers:
        options.peers.remove("varve")
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    scratch = tempfile.mkdtemp(prefix=".build-bench-files-", dir=options.dir)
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

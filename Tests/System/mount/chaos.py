"""Many processes change files at random in one or two mounts of the same file system, while hooks harm its server.

Each process owns a directory, and appends to a few shared files under locks. What was flushed by fsync or close, and each change
of names that returned, must survive; a single write within a stripe is there wholly or not at all. When a call fails because the
server is away (EIO, ESTALE, ENOTCONN and the like), the process tries until it is back, looks which of the possible states the
file has, and goes on. After each round all files are compared with the journal, through the other mount if there are two.

Hooks are shell commands, with the number of the round in ROUND. For example, in the root of the repository:

  python3 -m Tests.System.mount.chaos /mnt/a /mnt/b --rounds 50 --during 'pkill -KILL -F node.pid; start-node' --interval 3
  python3 -m Tests.System.mount.chaos /mnt/a --between 'rm -rf disks/2/*' --state journal
  python3 -m Tests.System.mount.chaos /mnt/a --state journal --rounds 0    # only compares, say after a recovery
"""

import argparse
import contextlib
import errno
import fcntl
import functools
import multiprocessing
import os
import pathlib
import pickle
import random
import shutil
import struct
import subprocess
import sys
import tempfile
import time
import traceback

from .model import BLOCK, File, Tree, make_block

POLL_SECONDS = 0.05
# For so long, a mount may show attributes and names as they were before another mount changed them.
CACHE_SECONDS = 2
SHARED_FILES = 3
RECORD = struct.Struct("<8sIQ12s")
FILES_MAXIMUM = 12
# ENOENT: while nothing is mounted, the directory below is seen. A file that is really lost is found by what follows.
INTERRUPTED = {
    errno.ENOENT,
    errno.EIO,
    errno.ESTALE,
    errno.ENOTCONN,
    errno.ETIMEDOUT,
    errno.EAGAIN,
    errno.ECONNABORTED,
    errno.ECONNRESET,
    errno.ECONNREFUSED,
    errno.EHOSTDOWN,
    errno.ENODEV,
    errno.ENXIO,
    errno.EINTR,
    errno.ENOLCK,
}
FULL = {errno.ENOSPC, errno.EDQUOT}


def record(worker, number):
    return RECORD.pack(b"record--", worker, number, b"%012x" % (worker * 1_000_003 + number * 7_919))


class Worker:
    """One process. Its tree of names is kept outside the mount between rounds, with a log of what it did."""

    def __init__(self, number, options, round_number):
        self.number, self.options = number, options
        self.mount = options.directories[number % len(options.directories)]
        self.folder = f"{self.mount}/worker-{number}"
        self.rng = random.Random(f"{options.seed} {number} {round_number}")
        self.path = pathlib.Path(options.state, f"worker-{number}")
        self.tree = pickle.loads(self.path.read_bytes()) if self.path.exists() else Tree(number)
        self.log = open(f"{self.path}.log", "a", buffering=1)
        self.interruptions = self.operations = 0

    def persist(self, what, call):
        """Repeats a call that changes nothing until the server is back, and its disks have space for what a sync stores."""
        end = time.monotonic() + self.options.patience
        while True:
            try:
                return call()
            except OSError as error:
                if error.errno not in INTERRUPTED | FULL:
                    raise AssertionError(f"{what}: {error}") from error
                if time.monotonic() > end:
                    raise AssertionError(f"{what} has failed for {self.options.patience} s: {error}") from error
                time.sleep(POLL_SECONDS)

    def attempt(self, text, call):
        """Makes a call. False if it was interrupted, so that nobody knows what has become of it."""
        self.operations += 1
        try:
            call()
            self.log.write(f"{time.time():.3f} {text}\n")
            return True
        except OSError as error:
            self.log.write(f"{time.time():.3f} {text}: {error}\n")
            if error.errno not in INTERRUPTED | FULL:
                raise AssertionError(f"{text}: {error}") from error
            self.interruptions += 1
            return False

    # Names

    def rename_all(self, text, names, call):
        """Makes a call after which there are other names, or the old ones if it was interrupted."""
        if not self.attempt(text, call):
            names = self.persist(f"listing after {text}", lambda: self.tree.compare_names(self.folder, names, self.tree.names))
        self.tree.names = names

    def new_name(self):
        return f"{self.rng.choice(self.tree.directories())}{self.rng.choice('abcdef')}{self.rng.randrange(10**6)}"

    def create(self):
        name, file = self.new_name(), File(self.tree.next_file, self.number)
        self.tree.next_file += 1
        self.rename_all(
            f"create {name}, file {file.number}",
            {**self.tree.names, name: file},
            lambda: os.close(os.open(f"{self.folder}/{name}", os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o644)),
        )

    def make_directory(self):
        name = self.new_name() + "/"
        if name.count("/") < 4:
            self.rename_all(f"mkdir {name}", {**self.tree.names, name: None}, lambda: os.mkdir(f"{self.folder}/{name}"))

    def remove(self):
        name = self.rng.choice(list(self.tree.names))
        names = {other: file for other, file in self.tree.names.items() if other != name}
        if not name.endswith("/"):
            self.rename_all(f"unlink {name}", names, lambda: os.unlink(f"{self.folder}/{name}"))
        elif not any(other.startswith(name) for other in names):
            self.rename_all(f"rmdir {name}", names, lambda: os.rmdir(f"{self.folder}/{name}"))

    def link(self):
        name, new = self.rng.choice(self.tree.files()), self.new_name()
        self.rename_all(
            f"link {name} {new}",
            {**self.tree.names, new: self.tree.names[name]},
            lambda: os.link(f"{self.folder}/{name}", f"{self.folder}/{new}"),
        )

    def rename(self):
        name, new = self.rng.choice(list(self.tree.names)), self.new_name()
        if name.endswith("/"):
            new += "/"
            if new.startswith(name):
                return
        elif self.rng.random() < 0.5:
            new = self.rng.choice(self.tree.files())
            # POSIX: nothing happens if both are the same file.
            if self.tree.names[new] is self.tree.names[name]:
                return
        names = {other: file for other, file in self.tree.names.items() if other != new}
        names = {
            new + other[len(name) :] if other == name or name.endswith("/") and other.startswith(name) else other: file
            for other, file in names.items()
        }
        self.rename_all(f"rename {name} {new}", names, lambda: os.rename(f"{self.folder}/{name}", f"{self.folder}/{new}"))

    # Bytes

    def change(self, name, file, changes):
        """Makes changes through one descriptor, and flushes them with fsync or close."""
        path, is_flushed = f"{self.folder}/{name}", False

        def open_file():
            nonlocal descriptor
            descriptor = os.open(path, os.O_RDWR)

        def flush():
            nonlocal descriptor
            if self.rng.random() < 0.5:
                os.fsync(descriptor)
            closing, descriptor = descriptor, None
            os.close(closing)

        descriptor = None
        if self.attempt(f"open {name}", open_file):
            is_flushed = all(self.make_change(descriptor, name, file, change) for change in changes) and self.attempt(
                f"flush {name}", flush
            )
        if descriptor is not None:
            # Its failure was seen, or what it could say has been said.
            with contextlib.suppress(OSError):
                os.close(descriptor)
        if is_flushed:
            file.flushed()
        else:
            self.recover(name, file)

    def make_change(self, descriptor, name, file, change):
        file.apply(change)
        kind, first, count, version = change
        if kind == "truncate":
            return self.attempt(
                f"truncate {name}, file {file.number}, to {first} blocks", lambda: os.ftruncate(descriptor, first * BLOCK)
            )
        data = b"".join(make_block(self.number, file.number, index, version) for index in range(first, first + count))

        def write():
            if (written := os.pwrite(descriptor, data, first * BLOCK)) != len(data):
                # Only a disk that is full, or a server that went away, ends a write early.
                raise OSError(errno.EIO, f"{written} of {len(data)} bytes written")

        return self.attempt(f"write {version} to {name}, file {file.number}, blocks {first} to {first + count - 1}", write)

    def recover(self, name, file):
        """Finds out what has become of interrupted changes."""

        def flush_and_read():
            descriptor = os.open(f"{self.folder}/{name}", os.O_RDWR)
            try:
                os.fsync(descriptor)
            finally:
                os.close(descriptor)
            return file.read(f"{self.folder}/{name}")

        found = self.persist(f"reading {name} after an interruption", flush_and_read)
        file.accept(f"{self.folder}/{name}", found, self.options.stripe // BLOCK)

    def write(self):
        name = self.rng.choice(self.tree.files())
        file, stripe, changes = self.tree.names[name], self.options.stripe // BLOCK, []
        for _ in range(self.rng.randrange(1, 6)):
            first = self.rng.randrange(3 * stripe)
            count = min(self.rng.choice([1, 2, self.options.write // BLOCK]), stripe - first % stripe)
            kind = "truncate" if self.rng.random() < 0.1 else "write"
            changes.append((kind, first, count, self.tree.next_version))
            self.tree.next_version += 1
        self.change(name, file, changes)

    def read(self):
        name = self.rng.choice(self.tree.files())
        self.persist(f"reading {name}", lambda: self.tree.names[name].compare(f"{self.folder}/{name}"))

    def append(self):
        """Appends a record to a shared file under a lock. Some of the files have locks of fcntl, the others of flock."""
        shared = self.rng.randrange(SHARED_FILES)
        numbers = self.tree.tried.setdefault(shared, [])
        number = len(numbers) + 1
        numbers.append(number)
        path = f"{self.mount}/shared-{shared}"

        def append():
            with open(f"{path}.lock", "ab", 0) as lock:
                (fcntl.flock if shared % 2 else fcntl.lockf)(lock, fcntl.LOCK_EX)
                # Opened after the lock was granted, so that it has what others have closed.
                with self.exclusion(shared), open(path, "r+b", 0) as file:
                    size = os.fstat(file.fileno()).st_size
                    if size % RECORD.size:
                        raise AssertionError(f"{path} ends within a record: {size} bytes")
                    os.pwrite(file.fileno(), record(self.number, number), size)
                    os.fsync(file.fileno())

        if self.attempt(f"append record {number} to shared-{shared}", append):
            self.tree.acknowledged.setdefault(shared, []).append(number)

    @contextlib.contextmanager
    def exclusion(self, shared):
        """Fails if another process is here too, which only seldom loses a record. The witness is a lock outside the mount."""
        with open(f"{self.options.state}/shared-{shared}.lock", "ab", 0) as witness:
            try:
                fcntl.flock(witness, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise AssertionError(f"two processes hold the lock of shared-{shared} at {time.time():.3f}") from None
            yield

    # Rounds

    def step(self):
        if self.options.appends:
            return self.append()
        files = len(self.tree.files())
        if files < 2:
            return self.create()
        full = files >= FILES_MAXIMUM or len(self.tree.names) > 3 * FILES_MAXIMUM
        operation = self.rng.choice(
            [self.write] * 8
            + [self.read] * 4
            + [self.append] * 2
            + [self.rename] * 2
            + [self.remove] * (6 if full else 1)
            + ([] if full else [self.create, self.create, self.link, self.make_directory])
        )
        operation()

    def run(self, end):
        while time.monotonic() < end:
            self.step()
        self.path.with_suffix(".new").write_bytes(pickle.dumps(self.tree))
        self.path.with_suffix(".new").rename(self.path)

    def compare(self):
        end = time.monotonic() + CACHE_SECONDS
        while True:
            # The clock is read first, so that the last attempt begins after the cache has expired.
            is_late = time.monotonic() > end
            try:
                self.persist("listing", lambda: self.tree.compare_names(self.folder, self.tree.names))
                break
            except AssertionError:
                if is_late:
                    raise
                time.sleep(POLL_SECONDS)
        for name, file in self.tree.names.items():
            if file:
                self.persist(f"reading {name}", functools.partial(file.compare, f"{self.folder}/{name}"))


def work(number, options, round_number, end, results):
    report(number, results, lambda worker: worker.run(end), Worker(number, options, round_number))


def compare(number, options, round_number, results):
    worker = Worker(number, options, round_number)
    # What one mount wrote, the other has to find.
    worker.mount = options.directories[(number + 1) % len(options.directories)]
    worker.folder = f"{worker.mount}/worker-{number}"
    report(number, results, Worker.compare, worker)


def report(number, results, action, worker):
    try:
        action(worker)
        results.put((number, None, worker.operations, worker.interruptions))
    except AssertionError as failure:
        results.put((number, str(failure), 0, 0))
    except Exception:
        results.put((number, traceback.format_exc(), 0, 0))


def compare_shared(options, trees):
    """Each record that was acknowledged is there once, in order, and none that nobody wrote."""
    for shared in range(SHARED_FILES):
        path = f"{options.directories[0]}/shared-{shared}"
        data, last = pathlib.Path(path).read_bytes(), dict.fromkeys(range(len(trees)), 0)
        if len(data) % RECORD.size:
            raise AssertionError(f"{path} ends within a record: {len(data)} bytes")
        found = {worker: set() for worker in last}
        for offset in range(0, len(data), RECORD.size):
            part = data[offset : offset + RECORD.size]
            _, worker, number, _ = RECORD.unpack(part)
            if worker not in last or part != record(worker, number) or number > len(trees[worker].tried.get(shared, [])):
                raise AssertionError(f"{path}: at {offset} is a record that nobody wrote: {part}")
            if number <= last[worker]:
                raise AssertionError(f"{path}: at {offset}, record {number} of worker {worker} follows its record {last[worker]}")
            last[worker] = number
            found[worker].add(number)
        for worker, tree in enumerate(trees):
            if lost := set(tree.acknowledged.get(shared, [])) - found[worker]:
                raise AssertionError(
                    f"{path}: {len(lost)} records of worker {worker} were flushed and are lost; first {min(lost)}"
                )


def run_hook(command, round_number):
    done = subprocess.run(command, shell=True, env={**os.environ, "ROUND": str(round_number)}, stdin=subprocess.DEVNULL)
    if done.returncode:
        raise AssertionError(f"the hook ended with {done.returncode}: {command}")


class Chaos:
    def __init__(self, options):
        self.options, self.context = options, multiprocessing.get_context("fork")
        self.rng = random.Random(options.seed)

    def start(self, target, *arguments):
        results = self.context.Queue()
        processes = [
            self.context.Process(target=target, args=(number, self.options, *arguments, results), daemon=True)
            for number in range(self.options.processes)
        ]
        for process in processes:
            process.start()
        return results, processes

    def collect(self, results):
        """Waits for all processes, and returns their operations and interruptions."""
        operations = interruptions = 0
        failures = []
        for _ in range(self.options.processes):
            number, failure, done, interrupted = results.get(timeout=self.options.seconds + 4 * self.options.patience)
            operations, interruptions = operations + done, interruptions + interrupted
            if failure:
                failures.append(f"worker {number}: {failure}")
        if failures:
            raise AssertionError("\n".join(failures[:5]))
        return operations, interruptions

    def run_round(self, number):
        end = time.monotonic() + self.options.seconds
        results, _ = self.start(work, number, end)
        hooks = 0
        while self.options.during and time.monotonic() < end:
            time.sleep(min(self.rng.uniform(0, 2 * self.options.interval), max(0, end - time.monotonic())))
            run_hook(self.options.during, number)
            hooks += 1
        operations, interruptions = self.collect(results)
        if self.options.between:
            run_hook(self.options.between, number)
        self.compare(number)
        print(f"round {number:4}: {operations} operations, {interruptions} interrupted, {hooks} hooks", flush=True)

    def compare(self, number):
        self.collect(self.start(compare, number)[0])
        trees = [
            pickle.loads(pathlib.Path(self.options.state, f"worker-{worker}").read_bytes())
            for worker in range(self.options.processes)
        ]
        compare_shared(self.options, trees)

    def prepare(self):
        directory = self.options.directories[0]
        for worker in range(self.options.processes):
            os.mkdir(f"{directory}/worker-{worker}")
        for shared in range(SHARED_FILES):
            pathlib.Path(f"{directory}/shared-{shared}").touch(exist_ok=False)
            pathlib.Path(f"{directory}/shared-{shared}.lock").touch(exist_ok=False)

    def remove(self):
        for worker in range(self.options.processes):
            shutil.rmtree(f"{self.options.directories[0]}/worker-{worker}")
        for path in pathlib.Path(self.options.directories[0]).glob("shared-*"):
            path.unlink()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "directories",
        nargs="+",
        metavar="DIRECTORY",
        help="a directory in a mount; another one if it is the same in another mount",
    )
    parser.add_argument("--processes", type=int, default=32)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=10, help="the length of a round")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    parser.add_argument("--during", metavar="COMMAND", help="a hook that runs while the processes work, again and again")
    parser.add_argument("--interval", type=float, default=3, help="the mean of seconds between two hooks")
    parser.add_argument("--between", metavar="COMMAND", help="a hook that runs after each round, before files are compared")
    parser.add_argument("--patience", type=float, default=60, help="seconds until a call that goes on failing is an error")
    parser.add_argument("--stripe", type=int, default=1 << 20, help="bytes of a stripe")
    parser.add_argument("--write", type=int, default=128 << 10, help="bytes of the largest write")
    parser.add_argument(
        "--appends", action="store_true", help="only append to the shared files, so that their locks are always held"
    )
    parser.add_argument("--state", help="a folder outside the mount for the journal; an old one is continued")
    options = parser.parse_args()
    if options.stripe % BLOCK or options.write % BLOCK or not 0 < options.write <= options.stripe:
        parser.error(f"--stripe and --write must be multiples of {BLOCK}, and a write no larger than a stripe")
    for directory in options.directories:
        if not os.path.isdir(directory):
            parser.error(f"{directory} is not a directory")
    is_temporary = options.state is None
    options.state = options.state or tempfile.mkdtemp(prefix="mount-chaos-")
    os.makedirs(options.state, exist_ok=True)
    known = [path for path in pathlib.Path(options.state).glob("worker-*") if not path.suffix]
    options.processes, is_new = len(known) or options.processes, not known
    if is_new and options.rounds == 0:
        parser.error("nothing to compare: --rounds 0 needs a --state of an earlier run")
    print(f"seed {options.seed}", flush=True)
    chaos = Chaos(options)
    try:
        if is_new:
            chaos.prepare()
        for number in range(1, options.rounds + 1):
            chaos.run_round(number)
        if options.rounds == 0:
            chaos.compare(0)
            print("all files are as they should be")
    except AssertionError as failure:
        sys.exit(f"{failure}\njournal: {options.state}")
    if is_temporary:
        chaos.remove()
        shutil.rmtree(options.state)


if __name__ == "__main__":
    main()

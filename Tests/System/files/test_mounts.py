"""Programs in the mounts of a node: its own, and those of `varve mount`. The programs are in Tests/System/mount."""

import argparse
import fcntl
import itertools
import multiprocessing
import os
import random
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import time

from files_node import PATIENCE, ROOT, Node, expect, expect_in, free_port, read, wait, write

STRIPE = 64 << 10
# A removed directory has no attributes, as on NFS.
POSIX_EXCEPTIONS = ("rmdir effects_of_rmdir, listing it",)


def workload(name, *arguments):
    return subprocess.Popen([sys.executable, f"{ROOT}/Tests/System/mount/{name}.py", *map(str, arguments)], stdin=subprocess.DEVNULL)


class Mounts:
    """A node with five disks at 2+2, of which two are tmpfs, its own mount, and two others."""

    def __init__(self, options, folder):
        self.options, self.folder = options, folder
        os.chmod(folder, 0o755)
        self.own, *self.remote = (f"{folder}/{name}" for name in ("own", "first", "second"))
        self.small = [f"{folder}/d3", f"{folder}/d4"]
        for directory in (self.own, *self.remote, *self.small):
            os.mkdir(directory)
        self.node = Node.with_disks(
            options.varve, folder, 5, "files.data_chunks=2", "files.parity_chunks=2", f"files.stripe={STRIPE}",
            "files.mounts=[own]", "files.disk_check_interval=1s", "files.keep_deleted=30s", "files.lease=60s")
        self.node.listen, self.clients = f"127.0.0.1:{free_port()}", []

    def __enter__(self):
        for directory in self.small:
            subprocess.run(["mount", "-t", "tmpfs", "tmpfs", directory], check=True)
        self.node.start()
        for directory in self.remote:
            with open(f"{directory}.log", "wb") as log:
                self.clients.append(subprocess.Popen([self.node.program, "mount", self.node.address, directory], cwd=self.folder, stderr=log))
            wait("the mount", lambda: os.path.ismount(directory))
        return self

    def __exit__(self, *error):
        for client in self.clients:
            client.kill()
            client.wait()
        self.node.kill()
        for directory in (self.own, *self.remote, *self.small):
            subprocess.run(["umount", "--lazy", "--quiet", directory])

    def limit(self, is_full):
        """Takes the free space of two disks, or gives it back."""
        for directory in self.small:
            size = shutil.disk_usage(directory).used + (256 << 10) if is_full else "50%"
            subprocess.run(["mount", "-o", f"remount,size={size}", directory], check=True)

    def restart(self):
        self.node.kill()
        self.node.start()

    def finish(self):
        # Another mount namespace has copies of the mounts, which must not keep them from ending.
        with subprocess.Popen(["unshare", "--mount", "sh", "-c", "echo; read line"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
            other.stdout.readline()
            for client in self.clients:
                client.terminate()
                expect("exit code of a mount", client.wait(PATIENCE), 0)
        expect_in("verify", self.node.files("verify", "--deep"), "no issues")
        self.node.stop()
        self.node.run("replay", "--verify", "--projection=files")


def first_entry(mounts):
    """The first entry of a new file system has the lowest position."""
    os.mkdir(f"{mounts.own}/first")
    for directory in (mounts.own, mounts.remote[0]):
        with os.scandir(directory) as entries:
            expect("names", [entry.name for entry in itertools.islice(entries, 1000)].count("first"), 1)


def posix(mounts):
    """Each call has the result that it has on ext4."""
    def results(directory):
        os.mkdir(directory)
        return subprocess.check_output([sys.executable, f"{ROOT}/Tests/System/mount/posix.py", directory], text=True, timeout=PATIENCE).splitlines()
    if subprocess.check_output(["stat", "-f", "-c", "%T", mounts.folder]) != b"ext2/ext3\n":
        return print("skipped: needs temporary files on ext4")
    expected = results(f"{mounts.folder}/ext4")
    for directory in (f"{mounts.own}/own", f"{mounts.remote[0]}/remote"):
        pairs = zip(expected, results(directory), strict=True)
        expect(f"differences in {directory}", [pair for pair in pairs if pair[0] != pair[1] and not pair[0].startswith(POSIX_EXCEPTIONS)], [])


def coherence(mounts):
    """One mount sees what another has closed, or has written under a lock."""
    directories = [mounts.own, *mounts.remote]
    for number in range(60):
        content = os.urandom(number * 1000 % 7000 + 1)
        write(f"{directories[number % 3]}/closed", content)
        wait("the name", lambda: os.path.exists(f"{directories[(number + 1) % 3]}/closed"))
        expect("content after a close", read(f"{directories[(number + 1) % 3]}/closed"), content)
    databases = [sqlite3.connect(f"{directory}/database", isolation_level=None) for directory in directories]
    databases[0].executescript("CREATE TABLE counter (value); INSERT INTO counter VALUES (0)")
    for number in range(60):
        expect("counter", databases[number % 3].execute("UPDATE counter SET value = value + 1 RETURNING value").fetchall(), [(number + 1,)])
    for database in databases:
        database.close()


def policies(mounts):
    """New files have the policy of their directory."""
    name, directory = "user.wormfs.policy", f"{mounts.remote[0]}/policy"
    os.mkdir(directory)
    os.setxattr(directory, name, b"3+2/8192")
    write(f"{directory}/below/file", bytes(16384))
    os.removexattr(directory, name)
    expect("the inherited policy", os.getxattr(directory, name), f"2+2/{STRIPE}".encode())
    [file] = mounts.node.objects("list", "--prefix=/policy/")
    expect("stripes and chunks", (file["stripes"], file["chunks"]), (2, 10))


def times(mounts):
    """Times outside of 64 bits of nanoseconds, which end in the years 1677 and 2262, are clamped."""
    cases = {-2**63 * 100: -2**63, -2**63 + 10**9: -2**63 + 10**9, -1: -1, 2**63 * 100: 2**63 - 1}
    for directory in (mounts.own, mounts.remote[0]):
        for given, kept in cases.items():
            name = f"times/{os.path.basename(directory)}{given}"
            os.utime(write(f"{directory}/{name}", b"old"), ns=(given, given))
            for seen in (directory, mounts.remote[1]):
                expect(f"the time of {seen}/{name}", os.stat(f"{seen}/{name}").st_mtime_ns, kept)
            expect("content", mounts.node.retrieve(f"/{name}"), b"old")
    expect("files", len(mounts.node.paths("--prefix=/times/")), 2 * len(cases))


def privileges(mounts):
    """A user's write clears the set-user-id bit, also after the user has switched O_APPEND off."""
    def overwrite(path):
        os.setuid(1000)
        with open(path, "ab", 0) as file:
            fcntl.fcntl(file, fcntl.F_SETFL, 0)
            os.pwrite(file.fileno(), b"new", 0)
    for directory in (mounts.own, mounts.remote[0]):
        path = write(f"{directory}/privileged", b"old")
        os.chmod(path, 0o4777)
        writer = multiprocessing.get_context("fork").Process(target=overwrite, args=(path,))
        writer.start()
        writer.join()
        expect("content and mode", (read(path), oct(os.stat(path).st_mode & 0o7777)), (b"new", "0o777"))
        os.unlink(path)


def hold_files(directory, connection):
    """In a process of its own: a process that starts the node would flush them first."""
    with open(f"{directory}/locked", "w+b", 0) as locked, tempfile.TemporaryFile(dir=directory, buffering=0) as deleted:
        fcntl.flock(locked, fcntl.LOCK_EX)
        deleted.write(b"unflushed")
        connection.send(None)
        connection.recv()
        os.fsync(deleted.fileno())
        os.posix_fadvise(deleted.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        connection.send(os.pread(deleted.fileno(), 100, 0))


def restart(mounts):
    """Locks, unflushed writes and deleted files of a client survive a crash of the node."""
    ours, theirs = multiprocessing.Pipe()
    multiprocessing.Process(target=hold_files, args=(mounts.remote[0], theirs), daemon=True).start()
    theirs.close()
    ours.recv()
    mounts.restart()
    with open(f"{mounts.own}/locked", "rb") as other:
        try:
            fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
            raise SystemExit("two clients hold the lock")
        except BlockingIOError:
            ours.send(None)
        expect("the deleted file", ours.recv(), b"unflushed")
        fcntl.flock(other, fcntl.LOCK_EX)


def helper(mounts):
    """The helper of mount(8) returns when the directory is ready, and the program ends with the mount."""
    directory, key = f"{mounts.folder}/helper", f"{mounts.folder}/data/identities/local.psk"
    os.mkdir(directory)
    write(f"{mounts.own}/seen", b"seen")
    command = [f"{ROOT}/ops/mount.varve", mounts.node.address, directory, "-o"]
    environment = os.environ | {"VARVE": mounts.node.program}
    expect("exit code without a key", subprocess.run([*command, "key_file=missing"], env=environment, capture_output=True).returncode, 32)
    subprocess.run([*command, f"ro,noauto,_netdev,identity=local,key_file={key}"], env=environment, check=True, timeout=PATIENCE)
    try:
        expect("content", read(f"{directory}/seen"), b"seen")
        expect("writable", os.access(directory, os.W_OK), False)
    finally:
        subprocess.run(["umount", directory], check=True)
    wait("the end of the program", lambda: not any(directory.encode() in command_line(name) for name in os.listdir("/proc")))


def detached(mounts):
    """A program whose mount was detached does not unmount the next one in its directory."""
    directory = f"{mounts.folder}/detached"
    os.mkdir(directory)
    with subprocess.Popen([mounts.node.program, "mount", mounts.node.address, directory], cwd=mounts.folder, stderr=subprocess.PIPE) as old:
        try:
            next(line for line in old.stderr if b"node ready" in line)
            held = os.open(directory, os.O_PATH)
            subprocess.run(["umount", "--lazy", directory], check=True)
            subprocess.run(["mount", "-t", "tmpfs", "tmpfs", directory], check=True)
            old.terminate()
            expect("exit code, and the next mount", (old.wait(PATIENCE), os.path.ismount(directory)), (0, True))
            os.close(held)
        finally:
            old.kill()
            subprocess.run(["umount", "--lazy", "--quiet", directory])


def command_line(process):
    try:
        return read(f"/proc/{process}/cmdline")
    except OSError:
        return b""


def programs(mounts):
    arguments = ["--short", "git", "sqlite", "sqlite-wal", "random"] if mounts.options.short else []
    expect("exit code of the programs", workload("programs", mounts.own, *arguments).wait(), 0)


def crashes(mounts, *arguments):
    """32 processes work through two mounts while the node is killed or stopped, a disk loses chunks or everything, or two are full."""
    rng, kills, state = random.Random(), 0, f"{mounts.folder}/journal"
    for directory in mounts.remote:
        os.makedirs(f"{directory}/crashes", exist_ok=True)
    while kills < mounts.options.kills:
        chaos = workload(
            "chaos", *(f"{directory}/crashes" for directory in mounts.remote), "--rounds=1", f"--state={state}", f"--stripe={STRIPE}",
            f"--write={STRIPE // 2}", f"--patience={PATIENCE}", f"--seconds={4 if mounts.options.short else 20}", *arguments)
        victim, end = f"d{rng.randrange(5)}", time.monotonic() + (4 if mounts.options.short else 20)
        harm = rng.choice(["damaged", "damaged", "deleted", "full"])
        while time.monotonic() < end:
            time.sleep(rng.uniform(0, 1.5))  # lint:allow-sleep: the moment of the kill is random
            if rng.random() < 0.1:
                mounts.node.stop()
            else:
                mounts.node.kill()
                kills += 1
            if harm == "damaged":
                for path in mounts.node.chunks(victim)[::rng.randrange(5, 50)]:
                    os.truncate(path, 100) if rng.random() < 0.5 else os.unlink(path)
            elif harm == "deleted":
                subprocess.run(f"rm -rf {victim}/*", shell=True, cwd=mounts.folder, check=True)
            else:
                mounts.limit(is_full=True)
            mounts.node.start()
        mounts.limit(is_full=False)
        expect("exit code of the processes", chaos.wait(), 0)
        mounts.node.files("repair")
        print(f"{kills} kills, disks {harm}", flush=True)


def locks(mounts):
    """The same, with processes that do nothing but take locks and append."""
    crashes(mounts, "--appends")


SCENARIOS = {
    scenario.__name__: scenario
    for scenario in (first_entry, posix, coherence, policies, times, privileges, restart, helper, detached, programs, crashes, locks)}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("varve")
    parser.add_argument("scenarios", nargs="*", help=f"of {', '.join(SCENARIOS)}; default: all")
    parser.add_argument("--short", action="store_true", help="few programs, for few seconds")
    parser.add_argument("--kills", type=int, default=3)
    options = parser.parse_intermixed_args()
    if os.geteuid() != 0 or not os.path.exists("/dev/fuse"):
        print("skipped: needs root and /dev/fuse")
        sys.exit()
    temporary = tempfile.mkdtemp(prefix="varve-mounts-")
    try:
        with Mounts(options, temporary) as mounts:
            for name in options.scenarios or SCENARIOS:
                began = time.monotonic()
                SCENARIOS[name](mounts)
                print(f"{name}: ok, {time.monotonic() - began:.1f} s", flush=True)
            mounts.finish()
    except BaseException:
        print(f"the disks, the logs and the journal are kept in {temporary}", file=sys.stderr)
        raise
    shutil.rmtree(temporary)

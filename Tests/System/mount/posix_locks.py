"""Cases of locks: ranges of fcntl(2) and whole files of flock(2)."""

import errno
import fcntl
import os
import signal
import struct

from posix_calls import attempt, case, create, in_child

READ, WRITE, UNLOCK = fcntl.F_RDLCK, fcntl.F_WRLCK, fcntl.F_UNLCK
NAMES = {READ: "read", WRITE: "write", UNLOCK: "none"}
LAYOUT = "hhqqi4x"


def set_lock(descriptor, kind, start=0, length=0, waits=False):
    command = fcntl.F_SETLKW if waits else fcntl.F_SETLK
    fcntl.fcntl(descriptor, command, struct.pack(LAYOUT, kind, os.SEEK_SET, start, length, 0))


def get_lock(descriptor, kind, start=0, length=0):
    """What excludes a lock: its kind, start, length and owner."""
    reply = fcntl.fcntl(descriptor, fcntl.F_GETLK, struct.pack(LAYOUT, kind, os.SEEK_SET, start, length, 0))
    kind, _, start, length, process = struct.unpack(LAYOUT, reply)
    if kind == UNLOCK:
        return "none"
    return NAMES[kind], start, length, "parent" if process == os.getppid() else process


def seen_by_another(start=0, length=0, kind=WRITE):
    """The first lock in a range, as another process sees it."""

    def ask():
        with open("f", "r+b") as file:
            return get_lock(file.fileno(), kind, start, length)

    return in_child(ask)


def try_lock(kind, start=0, length=0):
    """The result of setting a lock in another process."""

    def run():
        with open("f", "r+b") as file:
            return set_lock(file.fileno(), kind, start, length)

    return in_child(run)


@case("fcntl")
def ranges():
    create("f", bytes(100))
    with open("f", "r+b") as file:
        descriptor = file.fileno()
        set_lock(descriptor, WRITE, 10, 20)
        yield "reported", seen_by_another()
        yield "beside it", (seen_by_another(0, 10), seen_by_another(30, 5))
        yield "refused", (try_lock(WRITE, 29, 1), try_lock(READ, 10, 1), try_lock(WRITE, 30, 1))
        set_lock(descriptor, UNLOCK, 15, 5)
        yield "split", (seen_by_another(), seen_by_another(15), try_lock(WRITE, 15, 5))
        set_lock(descriptor, WRITE, 15, 5)
        yield "merged", seen_by_another()
        set_lock(descriptor, READ, 0, 12)
        yield "partly changed", (seen_by_another(), seen_by_another(12), seen_by_another(0, 0, READ))
        yield "shared", (try_lock(READ, 0, 12), try_lock(WRITE, 0, 12))
        set_lock(descriptor, WRITE, 50)
        yield "to the end", (seen_by_another(40), seen_by_another(1 << 40))
        set_lock(descriptor, UNLOCK)
        yield "released", seen_by_another()
        yield "before the file", attempt(set_lock, descriptor, WRITE, -5, 2)
    with open("f", "rb") as file:
        yield "write lock of a file open for reading", attempt(set_lock, file.fileno(), WRITE)
        yield "read lock", attempt(set_lock, file.fileno(), READ)


@case("fcntl")
def closing_any_descriptor_releases():
    create("f", bytes(100))
    with open("f", "r+b") as file:
        set_lock(file.fileno(), WRITE)
        yield "locked", try_lock(WRITE)
        open("f", "rb").close()
        yield "after closing another descriptor", try_lock(WRITE)
        set_lock(file.fileno(), WRITE)
        child = os.fork()
        if child == 0:
            os._exit(0 if attempt(set_lock, file.fileno(), WRITE) == "EAGAIN" else 1)
        yield "not inherited", os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        yield "still locked", try_lock(WRITE)
    yield "after closing", try_lock(WRITE)


def waiting_child(lock, prepare=None):
    """Starts a process that waits for a lock; returns when it does."""
    read, write = os.pipe()
    child = os.fork()
    if child == 0:
        signal.signal(signal.SIGUSR1, lambda *_: os._exit(errno.EINTR))
        with open("f", "r+b") as file:
            if prepare:
                prepare(file.fileno())
            os.write(write, b"x")
            result = attempt(lock, file.fileno())
            os._exit(0 if result == "ok" else getattr(errno, str(result)))
    os.read(read, 1)
    os.close(read)
    os.close(write)
    # In the kernel it is in a lock function, or waits for the file system's reply.
    while True:
        with open(f"/proc/{child}/stat") as state, open(f"/proc/{child}/syscall") as call:
            number = call.read().split()[0]
            if state.read().rsplit(")", 1)[1].split()[0] == "S" and number in ("72", "73", "25", "32"):
                return child


def status(child):
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


@case("fcntl")
def waiting():
    create("f", bytes(100))
    with open("f", "r+b") as file:
        set_lock(file.fileno(), WRITE, 0, 10)
        child = waiting_child(lambda other: set_lock(other, WRITE, 5, 10, waits=True))
        yield "others in the meantime", (try_lock(WRITE, 12, 1), try_lock(WRITE, 2, 1))
        set_lock(file.fileno(), UNLOCK)
        yield "granted", status(child)
        set_lock(file.fileno(), WRITE)
        child = waiting_child(lambda other: set_lock(other, READ, waits=True))
        os.kill(child, signal.SIGUSR1)
        yield "interrupted", status(child)
        child = waiting_child(lambda other: set_lock(other, READ, waits=True))
        os.kill(child, signal.SIGKILL)
        yield "killed", status(child)
        yield "still ours", try_lock(READ)


@case("fcntl")
def deadlock():
    create("f", bytes(100))
    with open("f", "r+b") as file:
        set_lock(file.fileno(), WRITE, 0, 1)

        child = waiting_child(lambda other: set_lock(other, WRITE, 0, 1, waits=True), lambda other: set_lock(other, WRITE, 1, 1))
        ours = attempt(set_lock, file.fileno(), WRITE, 1, 1, waits=True)
        set_lock(file.fileno(), UNLOCK)
        # The request that reaches the file system last is refused, and the child's may still be on its way when we send ours.
        yield "waiting for each other", sorted([0 if ours == "ok" else getattr(errno, str(ours)), status(child)])


@case("flock")
def whole_files():
    create("f")
    one, two = open("f", "rb"), open("f", "rb")
    yield "exclusive", attempt(fcntl.flock, one, fcntl.LOCK_EX | fcntl.LOCK_NB)
    yield "exclusive again", attempt(fcntl.flock, two, fcntl.LOCK_EX | fcntl.LOCK_NB)
    yield "shared", attempt(fcntl.flock, two, fcntl.LOCK_SH | fcntl.LOCK_NB)
    yield "fcntl beside it", try_lock(WRITE)
    yield "made shared", attempt(fcntl.flock, one, fcntl.LOCK_SH | fcntl.LOCK_NB)
    yield "both shared", attempt(fcntl.flock, two, fcntl.LOCK_SH | fcntl.LOCK_NB)
    yield "made exclusive", attempt(fcntl.flock, one, fcntl.LOCK_EX | fcntl.LOCK_NB)
    fcntl.flock(two, fcntl.LOCK_UN)
    # Linux may have removed it when it could not be made exclusive.
    fcntl.flock(one, fcntl.LOCK_SH)
    copy = os.dup(two.fileno())
    yield "through one descriptor", attempt(fcntl.flock, two, fcntl.LOCK_EX | fcntl.LOCK_NB)
    one.close()
    yield "after closing the other", attempt(fcntl.flock, two, fcntl.LOCK_EX | fcntl.LOCK_NB)
    two.close()
    with open("f", "rb") as three:
        yield "held by the copy", attempt(fcntl.flock, three, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.close(copy)
        yield "released", attempt(fcntl.flock, three, fcntl.LOCK_EX)


@case("flock")
def waiting_for_a_file():
    create("f")
    with open("f", "rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        child = waiting_child(lambda other: fcntl.flock(other, fcntl.LOCK_SH))
        fcntl.flock(file, fcntl.LOCK_UN)
        yield "granted", status(child)
        fcntl.flock(file, fcntl.LOCK_EX)
        child = waiting_child(lambda other: fcntl.flock(other, fcntl.LOCK_EX))
        os.kill(child, signal.SIGUSR1)
        yield "interrupted", status(child)


@case("flock")
def two_upgrades():
    create("f")
    with open("f", "rb") as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        child = waiting_child(lambda other: fcntl.flock(other, fcntl.LOCK_EX), lambda other: fcntl.flock(other, fcntl.LOCK_SH))
        yield "ours", attempt(fcntl.flock, file, fcntl.LOCK_EX)
        fcntl.flock(file, fcntl.LOCK_UN)
        yield "theirs", status(child)

"""What the cases of posix.py share."""

import ctypes
import errno
import os
import stat
import time

LIBC = ctypes.CDLL(None, use_errno=True)
# Users and groups that own nothing else.
ALICE, BOB, STAFF, GUESTS = 60_001, 60_002, 61_001, 61_002
PAST = 1_000_000_000
CLOCK_REALTIME_COARSE = 5

CASES = []


def case(group):
    """Adds a generator of (call, result) to the cases. Its working directory is new and empty."""

    def add(function):
        CASES.append((group, function))
        return function

    return add


def attempt(call, *arguments, **options):
    """The value of a call, `ok` for none, or the name of its errno."""
    try:
        value = call(*arguments, **options)
    except OSError as error:
        return errno.errorcode.get(error.errno, error.errno)
    return "ok" if value is None else value


def libc(name, *arguments):
    """Calls a function of the C library that returns -1 for an error."""
    value = getattr(LIBC, name)(*[a.encode() if isinstance(a, str) else a for a in arguments])
    if value == -1:
        raise OSError(ctypes.get_errno(), name)
    return value


def rename2(old, new, flags):
    libc("renameat2", -100, old, -100, new, flags)


NOREPLACE, EXCHANGE = 1, 2


def create(name, content=b"", mode=0o644, owner=None):
    """Creates a file; returns its name."""
    with open(name, "wb") as file:
        file.write(content)
    os.chmod(name, mode)
    if owner:
        os.chown(name, *owner)
        os.chmod(name, mode)
    return name


def make_directory(name, mode=0o755, owner=None):
    os.mkdir(name)
    if owner:
        os.chown(name, *owner)
    os.chmod(name, mode)
    return name


def content(name):
    with open(name, "rb") as file:
        return file.read()


def opened(name, flags, mode=0o644):
    """Opens and closes a file."""
    os.close(os.open(name, flags, mode))


def mode(name):
    return oct(os.lstat(name).st_mode)


def links(name):
    return os.lstat(name).st_nlink


def owner(name):
    status = os.lstat(name)
    return status.st_uid, status.st_gid


def kind(name):
    return stat.filemode(os.lstat(name).st_mode)[0]


def next_tick(directory="."):
    """Waits until the clock of the file system has moved.

    The kernel's has the time of the last timer interrupt. Since Linux 6.13 it is never behind a precise time that any file has
    got, so one interrupt may not be enough: the clock has to pass the precise time of this call.
    """
    first, kernel = None, time.time_ns()
    while True:
        os.mkdir(f"{directory}/tick")
        now = os.stat(f"{directory}/tick").st_ctime_ns
        os.rmdir(f"{directory}/tick")
        if first is not None and now > first and time.clock_gettime_ns(CLOCK_REALTIME_COARSE) > kernel:
            return
        first = first or now


def times(call, *names):
    """The times of the files that a call changes, as letters: a for access, m for modification, c for the change of attributes.

    Access times are made older than the others first, as relatime wants it.
    """
    for name in names:
        os.utime(name, (PAST, PAST + 1), follow_symlinks=False)
    before = {name: os.lstat(name) for name in names}
    next_tick("..")
    result = attempt(call)
    changed = []
    for name in names:
        after = os.lstat(name) if os.path.lexists(name) else before[name]
        letters = [t for t in "amc" if getattr(after, f"st_{t}time_ns") != getattr(before[name], f"st_{t}time_ns")]
        changed.append(f"{name}:{''.join(letters) or '-'}")
    return " ".join([str(result) if isinstance(result, str) else "ok", *changed])


def in_child(function, *arguments):
    """The result of a function in a child process."""
    read, write = os.pipe()
    child = os.fork()
    if child == 0:
        try:
            os.write(write, str(attempt(function, *arguments)).encode())
        finally:
            os._exit(0)
    os.close(write)
    with os.fdopen(read, "rb") as pipe:
        text = pipe.read().decode()
    status = os.waitpid(child, 0)[1]
    return text or f"signal {os.WTERMSIG(status)}"


def as_user(user, group, groups, function, *arguments, **options):
    """The result of a call as another user, in a child process."""

    def run():
        os.setgroups(groups)
        os.setegid(group)
        os.seteuid(user)
        return function(*arguments, **options)

    return in_child(run)

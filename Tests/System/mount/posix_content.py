"""Cases of open files: opening, reading, writing, sizes, times, mappings and extended attributes."""

import ctypes
import fcntl
import mmap
import os

from posix_calls import (
    ALICE,
    LIBC,
    PAST,
    as_user,
    attempt,
    case,
    content,
    create,
    in_child,
    libc,
    links,
    make_directory,
    mode,
    next_tick,
    opened,
    times,
)
from posix_names import unusable_names

KEEP_SIZE, PUNCH_HOLE, COLLAPSE, ZERO_RANGE = 1, 2, 8, 16
LIBC.fallocate.argtypes = [ctypes.c_int, ctypes.c_int, ctypes.c_long, ctypes.c_long]


@case("open")
def errors_of_open():
    yield from unusable_names(lambda path: opened(path, os.O_CREAT | os.O_WRONLY))
    os.mkdir("d")
    os.symlink("file", "s")
    os.symlink("missing", "dangling")
    table = {
        "directory for writing": ("d", os.O_WRONLY),
        "directory with O_CREAT": ("d", os.O_CREAT),
        "directory with O_TRUNC": ("d", os.O_TRUNC),
        "missing": ("missing", os.O_RDONLY),
        "existing with O_EXCL": ("file", os.O_CREAT | os.O_EXCL),
        "dangling link with O_EXCL": ("dangling", os.O_CREAT | os.O_EXCL),
        "file with O_DIRECTORY": ("file", os.O_DIRECTORY),
        "link with O_NOFOLLOW": ("s", os.O_NOFOLLOW),
        "file with a slash": ("file/", os.O_RDONLY),
        "O_PATH of a link": ("s", os.O_PATH | os.O_NOFOLLOW),
        "O_SYNC": ("file", os.O_WRONLY | os.O_SYNC),
    }
    for name, (path, flags) in table.items():
        yield name, attempt(opened, path, flags)


@case("open")
def effects_of_open():
    opened("new", os.O_CREAT | os.O_EXCL | os.O_RDONLY, 0o6751)
    yield "mode", mode("new")
    opened("closed", os.O_CREAT | os.O_RDWR, 0o000)
    descriptor = os.open("closed-2", os.O_CREAT | os.O_RDWR, 0o000)
    yield "writing to a new file of mode 0", attempt(os.write, descriptor, b"x")
    os.close(descriptor)
    create("full", b"content")
    yield "times of O_CREAT for an existing file", times(lambda: opened("full", os.O_CREAT | os.O_WRONLY), "full", ".")
    yield "times of O_TRUNC", times(lambda: opened("full", os.O_TRUNC | os.O_WRONLY), "full", ".")
    yield "content", content("full")
    yield "times of creating", times(lambda: opened("timed", os.O_CREAT | os.O_WRONLY), ".")


@case("open")
def reading_and_writing():
    descriptor = os.open("f", os.O_CREAT | os.O_RDWR)
    yield "writing", os.write(descriptor, b"0123456789")
    yield "reading at the end", os.read(descriptor, 10)
    yield "reading before", os.pread(descriptor, 4, 8)
    yield "reading far behind", os.pread(descriptor, 4, 1 << 40)
    yield "overwriting", os.pwrite(descriptor, b"abc", 4)
    yield "nothing", os.write(descriptor, b"")
    yield "content", os.pread(descriptor, 100, 0)
    yield "position", os.lseek(descriptor, -3, os.SEEK_END)
    yield "negative position", attempt(os.lseek, descriptor, -11, os.SEEK_END)
    yield "fsync", attempt(os.fsync, descriptor)
    yield "fdatasync", attempt(os.fdatasync, descriptor)
    os.close(descriptor)
    yield "closed", attempt(os.read, descriptor, 1)
    descriptor = os.open("f", os.O_WRONLY)
    yield "reading a file open for writing", attempt(os.read, descriptor, 1)
    os.close(descriptor)
    descriptor = os.open(".", os.O_RDONLY)
    yield "reading a directory", attempt(os.read, descriptor, 1)
    yield "fsync of a directory", attempt(os.fsync, descriptor)
    os.close(descriptor)
    yield "times of reading", times(lambda: content("f"), "f")

    def write():
        with open("f", "r+b") as file:
            file.write(b"x")

    yield "times of writing", times(write, "f", ".")


@case("open")
def large_transfers():
    block = bytes(range(256)) * 12_289
    descriptor = os.open("f", os.O_CREAT | os.O_RDWR)
    yield "written", os.write(descriptor, block)
    yield "written at an odd place", os.pwrite(descriptor, block, len(block) - 777)
    yield "equal", os.pread(descriptor, 2 * len(block), 0) == block[:-777] + block
    os.close(descriptor)
    yield "equal after closing", content("f") == block[:-777] + block
    source, target = os.open("f", os.O_RDONLY), os.open("copy", os.O_CREAT | os.O_WRONLY)
    copied = 0
    while count := os.copy_file_range(source, target, 4 << 20):
        copied += count
    os.close(source)
    os.close(target)
    yield "copy_file_range", (copied, content("copy") == content("f"))


@case("append")
def writes_go_to_the_end():
    one, two = (os.open("f", os.O_CREAT | os.O_WRONLY | os.O_APPEND) for _ in range(2))
    for number in range(6):
        os.write((one, two)[number % 2], str(number).encode() * (number + 1))
    yield "two descriptors", content("f")
    os.lseek(one, 0, os.SEEK_SET)
    os.write(one, b"end")
    yield "after lseek", content("f")
    # Linux appends here, against POSIX.
    os.pwrite(one, b"pwrite", 0)
    yield "pwrite", content("f")
    fcntl.fcntl(one, fcntl.F_SETFL, fcntl.fcntl(one, fcntl.F_GETFL) & ~os.O_APPEND)
    os.pwrite(one, b"BEGIN", 0)
    yield "without O_APPEND", content("f")
    plain = os.open("f", os.O_WRONLY)
    fcntl.fcntl(plain, fcntl.F_SETFL, os.O_APPEND)
    os.write(plain, b"APPENDED")
    yield "O_APPEND set later", content("f")
    for descriptor in (one, two, plain):
        os.close(descriptor)


@case("append")
def processes_append_whole_records():
    children = []
    for letter in b"abcd":
        children.append(os.fork())
        if children[-1] == 0:
            descriptor = os.open("log", os.O_CREAT | os.O_WRONLY | os.O_APPEND)
            for _ in range(250):
                os.write(descriptor, bytes([letter]) * 99 + b"\n")
            os._exit(0)
    for child in children:
        os.waitpid(child, 0)
    lines = content("log").splitlines()
    yield "whole records", (len(lines), sum(len(set(line)) == 1 and len(line) == 99 for line in lines))


@case("unlink")
def a_removed_file_stays_open():
    with open("f", "w+b") as file:
        file.write(b"before")
        file.flush()
        os.unlink("f")
        create("f", b"another")
        file.write(b" and after")
        file.seek(0)
        yield "content", file.read()
        yield "links", os.fstat(file.fileno()).st_nlink
        yield "changing its mode", attempt(os.fchmod, file.fileno(), 0o600)
        yield "truncating", attempt(os.ftruncate, file.fileno(), 3)
        yield "size", os.fstat(file.fileno()).st_size
    yield "the new file", content("f")
    with open("f", "rb") as file:
        create("g", b"replaces")
        os.rename("g", "f")
        yield "a replaced file", file.read()


@case("truncate")
def errors_of_truncate():
    yield from unusable_names(lambda path: os.truncate(path, 0))
    os.mkdir("d")
    yield "directory", attempt(os.truncate, "d", 0)
    yield "negative", attempt(os.truncate, "file", -1)
    with open("file") as file:
        yield "open for reading", attempt(os.ftruncate, file.fileno(), 0)


@case("truncate")
def effects_of_truncate():
    create("f", b"x" * 10_000)
    yield "times of shrinking", times(lambda: os.truncate("f", 5_000), "f", ".")
    yield "times of growing", times(lambda: os.truncate("f", 9_000), "f")
    yield "times of no change", times(lambda: os.truncate("f", 9_000), "f")
    with open("f", "r+b") as file:
        yield "times of ftruncate without a change", times(lambda: os.ftruncate(file.fileno(), 9_000), "f")
    yield "content", content("f") == b"x" * 5_000 + bytes(4_000)
    with open("f", "r+b") as file:
        file.seek(8_000)
        os.truncate("f", 10)
        file.write(b"y")
    yield "writing behind the new end", content("f") == b"x" * 10 + bytes(7_990) + b"y"


@case("sparse")
def holes():
    with open("f", "wb") as file:
        file.seek(5 << 30)
        file.write(b"end")
    status = os.stat("f")
    yield "size", status.st_size
    yield "few blocks", status.st_blocks < 1_000
    with open("f", "rb") as file:
        file.seek((5 << 30) - 5)
        yield "end", file.read()
        file.seek(1 << 30)
        yield "hole", file.read(3_000_000) == bytes(3_000_000)


@case("sparse")
def allocation():
    create("f", b"x" * 300_000)
    descriptor = os.open("f", os.O_RDWR)

    def allocate(mode, offset, length):
        return attempt(libc, "fallocate", descriptor, mode, offset, length), os.fstat(descriptor).st_size

    yield "extending", allocate(0, 299_000, 2_000)
    yield "keeping the size", allocate(KEEP_SIZE, 0, 1_000_000)
    yield "punching a hole", allocate(PUNCH_HOLE | KEEP_SIZE, 5_000, 200_000)
    yield "zeroing", allocate(ZERO_RANGE, 290_000, 20_000)
    yield "content", os.pread(descriptor, 400_000, 0) == b"x" * 5_000 + bytes(200_000) + b"x" * 85_000 + bytes(20_000)
    yield "no length", allocate(0, 0, 0)
    yield "punching without keeping the size", allocate(PUNCH_HOLE, 0, 10)
    os.close(descriptor)
    descriptor = os.open("f", os.O_RDONLY)
    yield "open for reading", allocate(0, 0, 10)[0]
    os.close(descriptor)


@case("utimensat")
def setting_times():
    create("f")
    os.symlink("f", "s")

    def read(name="f"):
        status = os.lstat(name)
        return status.st_atime_ns, status.st_mtime_ns

    for access, modification in ((0, 1), (PAST * 10**9 + 123_456_789, 4_000_000_000_987_654_321), (-5, -(10**18))):
        os.utime("f", ns=(access, modification))
        yield f"{access} and {modification}", read()
    os.utime("s", ns=(7, 8), follow_symlinks=False)
    yield "of a link", (read("s"), read()[0])
    now, omit = (1 << 30) - 1, (1 << 30) - 2

    def utimensat(access, modification):
        values = (ctypes.c_long * 4)(5, access, 6, modification)
        return attempt(libc, "utimensat", -100, "f", values, 0)

    os.utime("f", ns=(1, 2))
    yield "omitting one", (utimensat(omit, 77), read())
    yield "omitting both", (utimensat(omit, omit), read())
    yield "one to now", (utimensat(now, omit), read()[0] > PAST, read()[1])
    yield "invalid nanoseconds", utimensat(10**9, 0)
    yield "change of attributes", times(lambda: os.utime("f", ns=(PAST * 10**9, (PAST + 1) * 10**9)), "f")


@case("mmap")
def mappings():
    create("f", b"a" * 10_000)
    descriptor = os.open("f", os.O_RDWR)
    shared = mmap.mmap(descriptor, 10_000)
    private = mmap.mmap(descriptor, 10_000, flags=mmap.MAP_PRIVATE)
    yield "reading", shared[:3]
    shared[4_095:4_098] = b"bcd"
    yield "a shared change, read", os.pread(descriptor, 5, 4_094)
    private[0:3] = b"xyz"
    yield "a private change, read", os.pread(descriptor, 3, 0)
    os.pwrite(descriptor, b"W", 9_999)
    yield "a write, mapped", shared[9_999:]
    shared.flush()
    shared.close()
    os.close(descriptor)

    def change():
        with open("f", "r+b") as file, mmap.mmap(file.fileno(), 10_000) as view:
            view[0:1] = b"m"
            view.flush()

    yield "times of a change", times(change, "f")
    yield "after closing", content("f")[:1] + content("f")[4_094:4_099] + content("f")[9_998:]

    def beyond():
        with open("f", "r+b") as file:
            view = mmap.mmap(file.fileno(), 10_000)
            os.truncate("f", 100)
            return view[8_000]

    yield "reading behind the end", in_child(beyond)
    descriptor = os.open("f", os.O_RDONLY)
    yield "writable, from a file open for reading", attempt(mmap.mmap, descriptor, 100)
    os.close(descriptor)


@case("mmap")
def processes_share_a_mapping():
    create("f", bytes(4_096))
    with open("f", "r+b") as file:
        view = mmap.mmap(file.fileno(), 4_096)
        child = os.fork()
        if child == 0:
            with open("f", "r+b") as again:
                mmap.mmap(again.fileno(), 4_096)[10:15] = b"child"
            os._exit(0)
        os.waitpid(child, 0)
        yield "what the other wrote", view[10:15]
    with open("f", "ab") as appending:
        view[0:5] = b"first"
        appending.write(b"appended")
        appending.flush()
        view.flush()
    yield "with an appending descriptor", content("f")[:15] + content("f")[4_096:]


@case("mmap")
def running_a_program():
    with open("/bin/true", "rb") as program:
        create("program", program.read(), 0o755)
    yield "status", os.waitstatus_to_exitcode(os.system("./program"))
    create("script", b"#!/bin/sh\nexit 7\n", 0o755)
    yield "script", os.waitstatus_to_exitcode(os.system("./script"))


@case("xattr")
def extended_attributes():
    create("f")
    os.mkdir("d")
    os.symlink("f", "s")
    os.mkfifo("p")
    yield "missing", attempt(os.getxattr, "f", "user.a")
    yield "setting", attempt(os.setxattr, "f", "user.a", b"value\0\xff")
    yield "reading", os.getxattr("f", "user.a")
    yield "creating an existing one", attempt(os.setxattr, "f", "user.a", b"", os.XATTR_CREATE)
    yield "replacing a missing one", attempt(os.setxattr, "f", "user.b", b"", os.XATTR_REPLACE)
    yield "empty", (attempt(os.setxattr, "f", "user.b", b""), os.getxattr("f", "user.b"))
    yield "replacing", (attempt(os.setxattr, "f", "user.b", b"new", os.XATTR_REPLACE), os.getxattr("f", "user.b"))
    yield "list", sorted(os.listxattr("f"))
    yield "memory that is too small", attempt(libc, "getxattr", "f", "user.a", ctypes.create_string_buffer(3), 3)
    yield "list in too little memory", attempt(libc, "listxattr", "f", ctypes.create_string_buffer(3), 3)
    yield "removing", attempt(os.removexattr, "f", "user.a")
    yield "removing a missing one", attempt(os.removexattr, "f", "user.a")
    yield "of a directory", (attempt(os.setxattr, "d", "user.a", b"1"), os.listxattr("d"))
    yield "of a pipe", attempt(os.setxattr, "p", "user.a", b"1")
    yield "of a link", attempt(os.setxattr, "s", "user.a", b"1", follow_symlinks=False)
    yield "unknown kind", attempt(os.setxattr, "f", "other.a", b"1")
    yield "name of 256 bytes", attempt(os.setxattr, "f", "user." + "n" * 251, b"1")
    yield "trusted", (attempt(os.setxattr, "f", "trusted.a", b"1"), os.getxattr("f", "trusted.a"))
    yield "trusted, as a user", as_user(ALICE, ALICE, [], os.setxattr, "f", "trusted.a", b"1")
    yield "as a user without permission", as_user(ALICE, ALICE, [], os.setxattr, "f", "user.a", b"1")
    yield "times", times(lambda: os.setxattr("f", "user.a", b"1"), "f")
    os.link("f", "g")
    yield "through another name", os.getxattr("g", "user.a")


@case("stat")
def identity():
    create("f", b"12345")
    make_directory("d")
    first = os.stat("f")
    next_tick()
    opened("f", os.O_RDONLY)
    again = os.stat("f")
    yield "the same", (first.st_ino, first.st_dev, first.st_ctime_ns) == (again.st_ino, again.st_dev, again.st_ctime_ns)
    yield "other inodes", len({os.stat(name).st_ino for name in ("f", "d", ".")})
    yield "links", (links("f"), links("d"))
    status = os.statvfs(".")
    yield "longest name", status.f_namemax
    yield "free space", 0 < status.f_bavail <= status.f_blocks

"""Cases of names: directories, links, renames and listing."""

import ctypes
import os
import socket
import stat

from posix_calls import (
    ALICE,
    BOB,
    EXCHANGE,
    LIBC,
    NOREPLACE,
    STAFF,
    as_user,
    attempt,
    case,
    content,
    create,
    kind,
    libc,
    links,
    make_directory,
    mode,
    opened,
    owner,
    rename2,
    times,
)

LONG = "n" * 255


def unusable_names(call):
    """What all calls that resolve a path have in common."""
    create("file")
    os.symlink("loop", "loop")
    yield "missing parent", attempt(call, "missing/x")
    yield "parent is a file", attempt(call, "file/x")
    yield "name of 256 bytes", attempt(call, LONG + "n")
    yield "path of 4096 bytes", attempt(call, "./" * 2047 + "ab")
    yield "loop of links", attempt(call, "loop/x")
    yield "empty path", attempt(call, "")


@case("mkdir")
def errors():
    yield from unusable_names(os.mkdir)
    yield "existing file", attempt(os.mkdir, "file")
    yield "existing link", attempt(os.mkdir, "loop")
    yield "dot", attempt(os.mkdir, ".")
    yield "slash at the end", attempt(os.mkdir, "with-slash/")


@case("mkdir")
def attributes():
    for umask in (0o000, 0o022, 0o077, 0o777):
        old = os.umask(umask)
        os.mkdir(f"m{umask:o}", 0o1777)
        os.umask(old)
        yield f"mode with umask {umask:o}", mode(f"m{umask:o}")
    yield "links of the parent", links(".")
    yield "links of a new directory", links("m0")
    yield "name of 255 bytes", attempt(os.mkdir, LONG)
    yield "other bytes", attempt(os.mkdir, b"\xff\x01 \n\\")
    yield "listed", sorted(os.listdir(b"."))
    yield "case matters", attempt(os.mkdir, "M0")
    yield "times", times(lambda: os.mkdir("timed"), ".")


@case("mkdir")
def group_of_the_parent():
    make_directory("shared", 0o2777, (ALICE, STAFF))
    yield "file", as_user(BOB, BOB, [], create, "shared/file")
    os.mkdir("shared/directory")
    yield "owner of a file", owner("shared/file")
    yield "owner of a directory", owner("shared/directory")
    yield "mode of a directory", mode("shared/directory")


@case("rmdir")
def errors_of_rmdir():
    yield from unusable_names(os.rmdir)
    os.makedirs("full/inner")
    yield "file", attempt(os.rmdir, "file")
    yield "link", attempt(os.rmdir, "loop")
    yield "missing", attempt(os.rmdir, "missing")
    yield "not empty", attempt(os.rmdir, "full")
    yield "dot", attempt(os.rmdir, "full/inner/.")
    yield "dots", attempt(os.rmdir, "full/inner/..")


@case("rmdir")
def effects_of_rmdir():
    os.mkdir("d")
    yield "times", times(lambda: os.rmdir("d"), ".")
    yield "links of the parent", links(".")
    os.mkdir("gone")
    os.chdir("gone")
    os.rmdir("../gone")
    yield "creating in a removed directory", attempt(create, "x")
    yield "making a directory there", attempt(os.mkdir, "x")
    yield "listing it", attempt(os.listdir, ".")


@case("mkfifo")
def kinds():
    os.mkfifo("pipe", 0o640)
    os.mknod("character", stat.S_IFCHR | 0o600, os.makedev(1, 3))
    os.mknod("block", stat.S_IFBLK | 0o600, os.makedev(259, 70_000))
    os.mknod("plain", stat.S_IFREG | 0o604)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("socket")
        listener.listen()
        with socket.socket(socket.AF_UNIX) as client:
            yield "connecting", attempt(client.connect, "socket")
    for name in ("pipe", "character", "block", "plain", "socket"):
        status = os.lstat(name)
        yield name, (mode(name), status.st_nlink, status.st_size, os.major(status.st_rdev), os.minor(status.st_rdev))
    yield "existing", attempt(os.mkfifo, "pipe")
    yield "writing without a reader", attempt(opened, "pipe", os.O_WRONLY | os.O_NONBLOCK)
    yield "opening a socket", attempt(opened, "socket", os.O_RDONLY)
    yield "device as a user", as_user(ALICE, ALICE, [], os.mknod, "null", stat.S_IFCHR | 0o600, os.makedev(1, 3))


@case("mkfifo")
def a_pipe_connects_processes():
    os.mkfifo("pipe")
    child = os.fork()
    if child == 0:
        with open("pipe", "wb") as pipe:
            pipe.write(b"through the pipe")
        os._exit(0)
    yield "content", content("pipe")
    os.waitpid(child, 0)


@case("link")
def errors_of_link():
    create("source")
    yield from unusable_names(lambda path: os.link("source", path))
    os.mkdir("d")
    yield "existing", attempt(os.link, "source", "file")
    yield "missing source", attempt(os.link, "missing", "x")
    yield "directory", attempt(os.link, "d", "x")
    yield "to a directory's name", attempt(os.link, "source", "d")


@case("link")
def effects_of_link():
    create("a", b"content")
    yield "times", times(lambda: os.link("a", "b"), "a", ".")
    yield "links", (links("a"), links("b"))
    yield "same file", os.path.samefile("a", "b")
    create("b", b"changed")
    yield "content of the other name", content("a")
    os.unlink("a")
    yield "links after removing one", links("b")
    os.symlink("b", "s")
    os.link("s", "t", follow_symlinks=False)
    yield "to a symbolic link", (kind("t"), links("s"))
    with open("b") as file:
        os.unlink("b")
        # With AT_SYMLINK_FOLLOW, which os.link does not pass.
        source = f"/proc/self/fd/{file.fileno()}"
        yield "of a removed file", attempt(libc, "linkat", -100, source, -100, "again", 0x400)


@case("symlink")
def errors_of_symlink():
    yield from unusable_names(lambda path: os.symlink("x", path))
    yield "existing", attempt(os.symlink, "x", "file")
    yield "empty target", attempt(os.symlink, "", "empty")
    yield "target of 4096 bytes", attempt(os.symlink, "t" * 4096, "long")
    yield "reading a file's target", attempt(os.readlink, "file")
    yield "reading a missing one", attempt(os.readlink, "missing")


@case("symlink")
def targets():
    for length in (1, 59, 60, 4095):
        os.symlink("t" * length, f"s{length}")
        yield f"{length} bytes", (os.lstat(f"s{length}").st_size, len(os.readlink(f"s{length}")), mode(f"s{length}"))
    os.symlink(b"\xfe/\xff", "bytes")
    yield "other bytes", os.readlink(b"bytes")
    yield "dangling", attempt(os.stat, "s1")
    create("file", b"x")
    os.symlink("file", "chain0")
    for number in range(1, 42):
        os.symlink(f"chain{number - 1}", f"chain{number}")
    yield "40 links", attempt(content, "chain39")
    yield "41 links", attempt(content, "chain40")
    yield "creating through a dangling link", attempt(create, "s1", b"new")
    yield "created", content("t")


@case("unlink")
def errors_of_unlink():
    yield from unusable_names(os.unlink)
    os.mkdir("d")
    yield "directory", attempt(os.unlink, "d")
    yield "missing", attempt(os.unlink, "missing")
    yield "slash at the end", attempt(os.unlink, "file/")


@case("unlink")
def effects_of_unlink():
    create("a", b"x")
    os.link("a", "b")
    yield "times", times(lambda: os.unlink("a"), "b", ".")
    yield "links", links("b")
    os.symlink("b", "s")
    os.unlink("s")
    yield "a link's target stays", content("b")
    yield "missing afterwards", attempt(os.unlink, "a")


@case("rename")
def errors_of_rename():
    create("source")
    yield from unusable_names(lambda path: os.rename("source", path))
    os.makedirs("full/inner")
    os.mkdir("empty")
    yield "missing", attempt(os.rename, "missing", "x")
    yield "file to directory", attempt(os.rename, "file", "empty")
    yield "file to full directory", attempt(os.rename, "file", "full")
    yield "directory to file", attempt(os.rename, "empty", "file")
    yield "directory to full directory", attempt(os.rename, "empty", "full")
    yield "directory to link", attempt(os.rename, "empty", "loop")
    yield "into itself", attempt(os.rename, "full", "full/x")
    yield "into its child", attempt(os.rename, "full", "full/inner/x")
    yield "child to its parent", attempt(os.rename, "full/inner", "full")
    yield "dot", attempt(os.rename, "full/.", "x")
    yield "to dots", attempt(os.rename, "empty", "full/..")


@case("rename")
def effects_of_rename():
    create("a", b"a")
    create("b", b"b")
    os.link("b", "c")
    yield "times of a move", times(lambda: os.rename("a", "a2"), "a", ".")
    yield "replacing", times(lambda: os.rename("a2", "b"), "a2", "c", ".")
    yield "content", (content("b"), content("c"), links("c"))
    os.link("c", "d")
    yield "to another name of the file", attempt(os.rename, "c", "d")
    yield "both remain", sorted(os.listdir("."))
    yield "to itself", attempt(os.rename, "c", "c")
    os.symlink("missing", "s")
    os.rename("s", "b")
    yield "link to file", (kind("b"), os.readlink("b"))


@case("rename")
def directories():
    os.makedirs("one/d/inner")
    os.mkdir("two")
    yield "links before", (links("one"), links("two"))
    yield "times", times(lambda: os.rename("one/d", "two/e"), "one", "two")
    yield "links after", (links("one"), links("two"))
    yield "parent", os.path.samefile("two/e/..", "two")
    os.mkdir("two/empty")
    os.mkdir("other")
    os.rename("two/e", "two/empty")
    yield "replacing an empty one", (os.listdir("two"), os.listdir("two/empty"), links("two"))
    with open("two/empty/inner/f", "w") as file:
        os.rename("two/empty", "other/moved")
        file.write("written after the move")
    yield "open file", content("other/moved/inner/f")


@case("rename")
def flags():
    create("a", b"a")
    create("b", b"b")
    os.makedirs("d/inner")
    yield "noreplace, existing", attempt(rename2, "a", "b", NOREPLACE)
    yield "noreplace, free", attempt(rename2, "a", "a2", NOREPLACE)
    yield "exchange, missing", attempt(rename2, "a2", "missing", EXCHANGE)
    yield "exchange of files", attempt(rename2, "a2", "b", EXCHANGE)
    yield "content", (content("a2"), content("b"))
    yield "exchange with a directory", attempt(rename2, "b", "d", EXCHANGE)
    yield "kinds", (kind("b"), kind("d"), os.listdir("b"))
    os.mkdir("other")
    yield "exchange between directories", attempt(rename2, "b/inner", "a2", EXCHANGE)
    yield "links", (links("b"), links("."), kind("b/inner"))
    yield "exchange with a parent", attempt(rename2, "b", "b/inner", EXCHANGE)
    yield "both flags", attempt(rename2, "a2", "other", NOREPLACE | EXCHANGE)


class Entry(ctypes.Structure):
    _fields_ = [
        ("inode", ctypes.c_uint64),
        ("offset", ctypes.c_int64),
        ("length", ctypes.c_uint16),
        ("kind", ctypes.c_uint8),
        ("name", ctypes.c_char * 256),
    ]


LIBC.opendir.restype = ctypes.c_void_p
LIBC.readdir.restype = ctypes.POINTER(Entry)
LIBC.readdir.argtypes = LIBC.telldir.argtypes = LIBC.closedir.argtypes = LIBC.rewinddir.argtypes = [ctypes.c_void_p]
LIBC.telldir.restype = ctypes.c_long
LIBC.seekdir.argtypes = [ctypes.c_void_p, ctypes.c_long]


def entries(stream, count=None):
    """The next names of a directory stream."""
    names = []
    while count is None or len(names) < count:
        entry = LIBC.readdir(stream)
        if not entry:
            break
        names.append(entry.contents.name.decode())
    return names


@case("readdir")
def names_of_a_directory():
    create("file")
    stream = LIBC.opendir(b".")
    yield "names", sorted(entries(stream))
    LIBC.rewinddir(stream)
    create("later")
    yield "after rewinddir", sorted(entries(stream))
    LIBC.closedir(stream)
    yield "times", times(lambda: os.listdir("."), ".")


# With names of this length, a few hundred entries fill several of the buffers in which a directory is read.
LONG = "long" * 55


@case("readdir")
def changes_while_reading():
    names = {f"{LONG}-{number}" for number in range(600)}
    for name in names:
        opened(name, os.O_CREAT | os.O_WRONLY)
    stream = LIBC.opendir(b".")
    seen = entries(stream, 200)
    removed = set(sorted(names - set(seen))[::2]) | set(sorted(names & set(seen))[::2])
    for name in removed:
        os.unlink(name)
    for number in range(100):
        opened(f"new-{number}", os.O_CREAT | os.O_WRONLY)
    seen += entries(stream)
    stable = [name for name in seen if name in names - removed]
    yield "entries that stay, once each", (len(stable), len(set(stable)))
    yield "entries that come twice", len(seen) - len(set(seen))
    LIBC.closedir(stream)


@case("readdir")
def positions():
    for number in range(400):
        opened(f"{LONG}-{number}", os.O_CREAT | os.O_WRONLY)
    stream = LIBC.opendir(b".")
    entries(stream, 300)
    position = LIBC.telldir(stream)
    rest = entries(stream)
    LIBC.seekdir(stream, position)
    yield "the same after seekdir", (len(rest), entries(stream) == rest)
    LIBC.closedir(stream)


@case("readdir")
def removing_everything_while_reading():
    for number in range(400):
        opened(f"{LONG}-{number}", os.O_CREAT | os.O_WRONLY)
    with os.scandir(".") as listing:
        for entry in listing:
            os.unlink(entry.name)
    yield "left", os.listdir(".")


@case("readdir")
def renaming_everything_while_reading():
    for number in range(300):
        opened(f"{LONG}-{number}", os.O_CREAT | os.O_WRONLY)
    count = 0
    with os.scandir(".") as listing:
        for entry in listing:
            count += 1
            if count > 10_000:
                break
            os.rename(entry.name, f"{LONG}-renamed-{count}")
    yield "it ends", count <= 10_000
    yield "names", len(os.listdir("."))


@case("readdir")
def kinds_of_entries():
    os.mkdir("directory")
    os.symlink("x", "link")
    os.mkfifo("pipe")
    create("file")
    with os.scandir(".") as listing:
        found = sorted(
            (entry.name, entry.is_dir(), entry.is_symlink(), entry.inode() == os.lstat(entry.name).st_ino) for entry in listing
        )
    yield "kinds and inodes", found
    yield "of a file", attempt(os.listdir, "file")
    yield "descriptor", attempt(lambda: libc("open", ".", os.O_WRONLY))

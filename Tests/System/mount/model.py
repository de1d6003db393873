"""Files as one process should find them, whatever has happened to the server in between.

A file consists of blocks, each written wholly and with the number of its write, so that every block says which write it is from.
Writes never cross a stripe. While a server is killed, a write, a truncation or a change of names may have happened or not; what
was flushed by fsync or close, or returned from a change of names, must be there.
"""

import hashlib
import os
import stat
import struct

from .page_cache import open_uncached

BLOCK = 4096
HEADER = struct.Struct("<8sIIQQ")
MAGIC = b"varvewl1"


def make_block(worker, file, index, version):
    header = HEADER.pack(MAGIC, worker, file, index, version)
    return header + hashlib.shake_128(header).digest(BLOCK - HEADER.size)


def read_version(where, worker, file, index, data):
    """The number of the write that a block is from; zero for a hole."""
    if data.count(0) == BLOCK:
        return 0
    version = HEADER.unpack_from(data)[4]
    if data != make_block(worker, file, index, version):
        found = "bytes of no write"
        if data[:8] == MAGIC:
            found = "a mix, or a block of another file: worker {}, file {}, block {}, write {}".format(
                *HEADER.unpack_from(data)[1:]
            )
        raise AssertionError(f"{where}, block {index}: {found}")
    return version


class File:
    """The numbers of the writes that its blocks are from: at the last flush, and after what was done since."""

    def __init__(self, number, worker):
        self.number, self.worker = number, worker
        self.durable, self.blocks, self.pending = [], [], []

    def apply(self, change):
        self.pending.append(change)
        self.blocks = changed(self.blocks, change)

    def flushed(self):
        self.durable, self.pending = self.blocks, []

    def read(self, path):
        """What its blocks are from, of which each is checked."""
        with open_uncached(path) as file:
            found = []
            while data := file.read(BLOCK):
                # Reads are short at the end of a file only.
                if len(data) != BLOCK:
                    raise AssertionError(f"{path}: {len(data)} bytes in block {len(found)}")
                found.append(read_version(path, self.worker, self.number, len(found), data))
        return found

    def accept(self, path, found, stripe):
        """After an interruption, each stripe must be as it was at the last flush, or after one of the changes since."""
        states = [self.durable]
        for change in self.pending:
            states.append(changed(states[-1], change))
        if len(found) not in map(len, states):
            raise AssertionError(f"{path}: {len(found)} blocks; {sorted(set(map(len, states)))} are possible")
        for first in range(0, len(found), stripe):
            part = found[first : first + stripe]
            possible = [(state[first : first + stripe] + [0] * stripe)[: len(part)] for state in states]
            if part not in possible:
                raise AssertionError(
                    f"{path}: the stripe at block {first} is no state that it ever had.\n  found:      {runs(first, part)}\n"
                    f"  last flush: {runs(first, possible[0])}\n  last write: {runs(first, possible[-1])}\n"
                    f"  changes since the flush (kind, block, count, number): {self.pending}"
                )
        self.blocks = found
        self.flushed()

    def compare(self, path):
        found = self.read(path)
        if found != self.blocks:
            different = [index for index, (a, b) in enumerate(zip(found, self.blocks)) if a != b]
            raise AssertionError(
                f"{path}: {len(found)} of {len(self.blocks)} blocks, {len(different)} of them from other writes: "
                + ", ".join(f"block {index} is from write {found[index]}, not {self.blocks[index]}" for index in different[:5])
            )


def runs(first, versions):
    """Which blocks are from which writes, for people."""
    found = []
    for index, version in enumerate(versions, first):
        if found and found[-1][2] == version:
            found[-1][1] = index
        else:
            found.append([index, index, version])
    return ", ".join(f"{begin}-{end} from {version}" for begin, end, version in found if version) or "no data"


def changed(blocks, change):
    kind, first, count, version = change
    if kind == "truncate":
        return blocks[:first] + [0] * (first - len(blocks))
    return blocks[:first] + [0] * (first - len(blocks)) + [version] * count + blocks[first + count :]


def list_tree(folder):
    """The paths below a folder, those of directories with a slash at the end, and the number of links of each file."""
    found = {}
    with os.scandir(folder) as entries:
        for entry in entries:
            status = os.lstat(entry.path)
            if stat.S_ISDIR(status.st_mode):
                found[entry.name + "/"] = None
                found.update({f"{entry.name}/{name}": links for name, links in list_tree(entry.path).items()})
            else:
                found[entry.name] = status.st_nlink
    return found


class Tree:
    """The names of one worker's files and directories."""

    def __init__(self, worker):
        self.worker, self.names, self.next_file, self.next_version = worker, {}, 1, 1
        # Numbers of records in shared files: all that were tried, and those that were flushed.
        self.tried, self.acknowledged = {}, {}

    def directories(self):
        return ["", *(name for name in self.names if name.endswith("/"))]

    def files(self):
        return [name for name in self.names if not name.endswith("/")]

    def listing(self, names):
        links = [id(file) for file in names.values() if file]
        return {name: file and links.count(id(file)) for name, file in names.items()}

    def compare_names(self, folder, *possible):
        """Which of the possible sets of names there is."""
        found = list_tree(folder)
        for names in possible:
            if found == self.listing(names):
                return names
        wanted = self.listing(possible[0])
        different = [name for name in sorted(found.keys() | wanted.keys()) if found.get(name, "") != wanted.get(name, "")]
        details = (f"{name!r} has {found.get(name, 'no entry')}, expected {wanted.get(name, 'none')}" for name in different[:5])
        raise AssertionError(f"{folder}: other names or numbers of links: {'; '.join(details)}")

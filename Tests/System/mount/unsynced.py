"""Random changes in a directory, and the states in which a power failure may leave it.

The whole tree must be as it was at one moment since the last fsync. A file that stays open, like a program's log,
must have the beginning of its writes, at least up to its own last fsync.
"""

import contextlib
import os
import random

from .model import BLOCK, changed, make_block, read_version

NAMES = ["a", "b", "c", "d", "e", "sub/a", "sub/b"]
BLOCKS_MAXIMUM = 14


class UnsyncedFile:
    """Has the numbers of the writes that its blocks are from."""

    def __init__(self, blocks=()):
        self.blocks = tuple(blocks)


class UnsyncedTree:
    """Each method notes the outcome before it makes a call, since an interrupted call may have had its effect."""

    def __init__(self, folder, seed):
        self.folder, self.rng, self.version = folder, random.Random(seed), 0
        self.files = {}
        self.log, self.logged_blocks, self.synced_blocks = None, 0, 0
        os.makedirs(folder / "sub")
        (folder / "log").touch()
        self.synced()

    def state(self):
        return {name: file.blocks for name, file in self.files.items()}

    def note(self):
        self.possible.append(self.state())

    def synced(self):
        self.possible = [self.state()]
        self.journal = []

    def compare_after_cut(self):
        by_inode, self.files = {}, {}
        for name in NAMES:
            path = self.folder / name
            if path.exists():
                data = path.read_bytes()
                assert len(data) % BLOCK == 0, f"{path} has {len(data)} bytes"
                found = tuple(
                    read_version(path, 0, 0, index, data[index * BLOCK :][:BLOCK]) for index in range(len(data) // BLOCK)
                )
                self.files[name] = by_inode.setdefault(path.stat().st_ino, UnsyncedFile(found))
        assert self.state() in self.possible, f"{self.folder} has {self.state()} after {self.journal}"
        for name, file in self.files.items():
            assert (self.folder / name).stat().st_nlink == list(self.files.values()).count(file), name
        log = (self.folder / "log").read_bytes()
        count = len(log) // BLOCK
        assert self.synced_blocks <= count <= self.logged_blocks, self.journal
        assert log == b"".join(make_block(0, 0, index, 1) for index in range(count)), self.journal
        self.logged_blocks = self.synced_blocks = count
        self.synced()

    def step(self):
        name, other = self.rng.sample(NAMES, 2)
        operations = [self.overwrite, self.replace, self.replace, self.append_to_log]
        if name in self.files:
            operations += [self.write, self.write, self.rename, self.unlink, self.truncate, self.link]
        operation = self.sync if self.rng.random() < 0.02 else self.rng.choice(operations)
        self.journal.append(f"{operation.__name__} {name} {other}")
        operation(name, other)

    def sync(self, name, other):
        descriptor = os.open(self.folder / name if name in self.files else self.folder, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
        self.synced()

    # The open file

    def append_to_log(self, name, other):
        self.log = self.log or open(self.folder / "log", "ab", 0)  # noqa: SIM115
        self.logged_blocks += 1
        assert self.log.write(make_block(0, 0, self.logged_blocks - 1, 1)) == BLOCK
        if self.rng.random() < 0.2:
            os.fsync(self.log.fileno())
            self.synced_blocks = self.logged_blocks
            self.synced()

    def abandon_log(self):
        """Closes the log after the end of its mount."""
        if self.log:
            with contextlib.suppress(OSError):
                self.log.close()
        self.log = None

    # Names

    def assign(self, name, file):
        self.files[name] = file
        self.note()

    def rename(self, name, other):
        if self.files[name] is not self.files.get(other):
            self.assign(other, self.files.pop(name))
            os.rename(self.folder / name, self.folder / other)

    def link(self, name, other):
        if other not in self.files:
            self.assign(other, self.files[name])
            os.link(self.folder / name, self.folder / other)

    def unlink(self, name, other):
        del self.files[name]
        self.note()
        os.unlink(self.folder / name)

    def replace(self, name, other):
        self.overwrite(other, name)
        self.rename(other, name)

    # Content

    def change(self, file, *change):
        file.blocks = tuple(changed(list(file.blocks), change))
        self.note()

    def truncate(self, name, other):
        blocks = self.rng.randrange(BLOCKS_MAXIMUM)
        self.change(self.files[name], "truncate", blocks, 0, 0)
        os.truncate(self.folder / name, blocks * BLOCK)

    def overwrite(self, name, other):
        if name not in self.files:
            self.assign(name, UnsyncedFile())
        self.change(self.files[name], "truncate", 0, 0, 0)
        self.write_blocks(name, "wb", 0)

    def write(self, name, other):
        self.write_blocks(name, "r+b", self.rng.randrange(BLOCKS_MAXIMUM))

    def write_blocks(self, name, mode, first):
        count, self.version = self.rng.randint(1, BLOCKS_MAXIMUM - first), self.version + 1
        # A checkpoint may come between the parts of a write.
        for index in range(first, first + count):
            self.change(self.files[name], "write", index, 1, self.version)
        data = b"".join(make_block(0, 0, index, self.version) for index in range(first, first + count))
        with open(self.folder / name, mode, 0) as file:
            written = 0
            while written < len(data):
                written += os.pwrite(file.fileno(), data[written:], first * BLOCK + written)

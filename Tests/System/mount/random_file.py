"""Random reads, writes, truncations, mappings and allocations of one file, compared with a copy in memory.

Usage: random_file.py DIRECTORY [--seed N] [--count N]
"""

import argparse
import ctypes
import fcntl
import mmap
import os
import random
import sys

SIZE_MAXIMUM = 1 << 20
LIBC = ctypes.CDLL(None, use_errno=True)
LIBC.fallocate.argtypes = [ctypes.c_int, ctypes.c_int, ctypes.c_long, ctypes.c_long]
KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE = 1, 2, 16


class File:
    """A file and what it should contain."""

    def __init__(self, path, numbers):
        self.path, self.numbers, self.bytes = path, numbers, bytearray()
        self.descriptors = [os.open(path, os.O_CREAT | os.O_RDWR) for _ in range(2)]

    @property
    def descriptor(self):
        return self.numbers.choice(self.descriptors)

    def some(self, limit):
        """An offset and a length, often at the boundaries of pages."""
        offset, length = self.numbers.randrange(limit), self.numbers.choice([1, 100, 4096, 70_000, 300_000])
        if self.numbers.random() < 0.4:
            offset &= ~4095
        return offset, self.numbers.randint(1, length)

    def store(self, offset, content):
        if len(self.bytes) < offset:
            self.bytes.extend(bytes(offset - len(self.bytes)))
        self.bytes[offset : offset + len(content)] = content

    def read(self):
        offset, length = self.some(SIZE_MAXIMUM)
        assert os.pread(self.descriptor, length, offset) == self.bytes[offset : offset + length], (offset, length)

    def write(self):
        offset, length = self.some(SIZE_MAXIMUM)
        content = self.numbers.randbytes(length)
        assert os.pwrite(self.descriptor, content, offset) == length
        self.store(offset, content)

    def append(self):
        descriptor = self.descriptor
        fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_APPEND)
        content = self.numbers.randbytes(self.numbers.randint(1, 9000))
        assert os.write(descriptor, content) == len(content)
        fcntl.fcntl(descriptor, fcntl.F_SETFL, 0)
        self.store(len(self.bytes), content)

    def truncate(self):
        size = self.some(SIZE_MAXIMUM)[0]
        os.ftruncate(self.descriptor, size)
        self.store(size, b"")
        del self.bytes[size:]

    def map(self):
        if not self.bytes:
            return
        offset, length = self.some(len(self.bytes))
        end = min(len(self.bytes), offset + length)
        with mmap.mmap(self.descriptor, len(self.bytes)) as view:
            assert view[offset:end] == self.bytes[offset:end], (offset, end)
            content = self.numbers.randbytes(end - offset)
            view[offset:end] = content
            if self.numbers.random() < 0.5:
                view.flush()
        self.store(offset, content)

    def allocate(self):
        offset, length = self.some(SIZE_MAXIMUM)
        mode = self.numbers.choice([0, KEEP_SIZE, PUNCH_HOLE | KEEP_SIZE, ZERO_RANGE, ZERO_RANGE | KEEP_SIZE])
        assert LIBC.fallocate(self.descriptor, mode, offset, length) == 0, os.strerror(ctypes.get_errno())
        if mode & (PUNCH_HOLE | ZERO_RANGE):
            end = min(len(self.bytes), offset + length)
            if offset < end:
                self.bytes[offset:end] = bytes(end - offset)
        if not mode & KEEP_SIZE and len(self.bytes) < offset + length:
            self.store(offset + length, b"")

    def reopen(self):
        index = self.numbers.randrange(2)
        os.close(self.descriptors[index])
        self.descriptors[index] = os.open(self.path, os.O_RDWR)

    def check(self):
        assert os.fstat(self.descriptor).st_size == len(self.bytes)
        with open(self.path, "rb") as file:
            assert file.read() == self.bytes


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("directory")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--count", type=int, default=10_000)
    options = parser.parse_args()
    file = File(os.path.join(options.directory, f"random-{options.seed}"), random.Random(options.seed))
    operations = (
        [file.read] * 4
        + [file.write] * 4
        + [file.append, file.truncate, file.map, file.map, file.allocate, file.reopen, file.check]
    )
    for number in range(options.count):
        operation = file.numbers.choice(operations)
        try:
            operation()
        except (AssertionError, OSError) as error:
            sys.exit(f"seed {options.seed}, operation {number}, {operation.__name__}: {error}")
    file.check()
    print(f"{options.count} operations, seed {options.seed}")


if __name__ == "__main__":
    main()

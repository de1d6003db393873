"""Holds a lock, and a deleted file with unflushed content, until its input ends. Then it prints what that file has stored.

Usage: file_holder.py DIRECTORY

The test cannot hold them itself: each process that it starts closes copies of its descriptors, which flushes the files.
"""

import fcntl
import os
import sys
import tempfile

with open(f"{sys.argv[1]}/locked", "w+b", 0) as locked, tempfile.TemporaryFile(dir=sys.argv[1], buffering=0) as deleted:
    fcntl.flock(locked, fcntl.LOCK_EX)
    deleted.write(b"unflushed")
    print("holding", flush=True)
    sys.stdin.read()
    os.fsync(deleted.fileno())
    os.posix_fadvise(deleted.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    print(os.pread(deleted.fileno(), 100, 0).decode())

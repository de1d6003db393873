"""Reading past the page cache."""

import os


def open_uncached(path):
    """Opens a file to read what the file system has stored, not what the page cache still has from writing it."""
    file = open(path, "rb", 0)
    try:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    except OSError:
        file.close()
        raise
    return file

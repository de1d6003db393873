"""A second reader of the packs on a disk, from docs/reference/formats/packs.md."""

import collections
import contextlib
import glob
import os
import struct
from pathlib import Path

# At 2+1, the chunks of a stripe of this size are too large for packs, so each chunk is a file.
UNPACKED = 4 << 20
LARGE_STRIPES = {"files.stripe": UNPACKED}

HEADER = struct.Struct("<4s16sQIHBIqII")
INDEX_ENTRY = struct.Struct("<35xI")
Record = collections.namedtuple("Record", "pack offset chunk")


def contents(path):
    with contextlib.suppress(FileNotFoundError):
        return Path(path).read_bytes()
    return b""


def records(pack):
    """Yields the path that each chunk would have as a file, and its `Record`; None if it was removed."""
    content, removals, offset = contents(pack), contents(pack.removesuffix("pack") + "removed"), 0
    removed = {~number & 0xFFFFFFFF for (number,) in struct.iter_unpack("<I8x", removals[: len(removals) // 12 * 12])}
    # A power cut may lose the list of the removals from before the index was written.
    index = contents(pack.removesuffix("pack") + "index")
    has_index = index.startswith(b"VPK1") and len(index) % INDEX_ENTRY.size == 8
    indexed = {place for (place,) in INDEX_ENTRY.iter_unpack(index[4:-4])} if has_index else None
    while (offset := content.find(b"VPK1", offset)) >= 0 and offset + HEADER.size <= len(content):
        _, file, version, stripe, directory, chunk, length, *_ = HEADER.unpack_from(content, offset)
        # The highest bit marks a patch.
        stripe, directory = stripe | directory >> 15 << 52, directory & 0x7FFF
        name = f"{directory:03}/{file.hex()}.chunk_{stripe}_{chunk}{'' if version == 1 else f'.{version}'}.dat"
        start = offset + HEADER.size
        record = Record(pack, offset, content[start : start + length])
        yield str(Path(pack).parent.parent / name), None if offset in removed or (has_index and offset not in indexed) else record
        offset = start + length


def packed_chunks(disks):
    """The records of the packed chunks on the disks that match a pattern, by the paths that they would have as files."""

    def packs():
        return sorted(glob.glob(f"{disks}/packs-v2/*.pack"), key=lambda path: int(Path(path).name.split("-")[0]))

    while True:
        listed = packs()
        chunks = {path: record for pack in listed for path, record in records(pack)}
        # Otherwise a chunk may have moved to a pack that was not read.
        if set(packs()) <= set(listed):
            return {path: record for path, record in chunks.items() if record}


def read_chunk(path):
    record = packed_chunks(Path(path).parent.parent).get(str(path))
    return record.chunk if record else Path(path).read_bytes()


def tear_chunk(path, length=0):
    """Leaves so many bytes of a chunk, as a power cut may. In a pack, zeros take the place of the others."""
    record = packed_chunks(Path(path).parent.parent).get(str(path))
    if not record:
        return os.truncate(path, length)
    kept = length and HEADER.size + length
    with open(record.pack, "r+b") as pack:
        pack.seek(record.offset + kept)
        pack.write(bytes(max(0, HEADER.size + len(record.chunk) - kept)))

"""Writes a storage_root as WormFS does, without any code of Varve."""

import contextlib
import json
import os
import sqlite3
import struct
import uuid
import zlib

from .files_node import write

# The rows of the Reed-Solomon matrix below the identity.
PARITY = {(2, 1): ["0302"], (3, 2): ["010101", "0f0806"], (4, 2): ["1b1c1214", "1c1b1412"]}
TIME = {"secs_since_epoch": 1_700_000_000, "nanos_since_epoch": 123_456_789}


def multiply(left, right):
    """In GF(2^8) with the polynomial 0x11d."""
    product = 0
    for bit in range(8):
        product ^= left * (right >> bit & 1)
        left = left << 1 ^ 0x11D * (left >> 7)
    return product


def encode(stripe, data, parity, stripe_bytes):
    size = -(-stripe_bytes // data)
    shards = [stripe[index * size : (index + 1) * size].ljust(size, b"\0") for index in range(data)]
    for row in PARITY[data, parity]:
        total = 0
        for factor, shard in zip(bytes.fromhex(row), shards):
            total ^= int.from_bytes(shard.translate(bytes(multiply(byte, factor) for byte in range(256))), "big")
        shards.append(total.to_bytes(size, "big"))
    return shards


def folder_of(path):
    number, digits = zlib.crc32(path.encode()), ""
    for _ in range(10):
        number, digit = divmod(number, 36)
        digits = "0123456789abcdefghijklmnopqrstuvwxyz"[digit] + digits
    return f"{zlib.crc32(digits[:3].encode()) % 1000 + 1:03}/{digits}"


def execute(root, statement, *values):
    with contextlib.closing(sqlite3.connect(f"{root}/../metadata.db", isolation_level=None)) as database:
        database.execute(statement, values)


def create(root):
    assert folder_of("/test/file1.txt") == "430/00010knz3p"
    assert [shard.hex() for shard in encode(b"WormFS!", 3, 2, 7)[3:]] == ["1b2921", "b34556"]
    for number in range(1, 1001):
        os.makedirs(f"{root}/{number:03}")
    execute(root, "CREATE TABLE files (file_id TEXT PRIMARY KEY, path TEXT UNIQUE NOT NULL, size INTEGER NOT NULL)")


def store(root, path, content, data=4, parity=2, stripe_bytes=4096, checksum=None, folder=None):
    """Returns the ID of the file and its folder."""
    file_id, folder = uuid.uuid4(), folder or f"{root}/{folder_of(path)}"
    execute(root, "INSERT INTO files VALUES (?, ?, ?)", str(file_id), path, len(content))
    index = {
        "file_id": str(file_id),
        "file_path": path,
        "file_size": len(content),
        "folder_stats": {"chunk_count": 0, "total_size": 0, "last_updated": TIME},
        "chunks": {},
        "created_at": TIME,
        "modified_at": TIME,
    }
    write(f"{folder}/chunk_index.json", json.dumps(index, indent=2))
    for number, start in enumerate(range(0, len(content), stripe_bytes)):
        stripe = content[start : start + stripe_bytes]
        for chunk, shard in enumerate(encode(stripe, data, parity, stripe_bytes)):
            header = struct.pack(
                "<BHI16s16s16sQQBBBIB4x",
                1,
                83,
                zlib.crc32(shard),
                uuid.uuid4().bytes,
                file_id.bytes,
                file_id.bytes,
                start,
                start + len(stripe),
                chunk,
                data,
                parity,
                zlib.crc32(content) if checksum is None else checksum,
                0,
            )
            write(f"{folder}/chunk_{number}_{chunk}.dat", header + shard)
    return str(file_id), folder

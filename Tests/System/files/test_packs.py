"""Small chunks share pack files."""

import os
from random import randbytes

import pytest

from ..faults.test_flipped_bits import flip
from ..harness import run
from .files_node import ISSUES_FOUND, read, write
from .packs import packed_chunks
from .test_disks import start
from .test_power import Machine

pytestmark = pytest.mark.needs("root", "fuse")


def pack_bytes(folder):
    return sum(path.stat().st_size for path in folder.glob("d*/packs-v2/*.pack"))


def test_deleted_chunks_free_their_space(folder):
    settings = {"files.keep_deleted": "0s", "files.lease": "1s", "files.checkpoint_interval": "200ms"}
    with start(folder, 3, settings) as node:
        files = {number: read(write(folder / f"mnt/{number}", randbytes(6000))) for number in range(600)}
        assert not list(folder.glob("d*/[0-9]*/*.dat"))
        # The files that are written from now on have another pack.
        node.kill()
        node.start()
        before = pack_bytes(folder)
        for number in list(files)[::2]:
            os.unlink(folder / f"mnt/{number}")
            del files[number]
        node.wait_until("the space", lambda: pack_bytes(folder) < 0.75 * before, ignoring=FileNotFoundError)
        assert all(read(folder / f"mnt/{number}") == content for number, content in files.items())
        node.verify_and_stop()


@pytest.mark.long
def test_a_node_finds_old_chunks_by_locators_and_replaces_a_damaged_locator(folder):
    settings = {"files.stripe": 8192, "files.keep_deleted": "0s", "files.lease": "1s"}
    with start(folder, 3, settings) as node:
        files = {write(folder / f"mnt/{number}", content): content for number in range(130) for content in [randbytes(512 << 10)]}
        node.stop()
        node.start().wait_until("the locators", lambda: len(list(folder.glob("d*/packs-v2/*.locator"))) == 3)
        node.kill()
        flip(next(folder.glob("d0/packs-v2/*.locator")), 10_000)
        assert "no issues" in node.start().files("verify", "--deep")
        node.wait_for_lines("locator is damaged")
        before = pack_bytes(folder)
        for path in list(files)[::2]:
            os.unlink(path)
            del files[path]
        assert all(read(path) == content for path, content in files.items())
        node.wait_until("the space", lambda: pack_bytes(folder) < 0.75 * before, ignoring=FileNotFoundError)
        node.verify_and_stop()


def flip_header(record):
    flip(record.pack, record.offset + 8)


def test_a_check_mends_the_headers_of_records_that_the_next_start_would_skip(folder):
    with start(folder, 3) as node:
        content = read(write(folder / "mnt/file", randbytes(6000)))
        for record in packed_chunks(folder / "d*").values():
            flip_header(record)
        assert "no issues" in node.files("verify", "--deep")
        node.kill()
        node.start()
        assert read(folder / "mnt/file") == content
        node.verify_and_stop()


@pytest.mark.needs("loop")
def test_a_record_that_cannot_be_mended_does_not_pass_for_repaired(folder):
    machine = Machine(folder)
    with machine.node.start() as node:
        write(machine.mount / "file", randbytes(6000))
        node.store_chunks()
        [record] = packed_chunks(folder / "d0/chunks").values()
        flip_header(record)
        run(["chattr", "+i", record.pack, os.path.dirname(record.pack)])
        node.files("verify", "--deep", code=ISSUES_FOUND)
        node.files("repair", code=ISSUES_FOUND)


def test_a_flipped_bit_costs_one_chunk_and_the_packs_alone_have_the_files(folder):
    with start(folder, 3) as node:
        files = {str(number): read(write(folder / f"mnt/{number}", randbytes(6000))) for number in range(20)}
        node.stop()
        flip_header(list(packed_chunks(folder / "d0").values())[5])
        for index in folder.glob("d*/packs-v2/*.index"):
            index.unlink()
        assert "1 issue" in node.files("verify", "--deep", code=ISSUES_FOUND)
        node.files("repair")

        assert node.salvage(code=None) == {"complete": set(files.values())}
        node.start()
        node.verify_and_stop()

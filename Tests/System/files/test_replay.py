"""`varve replay` beside a node whose file system is written to, and so has events that the log has not synced yet."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from .files_node import FilesNode, read, write

pytestmark = pytest.mark.needs("root", "fuse")

WRITERS, REPLAYS = 2, 3


def test_writers_do_not_notice_replays(folder):
    os.mkdir(folder / "mnt")
    settings = {"files.data_chunks": 2, "files.parity_chunks": 1, "files.mounts": ["mnt"]}
    node = FilesNode.with_disks(folder, 3, settings).start()
    done = threading.Event()

    def keep_writing(writer):
        files = {}
        while not done.wait(0.02):
            content = os.urandom(3000)
            files[write(folder / "mnt" / f"{writer}-{content[0] % 8}", content)] = content
        return files

    with ThreadPoolExecutor(WRITERS) as threads:
        writers = [threads.submit(keep_writing, writer) for writer in range(WRITERS)]
        try:
            for count in range(1, REPLAYS + 1):
                node.command("replay", "--projection=files")
                swaps = node.wait_for_lines("to rebuilt read model", count)
                assert swaps == node.lines("switched to rebuilt read model")[:count]
            node.command("replay", "--verify", "--projection=files")
            assert "lost" not in node.command("projections", "list").stdout
        finally:
            done.set()
    for writer in writers:
        files = writer.result()
        assert files and {path: read(path) for path in files} == files
    node.verify_and_stop()

"""The file system with large stripes and slow clients, with too few disks, and with disks that a second process wants."""

import base64
import contextlib
import http.client
import re
import shutil
from pathlib import Path
from random import randbytes

from ..files.client import Client
from ..files.files_node import BAD_CONFIGURATION, TRY_LATER, FilesNode
from ..harness import PATIENCE, free_port

MIB = 1 << 20
CODING = {"files.data_chunks": 2, "files.parity_chunks": 1}


def peak_bytes(node):
    return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) << 10


def test_unread_downloads_do_not_keep_their_stripes(folder):
    port, content, downloads = free_port(), randbytes(16 * MIB), 32
    settings = {"files.stripe": len(content), "files.read_cache": 0, "files.http.listen": f"127.0.0.1:{port}"}
    with FilesNode.with_disks(folder, 3, CODING | settings).start() as node, contextlib.ExitStack() as stack:
        node.store("/large", content)
        fields = {"Authorization": "Basic " + base64.b64encode(f"local:{node.key('local')}".encode()).decode()}
        before, connections = peak_bytes(node), []
        for _ in range(downloads):
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
            stack.callback(connection.close)
            connection.request("GET", "/large", headers=fields)
            connections.append(connection)
        responses = [connection.getresponse() for connection in connections]
        assert all(response.read(100) == content[:100] for response in responses)
        # Meanwhile the other downloads fill their sockets.
        assert responses[0].read() == content[100:]
        assert peak_bytes(node) - before < downloads * len(content) * 3 // 4


def test_reads_beyond_the_budget_go_on_in_small_parts(folder):
    content = randbytes(2 * MIB + 1)
    with FilesNode.with_disks(folder, 3, CODING).start() as node, Client(node, "local") as client:
        node.store("/file", content)
        client.Create(parent=1, name=b"endless", mode=0o644)
        client.Truncate(ref={"path": "/endless"}, size=1 << 36)
        unread = [client.stream("RetrieveFile", [{"ref": {"path": "/endless"}}]) for _ in range(33)]
        assert sorted(len(next(call).data) for call in unread) == [64 << 10] + [MIB] * 32
        parts = [response.data for response in client.stream("RetrieveFile", [{"ref": {"path": "/file"}}])]
        assert (len(parts), b"".join(parts) == content) == (33, True)


def test_nothing_is_written_without_a_disk_for_the_data_and_each_parity_chunk(folder):
    with FilesNode.with_disks(folder, 3, CODING | {"files.parity_chunks": 3}).start() as node:
        content = randbytes(10_000)
        node.store("/file", content, code=TRY_LATER)
        node.files("disk", "add", "new", "d3", "--min-free=0")
        assert node.retrieve(node.store("/file", content)) == content
        assert len(node.chunks()) == 4


def test_nothing_is_written_without_parity_while_disks_are_full(folder):
    node = FilesNode.with_disks(folder, 3, CODING | {"files.parity_chunks_minimum": 0})
    for disk in ("d1", "d2"):
        node.settings["files.disks"][disk]["min_free"] = 1 << 50
    with node.start():
        node.store("/file", randbytes(10_000), code=TRY_LATER)
        assert node.chunks() == []


def test_disks_of_a_running_node_are_not_taken_over(folder):
    with FilesNode.with_disks(folder, 3, CODING) as node:
        node.store("/file", b"content")
        shutil.copytree(folder / "data", folder / "copy", ignore=shutil.ignore_patterns("admin.sock"))
        node.start()
        markers = {path: path.read_text() for path in folder.glob("d?/.wormfs_disk.json")}
        for data, command in (("mistyped", "recover --yes"), ("mistyped", "files list"), ("copy", "files verify")):
            other = FilesNode(folder, CODING | {"files.disks": node.settings["files.disks"]}, ["--data", data])
            assert "in use by a running node" in other.command(*command.split(), code=BAD_CONFIGURATION).stderr
        assert len(markers) == 3 and all(path.read_text() == text for path, text in markers.items())
        node.verify_and_stop()

"""A cluster whose nodes have disks, and its mounts."""

import base64
import json
import os
import shutil

from ..files.files_node import read, write
from ..files.packs import packed_chunks
from ..harness import PATIENCE, VARVE, Process, free_port, wait
from ..harness.cluster import Cluster
from ..harness.web import get_from_socket

STRIPE = 256 << 10
NAMED_CHUNKS = """
    SELECT total(chunks) FROM (
        SELECT coalesce(origin, file_id), stripe, version, data_chunks + parity_chunks AS chunks
        FROM stripes JOIN inodes USING (inode)
        UNION SELECT origin, stripe, version, data_chunks + parity_chunks FROM kept_stripes)
"""


def credentials(node):
    """The header with which the administrator uses WebDAV."""
    key = (node.data / "identities/local.psk").read_text().split()[0]
    return {"Authorization": "Basic " + base64.b64encode(f"local:{key}".encode()).decode()}


class FilesCluster(Cluster):
    """Each node has the disks a and b in its data directory, so that they share its failures."""

    def new_node(self):
        node = super().new_node()
        node.api, node.dav = (f"{node.host}:{free_port()}" for _ in range(2))
        node.settings = {
            "files.disks": {name: {"path": f"data/disks/{name}", "min_free": 0} for name in "ab"},
            "files.listen": node.api,
            "files.http.listen": node.dav,
            "files.stripe": STRIPE,
            "files.checkpoint_interval": "1s",
            "files.scrub.quick_interval": "3s",
        } | node.settings
        return node

    def mount(self, name, nodes, prefix=(), options="hard"):
        """Returns the process, whose `path` is the directory."""
        path, key = self.folder / name, write(self.folder / "local.psk", read(nodes[0].data / "identities/local.psk"))
        path.mkdir()
        key.chmod(0o600)
        command = [*prefix, VARVE, "mount", ",".join(node.api for node in nodes), path, "--key-file", key, "-o", options]
        client = Process(command, f"{path}.log", cwd=self.folder)
        client.wait_until("the mount", lambda: "node ready" in client.output() and os.path.ismount(path))
        client.path = path
        return client

    def command(self, *words):
        """Returns the output of a command on the leader, once it succeeds."""
        __tracebackhide__ = True
        return wait(" ".join(map(str, words)), lambda: self.leader().run(*words), ignoring=AssertionError).stdout

    def objects(self, *words):
        return [json.loads(line) for line in self.command("files", *words, "--json").splitlines()]

    def ask(self, path):
        """The response of the leader's admin API, which costs much less than a command."""

        def attempt():
            return get_from_socket(self.leader().data / "admin.sock", f"/api/v1/files/{path}")

        return json.loads(wait(path, attempt, ignoring=OSError))

    def online_disks(self):
        return {disk["name"] for disk in self.ask("disks")["disks"] if disk["state"] == "online"}

    def store(self, path, content):
        self.command("files", "store", "--replace", write(self.folder / "source", content), path)

    def retrieve(self, path):
        (self.folder / "target").unlink(missing_ok=True)
        self.command("files", "retrieve", path, self.folder / "target")
        return read(self.folder / "target")

    def wait_for_disks(self):
        names = {f"{node.name}:{disk}" for node in self.running for disk in node.settings["files.disks"]}
        wait("the disks", lambda: names == self.online_disks())

    def wait_for_redundancy(self):
        def is_whole():
            stats = self.ask("statistics")
            line = self.status(self.leader()).get("files") or ""
            return stats["degraded_stripes"] == 0 and line.startswith("survive the loss") and ";" not in line

        wait("the files to survive the loss of a node", is_whole)

    def chunks(self, node):
        folders = os.walk(node.data / "disks")
        files = [os.path.join(folder, name) for folder, _, names in folders for name in names if name.endswith(".dat")]
        return files + list(packed_chunks(node.data / "disks/*"))

    def destroy(self, node):
        node.kill()
        for entry in node.data.iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()

    def replace(self, node):
        """Lets an empty node take the place of the destroyed one."""
        wait("the join", lambda: self.join(node, "--replace"), ignoring=AssertionError)
        node.launch()
        self.settle()
        self.wait_for_disks()

    def verify(self):
        """Checks that each chunk is intact and exists exactly once, and that the log gives the tables of each node."""

        def are_collected():
            named = self.leader().tables("files").execute(NAMED_CHUNKS).fetchone()[0]
            return named == sum(len(self.chunks(node)) for node in self.running)

        self.wait_for_redundancy()
        # The leader lists one disk after another.
        wait("the collection of orphans", are_collected, PATIENCE * len(self.nodes))
        assert "no issues" in self.command("files", "verify", "--deep")
        for node in self.running:
            node.run("replay", "--verify")

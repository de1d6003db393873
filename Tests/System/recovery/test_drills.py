"""Each loss against each client, on one node and on three, with the commands of docs/operating/recovery.md.

One installation and its clients live through all disasters in turn, so each recovery also has to work after the earlier ones.
"""

import contextlib
import json
import os
import re
import shutil

import pytest

from ..backup.commands import shipped
from ..cluster.applications import ORDERS, Shop
from ..cluster.files import FilesCluster
from ..files.files_node import BAD_DATA, DATA_LOST, delete_disk, read
from ..harness import ROOT, run, wait
from ..harness.moments import moment
from ..tables.http_client import send
from .clients import all_clients, settings

pytestmark = pytest.mark.needs("root", "fuse")
GUIDE = (ROOT / "docs/operating/recovery.md").read_text()


class Mount:
    """A remote mount that stays mounted."""

    def __init__(self, cluster):
        self.process, self.files = cluster.mount("mount", cluster.nodes), {}

    def write(self, node):
        name, content = os.urandom(4).hex(), os.urandom(300_000)
        with open(self.process.path / name, "wb", 0) as file:
            file.write(content)
            os.fsync(file)
        self.files[name] = content

    def check(self, node):
        def has_the_files():
            return {path.name: read(path) for path in self.process.path.iterdir() if path.is_file()} == self.files

        wait("the files on the mount", has_the_files, ignoring=OSError)
        self.write(node)


class Capture(Shop):
    def write(self, node):
        self.changes += 1
        self.mysql.sql(f"INSERT INTO shop.orders VALUES ({self.changes}, 0)", "UPDATE shop.orders SET changes = changes + 1")
        expected = [dict(zip(("id", "changes"), map(int, row), strict=True)) for row in self.mysql.sql(ORDERS, database="shop")]
        query = ["query", "canal_separate", "--sql", ORDERS, "--json"]
        wait("the captured rows", lambda: list(map(json.loads, node.run(*query, code=None).stdout.splitlines())) == expected)

    check = write


class Principal:
    """Signs in with a token that is older than all disasters."""

    def __init__(self, node):
        self.token = node.run("access", "add", "auditor", "--right=read").stdout.split()[0]

    def write(self, node):
        with send(node, "", headers={"Authorization": f"Bearer {self.token}"}) as response:
            assert response.status == 200, response.read()

    check = write


class Site:
    """A single node or a cluster, with its backups and its operator."""

    def __init__(self, folder, count, issuer, postgres):
        self.postgres, self.capture, self.is_cluster = postgres, Capture(folder / "mysql", 0), count > 1
        shared = self.capture.settings | (postgres.node_settings() if postgres else {})
        shared |= {"files.disks": {name: {"path": f"disks/{name}", "min_free": 0} for name in "abc"[: 1 if count > 1 else 3]}}
        shared |= {"files.data_chunks": 2, "files.parity_chunks": 1, "files.lease": "1s", "files.keep_deleted": "0s"}
        self.backups = folder / "backups"
        shared |= {"backup.location": str(self.backups)}
        self.cluster = FilesCluster(folder, count, lambda _: settings(issuer) | shared, fails_over=True)
        self.first, *self.others = self.nodes = self.cluster.nodes

    def open(self):
        if self.is_cluster:
            self.cluster.start()
        self.start()
        self.mount = Mount(self.cluster)
        self.clients = [*all_clients(self.postgres), self.mount, self.capture, Principal(self.first)]
        self.write()

    def write(self):
        for client in self.clients:
            client.write(self.first)

    def unmount_backups(self):
        """The next writes do not reach the backup, so that a restore loses records which the clients have seen."""
        self.backups.rename(self.backups.with_name("unmounted"))

    def mount_backups(self):
        with contextlib.suppress(FileNotFoundError):
            self.backups.with_name("unmounted").rename(self.backups)

    def start(self):
        self.mount_backups()
        for node in self.nodes:
            if not node.is_running:
                node.launch()
        if self.is_cluster:
            self.cluster.settle()
            self.cluster.wait_for_disks()
        self.first.wait_until("the node to be ready", self.first.is_ready)

    def destroy(self, nodes, *folders):
        for node in nodes:
            node.kill()
        for node in nodes:
            node.clear_memory()
            for folder in folders:
                delete_disk(node.folder / folder)

    def read_guide(self, heading):
        self.commands = re.findall("`(varve [^`]+)`", GUIDE.split(f"# {heading}\n")[1].split("\n## ")[0])

    def run(self, node, command, code=0, **values):
        """Runs a command of the section that the operator is reading, with values for its words in capitals."""
        __tracebackhide__ = True
        assert command in self.commands
        if command.split()[1] in ("recover", "backup"):
            self.mount_backups()
        values |= {"NAME": node.name, "ADDRESS": node.address, "CLUSTER": "lake"}
        words = [values.get(word, word) for word in command.split()[1:]]
        return node.run(*words, *(["--yes"] if words[0] == "recover" else []), *node.arguments(), code=code)

    def join_others(self):
        self.first.launch()
        for node in self.others:
            token = self.run(self.cluster.leader(), "varve cluster token").stdout.strip()
            self.run(node, "varve cluster join TOKEN --name NAME --advertise ADDRESS", TOKEN=token)
            node.launch()

    def grow_from_the_backup(self):
        if self.is_cluster:
            self.read_guide("A lost cluster")
            self.destroy(self.others, "data", "disks")
            self.run(self.first, "varve cluster init CLUSTER --name NAME --advertise ADDRESS")
            self.join_others()

    def recover_content(self):
        """Only the file from after the backup is lost."""
        [path] = re.findall(r"(/\w+) has too few chunks", self.run(self.first, "varve recover", code=DATA_LOST).stderr)
        self.read_guide("Something is still lost")
        self.run(self.first, "varve files delete PATH", PATH=path)


def data_directory(site):
    site.destroy([site.first], "data")
    if site.is_cluster:
        site.mount_backups()
        assert "varve cluster join --replace" in site.first.run("recover", *site.first.arguments(), code=BAD_DATA).stderr
        site.read_guide("A node of a cluster is lost")
        token = site.run(site.cluster.leader(), "varve cluster token").stdout.strip()
        site.run(site.first, "varve cluster join TOKEN --replace --name NAME --advertise ADDRESS", TOKEN=token)
    else:
        site.read_guide("The data directory is lost")
        site.run(site.first, "varve recover")


def disks(site):
    lost = {f"{node.name}:a": node.folder / "disks/a" for node in site.others}
    lost = lost or {name: site.first.folder / "disks" / name for name in "ab"}
    for path in lost.values():
        delete_disk(path)
    site.read_guide("Disks are lost")
    for name, path in lost.items():
        site.run(site.first, "varve files disk add DISK PATH --accept-loss", DISK=name, PATH=path)
    site.recover_content()


def database(site):
    if site.postgres:
        site.postgres.query("DROP DATABASE postgres WITH (FORCE)", "template1")
        site.postgres.query("CREATE DATABASE postgres", "template1")
    else:
        site.destroy(site.nodes, "data/projections")


def keys(site):
    site.first.stop()
    (site.first.data / "access.key").unlink()
    shutil.rmtree(site.first.data / "identities")
    if not site.is_cluster:
        site.read_guide("Keys are lost")
        site.run(site.first, "varve recover")


def majority(site):
    site.first.stop()
    site.destroy(site.others, "data", "disks")
    site.read_guide("The majority is lost")
    site.run(site.first, "varve recover --dry-run")
    site.run(site.first, "varve recover")
    site.join_others()
    site.start()
    site.recover_content()


def everything(site):
    site.destroy(site.nodes, "data", "disks")
    site.read_guide("Everything is lost")
    site.run(site.first, "varve recover --from-backup" if site.postgres else "varve recover")
    site.grow_from_the_backup()


def mistake(site):
    before = moment(site.first)
    (site.mount.process.path / next(iter(site.mount.files))).unlink()
    # The group fails if it ever reads this record.
    site.first.run("log", "append", site.clients[0].name, "not JSON")
    site.read_guide("A mistake")
    site.mount_backups()
    shipped(site.cluster.leader() if site.is_cluster else site.first)
    site.destroy(site.nodes)
    site.run(site.first, "varve recover --as-of MOMENT", MOMENT=before)
    site.grow_from_the_backup()


# What survives of the writes after the backup: on one node, and on three.
ALL = {"records", "files"}
LOSSES = {
    data_directory: {1: {"files"}, 3: ALL},
    disks: {1: {"records"}, 3: {"records"}},
    database: {1: ALL, 3: ALL},
    keys: {1: ALL, 3: ALL},
    majority: {3: {"records"}},
    everything: {1: set(), 3: set()},
    mistake: {1: ALL, 3: ALL},
}
# A short run has these losses only with the other number of nodes.
LONG = {(database, 3), (everything, 1), (mistake, 1)}


def drill(site, loss, survivors):
    group = site.clients[0]
    site.first.run("backup", "create", *site.first.arguments())
    site.unmount_backups()
    records, files = list(group.stored), dict(site.mount.files)
    site.write()
    loss(site)
    if "records" in survivors:
        records = list(group.stored)
    if "files" not in survivors:
        site.mount.files = files
    site.start()
    for client in site.clients:
        client.check(site.first)
        # Only the next write can be lost now.
        client.written = 0
    assert group.stored[: len(records)] == records
    if site.is_cluster:
        site.cluster.wait_for_redundancy()


@pytest.mark.parametrize(
    ("count", "store"),
    [(1, "sqlite"), (3, "postgres"), *(pytest.param(*row, marks=pytest.mark.long) for row in ((1, "postgres"), (3, "sqlite")))],
)
def test_all_clients_end_with_the_right_data_after_each_loss(request, folder, issuer, count, store, long):
    site = Site(folder, count, issuer, request.getfixturevalue("postgres") if store == "postgres" else None)
    with site.cluster, contextlib.ExitStack() as cleanup:
        site.open()
        cleanup.callback(run, ["umount", "--lazy", site.mount.process.path])
        for loss, survivors in LOSSES.items():
            if count in survivors and (long or (loss, count) not in LONG):
                print("loss:", loss.__name__)
                drill(site, loss, survivors[count])
        site.first.run("replay", "--verify", *site.first.arguments())

"""Every change of a file names its principal, and `varve files who-deleted` finds the principal."""

import base64
import contextlib
import http.client
import json
import os

import pytest

from ..harness import PATIENCE, free_port, wait
from .client import Client
from .files_node import FilesNode

pytestmark = pytest.mark.needs("root", "fuse")

# The events with which the node keeps its own books.
HOUSEKEEPING = {"RunChanged", "DiskNumbered", "NumbersSkipped", "Scrubbed", "Accessed"}


@pytest.fixture
def node(folder):
    (folder / "mnt").mkdir()
    settings = {"files.data_chunks": 1, "files.parity_chunks": 1, "files.mounts": ["mnt"], "files.checkpoint_interval": "1h"}
    with FilesNode.with_disks(folder, 2, settings | {"files.http.listen": f"127.0.0.1:{free_port()}"}) as node:
        (folder / "data/identities").mkdir(parents=True, mode=0o700)
        for name in "anna", "ben":
            node.add_user(name, os.urandom(32).hex(), "role=admin")
        yield node.start()
        node.verify_and_stop()


def dav(node, user, method, path, body=None, **headers):
    headers["Authorization"] = "Basic " + base64.b64encode(f"{user}:{node.key(user)}".encode()).decode()
    with contextlib.closing(http.client.HTTPConnection(node.settings["files.http.listen"], timeout=PATIENCE)) as connection:
        connection.request(method, path, body, headers)
        assert connection.getresponse().status < 300


def removals(node, path, *options):
    lines = map(json.loads, node.files("who-deleted", path, "--json", *options).splitlines())
    return [(line["principal"], line["change"], line["path"]) for line in lines]


class Events:
    """Reads the changes that were made since the last call."""

    def __init__(self, node):
        self.node, self.count = node, 0
        self.actors()

    def actors(self):
        """The actors of each type of event."""
        # The search makes the events of the journal readable.
        self.node.files("who-deleted", "/never", code=65)
        records = list(map(json.loads, self.node.run("log", "cat", "files", "--json").stdout.splitlines()))
        found = {}
        for record in records[self.count :]:
            headers = {header["name"]: header["value"] for header in record["headers"]}
            found.setdefault(headers["ce_type"].split(".")[2], set()).add(headers.get("varve_actor"))
        self.count = len(records)
        return {type: actors for type, actors in found.items() if type not in HOUSEKEEPING}

    def expect(self, actor, *types):
        actors = self.actors()
        assert set(types) <= actors.keys() and all(each == {actor} for each in actors.values()), actors


def test_changes_name_their_principal_on_every_way_in(node):
    events, mnt = Events(node), node.folder / "mnt"
    dav(node, "anna", "MKCOL", "/a")
    dav(node, "anna", "PUT", "/a/x", b"content")
    dav(node, "anna", "COPY", "/a/x", Destination="/a/y")
    dav(node, "anna", "MOVE", "/a/y", Destination="/a/z")
    dav(node, "anna", "DELETE", "/a")
    events.expect("anna", "InodeCreated", "ContentWritten", "Renamed", "Unlinked")

    (mnt / "b").write_bytes(b"content")
    os.truncate(mnt / "b", 3)
    os.chmod(mnt / "b", 0o600)
    os.link(mnt / "b", mnt / "c")
    os.setxattr(mnt / "c", "user.a", b"1")
    os.unlink(mnt / "b")
    events.expect("local", "InodeCreated", "ContentWritten", "AttributesSet", "Linked", "ExtendedAttributeSet", "Unlinked")

    with Client(node, "ben") as ben, Client(node, "anna") as anna:
        ben.Mkdir(parent=1, name=b"d", mode=0o755)
        ben.Rmdir(parent=1, name=b"d")
        events.expect("ben", "InodeCreated", "Unlinked")

        # A commit names those who have written, and not the client that has caused the commit.
        for client in anna, ben:
            client.Write(handle=client.Open(ref={"path": "/c"}, open_flags=os.O_RDWR).handle, data=b"new")
        with open(mnt / "c", "rb") as file:
            os.fsync(file.fileno())
        events.expect("anna,ben", "ContentWritten")


def test_an_operator_finds_who_has_removed_a_path(node):
    mnt = node.folder / "mnt"
    for directory in "a/b", "other/b":
        (mnt / directory).mkdir(parents=True)
        (mnt / directory / "x").write_text("first")
    dav(node, "anna", "PUT", "/new", b"second")
    dav(node, "anna", "MOVE", "/new", Destination="/a/b/x")
    assert removals(node, "/new") == [("anna", "moved", "/new")]
    dav(node, "ben", "DELETE", "/a")
    (mnt / "other/b/x").unlink()
    # The names are taken again, by other inodes.
    wait("the mount to notice", lambda: not (mnt / "a").exists())
    (mnt / "a/b").mkdir(parents=True)

    deletion = [("ben", "deleted", path) for path in ("/a", "/a/b", "/a/b/x")]
    assert removals(node, "/a/b/x") == deletion
    assert removals(node, "/a/b/x", "--limit", "5") == [*deletion, ("anna", "replaced", "/a/b/x")]
    assert removals(node, "/other/b/x") == [("local", "deleted", "/other/b/x")]
    assert "no removal" in node.files("who-deleted", "/other/x", code=65)
    assert "must begin with /" in node.files("who-deleted", "a/b/x", code=64)
    node.stop()
    assert node.files("who-deleted", "/a").splitlines()[1].split()[-3:] == ["ben", "deleted", "/a"]
    node.start()

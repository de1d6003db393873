"""Erasure by search: markers are written in every way, deleted, and then sought in every file of the node and its disks."""

import os
import re

import pytest

from ..bangumi.servers import BangumiNode
from ..faults.test_principals import access
from ..files.files_node import FilesNode, write
from ..files.test_http_clients import KEYS, PART, Client
from ..harness import ROOT, free_port, wait
from .test_features import CODING
from .test_history import FILES, Notes
from .test_log_places import EXAMPLES

SETTINGS = FILES | {f"history.{name}": "4s" for name in ("sync", "canal", "timeline", "access")}
SETTINGS |= {"files.mounts": ["mnt"], "files.lease": "1s", "bangumi.timeline": True}

# The rows of docs/operating/history.md, each with the markers that may stay and the files that may have them.
ALLOWED = {
    "the content of a deleted small file": ("packed", r"d\d/packs-v2/"),
    "the record of a resumable upload": ("upload", r"data/(log/.*files-0|projections/files)/|d\d/log-copy/"),
    "the audit topic": ("policy|principal|snapshot", r"data/log/varve\.audit-0/"),
    "the topic `timeline`": ("comment", r"data/log/timeline-0/"),
}


def search(folder):
    """Returns the kind and the file of each marker. Raises OSError if a file vanishes meanwhile."""
    found = set()
    for top in ("data", "d0", "d1", "d2"):
        for directory, _, names in os.walk(folder / top):
            for path in (folder / directory / name for name in names):
                content = bytes(path) + b" " + (path.read_bytes() if path.is_file() else b"")
                found |= {
                    (kind.decode(), str(path.relative_to(folder))) for kind in set(re.findall(rb"erase-([a-z]+)-me", content))
                }
    return found


def wait_for_erasure(folder):
    def is_erased():
        left = [
            (kind, path)
            for kind, path in search(folder)
            if not any(re.fullmatch(kinds, kind) and re.match(place, path) for kinds, place in ALLOWED.values())
        ]
        assert not left, left
        return True

    wait("the erasure", is_erased, ignoring=(OSError, AssertionError))


def large(marker):
    """Content whose chunks are too large to stay in their packs after a removal."""
    return marker.encode().ljust(256 << 10, b".")


def through_the_mount(mount):
    write(mount / "erase-directory-me/erase-renamed-me", "kept")
    write(mount / "erase-name-me", large("erase-content-me"))
    write(mount / "small", "erase-packed-me")
    write(mount / "overwritten", large("erase-overwritten-me"))
    os.setxattr(mount / "overwritten", "user.erase-attribute-me", b"erase-value-me")
    os.link(mount / "overwritten", mount / "erase-link-me")
    os.symlink("erase-target-me", mount / "symbolic")
    yield "directory renamed name content packed overwritten attribute value link target"
    os.rename(mount / "erase-directory-me/erase-renamed-me", mount / "renamed")
    os.rmdir(mount / "erase-directory-me")
    os.removexattr(mount / "overwritten", "user.erase-attribute-me")
    write(mount / "overwritten", "kept")
    for name in ("erase-name-me", "small", "erase-link-me", "symbolic"):
        os.unlink(mount / name)


def over_http(client):
    client.request(201, "PUT", "/erase-original-me", large("kept"))
    client.request(201, "COPY", "/erase-original-me", None, {"Destination": "/copy"})
    client.patch("/copy", "<x:note>erase-property-me</x:note>")
    client.request(204, "PATCH", client.create_upload("/erase-upload-me", 4), "kept", {**PART, "Upload-Offset": 0})
    yield "original property upload"
    client.patch("/copy", "<x:note>kept</x:note>")
    client.request(204, "DELETE", "/erase-original-me")
    client.request(201, "MOVE", "/erase-upload-me", None, {"Destination": "/moved"})


def by_commands(node):
    node.store("/erase-stored-me", "kept")
    node.command("cluster", "policy", "set", "/erase-policy-me", "--data-chunks=1", "--parity-chunks=1")
    access(node, "add", "erase-principal-me")
    yield "stored policy principal"
    node.files("delete", "/erase-stored-me")
    node.command("cluster", "policy", "remove", "/erase-policy-me")
    access(node, "revoke", "erase-principal-me")


def by_apps(node, notes, bangumi):
    collection = "/v0/users/-/collections/1"
    notes.sign_in()
    notes.write(1, b"erase-record-me")
    bangumi.status(202, "POST", collection, {"type": 2, "comment": "erase-comment-me"}, token="example-token")
    node.wait_until("the entry", lambda: "erase-comment" in node.run("projections", "show", "timeline", "chii_timeline").stdout)
    yield "record comment"
    notes.write(1, None)
    bangumi.status(204, "PATCH", collection, {"comment": ""}, token="example-token")


@pytest.mark.needs("root", "fuse")
def test_deleted_markers_stay_only_where_the_guide_says(folder):
    guide = (ROOT / "docs/operating/history.md").read_text().split("stays only in these places:")[1].split("\n\n")[1]
    assert [row.split("|")[1].strip() for row in guide.splitlines()[2:]] == list(ALLOWED)

    client, mount = Client(free_port()), folder / "mnt"
    mount.mkdir()
    bangumi = BangumiNode(folder)
    settings = bangumi.settings | CODING | SETTINGS | {"files.http.listen": f"127.0.0.1:{client.port}", "files.stripe": 1 << 20}
    with FilesNode.with_disks(folder, 3, settings) as node:
        notes = Notes(node)
        node.add_user("admin", KEYS["admin"], "role=admin")
        node.command("bangumi", "import", EXAMPLES / "catalogue.sql")
        node.start()
        write(mount / "erase-snapshotted-me", large("erase-snapshotted-me"))
        node.files("snapshot", "create", "erase-snapshot-me")
        os.unlink(mount / "erase-snapshotted-me")

        writers = [through_the_mount(mount), over_http(client), by_commands(node), by_apps(node, notes, bangumi.client)]
        planted = {"snapshot", "snapshotted"}.union(*(next(writer).split() for writer in writers))
        wait("a search that finds all markers", lambda: {kind for kind, _ in search(folder)} == planted, ignoring=OSError)
        for writer in writers:
            next(writer, None)
        node.files("snapshot", "delete", "erase-snapshot-me")
        wait_for_erasure(folder)
        assert [client.get(path)[:4] for path in ("/renamed", "/overwritten", "/copy", "/moved")] == [b"kept"] * 4
        node.stop()

"""The order in which the features of a node start and stop, and the features that a command starts."""

import json
import socket
import urllib.error

from ..files.files_node import FilesNode
from ..harness import Node, free_port, get, is_listening

CODING = {"files.data_chunks": 2, "files.parity_chunks": 1}


def components(node):
    """The reason of each component that is not ready, and None for the others."""
    try:
        body = get(node.admin_port, "/readyz")
    except urllib.error.HTTPError as error:
        body = error.read()
    return {component["name"]: component.get("reason") for component in json.loads(body)["components"]}


def test_the_admin_port_opens_first_and_closes_last(folder):
    # A database that never responds holds up the start.
    with socket.create_server(("127.0.0.1", 0)) as database:
        settings = {
            "projections.store": "postgres",
            "projections.postgres.connection": f"postgres://127.0.0.1:{database.getsockname()[1]}/none?connect_timeout=300",
        }
        with Node(folder, settings).launch() as node:
            node.wait_until("the log to open", lambda: components(node)["log"] is None, ignoring=OSError)
            assert components(node).items() >= {"admin": None, "projections": "starting", "node": "starting"}.items()
            assert get(node.admin_port, "/healthz") and not node.is_ready()
            node.stop()
            assert [line["service"] for line in node.lines("service stopped")][-3:] == ["log", "admin", "loops"]


def test_features_wait_only_for_what_they_need(folder):
    kafka, webdav = free_port(), free_port()
    settings = {"projections.store": "postgres", "projections.postgres.connection": "postgres://127.0.0.1:1/none"}
    settings |= {"kafka.listen": f"127.0.0.1:{kafka}", "files.http.listen": f"127.0.0.1:{webdav}"}
    with FilesNode.with_disks(folder, 3, CODING | settings) as node:
        Node.start(node)
        found = components(node)
        assert "the read models are unavailable" in found["projections"]
        assert [found[name] for name in ("files", "files-http", "kafka")] == [
            "waiting for projections",
            "waiting for files",
            None,
        ]
        assert is_listening(kafka) and not is_listening(webdav)
        node.stop()


def test_a_command_starts_only_the_features_that_it_needs(folder):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        settings = dict.fromkeys(("admin.listen", "kafka.listen", "files.http.listen", "sync.http.listen"), address)
        node = FilesNode.with_disks(folder, 3, CODING | settings | {"sync.trial_accounts": True, "files.mounts": ["missing"]})
        assert node.retrieve(node.store("/file", "content")) == b"content"
    assert {"cluster", "files"} <= (tables := {path.name for path in (node.data / "projections").iterdir()})
    assert "sync" not in tables

"""The commands for files and sync beside a running node, of which they know only the data directory or the URL."""

import json
import uuid

from ..files.files_node import BAD_DATA, TRY_LATER, USAGE, FilesNode, read, write
from ..harness import Node, free_port, get
from .api import PREFIX, principals, send
from .test_admin import afar, objects

TOKENS = {"access.tokens": principals(ops={"right": "manage"}, peer={"right": "node"})}
NO_PERMISSION = 77


def test_files_commands_find_the_node_and_print_the_same_on_every_way(folder):
    settings = TOKENS | {"files.listen": "127.0.0.1:0", "files.identities": "keys", "files.data_chunks": 2}
    with FilesNode.with_disks(folder, 5, settings).start() as node:
        write(folder / "source", "content")
        node.run("files", "store", "source", "/a/file")
        assert node.run("files", "retrieve", "/a/file").stdout == "content"
        assert "/nope: No such file" in node.run("files", "retrieve", "/nope", code=BAD_DATA).stderr
        assert "-f is now" in node.run("files", "store", "-f", "source", "-p", "/former").stderr
        node.run("files", "retrieve", "-f", "/former", "-o", "copy")
        assert read(folder / "copy") == b"content"
        node.run("files", "delete", "/former")
        assert "HOST:PORT" in afar(node, "files", "list", code=USAGE).stderr
        assert "stop the node" in node.command("files", "recover", code=TRY_LATER).stderr

        ways = [
            node.run,
            lambda *words, **options: node.run(*words, "--user", "local", **options),
            lambda *words, **options: afar(node, *words, name="peer", **options),
        ]
        for words, code in ((["restore", "--json"], 0), (["verify", "--json"], 0), (["restore", "/nope"], BAD_DATA)):
            outputs = {(result.stdout, result.stderr) for result in (way("files", *words, code=code) for way in ways)}
            assert len(outputs) == 1, outputs
        for way in ways:
            assert objects(way("files", "stats", "--json"))[0]["files"] == 1
            assert len(objects(way("files", "disk", "list", "--json"))) == 5

        afar(node, "files", "restore", "/former", code=NO_PERMISSION)
        assert "1 restored" in afar(node, "files", "restore", "/former", name="peer").stdout
        assert "retired" in afar(node, "files", "disk", "retire", "d3").stdout
        ended = {entry["operation"] for entry in objects(node.run("audit", "--json")) if entry["outcome"] == "succeeded"}
        assert ended == {"files restore", "files disk retire"}
        node.stop()


def test_the_first_signing_key_needs_no_restart(folder):
    port = free_port()
    with Node(folder, TOKENS | {"sync.http.listen": f"127.0.0.1:{port}", "sync.trial_accounts": True}).start() as node:
        keygen = ["sync", "federation-keygen", "--domain", "here.example.com", "--kid", "one"]
        afar(node, *keygen, "--print-private", code=NO_PERMISSION)
        assert "promoted_for_signing=true" in afar(node, *keygen).stdout
        assert len(json.loads(get(port, "/.well-known/jwks.json"))["keys"]) == 1
        assert node.run("sync", "federation-keys").stdout.endswith("#one signs\n")
        assert node.run("sync", "renew").stdout == "renewed spaces: 0\n"
        node.run("sync", "home", uuid.uuid4(), "there.example.com", code=BAD_DATA)
        node.stop()
        node.start().wait_for_lines("federation signing key loaded")
        node.stop()


def test_disks_whose_sizes_add_up_to_more_than_64_bits_stop_nothing(folder):
    disks = [{"name": f"m{number}", "path": f"/m{number}", "total_bytes": 2**60, "free_bytes": 2**60} for number in range(17)]
    member = {"name": "huge", "addresses": ["/ip4/10.0.1.1/tcp/1"], "disks": disks}
    with FilesNode.with_disks(folder, 3, TOKENS).start() as node:
        node.store("/file", "content")
        assert send(node.admin_port, "POST", f"{PREFIX}/nodes", "ops", member).status < 300
        summary = send(node.admin_port, "GET", f"{PREFIX}/cluster", "ops").json
        assert summary["total_bytes"] == summary["free_bytes"] == 2**63 - 1
        assert "8.00 EiB" in node.run("cluster", "node", "list").stdout
        node.stop()
        assert "8.00 EiB" in node.command("cluster", "status").stdout
        assert node.start().retrieve("/file") == b"content"
        node.stop()

"""The commands for files and sync beside a running node, of which they know only the data directory or the URL."""

import base64
import contextlib
import http.client
import json
import os
import socket
import sqlite3
import struct
import uuid

import pytest

from ..files import wormfs_directory as wormfs
from ..files.files_node import BAD_DATA, DATA_LOST, TRY_LATER, USAGE, FilesNode, read, write
from ..harness import PATIENCE, Node, free_port, get
from ..harness.postgres import Postgres
from .api import PREFIX, principals, send, token
from .test_admin import afar, objects

TOKENS = {"access.tokens": principals(ops={"right": "manage"}, peer={"right": "node"})}
UNAVAILABLE, CANNOT_CREATE, NO_PERMISSION = 69, 73, 77


def test_files_commands_find_the_node_and_print_the_same_on_every_way(folder):
    settings = TOKENS | {"files.listen": "127.0.0.1:0", "files.identities": "keys", "files.data_chunks": 2}
    with FilesNode.with_disks(folder, 5, settings).start() as node:
        write(folder / "source", "content")
        node.run("files", "store", "source", "/a/file")
        assert node.run("files", "retrieve", "/a/file").stdout == "content"
        assert "/nope: No such file" in node.run("files", "retrieve", "/nope", code=BAD_DATA).stderr
        node.run("files", "store", "-f", "source", "-p", "/wormfs")
        node.run("files", "retrieve", "-f", "/wormfs", "-o", "copy")
        assert read(folder / "copy") == b"content"
        node.run("files", "delete", "/wormfs")
        assert "stop the node" in node.command("recover", "--force", code=USAGE).stderr

        ways = [node.run, lambda *words, **options: peer(node, *words, **options)]
        for words, code in ((["restore", "--json"], 0), (["verify", "--json"], 0), (["restore", "/nope"], BAD_DATA)):
            outputs = {(result.stdout, result.stderr) for result in (way("files", *words, code=code) for way in ways)}
            assert len(outputs) == 1, outputs
        for way in ways:
            assert objects(way("files", "stats", "--json"))[0]["files"] == 1
            assert len(objects(way("files", "disk", "list", "--json"))) == 5

        afar(node, "files", "restore", "/wormfs", code=NO_PERMISSION)
        assert "1 restored" in afar(node, "files", "restore", "/wormfs", name="peer").stdout
        assert "retired" in afar(node, "files", "disk", "retire", "d3", name="peer").stdout
        ended = {entry["operation"] for entry in objects(node.run("audit", "--json")) if entry["outcome"] == "succeeded"}
        assert ended == {"files restore", "files disk retire"}
        afar(node, "files", "disk", "retire", "d2", code=NO_PERMISSION)
        node.stop()


def peer(node, *words, **options):
    return afar(node, *words, name="peer", **options)


@contextlib.contextmanager
def request(node, method, target, headers=None):
    """A request of which only the head has been sent."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=PATIENCE)) as connection:
        connection.putrequest(method, PREFIX + target)
        for name, value in ({"Authorization": f"Bearer {token('peer')}"} | (headers or {})).items():
            connection.putheader(name, value)
        connection.endheaders()
        yield connection


def test_a_private_file_stays_private(folder):
    with FilesNode.with_disks(folder, 3, TOKENS | {"files.data_chunks": 2, "files.parity_chunks": 1}).start() as node:
        source = node.source("secret")
        for name, files in (("near", node.files), ("far", lambda *words: peer(node, "files", *words))):
            # The second file replaces the first, and keeps its mode.
            for mode in (0o600, 0o644):
                os.chmod(source, mode)
                files("store", source, f"/{name}", "--replace")
                copy = folder / f"{name}-{mode:o}"
                files("retrieve", f"/{name}", copy)
                assert copy.stat().st_mode & 0o777 == 0o600


def test_files_are_stored_and_changed_through_the_admin_port(folder):
    path, content = "/a b/ü+&%.bin", os.urandom((1 << 20) + 300_000)
    with FilesNode.with_disks(folder, 3, TOKENS | {"files.data_chunks": 2, "files.parity_chunks": 1}).start() as node:
        source = node.source(content)
        for words in (["store", source, path], ["retrieve", path], ["list"], ["delete", path], ["chown", "1:1", "/"]):
            assert "lacks the permission node" in afar(node, "files", *words, code=NO_PERMISSION).stderr
        file = objects(peer(node, "files", "store", source, path, "--json"))[0]["file_id"]
        assert "exists" in peer(node, "files", "store", source, path, code=BAD_DATA).stderr
        assert node.retrieve(path) == content == peer(node, "files", "retrieve", file, text=False).stdout
        node.store("/other", "old")
        peer(node, "files", "store", node.source(""), "/other", "--replace")
        assert peer(node, "files", "retrieve", "/other").stdout == ""

        # Paths never lead out of the file system.
        outside = [["retrieve", source], ["retrieve", f"/../..{source}"], ["delete", source], ["chown", "1:1", source]]
        for words in (["list"], ["list", "--json", "--prefix", "/a b"], ["retrieve", "/a b"], ["delete", "/a b"], *outside):
            here, there = node.run("files", *words, code=None), peer(node, "files", *words, code=None)
            assert (here.returncode, here.stdout, here.stderr) == (there.returncode, there.stdout, there.stderr)
            assert here.returncode == (0 if words[0] == "list" else BAD_DATA)

        for words, changed in ((["/a b"], 1), (["/", "--recursive"], 3)):
            assert objects(peer(node, "files", "chown", "7:8", *words, "--json")) == [{"changed": changed}]
        assert node.objects("chown", "7:8", "/", "--recursive") == [{"changed": 0}]

        line = json.dumps({"data_base64": base64.b64encode(b"part").decode()}).encode() + b"\n"
        with request(node, "PUT", "/files/content?path=/bad/file", {"Content-Length": len(line) + 2}) as connection:
            connection.send(line + b"{}")
            assert connection.getresponse().status == 422
        with request(node, "PUT", "/files/content?path=/cut/file", {"Content-Length": 1000}) as connection:
            connection.send(line)
            node.wait_until("the directory", lambda: node.run("files", "chown", "7:8", "/cut", code=None).returncode == 0)
        node.wait_until("its removal", lambda: node.run("files", "chown", "7:8", "/cut", code=None).returncode == BAD_DATA)
        peer(node, "files", "delete", file)
        peer(node, "files", "delete", "/other")
        assert node.paths() == []
        done = {(e["operation"], e["subject"]) for e in objects(node.run("audit", "--json")) if e["outcome"] == "succeeded"}
        assert done >= {("files store", path), ("files delete", file), ("files chown", "/a b 7 8")}

        root = f"{folder}/wormfs"
        wormfs.create(root)
        moved, _ = wormfs.store(root, "/moved", content[:9000])
        wrong, _ = wormfs.store(root, "/wrong", b"content", checksum=1)
        taken, _ = wormfs.store(root, "/a b", b"content")
        for outcome in ("imported", "present"):
            report = objects(peer(node, "files", "import", root, "--json", code=DATA_LOST))
            assert {line["file_id"]: line["outcome"] for line in report} == {
                moved: outcome,
                wrong: "unreadable",
                taken: "refused",
            }
        assert node.paths() == ["/moved"] and node.retrieve(moved) == content[:9000]
        node.verify_and_stop()


def test_a_name_may_begin_with_a_combining_character(folder):
    path = "/\u0301a"
    with FilesNode.with_disks(folder, 3, TOKENS).start() as node:
        for way in (node.run, lambda *words: peer(node, *words)):
            way("files", "store", node.source("content"), path)
            assert way("files", "retrieve", path).stdout == "content"
            way("files", "delete", path)


def test_the_past_is_the_same_from_afar(folder):
    def tables(name):
        with contextlib.closing(sqlite3.connect(folder / name)) as database:
            return list(database.iterdump())

    with FilesNode.with_disks(folder, 3, TOKENS).start() as node:
        node.store("/old", "content")
        # The position leaves out what is still in the journal.
        node.store_chunks()
        offset = next(line["position"] for line in objects(node.run("projections", "list", "--json")) if line["topic"] == "files")
        node.files("delete", "/old")
        listing, replay = ["files", "list", "--as-of", offset], ["replay", "--projection", "files", "--as-of", offset, "--output"]
        # A crash has left this behind.
        write(node.data / ".tmp-past/tables.sqlite", "damaged")
        assert "/old" in peer(node, *listing).stdout == node.run(*listing).stdout
        assert peer(node, *replay, "there").stdout.replace("there", "here") == node.run(*replay, "here").stdout
        assert tables("there") == tables("here")
        peer(node, *replay, "there", code=CANNOT_CREATE)
        afar(node, *listing, code=NO_PERMISSION)
        afar(node, *replay, "refused", code=NO_PERMISSION)
        assert send(node.admin_port, "GET", f"{PREFIX}/files?as_of=never", "peer").status == 400
        assert not [*folder.glob("*refused*"), *node.data.glob(".tmp-*")]


def test_a_node_replays_the_past_for_one_request_at_a_time(folder):
    table = "CREATE TABLE chii_subjects (subject_id int NOT NULL, subject_name longtext, PRIMARY KEY (subject_id));\n"
    rows = "".join(f"INSERT INTO chii_subjects VALUES ({number},'{'x' * 500_000}');\n" for number in range(20))
    other = f"{PREFIX}/projections/canal/past?as_of=0"
    with Node(folder, TOKENS).start() as node:
        node.run("bangumi", "import", "-", input=table + rows)
        # The file is larger than the buffers of the connection, so the node waits for this client.
        with request(node, "GET", "/projections/canal/past?as_of=end") as connection:
            response = connection.getresponse()
            assert response.status == 200 and b"offsets" in response.readline()
            assert send(node.admin_port, "GET", other, "peer").status == 429
        node.wait_until("the tables to be removed", lambda: not list(node.data.glob(".tmp-*")))
        node.wait_until("the next request to be admitted", lambda: send(node.admin_port, "GET", other, "peer").status == 200)


def test_a_database_named_from_afar_gets_nothing_of_the_nodes_machine(folder):
    def transfer(url, **options):
        return [peer(node, "sync", *words, url, **options).stderr for words in (importing, exporting)]

    importing, exporting = ["import", "--from-database"], ["export", "--to-database"]
    settings = TOKENS | {"sync.http.listen": f"127.0.0.1:{free_port()}", "sync.trial_accounts": True}
    with Postgres(folder / "postgres") as postgres, Node(folder, settings) as node:
        postgres.query("CREATE ROLE sync LOGIN PASSWORD 'secret'")
        rules = postgres.data / "pg_hba.conf"
        rules.write_text("host all sync 127.0.0.1/32 scram-sha-256\n" + rules.read_text())
        postgres.stop()
        postgres.start()
        server = f"127.0.0.1:{postgres.port}/postgres"
        node.start(env={"PGPASSWORD": "secret"})
        for words in (importing, exporting):
            afar(node, "sync", *words, f"postgres://sync:secret@{server}", code=NO_PERMISSION)
        options = ("passfile=/etc/passwd", "sslkey=key", "service=s", "host=/run", "sslmode=require&sslcert=c")
        others = (f"postgres://sync@{server}", "postgres://sync:secret@%2Frun/postgres", "postgres:///postgres", "service=s")
        for url in (*others, *(f"postgres://sync:secret@{server}?{option}" for option in options)):
            assert all("other forms need --data" in error for error in transfer(url, code=USAGE))
        # Neither the node's password nor an option hidden in a name is used.
        transfer(f"postgres://sync:wrong@{server}", code=UNAVAILABLE)
        transfer(f"postgres://sync:wrong@{server}&password=secret", code=UNAVAILABLE)
        # The server trusts the node's address for this user.
        assert all("must ask for the password" in error for error in transfer(f"postgres://varve:a@{server}", code=UNAVAILABLE))

        url = f"postgres://sync:secret@{server}"
        assert "tables of betterbase-sync cannot be read" in peer(node, "sync", *importing, url, code=BAD_DATA).stderr
        assert "exported: 0 spaces" in peer(node, "sync", *exporting, url).stdout
        node.run("sync", "federation-keygen", "--domain", "here.example.com")
        assert "private signing key" in peer(node, "sync", *exporting, url, code=NO_PERMISSION).stderr
        assert "secret" not in node.run("audit", "--json").stdout + node.run("jobs", "list", "--json").stdout


def postgres_message(kind, data):
    return kind + struct.pack("!i", 4 + len(data)) + data


@contextlib.contextmanager
def import_from_own_server(node):
    """Starts an import, and yields its job, its URL and the connection, whose startup message has been read."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(PATIENCE)
        url = f"postgres://sync:secret@127.0.0.1:{server.getsockname()[1]}/sync?sslmode=disable"
        response = send(node.admin_port, "POST", f"{PREFIX}/sync/import", "peer", {"url": url})
        assert response.status == 202
        with server.accept()[0] as connection:
            connection.settimeout(PATIENCE)
            connection.recv(1000)
            yield response.json["id"], url, connection


def sign_in(connection):
    connection.sendall(postgres_message(b"R", struct.pack("!i", 3)))
    connection.recv(1000)
    parameters = [postgres_message(b"S", pair) for pair in (b"server_encoding\0UTF8\0", b"server_version\00015.0\0")]
    connection.sendall(postgres_message(b"R", bytes(4)) + b"".join(parameters) + postgres_message(b"Z", b"I"))
    connection.recv(10000)


def test_a_hostile_database_neither_fills_the_memory_nor_keeps_its_job_running(folder):
    def expect_end(job, text):
        node.wait_until(text, lambda: text in json.dumps(send(node.admin_port, "GET", f"{PREFIX}/jobs/{job}", "peer").json))

    settings = TOKENS | {"sync.http.listen": f"127.0.0.1:{free_port()}", "sync.trial_accounts": True, "runtime.loops": 1}
    with Node(folder, settings).start() as node:
        notifications = postgres_message(b"A", bytes(4) + b"channel\0" + b"x" * 8000 + b"\0") * 128
        for start, block in [(b"D" + struct.pack("!i", 1 << 30), bytes(1 << 20)), (b"", notifications)]:
            with import_from_own_server(node) as (job, _, connection):
                sign_in(connection)
                connection.sendall(start)
                with pytest.raises(ConnectionError):
                    for _ in range(128):
                        connection.sendall(block)
                expect_end(job, "other data of more than")

        with import_from_own_server(node) as (job, _, connection):
            connection.sendall(postgres_message(b"R", struct.pack("!i", 10) + b"SCRAM-SHA-256\0\0"))
            nonce = connection.recv(1000).split(b",r=")[1]
            connection.sendall(postgres_message(b"R", struct.pack("!i", 11) + b"r=" + nonce + b"a,s=c2FsdA==,i=2147483647"))
            expect_end(job, "iterations of SCRAM")

        with import_from_own_server(node) as (job, url, connection):
            sign_in(connection)
            assert "another import or export" in peer(node, "sync", "export", "--to-database", url, code=TRY_LATER).stderr
            peer(node, "jobs", "stop", job)
            while connection.recv(1000):
                pass
            expect_end(job, "stopped")


def test_the_first_signing_key_needs_no_restart(folder):
    port = free_port()
    with Node(folder, TOKENS | {"sync.http.listen": f"127.0.0.1:{port}", "sync.trial_accounts": True}).start() as node:
        keygen = ["sync", "federation-keygen", "--domain", "here.example.com", "--kid", "one"]
        afar(node, *keygen, "--print-private", code=NO_PERMISSION)
        assert "promoted_for_signing=true" in afar(node, *keygen).stdout
        assert len(json.loads(get(port, "/.well-known/jwks.json"))["keys"]) == 1
        assert node.run("sync", "federation-keys").stdout.endswith("#one signs\n")
        node.run("sync", "home", uuid.uuid4(), "there.example.com", code=BAD_DATA)
        node.stop()
        node.start().wait_for_lines("federation signing key loaded")
        node.stop()

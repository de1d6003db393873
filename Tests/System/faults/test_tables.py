"""Tables against logs that have lost events, damaged table files, readiness, and refused combinations."""

import base64
import http.client
import os
import shutil
import sqlite3
import struct

import pytest
from crc32c import crc32c

from ..bangumi.database import Database
from ..bangumi.servers import BangumiNode, Client
from ..capture.node import CaptureNode
from ..files.files_node import BAD_CONFIGURATION, BAD_DATA, USAGE, FilesNode
from ..harness import PATIENCE, ROOT, Node, free_port, is_listening, run
from ..harness.mysql import MARIADB, MySQL
from ..harness.postgres import Postgres

CODING = {"files.data_chunks": 2, "files.parity_chunks": 1}
CATALOGUE = ROOT / "docs/examples/catalogue.sql"


def request(port, method, path, body=None, headers=None):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    connection.request(method, path, body, headers or {})
    response = connection.getresponse()
    result = response.status, response.read()
    connection.close()
    return result


def readiness(node):
    """The status of /readyz, and its body as a string."""
    status, body = request(node.admin_port, "GET", "/readyz")
    return status, body.decode()


def wait_until_ready(node):
    node.wait_until("the node to be ready", node.is_ready)


def wait_until_not_ready(node, reason):
    """Returns the body of /readyz. Right after the start, it may give another reason."""
    status, body = node.wait_until(reason, lambda: reason in (found := readiness(node))[1] and found)
    assert status == 503
    return body


def replace_folder(source, target):
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target)


def flip(path, position):
    with open(path, "r+b") as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, position)[0] ^ 0x40]), position)


def change_with_checksums(path, statement):
    """Changes tables as a defect of a projection would: the pages stay intact."""
    with sqlite3.connect(path) as database:
        database.execute(statement)
    database.close()
    with open(path, "r+b") as file:
        for end in range(4096, path.stat().st_size + 1, 4096):
            checksum = crc32c(os.pread(file.fileno(), 4096 - 12, end - 4096))
            os.pwrite(file.fileno(), struct.pack("<3I", checksum, -checksum % 2**32, -checksum % 2**32), end - 12)


# Lost events and damaged tables


def test_a_shortened_log_stops_its_domain_until_the_operator_accepts_the_loss(folder):
    kafka = free_port()
    node = FilesNode.with_disks(folder, 3, CODING | {"kafka.listen": f"127.0.0.1:{kafka}"})
    node.store("/kept", "kept")
    replace_folder(node.data / "log", folder / "short")
    node.store("/lost", "lost")
    replace_folder(folder / "short", node.data / "log")
    node.remove_log_copies()
    with node:
        Node.start(node)
        wait_until_not_ready(node, "varve replay --projection files --accept-loss")
        wait_until_not_ready(node, "first stop the node and run `varve recover`")
        assert is_listening(kafka) and not node.lines("file system open")
        assert "has lost events" in node.command("projections", "list").stdout
        assert "--accept-loss" in node.command("replay", "--projection=files", code=BAD_DATA).stderr
        assert len(list((node.data / "projections/files").glob("*-v*.sqlite"))) == 1
        node.command("replay", "--projection=files", "--accept-loss")
        wait_until_ready(node)
        assert node.paths() == ["/kept"] and node.retrieve("/kept") == b"kept"
        node.stop()


def test_damaged_tables_are_rebuilt_at_the_start_and_when_a_request_meets_them(folder):
    with BangumiNode(folder) as node:
        node.import_dumps(CATALOGUE)
        tables = node.data / "projections/catalogue"
        flip(tables / "1-v1.sqlite", 0)
        node.start()
        node.wait_for_lines("rebuilding damaged read model")
        subject = node.client.status(200, "GET", "/v0/subjects/1")
        node.stop()
        with sqlite3.connect(tables / "2-v1.sqlite") as database:
            pages = database.execute("SELECT rootpage FROM sqlite_schema WHERE tbl_name = 'chii_subjects'").fetchall()
        database.close()
        for (page,) in pages:
            flip(tables / "2-v1.sqlite", (page - 1) * 4096)
        node.start()
        node.wait_until("the rebuild", lambda: node.client("GET", "/v0/subjects/1")[0] == 200)
        node.wait_for_lines("switched to rebuilt read model")
        assert node.client.status(200, "GET", "/v0/subjects/1") == subject
        wait_until_ready(node)
        node.verify_replay()


def test_tables_are_rebuilt_if_a_checkpoint_is_ahead_of_their_damaged_write_ahead_log(folder):
    with FilesNode.with_disks(folder, 3, CODING) as node:
        node.start()
        paths = [f"/{number}" for number in range(5)]
        for path in paths:
            node.store(path, "content")
        node.kill()
        tables = node.data / "projections/files/1-v1.sqlite"
        log = tables.with_suffix(".sqlite-wal")
        frames = log.read_bytes()
        database = sqlite3.connect(tables)
        database.execute("PRAGMA wal_checkpoint")
        database.close()
        log.write_bytes(frames)
        flip(log, len(frames) * 2 // 3)
        node.start()
        node.wait_for_lines("rebuilding damaged read model")
        assert node.paths() == paths
        node.run("replay", "--verify", "--projection=files")


def test_tables_are_rebuilt_if_their_file_or_their_write_ahead_log_is_older_than_the_other(folder):
    def add(name):
        node.run("access", "add", name)
        names.append(name)

    def restart_with(path, content):
        path.write_bytes(content)
        node.start().wait_for_lines("rebuilding damaged read model")
        assert all(name in node.run("access", "list").stdout for name in names)

    names = []
    with Node(folder).start() as node:
        add("first")
        log = node.data / "projections/access/1-v1.sqlite-wal"
        older = log.read_bytes()
        add("second")
        node.stop()
        restart_with(log, older)

        tables = node.data / "projections/access/2-v1.sqlite"
        older = tables.read_bytes()
        add("third")
        node.stop()
        node.start()
        add("fourth")
        node.kill()
        restart_with(tables, older)
        node.run("replay", "--verify", "--projection=access")


def test_a_node_starts_without_postgresql_and_opens_its_domains_when_it_is_there(folder):
    postgres, kafka = Postgres(folder / "postgres"), free_port()
    settings = {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
    with FilesNode.with_disks(folder / "node", 3, CODING | settings | {"kafka.listen": f"127.0.0.1:{kafka}"}) as node:
        Node.start(node)
        wait_until_not_ready(node, f"127.0.0.1:{postgres.port}")
        assert is_listening(kafka)
        with postgres:
            wait_until_ready(node)
            assert node.retrieve(node.store("/file", "content")) == b"content"
            node.stop()


def test_tables_are_rebuilt_when_postgresql_goes_back_in_time(folder):
    postgres, backup = Postgres(folder / "postgres"), folder / "backup"
    settings = {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
    with postgres, Node(folder / "node", settings) as node:
        node.start().run("access", "add", "revoked")
        postgres.stop()
        run(["cp", "-a", postgres.data, backup])
        postgres.start()
        node.wait_until("the revocation", lambda: node.run("access", "revoke", "revoked", code=None).returncode == 0)
        postgres.stop()
        run(["rsync", "-a", "--checksum", "--delete", f"{backup}/", postgres.data])
        postgres.start()
        node.wait_for_lines("switched to rebuilt read model", tables="access")
        assert "revoked" not in node.run("access", "list").stdout
        node.run("access", "add", "later")


# Readiness


def test_a_catalogue_without_tables_is_not_ready_and_disabled_components_are_not_listed(folder):
    with BangumiNode(folder) as node:
        Node.start(node)
        body = wait_until_not_ready(node, "varve bangumi import")
        for name in ("sync", "grpc", "kafka", "canal", "bridges", "files", "files-http"):
            assert f'"{name}"' not in body
        assert "no tables" in node.run("bangumi", "export", "--data", node.data, code=BAD_DATA).stderr


def test_a_capturing_node_is_ready_with_all_tables(folder):
    mysql = MySQL(folder / "mysql", MARIADB).start()
    database = Database(mysql)
    database.fill()
    # Each of these is locked and read in a round of its own.
    mysql.sql(*(f"CREATE TABLE bangumi.a{number} (a INT) ENGINE=MyISAM" for number in range(5)))
    client = Client(free_port())
    settings = {"bangumi.http.listen": f"127.0.0.1:{client.port}"}
    with CaptureNode(folder / "node", mysql, ["bangumi.*"], settings) as node:
        with mysql.connect("bangumi") as connection, connection.cursor() as cursor:
            cursor.execute("LOCK TABLES a4 WRITE")
            node.start()
            node.wait_until("the tables before the locked one", lambda: len(node.lines("table read")) == 4)
            assert node.metrics()["varve_canal_streaming"] == 0 and not node.is_ready()
        wait_until_ready(node)
        client.status(200, "GET", "/v0/subjects/7")
    mysql.stop()


# Refused combinations


def test_no_migration_leads_to_a_refused_combination(folder):
    node = FilesNode.with_disks(folder, 3, {"event_log.kafka.brokers": "127.0.0.1:1", "files.mounts": ["."], "files.listen": []})
    node.run("log", "topic", "create", "files")
    assert "files.mounts cannot be set" in node.command("log", "migrate", "to-kafka", code=BAD_CONFIGURATION).stderr


# Commands


def test_replay_verifies_and_builds_what_the_node_has(folder):
    with Node(folder) as node:
        node.run("log", "topic", "create", "jobs")
        assert "nothing to verify" in node.run("replay", "--verify", code=BAD_DATA).stderr
        node.run("bangumi", "import", CATALOGUE)
        node.settings = {"sync.http.listen": f"127.0.0.1:{free_port()}", "sync.trial_accounts": True}
        node.start()
        # The first maintenance of the spaces is a command that changes nothing.
        node.wait_until("a command", lambda: node.tables("sync").execute("SELECT * FROM varve_positions").fetchall())
        node.stop()
        assert "sync.varve_positions" in node.run("replay", "--verify", "--all").stdout
        node.run("replay")
        assert sorted(os.listdir(node.data / "projections")) == ["catalogue", "cluster", "sync"]
        assert "only the node writes" in node.run("log", "append", "sync", "junk", code=USAGE).stderr


def test_cluster_init_takes_the_coding_from_the_configuration(folder):
    node = FilesNode.with_disks(folder, 3, CODING | {"files.node": "alpha"})
    node.command("cluster", "init", "lake")
    assert node.retrieve(node.store("/file", "content")) == b"content"
    assert "holds chunks" in node.command("cluster", "node", "remove", "alpha", "--force", code=BAD_DATA).stderr


def test_disks_that_were_retired_with_their_chunks_come_back(folder):
    with FilesNode.with_disks(folder, 3, CODING | {"files.read_cache": 0}).start() as node:
        node.store("/file", "content")
        # There is no other disk for their chunks, so they stay where they are.
        for name in ("d0", "d1"):
            node.files("disk", "retire", name, "--force", "--accept-loss")
        for name in ("d0", "d1"):
            node.files("disk", "add", name, name, "--min-free=0")
        assert node.retrieve("/file") == b"content"
        node.stop()
        node.start()
        node.verify_and_stop()


@pytest.mark.needs("root")
def test_webdav_reports_a_full_data_directory(folder):
    port = free_port()
    node = FilesNode.with_disks(folder, 3, CODING | {"files.http.listen": f"127.0.0.1:{port}"})
    node.data.mkdir()
    run(["mount", "-t", "tmpfs", "-o", "size=32m,mode=700", "tmpfs", node.data])
    with node.start():
        credentials = base64.b64encode(f"local:{node.key('local')}".encode()).decode()

        def put():
            return request(port, "PUT", f"/{os.urandom(8).hex()}", b"content", {"Authorization": f"Basic {credentials}"})[0]

        assert put() == 201
        run(["dd", "if=/dev/zero", f"of={node.data}/ballast", "bs=64k"], code=1)
        assert node.wait_until("a refusal", lambda: (status := put()) != 201 and status) == 507
        assert put() == 507

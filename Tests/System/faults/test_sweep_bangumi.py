"""Bangumi's API and workers with rows, messages and replies of their services at the ends of their ranges."""

import contextlib
import http.server
import json
import re
import socketserver
import threading

import pytest

from ..bangumi import rows
from ..bangumi.database import Database
from ..bangumi.servers import BangumiNode, wait_for_search
from ..bangumi.test_workers import Site
from ..harness.mysql import MySQL
from .sweep_bangumi import sweep_timeline


@pytest.fixture(scope="module")
def mysql(module_folder):
    return MySQL(module_folder / "mysql").start()


@pytest.fixture
def site(folder, mysql):
    return Site(folder, Database(mysql))


@pytest.mark.parametrize("number", [2**63 - 1, -(2**63)])
def test_rows(folder, number):
    """A captured database may have wider columns than Bangumi's. Every number but the keys and flags gets the value."""
    kept = {"subject_id", "field_sid", "ep_id", "ep_subject_id", "ep_type", "crt_id", "prsn_id", "uid", "id", "interest_id"}
    kept |= {"interest_uid", "interest_subject_id"}
    dump = rows.Dump()
    tables = "subjects subject_fields episodes characters persons members subject_interests".split()
    for table in (f"chii_{name}" for name in tables):
        names = [name for name, kind in dump.tables[table][1] if kind[0] in "ui" and not name.endswith(("_ban", "_redirect"))]
        dump.add(table, **{name: int(name != "ep_type") if name in kept else number for name in names if "nsfw" not in name})
    dump.add("chii_episodes", ep_id=2, ep_subject_id=1, ep_sort=3e38)
    dump.add("chii_episodes", ep_id=3, ep_subject_id=1, ep_sort=-3e38)
    dump.add("chii_members", uid=2, username="user", regdate=number)
    dump.add("chii_subject_interests", interest_id=2, interest_uid=2, interest_subject_id=1, interest_type=2)
    dump.add("chii_oauth_access_tokens", id=1, access_token="token", user_id="2")
    dump.write(folder / "dump.sql", has_tables=True)
    text = (folder / "dump.sql").read_text()
    (folder / "dump.sql").write_text(re.sub(r"\w*int( unsigned)? NOT", "bigint NOT", text))
    node = BangumiNode(folder / "node")
    node.import_dumps(folder / "dump.sql")
    wait_for_search(node.start())
    for path in ("subjects/1", "episodes?subject_id=1", "characters/1", "persons/1", "me", "users/user/collections"):
        node.client.status(200, "GET", f"/v0/{path}", token="token")
    assert node.client.status(200, "POST", "/v0/search/subjects", {"sort": "heat"})["total"] == 1
    node.client.status(204, "POST", "/v0/persons/1/collect", token="token")
    node.client.status(204, "DELETE", "/v0/persons/1/collect", token="token")
    node.stop()


def test_timeline_messages(site, long, seed):
    node = site.node
    node.settings["bangumi.timeline"] = True
    node.start_streaming()
    count = sweep_timeline(f"127.0.0.1:{site.kafka_port}", long, seed)
    node.wait_until("all messages", lambda: node.metrics()["varve_timeline_worker_actions_total"] == count)
    assert 0 < node.settle().metrics()["varve_timeline_worker_dead_letters_total"] < count
    assert {row[0] for row in site.sql("SELECT tml_cat FROM chii_timeline")} == set("123458")
    node.kill()
    node.start_streaming()
    node.wait_until("the node to be ready", node.is_ready)
    node.stop()


# Hostile services. Each sends its replies once, in order, and then a correct one for every request.


def serve(handler):
    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


def test_replies_of_redis(site):
    replies = [b"+OK\r\n", b"*9223372036854775807\r\n" + b":1\r\n" * 200_000, b":1\r\n:1\r\n", b"$9223372036854775807\r\n"]
    replies += [b"$-9223372036854775808\r\n", b":9223372036854775808\r\n", b"*1\r\n" * 1000, b"-" + b"\xff" * 60_000 + b"\r\n"]
    commands, attempts = [], len(replies) + 1

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with contextlib.suppress(ConnectionError):
                while line := self.rfile.readline():
                    commands.append([self.rfile.readline() for _ in range(2 * int(line[1:]))][-1])
                    self.wfile.write(replies.pop(0) if replies else b":0\r\n")

    node = site.node
    with serve(Handler) as server:
        node.settings |= {"bangumi.canal": True, "bangumi.redis": f"redis://127.0.0.1:{server.server_address[1]}/0"}
        del node.settings["bangumi.search_url"]
        site.sql("INSERT INTO chii_members (uid, password_crypt) VALUES (1, '')")
        node.start_streaming()
        site.sql("UPDATE chii_members SET new_notify = 1", "UPDATE chii_members SET new_notify = 2")
        node.wait_until("both notifications", lambda: commands and b":2}" in commands[-1])
        assert len(commands) == attempts + 1, "no hostile reply counts as a success"
        assert node.settle().metrics()["varve_canal_worker_dead_letters_total"] == 0
        node.stop()
        server.shutdown()


def test_replies_of_meilisearch(site):
    failed = {"status": "failed", "error": {"type": "internal", "message": "x" * 1_000_000}}
    # By a part of the path.
    replies = {
        "subjects/stats": [
            (200, {"numberOfDocuments": -(2**63)}),
            (200, "[" * 1000),
            (200, {"numberOfDocuments": 1e99}),
            (302, ""),
        ],
        "subjects/documents": [(403, {}), (200, {"taskUid": 2**64}), (200, " " * 5_000_000)],
        "tasks": [(200, failed), (404, {}), (200, {"status": 1})],
    }
    documents, prepared = [], set()

    class Handler(http.server.BaseHTTPRequestHandler):
        def respond(self):
            request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            # An index has documents as soon as an attempt to build it has begun, and must still be built to its end.
            index = self.path.split("/")[2]
            if self.path.endswith("settings"):
                prepared.add(index)
            correct = {"taskUid": 2**63 - 1, "status": "succeeded", "numberOfDocuments": int(index in prepared)}
            hostile = next((queue for part, queue in replies.items() if part in self.path and queue), None)
            status, body = hostile.pop(0) if hostile else (200, correct)
            if body is correct and self.path.endswith("subjects/documents"):
                documents.extend(document["id"] for document in json.loads(request))
            body = (body if isinstance(body, str) else json.dumps(body)).encode()
            with contextlib.suppress(ConnectionError):
                self.send_response(status)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

        do_GET = do_POST = do_PATCH = respond

        def log_message(self, *_):
            pass

    node = site.node
    with serve(Handler) as server:
        node.settings |= {"bangumi.canal": True, "bangumi.search_url": f"http://127.0.0.1:{server.server_address[1]}"}
        site.sql(f"INSERT INTO chii_subjects (subject_id, subject_name) VALUES ({2**32 - 1}, 'a')")
        node.start_streaming()
        node.wait_until("the indexes", lambda: node.lines("search index built", index="persons"))
        assert documents[:1] == [2**32 - 1] and not any(replies.values())
        assert node.settle().metrics()["varve_canal_worker_dead_letters_total"] == 0
        node.wait_until("the node to be ready", node.is_ready)
        node.stop()
        server.shutdown()

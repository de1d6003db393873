"""Bangumi's API server on a MySQL database with few rows: reads, writes, errors, and the messages for the timeline."""

import json
import time

import confluent_kafka
import pytest

from ..harness import PATIENCE, Node, free_port, get
from ..harness.balancer import Balancer
from ..harness.redis import Redis
from .checks import check_reads, check_writes
from .servers import APIServer, wait_for_search
from .writers import ADD_USERS, wait_for_changes, writing

WRONG_COUNTERS = """
SELECT subject_id FROM chii_subjects WHERE subject_collect <> (
  SELECT COUNT(*) FROM chii_subject_interests WHERE interest_subject_id = subject_id AND interest_type = 2)
UNION ALL SELECT field_sid FROM chii_subject_fields WHERE field_sid IN (7, 8) AND field_rate_8 <> (
  SELECT COUNT(*) FROM chii_subject_interests
  WHERE interest_subject_id = field_sid AND interest_rate = 8 AND interest_private = 0)
UNION ALL SELECT tag_id FROM chii_tag_neue_index WHERE tag_results <> (
  SELECT COUNT(*) FROM chii_tag_neue_list WHERE tlt_tid = tag_id)
"""


@pytest.fixture
def server(folder, database):
    server = APIServer(folder / "server.log", database.fill()).start()
    yield server
    server.stop()


def test_reads(server):
    check_reads(server.client)


def test_search_uses_an_index_of_its_own_without_a_search_engine(server):
    client = server.client

    def search(expected, body, kind="subjects", **options):
        found = client.status(200, "POST", f"/v0/search/{kind}?limit=100", body, **options)
        assert ([item["id"] for item in found["data"]], found["total"], found["limit"]) == (expected, len(expected), 20), (
            f"search {body}"
        )

    wait_for_search(server)
    search([7], {"keyword": "A&B"})
    search([8], {"keyword": "bo"})
    search([], {"keyword": "locked"})
    search([], {"keyword": "adult"})
    search([3], {"keyword": "adult"}, token="token")
    search([], {"keyword": "adult", "filter": {"nsfw": False}}, token="token")
    search([8], {"filter": {"type": [1, 3]}, "sort": "rank"})
    search([7], {"filter": {"tag": ["tag"], "air_date": [">=2008-01-01"], "rating": [">8"]}})
    search([7], {"keyword": "l"}, "characters")
    search([7], {"filter": {"career": ["seiyu", "writer"]}}, "persons")
    for body in ({"sort": "x"}, {"filter": {"rank": ["5"]}}, {"filter": []}, {"keyword": 1}, "[", "[]"):
        client.status(400, "POST", "/v0/search/subjects", body)


def test_rules_for_all_routes(server):
    client = server.client
    for agent in (None, "undici", "python-requests/2.3", "Go-http-client/1.1", "open-ani/ani/4.8.1", "open-ani/ani/x"):
        client.status(403, "GET", "/v0/subjects/7", agent=agent)
    client.status(200, "GET", "/v0/subjects/7", agent="open-ani/ani/4.8.2")
    status, headers, body = client("GET", "/v0/subjects/0?a=1", Cf_Ray="8abc", Origin="https://example.com")
    assert body == {
        "title": "Bad Request",
        "details": {"path": "/v0/subjects/0", "method": "GET", "query_string": "a=1"},
        "request_id": "8abc",
        "description": '"0" is not a valid ID',
    }, "an error"
    assert (headers["Access-Control-Allow-Origin"], headers["x-server-version"] is None) == ("*", False), "its headers"
    assert client.status(404, "DELETE", "/v0/subjects/7")["title"] == "Not Found", "another method"
    assert client("OPTIONS", "/v0/subjects/7", Origin="https://example.com")[0] == 204, "a preflight request"
    assert client("GET", "/v0/subjects/7")[1]["Cache-Control"] == "public, max-age=3600", "the cache header"
    for character in "'\"\\;%-":
        client.status(400, "GET", f"/v0/subjects?type=1{urlquote(character)}--")


def urlquote(text):
    return "".join(f"%{byte:02X}" for byte in text.encode())


def test_writes_change_rows_and_send_messages_to_the_timeline(folder, database):
    port = free_port()
    broker = Node(folder / "broker", {"kafka.listen": f"127.0.0.1:{port}"})
    broker.run("log", "topic", "create", "timeline")
    broker.start()
    server = APIServer(folder / "server.log", database.fill(), KAFKA_BROKER=f"127.0.0.1:{port}").start()
    check_writes(server.client, database.sql)
    check_timeline(port)
    server.stop()
    broker.stop()


def check_timeline(port):
    """The messages that `check_writes` has sent."""
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": f"127.0.0.1:{port}", "group.id": "test", "auto.offset.reset": "earliest"}
    )
    consumer.subscribe(["timeline"])
    messages = []
    deadline = time.monotonic() + PATIENCE
    while len(messages) < 4 and time.monotonic() < deadline:
        message = consumer.poll(1)
        if message and not message.error():
            messages.append((message.key(), json.loads(message.value())))
    consumer.close()
    assert [message["op"] for _, message in messages] == ["subject", "progressEpisode", "subject", "progressSubject"], (
        "operations"
    )
    assert {key for key, _ in messages} == {b"7"}, "keys"
    assert {key: value for key, value in messages[3][1]["message"].items() if key != "createdAt"} == {
        "uid": 7,
        "subject": {"id": 8, "type": 1, "eps": 0, "volumes": 12},
        "collect": {"epsUpdate": 0, "volsUpdate": 3},
        "source": 5,
    }, "progress"


def test_two_servers_share_the_limit_on_requests(folder, database):
    database.fill()
    env = {"REDIS_URI": Redis(folder / "redis").start().url, "RATE_LIMIT_COUNT": 5}
    clients = [APIServer(folder / f"{name}.log", database, **env).start().client for name in ("first", "second")]
    assert [clients[number % 2]("GET", "/v0/subjects/7")[0] for number in range(7)] == [200] * 5 + [429] * 2
    clients[0].status(200, "GET", "/v0/subjects/7", X_Forwarded_For="192.0.2.1")
    clients[0].status(200, "GET", "/v0/subjects/7", token="token")


def test_health_is_on_the_port_of_the_api_and_metrics_are_on_another(folder, database):
    admin = free_port()
    server = APIServer(folder / "server.log", database.fill(), ADMIN_ADDR=f"127.0.0.1:{admin}").start()
    server.process.wait_until("the server to be ready", lambda: server.client("GET", "/readyz", agent=None)[0] == 200)
    server.client.status(404, "GET", "/metrics")
    assert b'server="catalogue"' in get(admin, "/metrics")


def test_no_read_fails_and_no_change_is_lost_while_two_servers_behind_nginx_are_killed_in_turn(folder, database):
    database.fill().sql(*ADD_USERS)
    servers = [APIServer(folder / f"{name}.log", database).start() for name in ("first", "second")]
    balancer = Balancer(folder, {"bangumi": [f"127.0.0.1:{server.port}" for server in servers]}).ports["bangumi"]
    # nginx cannot know that these POST requests may be repeated.
    with writing(balancer, [7, 8], retries="POST") as writers:
        for server in servers:
            wait_for_changes(writers)
            server.kill()
            wait_for_changes(writers)
            server.start()
    rows = database.sql(
        "SELECT interest_uid, interest_subject_id, interest_type, interest_rate FROM chii_subject_interests ORDER BY 1, 2"
    )
    assert rows == [
        (str(writer.user), str(subject), str(change["type"]), str(change["rate"]))
        for writer in writers
        for subject, change in sorted(writer.collections.items())
    ]
    assert database.sql(WRONG_COUNTERS) == []

"""Limits of Bangumi's API: those of the columns, in every place of the tables, and those that bound the work of a request."""

import pytest

from ..capture.node import CaptureNode
from ..harness import free_port, wait
from .servers import APIServer, BangumiNode, Client
from .steps import error, get, patch, post

# The types of Bangumi's own database. MyISAM cannot undo the first changes of a request.
COLUMNS = [
    "ALTER TABLE chii_tag_neue_index MODIFY tag_name varchar(30) COLLATE utf8mb3_unicode_ci NOT NULL, ENGINE=MyISAM",
    "ALTER TABLE chii_subject_interests CONVERT TO CHARACTER SET utf8mb3",
    "ALTER TABLE chii_subject_interests MODIFY interest_ep_status mediumint unsigned NOT NULL DEFAULT 0",
    "ALTER TABLE chii_index MODIFY idx_title varchar(80) NOT NULL",
]
COLLECTION = "/v0/users/-/collections/8"
REFUSED = [
    (COLLECTION, {"tags": ["字" * 31]}, "tag_name holds at most 30 characters"),
    (COLLECTION, {"tags": ["a😀"]}, "tag_name cannot hold the character 😀"),
    (COLLECTION, {"tags": ["refused"], "comment": "😀"}, "interest_comment cannot hold the character 😀"),
    (COLLECTION, {"ep_status": 2**24}, "interest_ep_status holds numbers from 0 to 16777215"),
    ("/v0/indices", {"title": "x" * 81}, "idx_title holds at most 80 characters"),
]


def check_columns(client):
    for path, body, reason in REFUSED:
        assert client.status(400, "POST", path, body, token="token")["description"] == f"invalid value: the column {reason}"
    client.status(202, "POST", COLLECTION, {"tags": ["字" * 30], "ep_status": 2**24 - 1}, token="token")
    client.status(200, "POST", "/v0/indices", {"title": "😀" * 80}, token="token")


def test_columns_of_mysql(folder, database):
    database.fill().sql(*COLUMNS)
    server = APIServer(folder / "server.log", database).start()
    check_columns(server.client)
    assert database.sql("SELECT tag_name FROM chii_tag_neue_index") == [("字" * 30,)], "refused requests leave no rows"
    database.sql("ALTER TABLE chii_index MODIFY idx_title varchar(81) NOT NULL")
    server.client.status(200, "POST", "/v0/indices", {"title": "x" * 81}, token="token")
    server.stop()


def test_columns_of_an_imported_dump_and_their_export(folder, database):
    database.fill().sql(*COLUMNS)
    (folder / "dump.sql").write_bytes(database.dump())
    node = BangumiNode(folder / "node")
    node.import_dumps(folder / "dump.sql")
    check_columns(node.start().client)
    node.stop()
    export = node.run("bangumi", "export", "--data", node.data, text=False).stdout
    database.load(export)
    assert "no table chii_typo" in node.run("bangumi", "export", "--data", node.data, "chii_typo", code=65).stderr
    assert database.sql("SELECT idx_title FROM chii_index ORDER BY idx_id DESC LIMIT 1") == [("😀" * 80,)]


def test_an_export_stops_at_a_value_that_the_server_would_change(folder, database):
    database.fill().sql(
        "ALTER TABLE chii_person_fields MODIFY prsn_cat enum('prsn','crt') NOT NULL",
        "INSERT INTO chii_person_fields (prsn_id, prsn_cat) VALUES (0, 'crt'), (2, 'invalid')",
    )
    (folder / "dump.sql").write_bytes(database.dump())
    node = BangumiNode(folder / "node")
    node.import_dumps(folder / "dump.sql")
    export = node.run("bangumi", "export", "--data", node.data, text=False).stdout
    database.load(export)
    assert database.sql("SELECT prsn_cat FROM chii_person_fields ORDER BY prsn_id") == [("crt",), ("",)], (
        "a lenient server's rows"
    )
    database.sql("ALTER TABLE chii_index MODIFY idx_title varchar(4) NOT NULL")
    with pytest.raises(AssertionError, match="Data too long for column 'idx_title'"):
        database.load(export)


def test_columns_of_captured_tables(folder, database):
    database.fill().sql(*COLUMNS)
    client = Client(free_port())
    node = CaptureNode(folder, database.mysql, ["bangumi.*"], {"bangumi.http.listen": f"127.0.0.1:{client.port}"})
    node.start_streaming()
    node.stop()
    node.settings = {name: value for name, value in node.settings.items() if not name.startswith("canal.")}
    node.start()
    node.run("bangumi", "take-over", "--accept-loss")
    node.wait_until("the node to be ready", node.is_ready)
    check_columns(client)
    node.stop()


def too_long(name, count):
    return error(f"{name} has more than {count} characters")


def test_lengths_and_counts_are_checked_before_the_work(world):
    # Normalizing these would take seconds.
    marks = "a" + "\u0301" * 20_000 + "\u0316" * 20_000
    search, collection = "search/subjects", "users/-/collections/8"
    scenarios = [
        ("A comment", post(collection, {"comment": marks}, 400, too_long("comment", 380), token="u")),
        ("A tag", post(collection, {"tags": [marks]}, 400, too_long("tags", 255), token="u")),
        ("A description", post("indices", {"description": marks}, 400, too_long("description", 20_000), token="u")),
        (
            "Episodes",
            patch(
                f"{collection}/episodes",
                {"episode_id": [1] * 10_001},
                400,
                error("episode_id has more than 10000 values"),
                token="u",
            ),
        ),
        ("A keyword", post(search, {"keyword": "a" * 512}), post(search, {"keyword": marks}, 400, too_long("keyword", 512))),
        (
            "Conditions",
            post(search, {"filter": {"rank": [">0"] * 20}}),
            post(search, {"filter": {"rank": [">0"] * 21}}, 400, error("rank has more than 20 values")),
            post(search, {"filter": {"rank": [">0"] * 100_000}}, 400, error("the body has more than 16384 values")),
        ),
        ("A platform", get(f"subjects?type=4&platform={'a' * 256}", 400, error("platform is too long"))),
        (
            "An offset",
            post(f"{search}?offset={2**31 - 1}", {}, 200, {"data": []}),
            post(f"{search}?offset={2**63 - 1}", {}, 400, error("offset must be at most 2147483647")),
        ),
    ]
    world.check({"Limits": scenarios})


def test_a_long_list_is_scanned_once_for_its_pages(folder, database):
    count = 50_050
    numbers = f"WITH RECURSIVE ids (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids WHERE id < {count})"
    database.fill().sql(
        "DELETE FROM chii_subjects",
        "DELETE FROM chii_subject_fields",
        f"SET cte_max_recursion_depth = {count}",
        f"INSERT INTO chii_subjects (subject_id, subject_type_id, field_infobox) {numbers} "
        "SELECT id, 4, concat(repeat('x', 50), '[PC]') FROM ids",
        "INSERT INTO chii_subject_fields (field_sid) SELECT subject_id FROM chii_subjects",
    )
    (folder / "dump.sql").write_bytes(database.dump())
    # With the address of a search server, no readers are busy building an index.
    node = BangumiNode(folder / "node", {"bangumi.search_url": f"http://127.0.0.1:{free_port()}"})
    node.import_dumps(folder / "dump.sql")
    node.start()

    def cost(offset):
        before = node.cpu_nanoseconds("reader")
        page = node.client.status(200, "GET", f"/v0/subjects?type=4&platform=pc&limit=2&offset={offset}")
        assert page["total"] == count
        assert [subject["id"] for subject in page["data"]] == list(range(1, count + 1))[offset : offset + 2]
        return node.cpu_nanoseconds("reader") - before

    assert cost(0) > cost(2) + cost(30_000) + cost(49_998)
    for offset in (49_999, count - 1, count):
        cost(offset)
    node.stop()


def test_searches_run_on_threads_of_their_own(world):
    before = world.node.cpu_nanoseconds("search-")
    world.client.status(200, "POST", "/v0/search/subjects", {})
    assert world.node.cpu_nanoseconds("index-") > 0, "another thread has built the indexes"
    wait("their time to grow", lambda: world.node.cpu_nanoseconds("search-") > before)

"""Bangumi's API on a MySQL database and on the log: the same requests must have the same responses, and leave the same rows.

The rows are those of database.py, or those of --bangumi-sample.
"""

import random
import time

import pytest

from ..harness.clock import WrongClock
from ..harness.postgres import Postgres
from .checks import check_reads, check_writes
from .servers import APIServer, BangumiNode, Client

# The log gives these numbers again after the last row was removed. Nobody sees them.
INTERNAL_IDS = {"varve_row", "prsn_clt_id", "idx_clt_id"}
# Parameters that are wrong in different ways.
MALFORMED = ["0", "-1", "a", "4294967296", "%00", "'%20OR%201=1--", "%F0%9F%98%80", "1e3", "%E6%B1%89", "99999999"]


class Clock(WrongClock):
    """A wall clock that stands still, so that a change gets the same time in both servers."""

    # Some changes share their second and others do not. Both cases matter to the order of lists.
    SECONDS_PER_CHANGE = 0.25

    def __init__(self, folder):
        super().__init__(folder, is_stopped=True)
        self.now = int(time.time())
        self.advance()

    def advance(self):
        self.now += self.SECONDS_PER_CHANGE
        self.set(int(self.now))


class TwinClient(Client):
    """Sends each request to both servers, and compares the responses."""

    def __init__(self, on_mysql, on_log, clock):
        self.clients, self.clock = (on_log.client, on_mysql.client), clock

    def __call__(self, method, path, body=None, **options):
        if method != "GET":
            self.clock.advance()
        responses = []
        for client in self.clients:
            status, headers, text = client(method, path, body, **options)
            responses.append(
                (status, {name: headers[name] for name in ("Location", "Cache-Control", "Content-Type")}, client.raw)
            )
        on_log, on_mysql = responses
        assert on_log == on_mysql, f"{method} {path} {body or ''} {options or ''}"
        return status, headers, text


def ids(sql, column, table, count=40):
    return [row[0] for row in sql(f"SELECT DISTINCT {column} FROM {table} ORDER BY RAND(1) LIMIT {count}")]


def reads(sql, rng):
    """Paths of all operations that read, with existing, missing and malformed parameters."""
    subjects, characters, persons = (
        ids(sql, *names)
        for names in (("subject_id", "chii_subjects", 200), ("crt_id", "chii_characters"), ("prsn_id", "chii_persons", 60))
    )
    users = ids(sql, "username", "chii_members", 20) + ["nobody"]
    paths = []
    for kind, values in (("subjects", subjects), ("characters", characters), ("persons", persons)):
        others = {
            "subjects": ["persons", "characters", "subjects"],
            "characters": ["subjects", "persons"],
            "persons": ["subjects", "characters"],
        }[kind]
        for value in values + MALFORMED:
            paths += [f"{kind}/{value}", f"{kind}/{value}/image?type={rng.choice(['small', 'large', 'x'])}"] + [
                f"{kind}/{value}/{other}" for other in others
            ]
    for value in subjects + MALFORMED:
        paths += [
            f"episodes?subject_id={value}&type={rng.choice(['', 0, 1, 3])}&limit={rng.choice([1, 30, 1000])}",
            f"users/-/collections/{value}/episodes",
        ]
    paths += [f"episodes/{value}" for value in ids(sql, "ep_id", "chii_episodes") + MALFORMED]
    for kind in (1, 2, 3, 4, 6):
        for query in (
            "",
            "&sort=rank",
            "&sort=date",
            "&year=2008",
            "&month=4",
            "&cat=1",
            "&cat=1001",
            "&series=true",
            "&platform=PS3",
            "&offset=3&limit=2",
            "&offset=9999",
        ):
            paths.append(f"subjects?type={kind}{query}")
    for value in users + MALFORMED:
        paths += [
            f"users/{value}",
            f"users/{value}/avatar?type=large",
            f"users/{value}/collections/-/characters",
            f"users/{value}/collections/-/persons",
        ]
        paths += [f"users/{value}/collections?{query}" for query in ("limit=100", "type=2", "subject_type=2&offset=1", "type=9")]
        paths += [
            f"users/{value}/collections/{rng.choice(subjects)}",
            f"users/{value}/collections/-/characters/{rng.choice(characters)}",
        ]
    for value in ids(sql, "idx_id", "chii_index") + MALFORMED:
        paths += [f"indices/{value}", f"indices/{value}/subjects?limit=50"]
    for kind, column in (("persons", "person"), ("characters", "character"), ("episodes", "episode")):
        paths += [f"revisions/{kind}/{value}" for value in ids(sql, "rev_id", "chii_rev_history", 60) + MALFORMED]
        paths += [f"revisions/{kind}?{column}_id={value}" for value in ids(sql, "rev_mid", "chii_rev_history", 60) + MALFORMED]
    paths += [f"revisions/subjects/{value}" for value in ids(sql, "rev_id", "chii_subject_revisions") + MALFORMED]
    paths += [
        f"revisions/subjects?subject_id={value}" for value in ids(sql, "rev_subject_id", "chii_subject_revisions") + MALFORMED
    ]
    paths.append("me")
    return [f"/v0/{path}" for path in paths]


def write(rng, known):
    """A random change."""
    subject, episode = rng.choice(known["subjects"]), rng.choice(known["episodes"] or [1])
    tags = rng.sample(["aa", "bb", "Cc", "cC", "汉字", "ｄｄ"], rng.randint(0, 4))
    change = {
        "type": rng.randint(1, 5),
        "rate": rng.randint(0, 10),
        "comment": rng.choice(["", "x", "<&'\">汉"]),
        "tags": tags,
        "private": rng.random() < 0.3,
    }
    change = {name: value for name, value in change.items() if rng.random() < 0.6}
    index = rng.choice(known["indices"] or [1])
    mono = f"/v0/{rng.choice(['characters', 'persons'])}/{rng.choice(known['monos'])}/collect"
    return rng.choice(
        [
            ("POST", f"/v0/users/-/collections/{subject}", change),
            ("POST", f"/v0/users/-/collections/{subject}", change),
            ("PATCH", f"/v0/users/-/collections/{subject}", change),
            ("PUT", f"/v0/users/-/collections/-/episodes/{episode}", {"type": rng.randint(0, 3)}),
            (
                "PATCH",
                f"/v0/users/-/collections/{subject}/episodes",
                {"episode_id": rng.sample(known["episodes"], min(3, len(known["episodes"]))), "type": 2},
            ),
            ("POST", mono, None),
            ("DELETE", mono, None),
            ("POST", f"/v0/indices/{index}/collect", None),
            ("DELETE", f"/v0/indices/{index}/collect", None),
            ("POST", "/v0/indices", {"title": rng.choice(["", "t"]), "description": "d"}),
            ("PUT", f"/v0/indices/{index}", {"title": "new"}),
            ("POST", f"/v0/indices/{index}/subjects", {"subject_id": subject, "sort": rng.randint(0, 9), "comment": "c"}),
            ("DELETE", f"/v0/indices/{index}/subjects/{subject}", None),
        ]
    )


def compare_tables(sql, node):
    """Compares all rows of the tables that the log has."""
    tables = node.tables("catalogue")
    for (name,) in tables.execute(
        "SELECT mirror FROM varve_canal_tables WHERE is_current = 1 AND mirror <> '' ORDER BY mirror"
    ).fetchall():
        columns = [row[1] for row in tables.execute(f"PRAGMA table_info({name})") if row[1] not in INTERNAL_IDS]
        expressions = ", ".join(
            f"HEX({column})" if column == "rev_text" else f"{column} + 0e0" if column == "ep_sort" else column
            for column in columns
        )
        expected = sorted(
            tuple({None: "", "0000": "0"}.get(value, value) for value in row) for row in sql(f"SELECT {expressions} FROM {name}")
        )
        found = []
        for row in tables.execute(f"SELECT {', '.join(columns)} FROM {name}"):
            found.append(
                tuple(
                    ""
                    if value is None
                    else value.hex().upper()
                    if isinstance(value, bytes)
                    else f"{value:g}"
                    if isinstance(value, float)
                    else str(value)
                    for value in row
                )
            )
        assert sorted(found) == expected, f"the table {name} with the columns {columns}"


@pytest.fixture
def compare_responses(folder, database, long, pytestconfig):
    """A function that gives a node the rows of the database, and sends the same requests to it and to a server on MySQL."""
    option, sql = pytestconfig.option, database.sql
    token = option.bangumi_token or ("a_development_access_token" if option.bangumi_sample else "token")
    rng = random.Random(1 if option.seed is None else option.seed)

    def numbers(column, table):
        return [int(value) for value in ids(sql, column, table)]

    def compare_responses(node):
        dump = folder / "dump.sql"
        if option.bangumi_sample:
            dump.write_bytes(option.bangumi_sample.read_bytes())
            database.load(dump.read_bytes())
        else:
            dump.write_bytes(database.fill().dump())
        node.import_dumps(dump)
        clock = Clock(folder)
        client = TwinClient(
            APIServer(folder / "server.log", database, **clock.environment).start(), node.start(env=clock.environment), clock
        )
        if not option.bangumi_sample:
            check_reads(client)
            check_writes(client, sql)
        for path in reads(sql, rng):
            client("GET", path, token=rng.choice([None, token]))
        known = {
            "subjects": numbers("subject_id", "chii_subjects"),
            "episodes": numbers("ep_id", "chii_episodes"),
            "monos": numbers("crt_id", "chii_characters"),
        }
        for _ in range(option.bangumi_requests or (300 if long else 100)):
            client(*write(rng, known | {"indices": numbers("idx_id", "chii_index")}), token=token)
        for path in reads(sql, rng):
            client("GET", path, token=token)

    return compare_responses


def test_the_log_and_mysql_have_the_same_responses_and_rows(folder, database, compare_responses):
    node = BangumiNode(folder / "node")
    compare_responses(node)
    compare_tables(database.sql, node)
    node.stop()
    node.verify_replay()


def test_the_log_with_tables_in_postgres_and_mysql_have_the_same_responses(folder, compare_responses):
    with Postgres(folder / "postgres", settings={"max_connections": 200}) as postgres:
        node = BangumiNode(
            folder / "node", {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
        )
        compare_responses(node)
        node.stop()
        node.verify_replay()

"""Bangumi's API on a MySQL database and on the log: the same requests must have the same responses, and leave the same rows.

Usage: catalogue_modes.py PROGRAM [--seed NUMBER] [--requests NUMBER] [--token TOKEN] [--postgres] [DUMP...]

Without dumps, the database is the small one of catalogue.py.
"""

import argparse
import glob
import json
import os
import random
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import time

from catalogue import Client, check_reads, check_writes, create_tables
from catalogue_openapi import Description, check_page, compare, fetch
from postgres import Postgres
from workers import Service, expect
from workload import ROOT, Server, free_port

# The log gives these numbers again after the last row was removed. Nobody sees them.
INTERNAL_IDS = {"varve_row", "prsn_clt_id", "idx_clt_id"}
# Parameters that are wrong in different ways.
MALFORMED = ["0", "-1", "a", "4294967296", "%00", "'%20OR%201=1--", "%F0%9F%98%80", "1e3", "%E6%B1%89", "99999999"]


class TwinClient(Client):
    """Sends each request to both servers, and compares the responses."""

    def __init__(self, port, other):
        super().__init__(port)
        self.other = Client(other)

    def __call__(self, method, path, body=None, **options):
        if method != "GET":
            # Both changes get the same time, in seconds.
            while time.time() % 1 > 0.8:
                time.sleep(0.01)  # lint:allow-sleep: waits for a time of the clock
        responses = []
        for client, send in ((self.other, self.other), (self, super().__call__)):
            status, headers, text = send(method, path, body, **options)
            responses.append((status, {name: headers[name] for name in ("Location", "Cache-Control", "Content-Type")}, client.raw))
        if responses[0] != responses[1]:
            raise SystemExit(f"{method} {path} {body or ''} {options or ''}\nlog:   {responses[0]}\nMySQL: {responses[1]}")
        return status, headers, text


def ids(sql, column, table, count=40):
    return [row[0] for row in sql(f"SELECT DISTINCT {column} FROM {table} ORDER BY RAND(1) LIMIT {count}")]


def reads(sql, rng):
    """Paths of all operations that read, with existing, missing and malformed parameters."""
    subjects, characters, persons = (ids(sql, *names) for names in (
        ("subject_id", "chii_subjects", 200), ("crt_id", "chii_characters"), ("prsn_id", "chii_persons", 60)))
    users = ids(sql, "username", "chii_members", 20) + ["nobody"]
    paths = []
    for kind, values in (("subjects", subjects), ("characters", characters), ("persons", persons)):
        others = {"subjects": ["persons", "characters", "subjects"], "characters": ["subjects", "persons"], "persons": ["subjects", "characters"]}[kind]
        for value in values + MALFORMED:
            paths += [f"{kind}/{value}", f"{kind}/{value}/image?type={rng.choice(['small', 'large', 'x'])}"] + [f"{kind}/{value}/{other}" for other in others]
    for value in subjects + MALFORMED:
        paths += [f"episodes?subject_id={value}&type={rng.choice(['', 0, 1, 3])}&limit={rng.choice([1, 30, 1000])}", f"users/-/collections/{value}/episodes"]
    paths += [f"episodes/{value}" for value in ids(sql, "ep_id", "chii_episodes") + MALFORMED]
    for kind in (1, 2, 3, 4, 6):
        for query in ("", "&sort=rank", "&sort=date", "&year=2008", "&month=4", "&cat=1", "&cat=1001", "&series=true", "&platform=PS3", "&offset=3&limit=2", "&offset=9999"):
            paths.append(f"subjects?type={kind}{query}")
    for value in users + MALFORMED:
        paths += [f"users/{value}", f"users/{value}/avatar?type=large", f"users/{value}/collections/-/characters", f"users/{value}/collections/-/persons"]
        paths += [f"users/{value}/collections?{query}" for query in ("limit=100", "type=2", "subject_type=2&offset=1", "type=9")]
        paths += [f"users/{value}/collections/{rng.choice(subjects)}", f"users/{value}/collections/-/characters/{rng.choice(characters)}"]
    for value in ids(sql, "idx_id", "chii_index") + MALFORMED:
        paths += [f"indices/{value}", f"indices/{value}/subjects?limit=50"]
    for kind, column in (("persons", "person"), ("characters", "character"), ("episodes", "episode")):
        paths += [f"revisions/{kind}/{value}" for value in ids(sql, "rev_id", "chii_rev_history", 60) + MALFORMED]
        paths += [f"revisions/{kind}?{column}_id={value}" for value in ids(sql, "rev_mid", "chii_rev_history", 60) + MALFORMED]
    paths += [f"revisions/subjects/{value}" for value in ids(sql, "rev_id", "chii_subject_revisions") + MALFORMED]
    paths += [f"revisions/subjects?subject_id={value}" for value in ids(sql, "rev_subject_id", "chii_subject_revisions") + MALFORMED]
    paths.append("me")
    return [f"/v0/{path}" for path in paths]


def write(sql, rng, known):
    """A random change."""
    subject, episode = rng.choice(known["subjects"]), rng.choice(known["episodes"] or [1])
    tags = rng.sample(["aa", "bb", "Cc", "cC", "汉字", "ｄｄ"], rng.randint(0, 4))
    change = {"type": rng.randint(1, 5), "rate": rng.randint(0, 10), "comment": rng.choice(["", "x", "<&'\">汉"]), "tags": tags, "private": rng.random() < 0.3}
    change = {name: value for name, value in change.items() if rng.random() < 0.6}
    index = rng.choice(known["indices"] or [1])
    mono = f"/v0/{rng.choice(['characters', 'persons'])}/{rng.choice(known['monos'])}/collect"
    return rng.choice([
        ("POST", f"/v0/users/-/collections/{subject}", change), ("POST", f"/v0/users/-/collections/{subject}", change),
        ("PATCH", f"/v0/users/-/collections/{subject}", change),
        ("PUT", f"/v0/users/-/collections/-/episodes/{episode}", {"type": rng.randint(0, 3)}),
        ("PATCH", f"/v0/users/-/collections/{subject}/episodes", {"episode_id": rng.sample(known["episodes"], min(3, len(known["episodes"]))), "type": 2}),
        ("POST", mono, None), ("DELETE", mono, None), ("POST", f"/v0/indices/{index}/collect", None), ("DELETE", f"/v0/indices/{index}/collect", None),
        ("POST", "/v0/indices", {"title": rng.choice(["", "t"]), "description": "d"}), ("PUT", f"/v0/indices/{index}", {"title": "new"}),
        ("POST", f"/v0/indices/{index}/subjects", {"subject_id": subject, "sort": rng.randint(0, 9), "comment": "c"}),
        ("DELETE", f"/v0/indices/{index}/subjects/{subject}", None),
    ])


def compare_tables(sql, data):
    """Compares all rows of the tables that the log has."""
    tables = sqlite3.connect(f"file:{sorted(glob.glob(f'{data}/projections/catalogue/*.sqlite'))[-1]}?mode=ro", uri=True)
    compared = 0
    for (name,) in tables.execute("SELECT mirror FROM varve_canal_tables WHERE is_current = 1 AND mirror <> '' ORDER BY mirror").fetchall():
        columns = [row[1] for row in tables.execute(f"PRAGMA table_info({name})") if row[1] not in INTERNAL_IDS]
        expressions = ", ".join(f"HEX({column})" if column == "rev_text" else f"{column} + 0e0" if column == "ep_sort" else column for column in columns)
        expected = sorted(tuple({None: "", "0000": "0"}.get(value, value) for value in row) for row in sql(f"SELECT {expressions} FROM {name}"))
        found = []
        for row in tables.execute(f"SELECT {', '.join(columns)} FROM {name}"):
            found.append(tuple("" if value is None else value.hex().upper() if isinstance(value, bytes) else f"{value:g}" if isinstance(value, float) else str(value) for value in row))
        if sorted(found) != expected:
            wrong = [pair for pair in zip(expected, sorted(found)) if pair[0] != pair[1]][:2]
            raise SystemExit(f"the table {name} differs: {len(expected)} and {len(found)} rows, {columns}, {wrong}")
        compared += len(expected)
    return compared


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("program")
    parser.add_argument("dumps", nargs="*")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--requests", type=int, default=300)
    parser.add_argument("--token", default="token")
    parser.add_argument("--postgres", action="store_true", help="keep the tables of the log in PostgreSQL instead of SQLite")
    options = parser.parse_args()
    program, folder = os.path.abspath(options.program), tempfile.mkdtemp(prefix="varve-catalogue-modes-")
    server, ports, data = Server("mysql-8.0", f"{folder}/mysql", []), [free_port(), free_port()], f"{folder}/data"
    limit = "1000000"
    is_ready = lambda port: lambda: subprocess.run(["curl", "-s", f"http://127.0.0.1:{port}/"], capture_output=True).returncode == 0
    beside = Service([program, "server"], is_ready(ports[0]), folder, "server")
    alone = Service(
        [program, "serve", "--data", data, "--set", f"admin.listen=unix:{data}.sock", "--set", f"bangumi.http.listen=127.0.0.1:{ports[1]}",
         "--set", f"bangumi.requests.maximum={limit}"], is_ready(ports[1]), folder, "node")

    def sql(query):
        with server.connect(database="bangumi", conv={}) as connection, connection.cursor() as cursor:
            cursor.execute(query)
            return list(cursor.fetchall())

    rng = random.Random(options.seed)
    store = []
    postgres = Postgres() if options.postgres else None
    if postgres:
        store = ["--set", "projections.store=postgres", "--set", f"projections.postgres.connection={postgres.address}"]
        alone.command += store
    try:
        server.start()
        dumps = options.dumps
        if dumps:
            with server.connect() as connection, connection.cursor() as cursor:
                cursor.execute("CREATE DATABASE bangumi CHARACTER SET utf8mb4")
            text = b"\n".join(open(name, "rb").read() for name in dumps)
            command = ["mariadb", f"--socket={server.folder}/socket", "--user=root", "--default-character-set=utf8mb4", "bangumi"]
            subprocess.run(command, input=text, check=True)
        else:
            with server.connect() as connection, connection.cursor() as cursor:
                create_tables(cursor)
            dumps = [f"{folder}/dump.sql"]
            with open(dumps[0], "wb") as file:
                subprocess.run([f"{ROOT}/.peers/mysql-9/bin/mysqldump", f"--socket={server.folder}/socket", "--user=root", "--single-transaction", "bangumi"], stdout=file, check=True)
        subprocess.run([program, "catalogue", "import", *dumps, "--data", data, *store], check=True)
        alone.start()
        beside.start(MYSQL_DSN=f"mysql://root@127.0.0.1:{server.port}/bangumi", HTTP_PORT=str(ports[0]), RATE_LIMIT_COUNT=limit)
        document = json.loads(fetch(f"http://127.0.0.1:{ports[1]}/openapi.json")[0])
        expect("differences of the description", compare(Description(document).facts) + check_page(f"http://127.0.0.1:{ports[1]}/docs"), 0)
        client = TwinClient(*ports)
        if not options.dumps:
            check_reads(client)
            check_writes(client, sql)
        for path in reads(sql, rng):
            client("GET", path, token=rng.choice([None, options.token]))
        known = {name: [int(value) for value in ids(sql, *source)] for name, source in {
            "subjects": ("subject_id", "chii_subjects"), "episodes": ("ep_id", "chii_episodes"), "indices": ("idx_id", "chii_index"),
            "monos": ("crt_id", "chii_characters")}.items()}
        for _ in range(options.requests):
            method, path, body = write(sql, rng, known)
            client(method, path, body, token=options.token)
            known["indices"] = [int(value) for value in ids(sql, "idx_id", "chii_index")]
        for path in reads(sql, rng):
            client("GET", path, token=options.token)
        rows = 0 if postgres else compare_tables(sql, data)
        alone.process.terminate()
        expect("the exit code", alone.process.wait(30), 0)
        subprocess.run([program, "replay", "--verify", "--projection", "catalogue", "--data", data, *store], check=True, capture_output=True)
        print(f"{client.count} requests have the same responses from MySQL and from the log" + (f", and left {rows} equal rows" if rows else ""))
        shutil.rmtree(folder)
    except BaseException:
        print(f"FAILED: files in {folder}", file=sys.stderr)
        raise
    finally:
        for process in (beside.process, alone.process, server.process):
            if process and process.poll() is None:
                process.kill()
        if postgres:
            postgres.stop()


if __name__ == "__main__":
    main()

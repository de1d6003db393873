"""The work for one event, as counts: in a replay, in a guard's round, and in a read of its row."""

import collections
import contextlib
import http.client
import json
import math
import os
import sqlite3
import struct

import pytest

from ..harness import Node
from ..harness.clock import compile_library
from ..harness.process import PROFILE_FOLDER
from .http_client import ports

EVENTS = 50_000
# Steps of SQLite, calls of malloc, syncs, and wakeups of another thread.
Work = collections.namedtuple("Work", "steps allocations syncs wakeups")
TABLE = """
create table accounts (id text primary key, owner text not null, cents integer not null check (cents >= 0));
-- @on * (id text, owner text, cents integer)
insert into accounts values (:id, :owner, :cents) on conflict (id) do update set cents = accounts.cents + :cents;
"""


def value(number):
    return {"id": str(number % 1000), "owner": f"a person with the number {number % 1000}", "cents": 1}


@pytest.fixture(scope="module")
def node(module_folder):
    (module_folder / "work").write_bytes(bytes(32))
    with Node(module_folder, ports() | {"access.anonymous": "manage"}) as node:
        node.start(env={"LD_PRELOAD": compile_library(module_folder, "count_work"), "WORK_FILE": module_folder / "work"})
        node.run("log", "topic", "create", "payments")
        node.run("log", "append", "payments", input="".join(json.dumps(value(number)) + "\n" for number in range(EVENTS)))
        yield node
        node.stop()


def declare(node, name, text):
    (node.folder / f"{name}.sql").write_text(text)
    node.run("projections", "apply", f"{name}.sql")


def check_work(node, action, count, **limits):
    """The node's background work can only add to the counts, so the least of three attempts is taken."""

    def counts():
        return struct.unpack("4q", (node.folder / "work").read_bytes())

    def attempt():
        before = counts()
        action()
        return [(new - old) / count for old, new in zip(before, counts())]

    work = Work(*map(min, zip(*(attempt() for _ in range(3)))))
    # The quick build leaves many values on the heap that the optimizer keeps in registers.
    if PROFILE_FOLDER.endswith("quick"):
        limits["allocations"] = math.inf
    assert all(found <= limit for found, limit in zip(work, Work(**limits))), work
    return work


def query(node, name, sql):
    with contextlib.closing(sqlite3.connect(f"file:{node.data}/projections/{name}/{name}.sqlite?mode=ro", uri=True)) as tables:
        return tables.execute(sql).fetchall()


def test_a_replay_takes_one_statement_for_an_event(node):
    declare(node, "replayed", "-- @from payments" + TABLE)
    limits = {"steps": 1.05, "allocations": 8, "syncs": 0.002, "wakeups": 0.02}
    assert check_work(node, lambda: node.run("replay", "--projection=replayed"), EVENTS, **limits).steps >= 1
    assert query(node, "replayed", "select count(*), sum(cents) from accounts") == [(1000, EVENTS)]


def test_a_build_creates_the_indexes_of_queries_last(node):
    text = """-- @from payments
create table accounts (id integer primary key, owner text not null, rank integer not null, cents integer not null);
create index by_cents on accounts (cents);
create index by_rank on accounts (rank);
create unique index by_owner on accounts (owner);
-- @on * (id text, owner text, cents integer)
insert into accounts values (cast(:id as integer), :owner, cast(:id as integer), 0) on conflict (id) do nothing;
update accounts set cents = cents + :cents where rank = cast(:id as integer);
"""
    declare(node, "indexed", text)
    indexes = query(node, "indexed", "select name from sqlite_schema where name like 'by%' order by rowid")
    assert indexes == [("by_rank",), ("by_owner",), ("by_cents",)]
    assert query(node, "indexed", f"select count(*) from accounts indexed by by_cents where cents = {EVENTS // 1000}") == [
        (1000,)
    ]
    node.run("replay", "--verify", "--projection=indexed")


def test_a_node_creates_an_index_again_that_a_power_cut_has_taken_back(folder):
    def has_index():
        return query(node, "cut", "select 1 from sqlite_schema where name = 'by_cents'")

    with Node(folder, ports()).start() as node:
        node.run("log", "topic", "create", "payments")
        node.run("log", "append", "payments", input="".join(json.dumps(value(number)) + "\n" for number in range(5000)))
        declare(node, "cut", "-- @from payments" + TABLE.replace("-- @on", "create index by_cents on accounts (cents);\n-- @on"))
        node.kill()
        # The end of SQLite's write-ahead log has not been synced.
        [journal] = node.data.glob("projections/cut/*.sqlite-wal")
        while has_index():
            os.truncate(journal, journal.stat().st_size - 4096)
        node.start().wait_until("the index", has_index)
        assert query(node, "cut", "select count(*) from accounts indexed by by_cents where cents = 5") == [(1000,)]


def test_a_guarded_write_takes_one_sync_and_a_read_no_other_thread(node):
    def send(method, path, body=None):
        for _ in range(100):
            client.request(method, f"/projections/guarded/{path}", body, {"Content-Type": "application/json"})
            response = client.getresponse()
            assert response.status == 200 and response.read()

    declare(node, "guarded", "-- @from guarded guarded" + TABLE)
    with contextlib.closing(http.client.HTTPConnection(node.settings["projections.http.listen"])) as client:
        event = json.dumps({"key": "7", "value": value(7)})
        limits = {"steps": 22, "allocations": 330, "syncs": 1.05, "wakeups": 7}
        assert check_work(node, lambda: send("POST", "events", event), 100, **limits).syncs >= 1
        check_work(node, lambda: send("GET", "tables/accounts/7"), 100, steps=7, allocations=40, syncs=0.05, wakeups=0.5)
    assert query(node, "guarded", "select id, cents from accounts") == [("7", 300)]

"""Clients that try to read more than their rights allow, or to keep others from reading."""

import concurrent.futures
import contextlib
import http.client
import json
import urllib.request

import pytest

from ..admin.api import principals, token
from ..harness import PATIENCE, Node
from ..harness.postgres import Postgres
from .http_client import Items, fetch, ports, put, send
from .stores import ANY_STORE

SETTINGS = {
    "access.tokens": principals(
        admin={"right": "manage"},
        narrow={"right": "read", "topics": ["open"]},
        guest={"projections": {"staff.listed": "sql", "staff.others": "sql", "staff.raised": "tables", "slow": "sql"}},
    )
}
STAFF = """-- @from staff
create table people (id integer primary key, salary integer not null, hidden integer not null);
create index by_salary on people (salary);
create view listed as select id, salary from people where hidden = 0;
create view others as select id, salary from people p
where not exists (select 1 from people h where h.id = p.id and h.hidden = 1);
create view raised as select id, salary, salary + 9223372036854775807 as total from others;
-- @on * (id integer, salary integer, hidden integer)
insert into people values (:id, :salary, :hidden) on conflict do nothing;
"""
COPY = """-- @from {source} expiring compacted
-- @changes t
{errors}
create table t (id text primary key);
-- @on {event}
insert into t values (:id) on conflict do nothing;
"""
RESERVED = {"source": "varve.access protobuf", "event": "varve.access.PrincipalAdded.v1 (name text as id)"}


@pytest.fixture(scope="module", params=["sqlite", "postgres"])
def node(request, module_folder):
    settings = ports() | SETTINGS
    with contextlib.ExitStack() as stack:
        if request.param == "postgres":
            server = stack.enter_context(Postgres(module_folder / "server", settings={"fsync": "off"}))
            settings |= {"projections.store": "postgres", "projections.postgres.connection": server.address}
        node = stack.enter_context(Node(module_folder / request.param, settings)).start()
        node.run("access", "add", "secret", "--right=read")
        for topic, events in [
            ("staff", '{"id":1,"salary":0,"hidden":0}\n{"id":2,"salary":900,"hidden":1}\n'),
            ("open", '{"id":"a"}\n'),
        ]:
            node.run("log", "topic", "create", topic)
            node.run("log", "append", topic, input=events)
        (node.folder / "staff.sql").write_text(STAFF)
        node.run("projections", "apply", "staff.sql")
        (node.folder / "token").touch(0o600)
        (node.folder / "token").write_text(token("admin"))
        yield node


def declare(node, name, source="open", event="* (id text)", errors="", code=0):
    (node.folder / f"{name}.sql").write_text(COPY.format(source=source, event=event, errors=errors))
    return node.run("projections", "apply", f"{name}.sql", "--accept-loss", code=code).stderr


def assert_denied(node, *arguments):
    node.run(*arguments, f"--node=http://127.0.0.1:{node.admin_port}", "--token-file=token", code=77)


def query(node, sql, status=200, **parameters):
    return fetch(node, "/staff/sql", status=status, user="guest", body={"sql": sql, "parameters": parameters})


def test_an_overflow_reveals_no_hidden_row(node):
    for view in ("listed", "others"):
        probe = f"select count(*) as n from {view} where salary >= 0 and salary < 9999 and salary + {2**63 - 1} > 0"
        assert query(node, probe)["rows"] == [{"n": 1}]
    assert fetch(node, "/staff/tables/raised", {"salary.gt": 899, "total.gt": 0}, user="guest")["rows"] == []


def test_a_view_is_not_computed_on_an_event_loop_for_a_lookup_by_key(node):
    rows = ", ".join(f"({number})" for number in range(220))
    view = f"""create view costly as with n (v) as (values {rows})
    select id, (select count(*) from n a, n b, n c where a.v + b.v > c.v) as total from t;"""
    declare(node, "computed", errors=view)
    fetch(node, "/computed/tables/t/a", {"_after": "open-0@1", "_wait": "30s"})
    on_loops, in_all = node.cpu_nanoseconds("varve-loop"), node.cpu_nanoseconds("")
    with send(node, "/computed/tables/costly/a") as response:
        assert response.status == 200 or b"too_slow" in response.read()
    if "projections.store" not in node.settings:
        assert node.cpu_nanoseconds("varve-loop") - on_loops < (node.cpu_nanoseconds("") - in_all) / 2


@ANY_STORE
def test_a_website_cannot_point_its_name_at_the_port(node):
    host = {"Host": "evil.example"}
    assert fetch(node, "", status=421, user=None, headers=host)["error"]["code"] == "unknown_host"
    assert fetch(node, "", headers=host)["projections"]


@ANY_STORE
def test_decisions_about_tables_need_the_right_on_their_sources(node):
    declare(node, "private", **RESERVED)
    node.run("replay", "--projection", "private")
    for command in ("drop private 1", "skip private --offset=0 --reason=x", "show private --history"):
        assert_denied(node, "projections", *command.split())


def test_long_searches_and_wide_rows_are_refused(node):
    long = "replace(:a, 'a', :a)"
    refused = [f"select {long} like :b", f"select {long} not ilike '%{'a' * 200}b'"]
    if node.settings.get("projections.store") == "postgres":
        refused += [f"select instr({long}, :b)"]
    refused += [f"with t (x) as (select {long} from listed) select {', '.join('x' * 40)} from t"]
    for sql in refused:
        assert query(node, sql, 422, a="a" * 1000, b=f"%{'a' * 200}b")["error"]["code"] == "too_large"
    sql = "select :a like :b as a, :a not ilike '%É_C%' as b, :c like '%a' as c, instr(:a, :d) as d, replace(:a, :d, '') as e"
    assert query(node, sql, a="aÉ*c", b="%_*_", c=None, d="*")["rows"] == [{"a": 1, "b": 0, "c": None, "d": 3, "e": "aÉc"}]


@ANY_STORE
def test_a_follower_is_stopped_when_the_table_gains_a_source_that_it_may_not_read(node):
    declare(node, "widened")
    address = f"http://127.0.0.1:{node.admin_port}/api/v1/topics/changes.widened.t/records?follow=true&limit=3"
    request = urllib.request.Request(address, headers={"Authorization": f"Bearer {token('narrow')}"})
    with urllib.request.urlopen(request, timeout=PATIENCE) as response:
        response.readline()
        declare(node, "widened", "staff", "* (salary text as id)")
        rest = b"".join(response)
    assert b'"900' not in rest and b"needs the right tables" in rest


def test_a_value_that_is_too_long_for_an_index_rejects_its_event(node):
    (node.folder / "indexed.sql").write_text("""-- @from indexed
-- @errors skip
create table t (id integer primary key, a text, b text);
create index by_a on t (a);
create index by_b on t (b) where id > 2;
-- @on * (a text, b text)
insert into t values (:_offset, :a, :b);
""")
    events = [("é" * 1000, ""), ("é" * 1001, ""), ("", "x" * 4000), ("", "x" * 4000), ("", "")]
    node.run("log", "topic", "create", "indexed")
    node.run("log", "append", "indexed", input="".join(json.dumps({"a": a, "b": b}) + "\n" for a, b in events))
    node.run("projections", "apply", "indexed.sql")
    rows = fetch(node, "/indexed/tables/t", {"_after": "indexed-0@5", "_wait": "30s"})["rows"]
    assert [row["id"] for row in rows] == [0, 2, 4]


@ANY_STORE
def test_a_name_never_gains_a_reserved_source(node):
    declare(node, "first")
    declare(node, "closed", **RESERVED)
    for source in (RESERVED, {"source": "changes.closed.t"}):
        assert "reserved topic varve.access" in declare(node, "first", **source, code=65)
    node.run("projections", "drop", "first", "--tables", "--topics")
    assert "a new name" in declare(node, "first", **RESERVED, code=65)
    node.run("log", "topic", "create", "changes.files.files")
    assert "is named like" in declare(node, "early", "changes.files.files", code=65)


@ANY_STORE
def test_dead_letters_copy_no_reserved_data(node):
    assert "would copy" in declare(node, "sealed", **RESERVED, errors="-- @errors topic letters", code=65)
    declare(node, "sealed", **RESERVED)
    assert "would copy" in declare(node, "behind", "changes.sealed.t", errors="-- @errors topic letters", code=65)
    assert "would copy" in node.run("projections", "rejects", "sealed", "--topic=letters", code=65).stderr


@ANY_STORE
def test_a_stopped_revision_does_not_open_the_tables_in_use(node):
    declare(node, "stuck", **RESERVED)
    assert "is stored" in declare(node, "stuck", event="* (missing text as id)", code=65)
    assert_denied(node, "projections", "drop", "stuck", "--tables")
    assert_denied(node, "projections", "apply", "stuck.sql")


def test_changes_stay_closed_when_their_source_is_deleted(node):
    declare(node, "origin", **RESERVED)
    declare(node, "derived", "changes.origin.t")
    node.run("projections", "drop", "derived")
    assert "derived has tables" in node.run("projections", "drop", "origin", "--topics", code=65).stderr
    node.run("projections", "drop", "derived", "--tables")
    node.run("projections", "drop", "origin", "--tables", "--topics")
    assert_denied(node, "log", "cat", "changes.derived.t")
    declare(node, "origin")
    assert_denied(node, "log", "cat", "changes.derived.t")


@ANY_STORE
def test_deleting_a_change_topic_as_a_topic_keeps_its_descendants_closed(node):
    declare(node, "parent", **RESERVED)
    declare(node, "child", "changes.parent.t")
    for name in ("child", "parent"):
        node.run("projections", "drop", name)
    deletion = ("log", "topic", "delete", "changes.parent.t", "--yes")
    assert "child has tables" in node.run(*deletion, code=65).stderr
    node.run("projections", "drop", "child", "--tables")
    node.run(*deletion)
    assert_denied(node, "log", "cat", "changes.child.t")


@ANY_STORE
def test_a_view_does_not_inherit_the_changes_of_a_table(node):
    declare(node, "renamed")
    (node.folder / "renamed.sql").write_text(STAFF.replace("view listed", "view t"))
    assert "would open changes.renamed.t" in node.run("projections", "apply", "renamed.sql", code=65).stderr


def test_a_topic_that_is_reserved_later_is_closed_to_earlier_declarations(folder):
    with Node(folder).start() as node:
        declare(node, "reader", "dbz.shop.members")
        declare(node, "writer", errors="-- @errors topic dbz.shop.orders")
        node.stop()
        node.settings["canal.debezium_prefix"] = "dbz"
        node.start()
        node.wait_for_lines("projection stopped", cause="dbz.shop.members was reserved")
        node.wait_for_lines("projection maintenance failed", cause="dbz.shop.orders is reserved")
        assert "a new name" in declare(node, "reader", "dbz.shop.members", code=65)


def test_a_revocation_aborts_an_export(folder):
    with Node(folder, ports() | SETTINGS).start() as node:
        Items(node, "wide", *(put(f"i{number}") for number in range(70))).get("tables/items")
        secret = node.run("access", "add", "thief", "--projection", "wide=sql").stdout.strip()
        # 49 MB are more than the buffers of the sockets hold.
        body = json.dumps({"sql": "select :filler as filler from items, items a", "parameters": {"filler": "x" * 10_000}})
        headers = {"Authorization": f"Bearer {secret}", "Content-Type": "application/json"}
        connection = http.client.HTTPConnection(node.settings["projections.http.listen"], timeout=PATIENCE)
        connection.request("POST", "/projections/wide/sql?_format=csv", body, headers)
        with contextlib.closing(connection), connection.getresponse() as response:
            assert response.status == 200 and response.length > 49_000_000
            node.run("access", "revoke", "thief")
            with pytest.raises((http.client.IncompleteRead, ConnectionResetError)):
                response.read()


def test_slow_exports_leave_connections_to_others(folder):
    settings = ports() | SETTINGS | {"projections.http.query_timeout": "1s"}
    with concurrent.futures.ThreadPoolExecutor(6) as pool, Node(folder, settings).start() as node:
        items = Items(node, "slow", *(put(f"i{number}") for number in range(100)))
        body = {"sql": "select count(*) from items, items a, items b, items c, items d, items e"}
        exports = [pool.submit(send, node, "/slow/sql", {"_format": "csv"}, "guest", body=body) for _ in range(6)]
        assert next(concurrent.futures.as_completed(exports)).result().status == 429
        for user in ("admin", "guest"):
            assert items.get("tables/items/i1", user=user) and items.get("tables/items", user=user)["rows"]
        assert not all(export.done() for export in exports)
        node.kill()

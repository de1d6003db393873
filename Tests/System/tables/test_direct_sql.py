"""Other programs read the tables at their stable addresses, through rebuilds and failovers."""

import contextlib
import json
import sqlite3
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from ..cluster.test_services import on_leader
from ..harness import Cluster, Node, Process, free_port, get, wait
from ..harness.postgres import Postgres

POLICIES = "select path from storage_policies where path <> '/' order by path"
DECLARATION = """
-- @from cluster protobuf
create table paths (path text not null, mark {type} not null, primary key (path));
create view marks as select distinct mark from paths;
-- @on varve.cluster.PolicySet.v1 (scope_path)
insert into paths (path, mark) values (:scope_path, {mark!r}) on conflict (path) do nothing;
"""


def set_policies(node, *paths):
    for path in paths:
        node.run("cluster", "policy", "set", path)


def declare(node, mark, code=0):
    """Each mark needs a rebuild, and one of another type also changes the columns."""
    (node.folder / "marked.sql").write_text(DECLARATION.format(type="text" if isinstance(mark, str) else "integer", mark=mark))
    return node.run("projections", "apply", "marked.sql", code=code)


def column(connection, query):
    return [row[0] for row in connection.execute(query)]


def link(node, projection="cluster"):
    return node.data / f"projections/{projection}/{projection}.sqlite"


def open_link(node, projection="cluster"):
    return contextlib.closing(sqlite3.connect(f"file:{link(node, projection)}?mode=ro", uri=True))


def read_link(node, query=POLICIES, projection="cluster"):
    with open_link(node, projection) as tables:
        return column(tables, query)


@contextlib.contextmanager
def datasette(node):
    """Yields a function that returns one column of a view."""
    port = free_port()
    server = Process([sys.executable, "-m", "datasette", link(node), f"--port={port}"], node.folder / "datasette.log")
    server.wait_until("Datasette to start", lambda: get(port, "/cluster.json"), ignoring=OSError)
    yield lambda view, name: [row[name] for row in json.loads(get(port, f"/cluster/{view}.json?_shape=array"))]
    server.kill()


def results_during_swaps(node, read):
    """The distinct results of `read` while the mark goes from 1 to 3."""
    results, done = set(), threading.Event()

    def repeat():
        while not done.wait(0.001):
            results.add(tuple(read()))

    with ThreadPoolExecutor(1) as pool:
        reader = pool.submit(repeat)
        try:
            for mark in (2, 3):
                declare(node, mark)
                wait("the new rows", lambda mark=mark: (mark, mark) in results or reader.done())
        finally:
            done.set()
        reader.result()
    return results


def test_the_link_always_leads_to_whole_tables(folder):
    with Node(folder) as node:
        node.start().run("cluster", "init", "lake")
        set_policies(node, "/a", "/b")
        declare(node, 1)
        results = results_during_swaps(node, lambda: read_link(node, "select mark from paths", "marked"))
        assert results - {(1, 1)} == {(2, 2), (3, 3)}
        assert read_link(node, "select * from marks", "marked") == [3]
        node.run("projections", "drop", "marked", "--tables")
        wait("the link to go", lambda: not link(node, "marked").is_symlink())

        node.stop()
        node.run("replay", "--projection=cluster")
        node.run("projections", "drop", "cluster", "1")
        node.start()
        assert read_link(node, "select number from varve_generation") == [2] and read_link(node) == ["/a", "/b"]


@pytest.mark.any_engine
def test_sqlite_readers_of_a_follower_through_a_failover_and_a_rebuild(folder):
    with Cluster(folder, fails_over=True) as cluster:
        node = cluster.start().followers()[0]
        on_leader(cluster, "cluster", "policy", "set", "/a")
        with open_link(node) as kept, datasette(node) as shown:
            cluster.leader().kill()
            on_leader(cluster, "cluster", "policy", "set", "/b")
            wait("the new row", lambda: column(kept, POLICIES) == ["/a", "/b"])
            assert shown("storage_policies", "path") == ["/", "/a", "/b"] and shown("varve_generation", "replaced_at") == [None]

            node.run("replay", "--projection=cluster")
            node.wait_for_lines("switched to rebuilt read model")
            on_leader(cluster, "cluster", "policy", "set", "/c")
            wait("the row in the new file", lambda: read_link(node) == ["/a", "/b", "/c"])
            node.run("projections", "drop", "cluster", "1")
            assert column(kept, POLICIES) == ["/a", "/b"] and column(kept, "select replaced_at > 0 from varve_generation") == [1]
        with datasette(node) as shown:
            assert shown("storage_policies", "path") == ["/", "/a", "/b", "/c"]
        node.run("replay", "--projection=cluster", "--verify")


@pytest.fixture(scope="module")
def postgres(module_folder):
    with Postgres(module_folder / "postgres", settings={"fsync": "off"}) as server:
        server.query("create role readers; create role grafana login in role readers; create schema authorization grafana")
        yield server


@pytest.fixture
def reader(postgres):
    with psycopg.connect(postgres.address, user="grafana", autocommit=True, prepare_threshold=0) as connection:
        yield connection


def settings(postgres, schema):
    keys = {"connection": postgres.address, "schema": schema, "reader_role": "readers"}
    return {"projections.store": "postgres"} | {f"projections.postgres.{key}": value for key, value in keys.items()}


def wait_for_state(node, text):
    node.wait_until(f"`{text}` in the list", lambda: text in node.run("projections", "list").stdout)


def test_views_are_replaced_as_a_whole_and_spare_those_of_readers(folder, postgres, reader):
    with Node(folder, settings(postgres, "one")) as node:
        node.start().run("cluster", "init", "lake")
        set_policies(node, "/a", "/b")
        declare(node, 1)
        reader.execute("create view report as select mark from one_marked.marks")
        results = results_during_swaps(node, lambda: column(reader, "select mark from one_marked.paths"))
        assert results - {(1, 1)} == {(2, 2), (3, 3)} and column(reader, "select * from report") == [3]

        with ThreadPoolExecutor(1) as pool:
            pool.submit(declare, node, "text", code=None)
            wait_for_state(node, "grafana.report")
            set_policies(node, "/c")
            wait("the old tables to go on", lambda: column(reader, "select mark from one_marked.paths") == [3, 3, 3])
            reader.execute("drop view report")
        wait("the swap", lambda: reader.execute("select * from one_marked.marks", prepare=False).fetchall() == [("text",)])

        for statement in [
            "delete from one_marked.paths",
            "create table one_marked.mine ()",
            "select * from one_cluster_1.varve_positions",
            "select * from one.generations",
        ]:
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                reader.execute(statement)
        node.run("projections", "drop", "marked", "--tables")
        wait("the views to go", lambda: not column(reader, "select 1 from pg_views where schemaname = 'one_marked'"))


@pytest.mark.any_engine
def test_a_postgresql_session_through_a_rebuild_and_a_failover(folder, postgres, reader):
    with Cluster(folder, 3, settings(postgres, "lake"), fails_over=True) as cluster:
        leader = cluster.start().leader()
        set_policies(leader, "/a")
        reader.execute("create view storage_policies as select path from lake_cluster.storage_policies")
        # An open transaction holds up the views, but not the node.
        with reader.transaction():
            assert column(reader, POLICIES) == ["/a"]
            leader.run("replay", "--projection=cluster")
            wait_for_state(leader, "views out of date")
            set_policies(leader, "/b")
            refusal = leader.run("projections", "drop", "cluster", "1", code=None)
            assert refusal.returncode and "grafana.storage_policies" in refusal.stderr
        wait("the new tables", lambda: column(reader, POLICIES) == ["/a", "/b"])
        leader.run("projections", "drop", "cluster", "1")

        leader.kill()
        assert column(reader, POLICIES) == ["/a", "/b"]
        on_leader(cluster, "cluster", "policy", "set", "/c")
        assert column(reader, POLICIES) == ["/a", "/b", "/c"]

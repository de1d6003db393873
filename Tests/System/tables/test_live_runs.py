"""A live query runs again only if a commit can have changed its result, and its results are always those of the query."""

import contextlib
import json
import random
import threading

import pytest

from ..admin.api import principals, token
from ..harness import Cluster, wait
from ..harness.postgres import Postgres
from .application import event, post
from .http_client import fetch, ports, send

QUERIES = {
    "of_owner": "select id, state from orders where owner = :n",
    "in_state": "select id from orders where state = :n",
    "both": "select id from orders where owner = :n and state = 1",
    "either": "select id from orders where owner = :n or id = :n",
    "joined": "select orders.id, name from orders join owners on owners.id = owner where owner = :n",
    "outer": "select owners.id, orders.id as other from owners left join orders on owner = owners.id and owners.id = :n",
    "missing": "select id from owners where id = :n and not exists (select 1 from orders where owner = owners.id)",
    "newest": "select id from (select id, owner from orders order by id desc limit 2) newest where owner = :n",
    "viewed": "select count from counts where owner = :n",
}
SHOP = """-- @from shop typed by field type guarded
create table orders (id integer primary key, owner integer not null, state integer not null);
create table owners (id integer primary key, name integer not null);
create table visits (id integer primary key);
create view counts as select owner, count(*) as count from orders group by owner;

-- @on Ordered (a integer, b integer)
insert into orders values (:a, :b, 0) on conflict (id) do update set state = :b;
-- @on Changed (a integer, b integer)
update orders set state = :b where id >= :a;
-- @on Removed (a integer)
delete from orders where id = :a;
-- @on Named (a integer, b integer)
insert into owners values (:b, :a) on conflict (id) do update set name = :a;
-- @on Left (b integer)
delete from owners where id = :b;
delete from orders where owner = :b;
-- @on Visited
insert into visits values (:_offset);
""" + "".join(f"-- @query {name} (n integer)\n{text} order by 1;\n" for name, text in QUERIES.items())


class Stream:
    """The latest result of a live query."""

    def __init__(self, node, query, number):
        self.node, self.query, self.parameters, self.rows = node, query, {"n": number}, None
        self.response = send(node, "/shop/changes", {"query": query} | self.parameters)
        assert self.response.status == 200
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        # The stream ends when its node is killed.
        with contextlib.suppress(Exception):
            for line in self.response:
                if line.startswith(b'data: {"rows"'):
                    self.rows = json.loads(line[6:])["rows"]

    def await_result(self):
        expected = fetch(self.node, f"/shop/queries/{self.query}", self.parameters)["rows"]
        wait(
            f"the result of {self.query} {self.parameters}",
            lambda: sorted(map(str, self.rows or [])) == sorted(map(str, expected)),
        )


@pytest.fixture(scope="module", params=["sqlite", "postgres"])
def nodes(request, module_folder):
    """The leader, and a follower. With PostgreSQL, the follower does not run the handlers."""
    settings, folder = {"access.tokens": principals(admin={"right": "manage"})}, module_folder / request.param
    with contextlib.ExitStack() as stack:
        if request.param == "postgres":
            settings |= stack.enter_context(Postgres(module_folder / "server", settings={"fsync": "off"})).node_settings()
        cluster = stack.enter_context(Cluster(folder, settings=lambda node: settings | ports(node.host))).start()
        leader, follower = cluster.leader(), cluster.followers()[0]
        (leader.folder / "shop.sql").write_text(SHOP)
        leader.run("projections", "apply", "shop.sql")
        wait("the tables", lambda: fetch(follower, "/shop/tables/orders"), ignoring=AssertionError)
        yield leader, follower


def append(node, *events):
    assert post(node, "shop", [event("k", type, a=a, b=b) for type, a, b in events], token("admin"))[0] == 200


def test_an_event_runs_only_the_queries_that_it_concerns(nodes):
    def runs():
        return [node.metrics()['varve_projection_stream_reads_total{source="query"}'] for node in nodes]

    streams = [[Stream(node, "of_owner", 100 + number) for number in range(20)] for node in nodes]
    wait("the first results", lambda: all(stream.rows == [] for own in streams for stream in own))
    before = runs()
    for number in range(3):
        append(nodes[1], ("Visited", 0, 0))
        append(nodes[1], ("Ordered", 100 + number, 100 + number))
        for own in streams:
            own[number].await_result()
    assert runs() == [count + 3 for count in before]


def test_live_results_equal_the_query_run_again(nodes, seed, long):
    dice = random.Random(seed)
    streams = [Stream(node, query, number) for node in nodes for query in QUERIES for number in (1, 2)]
    types = ["Ordered"] * 3 + ["Changed", "Removed", "Named", "Named", "Left", "Visited"]
    for _ in range(300 if long else 25):
        for _ in range(dice.randint(1, 2)):
            append(nodes[0], *((dice.choice(types), dice.randint(1, 5), dice.randint(1, 3)) for _ in range(dice.randint(1, 2))))
        for stream in streams:
            stream.await_result()

"""The commands with which a declaration is written: `new`, `check`, `try` and `test`."""

import json
import re
import shutil

import pytest

from ..harness import ROOT, VARVE, Node, run
from ..harness.postgres import Postgres

EXAMPLES = ROOT / "docs/examples/projections"
TOKEN = "the-token-of-a-reader"
SHOP = """-- @from {topic}
create table orders (id text primary key, total numeric(9,2) not null);
-- @on Placed (id text, total numeric(9,2))
insert into orders values (:id, :total);
-- @on Refunded (id text)
update orders set total = 0 where id = :id;
"""


def projections(folder, *arguments, **options):
    return run([VARVE, "projections", *arguments], cwd=folder, **options)


def append(node, topic, events, *options):
    node.run("log", "append", topic, *options, input="".join(json.dumps(event) + "\n" for event in events))


def rows(output, table):
    """The cells of a table that `try` has printed."""
    lines = output.split(f"\n{table}: ")[1].split("\n\n")[0].splitlines()[2:]
    return [re.split(r"  +", line.strip()) for line in lines]


@pytest.fixture(scope="module")
def node(module_folder):
    with Node(module_folder, {"access.tokens": {"reader": {"token": TOKEN, "right": "read"}}}) as node:
        yield node.start()


@pytest.fixture(scope="module")
def postgres(module_folder):
    with Postgres(module_folder / "postgres", settings={"fsync": "off"}) as server:
        yield server


def test_examples_have_no_warnings_and_pass_their_tests_on_both_stores(postgres, folder):
    assert projections(folder, "check", *EXAMPLES.glob("*.sql")).stderr == ""
    assert list(folder.iterdir()) == []
    (folder / "url").write_text(postgres.address + "\n")
    output = projections(EXAMPLES, "test", "--postgres", folder / "url").stdout
    assert output.count("passed on SQLite and PostgreSQL") == 5
    assert postgres.query("select nspname from pg_namespace where nspname like 'varve_test%'") == ""
    assert "violates check constraint" in (postgres.folder / "postgres.log").read_text()


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_examples_run_on_a_node(store, postgres, folder):
    # A node with disks registers itself in the topic `cluster`.
    settings = {"files.disks": {name: {"path": name} for name in "abc"}, "files.data_chunks": 2, "files.parity_chunks": 1}
    if store == "postgres":
        settings |= {"projections.store": store, "projections.postgres.connection": postgres.address}
    node = Node(folder, settings).start()

    def column(projection, table, name):
        return [json.loads(line)[name] for line in node.run("query", projection, table, "--json").stdout.splitlines()]

    node.run("log", "topic", "create", "telemetry", "--partitions", "8")
    names = ["orders", "telemetry", "outages"]
    node.run("projections", "apply", *(EXAMPLES / f"{name}.sql" for name in names))
    append(node, "payments", [{"id": "p-1", "order": {"id": "o-1"}, "amount": 10}], "--header", "ce_type=PaymentReceived")
    order = {"id": "o-1", "customer": {"name": "Anna"}, "total": 12.5, "lines": [{"sku": "tea"}]}
    append(node, "orders", [order], "--header", "ce_type=OrderPlaced")
    readings = [{"device": "d-1", "at": "2999-01-01T00:00:00Z", "readings": {"heat": heat}} for heat in (21.5, "hot", 22)]
    append(node, "telemetry", readings, "--key", "d-1")
    node.wait_until("the balance", lambda: column("orders", "balances", "unpaid") == [2.5])
    node.wait_until("the average", lambda: column("telemetry", "averages", "average") == [21.75])
    node.wait_until("the node's row", lambda: column("outages", "nodes", "removed") == [None])
    for name in names:
        node.run("replay", "--verify", "--projection", name)


def test_a_failed_test_shows_both_sides_and_write_repairs_it(folder):
    shutil.copy(EXAMPLES / "orders.sql", folder)
    original = (EXAMPLES / "orders.test.sql").read_text()
    (folder / "orders.test.sql").write_text(original.replace("o-1 | 2.50", "o-1 | 99"))
    failed = projections(folder, "test", code=65)
    assert re.search(r"o-1 \| 99 +o-1 \| 2.50", failed.stderr) and "3 of 4 tests passed" in failed.stdout
    projections(folder, "test", "orders.sql", "--write")
    assert (folder / "orders.test.sql").read_text() == original


def test_every_protobuf_type_can_be_given(folder):
    values = {kind: -7 for kind in ("int32", "int64", "sint32", "sint64", "sfixed32", "sfixed64")}
    values |= {kind: 2**32 - 1 for kind in ("uint32", "uint64", "fixed32", "fixed64")} | {"float": 1.5, "double": -0.1}
    fields = "".join(f"{kind} a_{kind} = {number};" for number, kind in enumerate(values, 3))
    (folder / "all.proto").write_text(f'syntax = "proto3"; message All {{ map<int32, All> parts = 1; bool flag = 2; {fields} }}')
    run(["protoc", "-o", "all.bin", "all.proto"], cwd=folder)
    condition = " and ".join(f":a_{kind} = {value}" for kind, value in values.items())
    (folder / "kinds.sql").write_text(f"""-- @from kinds protobuf All
        create table matches (part text primary key, flag integer);
        -- @on * (parts.*.flag, {", ".join(f"a_{kind}" for kind in values)})
        insert into matches select :_name, :flag where {condition};""")
    event = {f"a_{kind}": value for kind, value in values.items()} | {"parts": {"5": {"flag": True}}}
    (folder / "kinds.test.sql").write_text(
        f"-- @test all\n-- @given {json.dumps(event)}\nselect * from matches;\n-- part|flag\n-- 5|1"
    )
    projections(folder, "test", "--set", "projections.descriptors=[all.bin]")


def test_check_reports_all_errors_for_people_and_editors(folder):
    (folder / "shop.sql").write_text(SHOP.format(topic="orders") + "delete from ordrs;\n" * 10)
    text = projections(folder, "check", "shop.sql", code=65).stderr
    assert re.findall(r"(?m)^shop.sql:(\d+):13: error", text) == [str(line) for line in range(7, 17)]
    found = map(json.loads, projections(folder, "check", "shop.sql", "--json", code=65).stdout.splitlines())
    assert [(e["file"], e["line"], e["hint"]) for e in found] == [
        ("shop.sql", line, "did you mean orders?") for line in range(7, 17)
    ]
    for name, content, words in [("sync", b"", "built-in"), ("large", b" " * 300_000, "256 KiB"), ("latin", b"\xe4", "UTF-8")]:
        (folder / f"{name}.sql").write_bytes(content)
        assert words in projections(folder, "check", f"{name}.sql", code=65).stderr


def test_check_compares_a_file_with_the_log(node, folder):
    node.run("log", "topic", "create", "latest", "--cleanup", "compact")
    append(node, "latest", [{"id": "o-1", "totl": 1}], "--key", "o-1", "--header", "ce_type=Placed")
    (folder / "shop.sql").write_text(SHOP.format(topic="latest") + "delete from orders where total = 0;\n-- @from latst\n")
    warnings = projections(
        folder, "check", "shop.sql", "--node", f"http://127.0.0.1:{node.admin_port}", env={"VARVE_TOKEN": TOKEN}
    ).stderr
    for words in (
        "did you mean totl?",
        "Refunded does not occur",
        "is compacted",
        "reads all rows of orders",
        "did you mean latest?",
    ):
        assert words in warnings


def test_new_writes_a_file_that_takes_all_events(node):
    node.run("log", "topic", "create", "mixed")
    placed = {"type": "OrderPlaced", "id": "o-1", "user": {"firstName": "Anna"}, "total": 12.5}
    events = [placed | {"lines": [{"sku": "tea"}, {"sku": "cup"}]}, placed | {"lines": [{"sku": "pot"}]}, placed | {"id": "o-2"}]
    append(node, "mixed", [*events, {"type": "page.viewed", "order": 1}, {"type": "page.viewed", "order": None}])
    node.run("projections", "new", "mixed", "--topic", "mixed")
    tried = node.run("projections", "try", "mixed.sql")
    assert tried.stderr == "" and tried.stdout.startswith("5 events, 0 rejected\n\n")
    assert [row[:3] for row in rows(tried.stdout, "order_placed")] == [["o-1", "Anna", "12.50"], ["o-2", "Anna", "12.50"]]
    assert rows(tried.stdout, "order_placed_lines") == [["o-1", "0", "pot"]]
    assert [row[2] for row in rows(tried.stdout, "page_viewed")] == ["1", "NULL"]
    assert "exists already" in node.run("projections", "new", "mixed", "--topic", "mixed", code=65).stderr


def test_new_follows_the_keys_of_a_compacted_topic(node):
    node.run("log", "topic", "create", "users", "--cleanup", "compact")
    assert "no events" in node.run("projections", "new", "users", "--topic", "users", code=65).stderr
    node.run("log", "append", "users", "--key-separator", "=", input='anna={"age": 1}\nben={"age": 2}\nanna={"age": 3}\n')
    node.run("log", "append", "users", "--key", "ben", "--tombstone")
    node.run("projections", "new", "users", "--topic", "users")
    tried = node.run("projections", "try", "users.sql")
    assert tried.stderr == "" and [row[:2] for row in rows(tried.stdout, "users")] == [["anna", "3"]]


def test_try_merges_partitions_explains_rejections_and_writes_nothing(folder):
    def contents():
        return {path: path.is_file() and path.read_bytes() for path in folder.rglob("*")}

    stopped = Node(folder)
    stopped.run("log", "topic", "create", "orders", "--partitions", "2")
    append(
        stopped, "orders", [{"id": "o-1", "total": 1}, {"id": "o-2", "total": "12,50"}], "-p", "1", "--header", "ce_type=Placed"
    )
    append(stopped, "orders", [{}], "-p", "1", "--header", "ce_type=Noted")
    append(stopped, "orders", [{"id": "o-1"}], "-p", "0", "--header", "ce_type=Refunded")
    (folder / "shop.sql").write_text(SHOP.format(topic="orders") + "-- @from future\n")
    before = contents()
    output = projections(folder, "try", "shop.sql").stdout
    assert rows(output, "orders") == [["o-1", "0.00"]]
    assert (
        re.search(r"orders-1@2  Placed .*12,50", output)
        and "would stop at orders-1@2" in output
        and "1 event of type Noted" in output
    )
    assert rows(projections(folder, "try", "shop.sql", "--first", "1").stdout, "orders") == [["o-1", "1.00"]]
    assert "1 update found no row" in projections(folder, "try", "shop.sql", "--last", "1").stdout
    assert contents() == before

"""Booleans, times, exact numbers and JSON keep their types on every way out of the tables."""

import contextlib
import json
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import psycopg
import pytest
from openapi_schema_validator import validate

from ..admin.api import principals
from ..harness import Node
from ..harness.postgres import Postgres
from .http_client import fetch, ports, send

SALES = """-- @from sales
-- @changes sales by ok
create table sales (at timestamptz, price numeric(18,2), ok boolean not null, extra json, primary key (at, price));
create view days as select date_trunc('day', at) as day, sum(price) as total, max(at) - min(at) as span from sales group by day;
-- @on * (at timestamptz, price numeric(18,2), ok boolean, extra json optional)
insert into sales values (:at, :price, :ok, :extra);
-- @query since (start timestamptz, ok boolean)
select * from sales where at >= :start and ok = :ok;
"""
EVENTS = """{"at": "2026-12-23T11:00+01:00", "price": 12.5, "ok": true, "extra": {"a": 0,\r"a": [1, "b c"]}}
{"at": "2026-12-23T10:00:01.5Z", "price": 9999999999999999.99, "ok": false}
"""
FIRST = {"at": "2026-12-23T10:00:00.000Z", "price": Decimal("12.50"), "ok": True, "extra": {"a": [1, "b c"]}}
SECOND = {"at": "2026-12-23T10:00:01.500Z", "price": Decimal("9999999999999999.99"), "ok": False, "extra": None}
TOTAL = FIRST["price"] + SECOND["price"]


def lines(text):
    return [json.loads(line, parse_float=Decimal) for line in text.splitlines()]


@pytest.fixture(params=["sqlite", "postgres"])
def node(request, folder):
    with contextlib.ExitStack() as stack:
        settings = ports() | {"access.tokens": principals(admin={"right": "node"}), "projections.store": request.param}
        if request.param == "postgres":
            server = stack.enter_context(Postgres(folder / "postgres", settings={"fsync": "off"}))
            settings["projections.postgres.connection"] = server.address
        yield stack.enter_context(Node(folder, settings)).start()


def test_values_keep_their_types(node):
    def read(path, parameters=None, **options):
        with send(node, f"/sales/{path}", {"_after": "sales-0@2", "_wait": "30s"} | (parameters or {}), **options) as response:
            return response.read().decode()

    def rows(path, parameters=None, **options):
        return lines(read(path, {"_format": "ndjson"} | (parameters or {}), **options))

    node.run("log", "topic", "create", "sales")
    node.run("log", "append", "sales", input=EVENTS)
    (node.folder / "sales.sql").write_text(SALES)
    node.run("projections", "apply", "sales.sql")

    assert rows("tables/sales", {"at.gte": "2026-12-01"}) == [FIRST, SECOND]
    assert rows("tables/sales", {"ok": "true"}) == rows("tables/sales/2026-12-23T10:00Z,12.5") == [FIRST]
    assert rows("tables/days") == [{"day": "2026-12-23T00:00:00.000Z", "total": TOTAL, "span": "PT1.500S"}]
    assert rows("queries/since", {"start": "2026-12-23", "ok": "false"}) == [SECOND]
    sql = "select * from sales where at > :at::timestamptz and price = :price::numeric(18,2) and ok = :ok"
    assert rows("sql", body={"sql": sql, "parameters": {"at": "2026-12-01", "price": 12.5, "ok": True}}) == [FIRST]
    assert read("tables/sales", {"_format": "csv"}).endswith("2026-12-23T10:00:01.500Z,9999999999999999.99,false,\r\n")
    assert rows("tables/sales", {"_integers": "text"})[0] == FIRST | {"price": "12.50"}
    assert "true or false" in fetch(node, "/sales/tables/sales", {"ok": "1"}, status=400)["error"]["hint"]

    page = fetch(node, "/sales/tables/sales", {"_order": "-ok", "_limit": 1})
    assert rows("tables/sales", {"_order": "-ok", "_cursor": page["next"]}) == [SECOND]
    document = fetch(node, "/sales/openapi.json")
    operation = document["paths"]["/projections/sales/tables/sales"]["get"]
    validate(
        page, operation["responses"]["200"]["content"]["application/json"]["schema"] | {"components": document["components"]}
    )

    with send(node, "/sales/changes", {"table": "sales", "ok": "true", "price": "12.5"}) as stream:
        [change] = lines(next(line for line in stream if b'"row"' in line).removeprefix(b"data:"))
    assert (change["key"], change["row"]) == ({"at": FIRST["at"], "price": FIRST["price"]}, FIRST)

    for command in (["query"], ["projections", "show"]):
        assert lines(node.run(*command, "sales", "sales", "--json").stdout) == [FIRST, SECOND]
    node.run("projections", "new", "draft", "--topic", "sales")
    assert "at timestamptz, price numeric(18,2), ok boolean" in (node.folder / "draft.sql").read_text()

    if address := node.settings.get("projections.postgres.connection"):
        with psycopg.connect(address) as tables:
            query = "select at, price, extra, total, span from varve_sales.sales, varve_sales.days where ok"
            expected = (datetime(2026, 12, 23, 10, tzinfo=UTC), FIRST["price"], FIRST["extra"], TOTAL, timedelta(seconds=1.5))
            assert tables.execute(query).fetchall() == [expected]

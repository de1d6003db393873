"""Appends through a projection on one node, with each store."""

import collections
import concurrent.futures
import contextlib
import json
import shutil
import sys

import pytest

from ..admin.api import principals, token
from ..console.browser import chromium
from ..harness import ROOT, Node, run, wait
from ..harness.clock import WrongClock
from ..harness.postgres import Postgres
from .bank import BANK, Bank, event
from .http_client import Follower, ports
from .stores import ANY_STORE
from .tpcc import TPCCClient

TOKENS = principals(
    admin={"right": "manage"},
    reader={},
    writer={"right": "append", "topics": ["private"]},
    stranger={"right": "manage", "topics": ["other"], "projections": {"*": "sql"}},
    anna={"projections": {"*": "append"}},
    ben={"projections": {"*": "append"}},
)
UNGUARDED = BANK.replace(" guarded", "").replace(":_caller,", "'',").replace("payer = :_caller", "payer = ''")
SHOP = """-- @from {name} typed by field type guarded
create table orders (number integer primary key, customer text not null, cents integer not null);
-- @on Placed (cents integer)
-- @require enough
select :cents >= {minimum};
-- @decide (number integer, code text)
select coalesce(max(number), 0) + 1, gen_random_uuid() from orders;
insert into orders values (:number, :_key, :cents);
-- @on Noted (note text)
-- @decide (echo text)
select :note;
-- @ignore Seen
"""
GENERATED_CLIENT = """
import sys
from client import AuthenticatedClient, models
from client.api.default import append, history, list_accounts

client = AuthenticatedClient(*sys.argv[1:], httpx_args={"trust_env": False})
Opened = next(getattr(models, name) for name in dir(models) if name.endswith("Opened"))
body = [models.NewEvent(key="a", value=Opened.from_dict({"type": "Opened", "cents": 5}))]
assert append.sync(client=client, body=body, idempotency_key="k").versions == [1]
assert append.sync(client=client, body=body).error.constraint == "accounts_pkey"
assert list_accounts.sync(client=client).rows[0].cents == 5
assert history.sync("a", client=client).events[0].caller == "admin"
"""


@pytest.fixture(scope="module", params=["sqlite", "postgres"])
def node(request, module_folder):
    settings = ports() | {
        "access.tokens": TOKENS,
        "access.anonymous": "none",
        "access.anonymous_projections": {"public": "append"},
        "kafka.anonymous": "manage",
    }
    with contextlib.ExitStack() as stack:
        if request.param == "postgres":
            settings |= stack.enter_context(Postgres(module_folder / "server", settings={"fsync": "off"})).node_settings()
        node = stack.enter_context(Node(module_folder / request.param, settings)).start()
        yield node
        node.run("replay", "--verify")


def test_a_refusal_names_its_reason_and_appends_nothing(node):
    bank = Bank(node, "refusing")
    assert bank.append(event("a", "Opened", 100, 0, card="1", alias="x"), event("a", "Sent", 20, 1))["versions"] == [1, 2]
    for refused, status, members in [
        (event("a", "Sent", 500), 422, {"event": 1, "constraint": "covered"}),
        (event("a", "Received", 10**6), 422, {"constraint": "accounts_cents_check"}),
        (event("a", "Opened", 0), 422, {"constraint": "accounts_pkey"}),
        (event("b", "Opened", 0, card="1"), 422, {"constraint": "accounts_card_key"}),
        (event("b", "Opened", 0, alias="x"), 422, {"constraint": "one_alias"}),
        (event("b", "Opened", None), 422, {"constraint": "accounts_cents_not_null"}),
        (event("a", "Received", 2**63 - 1), 422, {"code": "rejected"}),
        (event("a", "Sent", "ten"), 422, {"event": 1}),
        (event("a", "Stolen", 1), 422, {"event": 1}),
        ({"key": "a", "value": None}, 422, {"event": 1}),
        (event("a", "Sent", 1, 2), 409, {"event": 1, "version": 3}),
        (event("a", "Sent", 1, -1), 400, {}),
        (event("a", "Sent", 1) | {"verison": 1}, 400, {}),
        (event("a", "Sent", 1) | {"type": "Received"}, 400, {}),
        ({"value": {}}, 400, {}),
    ]:
        assert members.items() <= bank.append(event("a", "Received", 1), refused, status=status).items()
    assert bank.balances() == {"a": 80}
    first = bank.get("events/a", {"_limit": 1})
    rest = bank.get("events/a", {"_cursor": first["next"]})
    assert [(one["version"], one["value"]["cents"]) for one in first["events"] + rest["events"]] == [(1, 100), (2, 20)]
    assert (rest["version"], rest["next"], bank.get("events/b")["version"]) == (2, None, 0)


def test_concurrent_requests_are_decided_one_after_another(node):
    bank = Bank(node, "racing")
    bank.append(event("a", "Opened", 50), event("b", "Opened", 0))

    def transfer(number):
        return bank.post(event("b", "Received", 1), event("a", "Sent", 1 if number % 3 else 99), key=str(number))

    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        outcomes = list(pool.map(transfer, sorted([*range(100)] * 2)))
    assert collections.Counter((status, body.get("repeated")) for status, body in outcomes) == {
        (200, False): 50,
        (200, True): 50,
        (422, None): 100,
    }
    assert {tuple(body["versions"]) for status, body in outcomes if status == 200} == {(n, n) for n in range(2, 52)}
    assert bank.balances() == {"a": 0, "b": 50}


def test_a_request_takes_one_sync_and_a_refusal_or_a_retry_none(node):
    bank = Bank(node, "counted")
    events = [event(str(number), "Opened", 1) for number in range(10)]
    bank.append(*events, key="k"), bank.append(*events, key="k"), bank.append(*events, status=422)
    assert node.metrics()['varve_log_sync_seconds_count{topic="counted"}'] == 1


def test_a_retry_appends_nothing_after_a_restart_or_a_rebuild(node):
    node.run("log", "topic", "create", "loose", "--partitions=3")
    banks, events = [Bank(node, "strict"), Bank(node, "loose", UNGUARDED)], [event("a", "Opened", 1), event("a", "Received", 1)]
    firsts = [bank.append(*events, key="k") for bank in banks]
    for disturb in (
        lambda: None,
        lambda: (node.kill(), node.start()),
        lambda: [bank.node.run("replay", "--projection", bank.name) for bank in banks],
    ):
        disturb()
        assert [bank.append(*events, key="k") for bank in banks] == [first | {"repeated": True} for first in firsts]
    for bank in banks:
        assert bank.append(events[1], key="k", status=422)["code"] == "idempotency_key_reused"
        position = bank.append(events[1], key="k", user="anna")["position"][0]
        assert bank.balances({"_after": position, "_wait": "30s"}) == {"a": 3}
    banks[1].append(event("a", "Sent", 1, 3), status=400)
    banks[1].append(*(event(key, "Opened", 0) for key in "bcdefg"), status=400)


@ANY_STORE
def test_rules_see_a_caller_that_cannot_be_forged(node):
    bank, public = Bank(node, "private"), Bank(node, "public")
    bank.append(event("a", "Opened", 5), user="anna")
    assert bank.append(event("a", "Sent", 1), user="ben", status=422)["constraint"] == "own_account"
    bank.append(event("a", "Received", 1), user="writer")
    bank.append(event("a", "Sent", 1), user="writer", status=401)
    for user, status in [(None, 401), ("reader", 403), ("stranger", 403)]:
        bank.append(event("a", "Received", 1), user=user, status=status)
        public.append(event("a", "Received", 1), user=user)
        public.append(event("a", "Opened", 1), user=user, status=401)
    assert [bank.get("queries/mine", user=user)["rows"] for user in ("anna", "ben")] == [[{"id": "a"}], []]
    for path in ("events/a", "tables/accounts"):
        bank.get(path, user="anna", status=403)
    assert bank.get("events/a", user="reader")["events"][0]["caller"] == "anna"


@ANY_STORE
def test_no_other_writer_gets_past_the_guard(node):
    bank, detour = Bank(node, "closed"), Bank(node, "detour", UNGUARDED.replace("{name}", "closed"))
    assert "POST /projections/closed/events" in node.run("log", "append", "closed", "{}", code=77).stderr
    run(["kcat", "-P", "-b", node.settings["kafka.listen"], "-t", "closed"], input="{}\n", code=1)
    detour.append(event("a", "Opened", -1), status=400)
    assert "guards the topic" in detour.declare(BANK.replace("{name}", "closed"), code=65).stderr
    assert "cannot change" in node.run("log", "topic", "alter", "closed", "--partitions=2", code=64).stderr
    assert bank.append(event("a", "Opened", 0))["position"][0].startswith("closed-0@1.")
    node.run("projections", "drop", "closed")
    bank.declare()
    bank.declare(UNGUARDED, 0, "--accept-changes")
    node.run("log", "append", "closed", "--key=x", "--header=varve_caller=anna", '{"type": "Sent"}')
    assert "claim to be any :_caller" in bank.declare(code=65).stderr
    # @errors passes over that event, which is older than the guard.
    returning = UNGUARDED.replace("field type", "field type guarded")
    assert "with other tables or handlers" in bank.declare(returning, code=65).stderr
    bank.declare(returning, 0, "--accept-changes")
    bank.declare(code=65)
    assert bank.get("events/x")["events"][0]["caller"] is None
    assert bank.append(event("a", "Received", 1))["versions"] == [2]
    node.run("projections", "drop", "closed")
    node.run("log", "append", "closed", "{}")


def test_an_erasure_keeps_the_decisions_about_other_keys(node):
    bank = Bank(node, "forgetting")
    bank.append(event("a", "Opened", 5), event("b", "Opened", 0))
    transfer = [event("b", "Received", 2), event("a", "Sent", 2)]
    bank.append(*transfer, key="k")
    node.run("log", "erase", "forgetting", "--key=a", "--yes")
    assert bank.append(*transfer, key="k", status=410)["code"] == "erased" and bank.get("events/a")["events"] == []
    follower = Follower(bank, {"table": "accounts"})
    follower.connect()
    bank.append(event("a", "Opened", 1, 0))
    follower.until("put a")
    assert {key: row["cents"] for key, row in follower.rows.items()} == bank.balances() == {"a": 1, "b": 2}


def test_values_are_decided_once(node):
    shop = Bank(node, "shop", SHOP)

    def place(number):
        return shop.post(event(f"c{number}", "Placed", -1 if number % 4 == 0 else 5), event("x", "Seen", 0), key=str(number))

    def orders(*parameters):
        return {row["customer"]: row["number"] for row in shop.get("tables/orders", *parameters)["rows"]}

    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        outcomes = list(pool.map(place, range(16)))
    assert {body["constraint"] for status, body in outcomes if status == 422} == {"enough"}
    accepted = {number: body for number, (status, body) in enumerate(outcomes) if status == 200}
    numbers = {f"c{number}": body["decided"][0]["number"] for number, body in accepted.items()}
    assert orders() == numbers and sorted(numbers.values()) == [*range(1, 13)]
    assert len({body["decided"][0]["code"] for body in accepted.values()}) == 12 and accepted[1]["decided"][1] == {}
    assert shop.get("events/c1")["events"][0]["decided"] == accepted[1]["decided"][0]
    assert "number" in shop.get("openapi.json")["components"]["schemas"]["Decided"]["properties"]
    counted = 'varve_projection_commands_total{{projection="shop",outcome="{}"}}'
    assert [node.metrics()[counted.format(outcome)] for outcome in ("accepted", "refused")] == [12, 4]

    # A stricter requirement and another way to count bind only new events, also in the rebuild after an erasure.
    shop.declare(SHOP.replace("+ 1,", "+ 100,"), minimum=9)
    assert shop.append(event("late", "Placed", 5), status=422)["constraint"] == "enough"
    late = shop.append(event("late", "Placed", 9))
    node.run("log", "erase", "shop", "--key=c2", "--yes")
    del numbers["c2"]
    assert orders() == numbers | {"late": 112} and late["decided"][0]["number"] == 112
    assert place(1) == (200, accepted[1] | {"repeated": True})

    node.run("log", "topic", "alter", "shop", "--record-bytes-maximum=8KiB")
    assert shop.append(event("x", "Seen", 0), event("x", "Noted", 0, note="x" * 4100), status=413)["event"] == 1
    assert shop.append(event("x", "Noted", 0, note="x" * 3900))["decided"] == [{"echo": "x" * 3900}]


@ANY_STORE
def test_an_event_from_before_the_guard_has_no_decided_values(node):
    node.run("log", "topic", "create", "forged")
    node.run("log", "append", "forged", "--key=a", '--header=varve_decided={"number":7}', '{"type": "Placed", "cents": 1}')
    shop = Bank(node, "forged", SHOP.replace("(number integer,", "(number integer default 0,"))
    assert shop.append(event("a", "Placed", 1))["decided"][0]["number"] == 1
    assert ["decided" in one for one in shop.get("events/a")["events"]] == [False, True]


def test_tpcc_keeps_its_consistency_conditions(node):
    client = TPCCClient(node)
    for _ in range(60):
        client.transact()
    client.check()


def test_the_idempotency_key_of_erased_events_is_free_after_a_day(folder):
    clock, opening = WrongClock(folder), event("a", "Opened", 5)
    with Node(folder / "node", ports() | {"access.tokens": TOKENS}).start(env=clock.environment) as node:
        bank = Bank(node, "expiring")
        bank.append(opening, key="k")
        node.run("log", "erase", "expiring", "--key=a", "--yes")
        for hours, status in [(23, 410), (25, 200)]:
            clock.set(hours * 3600)
            bank.append(opening, key="k", status=status)


def test_an_event_is_refused_if_its_changes_cannot_be_published(node):
    bank = Bank(node, "swelling", BANK + "-- @on Renamed (name text)\nupdate accounts set owner = :name where id = :_key;")
    node.run("log", "topic", "alter", "changes.swelling.accounts", "--record-bytes-maximum=8KiB")
    assert bank.append(event("a", "Opened", 1), event("a", "Renamed", 0, name="x" * 9000), status=413)["event"] == 1
    bank.append(event("a", "Opened", 1), event("a", "Renamed", 0, name="x" * 2000))


def test_the_reader_of_a_change_topic_gets_whole_commits(node):
    bank = Bank(node, "upstream")
    reader = """-- @from changes.upstream.accounts
    create table accounts (id text primary key, cents integer check (cents < 999));
    -- @on * (_key.id text as id, cents integer)
    insert into accounts values (:id, :cents) on conflict (id) do update set cents = excluded.cents;
    -- @on null (_key.id text as id)
    delete from accounts where id = :id;"""
    copy = Bank(node, "downstream", reader.replace("    ", ""))
    # These changes take several batches, and the reader stops in the last one.
    bank.append(*(event(f"{number:0300}", "Opened", number) for number in range(1000)))
    wait("the stop", lambda: copy.get("tables/accounts")["state"] == "stopped")
    assert copy.balances() == {}
    node.run("projections", "drop", "downstream", "--tables")


def test_a_stream_begins_again_when_the_type_of_its_filter_changes(node):
    text = "-- @from {name} guarded\n-- @changes t\ncreate table t (id numeric(8,{minimum}) primary key);\n"
    text += "-- @on * (cents integer)\ninsert into t values (:cents);"
    bank = Bank(node, "scaled", text)
    bank.append(event("a", "", 1))
    whole, filtered = Follower(bank, {"table": "t"}), Follower(bank, {"table": "t", "id": 1})
    whole.connect(), filtered.connect()
    bank.declare(text, 2, "--accept-changes")
    assert "delete 1" in whole.until("put 1.0")
    filtered.until("unavailable"), filtered.connect()
    assert whole.rows == filtered.rows == {1: {"id": 1}}


def test_a_generated_client_reads_and_writes(folder):
    with Node(folder, ports() | {"access.tokens": TOKENS}).start() as node:
        (folder / "openapi.json").write_text(json.dumps(Bank(node, "bank").get("openapi.json")))
        (folder / "generator.json").write_text('{"post_hooks": []}')
        options = ["--path=openapi.json", "--config=generator.json", "--meta=none", "--output-path=client"]
        run([sys.executable, "-m", "openapi_python_client", "generate", *options], cwd=folder)
        run(
            [sys.executable, "-c", GENERATED_CLIENT, f"http://{node.settings['projections.http.listen']}", token("admin")],
            cwd=folder,
        )


def test_two_browsers_cannot_book_one_seat(folder):
    from playwright.sync_api import expect

    tutorial = (ROOT / "docs/start/application.md").read_text()
    (folder / "cinema.sql").write_text(tutorial.split("<<'END'\n")[1].partition("END\n")[0])
    shutil.copy(ROOT / "docs/examples/projections/cinema.html", folder)
    settings = {"projections.folder": str(folder), "access.anonymous_projections": {"cinema": "append"}}
    with Node(folder, ports() | settings).start() as node, chromium() as browser:
        wait("the example", lambda: node.run("query", "cinema", "taken"), ignoring=AssertionError)
        pages = {name: browser.new_page() for name in ("Anna", "Ben")}
        for name, page in pages.items():
            page.goto(f"http://{node.settings['projections.http.listen']}/projections/cinema/index.html")
            page.fill("#guest", name)
        for name, holder, status in [
            ("Anna", "Anna", ""),
            ("Ben", "Anna", "Someone else has that seat."),
            ("Anna", "1", ""),
            ("Ben", "Ben", ""),
        ]:
            pages[name].locator("button").first.click()
            expect(pages[name].get_by_role("status")).to_have_text(status)
            for page in pages.values():
                expect(page.locator("button").first).to_have_text(holder)

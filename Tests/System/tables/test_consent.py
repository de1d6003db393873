"""Acknowledged rows change only with consent, and the tables in use serve until their successor has taken over."""

import concurrent.futures
import json

import psycopg
import pytest

from ..admin.api import principals
from ..harness import Node, run, wait
from ..harness.postgres import Postgres
from .bank import BANK, Bank, event
from .http_client import ports
from .stores import ANY_STORE
from .test_erasing import KEY, traces

SETTINGS = {"access.tokens": principals(admin={"right": "manage"})}
FEE = BANK.replace("cents - :cents,", "cents - :cents - 1,")
SHOP = """-- @from {name} typed by field type guarded
create table orders (number integer primary key, customer text not null, price numeric(8,2) not null, at timestamptz);
-- @on Placed (cents numeric(8,2))
insert into orders select count(*) + 1, :_key, :cents, '2027-02-01T20:00:00Z' from orders;
"""
# A replay of `Audited` takes a while, in which the tables in use accept further events.
AUDITED = (
    "-- @on Audited\nupdate accounts set cents = cents where id = :_key and (select count(*) from accounts a, accounts b) > 0;\n"
)


@pytest.fixture(scope="module")
def postgres(module_folder):
    with Postgres(module_folder / "server", settings={"fsync": "off"}) as server:
        yield server


@pytest.fixture(scope="module", params=["sqlite", "postgres"])
def node(request, module_folder):
    store = request.getfixturevalue("postgres").node_settings() if request.param == "postgres" else {}
    with Node(module_folder / request.param, ports() | SETTINGS | store).start() as node:
        yield node
        node.run("replay", "--verify")


def erase(bank, *keys, flags=(), code=0):
    result = bank.node.run("log", "erase", bank.name, "--yes", *(f"--key={key}" for key in keys), *flags, code=code)
    return result.stderr if code else result.stdout


def statuses(bank):
    lines = bank.node.run("projections", "list", "--json").stdout.splitlines()
    return [status.get("cause") for status in map(json.loads, lines) if status["projection"] == bank.name]


def test_a_revision_changes_rows_only_with_consent(node):
    bank = Bank(node, "revised")
    bank.append(event("a", "Opened", 100), event("a", "Sent", 80))
    bank.declare(minimum=-400)
    bank.append(event("a", "Sent", 30))
    for text, minimum, cause in [
        (FEE, -400, "accounts: 1 row changed in cents"),
        (BANK, 0, "1 event rejected, first revised-0 offset 2 (Sent)"),
        (BANK.replace("@on Sent", "@on Paid"), -400, "no handler takes this type"),
        (BANK.replace("id text primary key, owner text", "id text unique, owner text primary key"), -400, "the primary key"),
        (BANK.replace("{name}", "revized"), -400, "leaves the guarded topic revised"),
    ]:
        assert cause in bank.declare(text, minimum, code=65).stderr
        assert bank.balances() == {"a": -10} and statuses(bank) == [None]
    assert "revision 6 was withdrawn, because" in node.run("projections", "list").stdout
    assert '+ id="a" owner="admin" card=NULL alias=NULL cents=-12' in bank.declare(FEE, -400, "--plan").stdout
    assert len(node.run("projections", "show", "revised", "--history", "--json").stdout.splitlines()) == 2

    # New columns, tables and indexes change nothing that was acknowledged.
    wider = BANK.replace("(payer = owner)", "(payer = owner), note text").replace(":cents, null)", ":cents, null, 'new')")
    bank.declare(wider + "create index by_cents on accounts (cents);", -400)

    # The former file passes over the event that it rejects, and the later file brings that event back.
    assert "1 event rejected" in bank.declare(BANK, 0, "--accept-changes").stdout
    bank.append(event("a", "Sent", 21), status=422)
    node.run("replay", "--projection", "revised")
    assert bank.balances() == {"a": 20}
    node.run("projections", "drop", "revised")
    assert "with other tables or handlers" in bank.declare(FEE, code=65).stderr
    bank.declare()
    assert bank.balances() == {"a": 20}
    bank.declare(BANK, -400, "--accept-changes")
    assert bank.balances() == {"a": -10}


@ANY_STORE
def test_the_former_file_returns_to_a_topic_that_was_left(node):
    bank = Bank(node, "mistyped")
    bank.append(event("a", "Opened", 5))
    typo = BANK.replace("{name}", "mistypde")
    assert "accounts: 1 row removed" in bank.declare(typo, 0, "--plan").stdout
    bank.declare(typo, 0, "--accept-changes")
    assert bank.balances() == {}
    bank.declare()
    assert bank.balances() == {"a": 5}
    bank.append(event("a", "Opened", 5), status=422)
    bank.declare(typo, code=65)


@ANY_STORE
def test_decisions_outlast_a_time_without_a_guard_and_a_new_name(node):
    numbered = "-- @from {name} guarded\ncreate table t (id text primary key, n integer not null);\n-- @on *\n"
    numbered += "-- @decide (n integer default 0)\nselect count(*) + 1 from t;\ninsert into t values (:_key, :n);\n"
    bank = Bank(node, "reopened", numbered)
    bank.append(event("a", "", 0), event("b", "", 0), key="once")
    node.run("projections", "drop", "reopened", "--tables")
    node.run("log", "append", "reopened", "--key=forged", '--header=varve_decided={"n":7}', "{}")
    bank = Bank(node, "renamed", numbered.replace("{name}", "reopened"))
    assert bank.append(event("a", "", 0), event("b", "", 0), key="once")["repeated"]
    bank.append(event("c", "", 0))
    node.run("replay", "--projection", "renamed")
    assert {row["id"]: row["n"] for row in bank.get("tables/t")["rows"]} == {"a": 1, "b": 2, "forged": 0, "c": 4}


@ANY_STORE
def test_an_accepted_loss_is_no_consent_to_other_rules(node):
    bank = Bank(node, "lossy")
    node.run("log", "topic", "alter", "lossy", "--segment-bytes=4KiB")
    for key in "ab":
        bank.append(event(key, "Opened", 9, pad="x" * 3000), event(key, "Sent", 1))
    node.run("log", "topic", "alter", "lossy", "--retention-bytes=1", "--accept-loss")
    node.run("log", "retention", "lossy", "--force")
    assert "nothing was changed" in bank.declare(FEE, 0, "--accept-loss", code=65).stderr
    assert bank.balances() == {"a": 8, "b": 8}
    node.run("projections", "drop", "lossy", "--tables")
    assert "are deleted" in bank.declare(BANK.replace("guarded", "guarded expiring"), code=65).stderr


@pytest.mark.needs("root")
def test_a_candidate_that_fills_the_disk_is_deleted(folder):
    with Node(folder, ports() | SETTINGS).start() as node:
        disk = node.data / "projections/full"
        disk.mkdir(parents=True)
        run(["mount", "-t", "tmpfs", "-o", "size=8m,mode=700", "tmpfs", disk])
        bank = Bank(node, "full")
        bank.append(*(event(str(number), "Opened", 1) for number in range(1000)))
        padded = BANK + "create table pads (id text primary key, pad text);\n-- @on Opened\n"
        padded += f"insert into pads values (:_key, '{'x' * 20_000}');"
        assert "full" in bank.declare(padded, code=74).stderr
        bank.append(*(event(str(number), "Received", 1) for number in range(1000)))
        assert bank.get("queries/total")["rows"][0]["cents"] == 2000


def test_an_event_that_is_accepted_during_the_build_is_compared_too(node):
    bank = Bank(node, "late", BANK + AUDITED)
    bank.append(*(event(f"k{number}", "Opened", 5000) for number in range(500)))
    bank.append(*[event("k0", "Audited", 0)] * 20)
    # Only the withdrawals of odd amounts would pay the fee, and the first of them comes once the new tables exist.
    bank.append(event("k1", "Sent", 2))
    odd = (BANK + AUDITED).replace("cents - :cents,", "cents - :cents - :cents % 2,")
    balance = 4998
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        applying = pool.submit(bank.declare, odd, code=None)
        wait("the candidate", lambda: len(statuses(bank)) == 2 or applying.done())
        while not applying.done():
            bank.append(event("k1", "Sent", 1))
            before, balance = balance, bank.balances({"id": "k1"})["k1"]
            assert before - balance in (1, 2), "an earlier withdrawal has been charged again"
    assert bank.balances({"id": "k1"})["k1"] == balance


def test_an_erasure_changes_other_rows_only_with_consent(node):
    shop = Bank(node, "shop", SHOP)
    shop.append(*(event(name, "Placed", 3000) for name in ("anna", "ben", "carl", "dora", "emil")))

    def orders():
        return [row["customer"] for row in shop.get("tables/orders")["rows"]]

    assert "orders: 4 rows changed in customer; 1 row removed" in erase(shop, "anna", code=65)
    plan = erase(shop, "anna", flags=["--plan"])
    assert '- number=1 customer="anna" price=3000.00 at=2027-02-01T20:00:00' in plan and "needs --accept-changes" in plan
    assert "key 2 of the 2 keys" in erase(shop, "emil", "dorra", code=65)
    assert len(orders()) == 5 and statuses(shop) == [None]
    assert "erased 2 events" in erase(shop, "dora", "emil")
    erase(shop, "anna", "dora", flags=["--accept-changes"])
    assert orders() == ["ben", "carl"]
    node.run("projections", "drop", "shop", "--tables")
    assert "has no tables to compare" in erase(shop, "ben", code=65)


@pytest.mark.parametrize("node", ["postgres"], indirect=True)
def test_a_blocked_swap_stops_neither_writers_nor_readers(node, postgres):
    bank = Bank(node, "blocked")
    bank.append(event("a", "Opened", 0), event("b", "Opened", 0))
    accounts = f"{node.settings['projections.postgres.schema']}_blocked.accounts"
    renamed = BANK.replace("alias text constraint", "nickname text constraint")

    def serves():
        before = bank.balances()["a"]
        bank.append(event("a", "Received", 1))
        return bank.balances()["a"] == before + 1

    with psycopg.connect(postgres.address, autocommit=True, application_name="notebook") as reader:
        reader.execute(f"create view report as select alias from {accounts}")
        assert "public.report" in bank.declare(renamed, code=None).stderr and serves()
        assert "public.report" in node.run("projections", "drop", "blocked", "--tables", code=65).stderr
        bank.declare()
        assert statuses(bank) == [None] and serves()

        with reader.transaction():
            reader.execute(f"select from {accounts}")
            refusal = erase(bank, "b", code=75)
            assert "nothing is erased yet" in refusal and "notebook" in refusal
            assert serves() and "b" in bank.balances()
            assert "an erasure is building" in bank.declare(FEE, code=65).stderr
        wait("the erasure", lambda: "b" not in bank.balances())
        assert serves() and reader.execute("select count(*) from report").fetchone() == (1,)


@pytest.mark.parametrize("node", ["postgres"], indirect=True)
def test_a_revision_that_is_given_up_leaves_the_indexes_as_declared(node, postgres):
    def give_up(name, abandoned, successor, code):
        """The successor is stored while a reader holds up the change of indexes for the abandoned revision."""

        def apply(text):
            (node.folder / f"{name}.sql").write_text(text.format(name=name, minimum=0))
            return pool.submit(node.run, "projections", "apply", f"{name}.sql", code=None)

        schema = f"{node.settings['projections.postgres.schema']}_{name}_1"
        with concurrent.futures.ThreadPoolExecutor() as pool, psycopg.connect(postgres.address, autocommit=True) as reader:

            def indexes():
                return sorted(reader.execute("select indexdef from pg_indexes where schemaname = %s", [schema]))

            before = indexes()
            with reader.transaction():
                reader.execute(f"select from {schema}.accounts")
                first = apply(abandoned)
                wait("the blocked change", lambda: reader.execute("select from pg_locks where not granted").rowcount)
                for job in map(json.loads, node.run("jobs", "list", "--json").stdout.splitlines()):
                    if job["state"] == "running":
                        node.run("jobs", "stop", job["id"], code=None)
                assert first.result().returncode != 0
                second = apply(successor)
                history = ["projections", "show", name, "--history", "--json"]
                wait("the successor", lambda: second.done() or len(node.run(*history).stdout.splitlines()) == 3)
            assert second.result().returncode == code
            wait("the declared indexes", lambda: indexes() == before)

    index = "create index sorted on accounts (cents);"
    Bank(node, "withdrawn", BANK + index).append(event("a", "Opened", 100), event("a", "Sent", 80))
    give_up("withdrawn", BANK, FEE + index, code=65)

    unguarded = BANK.replace("{name}", "withdrawn").replace(" guarded", "").replace(":_caller", "'ann'")
    Bank(node, "replaced", unguarded + index)
    others = "create index sorted on accounts (cents, id); create index added on accounts (cents);"
    give_up("replaced", unguarded + others, unguarded + index, code=0)


def test_an_erasure_deletes_the_files_of_a_former_store(folder, postgres):
    with Node(folder, ports() | SETTINGS).start() as node:
        bank = Bank(node, "moved")
        bank.append(event(KEY, "Opened", 1), event("ben", "Opened", 2))
        node.stop()
        node.settings |= postgres.node_settings()
        node.start()
        wait("the tables", bank.balances, ignoring=AssertionError)
        erase(bank, KEY)
        assert traces(node.data) == [] and bank.balances() == {"ben": 2}


def test_an_operator_passes_an_accepted_event_and_keeps_the_rule(folder, postgres):
    with Node(folder, ports() | SETTINGS | postgres.node_settings() | {"projections.postgres.schema": "wrong"}).start() as node:
        bank = Bank(node, "bank")
        bank.append(event("a", "Opened", 5))
        # The guard decides on a wrong balance, and the next tables are computed from the log.
        postgres.query("update wrong_bank_1.accounts set cents = 500")
        bank.append(event("a", "Sent", 100))
        node.stop()
        node.settings["projections.store"] = "sqlite"
        node.start()
        wait("the stop", lambda: "the guard has accepted" in str(statuses(bank)))
        assert "projections skip" in node.run("replay", "--projection", "bank", code=65).stderr
        node.run("projections", "skip", "bank", "--offset=1", "--reason=an overdraft")
        wait("the guard", lambda: bank.post(event("a", "Sent", 6))[0] == 422)
        bank.append(event("a", "Sent", 5))
        node.run("replay", "--verify")

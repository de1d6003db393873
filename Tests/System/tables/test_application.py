"""The example of the seats: with many users on a cluster whose leaders are killed, and in a browser."""

import collections
import concurrent.futures
import contextlib
import http.client
import json
import shutil
import types

import pytest

from ..admin.api import principals
from ..console.browser import chromium
from ..harness import ROOT, Cluster, Node, free_port, wait
from ..harness.balancer import Balancer, gateways_of
from ..harness.postgres import Postgres
from ..sync.accounts import IdentityProvider
from .application import SECRET, Target, bearing, event, post, token_of, trusting
from .http_client import fetch, ports
from .stores import SQLITE_UNLESS_LONG

EXAMPLES = ROOT / "docs/examples/projections"
# The errors of nginx itself are not JSON.
OUTAGES = (OSError, http.client.HTTPException, json.JSONDecodeError)


def seats_with(hold):
    text = (EXAMPLES / "seats.sql").read_text().replace("'1 minute'", f"'{hold}'").replace("'5 seconds'", "'100 milliseconds'")
    mine = "-- @query mine ()\nselect seat, guest from bookings where guest = :_caller;\n"
    return text.replace("between 1 and 12", ">= 0") + mine


@pytest.mark.parametrize("store", SQLITE_UNLESS_LONG)
def test_each_hold_ends_exactly_once_while_leaders_are_killed(folder, store, long):
    users, kills = (5000, 8) if long else (300, 2)

    def respond(call):
        """Each payment fails once, and is then accepted or declined."""
        return (503, b"") if len(target.ids(call["key"])) == 1 else (422 if int(call["key"]) % 3 == 1 else 200, b"{}")

    def visit(seat):
        """Holds a seat, and orders two of three. Returns true if the order was accepted."""
        token = token_of(provider, f"user{seat}")

        def decide(type):
            return wait(
                "a decision", lambda: (r := post(front, "seats", event(seat, type), token, type))[0] < 429 and r, ignoring=OUTAGES
            )

        assert decide("Held")[0] == 200
        status, result = decide("Ordered") if seat % 3 else (None, None)
        # The hold may have expired during an election.
        assert status in (None, 200) or result["constraint"] == "seat_is_held_by_you"
        mine = wait(
            "the user's rows", lambda: fetch(front, "/seats/queries/mine", **bearing(token)), ignoring=(AssertionError, *OUTAGES)
        )
        assert mine["rows"] in ([], [{"seat": seat, "guest": f"{provider.url}#user{seat}"}])
        return status == 200

    with IdentityProvider() as provider, Target(respond) as target, contextlib.ExitStack() as stack:
        tokens = principals(admin={"right": "manage"}) | {
            "users": {"subject": f"{provider.url}#*", "projections": {"seats": "append"}}
        }
        settings = trusting(provider) | {"access.tokens": tokens, "projections.targets": {"payments": target.settings}}
        if store == "postgres":
            settings |= stack.enter_context(Postgres(folder / "server")).node_settings()
        cluster = stack.enter_context(Cluster(folder, settings=lambda node: settings | ports(node.host), fails_over=True)).start()
        nodes = [cluster.leader(), *cluster.followers()]
        (nodes[0].folder / "seats.sql").write_text(seats_with("2 seconds"))
        nodes[0].run("projections", "apply", "seats.sql")
        for node in nodes:
            wait("the tables", lambda node=node: fetch(node, "/seats/tables/bookings"), ignoring=AssertionError)
        port = Balancer(folder, gateways_of(nodes)).ports["tables"]
        front = types.SimpleNamespace(settings={"projections.http.listen": f"127.0.0.1:{port}"})

        visits = []
        with concurrent.futures.ThreadPoolExecutor(12) as pool:
            for seats in (range(start, start + users // kills) for start in range(0, users, users // kills)):
                cluster.settle()
                leader = cluster.leader()
                visits += [pool.submit(visit, seat) for seat in seats]
                visits[seats[len(seats) // 2]].result()
                leader.kill()
                visits[-1].result()
                leader.start()
        ordered = {seat for seat, visit in enumerate(visits) if visit.result()}
        paid = {seat for seat in ordered if seat % 3 == 2}

        def states(node):
            return {row["seat"]: row["state"] for row in fetch(node, "/seats/tables/bookings", {"_limit": 10_000})["rows"]}

        for node in nodes:
            wait(
                "the last holds",
                lambda node=node: states(node) == dict.fromkeys(paid, "paid"),
                ignoring=(AssertionError, OSError),
            )
        cluster.settle()
        endings = collections.defaultdict(list)
        for record in map(json.loads, cluster.leader().run("log", "cat", "seats", "--json").stdout.splitlines()):
            value = json.loads(record["value"])
            if value["type"] == "Expired" or value.get("status") in (200, 422):
                endings[int(record["key"])].append(value["type"])
        assert endings == {seat: ["Charged" if seat in ordered else "Expired"] for seat in range(users)}
        keys = {(int(call["key"]), id) for id, call in target.calls}
        assert sorted(seat for seat, _ in keys) == sorted(ordered) and len({id for _, id in keys}) == len(ordered) > users / 3

        calls = len(target.calls)
        cluster.leader().run("replay", "--projection=seats")
        cluster.leader().run("replay", "--verify", "--projection=seats")
        assert len(target.calls) == calls and states(cluster.leader()) == dict.fromkeys(paid, "paid")


def test_users_sign_in_hold_pay_and_lose_seats_in_a_browser(folder):
    from playwright.sync_api import expect

    settings, accounts = ports(), f"127.0.0.1:{free_port()}"
    site, issuer = f"http://{settings['projections.http.listen']}/projections", "http://localhost:5379/accounts"
    settings |= {
        "sync.http.listen": accounts,
        "sync.trial_accounts": True,
        "sync.audiences": ["varve"],
        "access.issuers": [f"{issuer}=http://{accounts}/accounts/.well-known/jwks.json"],
        "access.tokens": {"users": {"subject": f"{issuer}#*", "projections": {"seats": "append"}}},
        "access.anonymous_projections": {"seats.hall": "queries", "payments": "append"},
        "projections.targets": {"payments": {"url": f"{site}/payments/events", "secret": SECRET}},
        "projections.folder": str(folder / "files"),
    }
    (folder / "files").mkdir()
    shutil.copy(EXAMPLES / "payments.sql", folder / "files")
    (folder / "files/seats.sql").write_text(seats_with("1 hour"))
    (folder / "files/seats.html").write_text((EXAMPLES / "seats.html").read_text().replace("127.0.0.1:5379", accounts))

    def seat(page, number):
        return page.locator("main button").nth(number - 1)

    def click(page, number, becomes):
        seat(page, number).click()
        expect(seat(page, number)).to_have_text(f"{number} {becomes}".strip())

    with Node(folder, settings).start() as node, chromium() as browser:
        wait(
            "the example",
            lambda: node.run("query", "seats", "hall") and node.run("query", "payments", "accounts"),
            ignoring=AssertionError,
        )
        anna, ben = browser.new_page(), browser.new_page()
        for name, page in [("anna", anna), ("ben", ben)]:
            page.goto(f"{site}/seats/index.html")
            seat(page, 1).filter(has_text="1").click()
            expect(page.get_by_role("status")).to_have_text("Sign in first.")
            page.get_by_role("button", name="Sign in").click()
            page.locator("input[name=user]").fill(name)
            page.keyboard.press("Enter")
            expect(page.locator("nav")).to_contain_text(f"Signed in as {name}")

        click(anna, 1, "held")
        expect(seat(ben, 1)).to_have_text("1 taken")
        click(ben, 1, "taken")
        expect(ben.get_by_role("status")).to_have_text("Someone else has that seat.")
        click(anna, 1, "paid")

        # The client outlasts a restart and the end of its token, and appends its event once.
        node.stop()
        anna.evaluate("sessionStorage.tokens = JSON.stringify({...JSON.parse(sessionStorage.tokens), access_token: 'expired'})")
        seat(anna, 2).click()
        node.start()
        expect(seat(anna, 2)).to_have_text("2 held")
        click(anna, 2, "paid")
        click(anna, 3, "held")
        click(anna, 3, "")
        expect(anna.get_by_role("status")).to_have_text("You have lost seat 3, because it was not paid.")

        (folder / "files/seats.sql").write_text(seats_with("1 second"))
        wait(
            "the revision", lambda: len(node.run("projections", "show", "seats", "--history", "--json").stdout.splitlines()) == 2
        )
        node.run("projections", "apply", folder / "files/seats.sql")
        seat(ben, 4).click()
        expect(ben.get_by_role("status")).to_have_text("You have lost seat 4, because it was not paid.")
        assert json.loads(node.run("query", "payments", "accounts", "--json").stdout)["coins"] == 2

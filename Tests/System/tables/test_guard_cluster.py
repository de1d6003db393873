"""Sixteen clients transfer money through nginx and retry blindly, while leaders are killed and the rules change."""

import concurrent.futures
import contextlib
import http.client
import itertools
import json
import random
import threading
import types

import pytest

from ..admin.api import principals
from ..harness import wait
from ..harness.balancer import Balancer, gateways_of
from ..harness.cluster import Cluster
from ..harness.postgres import Postgres
from .bank import BANK, Bank, event
from .http_client import ports, send
from .stores import SQLITE_UNLESS_LONG

CLIENTS, START = 16, 100
# Each client alone writes to its own account, so its expected version must never be wrong. All clients write to the shared ones.
ACCOUNTS = [f"own{number}" for number in range(CLIENTS)] + ["shared0", "shared1"]
# The errors of nginx itself are not JSON.
OUTAGES = (OSError, http.client.HTTPException, json.JSONDecodeError)


class Load:
    def __init__(self, bank, port):
        self.bank, self.front = bank, types.SimpleNamespace(settings={"projections.http.listen": f"127.0.0.1:{port}"})
        self.ended, self.accepted, self.checks = threading.Event(), [], dict.fromkeys(["read", "table", "query"], 0)

    def post(self, *events, key):
        def attempt():
            status, body = self.bank.post(*events, key=key, node=self.front)
            return status < 429 and (status, body)

        return wait("a decision", attempt, ignoring=OUTAGES)

    def transfer(self, client):
        own, version, dice = ACCOUNTS[client], 1, random.Random(client)
        for number in itertools.count():
            if self.ended.wait(0.1):
                return
            cents, (payer, payee) = dice.randint(1, 80), dice.sample([own, dice.choice(ACCOUNTS[CLIENTS:])], 2)
            events = [
                event(key, type, cents, version if key == own else None) for key, type in [(payee, "Received"), (payer, "Sent")]
            ]
            status, body = self.post(*events, key=f"{client}-{number}")
            if status != 200:
                assert (status, body.get("constraint")) == (422, "covered"), body
                continue
            version += 1
            self.accepted.append((payer, payee, cents))
            if number % 4 == 0:
                assert self.post(*events, key=f"{client}-{number}")[1]["versions"] == body["versions"]

    def check(self, kind, total, lowest):
        assert self.ended.is_set() or (total == START * len(ACCOUNTS) and lowest >= 0), kind
        self.checks[kind] += 1

    def read(self):
        while not self.ended.wait(0.05):
            with contextlib.suppress(*OUTAGES), send(self.front, "/bank/queries/total") as response:
                for row in json.load(response).get("rows", []):
                    self.check("read", row["cents"], row["lowest"])

    def events(self, parameters):
        """Connects again as an EventSource does."""
        last = ""
        while not self.ended.wait(0.1):
            with (
                contextlib.suppress(*OUTAGES),
                send(self.front, "/bank/changes", parameters, headers={"Last-Event-ID": last}) as stream,
            ):
                fields = {}
                for line in stream:
                    if self.ended.is_set():
                        return
                    name, _, fields[name] = line.decode().rstrip("\n").partition(": ")
                    if line == b"\n":
                        last = fields.get("id", last)
                        yield fields.get("event"), json.loads(fields.get("data", "null"))
                        fields = {}

    def follow_table(self):
        rows = {}
        for kind, data in self.events({"table": "accounts"}):
            if kind == "reset":
                rows = {}
            elif kind == "put":
                rows[data["row"]["id"]] = data["row"]["cents"]
            elif kind in ("commit", "current"):
                self.check("table", sum(rows.values()), min(rows.values()))

    def follow_query(self):
        for kind, data in self.events({"query": "total"}):
            if kind == "rows":
                self.check("query", data["rows"][0]["cents"], data["rows"][0]["lowest"])

    def progress(self, tasks):
        """Waits until the writers and all readers have got further."""
        transfers, checks = len(self.accepted), dict(self.checks)

        def has_moved():
            for task in tasks:
                if task.done():
                    task.result()
            return len(self.accepted) > transfers + 50 and all(self.checks[kind] > checks[kind] for kind in checks)

        wait("transfers and reads", has_moved)


@pytest.mark.parametrize("store", SQLITE_UNLESS_LONG)
def test_no_money_is_lost_or_made(folder, store, request):
    settings = {"access.tokens": principals(admin={"right": "manage"})}
    with contextlib.ExitStack() as stack:
        if store == "postgres":
            settings |= stack.enter_context(Postgres(folder / "server")).node_settings()
        cluster = stack.enter_context(Cluster(folder, settings=lambda node: settings | ports(node.host), fails_over=True)).start()
        nodes = [cluster.leader(), *cluster.followers()]
        bank = Bank(nodes[0], "bank")
        load = Load(bank, Balancer(folder, gateways_of(nodes)).ports["tables"])
        assert load.post(*(event(key, "Opened", START) for key in ACCOUNTS), key="opening")[0] == 200

        with concurrent.futures.ThreadPoolExecutor(CLIENTS + 3) as pool:
            tasks = [pool.submit(load.transfer, client) for client in range(CLIENTS)]
            tasks += map(pool.submit, [load.read, load.follow_table, load.follow_query])
            try:
                for round in range(12 if request.config.getoption("long") else 2):
                    load.progress(tasks)
                    cluster.settle()
                    bank.node = cluster.leader()
                    if round % 2:
                        bank.declare(BANK.replace("1000000", f"100000{round}"))
                    else:
                        assert "nothing was changed" in bank.declare(minimum=START, code=65).stderr
                    bank.node.kill()
                    load.progress(tasks)
                    bank.node.start()
            finally:
                load.ended.set()
            # A change ends the streams before their next heartbeat.
            load.post(event("last", "Opened", 9999), key="closing")
        for task in tasks:
            task.result()

        expected = dict.fromkeys(ACCOUNTS, START) | {"last": 9999}
        for payer, payee, cents in load.accepted:
            expected[payer] -= cents
            expected[payee] += cents
        for node in nodes:
            assert wait("the tables", lambda node=node: bank.balances(node=node), ignoring=(AssertionError, OSError)) == expected
        cluster.leader().run("replay", "--verify", "--projection=bank")

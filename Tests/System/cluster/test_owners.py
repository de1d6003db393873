"""Gateways on Kafka and PostgreSQL own the partitions of declared projections, and hand them over without a loss."""

import concurrent.futures
import contextlib
import itertools
import json
import random
import shutil
import signal
import threading

import pytest

from ..harness import Process, free_port, wait
from ..harness.postgres import Postgres
from ..kafka.broker import production_brokers
from ..tables.bank import Bank, event
from ..tables.branches import BRANCHES, NAMES, PARTITIONS, TOTAL, moved, opened
from ..tables.http_client import send
from .gateways import OUTAGES, Gateways


@pytest.fixture
def cluster(folder):
    with (
        production_brokers(folder) as brokers,
        Postgres(folder / "postgres") as postgres,
        Gateways(folder, brokers, postgres) as gateways,
    ):
        yield gateways


class Tellers:
    """A client for each partition. It sends each request to any gateway until one decides, and reads from any gateway."""

    def __init__(self, bank, cluster):
        self.bank, self.cluster, self.ended, self.absent = bank, cluster, threading.Event(), []
        self.accepted = {branch: [] for branch in NAMES}

    def ask(self, request):
        def attempt():
            status, body = request(random.choice([node for node in self.cluster.running if node not in self.absent]))
            return status < 429 and (status, body)

        return wait("a response", attempt, ignoring=OUTAGES)

    def post(self, event, key):
        return self.ask(lambda node: self.bank.post(event, key=key, node=node))

    def read(self, branch):
        def request(node):
            with send(node, f"/{self.bank.name}/queries/branch", {"name": branch}) as response:
                return response.status, json.load(response)

        status, body = self.ask(request)
        assert status == 200, body
        return body["rows"][0]

    def work(self, branch):
        accepted, dice = self.accepted[branch], random.Random(branch)
        assert self.post(opened(branch), branch)[0] == 200
        for number in itertools.count():
            if self.ended.wait(0.1):
                return
            # The client alone writes its key, so a transfer that was lost or doubled makes the version wrong.
            transfer = moved(branch, number, *dice.sample("ab", 2), dice.randint(1, 80), version=len(accepted) + 1)
            status, body = self.post(transfer, f"{branch}-{number}")
            if status == 200:
                accepted.append(number)
            else:
                assert (status, body.get("constraint")) == (422, "covered"), body
            if number % 3 == 0:
                assert self.read(branch) == {"cents": TOTAL, "transfers": len(accepted)}

    @contextlib.contextmanager
    def working(self):
        """Yields a function that waits until every client has got further."""

        def go_on():
            goals = {branch: len(numbers) + 3 for branch, numbers in self.accepted.items()}

            def has_moved():
                for task in tasks:
                    assert not task.done(), task.result()
                return all(len(self.accepted[branch]) >= goal for branch, goal in goals.items())

            wait("transfers in all partitions", has_moved)

        with concurrent.futures.ThreadPoolExecutor(PARTITIONS) as pool:
            tasks = [pool.submit(self.work, branch) for branch in NAMES]
            try:
                yield go_on
            finally:
                self.ended.set()
        for task in tasks:
            task.result()


def test_a_partitioned_bank_loses_nothing_while_gateways_come_and_go(cluster, long):
    cluster.add(2)
    bank = Bank(cluster.leader(), "bank", BRANCHES)
    tellers = Tellers(bank, cluster)
    with tellers.working() as go_on:
        cluster.wait_until_even("bank")
        further = cluster.add(4 if long else 1)
        for round in range(3 if long else 1):
            cluster.wait_until_even("bank")
            go_on()

            frozen = cluster.followers()[0] if round % 2 == 0 else cluster.leader()
            tellers.absent = [frozen]
            frozen.process.send_signal(signal.SIGSTOP)
            cluster.wait_until_even("bank", nodes=[node for node in cluster.running if node is not frozen])
            frozen.process.send_signal(signal.SIGCONT)
            tellers.absent = []
            go_on()
            cluster.settle()
            cluster.wait_until_even("bank")

            # A follower is replaced by an empty one, and the leader dies during a revision.
            bank.node, wiped = cluster.leader(), cluster.followers()[-1]
            wiped.kill()
            shutil.rmtree(wiped.data)
            with concurrent.futures.ThreadPoolExecutor(1) as pool:
                command = pool.submit(bank.declare, BRANCHES.replace("1000000", f"100000{round + 1}"), code=None)
                wait(
                    "the revision", lambda command=command: command.done() or cluster.shares("bank", [bank.node]) == [PARTITIONS]
                )
                bank.node.kill()
            wiped.launch()
            go_on()
            bank.node.launch()
            cluster.settle()
        cluster.wait_until_even("bank")
        assert "Kafka" in cluster.leader().run("log", "erase", "bank", f"--key={NAMES[0]}", "--yes", code=None).stderr
        for node in further:
            node.stop()
        cluster.wait_until_even("bank")
        go_on()

    bank.node = cluster.leader()
    for branch, numbers in tellers.accepted.items():
        rows = bank.get("tables/transfers", {"branch": branch, "_limit": 10_000})["rows"]
        assert [row["number"] for row in rows] == numbers
    bank.node.run("replay", "--verify", "--projection=bank")


ITEMS = """-- @from {name}
-- @changes items
create table items (id text primary key, count integer not null);
-- @on * (_key text as id)
insert into items values (:id, 1) on conflict (id) do update set count = items.count + 1;
"""


def records_in(node, topic):
    return node.run("log", "cat", topic, "--json", *node.arguments()).stdout.splitlines()


def test_owners_decide_publish_and_fire_timers_and_the_leader_takes_a_projection_back(cluster):
    [leader] = cluster.add(1)
    [follower] = cluster.add(1)
    leader.run("log", "topic", "create", "items", "--partitions=2")
    banks = [Bank(leader, name) for name in ("first", "second")]
    branches, items = Bank(leader, "branches", BRANCHES), Bank(leader, "items", ITEMS)

    def counts(node):
        return {row["id"]: row["count"] for row in items.get("tables/items", node=node)["rows"]}

    def append_items(*keys):
        leader.run("log", "append", "items", "--key-separator=:", input="".join(f"{key}:{{}}\n" for key in keys))

    # The follower owns half of the timers, and of the projections that have one owner.
    append_items(*"abcd")
    cluster.wait_until_even("branches")
    wait("a projection on the follower", lambda: sum(cluster.shares(bank.name, [follower])[0] for bank in [*banks, items]) >= 1)
    for branch in NAMES:
        branches.append(opened(branch, expires="2020-01-01T00:00:00Z"), node=follower)
    wait("the timers", lambda: branches.get("tables/offers")["rows"] == [])
    assert all(node.metrics()['varve_projection_events_total{projection="branches"}'] == PARTITIONS for node in cluster.nodes)
    for bank, node in itertools.product(banks, cluster.nodes):
        bank.append(event(node.name, "Opened", 5), node=node)
        assert bank.append(event(node.name, "Sent", 6), node=node, status=422)["constraint"] == "covered"
    for bank in banks:
        assert [bank.balances(node=node) for node in cluster.nodes] == [{"n1": 5, "n2": 5}] * 2
        assert len(records_in(leader, f"changes.{bank.name}.accounts")) == 2

    # Without the guards, the follower gets the unguarded projection, and the topics take any event again.
    for bank in [branches, *banks]:
        leader.run("projections", "drop", bank.name)
    for bank in banks:
        wait("an append", lambda bank=bank: leader.run("log", "append", bank.name, input="{}\n", code=None).returncode == 0)
        assert len(records_in(leader, bank.name)) == 3
        wait("the record on the follower", lambda bank=bank: len(records_in(follower, bank.name)) == 3)
    other = Bank(leader, "other", ITEMS.replace("{name}", "items"))
    wait(
        "an unguarded projection on the follower",
        lambda: cluster.shares("items", [follower]) != cluster.shares("other", [follower]),
    )
    append_items(*"abcd")
    assert counts(leader) == counts(follower) == dict.fromkeys("abcd", 2)
    for projection in (items, other):
        projection.append({"key": "e", "value": {}}, node=follower)
        assert cluster.shares(projection.name, [leader]) == [1]
    assert counts(follower) == dict.fromkeys("abcd", 2) | {"e": 2}
    assert len(records_in(follower, "changes.items.items")) == 10
    for projection in (items, other):
        leader.run("replay", "--verify", f"--projection={projection.name}")
    assert not any(node.lines("projection stopped") for node in cluster.nodes)


POOLER = """[databases]
postgres = host=127.0.0.1 port={server}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = trust
auth_file = {folder}/users
pool_mode = transaction
default_pool_size = 2
"""


def test_a_gateway_has_few_connections_reads_through_a_pooler_and_copies_no_events(cluster, folder):
    port, postgres = free_port(), cluster.postgres
    (folder / "users").write_text('"varve" ""\n')
    (folder / "pgbouncer.ini").write_text(POOLER.format(server=postgres.port, port=port, folder=folder))
    command = [*postgres.account, "/usr/sbin/pgbouncer", folder / "pgbouncer.ini"]
    pooler = Process(command, folder / "pgbouncer.log")
    [leader] = cluster.add(1)
    banks = [Bank(leader, f"bank{number}") for number in range(4)]
    for number, bank in enumerate(banks):
        bank.append(*(event(f"{number}-{index}", "Opened", number) for index in range(200)))
    [follower] = cluster.add(1, {"projections.postgres.reading_connection": f"postgres://varve@127.0.0.1:{port}/postgres"})
    wait("equal shares", lambda: sum(cluster.shares(bank.name, [follower])[0] for bank in banks) == 2)

    def read(turn):
        node, number = cluster.nodes[turn % 2], turn // 2 % len(banks)
        assert banks[number].get("queries/total", node=node)["rows"][0]["cents"] == 200 * number

    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        list(pool.map(read, range(320)))
    # The node's own reads and its check of the server have three connections, and each projection that it owns has one.
    assert cluster.connections(follower) <= 3 + 2
    assert "login attempt" in (folder / "pgbouncer.log").read_text()
    assert not any(path.stat().st_size for bank in banks for path in follower.data.glob(f"log/{bank.name}-0/*.log"))
    assert len(records_in(follower, "bank3")) == 200

    # The events of a history come from Kafka.
    for _ in range(20):
        banks[0].append(event("0-7", "Received", 1), event("0-8", "Received", 2))
    history = banks[0].get("events/0-7", {"_limit": 100}, node=follower)
    while history["next"]:
        page = banks[0].get("events/0-7", {"_cursor": history["next"]}, node=follower)
        history = page | {"events": history["events"] + page["events"]}
    assert [(one["offset"], one["value"]["cents"]) for one in history["events"]] == [
        (7, 0),
        *((200 + 2 * n, 1) for n in range(20)),
    ]

    pooler.kill()
    wait("the follower to be unready", lambda: not follower.is_ready())
    Process(command, folder / "pgbouncer.log")
    wait("the follower to be ready", follower.is_ready)

    # Commands that read the files of a node see the records that the node has never copied, also after the node has stopped.
    def exported(node):
        return [json.loads(node.run("log", "export", bank.name, *node.arguments()).stdout.splitlines()[-1]) for bank in banks]

    for bank, key in itertools.product(banks, "xyz"):
        bank.append(event(key, "Opened", 0))
    follower.stop()
    ends = exported(leader)
    assert ends == exported(follower) and [end["records"] for end in ends] == [243, 203, 203, 203]

"""A declaration that is partitioned by its key, on one node with each store, and on three nodes."""

import contextlib
import json
import socket
import socketserver
import threading

import pytest

from ..admin.api import principals
from ..harness import Cluster, Node
from ..harness.postgres import Postgres
from .bank import Bank
from .branches import BRANCHES, NAMES, PARTITIONS, TOTAL, moved, opened
from .http_client import ports
from .stores import ANY_STORE

TOKENS = {"access.tokens": principals(admin={"right": "manage"})}
COUNTS = """-- @from {name}
-- @partitions 8 by branch
-- @errors skip
create table counts (branch text primary key, count integer not null);
-- @on *
insert into counts values (:_key, 1) on conflict (branch) do update set count = counts.count + 1;
"""


@pytest.fixture(scope="module", params=["sqlite", "postgres"])
def node(request, module_folder):
    settings = ports() | TOKENS
    with contextlib.ExitStack() as stack:
        if request.param == "postgres":
            settings |= stack.enter_context(Postgres(module_folder / "server", settings={"fsync": "off"})).node_settings()
        node = stack.enter_context(Node(module_folder / request.param, settings)).start()
        yield node
        node.run("replay", "--verify")


def open_branches(node, name):
    """In each branch, the account a pays as many cents as the number of its partition."""
    bank = Bank(node, name, BRANCHES)
    for index, branch in enumerate(NAMES):
        response = bank.append(opened(branch), moved(branch, 1, "a", "b", index), key=branch)
        assert response["versions"] == [1, 2] and any(f"{name}-{index}@2" in one for one in response["position"])
    return bank


def balances(bank, parameters=None, **options):
    return {
        row["branch"]: row["cents"] for row in bank.get("tables/accounts", {"id": "a"} | (parameters or {}), **options)["rows"]
    }


PAID = {branch: 100 - index for index, branch in enumerate(NAMES)}


def test_a_partitioned_guard_goes_through_the_whole_life_cycle(node):
    bank, last = open_branches(node, "branches"), NAMES[-1]
    assert bank.append(moved(last, 2, "a", "b", 500), status=422)["constraint"] == "covered"
    assert "different partitions" in bank.append(opened("x"), *map(opened, NAMES), status=400)["message"]
    before = ",".join(bank.get("queries/total")["position"])
    after = ",".join(bank.append(moved(last, 2, "a", "b", 10, version=2))["position"])
    now = PAID | {last: PAID[last] - 10}
    assert balances(bank, {"_after": after}) == now
    assert balances(bank, {"_as_of": before, "_wait": "30s"}) == PAID
    assert [event["value"]["type"] for event in bank.get(f"events/{last}")["events"]] == ["Opened", "Moved", "Moved"]

    # Only the last partition has an event that the stricter rule rejects.
    assert "2 rows changed" in bank.declare(BRANCHES, 90, code=65).stderr
    bank.declare(BRANCHES, 1)
    assert bank.append(moved(last, 3, "a", "b", now[last]), status=422)["constraint"] == "covered"
    assert bank.append(opened(last), moved(last, 1, "a", "b", PARTITIONS - 1), key=last)["repeated"]
    assert "8 partitions, but the file needs 4" in bank.declare(BRANCHES.replace("8 by", "4 by"), code=65).stderr

    node.run("log", "erase", "branches", f"--key={NAMES[3]}", "--yes")
    assert balances(bank) == {branch: cents for branch, cents in now.items() if branch != NAMES[3]}
    assert bank.append(opened(NAMES[3]), moved(NAMES[3], 1, "b", "a", 1))["versions"] == [1, 2]
    assert bank.get("queries/total")["rows"] == [{"cents": PARTITIONS * TOTAL}]


@ANY_STORE
def test_an_event_in_the_wrong_partition_is_rejected(node):
    node.run("log", "topic", "create", "counts", f"--partitions={PARTITIONS}")
    node.run("log", "append", "counts", "--key-separator=:", input="".join(f"{branch}:{{}}\n" for branch in NAMES))
    node.run("log", "append", "counts", "--key-separator=:", "--partition=0", input=f"{NAMES[1]}:{{}}\n")
    node.run("log", "append", "counts", "--partition=0", input="{}\n")
    counts = Bank(node, "counts", COUNTS)
    assert {row["branch"]: row["count"] for row in counts.get("tables/counts")["rows"]} == dict.fromkeys(NAMES, 1)
    rejects = node.run("projections", "rejects", "counts", "--json").stdout.splitlines()
    assert len(rejects) == 2 and any("belongs to another partition" in json.dumps(line) for line in rejects)


def test_a_long_history_gives_the_same_rows_after_a_revision(node):
    """From 1,024 events on, PostgreSQL gets the partitions of a revision over several connections."""
    bank, count = open_branches(node, "long"), 200
    for branch in NAMES:
        bank.append(*(moved(branch, number, *("ab" if number % 2 else "ba"), 1) for number in range(2, count + 2)))
    # The new column needs a replay.
    noted = BRANCHES.replace("id text, ", "id text, note text default 'new', ")
    noted = noted.replace("into accounts values", "into accounts (branch, id, cents) values")
    bank.declare(noted, 1)
    assert balances(bank) == balances(bank, {"note": "new"}) == PAID
    for branch in NAMES:
        assert bank.get("queries/branch", {"name": branch})["rows"] == [{"cents": TOTAL, "transfers": count + 1}]
    assert bank.append(moved(NAMES[0], count + 2, "a", "b", 1))["versions"] == [count + 3]


def test_the_same_file_runs_on_three_nodes_and_comes_back_from_a_backup(folder):
    with Cluster(folder, 3, lambda node: ports(node.host) | TOKENS).start() as cluster:
        bank = open_branches(cluster.followers()[0], "branches")
        bank.declare(BRANCHES, 1)
        assert [balances(bank, node=node) for node in cluster.nodes] == [PAID] * 3
        cluster.leader().run("backup", "create", folder / "backup")
    with Node(folder / "restored", ports() | TOKENS) as bank.node:
        bank.node.run("recover", "--yes", f"--set=backup.location={folder / 'backup'}", *bank.node.arguments())
        bank.node.start()
        assert bank.append(moved(NAMES[5], 2, "a", "b", 5))["versions"] == [3]
        assert balances(bank) == PAID | {NAMES[5]: 90}
        bank.node.run("replay", "--verify")


class SyncCounter(socketserver.ThreadingTCPServer):
    """A proxy for PostgreSQL that counts the round trips of the writing transactions, by their messages of the type Sync."""

    daemon_threads, count = True, 0

    def __init__(self, port):
        super().__init__(("127.0.0.1", 0), None)
        self.target = port
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, client, _):
        def respond():
            with contextlib.suppress(OSError):
                while data := server.recv(65536):
                    client.sendall(data)

        with socket.create_connection(("127.0.0.1", self.target)) as server, client.makefile("rb") as requests:
            threading.Thread(target=respond, daemon=True).start()
            # The first message has no type.
            head, is_writer = requests.read(4), False
            while head:
                body = requests.read(int.from_bytes(head[-4:]) - 4)
                is_writer = is_writer or b"READ WRITE" in body
                self.count += is_writer and head.startswith(b"S")
                server.sendall(head + body)
                head = requests.read(5)
            server.shutdown(socket.SHUT_RDWR)


def test_the_round_trips_of_a_batch_do_not_grow_with_its_events(folder):
    with Postgres(folder / "server", settings={"fsync": "off"}) as postgres, SyncCounter(postgres.port) as proxy:
        address = f"postgres://varve@127.0.0.1:{proxy.server_address[1]}/postgres?sslmode=disable"
        settings = ports() | TOKENS | postgres.node_settings() | {"projections.postgres.connection": address}
        with Node(folder / "node", settings).start() as node:
            counts = Bank(node, "counts", COUNTS.replace("{name}", "{name} guarded"))

            def round_trips(events, turn):
                before = proxy.count
                counts.append(*[{"key": NAMES[0], "value": {}}] * events, key=f"{events}-{turn}")
                return proxy.count - before

            # The smallest count has none of the node's background work.
            one, many = (min(round_trips(events, turn) for turn in range(5)) for events in (1, 100))
            assert 0 < one == many <= 6

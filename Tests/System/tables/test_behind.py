"""Tables that lack events can be read, and say so."""

import contextlib
import os
import signal
import sqlite3

import pytest

from ..admin.api import principals
from ..harness import Cluster, free_port, wait
from .http_client import fetch, ports, send
from .test_declared import ACCOUNTS, Ledger, new_node

RIGHTS = {"access.tokens": principals(manager={"right": "manage", "topics": ["cluster", "bank", "seats"]})}
SEATS = """-- @from seats typed by field type guarded
create table seats (id text primary key);
-- @on Booked ()
insert into seats values (:_key);
"""


@contextlib.contextmanager
def frozen(node):
    node.process.send_signal(signal.SIGSTOP)
    try:
        wait("the stop", lambda: os.waitid(os.P_PID, node.process.pid, os.WSTOPPED | os.WNOHANG))
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


def read(node, path, **parameters):
    page = fetch(node, path, parameters, user="manager")
    return page["state"], len(page["rows"])


def test_a_response_that_lacks_an_acknowledged_event_is_not_running(folder):
    with new_node(folder, ports()).start() as node:
        ledger, path = Ledger(node, "slow"), "/slow/tables/accounts"
        ledger.apply()
        ledger.pay(1)
        assert read(node, path, _wait="30s") == read(node, path, _wait="0s") == ("running", 1)
        with contextlib.closing(sqlite3.connect(node.data / "projections/slow/slow.sqlite")) as lock:
            lock.execute("BEGIN IMMEDIATE")
            ledger.pay(1, account="b")
            for timeout in ("0s", "10ms"):
                # The projection reports a stop once its own wait for the lock has failed.
                assert read(node, path, _wait=timeout) in [("behind", 1), ("stopped", 1)]
            fetch(node, path, {"_after": "slow-0@2", "_wait": "10ms"}, status=503, user="manager")
        wait("the event", lambda: read(node, path) == ("running", 2))


@pytest.mark.any_engine
def test_a_node_without_a_leader_serves_its_rows_as_behind(folder):
    paths = unguarded, guarded, built_in = "/bank/tables/accounts", "/seats/tables/seats", "/cluster/tables/cluster_nodes"
    with Cluster(folder, 2, lambda node: RIGHTS | {"projections.http.listen": f"{node.host}:{free_port()}"}) as cluster:
        leader, [follower] = cluster.start().leader(), cluster.followers()
        for name, text in {"bank": f"-- @from bank typed by field type{ACCOUNTS}", "seats": SEATS}.items():
            (leader.folder / f"{name}.sql").write_text(text)
            leader.run("projections", "apply", f"{name}.sql")
        leader.run("log", "append", "bank", '{"type": "Paid", "id": "a", "v": 1}')
        fetch(leader, "/seats/events", body=[{"key": "a", "value": {"type": "Booked"}}], user="manager")
        for path in paths:
            wait(path, lambda path=path: read(follower, path)[0] == "running", ignoring=(AssertionError, OSError))
        counts = {path: read(follower, path)[1] for path in paths}
        assert counts[unguarded] == counts[guarded] == 1

        # A frozen leader neither responds nor refuses.
        with frozen(leader):
            for path in paths:
                assert read(follower, path, _wait="0s") == ("behind", counts[path])
            for path in (unguarded, built_in):
                assert read(follower, path, _wait="10ms") == ("behind", counts[path])
            fetch(follower, unguarded, {"_after": "bank-0@2", "_wait": "10ms"}, status=503, user="manager")
        if not cluster.brokers:
            leader.kill()
            with send(follower, guarded, {"_wait": "10ms"}, user="manager") as response:
                assert response.status == 503

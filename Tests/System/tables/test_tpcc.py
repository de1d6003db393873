"""TPC-C keeps its consistency conditions on three nodes, through revisions, erasures and a failover."""

import concurrent.futures
import contextlib
import itertools

import pytest

from ..admin.api import principals
from ..harness import Cluster, wait
from ..harness.postgres import Postgres
from .http_client import ports
from .test_guard_cluster import OUTAGES
from .tpcc import TPCC, TPCCClient, key_of

# A new table needs a rebuild, and a payment that counts twice would change acknowledged rows.
WITH_LOG = TPCC + "create table log (id integer primary key);\n-- @on Payment\ninsert into log values (:_offset);\n"
DOUBLED = WITH_LOG.replace("w_ytd + :amount", "w_ytd + 2 * :amount")


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_revisions_and_erasures_keep_the_conditions(folder, store, long):
    settings = {"access.tokens": principals(admin={"right": "manage"})}
    with contextlib.ExitStack() as stack:
        if store == "postgres":
            settings |= stack.enter_context(Postgres(folder / "server", settings={"fsync": "off"})).node_settings()
        cluster = stack.enter_context(Cluster(folder, settings=lambda node: settings | ports(node.host), fails_over=True)).start()
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(1))
        client, numbers = TPCCClient(cluster.leader()), itertools.count()

        def post(request):
            number = next(numbers)

            def attempt():
                status, body = client.post(request, key=str(number), node=cluster.running[number % len(cluster.running)])
                return status < 429 and (status, body)

            return wait("a decision", attempt, ignoring=OUTAGES)

        def under_load(command, *arguments, **options):
            running = pool.submit(command, *arguments, **options)
            for _ in range(10):
                client.transact(post)
            while not concurrent.futures.wait([running], 0.05).done:
                client.transact(post)
            return running.result()

        for round in range(4 if long else 1):
            under_load(client.declare, WITH_LOG.replace("log", f"log{round}"))
            assert "warehouse: " in under_load(client.declare, DOUBLED, code=65).stderr

            # The totals of warehouses and districts lose the payments of an erased customer.
            customer = next(who for who, _ in client.payments if who in client.customers)
            erase = ["log", "erase", "tpcc", "--yes", f"--key={key_of(customer)}"]
            assert "changed in w_ytd" in under_load(client.node.run, *erase, code=65).stderr
            client.forget(customer)
            under_load(client.node.run, *erase, "--accept-changes")

            client.node.kill()
            for _ in range(10):
                client.transact(post)
            client.node.start()
            cluster.settle()
            client.node = cluster.leader()
            for node in cluster.nodes:
                wait("the tables", lambda node=node: client.sql("select 1", node=node), ignoring=(AssertionError, OSError))
                client.check(node=node)
        client.node.run("replay", "--verify", "--projection=tpcc")

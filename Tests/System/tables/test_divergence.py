"""The digests with which the nodes of a cluster compare the tables of a guard."""

from ..admin.api import principals
from ..faults.test_tables import change_with_checksums
from ..harness import wait
from ..harness.cluster import Cluster
from .bank import Bank, event
from .http_client import ports

NOTES = """-- @from {name} typed by field type guarded
create table notes (id text primary key, note text not null, cents integer not null check (cents >= 0));
-- @on Opened (cents integer)
insert into notes values (:_key, 'right', :cents);
-- @on Received (cents integer)
update notes set cents = cents + :cents where id = :_key;
"""


def test_the_node_whose_tables_differ_rebuilds_them(folder):
    settings = {"access.tokens": principals(admin={"right": "manage"})}
    with Cluster(folder, settings=lambda node: settings | ports(node.host)).start() as cluster:
        leader, (odd, other) = cluster.leader(), cluster.followers()
        banks = {name: Bank(leader, name, NOTES) for name in ("following", "rejecting", "leading", "accepting")}

        def row(name, node):
            return wait("a row", lambda: banks[name].get("tables/notes/a", node=node)["row"], ignoring=AssertionError)

        for name, bank in banks.items():
            bank.append(event("a", "Opened", 1))
            row(name, odd)
        odd.stop()
        for name in banks:
            path = max((odd.data / "projections" / name).glob("*-v*.sqlite"))
            change_with_checksums(
                path, "update notes set " + {"rejecting": "cents = 0", "accepting": "cents = 9"}.get(name, "note = 'wrong'")
            )
        odd.start()
        cluster.settle()
        assert row("following", odd)["note"] == "wrong"
        right = {"id": "a", "note": "right", "cents": 2}

        banks["following"].append(event("a", "Received", 1))
        wait("the follower's repair", lambda: row("following", odd) == right)
        banks["rejecting"].append(event("a", "Received", -1), event("a", "Received", 2))
        wait("the rebuild before a stop", lambda: row("rejecting", odd) == right)
        assert not any(node.lines("rebuilding damaged read model") for node in (leader, other))

        leader.run("cluster", "transfer", odd.name)
        wait("the new leader", lambda: cluster.leader() is odd)
        wait("an append", lambda: banks["leading"].post(event("a", "Received", 1), key="k", node=odd)[0] == 200)
        wait("the leader's repair", lambda: all(row("leading", node) == right for node in cluster.nodes))
        assert odd.lines("rebuilding damaged read model", cause="another node gets other rows")

        banks["accepting"].append(event("a", "Received", -9), node=odd)
        odd.wait_for_lines("rebuilding damaged read model", projection="accepting", cause="another node gets other rows")

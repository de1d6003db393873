"""The part of tables.py that measures a guarded topic: its writes beside pgbench, on one node and on three, and the history of
one key."""

import http.client
import json
import re
import shutil
import statistics
from pathlib import Path

from figures import record
from System.harness import Cluster, free_port, get, run, wait
from System.harness.postgres import Postgres

ACCOUNTS, CLIENTS = 100_000, 64
PATH = "/projections/bank/events"
TABLE = "create table accounts (id text primary key, cents integer not null check (cents >= 0));"
BANK = f"""-- @from bank guarded
{TABLE}
-- @on * (cents integer)
insert into accounts values (:_key, :cents) on conflict (id) do update set cents = accounts.cents + :cents;
"""
PEER = f"""{TABLE} alter table accounts add version integer not null default 0;
create table events (key text, version integer, value text not null, primary key (key, version));
insert into accounts select n, 0 from generate_series(0, {ACCOUNTS}) n; analyze"""
# As one statement, the transaction takes one round trip, like the request to Varve.
TRANSACTION = f"""\\set id random(1, {ACCOUNTS})
with account as (update accounts set cents = cents + 1, version = version + 1 where id = :id returning id, version)
insert into events select id, version, '{{"cents": 1}}' from account;
"""
REQUESTS = f"""function request()
  local body = '[{{"key":"' .. math.random({ACCOUNTS}) .. '","value":{{"cents":1}}}}]'
  return wrk.format("POST", nil, {{["Content-Type"] = "application/json"}}, body)
end
"""


def declare(node):
    for name, text in {"bank.sql": BANK, "requests.lua": REQUESTS}.items():
        (node.folder / name).write_text(text)
    node.run("projections", "apply", "bank.sql")


def write_in_turns(node, port, server, options):
    """The median rates of the node and of the PostgreSQL server."""
    server.query(PEER)
    ours, theirs = [], []
    for _ in range(3):
        command = ["wrk", "-t1", f"-c{CLIENTS}", f"-d{options.seconds}s", "--timeout=60s", "-s", node.folder / "requests.lua"]
        output = run([*command, f"http://127.0.0.1:{port}{PATH}"]).stdout
        assert not re.search("Non-2xx|Socket errors", output), output
        ours.append(float(re.search(r"Requests/sec:\s+(\S+)", output)[1]))
        output = server.run(
            "pgbench", "-n", "-Mprepared", f"-c{CLIENTS}", f"-T{options.seconds}", "-f-", input=TRANSACTION
        ).stdout
        theirs.append(float(re.search(r"tps = (\S+)", output)[1]))
    return statistics.median(ours), statistics.median(theirs)


def measure(node, port, options, report):
    declare(node)
    count = min(options.events, 10 * ACCOUNTS)
    client = http.client.HTTPConnection("127.0.0.1", port)
    for first in range(0, count, 1000):
        events = [{"key": str(number % (count // 10)), "value": {"cents": 1}} for number in range(first, first + 1000)]
        client.request("POST", PATH, json.dumps(events), {"Content-Type": "application/json"})
        assert "versions" in json.load(client.getresponse())
    node.settle()
    before = node.cpu_nanoseconds("")
    for key in range(0, count // 10, count // 2000):
        assert len(json.loads(get(port, f"{PATH}/{key}"))["events"]) == 10
    report(f"CPU for 10 events of one key in {count:,}", f"{(node.cpu_nanoseconds('') - before) / 200e6:.2f} ms")

    node.folder.chmod(0o755)
    with Postgres(node.folder / "postgres", initdb=[]) as server:
        rate, peer = write_in_turns(node, port, server, options)
    record("tables guard", rate, {"postgres": peer})
    report(f"guarded writes from {CLIENTS} clients", f"{rate:,.0f}/s")
    report("  PostgreSQL from pgbench", f"{peer:,.0f}/s", f"Varve: {rate / peer:.2f}x")


def new_standby(primary, folder):
    standby = Postgres(folder)
    for path in standby.data.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    primary.run("pg_basebackup", f"--pgdata={standby.data}", "--checkpoint=fast", "--write-recovery-conf")
    return standby


def measure_replicated(folder, options, report):
    """Both systems respond when two machines have synced a write. Varve keeps a third copy too."""

    def settings(node):
        node.program, node.port = Path(options.varve).absolute(), free_port()
        return {"access.anonymous": "manage", "projections.http.listen": f"127.0.0.1:{node.port}"}

    folder.chmod(0o755)
    with Cluster(folder / "cluster", 3, settings) as cluster, Postgres(folder / "primary", initdb=[]) as primary:
        leader = cluster.start().leader()
        declare(leader)
        with new_standby(primary, folder / "standby"):
            primary.query("alter system set synchronous_standby_names = '*'")
            primary.query("select pg_reload_conf()")
            wait("the standby", lambda: primary.query("select sync_state from pg_stat_replication") == "sync")
            rate, peer = write_in_turns(leader, leader.port, primary, options)
    record("tables guard replicated", rate, {"postgres": peer})
    report("guarded writes on three nodes", f"{rate:,.0f}/s")
    report("  PostgreSQL with a synchronous standby", f"{peer:,.0f}/s", f"Varve: {rate / peer:.2f}x")

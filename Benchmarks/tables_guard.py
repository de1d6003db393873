"""The part of tables.py that measures a guarded topic: its writes beside pgbench, on one node, on three and on gateways, TPC-C's
New-Order, and the history of one key."""

import concurrent.futures
import http.client
import itertools
import json
import os
import re
import shutil
import statistics

from figures import record
from System.cluster.gateways import Gateways
from System.harness import Cluster, free_port, get, run, wait
from System.harness.postgres import Postgres
from System.kafka.broker import KAFKA_HOME, ApacheKafka
from System.tables.tpcc import TPCC, event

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


# TPC-C's sizes, with four warehouses.
WAREHOUSES, DISTRICTS, CUSTOMERS, ITEMS = 4, 10, 3000, 100_000
# The function writes the same rows as the handlers in tpcc.sql, with fewer statements. Sorted items prevent deadlocks.
ORDERS_PEER = f"""{"".join(re.findall(r"^create .*?;", TPCC, re.DOTALL | re.MULTILINE))}
insert into warehouse select w, 'W', 0.1, 0 from generate_series(1, {WAREHOUSES}) w;
insert into district select w_id, d, 'D', 0.05, 0, 1 from warehouse, generate_series(1, {DISTRICTS}) d;
insert into customer select w_id, d_id, c, 'F', 'L', 'GC', 0.2, 0, 0, 0, '' from district, generate_series(1, {CUSTOMERS}) c;
insert into item select i, 'I', 9.99 from generate_series(1, {ITEMS}) i;
insert into stock select w_id, i_id, 50, 0, 0, 0 from warehouse, item;
create function new_order(w integer, d integer, c integer, lines integer) returns numeric language plpgsql as $$
declare o integer; i integer; n integer := 0; count integer; cost numeric; total numeric := 0;
begin
  update district set d_next_o_id = d_next_o_id + 1 where w_id = w and d_id = d returning d_next_o_id - 1 into strict o;
  insert into orders values (w, d, o, c, now(), null, lines, true);
  insert into new_order values (w, d, o);
  for i, count in select 1 + floor(random() * {ITEMS}), 1 + floor(random() * 10) from generate_series(1, lines) order by 1 loop
    select count * i_price into strict cost from item where i_id = i;
    n := n + 1;
    total := total + cost;
    insert into order_line values (w, d, o, n, i, w, count, cost);
    update stock set s_quantity = s_quantity - count + case when s_quantity >= count + 10 then 0 else 91 end,
      s_ytd = s_ytd + count, s_order_cnt = s_order_cnt + 1 where w_id = w and i_id = i;
  end loop;
  select round(total * (1 - c_discount) * (1 + w_tax + d_tax), 2) into strict total
  from customer join district using (w_id, d_id) join warehouse using (w_id) where w_id = w and d_id = d and c_id = c;
  return total;
end $$; analyze"""
ORDER_TRANSACTION = f"""\\set w random(1, {WAREHOUSES})
\\set d random(1, {DISTRICTS})
\\set c random(1, {CUSTOMERS})
\\set lines random(5, 15)
select new_order(:w, :d, :c, :lines);
"""
ORDER_REQUESTS = f"""function request()
  local w, d, c, lines = math.random({WAREHOUSES}), math.random({DISTRICTS}), math.random({CUSTOMERS}), {{}}
  for line = 1, math.random(5, 15) do
    lines[line] = string.format('{{"i":%d,"supply":%d,"quantity":%d}}', math.random({ITEMS}), w, math.random(10))
  end
  local body = '{{"key":"%d/%d/%d","value":{{"type":"NewOrder","w":%d,"d":%d,"c":%d,"lines":[%s]}}}}'
  body = body:format(w, d, c, w, d, c, table.concat(lines, ","))
  return wrk.format("POST", nil, {{["Content-Type"] = "application/json"}}, body)
end
"""


def declare(node, name="bank", text=BANK):
    (node.folder / f"{name}.sql").write_text(text)
    node.run("projections", "apply", f"{name}.sql")


def append(port, path, events):
    client, events = http.client.HTTPConnection("127.0.0.1", port), iter(events)
    while part := list(itertools.islice(events, 1000)):
        client.request("POST", path, json.dumps(part), {"Content-Type": "application/json"})
        assert "versions" in json.load(client.getresponse())
    client.close()


def write_in_turns(urls, server, options, schema=PEER, transaction=TRANSACTION, requests=REQUESTS, clients=CLIENTS, warm_up=1):
    """The median rates of Varve, whose clients are divided among the URLs, and of the PostgreSQL server."""

    def load(url, seconds=options.seconds):
        command = ["wrk", "-t1", f"-c{clients // len(urls)}", f"-d{seconds}s", "--timeout=60s", "-s", script, url]
        output = run(command).stdout
        assert not re.search("Non-2xx|Socket errors", output), output
        return float(re.search(r"Requests/sec:\s+(\S+)", output)[1])

    server.query(schema)
    script, ours, theirs = server.folder / "requests.lua", [], []
    # Without a seed, each turn and each wrk would send the same keys.
    script.write_text(f'math.randomseed(tonumber(io.open("/proc/self/stat"):read("*n")))\n{requests}')
    load(urls[0], warm_up)
    for _ in range(3):
        os.sync()
        with concurrent.futures.ThreadPoolExecutor(len(urls)) as pool:
            ours.append(sum(pool.map(load, urls)))
        os.sync()
        output = server.run(
            "pgbench", "-n", "-Mprepared", f"-c{clients}", f"-T{options.seconds}", "-f-", input=transaction
        ).stdout
        theirs.append(float(re.search(r"tps = (\S+)", output)[1]))
    return statistics.median(ours), statistics.median(theirs)


def compare(report, name, title, peer_title, rates):
    rate, peer = rates
    record(name, rate, {"postgres": peer})
    report(title, f"{rate:,.0f}/s")
    report(f"  {peer_title}", f"{peer:,.0f}/s", f"Varve: {rate / peer:.2f}x")


def measure(node, port, options, report):
    declare(node)
    count = min(options.events, 10 * ACCOUNTS)
    append(port, PATH, ({"key": str(number % (count // 10)), "value": {"cents": 1}} for number in range(count)))
    node.settle()
    before = node.cpu_nanoseconds("")
    for key in range(0, count // 10, count // 2000):
        assert len(json.loads(get(port, f"{PATH}/{key}"))["events"]) == 10
    report(f"CPU for 10 events of one key in {count:,}", f"{(node.cpu_nanoseconds('') - before) / 200e6:.2f} ms")

    node.folder.chmod(0o755)
    with Postgres(node.folder / "postgres", initdb=[]) as server:
        rates = write_in_turns([url_of(node)], server, options)
    compare(report, "tables guard", f"guarded writes from {CLIENTS} clients", "PostgreSQL from pgbench", rates)


def measure_orders(node, port, options, report):
    def rows():
        districts = list(itertools.product(range(1, WAREHOUSES + 1), range(1, DISTRICTS + 1)))
        yield from (event(f"w{w}", "Warehouse", w=w, name="W", tax=0.1) for w in range(1, WAREHOUSES + 1))
        yield from (event(f"d{w}/{d}", "District", w=w, d=d, name="D", tax=0.05) for w, d in districts)
        yield from (event(f"i{i}", "Item", i=i, name="I", price=9.99) for i in range(1, ITEMS + 1))
        for (w, d), c in itertools.product(districts, range(1, CUSTOMERS + 1)):
            yield event(f"{w}/{d}/{c}", "Customer", w=w, d=d, c=c, first="F", last="L", credit="GC", discount=0.2)

    declare(node, "tpcc", TPCC)
    append(port, "/projections/tpcc/events", rows())
    node.folder.chmod(0o755)
    with Postgres(node.folder / "tpcc", initdb=[]) as server:
        urls = [f"http://127.0.0.1:{port}/projections/tpcc/events"]
        rates = write_in_turns(urls, server, options, ORDERS_PEER, ORDER_TRANSACTION, ORDER_REQUESTS, clients=16)
    compare(report, "tables orders", "TPC-C's New-Order from 16 clients", "PostgreSQL with a function", rates)


def new_standby(primary, folder):
    """The constructor makes a data directory, and pg_basebackup needs an empty one."""
    standby = Postgres(folder)
    for path in standby.data.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    primary.run("pg_basebackup", f"--pgdata={standby.data}", "--checkpoint=fast", "--write-recovery-conf")
    return standby


def url_of(node):
    return f"http://{node.settings['projections.http.listen']}{PATH}"


def measure_replicated(folder, options, report):
    """Both systems respond when two machines have synced a write. Varve keeps a third copy too."""

    def settings(node):
        return {"access.anonymous": "manage", "projections.http.listen": f"127.0.0.1:{free_port()}"}

    folder.chmod(0o755)
    with Cluster(folder / "cluster", 3, settings) as cluster, Postgres(folder / "primary", initdb=[]) as primary:
        leader = cluster.start().leader()
        declare(leader)
        with new_standby(primary, folder / "standby"):
            primary.query("alter system set synchronous_standby_names = '*'")
            primary.query("select pg_reload_conf()")
            wait("the standby", lambda: primary.query("select sync_state from pg_stat_replication") == "sync")
            rates = write_in_turns([url_of(leader)], primary, options)
    compare(report, "tables guard replicated", "guarded writes on three nodes", "PostgreSQL with a synchronous standby", rates)


def measure_gateways(folder, options, report):
    """Each gateway owns half of the partitions, so it passes half of its requests on. The broker syncs, as PostgreSQL does."""
    if not KAFKA_HOME:
        return report("guarded writes on two gateways", "not measured", "set KAFKA_HOME")
    folder.chmod(0o755)
    with (
        ApacheKafka(folder / "kafka", syncs=True).launch(ApacheKafka.PRODUCTION_JAVA).wait_until_ready() as broker,
        Postgres(folder / "shared", initdb=[], settings={"max_connections": 200}) as server,
        Gateways(folder / "gateways", [broker.address], server) as cluster,
    ):
        cluster.add(2, {"access.anonymous": "manage"})
        declare(cluster.leader(), text=BANK.replace("guarded\n", "guarded\n-- @partitions 8 by id\n"))
        cluster.wait_until_even("bank")
        rates = write_in_turns([url_of(node) for node in cluster.nodes], server, options, warm_up=60)
    compare(report, "tables guard gateways", "guarded writes on two gateways", "PostgreSQL alone", rates)

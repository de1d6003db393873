"""What gateways on Kafka spend on one guarded projection with eight partitions, as their number grows.

Two cores cannot show a growth in rate, so the figures are costs.
`make bench-cluster` runs it, on the Apache Kafka in KAFKA_HOME if that is set.
"""

import collections
import concurrent.futures
import contextlib
import itertools
import os
import re
import signal
import statistics
import threading
import time
from pathlib import Path

from System.admin.api import token
from System.cluster.gateways import OUTAGES, Gateways
from System.harness import run, wait
from System.harness.postgres import Postgres
from System.kafka.broker import new_broker
from System.tables.bank import Bank
from System.tables.branches import NAMES, PARTITIONS

CLIENTS, SECONDS, VALUE_BYTES, PROJECTIONS = 256, 5, 1000, 20
COUNTS = """-- @from {name} guarded
-- @partitions 8 by account
create table counts (account text primary key, count integer not null);
-- @on *
insert into counts values (:_key, 1) on conflict (account) do update set count = counts.count + 1;
"""
NOTES = """-- @from {name} guarded
-- @changes notes
create table notes (id text primary key, body text not null);
-- @on * (body text)
insert into notes values (:_key, :body);
"""
# The values are random, so that compression does not count.
REQUESTS = f"""local letters = {{}}
for index = 1, 1000000 do letters[index] = string.char(math.random(97, 122)) end
local text = table.concat(letters)
math.randomseed(tonumber(wrk.port) + os.time())
function request()
  local first = math.random(#text - {VALUE_BYTES})
  local body = '{{"key":"' .. math.random(100000) .. '","value":{{"note":"' .. text:sub(first, first + {VALUE_BYTES}) .. '"}}}}'
  return wrk.format("POST", nil, {{["Content-Type"] = "application/json", Authorization = "Bearer {token("admin")}"}}, body)
end
"""


@contextlib.contextmanager
def gateways(folder):
    with (
        new_broker(folder / "kafka").start() as broker,
        Postgres(folder / "postgres", initdb=[]) as postgres,
        Gateways(folder, [broker.address], postgres) as cluster,
    ):
        cluster.add(1)
        yield cluster


def kafka_bytes(cluster, field):
    """The bytes that each node has received or sent on its open connections to the broker, by its process ID."""
    found = collections.Counter()
    for line in run(["ss", "-HtinpO", "dst", cluster.brokers[0]]).stdout.splitlines():
        if (owner := re.search(r"pid=(\d+)", line)) and (count := re.search(rf"{field}:(\d+)", line)):
            found[int(owner[1])] += int(count[1])
    return [found[node.process.pid] for node in cluster.running]


def cpu_seconds(process):
    """The CPU time of a process, and of the children that it has now."""
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
    return sum(time.clock_gettime(~int(pid) << 3 | 2) for pid in [process.pid, *children])


def write(cluster, script):
    """Returns the rate, the bytes fetched for each byte sent, and the CPU microseconds of a write: in PostgreSQL, on all
    gateways, and on the busiest one."""

    def load(node):
        url = f"http://{node.settings['projections.http.listen']}/projections/counts/events"
        output = run(["wrk", "-t1", f"-c{CLIENTS // len(nodes)}", f"-d{SECONDS}s", "--timeout=60s", "-s", script, url]).stdout
        assert not re.search("Non-2xx|Socket errors", output), output
        return int(re.search(r"(\d+) requests in", output)[1])

    def counters():
        traffic = [sum(kafka_bytes(cluster, field)) for field in ("bytes_received", "bytes_sent")]
        return [*traffic, *(cpu_seconds(server.process) for server in [cluster.postgres, *nodes])]

    nodes = cluster.running
    before = counters()
    with concurrent.futures.ThreadPoolExecutor(len(nodes)) as pool:
        count = sum(pool.map(load, nodes))
    fetched, sent, database, *gateways = (new - old for old, new in zip(before, counters()))
    return count / SECONDS, fetched / sent, *(seconds / count * 1e6 for seconds in (database, sum(gateways), max(gateways)))


def measure_writes(cluster, counts, turns):
    script, alone = cluster.folder / "requests.lua", None
    script.write_text(REQUESTS)
    for further in (0, 1, 2):
        cluster.add(further)
        cluster.wait_until_even(counts.name)
        write(cluster, script)
        rate, fetched, database, total, busiest = map(statistics.median, zip(*(write(cluster, script) for _ in range(turns))))
        alone = alone or busiest
        print(f"gateways: {len(cluster.nodes)}; {rate:,.0f} writes/s; {fetched:.2f} bytes fetched for each byte written")
        print(f"  CPU of a write: {database:.0f} µs in PostgreSQL, {total:.0f} µs on all gateways,", end=" ")
        print(f"{busiest:.0f} µs on the busiest: {busiest / alone:.2f}x of one", flush=True)


def measure_freeze(cluster, counts):
    """Each partition has a client that writes every 50 ms, so that the rates do not depend on idle cores."""
    frozen, written, has_ended = cluster.followers()[0], {key: [] for key in NAMES}, threading.Event()
    others = [node for node in cluster.running if node is not frozen]

    def work(index):
        while not has_ended.wait(0.05):
            try:
                if counts.post({"key": NAMES[index], "value": {}}, node=others[index % len(others)])[0] == 200:
                    written[NAMES[index]].append(time.monotonic())
            except OUTAGES as error:
                print(f"a write has failed: {error}")

    with concurrent.futures.ThreadPoolExecutor(PARTITIONS) as pool:
        tasks = [pool.submit(work, index) for index in range(PARTITIONS)]
        time.sleep(2 * SECONDS)
        owned, start = int(cluster.shares(counts.name, [frozen])[0]), time.monotonic()
        frozen.process.send_signal(signal.SIGSTOP)
        time.sleep(3 * SECONDS)
        frozen.process.send_signal(signal.SIGCONT)
        has_ended.set()
    for task in tasks:
        task.result()
    # The partitions of the frozen owner are those with the longest pause.
    pauses = {key: max(new - old for old, new in itertools.pairwise(times) if new > start) for key, times in written.items()}
    stalled = sorted(NAMES, key=pauses.get, reverse=True)[:owned]
    pause = pauses[stalled[0]]
    times = [moment - start for key in NAMES if key not in stalled for moment in written[key]]
    before = sum(-SECONDS < moment < 0 for moment in times) / SECONDS
    during = sum(0 < moment < pause for moment in times) / pause
    print(f"a frozen owner: its partitions pause for {pause:.1f} s, and the others keep {during / before:.2f}x of their rate")


def measure_connections(cluster):
    def read(turn):
        banks[turn // 4 % PROJECTIONS].get("queries/total", node=cluster.nodes[turn % 4])

    cluster.settle()
    cluster.leader().run("projections", "drop", "counts")
    banks = [Bank(cluster.leader(), f"bank{number}") for number in range(PROJECTIONS)]
    wait("equal shares", lambda: all(sum(cluster.shares(bank.name, [node])[0] for bank in banks) == 5 for node in cluster.nodes))
    with concurrent.futures.ThreadPoolExecutor(64) as pool:
        list(pool.map(read, range(4000)))
    print(f"connections to PostgreSQL with {PROJECTIONS} projections: {list(map(cluster.connections, cluster.nodes))}")


def measure_start(cluster):
    notes = Bank(cluster.leader(), "notes", NOTES)
    for stored, megabytes in ((0, 5), (5, 50)):
        for count in range(stored, megabytes):
            notes.append(*({"key": f"{count}-{index}", "value": {"body": os.urandom(5000).hex()}} for index in range(100)))
        [node] = cluster.add(1)
        print(
            f"a new gateway beside {megabytes} MB of tables fetches {kafka_bytes(cluster, 'bytes_received')[-1] / 1e6:.2f} MB",
            flush=True,
        )
        node.stop()


def measure(folder, turns):
    # PostgreSQL runs as another user.
    os.chmod(folder, 0o711)
    with gateways(Path(folder) / "writes") as cluster:
        counts = Bank(cluster.leader(), "counts", COUNTS)
        measure_writes(cluster, counts, turns)
        measure_freeze(cluster, counts)
        measure_connections(cluster)
    with gateways(Path(folder) / "start") as cluster:
        measure_start(cluster)

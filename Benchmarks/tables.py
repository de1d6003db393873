"""Measures a declared projection on SQLite: its build beside C and Python, the delay of a row, reads by key beside a static
response and Datasette, and the memory and speed of streams. Run it with `make bench-tables`."""

import argparse
import contextlib
import http.client
import itertools
import json
import pathlib
import re
import resource
import socket
import sqlite3
import statistics
import sys
import tempfile
import time

from confluent_kafka import Consumer, Producer, TopicPartition

import tables_guard
from figures import record
from System.harness import PATIENCE, Node, Process, free_port, get, run
from System.harness.postgres import Postgres

HERE = pathlib.Path(__file__).absolute().parent
PARTS = ["build", "replays", "delay", "reads", "streams", "live", "notified", "guard", "orders", "replicated", "gateways"]
HOUR = 3600
EVENTS_PER_TRANSACTION = 16_000
SETTINGS = "pragma journal_mode = wal; pragma synchronous = normal; pragma cache_size = -32768; pragma wal_autocheckpoint = 4000;"
TABLE = """create table orders (
  id text not null, customer text not null, cents integer not null, status text not null, version integer not null,
  primary key (id)
) strict, without rowid;"""
# Varve stores a numeric as the integer that the other programs are given.
DECLARED = TABLE.replace("cents integer", "cents numeric(18,2)")
HANDLER = "-- @on * (id text, customer.name text as customer, total numeric(18,2) as cents, status text, version integer)"
UPSERT = """insert into orders (id, customer, cents, status, version) values (:id, :customer, :cents, :status, :version)
on conflict (id) do update set cents = excluded.cents, status = excluded.status, version = excluded.version;"""
ROW = "/projections/orders/tables/orders/o-%08d"
LISTENERS = 500
VOTES = "create table score (id text primary key, votes integer not null);"
VOTE = "insert into score values (:_key, 1) on conflict (id) do update set votes = score.votes + 1;"
SCORE = f"-- @from score guarded\n{VOTES}\n-- @on *\n{VOTE}\n-- @query one (id text)\nselect id, votes from score where id = :id;"
SCORE_PEER = f"""{VOTES}
create function announce() returns trigger language plpgsql
as 'begin perform pg_notify(new.id, to_json(new)::text); return null; end';
create trigger announce after insert or update on score for each row execute function announce()"""


def event(number, keys):
    """About 300 bytes, of which the table needs five fields. tables.c has the same values."""
    key, cents = number % keys, number % 99991
    return (
        f'{{"id":"o-{key:08}","customer":{{"name":"customer {key % 1000}","email":"customer@example.com"}},'
        f'"total":{cents // 100}.{cents % 100:02},"currency":"EUR","status":"placed","channel":"web",'
        '"address":{"street":"12 Harbour Street","city":"Bergen","country":"NO"},'
        f'"lines":[{{"sku":"a-1","quantity":2}},{{"sku":"b-2","quantity":1}}],"version":{number}}}'
    )


def report(name, value, comparison=""):
    print(f"{name:44} {value:>14}  {comparison}", flush=True)


def rows(path):
    with contextlib.closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as tables:
        yield from tables.execute("select * from orders order by id")


def read_until(stream, text):
    received = b""
    while text not in received:
        part = stream.recv(4096)
        assert part, received
        received += part


class Benchmark:
    def __init__(self, node, options):
        self.node, self.options, self.port = node, options, free_port()
        self.events, self.keys = options.events, max(1, options.events // 10)
        self.link = node.data / "projections/orders/orders.sqlite"
        self.kafka = {"bootstrap.servers": f"127.0.0.1:{free_port()}", "log_level": 0}
        node.settings = {
            "kafka.listen": self.kafka["bootstrap.servers"],
            "access.anonymous_projections": {"*": "tables"},
            "access.anonymous": "manage",
            "projections.http.listen": f"127.0.0.1:{self.port}",
        }
        for limit in ("connections_maximum", "connections_per_address_maximum"):
            node.settings[f"listeners.{limit}"] = 3 * options.streams + 1000
        node.start().run("log", "topic", "create", "orders")
        self.produce("orders", range(self.events))
        self.declare("orders")

    def produce(self, topic, numbers):
        producer = Producer(self.kafka | {"linger.ms": 50, "enable.idempotence": True})
        for number in numbers:
            producer.produce(topic, event(number, self.keys), partition=0)
            if number % 50_000 == 0:
                assert producer.flush(PATIENCE) == 0
        assert producer.flush(PATIENCE) == 0

    def declare(self, name, directive=""):
        (self.node.folder / f"{name}.sql").write_text("\n".join([f"-- @from {name}", directive, DECLARED, HANDLER, UPSERT]))
        self.node.run("projections", "apply", f"{name}.sql", seconds=HOUR)

    def restart(self, prefix=()):
        self.node.stop()
        self.node.start(prefix).wait_until("the tables", lambda: get(self.port, ROW % 0), ignoring=OSError)

    def build(self):
        def replay():
            began = time.monotonic()
            self.node.run("replay", "--projection=orders", seconds=HOUR)
            return self.events / (time.monotonic() - began)

        def rate_of(peer):
            with tempfile.TemporaryDirectory(dir=self.node.folder) as folder:
                path = f"{folder}/peer.sqlite"
                rate = self.events / peer(path)
                assert all(ours == theirs for ours, theirs in itertools.zip_longest(rows(self.link), rows(path))), (
                    "the rows differ"
                )
            return rate

        rate, in_c = map(statistics.median, zip(*[(replay(), rate_of(self.build_in_c)) for _ in range(5)]))
        report(f"replay of {self.events:,} events", f"{rate:,.0f}/s")
        for peer, name, theirs in [
            ("c", "C with the values ready", in_c),
            ("python", "a Python consumer", rate_of(self.build_in_python)),
        ]:
            record(f"tables replay {peer}", rate, {peer: theirs})
            report(f"  {name}", f"{theirs:,.0f}/s", f"Varve: {rate / theirs:.2f}x")

    def build_in_c(self, path):
        program = self.node.folder / "peer"
        run(["cc", "-O2", "-o", program, HERE / "tables.c", "-lsqlite3"])
        sizes = map(str, [self.events, self.keys, EVENTS_PER_TRANSACTION])
        return float(run([program, path, SETTINGS + TABLE, UPSERT, *sizes], seconds=HOUR).stdout)

    def build_in_python(self, path):
        """A well-tuned consumer: librdkafka, and transactions as large as Varve's."""
        consumer = Consumer(self.kafka | {"group.id": "python", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10})
        with contextlib.closing(consumer), contextlib.closing(sqlite3.connect(path)) as tables:
            tables.executescript(SETTINGS + TABLE)
            began, remaining = time.monotonic(), self.events
            consumer.assign([TopicPartition("orders", 0, 0)])
            while remaining:
                messages = consumer.consume(min(remaining, EVENTS_PER_TRANSACTION), PATIENCE)
                assert messages, "the topic lacks events"
                orders = (json.loads(message.value()) for message in messages)
                values = ((o["id"], o["customer"]["name"], round(o["total"] * 100), o["status"], o["version"]) for o in orders)
                with tables:
                    tables.executemany(re.sub(r":\w+", "?", UPSERT), values)
                remaining -= len(messages)
            return time.monotonic() - began

    def replays(self):
        """A counter in both stores, builds with rejected events, and steps from one moment to the next."""
        count = min(self.events, 1_000_000)

        def build(node, name, rejected=0):
            """The rate for a counter whose second statement rejects a percentage of the events."""
            sql = f"""-- @from votes
                -- @errors skip
                create table results (choice integer primary key, votes integer not null);
                create table latest (id integer primary key, n integer check (n % 100 >= {rejected}));
                -- @on * (n integer)
                insert into results values (:n % 2, 1) on conflict (choice) do update set votes = results.votes + 1;
                insert into latest values (0, :n) on conflict (id) do update set n = :n;"""
            (node.folder / f"{name}.sql").write_text(re.sub(r"\n +", "\n", sql))
            began = time.monotonic()
            node.run("projections", "apply", f"{name}.sql", seconds=HOUR)
            return count / (time.monotonic() - began)

        folder = self.node.folder
        folder.chmod(0o755)
        with Postgres(folder / "database") as server, Node(folder / "other", program=self.options.varve) as other:
            other.settings = server.node_settings()
            for node in (self.node, other.start()):
                node.run("log", "topic", "create", "votes")
                node.run("log", "append", "votes", input="".join(f'{{"n":{n}}}\n' for n in range(count)), seconds=HOUR)
            plain, rate = build(self.node, "poll"), build(other, "poll")
        report("build of a counter in PostgreSQL", f"{rate:,.0f}/s", f"{rate / plain:.2f}x of SQLite")
        for percent in (1, 5):
            rate = build(self.node, f"poll{percent}", percent)
            report(f"build with {percent}% of the events rejected", f"{rate:,.0f}/s", f"{rate / plain:.2f}x of none")
        first, times = count * 9 // 10, []
        for offset in range(first, first + 10):
            began = time.monotonic()
            self.node.run("query", "poll", "results", f"_as_of=votes-0@{offset}", "_wait=30s")
            built = time.monotonic()
            # The repetition takes the time of the command alone.
            self.node.run("query", "poll", "results", f"_as_of=votes-0@{offset}")
            times.append(built - began - (time.monotonic() - built))
        report(f"step to the next moment at offset {first:,}", f"{statistics.median(times[1:]) * 1000:.1f} ms")

    def delay(self):
        producer, client = Producer(self.kafka | {"linger.ms": 0}), http.client.HTTPConnection("127.0.0.1", self.port)
        delays = []
        for number in range(self.events, self.events + 100 * self.options.seconds):
            producer.produce("orders", event(number, self.keys), partition=0, on_delivery=lambda *_: None)
            assert producer.poll(PATIENCE) == 1
            acknowledged = time.monotonic()
            client.request("GET", f"{ROW % (number % self.keys)}?_after=orders-0@{number + 1}")
            body = client.getresponse().read().decode()
            delays.append((time.monotonic() - acknowledged) * 1000)
            assert f'"version":{number}' in body, body
        client.close()
        p99 = statistics.quantiles(delays, n=100, method="inclusive")[-1]
        report("acknowledgement to row over HTTP, median", f"{statistics.median(delays):.2f} ms", f"p99 {p99:.2f} ms")

    def load(self, port, path):
        """The median rate of three turns."""
        command = ["taskset", "-c", "1", "wrk", "-t1", "-c32", f"-d{self.options.seconds}s", "--timeout=60s"]
        command += ["-s", HERE / "tables.lua", f"http://127.0.0.1:{port}", "--", path, str(self.keys)]
        outputs = [run(command).stdout for _ in range(3)]
        assert not re.search("Non-2xx|Socket errors", "".join(outputs)), outputs
        return statistics.median(float(re.search(r"Requests/sec:\s+(\S+)", output)[1]) for output in outputs)

    def reads(self):
        """Each server has one core, and wrk the other."""
        pinned, port = ["taskset", "-c", "0"], free_port()
        self.restart(pinned)
        rate = self.load(self.port, ROW)
        report("a row by its key", f"{rate:,.0f}/s")
        static = self.load(self.node.admin_port, "/healthz")
        report("  the node's static /healthz", f"{static:,.0f}/s", f"Varve: {rate / static:.2f}x")
        server = Process([*pinned, sys.executable, "-m", "datasette", self.link, f"--port={port}"], self.node.folder / "peer.log")
        try:
            server.wait_until("Datasette to start", lambda: get(port, "/-/versions.json"), ignoring=OSError)
            peer = self.load(port, "/orders/orders/o-%08d.json")
        finally:
            server.kill()
        record("tables read", rate, {"datasette": peer})
        report("  Datasette", f"{peer:,.0f}/s", f"Varve: {rate / peer:.1f}x")

    def live(self):
        def connect(parameters):
            stream = socket.create_connection(("127.0.0.1", self.port), PATIENCE)
            stream.sendall(f"GET /projections/followed/changes?{parameters} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
            read_until(stream, b'"position"')
            return stream

        self.node.run("log", "topic", "create", "followed")
        self.produce("followed", range(self.keys))
        self.declare("followed", "-- @query one (id text)\nselect id, version from orders where id = :id;\n-- @changes orders")
        before = self.node.cpu_nanoseconds("")
        for number in range(500):
            connect(f"table=orders&id=o-{number * self.keys // 500:08}").close()
        cost = (self.node.cpu_nanoseconds("") - before) / 500e6
        report(f"CPU to subscribe to one row of {self.keys:,}", f"{cost:.2f} ms", "goal: 5 ms")

        producer, versions = Producer(self.kafka | {"linger.ms": 0}), itertools.count(self.keys, self.keys)
        for kind, name in [("table", "orders"), ("query", "one")]:
            with contextlib.ExitStack() as stack:
                streams = [stack.enter_context(connect(f"{kind}={name}&id=o-00000000")) for _ in range(self.options.streams // 2)]
                delays = []
                for version in itertools.islice(versions, 9):
                    began = time.monotonic()
                    producer.produce("followed", event(version, self.keys), partition=0)
                    for stream in streams:
                        read_until(stream, b'"version":%d' % version)
                    delays.append((time.monotonic() - began) * 1000)
                report(f"a change to {len(streams):,} streams of a {kind}", f"{statistics.median(delays):.0f} ms", "goal: 250 ms")
        assert producer.flush(PATIENCE) == 0

    def notified(self):
        """The time from a write until all clients have the new row. PostgreSQL's trigger sends the row to its listeners."""

        def connect(port, request, last_words):
            stream = stack.enter_context(socket.create_connection(("127.0.0.1", port), PATIENCE))
            stream.sendall(request)
            read_until(stream, last_words)
            return stream

        def postgres_message(kind, body):
            return kind + (4 + len(body)).to_bytes(4) + body

        def delay(writer, request, last_words, streams, number):
            # A live query runs at most ten times a second.
            time.sleep(0.15)
            began = time.monotonic()
            writer.sendall(request)
            for stream in streams:
                read_until(stream, b'"votes":%d}' % number)
            read_until(writer, last_words)
            return (time.monotonic() - began) * 1000

        tables_guard.declare(self.node, "score", SCORE)
        vote = b'{"key":"a","value":{}}'
        post = b"POST /projections/score/events HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
        post += b"Content-Length: %d\r\n\r\n%s" % (len(vote), vote)
        follow = b"GET /projections/score/changes?query=one&id=a HTTP/1.1\r\nHost: localhost\r\n\r\n"
        startup = postgres_message(b"", b"\0\3\0\0user\0varve\0database\0postgres\0\0")
        listen, update = (postgres_message(b"Q", text.encode() + b"\0") for text in ("listen a", VOTE.replace(":_key", "'a'")))
        self.node.folder.chmod(0o755)
        with contextlib.ExitStack() as stack:
            server = stack.enter_context(Postgres(self.node.folder / "notifier", settings={"max_connections": 2 * LISTENERS}))
            server.query(SCORE_PEER)
            ours = [connect(self.port, follow, b'"position"') for _ in range(LISTENERS)]
            theirs = [connect(server.port, startup + listen, b"LISTEN") for _ in range(LISTENERS)]
            sides = [
                (connect(self.port, post, b"repeated"), post, b"repeated", ours),
                (connect(server.port, startup + update, b"INSERT"), update, b"INSERT", theirs),
            ]
            time_here, time_there = map(
                statistics.median, zip(*[[delay(*side, number) for side in sides] for number in range(2, 33)])
            )
        record("tables notified", time_here, {"postgres": time_there})
        report(f"a write reaches {LISTENERS} live queries", f"{time_here:.1f} ms")
        report("  PostgreSQL with LISTEN", f"{time_there:.1f} ms", f"Varve: {time_there / time_here:.2f}x")

    def guard(self):
        self.restart()
        tables_guard.measure(self.node, self.port, self.options, report)

    def orders(self):
        tables_guard.measure_orders(self.node, self.port, self.options, report)

    def replicated(self):
        tables_guard.measure_replicated(self.node.folder, self.options, report)

    def gateways(self):
        tables_guard.measure_gateways(self.node.folder, self.options, report)

    def streams(self):
        def resident_kib():
            return int(re.search(r"VmRSS:\s+(\d+)", pathlib.Path(f"/proc/{self.node.process.pid}/status").read_text())[1])

        def connect():
            stream = stack.enter_context(socket.create_connection(("127.0.0.1", self.port), PATIENCE))
            stream.sendall(b"GET /projections/live/changes?table=orders&_from=now HTTP/1.1\r\nHost: localhost\r\n\r\n")
            read_until(stream, b"event: current")
            return stream

        def deliver(number, streams):
            self.produce("live", [number])
            for stream in streams:
                read_until(stream, b"event: put")

        # Memory that earlier parts have freed would hide the growth.
        self.restart()
        self.node.run("log", "topic", "create", "live")
        self.declare("live", "-- @changes orders")
        with contextlib.ExitStack() as stack:
            deliver(0, [connect()])
            before, count = resident_kib(), self.options.streams
            deliver(1, [connect() for _ in range(count)])
            report(f"memory of each of {count:,} streams", f"{(resident_kib() - before) / count:.1f} KiB")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("varve")
    parser.add_argument("--only", choices=PARTS, action="append")
    parser.add_argument("--dir", help="a directory on the disk to measure; ten million events need 4 GB")
    parser.add_argument("--events", type=int, default=10_000_000)
    parser.add_argument("--streams", type=int, default=10_000)
    parser.add_argument("--seconds", type=int, default=5, help="the length of a turn of reads")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with tempfile.TemporaryDirectory(dir=options.dir) as folder, Node(folder, program=options.varve) as node:
        benchmark = Benchmark(node, options)
        for part in PARTS:
            if part in (options.only or PARTS):
                getattr(benchmark, part)()


main()

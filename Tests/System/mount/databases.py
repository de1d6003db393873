"""Databases whose files lie in the mounted directory, with writers that are killed."""

import concurrent.futures
import multiprocessing
import os
import random
import sqlite3
import time

from ..harness import PATIENCE, wait
from ..harness.postgres import Postgres

ACCOUNTS = 200
WRITERS = 2


def open_database(path, mode):
    database = sqlite3.connect(path, timeout=PATIENCE, isolation_level=None)
    found = database.execute(f"PRAGMA journal_mode = {mode}").fetchone()[0]
    assert found == mode, f"SQLite has journal mode {found}, not {mode}"
    database.execute("PRAGMA synchronous = FULL")
    return database


def write_sqlite(path, mode, writer, seed, acknowledged):
    """Transfers between accounts until it is killed, and reports each commit."""
    rng, database = random.Random(seed), open_database(path, mode)
    [number] = database.execute("SELECT coalesce(max(number), 0) FROM transfers WHERE writer = ?", [writer]).fetchone()
    while True:
        number += 1
        database.execute("BEGIN IMMEDIATE")
        for _ in range(rng.randrange(1, 20)):
            amount = rng.randrange(100)
            for sign in (1, -1):
                database.execute(
                    "UPDATE accounts SET balance = balance + ? WHERE id = ?", [sign * amount, rng.randrange(ACCOUNTS)]
                )
        database.execute("INSERT INTO transfers VALUES (?, ?, ?)", [writer, number, rng.randbytes(rng.randrange(3000))])
        if number % 10 == 0:
            database.execute("DELETE FROM transfers WHERE writer = ? AND number < ?", [writer, number - 50])
        if rng.random() < 0.1:
            database.execute("ROLLBACK")
            number -= 1
        else:
            database.execute("COMMIT")
            os.write(acknowledged, b"%d\n" % number)


def sqlite(turn, mode):
    path, end, rounds, commits = turn.folder / "database", time.monotonic() + turn.seconds, 0, [0] * WRITERS
    database = open_database(path, mode)
    database.executescript("""
        CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL);
        CREATE TABLE transfers (writer INTEGER, number INTEGER, filler BLOB, PRIMARY KEY (writer, number));
    """)
    database.executemany("INSERT INTO accounts VALUES (?, 1000)", [[number] for number in range(ACCOUNTS)])
    database.close()
    context = multiprocessing.get_context("fork")
    while time.monotonic() < end or rounds == 0:
        rounds += 1
        logs = [turn.outside / f"{rounds}-{writer}" for writer in range(WRITERS)]
        files = [os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND) for log in logs]
        writers = [
            context.Process(target=write_sqlite, args=(path, mode, writer, turn.rng.getrandbits(30), files[writer]), daemon=True)
            for writer in range(WRITERS)
        ]
        for writer in writers:
            writer.start()
        wait("a commit", lambda: any(log.stat().st_size for log in logs))
        time.sleep(turn.rng.uniform(0.1, 1.5))  # lint:allow-sleep: the moment of the kill is random
        for writer in writers:
            assert writer.is_alive(), f"a writer ended with {writer.exitcode}"
            writer.kill()
        for writer, file in zip(writers, files):
            writer.join(PATIENCE)
            os.close(file)
        database = open_database(path, mode)
        [[verdict]] = database.execute("PRAGMA integrity_check(1)").fetchall()
        assert verdict == "ok", f"after kill {rounds}, integrity_check says: {verdict}"
        [total] = database.execute("SELECT sum(balance) FROM accounts").fetchone()
        assert total == 1000 * ACCOUNTS, f"after kill {rounds}, half of a transaction is there: the balances sum up to {total}"
        for writer, log in enumerate(logs):
            [last] = database.execute("SELECT coalesce(max(number), 0) FROM transfers WHERE writer = ?", [writer]).fetchone()
            reported = int((log.read_text().split() or [commits[writer]])[-1])
            assert last >= reported, f"after kill {rounds}, writer {writer} has {last} of its {reported} committed transfers"
            commits[writer] = last
        database.close()
    return f"{sum(commits)} commits, {rounds} kills"


def sqlite_rollback(turn):
    """SQLite with a rollback journal: writers are killed, nothing committed is lost."""
    return sqlite(turn, "delete")


def sqlite_wal(turn):
    """SQLite with a write-ahead log, which needs shared mappings."""
    return sqlite(turn, "wal")


SUMS = """
    SELECT sum(abalance) FROM pgbench_accounts UNION ALL SELECT sum(bbalance) FROM pgbench_branches
    UNION ALL SELECT sum(tbalance) FROM pgbench_tellers UNION ALL SELECT coalesce(sum(delta), 0) FROM pgbench_history
"""


def postgres(turn):
    """PostgreSQL with pgbench: the server is killed, recovers, and has every transaction."""
    # The server and pgbench may run as another user.
    turn.folder.chmod(0o755)
    turn.outside.chmod(0o1777)
    settings = {"checkpoint_timeout": "30s", "max_wal_size": "64MB"}
    server, committed, kills = Postgres(turn.outside, turn.folder / "data", settings, initdb=["--data-checksums"]), 0, 0
    with concurrent.futures.ThreadPoolExecutor() as pool, server:
        server.run("pgbench", "--initialize", "--quiet", "--scale=1")
        end = time.monotonic() + turn.seconds
        while time.monotonic() < end or kills == 0:
            kills += 1
            options = ["--client=4", "--no-vacuum", "--time=600", "--log", f"--log-prefix={turn.outside}/round-{kills}"]
            load = pool.submit(server.run, "pgbench", *options, code=None)
            time.sleep(turn.rng.uniform(0.5, 4))  # lint:allow-sleep: the moment of the kill is random
            server.kill()
            load.result()
            # The recovery opens a thousand files twice to sync them, which takes minutes while a busy cluster fails over.
            server.start(5 * PATIENCE)
            # pgbench writes a line when a commit has returned, into a buffer that it writes out when it ends.
            committed += sum(log.read_bytes().count(b"\n") for log in turn.outside.glob(f"round-{kills}.*"))
            sums = server.query(SUMS).split()
            assert len(set(sums)) == 1, f"after kill {kills}, sums differ: {sums}"
            found = int(server.query("SELECT count(*) FROM pgbench_history"))
            assert found >= committed, f"after kill {kills}, {found} of {committed} committed transactions are there"
        server.stop()
        server.run("pg_checksums", "--check", f"--pgdata={server.data}")
    return f"{committed} transactions, {kills} kills"

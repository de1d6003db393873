"""Databases whose files lie in the mounted directory, with writers that are killed."""

import glob
import multiprocessing
import os
import pathlib
import random
import shutil
import signal
import sqlite3
import subprocess
import time

from checks import Failure, expect, run

ACCOUNTS = 200
WRITERS = 2
START_SECONDS = 60
POLL_SECONDS = 0.02


def open_database(path, mode):
    database = sqlite3.connect(path, timeout=60, isolation_level=None)
    found = database.execute(f"PRAGMA journal_mode = {mode}").fetchone()[0]
    expect(found == mode, f"SQLite has journal mode {found}, not {mode}")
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
                database.execute("UPDATE accounts SET balance = balance + ? WHERE id = ?", [sign * amount, rng.randrange(ACCOUNTS)])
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
            context.Process(target=write_sqlite, args=(path, mode, writer, turn.rng.getrandbits(30), files[writer]), daemon=True) for writer in range(WRITERS)]
        for writer in writers:
            writer.start()
        time.sleep(turn.rng.uniform(0.1, 1.5))
        for writer in writers:
            expect(writer.is_alive(), f"a writer ended with {writer.exitcode}")
            writer.kill()
        for writer, file in zip(writers, files):
            writer.join()
            os.close(file)
        database = open_database(path, mode)
        [[verdict]] = database.execute("PRAGMA integrity_check(1)").fetchall()
        expect(verdict == "ok", f"after kill {rounds}, integrity_check says: {verdict}")
        [total] = database.execute("SELECT sum(balance) FROM accounts").fetchone()
        expect(total == 1000 * ACCOUNTS, f"after kill {rounds}, half of a transaction is there: the balances sum up to {total}")
        for writer, log in enumerate(logs):
            [last] = database.execute("SELECT coalesce(max(number), 0) FROM transfers WHERE writer = ?", [writer]).fetchone()
            reported = int((log.read_text().split() or [commits[writer]])[-1])
            expect(last >= reported, f"after kill {rounds}, transfer {reported} of writer {writer} was committed and is lost; the last is {last}")
            commits[writer] = last
        database.close()
    return f"{sum(commits)} commits, {rounds} kills"


def sqlite_rollback(turn):
    """SQLite with a rollback journal: writers are killed, nothing committed is lost."""
    return sqlite(turn, "delete")


def sqlite_wal(turn):
    """SQLite with a write-ahead log, which needs shared mappings."""
    return sqlite(turn, "wal")


class Postgres:
    """A server whose data directory is in the mount."""

    def __init__(self, turn):
        programs = sorted(glob.glob("/usr/lib/postgresql/*/bin"))
        expect(programs, "no PostgreSQL: run scripts/setup")
        self.programs, self.data, self.outside, self.process = programs[-1], turn.folder / "data", turn.outside, None
        self.account = []
        if os.geteuid() == 0:
            self.account = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
            for folder in (turn.folder, turn.outside):
                shutil.chown(folder, "postgres", "postgres")
        self.run("initdb", f"--pgdata={self.data}", "--username=postgres", "--auth=trust", "--data-checksums", "--encoding=UTF8", "--locale=C")

    def run(self, program, *arguments):
        return run(*self.account, f"{self.programs}/{program}", *arguments, cwd=self.outside)

    def query(self, text):
        return self.run("psql", f"--host={self.outside}", "--username=postgres", "--no-psqlrc", "--tuples-only", "--no-align", f"--command={text}").strip()

    def start(self):
        with open(self.outside / "log", "ab") as log:
            self.process = subprocess.Popen([
                *self.account, f"{self.programs}/postgres", "-D", self.data, "-c", "listen_addresses=", "-c", f"unix_socket_directories={self.outside}",
                "-c", "checkpoint_timeout=30s", "-c", "max_wal_size=64MB",
            ], cwd=self.outside, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        end = time.monotonic() + START_SECONDS
        while subprocess.run([f"{self.programs}/pg_isready", "--quiet", f"--host={self.outside}"]).returncode != 0:
            if self.process.poll() is not None or time.monotonic() > end:
                raise Failure(f"PostgreSQL does not start:\n{(self.outside / 'log').read_text()[-3000:]}")
            time.sleep(POLL_SECONDS)

    def kill(self):
        """Kills the server and all that it started, none of which has time to write anything."""
        processes = [self.process.pid, *children(self.process.pid)]
        for process in processes:
            os.kill(process, signal.SIGSTOP)
        for process in processes:
            os.kill(process, signal.SIGKILL)
        self.process.wait()
        while any(os.path.exists(f"/proc/{process}/cwd/.") for process in processes[1:]):
            time.sleep(POLL_SECONDS)

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        expect(self.process.wait(START_SECONDS) == 0, "PostgreSQL did not stop in order")


def children(parent):
    found = []
    for path in pathlib.Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = path.read_text().rpartition(")")[2].split()
        except (FileNotFoundError, ProcessLookupError):
            continue
        if int(fields[1]) == parent:
            found.append(int(path.parent.name))
    return found


def postgres(turn):
    """PostgreSQL with pgbench: the server is killed, recovers, and has every transaction."""
    server, committed, kills = Postgres(turn), 0, 0
    server.start()
    try:
        server.run("pgbench", f"--host={turn.outside}", "--username=postgres", "--initialize", "--quiet", "--scale=1", "postgres")
        end = time.monotonic() + turn.seconds
        while time.monotonic() < end or kills == 0:
            load = subprocess.Popen([
                *server.account, f"{server.programs}/pgbench", f"--host={turn.outside}", "--username=postgres", "--client=4", "--no-vacuum", "--time=600",
                "--log", f"--log-prefix=round-{kills}", "postgres"], cwd=turn.outside, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            time.sleep(turn.rng.uniform(0.5, 4))
            server.kill()
            load.wait()
            kills += 1
            server.start()
            # pgbench writes a line when a commit has returned, into a buffer that it writes out when it ends.
            committed += sum(log.read_bytes().count(b"\n") for log in turn.outside.glob(f"round-{kills - 1}.*"))
            sums = server.query("SELECT sum(abalance) FROM pgbench_accounts UNION ALL SELECT sum(bbalance) FROM pgbench_branches "
                                "UNION ALL SELECT sum(tbalance) FROM pgbench_tellers UNION ALL SELECT coalesce(sum(delta), 0) FROM pgbench_history").split()
            expect(len(set(sums)) == 1, f"after kill {kills}, sums differ: {sums}")
            found = int(server.query("SELECT count(*) FROM pgbench_history"))
            expect(found >= committed, f"after kill {kills}, {found} of {committed} committed transactions are there")
        server.stop()
        server.run("pg_checksums", "--check", f"--pgdata={server.data}")
        return f"{committed} transactions, {kills} kills"
    finally:
        if server.process.poll() is None:
            server.kill()

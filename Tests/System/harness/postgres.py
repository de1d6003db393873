"""A PostgreSQL server."""

import contextlib
import os
import shutil
import signal
from pathlib import Path

from .installed import installed
from .ports import free_port
from .process import Process, run
from .waiting import PATIENCE, wait


class Postgres:
    """A new server whose log is in `folder`. So is its data directory, unless `data` names another one.

    `settings` are those of postgresql.conf, and `initdb` has further arguments for that program. Without them, the data
    directory is a copy of a prepared one. As a context, the server starts and stops.
    """

    def __init__(self, folder, data=None, settings=None, initdb=None):
        releases = sorted(Path("/usr/lib/postgresql").glob("*/bin"))
        assert releases, "PostgreSQL is missing: see scripts/dependencies.txt"
        self.programs, self.folder, self.port, self.process = releases[-1], Path(folder), free_port(), None
        self.data = Path(data or self.folder / "data")
        self.address = f"postgres://varve@127.0.0.1:{self.port}/postgres"
        self.settings = {"listen_addresses": "127.0.0.1", "port": self.port, "unix_socket_directories": ""} | (settings or {})
        self.folder.mkdir(parents=True, exist_ok=True)
        self.data.mkdir(mode=0o700, parents=True, exist_ok=True)
        # PostgreSQL refuses to run as root.
        self.account = []
        if os.geteuid() == 0:
            self.account = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--pdeathsig=keep"]
            shutil.chown(self.data, "postgres", "postgres")
        if initdb is None:
            template = installed(f"data-of-postgres-{self.programs.parent.name}-{os.geteuid()}", self.make_template)
            run(["cp", "--archive", f"{template}/data/.", self.data])
        else:
            self.initialize(initdb)

    def make_template(self, folder):
        # PostgreSQL's account may be unable to reach that folder.
        self.initialize(["--no-sync", "--wal-segsize=1"])
        run(["cp", "--archive", self.data, folder / "data"])

    def initialize(self, arguments):
        options = [f"--pgdata={self.data}", "--username=varve", "--auth=trust", "--encoding=UTF8", "--locale=C", *arguments]
        # Its thousand files take minutes on a mount whose leaders are being killed.
        self.run("initdb", *options, seconds=4 * PATIENCE)

    def __enter__(self):
        return self.start()

    def __exit__(self, *error):
        # Unlike SIGKILL, an immediate shutdown removes the shared memory, which would outlive the test.
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait(PATIENCE)

    def run(self, program, *arguments, **options):
        """Runs one of PostgreSQL's programs. Clients connect to this server."""
        __tracebackhide__ = True
        env = {"PGHOST": "127.0.0.1", "PGPORT": self.port, "PGUSER": "varve", "PGDATABASE": "postgres"}
        return run([*self.account, self.programs / program, *arguments], env=env, cwd="/", **options)

    def query(self, text, database="postgres"):
        return self.run("psql", "--no-psqlrc", "--tuples-only", "--no-align", f"--command={text}", database).stdout.strip()

    def node_settings(self):
        """The settings of a node that keeps its read models here, in schemas of its own."""
        return {
            "projections.store": "postgres",
            "projections.postgres.connection": self.address,
            "projections.postgres.schema": f"t{os.urandom(5).hex()}",
        }

    def start(self, seconds=PATIENCE):
        settings = [f"--{name}={value}" for name, value in self.settings.items()]
        command = [*self.account, self.programs / "postgres", "-D", self.data, *settings]
        self.process = Process(command, self.folder / "postgres.log", cwd="/")
        self.process.wait_until("PostgreSQL to start", lambda: self.run("pg_isready", code=None).returncode == 0, seconds)
        return self

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        self.process.finish()

    def kill(self):
        """Kills the server and its children, none of which has time to write anything."""
        # Each child has a process group of its own. The server is stopped first, so that it neither starts nor reaps any.
        os.kill(self.process.pid, signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        children = children_of(self.process.pid)
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for child in children:
                os.kill(child, number)
        self.process.kill()
        wait("PostgreSQL's children to end", lambda: not any(os.path.exists(f"/proc/{child}/cwd/.") for child in children))


def children_of(parent):
    children = []
    for name in filter(str.isdigit, os.listdir("/proc")):
        # Other processes may end meanwhile.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if f"\nPPid:\t{parent}\n".encode() in Path(f"/proc/{name}/status").read_bytes():
                children.append(int(name))
    return children

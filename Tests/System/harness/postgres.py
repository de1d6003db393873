"""A PostgreSQL server for tests."""

import glob
import os
import shutil
import subprocess
import tempfile

from workload import free_port


class Postgres:
    """Its files are in a folder of its own, since it refuses to run as root."""

    def __init__(self):
        self.programs = sorted(glob.glob("/usr/lib/postgresql/*/bin"))[-1]
        self.folder, self.port = tempfile.mkdtemp(prefix="varve-pg-", dir="/tmp"), free_port()
        self.account = []
        if os.geteuid() == 0:
            self.account = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
            shutil.chown(self.folder, "postgres")
        self.run("initdb", "--username=varve", "--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync")
        options = f"-c listen_addresses=127.0.0.1 -c port={self.port} -c unix_socket_directories={self.folder} -c max_connections=200"
        self.run("pg_ctl", "-w", "-l", f"{self.folder}/log", "-o", options, "start")

    @property
    def address(self):
        return f"postgres://varve@127.0.0.1:{self.port}/postgres"

    def run(self, program, *arguments):
        subprocess.run(
            [*self.account, f"{self.programs}/{program}", "-D", f"{self.folder}/data", *arguments], check=True, stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL, cwd="/")

    def stop(self):
        self.run("pg_ctl", "-m", "immediate", "-w", "stop")
        shutil.rmtree(self.folder)

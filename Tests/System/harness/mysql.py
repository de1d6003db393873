"""A MySQL or MariaDB server with a binlog as change data capture needs it."""

import shutil
from pathlib import Path

import pymysql

from .installed import installed
from .ports import free_port
from .process import ROOT, Process, run
from .waiting import PATIENCE

# Tests use the first release, and the long ones use the others too.
MYSQL_RELEASES = ["mysql-8.0", "mysql-8.4", "mysql-9"]
MARIADB = "mariadb"
CLIENT_PROGRAMS = ROOT / ".peers/mysql-9/bin"


class MySQL:
    """A server in a folder of its own, on the data directory that is there or on a new one. The user root has no password."""

    def __init__(self, folder, release=MYSQL_RELEASES[0], options=()):
        self.folder, self.release, self.port, self.process = Path(folder).absolute(), release, free_port(), None
        self.socket = self.folder / "socket"
        self.options = ["--server-id=1", "--binlog-row-metadata=FULL", "--innodb-buffer-pool-size=256M", "--max-binlog-size=16M"]
        if release == MARIADB:
            self.program = Path("/usr/sbin/mariadbd")
            self.options += ["--log-bin=binlog", "--binlog-format=ROW"]
        else:
            self.program = ROOT / f".peers/{release}/bin/mysqld"
            self.options += ["--mysqlx=OFF", "--gtid-mode=ON", "--enforce-gtid-consistency", "--performance-schema=OFF"]
        # The default of 100 MB would be written for each server.
        self.redo_log = "--innodb-log-file-size=16M" if release == MARIADB else "--innodb-redo-log-capacity=16M"
        self.options += [self.redo_log, *options]
        assert self.program.exists(), f"{self.program} is missing: see scripts/dependencies.txt"
        if not (self.folder / "data").exists():
            shutil.copytree(self.template(), self.folder / "data")

    def template(self):
        """An initialized data directory. Making one takes much longer than copying it, so it is kept between runs."""
        return installed(f"data-of-{self.release}-{self.program.stat().st_mtime_ns}", self.initialize) / "data"

    def initialize(self, folder):
        data = folder / "data"
        if self.release == MARIADB:
            command = ["mariadb-install-db", "--no-defaults", "--auth-root-authentication-method=normal", "--skip-test-db"]
        else:
            command = [self.program, "--no-defaults", "--initialize-insecure"]
        run([*command, "--user=root", f"--datadir={data}", self.redo_log], seconds=3 * PATIENCE)
        # Without this file, each copy chooses a server UUID of its own.
        (data / "auto.cnf").unlink(missing_ok=True)

    def start(self):
        # A server that starts removes the temporary files of all others in its `tmpdir`.
        places = [f"--datadir={self.folder}/data", f"--tmpdir={self.folder}", f"--socket={self.socket}"]
        listening = ["--bind-address=127.0.0.1", f"--port={self.port}"]
        command = [self.program, "--no-defaults", "--user=root", *places, *listening, *self.options]
        self.process = Process(command, self.folder / "mysql.log")
        self.process.wait_until(f"{self.release} to start", lambda: self.sql("SELECT 1"), ignoring=pymysql.MySQLError)
        return self

    def stop(self):
        self.process.stop()

    def kill(self):
        self.process.kill()

    def url(self, database):
        return f"mysql://root@127.0.0.1:{self.port}/{database}"

    def connect(self, database=None):
        """A connection without conversions, on which every value is the text that the server shows, or bytes."""
        return pymysql.connect(
            unix_socket=str(self.socket),
            user="root",
            database=database,
            charset="utf8mb4",
            autocommit=True,
            init_command="SET sql_mode = '', time_zone = '+00:00'",
            read_timeout=PATIENCE,
            ssl_disabled=True,
            conv=pymysql.converters.encoders,
        )

    def sql(self, *statements, database=None):
        """Runs statements in one session, and returns the rows of the last."""
        with self.connect(database) as connection, connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return list(cursor.fetchall())

    def dump(self, database):
        command = [CLIENT_PROGRAMS / "mysqldump", "--no-defaults", f"--socket={self.socket}", "--user=root"]
        return run([*command, "--single-transaction", database], text=False).stdout

    def load(self, dump, database):
        command = ["mariadb", "--no-defaults", f"--socket={self.socket}", "--user=root", "--default-character-set=utf8mb4"]
        run([*command, database], input=dump, text=False)

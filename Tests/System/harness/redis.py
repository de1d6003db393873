"""A Redis server."""

import shutil
from pathlib import Path

from .ports import free_port
from .process import Process, run


class Redis:
    """A server in a folder of its own. It syncs every change, so it loses none when it is killed."""

    def __init__(self, folder):
        self.folder, self.port, self.process = Path(folder), free_port(), None
        self.url = f"redis://127.0.0.1:{self.port}/0"
        self.client = ["redis-cli", "-s", self.folder / "socket"]
        self.folder.mkdir(parents=True)
        # Debian's redis-tools has the server, which tells by the name that it is started with what it is to do.
        program = shutil.which("redis-check-rdb")
        assert program, "Redis is missing: see scripts/dependencies.txt"
        (self.folder / "redis-server").symlink_to(program)

    def start(self, listens=True):
        """Without `listens`, only this object reaches the server until `listen` is called."""
        listening = ["--bind", "127.0.0.1", "--port", self.port if listens else 0, "--unixsocket", self.folder / "socket"]
        command = [self.folder / "redis-server", *listening, "--appendonly", "yes", "--appendfsync", "always"]
        self.process = Process(command, self.folder / "redis.log", cwd=self.folder)
        self.process.wait_until("Redis to start", lambda: run([*self.client, "PING"], code=None).stdout == "PONG\n")
        return self

    def listen(self):
        reply = self.command("CONFIG", "SET", "port", self.port)
        assert reply == "OK", reply

    def kill(self):
        self.process.kill()

    def command(self, *words):
        return run([*self.client, *words]).stdout.strip()

    def subscribe(self, pattern):
        """Returns a function that lists the messages since then, each in double quotes as redis-cli prints it."""
        subscriber = Process([*self.client, "--csv", "PSUBSCRIBE", pattern], self.folder / "subscriber.log")
        subscriber.wait_until("the subscription", lambda: self.command("PUBSUB", "NUMPAT") == "1")
        return lambda: [line.split(",", 3)[3] for line in subscriber.output().split("\n")[:-1] if line.startswith('"pmessage"')]

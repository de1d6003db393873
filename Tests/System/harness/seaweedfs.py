"""A cluster of SeaweedFS, whose volume servers may be SeaweedFS's or ours."""

import json
from pathlib import Path

from .ports import free_port
from .process import ROOT, Process, run
from .web import get

# Release 4.48, whose indexes have offsets of five bytes.
WEED = ROOT / ".venv/bin/weed"


class Master:
    def __init__(self, folder, *flags):
        self.folder, self.port = Path(folder), free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.folder.mkdir(parents=True)
        command = [WEED, "master", "-ip=127.0.0.1", f"-port={self.port}", "-mdir=.", "-peers=none", "-telemetry=false", *flags]
        self.process = Process(command, self.folder / "master.log", cwd=self.folder)
        self.process.wait_until("the master to lead", lambda: self.ask("/cluster/status").get("IsLeader"), ignoring=OSError)

    def ask(self, path):
        return json.loads(get(self.port, path))

    def lists(self, server):
        return f'"{server.address}"'.encode() in get(self.port, "/dir/status")

    def shell(self, command):
        """Runs a command of `weed shell`, and returns all that it prints. The exit code does not tell whether it worked."""
        result = run([WEED, "shell", f"-master={self.address}"], input=f"lock\n{command}\nunlock\n", code=None, cwd=self.folder)
        return result.stdout + result.stderr


class VolumeServer:
    """`command` is `[WEED, "volume"]` or one of ours, which takes the same flags. The volumes are in `disk`."""

    def __init__(self, folder, command, master, *flags):
        self.folder, self.port = Path(folder), free_port()
        self.address, self.disk = f"127.0.0.1:{self.port}", self.folder / "volumes"
        self.disk.mkdir(parents=True, exist_ok=True)
        flags = ["-ip=127.0.0.1", f"-port={self.port}", f"-port.grpc={self.port + 10_000}", "-dir=volumes", *flags]
        if command[0] != WEED:
            flags.append("-index.offsetBytes=5")
        self.process = Process([*command, f"-master={master.address}", *flags], self.folder / "volume.log", cwd=self.folder)
        self.process.wait_until("the volume server to join its master", lambda: self.has_joined(master), ignoring=OSError)

    def has_joined(self, master):
        get(self.port, "/healthz")
        return master.lists(self)

    def volumes(self):
        return json.loads(get(self.port, "/status"))["Volumes"] or []

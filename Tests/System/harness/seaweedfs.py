"""A cluster of SeaweedFS, whose volume servers may be SeaweedFS's or ours."""

import json
from pathlib import Path

from .ports import free_port, is_listening
from .process import ROOT, Process, run
from .web import get

# Release 4.48, whose indexes have offsets of five bytes.
WEED = ROOT / ".venv/bin/weed"
# Release 4.18, whose offsets have four bytes, which is the default when SeaweedFS is built.
FOUR_BYTE_WEED = ROOT / ".peers/seaweedfs/bin/weed"
SMALL_VOLUMES = "-volumeSizeLimitMB=32"


class Master:
    def __init__(self, folder, *flags):
        self.folder, self.port = Path(folder), free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.folder.mkdir(parents=True, exist_ok=True)
        command = [WEED, "master", "-ip=127.0.0.1", f"-port={self.port}", "-mdir=.", "-peers=none", "-telemetry=false", *flags]
        self.process = Process(command, self.folder / "master.log", cwd=self.folder)
        self.process.wait_until("the master to lead", lambda: self.ask("/cluster/status").get("IsLeader"), ignoring=OSError)
        self.process.wait_until("the master to serve gRPC", lambda: is_listening(self.port + 10_000))

    def ask(self, path):
        return json.loads(get(self.port, path))

    def lists(self, server):
        return f'"{server.address}"'.encode() in get(self.port, "/dir/status")

    def shell(self, command, *flags, code=None):
        """Runs a command of `weed shell`, and returns all that it prints. The exit code does not tell whether it worked."""
        shell = [WEED, "shell", f"-master={self.address}", *flags]
        result = run(shell, input=f"lock\n{command}\nunlock\n", code=code, cwd=self.folder)
        return result.stdout + result.stderr


def passive_master(folder, settings=""):
    """A master that tests can share. Others add volumes by themselves after 5 minutes, and vacuum them after 14."""
    folder.mkdir()
    (folder / "master.toml").write_text(f"[master.volume_growth]\ndisable = true\n{settings}")
    return Master(folder, SMALL_VOLUMES, "-vacuumIntervalSeconds=86400")


class VolumeServer:
    """`command` is `[WEED, "volume"]` or one of ours, which takes the same flags. The volumes are in `disk`."""

    def __init__(self, folder, command, master, *flags, env=None, offset_bytes=5):
        self.folder, self.port = Path(folder), free_port()
        self.address, self.disk = f"127.0.0.1:{self.port}", self.folder / "volumes"
        self.disk.mkdir(parents=True, exist_ok=True)
        flags = ["-ip=127.0.0.1", f"-port={self.port}", f"-port.grpc={self.port + 10_000}", "-dir=volumes", *flags]
        if command[0] != WEED and offset_bytes:
            flags.append(f"-index.offsetBytes={offset_bytes}")
        self.master, self.command, self.env = master, [*command, f"-master={master.address}", *flags], env
        self.start()

    def start(self):
        self.process = Process(self.command, self.folder / "volume.log", self.env, cwd=self.folder)
        self.process.wait_until("the volume server to join its master", lambda: self.has_joined(self.master), ignoring=OSError)

    def has_joined(self, master):
        get(self.port, "/healthz")
        return master.lists(self)

    def volumes(self):
        return json.loads(get(self.port, "/status"))["Volumes"] or []


class S3Gateway:
    """A filer and its S3 gateway in one process. With a `key`, a pair of id and secret, it checks signatures."""

    def __init__(self, folder, master, key=None):
        self.port, filer_port = free_port(), free_port()
        self.filer = f"127.0.0.1:{filer_port}"
        folder.mkdir(parents=True)
        command = [WEED, "filer", "-ip=127.0.0.1", f"-port={filer_port}", f"-master={master.address}", "-defaultStoreDir=."]
        command += ["-localSocket=filer.socket", "-s3", f"-s3.port={self.port}", "-s3.localSocket=s3.socket"]
        command += ["-s3.ip.bind=127.0.0.1", "-s3.port.iceberg=0", "-s3.port.lance=0"]
        if key:
            user = {"name": "varve", "actions": ["Admin"], "credentials": [{"accessKey": key[0], "secretKey": key[1]}]}
            (folder / "users.json").write_text(json.dumps({"identities": [user]}))
            command.append("-s3.config=users.json")
        self.process = Process(command, folder / "filer.log", cwd=folder)
        self.process.wait_until("the S3 gateway to answer", lambda: get(self.port, "/status") is not None, ignoring=OSError)


def start_bucket(folder, name):
    """Starts all servers that an S3 service needs, with one bucket, and returns the gateway. It checks no signatures."""
    master = Master(folder / "master", "-volumeSizeLimitMB=256")
    VolumeServer(folder / "volume", [WEED, "volume"], master, "-max=100", "-minFreeSpace=0")
    gateway = S3Gateway(folder / "gateway", master)
    run(["curl", "-sSf", "--noproxy", "*", "--retry", "10", "-X", "PUT", f"http://127.0.0.1:{gateway.port}/{name}"])
    return gateway

"""Erasure coding in a cluster of a master and a volume server of SeaweedFS and three volume servers of ours.

It encodes volumes, removes a server with its disk, rebuilds the lost shards and decodes the volumes. After each step, every
file is read from every server and compared. With `pytest -s` it is the demonstration that docs/internals/erasure-coding.md shows.
"""

import random
import shutil
from urllib.error import HTTPError

from ..harness import VARVE, get, run, wait
from ..harness.seaweedfs import WEED, Master, VolumeServer

FILES = 30
FILE_BYTES_MAXIMUM = 2 << 20


def say(step):
    print(f"\n== {step}")


class Cluster:
    def __init__(self, folder):
        self.folder = folder
        self.master = Master(folder / "master", "-volumeSizeLimitMB=64")
        # Under this name the program is a volume server without a subcommand, as `make volume` provides it.
        ours = folder / "varve-volume"
        ours.symlink_to(VARVE)
        commands = {"seaweed": [WEED, "volume"], "varve-1": [ours], "varve-2": [ours], "varve-3": [ours]}
        # By default servers do not copy from others on the same machine.
        flags = ["-max=20", "-volume.allowUntrustedRemoteEndpoints"]
        self.servers = {name: VolumeServer(folder / name, command, self.master, *flags) for name, command in commands.items()}
        self.files = {}

    def store(self, content):
        assigned = self.master.ask("/dir/assign?collection=demo")
        url = f"http://{assigned['url']}/{assigned['fid']}"
        run(["curl", "--silent", "--show-error", "--fail", "--noproxy", "*", "-F", "file=@-", url], input=content, text=False)
        self.files[assigned["fid"]] = content

    @property
    def volumes(self):
        return sorted({int(fid.split(",")[0]) for fid in self.files})

    def find(self, pattern):
        return list(self.folder.glob(f"*/volumes/{pattern}"))

    def shards(self, name, volume):
        return {path.suffix for path in self.servers[name].disk.glob(f"demo_{volume}.ec[0-9][0-9]")}

    def show_shards(self):
        for volume in self.volumes:
            print(f"volume {volume}:", *(f"{name} {len(self.shards(name, volume))}" for name in self.servers), sep="  ")

    def compare(self, servers=None):
        servers = servers or self.servers
        for name, server in servers.items():
            different = [fid for fid, content in self.files.items() if get(server.port, f"/{fid}") != content]
            assert not different, f"on {name}"
        print(f"{len(self.files)} files are correct on", *servers)

    def scrub(self, command):
        output = self.master.shell(command)
        summary = [line for line in output.splitlines() if line.startswith("Scrubbed")]
        assert summary and "Got scrub failures" not in output, output
        print(*summary, sep="\n")


def test_files_survive_encoding_the_loss_of_a_server_rebuilding_and_decoding(folder, seed):
    say("Start a master and a volume server of SeaweedFS, and three volume servers of Varve")
    cluster = Cluster(folder)
    master = cluster.master

    say(f"Write {FILES} files")
    chance = random.Random(seed)
    master.ask("/vol/grow?count=3&collection=demo")
    for _ in range(FILES):
        cluster.store(chance.randbytes(chance.randint(1, FILE_BYTES_MAXIMUM)))
    cluster.compare()

    say("Encode the volumes as ten data and four parity shards: ec.encode")

    def encode():
        (folder / "encode.log").write_text(master.shell("ec.encode -collection=demo -fullPercent=0 -quietFor=0s"))
        return not cluster.find("demo_*.dat")

    # The shell skips volumes until a heartbeat has reported their size.
    wait("all volumes to be encoded", encode)
    cluster.show_shards()
    cluster.compare()

    # Up to four shards of a volume may be lost, but the shell may have placed five on one server.
    most = {name: max(len(cluster.shards(name, volume)) for volume in cluster.volumes) for name in cluster.servers}
    candidates = [name for name in most if name != "seaweed" and 0 < most[name] <= 4]
    assert candidates, f"no server of ours has between one and four shards of each volume: {most}"
    name = max(candidates, key=most.get)
    say(f"Kill {name} and delete its disk, with up to {most[name]} shards of each volume")
    lost = cluster.servers.pop(name)
    lost.process.kill()
    shutil.rmtree(lost.disk)
    wait(f"the master to forget {name}", lambda: not master.lists(lost))
    cluster.show_shards()
    cluster.compare()

    say("Rebuild the lost shards: ec.rebuild")
    output = master.shell("ec.rebuild -collection=demo -apply")
    cluster.show_shards()
    for volume in cluster.volumes:
        assert len({shard for name in cluster.servers for shard in cluster.shards(name, volume)}) == 14, output
    cluster.scrub("ec.scrub -mode=checksum")
    cluster.scrub("ec.scrub -mode=local")
    cluster.compare()

    say("Decode the volumes: ec.decode")
    output = master.shell("ec.decode -collection=demo")
    assert not cluster.find("demo_*.ec??"), output
    cluster.scrub("volume.scrub -mode=full")
    # SeaweedFS's volume server caches the locations of volumes for ten minutes. A master redirects requests for files.
    del cluster.servers["seaweed"]
    # Ours look a volume up again after a 404, but only if its location is ten seconds old.
    wait("the new locations", lambda: cluster.compare(cluster.servers | {"master": master}) is None, ignoring=HTTPError)

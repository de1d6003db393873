"""The file system of a cluster, and the sync server's blobs in it."""

import base64
import contextlib
import http.client
import itertools
import os
import random
import shutil
import signal
import subprocess
import sys
import time
import urllib.request
import uuid

import pytest

from ..clients.sync_client_peer import User
from ..faults.test_flipped_bits import flip
from ..files.files_node import BAD_CONFIGURATION, BAD_DATA, DATA_LOST, TRY_LATER, read, write
from ..files.test_small_files import UNPACKED, state, unpacking_elsewhere
from ..harness import PATIENCE, ROOT, Process, free_port, run, wait
from ..harness.cluster import Cluster, etcd_of, signal_with_etcd
from ..harness.disks import LoopDisk, cut_power
from ..harness.web import WITHOUT_PROXIES
from ..mount.programs import PROGRAMS
from ..node.test_log_places import SyncClient
from ..sync.accounts import IdentityProvider
from .files import STRIPE, FilesCluster, credentials
from .harm import changed_calls, cut_power_of
from .test_faults import Hosts

with_mounts = pytest.mark.needs("root", "fuse")


@pytest.fixture
def cluster(folder):
    with FilesCluster(folder, fails_over=True) as cluster:
        cluster.start().wait_for_disks()
        yield cluster


def download(node, path):
    headers = credentials(node)
    with WITHOUT_PROXIES.open(urllib.request.Request(f"http://{node.dav}{path}", headers=headers), timeout=PATIENCE) as response:
        return response.read()


@pytest.mark.parametrize("losses", [1, pytest.param(3, marks=pytest.mark.long)])
@pytest.mark.any_engine
def test_files_of_a_single_node_spread_out_and_survive_the_loss_of_each_node(folder, losses):
    files = {f"/{size}": os.urandom(size) for size in (1, 5000, 5 * STRIPE + 1)}
    settings = {"files.data_chunks": 2, "files.parity_chunks": 1, "files.checkpoint_interval": "1h"}
    with FilesCluster(folder, settings=settings, fails_over=True) as cluster:
        first = cluster.nodes[0].start()
        for path, content in files.items():
            first.run("files", "store", write(folder / "source", content), path)
        first.stop()
        for node in cluster.nodes:
            node.settings["files.checkpoint_interval"] = "1s"
        cluster.start().wait_for_disks()
        cluster.wait_for_redundancy()
        for node in cluster.nodes[:losses]:
            # The node has to notice this by itself.
            node.data.rename(node.folder / "lost")
            node.process.wait(PATIENCE)
            # It may have begun to rebuild its tables before that.
            if node.data.exists():
                cluster.destroy(node)
            files[f"/without-{node.name}"] = content = os.urandom(3 * STRIPE)
            cluster.store(f"/without-{node.name}", content)
            assert {path: download(cluster.followers()[0], path) for path in files} == files
            cluster.replace(node)
            cluster.wait_for_redundancy()
        wait("wide stripes", lambda: cluster.ask("statistics")["narrow_stripes"] == 0)
        cluster.verify()


def fail_over_until_end(cluster, process):
    """Kills one leader after another, and returns the output of the process."""
    while process.poll() is None:
        leader = cluster.leader()
        leader.kill()
        cluster.leader()
        leader.launch()
        cluster.settle()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(10)
    return process.finish()


@pytest.mark.long
@with_mounts
def test_git_and_databases_work_on_a_mount_while_leaders_are_killed(cluster, folder):
    mount = cluster.mount("mount", cluster.nodes)
    programs = [name for name in PROGRAMS if name.startswith(("git", "sqlite", "postgres"))]
    command = [sys.executable, "-m", "Tests.System.mount.programs", mount.path, "--short", *programs]
    print(fail_over_until_end(cluster, Process(command, folder / "programs.log", cwd=ROOT, env={"TMPDIR": folder})))
    mount.stop()
    cluster.verify()


@pytest.mark.long
@pytest.mark.needs("root", "fuse", "ext4")
def test_calls_have_the_results_of_ext4_while_leaders_are_killed(cluster, folder, folder_on_disk):
    mount, command = cluster.mount("mount", cluster.nodes), [sys.executable, ROOT / "Tests/System/mount/posix.py"]
    for directory in (folder_on_disk / "ext4", mount.path / "calls"):
        directory.mkdir()
    expected = run([*command, folder_on_disk / "ext4"]).stdout.splitlines()
    found = fail_over_until_end(cluster, Process([*command, mount.path / "calls"], folder / "calls.log")).splitlines()
    assert [pair for pair in zip(expected, found, strict=True) if pair[0] != pair[1]] == []
    mount.stop()


def test_node_is_removed_only_if_no_file_depends_on_it(cluster):
    content = os.urandom(4 * STRIPE)
    cluster.store("/file", content)
    leader, node = cluster.leader(), cluster.followers()[0]
    assert "no spare chunk" in leader.run("cluster", "node", "remove", node.name, code=BAD_DATA).stderr
    disk = leader.data / "disks/a"
    shutil.rmtree(disk.rename(leader.folder / "lost"))
    assert "cannot be read without" in leader.run("cluster", "node", "remove", node.name, code=BAD_DATA).stderr
    unsettled = cluster.status(leader)["unsettled"]
    assert "files may not survive" in unsettled and "files.keep_deleted" in unsettled
    wait("the holder's report", lambda: leader.metrics()['varve_component_degraded{component="files-holder"}'])
    assert "is running" in cluster.join(cluster.new_node(), "--replace", name=node.name, code=BAD_DATA).stderr
    cluster.command("files", "disk", "add", f"{leader.name}:a", disk)
    cluster.wait_for_redundancy()

    cluster.command("cluster", "node", "drain", node.name)
    wait("the node to be empty", lambda: not cluster.chunks(node))
    cluster.command("cluster", "node", "remove", node.name)
    node.kill()
    assert cluster.retrieve("/file") == content

    # A policy holds from the moment at which its command returns.
    cluster.command("cluster", "policy", "set", "/", "--data-chunks=1", "--parity-chunks=1")
    cluster.store("/mirrored", content[:STRIPE])
    assert cluster.objects("list", "--prefix=/mirrored")[0]["chunks"] == 2
    cluster.verify()


def test_nodes_that_join_a_recovered_cluster_bring_their_chunks_back(cluster):
    content, (first, *others) = os.urandom(4 * STRIPE), cluster.nodes
    cluster.store("/file", content)
    cluster.settle()
    first.stop()
    old = [chunk for node in others for chunk in cluster.chunks(node)]
    cluster.store("/lost", content)
    # The other nodes encode the file again, which the first one does not learn.
    cluster.command("cluster", "node", "drain", first.name)
    wait("the old chunks to go", lambda: not any(set(old).intersection(cluster.chunks(node)) for node in others))
    for node in others:
        node.kill()
    chunks = [chunk for node in others for chunk in cluster.chunks(node) if os.path.basename(old[0])[:32] not in chunk]
    alone = first.run("recover", "--yes", "--data=empty", *first.arguments(), code=BAD_CONFIGURATION)
    assert "belongs to a cluster" in alone.stderr
    first.run("recover", "--yes", *first.arguments())
    first.launch()
    for node in others:
        cluster.join(node)
        node.launch()
    cluster.settle()
    cluster.wait_for_disks()
    cluster.command("files", "repair")
    assert cluster.retrieve("/file") == content
    cluster.wait_for_redundancy()
    # They are all that is left of the write that the recovered log lacks.
    cluster.leader().wait_for_lines("chunks found that the log does not know")
    assert chunks and set(chunks) <= {chunk for node in others for chunk in cluster.chunks(node)}


@with_mounts
def test_a_recovered_cluster_reads_files_whose_merge_or_append_its_log_lacks(folder):
    content, settings = bytearray(os.urandom(STRIPE)), {"files.merge_delay": "1h"}
    with FilesCluster(folder, settings=settings, fails_over=True) as cluster:
        cluster.start().wait_for_disks()
        (first, *others), mount = cluster.nodes, cluster.mount("one", cluster.nodes)
        with open(write(mount.path / "file", content), "r+b", 0) as file:
            content[:5] = b"patch"
            file.write(b"patch")
        write(mount.path / "appended", content[:10_000])
        mount.stop()
        cluster.settle()
        old = {chunk for node in cluster.nodes for chunk in cluster.chunks(node)}
        for node in cluster.nodes:
            node.kill()
            node.settings["files.merge_delay"] = "1s"
        shutil.copytree(first.data, folder / "earlier", ignore=shutil.ignore_patterns("disks", "*.sock*"))
        for node in cluster.nodes:
            node.launch()
        cluster.settle()
        cluster.wait_for_disks()
        mount = cluster.mount("two", cluster.nodes)
        with open(mount.path / "appended", "ab") as file:
            file.write(b"later")
        mount.stop()
        wait("the merge", lambda: not any(old.intersection(cluster.chunks(node)) for node in cluster.nodes))
        for node in cluster.nodes:
            node.kill()
        (first.data / "disks").rename(folder / "earlier/disks")
        shutil.rmtree(first.data)
        (folder / "earlier").rename(first.data)
        first.run("recover", "--yes", *first.arguments())
        first.launch()
        for node in others:
            cluster.join(node)
            node.launch()
        cluster.settle()
        cluster.wait_for_disks()
        cluster.leader().run("files", "repair")
        assert cluster.retrieve("/file") == content and cluster.retrieve("/appended") == content[:10_000]


@with_mounts
def test_node_that_has_crashed_founds_a_cluster_and_its_own_mount_outlasts_failovers(folder):
    with FilesCluster(folder, 3, {"files.parity_chunks": 1, "files.checkpoint_interval": "1h"}, fails_over=True) as cluster:
        node = cluster.nodes[0]
        node.settings["files.mounts"], own = ["own"], node.folder / "own"
        own.mkdir()
        write(node.start().folder / "own/file", "unsynced")
        node.kill()
        cluster.start().wait_for_disks()
        assert wait("the mount", lambda: read(own / "file"), ignoring=OSError) == b"unsynced"

        def other_leader():
            node.run("cluster", "transfer", cluster.nodes[1].name, code=None)
            cluster.settle()
            return (leader := cluster.leader()) is not node and leader

        with unpacking_elsewhere(own / "open", folder):
            wait("another leader", other_leader).kill()
        assert state(own / "open") == UNPACKED
        [child] = [child for child in etcd_of(node) if bytes(own) in read(f"/proc/{child}/cmdline")]
        os.kill(child, signal.SIGKILL)
        node.wait_for_lines("mount ended")
        assert wait("another mount", lambda: read(own / "file"), ignoring=OSError) == b"unsynced"
        node.stop()
        assert os.listdir(own) == []


class Blobs(SyncClient):
    """A user of the sync server who uploads files."""

    def __init__(self, token, space):
        self.token, self.space, self.contents = token, space, {}

    def upload(self, node, size):
        self.address, name, content = node.sync, uuid.uuid4(), os.urandom(size)
        headers = {"X-Record-ID": self.push(b"note"), "X-Wrapped-DEK": base64.b64encode(bytes(44)).decode()}
        self.file("PUT", name, content, headers | {"Content-Type": "application/octet-stream"})
        self.contents[name] = content

    def check(self, node):
        self.address = node.sync
        assert all(self.file("GET", name) == content for name, content in self.contents.items())


def test_blobs_outlast_the_node_that_has_taken_them(folder):
    provider = IdentityProvider()

    def settings(node):
        node.sync = f"127.0.0.1:{free_port()}"
        return {"sync.http.listen": node.sync, "sync.issuers": [provider.url]}

    provider.open()
    with contextlib.closing(provider), Cluster(folder, 3, settings, fails_over=True) as cluster:
        first, second, third = cluster.nodes
        user = User(provider.url, "alice")
        blobs = Blobs(user.token(), user.space)
        blobs.upload(first.start(), 1_500_000)
        first.stop()
        # Files in the place of the nodes' disks keep the blob from moving.
        write(first.data / "chunks", "")
        cluster.init(first).launch()
        wait("the warning", lambda: cluster.status(first).get("unsettled") == "blobs are still on n1 only")
        for node in (second, third):
            cluster.join(node)
            write(node.data / "chunks", "")
            node.launch()
        wait("the copies", lambda: len(cluster.status(first).get("in_sync", [])) == 3)
        wait("the voters", lambda: sum(member["voter"] for member in cluster.status(first).get("etcd_members", [])) == 3)
        first.wait_for_lines("sync-move-blobs")
        first.kill()
        wait("the refusal", lambda: "still moving" in cluster.leader().run("cluster", "node", "remove", "n1", code=None).stderr)
        for node in cluster.nodes:
            (node.data / "chunks").unlink()
        first.launch()
        cluster.settle()
        first.wait_for_lines("all blobs are in the cluster")
        for node, size in ((first, 1), (second, 3_000_000), (first, 1 << 20)):
            blobs.upload(node, size)
        wait("redundancy", lambda: (cluster.status(first).get("files") or "").startswith("survive"))
        first.kill()
        cluster.settle()
        blobs.upload(second, 100_000)
        for node in (second, third):
            blobs.check(node)


# Random operations under faults


class FileHosts(FilesCluster, Hosts):
    """Nodes with disks, each on a host of its own."""

    def store_without(self, node):
        leader = self.leader(among=[other for other in self.running if other is not node])
        source = write(self.folder / "source", os.urandom(STRIPE))
        wait("a write", lambda: leader.run("files", "store", "--replace", source, "/progress"), ignoring=AssertionError)


def kill(cluster, node):
    node.kill()
    cluster.store_without(node)
    node.launch()


def pause(cluster, node):
    signal_with_etcd(node, signal.SIGSTOP)
    cluster.store_without(node)
    signal_with_etcd(node, signal.SIGCONT)


def cut_off(cluster, node):
    cluster.cut([node])
    cluster.store_without(node)
    cluster.network.heal()


def cut_all_power(cluster, node):
    cut_power([node.disk for node in cluster.nodes], cluster.nodes)
    for node in cluster.nodes:
        node.disk.remount(lazily=True)
        node.launch()


def destroy(cluster, node):
    cluster.wait_for_redundancy()
    cluster.destroy(node)
    cluster.replace(node)
    cluster.wait_for_redundancy()


@pytest.mark.needs("root", "fuse", "loop")
@pytest.mark.parametrize("count", [3, pytest.param(5, marks=pytest.mark.long)])
def test_two_mounts_lose_nothing_while_leaders_and_holders_fail(folder, count, seed, duration, long):
    # In a short run, test_mounts.py kills and destroys the leader of mounts.
    choices, faults = random.Random(seed), [cut_off, cut_all_power, pause, *([kill, destroy] if duration(0, 1) else [])]
    with FileHosts(folder, count, delay=0.002 if long else 0) as cluster:
        cluster.start().wait_for_disks()
        # On a busy machine the workers may store no content, and the status then says nothing about redundancy.
        cluster.store("/first", os.urandom(STRIPE))
        mounts = [cluster.mount("one", cluster.nodes), cluster.mount("other", cluster.nodes[::-1])]
        command = [sys.executable, "-m", "Tests.System.mount.chaos", *(mount.path for mount in mounts), "--processes=4"]
        command += ["--rounds=1", f"--seconds={8 if long else 2}", f"--stripe={STRIPE}", f"--state={folder}/journal"]
        end = time.monotonic() + duration(0, 900)
        for number in itertools.takewhile(lambda number: number < len(faults) or time.monotonic() < end, itertools.count()):
            fault = faults[number % len(faults)]
            node = cluster.leader() if number < len(faults) else choices.choice(cluster.nodes)
            print(f"{time.strftime('%T')} {fault.__name__} {node.name}, led by {cluster.leader().name}")
            journal = folder / "journal/worker-0.log"
            begun = (journal.stat().st_size if number else 0) + 500
            workers = Process([*command, f"--seed={seed + number}"], folder / "chaos.log", cwd=ROOT)
            wait("operations", lambda: journal.exists() and journal.stat().st_size > begun or workers.poll() is not None)  # noqa: B023
            fault(cluster, node)
            print(workers.finish())
            cluster.settle()
        for mount in mounts:
            mount.stop()
        cluster.verify()


@pytest.mark.needs("root", "loop")
def test_an_upload_outlasts_the_power_cut_of_a_holder_whose_chunks_are_unsynced(folder):
    content, half = os.urandom(24 * STRIPE), 12 * STRIPE
    with FilesCluster(folder, settings={"files.checkpoint_interval": "1h"}, fails_over=True) as cluster:
        for node in cluster.nodes:
            node.disk = LoopDisk(node.data, 1 << 30)
            node.data.chmod(0o700)
        cluster.start().wait_for_disks()
        leader, holder = cluster.leader(), cluster.followers()[0]
        with contextlib.closing(http.client.HTTPConnection(leader.dav, timeout=PATIENCE)) as client:
            client.request("PUT", "/file", None, credentials(leader) | {"Content-Length": len(content)})
            client.send(content[:half])
            wait("the first chunks", lambda: cluster.chunks(holder))
            cut_power_of([holder])
            holder.launch()
            cluster.settle()
            client.send(content[half:])
            assert client.getresponse().status == 201
        # Each stripe must be durable on enough of the other nodes.
        cut_power_of(cluster.nodes)
        for node in cluster.nodes:
            if node is not leader:
                node.launch()
        assert cluster.retrieve("/file") == content


@pytest.mark.needs("root")
def test_a_stopping_leader_whose_service_hangs_gives_up_its_leadership(cluster, folder):
    leader, others, log = cluster.leader(), cluster.followers(), folder / "calls"
    # The service `access` reads this directory every second.
    with changed_calls(leader, "openat", "delay_enter=600s", log, "data/identities"):
        wait("the hanging call", lambda: read(log))
        leader.process.terminate()
        (line,) = leader.wait_for_lines("giving up the leadership")
        assert line["service"] == "access"
        cluster.leader(among=others)
    assert leader.process.wait(PATIENCE) == TRY_LATER


def test_a_running_node_takes_a_disk_and_keeps_it_after_a_restart_and_a_failover(cluster, folder):
    def add(name, path, code=0):
        return other.run("files", "disk", "add", name, path, "--min-free=0", code=code).stderr

    online = cluster.online_disks
    leader, (node, other), before = cluster.leader(), cluster.followers(), online()
    name, path, content = f"{node.name}:c", node.data / "disks/c", os.urandom(16 * STRIPE)
    marker = '{"disk_id": "c", "node_id": "1", "cluster_id": "2", "layout_version": 2}'
    foreign = write(folder / "foreign/.wormfs_disk.json", marker)
    assert "NODE:DISK" in add("c", path, BAD_DATA)
    assert "is at" in add(name, node.data / "disks/a", BAD_DATA)
    assert "is inside" in add(name, node.data / "log/chunks", BAD_DATA)
    assert "belongs to another configuration" in add(name, foreign.parent, BAD_DATA)
    assert list(foreign.parent.iterdir()) == [foreign] and foreign.read_text() == marker
    token = write(folder / "token", other.run("access", "add", "remote", "--right=node").stdout)
    remote = [f"--node=http://127.0.0.1:{other.admin_port}", "--token-file", token]
    assert "needs files.disk_root" in other.run("files", "disk", "add", name, path, *remote, code=os.EX_NOPERM).stderr
    assert not path.exists()

    add(name, path)
    cluster.store("/file", content)
    assert any(chunk.startswith(str(path)) for chunk in cluster.chunks(node))
    for restarted in (node, leader):
        restarted.stop()
        restarted.launch()
        cluster.settle()
        wait("the disks", lambda: online() == before | {name})
    assert "no issues" in cluster.command("files", "verify", "--deep")
    cluster.command("files", "disk", "retire", name)
    assert name not in online()
    cluster.command("files", "disk", "add", name, path)
    assert name in online() and cluster.retrieve("/file") == content


def test_damage_counts_for_a_removal_and_after_a_failover_and_a_dead_node_is_rebuilt(folder):
    def status_has(*texts):
        wait(texts[0], lambda: all(text in cluster.command("cluster", "status") for text in texts))

    # Listed stripes are repaired at the interval of the checkpoints.
    settings = {"files.checkpoint_interval": "1h", "files.rebuild_delay": "1s"}
    with FilesCluster(folder, settings=settings | {"files.disk_check_interval": "1s"}, fails_over=True) as cluster:
        cluster.start().wait_for_disks()
        cluster.command("scrub", "set", "files", "--pause")
        # Each of the three copies is too large for a pack, in which a chunk could move.
        cluster.command("cluster", "policy", "set", "/small", "--data-chunks=1", "--parity-chunks=2", "--stripe=2MiB")
        cluster.store("/small/file", os.urandom(1_100_000))
        old, (new, third) = cluster.leader(), cluster.followers()
        chunks = [chunk for node in (old, new, third) for chunk in cluster.chunks(node)]
        for chunk in chunks[:2]:
            flip(chunk, 900)
        assert "cannot be read without" in old.run("cluster", "node", "remove", third.name, code=BAD_DATA).stderr
        flip(chunks[2], 900)
        old.run("files", "verify", "--deep", code=DATA_LOST)
        wait("the copy of the list", lambda: b" 0:1 1:1 2:1" in read(new.data / "damage"), ignoring=OSError)
        cluster.command("cluster", "transfer", new.name)
        status_has("1 of 1 stripe cannot be read")
        cluster.wait_for_disks()
        flip(chunks[0], 900)
        cluster.command("files", "repair")

        marker = third.data / "disks/a/.wormfs_disk.json"
        flip(marker, read(marker).index(b'"a"') + 1)
        wait("the marker", lambda: b'"a"' in read(marker))
        cluster.wait_for_disks()
        cluster.store("/large", content := os.urandom(2 * STRIPE))
        for node in cluster.nodes:
            cluster.command("cluster", "node", "update", node.name, "--failure-domain", "rack")
        status_has("writes stop without the failure domain rack", "but not of every failure domain")
        for node in cluster.nodes:
            cluster.command("cluster", "node", "update", node.name, "--failure-domain", f"rack-{node.name}")
        status_has("or of any one failure domain", "or of any 1 failure domain")

        cluster.settle()
        cluster.destroy(third)
        wait("the failure", lambda: len(cluster.online_disks()) == 4)
        cluster.wait_for_redundancy()
        assert cluster.retrieve("/large") == content

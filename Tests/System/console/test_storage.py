"""The pages for disks, policies, stripes, integrity and volumes on a single node."""

import json
import os
import re
import subprocess

import pytest

from ..admin.api import PREFIX, principals, send, token
from ..admin.terminal import create_lake
from ..admin.test_jobs import finished_job
from ..faults.test_tables import flip
from ..files.files_node import BAD_DATA, FilesNode, delete_disk, read, write
from ..harness import VARVE, Node, Process, free_port, run, wait
from ..harness.postgres import Postgres
from ..harness.seaweedfs import WEED, Master, VolumeServer
from .client import Client

STRIPE = 64 << 10


def files_node(folder, disks, settings=None):
    return FilesNode.with_disks(
        folder, disks, {"files.data_chunks": 2, "files.parity_chunks": 1, "files.stripe": STRIPE} | (settings or {})
    )


def showing(client, path, text):
    """Waits until a page has a text, and returns the page."""

    def look():
        page = client.get(path)
        assert text in page.text, page.text
        return page

    return wait(f"{text!r} on {path}", look, ignoring=AssertionError)


def outcome(client, action, parameters=None):
    """Runs a check, and returns its outcome on the page."""
    client.act(action, parameters)

    def ended():
        row = client.get("/integrity").rows[0]
        return (row[1].endswith(" read") or row[1].startswith("failed")) and row[1]

    return wait("the end of the check", ended)


def flip_bit(path):
    content = bytearray(read(path))
    content[-9] ^= 1
    write(path, content)


def test_nodes_and_policies_are_recorded_as_events_and_audited(node):
    client = Client(node)
    showing(client, "/cluster", "No cluster yet")
    assert "files.disks" in client.get("/stripes").text and "No volume map" in client.get("/volumes").text
    client.act("create-cluster", name="lake")
    node.stop()
    client = Client(create_lake(node).start())
    showing(client, "/cluster", "alpha:main")
    assert "The last member" in client.get("/actions/remove-node?node=alpha").text
    assert "rack1" in client.act("set-failure-domain", {"node": "alpha"}, failure_domain="rack1").text

    client.act("set-policy", status=400, path="/photos", data_shards=0)
    page = client.act("set-policy", path="/photos", data_shards=6, parity_shards=3)
    assert page.rows[1][:4] == ["/photos", "6+3", "any 3 disks", "150 %"]
    assert client.act("set-policy", {"of": "/photos"}, parity_shards=0).rows[1][1:3] == ["6+0", "no disk"]
    assert len(client.act("remove-policy", {"path": "/photos"}).rows) == 1

    client.get("/cluster/nodes/beta", status=404)

    events = set(re.findall(r"varve\.cluster\.(\w+)", node.run("log", "cat", "cluster", "--json").stdout))
    assert events >= {"NodeUpdated", "PolicySet", "PolicyRemoved"}
    audited = {json.loads(line)["operation"] for line in node.run("audit", "--json", "--limit=100").stdout.splitlines()}
    assert audited >= {"cluster init", "cluster node update", "cluster policy set"}


def test_only_the_right_node_sees_the_paths_of_stripes(full_node):
    showing(Client(full_node), "/stripes", "Disks of its chunks")
    for path in ("/stripes", "/files/findings", "/files/usage?path=/photos"):
        assert send(full_node.admin_port, "GET", PREFIX + path, "manager").status == 403
    assert sum(send(full_node.admin_port, "GET", f"{PREFIX}/files/redundancy", "reader").json["stripes"].values()) > 0


@pytest.mark.basic
def test_a_check_finds_a_flipped_bit_and_is_clean_after_the_repair(folder):
    # The node would repair the chunk by itself at that interval.
    with files_node(folder, 3, {"files.checkpoint_interval": "1h"}).start() as node:
        client = Client(node)
        node.run("scrub", "set", "files", "--pause")
        file = node.store("/<i>.bin", os.urandom(STRIPE))
        assert "64.0 KiB" in client.get("/policies").rows[0][5]
        flip_bit(node.chunks("d1")[0])

        assert outcome(client, "check-files").startswith("1 found, 0 repaired")
        assert client.get("/integrity").rows[-1][:2] == ["/<i>.bin, stripe 0", "major"]
        assert re.match(r"chunk \d on disk d1: corrupt", client.get("/integrity").rows[-1][2])
        assert [row[2] for row in client.get(f"/stripes/{file}/0").rows if row[3] == "damaged"] == ["d1"]
        assert outcome(client, "repair-files", {"file": file}).startswith("1 found, 1 repaired")
        assert outcome(client, "check-files").startswith("clean")
        assert client.get("/integrity").rows[-1][1] == "repaired"
        assert outcome(client, "check-log").startswith("clean")
        for index in (-1, 1, 2**63 - 1):
            client.get(f"/stripes/{file}/{index}", status=404)


def test_a_failed_disk_leads_from_the_overview_to_its_stripes_and_their_repair(folder):
    with files_node(folder, 4, {"files.disk_check_interval": "1s"}).start() as node:
        client, content = Client(node), os.urandom(120 * STRIPE)
        node.store("/film", content)
        disk = max(node.settings["files.disks"], key=lambda name: len(node.chunks(name)))
        count = len(node.chunks(disk))
        preview = client.get(f"/actions/retire-disk?name={disk}").text
        assert f"in {count} stripes" in preview and "It fits" in preview

        (folder / disk).rename(folder / "away")
        showing(client, "/cluster", f"{disk} offline")
        wait(
            "a link from the overview",
            lambda: {f"{client.base}/stripes", f"{client.base}/cluster"} & set(showing(client, "/", "offline").links),
        )
        page, rows = showing(client, "/stripes", f"Endangered {count}"), []
        while page:
            rows += page.rows
            page = next((client.get(link) for link in page.links if re.match(r"[^?]*/stripes\?cursor=", link)), None)
        assert len({row[1] for row in rows}) == len(rows) == count
        assert all(f"{disk} (not available)" in row[4] for row in rows)

        outcome(client, "repair-files")
        showing(client, "/stripes", "Whole 120")
        job = client.act("retire-disk", {"name": disk}, _confirmation=disk)
        showing(client, job.url, "succeeded")
        other = node.objects("disk", "list")[0]["name"]
        assert "It does not fit" in client.get(f"/actions/retire-disk?name={other}").text
        assert "no other disk can take" in node.files("disk", "retire", other, code=75)
        assert node.retrieve("/film") == content


def test_stripes_are_found_and_counted_in_postgres(folder):
    with Postgres(folder / "postgres") as postgres:
        settings = {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
        with files_node(folder / "node", 4, settings | {"files.scrub.interval": "1s"}).start() as node:
            client = Client(node)
            node.store("/a/film", os.urandom(16 * STRIPE))
            showing(client, "/stripes", "Whole 16")
            for disk in node.settings["files.disks"]:
                assert len(client.get(f"/stripes?disk={disk}").rows) == len(node.chunks(disk))
            assert client.get("/policies").rows[0][5] == "1.00 MiB"
            showing(client, "/integrity", "16 of 16 stripes")


@pytest.mark.parametrize("kind", ["log", "files"])
def test_a_new_pace_reaches_a_scrubber_that_is_waiting(folder, kind):
    def status():
        return json.loads(node.run("scrub", "status", kind, "--json").stdout)

    # At these rates, the first step of a pass takes longer than the test's patience.
    section = "files" if kind == "files" else "event_log"
    settings = {f"{section}.scrub.rate": 1024, "files.scrub.interval": "1s", "event_log.maintenance_interval": "1s"}
    with files_node(folder, 3, settings) as node:
        node.store("/film", os.urandom(40 * STRIPE))
        node.run("log", "topic", "create", "large")
        node.run("log", "append", "large", input=os.urandom(300_000).hex())
        client = Client(node.start())
        began = wait("a pass", lambda: (found := status())["done"] and found["began_at"])
        assert "Resume" in client.act("pause-scrub", {"kind": kind, "paused": "true"}).text
        client.act("pace-scrub", {"kind": kind}, status=400, rate="0")
        assert "1.00 GiB/s" in client.act("pace-scrub", {"kind": kind}, rate="1 GiB").text
        assert status()["state"] == "paused" and not status().get("ended_at")
        client.act("pause-scrub", {"kind": kind, "paused": "false"})
        wait("the end of the pass", lambda: (found := status()).get("ended_at") or found["began_at"] > began)


def test_a_volume_shows_its_missing_shards_until_they_are_rebuilt(folder):
    def start_server():
        return VolumeServer(folder / "server", [VARVE, "volume"], master, "-max=20", "-id=one", f"-eventLog={folder}/events")

    def imported(path, text):
        def look():
            node.stop()
            node.run(
                "log", "import", "--create", input=run([VARVE, "log", "export", "volumes", "--data", folder / "events"]).stdout
            )
            node.run("replay", "--projection", "volumes")
            node.start()
            page = client.get(path)
            assert text in page.text, page.text
            return page

        return wait(text, look, ignoring=AssertionError)

    def encode():
        master.shell("ec.encode -collection=demo -volumeId=1 -force")
        return not list(server.disk.glob("demo_1.dat"))

    master = Master(folder / "master", "-volumeSizeLimitMB=64")
    server = start_server()
    master.ask("/vol/grow?count=2&collection=demo")
    run(["curl", "--fail", "--noproxy", "*", "-F", "file=@-", f"http://127.0.0.1:{server.port}/1,0101020304"], input="content")
    with Node(folder / "node").start() as node:
        client = Client(node)
        imported("/volumes", "1 demo one writable")
        wait("the encoding", encode)
        server.process.stop()
        wait("the master to forget the server", lambda: not master.lists(server))
        for shard in ("03", "12"):
            (server.disk / f"demo_1.ec{shard}").unlink()
        server = start_server()

        page = imported("/volumes/1", "readable, 2 shards missing")
        assert re.findall(r"(\d+) \(not available\)", page.text) == ["3", "12"] and page.rows[0][0] == "one"
        master.shell(re.search(r"ec\.rebuild.*?-apply", page.text)[0])
        imported("/volumes?tab=coded", "1 demo whole")
        assert "No volumes" in client.act("forget-volume-server", {"server": "one"}).text


def test_the_volumes_of_running_servers_are_shown_and_maintained(folder):
    (folder / "token").write_text(token("ops"))
    master, port = Master(folder / "master", "-volumeSizeLimitMB=64"), free_port()
    flags = ["-id=one", f"-eventLog={folder}/events", f"-metricsPort={port}", f"-adminTokenFile={folder}/token"]
    server = VolumeServer(folder / "server", [VARVE, "volume"], master, "-max=20", *flags)
    settings = {"volume_servers.urls": [f"http://127.0.0.1:{port}"], "volume_servers.token": token("ops")}
    with Node(folder / "node", settings).start() as node:
        client = Client(node)
        assert "No volumes" in client.get("/volumes").text
        master.ask("/vol/grow?count=1&collection=demo")
        wait("the volume", lambda: "1 demo one writable" in client.get("/volumes").text)
        wait("its page", lambda: client.get("/volumes/1", status=None).rows)

        def act(action, expected, on="one", **fields):
            showing(client, client.act(action, {"server": on, "volume": 1}, **fields).url, expected)

        def encode():
            master.shell("ec.encode -collection=demo -volumeId=1 -force")
            return not data.exists()

        curl, address, data = ["curl", "--fail", "--noproxy", "*"], f"127.0.0.1:{server.port}", server.disk / "demo_1.dat"
        for needle, content in (("01", "kept"), ("02", "unwanted")):
            run([*curl, "-F", "file=@-", f"http://{address}/1,{needle}01020304"], input=content)
        run([*curl, "-X", "DELETE", f"http://{address}/1,0201020304"])
        act("vacuum-volume", "no server of", on=f"127.0.0.1:{port}")
        shell = Process([WEED, "shell", f"-master={master.address}"], folder / "shell.log", stdin=subprocess.PIPE, bufsize=0)
        shell.stdin.write(b"lock\ncollection.list\n")
        shell.wait_until("the lock", lambda: "demo" in shell.output())
        act("vacuum-volume", "already locked")
        shell.stdin.write(b"unlock\n")
        shell.stdin.close()
        shell.finish()
        assert b"unwanted" in data.read_bytes()
        act("vacuum-volume", "succeeded")
        assert b"unwanted" not in data.read_bytes()
        act("scrub-volume", "Needles 1")
        for state in ("read-only", "writable"):
            act("mark-volume", "succeeded", state=state)
            showing(client, "/volumes", f"1 demo one {state}")

        wait("the encoding", encode)
        server.process.stop()
        wait("the master to forget the server", lambda: not master.lists(server))
        (server.disk / "demo_1.ec03").unlink()
        server = VolumeServer(folder / "server", [VARVE, "volume"], master, "-max=20", *flags)
        showing(client, "/volumes?tab=coded", "1 shard missing")
        act("rebuild-shards", "succeeded")
        showing(client, "/volumes?tab=coded", "1 demo whole")
        server.process.stop()
        assert f"{port} is left out" in client.get("/volumes").text


@pytest.mark.parametrize(
    ("name", "code", "text"), [("ops", BAD_DATA, "is damaged"), ("wrong", 69, "rejects volume_servers.token")]
)
def test_waiting_for_a_scrub_reports_damage_and_a_rejected_token(folder, name, code, text):
    (folder / "token").write_text(token("ops"))
    master, port = Master(folder / "master", "-volumeSizeLimitMB=64"), free_port()
    flags = ["-id=one", f"-eventLog={folder}/events", f"-metricsPort={port}", f"-adminTokenFile={folder}/token"]
    server = VolumeServer(folder / "server", [VARVE, "volume"], master, "-max=20", *flags)
    master.ask("/vol/grow?count=1")
    run(["curl", "--fail", "--noproxy", "*", "-F", "file=@-", f"http://127.0.0.1:{server.port}/1,0101020304"], input="content")
    flip(server.disk / "1.dat", (server.disk / "1.dat").read_bytes().index(b"content"))
    wait("the volume", lambda: send(port, "GET", f"{PREFIX}/volumes", "ops").json.get("items"))
    settings = {"volume_servers.urls": [f"http://127.0.0.1:{port}"], "volume_servers.token": token(name)}
    with Node(folder / "node", settings | {"access.tokens": principals(ops={"right": "node"})}).start() as node:
        job = finished_job(node, "ops", "/volume-servers/one/volumes/1/scrub")
        assert text in node.run("jobs", "wait", job, code=code).stderr


def test_a_browser_adds_only_the_disks_that_were_set_aside(folder):
    root = folder / "spare"
    for path in ("new", "used/1", "../outside"):
        (root / path).mkdir(parents=True)
    (root / "link").symlink_to(folder / "outside")
    with files_node(folder, 3, {"files.disk_root": root}).start() as node:
        client = Client(node)
        for path in ("used", "used/1", "link", "missing"):
            showing(client, client.act("add-disk", name="d", path=f"{root}/{path}").url, "not that of an empty directory")
        showing(client, client.act("add-disk", name="d", path=f"{root}/../outside").url, "is not an absolute path")
        assert not os.listdir(folder / "outside")
        showing(client, client.act("add-disk", name="d", path=root / "new").url, "succeeded")
        replace = next(link for link in showing(client, "/cluster", ":d online").links if "replace-disk?disk=d" in link)
        delete_disk(root / "new")
        showing(client, client.submit(client.get(replace), {"_confirmation": "d"}).url, "disk d was replaced")
        assert os.listdir(root / "new")

"""The data that a release leaves for all later commits: a single node, a node of a cluster, and two backups.

    cd Tests && RELEASE=1 ../.venv/bin/python -m System.formats.fixture

writes the archive of the built program's version to `releases`. An archive never changes after its release. `check` has to pass
for all archives, so data that a later release adds to `fill` needs a condition on the version there.
"""

import json
import random
import sys
import tempfile
from pathlib import Path

from ..backup.commands import shipped
from ..files.test_http_clients import EXCLUSIVE
from ..harness import ROOT, VARVE, Node, free_port, run
from ..harness.cluster import ETCD, signal_with_etcd
from ..tables.http_client import send

RELEASES = Path(__file__).parent / "releases"
EXAMPLES = ROOT / "docs/examples"
# A node of a cluster stores its address. No other test uses this host.
ADDRESS = "127.0.9.1:7400"
# The archive has this file too, so that the keys of a release's configuration are kept as well.
CONFIGURATION = """
files:
  disks: {a: {path: disks/a, min_free: 0}, b: {path: disks/b, min_free: 0}, c: {path: disks/c, min_free: 0}}
  data_chunks: 2
  parity_chunks: 1
projections: {folder: projections.d}
access: {anonymous: manage}
sync: {trial_accounts: true}
"""
TICKETS = """-- @from tickets typed by field type guarded
-- @partitions 2 by queue
-- @changes tickets
create table tickets (queue text, number integer, code text not null, due timestamptz not null, primary key (queue, number));
create index tickets_by_time on tickets (due);
-- @on Drawn
-- @require at_most_two
select count(*) < 2 from tickets where queue = :_key;
-- @decide (number integer, code text)
select count(*) + 1, gen_random_uuid() from tickets where queue = :_key;
insert into tickets values (:_key, :number, :code, :_time + interval '36500 days');
-- @timer Closed
select queue as _key, due as _at from tickets where number = 1;
-- @on Closed
delete from tickets where queue = :_key;
"""
# The content has several stripes, and compresses well.
LARGE = random.Random(1).randbytes(1009) * 5000


def version():
    return run([VARVE, "--version"]).stdout.split()[1]


def node_in(folder):
    settings = {
        f"{service}.listen": f"127.0.0.1:{free_port()}"
        for service in ("sync.http", "kafka", "files", "files.http", "projections.http")
    }
    return Node(folder, settings | {"cluster.etcd.program": ETCD}, ["--config", "varve.yaml"])


def start(node):
    node.start().wait_until("the node to be ready", node.is_ready)
    return node


def sync(node, script, *arguments):
    def example(name, *arguments):
        return run([sys.executable, EXAMPLES / f"sync-{name}.py", *arguments]).stdout.strip()

    address = node.settings["sync.http.listen"]
    return example(script, f"ws://{address}/api/v1/ws", example("login", address, "anna"), *arguments)


def store(node, path, content):
    (node.folder / "content").write_bytes(content)
    node.run("files", "store", "content", path, "--replace", *node.arguments())
    (node.folder / "content").unlink()


def retrieve(node, path):
    return node.run("files", "retrieve", path, "/dev/stdout", *node.arguments(), text=False).stdout


def draw(node, queue):
    with send(node, "/tickets/events", body={"key": queue, "value": {"type": "Drawn"}}, user=None) as response:
        return json.load(response)


def fill(node):
    run(["kcat", "-b", node.settings["kafka.listen"], "-P", "-t", "votes", "-z", "zstd"], input='{"choice": "tea"}\n' * 2)
    node.run("log", "consumers", "commit", "reader", "votes", "1")
    node.run("access", "add", "reporter", "--right", "read")
    sync(node, "push", "a note")
    store(node, "/large", LARGE)
    store(node, "/small", b"first")
    node.run("files", "snapshot", "create", "before")
    store(node, "/small", b"second")
    assert [draw(node, queue)["versions"] for queue in ("branch8", "branch4", "erased")] == [[1]] * 3
    node.run("log", "erase", "tickets", "--key=erased", "--yes")
    key = node.run("access", "add", "editor", "--files", "append", "--uid", "0", "--gid", "0").stdout.strip()
    url = f"http://{node.settings['files.http.listen']}/locked"
    run(["curl", "--noproxy", "*", "--fail", "--user", f"editor:{key}", "-XLOCK", "--data", EXCLUSIVE, url])


def check(node, release):
    """Checks that a running node has all that `fill` has stored in a release, and that the node takes new data."""
    if release != "0.1.0":
        assert retrieve(node, "/locked") == b""
        assert [draw(node, queue)["decided"][0]["number"] for queue in ("branch8", "branch4", "erased")] == [2, 2, 1]
        assert draw(node, "branch8")["error"]["constraint"] == "at_most_two"
    assert "reader" in node.run("log", "consumers", "list").stdout
    assert "reporter" in node.run("access", "list").stdout
    assert "a note" in sync(node, "pull")
    assert [retrieve(node, path) for path in ("/small", "/.snapshots/before/small")] == [b"second", b"first"]
    assert retrieve(node, "/large") == LARGE
    store(node, "/later", b"later")
    node.run("log", "append", "votes", '{"choice": "tea"}')
    node.wait_until("the third vote", lambda: votes(node) == [{"choice": "tea", "votes": 3}], ignoring=AssertionError)
    node.run("files", "verify", "--deep")
    node.run("replay", "--verify")
    node.stop()
    node.run("log", "verify")


def votes(node):
    return [json.loads(line) for line in node.run("query", "poll", "results", "--json").stdout.splitlines()]


def make(folder):
    for name in ("node", "cluster"):
        with node_in(folder / name) as node:
            (node.folder / "varve.yaml").write_text(CONFIGURATION)
            run(["install", "-D", "-m", "600", "-t", "projections.d", EXAMPLES / "projections/poll.sql"], cwd=node.folder)
            (node.folder / "projections.d/tickets.sql").touch(0o600)
            (node.folder / "projections.d/tickets.sql").write_text(TICKETS)
            node.run("bangumi", "import", EXAMPLES / "catalogue.sql")
            if name == "cluster":
                node.run("cluster", "init", "lake", "--advertise", ADDRESS, "--name", "n1", *node.arguments())
            else:
                node.settings["backup.location"] = folder / "shipped"
            fill(start(node))
            if name == "node":
                shipped(node)
                node.run("backup", "create", folder / "backup")
            # After a kill, the journals and the write-ahead files are part of the data.
            signal_with_etcd(node, 9)
            node.kill()
            node.clear_memory()
            node.log.unlink()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        make(Path(temporary))
        options = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--sparse", "--exclude=*.sock"]
        run(["tar", "-cJf", RELEASES / f"{version()}.tar.xz", *options, "-C", temporary, "node", "cluster", "backup", "shipped"])

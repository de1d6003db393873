"""The pages of the sync server, the capture and the workers."""

import asyncio
import json
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from ..capture.node import CaptureNode
from ..harness import Node, free_port
from ..harness.mysql import MySQL
from ..harness.postgres import Postgres
from ..sync.device import share
from ..sync.world import World
from .client import Client
from .test_storage import showing


def test_a_paused_worker_stays_paused_through_a_restart_and_then_catches_up(folder):
    post = {"op": "statusTsukkomi", "message": {"uid": 1, "createdAt": 1_700_000_000, "text": "hello"}}
    with Node(folder, {"bangumi.timeline": True}).start() as node:
        client = Client(node)
        assert "files.disks" in client.get("/files").text and "sync.http.listen" in client.get("/sync").text
        assert "canal.mysql.address" in client.act("pause-worker", {"worker": "canal"}, status=409).text
        client.act("pause-worker", {"worker": "bangumi-timeline"})
        node.run("log", "append", "timeline", input=f"{json.dumps(post)}\nmalformed\n")
        node.stop()
        node.start().wait_until("the worker to report its pause", lambda: "has paused" in node.run("status", code=None).stdout)
        assert "paused Resume Backlog 2 Processed 0" in client.get("/catalogue").text

        node.run("jobs", "resume", "bangumi-timeline")
        expected = "running Pause Backlog 0 Processed 2 since the start Failed 1"
        node.wait_until("the worker to catch up", lambda: expected in client.get("/catalogue").text)

        assert "1 letter retried" in node.run("jobs", "retry", "bangumi-timeline").stdout
        showing(client, "/catalogue", "Backlog 0 Processed 3 since the start Failed 1")
        showing(client, client.act("retry-letters", {"worker": "bangumi-timeline"}).url, "Retried 1 Skipped 0")
        showing(client, "/catalogue", "Backlog 0 Processed 4 since the start Failed 1")


def test_a_busy_worker_has_a_rate(folder):
    def has_rate():
        node.run("log", "append", "timeline", input="malformed\n" * 10)
        return re.search(r"Rate [0.]*[1-9]\S* a second", client.get("/catalogue").text)

    with Node(folder, {"bangumi.timeline": True}).start() as node:
        client = Client(node)
        node.wait_until("a rate", has_rate)


def test_the_binlog_position_moves_unless_the_capture_is_paused(folder):
    mysql = MySQL(folder / "mysql").start()
    mysql.sql("CREATE DATABASE shop", "CREATE TABLE shop.orders (id INT PRIMARY KEY)")
    with CaptureNode(folder / "node", mysql, ["shop.*"]).start_streaming() as node:
        client = Client(node)

        def position():
            return re.findall(r"Binlog position (\S+)", client.get("/catalogue").text)

        def changes():
            return sum("RowChanged" in line for line in node.run("log", "cat", "canal", "--json").stdout.splitlines())

        first = node.wait_until("a position", position)
        mysql.sql("INSERT INTO shop.orders VALUES (1)")
        node.wait_until("the position to move", lambda: changes() == 1 and position() != first)
        paused = client.act("pause-worker", {"worker": "canal"})
        mysql.sql("INSERT INTO shop.orders VALUES (2), (3)")
        node.wait_until("the pause", lambda: "has paused" in node.run("status", code=None).stdout)
        assert changes() == 1 and node.is_ready()
        client.submit(paused)
        mysql.sql("INSERT INTO shop.orders VALUES (4)")
        node.wait_until("each change, once", lambda: changes() == 4)


def test_a_space_shows_its_numbers_but_not_its_contents(folder):
    world = World(folder, {})

    async def scenario():
        world.start()
        anna, ben = await world.household("anna", "ben")
        space = await share(anna, ben)
        for text in ("milk", "bread"):
            anna.write(text, space)
        await ben.has("milk", "bread")
        client = Client(world.server)
        assert [row[2:5] for row in client.get("/sync").rows if row[0] == space] == [["shared", "2", "0"]]
        text = client.get(f"/sync/{space}").text
        assert "Records 2" in text and re.search("Membership [1-9]", text) and "Contents are sealed" in text

    # The event loop of the browser may occupy this thread.
    with ThreadPoolExecutor() as pool:
        pool.submit(asyncio.run, world.run(scenario())).result()


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_a_space_gets_a_trusted_server_as_its_home(folder, store):
    space, key = "6b1f0c2e-2f0f-4b6c-9d58-0a7c52d6b7a1", "036b17d1f2e12c4247f8bce6e563a440f277037d812deb33a0f4a13945d898c296"
    settings = {
        "sync.http.listen": f"127.0.0.1:{free_port()}",
        "sync.trial_accounts": True,
        "sync.federation.keys": ["https://peer.example/.well-known/jwks.json#one=11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"],
    }
    if store == "postgres":
        settings |= {"projections.store": store, "projections.postgres.connection": Postgres(folder / store).start().address}
    with Node(folder / "node", settings).start() as node:
        client = Client(node)
        node.run("sync", "home", space, "--root-key", key)
        assert client.get("/sync?tab=servers").rows[0][:2] == ["peer.example", "#one"]
        assert "Home peer.example" in client.act("set-space-home", {"space": space}, server="peer.example").text
        client.act("set-space-home", {"space": space}, server="")
        assert [(row[0], row[3], row[-1]) for row in client.get("/sync").rows] == [(space, "0", "this server")]

"""Records that readers must not be shown, and events that they must not miss."""

import hashlib
import json
import shutil
import uuid

import cbor2
import pytest
from confluent_kafka import Producer

from ..clients.sync_client_peer import compressed
from ..files.client import Client as FilesClient
from ..files.files_node import BAD_DATA, FilesNode
from ..harness import PATIENCE, Node, free_port, run
from ..sync.accounts import IdentityProvider
from .sweep_grpc import Log
from .test_principals import access, api
from .test_sync_server import Client, Server
from .test_tables import CODING
from .test_topics import fill_disk

TEMPORARY_FAILURE = 75


def mount_small_disk(node):
    node.data.mkdir()
    run(["mount", "-t", "tmpfs", "-o", "size=32m,mode=700", "tmpfs", node.data])


@pytest.mark.needs("root")
def test_a_revocation_holds_while_its_tables_are_on_a_full_disk(folder):
    with Node(folder) as node:
        mount_small_disk(node)
        node.run("log", "topic", "create", "jobs")
        node.start()
        anna, ben, carl = (access(node, "add", name, "--right=manage") for name in ("anna", "ben", "carl"))
        access(node, "add", "follower", "--right=node")
        fill_disk(node.data / "filler")
        assert access(node, "revoke", "anna") == "revoked anna"
        assert [api(node, token, path="/topics")[0] for token in (anna, ben)] == [401, 200]
        assert "disk is full" in access(node, "list", code=TEMPORARY_FAILURE)
        assert "disk is full" in node.run("projections", "list").stdout
        assert access(node, "revoke", "carl") == "revoked carl"
        assert [api(node, token, path="/topics")[0] for token in (carl, ben)] == [401, 200]
        assert [api(node, ben, "DELETE", f"/access/{name}")[0] for name in ("follower", "anna")] == [403, 404]
        node.run("status", code=3)
        node.run("log", "topic", "delete", "jobs", "--yes")
        (node.data / "filler").unlink()
        node.wait_until("the tables", lambda: api(node, ben)[0] == 200)
        assert [entry["name"] for entry in api(node, ben)[1]["items"]] == ["ben", "follower"]
        node.run("replay", "--verify")


def give_foreign_events(node, write):
    """Fills the topic `cluster` with what a Kafka client writes to `jobs`."""
    address = f"127.0.0.1:{free_port()}"
    with Node(node.folder, {"kafka.listen": address, "access.anonymous": "manage"}) as broker:
        broker.run("log", "topic", "create", "jobs")
        broker.start()
        write(address)
        broker.stop()
    shutil.rmtree(node.data / "projections")
    for path in (node.data / "log/jobs-0").iterdir():
        if path.name not in ("topic", "partition.metadata"):
            shutil.copy(path, node.data / "log/cluster-0")


def test_an_event_with_a_zero_byte_stops_its_projection_visibly(folder):
    def write(address):
        producer = Producer({"bootstrap.servers": address})
        producer.produce("jobs", b"", headers={"ce_type": b"a\0b"})
        assert producer.flush(PATIENCE) == 0

    with Node(folder) as node:
        give_foreign_events(node, write)
        node.start()
        assert "stopped at offset 0" in node.run("projections", "list").stdout
        assert "varve projections skip" in node.run("replay", "--verify", code=BAD_DATA).stderr
        assert "lack the newest events" in node.run("cluster", "status", code=TEMPORARY_FAILURE).stderr
        node.run("projections", "skip", "cluster", "--offset=0", "--reason", "a test")
        node.wait_until("the node to be ready", node.is_ready)
        node.run("replay", "--verify")


def test_a_verification_does_not_take_unsynced_events_for_lost(folder):
    with FilesNode.with_disks(folder, 3, CODING | {"files.checkpoint_interval": "1h"}).start() as node:
        node.run("log", "topic", "alter", "files", "--flush-interval=1h")
        with FilesClient(node, "local") as client:
            client.Mkdir(parent=1, name=b"folder", mode=0o755)
            node.run("replay", "--verify", "--projection=files")


@pytest.mark.needs("root")
def test_a_pull_fails_while_the_tables_lack_an_acknowledged_push(folder):
    provider = IdentityProvider()
    provider.open()
    with Server(folder, provider.url) as server, server.sockets:
        mount_small_disk(server)
        alice = Client(server.start(), "alice")
        assert alice.push(b"one")["ok"]
        fill_disk(server.data / "filler")
        assert alice.push(b"two")["ok"]
        assert alice.call("pull", spaces=[{"id": alice.space, "since": 0}]) == "internal"
        (server.data / "filler").unlink()
        server.wait_until("both records", lambda: alice.pull() == [b"one", b"two"])
    provider.close()


@pytest.mark.needs("root")
def test_a_revoked_subscription_ends_while_the_tables_are_on_a_full_disk(folder):
    provider = IdentityProvider()
    provider.open()
    with Server(folder, provider.url) as server, server.sockets:
        mount_small_disk(server)
        alice, eve, space = Client(server.start(), "alice"), Client(server, "eve"), str(uuid.uuid4())
        alice.call("space.create", id=space, root_public_key=compressed(alice.key))
        own, given = alice.gives(alice, "/space/admin", space), alice.gives(eve, "/space/write", space)
        assert eve.call("subscribe", spaces=[{"id": space, "ucan": given, "since": 0}])["spaces"]
        fill_disk(server.data / "filler")
        assert alice.call("membership.revoke", space=space, ucan=own, ucan_cid=hashlib.sha256(given.encode()).hexdigest()) == {}
        while (cbor2.loads(eve.socket.recv(PATIENCE)) or {}).get("method") != "revoked":
            pass
        (server.data / "filler").unlink()
    provider.close()


def test_readers_leave_out_aborted_and_open_transactions(folder):
    kafka, grpc = free_port(), free_port()
    settings = {"kafka.listen": f"127.0.0.1:{kafka}", "grpc.listen": f"127.0.0.1:{grpc}", "access.anonymous": "manage"}
    with Node(folder, settings).start() as node:
        node.run("log", "topic", "create", "jobs")
        producer = Producer(
            {"bootstrap.servers": f"127.0.0.1:{kafka}", "transactional.id": "one", "transaction.timeout.ms": 900_000}
        )
        producer.init_transactions(PATIENCE)
        for value, end in [("committed", producer.commit_transaction), ("aborted", producer.abort_transaction), ("open", None)]:
            producer.begin_transaction()
            producer.produce("jobs", value)
            assert producer.flush(PATIENCE) == 0
            if end:
                end(PATIENCE)

        export = node.run("log", "export", "jobs")
        assert "transactions left out: 2" in export.stderr
        assert [json.loads(line)["value"] for line in export.stdout.splitlines()[1:-1]] == ["committed"]
        assert node.run("log", "cat", "jobs", "--value-only").stdout.split() == ["committed"]
        assert node.run("log", "tail", "jobs", "-n", "1", "--value-only").stdout.split() == ["committed"]
        log = Log(grpc)

        def values(name, **request):
            responses = log.responses(name, {"topic": "jobs", "beginning": True} | request, PATIENCE, None)
            return [record.value for response in responses for record in response.records]

        assert values("Read") == [b"committed"]
        producer.commit_transaction(PATIENCE)
        assert values("Tail", records_maximum=2) == [b"committed", b"open"]
        log.close()
        for count, last in enumerate([[], ["open"], ["committed", "open"], ["committed", "open"]]):
            assert node.run("log", "tail", "jobs", "-n", str(count), "--value-only").stdout.split() == last

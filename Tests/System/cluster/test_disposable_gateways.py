"""Nodes without disks on Kafka and PostgreSQL are added, killed and replaced by empty ones."""

import base64
import http.client
import os
import shutil
import uuid

import grpc
import pytest

from ..clients import sync_client_peer as sync
from ..harness import Cluster, free_port, wait
from ..harness.cluster import secret_of
from ..harness.postgres import Postgres
from ..harness.s3 import S3
from ..kafka.broker import new_broker
from ..sync.accounts import IdentityProvider
from .applications import Pusher
from .files import credentials
from .history import TOPIC, History
from .test_services import on_leader, values

OLD_SECRET, NEW_SECRET = "o" * 32, "n" * 32


class Gateways(Cluster):
    """Its nodes start from their configuration alone."""

    def __init__(self, folder, broker, postgres, issuer):
        settings = {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
        settings |= {"access.anonymous": "manage", "topics": {TOPIC: {}}, "sync.issuers": [issuer], "files.rebuild_delay": "10s"}
        settings |= {"files.lease": "2s"}
        super().__init__(folder, 0, settings, fails_over=True, brokers=[broker.address])
        self.secret = folder / "secret"
        self.set_secret(OLD_SECRET)
        # A blob advances the cursor of its space, so the blobs have a user of their own.
        self.pusher, self.uploader, self.blobs = Pusher(None, issuer), Pusher(None, issuer, "uploader"), {}

    def set_secret(self, text):
        """A node that restarts after an election may read the file at any moment."""
        draft = self.secret.with_suffix(".new")
        draft.touch(0o600)
        draft.write_text(text)
        draft.replace(self.secret)

    def add(self, settings):
        node = self.new_node()
        node.grpc, node.sync = f"{node.host}:{free_port()}", free_port()
        node.settings |= settings | {"grpc.listen": node.grpc, "sync.http.listen": f"127.0.0.1:{node.sync}"}
        del self.put_on_kafka(node).settings["cluster.bootstrap.secret"]
        node.settings["cluster.bootstrap.secret_file"] = self.secret
        return node

    def launch(self, nodes):
        for node in nodes:
            node.launch()
        self.settle()
        assert [node.process.describe_end() for node in nodes if not node.is_running] == []

    def destroy(self, nodes):
        for node in nodes:
            node.kill()
            shutil.rmtree(node.data)

    def wait_for_roster(self, nodes):
        names = {node.name for node in nodes}
        wait(f"only {names}", lambda: {node["name"] for node in self.status(self.leader()).get("nodes", [])} == names)

    def write_and_read(self):
        """Stores a record and a blob through one node, and reads all that were stored so far through each node."""
        pusher, uploader, user = self.pusher, self.uploader, self.uploader.user
        pusher.port = uploader.port = self.running[-1].sync
        pusher.push()
        if not uploader.records:
            uploader.push()
        fields = {"Authorization": f"Bearer {user.token()}", "X_Record_ID": uploader.records[0][1]}
        fields["X_Wrapped_DEK"] = base64.b64encode(sync.dek(1)).decode()
        path = f"/api/v1/spaces/{user.space}/files/{uuid.uuid4()}"
        self.blobs[path] = os.urandom(100_000)
        request(pusher.port, "PUT", path, self.blobs[path], **fields)
        for node in self.running:
            pusher.port = node.sync
            assert pusher.pull(0) == pusher.records
            assert all(request(node.sync, "GET", path, **fields) == blob for path, blob in self.blobs.items())


def request(*arguments, **fields):
    """Repeats a request while the server fails, as during an election, and returns the body of the response."""

    def attempt():
        response = sync.ask(*arguments, **fields)
        return response[0] < 500 and response

    status, body, _ = wait(f"a response to {arguments[:3]}", attempt, ignoring=(OSError, http.client.HTTPException))
    assert status < 300, body
    return body


def keys(node):
    names = ("access.key", "federation.seal", "trial-accounts.json")
    # On a busy machine a node may be removed for its absence, and then has no identity for a moment.
    secret = wait("the identity", lambda: secret_of(node, "secret"), ignoring=FileNotFoundError)
    return [*((node.data / name).read_text() for name in names), secret]


@pytest.fixture
def cluster(folder):
    provider = IdentityProvider()
    provider.open()
    with (
        new_broker(folder / "kafka").start() as broker,
        Postgres(folder / "postgres") as postgres,
        Gateways(folder, broker, postgres, provider.url) as gateways,
    ):
        yield gateways
    provider.close()


def test_gateways_come_and_go_and_are_all_replaced_without_a_loss(folder, cluster, long):
    s3 = S3(folder / "s3").start()
    s3.client.create_bucket(Bucket="blobs")
    blobs = {"store": "s3", "endpoint": s3.url, "bucket": "blobs", "access_key": s3.access_key, "secret_key": s3.secret_key}
    nodes = [cluster.add({f"sync.blobs.{name}": value for name, value in blobs.items()}) for _ in range(6 if long else 3)]
    two, further = nodes[:2], nodes[2:]

    def go_on_with(started):
        cluster.launch(started)
        history.wait_for_writes(3)
        cluster.write_and_read()

    cluster.launch(two)
    first_keys = keys(two[0])
    # A client fetches the schema from its node, which may be restarting after an election.
    with wait("clients", lambda: History([node.grpc for node in two], 0.02 if long else 0.3), ignoring=grpc.RpcError) as history:
        go_on_with(further)
        wait("clients", lambda: history.add(node.grpc for node in further) is None, ignoring=grpc.RpcError)
        history.wait_for_writes()
        cluster.destroy(further)
        cluster.set_secret(f"{NEW_SECRET}\n{OLD_SECRET}\n")
        for node in nodes:
            node.settings["topics"] = {TOPIC: {}, "later": {}}
        for node in two:
            cluster.destroy([node])
            go_on_with([node])
            assert keys(node) == first_keys
        cluster.wait_for_roster(two)
        wait("the settings of the new gateways", lambda: "later" in two[0].run("log", "topic", "list", code=None).stdout)

        if is_repeated := cluster.leader().run("cluster", "replace-keys", code=None).returncode != 0:
            on_leader(cluster, "cluster", "replace-keys")
        wait("the new keys", lambda: keys(two[0]) == keys(two[1]) and keys(two[0])[0] != first_keys[0])
        new_keys = keys(two[0])
        assert new_keys[0].endswith(first_keys[0])
        cluster.destroy(two)
        cluster.set_secret(NEW_SECRET)
        go_on_with(nodes[1:])
        # A command that was repeated after an election has added further keys, which the former nodes may not have stored.
        [last_keys] = {tuple(keys(node)) for node in cluster.running}
        assert all(last.endswith(new) if is_repeated else last == new for last, new in zip(last_keys, new_keys))
    end = max(max(end for _, end in history.reads), max(offset + 1 for _, offset, _ in history.writes))
    found = wait("all records", lambda: len(lines := values(cluster.leader(), TOPIC)) >= end and lines)
    history.check([line["value"] for line in found])


@pytest.mark.long
def test_a_gateway_uses_the_disks_of_another_node_and_only_a_gateway_is_removed_for_its_absence(cluster):
    def add(settings):
        port = free_port()
        node = cluster.add(settings | {"files.listen": f"127.0.0.1:{free_port()}", "files.http.listen": f"127.0.0.1:{port}"})
        node.dav = port
        return node

    gateway = add({"sync.blobs.store": "cluster"})
    holder = add({"files.disks": {name: {"path": name, "min_free": 0} for name in "ab"}})
    gateway.start()
    cluster.launch([holder])
    cluster.write_and_read()
    request(gateway.dav, "PUT", "/file", b"content", **credentials(gateway))
    assert not (gateway.data / "chunks").exists()

    for node in (holder, gateway):
        node.kill()
    other = add({"sync.blobs.store": "cluster"}).launch()
    cluster.wait_for_roster([holder, other])
    cluster.launch([holder, gateway])
    assert request(gateway.dav, "GET", "/file", **credentials(other)) == b"content"
    assert "joins as a new one" in gateway.process.output()
    assert not other.lines("absent node removed", node=holder.name)

"""Nodes on Kafka that start without the chunks or the key files that they need."""

import contextlib
import os
import shutil

import pytest

from ..clients import sync_client_peer as sync
from ..harness import Cluster, free_port, wait
from ..kafka.broker import Broker
from ..sync.accounts import IdentityProvider
from .files import credentials
from .test_disposable_gateways import request
from .test_files import Blobs
from .test_services import succeed

DISKS = {"files.disks": {name: {"path": f"data/disks/{name}", "min_free": 0} for name in "ab"}}
BAD_CONFIGURATION = 78


@pytest.fixture
def cluster(folder):
    def settings(node):
        node.sync, node.dav = f"127.0.0.1:{free_port()}", free_port()
        own = {"sync.http.listen": node.sync, "sync.issuers": [provider.url], "sync.blobs.store": "cluster"}
        return own | {"files.listen": [], "files.http.listen": f"127.0.0.1:{node.dav}"}

    with contextlib.closing(IdentityProvider()) as provider, Broker(folder / "kafka").start() as broker:
        provider.open()
        with Cluster(folder, 0, settings, brokers=[broker.address]) as cluster:
            cluster.user = sync.User(provider.url, "anna")
            yield cluster


def add(cluster, settings):
    node = cluster.new_node()
    node.settings |= settings
    return cluster.put_on_kafka(node)


def destroy(node):
    node.kill()
    shutil.rmtree(node.data)


def wait_for_reason(node, text):
    node.wait_until(text, lambda: text.encode() in sync.ask(node.admin_port, "GET", "/readyz")[1])


def test_a_node_with_empty_disks_is_ready_only_when_the_next_node_may_go(cluster):
    gateway = add(cluster, {}).start()
    cluster.leader()
    first, second = (add(cluster, DISKS).launch() for _ in range(2))
    gateway.wait_for_lines("disk added", 4)
    cluster.settle()
    wait("the disks", lambda: succeed(gateway, "files", "disk", "list", "--json").stdout.count('"online"') == 4)
    blobs, content = Blobs(cluster.user.token(), cluster.user.space), os.urandom(100_000)
    blobs.upload(gateway, 100_000)
    request(gateway.dav, "PUT", "/file", content, **credentials(gateway))
    assert not (gateway.data / "chunks").exists()

    # The successor has another name, so the rebuild does not begin before the removal of the former node.
    destroy(first)
    third = add(cluster, DISKS).start()
    gateway.wait_for_lines("disk added", 6)
    for node in (second, third):
        node.stop()
        node.start()
    wait("the node that has its chunks", second.is_ready)
    wait_for_reason(third, "to be rebuilt")
    assert not third.is_ready()
    succeed(gateway, "cluster", "node", "remove", first.name)
    wait("the rebuild", third.is_ready)

    destroy(second)
    wait("the replacement", second.launch().is_ready)
    destroy(third)
    assert request(gateway.dav, "GET", "/file", **credentials(gateway)) == content
    blobs.check(gateway)


def test_a_node_reports_missing_or_different_key_files_and_creates_none(cluster):
    def give(node, name, digit):
        (node.folder / "keys").mkdir(0o700, parents=True, exist_ok=True)
        (new := node.folder / "new").touch(0o600)
        new.write_text(digit * 64 + "\n")
        new.rename(node.folder / name)

    settings = {"files.identities": "keys", "sync.federation.key_encryption_key_file": "seal"}
    first, second = (add(cluster, settings | DISKS | {"sync.federation.servers": ["there.example.com"]}) for _ in range(2))
    assert "keys does not exist" in first.launch().process.finish(BAD_CONFIGURATION)
    give(first, "keys/anna.psk", "1")
    assert "seal does not exist" in first.launch().process.finish(BAD_CONFIGURATION)
    give(first, "seal", "2")
    wait("the first node", first.launch().is_ready)
    keygen = ["sync", "federation-keygen", "--domain=here.example.com"]
    succeed(first, *keygen)
    (first.folder / "seal").unlink()
    assert "seal does not exist" in first.run(*keygen, code=BAD_CONFIGURATION).stderr
    give(first, "seal", "2")

    give(second, "seal", "3")
    wait_for_reason(second.start(), "cannot be decrypted")
    assert not second.is_ready()
    wait("the difference", lambda: "key_encryption_key_file" in str(cluster.status(first).get("differences")))
    wait_for_reason(second, "the same key files of: anna")
    give(second, "seal", "2")
    give(second, "keys/anna.psk", "1")
    wait("the keys", lambda: second.is_ready() and not second.metrics()['varve_component_degraded{component="access"}'])

"""Several partitions and tables in PostgreSQL. On Kafka, every node decides the commands of some spaces. With etcd, the leader
decides them all."""

import asyncio
import contextlib
import hashlib
import json
import shutil
import signal
import socket
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from kafka.partitioner.default import murmur2
from websockets.exceptions import WebSocketException

from ..clients import sync_client_peer as sync
from ..harness import Node, free_port, wait
from ..harness.cluster import Cluster, signal_with_etcd
from ..harness.moments import moment
from ..harness.postgres import Postgres
from ..kafka.broker import new_broker
from ..node.test_history import QUICK, in_postgres, wait_for_trim
from ..sync.accounts import IdentityProvider
from .applications import Pusher
from .test_gateways import Ports, forwarded, new_users, presence

PARTITIONS, SWITCH = 6, "switched to rebuilt read model"
# Transactions that have locked the position of a partition.
WRITERS = """SELECT count(*) FROM pg_locks l JOIN pg_class c ON c.oid = l.relation JOIN pg_stat_activity a USING (pid)
    WHERE c.relname = 'varve_positions' AND l.mode = 'RowExclusiveLock' AND a.application_name = '{}'"""


class Link:
    """A TCP proxy that can be slow, or hang."""

    def __init__(self, target):
        self.target, self.port, self.delay, self.is_up = target, free_port(), 0, threading.Event()
        self.is_up.set()
        threading.Thread(target=self.accept, args=[socket.create_server(("127.0.0.1", self.port))], daemon=True).start()

    def accept(self, listener):
        while True:
            client = listener.accept()[0]
            try:
                server = socket.create_connection(("127.0.0.1", self.target))
            except OSError:
                client.close()
                continue
            for ends in [(client, server), (server, client)]:
                threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source, target):
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(1 << 16)) and self.is_up.wait():
                time.sleep(self.delay)
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


def sync_settings(node, provider):
    node.sync = free_port()
    return {
        "sync.http.listen": f"127.0.0.1:{node.sync}",
        "sync.blobs.store": "none",
        "sync.issuers": [provider.url],
        "sync.partitions": PARTITIONS,
    }


@pytest.fixture(scope="module")
def provider():
    provider = IdentityProvider()
    provider.open()
    with contextlib.closing(provider):
        yield provider


class OnKafka(Cluster):
    new_broker = staticmethod(new_broker)


@contextlib.contextmanager
def started(folder, provider, long, kind, fails_over=False):
    def settings(node):
        node.link = Link(postgres.port)
        address = postgres.address.replace(str(postgres.port), str(node.link.port))
        return sync_settings(node, provider) | {
            "projections.store": "postgres",
            "projections.postgres.connection": f"{address}?application_name={node.name}",
            # A node must not be rescued by giving up its own connection.
            "projections.postgres.statement_timeout": "10m",
            "projections.changes": ["sync.sync_spaces"],
        }

    with Postgres(folder / "postgres") as postgres, kind(folder, 3, settings, fails_over) as cluster:
        cluster.issuer, cluster.postgres, cluster.pushers_of_a_partition = provider.url, postgres, 4 if long else 1
        cluster.start()
        for node in cluster.nodes:
            # Until then the relay has the port.
            node.wait_for_lines("listening", module="sync")
        yield cluster


@pytest.fixture(scope="module")
def cluster(module_folder, provider, long):
    with started(module_folder, provider, long, OnKafka, fails_over=True) as cluster:
        yield cluster


@pytest.fixture
def patient_cluster(folder, provider, long):
    with started(folder, provider, long, OnKafka) as cluster:
        yield cluster


def led_partitions(nodes):
    return [node.metrics()["varve_sync_led_partitions"] for node in nodes]


def new_pushers(cluster):
    """A new client for each partition."""
    pushers = {}
    while len(pushers) < PARTITIONS:
        pusher = Pusher(cluster.nodes[0].sync, cluster.issuer, uuid.uuid4().hex, pause=0.5)
        pushers[(murmur2(f"space/{pusher.user.space}".encode()) & 0x7FFF_FFFF) % PARTITIONS] = pusher
    return list(pushers.values())


@contextlib.contextmanager
def pushing(cluster, verifies=True):
    """Keeps clients at work in all partitions. Yields a function that sends them to a node, and waits for more pushes of each."""
    pushers = [pusher for _ in range(cluster.pushers_of_a_partition) for pusher in new_pushers(cluster)]
    is_over = threading.Event()

    def go_on(node):
        goals = [pusher.changes + 2 for pusher in pushers]
        for pusher in pushers:
            pusher.port = node.sync

        def is_reached():
            for future in futures:
                assert not future.done(), future.result()
            return all(pusher.changes >= goal for pusher, goal in zip(pushers, goals))

        wait("further pushes", is_reached)

    with ThreadPoolExecutor(len(pushers)) as pool:
        futures = [pool.submit(pusher.run, is_over) for pusher in pushers]
        try:
            yield go_on
        finally:
            is_over.set()
    for pusher, future in zip(pushers, futures):
        future.result()
        assert pusher.pull(0) == pusher.records
    cluster.settle()
    if verifies:
        cluster.leader().run("replay", "--verify")


@pytest.mark.any_engine
def test_every_node_decides_for_the_clients_of_all(patient_cluster):
    cluster = patient_cluster
    wait("equal shares", lambda: led_partitions(cluster.nodes) == [2, 2, 2])
    ports = Ports(*cluster.nodes)
    scenarios = [sync.own_space, sync.repeated_push, sync.shared_space, sync.members_and_keys, sync.many_pushers, presence]

    async def run():
        await asyncio.gather(*(scenario(ports, *new_users(cluster)) for scenario in [sync.invitations, *scenarios]))

    asyncio.run(run())
    with pushing(cluster) as go_on:
        go_on(cluster.leader())
    for node in cluster.followers():
        assert node.lines("writing a shared partition")


def test_with_etcd_the_leader_decides_all_partitions_and_so_does_its_successor(folder, provider, long):
    def batches(node):
        return sum(value for name, value in node.metrics().items() if "batch_commands_count" in name and '"sync"' in name)

    with started(folder, provider, long, Cluster, fails_over=True) as cluster, pushing(cluster) as go_on:
        leader, followers = cluster.leader(), cluster.followers()
        for node in cluster.nodes:
            go_on(node)
        assert batches(leader) > 0 and [batches(node) for node in followers] == [0, 0]
        assert all(forwarded(node, "propose/sync") > 0 for node in followers)
        assert "varve_sync_led_partitions" not in leader.metrics()
        leader.kill()
        for node in followers:
            go_on(node)
        leader.launch()
        cluster.settle()
        go_on(leader)


@pytest.mark.any_engine
def test_the_others_take_the_partitions_of_a_node_that_dies_or_hangs_in_a_transaction(cluster):
    def freeze_in_transaction(node):
        signal_with_etcd(node, signal.SIGSTOP)
        if int(cluster.postgres.query(WRITERS.format(node.name))) > 0:
            return True
        signal_with_etcd(node, signal.SIGCONT)

    with pushing(cluster) as go_on:
        for role in ("follower", "leader"):
            cluster.settle()
            victim = cluster.leader() if role == "leader" else cluster.followers()[0]
            others = [node for node in cluster.nodes if node is not victim]
            go_on(others[0])
            # With long transactions it takes few attempts.
            victim.link.delay = 0.02
            wait("a transaction", lambda: freeze_in_transaction(victim))
            victim.link.delay = 0
            go_on(others[1])
            wait("new shares", lambda: led_partitions(others) == [3, 3], ignoring=(OSError, KeyError))
            signal_with_etcd(victim, signal.SIGCONT)
            cluster.settle()

            victim = cluster.leader() if role == "leader" else cluster.followers()[0]
            go_on(next(node for node in cluster.nodes if node is not victim))
            victim.kill()
            go_on(cluster.leader())
            victim.launch()
            cluster.settle()
            go_on(victim)


@pytest.mark.any_engine
def test_the_leader_stands_in_for_a_follower_that_is_cut_off_from_the_tables(cluster):
    with pushing(cluster) as go_on:
        leader, victim = cluster.leader(), cluster.followers()[0]
        go_on(leader)
        victim.link.is_up.clear()
        try:
            go_on(leader)
        finally:
            victim.link.is_up.set()


@pytest.mark.any_engine
def test_tables_that_are_set_back_decide_nothing_and_grant_no_revoked_right(cluster, long):
    postgres, (alice, bob), spaces = cluster.postgres, new_users(cluster), [str(uuid.uuid4()) for _ in range(12)]
    owner = {space: alice.gives(alice, "/space/admin", space) for space in spaces}
    guest = {space: alice.gives(bob, "/space/write", space, [owner[space]]) for space in spaces}
    is_over = threading.Event()

    def as_alice(method, parameters):
        def is_done(result):
            # After an unknown outcome, the space may exist already.
            return not isinstance(result, tuple) or result[0] == "conflict"

        client = Pusher(cluster.nodes[0].sync, cluster.issuer)
        client.user = alice
        for space in spaces:
            client.call(method, is_done, **parameters(space))

    async def intrude(port, space):
        change = sync.change(0, b"x", dek=sync.dek(1))
        while not is_over.is_set():
            # A busy machine can make a leader restart.
            with contextlib.suppress(OSError, WebSocketException):
                connection = await sync.Connection.open(port, bob.token())
                while not is_over.is_set():
                    result = await connection.call("push", space=space, ucan=guest[space], changes=[change])
                    assert result.get("error") in ("forbidden", "internal"), result
                    await asyncio.sleep(0.1 if long else 0.3)
                await connection.socket.close()
            await asyncio.sleep(0.1)

    async def intrude_everywhere():
        await asyncio.gather(*(intrude(cluster.nodes[number % 3].sync, space) for number, space in enumerate(spaces)))

    def revocation(space):
        return {"space": space, "ucan": owner[space], "ucan_cid": hashlib.sha256(guest[space].encode()).hexdigest()}

    cluster.settle()
    as_alice("space.create", lambda space: {"id": space, "root_public_key": sync.compressed(alice.key)})
    postgres.run("pg_basebackup", "--pgdata", postgres.data / "backup", "--checkpoint=fast", "--no-sync")
    backup = (postgres.data / "backup").rename(postgres.folder / "backup")
    as_alice("membership.revoke", revocation)
    with pushing(cluster) as go_on, ThreadPoolExecutor(1) as pool:
        intruder = pool.submit(asyncio.run, intrude_everywhere())
        try:
            go_on(cluster.nodes[0])
            postgres.kill()
            shutil.rmtree(postgres.data)
            backup.rename(postgres.data)
            postgres.start()
            for node in cluster.nodes:
                go_on(node)
        finally:
            is_over.set()
        intruder.result()


@pytest.mark.any_engine
def test_a_node_that_takes_over_without_postgresql_waits_for_it(cluster):
    with pushing(cluster) as go_on:
        leader = cluster.leader()
        go_on(cluster.followers()[0])
        cluster.postgres.stop()
        leader.kill()
        successor = cluster.leader()
        # This job begins after the last step of taking over.
        successor.wait_for_lines("periodic job failed", job="sync-cleanup")
        cluster.postgres.start()
        go_on(successor)
        assert len(cluster.running) == 2
        leader.launch()


@pytest.mark.any_engine
def test_all_nodes_switch_to_rebuilt_tables_and_the_change_topic_has_every_space(cluster):
    with pushing(cluster) as go_on:
        leader = cluster.leader()
        go_on(leader)
        switches = [len(node.lines(SWITCH, tables="sync")) for node in cluster.nodes]
        leader.run("replay", "--projection=sync")
        for node, count in zip(cluster.nodes, switches):
            node.wait_for_lines(SWITCH, count + 1, tables="sync")
            go_on(node)

    def is_published():
        lines = map(json.loads, cluster.leader().run("log", "cat", "changes.sync.sync_spaces", "--json").stdout.splitlines())
        rows = {row["space_id"]: row["cursor"] for row in (json.loads(line["value"]) for line in lines)}
        stored = cluster.postgres.query("SELECT space_id, cursor FROM varve_sync.sync_spaces").split()
        return sorted(f"{space}|{cursor}" for space, cursor in rows.items()) == sorted(stored)

    wait("the changes", is_published)


def has_no_events(node):
    return not any(path.read_bytes().strip(b"\0") for path in node.data.glob("log/sync-*/*.log"))


@pytest.mark.long
@pytest.mark.any_engine
@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_history_is_trimmed_while_nodes_decide_hang_die_and_join(folder, provider, store):
    def settings(node):
        return sync_settings(node, provider) | QUICK | {"history.sync": "2s"} | tables

    with contextlib.ExitStack() as stack:
        tables = in_postgres(stack.enter_context(Postgres(folder / "postgres"))) if store == "postgres" else {}
        cluster = stack.enter_context(Cluster(folder, 3, settings, fails_over=True)).start()
        cluster.issuer, cluster.pushers_of_a_partition = provider.url, 4
        with pushing(cluster, verifies=False) as go_on:
            leader, frozen = cluster.leader(), cluster.followers()[0]
            go_on(leader)
            wait_for_trim(leader, "sync")
            frozen.process.send_signal(signal.SIGSTOP)
            go_on(leader)
            wait_for_trim(leader, "sync")
            frozen.process.send_signal(signal.SIGCONT)
            cluster.settle()
            go_on(frozen)

            leader.kill()
            go_on(cluster.leader())
            wait_for_trim(cluster.leader(), "sync")
            leader.launch()
            cluster.settle()
            new = cluster.new_node()
            cluster.join(new)
            new.launch()
            cluster.settle()
            go_on(new)
        wait_for_trim(cluster.leader(), "sync")
        for node in cluster.nodes:
            node.wait_until("the removal of the events", lambda: has_no_events(node), ignoring=OSError)
            # A verification fails if the node drops the tables meanwhile.
            node.wait_until("a verification", lambda: node.run("replay", "--verify"), ignoring=AssertionError)


def test_a_topic_keeps_its_partitions_through_a_trim_and_a_backup_and_refuses_others(folder, provider):
    def push_and_back_up():
        for pusher in pushers:
            pusher.push()
        node.run("backup", "create", folder / "backup", *node.arguments())

    def restore(name, count, *options):
        with Node(folder / name, node.settings) as restored:
            restored.run("recover", "--yes", folder / "backup", *options, *restored.arguments())
            restored.start()
            for pusher in pushers:
                # A restore gives later cursors to all records.
                assert {record for _, record in pusher.pull(0)} == {record for _, record in pusher.records[:count]}
            restored.run("replay", "--verify")

    with Node(folder / "node", QUICK | {"history.sync": "1s"}) as node:
        node.settings |= sync_settings(node, provider)
        pushers = [Pusher(node.sync, provider.url, f"user-{number}") for number in range(12)]
        node.start()
        for pusher in pushers:
            pusher.push()
        assert "created with" in node.run("log", "topic", "alter", "sync", "--partitions=7", code=64).stderr
        wait_for_trim(node, "sync")
        node.wait_until("the removal of the events", lambda: has_no_events(node), ignoring=OSError)
        node.stop()

        other = Node(node.folder, node.settings | {"sync.partitions": 1})
        assert "has 6 partitions" in other.run("serve", *other.arguments({"admin.listen": "127.0.0.1:0"}), code=78).stderr

        node.settings["history.sync"] = "all"
        node.start()
        push_and_back_up()
        between = moment(node)
        push_and_back_up()
        node.stop()
        restore("whole", 3)
        restore("moment", 2, "--as-of", between)

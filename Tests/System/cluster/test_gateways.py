"""Followers serve Bangumi's API, the tables, the log's gRPC port and the sync server themselves, and forward changes."""

import asyncio
import contextlib
import http.client
import itertools
import json
import os
import signal
import uuid
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from ..admin.api import send
from ..bangumi.servers import MANY_REQUESTS, Client
from ..bangumi.writers import ADD_USERS
from ..clients import sync_client_peer as sync
from ..harness import PATIENCE, ROOT, free_port, wait
from ..harness.cluster import Cluster
from ..harness.postgres import Postgres
from ..node.test_tracing import header_values, new_trace
from ..sync.accounts import IdentityProvider
from .history import TOPIC, LogClient

# The tests share a cluster, which the last ones take apart.

CALLS, COMMANDS, PUSHES = "log-call", "propose/catalogue", "propose/sync"
COLLECTION = "/v0/users/-/collections/1"
VOTES = "-- @from votes\ncreate table votes (id text primary key);\n-- @on * (id text)\ninsert into votes values ({});\n"


@pytest.fixture(scope="module", params=["sqlite", "postgres"])
def cluster(request, module_folder):
    provider, store = IdentityProvider(), {}

    def settings(node):
        node.grpc, node.bangumi, node.sync = f"{node.host}:{free_port()}", Client(free_port()), free_port()
        node.tables_port = free_port()
        return store | {
            "projections.http.listen": f"127.0.0.1:{node.tables_port}",
            "grpc.listen": node.grpc,
            "access.anonymous": "manage",
            "topics": {TOPIC: {}},
            "bangumi.http.listen": f"127.0.0.1:{node.bangumi.port}",
            "bangumi.requests.maximum": MANY_REQUESTS,
            "sync.http.listen": f"127.0.0.1:{node.sync}",
            "sync.blobs.store": "none",
            "sync.issuers": [provider.url],
        }

    provider.open()
    with contextlib.closing(provider), contextlib.ExitStack() as stack:
        if request.param == "postgres":
            postgres = stack.enter_context(Postgres(module_folder / "server"))
            store |= {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
        cluster = stack.enter_context(Cluster(module_folder / request.param, 3, settings, fails_over=True))
        first, users = cluster.nodes[0], module_folder / "users.sql"
        users.write_text("".join(f"{statement};\n" for statement in ADD_USERS))
        first.run("bangumi", "import", ROOT / "docs/examples/catalogue.sql", users, *first.arguments())
        cluster.issuer = provider.url
        cluster.start()
        with contextlib.ExitStack() as clients:
            for node in cluster.nodes:
                # Until then the relay has the ports.
                node.wait_for_lines("listening", 5)
                node.client = clients.enter_context(contextlib.closing(LogClient(node.grpc, PATIENCE)))
            yield cluster


def under_one_leader(cluster, check):
    """Calls `check` with the leader and the followers, and again if it fails while a busy machine has caused an election."""
    __tracebackhide__ = True
    while True:
        epoch = cluster.settle()["epoch"]
        leader = cluster.leader()
        try:
            return check(leader, *(node for node in cluster.nodes if node is not leader))
        except Exception:
            if cluster.settle()["epoch"] == epoch:
                raise


def forwarded(node, method):
    return node.metrics()[f'varve_peer_calls_total{{method="{method}"}}']


@contextlib.contextmanager
def paused(node):
    node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


def refusal(call, *arguments, **request):
    with pytest.raises(grpc.RpcError) as raised:
        call(*arguments, **request)
    return raised.value


def collect(node, state):
    """Puts subject 1 among the finished (2) or the dropped ones (5) of a user."""
    node.bangumi.status(202, "POST", COLLECTION, {"type": state}, token="t100")


def finished(node):
    return node.bangumi.status(200, "GET", "/v0/subjects/1")["collection"]["collect"]


def values(node):
    responses = node.client.responses("Read", {"topic": TOPIC}, PATIENCE, None)
    return [record.value.decode() for response in responses for record in response.records]


@pytest.mark.any_engine
def test_a_change_of_the_catalogue_shows_on_every_node(cluster):
    def check(leader, one, other):
        before = forwarded(one, COMMANDS)
        collect(leader, 5)
        others = finished(leader)
        # Each reader has the former response in its cache.
        for writer, reader in itertools.product(cluster.nodes, repeat=2):
            for state in (2, 5):
                collect(writer, state)
                assert finished(reader) == others + (state == 2)
                assert reader.bangumi.status(200, "GET", "/v0/users/u100/collections/1", token="t100")["type"] == state
        assert forwarded(one, COMMANDS) >= before + 6

        # Replies and refusals keep their content.
        title = uuid.uuid4().hex
        index = one.bangumi.status(200, "POST", "/v0/indices", {"title": title}, token="t100")["id"]
        assert other.bangumi.status(200, "GET", f"/v0/indices/{index}")["title"] == title
        refused = one.bangumi.status(401, "PUT", f"/v0/indices/{index}", {"title": "mine"}, token="t101")
        assert refused["description"] == "only its creator may change an index"

        def search():
            status, _, found = other.bangumi("POST", "/v0/search/subjects", {"keyword": "Harbour Trader"})
            return status == 200 and [subject["id"] for subject in found["data"]]

        assert wait("the follower's search index", search) == [4]
        assert other.metrics()["varve_relay_connections"] == 0

    under_one_leader(cluster, check)


def rows(node, projection, table, token=None):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    response = send(node.tables_port, "GET", f"/projections/{projection}/tables/{table}", headers=headers)
    return response.json["rows"] if response.status == 200 else None


def vote(node):
    choice = f"for-{uuid.uuid4().hex}"
    node.client.call("Append", topic="votes", records=[{"value": json.dumps({"id": choice}).encode()}])
    return choice


def declare_votes(node, expression):
    (node.folder / "poll.sql").write_text(VOTES.format(expression))
    node.run("projections", "apply", "poll.sql")


@pytest.mark.any_engine
def test_the_leader_serves_no_read_of_a_follower(cluster):
    def served(node):
        counts = node.metrics().items()
        return sum(count for name, count in counts if name.startswith("varve_http_request_seconds_count") and "admin" not in name)

    def barriers_of_a_read(node):
        before = node.metrics()["varve_log_barriers_total"]
        assert rows(node, "poll", "votes")
        return node.metrics()["varve_log_barriers_total"] - before

    def check(leader, one, other):
        name = f"user-{uuid.uuid4().hex[:8]}"
        token = leader.run("access", "add", name, "--right=manage", "--topic=cluster").stdout.strip()
        declare_votes(leader, ":id")
        wait("the tables", lambda: rows(one, "poll", "votes") is not None and rows(one, "cluster", "cluster_nodes", token))
        there, here = served(leader), served(one)
        for _ in range(5):
            assert {"id": vote(other)} in rows(one, "poll", "votes")
            assert rows(one, "cluster", "cluster_nodes", token)
            finished(one)
        wait("the counts", lambda: served(one) >= here + 15)
        assert served(leader) == there
        # The node's own jobs pass barriers too, so only a request in a quiet moment shows the count.
        wait("a read with one barrier", lambda: barriers_of_a_read(one) == 1)

        leader.run("access", "revoke", name)
        assert rows(one, "cluster", "cluster_nodes", token) is None
        declare_votes(leader, "'new ' || :id")
        assert {"id": f"new {vote(leader)}"} in rows(one, "poll", "votes")

        switches = len(one.settle().lines("switched to rebuilt read model", tables="catalogue"))
        leader.run("replay", "--projection=catalogue")
        if "projections.store" in one.settings:
            one.wait_for_lines("switched to rebuilt read model", switches + 1, tables="catalogue")
        collect(leader, 2)
        assert finished(one) == finished(leader)

    under_one_leader(cluster, check)


@pytest.mark.any_engine
def test_a_change_of_the_log_shows_on_every_node(cluster):
    def check(leader, one, other):
        before = forwarded(one, CALLS)
        for writer, reader in itertools.product(cluster.nodes, repeat=2):
            assert writer.client.append("x") + 1 == reader.client.end()
        # This is larger than the window of a stream.
        one.client.append("y" * 900_000)
        appended = one.client.call("AppendAll", topic=TOPIC, records=[{"value": b"z"}])
        assert values(other)[appended.first - 1 :] == ["y" * 900_000, "z"]
        assert forwarded(one, CALLS) >= before + 5
        assert other.metrics()["varve_relay_connections"] == 0

        name = uuid.uuid4().hex
        one.client.call("CreateTopic", name=name)
        assert other.client.call("FindOffset", topic=name).offset == 0
        one.client.call("CommitPosition", consumer=name, topic=TOPIC, position=3)
        assert other.client.call("Positions", consumer=name).positions[0].position == 3
        one.client.call("DeleteTopic", name=name)
        assert refusal(other.client.call, "Topics", topic=name).code() == grpc.StatusCode.NOT_FOUND

        late = {"topic": TOPIC, "records": [{"value": b"late"}], "expected_next": 0}
        there, here = (refusal(node.client.call, "Append", **late) for node in (leader, one))
        assert (here.code(), here.details()) == (grpc.StatusCode.ABORTED, there.details())
        details = [dict(error.trailing_metadata())["grpc-status-details-bin"] for error in (here, there)]
        assert details[0] == details[1]

    under_one_leader(cluster, check)


@pytest.mark.any_engine
def test_a_follower_that_was_left_behind_shows_nothing_outdated(cluster):
    def check(leader, one, other):
        leader.client.append("before the position")
        name = f"user-{uuid.uuid4().hex[:8]}"
        token = leader.run("access", "add", name, "--right=append").stdout.strip()
        with (
            contextlib.closing(LogClient(one.grpc, PATIENCE)) as user,
            contextlib.closing(http.client.HTTPConnection("127.0.0.1", one.bangumi.port, timeout=PATIENCE)) as web,
            ThreadPoolExecutor() as pool,
        ):
            user.metadata = [("authorization", f"Bearer {token}")]
            # The leader acts with the caller's rights, so the position belongs to this user and not to anonymous clients.
            user.call("CommitPosition", consumer=name, topic=TOPIC, position=1)
            assert user.call("Positions", consumer=name).positions[0].position == 1
            assert leader.client.call("Positions", consumer=name).positions
            wait("the owner", lambda: name in other.run("log", "cat", "varve.owners", "--value-only", code=None).stdout.split())
            method = user.channel.unary_stream(f"/{user.service.full_name}/Tail")
            tail = method(user.check(["Tail"], {"topic": TOPIC, "end": True}), timeout=PATIENCE, metadata=user.metadata)
            next(tail)
            collect(leader, 5)
            others = finished(one)

            # The leader goes on without the follower, whose requests wait in its sockets.
            with paused(one):
                collect(other, 2)
                leader.run("access", "revoke", name)
                offset = other.client.append("after the revocation")
                web.request("GET", "/v0/subjects/1", headers={"User-Agent": "varve-test/1"})
                end, read = pool.submit(one.client.end), pool.submit(refusal, user.call, "Read", topic=TOPIC)
            assert json.load(web.getresponse())["collection"]["collect"] == others + 1
            assert end.result() == offset + 1
            assert read.result().code() == refusal(user.append, "revoked").code() == grpc.StatusCode.UNAUTHENTICATED
            with pytest.raises(grpc.RpcError, match="revoked"):
                for response in tail:
                    assert b"after the revocation" not in response

    under_one_leader(cluster, check)


class Ports:
    """Stands for the port of a sync server, and leads each new connection to the next node."""

    def __init__(self, *nodes):
        self.ports = itertools.cycle(node.sync for node in nodes)

    def __format__(self, _):
        return str(next(self.ports))


def new_users(cluster):
    return [sync.User(cluster.issuer, uuid.uuid4().hex) for _ in range(2)]


async def presence(port, alice, bob):
    a, b, c = [await sync.Connection.open(port, alice.token()) for _ in range(3)]
    spaces = [{"id": alice.space, "since": 0, "presence": True}]
    for connection in (a, b):
        await connection.call("subscribe", spaces=spaces)
    await a.send({"type": 2, "method": "presence.set", "params": {"space": alice.space, "data": b"here"}})
    await a.send({"type": 2, "method": "event.send", "params": {"space": alice.space, "data": b"typing"}})
    present = await b.hear("presence")
    assert present["data"] == b"here" and await b.hear("event") == present | {"data": b"typing"}
    # The third node lists the same pseudonym, once it has the message too.
    listed = (await c.call("subscribe", spaces=spaces))["spaces"][0].get("peers") or [await c.hear("presence")]
    assert [(peer["peer"], peer["data"]) for peer in listed] == [(present["peer"], b"here")]
    await a.socket.close()
    for connection in (b, c):
        assert await connection.hear("presence.leave") == {"space": alice.space, "peer": present["peer"]}
        await connection.socket.close()


def test_a_follower_passes_the_trace_of_a_request_to_the_leader(cluster):
    async def push(node, user, trace):
        connection = await sync.Connection.open(node.sync, user.token(), additional_headers={"traceparent": trace})
        assert (await connection.call("push", space=user.space, changes=[sync.change(0, b"traced")]))["ok"]
        await connection.socket.close()

    def check(leader, one, other):
        trace = new_trace()
        asyncio.run(push(one, new_users(cluster)[0], trace))
        assert trace in header_values(leader, "sync")

    under_one_leader(cluster, check)


@pytest.mark.any_engine
def test_sync_clients_on_different_nodes_work_together(cluster):
    scenarios = [sync.own_space, sync.repeated_push, sync.shared_space, sync.members_and_keys, sync.many_pushers, presence]

    def check(leader, one, other):
        async def run():
            # An invitation is announced after some seconds, which the other scenarios use.
            await asyncio.gather(
                sync.invitations(Ports(one, other), *new_users(cluster)),
                *(scenario(Ports(one, other, leader), *new_users(cluster)) for scenario in scenarios),
            )

        before = forwarded(one, PUSHES)
        asyncio.run(run())
        assert forwarded(one, PUSHES) > before + 80

    under_one_leader(cluster, check)


def test_a_pull_passes_one_barrier(cluster):
    cluster.settle()
    node, (alice, _) = cluster.followers()[0], new_users(cluster)

    async def barriers_of_a_pull():
        connection = await sync.Connection.open(node.sync, alice.token())
        await connection.call("push", space=alice.space, changes=[sync.change(0, b"once")])
        before = node.metrics()["varve_log_barriers_total"]
        await connection.call("pull", spaces=[{"id": alice.space, "since": 0}])
        await connection.socket.close()
        return node.metrics()["varve_log_barriers_total"] - before

    # The node's own jobs pass barriers too, so only a request in a quiet moment shows the count.
    wait("a pull with one barrier", lambda: asyncio.run(barriers_of_a_pull()) == 1)


def test_requests_that_the_death_of_the_leader_interrupts_are_reported_truthfully(cluster):
    cluster.settle()
    leader, (alice, _), value = cluster.leader(), new_users(cluster), uuid.uuid4().hex
    one, other = (node for node in cluster.nodes if node is not leader)
    declare_votes(leader, ":id")
    push = {"space": alice.space, "changes": [sync.change(0, b"once")], "op_id": os.urandom(16)}

    async def send_push():
        connection = await sync.Connection.open(one.sync, alice.token())
        result = await connection.call("push", **push)
        await connection.socket.close()
        return result

    def outcome(value):
        try:
            one.client.append(value)
        except grpc.RpcError as error:
            return error.details().rpartition("; ")[2]
        return "appended"

    # The leader has both requests, and cannot commit them without the paused node.
    before = [forwarded(one, method) for method in (CALLS, PUSHES)]
    with ThreadPoolExecutor() as pool, paused(other):
        appended, pushed = pool.submit(outcome, value), pool.submit(asyncio.run, send_push())

        def are_sent():
            sent = [forwarded(one, method) for method in (CALLS, PUSHES)]
            return (sent[0] > before[0] or appended.done()) and (sent[1] > before[1] or pushed.done())

        wait("the requests to be sent", are_sent)
        leader.kill()
        other.process.send_signal(signal.SIGCONT)
    print(f"the append: {appended.result()}; the push: {pushed.result()}")

    # The push has an id, so the follower repeats it. On a busy machine the election may take too long for that.
    assert pushed.result() in ({"ok": True, "cursor": 1}, {"ok": False, "error": "internal"})
    assert wait("the next leader", lambda: asyncio.run(send_push()).get("cursor")) == 1
    counts = {"appended": [1], "the call may have been executed": [0, 1], "the call was not executed": [0]}
    assert wait("the records", lambda: values(other), ignoring=(grpc.RpcError,)).count(value) in counts[appended.result()]
    for writer, reader, state in ((one, other, 5), (other, one, 2)):
        wait("a change", lambda: writer.bangumi("POST", COLLECTION, {"type": state}, token="t100")[0] == 202)  # noqa: B023
        assert reader.bangumi.status(200, "GET", "/v0/users/u100/collections/1", token="t100")["type"] == state
        row = {"id": wait("a vote", lambda: vote(writer), ignoring=(grpc.RpcError,))}  # noqa: B023
        assert row in wait("the tables", lambda: rows(reader, "poll", "votes"))  # noqa: B023

    # A node that is alone cannot know what it lacks.
    last = cluster.followers()[0]
    cluster.leader().kill()
    wait("the loss of the leader", lambda: not cluster.status(last).get("leader"))
    with ThreadPoolExecutor() as pool:
        page = pool.submit(last.bangumi, "GET", "/v0/subjects/1")
        read, write = pool.submit(refusal, last.client.end), pool.submit(refusal, last.client.append, "alone")
    assert page.result()[0] == 503
    assert read.result().code() == write.result().code() == grpc.StatusCode.UNAVAILABLE
    assert write.result().details().endswith("the call was not executed")

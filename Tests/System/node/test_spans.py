"""Nodes send the spans of requests to a collector, by OpenTelemetry's protocol."""

import asyncio
import contextlib

import pytest

from ..admin.api import principals, token
from ..clients import sync_client_peer as sync
from ..files.client import Client
from ..files.files_node import FilesNode
from ..harness import Cluster, Node, free_port, wait
from ..harness.collector import Collector
from ..sync.accounts import IdentityProvider
from ..tables.bank import Bank, event
from ..tables.http_client import ports, send
from .test_tracing import header_values, new_trace

ADMIN = {"access.tokens": principals(admin={"right": "manage"})}
APPEND = "POST /projections/{projection}/events"
REPORT = """-- @from bank typed by field type
create table opened (id text primary key);
-- @on Opened ()
insert into opened values (:_key);
"""


@pytest.fixture
def collector():
    with Collector() as collector:
        yield collector


def tree(spans, traceparent, describe=lambda span: f"{span.kind} {span.name}"):
    """The spans below the client's span, as sorted lines that are indented by their depth."""

    def below(parent):
        children = sorted([describe(span), *(f"  {line}" for line in below(span.id))] for span in spans if span.parent == parent)
        return [line for child in children for line in child]

    lines = below(traceparent.split("-")[2])
    assert len(lines) == len(spans), "every span has its parent"
    return lines


def open_account(bank, name, trace=None, **options):
    headers = {"traceparent": trace} if trace else {}
    with send(
        options.pop("node", bank.node), "/bank/events", body=[event(name, "Opened", 4711, **options)], headers=headers
    ) as sent:
        assert sent.status == 200, sent.read()


def test_one_trace_follows_a_request_through_a_follower_the_leader_and_all_projections(folder, collector):
    def settings(node):
        environment = collector.environment | {"OTEL_RESOURCE_ATTRIBUTES": f"node={node.name}"}
        node.launcher = ["env", *(f"{name}={value}" for name, value in environment.items())]
        node.sync = free_port()
        sync_server = {"sync.http.listen": f"127.0.0.1:{node.sync}", "sync.blobs.store": "none", "sync.issuers": [provider.url]}
        return ADMIN | ports(node.host) | sync_server

    def describe(span):
        return f"{roles[span.resource['node']]}: {span.kind} {span.name} {span.attributes.get('varve.projection', '')}".strip()

    async def push(user, trace):
        connection = await sync.Connection.open(follower.sync, user.token(), additional_headers={"traceparent": trace})
        assert (await connection.call("push", space=user.space, changes=[sync.change(0, b"sealed")]))["ok"]
        await connection.socket.close()

    with IdentityProvider() as provider, Cluster(folder, 3, settings) as cluster:
        cluster.start()
        leader, (follower, other) = cluster.leader(), cluster.followers()
        roles = {leader.name: "leader", follower.name: "follower", other.name: "other"}
        bank = Bank(leader, "bank")
        (leader.folder / "report.sql").write_text(REPORT)
        leader.run("projections", "apply", "report.sql")
        for node in cluster.nodes:
            for path in "/bank/tables/accounts", "/report/tables/opened":
                wait("the tables", lambda: send(node, path).status == 200, ignoring=OSError)  # noqa: B023

        trace = new_trace()
        open_account(bank, "private-key", trace, node=follower, card="private-card")
        spans = collector.of(trace, 11)
        assert tree(spans, trace, describe) == [
            f"follower: server {APPEND}",
            "  follower: client varve.call/events",
            "    leader: server varve.call/events",
            "      leader: producer commit bank bank",
            "        follower: consumer process bank bank",
            "        follower: consumer process bank report",
            "        leader: consumer process bank bank",
            "        leader: consumer process bank report",
            "        leader: internal append bank",
            "        other: consumer process bank bank",
            "        other: consumer process bank report",
        ]
        [commit] = [span for span in spans if span.kind == "producer"]
        assert header_values(leader, "bank") == [f"00-{commit.trace}-{commit.id}-01"]
        assert {span.resource["service.name"] for span in spans} == {"varve"}
        assert len({span.resource["service.instance.id"] for span in spans}) == 3

        user, pushing = sync.User(provider.url, "anna"), new_trace()
        asyncio.run(push(user, pushing))
        wait(
            "the push",
            lambda: {span.resource["node"] for span in collector.of(pushing, 1) if span.kind == "consumer"} == set(roles),
        )
        wait("the call", lambda: any(span.name == "sync/push" for span in collector.of(pushing, 1)))
        assert {
            "follower: server sync/push",
            "leader: server varve.call/propose/sync",
            "leader: producer commit sync sync",
            "leader: internal append sync",
            "other: consumer process sync sync",
        } <= set(map(describe, collector.of(pushing, 1)))

        # A replay must not add spans to old traces. The spans of a node arrive in their order.
        leader.run("replay", "--verify")
        leader.run("replay", "--projection", "report")
        last = new_trace()
        open_account(bank, "last", last)
        collector.of(last, 9)
        assert len(collector.of(trace, 11)) == 11
        for secret in "private-key", "private-card", token("admin"), "sealed", user.space:
            assert not any(secret.encode() in body for body in collector.bodies)


def test_sampling_follows_the_caller_and_events_keep_an_unsampled_context(folder, collector):
    variables = {"OTEL_TRACES_SAMPLER": "parentbased_always_off", "OTEL_EXPORTER_OTLP_COMPRESSION": "gzip"}
    variables |= {"OTEL_EXPORTER_OTLP_HEADERS": "authorization=Bearer%20hush", "OTEL_BSP_SCHEDULE_DELAY": "600000"}
    with FilesNode.with_disks(folder, 2, ADMIN | ports() | {"files.data_chunks": 1, "files.parity_chunks": 1}) as node:
        node.start(env=collector.environment | variables)
        bank, unsampled, sampled, call, read = Bank(node, "bank"), new_trace()[:-1] + "0", new_trace(), new_trace(), new_trace()
        for name, trace in ("a", None), ("b", unsampled), ("c", sampled):
            open_account(bank, name, trace)
        assert header_values(node, "bank")[:2] == [None, unsampled]
        with contextlib.closing(send(node, "/bank/tables/accounts/private-key", headers={"traceparent": read})) as response:
            assert response.status == 404
        with Client(node, "local") as rpc:
            rpc.metadata = [("traceparent", call)]
            rpc.Mkdir(parent=1, name=b"private-name", mode=0o755)
        # The stop sends the spans that still wait.
        node.stop()

    assert {span.trace for span in collector.spans} == {trace.split("-")[1] for trace in (sampled, call, read)}
    assert tree(collector.of(sampled, 4), sampled) == [
        f"server {APPEND}",
        "  producer commit bank",
        "    consumer process bank",
        "    internal append bank",
    ]
    assert tree(collector.of(call, 2), call)[:2] == ["server wormfs.WormFSService/Mkdir", "  producer commit files"]
    [span] = collector.of(read, 1)
    assert not span.has_failed and span.attributes == {
        "http.request.method": "GET",
        "http.route": "/projections/{projection}/tables/{table}/{key}",
        "http.response.status_code": 404,
        "url.scheme": "http",
        "varve.server": "projections.http",
    }
    assert {headers["Authorization"] for headers in collector.headers} == {"Bearer hush"}
    assert not any(b"private" in body for body in collector.bodies) and "hush" not in node.log.read_text()


def test_a_failing_collector_delays_nothing_and_gets_spans_again_later(folder, collector):
    variables = {
        "OTEL_TRACES_SAMPLER": "parentbased_always_off",
        "OTEL_BSP_MAX_QUEUE_SIZE": "8",
        "OTEL_EXPORTER_OTLP_TIMEOUT": "900000",
    }
    with Node(folder, ADMIN | ports()).start(env=collector.environment | variables) as node:
        bank, first = Bank(node, "bank"), new_trace()
        collector.is_awake.clear()
        collector.status = 503
        open_account(bank, "first", first)
        wait("an export", lambda: collector.headers)
        for number in range(10):
            open_account(bank, f"k{number}", new_trace())
        assert node.metrics()["varve_spans_dropped_total"] > 0

        collector.is_awake.set()
        node.wait_for_lines("exporting spans failed", cause="503")
        collector.status = 200
        collector.of(first, 4)
        wait("the queue", lambda: node.metrics()["varve_spans_exported_total"] == len(collector.spans) > 8)

        collector.status = 400
        open_account(bank, "refused", new_trace())
        wait("the refusal", lambda: node.metrics()["varve_spans_refused_total"] == 4)

        collector.is_awake.clear()
        open_account(bank, "last", new_trace())
        node.stop()


def test_a_wrong_variable_only_turns_tracing_off(folder, collector):
    with Node(folder, ADMIN | ports()).start(env=collector.environment | {"OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"}) as node:
        assert node.lines("tracing is off", cause="OTEL_EXPORTER_OTLP_PROTOCOL must be http/protobuf")
        trace = new_trace()
        open_account(Bank(node, "bank"), "a", trace)
        assert header_values(node, "bank") == [trace]

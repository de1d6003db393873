"""Calls of gRPC whose clients neither send nor receive."""

import queue
from contextlib import closing

import grpc

from ..harness import Node, free_port
from ..harness.clock import Clock
from .sweep_grpc import Log


def test_a_call_ends_when_its_client_is_idle_but_not_while_it_waits_for_records(folder):
    port, clock, requests = free_port(), Clock(folder), queue.Queue()
    clock.control(is_prompt=True)
    settings = {"grpc.listen": f"127.0.0.1:{port}", "access.anonymous": "manage", "topics": {"bulk": {}, "quiet": {}}}
    with Node(folder, settings).start(env=clock.environment) as node, closing(Log(port)) as log:
        node.run("log", "append", "bulk", input=("x" * 500_000 + "\n") * 8)
        channel = grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.http2.bdp_probe", 0), ("grpc.enable_http_proxy", 0)])

        def call(method, messages):
            stream = channel.stream_stream(f"/varve.log.v1.Log/{method}")(log.check([method], message) for message in messages)
            next(stream)
            return stream

        def has_ended(method):
            return any(name.startswith("varve_grpc_calls_total") and f'/{method}"' in name for name in node.metrics())

        record = {"topic": "quiet", "records": [{"value": b"v"}]}
        requests.put(record)
        silent = call("AppendAll", iter(requests.get, None))
        waiting = call("Tail", [{"topic": "quiet", "beginning": True}])
        unread = call("Read", [{"topic": "bulk", "beginning": True}])
        node.settle()
        clock.advance(601)
        # A request wakes the loops, which then see the new time.
        node.wait_until("the idle calls to end", lambda: has_ended("AppendAll") and has_ended("Read"))
        assert silent.code() == grpc.StatusCode.DEADLINE_EXCEEDED
        node.run("log", "append", "quiet", "later")
        assert any(b"later" in response for response in waiting)
        requests.put(None)
        unread.cancel()
        channel.close()

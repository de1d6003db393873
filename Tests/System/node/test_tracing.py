"""The trace context and the actor of a request are in its events and log lines."""

import base64
import contextlib
import http.client
import json
import os

from ..admin.api import PREFIX, principals, send
from ..files.client import Client
from ..files.files_node import FilesNode
from ..harness import PATIENCE, Node, free_port, wait


def new_trace():
    return f"00-{os.urandom(16).hex()}-{os.urandom(8).hex()}-01"


def header_values(node, topic, name="traceparent"):
    """The value of a header, or None, for each event of a topic."""
    records = map(json.loads, node.run("log", "cat", topic, "--json").stdout.splitlines())
    return [next((header["value"] for header in record["headers"] if header["name"] == name), None) for record in records]


def test_events_of_an_operation_name_its_trace_and_its_actor(folder):
    with Node(folder, {"access.tokens": principals(ops={"right": "manage"}), "listeners.access_log": "info"}).start() as node:
        trace = new_trace()
        assert send(node.admin_port, "POST", f"{PREFIX}/cluster", "ops", {"name": "lake"}, {"traceparent": trace}).status == 200
        assert set(header_values(node, "cluster")) == {trace}
        assert set(header_values(node, "cluster", "varve_actor")) == {"ops"}
        node.wait_for_lines("request", target="/cluster", trace_id=trace.split("-")[1])
        node.run("replay", "--verify")


def test_a_trace_belongs_to_one_request_of_a_connection(folder):
    port = free_port()
    settings = {
        "files.http.listen": f"127.0.0.1:{port}",
        "files.data_chunks": 1,
        "files.parity_chunks": 1,
        "files.checkpoint_interval": "1h",
    }
    with (
        FilesNode.with_disks(folder, 2, settings).start() as node,
        contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)) as web,
        Client(node, "local") as rpc,
    ):
        credentials = {"Authorization": "Basic " + base64.b64encode(f"local:{node.key('local')}".encode()).decode()}
        directory, upload, call = new_trace(), new_trace(), new_trace()
        for method, path, trace in (
            ("MKCOL", "/a", directory),
            ("MKCOL", "/b", None),
            ("MKCOL", "/c", "00-bad"),
            ("PUT", "/d", upload),
        ):
            web.request(
                method, path, b"content" if method == "PUT" else None, credentials | ({"traceparent": trace} if trace else {})
            )
            response = web.getresponse()
            assert (response.status, response.read()) == (201, b"")
        rpc.metadata = [("traceparent", call)]
        rpc.Mkdir(parent=1, name=b"e", mode=0o755)
        rpc.metadata = []
        rpc.Mkdir(parent=1, name=b"f", mode=0o755)

        # A new name is acknowledged before its event is durable, and so readable.
        wait("the events", lambda: call in header_values(node, "files")[:-1])
        traces = header_values(node, "files")
        assert set(traces) == {None, directory, upload, call}
        assert traces.count(directory) == traces.count(call) == 1
        assert traces[header_values(node, "files", "ce_type").index("varve.files.ContentWritten.v1")] == upload

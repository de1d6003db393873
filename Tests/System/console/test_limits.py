"""The right observe, the audit of reads, the reserve for probes, the cost of searches, and the compression of pages."""

import contextlib
import gzip
import json
import select
import socket
import urllib.parse

from confluent_kafka import Consumer, KafkaError, TopicPartition

from ..admin.api import PREFIX, operations, principals, send, token
from ..harness import PATIENCE, Node, free_port, wait
from .client import Client
from .data import start_full_node
from .test_access import TOKENS, csrf, link, sign_in


def test_an_observer_of_the_log_sees_numbers_but_no_records(folder):
    kafka = f"127.0.0.1:{free_port()}"
    with Node(folder, TOKENS | {"kafka.listen": kafka, "kafka.anonymous": "observe"}).start() as node:
        node.run("log", "topic", "create", "orders")
        node.run("log", "append", "orders", input="confidential\n")
        secret = json.loads(node.run("access", "add", "watcher", "--right=observe", "--json").stdout)["secret"]
        client = sign_in(node, secret)
        assert client.get("/topics").rows[0][:3] == ["orders", "1", "1"]
        assert "confidential" not in client.get("/").html + client.get("/topics/orders?tab=records").html
        client.get("/topics/orders/0/0", status=403)
        with contextlib.closing(Consumer({"bootstrap.servers": kafka, "group.id": "lag", "log_level": 0})) as consumer:
            assert consumer.get_watermark_offsets(TopicPartition("orders", 0), PATIENCE) == (0, 1)
            consumer.assign([TopicPartition("orders", 0, 0)])
            assert consumer.poll(PATIENCE).error().code() == KafkaError.TOPIC_AUTHORIZATION_FAILED


def test_no_page_and_no_operation_gives_contents_to_an_observer(folder):
    with start_full_node(folder) as node:
        for page in sign_in(node, link(node, "--right=observe")).crawl():
            assert page.status in (200, 403) and not any(word in page.html for word in ("Turku", "cocoa", "lake.jpg")), page.url
        node.stop()
        node.settings["access.tokens"] = principals(watcher={"right": "observe"})
        for operation in operations(node.start().admin_port):
            if operation.right != "describe":
                target, body = operation.target(operation.example), operation.example.get("body")
                assert send(node.admin_port, operation.method, target, "watcher", body).status == 403, operation.name


def test_reads_of_contents_are_audited_once_if_that_is_configured(folder, full_node):
    def audited_reads(node):
        client = sign_in(node, token("reader"))
        for path in ["/topics", "/topics/orders"] * 2:
            client.get(path)
        found = send(node.admin_port, "GET", f"{PREFIX}/audit?filter=actor=reader,operation~log,outcome=succeeded", "manager")
        return [(entry["operation"], entry["subject"]) for entry in found.json["items"]]

    assert audited_reads(full_node) == []
    with Node(folder, TOKENS | {"console.audit": "all"}).start() as node:
        node.run("log", "topic", "create", "orders")
        assert audited_reads(node) == [("log search", "orders")]


def test_probes_are_served_while_streams_want_every_connection(folder):
    with Node(folder, TOKENS | {"listeners.connections_maximum": 8}).start() as node:
        node.run("log", "topic", "create", "orders")
        node.run("log", "append", "orders", input="first\n")
        head = f"Host: localhost\r\nAuthorization: Bearer {token('reader')}\r\n\r\n"
        with contextlib.ExitStack() as streams:
            statuses = []
            for _ in range(8):
                stream = streams.enter_context(socket.create_connection((node.admin_host, node.admin_port), PATIENCE))
                stream.sendall(f"GET {PREFIX}/topics/orders/records?follow=true HTTP/1.1\r\n{head}".encode())
                statuses.append(int(stream.recv(12, socket.MSG_WAITALL).split()[1]))
            assert statuses == [200] * 6 + [503] * 2
            assert [send(node.admin_port, "GET", path).status for path in ("/healthz", "/metrics")] == [200, 200]
        wait("a free connection", lambda: send(node.admin_port, "GET", f"{PREFIX}/jobs", "reader").status == 200)


def test_probes_and_the_api_are_served_while_sign_ins_never_end(folder):
    head = "POST /sign-in HTTP/1.1\r\nHost: localhost\r\nOrigin: http://localhost\r\nContent-Length: 900\r\n"
    with Node(folder, TOKENS | {"listeners.connections_maximum": 16}).start() as node, contextlib.ExitStack() as stack:
        clients = []
        for _ in range(120):
            clients.append(stack.enter_context(socket.create_connection((node.admin_host, node.admin_port), PATIENCE)))
            clients[-1].sendall(f"{head}Content-Type: application/x-www-form-urlencoded\r\n\r\nt".encode())
        assert send(node.admin_port, "GET", "/healthz").status == 200
        assert send(node.admin_port, "GET", f"{PREFIX}/jobs", "reader").status == 200
        answered, _, _ = select.select(clients, [], [], 0)
        assert {client.recv(12) for client in answered} == {b"HTTP/1.1 503"}, "the probe has waited for no timeout"


def test_costly_searches_stop_between_records_and_leave_the_log_its_threads(folder):
    def read(path, **query):
        query["filter"] = "-a = 1 " * 15 + "a = 1"
        return client.get(f"{PREFIX}/topics/arrays/{path}?{urllib.parse.urlencode(query)}").body

    with Node(folder, TOKENS).start() as node:
        node.run("log", "topic", "create", "arrays")
        node.run("log", "append", "arrays", input=('{"a":[' + "0," * 490_000 + "0]}\n") * 8)
        client, before = sign_in(node, token("reader")), node.cpu_nanoseconds("varve-io")
        assert not read("records", to=1).strip()
        assert node.cpu_nanoseconds("varve-io") - before < node.cpu_nanoseconds("records")
        for is_forward in (True, False):
            part = json.loads(read("search", oldest_first=json.dumps(is_forward)))
            assert 0 < part["searched"] < 8
            assert int(part["next"]) == part["searched" if is_forward else "remaining"]


def test_only_pages_that_the_user_opens_are_compressed(full_node):
    client, accepted = Client(full_node), {"Accept-Encoding": "gzip"}
    assert csrf(client) != csrf(client)
    assert b"orders" in gzip.decompress(client.request("GET", "/topics", headers=accepted).body)
    foreign_link = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "document"}
    for headers in foreign_link, {"Sec-Fetch-Site": None}, {"X-Varve-Script": "refresh"}:
        assert "orders" in client.request("GET", "/topics", headers=accepted | headers).text

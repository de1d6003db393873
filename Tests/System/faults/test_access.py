"""The rights of clients on the Kafka port and the gRPC port, and what the HTTP ports give to strangers.

The calls come from the schemas, as in the boundary sweep. Each must be refused unless this file lists it, so a new call fails
here until it checks its resources.
"""

import base64
import http.client
import socket

import grpc
import pytest

from ..admin.api import PREFIX, principals, send
from ..bangumi.servers import BangumiNode
from ..files.files_node import FilesNode
from ..harness import PATIENCE, ROOT, Node, free_port
from ..harness.nginx import start_nginx
from ..sync.accounts import IdentityProvider
from .sweep_grpc import Log
from .sweep_kafka import CALLS, Coder, Kafka

USERS = {
    "owner": {"right": "manage"},
    "narrow": {"right": "manage", "topics": ["public.*"]},
    "reader": {"right": "read"},
    "neighbour": {"right": "append"},
    "auditor": {"right": "manage", "topics": ["canal", "files", "sync", "cluster", "dbz.shop.members"]},
    "root": {"right": "node"},
}
TOPIC_DENIED, GROUP_DENIED, CLUSTER_DENIED, TRANSACTION_DENIED, UNKNOWN_TOPIC_ID = 29, 30, 31, 53, 100
BRIDGE_PRODUCER = 0x7A << 56
DENIALS = {TOPIC_DENIED, GROUP_DENIED, CLUSTER_DENIED, TRANSACTION_DENIED, UNKNOWN_TOPIC_ID, "a closed connection"}

# Calls by what they reveal or change. All others change topics, or the groups, transactions or positions of their owner.
AUTHENTICATING = {"ApiVersions", "SaslHandshake", "SaslAuthenticate"}
ABOUT_THE_NODE = {"FindCoordinator", "DescribeAcls", "DescribeCluster", "ListPartitionReassignments"}
LISTING = {"ListGroups", "ListTransactions", "ListConfigResources", "DescribeLogDirs", "Positions"}
READING = {"Fetch", "ListOffsets", "Metadata", "OffsetForLeaderEpoch", "DescribeConfigs", "DescribeProducers"}
READING |= {"DescribeTopicPartitions", "OffsetFetch", "DescribeGroups", "ConsumerGroupDescribe", "DescribeTransactions"}
READING |= {"Topics", "Read", "Tail", "FindOffset"}
APPENDING = {"Produce", "Append", "AppendAll"}
ALLOWED = {None: AUTHENTICATING, "narrow": AUTHENTICATING | ABOUT_THE_NODE | LISTING}
ALLOWED["reader"] = ALLOWED["narrow"] | READING
ALLOWED["neighbour"] = ALLOWED["reader"] | APPENDING


def token(user):
    return f"{user}-0123456789abcdef"


def access_settings(anonymous):
    ports = {name: free_port() for name in ("kafka", "grpc")}
    settings = {f"{name}.listen": f"127.0.0.1:{port}" for name, port in ports.items()}
    tokens = {user: grant | {"token": token(user)} for user, grant in USERS.items()}
    return settings | {"access.tokens": tokens, "access.anonymous": anonymous, "kafka.anonymous": anonymous}


def port(node, name):
    return int(node.settings[f"{name}.listen"].split(":")[1])


class KafkaUser(Kafka):
    def __init__(self, node, user):
        super().__init__(port(node, "kafka"), all_versions=False)
        self.user = user

    def exchange(self, name, version, request, seconds=PATIENCE):
        if self.user and not self.socket:
            self.socket = socket.create_connection(("127.0.0.1", self.port))
            self.call("SaslHandshake", 1, {"mechanism": "PLAIN"})
            self.call("SaslAuthenticate", 1, {"auth_bytes": f"\0{self.user}\0{token(self.user)}".encode()})
        return super().exchange(name, version, request, seconds)

    def attempt(self, call, version, /, **values):
        return self.exchange(call, version, Coder(CALLS[call], version).fill(CALLS[call].request, values))

    def values(self, name):
        """The group and the transactional ID have been used, so that they are this user's."""
        values = super().values(name)
        self.call("OffsetCommit", 2, values)
        self.call("InitProducerId", 0, values | {"transactional_id": values["transactional_ids"][0]})
        self.names = [self.topic["name"], values["group_id"], values["transactional_ids"][0]]
        return values


class LogUser(Log):
    def __init__(self, node, user):
        super().__init__(port(node, "grpc"))
        self.metadata = [("authorization", f"Bearer {token(user)}")] if user else []

    def attempt(self, name, request):
        """Returns the code of the status, and the first response or the reason as a string."""
        try:
            return "OK", str(self.responses(name, request, PATIENCE, 1))
        except grpc.RpcError as error:
            return error.code().name, error.details()


@pytest.fixture(scope="module")
def node(module_folder):
    return Node(module_folder, access_settings("none")).start()


@pytest.mark.basic
def test_each_kafka_call_is_refused_without_the_right(node):
    owner, wrong = KafkaUser(node, "owner"), []
    offered = {call["api_key"]: call["max_version"] for call in owner.call("ApiVersions", 0, {})["calls"]}
    assert set(offered) == {call.key for call in CALLS.values()}
    for name, call in CALLS.items():
        if name in AUTHENTICATING:
            continue
        version = offered[call.key]
        request = owner.request((name, version, None))
        for user, allowed in ALLOWED.items():
            client = KafkaUser(node, user)
            response, errors = client.exchange(name, version, request)
            client.close()
            if bool(DENIALS & set(errors)) == (name in allowed):
                wrong.append(f"{name} by {user}: {errors}")
            if user == "narrow" and name in LISTING and any(hidden in str(response) for hidden in owner.names):
                wrong.append(f"{name} shows {response}")
        # The refusals were not for a fault of the request, and have changed nothing that it needs.
        errors = owner.send((name, version, None), request, PATIENCE)
        if errors and name not in ABOUT_THE_NODE and name != "JoinGroup":
            wrong.append(f"{name} by the owner: {errors}")
    assert wrong == []
    node.wait_for_lines("Kafka request denied", cause="belongs to another user")


@pytest.mark.basic
def test_each_grpc_call_is_refused_without_the_right(node):
    owner, clients, wrong = LogUser(node, "owner"), {user: LogUser(node, user) for user in ALLOWED}, []
    for name, choice in owner.calls():
        request = owner.request((name, choice))
        request.pop("expected_next", None)
        for user, client in clients.items():
            code, text = client.attempt(name, request)
            # A position that the user may not see does not exist for it.
            is_refused = code in ("UNAUTHENTICATED", "PERMISSION_DENIED") or (name, code) == ("RemovePosition", "NOT_FOUND")
            if is_refused == (name in ALLOWED[user]) or (user == "narrow" and code == "OK" and "consumer" in text):
                wrong.append(f"{name} by {user}: {code} {text}")
        if name in APPENDING:
            # The neighbour has appended with this ID, and owns it now.
            request["producer"]["id"] += 1
        if (outcome := owner.attempt(name, request))[0] != "OK":
            wrong.append(f"{name} by the owner: {outcome}")
    assert wrong == []


def test_a_limited_user_keeps_its_own_names_and_gets_no_others(folder):
    node = Node(folder, access_settings("none")).start()
    owner, narrow, reader = (KafkaUser(node, user) for user in ("owner", "narrow", "reader"))

    def commit(client, group, topic):
        return client.attempt("OffsetCommit", 2, group_id=group, name=topic, committed_offset=1)[1]

    for topic in ("public.a", "invoices"):
        owner.call(
            "CreateTopics", 2, {"name": topic, "num_partitions": 1, "replication_factor": 1, "assignments": [], "configs": []}
        )
    assert commit(narrow, "any-name", "public.a") == commit(reader, "reports", "public.a") == []
    node.kill()
    node.start()
    for client in (owner, narrow, reader):
        client.close()
    assert commit(narrow, "reports", "public.a") == commit(reader, "any-name", "public.a") == [GROUP_DENIED]
    assert commit(narrow, "any-name", "public.a") == []

    values = {"transactional_id": "mine", "transaction_timeout_ms": 60_000, "group_id": "any-name"}
    producer = narrow.call("InitProducerId", 0, values)
    values |= {name: producer[name] for name in ("producer_id", "producer_epoch")}
    narrow.call("AddOffsetsToTxn", 0, values)
    assert narrow.attempt("TxnOffsetCommit", 0, name="invoices", **values)[1] == [TOPIC_DENIED]
    assert narrow.attempt("AddOffsetsToTxn", 0, **values | {"group_id": "reports"})[1] == [GROUP_DENIED]
    listed = narrow.attempt("DescribeTopicPartitions", 0, topics=[], response_partition_limit=100, cursor=None)[0]
    assert [topic["name"] for topic in listed["topics"]] == ["public.a"]
    assert reader.attempt("DeleteGroups", 0, group_ids=["reports"])[1] == []


def begin_transaction(client, topic):
    """Creates a topic and adds it to a new transaction. Returns the values that name both."""
    client.call(
        "CreateTopics", 2, {"name": topic, "num_partitions": 1, "replication_factor": 1, "assignments": [], "configs": []}
    )
    values = {"transactional_id": topic, "transaction_timeout_ms": 600_000, "name": topic}
    producer = client.call("InitProducerId", 0, values)
    values |= {name: producer[name] for name in ("producer_id", "producer_epoch")}
    client.call("AddPartitionsToTxn", 0, values | {"partitions": [0]})
    return values


def test_a_user_cannot_append_with_the_producer_id_of_another(folder):
    node = Node(folder, access_settings("none")).start()
    owner, topic = KafkaUser(node, "owner"), "public.shared"
    transactional = begin_transaction(owner, topic)["producer_id"]
    assigned = owner.call("InitProducerId", 0, {"transactional_id": None})["producer_id"]

    def outcomes(user, producer):
        kafka = KafkaUser(node, user)
        batch = kafka.batch() | {"producer_id": producer, "producer_epoch": 0, "sequence": 0}
        errors = kafka.attempt("Produce", 3, transactional_id=None, acks=1, timeout_ms=60_000, name=topic, records=batch)[1]
        request = {"topic": topic, "records": [{"value": b"v"}], "producer": {"id": producer, "epoch": 1}}
        return errors, LogUser(node, user).attempt("Append", request)[0]

    accepted, refused = ([], "OK"), ([CLUSTER_DENIED], "PERMISSION_DENIED")
    assert outcomes("narrow", transactional) == outcomes("narrow", assigned) == refused
    assert outcomes("owner", assigned) == outcomes("owner", 7) == accepted
    assert outcomes("narrow", 7) == refused
    node.kill()
    # New ports, because gRPC would use its connection to the killed node again.
    node = Node(folder, access_settings("none")).start()
    assert outcomes("narrow", transactional) == outcomes("narrow", assigned) == outcomes("narrow", 7) == refused
    assert outcomes("owner", BRIDGE_PRODUCER) == refused


def test_the_positions_of_bridges_are_closed_to_users_that_only_append(node):
    for topic in ("varve.bridge.positions", "varve.bridge.offsets"):
        LogUser(node, "owner").call("CreateTopic", name=topic)
        request = {"topic": topic, "records": [{"key": b"k", "value": b"{}"}]}
        assert [LogUser(node, user).attempt("Append", request)[0] for user in ("neighbour", "owner")] == [
            "PERMISSION_DENIED",
            "OK",
        ]
        kafka = KafkaUser(node, "neighbour")
        assert kafka.attempt("Produce", 3, transactional_id=None, acks=1, name=topic, records=kafka.batch())[1] == [TOPIC_DENIED]


def test_the_timeline_is_closed_to_users_that_append_to_all_topics(folder):
    tokens = principals(anybody={"right": "append"}, website={"right": "append", "topics": ["timeline"]})
    with Node(folder, {"access.tokens": tokens, "bangumi.timeline": True}).start() as node:
        path = f"{PREFIX}/topics/timeline/events"
        assert [send(node.admin_port, "POST", path, name, {"value": "{}"}).status for name in tokens] == [403, 200]


def test_a_small_size_limit_does_not_keep_a_transaction_from_ending(node):
    owner = KafkaUser(node, "owner")
    values = begin_transaction(owner, "public.tiny")
    settings = {"batch_bytes_maximum": 64, "record_bytes_maximum": 64}
    LogUser(node, "narrow").call("AlterTopic", name="public.tiny", settings=settings)
    assert owner.attempt("EndTxn", 0, committed=True, **values)[1] == []


# A node with all ports


class PublicNode(FilesNode):
    PORTS = ("bangumi.http", "sync.http", "files.http")

    def __init__(self, folder, issuer):
        settings = access_settings("manage") | {f"{name}.listen": f"127.0.0.1:{free_port()}" for name in self.PORTS}
        settings |= {"files.disks": {name: {"path": name, "min_free": 0} for name in ("d0", "d1", "d2")}}
        settings |= {"canal.debezium_prefix": "dbz", "topics": {"dbz.shop.members": {"partitions": 1}}}
        super().__init__(folder, settings | {"files.data_chunks": 2, "files.parity_chunks": 1, "sync.issuers": [issuer]})


@pytest.fixture(scope="module")
def public_node(module_folder):
    provider = IdentityProvider()
    provider.open()
    node = PublicNode(module_folder / "public", provider.url)
    node.run("bangumi", "import", ROOT / "docs/examples/catalogue.sql")
    node.start().wait_until("the node to be ready", node.is_ready)
    yield node
    provider.close()


def request(port, path, method="GET", body=None, source="127.0.0.1", **headers):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE, source_address=(source, 0))
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    connection.request(method, path, body, {"User-Agent": "varve-test/1"} | headers)
    response = connection.getresponse()
    content = response.read()
    connection.close()
    return response.status, content


@pytest.mark.parametrize("user", [None, *USERS])
def test_reserved_topics_are_closed_unless_a_grant_names_them(public_node, user):
    kafka, log, may_read = KafkaUser(public_node, user), LogUser(public_node, user), user in ("auditor", "root")
    for topic in USERS["auditor"]["topics"]:
        errors = kafka.attempt("Fetch", 4, name=topic, partition_max_bytes=1000)[1]
        assert errors == ([] if may_read else [TOPIC_DENIED]), topic
        assert log.attempt("Read", {"topic": topic})[0] == ("OK" if may_read else "PERMISSION_DENIED"), topic
        assert kafka.attempt("Produce", 3, transactional_id=None, acks=1, name=topic, records=kafka.batch())[1] == [TOPIC_DENIED]
        assert log.attempt("Append", {"topic": topic, "records": [{}]})[0] == "PERMISSION_DENIED", topic
    created = kafka.attempt("CreateTopics", 2, name="volumes")[0]["topics"][0]
    assert "topic volumes is reserved for the node" in created["error_message"]
    position = {"consumer": "canal:messages", "topic": "canal", "position": 0}
    assert log.attempt("CommitPosition", position)[0] == "PERMISSION_DENIED"


def test_a_forged_position_does_not_make_the_node_drop_messages(folder):
    node = BangumiNode(folder, access_settings("manage"))
    node.import_dumps(ROOT / "docs/examples/catalogue.sql")

    def collect(kind, count):
        node.client.status(202, "POST", "/v0/users/-/collections/1", {"type": kind}, token="example-token")
        node.wait_until("the message", lambda: len(node.run("log", "cat", "timeline", code=None).stdout.splitlines()) >= count)

    node.start()
    collect(1, 1)
    forged = {"key": b"1", "value": b"{}", "headers": [{"name": "varve_canal_offset", "value": b"999999999"}]}
    LogUser(node, "neighbour").call("Append", topic="timeline", records=[forged])
    node.stop()
    node.start()
    collect(2, 3)
    assert len(node.run("log", "cat", "timeline").stdout.splitlines()) == 3
    # The topic is not reserved, so a client may even delete it.
    LogUser(node, "owner").call("DeleteTopic", name="timeline")
    collect(3, 1)


@pytest.mark.parametrize("name", PublicNode.PORTS)
def test_public_ports_have_health_routes_and_no_metrics(public_node, name):
    for path in ("/healthz", "/readyz"):
        assert request(port(public_node, name), path, User_Agent="") == (200, b"ok\n")
    assert request(port(public_node, name), "/metrics")[0] in (401, 404)


def test_a_public_port_reports_that_the_node_is_not_ready_without_the_reason(folder):
    api, source = free_port(), {"canal.mysql.address": f"127.0.0.1:{free_port()}", "canal.mysql.user": "varve"}
    Node(folder, {"bangumi.http.listen": f"127.0.0.1:{api}", "canal.tables": ["bangumi.*"]} | source).start()
    assert [request(api, path) for path in ("/healthz", "/readyz")] == [(200, b"ok\n"), (503, b"unavailable\n")]


def test_a_file_may_have_the_name_of_a_health_route(public_node):
    credentials = "Basic " + base64.b64encode(f"local:{public_node.key('local')}".encode()).decode()
    assert request(port(public_node, "files.http"), "/healthz", "PUT", b"mine", Authorization=credentials)[0] == 201
    assert request(port(public_node, "files.http"), "/healthz", Authorization=credentials) == (200, b"mine")


def test_the_admin_port_refuses_foreign_host_names(public_node):
    hosts = {"localhost:7070": 200, "127.0.0.1": 200, "[::1]:7070": 200, "other.example": 421, "localhost.example:7070": 421}
    assert {host: request(public_node.admin_port, "/metrics", Host=host)[0] for host in hosts} == hosts


def test_no_private_port_serves_the_pages_of_other_sites(public_node):
    for number in (public_node.admin_port, port(public_node, "files.http")):
        for fields in (
            {"Origin": "http://other.example"},
            {"Origin": f"https://127.0.0.1:{number}"},
            {"Sec-Fetch-Site": "same-site"},
        ):
            assert request(number, "/healthz", **fields)[0] == 403
        assert request(number, "/healthz", Origin=f"http://127.0.0.1:{number}")[0] == 200
        for target, status in [("document", 200), ("iframe", 403), ("script", 403)]:
            assert request(number, "/healthz", **{"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": target})[0] == status


def test_the_rate_limit_behind_nginx_counts_each_client_and_cannot_be_evaded(folder):
    node, proxy = BangumiNode(folder, {"bangumi.requests.maximum": 2}), free_port()
    node.import_dumps(ROOT / "docs/examples/catalogue.sql")
    node.start()
    forwarding = "proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;"
    start_nginx(
        folder,
        proxy,
        f"server {{ listen 127.0.0.1:{proxy}; location / {{ proxy_pass http://127.0.0.1:{node.port}; {forwarding} }} }}",
    )

    def statuses(port, source, claimed):
        forged = ({"X_Forwarded_For": address, "Cf_Connecting_Ip": address, "Forwarded": f"for={address}"} for address in claimed)
        return [request(port, "/v0/subjects/1", source=source, **headers)[0] for headers in forged]

    claimed = ["192.0.2.1", "192.0.2.2", "192.0.2.3"]
    for target, source in (proxy, "127.0.0.2"), (proxy, "127.0.0.3"), (node.port, "127.0.0.4"):
        assert statuses(target, source, claimed) == [200, 200, 429], source
    # The test is the proxy here, for the addresses of one IPv6 network.
    assert statuses(node.port, "127.0.0.1", ["2001:db8::1", "2001:db8::2", "2001:db8::3"]) == [200, 200, 429]
    assert request(proxy, "/readyz", source="127.0.0.2")[0] == 200


def test_the_start_warns_of_ports_that_are_open_to_the_network(folder, public_node):
    assert public_node.lines("clients on the network") == []
    settings = {
        key: value for key, value in public_node.settings.items() if not key.startswith(("sync", "bangumi", "files.listen"))
    }
    node = FilesNode(folder, settings | {f"{name}.listen": f"0.0.0.0:{free_port()}" for name in ("kafka", "grpc", "files.http")})
    warned = {line["setting"] for line in node.start().lines("clients on the network", level="warn")}
    assert warned == {"kafka.anonymous", "access.anonymous", "tls, for the port grpc", "tls, for the port webdav"}

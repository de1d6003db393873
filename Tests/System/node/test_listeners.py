"""The admin port as its configuration has it: what it speaks, to whom, and within which limits."""

import re
import signal
import ssl
import time

import pytest

from ..admin.terminal import Terminal
from ..harness import Node, free_port, get, run
from ..harness.certificates import Authority
from ..harness.web import get_from_socket
from .raw_client import RawClient, request

HTTP2 = "--http2-prior-knowledge"


@pytest.fixture(scope="module")
def node(module_folder):
    node = Node(module_folder).start()
    node.wait_until("the node to be ready", node.is_ready)
    yield node
    node.stop()


@pytest.fixture(scope="module")
def authority(module_folder):
    return Authority(module_folder / "authority")


def curl(node, *options, trusting=None):
    """The version of HTTP and the status, or curl's error."""
    url = f"{'https' if trusting else 'http'}://localhost:{node.admin_port}/version"
    trust = ["--cacert", trusting.certificate] if trusting else []
    result = run(["curl", "-sS", "-o", "/dev/null", "-w", "%{http_version} %{http_code}", *trust, *options, url], code=None)
    return result.stderr if result.returncode else result.stdout


def openssl(node, *options):
    command = ["openssl", "s_client", "-connect", f"127.0.0.1:{node.admin_port}", "-ign_eof", *options]
    result = run(command, input=request("/version", "Connection: close"), code=None)
    return result.stdout + result.stderr


def connect(node, authority):
    return RawClient(node, ssl.create_default_context(cafile=authority.certificate))


def reload(node):
    """Returns the line with the outcome for the certificates."""
    before = len(node.lines("reload", what="certificates of admin"))
    node.process.send_signal(signal.SIGHUP)
    return node.wait_for_lines("reload", before + 1, what="certificates of admin")[-1]


# What is spoken


def test_the_port_has_its_pages(node):
    client = RawClient(node)
    for path, status, pattern in [
        ("/healthz", 200, r'^\{"status":"ok"'),
        ("/readyz", 200, r'^\{"status":"ok"'),
        ("/version", 200, r'"version":"0\.'),
        ("/", 200, "<title>Varve</title>"),
        ("/nowhere", 404, "/healthz"),
        ("/openapi.json", 200, r'^\{"openapi":"3\.1\.0".*"/readyz"'),
    ]:
        response = client.get(path)
        assert response.status == status and re.search(pattern, response.body), path
    assert client.get("/healthz").fields["Cache-Control"] == "no-store"
    assert "text/plain; version=0.0.4" in client.get("/metrics").fields["Content-Type"]
    metrics = node.settle().metrics()
    assert metrics.keys() >= {"process_resident_memory_bytes", 'varve_http_requests_total{server="admin",status="2xx"}'}


def test_methods_and_request_ids_are_honoured(node):
    client = RawClient(node).send(request("/healthz", method="HEAD") + request("/healthz"))
    head = client.receive(has_body=False)
    assert head.status == 200 and "Content-Length" in head.fields and client.receive().body
    status, fields, body = client.send(request("/healthz", "X-Request-Id: abc-123", method="DELETE")).receive()
    assert (status, fields["Allow"], body) == (405, "GET, HEAD", "/healthz takes GET and HEAD\n")
    assert fields["X-Request-Id"] == "abc-123"


def test_both_versions_of_http_are_spoken_without_tls_and_without_an_upgrade(node):
    assert [curl(node), curl(node, HTTP2), curl(node, "--http2")] == ["1.1 200", "2 200", "1.1 200"]


def test_both_versions_of_http_are_spoken_over_tls(folder, authority):
    node = Terminal(folder, authority.settings("admin"))
    process = node.background(f"serve --set admin.listen=127.0.0.1:{node.admin_port}")
    process.wait_until("the banner", lambda: "Stop with Ctrl-C" in process.output())
    assert [curl(node, trusting=authority), curl(node, "--http1.1", trusting=authority)] == ["2 200", "1.1 200"]
    process.wait_until("the node to be ready", lambda: connect(node, authority).get("/readyz").body.startswith('{"status":"ok"'))
    assert "TLS of admin</td><td>CN=server, valid until " in connect(node, authority).get("/").body
    assert curl(node, trusting=Authority(folder / "stranger")).startswith("curl: (60)")
    assert '"version":' in openssl(node, "-tls1_2")
    process.stop()
    assert f"https://127.0.0.1:{node.admin_port}/" in process.output()
    assert re.search("certificate in use.*serial=01", process.output())


def test_old_tls_can_be_left_out(folder, authority):
    node = Node(folder, authority.settings("admin", minimum_version="1.3")).start()
    assert '"version":' in openssl(node, "-tls1_3")
    old = openssl(node, "-tls1_2")
    assert "alert protocol version" in old and '"version":' not in old


def test_a_port_has_the_certificate_that_names_it_or_else_the_common_one(folder, authority):
    other, port = Authority(folder / "other"), free_port()
    entries = authority.settings("admin", ports=[])["tls"] + other.settings("tables")["tls"]
    node = Node(folder, {"tls": entries, "projections.http.listen": f"127.0.0.1:{port}"}).start()
    assert curl(node, trusting=authority) == "2 200"
    assert ssl.get_server_certificate(("127.0.0.1", port)) == entries[1]["certificate_file"].read_text()


def test_a_listener_has_several_addresses(folder):
    node = Node(folder, {"admin.listen": f"127.0.0.1:0,127.0.0.2:0,unix:{folder}/socket"}).start()
    for host in ("127.0.0.1", "127.0.0.2"):
        [line] = node.lines("listening", address=f"{host}:")
        assert get(line["address"].partition(":")[2], "/version", host).startswith(b'{"version"')
    assert node.lines("listening", address="unix:") and get_from_socket(folder / "socket", "/version").startswith(b'{"version"')
    node.stop()
    assert not (folder / "socket").exists()


# To whom


@pytest.mark.parametrize("mode, without_one", [("required", "curl: "), ("optional", "2 200")])
def test_clients_are_asked_for_certificates(folder, authority, mode, without_one):
    settings = authority.settings("admin", client_certificates=mode, client_ca_file=authority.certificate)
    node = Node(folder, settings).start()
    assert curl(node, trusting=authority).startswith(without_one)
    for signer, expected in [(authority, "2 200"), (Authority(folder / "stranger"), "curl: ")]:
        certificate, key = signer.sign("client", serial=2)
        assert curl(node, "--cert", certificate, "--key", key, trusting=authority).startswith(expected)


def test_pre_shared_keys_admit_their_holders_and_are_reloaded(folder, authority):
    def admits(name, key):
        return '"version":' in openssl(node, "-tls1_3", "-psk_identity", name, "-psk", key)

    key, file = "0123456789abcdef" * 2, folder / "keys"
    file.write_text(f"# for the tests\nalice:{key}\n")
    node = Node(folder, {"tls": [{"psk_file": file}]}).start()
    assert admits("alice", key) and not admits("alice", key[::-1]) and not admits("bob", key)
    assert curl(node, trusting=authority).startswith("curl: ")
    file.write_text(f"bob:{key}\n")
    reload(node)
    assert admits("bob", key) and not admits("alice", key)
    file.write_text("bob:123\n")
    failure = reload(node)
    assert failure["msg"] == "reload failed" and f"{file}: line 1: the key is not hexadecimal" in failure["cause"]
    assert admits("bob", key)


@pytest.mark.parametrize(
    "trusted, field, client, scheme",
    [
        ("127.0.0.0/8", "x-forwarded", "203.0.113.7", "https"),
        ("127.0.0.0/8", "forwarded", "198.51.100.1", "http"),
        ("10.0.0.0/8", "x-forwarded", None, None),
        ("[]", "x-forwarded", None, None),
    ],
)
def test_only_trusted_proxies_say_who_the_client_is(folder, trusted, field, client, scheme):
    # The admin port does not trust the proxies of the other ports.
    shared = {"listeners.proxies.trusted": "127.0.0.1", "listeners.access_log": "info"}
    node = Node(folder, shared | {"admin.proxies.trusted": trusted, "admin.proxies.field": field}).start()
    fields = ["X-Forwarded-For: 192.0.2.9, 203.0.113.7", "X-Forwarded-Proto: https", "Forwarded: for=198.51.100.1;proto=http"]
    for version in ("--http1.1", HTTP2):
        assert curl(node, version, *(f"-H{line}" for line in fields)).endswith(" 200")
    for line in node.wait_for_lines("request", 2, peer="127.0.0.1:"):
        assert (line.get("client"), line.get("scheme")) == (client, scheme)


# New certificates


def metric(node, authority, name):
    page = connect(node.settle(), authority).get("/metrics").body
    return float(re.search(rf"(?m)^{re.escape(name)} (.*)", page)[1])


def test_a_renewal_keeps_the_connections_and_a_wrong_one_keeps_the_certificate(folder, authority):
    def serials():
        clients = [first, connect(node, authority)]
        assert [client.get("/readyz").status for client in clients] == [200, 200]
        return [client.socket.getpeercert()["serialNumber"] for client in clients]

    node = Node(folder, authority.settings("admin", serial=0x11) | {"listeners.idle_timeout": "10m"}).start().settle()
    first, file = connect(node, authority), node.settings["tls"][0]["certificate_file"]
    assert serials() == ["11", "11"]

    file.write_text("nonsense\n")
    failure = reload(node)
    assert (failure["msg"], failure["level"]) == ("reload failed", "error") and str(file) in failure["cause"]
    assert serials() == ["11", "11"]
    assert metric(node, authority, 'varve_tls_reloads_total{server="admin",result="failed"}') >= 1
    assert metric(node, authority, 'varve_tls_reload_failed{server="admin"}') == 1

    authority.sign("server", serial=0x12)
    assert reload(node)["msg"] == "reloaded" and node.lines("certificate in use", serial="12")
    assert serials() == ["11", "12"]
    assert metric(node, authority, 'varve_tls_reloads_total{server="admin",result="done"}') >= 1
    assert metric(node, authority, 'varve_tls_reload_failed{server="admin"}') == 0

    # Kubernetes changes a symbolic link, and sends no signal.
    authority.sign("server", serial=0x13)
    file.symlink_to(file.rename(file.with_name("renewed.pem")))
    node.wait_for_lines("certificate in use", serial="13")
    assert serials() == ["11", "13"]


def test_the_end_of_a_certificate_is_announced(folder, authority):
    settings = authority.settings("admin", days=30)
    node = Node(folder, settings).start()
    assert not node.lines("expires soon")
    end = metric(node, authority, 'varve_tls_certificate_expiry_timestamp_seconds{server="admin"}')
    assert (end - time.time()) / 86_400 == pytest.approx(30, abs=0.1)
    for days, message, level in [(3, "certificate expires soon", "warning"), (-1, "certificate expired", "error")]:
        authority.sign("server", days=days)
        reload(node)
        assert "CN=server" in str(node.wait_for_lines(message, level=level))


# Within which limits


@pytest.mark.parametrize(
    "text, status",
    [
        pytest.param("GET / HTTP/1.1\r\n\r\n", 400, id="no host"),
        pytest.param("GET / HTTP/1.1\nHost: localhost\n\n", 400, id="bare line feeds"),
        pytest.param("\0\1\2\r\n\r\n", 400, id="binary"),
        pytest.param("GET / HTTP/3.0\r\nHost: localhost\r\n\r\n", 505, id="unknown version"),
        pytest.param(request("/", "Content-Length: 3", method="POST") + "abc", 413, id="body"),
        pytest.param(f"GET /{'x' * 9000} HTTP/1.1\r\n", 414, id="long target"),
        pytest.param(f"GET / HTTP/1.1\r\nHost: localhost\r\nX: {'y' * 50_000}\r\n", 431, id="long field"),
        pytest.param(request("/", *["X: y"] * 100), 431, id="many fields"),
    ],
)
def test_a_hostile_request_is_refused_and_harms_nobody_else(node, text, status):
    client = RawClient(node).send(text)
    response = client.receive()
    assert (response.status, response.fields["Connection"]) == (status, "close") and client.is_closed()
    assert get(node.admin_port, "/healthz")


def test_the_size_of_bodies_is_limited_apart_from_uploads(folder):
    def status(port, path, body):
        return run(["curl", "-so/dev/null", "-w%{http_code}", "-d", body, f"http://127.0.0.1:{port}{path}"]).stdout

    port = free_port()
    node = Node(folder, {"listeners.body_bytes_maximum": 2, "projections.http.listen": f"127.0.0.1:{port}"}).start()
    assert [status(port, "/projections", body) for body in ("ab", "abc")] == ["405", "413"]
    assert status(node.admin_port, "/api/v1/cluster", "abc") == "401"


def test_a_slow_request_is_refused(folder):
    unfinished = request().removesuffix("\r\n")
    assert RawClient(Node(folder, {"listeners.transfer_timeout": "100ms"}).start()).send(unfinished).receive().status == 408


def test_connections_of_an_address_are_counted(folder):
    node = Node(folder, {"listeners.connections_per_address_maximum": 1}).start()
    client = RawClient(node)
    assert client.get().status == 200 and curl(node).startswith("curl: ")


def test_an_idle_connection_is_closed(node, folder):
    older = RawClient(node)
    assert older.get().status == 200
    assert RawClient(Node(folder, {"listeners.idle_timeout": "100ms"}).start()).is_closed()
    assert older.get().status == 200, "it was the default timeout that closed the connection"


def test_clients_of_http2_are_told_their_limits(node):
    frames = run(["nghttp", "-nv", f"http://127.0.0.1:{node.admin_port}/version"]).stdout.partition("recv SETTINGS")[2]
    for name in ("MAX_CONCURRENT_STREAMS", "MAX_HEADER_LIST_SIZE", "INITIAL_WINDOW_SIZE"):
        assert name in frames


@pytest.mark.parametrize(
    "setting, expected",
    [
        ("admin.listen=example.org:1", "admin.listen: cannot listen on example.org:1"),
        ("admin.listen=", "admin.listen"),
        ("tls=[{certificate_file: /a.pem}]", "tls[0].key_file"),
        ("tls=[{psk_file: /a, minimum_version: 1.1}]", "tls[0].minimum_version"),
        ("tls=[{psk_file: /a, client_certificates: required}]", "tls[0].client_ca_file"),
        ("tls=[{certificate_file: /a.pem, key_file: /a.key}]", "tls[0].certificate_file: /a.pem cannot be read"),
        ("tls=[{psk_file: /dev/null}]", "tls[0].psk_file: /dev/null: not a regular file"),
        ("tls=[{ports: [admin]}]", "TLS needs a certificate"),
        ("tls=[{ports: [sync], psk_file: /a}, {ports: [sync], psk_file: /b}]", "tls[0] and tls[1] both apply to the port sync"),
        ("listeners.transfer_timeout=10", "listeners.transfer_timeout"),
        ("listeners.body_bytes_maximum=1 mb", "listeners.body_bytes_maximum"),
        ("admin.proxies.trusted=10.0.0.1/8", "admin.proxies.trusted[0]"),
        ("admin.proxies.field=via", "admin.proxies.field"),
        ("grpc.listen=127.0.0.1:0", "access.tokens"),
    ],
)
def test_a_mistake_is_named_by_its_key(folder, setting, expected):
    assert expected in Node(folder).run("serve", f"--set={setting}", env={"VARVE_ADMIN_LISTEN": "127.0.0.1:0"}, code=78).stderr

"""Signing in to the console, what it refuses, and the pages Access and Audit."""

import base64
import json
import os
import random
import re
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect

from ..admin.api import PREFIX, principals, send, token
from ..cluster.files import FilesCluster
from ..harness import VARVE, Node, free_port, get, run, wait
from ..harness.certificates import self_sign
from ..harness.clock import Clock
from ..harness.cluster import Cluster
from ..harness.nginx import start_nginx
from .client import Client, admit, url

TOKENS = {"access.tokens": principals(reader={"right": "read"}, manager={"right": "manage"})}
AS_BROWSER = ["-H", "Sec-Fetch-Site: none"]


def sign_in(node, secret, status=303, headers=None):
    client = Client(url(node, ""))
    client.response = client.request("POST", "/sign-in", f"token={secret}", headers, follow=False).expect(status)
    return client


def link(node, *options):
    return node.run("console", "link", *options).stdout.strip()


def copy_of(client, node):
    other = Client(url(node, ""))
    other.cookies = dict(client.cookies)
    return other


def api_status(client, headers=None):
    return client.request("GET", f"{PREFIX}/jobs", headers=headers).status


def csrf(client):
    return re.search(r"data-csrf='(\w+)'", client.get("/actions/make-link").html)[1]


def change(client, method, path, body, headers=None):
    fields = {"Content-Type": "application/json", "X-Varve-CSRF": csrf(client)} | (headers or {})
    return client.request(method, PREFIX + path, body and json.dumps(body), fields)


def sign_out(client):
    assert "You are signed out" in client.request("POST", "/sign-out", f"csrf={csrf(client)}").expect(200).text


def curl(address, *options):
    """Returns the status, and the whole response."""
    output = run(["curl", "-qsik", "--noproxy", "*", *options, address]).stdout
    return int(output.split()[1]), output


@pytest.fixture
def printed_link(folder):
    """The address that a node prints in a terminal."""
    screen, terminal = os.openpty()
    command = [VARVE, "serve", "--set=admin.listen=127.0.0.1:0"]
    with open(screen) as lines, subprocess.Popen(command, cwd=folder, stdout=terminal) as server:
        try:
            os.close(terminal)
            yield next(line.split()[1] for line in lines if line.startswith("console  "))
        finally:
            server.kill()


def test_the_printed_link_signs_the_owner_in_and_another_link_a_guest(folder, printed_link, page):
    for _ in range(2):
        page.goto(printed_link, wait_until="commit")
        expect(page.locator(".visitor")).to_contain_text("owner")
    Client(page.url.rstrip("/")).request("POST", "/sign-in", f"token={printed_link}").expect(401)
    # A page that refreshes itself could notice the end of the session before the form's response arrives.
    page.goto(page.url + "actions/make-link")
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_text("You are signed out")).to_be_visible()
    page.goto("about:blank")
    page.goto(run([VARVE, "console", "link", "--right=read"], cwd=folder).stdout.strip(), wait_until="commit")
    expect(page.locator(".visitor")).to_contain_text("link:")
    assert "#" not in page.url
    assert (folder / "data/console.key").stat().st_mode & 0o777 == 0o600


def test_a_damaged_key_is_replaced(folder):
    node = Node(folder)
    node.data.mkdir(exist_ok=True)
    (node.data / "console.key").write_text("short")
    node.start().run("console", "link")
    assert (node.data / "console.key").stat().st_size == 32


def test_a_link_of_the_owner_ends_with_its_process_and_the_session_does_not(node):
    unused, client = link(node, "--owner"), sign_in(node, link(node, "--owner"))
    client.get(f"{PREFIX}/configuration/sources", 403)
    change(client, "POST", "/sign-in-links/owner", None).expect(403)
    node.stop()
    sign_in(node.start(), unused, 401)
    assert api_status(client) == 200


def test_a_browser_of_the_nodes_own_user_has_to_sign_in(full_node):
    assert curl(url(full_node, "/access"), *AS_BROWSER)[0] == 303
    refusal = Client(full_node).request("GET", "/", headers={"Host": "evil.example:7070"}).expect(421)
    assert "console.hosts" in refusal.html


def test_a_link_works_once_and_only_with_its_right(full_node):
    address = link(full_node, "--right=read")
    text, code = address.partition("#")[2].split(".")
    forged = base64.urlsafe_b64encode(base64.urlsafe_b64decode(text + "==").replace(b"read", b"node")).decode().rstrip("=")
    sign_in(full_node, f"{forged}.{code}", 401)
    with ThreadPoolExecutor() as pool:
        clients = list(pool.map(lambda _: sign_in(full_node, address, None), range(4)))
    [guest] = [client for client in clients if client.cookies]
    assert sum("used already" in client.response.text for client in clients) == 3
    assert api_status(guest) == 200
    guest.get("/audit", 403)
    guest.act("add-principal", name="by-guest", status=403)
    [row] = Client(full_node).get("/audit?subject=by-guest").rows
    assert row[1].startswith("link:") and row[2:6] == ["127.0.0.1", "access add", "by-guest", "refused"]
    sign_in(full_node, token("manager")).act("make-link", right="node", status=403)


def test_a_guest_grants_nothing_and_a_change_ends_sessions_for_good(full_node):
    owner, guest, clerk = Client(full_node), sign_in(full_node, link(full_node)), {"name": "clerk"}
    secret = full_node.run("access", "add", "clerk").stdout.strip()
    session = sign_in(full_node, secret)
    for method, path, body in [("POST", "", {"name": "heir"}), ("PATCH", "/clerk", None), ("POST", "/clerk/secret", None)]:
        assert "a guest" in change(guest, method, f"/access{path}", body).expect(403).html
    for right in ("observe", "read", ""):
        owner.act("change-principal", clerk, right=right)
        assert api_status(session) == 401
    sign_in(full_node, secret)
    sign_in(full_node, re.search("[0-9a-f]{64}", owner.act("rotate-secret", clerk, _confirmation="clerk").text)[0])
    sign_in(full_node, secret, 401)


def test_a_revocation_ends_the_sessions_and_links_of_a_principal(full_node):
    owner = Client(full_node)
    secret = re.search("[0-9a-f]{64}", owner.act("add-principal", name="deputy", right="manage").text)[0]
    deputy = sign_in(full_node, secret)
    used, unused = (re.search(r"http\S+#[\w-]+\.[0-9a-f]{64}", deputy.act("make-link", right="manage").text)[0] for _ in range(2))
    guest = sign_in(full_node, used)
    assert [api_status(deputy), api_status(guest)] == [200, 200]
    assert "cannot make links" in guest.act("make-link", status=403).text

    pages = ["/access", "/access?tab=sessions", "/audit", "/configuration", "/logs", f"{PREFIX}/topics/varve.sessions/records"]
    shown = "".join(owner.get(path).html for path in pages) + full_node.process.output()
    secrets = [secret, token("manager"), used, unused, *deputy.cookies.values()]
    assert "deputy" in shown and not [text for text in secrets if text[-64:] in shown]

    owner.act("revoke-principal", {"name": "deputy"}, _confirmation="deputy")
    owner.act("add-principal", name="deputy", right="manage")
    assert [api_status(deputy), api_status(guest)] == [401, 401]
    assert "revoked" in sign_in(full_node, unused, 401).response.text
    rows = owner.get("/audit?subject=deputy&actor=owner").rows
    assert [(row[3], row[5]) for row in rows] == [(f"access {word}", "succeeded") for word in ("add", "revoke", "add")]


def test_a_request_that_has_begun_does_not_outlast_its_session(full_node):
    client, body = sign_in(full_node, link(full_node)), b'{"name": "latecomer"}'
    fields = {
        "Host": "localhost",
        "Origin": "http://localhost",
        "X-Varve-CSRF": csrf(client),
        "Cookie": "; ".join(map("=".join, client.cookies.items())),
        "Content-Type": "application/json",
        "Content-Length": len(body),
        "Expect": "100-continue",
    }
    head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    with socket.create_connection(("127.0.0.1", full_node.admin_port)) as connection:
        connection.sendall(f"POST {PREFIX}/access HTTP/1.1\r\n{head}\r\n".encode())
        assert connection.recv(4096).startswith(b"HTTP/1.1 100")
        sign_out(client)
        connection.sendall(body)
        assert connection.recv(4096).startswith(b"HTTP/1.1 401")


def test_a_change_needs_the_own_origin_and_the_token_of_its_session(full_node):
    client, other = Client(full_node), Client(full_node)
    origins = [{"Origin": origin} for origin in (None, "null", "http://evil.example", "http://127.0.0.1:1")]
    for headers in [*origins, {"X-Varve-CSRF": None}, {"X-Varve-CSRF": csrf(other)}, {"Sec-Fetch-Site": "same-site"}]:
        change(client, "POST", "/access", {"name": "forged"}, headers).expect(403)
        for path in ("/actions/add-principal", "/sign-out"):
            client.request("POST", path, "name=forged", {"X-Varve-CSRF": csrf(client)} | headers).expect(403)
    sign_in(full_node, token("reader"), 403, {"Origin": "http://evil.example"})
    change(client, "POST", "/access", {"name": "forged"}).expect(200)


def test_signing_in_returns_to_the_page_and_never_to_another_host(full_node):
    client = Client(url(full_node, ""))
    form = client.get("/access?tab=sessions")
    assert client.submit(form, {"token": token("manager")}).url == url(full_node, "/access?tab=sessions")
    for target in ("//evil.example", "http://evil.example", "%5C%5Cevil.example", "../..", "%0D%0AX:1"):
        response = client.request("POST", f"/sign-in?next={target}", f"token={token('reader')}", follow=False)
        assert re.fullmatch(r"\./([\w%][\w%./]*)?", response.headers["Location"])


def test_sessions_and_their_ends_outlast_a_restart(folder):
    with Node(folder, TOKENS).start() as node:
        address = link(node)
        kept, removed, left, ended = (
            sign_in(node, secret) for secret in (*map(token, ("manager", "reader", "manager")), address)
        )
        sign_out(copy_of(left, node))
        sessions = [json.loads(line) for line in node.run("console", "sessions", "--json").stdout.splitlines()]
        assert [(entry["method"], entry["right"]) for entry in sessions] == [
            ("link", "node"),
            ("token", "manage"),
            ("token", "read"),
        ]
        kept.act("end-session", {"id": sessions[0]["id"]}, status=403)
        Client(node).act("end-session", {"id": sessions[0]["id"]})
        assert list(map(api_status, (kept, removed, left, ended))) == [200, 200, 401, 401]
        node.kill()
        node.settings["access.tokens"] = principals(manager={"right": "manage"})
        node.start()
        assert list(map(api_status, (kept, removed, left, ended))) == [200, 401, 401, 401]
        sign_in(node, address, 401)
        assert [row[3] for row in kept.get("/audit?outcome=refused").rows] == ["console sign-in"]


def test_the_eleventh_wrong_token_is_refused_for_its_address_only(folder):
    with Node(folder, TOKENS).start() as node:
        assert len({sign_in(node, token("reader")[:length], 401).response.text for length in range(0, 20, 2)}) == 1
        assert sign_in(node, token("reader"), 429).response.headers["Retry-After"] == "60"
        assert send(node.admin_port, "GET", f"{PREFIX}/jobs", "reader").status == 429
        assert curl(url(node, "/sign-in"), "--interface", "127.0.0.2", "-d", f"token={token('reader')}")[0] == 303


def test_links_and_idle_sessions_expire(folder):
    clock = Clock(folder)
    clock.control()
    with Node(folder, TOKENS).start(env=clock.environment) as node:
        address, idle, busy = link(node), sign_in(node, token("reader")), sign_in(node, token("reader"))
        for _ in range(2):
            node.stop()
            clock.advance(7 * 3600)
            node.start(env=clock.environment)
            assert api_status(busy) == 200
        assert api_status(idle) == 401
        assert "expired" in sign_in(node, address, 401).response.text


def test_two_nodes_on_one_host_have_separate_sessions(node, full_node):
    first, second = sign_in(node, link(node)), sign_in(full_node, token("reader"))
    assert api_status(copy_of(first, full_node)) == 401
    sign_in(node, link(full_node), 401)
    first.cookies = second.cookies = first.cookies | second.cookies
    assert [api_status(first), api_status(second)] == [200, 200]


def test_only_a_trusted_proxy_names_the_user_and_the_scheme(folder):
    settings = {
        "admin.proxies.trusted": ["127.0.0.1"],
        "admin.proxies.field": "x-forwarded",
        "console.hosts": ["ops.example"],
        "console.identity_field": "X-User",
        "console.rights": {"anna": "manage"},
    }
    with Node(folder, TOKENS | settings).start() as node:
        page, anna = url(node, "/access"), ["-H", "X-User: anna"]
        assert "proxy:anna" in curl(page, *anna, "-H", "Host: ops.example")[1]
        for options in (AS_BROWSER, ["-H", "X-User: ben"], [*anna, *anna], [*anna, "--interface", "127.0.0.2"]):
            assert curl(page, *options)[0] == 303
        assert curl(url(node, f"{PREFIX}/sign-in-links"), *anna, "-XPOST")[0] == 403
        for scheme in ("http", "https"):
            headers = {"X-Forwarded-For": "192.0.2.1", "X-Forwarded-Proto": scheme}
            sign_in(node, token("manager"), 303 if scheme == "http" else 403, headers)
            headers["Origin"] = url(node, "").replace("http", scheme)
            client = sign_in(node, token("manager"), headers=headers)
            assert client.response.headers["Set-Cookie"].endswith("HttpOnly; SameSite=Lax" + "; Secure" * (scheme == "https"))
            assert ("not encrypted" in client.request("GET", "/access", headers=headers).expect(200).text) == (scheme == "http")


def test_with_tls_the_cookie_is_secure_and_the_names_of_the_certificate_are_known(folder):
    self_sign(folder / "pem", folder / "key", "lake", "DNS:*.lake.example")
    with Node(folder, {"tls": [{"ports": ["admin"], "certificate_file": "pem", "key_file": "key"}]}).start() as node:
        page = f"https://127.0.0.1:{node.admin_port}/access"
        assert "; Secure" in curl(page.replace("access", "sign-in"), "-d", f"token={link(node)}")[1]
        assert [curl(page, *AS_BROWSER, "-H", f"Host: a.{name}.example")[0] for name in ("lake", "evil")] == [303, 421]


def test_the_console_can_be_turned_off(node):
    client = Client(node).sign_in_as_owner()
    node.stop()
    node.settings = {"console.enabled": False}
    node.start()
    assert api_status(client) == 401
    assert "<td>log</td>" in client.get("/").html
    client.get("/sign-in", 404)
    assert b'"ok"' in get(node.admin_port, "/healthz")
    assert "console.enabled" in node.run("console", "link", code=78).stderr


def test_a_page_of_another_origin_can_only_link_to_the_console(full_node, folder, page):
    port, address = free_port(), url(full_node, "/access")
    (folder / "index.html").write_text(f"""<a href="{address}">link</a><iframe src="{address}"></iframe>
        <form method="post" action="{url(full_node, "/actions/add-principal?name=intruder")}"><button>post</button></form>""")
    start_nginx(folder, port, f"server {{ listen 127.0.0.1:{port}; root {folder}; }}")
    page.goto(f"http://127.0.0.1:{port}/")
    admit(page, full_node)
    page.get_by_text("link").click()
    expect(page.locator("h1")).to_have_text("Access")
    # Another port is the same site, so the browser sends the cookie.
    page.goto(f"http://127.0.0.1:{port}/")
    assert page.frames[1].url.startswith("chrome-error:")
    read = "address => fetch(address, {credentials: 'include'}).then(() => true, () => false)"
    assert not page.evaluate(read, address)
    page.get_by_text("post").click()
    expect(page.locator("body")).to_contain_text("no requests from pages of other sites")
    page.errors.clear()


def test_without_appends_pages_work_and_actions_are_refused(folder):
    with Node(folder, TOKENS).start() as node:
        address = link(node)
        run(["prlimit", "--pid", node.process.pid, "--fsize=0"])
        for client in (Client(node), sign_in(node, token("manager"))):
            assert client.get("/access").rows and client.get("/audit").rows
            assert "the audit cannot be written" in client.act("add-principal", name="late", status=None).text
        assert "takes no appends" in sign_in(node, address, 503).response.text


@pytest.mark.any_engine
def test_a_session_works_on_every_node_and_through_a_failover(folder):
    with FilesCluster(folder, fails_over=True) as cluster:
        cluster.start().wait_for_disks()
        leader, (first, second) = cluster.leader(), cluster.followers()
        address = link(first)
        signed_in = sign_in(first, address)
        sign_in(second, address, 401)
        client = copy_of(signed_in, second)
        change(client, "POST", "/topics", {"topic": "forwarded"}).expect(200)
        change(client, "POST", "/topics", {"topic": "forwarded"}).expect(409)
        assert len(client.get("/audit?subject=forwarded&outcome=succeeded").rows) == 1

        content, headers = random.randbytes(3_000_000), {"X-Varve-CSRF": csrf(client)}
        line = json.dumps({"data_base64": base64.b64encode(content).decode()})
        client.request("PUT", f"{PREFIX}/files/content?path=/large", line, headers).expect(200)
        lines = client.get(f"{PREFIX}/files/content?file=/large").body.splitlines()
        assert b"".join(base64.b64decode(json.loads(line)["data_base64"]) for line in lines) == content
        job = change(client, "POST", "/files/verification", None).expect(202).headers["Location"]
        wait("the job", lambda: json.loads(client.get(job).body)["state"] != "running")
        assert json.loads(client.get(job).body)["state"] == "succeeded"

        leader.kill()
        assert api_status(client) == 200
        wait("a change", lambda: change(client, "POST", "/topics", {"topic": "later"}).status in (200, 409))
        cluster.settle()
        sign_in(first, address, 401)
        sign_out(signed_in)
        assert client.get(f"{PREFIX}/audit", status=None).status in (401, 403)


def test_a_sign_out_without_a_leader_reaches_the_other_nodes_later(folder):
    with Cluster(folder, 3, fails_over=True) as cluster:
        cluster.start()
        others, alone = cluster.nodes[:2], cluster.nodes[2]
        client = sign_in(alone, link(alone))
        stolen, form = copy_of(client, others[0]), f"csrf={csrf(client)}"
        for node in others:
            node.kill()
        assert "only on this node" in client.request("POST", "/sign-out", form).expect(503).text
        for node in others:
            node.launch()
        cluster.settle()
        wait("the end of the session", lambda: api_status(stolen) == 401)

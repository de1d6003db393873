"""The users of an OpenID provider, which is Django OAuth Toolkit, in the console, the admin API, the tables, gRPC and Kafka."""

import http.client
import json
import re
import time
from contextlib import closing
from urllib.parse import parse_qs, urlencode, urljoin, urlsplit

import grpc
import pytest
from confluent_kafka import Producer
from playwright.sync_api import expect

from ..admin.api import PREFIX, send
from ..faults.sweep_grpc import Log
from ..harness import PATIENCE, ROOT, Cluster, Node, Process, free_port, is_listening, run
from ..harness.certificates import self_sign
from ..harness.clock import WrongClock
from ..harness.nginx import start_nginx
from ..kafka import test_authentication as kafka
from ..tables.http_client import Follower, Items, ports
from .client import Client, url
from .test_access import api_status, change, copy_of, sign_in

FORM = {"Content-Type": "application/x-www-form-urlencoded"}
# The example of RFC 7636.
VERIFIER, CHALLENGE = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk", "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM"


class Provider:
    """It takes the name of its issuer from the request, so `issuer` and `namesake` are two issuers with the same subjects."""

    def __init__(self, folder):
        port, self.console_port = free_port(), free_port()
        self.issuer, self.namesake = f"http://localhost:{port}/o", f"http://127.0.0.1:{port}/o"
        self.callback = f"http://127.0.0.1:{self.console_port}/sign-in/callback"
        run(["openssl", "genrsa", "-out", folder / "key.pem", "2048"])
        command = [ROOT / ".peers/openid/bin/python", "-I", ROOT / "Tests/System/clients/openid_provider.py", port, self.callback]
        self.process = Process(command, folder / "provider.log", cwd=folder)
        self.process.wait_until("the provider", lambda: is_listening(port))

    def authorize(self, address, user):
        """Logs in, and returns the address to which the provider sends the browser back."""
        browser = Client(address)
        form = browser.get(urljoin(address, browser.get(address, 302).headers["Location"]))
        browser.submit(form, {"username": user, "password": "secret"}, 302)
        return browser.get(address, 302).headers["Location"]

    def token(self, user, audience="varve", issuer=None):
        issuer, client = issuer or self.issuer, {"client_id": audience, "redirect_uri": self.callback}
        query = client | {
            "response_type": "code",
            "scope": "openid",
            "code_challenge": CHALLENGE,
            "code_challenge_method": "S256",
        }
        [code] = parse_qs(urlsplit(self.authorize(f"{issuer}/authorize/?{urlencode(query)}", user)).query)["code"]
        form = urlencode(client | {"grant_type": "authorization_code", "code": code, "code_verifier": VERIFIER})
        return json.loads(Client(issuer).request("POST", "/token/", form, FORM | {"Origin": None}).expect(200).body)["id_token"]


@pytest.fixture(scope="module")
def provider(module_folder):
    provider = Provider(module_folder)
    yield provider
    provider.process.kill()


@pytest.fixture
def node(folder, provider):
    """A node that has not started, and on which only anna has a principal."""
    settings = {
        "access.issuers": [provider.issuer, provider.namesake],
        "access.tokens": {"anna": {"right": "manage", "subject": f"{provider.issuer}#1"}},
        "console.openid_client": "console:hush: +%",
    }
    with Node(folder, settings) as node:
        node.admin_port = provider.console_port
        yield node


def begin(node, headers=None):
    """Returns a browser, and the provider's address to which the console sends the browser."""
    client = Client(url(node, ""))
    return client, client.request("GET", "/sign-in/provider", headers=headers, follow=False).expect(303).headers["Location"]


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


def test_a_browser_signs_in_at_the_provider_and_returns_to_its_page(node, page):
    page.goto(url(node.start(), "/access?tab=sessions"))
    page.get_by_role("link", name="Use single sign-on").click()
    page.get_by_label("Username").fill("anna")
    page.get_by_label("Password").fill("secret")
    page.get_by_role("button").click()
    expect(page.get_by_role("row").filter(has_text="anna")).to_contain_text("provider")


def test_a_session_needs_a_principal_and_ends_with_the_principal_or_the_provider(node, provider):
    def enter(user, status):
        client, address = begin(node)
        client.response = client.get(provider.authorize(address, user), status)
        return client

    node.settings["console.openid_client"] = "other"
    node.start()
    assert f"{provider.issuer}#2" in enter("ben", 401).response.text
    assert "URL of an issuer" in node.run("access", "add", "ben", "--subject=2", code=64).stderr
    node.run("access", "add", "ben", "--right=read", f"--subject={provider.issuer}#2")
    anna, ben = enter("anna", 200), enter("ben", 200)
    ben.get("/audit", 403)
    node.run("access", "revoke", "ben")
    assert [api_status(anna), api_status(ben)] == [200, 401]
    node.stop()
    node.settings["access.issuers"] = [f"http://127.0.0.1:{free_port()}"]
    node.start()
    assert api_status(anna) == 401
    assert "provider is not available" in anna.get("/sign-in/provider", 503).text


def test_a_code_counts_only_for_the_sign_in_that_has_requested_the_code(node, provider):
    (client, address), (other, others_address) = begin(node.start()), begin(node)
    callback = provider.authorize(address, "anna")
    assert "not begun in this browser" in other.get(callback, 401).text
    stolen = re.sub("state=[^&]+", re.search("state=[^&]+", others_address)[0], callback)
    assert "invalid_grant" in other.get(stolen, 401).text
    assert "ID token is refused" in client.get(provider.authorize(address.replace("nonce=", "nonce=x"), "anna"), 401).text
    for page, path in [(url(node, "/varve/sign-in?next=a"), "/varve"), ("http://evil.example/varve/sign-in", "")]:
        query = parse_qs(urlsplit(begin(node, {"Referer": page})[1]).query)
        assert query["redirect_uri"] == [url(node, f"{path}/sign-in/callback")]


def test_invented_codes_are_limited(node):
    client, address = begin(node.start())
    callback = f"/sign-in/callback?code=invented&{re.search('state=[^&]+', address)[0]}"
    assert 429 in (copy_of(client, node).get(callback, None).status for _ in range(30))


def test_a_follower_takes_the_users_of_a_provider_with_https(node, provider, folder, monkeypatch, request):
    port = free_port()
    self_sign(folder / "pem", folder / "key", "provider", "DNS:localhost")
    proxy = f"""server {{ listen 127.0.0.1:{port} ssl; ssl_certificate {folder}/pem; ssl_certificate_key {folder}/key;
        location / {{ proxy_pass {provider.namesake.removesuffix("/o")};
            proxy_set_header Host $http_host; proxy_set_header X-Forwarded-Proto https; }} }}"""
    request.addfinalizer(start_nginx(folder, port, proxy).kill)
    issuer = f"https://localhost:{port}/o"
    node.settings = {"access.issuers": [issuer], "console.openid_client": node.settings["console.openid_client"]}
    # This node does not trust the provider's certificate.
    Client(url(node.start(), "")).get("/sign-in/provider", 503)
    node.stop()

    monkeypatch.setenv("SSL_CERT_FILE", str(folder / "pem"))
    with Cluster(folder, 2, node.settings) as cluster:
        (leader, follower), grpc_port = cluster.nodes, free_port()
        follower.admin_port = provider.console_port
        leader.settings["grpc.listen"], follower.settings["grpc.listen"] = "127.0.0.1:0", f"127.0.0.1:{grpc_port}"
        assert cluster.start().leader() is leader
        change(Client(follower), "POST", "/access", {"name": "anna", "right": "manage", "subject": f"{issuer}#1"}).expect(200)
        # A load balancer may send the browser to another node in the middle of a sign-in.
        for begins, finishes in [(leader, follower), (follower, leader)]:
            client, address = begin(begins, {"Host": urlsplit(provider.callback).netloc})
            client.get(provider.authorize(address, "anna").replace(url(follower), url(finishes)))
        change(client, "POST", "/topics", {"topic": "visits"}).expect(200)
        token = provider.token("anna", issuer=issuer)
        assert send(follower.admin_port, "POST", f"{PREFIX}/topics", body={"topic": "more"}, headers=bearer(token)).status == 200
        log = Log(grpc_port)
        log.metadata = [("authorization", f"Bearer {token}")]
        log.call("Append", topic="visits", records=[{"value": b"v"}])
        log.call("Topics")
        leader.run("access", "revoke", "anna")
        with pytest.raises(grpc.RpcError, match="UNAUTHENTICATED"):
            log.call("Topics")
        assert [api_status(copy_of(client, each)) for each in cluster.nodes] == [401, 401]


def test_a_token_has_the_rights_of_its_principal_on_every_port(node, provider):
    def statuses(token):
        targets = [(node.admin_port, f"{PREFIX}/topics"), (tables, "/projections")]
        return [send(port, "GET", path, headers=bearer(token)).status for port, path in targets]

    def client(token):
        return kafka.sasl(node, "OAUTHBEARER") | {"oauth_cb": lambda _: (token, time.time() + 3600)}

    tables, node.address = free_port(), f"127.0.0.1:{free_port()}"
    node.settings |= {"projections.http.listen": f"127.0.0.1:{tables}", "kafka.listen": node.address, "kafka.anonymous": "none"}
    # An issuer of the sync server may be listed here too.
    node.settings |= {"sync.http.listen": "127.0.0.1:0", "sync.issuers": provider.issuer}
    node.start()
    anna, ben = provider.token("anna"), provider.token("ben")
    assert statuses(anna) == [200, 200]
    assert kafka.send(Producer(client(anna)), "visits") == [None]
    forged = anna.rpartition(".")[0] + "." + ben.rpartition(".")[2]
    for token in (ben, forged, provider.token("anna", audience="other"), provider.token("anna", issuer=provider.namesake)):
        assert statuses(token) == [401, 401] and kafka.refusal(client(token))
    sign_in(node, anna, 401)
    body = {"name": "ben", "right": "none", "projections": {"orders": "tables"}, "subject": f"{provider.issuer}#2"}
    change(Client(node), "POST", "/access", body).expect(200)
    assert statuses(ben)[1] == 200
    assert send(node.admin_port, "GET", f"{PREFIX}/audit", headers=bearer(ben)).status == 403


@pytest.mark.parametrize("proof", ["token", "session"])
def test_a_stream_ends_when_its_proof_expires(node, provider, folder, proof):
    clock, headers = WrongClock(folder), bearer(provider.token("anna"))
    node.start(env=clock.environment).run("log", "topic", "create", "visits")
    node.run("log", "append", "visits", input="first\n")
    if proof == "session":
        client, address = begin(node)
        client.get(provider.authorize(address, "anna"))
        headers = {"Cookie": "=".join(*client.cookies.items())}
    with closing(http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=PATIENCE)) as connection:
        connection.request("GET", f"{PREFIX}/topics/visits/records?follow=true", headers=headers)
        response = connection.getresponse()
        assert b"first" in response.readline()
        clock.set(13 * 3600)
        assert b"revoked" in response.read()
    assert send(node.admin_port, "GET", f"{PREFIX}/topics", headers=headers).status == 401


def test_a_live_query_ends_when_its_token_expires(node, provider, folder):
    clock = WrongClock(folder)
    node.settings |= ports()
    items = Items(node.start(env=clock.environment), "visits")
    follower = Follower(items, {"query": "mine", "_token": provider.token("anna")}, user=None)
    follower.connect()
    clock.set(13 * 3600)
    follower.until("end")

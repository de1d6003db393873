"""Forms, dialogs, live pages, preferences and proxies, with topics as the example."""

import contextlib
import html
import http.client
import re

import pytest
from playwright.sync_api import expect

from ..admin.api import token
from ..harness import PATIENCE, run
from ..harness.balancer import Balancer, gateways_of
from .browser import NARROW
from .client import Client, url, visit
from .data import append


def test_a_form_that_is_sent_twice_acts_once(full_node):
    client = Client(full_node)
    assert "has been created" in client.act("create-topic", topic="twice").text
    assert "has been created" not in client.get("/topics").text
    form = client.get("/actions/append-record?topic=twice")
    for value in "aab":
        client.submit(form, {"value": value})
    client.act("append-record", {"topic": "twice"}, value="a")
    assert len(full_node.run("log", "cat", "twice", "--json").stdout.splitlines()) == 3


def test_the_request_beside_a_form_does_the_same(full_node):
    client = Client(full_node)
    client.act("create-topic", topic="by-curl")
    form = client.act("append-record", {"topic": "by-curl"}, value="it's $HOME", _describe=True)
    command = html.unescape(re.search("<code>(curl .*?)</code>", form.html, re.DOTALL)[1])
    run(["sh", "-c", f"{command} --fail-with-body --noproxy '*'"], env={"VARVE_TOKEN": token("manager")})
    assert full_node.run("log", "cat", "by-curl", "--json").stdout.count("it's $HOME") == 1


def test_a_link_cannot_confirm_a_form_or_lead_to_another_site(full_node):
    client = Client(full_node)
    client.act("create-topic", topic="confirmed")
    parameters = {"topic": "confirmed", "_confirmation": "confirmed", "_back": "//example.org"}
    refused = client.act("delete-topic", parameters, status=400, _confirmation=False)
    assert "Type the name exactly" in refused.text and refused.links[-1] == url(full_node, "/example.org")


def test_a_dialog_keeps_what_was_typed_and_returns_the_focus(full_node, page):
    visit(page, full_node, "/topics")
    button, name = page.get_by_role("link", name="Create a topic"), page.get_by_role("dialog").get_by_label("Name")
    button.press("Enter")
    expect(name).to_be_focused()
    page.keyboard.press("Escape")
    expect(button).to_be_focused()

    button.press("Enter")
    name.fill("in a dialog")
    name.press("Enter")
    expect(name).to_have_attribute("aria-invalid", "true")
    expect(name).to_have_value("in a dialog")
    name.fill("in-a-dialog")
    page.get_by_text("Do the same from a shell").click()
    expect(page.get_by_role("dialog")).to_contain_text("varve log topic create in-a-dialog")
    name.press("Enter")
    expect(page.locator("#done")).to_contain_text("in-a-dialog has been created")


def test_a_page_keeps_its_state_while_the_node_is_away(node, page):
    node.run("log", "topic", "create", "before")
    visit(page, node, "/topics")
    search = page.locator("[name=q]")
    page.keyboard.type("/typed")
    node.kill()
    expect(page.locator(".outage")).to_contain_text(re.compile(r"cannot be reached.* \d+ s ago"))
    expect(page.get_by_role("link", name="before")).to_be_visible()
    node.start().run("log", "topic", "create", "after")
    expect(page.get_by_role("link", name="after")).to_be_visible()
    expect(page.locator(".outage")).to_have_count(0)
    expect(search).to_be_focused()
    expect(search).to_have_value("typed")


def test_preferences_apply_to_all_pages(full_node, new_page):
    page = new_page(timezone_id="Asia/Kolkata")
    visit(page, full_node, "/topics/votes")
    page.keyboard.press("Tab")
    expect(page.get_by_text("Skip to the contents")).to_be_focused()
    time = page.locator("time").first
    expect(time).to_have_text(re.compile(r"\dZ$"))
    page.keyboard.press("?")
    page.get_by_label("Theme").select_option("dark")
    page.get_by_label("Time zone").select_option("local")
    page.keyboard.press("Escape")
    page.keyboard.type("gt")
    expect(page.get_by_role("heading", name="Topics", exact=True)).to_be_focused()
    expect(page.locator("html")).to_have_css("color-scheme", "dark")
    expect(time).to_contain_text("GMT+5:30")
    assert (int(time.inner_text()[14:16]) - int(time.get_attribute("datetime")[14:16])) % 60 == 30

    page.get_by_role("button", name="Preferences").click()
    page.get_by_label("Keyboard shortcuts").select_option("off")
    page.keyboard.press("Escape")
    page.keyboard.press("/")
    expect(page.get_by_role("button", name="Preferences")).to_be_focused()


def test_going_back_restores_the_filter_and_the_place(full_node, page):
    page.set_viewport_size({"width": 1440, "height": 200})
    visit(page, full_node, "/topics")
    page.keyboard.type("/orders\n")
    page.wait_for_url("**q=orders*")
    page.locator("th a").first.click()
    page.wait_for_url("**q=orders&order=*")
    link = page.get_by_role("link", name="orders", exact=True)
    expect(link).not_to_be_in_viewport()
    link.click()
    page.wait_for_url("**/topics/orders")
    page.go_back()
    expect(page.locator("[name=q]")).to_have_value("orders")
    expect(link).to_be_in_viewport()


def test_a_phone_without_script_creates_a_topic(full_node, new_page):
    page = new_page(java_script_enabled=False, viewport=NARROW, forced_colors="active")
    visit(page, full_node)
    page.get_by_role("button", name="Menu").click()
    page.get_by_role("link", name="Topics", exact=True).first.click()
    page.get_by_role("link", name="Create a topic").click()
    page.get_by_label("Name", exact=True).fill("no-script")
    page.get_by_role("button", name="Create").click()
    page.get_by_role("link", name="no-script").click()
    page.get_by_role("link", name="Append a record").first.click()
    page.get_by_label("Value").fill("plain forms")
    page.get_by_role("button", name="Append").click()
    expect(page.get_by_role("table")).to_contain_text("plain forms")


def test_streams_beyond_the_limits_are_parked(node):
    def follow(client):
        connection = http.client.HTTPConnection(node.admin_host, node.admin_port, timeout=PATIENCE)
        connections.callback(connection.close)
        cookies = "; ".join(f"{name}={value}" for name, value in client.cookies.items())
        connection.request("GET", "/topics/quiet/follow", headers={"Cookie": cookies})
        response = connection.getresponse()
        response.is_parked = response.readline() == b"event: parked\n"
        return response

    node.run("log", "topic", "create", "quiet")
    clients = [Client(node) for _ in range(17)]
    for client in clients:
        client.get("/topics")
    with contextlib.ExitStack() as connections:
        oldest, *streams = [follow(clients[0]) for _ in range(5)]
        assert b"event: parked" in oldest.read()
        streams += [follow(client) for client in clients[1:16] for _ in range(4)]
        assert not any(stream.is_parked for stream in streams)
        assert follow(clients[16]).is_parked

    secret = re.search("[0-9a-f]{64}", clients[0].act("add-principal", name="greedy", right="read").text)[0]
    node.stop()
    node.start()
    for client in clients[:9]:
        client.request("POST", "/sign-in", f"token={secret}").expect(200)
    with contextlib.ExitStack() as connections:
        assert sum(not follow(client).is_parked for client in clients[:9] for _ in range(4)) == 32
        assert not follow(clients[16]).is_parked


@pytest.mark.parametrize("kind", ["nginx", "haproxy"])
def test_the_console_works_under_the_prefix_of_a_proxy(full_node, folder, page, kind):
    port, requested = Balancer(folder, gateways_of([full_node]), kind).ports["console"], []
    base = f"http://127.0.0.1:{port}/varve/"
    page.on("request", lambda request: requested.append(request.url))
    page.goto(base + "topics")
    page.get_by_label("Token").fill(full_node.run("console", "link", "--right=node").stdout.strip())
    page.get_by_role("button", name="Sign in").click()
    page.get_by_role("link", name="Create a topic").click()
    page.get_by_label("Name", exact=True).fill(kind)
    page.get_by_role("button", name="Create").click()
    page.get_by_role("link", name=kind).click()
    page.wait_for_url(base + f"topics/{kind}")
    append(full_node, kind, ["through the proxy"])
    page.get_by_role("row").filter(has_text="through the proxy").get_by_role("link").first.click()
    page.wait_for_url(base + f"topics/{kind}/0/0")

    page.goto(base + "files")
    page.locator("[type=file]").set_input_files({"name": f"{kind}.txt", "mimeType": "text/plain", "buffer": b"contents"})
    expect(page.get_by_role("table").first).to_contain_text(f"{kind}.txt")
    assert [address for address in requested if not address.startswith(base)] == []

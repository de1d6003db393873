"""What holds for every page that can be reached from the menu."""

import gzip
import random
import re
import urllib.parse

import pytest
from axe_playwright_python.sync_playwright import Axe

from ..admin.api import token
from ..harness import ROOT
from .browser import WIDE
from .client import Client, admit, url
from .data import start_full_node


@pytest.fixture(scope="module")
def unchanged_node(module_folder):
    """Unlike that of `full_node`, its data does not depend on other tests."""
    with start_full_node(module_folder) as node:
        yield node


def check_headers(response):
    assert "default-src 'none'; script-src 'self'; style-src 'self'" in response.headers["Content-Security-Policy"]
    assert response.headers["X-Content-Type-Options"] == "nosniff"
    for name in ("Referrer-Policy", "Cross-Origin-Opener-Policy", "Cross-Origin-Resource-Policy"):
        assert response.headers[name] == "same-origin"


@pytest.mark.parametrize("which", ["unchanged_node", "node"])
def test_pages_are_small_protected_and_relative(request, which):
    pages = list(Client(request.getfixturevalue(which)).crawl())
    assert len(pages) > 25
    for page in pages:
        check_headers(page.expect(200))
        assert page.headers["Cache-Control"] == "no-store"
        assert not re.search(r"<style|<script(?![^>]* src=)|<[^>]* (style|on\w+)=['\"]", page.html), page.url
        assert not re.search(r" (href|src|action)=['\"][^.#]", page.html), page.url
        assert len(gzip.compress(page.body)) <= 30 << 10, page.url
        assert len(re.findall(r"<\w", page.html)) <= 3000, page.url
        assert 1 + len(set(re.findall(r"assets/\w+/[\w.-]+", page.html))) <= 8, page.url


def test_assets_are_small_and_cached_under_their_digest(unchanged_node):
    client = Client(unchanged_node)
    folder = re.search(r"/assets/\w+/", client.get("/topics").html)[0]
    names = [path.name for path in (ROOT / "Sources/Program/WebConsoleAssets/Files").iterdir() if path.suffix != ".css"]
    assets = [client.request("GET", folder + name, headers={"Accept-Encoding": "gzip"}) for name in ["console.css", *names]]
    for asset in assets:
        check_headers(asset.expect(200))
        assert asset.headers.get_all("Cache-Control") == ["public, max-age=31536000, immutable"]
        assert gzip.decompress(asset.body) == client.get(asset.url).body
    assert sum(len(asset.body) for asset in assets) <= 45 << 10
    assert client.get("/assets/another-release/live.js").headers["Cache-Control"] == "no-store"
    client.get(folder + "missing.js", status=404)


def test_a_reader_is_shown_each_page_or_the_right_that_it_needs(unchanged_node):
    client = Client(unchanged_node)
    client.submit(client.get("/sign-in"), {"token": token("reader")})
    assert "Create a topic needs manage" in client.get("/topics").text
    for page in client.crawl():
        assert page.status == 200 or page.status == 403 and "reader" in page.text, (page.url, page.text)


def test_odd_parameters_are_refused_or_ignored(unchanged_node, long):
    client = Client(unchanged_node)
    values = ["-1", str(2**63 - 1), str(-(2**63)), "nan", "'\"><x-injected>\0\u202e"]
    tried = set()
    for page in client.crawl():
        parts = urllib.parse.urlsplit(page.url)
        query = dict(urllib.parse.parse_qsl(parts.query))
        own = [urllib.parse.urlsplit(link).query for link in page.links if urllib.parse.urlsplit(link).path == parts.path]
        names = {*query, *urllib.parse.parse_qs("&".join(own)), *re.findall(r"id='\w+-(\w+)' name=", page.html), "cursor"}
        for name in sorted(names - {"theme", "zone", "keys"}):
            # A short run tries each parameter on one page of each kind.
            kind = page.url if long else (parts.path.split("/")[1], parts.path.count("/"), query.get("tab"))
            if (kind, name) in tried:
                continue
            tried.add((kind, name))
            for value in values:
                response = client.get(f"{parts.path}?{urllib.parse.urlencode(query | {name: value})}", status=None)
                assert response.status < 500 and "<x-injected" not in response.html, (response.url, response.text)


@pytest.mark.parametrize("which", ["unchanged_node", pytest.param("node", marks=pytest.mark.long)])
def test_pages_are_accessible_in_both_themes_and_at_320_pixels(request, which, page, long, seed):
    """Pages are made of the same parts, so a short run checks a sample of them."""
    node, axe, findings = request.getfixturevalue(which), Axe(), []
    # axe would otherwise fetch the style sheet, and leave out the rule that WCAG 2.2 has added.
    options = {"resultTypes": ["violations"], "preload": False, "rules": {"target-size": {"enabled": True}}}
    # Further rows are like the first ones, and would take most of the time.
    check = "async options => (await axe.run({exclude: ['tbody tr:nth-child(n+9)']}, options)).violations"
    addresses = [found.url for found in Client(node).crawl()] + [url(node, "/sign-in"), url(node, "/topics/missing")]
    admit(page, node)
    for address in addresses if long else random.Random(seed).sample(addresses, 12):
        page.goto(address)
        page.evaluate(axe.axe_script)
        for theme, size in ("light", WIDE), ("dark", {"width": 320, "height": 640}):
            page.emulate_media(color_scheme=theme)
            page.set_viewport_size(size)
            for violation in page.evaluate(check, options):
                findings.append(f"{address}, {theme}: {violation['id']} in {violation['nodes'][0]['html'][:200]}")
            if page.evaluate("() => document.documentElement.scrollWidth > innerWidth"):
                findings.append(f"{address} scrolls sideways at {size['width']} pixels")
    assert not findings, "\n".join(findings)

"""The file browser."""

import base64
import datetime
import hashlib
import io
import json
import os
import random
import re
import shutil
import socket
import tarfile
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect

from ..admin.api import token
from ..cluster.files import FilesCluster
from ..files.client import Client as FilesClient
from ..files.files_node import FilesNode, write
from ..harness import PATIENCE, free_port, wait
from ..harness.postgres import Postgres
from .client import Client, admit, visit

POLICY = {"files.data_chunks": 2, "files.parity_chunks": 1}


def at(path, route="/files", **query):
    return f"{route}?{urllib.parse.urlencode({'path': path} | query)}"


class Files(Client):
    def __init__(self, node):
        super().__init__(node)
        self.csrf = self.get("/files").forms[-1].fields["csrf"]

    def create(self, path):
        parent, _, name = path.rpartition("/")
        return self.act("create-folder", {"path": parent or "/"}, name=name)

    def upload(self, folder, files, status=200, end=b"--boundary--\r\n", **fields):
        """Submits the form as a browser without JavaScript does."""
        parts = [(f'name="{name}"', value.encode()) for name, value in ({"csrf": self.csrf} | fields).items()]
        parts += [(f'name="file"; filename="{name}"', content) for name, content in files.items()]
        body = b"".join(b"--boundary\r\nContent-Disposition: form-data; %s\r\n\r\n%s\r\n" % (h.encode(), c) for h, c in parts)
        headers = {"Content-Type": "multipart/form-data; boundary=boundary"}
        return self.request("POST", at(folder, "/files/uploads"), body + end, headers).expect(status)

    def send(self, method, target, body=None, status=200):
        headers = {"X-Varve-CSRF": self.csrf, "Content-Type": "application/json"}
        body = json.dumps(body) if isinstance(body, dict) else body
        return json.loads(self.request(method, target, body, headers).expect(status).body)

    def content(self, path):
        return self.get(at(path, "/files/content")).body

    def names(self, path, **query):
        return [row[0] for row in self.get(at(path, **query)).rows]

    def finish(self, response):
        """Waits for the job to which an action leads if the machine is slow. Returns the text of its outcome."""
        if not (job := re.search(r"/jobs/\w+", response.url)):
            return response.text
        return str(wait("the job", lambda: self.send("GET", f"/api/v1{job[0]}?wait_ms=1000")["result"]))


@pytest.fixture
def files(full_node):
    return Files(full_node)


def test_an_old_form_does_not_delete_a_file_that_has_replaced_its_own(files):
    files.create("/forms")
    files.upload("/forms", {"a": b"old"})
    form = files.get(at("/forms/a", "/actions/delete-file"))
    files.upload("/forms", {"a": b"new"}, replaces="true")
    assert "it was replaced" in files.submit(form, status=409).text and files.content("/forms/a") == b"new"


def test_a_deleted_folder_is_restored_with_its_contents(files):
    files.create("/trip")
    files.create("/trip/day 1")
    files.upload("/trip/day 1", {"a.txt": b"lake", "b.txt": b"mud"})
    assert "until they close it" in files.act("delete-folder", {"path": "/trip"}, status=400, _confirmation="tip").text
    assert files.names("/trip") == ["day 1/"]

    # Without a time, a stall of the machine would split the deletion in two.
    before = datetime.datetime.now(datetime.UTC).isoformat()
    files.finish(files.act("delete-folder", {"path": "/trip"}, _confirmation="trip"))
    files.get(at("/trip"), status=404)
    assert [name for name in files.names("/", tab="deleted") if name.startswith("/trip")] == ["/trip/"]

    files.finish(files.act("restore-folder", {"path": "/trip"}, as_of=before))
    assert files.content("/trip/day 1/b.txt") == b"mud"
    assert "/trip/" not in files.names("/", tab="deleted")


def test_a_snapshot_is_browsed_and_restored(files):
    files.create("/diary")
    files.upload("/diary", {"b": b"yesterday", "a": b"1"})
    files.act("create-snapshot", {}, name="monday")
    files.upload("/diary", {"b": b"today", "c": b""}, replaces="true")
    assert "monday" in files.names("/", tab="snapshots") and "monday" in files.names("/.snapshots")
    assert files.names("/.snapshots/monday/diary", order="-size") == ["b", "a"]
    assert files.content("/.snapshots/monday/diary/b") == b"yesterday"
    assert "Download Checksum Restore Attributes" in files.get(at("/.snapshots/monday/diary/b")).text

    files.finish(files.act("restore-snapshot", {"name": "monday", "path": "/diary"}))
    assert files.names("/diary") == ["a", "b"] and files.content("/diary/b") == b"yesterday"
    for name in files.names("/", tab="snapshots"):
        files.act("delete-snapshot", {"name": name})
    files.get(at("/.snapshots/monday"), status=404)


def test_a_file_is_replaced_only_on_request_and_its_earlier_version_can_be_restored(files):
    files.create("/drafts")
    files.upload("/drafts", {"a": b"first", "b": b"other"})
    files.upload("/drafts", {"a": b"by mistake"}, status=422)
    assert "keep using it" in files.act("rename-file", {"path": "/drafts/b"}, status=422, destination="/drafts/a").text
    files.upload("/drafts", {"a": b"second"}, replaces="true")

    shown = files.get(at("/drafts/a"))
    files.submit(files.get(next(link for link in shown.links if "restore-file" in link)))
    assert [files.content("/drafts/a"), files.content("/drafts/restored-a")] == [b"second", b"first"]
    files.act("delete-file", {"path": "/drafts/b"})
    assert files.names("/drafts") == ["a", "restored-a"]


def test_a_form_without_its_token_or_its_end_stores_nothing(files):
    files.create("/refused")
    files.upload("/refused", {"forged": b"x"}, status=403, csrf="other")
    files.upload("/refused", {"cut": b"x" * 1000}, status=400, end=b"")
    wait("the removal of the part", lambda: files.names("/refused") == [])


def test_downloads_have_ranges_and_never_run(files):
    content = b"<script>alert(1)</script>" + random.randbytes(600_000)
    files.create("/site")
    files.upload("/site", {"page.html": content, "empty.svg": b""})
    for name, expected in {"empty.svg": b"", "page.html": content}.items():
        whole = files.get(at(f"/site/{name}", "/files/content"))
        assert whole.body == expected and whole.headers["Content-Disposition"].startswith("attachment")
        assert whole.headers["Content-Type"] == "application/octet-stream"
        assert whole.headers["Content-Security-Policy"] == "sandbox"

    def part(span, status, tag=whole.headers["ETag"]):
        return files.request("GET", whole.url, headers={"Range": f"bytes={span}", "If-Range": tag}).expect(status).body

    assert part("7-400000", 206) == content[7:400_001] and part("-5", 206) == content[-5:]
    assert part("7-", 200, tag='"of another file"') == content
    part("700000-", 416)
    assert hashlib.sha256(content).hexdigest() in files.finish(files.act("digest-file", {"path": "/site/page.html"}))


def test_any_name_is_shown_as_text_and_survives_an_archive(files):
    names = ["a b+c%20?#", "\"'><img src=x onerror=alert(1)>", "ü" * 127 + "x", "\u0301\u202egpj.exe"]
    files.create("/names")
    files.create("/names/inner")
    for name in names:
        files.upload("/names", {"new": name.encode()})
        assert "<img src=x" not in files.act("rename-file", {"path": "/names/new"}, destination=f"/names/inner/{name}").html
        assert files.content(f"/names/inner/{name}") == name.encode()
    listing = files.get(at("/names/inner"))
    assert len(listing.rows) == len(names) and "<img src=x" not in listing.html and "\u202e" not in listing.html

    with tarfile.open(fileobj=io.BytesIO(files.get(at("/names", "/files/archive")).body), encoding="utf-8") as archive:
        found = {member.name: member.isdir() or archive.extractfile(member).read() for member in archive}
    assert found == {"names": True, "names/inner": True} | {f"names/inner/{name}": name.encode() for name in names}


def check_orders_and_search(files):
    files.create("/sorted")
    files.upload("/sorted", {"c": b"1", "Bär": b"333", "a": b"1", "d303": b"22"})

    def names(**query):
        page = files.send("GET", at("/sorted", "/api/v1/files/directory", limit=1, **query))
        return [item["name"] for item in page["items"]] + (names(**query | {"cursor": page["next"]}) if page["next"] else [])

    assert names() == names(order="-name")[::-1] == ["Bär", "a", "c", "d303"]
    assert names(order="size") == names(order="-size")[::-1] == ["a", "c", "d303", "Bär"]
    assert names(order="modified") == ["c", "Bär", "a", "d303"]
    assert [files.names("/sorted", q=text) for text in ("bäR", "303", "%")] == [["Bär"], ["d303"], []]
    files.act("create-snapshot", {}, name="sorted")
    files.act("delete-file", {"path": "/sorted/c"})
    assert files.names("/.snapshots/sorted/sorted", order="modified") == ["c", "Bär", "a", "d303"]
    files.act("delete-snapshot", {"name": "sorted"})
    assert files.names("/", tab="deleted")[0] == "/sorted/c"


def test_a_folder_is_sorted_searched_and_paged(files):
    check_orders_and_search(files)


def test_files_need_the_right_for_private_data(full_node):
    client = Client(full_node)
    client.submit(client.get("/sign-in"), {"token": token("manager")})
    for route in ("/files", "/files/content", "/files/archive"):
        client.get(at("/reports/annual.pdf", route), status=403)


def test_a_chosen_file_continues_after_a_lost_response(files, page, folder):
    content, offsets = random.randbytes((1 << 20) + 5000), []

    def lose_the_first_response(route):
        offsets.append(int(route.request.url.rpartition("=")[2]))
        if len(offsets) > 1:
            return route.continue_()
        files.send("PATCH", route.request.url, content[:300_001])
        route.abort()

    admit(page, files.node)
    page.goto(files.create("/chosen").url)
    page.route(re.compile(r"\?offset="), lose_the_first_response)
    page.get_by_label("Files to upload").set_input_files(write(folder / "core.bin", content))
    expect(page.get_by_role("link", name="core.bin")).to_be_visible()
    assert offsets[:2] == [0, 300_001] and files.content("/chosen/core.bin") == content


def test_a_dropped_folder_asks_before_it_replaces_a_file(files, page, folder):
    for name, content in {"old": b"new", "inner/empty": b""}.items():
        write(folder / "dropped" / name, content)
    files.create("/dropped")
    files.upload("/dropped", {"old": b"old"})
    admit(page, files.node)
    page.goto(files.base + "/files")
    session, data = page.context.new_cdp_session(page), {"items": [], "files": [f"{folder}/dropped"], "dragOperationsMask": 1}
    for kind in ("dragEnter", "dragOver", "drop"):
        session.send("Input.dispatchDragEvent", {"type": kind, "x": 700, "y": 500, "data": data})

    expect(page.locator("#upload")).to_contain_text("exists already")
    assert files.content("/dropped/old") == b"old"
    page.get_by_role("button", name="Replace").click()
    expect(page.locator("#upload").get_by_text("uploaded")).to_have_count(2)
    assert [files.content("/dropped/old"), files.content("/dropped/inner/empty")] == [b"new", b""]


def test_a_large_upload_continues_after_the_node_was_killed(page, folder, long):
    digest, offsets = hashlib.sha256(), []
    with open(folder / "large", "wb") as file:
        for _ in range(1024 if long else 64):
            file.write(block := os.urandom(1 << 20))
            digest.update(block)
    with FilesNode.with_disks(folder, 3, POLICY).start() as node:
        page.on("request", lambda request: offsets.extend(map(int, re.findall(r"offset=(\d+)", request.url))))
        # A request in the middle is held back, since a fast upload could end between two looks at the page.
        held, half = [], (folder / "large").stat().st_size // 2
        page.route(
            lambda address: any(int(offset) >= half for offset in re.findall(r"offset=(\d+)", address)),
            lambda route: held.append(route),
            times=1,
        )
        visit(page, node, "/files")
        page.get_by_label("Files to upload").set_input_files(folder / "large")
        wait("half of the upload", lambda: re.search(r"[3-9]\d %", page.text_content("#upload")) and held, 5 * PATIENCE)
        node.kill()
        held[0].continue_()
        expect(page.locator("#upload")).to_contain_text("trying again")
        node.start()
        expect(page.get_by_role("link", name="large")).to_be_visible(timeout=10_000 * PATIENCE)
        files = Files(node)
        assert offsets == sorted(offsets)
        assert digest.hexdigest() in files.finish(files.act("digest-file", {"path": "/large"}))


@pytest.mark.any_engine
def test_an_upload_through_a_follower_outlasts_the_leader(folder):
    with FilesCluster(folder, fails_over=True).start() as cluster:
        cluster.wait_for_disks()
        leader, files, content = cluster.leader(), Files(cluster.followers()[0]), random.randbytes(3 << 20)
        files.create("/shared")
        upload = files.send("POST", "/api/v1/files/uploads", {"path": "/shared/a", "size": len(content)})["upload"]
        files.send("PATCH", f"/files/uploads/{upload}?offset=0", content[:2_000_000])
        leader.kill()
        wait("the next leader", lambda: files.get("/files", status=None).status == 200)
        assert files.send("PATCH", f"/files/uploads/{upload}")["offset"] == 2_000_000
        files.send("PATCH", f"/files/uploads/{upload}?offset=0", b"again", status=409)
        files.send("PATCH", f"/files/uploads/{upload}?offset=2000000", content[2_000_000:])

        files = Files(cluster.followers()[0])
        files.finish(files.act("delete-folder", {"path": "/shared"}, _confirmation="shared"))
        files.finish(files.act("restore-folder", {"path": "/shared"}))
        assert files.content("/shared/a") == content


def test_a_file_shows_its_events_and_the_disk_that_it_lacks(folder):
    with FilesNode.with_disks(folder, 3, POLICY).start() as node:
        assert Files(node).upload("/", {"a": random.randbytes(100_000)}).rows[0][-1] == "whole"
        node.stop()
        shutil.rmtree(folder / "d1")
        (folder / "d1").touch()
        files = Files(node.start())
        assert files.get("/files").rows[0][-2:] == ["2+1", "degraded"]
        text = files.get(at("/a")).text
        assert "d1 unavailable" in text and "InodeCreated" in text and "ContentWritten" in text


def test_a_folder_in_postgres_is_sorted_and_searched_alike(folder):
    with Postgres(folder / "postgres") as postgres:
        store = {"projections.store": "postgres", "projections.postgres.connection": postgres.address}
        with FilesNode.with_disks(folder / "node", 3, POLICY | store).start() as node:
            check_orders_and_search(Files(node))


def test_a_large_folder_is_paged_and_searched(folder, long):
    port, count = free_port(), 100_000 if long else 2000
    with FilesNode.with_disks(folder, 3, POLICY | {"files.http.listen": f"127.0.0.1:{port}"}).start() as node:
        credentials = base64.b64encode(f"local:{node.key('local')}".encode())
        request = b"MKCOL /n%05d HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic %s\r\nConnection: %s\r\n\r\n"

        def create_hundred(first):
            with socket.create_connection(("127.0.0.1", port), PATIENCE) as connection, connection.makefile("rb") as responses:
                ends = [b"keep-alive"] * 99 + [b"close"]
                connection.sendall(b"".join(request % (number, credentials, end) for number, end in enumerate(ends, first)))
                return responses.read().count(b" 201 ")

        with ThreadPoolExecutor(64) as pool:
            assert sum(pool.map(create_hundred, range(0, count, 100))) == count
        files = Files(node)
        first = files.get("/files")
        assert f"100 of {count:,}" in first.text
        assert files.get(next(link for link in first.links if "cursor=" in link)).rows[0][0] == "n00100/"
        assert files.names("/", order="-size")[0] == f"n{count - 1:05}/"
        assert files.names("/", q="N0154") == [f"n0154{digit}/" for digit in range(10)]


def test_an_upload_whose_content_was_deleted_is_not_complete(files):
    def upload(content):
        name = files.send("POST", "/api/v1/files/uploads", {"path": "/staged", "size": 4, "replaces": True})["upload"]
        files.send("PATCH", f"/files/uploads/{name}?offset=0", content)
        return name

    whole, half = upload(b"full"), upload(b"ha")
    files.send("DELETE", f"/api/v1/files?file=/.uploads/{half}.data")
    files.send("PATCH", f"/files/uploads/{half}", status=404)
    files.send("DELETE", "/api/v1/files?file=/staged")
    assert files.send("PATCH", f"/files/uploads/{whole}")["offset"] == 4


def test_no_operation_follows_a_symbolic_link(folder):
    node = FilesNode.with_disks(folder, 3, POLICY).start()
    files = Files(node)
    files.upload("/private/folder", {"secret": b"secret"})
    files.upload("/", {"planted": b"", "deleted": b""})
    files.send("DELETE", "/api/v1/files?file=/deleted")
    with FilesClient(node, "local") as client:
        client.Symlink(parent=1, name=b"link", target=b"private")
    for method, target, body in [
        ("GET", "/directory?path=/link/folder", None),
        ("GET", "/content?file=/link/folder/secret", None),
        ("GET", "/archive?path=/link/folder", None),
        ("DELETE", "?file=/link/folder/secret", None),
        ("POST", "/directory", {"path": "/link/new"}),
        ("POST", "/rename", {"path": "/link/folder", "destination": "/stolen"}),
        ("POST", "/rename", {"path": "/planted", "destination": "/link/planted"}),
        ("POST", f"/deleted/{node.objects('restore')[0]['file_id']}/restoration", {"destination": "/link/planted"}),
    ]:
        assert "is a symbolic link" in files.send(method, f"/api/v1/files{target}", body, status=None).get("detail", ""), target
    assert "is a symbolic link" in files.upload("/link", {"planted": b""}, status=None).text
    files.send("DELETE", "/api/v1/files?file=/link")
    assert node.paths() == ["/planted", "/private/folder/secret"]
    node.stop()

"""The file system over HTTP, with litmus, rclone, curl and tus's client, and with hostile requests."""

import base64
import concurrent.futures
import email
import http.client
import json
import os
import random
import re
import xml.etree.ElementTree as ElementTree

import pytest
from tusclient.client import TusClient

from ..harness import PATIENCE, free_port, run, wait
from ..harness.certificates import self_sign
from ..harness.clock import Clock
from .files_node import FilesNode, read, write

FILE_BYTES_MAXIMUM = 8 << 20
USERS = {"admin": "role=admin", "ann": "uid=1000", "bob": "uid=1001", "reader": "uid=1000\nrole=readonly", "gone": "uid=1002"}
KEYS = {name: random.Random(name).randbytes(32).hex() for name in USERS}
# Several stripes, and more than the server holds at once.
CONTENT = random.Random(1).randbytes((2 << 20) + 12345)
TUS = {"Tus-Resumable": "1.0.0"}
PART = {**TUS, "Content-Type": "application/offset+octet-stream"}
LOCK = "<lockinfo xmlns='DAV:'><lockscope><{}/></lockscope><locktype><write/></locktype><owner>{}</owner></lockinfo>"
EXCLUSIVE = LOCK.format("exclusive", "test")


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def credentials(user):
    return {"Authorization": "Basic " + encoded(f"{user}:{KEYS[user]}")} if user else {}


class Client:
    """Requests to the HTTP port of a node, each on a connection of its own."""

    def __init__(self, port):
        self.port = port

    def url(self, path):
        return f"http://127.0.0.1:{self.port}{path}"

    def connect(self):
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)

    def request(self, status, method, path, body=None, fields=None, user="admin"):
        """Returns the response with its `body`. A `status` of None accepts any."""
        connection = self.connect()
        connection.request(
            method, path, body.encode() if isinstance(body, str) else body, {**credentials(user), **(fields or {})}
        )
        response = connection.getresponse()
        response.body = response.read()
        connection.close()
        assert status in (None, response.status), (
            f"{method} {path[:80]}: {response.status} instead of {status}: {response.body[:300]}"
        )
        return response

    def begin(self, method, path, length, fields=None):
        """Sends the head of a request, and returns its connection when the server reads the body."""
        connection = self.connect()
        connection.request(
            method, path, None, {**credentials("admin"), "Content-Length": length, "Expect": "100-continue", **(fields or {})}
        )
        interim = b""
        while not interim.endswith(b"\r\n\r\n"):
            interim += connection.sock.recv(1) or b"closed\r\n\r\n"
        assert interim[:12] == b"HTTP/1.1 100"
        return connection

    def get(self, path, user="admin"):
        return self.request(200, "GET", path, user=user).body

    def names(self, path):
        return sorted(entry["name"] for entry in json.loads(self.get(f"{path}?format=json"))["entries"])

    def properties(self, path, body=None, depth="0", user="admin"):
        return ElementTree.fromstring(self.request(207, "PROPFIND", path, body, {"Depth": depth}, user).body)

    def patch(self, path, properties, user="admin"):
        """Sets properties, and returns the statuses."""
        change = f"<D:set><D:prop xml:lang='de'>{properties}</D:prop></D:set>"
        body = f"<D:propertyupdate xmlns:D='DAV:' xmlns:x='urn:x'>{change}</D:propertyupdate>"
        return re.findall(r"HTTP/1.1 (\d+)", self.request(207, "PROPPATCH", path, body, user=user).body.decode())

    def create_upload(self, path, length, fields=None, user="admin"):
        return self.request(201, "POST", path, None, {**TUS, "Upload-Length": length, **(fields or {})}, user).headers["Location"]

    def offset(self, upload):
        return int(self.request(200, "HEAD", upload, None, TUS).headers["Upload-Offset"])


@pytest.fixture
def client():
    return Client(free_port())


@pytest.fixture(autouse=True)
def node(folder, client, has_passed):
    settings = {
        "files.data_chunks": 2,
        "files.parity_chunks": 1,
        "files.file_size_maximum": FILE_BYTES_MAXIMUM,
        "files.http.listen": f"127.0.0.1:{client.port}",
        "listeners.transfer_timeout": "300s",
    }
    node = FilesNode.with_disks(folder, 3, settings)
    for name, properties in USERS.items():
        node.add_user(name, KEYS[name], properties)
    yield node.start()
    if has_passed():
        node.stop()


def staged(node):
    """The files of the staging directory, which HTTP does not show."""
    return [path for path in node.paths() if path.startswith("/.uploads/")]


def test_litmus_passes_all_suites(client, folder):
    output = run(["litmus", client.url("/"), "admin", KEYS["admin"]], cwd=folder, errors="replace").stdout
    assert re.findall(r"summary for `(\w+)'.* 0 failed", output) == ["basic", "copymove", "props", "locks", "http"]
    assert "WARNING" not in output and "SKIPPED" not in output, output


def test_rclone_copies_syncs_moves_and_purges(client, folder):
    source = f"{folder}/source"
    files = {
        "large": CONTENT,
        "empty": b"",
        "a b/100% & <more>?#.txt": b"one",
        "a b/\u00e9/\u65e5\u672c": b"two",
        "old": b"three",
    }
    for name, content in files.items():
        write(f"{source}/{name}", content)
    environment = {
        "RCLONE_CONFIG": f"{folder}/rclone.conf",
        "RCLONE_RETRIES": "1",
        "RCLONE_LOW_LEVEL_RETRIES": "1",
        "RCLONE_WEBDAV_URL": client.url("/"),
        "RCLONE_WEBDAV_USER": "admin",
        "RCLONE_WEBDAV_VENDOR": "owncloud",
        "HOME": folder,
    }

    def command(*arguments):
        return run(["rclone", *arguments], env=environment).stdout

    environment["RCLONE_WEBDAV_PASS"] = command("obscure", KEYS["admin"]).strip()
    command("copy", source, ":webdav:rclone")
    for seconds, verb in ((1_000_000_000, "copy"), (1_000_000_060, "sync")):
        # A second run must notice changes that keep the size.
        for name in ("large", "old"):
            os.utime(write(f"{source}/{name}", random.randbytes(len(files[name]))), (seconds, seconds))
        command(verb, source, ":webdav:rclone")
        command("check", "--download", source, ":webdav:rclone")
    assert client.request(200, "HEAD", "/rclone/large").headers["Last-Modified"] == "Sun, 09 Sep 2001 01:47:40 GMT"
    client.request(400, "PUT", "/rclone/old", b"new", {"X-OC-Mtime": "yesterday"})
    os.remove(f"{source}/old")
    command("sync", source, ":webdav:rclone")
    command("move", ":webdav:rclone", ":webdav:moved")
    command("check", "--download", source, ":webdav:moved")
    assert json.loads(command("about", "--json", ":webdav:"))["free"] > 0
    command("purge", ":webdav:moved")
    client.request(404, "GET", "/moved/")


@pytest.mark.basic
def test_downloads_honour_ranges_and_conditions(client):
    tag = client.request(201, "PUT", "/file.html", CONTENT).headers["ETag"]
    fields = client.request(200, "HEAD", "/file.html").headers
    assert [
        fields[name] for name in ("ETag", "Content-Length", "Content-Type", "Content-Security-Policy", "X-Content-Type-Options")
    ] == [tag, str(len(CONTENT)), "text/html; charset=utf-8", "sandbox", "nosniff"]
    date, past = fields["Last-Modified"], "Sun, 06 Nov 1994 08:49:37 GMT"
    for status, conditions, content in [
        (200, {}, CONTENT),
        (206, {"Range": "bytes=1048570-1048590"}, CONTENT[1048570:1048591]),
        (206, {"Range": "bytes=-5"}, CONTENT[-5:]),
        (206, {"Range": "bytes=0-0", "If-Range": tag}, CONTENT[:1]),
        (200, {"Range": "bytes=0-0", "If-Range": '"other"'}, CONTENT),
        (416, {"Range": f"bytes={len(CONTENT)}-"}, None),
        (304, {"If-None-Match": tag}, b""),
        (304, {"If-Modified-Since": date}, b""),
        (412, {"If-Match": '"other"'}, None),
        (412, {"If-Unmodified-Since": past}, None),
    ]:
        assert content in (None, client.request(status, "GET", "/file.html", None, conditions).body), conditions
    response = client.request(206, "GET", "/file.html", None, {"Range": "bytes=5-9,2000000-2000003"})
    parts = email.message_from_bytes(
        f"Content-Type: {response.headers['Content-Type']}\r\n\r\n".encode() + response.body
    ).get_payload()
    assert [part.get_payload(decode=True) for part in parts] == [CONTENT[5:10], CONTENT[2000000:2000004]]


def test_put_replaces_a_file_atomically(node, client):
    tag = client.request(201, "PUT", "/put", "old", {"If-None-Match": "*"}).headers["ETag"]
    assert client.patch("/put", "<x:kept/>") == ["200"]
    client.request(412, "PUT", "/put", "no", {"If-None-Match": "*"})
    client.request(412, "DELETE", "/put", None, {"If-Match": '"other"'})
    client.request(400, "PUT", "/put", "no", {"Content-Range": "bytes 0-1/5"})
    client.request(415, "PUT", "/put", "no", {"Content-Encoding": "gzip"})
    client.request(413, "PUT", "/put", None, {"Content-Length": FILE_BYTES_MAXIMUM + 1})
    # All have passed the condition before any has sent its content.
    writers = [client.begin("PUT", "/put", 1, {"If-Match": tag}) for _ in range(4)]
    assert client.get("/put") == b"old"
    for number, writer in enumerate(writers):
        writer.send(b"%d" % number)
    statuses = [writer.getresponse().status for writer in writers]
    assert sorted(statuses) == [204, 412, 412, 412]
    winner = b"%d" % statuses.index(204)
    assert client.properties("/put").find(".//{urn:x}kept") is not None
    interrupted = client.begin("PUT", "/put", len(CONTENT))
    interrupted.send(CONTENT[:-1])
    interrupted.close()
    wait("the removal of refused and interrupted files", lambda: not any(name.endswith(".data") for name in staged(node)))
    assert client.get("/put") == winner
    versions = [winner] + [bytes([number]) * 5000 for number in range(8)]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        writer = pool.submit(lambda: [client.request(204, "PUT", "/put", version) for version in versions])
        while not writer.done():
            assert client.get("/put") in versions
        writer.result()
    assert client.get("/put") == versions[-1]


def test_listings_are_paged_and_escaped(client):
    client.request(201, "MKCOL", "/list")
    # Two normalizations of one letter are two names.
    for name in ["%3Cscript%3E", "%C3%A9", "e%CC%81", "%01%0A", "n" * 255]:
        client.request(201, "MKCOL", f"/list/{name}")
    client.request(201, "PUT", "/list/file", "abc")
    entries, after = [], "0"
    while after:
        page = json.loads(client.request(200, "GET", f"/list/?limit=2&after={after}", None, {"Accept": "application/json"}).body)
        assert len(page["entries"]) == 2
        entries, after = entries + page["entries"], page["next"]
    assert [entry["name"] for entry in entries] == ["<script>", "\u00e9", "e\u0301", "\x01\n", "n" * 255, "file"]
    assert (entries[0]["type"], entries[5]["type"], entries[5]["size"]) == ("directory", "file", 3)
    page = client.get("/list?limit=5").decode()
    assert "<script>" not in page and '<a href="/list/%3Cscript%3E/">&lt;script&gt;/</a>' in page and 'rel="next"' in page, page
    assert len(client.properties("/list", depth="1")) == 7
    for query in ["limit=0", "limit=10001", "after=-1", "after=x"]:
        client.request(400, "GET", f"/list/?{query}")
    client.get("/list/?limit=10000")
    client.request(403, "PROPFIND", "/list", None, {"Depth": "infinity"})
    assert ".uploads" not in client.names("/")


def test_large_directory_is_listed_and_deleted(client):
    # More than the server reads at once.
    client.request(201, "MKCOL", "/many")
    for number in range(260):
        client.request(201, "MKCOL", f"/many/{number}")
    assert len({response.findtext("{DAV:}href") for response in client.properties("/many", depth="1")}) == 261
    client.request(204, "DELETE", "/many")


def test_properties_are_limited_and_copied_exactly(client):
    client.request(201, "PUT", "/described", "")
    assert client.patch("/described", "<x:a x:b='1&#10;\"'>t&#13;<c xmlns=''>&lt;</c>u</x:a>") == ["200"]
    assert client.patch("/described", "<x:a/><D:getetag/>") == ["403", "424"]
    assert client.patch("/described", f"<x:a>{'a' * 65536}</x:a>") == ["507"]
    many = "".join(f"<p{number}/>" for number in range(3800))
    language = f"<propertyupdate xmlns='DAV:' xml:lang='{'a' * 90_000}'><set><prop>{many}</prop></set></propertyupdate>"
    client.request(400, "PROPPATCH", "/described", language)
    client.request(201, "COPY", "/described", None, {"Destination": "/copied"})
    value = client.properties("/copied").find(".//{urn:x}a")
    assert (value.attrib, value.text, value[0].tag, value[0].text, value[0].tail) == (
        {"{urn:x}b": '1\n"', "{http://www.w3.org/XML/1998/namespace}lang": "de"},
        "t\r",
        "c",
        "<",
        "u",
    )


def test_locks_protect_files_until_they_expire(client):
    client.request(201, "MKCOL", "/locked")
    client.request(201, "PUT", "/other", "")
    token = client.request(201, "LOCK", "/locked/file", EXCLUSIVE, {"Timeout": "Infinite"}).headers["Lock-Token"]
    assert int(client.properties("/locked/file").findtext(".//{DAV:}timeout").removeprefix("Second-")) <= 3600
    client.request(423, "DELETE", "/locked")
    client.request(423, "MOVE", "/locked", None, {"Destination": "/away"})
    client.request(423, "MOVE", "/other", None, {"Destination": "/locked/file"})
    client.request(423, "LOCK", "/locked", EXCLUSIVE)
    client.request(423, "POST", "/locked/file", None, {**TUS, "Upload-Length": 1})
    client.request(403, "UNLOCK", "/locked/file", None, {"Lock-Token": token}, "bob")
    client.request(204, "DELETE", "/locked", None, {"If": f"</locked/file> ({token})"})
    client.request(201, "MKCOL", "/locked")
    writer = client.begin("PUT", "/locked/file", 1)
    token = client.request(200, "LOCK", "/locked", EXCLUSIVE, {"Depth": "0"}).headers["Lock-Token"]
    writer.send(b"x")
    assert writer.getresponse().status == 423
    client.request(200, "LOCK", "/locked", None, {"If": f"({token})", "Timeout": "Second-1"})
    wait("the end of a lock", lambda: client.request(None, "PUT", "/locked/file", "").status == 201)
    client.request(400, "LOCK", "/other", LOCK.format("shared", "o" * 2048))


def test_tus_upload_resumes_after_a_crash_and_a_broken_connection(node, client, folder):
    client.request(201, "MKCOL", "/tus")
    write(folder / "content", CONTENT)
    tus = TusClient(client.url("/tus/"), headers=credentials("admin"))
    uploader = tus.uploader(f"{folder}/content", chunk_size=300_000, metadata={"filename": "large \u00e9"})
    uploader.upload(stop_at=600_000)
    upload = uploader.url.removeprefix(client.url(""))
    assert client.names("/tus") == []
    client.request(201, "PUT", "/acknowledged", "durable")
    crashed = client.begin("PUT", "/acknowledged", 10)
    node.kill()
    crashed.close()
    node.start()
    assert client.get("/acknowledged") == b"durable"
    wait(
        "the removal of an interrupted PUT",
        lambda: [name for name in staged(node) if name.endswith(".data")] == [f"{upload}.data"],
    )
    assert client.offset(upload) == 600_000
    # A broken connection keeps what it has delivered, and a stalled one does not hold up the next.
    broken = client.begin("PATCH", upload, 1000, {**PART, "Upload-Offset": 600_000})
    broken.send(CONTENT[600_000:600_500])
    broken.close()
    wait("the delivered part", lambda: client.offset(upload) == 600_500)
    stalled = client.begin("PATCH", upload, 1, {**PART, "Upload-Offset": 600_500})
    tus.uploader(f"{folder}/content", url=client.url(upload), chunk_size=1_200_000).upload()
    stalled.send(b"x")
    assert stalled.getresponse().status == 409
    assert client.get("/tus/large%20%C3%A9") == CONTENT
    assert client.offset(upload) == len(CONTENT)


def test_invalid_tus_requests_are_refused(client):
    client.request(201, "MKCOL", "/tus")
    client.create_upload("/tus/empty", 0)
    assert client.get("/tus/empty") == b""
    upload = client.create_upload("/tus/new", 2, {"If-None-Match": "*"})
    for status, body, fields in [
        (409, "a", {"Upload-Offset": 1}),
        (400, "a", {"Upload-Offset": "+0"}),
        (413, "abc", {}),
        (413, iter([b"abc"]), {}),
        (415, "a", {"Content-Type": "text/plain"}),
        (412, "a", {"Tus-Resumable": "0.2.2"}),
    ]:
        assert (
            client.request(status, "PATCH", upload, body, {**PART, "Upload-Offset": 0, **fields}).headers["Tus-Resumable"]
            == "1.0.0"
        )
    for method in ["HEAD", "PATCH", "DELETE"]:
        client.request(404, method, upload, None, {**PART, "Upload-Offset": 0}, "bob")
    assert client.request(204, "PATCH", upload, "a", {**PART, "Upload-Offset": 0}).headers["Upload-Expires"]
    client.request(201, "PUT", "/tus/new", "first")
    client.request(412, "PATCH", upload, "b", {**PART, "Upload-Offset": 1})
    client.request(412, "HEAD", upload, None, TUS)
    assert client.get("/tus/new") == b"first"
    client.request(204, "DELETE", upload, None, TUS)
    client.request(404, "HEAD", upload, None, TUS)
    for status, path, fields in [
        (400, "/tus/", {}),
        (400, "/tus/", {"Upload-Metadata": "filename " + encoded("../x")}),
        (400, "/tus/x", {"Upload-Length": -1}),
        (413, "/tus/x", {"Upload-Length": FILE_BYTES_MAXIMUM + 1}),
        (403, "/", {"Upload-Metadata": "filename " + encoded(".uploads")}),
        (409, "/none/x", {}),
    ]:
        client.request(status, "POST", path, None, {**TUS, "Upload-Length": 1, **fields})


def test_requests_need_valid_credentials(client):
    for field in [
        "",
        "Basic",
        "Basic !",
        "Bearer x",
        *(
            "Basic " + encoded(pair)
            for pair in [
                "ann",
                "ann:",
                f"ann:{KEYS['bob']}",
                f"ann:{KEYS['ann'][:-2]}",
                f"ann:{KEYS['ann']}00",
                f"nobody:{KEYS['ann']}",
            ]
        ),
    ]:
        assert client.request(401, "GET", "/", None, {"Authorization": field}).headers["WWW-Authenticate"].startswith("Basic")
    client.request(401, "PROPFIND", "/", user=None)


@pytest.mark.basic
def test_users_cannot_change_the_files_of_others(client):
    client.request(201, "MKCOL", "/root")
    client.request(201, "PUT", "/root/file", "root's")
    assert client.get("/root/file", "ann") == b"root's"
    changes = [
        ("PUT", "/root/file", "x", {}),
        ("PUT", "/root/new", "x", {}),
        ("DELETE", "/root/file", None, {}),
        ("DELETE", "/root", None, {}),
        ("MKCOL", "/root/new", None, {}),
        ("LOCK", "/root/file", EXCLUSIVE, {}),
        ("LOCK", "/root/new", EXCLUSIVE, {}),
        ("COPY", "/root/file", None, {"Destination": "/root/new"}),
        ("MOVE", "/root/file", None, {"Destination": "/root/new"}),
        ("POST", "/root/file", None, {**TUS, "Upload-Length": 1}),
        ("PROPPATCH", "/root/file", "<propertyupdate xmlns='DAV:'><set><prop><a/></prop></set></propertyupdate>", {}),
    ]
    for change in changes:
        client.request(403, *change, "ann")
    assert (client.names("/root"), client.get("/root/file")) == (["file"], b"root's")


def test_removed_user_is_refused(node, client):
    client.get("/", "gone")
    os.remove(node.data / "identities/gone.psk")
    wait("the refusal of a removed user", lambda: client.request(None, "GET", "/", user="gone").status == 401)


@pytest.mark.needs("root", "fuse")
def test_owners_modes_links_and_policies_from_a_mount_are_respected(node, client, folder):
    mount = f"{folder}/mount"
    os.mkdir(mount)
    node.stop()
    node.run("cluster", "policy", "set", "/shared", "--data-chunks=1", "--parity-chunks=1", "--stripe", "64KiB")
    node.settings["files.mounts"] = [mount]
    node.start()

    def status(path):
        found = os.lstat(mount + path)
        return found.st_uid, found.st_gid, found.st_mode & 0o7777

    for name, user, group, mode in [("ann", 1000, 1000, 0o700), ("shared", 0, 50, 0o3777)]:
        os.mkdir(f"{mount}/{name}")
        os.chown(f"{mount}/{name}", user, group)
        os.chmod(f"{mount}/{name}", mode)
    client.request(201, "PUT", "/ann/file", "ann's", user="ann")
    client.request(201, "PUT", "/shared/file", "ann's", user="ann")
    assert [status("/ann/file"), status("/shared/file")] == [(1000, 1000, 0o644), (1000, 50, 0o644)]
    assert os.getxattr(f"{mount}/shared/file", "user.wormfs.policy") == b"1+1/65536"
    assert client.get("/ann/file", "reader") == b"ann's"
    for method in ["PUT", "POST", "DELETE", "MKCOL", "COPY", "MOVE", "PROPPATCH", "LOCK", "UNLOCK"]:
        client.request(403, method, "/ann/file", None, {"Destination": "/ann/new"}, "reader")
    assert client.patch("/shared/file", "<x:secret/>", "ann") == ["200"]
    os.chmod(f"{mount}/shared/file", 0o4600)
    client.request(204, "PUT", "/shared/file", "new")
    # The kernel shows the replaced file until the node's notification has reached it.
    wait("the new file in the mount", lambda: os.path.getsize(f"{mount}/shared/file") == len("new"))
    assert status("/shared/file") == (1000, 50, 0o600)
    assert client.properties("/shared/file", user="bob").find(".//{urn:x}secret") is None
    client.request(201, "PUT", "/shared/bob", "bob's", user="bob")
    for method, path, destination in [
        ("GET", "/ann/", ""),
        ("GET", "/ann/file", ""),
        ("GET", "/ann/none", ""),
        ("PROPFIND", "/ann", ""),
        ("GET", "/shared/file", ""),
        ("PUT", "/shared/file", ""),
        ("DELETE", "/shared/file", ""),
        ("COPY", "/shared/file", "/shared/new"),
        ("COPY", "/ann", "/shared/new"),
        ("COPY", "/shared/bob", "/shared/file"),
        ("MOVE", "/shared/bob", "/shared/file"),
        ("MOVE", "/shared/bob", "/ann/new"),
    ]:
        client.request(403, method, path, None, {"Destination": destination, "Depth": "0" if method == "COPY" else "1"}, "bob")
    token = client.request(200, "LOCK", "/shared/bob", EXCLUSIVE, user="bob").headers["Lock-Token"]
    client.request(423, "PUT", "/shared/bob", "", {"If": f"({token})"})

    client.request(201, "MKCOL", "/ann/tree", user="ann")
    os.mkdir(f"{mount}/ann/tree/root", 0o700)
    os.symlink("/ann/file", f"{mount}/ann/tree/link")
    for name in [b"root/file", b"\xff"]:
        open(f"{mount}/ann/tree/".encode() + name, "w").close()
    client.request(403, "GET", "/ann/tree/link")
    assert (client.names("/ann/tree"), len(client.properties("/ann/tree", depth="1"))) == (["link", "root"], 2)
    for method, failed in [("COPY", "/ann/copy/root/"), ("DELETE", "/ann/tree/root/")]:
        result = ElementTree.fromstring(client.request(207, method, "/ann/tree", None, {"Destination": "/ann/copy"}, "ann").body)
        assert [[part.text for part in response] for response in result] == [[failed, "HTTP/1.1 403 Forbidden"]]
    assert (client.names("/ann/tree"), sorted(os.listdir(f"{mount}/ann/copy".encode()))) == (["root"], [b"link", b"\xff"])

    open(f"{mount}/database", "w").close()
    os.setxattr(f"{mount}/database", "user.wormfs.policy", b"1+2/65536")
    os.setxattr(f"{mount}/database", "user.webdav.properties", b"<malformed")
    client.request(204, "PUT", "/database", "content")
    client.properties("/database")
    wait("the new file in the mount", lambda: os.path.getsize(f"{mount}/database") == 7)
    assert os.getxattr(f"{mount}/database", "user.wormfs.policy") == b"1+2/65536"


def test_hostile_paths_and_bodies_are_refused(client):
    client.request(201, "MKCOL", "/h")
    for path in ["/..", "/h/../h", "/h/%2e%2E/h", "/h/.", "/h%00", "/h%2Fx", "/%", "/%ff", "/%c0%af"]:
        client.request(400, "PUT", path, "x")
        client.request(400, "COPY", "/h", None, {"Destination": path})
    for path in ["/" + "n" * 256, "/n" * 257, ("/" + "n" * 255) * 16]:
        client.request(414, "GET", path)
    for status, destination in [
        (403, "/h"),
        (403, "/h/in"),
        (403, "/"),
        (403, "/.uploads/x"),
        (502, "http://example.com/x"),
        (400, "x"),
    ]:
        client.request(status, "MOVE", "/h", None, {"Destination": destination})
    for method, path in [("DELETE", "/"), ("GET", "/.uploads/"), ("DELETE", "//%2Euploads"), ("PUT", "/.uploads/x")]:
        client.request(403, method, path)
    client.request(403, "COPY", "/.uploads", None, {"Destination": "/x"})
    entities = "".join(f"<!ENTITY e{level + 1} '{f'&e{level};' * 10}'>" for level in range(9))
    for body in [
        f"<!DOCTYPE a [<!ENTITY e0 'x'>{entities}]><propfind xmlns='DAV:'><prop><a>&e9;</a></prop></propfind>",
        "<!DOCTYPE a [<!ENTITY e SYSTEM 'file:///etc/passwd'>]><propfind xmlns='DAV:'><prop><a>&e;</a></prop></propfind>",
        "<a>" * 10_000,
        f"<propfind xmlns='DAV:'><prop>{'<a/>' * 5000}</prop></propfind>",
        b"\xff\0",
    ]:
        client.request(400, "PROPFIND", "/h", body, {"Depth": "0"})
    client.request(413, "PROPFIND", "/h", None, {"Content-Length": (128 << 10) + 1})
    client.request(400, "GET", "/h", None, {"If": "(<a>"})
    client.request(405, "TRACE", "/h")


@pytest.mark.basic
def test_curl_uploads_and_resumes_a_download_over_tls(node, client, folder):
    node.stop()
    key, certificate, copy = (folder / name for name in ("key.pem", "certificate.pem", "copy"))
    self_sign(certificate, key, "test", "IP:127.0.0.1")
    node.settings |= {"tls": [{"ports": ["webdav"], "key_file": key, "certificate_file": certificate}]}
    node.start()
    url = f"https://127.0.0.1:{client.port}/curl"
    curl = ["curl", "-fsS", "--noproxy", "*", "--cacert", certificate, "-u", f"admin:{KEYS['admin']}", url]
    write(copy, CONTENT)
    assert run([*curl, "-T", copy, "-w", "%{http_version} %{http_code}"]).stdout == "2 201"
    os.truncate(copy, 100_000)
    run([*curl, "-C", "-", "-o", copy])
    assert read(copy) == CONTENT


def test_abandoned_uploads_expire(node, client, folder):
    client.create_upload("/abandoned", 10)
    assert staged(node)
    # A finished upload leaves a record too, so that its client can still request the offset.
    client.request(204, "PATCH", client.create_upload("/finished", 1), "f", {**PART, "Upload-Offset": 0})
    node.stop()
    clock = Clock(folder)
    clock.control()
    clock.advance(25 * 3600)
    node.start(env=clock.environment)
    wait("the expiry of uploads", lambda: not staged(node))

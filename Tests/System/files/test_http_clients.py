"""The file system over HTTP, with litmus, rclone, curl and tus's client, and with hostile requests.

Usage: http_clients.py PROGRAM [CHECK...]
"""

import base64
import email
import http.client
import json
import os
import random
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import xml.etree.ElementTree as ElementTree

from tusclient.client import TusClient

from files_node import free_port, wait

PATIENCE_SECONDS = 300
FILE_BYTES_MAXIMUM = 8 << 20
USERS = {"admin": "role=admin", "ann": "uid=1000", "bob": "uid=1001", "reader": "uid=1000\nrole=readonly", "gone": "uid=1002"}
KEYS = {name: random.Random(name).randbytes(32).hex() for name in USERS}
# Several stripes, and more than the server holds at once.
CONTENT = random.Random(1).randbytes((2 << 20) + 12345)
TUS = {"Tus-Resumable": "1.0.0"}
PART = {**TUS, "Content-Type": "application/offset+octet-stream"}
LOCK = "<lockinfo xmlns='DAV:'><lockscope><{}/></lockscope><locktype><write/></locktype><owner>{}</owner></lockinfo>"
EXCLUSIVE = LOCK.format("exclusive", "test")


def equal(actual, expected):
    assert actual == expected, f"{repr(actual)[:500]} instead of {repr(expected)[:500]}"


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def credentials(user):
    return {"Authorization": "Basic " + encoded(f"{user}:{KEYS[user]}")} if user else {}


def run(*command, **options):
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=PATIENCE_SECONDS, **options)
    assert result.returncode == 0, f"{command[0]} failed:\n{(result.stdout + result.stderr).decode(errors='replace')[-6000:]}"
    return result.stdout


class Node:
    """The node under test, with three disks."""

    def __init__(self, program, folder):
        self.program, self.folder, self.process, self.port, self.api = program, folder, None, None, None
        self.disks = "files.disks={%s}" % ", ".join(f"{name}: {{path: {folder}/{name}, min_free: 0}}" for name in "abc")
        os.makedirs(f"{folder}/data/identities")
        for name, lines in USERS.items():
            with open(f"{folder}/data/identities/{name}.psk", "w", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
                file.write(f"{KEYS[name]}\n{lines}\n")

    def start(self, *extra):
        self.port, self.api = free_port(), f"127.0.0.1:{free_port()}"
        settings = [
            f"admin.listen=unix:{self.folder}/admin", self.disks, "files.data_chunks=2", "files.parity_chunks=1",
            f"files.listen={self.api}", f"files.http.listen=127.0.0.1:{self.port}",
            f"files.file_size_maximum={FILE_BYTES_MAXIMUM}", "files.http.timeouts.head=300s", "files.http.timeouts.body=300s", *extra]
        command = [self.program, "serve", "--data", f"{self.folder}/data", *(word for text in settings for word in ("--set", text))]
        with open(f"{self.folder}/log", "ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait("the node", self.is_listening)

    def is_listening(self):
        assert self.process.poll() is None, "the node ended"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.process.terminate()
        equal(self.process.wait(PATIENCE_SECONDS), 0)

    def url(self, path):
        return f"http://127.0.0.1:{self.port}{path}"

    def connect(self):
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE_SECONDS)

    def request(self, status, method, path, body=None, fields=None, user="admin"):
        """Returns the response with its `body`. A `status` of None accepts any."""
        connection = self.connect()
        connection.request(method, path, body.encode() if isinstance(body, str) else body, {**credentials(user), **(fields or {})})
        response = connection.getresponse()
        response.body = response.read()
        connection.close()
        assert status in (None, response.status), f"{method} {path[:80]}: {response.status} instead of {status}: {response.body[:300]}"
        return response

    def begin(self, method, path, length, fields=None):
        """Sends the head of a request, and returns its connection when the server reads the body."""
        connection = self.connect()
        connection.request(method, path, None, {**credentials("admin"), "Content-Length": length, "Expect": "100-continue", **(fields or {})})
        interim = b""
        while not interim.endswith(b"\r\n\r\n"):
            interim += connection.sock.recv(1) or b"closed\r\n\r\n"
        equal(interim[:12], b"HTTP/1.1 100")
        return connection

    def get(self, path, user="admin"):
        return self.request(200, "GET", path, user=user).body

    def names(self, path):
        return sorted(entry["name"] for entry in json.loads(self.get(f"{path}?format=json"))["entries"])

    def properties(self, path, body=None, depth="0", user="admin"):
        return ElementTree.fromstring(self.request(207, "PROPFIND", path, body, {"Depth": depth}, user).body)

    def patch(self, path, properties, user="admin"):
        """Sets properties, and returns the statuses."""
        body = f"<D:propertyupdate xmlns:D='DAV:' xmlns:x='urn:x'><D:set><D:prop xml:lang='de'>{properties}</D:prop></D:set></D:propertyupdate>"
        return re.findall(r"HTTP/1.1 (\d+)", self.request(207, "PROPPATCH", path, body, user=user).body.decode())

    def create_upload(self, path, length, fields=None, user="admin"):
        return self.request(201, "POST", path, None, {**TUS, "Upload-Length": length, **(fields or {})}, user).headers["Location"]

    def offset(self, upload):
        return int(self.request(200, "HEAD", upload, None, TUS).headers["Upload-Offset"])

    def staged(self):
        """The files of the staging directory, which HTTP does not show."""
        listing = run(self.program, "files", "list", "--json", "--data", f"{self.folder}/data", "--node", self.api)
        return re.findall(r'"(/\.uploads/[^"]+)', listing.decode())


def litmus(node):
    output = run("litmus", node.url("/"), "admin", KEYS["admin"], cwd=node.folder).decode(errors="replace")
    equal(re.findall(r"summary for `(\w+)'.* 0 failed", output), ["basic", "copymove", "props", "locks", "http"])
    assert "WARNING" not in output and "SKIPPED" not in output, output


def rclone(node):
    source = f"{node.folder}/source"
    files = {"large": CONTENT, "empty": b"", "a b/100% & <more>?#.txt": b"one", "a b/\u00e9/\u65e5\u672c": b"two", "old": b"three"}
    for name, content in files.items():
        os.makedirs(os.path.dirname(f"{source}/{name}"), exist_ok=True)
        with open(f"{source}/{name}", "wb") as file:
            file.write(content)
    environment = {
        "PATH": os.environ["PATH"], "RCLONE_CONFIG": f"{node.folder}/rclone.conf", "RCLONE_RETRIES": "1", "RCLONE_LOW_LEVEL_RETRIES": "1",
        "RCLONE_WEBDAV_URL": node.url("/"), "RCLONE_WEBDAV_USER": "admin", "HOME": node.folder}

    def command(*arguments):
        return run("rclone", *arguments, env=environment)

    environment["RCLONE_WEBDAV_PASS"] = command("obscure", KEYS["admin"]).decode().strip()
    command("copy", source, ":webdav:rclone")
    os.remove(f"{source}/old")
    command("sync", source, ":webdav:rclone")
    command("move", ":webdav:rclone", ":webdav:moved")
    command("check", "--download", source, ":webdav:moved")
    assert json.loads(command("about", "--json", ":webdav:"))["free"] > 0
    command("purge", ":webdav:moved")
    node.request(404, "GET", "/moved/")


def downloads(node):
    tag = node.request(201, "PUT", "/file.html", CONTENT).headers["ETag"]
    fields = node.request(200, "HEAD", "/file.html").headers
    equal([fields[name] for name in ("ETag", "Content-Length", "Content-Type", "Content-Security-Policy", "X-Content-Type-Options")],
          [tag, str(len(CONTENT)), "text/html; charset=utf-8", "sandbox", "nosniff"])
    date, past = fields["Last-Modified"], "Sun, 06 Nov 1994 08:49:37 GMT"
    for status, conditions, content in [
        (200, {}, CONTENT), (206, {"Range": "bytes=1048570-1048590"}, CONTENT[1048570:1048591]), (206, {"Range": "bytes=-5"}, CONTENT[-5:]),
        (206, {"Range": "bytes=0-0", "If-Range": tag}, CONTENT[:1]), (200, {"Range": "bytes=0-0", "If-Range": '"other"'}, CONTENT),
        (416, {"Range": f"bytes={len(CONTENT)}-"}, None), (304, {"If-None-Match": tag}, b""), (304, {"If-Modified-Since": date}, b""),
        (412, {"If-Match": '"other"'}, None), (412, {"If-Unmodified-Since": past}, None),
    ]:
        assert content in (None, node.request(status, "GET", "/file.html", None, conditions).body), conditions
    response = node.request(206, "GET", "/file.html", None, {"Range": "bytes=5-9,2000000-2000003"})
    parts = email.message_from_bytes(f"Content-Type: {response.headers['Content-Type']}\r\n\r\n".encode() + response.body).get_payload()
    equal([part.get_payload(decode=True) for part in parts], [CONTENT[5:10], CONTENT[2000000:2000004]])


def replacing(node):
    tag = node.request(201, "PUT", "/put", "old", {"If-None-Match": "*"}).headers["ETag"]
    equal(node.patch("/put", "<x:kept/>"), ["200"])
    node.request(412, "PUT", "/put", "no", {"If-None-Match": "*"})
    node.request(412, "DELETE", "/put", None, {"If-Match": '"other"'})
    node.request(400, "PUT", "/put", "no", {"Content-Range": "bytes 0-1/5"})
    node.request(415, "PUT", "/put", "no", {"Content-Encoding": "gzip"})
    node.request(413, "PUT", "/put", None, {"Content-Length": FILE_BYTES_MAXIMUM + 1})
    # All have passed the condition before any has sent its content.
    writers = [node.begin("PUT", "/put", 1, {"If-Match": tag}) for _ in range(4)]
    equal(node.get("/put"), b"old")
    for number, writer in enumerate(writers):
        writer.send(b"%d" % number)
    statuses = [writer.getresponse().status for writer in writers]
    equal(sorted(statuses), [204, 412, 412, 412])
    winner = b"%d" % statuses.index(204)
    assert node.properties("/put").find(".//{urn:x}kept") is not None
    interrupted = node.begin("PUT", "/put", len(CONTENT))
    interrupted.send(CONTENT[:-1])
    interrupted.close()
    wait("the removal of refused and interrupted files", lambda: not any(name.endswith(".data") for name in node.staged()))
    equal(node.get("/put"), winner)
    versions = [winner] + [bytes([number]) * 5000 for number in range(8)]
    writer = threading.Thread(target=lambda: [node.request(204, "PUT", "/put", version) for version in versions])
    writer.start()
    while writer.is_alive():
        assert node.get("/put") in versions
    equal(node.get("/put"), versions[-1])


def listings(node):
    node.request(201, "MKCOL", "/list")
    # Two normalizations of one letter are two names.
    for name in ["%3Cscript%3E", "%C3%A9", "e%CC%81", "%01%0A", "n" * 255]:
        node.request(201, "MKCOL", f"/list/{name}")
    node.request(201, "PUT", "/list/file", "abc")
    entries, after = [], "0"
    while after:
        page = json.loads(node.request(200, "GET", f"/list/?limit=2&after={after}", None, {"Accept": "application/json"}).body)
        equal(len(page["entries"]), 2)
        entries, after = entries + page["entries"], page["next"]
    equal([entry["name"] for entry in entries], ["<script>", "\u00e9", "e\u0301", "\x01\n", "n" * 255, "file"])
    equal((entries[0]["type"], entries[5]["type"], entries[5]["size"]), ("directory", "file", 3))
    page = node.get("/list?limit=5").decode()
    assert "<script>" not in page and '<a href="/list/%3Cscript%3E/">&lt;script&gt;/</a>' in page and 'rel="next"' in page, page
    equal(len(node.properties("/list", depth="1")), 7)
    for query in ["limit=0", "limit=10001", "after=-1", "after=x"]:
        node.request(400, "GET", f"/list/?{query}")
    node.get("/list/?limit=10000")
    node.request(403, "PROPFIND", "/list", None, {"Depth": "infinity"})
    assert ".uploads" not in node.names("/")
    # More than the server reads at once.
    node.request(201, "MKCOL", "/many")
    for number in range(260):
        node.request(201, "MKCOL", f"/many/{number}")
    equal(len({response.findtext("{DAV:}href") for response in node.properties("/many", depth="1")}), 261)
    node.request(204, "DELETE", "/many")


def properties(node):
    node.request(201, "PUT", "/described", "")
    equal(node.patch("/described", "<x:a x:b='1&#10;\"'>t&#13;<c xmlns=''>&lt;</c>u</x:a>"), ["200"])
    equal(node.patch("/described", "<x:a/><D:getetag/>"), ["403", "424"])
    equal(node.patch("/described", f"<x:a>{'a' * 65536}</x:a>"), ["507"])
    many = "".join(f"<p{number}/>" for number in range(3800))
    language = f"<propertyupdate xmlns='DAV:' xml:lang='{'a' * 90_000}'><set><prop>{many}</prop></set></propertyupdate>"
    node.request(400, "PROPPATCH", "/described", language)
    node.request(201, "COPY", "/described", None, {"Destination": "/copied"})
    value = node.properties("/copied").find(".//{urn:x}a")
    equal((value.attrib, value.text, value[0].tag, value[0].text, value[0].tail),
          ({"{urn:x}b": '1\n"', "{http://www.w3.org/XML/1998/namespace}lang": "de"}, "t\r", "c", "<", "u"))


def locks(node):
    node.request(201, "MKCOL", "/locked")
    node.request(201, "PUT", "/other", "")
    token = node.request(201, "LOCK", "/locked/file", EXCLUSIVE, {"Timeout": "Infinite"}).headers["Lock-Token"]
    assert int(node.properties("/locked/file").findtext(".//{DAV:}timeout").removeprefix("Second-")) <= 3600
    node.request(423, "DELETE", "/locked")
    node.request(423, "MOVE", "/locked", None, {"Destination": "/away"})
    node.request(423, "MOVE", "/other", None, {"Destination": "/locked/file"})
    node.request(423, "LOCK", "/locked", EXCLUSIVE)
    node.request(423, "POST", "/locked/file", None, {**TUS, "Upload-Length": 1})
    node.request(403, "UNLOCK", "/locked/file", None, {"Lock-Token": token}, "bob")
    node.request(204, "DELETE", "/locked", None, {"If": f"</locked/file> ({token})"})
    node.request(201, "MKCOL", "/locked")
    writer = node.begin("PUT", "/locked/file", 1)
    token = node.request(200, "LOCK", "/locked", EXCLUSIVE, {"Depth": "0"}).headers["Lock-Token"]
    writer.send(b"x")
    equal(writer.getresponse().status, 423)
    node.request(200, "LOCK", "/locked", None, {"If": f"({token})", "Timeout": "Second-1"})
    wait("the end of a lock", lambda: node.request(None, "PUT", "/locked/file", "").status == 201)
    node.request(400, "LOCK", "/other", LOCK.format("shared", "o" * 2048))


def uploads(node):
    node.request(201, "MKCOL", "/tus")
    with open(f"{node.folder}/content", "wb") as file:
        file.write(CONTENT)
    client = TusClient(node.url("/tus/"), headers=credentials("admin"))
    uploader = client.uploader(f"{node.folder}/content", chunk_size=300_000, metadata={"filename": "large \u00e9"})
    uploader.upload(stop_at=600_000)
    upload = uploader.url.removeprefix(node.url(""))
    equal(node.names("/tus"), [])
    node.request(201, "PUT", "/acknowledged", "durable")
    crashed = node.begin("PUT", "/acknowledged", 10)
    node.kill()
    crashed.close()
    node.start()
    equal(node.get("/acknowledged"), b"durable")
    wait("the removal of an interrupted PUT", lambda: [name for name in node.staged() if name.endswith(".data")] == [f"{upload}.data"])
    equal(node.offset(upload), 600_000)
    # A broken connection keeps what it has delivered, and a stalled one does not hold up the next.
    broken = node.begin("PATCH", upload, 1000, {**PART, "Upload-Offset": 600_000})
    broken.send(CONTENT[600_000:600_500])
    broken.close()
    wait("the delivered part", lambda: node.offset(upload) == 600_500)
    stalled = node.begin("PATCH", upload, 1, {**PART, "Upload-Offset": 600_500})
    client.uploader(f"{node.folder}/content", url=node.url(upload), chunk_size=1_200_000).upload()
    stalled.send(b"x")
    equal(stalled.getresponse().status, 409)
    assert node.get("/tus/large%20%C3%A9") == CONTENT
    equal(node.offset(upload), len(CONTENT))

    node.create_upload("/tus/empty", 0)
    equal(node.get("/tus/empty"), b"")
    upload = node.create_upload("/tus/new", 2, {"If-None-Match": "*"})
    for status, body, fields in [
        (409, "a", {"Upload-Offset": 1}), (400, "a", {"Upload-Offset": "+0"}), (413, "abc", {}), (413, iter([b"abc"]), {}),
        (415, "a", {"Content-Type": "text/plain"}), (412, "a", {"Tus-Resumable": "0.2.2"}),
    ]:
        equal(node.request(status, "PATCH", upload, body, {**PART, "Upload-Offset": 0, **fields}).headers["Tus-Resumable"], "1.0.0")
    for method in ["HEAD", "PATCH", "DELETE"]:
        node.request(404, method, upload, None, {**PART, "Upload-Offset": 0}, "bob")
    assert node.request(204, "PATCH", upload, "a", {**PART, "Upload-Offset": 0}).headers["Upload-Expires"]
    node.request(201, "PUT", "/tus/new", "first")
    node.request(412, "PATCH", upload, "b", {**PART, "Upload-Offset": 1})
    node.request(412, "HEAD", upload, None, TUS)
    equal(node.get("/tus/new"), b"first")
    node.request(204, "DELETE", upload, None, TUS)
    node.request(404, "HEAD", upload, None, TUS)
    for status, path, fields in [
        (400, "/tus/", {}), (400, "/tus/", {"Upload-Metadata": "filename " + encoded("../x")}), (400, "/tus/x", {"Upload-Length": -1}),
        (413, "/tus/x", {"Upload-Length": FILE_BYTES_MAXIMUM + 1}), (403, "/", {"Upload-Metadata": "filename " + encoded(".uploads")}),
        (409, "/none/x", {}),
    ]:
        node.request(status, "POST", path, None, {**TUS, "Upload-Length": 1, **fields})


def access(node):
    for field in ["", "Basic", "Basic !", "Bearer x", *("Basic " + encoded(pair) for pair in [
            "ann", "ann:", f"ann:{KEYS['bob']}", f"ann:{KEYS['ann'][:-2]}", f"ann:{KEYS['ann']}00", f"nobody:{KEYS['ann']}"])]:
        assert node.request(401, "GET", "/", None, {"Authorization": field}).headers["WWW-Authenticate"].startswith("Basic")
    node.request(401, "PROPFIND", "/", user=None)
    node.request(201, "MKCOL", "/root")
    node.request(201, "PUT", "/root/file", "root's")
    equal(node.get("/root/file", "ann"), b"root's")
    changes = [
        ("PUT", "/root/file", "x", {}), ("PUT", "/root/new", "x", {}), ("DELETE", "/root/file", None, {}), ("DELETE", "/root", None, {}),
        ("MKCOL", "/root/new", None, {}), ("LOCK", "/root/file", EXCLUSIVE, {}), ("LOCK", "/root/new", EXCLUSIVE, {}),
        ("COPY", "/root/file", None, {"Destination": "/root/new"}), ("MOVE", "/root/file", None, {"Destination": "/root/new"}),
        ("POST", "/root/file", None, {**TUS, "Upload-Length": 1}),
        ("PROPPATCH", "/root/file", "<propertyupdate xmlns='DAV:'><set><prop><a/></prop></set></propertyupdate>", {})]
    for change in changes:
        node.request(403, *change, "ann")
    equal((node.names("/root"), node.get("/root/file")), (["file"], b"root's"))
    node.get("/", "gone")
    os.remove(f"{node.folder}/data/identities/gone.psk")
    wait("the refusal of a removed user", lambda: node.request(None, "GET", "/", user="gone").status == 401)


def mounted(node):
    """Owners, modes, links and policies, which only a mount can set."""
    if os.geteuid() != 0 or not os.path.exists("/dev/fuse"):
        return print("files http: mounted is skipped: it needs root and FUSE")
    mount = f"{node.folder}/mount"
    os.mkdir(mount)
    node.stop()
    run(node.program, "cluster", "policy", "set", "/shared", "-k", "1", "-m", "1", "--stripe", "64KiB", "--data", f"{node.folder}/data")
    node.start(f"files.mounts=[{mount}]")
    try:
        owners(node, mount)
    finally:
        node.stop()
    node.start()


def owners(node, mount):
    def status(path):
        found = os.lstat(mount + path)
        return found.st_uid, found.st_gid, found.st_mode & 0o7777

    for name, user, group, mode in [("ann", 1000, 1000, 0o700), ("shared", 0, 50, 0o3777)]:
        os.mkdir(f"{mount}/{name}")
        os.chown(f"{mount}/{name}", user, group)
        os.chmod(f"{mount}/{name}", mode)
    node.request(201, "PUT", "/ann/file", "ann's", user="ann")
    node.request(201, "PUT", "/shared/file", "ann's", user="ann")
    equal([status("/ann/file"), status("/shared/file")], [(1000, 1000, 0o644), (1000, 50, 0o644)])
    equal(os.getxattr(f"{mount}/shared/file", "user.wormfs.policy"), b"1+1/65536")
    equal(node.get("/ann/file", "reader"), b"ann's")
    for method in ["PUT", "POST", "DELETE", "MKCOL", "COPY", "MOVE", "PROPPATCH", "LOCK", "UNLOCK"]:
        node.request(403, method, "/ann/file", None, {"Destination": "/ann/new"}, "reader")
    equal(node.patch("/shared/file", "<x:secret/>", "ann"), ["200"])
    os.chmod(f"{mount}/shared/file", 0o4600)
    node.request(204, "PUT", "/shared/file", "new")
    equal(status("/shared/file"), (1000, 50, 0o600))
    assert node.properties("/shared/file", user="bob").find(".//{urn:x}secret") is None
    node.request(201, "PUT", "/shared/bob", "bob's", user="bob")
    for method, path, destination in [
        ("GET", "/ann/", ""), ("GET", "/ann/file", ""), ("GET", "/ann/none", ""), ("PROPFIND", "/ann", ""), ("GET", "/shared/file", ""),
        ("PUT", "/shared/file", ""), ("DELETE", "/shared/file", ""), ("COPY", "/shared/file", "/shared/new"), ("COPY", "/ann", "/shared/new"),
        ("COPY", "/shared/bob", "/shared/file"), ("MOVE", "/shared/bob", "/shared/file"), ("MOVE", "/shared/bob", "/ann/new"),
    ]:
        node.request(403, method, path, None, {"Destination": destination, "Depth": "0" if method == "COPY" else "1"}, "bob")
    token = node.request(200, "LOCK", "/shared/bob", EXCLUSIVE, user="bob").headers["Lock-Token"]
    node.request(423, "PUT", "/shared/bob", "", {"If": f"({token})"})

    node.request(201, "MKCOL", "/ann/tree", user="ann")
    os.mkdir(f"{mount}/ann/tree/root", 0o700)
    os.symlink("/ann/file", f"{mount}/ann/tree/link")
    for name in [b"root/file", b"\xff"]:
        open(f"{mount}/ann/tree/".encode() + name, "w").close()
    node.request(403, "GET", "/ann/tree/link")
    equal((node.names("/ann/tree"), len(node.properties("/ann/tree", depth="1"))), (["link", "root"], 2))
    for method, failed in [("COPY", "/ann/copy/root/"), ("DELETE", "/ann/tree/root/")]:
        result = ElementTree.fromstring(node.request(207, method, "/ann/tree", None, {"Destination": "/ann/copy"}, "ann").body)
        equal([[part.text for part in response] for response in result], [[failed, "HTTP/1.1 403 Forbidden"]])
    equal((node.names("/ann/tree"), sorted(os.listdir(f"{mount}/ann/copy".encode()))), (["root"], [b"link", b"\xff"]))

    open(f"{mount}/database", "w").close()
    os.setxattr(f"{mount}/database", "user.wormfs.policy", b"1+2/65536")
    os.setxattr(f"{mount}/database", "user.webdav.properties", b"<malformed")
    node.request(204, "PUT", "/database", "content")
    node.properties("/database")
    wait("the new file in the mount", lambda: os.path.getsize(f"{mount}/database") == 7)
    equal(os.getxattr(f"{mount}/database", "user.wormfs.policy"), b"1+2/65536")


def hostile(node):
    node.request(201, "MKCOL", "/h")
    for path in ["/..", "/h/../h", "/h/%2e%2E/h", "/h/.", "/h%00", "/h%2Fx", "/%", "/%ff", "/%c0%af"]:
        node.request(400, "PUT", path, "x")
        node.request(400, "COPY", "/h", None, {"Destination": path})
    for path in ["/" + "n" * 256, "/n" * 257, ("/" + "n" * 255) * 16]:
        node.request(414, "GET", path)
    for status, destination in [(403, "/h"), (403, "/h/in"), (403, "/"), (403, "/.uploads/x"), (502, "http://example.com/x"), (400, "x")]:
        node.request(status, "MOVE", "/h", None, {"Destination": destination})
    for method, path in [("DELETE", "/"), ("GET", "/.uploads/"), ("DELETE", "//%2Euploads"), ("PUT", "/.uploads/x")]:
        node.request(403, method, path)
    node.request(403, "COPY", "/.uploads", None, {"Destination": "/x"})
    entities = "".join(f"<!ENTITY e{level + 1} '{f'&e{level};' * 10}'>" for level in range(9))
    for body in [
        f"<!DOCTYPE a [<!ENTITY e0 'x'>{entities}]><propfind xmlns='DAV:'><prop><a>&e9;</a></prop></propfind>",
        "<!DOCTYPE a [<!ENTITY e SYSTEM 'file:///etc/passwd'>]><propfind xmlns='DAV:'><prop><a>&e;</a></prop></propfind>",
        "<a>" * 10_000, f"<propfind xmlns='DAV:'><prop>{'<a/>' * 5000}</prop></propfind>", b"\xff\0",
    ]:
        node.request(400, "PROPFIND", "/h", body, {"Depth": "0"})
    node.request(413, "PROPFIND", "/h", None, {"Content-Length": (128 << 10) + 1})
    node.request(400, "GET", "/h", None, {"If": "(<a>"})
    node.request(405, "TRACE", "/h")


def recovery(node):
    """Chunks record where a file was uploaded to, not the staging directory."""
    node.request(201, "PUT", "/whole", "whole")
    upload = node.create_upload("/parts", 2)
    for offset in range(2):
        node.request(204, "PATCH", upload, "p", {**PART, "Upload-Offset": offset})
    node.stop()
    data = f"{node.folder}/data"
    os.rename(data, f"{node.folder}/lost")
    shutil.copytree(f"{node.folder}/lost/identities", f"{data}/identities")
    run(node.program, "files", "recover", "--data", data, "--set", node.disks, "--set", "files.data_chunks=2", "--set", "files.parity_chunks=1")
    node.start()
    equal((node.get("/whole", "ann"), node.get("/parts", "ann"), node.staged()), (b"whole", b"pp", []))


def tls_and_expiry(node):
    node.create_upload("/abandoned", 10)
    assert node.staged()
    node.stop()
    key, certificate, copy = (f"{node.folder}/{name}" for name in ("key.pem", "certificate.pem", "copy"))
    run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-keyout", key, "-out", certificate, "-subj", "/CN=test",
        "-addext", "subjectAltName=IP:127.0.0.1")
    tls = [f"files.http.tls.key_file={key}", f"files.http.tls.certificate_file={certificate}"]
    node.start(*tls)
    curl = ["curl", "-fsS", "--noproxy", "*", "--cacert", certificate, "-u", f"admin:{KEYS['admin']}", f"https://127.0.0.1:{node.port}/curl"]
    with open(copy, "wb") as file:
        file.write(CONTENT)
    equal(run(*curl, "-T", copy, "-w", "%{http_version} %{http_code}"), b"2 201")
    os.truncate(copy, 100_000)
    run(*curl, "-C", "-", "-o", copy)
    with open(copy, "rb") as file:
        assert file.read() == CONTENT
    node.stop()
    node.start("files.keep_uploads=1s")
    wait("the expiry of uploads", lambda: not node.staged())


CHECKS = [litmus, rclone, downloads, replacing, listings, properties, locks, uploads, access, mounted, hostile, recovery, tls_and_expiry]


def main():
    folder = tempfile.mkdtemp(prefix="varve-http-")
    node = Node(os.path.abspath(sys.argv[1]), folder)
    try:
        node.start()
        for check in CHECKS:
            if check.__name__ in sys.argv[2:] or not sys.argv[2:]:
                began = time.monotonic()
                check(node)
                print(f"files http: {check.__name__} ok, {time.monotonic() - began:.1f} s", flush=True)
        node.stop()
    except BaseException:
        print(f"files http: failed, see {folder}/log", file=sys.stderr)
        node.kill()
        raise
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()

"""Sends the same requests to SeaweedFS's volume server and to ours, and compares the answers.

Both hold the same needles: whatever is written goes to both. Requests are made by chance, from a seed: good ones, odd ones and
hostile ones. Differences that are meant to be are in ALLOWED, each with its reason; any other is a failure.
docs/reference/protocols/volume-http.md has the same table for people.
"""

import base64
import gzip
import hashlib
import json
import random
import socket
import struct
import zlib

from ..harness import PATIENCE, wait
from ..harness.seaweedfs import WEED, Master, VolumeServer

# MARK: Requests


class Request:
    """One request, the same for both servers but for the tags that each has given."""

    def __init__(self, method, target, headers=(), body=b"", version="HTTP/1.1", raw=None, needle=None):
        self.method, self.target, self.headers = method, target, list(headers)
        self.body, self.version, self.raw, self.needle = body, version, raw, needle

    def wire(self, tags):
        if self.raw is not None:
            return self.raw
        lines = [f"{self.method} {self.target} {self.version}".encode("latin-1", "replace"), b"Host: h", b"Connection: close"]
        for name, value in self.headers:
            if value == "{tag}":
                value = f'"{tags.get(self.needle, "00000000")}"'
            lines.append(name.encode() + b": " + (value if isinstance(value, bytes) else value.encode("utf-8")))
        names = {name.lower() for name, _ in self.headers}
        if self.body and "transfer-encoding" not in names and "content-length" not in names:
            lines.append(b"Content-Length: %d" % len(self.body))
        return b"\r\n".join(lines) + b"\r\n\r\n" + self.body

    def header(self, name):
        return next((v for n, v in self.headers if n.lower() == name.lower()), None)


class Answer:
    """What came back: status 0 when the connection ended without an answer."""

    def __init__(self, data):
        self.status, self.headers, self.body = 0, {}, b""
        while True:
            head, found, rest = data.partition(b"\r\n\r\n")
            if not found:
                return
            lines = head.decode("latin-1").split("\r\n")
            self.status = int(lines[0].split(" ")[1])
            if self.status >= 200:
                break
            data = rest
        for line in lines[1:]:
            name, _, value = line.partition(":")
            self.headers[name.strip().lower()] = value.strip()
        if self.headers.get("transfer-encoding") == "chunked":
            rest = self.unchunk(rest)
        self.body = rest

    @staticmethod
    def unchunk(data):
        body = b""
        while data:
            size, _, data = data.partition(b"\r\n")
            count = int(size.split(b";")[0] or b"0", 16)
            if count == 0:
                break
            body, data = body + data[:count], data[count + 2 :]
        return body

    def get(self, name):
        return self.headers.get(name, "")


def ask(port, data):
    with socket.create_connection(("127.0.0.1", port), timeout=PATIENCE) as connection:
        received = b""
        try:
            connection.sendall(data)
            while piece := connection.recv(1 << 20):
                received += piece
        except (TimeoutError, ConnectionError):
            pass
        return Answer(received)


# MARK: Chance


def png(width, height):
    def chunk(kind, data):
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    # Noise: whether a picture gets smaller must not depend on who compresses it.
    rows = b"".join(b"\0" + random.Random(y).randbytes(width * 3) for y in range(height))
    header = struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", header) + chunk(b"IDAT", zlib.compress(rows)) + chunk(b"IEND", b"")


PICTURE = png(60, 40)
TYPES = [
    None,
    "",
    "application/octet-stream",
    "text/plain",
    "text/plain; charset=utf-8",
    "image/png",
    "image/jpeg",
    "application/json",
    "application/pdf",
    "text/css",
    "video/mp4",
    "x",
    "a/b;c",
    "application/x-javascript",
    "application/xml",
    "multipart/mixed; boundary=b",
]
NAMES = [
    "a.txt",
    "my file.css",
    "ü n.txt",
    "x.JPG",
    "C:\\dir\\y.png",
    "a/b/c.html",
    "",
    ".txt",
    "n" * 255,
    "n" * 256,
    'q"uote.txt',
    "semi;colon",
    "no",
    "b.bin",
    "tab\tx",
    "p%20q.js",
    "x.tar.gz",
    "x.",
]
RANGES = [
    "bytes=0-4",
    "bytes=0-0",
    "bytes=3-",
    "bytes=-3",
    "bytes=-0",
    "bytes=0-1,4-5",
    "bytes=0-10,5-15",
    "bytes=9999999-",
    "bytes=",
    "bytes=,",
    "bytes=5-2",
    "bytes=x",
    "bytes=1-x",
    "bytes= 1 - 2 ",
    "items=0-1",
    "bytes=0-0,1-1,2-2,-1",
    "bytes=-99999999",
    "bytes 0-1",
    "bytes=0-99999999999999999999",
    "bytes=+1-2",
    "bytes=0-1,x",
    "Bytes=0-1",
    "bytes=2-3, 0-1",
    "bytes=0-1,99999999-",
]
QUERIES = [
    "",
    "",
    "",
    "?",
    "?dl=true",
    "?dl=t",
    "?dl=yes",
    "?dl=false",
    "?response-content-type=text/x",
    "?response-cache-control=no-store",
    "?response-content-disposition=foo",
    "?response-expires=Thu,+01+Jan+2099+00:00:00+GMT",
    "?response-content-language=fr&dl=1",
    "?response-content-type=",
    "?readDeleted=true",
    "?readDeleted=1",
    "?cm=false",
    "?cm=0",
    "?a=%zz",
    "?a;b",
    "?&&=&a",
    "?width=20",
    "?height=10",
    "?width=20&height=20",
    "?width=30&height=10&mode=fit",
    "?width=30&height=10&mode=fill",
    "?width=x",
    "?width=100",
    "?crop_x1=1&crop_y1=1&crop_x2=4&crop_y2=3",
    "?crop_x2=99&crop_y2=99",
    "?Response-Content-Type=q/r",
    "?response-content-encoding=zz",
    "?pretty=y",
    "?proxied=true",
    "?jwt=abc",
    "?collection=c",
    "?response-content-type=a/b%0d%0aX:%20y",
    "?ts=5",
]
PATHS = [
    "/",
    "/{v}",
    "/{v},",
    "/{v},01",
    "/{v}/",
    "/x",
    "/x,{f}",
    "/{v},zz01020304",
    "/{v},{f}_x",
    "/{v},{f}/",
    "/{v}/{f}/a/b",
    "/{v},{f}/x.pdf",
    "/-1,{f}",
    "/+{v},{f}",
    "/0{v},{f}",
    "/99999999999999999999999,{f}",
    "/{v},{f}+1",
    "/{v}%2C{f}",
    "/%7B{v},{f}",
    "//{v},{f}",
    "/./{v},{f}",
    "/a/../{v},{f}",
    "/{v},{f}/..",
    "/{v},{f}%",
    "/%zz",
    "/%ff",
    "/{v},{f}%00",
    "/{v},{f};x",
    "/{v},{f}.",
    "/{v},{f}..jpg",
    "/{v}/{f}/%2e%2e",
    "/{v}/{f}/..",
    "/{v},{F}",
    "/{v},0{f}",
    "/{v},{f}{f}{f}",
    "/ {v},{f}",
    "/{v},{f}#x",
    "/77,{f}",
    "/stats/counter",
    "/healthz",
    "/readyz",
    "/status/",
    "/ui/",
    "/seaweedfsstatic/nothing",
    "/dir/assign",
    "*",
    "http://h/{v},{f}",
    "{v},{f}",
    "/{v},{f}?a=b?c=d",
    "/%2f{v},{f}",
]


class Generator:
    """Makes requests about a few volumes and needles, so that they meet."""

    def __init__(self, seed, volumes):
        self.random, self.volumes = random.Random(seed), volumes
        self.needles = [(v, f"{k:02x}{0x637037D0 + k:08x}") for v in volumes for k in range(1, 13)]
        self.time = 1_700_000_000
        # What files in parts are made of: written once, so that every list of them tells the truth.
        self.parts = [(f"{volumes[n % len(volumes)]},{0x21 + n:02x}0a0b0c0d", bytes([65 + n]) * (n * 37 + 1)) for n in range(6)]

    def beginning(self):
        """Requests that come before all others."""
        return [
            Request("PUT", f"/{fid}?ts=1700000000", [("Content-Type", "application/octet-stream")], data)
            for fid, data in self.parts
        ]

    def chance(self, percent):
        return self.random.randrange(100) < percent

    def next(self):
        pick = self.random.choice
        needle = pick(self.needles)
        volume, name = needle
        if self.chance(6):
            name = name[:-1] + pick("0123456789abcdef")
        elif self.chance(4):
            name += pick(["_1", "_0", "_"])
        kind = self.random.randrange(100)
        if kind < 50:
            return self.read(needle, volume, name)
        if kind < 82:
            return self.upload(needle, volume, name)
        if kind < 89:
            query = pick(["", "", "", "?ts=1700000000", "?type=replicate", "?a=%zz"])
            return Request("DELETE", self.path(volume, name) + query, needle=needle)
        return self.odd(needle, volume, name)

    def path(self, volume, name):
        pick = self.random.choice
        extension = pick(["", "", "", "", ".jpg", ".txt", ".PNG", ".tar.gz"])
        return pick(
            [f"/{volume},{name}{extension}"] * 4 + [f"/{volume}/{name}{extension}", f"/{volume}/{name}/file{extension or '.css'}"]
        )

    def read(self, needle, volume, name):
        pick, headers = self.random.choice, []
        if self.chance(30):
            headers.append(("Range", pick(RANGES)))
        if self.chance(15):
            headers.append(("If-None-Match", pick(["{tag}", "*", 'W/"x"', '"x"', ""])))
        if self.chance(15):
            headers.append(
                (
                    "If-Modified-Since",
                    pick(
                        [
                            "Tue, 14 Nov 2023 22:13:20 GMT",
                            "Tue, 14 Nov 2023 22:13:19 GMT",
                            "Sat, 01 Jan 2050 00:00:00 GMT",
                            "nonsense",
                            "Tuesday, 14-Nov-23 22:13:20 GMT",
                            "Tue, 14 Nov 2023 22:13:20 UTC",
                            "Tue, 14 Nov 2033 22:13:20 GMT ",
                        ]
                    ),
                )
            )
        if self.chance(40):
            headers.append(("Accept-Encoding", pick(["gzip", "gzip, deflate, br", "identity", "zstd", "x-gzip", "*", "GZIP"])))
        if self.chance(8):
            headers.append(("Origin", "http://a"))
        if self.chance(5):
            headers.append((pick(["If-Match", "If-Unmodified-Since", "If-Range"]), pick(["x", '"x"', "{tag}"])))
        method = pick(["GET", "GET", "GET", "HEAD"])
        return Request(method, self.path(volume, name) + pick(QUERIES), headers, needle=needle)

    def data(self):
        pick = self.random.choice
        return pick(
            [
                b"",
                b"hello",
                b"0123456789abcdef",
                b"hello" * self.random.randrange(1, 2000),
                self.random.randbytes(self.random.randrange(1, 5000)),
                PICTURE,
                b"<html><body>x",
                b'{"a":1}',
                b"%PDF-1.4",
                b"\x00\x01",
                self.random.randbytes(100_000),
                b"GIF89a\x01\x00",
                b"\x1f\x8b\x08junk",
            ]
        )

    def upload(self, needle, volume, name):
        pick, headers, data = self.random.choice, [], self.data()
        self.time += self.random.randrange(3)
        query = f"?ts={self.time}"
        query += pick(["", "", "", "", "&ttl=3d", "&ttl=x", "&fsync=true", "&type=replicate", "&pretty=y", "&cm=x"])
        if self.chance(12):
            parts = self.random.sample(range(len(self.parts)), self.random.randrange(4))
            chunks = [
                {"fid": self.parts[n][0], "offset": 1000 * place, "size": len(self.parts[n][1])} for place, n in enumerate(parts)
            ]
            if self.chance(10):
                chunks.append({"fid": pick(["bad", f"{volume},99aabbccdd", "88,01aabbccdd"]), "offset": 9000, "size": 5})
            data = pick(
                [
                    json.dumps({"name": pick(NAMES), "mime": pick(["", "text/x"]), "size": 20, "chunks": chunks}).encode(),
                    b"{",
                    data,
                ]
            )
            query += "&cm=true"
        encoding = None
        if self.chance(12):
            data, encoding = pick([gzip.compress(data, mtime=0), data, gzip.compress(data, mtime=0)[:-9]]), "gzip"
        elif self.chance(3):
            encoding = pick(["br", "zstd", "GZIP", "identity"])
        digest = None
        if self.chance(10):
            digest = base64.b64encode(hashlib.md5(pick([data, b"x"])).digest()).decode()
        for pair in ["Seaweed-Owner", "seaweed-x-KEY", "Seaweed-Cache-Control"]:
            if self.chance(8):
                headers.append((pair, pick(["me", "a & <b>", "é", ""])))
        path = f"/{volume},{name}{pick(['', '', '', '.jpg', '.css'])}"
        if self.chance(4):
            path = self.path(volume, name)
        method = pick(["POST", "POST", "PUT"])
        if self.chance(45) and method == "POST":
            return self.form(needle, path + query, headers, data, encoding, digest)
        kind = pick(TYPES)
        if kind is not None:
            headers.append(("Content-Type", kind))
        if encoding:
            headers.append(("Content-Encoding", encoding))
        if digest:
            headers.append(("Content-MD5", digest))
        if self.chance(15):
            headers.append(
                (
                    "Content-Disposition",
                    pick(
                        [
                            'attachment; filename="a b.txt"',
                            "filename=x.css",
                            "inline; name=zz",
                            "attachment; filename=",
                            'form-data; filename="q"',
                            "attachment; filename=a; filename=b",
                            "attachment; filename*=utf-8''x",
                            'inline; filename="é.png"',
                            "name=a;",
                        ]
                    ),
                )
            )
        if self.chance(10):
            headers.append(("Transfer-Encoding", "chunked"))
            data = b"".join(b"%x\r\n%s\r\n" % (len(p), p) for p in (data[:7], data[7:]) if p) + b"0\r\n\r\n"
        return Request(method, path + query, headers, data, needle=needle)

    def form(self, needle, target, headers, data, encoding, digest):
        pick, boundary = self.random.choice, "b" * self.random.randrange(1, 60)
        parts = []
        if self.chance(15):
            parts.append(b'Content-Disposition: form-data; name="a"\r\n\r\n1')
        head = pick(
            [
                f'Content-Disposition: form-data; name="file"; filename="{pick(NAMES)}"',
                'Content-Disposition: form-data; name="file"',
                "Content-Disposition: form-data; name=file; filename=x.txt",
                "X-Nothing: 1",
            ]
            + [f'Content-Disposition: form-data; name="file"; filename="{pick(NAMES)}"'] * 6
        )
        kind = pick(TYPES)
        if kind:
            head += f"\r\nContent-Type: {kind}"
        if encoding:
            head += f"\r\nContent-Encoding: {encoding}"
        if digest:
            head += f"\r\nContent-MD5: {digest}"
        parts.append(head.encode() + b"\r\n\r\n" + data)
        if self.chance(10):
            parts.append(b'Content-Disposition: form-data; name="z"; filename="z.txt"\r\n\r\nz')
        body = b"".join(b"--%s\r\n%s\r\n" % (boundary.encode(), part) for part in parts)
        body += pick([b"--%s--\r\n" % boundary.encode()] * 8 + [b"--%s--" % boundary.encode(), b"", b"--%s" % boundary.encode()])
        type_ = pick(
            [f"multipart/form-data; boundary={boundary}"] * 10
            + [
                f'multipart/form-data; boundary="{boundary}"',
                "multipart/form-data",
                "multipart/form-data; boundary=",
                "multipart/form-data; boundary=other",
            ]
        )
        return Request("POST", target, headers + [("Content-Type", type_)], body, needle=needle)

    def odd(self, needle, volume, name):
        pick = self.random.choice
        path = pick(PATHS).replace("{v}", str(volume)).replace("{f}", name).replace("{F}", name.upper())
        if self.chance(60):
            method = pick(["GET", "GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS"])
            return Request(method, path, [("Content-Type", "text/x")] if method in ("POST", "PUT") else [], needle=needle)
        if self.chance(40):
            method = pick(["PATCH", "TRACE", "PROPFIND", "LOCK", "get", "OPTIONS", "COPY", "QUERY"])
            return Request(method, f"/{volume},{name}", [("Origin", "x")] if self.chance(30) else [], needle=needle)
        if self.chance(30):
            body = pick([b"ts=1700000000&ttl=3d", b"a=%zz", b"", b"cm=true"])
            return Request(
                "POST", f"/{volume},{name}", [("Content-Type", "application/x-www-form-urlencoded")], body, needle=needle
            )
        target = f"/{volume},{name}".encode()
        return Request(
            "GET",
            target.decode(),
            raw=pick(
                [
                    b"GET " + target + b" HTTP/1.0\r\n\r\n",
                    b"GET " + target + b"\r\n\r\n",
                    b"GET " + target + b" HTTP/1.1\r\n\r\n",
                    b"GET " + target + b" HTTP/1.1\r\nHost: h\r\nHost: i\r\nConnection: close\r\n\r\n",
                    b"GET " + target + b" HTTP/1.1\r\nHost: h\r\nA b: c\r\nConnection: close\r\n\r\n",
                    b"GET "
                    + target
                    + b" HTTP/1.1\r\nHost: h\r\nRange: bytes=0-1\r\nRange: bytes=2-3\r\nConnection: close\r\n\r\n",
                    b"GET " + target + b" HTTP/2.0\r\nHost: h\r\nConnection: close\r\n\r\n",
                    b"\x16\x03\x01\x00\x05hello\r\n\r\n",
                    b"POST " + target + b" HTTP/1.1\r\nHost: h\r\nContent-Length: x\r\nConnection: close\r\n\r\n",
                    b"POST " + target + b" HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: gzip\r\nConnection: close\r\n\r\n",
                    b"PUT " + target + b" HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\nzz\r\n",
                    b"GET " + target + b" HTTP/1.1\r\nHost: h\r\nConnection: close\r\nX: " + b"a" * 70_000 + b"\r\n\r\n",
                ]
            ),
            needle=needle,
        )


# MARK: Comparing

COMPARED = [
    "content-type",
    "content-length",
    "content-range",
    "content-encoding",
    "etag",
    "last-modified",
    "accept-ranges",
    "content-disposition",
    "location",
    "x-file-store",
    "access-control-allow-origin",
    "access-control-allow-methods",
    "access-control-allow-headers",
    "access-control-allow-credentials",
    "cache-control",
    "expires",
    "content-language",
    "content-md5",
    "x-content-type-options",
    "owner",
    "x-key",
]


def plain(answer):
    """The body before it was compressed, if it was."""
    if answer.get("content-encoding") == "gzip":
        try:
            return gzip.decompress(answer.body)
        except (OSError, EOFError, zlib.error):
            pass
    return answer.body


def picture_size(body):
    return struct.unpack(">II", body[16:24]) if body.startswith(b"\x89PNG") and len(body) > 24 else None


def differences(go, ours):
    """The names of what differs: "status", fields, "body"."""
    found = set()
    if go.status != ours.status:
        found.add("status")
    for name in COMPARED:
        if go.get(name) != ours.get(name):
            found.add(name)
    if "multipart/byteranges" in go.get("content-type") and "multipart/byteranges" in ours.get("content-type"):
        found.discard("content-type")
        bodies = [a.body.replace(a.get("content-type").split("boundary=")[1].encode(), b"b") for a in (go, ours)]
        if bodies[0] != bodies[1]:
            found.add("body")
    elif plain(go) != plain(ours):
        found.add("body")
    return found


class Allowed:
    """Differences that are meant to be. Each method is one, and says why; it returns what of `found` it explains."""

    def __init__(self):
        # What two servers have made of the same bytes by compressing them, by what each calls it.
        self.tags = set()

    def compressed_otherwise(self, request, go, ours, found):
        """Text is compressed on arrival, by two libraries that find different bytes: tags and lengths of those bytes differ."""
        if go.get("etag") != ours.get("etag") and (go.get("etag"), ours.get("etag")) in self.tags:
            explained = {"etag"}
            if go.get("content-encoding") == "gzip" or request.method == "HEAD" or request.header("Range"):
                explained |= {"content-length", "content-range"}
                if request.header("Range"):
                    explained |= {"body", "status", "content-type", "x-content-type-options"}
            # A request can have the compressed bytes sent under another name.
            packed = go.body[:2] == ours.body[:2] == b"\x1f\x8b" and gzip.decompress(go.body) == gzip.decompress(ours.body)
            if packed or request.method in ("POST", "PUT") and go.status == ours.status == 201:
                explained |= {"body", "content-length"}
            return explained
        if request.method == "DELETE" and go.status == ours.status == 202 and request.needle in self.recompressed:
            return {"body", "content-length"}
        return set()

    def length_of_nothing(self, request, go, ours, found):
        """To HEAD, Go's server does not say the length of an answer that is no file."""
        return (
            {"content-length"}
            if request.method == "HEAD"
            and not go.get("content-length")
            and (ours.status >= 300 or ours.get("content-length") == "0")
            else set()
        )

    def pictures(self, request, go, ours, found):
        """Another library scales pictures: the dots differ, their number does not."""
        if "width" not in request.target and "height" not in request.target and "crop" not in request.target:
            return set()
        same = picture_size(go.body) == picture_size(ours.body) or request.header("Range")
        explained = {
            "content-length",
            "content-range",
            "content-encoding",
            "body",
            "status",
            "content-type",
            "x-content-type-options",
        }
        return explained if same else set()

    def missing_parts(self, request, go, ours, found):
        """Of a file in parts of which one is missing, ours says 500; Go's server may say 200 and send nothing, or break off.
        It also breaks off when several ranges of such a file are wanted."""
        if go.status == 0 and ours.get("x-file-store"):
            return found
        return (
            found
            if ours.status == 500
            and go.status in (0, 200, 206, 416, 500)
            and (ours.get("x-file-store") or go.get("x-file-store"))
            else set()
        )

    def coding_of_errors(self, request, go, ours, found):
        """Go's server says that the text of a 416 is coded as the file would have been."""
        return {"content-encoding"} if go.status == ours.status == 416 else set()

    def bad_escapes(self, request, go, ours, found):
        """Go's server has words for a path with an escape that is none, even after HEAD."""
        return found if go.status == ours.status == 400 and go.body == b"400 Bad Request" else set()

    def words(self, request, go, ours, found):
        """What is wrong with a request is said in other words; the status is the same."""
        if go.status == ours.status and go.status >= 400 and b'"error"' in go.body and b'"error"' in ours.body:
            return {"body", "content-length"}
        if go.status == ours.status == 500 and go.get("x-file-store"):
            return {"body", "content-length"}
        return set()

    def broken_off(self, request, go, ours, found):
        """Go's server drops the connection where it has crashed on a path; ours answers 400."""
        return found if go.status == 0 and ours.status == 400 else set()

    def refused_earlier(self, request, go, ours, found):
        """Ours refuses requests that break HTTP's rules, which Go's server lets pass or words otherwise."""
        return (
            found
            if ours.get("x-request-id") and ours.status in (400, 408, 413, 414, 417, 431, 501, 505) and not ours.get("server")
            else set()
        )


# MARK: Servers


def start(folder, command):
    """Starts a master and a volume server with three volumes, and returns the port of the volume server."""
    master = Master(folder / "master", "-volumeSizeLimitMB=1024")
    server = VolumeServer(folder / "server", command, master, "-max=16", "-preStopSeconds=0", "-fileSizeLimitMB=4")
    wait("the master to make volumes", lambda: "count" in master.ask("/vol/grow?count=3"), ignoring=OSError)
    wait("the volumes", lambda: len(server.volumes()) >= 3)
    return server.port


# MARK: Running


def run(ports, seed, count):
    generator, allowed = Generator(seed, [1, 2, 3]), Allowed()
    allowed.recompressed = set()
    rules = [getattr(allowed, name) for name in vars(Allowed) if not name.startswith("_")]
    tags, explained, unexplained = ({}, {}), {}, 0
    beginning = generator.beginning()
    for number in range(count):
        request = beginning.pop() if beginning else generator.next()
        go, ours = (ask(port, request.wire(tag)) for port, tag in zip(ports, tags))
        if request.method in ("POST", "PUT") and (go.status, ours.status) == (204, 201):
            # Go's server ignores an upload of the same data whatever else differs. After other data it stores it, as ours has.
            ask(ports[0], Request("PUT", request.target.partition("?")[0], body=b"other data").wire(tags[0]))
            go = ask(ports[0], request.wire(tags[0]))
        if request.method == "DELETE" and go.status == 500:
            # Go's server may have deleted some parts of a file before it found the one that it cannot: they are put back.
            for part in generator.beginning():
                for port, tag in zip(ports, tags):
                    ask(port, part.wire(tag))
        if request.method in ("POST", "PUT") and go.status == ours.status == 201:
            pair = (go.get("etag"), ours.get("etag"))
            (allowed.recompressed.add if pair[0] != pair[1] else allowed.recompressed.discard)(request.needle)
            if pair[0] != pair[1]:
                allowed.tags.add(pair)
        for tag, answer in zip(tags, (go, ours)):
            if answer.status in (200, 201, 204) and answer.get("etag"):
                tag[request.needle] = answer.get("etag").strip('"')
        found = differences(go, ours)
        left = set(found)
        for rule in rules:
            part = rule(request, go, ours, found) & left
            if part:
                explained[rule.__name__] = explained.get(rule.__name__, 0) + 1
                left -= part
        if left:
            unexplained += 1
            if unexplained <= 40:
                report(number, request, go, ours, left)
    for name, times in sorted(explained.items()):
        print(f"allowed {times:6}  {name}: {' '.join(getattr(Allowed, name).__doc__.split())}")
    print(f"{count} requests from seed {seed}: {unexplained} differences that nobody has explained")
    return unexplained


def report(number, request, go, ours, left):
    head = request.wire(({}, {})[0])[:300]
    print(f"--- request {number}: {sorted(left)}\n{head!r}")
    for name, answer in (("SeaweedFS", go), ("ours", ours)):
        fields = {n: answer.get(n) for n in sorted(left) if n in COMPARED} | {"etag": answer.get("etag")}
        print(f"  {name}: {answer.status} {fields} {plain(answer)[:160]!r}")


def compare(folder, program, seed, count):
    ports = [start(folder / "seaweed", [WEED, "volume"]), start(folder / "varve", [program, "volume"])]
    assert run(ports, seed, count) == 0, "the servers respond differently"

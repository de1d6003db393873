"""WebDAV, tus and the volume server's HTTP API for the boundary sweep."""

import base64
import http.client
import json
import struct
import urllib.parse
import zlib

from ..harness import PATIENCE
from .sweep import DoesNotFit, Gateway, ServerFault, new_name

DATE = "Sun, 06 Nov 1994 08:49:37 GMT"
CONDITIONS = {"If-None-Match": '"1"', "If-Modified-Since": DATE}
NOT_IMPLEMENTED = 501


class HTTP(Gateway):
    """A request has a `path` as a list of names, and may have a `query`, `headers` and a `body`. Calls begin with the method."""

    def __init__(self, port, credentials=None):
        self.connection = http.client.HTTPConnection("127.0.0.1", port)
        self.credentials = credentials or {}
        # The sweep does not change this part of a path, so no request deletes or locks what later ones need.
        self.prefix = "/"

    def close(self):
        self.connection.close()

    def exchange(self, method, request, seconds=PATIENCE):
        query = {name: value for name, value in (request.get("query") or {}).items() if value is not None}
        headers = {name: str(value).encode() for name, value in (request.get("headers") or {}).items() if value is not None}
        if request["path"] is None or None in request["path"]:
            raise DoesNotFit
        target = self.prefix + "/".join(urllib.parse.quote(name, safe=",") for name in request["path"])
        body = request.get("body")
        body = json.dumps(body) if isinstance(body, dict) else body.encode() if isinstance(body, str) else body
        self.connection.timeout = seconds
        if self.connection.sock:
            self.connection.sock.settimeout(seconds)
        try:
            self.connection.request(
                method, target + "?" * bool(query) + urllib.parse.urlencode(query), body, self.credentials | headers
            )
            response = self.connection.getresponse()
            response.body = response.read(1 << 20)
        except BaseException:
            self.close()
            raise
        # After refusing a large body, a server may close the connection instead of reading the rest.
        is_unread = response.status >= 400 and len(body or b"") > 65_536
        if not response.isclosed() or "Content-Length" in headers or is_unread:
            self.close()
        return response

    def call(self, method, path, **request):
        """Sends a valid request that prepares another."""
        response = self.exchange(method, {"path": path, **request})
        assert response.status < 300, f"{method} got {response.status} {response.body}"
        return response

    def send(self, call, request, seconds):
        try:
            response = self.exchange(call.split()[0], request, seconds)
        except (ConnectionError, http.client.HTTPException) as error:
            # A server may refuse a request before it has read all of it.
            return repr(error)
        if self.is_fault(response.status):
            raise ServerFault(f"{response.status} {response.body[:200]}")
        return response.status if response.status >= 400 else None

    def is_fault(self, status):
        return status >= 500 and status != NOT_IMPLEMENTED


class WebDAV(HTTP):
    SURVIVES_REFUSALS = True
    TUS = {"Tus-Resumable": "1.0.0", "Content-Type": "application/offset+octet-stream"}
    LOCK = '<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>'
    PROPERTY = '<propertyupdate xmlns="DAV:"><set><prop><a xmlns="urn:a">&#65;</a></prop></set></propertyupdate>'

    def __init__(self, port, user, key):
        super().__init__(port, {"Authorization": "Basic " + base64.b64encode(f"{user}:{key}".encode()).decode()})
        self.file = None

    def calls(self):
        methods = "GET HEAD PUT DELETE MKCOL COPY MOVE PROPFIND PROPPATCH LOCK UNLOCK OPTIONS POST PATCH".split()
        return [*methods, "GET of a directory", "LOCK again", "HEAD of an upload", "DELETE of an upload"]

    def request(self, call):
        if not self.file or call not in ("GET", "HEAD", "PROPFIND", "GET of a directory"):
            self.prefix, self.file = f"/{new_name()}/", [new_name()]
            self.call("MKCOL", [""])
            self.call("PUT", self.file, body=b"content")
        absent = [new_name()]
        match call:
            case "GET" | "HEAD":
                return {"path": self.file, "headers": {"Range": "bytes=0-1,3-,-2", **CONDITIONS}}
            case "GET of a directory":
                return {"path": [], "query": {"format": "json", "limit": 10, "after": 1}}
            case "PUT" | "DELETE":
                headers = {"If-Match": "*", "If-Unmodified-Since": DATE, "If": '(Not ["1"])', "Content-Length": 1}
                return {"path": self.file, "headers": headers, "body": b"x"} if call == "PUT" else {"path": self.file}
            case "COPY" | "MOVE":
                return {"path": self.file, "headers": {"Destination": self.prefix + absent[0], "Overwrite": "T"}}
            case "PROPFIND":
                return {"path": self.file, "headers": {"Depth": 1}}
            case "PROPPATCH":
                return {"path": self.file, "body": self.PROPERTY}
            case "LOCK":
                return {"path": self.file, "headers": {"Timeout": "Second-60", "Depth": 0}, "body": self.LOCK}
            case "UNLOCK" | "LOCK again":
                token = self.call("LOCK", self.file, body=self.LOCK).getheader("Lock-Token")
                return {"path": self.file, "headers": {"Lock-Token": token, "If": f"({token})", "Timeout": "Second-60"}}
            case "POST":
                return {"path": absent, "headers": self.TUS | {"Upload-Length": 2, "Upload-Metadata": "filename YQ=="}}
            case "PATCH" | "HEAD of an upload" | "DELETE of an upload":
                upload = self.call("POST", absent, headers=self.TUS | {"Upload-Length": 2}).getheader("Location")
                content = {"body": b"x"} if call == "PATCH" else {}
                directory, _, name = upload.rpartition("/")
                self.prefix, self.file = f"{directory}/", None
                return {"path": [name], "headers": self.TUS | {"Upload-Offset": 0}} | content
        return {"path": absent}


def png():
    """An image of two by two grey pixels."""

    def chunk(kind, data):
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    header = chunk(b"IHDR", struct.pack(">IIBBBBB", 2, 2, 8, 0, 0, 0, 0))
    return b"\x89PNG\r\n\x1a\n" + header + chunk(b"IDAT", zlib.compress(bytes(6))) + chunk(b"IEND", b"")


class Needles(HTTP):
    def __init__(self, port, volume):
        super().__init__(port)
        self.volume, self.key = volume, 0

    def is_fault(self, status):
        # SeaweedFS reports many bad requests with 500, and clients expect that.
        return False

    def calls(self):
        return ["GET", "HEAD", "PUT", "DELETE", "GET of an image", "PUT of a manifest"]

    def request(self, call):
        self.key += 1
        file_id = f"{self.volume},{self.key:x}637037d6"
        self.call("PUT", [file_id], body=png())
        match call:
            case "GET" | "HEAD":
                return {"path": [f"{file_id}_0"], "headers": {"Range": "bytes=0-1,3-,-2", **CONDITIONS}}
            case "GET of an image":
                area = {"crop_x1": 0, "crop_y1": 0, "crop_x2": 1, "crop_y2": 2}
                return {"path": [f"{file_id}.png"], "query": {"width": 3, "height": 1, "mode": "fill", **area}}
            case "PUT":
                headers = {"Content-Type": "text/plain", "Seaweed-A": "b", "Content-Length": 1}
                return {"path": [file_id], "query": {"ts": 1, "ttl": "3m"}, "headers": headers, "body": b"x"}
            case "PUT of a manifest":
                chunks = [{"fid": file_id, "offset": 0, "size": len(png())}]
                manifest = {"name": "a", "mime": "text/plain", "size": len(png()), "chunks": chunks}
                return {"path": [f"{self.volume},{self.key:x}00000637037d6"], "body": manifest}
        return {"path": [file_id], "query": {"ts": 1}}

    def send(self, call, request, seconds):
        if call != "PUT of a manifest":
            return super().send(call, request, seconds)
        # Only a form can hold a manifest. It is read and deleted too, since that is when its numbers are used.
        form = (
            '--b\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\n'
            + json.dumps(request["body"])
            + "\r\n--b--\r\n"
        )
        upload = {"query": {"cm": "true"}, "headers": {"Content-Type": "multipart/form-data; boundary=b"}, "body": form}
        steps = ("POST", upload), ("GET", {}), ("GET", {"headers": {"Range": "bytes=1-2,-3"}}), ("DELETE", {})
        refusals = [HTTP.send(self, method, {"path": request["path"]} | step, seconds) for method, step in steps]
        return next(filter(None, refusals), None)

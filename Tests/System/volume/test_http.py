"""Reading, writing and deleting files by HTTP: on one server, with replicas, with tokens and under limits."""

import base64
import gzip
import json
import re
import socket
import time

import pytest

from ..conftest import temporary_folder
from ..harness import PATIENCE, free_port, wait
from .servers import MIB, WRONG_COOKIE, Response, Volume, all_pairs, ask, begin_request, file_token, metrics, only_varve, shell

DATED, DATE = "?ts=1700000000", "Tue, 14 Nov 2023 22:13:20 GMT"


@pytest.fixture(scope="module")
def module_folder(request):
    """The server's fastest reads are those from the page cache that must not wait, which tmpfs refuses."""
    yield from temporary_folder(request, on_disk=True)


@pytest.fixture
def folder(folder_on_disk):
    return folder_on_disk


def outcome(response):
    return response.status, response.text


def manifest(fid, size):
    return json.dumps({"name": "a", "mime": "text/plain", "size": size, "chunks": [{"fid": fid, "offset": 0, "size": size}]})


def replicas(first, second):
    volume = first.allocate(replication="001").wait_until_registered()
    return volume, second.allocate(id=volume.id, replication="001").wait_until_registered()


# MARK: Reads


@pytest.mark.parametrize("size", [100, 2 * MIB])
def test_corrupt_file_is_not_served(volume, size):
    volume.upload(1, "x" * size)
    volume.overwrite(".dat", 8 + 20 + size // 2, b"y")
    assert volume.get(1).status == 500


def test_file_is_uploaded_read_and_deleted(server, volume):
    volume.upload(1, "hello world")
    read, head = volume.get(1), volume.ask("HEAD", 1)
    assert outcome(read) == (200, "hello world") and read["etag"]
    assert (head.status, head["content-length"]) == (200, "11")
    for method in "GET", "HEAD":
        assert outcome(volume.ask(method, 1, headers={"If-None-Match": read["etag"]})) == (304, "")
    assert outcome(volume.get(1, headers={"Range": "bytes=0-4"})) == (206, "hello")
    assert volume.get(1, headers={"Range": "bytes=9999-10000"}).status == 416
    assert (volume.delete(1).status, volume.get(1).status) == (202, 404)
    assert outcome(volume.get(1, "?readDeleted=true")) == (200, "hello world")
    assert server.get("/invalid,needle").status == server.get("/not-a-vid/not-a-fid").status == 400


def test_forms_of_paths_and_conditional_requests(server, volume):
    volume.upload(1, "conditions", DATED)
    for rest in "/0112345678", "/0112345678/named.bin", ",0112345678":
        read = server.get(f"/{volume.id}{rest}")
        assert outcome(read) == (200, "conditions") and read["last-modified"] == DATE
    for method in "GET", "HEAD":
        assert volume.ask(method, 1, headers={"If-Modified-Since": DATE}).status == 304
        assert outcome(volume.ask(method, 1, cookie=WRONG_COOKIE)) == (404, "")
    assert outcome(volume.get(1, headers={"If-Modified-Since": DATE, "If-None-Match": '"x"'})) == (304, "")
    assert outcome(volume.get(1, headers={"If-Modified-Since": "not a date", "If-None-Match": '"x"'})) == (200, "conditions")


def test_repeated_reads_have_the_same_response(server, volume):
    """Different code may serve the first and the later requests of a connection."""

    def read(path):
        connection.sendall(f"GET /{path} HTTP/1.1\r\nHost: test\r\nAccept: */*\r\n\r\n".encode())
        response = Response(connection)
        names = {name.lower() for name in response.headers} - {"date", "x-request-id", "x-amz-request-id"}
        return response.status, {name: response[name] for name in names}, response.body

    volume.upload_all(["plain text", "<html>", "long " * 100_000]).delete(2)
    volume.upload(4, "", headers={"Seaweed-Own": "pair"})
    volume.upload(5, "pair", headers={"Seaweed-Own": "pair"})
    volume.upload(6, "\1\2", type="video/x-own")
    volume.upload(7, "compressed " * 1000, type="text/plain")
    form = '--x\r\nContent-Disposition: form-data; name=a; filename="naïve \\"1.txt"\r\n\r\nnamed\r\n--x--\r\n'
    volume.upload(8, form, type="multipart/form-data; boundary=x")
    odd = [volume.fid(1, WRONG_COOKIE), f"{volume.id}/0112345678", f"{volume.fid(1)}.txt", "9,0112345678"]
    with socket.create_connection(("127.0.0.1", server.port), PATIENCE) as connection:
        for path in *map(volume.fid, range(1, 10)), *odd:
            assert read(path) == read(path) == read(path), path


def test_multiple_ranges(volume):
    volume.upload(1, "0123456789abcdef")
    parts = volume.get(1, headers={"Range": "bytes=0-1,4-5"})
    assert parts.status == 206 and "multipart/byteranges" in parts["content-type"]
    assert "\r\n01\r\n" in parts.text and "\r\n45\r\n" in parts.text
    assert outcome(volume.get(1, headers={"Range": "bytes=0-10,5-15"})) == (200, "")


def test_query_overrides_fields_of_the_response(server, volume):
    volume.upload(1, "report")
    path = f"/{volume.id}/0112345678/report.txt"
    report = server.get(f"{path}?response-content-type=text/plain&response-cache-control=no-store&dl=true")
    assert (report.status, report["content-type"], report["cache-control"]) == (200, "text/plain", "no-store")
    for yes in "true", "t":
        assert re.search(r"attachment.*report\.txt", server.get(f"{path}?dl={yes}")["content-disposition"])
    passed = volume.get(1, "?response-content-language=fr&response-expires=Thu,+01+Jan+2099+00:00:00+GMT")
    assert (passed["content-language"], passed["expires"]) == ("fr", "Thu, 01 Jan 2099 00:00:00 GMT")


def test_compressed_file_is_served_as_the_client_accepts_it(volume):
    plain = b"compress me " * 100
    packed = gzip.compress(plain)
    volume.upload(1, packed, headers={"Content-Encoding": "gzip"}, type="text/plain")
    for accepted, expected in ("gzip", ("gzip", packed)), ("identity", ("", plain)):
        read = volume.get(1, headers={"Accept-Encoding": accepted})
        assert (read["content-encoding"], read.body) == expected


def test_images_are_resized_and_cropped(server, volume):
    def size(query):
        response = server.get(f"/{volume.id}/0112345678/fixture.png?{query}")
        assert response.status == 200 and response.body.startswith(b"\x89PNG")
        return response.body[19], response.body[23]

    six_by_four = "iVBORw0KGgoAAAANSUhEUgAAAAYAAAAECAIAAAAiZtkUAAAAEklEQVR4nGP4z8CAhtD5RAsBAKTRF+lZezHiAAAAAElFTkSuQmCC"
    volume.upload(1, base64.b64decode(six_by_four), type="image/png")
    width, height = size("width=2&height=1")
    assert width <= 2 and height <= 1
    assert size("crop_x1=1&crop_y1=1&crop_x2=4&crop_y2=3") == (3, 2)


def test_chunked_file_is_read_and_deleted(volume):
    # Chunks are located by the master.
    volume.wait_until_registered().upload(1, "chunk bytes")
    volume.upload(2, manifest(volume.fid(1), 11), "?cm=true", type="application/json")
    whole, listing, deletion = volume.get(2), volume.get(2, "?cm=false"), volume.delete(2)
    assert outcome(whole) == (200, "chunk bytes") and whole["x-file-store"] == "chunked"
    assert listing.status == 200 and not listing["x-file-store"] and volume.fid(1) in listing.text
    assert (deletion.status, deletion.json()["size"]) == (202, 11)
    assert volume.get(1).status == volume.get(2).status == 404
    volume.upload(3, manifest("not-a-valid-fid", 11), "?cm=true", type="application/json")
    assert volume.delete(3).status == 500
    assert "not-a-valid-fid" in volume.get(3, "?cm=false").text


# MARK: Reads of volumes on other servers


def far_and_near(server, start, kind, mode, collection=""):
    far = server.allocate(collection).upload_all(["far away"]).wait_until_registered()
    return far, far.on(start(kind, f"-readMode={mode}", master=server.master))


def test_reads_are_proxied(server, start, kind):
    far, near = far_and_near(server, start, kind, "proxy")
    assert near.get(1).text == "far away"
    assert near.ask("HEAD", 1)["content-length"] == "8"
    assert near.get(1, headers={"Range": "bytes=4-"}).text == "away"
    assert (far.delete(1).status, near.get(1).status) == (202, 404)
    assert near.get(1, "?readDeleted=true").text == "far away"


def test_proxy_finds_a_moved_volume(start, master):
    """SeaweedFS caches locations for ten minutes."""
    source, target = start("varve"), start("varve")
    far, near = far_and_near(source, start, "varve", "proxy")
    assert near.get(1).text == "far away"
    shell(master, f"volume.copy -source={source.address} -target={target.address} -volumeId={far.id}")
    source.kill()
    wait("the master to know the new place", lambda: list(far.locations()) == [target.address])
    assert near.get(1).text == "far away"


def test_reads_are_redirected(start, kind):
    def target(query):
        response = near.get(1, query)
        assert response.status == 301
        return response["location"].split(server.address)[1]

    server = start(kind, "-readMode=redirect")
    far, near = far_and_near(server, start, kind, "redirect", "redirect-collection")
    path = target("?collection=redirect-collection")
    assert "proxied=true" in path and "collection=redirect-collection" in path and server.get(path).text == "far away"
    assert far.delete(1).status == 202
    path = target("?readDeleted=true")
    assert "readDeleted" not in path and server.get(path).status == 404


def test_local_mode_does_not_use_other_servers(server, start, kind):
    _, near = far_and_near(server, start, kind, "local")
    assert near.get(1).status == 404


# MARK: Writes


def test_unchanged_upload_and_wrong_deletions_do_nothing(volume):
    volume.upload(1, "same")
    assert volume.upload(1, "same", status=204)["etag"]
    assert volume.delete(1, cookie=WRONG_COOKIE).status == 400
    missing = volume.delete(99)
    assert (missing.status, missing.json()["size"]) == (404, 0)


def test_modification_time_and_media_type_are_kept(volume):
    volume.upload(1, "dated", DATED)
    assert volume.get(1)["last-modified"] == DATE
    assert volume.delete(1, "?ts=1600000000").status == 202
    deleted = volume.get(1, "?readDeleted=true")
    assert (deleted.status, deleted["last-modified"]) == (200, DATE)
    volume.upload(2, "not a picture", type="image/png")
    assert volume.get(2)["content-type"] == "image/png"
    volume.upload(3, "A" * MIB)
    assert volume.get(3).text == "A" * MIB


@only_varve
def test_fields_of_a_form_set_options(volume):
    """SeaweedFS reads the query only. Its port to Rust supports these fields, as we do."""
    parts = {'name="ts"': "1700000000", 'name="ttl"': "7d", 'name="file"; filename="a.txt"': "hello"}
    form = "".join(f"--b\r\nContent-Disposition: form-data; {name}\r\n\r\n{value}\r\n" for name, value in parts.items())
    volume.upload(1, f"{form}--b--\r\n", type="multipart/form-data; boundary=b")
    read = volume.get(1)
    assert (read["last-modified"], read.text) == (DATE, "hello")
    assert volume.call("VolumeNeedleStatus", needle_id=1).ttl == "1w"


def test_invalid_uploads_are_rejected(server, volume):
    for path in "/invalid,12345678", "/1,bad":
        assert ask(server.port, "POST", path, {"Content-Type": "application/octet-stream"}, "x").status == 400
    assert "boundary" in volume.upload(1, "x", type="multipart/form-data", status=400).text
    assert "Content-MD5" in volume.upload(1, "x", headers={"Content-MD5": "AAAAAAAAAAAAAAAAAAAAAA=="}, status=400).text
    for query in "", "?type=replicate":
        Volume(server, 9).upload(1, "x", query, status=500)


@all_pairs
def test_writes_and_deletions_are_replicated(server, shared, other_kind):
    first, second = replicas(server, shared(other_kind, "second"))
    first.upload(1, "replicated", DATED, {"Seaweed-Owner": "me"}, type="text/x")
    for read in first.get(1), second.get(1):
        assert (read.text, read["content-type"], read["owner"], read["last-modified"]) == ("replicated", "text/x", "me", DATE)
    assert second.delete(1).status == 202
    assert first.get(1).status == second.get(1).status == 404


@pytest.mark.parametrize("state", ["readOnly", "readOnlyCanDelete", "stopped"])
def test_change_that_a_replica_would_reject_leaves_nothing(server, start, kind, state):
    chunks = server.allocate().upload_all(["chunk"]).wait_until_registered()
    volume, replica = replicas(server, start(kind, master=server.master))
    volume.upload_all(["both 1", "both 2"]).upload(5, manifest(chunks.fid(1), 5), "?cm=true")
    if state == "stopped":
        replica.server.kill()
        wait("the master to forget the replica", lambda: len(volume.locations()) == 1)
    else:
        replica.call("VolumeMarkReadonly", can_delete=state == "readOnlyCanDelete")
        wait("the master to know the mark", lambda: any(place.get(state) for place in volume.locations().values()))
    before, reason = volume.status(), f"replication locations [1] is less than volume {volume.id} replication copy count [2]"
    assert f"writable {reason}" in volume.upload(3, "refused", status=500).text
    assert volume.get(3).status == 404
    deletion = volume.delete(1)
    if state == "readOnlyCanDelete":
        assert (deletion.status, replica.get(1).status) == (202, 404)
        return
    assert deletion.status == 500 and f"Deletion Failed: {reason}" in deletion.text
    assert volume.get(1).text == "both 1"
    assert volume.delete(5).status == 500
    # SeaweedFS has deleted the chunks by then, and left a file without contents.
    assert kind == "seaweed" or chunks.get(1).text == "chunk"
    assert volume.status() == before


# MARK: Ports and tokens


def test_status_pages(start, kind):
    server = start(kind)
    server.allocate()
    status, page = server.get("/status"), server.get("/ui/index.html")
    for response in status, server.get("/healthz"):
        assert response.status == 200 and "SeaweedFS Volume" in response["server"]
    assert len(status["x-amz-request-id"]) >= 16
    assert status.json()["DiskStatuses"][0].keys() >= {"dir", "all", "used", "free"} and len(status.json()["Volumes"]) == 1
    assert page.status == 200 and "volume" in page.text.lower()
    assert server.get("/stats/counter").status == 400
    pretty, callback = server.get("/status?pretty=y"), server.get("/status?callback=myFunc")
    assert len(pretty.text.splitlines()) >= 3 and "myFunc" not in callback.text
    assert (callback["content-type"], callback["x-content-type-options"]) == ("application/json", "nosniff")
    assert all(response.json()["Version"] for response in (status, pretty, callback))


def test_public_port_is_read_only(start, kind):
    public = free_port()
    volume = start(kind, f"-port.public={public}").allocate().upload_all(["original"])
    private, path = volume.server.port, f"/{volume.fid(1)}"
    assert ask(public, "GET", path).text == "original"
    head = ask(public, "HEAD", path)
    assert (head.status, head["content-length"], head.body) == (200, "8", b"")
    for method in "POST", "DELETE", "PATCH", "TRACE", "PROPFIND":
        assert ask(public, method, path).status == 200
    for method in "PATCH", "TRACE", "PROPFIND":
        assert ask(private, method, path).status == 400
    assert volume.get(1).text == "original"
    for port, methods in (private, {"PUT", "POST", "GET", "DELETE", "OPTIONS"}), (public, {"GET", "OPTIONS"}):
        options = ask(port, "OPTIONS", "/")
        assert options.status == 200 and set(options["access-control-allow-methods"].split(", ")) == methods
        for method in "GET", "OPTIONS":
            read = ask(port, method, path, {"Origin": "http://example.com"})
            assert (read.status, read["access-control-allow-origin"], read["access-control-allow-credentials"]) == (
                200,
                "*",
                "true",
            )
        for picture in "/favicon.ico", "/seaweedfsstatic/seaweed50x50.png":
            assert ask(port, "GET", picture).status == 200


def test_tokens_authorize_reads_and_writes(start, kind):
    server = start(kind)
    volume = server.allocate()
    (server.folder / "security.toml").write_text('[jwt.signing]\nkey = "write-key"\n[jwt.signing.read]\nkey = "read-key"\n')
    server.restart()
    assert server.get("/ui/index.html").status == 401
    for method, key, success in ("POST", "write-key", 201), ("GET", "read-key", 200):
        good = file_token(key, volume.fid(1), exp=int(time.time()) + 3600)
        # The query comes before the header, and the header before the cookie.
        for query, bearer, cookie, status in [
            ("", "", "", 401),
            ("", "invalid", "", 401),
            ("", good, "", success),
            ("", file_token(key, volume.fid(2)), "", 401),
            ("", file_token(key, volume.fid(1, WRONG_COOKIE)), "", 401),
            (file_token(key, volume.fid(1), exp=int(time.time()) - 60), "", "", 401),
            (good, "", "", success),
            ("", "", good, success),
            ("bad", good, "", 401),
            ("", good, "bad", success),
            ("bad", "", good, 401),
            (good, "", "bad", success),
        ]:
            headers = ({"Authorization": f"Bearer {bearer}"} if bearer else {}) | ({"Cookie": f"AT={cookie}"} if cookie else {})
            headers["Content-Type"] = "application/octet-stream"
            case = f"{method} {query} {headers}"
            assert volume.ask(method, 1, query and f"?jwt={query}", headers, case if method == "POST" else "").status == status, (
                case
            )


# MARK: Limits for data in flight

LARGE = b"L" * (12 * MIB)


def limits(timeout):
    sizes = ["-concurrentUploadLimitMB=1", "-concurrentDownloadLimitMB=1"]
    # A stalled transfer must keep its room until the test ends it.
    return [*sizes, f"-inflightUploadDataTimeout={timeout}", f"-inflightDownloadDataTimeout={timeout}", "-idleTimeout=600"]


def begin_upload(volume, needle):
    """Sends one byte of 2 MiB. The server has counted the upload when it asks for the body."""
    headers = {"Content-Length": 2 * MIB, "Content-Type": "text/x", "Expect": "100-continue"}
    connection = begin_request(volume.server.port, "POST", f"/{volume.fid(needle)}", headers)
    assert connection.recv(1000).startswith(b"HTTP/1.1 100")
    connection.sendall(b"a")
    return connection


def begin_download(volume, needle):
    """Reads only the status."""
    connection = begin_request(volume.server.port, "GET", f"/{volume.fid(needle)}", receive_bytes=4096)
    assert connection.recv(12) == b"HTTP/1.1 200"
    return connection


def test_requests_above_the_limit_are_refused_after_a_while(start, kind):
    volume = start(kind, *limits("200ms")).allocate()
    with begin_upload(volume, 2):
        volume.upload(1, LARGE, "?type=replicate")
        assert "inflight upload data" in volume.upload(4, "too late", status=429).text
    wait("uploads to be accepted again", lambda: volume.upload(4, "afterwards", status=None).status == 201)
    with begin_download(volume, 1):
        assert volume.server.get("/not-a-vid,1234567890ab").status == 400
        assert volume.get(1).status == 429
    wait("downloads to be served again", lambda: volume.get(4).text == "afterwards")


def test_waiting_requests_are_served_when_there_is_room(start, kind):
    port = free_port()
    volume = start(kind, *limits("10m"), f"-metricsPort={port}").allocate()
    with begin_upload(volume, 2):
        waiting = begin_request(volume.server.port, "POST", f"/{volume.fid(3)}", {"Content-Type": "text/x"}, "in time")
        # No metric shows a waiting upload, but a later request overtakes it.
        assert volume.get(3).status == 404
    with waiting:
        assert Response(waiting).status == 201
    volume.upload(1, LARGE)
    with begin_download(volume, 1):
        waiting = begin_request(volume.server.port, "GET", f"/{volume.fid(1)}")
        wait("the download to wait", lambda: re.search('downloadLimitCondition"} [1-9]', metrics(port)))
    with waiting:
        response = Response(waiting)
    assert (response.status, len(response.body)) == (200, len(LARGE))


def test_replica_serves_a_read_above_the_limit(start, kind):
    volume, _ = replicas(start(kind, *limits("200ms")), start(kind, *limits("200ms")))
    volume.upload(1, LARGE)
    with begin_download(volume, 1):
        response = volume.get(1)
        assert (response.status, len(response.body)) == (200, len(LARGE))
        assert volume.get(1, "?proxied=true").status == 429


def test_server_without_limits_never_waits(volume):
    volume.upload(1, LARGE)
    with begin_upload(volume, 2), begin_download(volume, 1):
        volume.upload(3, "at once")
        assert len(volume.get(1).body) == len(LARGE)

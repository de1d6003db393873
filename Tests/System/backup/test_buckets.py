"""The ways to a bucket. Moto plays S3 and STS, behind a front that records the requests and plays the metadata services."""

import base64
import http.client
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from ..harness import Node
from ..harness.certificates import self_sign
from ..harness.s3 import S3
from .commands import recover, shipped, values

ROLES = "/latest/meta-data/iam/security-credentials/"


class Front(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def respond(self):
        server, body = self.server, self.rfile.read(int(self.headers["Content-Length"] or 0))
        has_session = self.headers["X-aws-ec2-metadata-token"] == "session"
        if (self.command, self.path) == ("PUT", "/latest/api/token"):
            return 200, b"session"
        if has_session and self.path == ROLES:
            return 200, b"storage"
        if (has_session and self.path == f"{ROLES}storage") or self.headers["Authorization"] == "proof":
            server.issued += 1
            # The first key has expired when the second request needs it.
            key = {"AccessKeyId": "id", "SecretAccessKey": "secret", "Token": f"token-{server.issued}"}
            return 200, json.dumps(key | {"Expiration": f"{2000 if server.issued == 1 else 2200}-01-01T00:00:00Z"}).encode()
        if self.path.startswith("/safe/plain/") and self.headers["If-None-Match"]:
            return 501, b"<Error><Code>NotImplemented</Code></Error>"
        if self.path.startswith("/safe"):
            server.tokens.append(self.headers["x-amz-security-token"])
        moto = http.client.HTTPConnection("127.0.0.1", server.s3.port)
        moto.request(self.command, self.path, body, dict(self.headers) | {"Host": "localhost", "Connection": "close"})
        with moto.getresponse() as response:
            return response.status, response.read()

    def do_GET(self):
        status, body = self.respond()
        self.send_response(status)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_POST = do_GET

    def do_CONNECT(self):
        proof = "Basic " + base64.b64encode(b"anna:p@ss").decode()
        if (self.path, self.headers["Proxy-Authorization"]) != ("s3.invalid:443", proof):
            return self.send_error(407)
        self.send_response(200)
        self.end_headers()
        self.close_connection = True
        with self.server.tls.wrap_socket(self.connection, server_side=True) as tunnel:
            Front(tunnel, self.client_address, self.server)


@pytest.fixture(scope="module")
def front(module_folder):
    with ThreadingHTTPServer(("127.0.0.1", 0), Front) as server:
        server.s3, server.url = S3(module_folder / "s3").start(), f"http://127.0.0.1:{server.server_port}"
        server.s3.client.create_bucket(Bucket="safe")
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def back_up(front, folder):
    def run(env, endpoint=front.url, code=0):
        return node.run("backup", "create", f"s3://safe/{folder.name}", f"--set=backup.endpoint={endpoint}", env=env, code=code)

    node, front.tokens, front.issued = Node(folder), [], 0
    node.run("log", "topic", "create", "jobs")
    (folder / "token").write_text("proof\n")
    return run


@pytest.mark.parametrize("holder", ["machine", "pod"])
def test_the_key_of_a_role_is_kept_until_it_expires(front, back_up, holder):
    if holder == "machine":
        back_up({"AWS_EC2_METADATA_DISABLED": "false", "AWS_EC2_METADATA_SERVICE_ENDPOINT": front.url})
    else:
        back_up({"AWS_CONTAINER_CREDENTIALS_FULL_URI": front.url, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "token"})
    assert (front.tokens[0], set(front.tokens[1:])) == ("token-1", {"token-2"})


def test_a_web_identity_is_exchanged_for_a_key_unless_the_environment_has_one(front, back_up):
    env = {"AWS_ROLE_ARN": "arn:aws:iam::123456789012:role/storage", "AWS_ENDPOINT_URL_STS": front.url}
    assert "getting an access key failed" in back_up(env | {"AWS_WEB_IDENTITY_TOKEN_FILE": "missing"}, code=None).stderr
    env["AWS_WEB_IDENTITY_TOKEN_FILE"] = "token"
    back_up(env)
    assert len(set(front.tokens)) == 1 and front.tokens[0]
    back_up(env | {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_SESSION_TOKEN": "given"})
    assert front.tokens[-1] == "given"


def test_a_bucket_is_reached_through_a_proxy(front, back_up, folder):
    self_sign(folder / "s3.pem", folder / "s3.key", "s3", "DNS:s3.invalid")
    front.tls, proxy = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), f"127.0.0.1:{front.server_port}"
    front.tls.load_cert_chain(folder / "s3.pem", folder / "s3.key")
    env = {"SSL_CERT_FILE": "s3.pem", "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret", "no_proxy": "3.invalid"}
    back_up(env | {"https_proxy": f"http://anna:p%40ss@{proxy}/"}, "https://s3.invalid")
    env["https_proxy"] = proxy
    assert "refused the tunnel with the status 407" in back_up(env, "https://s3.invalid", code=None).stderr
    # Linux takes this address for the own machine.
    direct = back_up(env | {"no_proxy": "example.com, 0.0.0.0/8"}, "https://0.0.0.0:1", code=None).stderr
    assert "0.0.0.0:1 cannot be reached" in direct


def test_a_service_without_conditional_writes_takes_increments(front, folder):
    settings = {"backup.location": "s3://safe/plain", "backup.endpoint": front.url, "topics": {"jobs": {}}}
    settings |= {"backup.access_key": "id", "backup.secret_key": "secret"}
    node, restored, front.tokens = Node(folder / "node", settings), Node(folder / "restored", settings), []
    node.start().wait_for_lines("backup complete")
    node.run("log", "append", "jobs", "first")
    shipped(node)
    node.kill()
    recover(restored)
    assert values(restored, "jobs") == ["first"]

"""nginx and HAProxy with the configurations of ops/balancers, and the addresses and paths of a test."""

import re

from .nginx import start_nginx
from .ports import free_port, is_listening
from .process import ROOT, Process

FILES = {"nginx": ROOT / "ops/balancers/nginx.conf", "haproxy": ROOT / "ops/balancers/haproxy.cfg"}
CERTIFICATE = "/etc/ssl/private/varve.pem"
PORTS = {"bangumi": 3000, "sync": 5379, "tables": 7480, "files": 4080, "grpc": 7411, "console": 7070}
KEYS = {"bangumi": "bangumi.http", "sync": "sync.http", "tables": "projections.http", "files": "files.http", "grpc": "grpc"}
NOWHERE = "127.0.0.1:1"


def gateways_of(nodes):
    """The addresses of each gateway that the nodes run."""
    found = {name: [node.settings.get(f"{key}.listen", NOWHERE) for node in nodes] for name, key in KEYS.items()}
    return found | {"console": [f"{node.admin_host}:{node.admin_port}" for node in nodes]}


class Balancer:
    """A running balancer, with the port of each gateway in `ports`. It uses TLS if it gets a file with certificate and key."""

    def __init__(self, folder, gateways, kind="nginx", certificate=None):
        self.folder, self.ports = folder / kind, {name: free_port() for name in PORTS}
        self.folder.mkdir()
        text = re.sub(r"(?m)^  (server .*10\.0\.0\.[23]:|user |group ).*\n", "", FILES[kind].read_text())
        for name, port in PORTS.items():
            text = text.replace(f"10.0.0.10:{port}", f"127.0.0.1:{self.ports[name]}")
            for line in re.findall(rf"  server .*10\.0\.0\.1:{port}.*\n", text):
                addresses = enumerate(gateways.get(name, [NOWHERE]), 1)
                lines = (line.replace(f"10.0.0.1:{port}", address).replace("n1", f"n{number}") for number, address in addresses)
                text = text.replace(line, "".join(lines))
        text = text.replace(CERTIFICATE, str(certificate)) if certificate else self.without_tls(text)
        if kind == "nginx":
            self.process = start_nginx(self.folder, self.ports["console"], text)
        else:
            # A machine that stalls must not make it give up all nodes.
            (self.folder / "haproxy.cfg").write_text(text.replace("timeout check 5s", "timeout check 2m"))
            command = ["/usr/sbin/haproxy", "-db", "-dW", "-f", self.folder / "haproxy.cfg"]
            self.process = Process(command, self.folder / "haproxy.log")
        self.process.wait_until(f"{kind} to start", lambda: all(map(is_listening, self.ports.values())))

    def without_tls(self, text):
        text = text.replace(f":{self.ports['grpc']} ssl http2", f":{self.ports['grpc']} http2")
        return re.sub(r"ssl_certificate.*| ssl http2| ssl crt .*", "", text)

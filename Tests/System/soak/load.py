"""The applications of the fault tests and a client for each further gateway, at a steady pace and with their latencies."""

import collections
import contextlib
import http.client
import json
import os
import random
import time
import types

from confluent_kafka import Producer

from ..admin.api import principals, token
from ..cluster.applications import Applications
from ..cluster.files import STRIPE, credentials
from ..cluster.history import History
from ..cluster.test_faults import KAFKA_PORT
from ..console.test_access import sign_in
from ..files.files_node import read
from ..harness import PATIENCE, VARVE, wait
from ..harness.seaweedfs import Master, VolumeServer
from ..tables.http_client import Follower, Items, put

PAUSE_SECONDS = 1.5
# Clients overwrite so many files and rows, so that the live data has a constant size.
NAMES = 16
OUTAGES = (OSError, http.client.HTTPException)


def request(port, method, path, body=None, headers=None):
    """Returns the body of the response. It repeats the request while the cluster cannot serve it."""

    def attempt():
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)) as connection:
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            return response.status < 500 and (response.status, response.read())

    status, content = wait(f"{method} {path}", attempt, 3 * PATIENCE, OUTAGES)
    assert status < 300, (method, path, status, content)
    return content


class Worker:
    changes = 0

    def run(self, is_over):
        while not is_over.wait(PAUSE_SECONDS):
            self.step(str(self.changes % NAMES))
            self.changes += 1


class FileWriter(Worker):
    """Writes a file over WebDAV and reads it in a mount, or the other way round."""

    def __init__(self, port, node, mount):
        self.headers = credentials(node)
        self.port, self.mount, self.contents = port, mount, {}

    def step(self, name):
        if name in self.contents:
            self.check(name)
        content = os.urandom(STRIPE + 1 if name in ("0", "1") else random.randrange(1, 20_000))
        if int(name) % 2:
            request(self.port, "PUT", f"/{name}", content, self.headers)
        else:
            # A full disk may refuse the write.
            wait("a write", lambda: (self.mount / name).write_bytes(content), ignoring=OSError)
        self.contents[name] = content

    def check(self, name):
        found = read(self.mount / name) if int(name) % 2 else request(self.port, "GET", f"/{name}", headers=self.headers)
        assert found == self.contents[name], f"the file {name} is not as it was written"


class TableWriter(Worker):
    """Produces an event over Kafka and reads its row over HTTP. Now and then it catches up with the stream of changes."""

    def __init__(self, port, cluster):
        self.port, self.amounts, self.follower = port, {}, Follower(Items(cluster.leader(), "stock"))
        self.balancer = types.SimpleNamespace(settings={"projections.http.listen": f"127.0.0.1:{port}"})
        servers = ",".join(f"{node.host}:{KAFKA_PORT}" for node in cluster.nodes)
        self.producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "linger.ms": 0, "log_level": 0})

    def step(self, name):
        outcomes, event = [], json.dumps(put(name, amount=self.changes))
        self.producer.produce("stock", event, on_delivery=lambda error, message: outcomes.append(error))
        self.producer.flush()
        assert outcomes == [None]
        self.amounts[name] = self.changes
        path = f"/projections/stock/tables/items?id={name}&_after=stock-0@{self.changes + 1}&_wait=30s"
        [row] = json.loads(request(self.port, "GET", path, headers={"Authorization": f"Bearer {token('admin')}"}))["rows"]
        assert row["amount"] == self.changes
        if name == "0":
            self.check()

    def check(self):
        def is_current():
            self.follower.connect(self.balancer)
            return {name: row["amount"] for name, row in self.follower.rows.items()} == self.amounts

        wait("the stream of changes", is_current, ignoring=(*OUTAGES, AssertionError))


class NeedleWriter(Worker):
    """Stores, reads and deletes needles on a volume server under SeaweedFS's master, which vacuums its volumes now and then."""

    VACUUM_STEPS = 200

    def __init__(self, folder):
        self.master, self.needles = Master(folder / "master", "-volumeSizeLimitMB=64"), {}
        self.server = VolumeServer(folder / "volume", [VARVE, "volume"], self.master, "-max=20")

    def step(self, name):
        if name in self.needles:
            self.check(name)
            request(self.server.port, "DELETE", f"/{self.needles.pop(name)[0]}")
        assigned, content = self.master.ask("/dir/assign"), os.urandom(random.randrange(1, 200_000))
        request(self.server.port, "POST", f"/{assigned['fid']}", content, {"Content-Type": "application/octet-stream"})
        self.needles[name] = (assigned["fid"], content)
        if self.changes % self.VACUUM_STEPS == len(self.needles):
            self.master.ask("/vol/vacuum?garbageThreshold=0.1")

    def check(self, name):
        fid, content = self.needles[name]
        assert request(self.server.port, "GET", f"/{fid}") == content, f"the needle {fid} is not as it was written"


class Visitor(Worker):
    """Looks at pages of the console, on any node."""

    PAGES = ("/", "/topics", "/topics/stock", "/projections", "/cluster")

    def __init__(self, cluster):
        self.clients = [sign_in(node, token("admin")) for node in cluster.nodes]

    def step(self, name):
        self.visit(self.PAGES[self.changes % len(self.PAGES)])

    def visit(self, page):
        wait(f"the page {page}", lambda: random.choice(self.clients).get(page), 3 * PATIENCE, (*OUTAGES, AssertionError))


class Pace:
    """Takes the place of the event on which a client pauses. It sets the pause, and times what the client does in between."""

    def __init__(self, is_over, latencies):
        self.is_over, self.latencies, self.began = is_over, latencies, None

    def wait(self, _):
        if self.began:
            self.latencies.append(time.monotonic() - self.began)
        is_over = self.is_over.wait(PAUSE_SECONDS)
        self.began = time.monotonic()
        return is_over


class TimedHistory(History):
    def __init__(self, addresses, latencies):
        super().__init__(addresses, PAUSE_SECONDS / 2)
        self.latencies = latencies["History"]

    def write(self, client):
        began = time.monotonic()
        super().write(client)
        self.latencies.append(time.monotonic() - began)


class Load(Applications):
    """Configures and starts the cluster."""

    def __init__(self, folder, cluster):
        for node in cluster.nodes:
            node.settings |= {
                "projections.http.listen": f"{node.host}:7480",
                "access.tokens": principals(admin={"right": "node"}),
            }
            # A cache or a store of deleted files that takes an hour to fill looks like a leak.
            node.settings |= {"files.read_cache": "1MiB", "files.keep_deleted": "2m", "files.scrub.quick_interval": "5m"}
        super().__init__(folder, cluster)
        cluster.start().wait_for_disks()
        self.mount, self.latencies = cluster.mount("mount", cluster.nodes), collections.defaultdict(list)
        self.files = FileWriter(self.balancer.ports["files"], cluster.nodes[0], self.mount.path)
        self.table = TableWriter(self.balancer.ports["tables"], cluster)
        self.needles, self.visitor = NeedleWriter(folder), Visitor(cluster)
        self.clients += [self.files, self.table, self.needles, self.visitor]
        # The processes beside the nodes, by their roles.
        self.processes = {"mount": self.mount, "volume": self.needles.server.process}

    def run(self, client):
        client.run(Pace(self.is_over, self.latencies[type(client).__name__]))

    def check(self):
        super().check()
        self.table.check()
        for name in self.files.contents:
            self.files.check(name)
        for name in self.needles.needles:
            self.needles.check(name)
        self.mount.stop()

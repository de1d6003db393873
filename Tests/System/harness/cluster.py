"""Several nodes that replicate one log."""

import atexit
import contextlib
import json
import os
import re
from pathlib import Path

from .node import Node
from .ports import free_ports
from .process import ROOT
from .waiting import wait
from .web import get_from_socket

ETCD = ROOT / ".peers/etcd/etcd"
PORTS_OF_A_NODE = 4
KAFKA_SECRET = {"cluster.bootstrap.secret": "the-secret-of-all-the-nodes-on-kafka"}
# A cluster with etcd has this disk by default.
BLOBS_IN_DATA = {"files.disks": {"data": {"path": "data/chunks"}}, "files.listen": [], "files.parity_chunks_minimum": 0}


def etcd_of(node):
    """The IDs of a node's child processes, which are not in its process group. It has none while its etcd restarts."""
    found = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        # A process may end at any moment.
        with contextlib.suppress(OSError):
            if int(path.read_text().rpartition(")")[2].split()[1]) == node.process.pid:
                found.append(int(path.parent.name))
    return found


def secret_of(node, name):
    """The entry `key` or `secret` of a node's file `cluster/identity`, or None."""
    found = re.search(rb"\n%c%s\x12A(\w{64})" % (len(name), name.encode()), (node.data / "cluster/identity").read_bytes())
    return found and found[1]


def signal_with_etcd(node, number):
    for process in [node.process.pid, *etcd_of(node)]:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, number)


class Cluster:
    """Nodes named n1, n2, … on 127.0.0.1, 127.0.0.2, …, each in a folder of that name and with its own etcd.

    `settings` are those of all nodes, or a function that returns them for a node. Each `Node` also has `name`, `host` and
    `address`. Until `start`, the first node is an ordinary one, so a test can give it data.

    A cluster is patient, so that a stall of the machine causes no election. Set `fails_over` in a test that waits for the cluster
    to notice a failure: it then has the real timeout.

    With `brokers`, the nodes keep their log in that Kafka cluster and have no etcd. `pytest --engine=kafka` gives every cluster a
    broker of its own.
    """

    new_broker, prefix = None, "lake."

    def __init__(self, folder, count=3, settings=None, fails_over=False, brokers=None):
        self.folder, self.settings, self.nodes = Path(folder), settings or {}, []
        self.brokers, self.broker = brokers, None
        if self.new_broker and not brokers:
            self.broker = self.new_broker(self.folder / "broker").start()
            self.brokers = [self.broker.address]
        # A leader waits twice as long for a follower that is gone, which has to fit into the 30 s that a node has to stop.
        self.timing = {} if fails_over else {"cluster.election_timeout": "12s"}
        for _ in range(count):
            self.new_node()

    def __enter__(self):
        return self

    def __exit__(self, *error):
        for node in filter(None, [*self.nodes, self.broker]):
            node.kill()

    def __getitem__(self, name):
        return next(node for node in self.nodes if node.name == name)

    def new_node(self):
        """A further node, which has not joined yet."""
        number = len(self.nodes) + 1
        node = Node(self.folder / f"n{number}", {"cluster.etcd.program": ETCD} | self.timing)
        node.name, node.host = f"n{number}", f"127.0.0.{number}"
        node.address = f"{node.host}:{free_ports(PORTS_OF_A_NODE)}"
        node.settings |= self.settings(node) if callable(self.settings) else self.settings
        self.nodes.append(node)
        atexit.register(node.clear_memory)
        return node

    def start(self, witnesses=0):
        """Creates the cluster, and returns when it has settled. The last nodes are the witnesses."""
        first, *others = self.nodes
        self.init(first).launch()
        self.leader()
        for node in others:
            self.join(node, *(["--witness"] if node in self.nodes[len(self.nodes) - witnesses :] else []))
            node.launch()
        self.settle()
        return self

    def put_on_kafka(self, node):
        node.settings.pop("kafka.listen", None)
        node.settings |= {"event_log.engine": "kafka", "event_log.kafka.brokers": self.brokers}
        node.settings |= {
            "event_log.kafka.topic_prefix": self.prefix,
            "cluster.node": node.name,
            "cluster.advertise": node.address,
        }
        node.settings = KAFKA_SECRET | node.settings
        if "sync.http.listen" in node.settings and not {"sync.blobs.store", "files.disks"} & node.settings.keys():
            node.settings |= BLOBS_IN_DATA
        return node

    def init(self, node):
        if self.brokers:
            # A test may have done this already.
            node.run("cluster", "init", "lake", *node.arguments(), code=None)
            node.run("log", "migrate", "to-kafka", *self.put_on_kafka(node).arguments())
            return node
        node.run("cluster", "init", "lake", "--advertise", node.address, "--name", node.name, *node.arguments())
        return node

    def token(self, node=None):
        return (node or self.leader()).run("cluster", "token").stdout.strip()

    def join(self, node, *options, token=None, name=None, address=None, code=0):
        """Runs `varve cluster join` for a stopped node, and returns its result."""
        __tracebackhide__ = True
        if self.brokers:
            # It joins when it starts.
            return self.put_on_kafka(node)
        identity = ["--advertise", address or node.address, "--name", name or node.name]
        return node.run("cluster", "join", token or self.token(), *identity, *options, *node.arguments(), code=code)

    @property
    def running(self):
        return [node for node in self.nodes if node.is_running]

    def status(self, node):
        """What `varve cluster status --json` prints, without the cost of a process; empty while the node starts or restarts."""
        try:
            return json.loads(get_from_socket(node.data / "admin.sock", "/api/v1/cluster/replication"))["replication"] or {}
        except OSError:
            return {}

    def leader(self, among=None):
        """Waits until a running node leads, and returns it. Leave a node that is stopped by SIGSTOP out of `among`."""
        __tracebackhide__ = True

        def find():
            nodes = among or self.running
            assert nodes, "no node is running"
            return next((node for node in nodes if self.status(node).get("role") == "leader"), None)

        return wait("a leader", find)

    def followers(self):
        leader = self.leader()
        return [node for node in self.running if node is not leader]

    def settle(self):
        """Waits until all running nodes are ready and in sync, and etcd has all its voters. Returns the leader's status."""
        __tracebackhide__ = True

        def settled():
            status = self.status(self.leader())
            nodes, running = status.get("nodes", []), {node.name for node in self.running}
            data = {node["name"] for node in nodes if not node["witness"]} & running
            voters = [member for member in status.get("etcd_members", []) if member["voter"]]
            is_external = self.brokers or "cluster.etcd.endpoints" in self.nodes[0].settings
            return (
                status.get("role") == "leader"
                and set(status["in_sync"]) >= (running if self.brokers else data)
                and (is_external or len(voters) == min(5, len(nodes) - 1 + len(nodes) % 2))
                and "does not know the present nodes" not in (status.get("unsettled") or "")
                and all(member["responds"] for member in voters if member["name"] in running)
                and all(self[node["name"]].is_ready() for node in nodes if node["name"] in running)
                and status
            )

        return wait("the cluster to settle", settled)

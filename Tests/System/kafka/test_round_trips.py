"""The transactions and barriers in Kafka that a request waits for."""

from ..clients import sync_client_peer as sync
from ..cluster.files import credentials
from ..harness import free_port, wait
from .broker import Broker
from .test_engine import command, in_kafka, node_of, start

VISITS = """
-- @from visits
create table pages (path text not null, primary key (path));
-- @on * (path text)
insert into pages (path) values (:path);
"""


def test_a_small_write_takes_one_transaction_and_a_request_one_barrier(folder):
    kafka, port = Broker(folder / "kafka").start(), free_port()
    node = node_of(kafka.address, folder)
    node.settings["files.http.listen"] = f"127.0.0.1:{port}"
    node.settings["files.disks"] = {name: {"path": str(folder / name), "min_free": 0} for name in "abcdef"}
    start(node)

    def transactions(topic):
        # The markers of earlier transactions are written before the next one commits.
        node.run("log", "append", "marks", "mark")
        return [message.key() for message in in_kafka(kafka, "lake.varve.leader")].count(f"bounds/{topic}-0".encode())

    def barriers(method, path, body=None):
        before = node.metrics()["varve_log_barriers_total"]
        assert sync.ask(port, method, path, body, **credentials(node))[0] < 300
        return node.metrics()["varve_log_barriers_total"] - before

    for topic in ("marks", "visits"):
        node.run("log", "topic", "create", topic)
    # The node's own jobs add to all counts now and then, but no attempt can cost less than its request.
    wait("a PUT with one barrier", lambda: barriers("PUT", "/file", b"x") == 1, ignoring=(AssertionError, OSError))
    before = transactions("files")
    for number in range(10):
        barriers("PUT", f"/{number // 2}", b"x" * 100)
    assert 10 <= transactions("files") - before < 20
    wait("a GET with one barrier", lambda: barriers("GET", "/file") == 1)

    before = transactions("visits")
    node.run("log", "append", "visits", '{"path": "/"}')
    assert transactions("visits") == before + 1

    # With the node's own settings as options, the command is still left to the running node.
    (folder / "visits.sql").write_text(VISITS)
    node.run("projections", "apply", folder / "visits.sql")
    assert "visits.pages" in command(node, "replay", "--verify")

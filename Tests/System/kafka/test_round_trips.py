"""The transactions in Kafka that a request waits for."""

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


def test_a_small_write_takes_one_transaction(folder):
    kafka, port = Broker(folder / "kafka").start(), free_port()
    node = node_of(kafka.address, folder)
    node.settings["files.listen"] = f"127.0.0.1:{free_port()}"
    node.settings["files.http.listen"] = f"127.0.0.1:{port}"
    node.settings["files.disks"] = {name: {"path": str(folder / name), "min_free": 0} for name in "abcdef"}
    start(node)

    def transactions(topic):
        # The markers of earlier transactions are written before the next one commits.
        node.run("log", "append", "marks", "mark")
        return [message.key() for message in in_kafka(kafka, "lake.varve.leader")].count(f"bounds/{topic}-0".encode())

    def put(path):
        return sync.ask(port, "PUT", path, b"x" * 100, **credentials(node))[0] < 300

    for topic in ("marks", "visits"):
        node.run("log", "topic", "create", topic)
    wait("the first upload", lambda: put("/file"), ignoring=OSError)
    before = transactions("varve.journal.files")
    for number in range(10):
        assert put(f"/{number // 2}")
    # The scrubber may add a few.
    assert 10 <= transactions("varve.journal.files") - before < 20

    before = transactions("visits")
    node.run("log", "append", "visits", '{"path": "/"}')
    assert transactions("visits") == before + 1

    # With the node's own settings as options, the command is still left to the running node.
    (folder / "visits.sql").write_text(VISITS)
    node.run("projections", "apply", folder / "visits.sql")
    assert "visits.pages" in command(node, "replay", "--verify")

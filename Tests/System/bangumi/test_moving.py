"""Moves Bangumi's API from a MySQL database to the log, and back: reads and changes work at each step."""

import json

from ..capture.node import CaptureNode
from ..harness import free_port, wait
from .servers import Client


def test_the_api_moves_from_mysql_to_the_log_and_back(folder, database):
    client = Client(free_port())
    node = CaptureNode(folder, database.mysql, ["bangumi.*"], {"bangumi.http.listen": f"127.0.0.1:{client.port}"})

    def collections():
        rows = database.sql("SELECT interest_subject_id, interest_rate FROM chii_subject_interests ORDER BY 1")
        return [(int(subject), int(rate)) for subject, rate in rows]

    def rates(token=None):
        found = client.status(200, "GET", "/v0/users/ni/collections", token=token)["data"]
        return sorted((item["subject_id"], item["rate"]) for item in found)

    database.fill()
    node.start_streaming()
    node.wait_until("the node to be ready", node.is_ready)
    # The server has the truth, and the node follows it.
    client.status(202, "POST", "/v0/users/-/collections/7", {"type": 2, "rate": 8}, token="token")
    assert rates("token") == [(7, 8)], "the own change"
    assert collections() == [(7, 8)], "the rows of the server"
    wait("the change for others", lambda: rates() == [(7, 8)])
    wait("the counter for others", lambda: client("GET", "/v0/subjects/7")[2]["collection"]["collect"] == 1)
    node.stop()
    # The capture is left too early.
    database.sql("UPDATE chii_subjects SET subject_name = 'late' WHERE subject_id = 7")
    source = {name: node.settings.pop(name) for name in list(node.settings) if name.startswith("canal.")}
    node.launch()
    node.wait_until("the reason", lambda: "take-over" in node.run("status", code=None).stdout)
    client.status(503, "PATCH", "/v0/users/-/collections/7", {"rate": 1}, token="token")
    assert not node.run("bangumi", "export", "--data", node.data, code=65).stdout
    node.run("bangumi", "take-over", code=64)
    node.stop()
    node.settings |= source
    node.start_streaming()
    advice = node.run("bangumi", "take-over", code=65).stderr.split("run there: ")[1]
    database.sql("FLUSH BINARY LOGS", advice.splitlines()[0])
    try:
        node.run("bangumi", "take-over")
    finally:
        database.sql("SET GLOBAL read_only = OFF")
    node.stop()
    # The log has the truth.
    node.settings = {name: value for name, value in node.settings.items() if name not in source}
    node.start()
    node.wait_until("the node to be ready", node.is_ready)
    assert client.status(200, "GET", "/v0/subjects/7")["name"] == "late"
    assert rates() == [(7, 8)], "the collections after moving"
    client.status(202, "POST", "/v0/users/-/collections/8", {"type": 2, "rate": 9}, token="token")
    client.status(204, "PATCH", "/v0/users/-/collections/7", {"rate": 1}, token="token")
    assert rates() == [(7, 1), (8, 9)], "the collections on the log"
    assert collections() == [(7, 8)], "the rows of the server"
    # Back again.
    assert "--data" in node.run("bangumi", "export", code=64).stderr
    database.load(node.run("bangumi", "export", "--data", node.data, text=False).stdout)
    assert collections() == [(7, 1), (8, 9)], "the rows of the server after moving back"
    node.stop()
    # The node cannot know that the server has the rows of its log, so it captures again only with the operator's word.
    node.settings |= source
    node.launch().process.finish(code=69)
    assert "capturing a server would drop or overwrite them" in node.process.output()
    assert "only copy" in node.run("canal", "snapshot", code=64).stderr
    node.run("canal", "snapshot", "--yes")
    node.start_streaming()
    node.wait_until("the node to be ready", node.is_ready)
    assert rates() == [(7, 1), (8, 9)], "the collections after capturing again"
    node.stop()


def test_the_api_is_not_ready_on_the_log_with_a_table_whose_capture_has_failed(folder, database):
    node = CaptureNode(folder, database.mysql, ["bangumi.*"], {"bangumi.http.listen": f"127.0.0.1:{free_port()}"})
    database.fill()
    node.start_streaming()
    database.sql("ALTER TABLE chii_subjects ADD odd varchar(3) CHARACTER SET dec8 DEFAULT 'a'")

    def has_failed():
        # Only the binlog has the text in that character set, and the snapshot after the ALTER may include the first updates.
        database.sql("UPDATE chii_subjects SET odd = IF(odd = 'b', 'c', 'b')")
        return json.loads(node.run("canal", "status", "--json").stdout)["failed_tables"]

    try:
        node.wait_until("the failure", has_failed)
        node.stop()
    finally:
        database.sql("ALTER TABLE chii_subjects DROP odd")
    node.settings = {name: value for name, value in node.settings.items() if not name.startswith("canal.")}
    node.launch()
    node.wait_until("the reason", lambda: "its capture has failed" in node.run("status", code=None).stdout)
    assert not node.is_ready()
    node.stop()

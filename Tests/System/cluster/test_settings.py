"""The settings that concern the whole cluster, on nodes whose files differ."""

import json

import pytest

from ..harness import Cluster, wait
from ..node.test_history import components
from .test_membership import transfer

DECLARATION = """-- @from tasks
create table {0} (choice text primary key);
-- @on * (choice text)
insert into {0} values (:choice) on conflict do nothing;
"""


def declare(node, table):
    node.folder.mkdir(exist_ok=True)
    (node.folder / "poll.sql").write_text(DECLARATION.format(table))


def retentions(node):
    topics = map(json.loads, node.run("log", "topic", "list", "--json").stdout.splitlines())
    return {topic["topic"]: topic["settings"]["retention_age"] for topic in topics}


@pytest.mark.any_engine
def test_a_setting_changes_by_an_edit_on_any_node_and_not_by_a_failover(folder):
    common = {"projections.folder": ".", "backup.location": str(folder / "backups"), "topics": {"jobs": {"retention_age": "7d"}}}
    with Cluster(folder, 3, common) as cluster:
        first, outdated, edited = cluster.nodes
        outdated.settings |= {"history.cluster": "1s", "backup.interval": "1s"}
        outdated.settings["topics"] = {"*": {"retention_age": "1h"}, "jobs": {"retention_age": "1h"}, "stray": {}}
        for node in cluster.nodes:
            declare(node, "outdated" if node is outdated else "original")
        cluster.start()
        first.wait_for_lines("declaration applied")

        def has_reported(node, *words):
            return all(word in (components(node).get("settings") or "") for word in words)

        transfer(first, outdated)
        cluster.settle()
        wait("a topic", lambda: outdated.run("log", "topic", "create", "later"), ignoring=AssertionError)
        assert "stray" not in retentions(outdated)
        wait("the warning", lambda: has_reported(outdated, "history.cluster is 1s here and not set in the cluster", "poll.sql"))

        # An edit counts once the cluster knows the earlier files of the node.
        def is_known():
            return {line["group"] for line in edited.lines("settings reported")} == {"configuration", "declarations"}

        wait("the reports", is_known)
        declare(edited, "edited")
        outdated.wait_for_lines("declaration applied")
        wait("the table", lambda: "edited" in outdated.run("projections", "show", "poll", code=None).stdout)
        found = retentions(outdated)
        assert (found["jobs"], found["later"]) == ("7d", "forever")
        assert "varve.baseline.cluster" not in found and len(outdated.lines("backup complete")) <= 1

        edited.stop()
        edited.settings |= {"history.cluster": "1h", "backup.interval": "2s", "topics": {"jobs": {"retention_age": "30d"}}}
        edited.start()
        outdated.wait_for_lines("backup complete", count=2)
        wait("the limit of history", lambda: "varve.baseline.cluster" in retentions(outdated))
        assert retentions(outdated)["jobs"] == "30d"
        wait("the warning", lambda: has_reported(first, "topics.jobs.retention_age is 7d here and 30d in the cluster"))
        assert len(outdated.lines("declaration applied")) == 1
        assert "only the node" in first.run("log", "topic", "alter", "varve.settings", "--cleanup=delete", code=None).stderr

        # The next leader notices that the location is no longer mounted.
        wait("the announcement", (first.data / "last-backup").exists)
        (folder / "backups").rename(folder / "unmounted")
        transfer(outdated, first)
        wait("the refusal", lambda: "no longer has the backup" in first.run("backup", "create", code=None).stderr)

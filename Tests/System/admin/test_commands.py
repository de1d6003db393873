"""Every command works beside a running node and from afar, or belongs to a class that says why not."""

import json
import re
import shutil
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

from ..bangumi.servers import BangumiNode
from ..faults.test_volume_server import Server
from ..files.files_node import FilesNode
from ..harness import ROOT, VARVE, Node, free_port, run, wait
from .api import PREFIX, principals, send
from .test_admin import afar, objects

TOKENS = principals(ops={"right": "manage"}, peer={"right": "node"})
CATALOGUE = ROOT / "docs/examples/catalogue.sql"

# Every other command is an operation.
CLASSES = {
    "runs a process": [
        *["serve", "volume", "mount", "bridge run", "sync serve", "sync try"],
        *["bangumi serve", "bangumi worker canal", "bangumi worker timeline", "server", "worker canal", "worker timeline"],
    ],
    "needs no node": ["config schema", "man", "completions"],
    "reads the node's files": ["log dump"],
    "needs the node stopped": ["log repair", "log migrate", "files recover"],
}


def help_pages(*words):
    page = run([VARVE, *words, "--help"])
    text = page.stdout + page.stderr
    lists = re.findall(r"^(?:Commands|Under the names .*):\n((?:  .*\n)+)", text, re.MULTILINE)
    names = re.findall(r"^  ([a-z-]+)", "".join(lists), re.MULTILINE)
    if not names:
        return {" ".join(words): text}
    return {command: text for name in names for command, text in help_pages(*words, name).items()}


def test_every_command_is_an_operation_or_says_why_not(folder):
    pages = help_pages()
    assert len(pages) > 90
    local = [name for name, text in pages.items() if not re.search(r"^ +--node URL", text, re.MULTILINE)]
    assert sorted(local) == sorted(name for names in CLASSES.values() for name in names)
    assert "admin.listen" in pages["sync serve"]
    offline = [name for name, text in pages.items() if "must be stopped" in " ".join(text.split())]
    assert sorted(offline) == sorted(CLASSES["needs the node stopped"])
    with FilesNode.with_disks(folder, 3).start() as node:
        node.run("log", "topic", "create", "jobs")
        node.run("log", "dump", "jobs", "-p", 0)
        kafka = ["--set", "event_log.kafka.brokers=127.0.0.1:1"]
        for words in (["log", "repair", "jobs"], ["log", "migrate", "to-kafka", *kafka], ["files", "recover", *node.arguments()]):
            assert "locked by process" in node.run(*words, code=75).stderr


def test_bangumis_tables_are_replaced_and_exported_while_the_api_takes_changes(folder):
    def name():
        return node.client.status(200, "GET", "/v0/subjects/4")["name"]

    def collect():
        node.client.status(202, "POST", "/v0/users/-/collections/4", {"type": 2}, token="example-token")

    dump = CATALOGUE.read_text()
    with BangumiNode(folder, {"access.tokens": TOKENS}) as node:
        Node.start(node)
        assert "tables imported" in node.run("bangumi", "import", CATALOGUE).stdout
        node.wait_until("the node to be ready", node.is_ready)
        assert name() == "Harbour Trader"

        renamed = dump.replace("Harbour Trader", "Harbour Pilot")
        afar(node, "bangumi", "import", "-", input=renamed, code=77)
        refusal = node.run("bangumi", "import", "-", input=renamed + "INSERT INTO chii_subjects VALUES (", code=65).stderr
        assert "standard input, line" in refusal and "nothing was imported" in refusal
        collect()
        assert name() == "Harbour Trader"

        with ThreadPoolExecutor() as pool:
            importing = pool.submit(afar, node, "bangumi", "import", "-", name="peer", input=renamed)
            while not importing.done():
                collect()
            importing.result()
        node.wait_until("the cache to have the new name", lambda: name() == "Harbour Pilot")
        collect()

        export = afar(node, "bangumi", "export", name="peer").stdout
        assert "Harbour Pilot" in export and export == node.run("bangumi", "export").stdout
        assert afar(node, "bangumi", "export", "chii_subjects", name="peer").stdout.count("DELETE FROM") == 1
        node.stop()
        assert export == node.run("bangumi", "export").stdout
        node.verify_replay()
        assert not list(node.data.glob(".tmp-*"))


def test_a_node_without_the_api_takes_an_import_and_exports_it_in_many_blocks(folder):
    table = "CREATE TABLE chii_subjects (subject_id int NOT NULL, subject_name text, PRIMARY KEY (subject_id));\n"
    names = [str(number) * 50_000 for number in range(10)]
    (folder / "table.sql").write_text(table)
    (folder / "rows.sql").write_text("".join(f"INSERT INTO chii_subjects VALUES ({name[0]},'{name}');\n" for name in names))
    with Node(folder).start() as node:
        imported = node.run("bangumi", "import", "table.sql", "rows.sql")
        assert imported.stdout == "10 rows of 1 tables imported\n" and "the API also needs" in imported.stderr
        assert re.findall(r"\(\d,'(\d+)'\)", node.run("bangumi", "export").stdout) == names


def test_a_running_volume_server_forgets_its_former_name_and_has_its_metrics_port_first(folder):
    def servers():
        return [volume["server"] for volume in objects(run([VARVE, "volumes", "list", "--json", *data], code=None))]

    data = ["--data", folder / "events"]
    server = Server(folder, "-eventLog=events", "-id=old")
    wait("the first report", lambda: servers() == ["old"])
    server.process.stop()
    server.start("-eventLog=events", "-id=new", f"-metricsPort={free_port()}")
    wait("the second report", lambda: servers() == ["new", "old"])
    run([VARVE, "volumes", "forget", "old", *data])
    run([VARVE, "volumes", "forget", "old", *data], code=65)
    assert servers() == ["new"]
    server.process.stop()
    assert not (folder / "events/volumes.sock").exists()
    run([VARVE, "replay", "--verify", *data])
    started, stopped = (
        re.findall(rf'msg="service {event}" .*?service=(volume\S*)', server.process.output())
        for event in ("(?:ready|not ready yet)", "stopped")
    )
    assert started[0] == stopped[-1] == "volume-metrics"


def test_lists_are_filtered_and_sorted(folder):
    def page(path, **query):
        return send(node.admin_port, "GET", f"{PREFIX}{path}?{urllib.parse.urlencode(query)}", "ops")

    with Node(folder, {"access.tokens": TOKENS}).start() as node:
        for topic, partitions in {"shop.a": 2, "shop.b": 10, "shop.c": 1, "other": 3}.items():
            node.run("log", "topic", "create", topic, "--partitions", partitions)
        query = {"filter": "topic~shop,settings.partitions>1", "order": "-settings.partitions", "limit": 1}
        first = page("/topics", **query).json
        second = page("/topics", **query, cursor=first["next"]).json
        assert [item["topic"] for item in first["items"] + second["items"]] == ["shop.b", "shop.a"]
        assert (first["total"], second["next"]) == (2, None)
        assert "topic, id, settings" in page("/topics", order="colour").json["hint"]
        audit = page("/audit", filter="subject=other,outcome=succeeded").json
        assert len(audit["items"]) == 1 and not audit["total_is_exact"]
        assert page("/audit", order="actor").status == 400


def test_status_reports_lost_stripes(folder):
    with FilesNode.with_disks(folder, 3, {"files.read_cache": 0}).start() as node:
        node.store("/a", bytes(range(256)) * 1000)
        assert json.loads(node.run("status", "--json").stdout)["lost_stripes"] == 0
        for chunk in node.chunks():
            shutil.move(chunk, folder / "lost")
        node.files("verify", code=4)
        assert "error: file system: 1 stripe cannot be read" in node.run("status", code=4).stdout
        assert json.loads(node.run("status", "--json", code=4).stdout)["lost_stripes"] == 1

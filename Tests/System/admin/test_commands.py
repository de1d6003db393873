"""Every command works beside a running node and from afar, or belongs to a class that says why not."""

import functools
import json
import re
import shlex
import shutil
import signal
import sqlite3
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

from ..bangumi.servers import BangumiNode
from ..faults.test_volume_server import Server
from ..files import wormfs_directory as wormfs
from ..files.files_node import FilesNode
from ..harness import ROOT, VARVE, Node, free_port, run, wait
from .api import PREFIX, operations, principals, send, token
from .test_admin import afar, objects

TOKENS = principals(ops={"right": "manage"}, peer={"right": "node"})
CATALOGUE = ROOT / "docs/examples/catalogue.sql"

# The commands without --node, by the reason.
LOCAL = {
    "is itself a process that runs until it is stopped": [
        *["serve", "volume", "mount", "bridge run", "sync serve", "sync try"],
        *["bangumi serve", "bangumi worker canal", "bangumi worker timeline", "server", "worker canal", "worker timeline"],
    ],
    "describes the program, and needs no node": ["config schema", "man", "completions"],
    "works on local files alone": ["config check", "projections test"],
    "works on a backup, also when the node is lost": ["backup list", "backup verify", "backup prune", "recover"],
    "is only for the node's owner": ["backup create"],
    "calls a probe, which needs no token": ["health"],
    "needs the node stopped": ["log repair", "log migrate", "files salvage"],
    "works on the files of an unmounted volume": ["volumes reindex"],
}
# The operations that no token may use, by the reason.
OWNERS_ONLY = {
    "makes the node write to a directory of its machine": ["backup_create"],
    "gives the node's secrets or keys to commands on its machine": ["config_sources", "files_endpoint"],
    "signs a browser in as the owner": ["console_link_owner"],
    "gives a new node all data and keys": ["cluster_token"],
    "ends all sessions, and locks out the mounts that use the local key": ["cluster_replace_keys"],
    "replaces the identity of a stopped node": ["cluster_join"],
    "makes the node read a directory of its machine": ["recover"],
}
# The options that name files of the node's machine instead of a node, or that are compared with those files.
LOCAL_OPTIONS = {"--log", "--partition-dir", "--acks"}


@functools.cache
def help_pages(*words):
    page = run([VARVE, *words, "--help"])
    text = page.stdout + page.stderr
    lists = text.partition("\nCommands:\n")[2].partition("\n\nOptions:")[0]
    names = re.findall(r"^  ([a-z-]+)", lists, re.MULTILINE)
    if not names:
        return {" ".join(words): text}
    return {command: text for name in names for command, text in help_pages(*words, name).items()}


def examples(command, page):
    """The arguments of a command's examples without their node, and without what is for the shell. Without examples: none."""
    lines = re.findall(rf"(?:^ +|\| )varve {command}\b([^|<>&\n]*)", page.partition("\nExamples:")[2], re.MULTILINE)
    lines = [line.replace("02…", "02" * 33).replace("--output ", "--output new-") for line in lines]
    lines = [line for line in lines if command != "log dump" or "--file" not in line]
    lines = [line.replace("shop", "new_shop") if command == "projections new" else line for line in lines]
    found = [shlex.split(re.sub(r" (--data|--node|--token-file|--tls-ca|--config|-c) \S+", "", line)) for line in lines]
    return [words for words in found if not LOCAL_OPTIONS & set(words)] or [[]]


def test_every_command_is_an_operation_or_says_why_not(folder):
    pages = help_pages()
    assert len(pages) > 90
    local = [name for name, text in pages.items() if not re.search(r"^ +--node URL", text, re.MULTILINE)]
    assert sorted(local) == sorted(name for names in LOCAL.values() for name in names)
    assert "admin.listen" in pages["sync serve"]
    offline = [name for name, text in pages.items() if "must be stopped" in " ".join(text.split())]
    # Without --advertise, `cluster init` works beside a running node.
    assert sorted(offline) == sorted([*LOCAL["needs the node stopped"], "cluster init"])

    with FilesNode.with_disks(folder, 3).start() as node:
        owners = [operation.name for operation in operations(node.admin_port) if operation.right == "owner"]
        assert sorted(owners) == sorted(name for names in OWNERS_ONLY.values() for name in names)
        node.run("log", "topic", "create", "jobs")
        kafka = ["--set", "event_log.kafka.brokers=127.0.0.1:1"]
        for words in (["log", "repair", "jobs"], ["log", "migrate", "to-kafka", *kafka]):
            assert "locked by process" in node.run(*words, code=75).stderr


def test_the_commands_for_the_log_and_the_cluster_have_examples():
    groups = {
        "log": "append cat tail stat verify repair dump export import retention compact",
        "cluster": "init status",
        "cluster node": "list show update drain reactivate remove",
        "cluster policy": "set get list remove",
    }
    commands = [f"{group} {name}" for group, names in groups.items() for name in names.split()]
    assert [command for command in commands if "Examples:" not in help_pages()[command]] == []
    assert {"log topic list", "log consumers list"} <= help_pages().keys()


def test_the_examples_of_every_command_turn_to_the_node_that_they_name(folder):
    node, url = Node(folder), f"http://127.0.0.1:{free_port()}"
    node.run("log", "topic", "create", "jobs")
    export = node.run("log", "export", "jobs").stdout
    for name in ("holiday.mp4", "bangumi.sql", "jobs.jsonl"):
        (folder / name).write_text(export)
    for name in ("orders.sql", "shop.sql"):
        (folder / name).write_text((ROOT / "docs/examples/projections/orders.sql").read_text())
    wormfs.create(f"{folder}/data/chunks")
    wormfs.store(f"{folder}/data/chunks", "/file", b"content")
    wrong = []
    for command, page in help_pages().items():
        for words in [] if any(command in names for names in LOCAL.values()) else examples(command, page):
            result = node.run(*command.split(), "--node", url, *words, code=None, input=export)
            if result.returncode != 69 or f"{url} cannot be reached" not in result.stderr:
                wrong.append(f"{command} {shlex.join(words)}: {result.stderr}")
    assert not wrong, "".join(wrong)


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
        assert "Harbour Pilot" in export and export == node.run("bangumi", "export", "--data", node.data).stdout
        assert afar(node, "bangumi", "export", "chii_subjects", name="peer").stdout.count("DELETE FROM") == 1
        node.stop()
        assert export == node.run("bangumi", "export", "--data", node.data).stdout
        node.verify_replay()
        assert not list(node.data.glob(".tmp-*"))


def test_a_node_without_the_api_takes_an_import_and_exports_it_in_many_blocks(folder):
    table = "CREATE TABLE chii_subjects (subject_id int NOT NULL, subject_name text, PRIMARY KEY (subject_id));\n"
    names = [str(number) * 50_000 for number in range(10)]
    (folder / "table.sql").write_text(table)
    (folder / "rows.sql").write_text("".join(f"INSERT INTO chii_subjects VALUES ({name[0]},'{name}');\n" for name in names))
    with Node(folder).start() as node:
        imported = node.run("bangumi", "import", "table.sql", "rows.sql")
        assert imported.stdout == "10 rows of 1 table imported\n" and "the API also needs" in imported.stderr
        assert re.findall(r"\(\d,'(\d+)'\)", node.run("bangumi", "export", "--data", node.data).stdout) == names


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
    views = sqlite3.connect(f"file:{folder}/events/projections/volumes/volumes.sqlite?mode=ro", uri=True)
    assert views.execute("SELECT server, read_only, faults FROM volume_replicas").fetchall() == [("new", "", None)]
    assert views.execute("SELECT * FROM volume_shards").fetchall() == []
    views.close()
    server.process.stop()
    assert not (folder / "events/volumes.sock").exists()
    run([VARVE, "replay", "--verify", *data])
    started, stopped = (
        re.findall(rf'msg="service {event}" .*?service=(volume\S*)', server.process.output())
        for event in ("(?:ready|not ready yet)", "stopped")
    )
    assert started[0] == stopped[-1] == "volume-metrics"


def test_a_volume_server_serves_its_map_only_to_its_token(folder):
    def volumes(*words, name="ops", code=0):
        (folder / name).write_text(token(name))
        return run([VARVE, *words, "--node", f"http://127.0.0.1:{port}", "--token-file", folder / name], code=code)

    def servers(name="ops"):
        return [volume["server"] for volume in objects(volumes("volumes", "list", "--json", name=name, code=None))]

    port = free_port()
    flags = ["-eventLog=events", f"-metricsPort={port}"]
    server = Server(folder, *flags, "-id=old")
    assert send(port, "GET", f"{PREFIX}/volumes", "ops").status == 404
    listing = [VARVE, "volumes", "list", "--json", "--data", folder / "events"]
    wait("the first report", lambda: objects(run(listing, code=None)))
    server.process.stop()
    (folder / "token").write_text("short\n")
    flags.append("-adminTokenFile=token")
    assert "16 to 4096 bytes" in run([VARVE, "volume", "-ip=127.0.0.1", *flags], code=78, cwd=folder).stderr
    assert "needs -eventLog" in run([VARVE, "volume", "-ip=127.0.0.1", *flags[1:]], code=64, cwd=folder).stderr

    (folder / "token").write_text(token("ops") + "\n")
    # While the map cannot be opened, the API says so.
    (folder / "events").rename(folder / "away")
    (folder / "events").touch()
    server.start(*flags, "-id=new")
    refusal = send(port, "GET", f"{PREFIX}/volumes")
    assert refusal.status == 401 and "-adminTokenFile" in refusal.json["hint"]
    assert "/readyz" in volumes("volumes", "list", code=75).stderr
    server.process.stop()
    (folder / "events").unlink()
    (folder / "away").rename(folder / "events")

    server.start(*flags, "-id=new")
    wait("the report", lambda: servers() == ["new", "old"])
    served = operations(port)
    lists = {"volumes_list", "volumes_list_shards", "volumes_list_coded"}
    jobs = {"volumes_mark", "volumes_vacuum", "volumes_scrub", "volumes_rebuild", "jobs_show", "jobs_stop"}
    assert {operation.name for operation in served} == lists | jobs | {"volumes_forget", "audit"}
    for operation in served:
        # A wrong token for each of them would exceed the limit of failed attempts.
        for name in [None] if operation.name in jobs - {"volumes_vacuum"} else [None, "unknown"]:
            assert send(port, operation.method, operation.target(operation.example), name).status == 401
    volumes("volumes", "forget", "old")
    assert "new" in volumes("volumes", "show", "1").stdout and servers() == ["new"]
    entry = objects(volumes("audit", "--json"))[-1]
    assert (entry["actor"], entry["operation"], entry["subject"]) == ("admin", "volumes forget", "old")

    (folder / "token").write_text(token("next"))
    server.process.send_signal(signal.SIGHUP)
    wait("the next token", lambda: send(port, "GET", f"{PREFIX}/volumes", "ops").status == 401)
    assert servers("next") == ["new"]
    server.process.stop()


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

"""The commands for the log and the projections: without a node, beside one, and from afar."""

import json
import re
import shutil

import pytest

from ..harness import VARVE, Node, Process, wait
from .api import PREFIX, principals, send, token
from .test_admin import afar, objects

TOKENS = principals(ops={"right": "node"}, shop={"right": "append", "topics": ["shop.*"]})
# The file `log-start` after a request to delete the records before offset 1.
LOG_START_1 = bytes.fromhex("564c5331 0000000000000001 09a05967")

STORY = [
    (0, "log topic create jobs --partitions 2 --cleanup compact"),
    (65, "log topic create jobs"),
    (0, "log topic alter jobs --retention-age 7d"),
    (0, "log append jobs first --key a --header source=test --durability written"),
    # Queued appends may share a batch, and `log stat` counts the batches: these are durable one by one.
    (0, "log append jobs --key-separator : --batch 2"),
    (65, "log append jobs lost --key a --partition 2"),
    (0, "log cat jobs --value-only"),
    (0, "log cat jobs --value-only --key b"),
    (0, "log cat jobs --value-only --limit 1"),
    (0, "log tail jobs -n 1 --value-only"),
    (65, "log cat jobs --from 99"),
    (0, "log consumers commit billing jobs end"),
    (0, "log consumers remove billing"),
    (65, "log consumers remove billing"),
    (0, "log retention jobs"),
    (0, "log compact jobs --json"),
    (0, "log stat jobs --keys"),
    (0, "log verify jobs"),
    (0, "log export jobs --output jobs.jsonl"),
    (0, "log import jobs.jsonl --topic copy --create"),
    (0, "log import jobs.jsonl --topic copy"),
    (0, "log cat copy --value-only"),
    (0, "log topic delete jobs --yes"),
    (65, "log topic describe jobs"),
    (65, "log dump copy --segment 7"),
    (0, "replay --projection cluster"),
    (0, "projections drop cluster 1"),
    (65, "projections drop cluster 2"),
    (65, "projections skip cluster --offset 0 --reason test"),
    (65, "projections show cluster nothing"),
]


def test_every_way_gives_the_same_output_and_exit_code(folder):
    def tell(way):
        with Node(folder / way, {"access.tokens": TOKENS}) as node:
            node.run("cluster", "init", "lake")
            if way != "alone":
                node.start()
            call = (lambda *line, **options: afar(node, *line, **options)) if way == "afar" else node.run
            results = [call(*line.split(), code=code, input="a:1\nb:2\nc:3\n") for code, line in STORY]
            assert all(table["holds"] for table in objects(call("replay", "--verify", "--json")))
            texts = [result.stdout + result.stderr * (result.returncode != 0) for result in results]
            return [re.sub(r"\d{4}-\S+Z| +", " ", text.replace(", being written", "")) for text in texts]

    alone = tell("alone")
    assert sorted(alone[6].split()) == ["1", "2", "3", "first"] and "4 already imported" in alone[20]
    assert tell("beside") == alone
    assert tell("afar") == alone


@pytest.mark.basic
def test_records_are_followed_from_afar(folder):
    with Node(folder, {"access.tokens": TOKENS}).start() as node:
        node.run("log", "topic", "create", "jobs", "--partitions=2")
        node.run("log", "append", "jobs", "old", "-p", "1")
        url = f"http://127.0.0.1:{node.admin_port}"
        line = [VARVE, "log", "tail", "jobs", "--follow", "--value-only", "--limit=3", "--node", url]
        follower = Process(line, folder / "followed", env={"VARVE_TOKEN": token("ops")})
        wait("the old record", lambda: "old" in (folder / "followed").read_text())
        for partition in "01":
            node.run("log", "append", "jobs", f"new{partition}", "-p", partition)
        assert sorted(follower.finish().split()) == ["new0", "new1", "old"]


def test_the_records_before_a_damaged_one_are_printed_from_afar(folder):
    with Node(folder, {"access.tokens": TOKENS}).start() as node:
        node.run("log", "topic", "create", "jobs")
        for value in ("intact", "to-be-damaged", "last"):
            node.run("log", "append", "jobs", value)
        (segment,) = node.data.glob("**/jobs-0/*.log")
        with open(segment, "r+b") as file:
            file.seek(file.read(4096).index(b"to-be-damaged"))
            file.write(b"X")
        result = afar(node, "log", "cat", "jobs", "--value-only", code=None)
        assert result.returncode != 0 and result.stdout == "intact\n"


def test_files_of_the_log_are_dumped_from_afar(folder):
    with Node(folder, {"access.tokens": TOKENS}).start() as node:
        node.run("log", "topic", "create", "shop.orders")
        node.run("log", "append", "shop.orders", input="\n".join(f"order-{number}" for number in range(3000)))
        for options in (["--records", "--hex"], ["--json"]):
            here = node.run("log", "dump", "shop.orders", *options).stdout
            there = afar(node, "log", "dump", "shop.orders", *options, name="shop").stdout
            assert there == re.sub(r"[^\s\"]*data/log/", "", here) != here
        assert "value order-2999" in afar(node, "log", "dump", "shop.orders", "--records", name="shop").stdout
        for place in (["--file", "data/access.key"], ["--partition-dir", "data"]):
            afar(node, "log", "dump", *place, code=64)
        assert send(node.admin_port, "GET", f"{PREFIX}/topics/..%2Flog%2Fshop.orders/dump", "ops").status in (400, 404, 422)


def test_records_that_were_deleted_are_not_dumped_from_afar(folder):
    with Node(folder, {"access.tokens": TOKENS}) as node:
        node.run("log", "topic", "create", "shop.orders")
        node.run("log", "append", "shop.orders", input="deleted\nkept")
        (node.data / "log/shop.orders-0/log-start").write_bytes(LOG_START_1)
        dump = afar(node.start(), "log", "dump", "shop.orders", "--records", name="shop").stdout
        assert re.findall(r"value (\w+)", dump) == ["kept"]


def test_commands_see_acknowledged_records_after_a_power_cut(folder):
    with Node(folder).start() as node:
        lagging = {path: path.read_bytes() for path in node.data.glob("log/*/durable-end")}
        node.run("log", "topic", "create", "jobs")
        node.run("log", "append", "jobs", "first")
        lagging |= {path: path.read_bytes() for path in node.data.glob("log/jobs-0/durable-end")}
        node.run("log", "append", "jobs", "second")
        node.kill()
        for path, content in lagging.items():
            path.write_bytes(content)
        assert node.run("log", "cat", "jobs", "--value-only").stdout.split() == ["first", "second"]
        assert objects(node.run("log", "export", "jobs"))[-1]["records"] == 2


def test_reading_beside_a_node_does_not_load_its_configuration(folder):
    (folder / "secret").write_text(token("ops"))
    with Node(folder, {"access.tokens": {"ops": {"token_file": "secret", "right": "read"}}}).start() as node:
        node.run("log", "topic", "create", "jobs")
        (folder / "secret").unlink()
        for command in ("tail", "export", "stat", "verify", "dump"):
            node.run("log", command, "jobs")


def test_a_token_sees_and_changes_only_its_topics(folder):
    with Node(folder, {"access.tokens": TOKENS}).start() as node:
        for topic in ("shop.orders", "wages"):
            node.run("log", "topic", "create", topic)
            node.run("log", "consumers", "commit", "billing", topic, "0")
        for listing in (["topic", "list"], ["consumers", "list"]):
            assert [item["topic"] for item in objects(afar(node, "log", *listing, "--json", name="shop"))] == ["shop.orders"]
        for line in (
            "append wages x",
            "cat wages",
            "dump wages",
            "dump cluster",
            "export cluster",
            "consumers commit own wages 0",
            "consumers remove billing",
        ):
            afar(node, "log", *line.split(), name="shop", code=77)
        assert len(objects(node.run("log", "consumers", "list", "--json"))) == 2
        assert send(node.admin_port, "GET", f"{PREFIX}/projections/cluster/tables/nodes", "shop").status == 403


def test_a_running_node_keeps_its_own_topics(folder):
    with Node(folder).start() as node:
        assert "stop the node" in node.run("log", "topic", "delete", "cluster", "--yes", code=75).stderr


@pytest.mark.parametrize("deleted", ["cluster", "cluster/1-v1.sqlite"])
@pytest.mark.basic
def test_tables_that_are_deleted_beside_the_node_are_replayed(folder, deleted):
    def paths():
        return [row["scope_path"] for row in objects(node.run("projections", "show", "cluster", "policies", "--json"))]

    with Node(folder).start() as node:
        node.run("cluster", "init", "lake")
        node.run("cluster", "policy", "set", "/alpha")
        path = node.data / "projections" / deleted
        shutil.rmtree(path) if path.is_dir() else path.unlink()
        node.run("replay", "--projection", "cluster")
        node.run("cluster", "policy", "set", "/beta")
        assert sorted(paths()) == ["/", "/alpha", "/beta"]
        node.run("replay", "--verify")
        assert json.loads(node.run("cluster", "status", "--json").stdout)

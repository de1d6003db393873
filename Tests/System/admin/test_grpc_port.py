"""Commands and followers that reach a node's log through its gRPC port."""

import contextlib

import pytest

from ..harness import Node, free_port
from ..harness.certificates import Authority
from .api import principals, token
from .terminal import Terminal

TOKENS = principals(ops={"right": "manage"}, reader={"right": "read"}, follower={"right": "node"})


class GRPCNode(Node):
    def __init__(self, folder, settings=None):
        self.address = f"127.0.0.1:{free_port()}"
        super().__init__(folder, {"grpc.listen": self.address, "access.tokens": TOKENS} | (settings or {}))

    def client(self, name):
        (self.folder / name).write_text(token(name) + "\n")
        return Terminal(self.folder, options=["--node", self.address, "--token-file", name])


@pytest.fixture(scope="module")
def node(module_folder):
    return GRPCNode(module_folder).start()


def test_commands_work_as_they_do_beside_the_node(node):
    afar, beside = node.client("ops"), Terminal(node.folder)
    assert afar.output("log topic create jobs --partitions 2") == "topic jobs created with 2 partitions\n"
    afar.enter("log topic create jobs", code=65)
    assert afar.output("log append jobs", input="\n".join(map(str, range(1000)))).startswith("1000 records appended to jobs")
    assert sorted(map(int, afar.output("log cat jobs --value-only").split())) == list(range(1000))
    for line, count in {"cat jobs -p 1 --from 10 --to 20": 10, "tail jobs -n 3": 6, "cat jobs --limit 7": 7}.items():
        assert len(afar.output(f"log {line}").splitlines()) == count
    afar.enter("log topic alter jobs --retention-age 7d")
    afar.enter("log consumers commit billing jobs 12")
    for line in ("log cat jobs --json", "log topic list", "log topic describe jobs", "log consumers list"):
        assert afar.output(line) == beside.output(line)
    afar.enter("log consumers remove billing")
    again = afar.enter("log consumers remove billing", code=None)
    assert again.returncode > 0 and "consumer billing does not exist" in again.stderr
    afar.enter("log topic delete jobs --yes")
    afar.enter("log cat jobs", code=65)
    afar.enter("log topic delete cluster --yes", code=77)
    afar.enter("log append __varve x", code=65)
    node.client("follower").enter("log cat cluster --from 100000", code=65)


def test_commands_need_a_token_with_the_right(node, varve):
    node.client("reader").enter("log topic list")
    assert "reader lacks the permission manage on topic jobs" in node.client("reader").errors("log topic create jobs", 77)
    node.client("unknown").enter("log topic list", code=77)
    varve.enter(f"log topic list --node {node.address}", code=77)


def test_the_token_may_be_in_the_environment_and_is_no_mistake_without_a_node(node, varve):
    for place in (f"--node {node.address}", f"--data {node.data}"):
        varve.enter(f"log topic list {place}", env={"VARVE_TOKEN": token("ops")})


def test_a_command_names_one_node_that_it_can_reach(node, varve):
    node.client("ops").enter("log topic list --data data", code=64)
    varve.enter("log topic list --node 127.0.0.1:1", code=69, env={"VARVE_TOKEN": token("ops")})


def test_both_ends_must_agree_on_tls(node, folder):
    node.client("ops").enter("log topic list --tls", code=69)
    authority = Authority(folder / "authority")
    afar = GRPCNode(folder, authority.settings("grpc")).start().client("ops")
    assert "cluster" in afar.output(f"log topic list --tls-ca {authority.certificate}")
    afar.enter("log topic list --tls", code=69)
    afar.enter("log topic list", code=69)


def test_a_follower_has_the_tables_of_its_leader_after_both_were_killed(varve, folder):
    def wait_for_position(position):
        name = 'varve_projection_position{projection="cluster",partition="0"}'
        follower.wait_until(f"position {position}", lambda: follower.metrics().get(name) == position)

    def rows(node):
        with contextlib.closing(node.tables("cluster")) as tables:
            names = [name for (name,) in tables.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
            names = [name for name in names if not name.startswith(("varve_", "sqlite_"))]
            return "\n".join(sorted(f"{name} {row}" for name in names for row in tables.execute(f'SELECT * FROM "{name}"')))

    varve.enter("cluster init lake")
    varve.enter("cluster node join alpha --address /ip4/10.0.0.1/tcp/4001")
    leader = GRPCNode(folder).start()
    follower = Node(folder / "second", {"follow.node": leader.address, "follow.token": token("follower")}).start()
    wait_for_position(2)
    leader.kill()
    varve.enter("cluster node join beta --address /dns4/beta/tcp/4001")
    leader.start()
    wait_for_position(3)
    follower.kill()
    leader.stop()
    varve.enter("cluster policy set /films --data-chunks 6 --parity-chunks 3")
    follower.start()
    leader.start()
    wait_for_position(4)
    follower.stop()
    leader.stop()
    assert rows(leader) == rows(follower) and "beta" in rows(leader) and "films" in rows(leader)

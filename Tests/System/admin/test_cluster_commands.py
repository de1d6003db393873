"""The commands for the nodes and policies of a cluster."""

import re
import shutil

import pytest

from ..harness import get
from .terminal import Terminal, column, create_lake

MISTAKES = [
    ("init pond", 65, "a cluster exists already: lake"),
    ("init 'two words'", 64, "cluster name"),
    ("node show zeta", 65, "there is no node zeta"),
    ("node update alpha", 64, "something to change"),
    ("node update alpha --failure-domain 'rack 1'", 64, "failure domain"),
    ("node remove alpha --force", 65, "holds chunks"),
    ("policy set photos", 64, "an absolute path"),
    ("policy set /a --data-chunks 250 --parity-chunks 6", 64, "255 shards at most"),
    ("policy set /a --stripe 5000", 64, "a power of two"),
    ("policy remove /", 65, "every path needs a policy"),
    ("policy remove /x", 65, "/x has no policy of its own"),
    ("polcy", 64, "did you mean policy?"),
]


@pytest.fixture(scope="module")
def template(module_folder):
    return create_lake(Terminal(module_folder)).data


@pytest.fixture
def lake(varve, template):
    """A cluster of the node alpha, which has a disk."""
    shutil.copytree(template, varve.data)
    return varve


def test_a_node_is_changed_and_drained(lake):
    [before] = lake.objects("cluster node list")
    lake.enter("cluster node update alpha --name gamma --failure-domain rack1")
    [shown] = lake.objects("cluster node show gamma")
    assert (shown["id"], shown["failure_domain"]) == (before["id"], "rack1")
    assert column(shown["disks"], "name") == ["main"]
    assert lake.objects("cluster status")[0]["total_bytes"] == shown["disks"][0]["total_bytes"] > 0
    assert re.search(r"domain +rack1", lake.output("cluster node show gamma"))
    lake.enter("cluster node drain gamma --reason old")
    assert lake.objects("cluster node show gamma")[0].items() >= {"state": "draining", "standing_reason": "old"}.items()
    lake.enter("cluster node reactivate gamma")
    assert "no change" in lake.output("cluster node reactivate gamma")
    assert len(lake.output("cluster node list").splitlines()) == 2


def test_policies_are_inherited(lake):
    lake.enter("cluster policy set /photos --data-chunks 6 --parity-chunks 3 --stripe '2 MiB'")
    [policy] = lake.objects("cluster policy get /photos/2026")
    assert policy.items() >= {"from": "/photos", "inherited": True, "data_shards": 6, "stripe_bytes": 2 << 20}.items()
    assert "4+2 with stripes of 1 MiB, by the policy of /" in lake.output("cluster policy get /music")
    assert len(lake.output("cluster policy list").splitlines()) == 3
    lake.enter("cluster policy remove /photos")
    assert len(lake.objects("cluster policy list")) == 1


def test_mistakes_are_answered_with_an_exit_code_and_what_to_do_and_change_nothing(lake):
    before = lake.objects("cluster node list --all")
    for line, code, expected in MISTAKES:
        result = lake.enter(f"cluster {line}", code=code)
        assert expected in result.stderr and not result.stdout, line
    assert lake.objects("cluster node list --all") == before


def test_nothing_is_created_where_there_is_no_cluster(varve):
    for line in ("status", "node list", "policy set /a", "node drain x"):
        assert "varve cluster init NAME" in varve.errors(f"cluster {line}", 65)
    assert not varve.data.exists()
    varve.enter("log topic create jobs")
    for line in ("status", "policy get /", "node drain x"):
        assert "no cluster has been created yet" in varve.errors(f"cluster {line}", 65)
    assert len(varve.objects("log topic list")) == 1


def test_a_topic_that_loses_events_is_refused(varve):
    create = "log topic create cluster --partitions 2 --cleanup compact"
    varve.enter(create, code=64)
    # A log that is not named as a node's accepts the settings.
    varve.enter(f"{create} --log data/log")
    errors = varve.errors("cluster init lake", 78)
    assert "has 2 partitions" in errors and "is compacted" in errors


def test_a_change_rebuilds_missing_tables(lake):
    before = lake.objects("cluster node list --all")
    shutil.rmtree(lake.data / "projections")
    assert "do not exist yet" in lake.errors("cluster status", 65)
    lake.enter("cluster policy set / --data-chunks 2 --parity-chunks 1")
    assert lake.objects("cluster node list --all") == before


def test_tables_that_lack_events_say_so(lake, template):
    lake.enter("cluster policy set /a")
    lake.enter("cluster policy set /b")
    shutil.rmtree(lake.data / "projections")
    shutil.copytree(template / "projections", lake.data / "projections")
    behind = lake.enter("cluster policy list --json")
    assert len(behind.stdout.splitlines()) == 1 and "2 events behind the log" in behind.stderr
    lake.enter("cluster policy set /c")
    whole = lake.enter("cluster policy list --json")
    assert len(whole.stdout.splitlines()) == 4 and not whole.stderr


def test_a_running_node_takes_the_commands(lake):
    assert lake.start().objects("cluster status")[0]["name"] == "lake"
    assert len(lake.objects("cluster node list")) == 1 and not lake.errors("cluster policy get /x", 0)
    lake.enter("cluster node drain alpha")
    assert b"projections" in get(lake.admin_port, "/healthz")
    lake.stop()
    assert lake.objects("cluster node show alpha")[0]["state"] == "draining"


def test_a_node_creates_the_topic_but_no_cluster(varve):
    assert "no cluster has been created yet" in varve.start().errors("cluster status", 65)
    varve.stop()
    assert column(varve.objects("log topic list"), "topic") == ["cluster", "varve.moments"]

"""The commands for the nodes, disks and policies of a cluster."""

import re
import shutil

import pytest

from ..harness import get
from .terminal import Terminal, column

ALPHA = "00000000-0000-0000-0000-00000000000a"
JOIN_ALPHA = f"cluster node join alpha --id {ALPHA} --address /ip4/10.0.0.1/tcp/4001 --failure-domain rack1 --disk main=/srv/main"
MISTAKES = [
    ("init pond", 65, "a cluster exists already: lake"),
    ("init 'two words'", 64, "cluster name"),
    ("node join x", 64, "at least one --address"),
    ("node join x --address 10.0.0.1", 64, "written like /ip4/"),
    ("node join alpha --address /a", 65, "the name alpha is in use by node"),
    ("node join x --address /a --id 7", 64, "UUID"),
    ("node join x --address /a --disk /srv", 64, "has no name and ="),
    (f"node join alpha --address /a --id {ALPHA}", 65, "different addresses, failure domain, disks"),
    ("node show zeta", 65, "there is no node zeta"),
    ("node update alpha", 64, "something to change"),
    ("node remove alpha", 65, "has not been drained"),
    ("node remove alpha", 65, "--force"),
    ("disk add alpha x srv", 64, "an absolute path"),
    ("disk update alpha x --state online", 65, "node alpha has no disk x"),
    ("disk update alpha main --state retired", 64, "offline"),
    ("disk update alpha main --free '1 GiB'", 64, "at most the disk's 0"),
    ("policy set photos", 64, "an absolute path"),
    ("policy set /a --data-chunks 250 --parity-chunks 6", 64, "255 shards at most"),
    ("policy set /a --stripe 5000", 64, "a power of two"),
    ("policy remove /", 65, "every path needs a policy"),
    ("policy remove /x", 65, "/x has no policy of its own"),
    ("polcy", 64, "did you mean policy?"),
]


@pytest.fixture(scope="module")
def template(module_folder):
    varve = Terminal(module_folder)
    varve.enter("cluster init lake")
    varve.enter(f"{JOIN_ALPHA} --min-free '1 MiB'")
    varve.enter("cluster node join beta --address /dns4/beta/tcp/4001 --address /ip4/10.0.0.2/tcp/4001")
    return varve.data


@pytest.fixture
def lake(varve, template):
    """A cluster of the nodes alpha, which has a disk, and beta."""
    shutil.copytree(template, varve.data)
    return varve


def test_nodes_join_change_and_leave(lake):
    assert lake.objects(JOIN_ALPHA)[0]["changed"] is False
    lake.enter("cluster node update alpha --name gamma --release 0.1.0")
    [shown] = lake.objects("cluster node show gamma")
    assert (shown["id"], shown["failure_domain"], shown["release"]) == (ALPHA, "rack1", "0.1.0")
    assert column(shown["disks"], "path") == ["/srv/main"]
    assert re.search(r"release +0\.1\.0", lake.output("cluster node show gamma"))
    lake.enter("cluster node drain beta --reason old")
    assert lake.objects("cluster node show beta")[0]["state"] == "draining"
    lake.enter("cluster node reactivate beta")
    assert "no change" in lake.output("cluster node reactivate beta")
    lake.enter("cluster node drain beta")
    lake.enter("cluster node remove beta --reason sold")
    assert len(lake.objects("cluster node list")) == 1 and len(lake.output("cluster node list").splitlines()) == 2
    nodes = lake.objects("cluster node list --all")
    assert column(nodes, "state") == ["removed", "active"] and nodes[0]["standing_reason"] == "sold"
    assert "is the only member" in lake.errors("cluster node remove gamma --force", 65)


def test_disks_are_added_reported_and_retired(lake):
    lake.enter("cluster disk add beta fast /srv/fast --total '1 TiB' --free '512 GiB'")
    lake.enter("cluster disk update beta fast --state offline --error 'no answer'")
    main, fast = lake.objects("cluster disk list")
    assert main["name"] == "main"
    assert (fast["name"], fast["state"], fast["error"], fast["free_bytes"]) == ("fast", "offline", "no answer", 512 << 30)
    lake.enter("cluster disk update alpha main --total '10 GiB' --free '3 GiB'")
    [status] = lake.objects("cluster status")
    assert (status["total_bytes"], status["writable_bytes"]) == ((1 << 40) + (10 << 30), (3 << 30) - (1 << 20))
    lake.enter("cluster node remove beta --force")
    assert len(lake.objects("cluster disk list")) == 1 and len(lake.objects("cluster disk list --all")) == 2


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
    assert len(lake.objects("cluster node list")) == 2 and not lake.errors("cluster policy get /x", 0)
    lake.enter("cluster node drain alpha")
    assert b"projections" in get(lake.admin_port, "/healthz")
    lake.stop()
    assert lake.objects("cluster node show alpha")[0]["state"] == "draining"


def test_a_node_creates_the_topic_but_no_cluster(varve):
    assert "no cluster has been created yet" in varve.start().errors("cluster status", 65)
    varve.stop()
    assert column(varve.objects("log topic list"), "topic") == ["cluster"]

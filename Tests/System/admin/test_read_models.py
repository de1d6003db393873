"""The commands for read models, above all for those in PostgreSQL."""

import contextlib
import re
import shutil
import sqlite3
from subprocess import PIPE

import pytest

from ..harness import ROOT, Process, get
from ..harness.certificates import Authority
from ..harness.postgres import Postgres
from .api import send
from .terminal import column

ABSENT = "postgres://varve:hush-hush@127.0.0.1:1/postgres"
FIRST_GENERATION = ["", "_cluster", "_cluster_1"]
LABELS = '{projection="cluster",partition="0"}'


@pytest.fixture(scope="module")
def postgres(module_folder):
    with Postgres(module_folder) as postgres:
        yield postgres


@pytest.fixture
def lake(varve, postgres):
    varve.settings = postgres.node_settings()
    return create_cluster(varve)


def create_cluster(varve):
    varve.enter("cluster init lake")
    varve.enter("cluster policy set /alpha")
    varve.enter("cluster policy set /beta")
    return varve


def use_connection(varve, connection):
    (varve.folder / "connection").write_text(f"{connection}\n")
    (varve.folder / "varve.yaml").write_text("projections: {store: postgres, postgres: {connection_file: connection}}")
    varve.options = ["--config=varve.yaml"]


def prefix(node):
    return node.settings["projections.postgres.schema"]


def schemas(postgres, node):
    names = postgres.query(f"SELECT nspname FROM pg_namespace WHERE nspname LIKE '{prefix(node)}%' ORDER BY nspname")
    return [name.removeprefix(prefix(node)) for name in names.split()]


def wait_until_alive_but_not_ready(node, reason):
    def refusal():
        response = send(node.admin_port, "GET", "/readyz")
        return response.status == 503 and reason in str(response.json) and str(response.json)

    body = node.wait_until(reason, refusal, ignoring=OSError)
    assert get(node.admin_port, "/healthz")
    return body


def test_the_tables_are_only_in_postgres_unless_those_of_a_moment_are_written_to_a_file(lake, postgres, folder):
    lake.enter("cluster policy remove /beta")
    assert column(lake.objects("cluster policy list"), "path") == ["/", "/alpha"]
    assert lake.objects("cluster status")[0]["name"] == "lake"
    assert lake.objects("projections list")[0].items() >= {"position": 4, "lag": 0, "generation": 1}.items()
    assert not (lake.data / "projections").exists()
    lake.enter("replay --projection cluster --as-of 2 --output then.sqlite")
    with contextlib.closing(sqlite3.connect(folder / "then.sqlite")) as then:
        assert then.execute("SELECT scope_path FROM policies ORDER BY 1").fetchall() == [("/",), ("/alpha",)]
    assert schemas(postgres, lake) == FIRST_GENERATION


def test_looking_creates_nothing(varve, postgres):
    varve.enter("log topic create cluster")
    varve.settings = postgres.node_settings()
    assert "do not exist yet" in varve.errors("cluster status", 65)
    assert varve.objects("projections list") == []
    assert "no read model yet" in varve.errors("replay --verify", 65)
    assert schemas(postgres, varve) == []


def test_a_rebuild_keeps_the_old_tables_until_they_are_dropped(lake, postgres):
    before, report = lake.objects("cluster policy list"), lake.output("replay")
    assert "rebuilt as generation 2" in report and "varve projections drop cluster 1" in report
    assert schemas(postgres, lake) == [*FIRST_GENERATION, "_cluster_2"]
    assert lake.objects("cluster policy list") == before
    assert "is in use" in lake.errors("projections drop cluster 2", 65)
    lake.enter("projections drop cluster 1")
    assert schemas(postgres, lake) == ["", "_cluster", "_cluster_2"]
    assert "has no generation 1" in lake.errors("projections drop cluster 1", 65)
    assert lake.objects("cluster policy list") == before


def test_a_verification_compares_with_tables_that_it_removes(lake, postgres):
    # A verification that was killed leaves these.
    postgres.query(f"CREATE SCHEMA {prefix(lake)}_cluster_verify CREATE TABLE nodes (a INT)")
    assert "cluster.nodes" in lake.output("replay --verify --all")
    assert schemas(postgres, lake) == FIRST_GENERATION
    postgres.query(f"UPDATE {prefix(lake)}_cluster_1.policies SET data_shards = 9 WHERE scope_path = '/beta'")
    report = lake.output("replay --verify", code=65)
    assert "first difference, in cluster.policies" in report and "data_shards=9" in report and "data_shards=4" in report
    assert schemas(postgres, lake) == FIRST_GENERATION


def test_only_one_verification_of_a_projection_runs_at_a_time(lake, postgres, folder):
    def call(function):
        print(f"SELECT {function}(hashtextextended('scratch {prefix(lake)}_cluster_verify', 0));", file=other.stdin, flush=True)
        assert other.stdout.readline() == "t\n"

    psql = [postgres.programs / "psql", "--no-psqlrc", "--tuples-only", "--no-align", postgres.address]
    with Process(psql, folder / "psql.log", stdin=PIPE, stdout=PIPE, text=True) as other:
        call("pg_try_advisory_lock")
        assert "cluster_verify" in lake.errors("replay --verify", 75)
        call("pg_advisory_unlock")
    lake.enter("replay --verify")


def test_an_absent_server_is_named_and_the_password_is_never_shown(varve):
    varve.enter("log topic create cluster")
    use_connection(varve, ABSENT)
    texts = [varve.errors(line, 69) for line in ("cluster status", "projections list", "replay", "replay --verify")]
    node = varve.background("serve --set admin.listen=127.0.0.1:0")
    node.wait_until("the node to start", lambda: "node ready" in node.output())
    node.stop()
    for text in [*texts, node.output()]:
        assert "postgres://varve@127.0.0.1:1/postgres" in text and "hush" not in text
    for name in ("text", "yaml", "json"):
        shown = varve.output(f"config show --format {name}")
        assert "projections" in shown and "hush" not in shown


def test_a_wrong_configuration_is_refused(varve):
    varve.enter("log topic create cluster")
    for settings, expected in [
        ({"store": "postgres"}, "read models in PostgreSQL need a connection string"),
        ({"store": "postgres", "postgres.connection": "host='hush"}, "strings in projections.postgres"),
        ({"store": "mysql"}, "one of sqlite, postgres"),
        ({"postgres.schema": "pg_mine"}, "not pg_ at the beginning"),
        ({"postgres.schema": "abcdefghijklmno"}, "1 to 14"),
        ({"postgres.schema": "A"}, "a letter first"),
    ]:
        varve.settings = {f"projections.{key}": value for key, value in settings.items()}
        errors = varve.errors("projections list", 78)
        assert expected in errors and "hush" not in errors


def test_the_certificate_of_the_server_is_checked_as_configured(varve, folder):
    authority, postgres = Authority(folder / "authority"), Postgres(folder / "postgres", settings={"ssl": "on"})
    for file, name in zip(authority.sign("server"), ("server.crt", "server.key")):
        shutil.chown(shutil.copy(file, postgres.data / name), postgres.data.stat().st_uid)
    (postgres.data / "pg_hba.conf").write_text("hostssl all node all scram-sha-256\nhost all varve all trust\n")
    address = f"postgres://node:hush-hush@localhost:{postgres.port}/postgres?sslmode=verify-full"
    use_connection(varve, f"{address}&sslrootcert={authority.certificate}")
    with postgres:
        postgres.query("CREATE ROLE node SUPERUSER LOGIN PASSWORD 'hush-hush'")
        varve.enter("cluster init lake")
        assert "lake" in varve.output("cluster status")
        use_connection(varve, f"{address}&sslrootcert=/dev/null")
        assert "hush" not in varve.errors("cluster status", 69)


def test_a_node_is_not_ready_while_postgres_is_away(lake, postgres):
    lake.start().wait_until("the node to be ready", lake.is_ready)
    assert len(lake.objects("cluster policy list")) == 3
    postgres.stop()
    try:
        wait_until_alive_but_not_ready(lake, "the read models are unavailable")
    finally:
        postgres.start()
    lake.wait_until("the node to be ready", lake.is_ready)
    lake.stop()


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_a_running_node_takes_rebuilt_tables_over(varve, postgres, store):
    varve.settings = postgres.node_settings() | {"projections.store": store}
    create_cluster(varve).start().enter("replay")
    varve.wait_for_lines("switched to rebuilt read model", tables="cluster generation 2")
    varve.enter("projections drop cluster 1")
    assert len(varve.objects("cluster policy list")) == 3
    varve.wait_until("the node to be ready", varve.is_ready)
    metrics = varve.settle().metrics()
    assert (metrics[f"varve_projection_position{LABELS}"], metrics[f"varve_projection_stopped{LABELS}"]) == (3, 0)
    varve.enter("replay --verify")
    varve.stop()
    varve.enter("cluster policy remove /beta")


def test_the_users_topics_and_tables_are_shown_first_and_internals_on_request(varve):
    def rows(line):
        return [row.split() for row in varve.output(line).splitlines()[1:]]

    create_cluster(varve).start().enter(f"projections apply {ROOT}/docs/examples/projections/poll.sql")
    varve.enter("""log append votes '{"choice": "tea"}'""")
    varve.wait_until("the vote", lambda: rows("projections list") == [["poll", "votes-0", "1", "0", "ok"]])
    assert "Add --all to see 1 built-in projection" in varve.errors("projections list", 0)
    assert [row[:3] for row in rows("projections list --all")] == [["cluster", "1", "1"], ["poll", "1", "1"]]

    topics = column(varve.objects("log topic list"), "topic")
    assert [row[0] for row in rows("log topic list --all")] == topics and "cluster" in topics
    assert [row[0] for row in rows("log topic list")] == ["changes.poll.results", "votes"]
    assert f"Add --all to see {len(topics) - 2} internal topics" in varve.errors("log topic list", 0)

    brief, detailed = varve.output("replay --verify").splitlines(), varve.output("replay --verify --all")
    assert brief[1].split() == ["poll.results", "1", "yes"]
    assert brief[2:] == ["Built-in projections that match the log: cluster."]
    assert re.search(r"cluster\.varve_positions +1 +[0-9a-f]{16} +yes", detailed) and "poll.varve_rejects" in detailed
    assert ["cluster.policies", "3", "yes"] in rows("replay --verify --projection cluster")

    brief, detailed = varve.output("status"), varve.output("status --all")
    assert brief.splitlines()[1:5] == ["Nothing needs attention.", "", "topics  changes.poll.results, votes", "tables  poll"]
    assert f"127.0.0.1:{varve.admin_port}" in brief
    for internal in ("\nprojections ", "event_log.engine", "(set kafka.listen)"):
        assert internal in detailed and internal not in brief


def test_a_stopped_projection_makes_the_node_unready(varve):
    # No command appends to the topic of a domain, so the record is added to a copy, whose files then replace the topic's.
    varve.enter("log import --topic copy --create", input=create_cluster(varve).output("log export cluster"))
    varve.enter("log append copy --key no-event --tombstone")
    shutil.copytree(
        varve.data / "log/copy-0",
        varve.data / "log/cluster-0",
        ignore=shutil.ignore_patterns("partition.metadata"),
        dirs_exist_ok=True,
    )
    assert "cluster-0 offset 3" in wait_until_alive_but_not_ready(varve.launch(), "stopped at")
    metrics = varve.settle().metrics()
    assert metrics[f"varve_projection_stopped{LABELS}"] == metrics[f"varve_projection_lag_events{LABELS}"] == 1
    varve.stop()

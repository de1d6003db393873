"""The rules of ops/prometheus and the dashboards of ops/grafana, in promtool and in a Prometheus that scrapes a cluster."""

import json
import re
import shutil
import urllib.parse

import pytest
import yaml

from ..cluster.test_files import FileHosts
from ..harness import ROOT, Process, free_port, get, run, wait
from ..soak.load import Load

PEER, FOLDER = ROOT / ".peers/prometheus", ROOT / "ops/prometheus"
RULES = {rule["alert"]: rule for group in yaml.safe_load((FOLDER / "rules.yml").read_text())["groups"] for rule in group["rules"]}
DASHBOARDS = [json.loads(path.read_text()) for path in sorted((ROOT / "ops/grafana").glob("*.json"))]
QUERIES = [
    target["expr"].replace("$job", "varve").replace("$instance", ".+").replace("$__rate_interval", "1m")
    for dashboard in DASHBOARDS
    for panel in dashboard["panels"]
    for target in panel["targets"]
]
HOUR, DAY = 3600, 86_400
DISK = {"varve_files_disk_online,disk=a": 1}
SCRUB = {"varve_scrub_interval_seconds,kind=log": DAY, "process_start_time_seconds": -9 * DAY}
SYNCS = {f"varve_log_sync_seconds_bucket,le={bound}": "0+1000" for bound in ("0.131", "+Inf")}
CLUSTER = {"varve_cluster_is_leader": 1} | {f"varve_cluster_has_leader,instance=n{number}": 1 for number in (1, 2, 3)}

# An alert, a series, values that raise it, values that just do not, and further series. `5+2` starts at 5 and adds 2 a minute.
CASES = [
    ("NodeDown", "up", 0, 1, {}),
    ("TargetsMissing", "up", "_", 1, {}),
    ("NotLive", "varve_live", 0, 1, {}),
    ("NotReady", "varve_ready", 0, 1, {}),
    ("Degraded", "varve_component_degraded", 1, 0, {}),
    ("DescriptorsLow", "process_open_fds", 801, 800, {"process_max_fds": 1000}),
    ("LogLinesDropped", "varve_log_lines_dropped_total", "0+1", 7, {}),
    ("LogLinesDropped", "varve_log_lines_lost_total", "0+1", 7, {}),
    ("CertificateExpiresSoon", "varve_tls_certificate_expiry_timestamp_seconds", f"{14 * DAY - 1}+60", f"{14 * DAY}+60", {}),
    ("CertificateExpiring", "varve_tls_certificate_expiry_timestamp_seconds", f"{3 * DAY - 1}+60", f"{3 * DAY}+60", {}),
    ("ReloadFailed", "varve_tls_reload_failed", 1, 0, {}),
    ("ReloadFailed", "varve_secrets_reload_failed", 1, 0, {}),
    ("NoLeader", "varve_cluster_has_leader", 0, 1, {}),
    ("NodeSlow", "varve_cluster_node_slow,node=n2", 1, 0, {}),
    ("ReplicaOutOfSync", "varve_cluster_in_sync_replicas", 2, 3, CLUSTER),
    ("ClockWrong", "varve_cluster_clock_offset_seconds,node=n2", -6, 5, {}),
    ("PartitionStopped", "varve_log_partition_stopped", 1, 0, {}),
    ("PartitionDamaged", "varve_log_partition_damaged", 1, "_", {}),
    ("SlowDisk", "varve_log_sync_seconds_bucket,le=0.066", "0+978", "0+980", SYNCS),
    ("ProjectionStopped", "varve_projection_stopped", 1, 0, {}),
    ("ProjectionBehind", "varve_projection_lag_seconds", 301, 300, {}),
    ("ConsumerFallingBehind", "varve_log_consumer_lag", "0+1", 5000, {}),
    ("HistoryHeldBack", "varve_history_held_back", 1, 0, {}),
    ("CopyFailed", "varve_bridge_failed_partitions", 1, 0, {}),
    ("CopyFailed", "varve_canal_failed_tables", 1, 0, {}),
    ("SpaceLow", "varve_data_free_bytes", 49, 50, {"varve_data_size_bytes": 1000}),
    ("SpaceLow", "varve_files_disk_free_bytes,disk=a", 49, 50, DISK | {"varve_files_disk_size_bytes,disk=a": 1000}),
    ("FullInDays", "varve_data_free_bytes", "4320-1", "4360-1", {}),
    ("FullInDays", "varve_files_disk_free_bytes,disk=a", "4320-1", "10+1", DISK),
    ("FullInHours", "varve_data_free_bytes", "240-1", "280-1", {}),
    ("FullInHours", "varve_files_disk_free_bytes,disk=a", "240-1", "10+1", DISK),
    ("DiskOffline", "varve_files_disk_online,disk=b", 0, 1, DISK),
    ("NoRedundancy", "varve_files_stripes,spare_disks=0", 1, 0, {"varve_files_stripes,spare_disks=1": 9}),
    ("NoRedundancy", "varve_files_node_dependent_stripes", 1, 0, {"varve_files_stripes,spare_disks=0": 0}),
    ("StripesLost", "varve_files_lost_stripes", 1, 0, {}),
    ("VolumesQuarantined", "SeaweedFS_volumeServer_io_quarantine", 1, 0, {}),
    ("VolumesQuarantined", "SeaweedFS_volumeServer_disk_error_status", 1, 0, {}),
    ("BackupBehind", "varve_backup_lag_seconds,kind=records", 61, 60, {}),
    ("BackupBehind", "varve_backup_lag_seconds,kind=content", HOUR + 1, HOUR, {}),
    ("BackupOverdue", "varve_backup_last_success_timestamp_seconds", f"{-26 * HOUR - 1}+60", f"{-26 * HOUR}+60", {}),
    ("ScrubOverdue", "varve_scrub_last_success_timestamp_seconds,kind=log", f"{-2 * DAY - 1}+60", f"{-2 * DAY}+60", SCRUB),
    ("ScrubOverdue", "process_start_time_seconds", -2 * DAY, -DAY, SCRUB),
]
# A node is away for three minutes and catches up for three more. The last value of each series stays.
RESTART = CLUSTER | {
    "up": "1 0 0 0 1",
    "varve_ready": "0 stale _ _ 0 0 0 1",
    "varve_cluster_has_leader,instance=n1": "1 stale _ _ 0 1",
    "varve_cluster_in_sync_replicas": "3 2 2 2 2 2 2 3",
    "varve_component_degraded": "0 1 1 1 1 1 1 0",
    "varve_files_disk_online,disk=a": "1 0 0 0 0 1",
    "varve_files_stripes,spare_disks=0": "0 9 9 9 9 9 9 0",
    "varve_projection_lag_seconds": "0 stale _ _ 400 400 400 0",
    "varve_log_consumer_lag": "0 stale _ _ 50 70 90 0",
    "varve_log_lines_dropped_total": "7 stale _ _ 0",
}


def rule_test(series, minutes, fires):
    """A test for promtool of whether an alert fires at any time within so many minutes."""
    inputs = []
    for key, values in series.items():
        name, *pairs = key.split(",")
        labels = {"job": "varve", "instance": "n1"} | dict(pair.split("=") for pair in pairs)
        selector = ",".join(f'{label}="{value}"' for label, value in labels.items())
        inputs.append({"series": f"{name}{{{selector}}}", "values": f"{values}x{minutes}"})
    expression = 'count(last_over_time(ALERTS{alertstate="firing"}[1d]))'
    check = {"expr": expression, "eval_time": f"{minutes}m", "exp_samples": [{"labels": "{}", "value": 1}] * fires}
    return {"interval": "1m", "input_series": inputs, "promql_expr_test": [check]}


def test_each_alert_fires_for_its_series_but_not_just_below_nor_for_a_restart(folder):
    assert {f"Varve{name}" for name, *_ in CASES} == set(RULES)

    def write(name, rules, tests):
        (folder / f"{name}.rules").write_text(json.dumps({"groups": [{"name": name, "rules": rules}]}))
        (folder / f"{name}.test").write_text(json.dumps({"rule_files": [f"{name}.rules"], "tests": tests}))

    write("restart", list(RULES.values()), [rule_test(RESTART, 90, False)])
    for number, (name, series, raising, harmless, others) in enumerate(CASES):
        rule = RULES[f"Varve{name}"]
        minutes = int(rule["for"][:-1]) * {"m": 1, "h": 60}[rule["for"][-1]] + 20
        tests = [rule_test(others | {series: values}, minutes, values == raising) for values in (raising, harmless)]
        write(f"{name}-{number}", [rule], tests)
    run([PEER / "promtool", "check", "config", FOLDER / "prometheus.yml"])
    # It creates and syncs a database for each test, which is slow on a busy disk.
    run([PEER / "promtool", "test", "rules", *folder.glob("*.test")], env={"TMPDIR": folder})


def test_metrics_are_in_the_reference_and_alerts_have_runbooks():
    documented = re.findall(r"(?m)^\| `(\w+)`", (ROOT / "docs/reference/metrics.md").read_text())
    used = re.findall(r"\b(?:varve|process|SeaweedFS)_\w+", " ".join([*QUERIES, *(rule["expr"] for rule in RULES.values())]))
    assert {name.removesuffix("_bucket") for name in used} - set(documented) == set()
    page = "docs/operating/runbooks.md"
    sections = re.findall(r"### (\w+)\n\n\*\*(\w+)", (ROOT / page).read_text().lower())
    links = [(rule["annotations"]["runbook"], rule["labels"]["severity"]) for rule in RULES.values()]
    assert links == [(f"{page}#{name}", severity) for name, severity in sections]


def test_dashboards_have_valid_queries_and_no_fixed_data_source(folder):
    assert len({dashboard["uid"] for dashboard in DASHBOARDS}) == len(DASHBOARDS) > 0
    for dashboard in DASHBOARDS:
        variables = {variable["name"] for variable in dashboard["templating"]["list"]}
        assert set(re.findall(r"\$\{?([A-Za-z]\w*)", json.dumps(dashboard))) == variables and dashboard["id"] is None
        assert {panel["datasource"]["uid"] for panel in dashboard["panels"]} == {"${datasource}"}
    rules = [{"record": f"panel:{number}", "expr": query} for number, query in enumerate(QUERIES)]
    (folder / "rules.json").write_text(json.dumps({"groups": [{"name": "panels", "rules": rules}]}))
    run([PEER / "promtool", "check", "rules", folder / "rules.json"])


class Prometheus:
    def __init__(self, folder, nodes):
        self.port, copy = free_port(), shutil.copytree(FOLDER, folder / "prometheus")
        text = (copy / "prometheus.yml").read_text()
        for number, node in enumerate(nodes, 1):
            text = text.replace(f"10.0.0.{number}:7070", f"{node.admin_host}:{node.admin_port}")
        (copy / "prometheus.yml").write_text(re.sub(r"_interval: \w+", "_interval: 2s", text))
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{self.port}"]
        process = Process([PEER / "prometheus", *options], copy / "log", cwd=copy)
        process.wait_until("Prometheus to start", lambda: self.has("up"), ignoring=OSError)

    def ask(self, path):
        return json.loads(get(self.port, f"/api/v1/{path}"))["data"]

    def has(self, query):
        return any(found["value"][1] != "NaN" for found in self.ask(f"query?query={urllib.parse.quote(query)}")["result"])


@pytest.mark.needs("root", "fuse", "loop")
def test_a_busy_cluster_fills_every_panel_and_a_lost_disk_raises_an_alert_until_it_is_replaced(folder):
    with FileHosts(folder, 3) as cluster, Load(folder, cluster) as load:
        prometheus = Prometheus(folder, cluster.nodes)
        for query in QUERIES:
            wait(f"data for {query}", lambda: prometheus.has(query))
        for dashboard in DASHBOARDS:
            load.visitor.visit(dashboard["links"][-1]["url"].removeprefix("${console:raw}"))

        node = cluster.leader()
        node.stop()
        node.launch()
        cluster.settle()
        cluster.wait_for_disks()
        # The alert counts once it is pending. The test with promtool covers its delay.
        alert = f'ALERTS{{alertname="VarveDiskOffline", disk="{node.name}:a"}}'
        wait("calm", lambda: prometheus.has("min(varve_files_disk_online) == 1") and not prometheus.has(alert))
        assert not prometheus.has('last_over_time(ALERTS{alertstate="firing"}[1h])')

        (node.data / "disks/a").rename(node.data / "lost")
        wait("the alert", lambda: prometheus.has(alert))
        assert "error expanding" not in json.dumps(prometheus.ask("alerts"))
        cluster.command("files", "disk", "add", f"{node.name}:a", node.data / "disks/a")
        wait("the end of the alert", lambda: not prometheus.has(alert))
        cluster.wait_for_redundancy()
        load.wait_for_changes()
        assert {rule["health"] for group in prometheus.ask("rules")["groups"] for rule in group["rules"]} == {"ok"}

"""Checks of the chart's objects. test_containers.py runs its pods."""

import pytest
import yaml

from ..harness import PATIENCE, ROOT, VARVE, run
from .chart import CHART, EVERY_GATEWAY, helm, render, values_of_guide
from .tools import from_conda, validate_for_kubernetes

OFF, ON = {"enabled": False}, {"enabled": True, "labels": {"release": "prometheus"}}
VARIANTS = {
    "default": {},
    "cluster": values_of_guide(),
    "autoscaling": values_of_guide("Gateways without volumes"),
    "recovery": values_of_guide() | {"recovery": {"enabled": True}},
    "gateways": EVERY_GATEWAY,
    "tls": {"tlsSecretName": "certificate", "gateways": ["kafka"]},
    "placed": {"storage": {"className": "fast"}, "nodeSelector": {"disk": "ssd"}, "podAnnotations": {"team": "data"}},
    "off": {"networkPolicy": OFF, "podDisruptionBudget": OFF, "onePodPerHost": False, "podSecurityContext": None},
}
SELECTOR = {"matchLabels": {"app.kubernetes.io/name": "varve", "app.kubernetes.io/instance": "lake"}}


def test_objects_are_valid_for_the_oldest_and_newest_kubernetes():
    # The validator is slow, so it starts once for each version, and gets the objects that variants share only once.
    texts = set()
    for values in VARIANTS.values():
        helm("lint", "--strict", CHART, values=values)
        objects = render(values)
        assert not any(name.startswith("Secret/") for name in objects)
        texts |= {yaml.dump(item, explicit_start=True) for item in objects.values()}
    for version in ("1.25", "1.37"):
        report = validate_for_kubernetes("--strict", "-k", version, "-", input="".join(sorted(texts)), seconds=5 * PATIENCE)
        assert report.count(" passed ") == len(texts), report


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({"replicas": 2}, "replicas"),
        ({"replica": 3}, "replica"),
        ({"replicas": 3}, "needs secretName"),
        (VARIANTS["autoscaling"] | {"storage": {"disks": {"a": "1Gi"}}}, "no disks"),
        (VARIANTS["autoscaling"] | {"config": {"event_log": {"engine": "segments"}}}, "must be in Kafka"),
        (VARIANTS["autoscaling"] | {"recovery": {"enabled": True}}, "no volumes to recover"),
        ({"recovery": {"enabled": True, "node": 1}}, "less than replicas"),
        ({"image": {}}, "image.repository"),
        ({"config": {"shutdown": {"deadline": "1h"}}}, "grace period"),
    ],
)
def test_mistakes_are_refused(values, reason):
    assert reason in helm("template", CHART, values=values, code=1).stderr


@pytest.mark.parametrize("variant", ["default", "cluster"])
def test_one_pod_at_a_time_may_be_evicted_and_has_time_to_stop(variant):
    objects = render(VARIANTS[variant] | {"shutdown": {"drainDelaySeconds": 20, "deadlineSeconds": 100}})
    assert objects["PodDisruptionBudget/lake"]["spec"] == {"maxUnavailable": 1, "selector": SELECTOR}
    pod = objects["StatefulSet/lake"]["spec"]["template"]
    assert SELECTOR["matchLabels"].items() <= pod["metadata"]["labels"].items()
    assert pod["spec"]["terminationGracePeriodSeconds"] > 120


def test_immutable_fields_are_those_of_the_first_release():
    """Never adapt this test: Kubernetes would refuse the upgrade of every existing installation."""
    objects = render(VARIANTS["cluster"])
    mutable = ("replicas", "template", "updateStrategy", "minReadySeconds", "persistentVolumeClaimRetentionPolicy")
    assert {key: value for key, value in objects["StatefulSet/lake"]["spec"].items() if key not in mutable} == {
        "serviceName": "lake-nodes",
        "podManagementPolicy": "Parallel",
        "selector": SELECTOR,
        "volumeClaimTemplates": [
            {"metadata": {"name": name}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}}
            for name, size in [("data", "20Gi"), ("disk-a", "100Gi"), ("disk-b", "100Gi")]
        ],
    }
    assert objects["Service/lake-nodes"]["spec"]["clusterIP"] == "None"


def test_a_recovery_stops_the_nodes_and_creates_claims_that_they_adopt():
    objects = render(VARIANTS["recovery"], "--set=recovery.node=2")
    nodes = objects["StatefulSet/lake"]["spec"]
    assert nodes["replicas"] == 0
    claims = {item["metadata"]["name"]: item for item in objects.values() if item["kind"] == "PersistentVolumeClaim"}
    expected = {f"{item['metadata']['name']}-lake-2": item["spec"] for item in nodes["volumeClaimTemplates"]}
    assert {name: claim["spec"] for name, claim in claims.items()} == expected
    assert [claim["metadata"]["annotations"] for claim in claims.values()] == [{"helm.sh/resource-policy": "keep"}] * 3
    labels = objects["Job/lake-recovery-1"]["spec"]["template"]["metadata"]["labels"]
    assert not SELECTOR["matchLabels"].items() <= labels.items()


def test_gateways_without_volumes_have_a_complete_configuration(folder):
    for name in ("cluster", "operator", "s3-access", "s3-secret"):
        (folder / name).write_text(name * 8)
    (folder / "postgres").write_text("postgres://varve@db/varve")
    check = [VARVE, "config", "check", "--data", folder / "data"]

    objects = render(VARIANTS["autoscaling"])
    assert "StatefulSet/lake" not in objects and "replicas" not in objects["Deployment/lake"]["spec"]
    text = objects["ConfigMap/lake"]["data"]["varve.yaml"]
    (folder / "chart.yaml").write_text(text.replace("/run/secrets/varve", str(folder)))
    run([*check, "--config", folder / "chart.yaml"])

    compose = [from_conda("docker-compose"), "-f", ROOT / "ops/container/compose.gateways.yaml", "config"]
    text = run(compose, env={"KAFKA_BROKERS": "kafka:9092"}).stdout.replace("/run/secrets", str(folder))
    run(check, env=yaml.safe_load(text)["services"]["gateway"]["environment"])


def test_monitoring_has_the_rules_and_scrapes_each_pod_once():
    objects = render({"serviceMonitor": ON, "prometheusRule": ON})
    assert objects["PrometheusRule/lake"]["spec"] == yaml.safe_load((ROOT / "ops/prometheus/rules.yml").read_text())
    labels = objects["ServiceMonitor/lake"]["spec"]["selector"]["matchLabels"].items()
    assert [name for name, item in objects.items() if labels <= item["metadata"]["labels"].items()] == ["Service/lake-nodes"]


def test_chart_has_the_version_of_the_program():
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == run([VARVE, "--version"]).stdout.split()[1]

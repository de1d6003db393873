"""The image, the services of the compose files and the pods of the chart, run as processes."""

import contextlib
import json
import shutil

import pytest
import yaml

from ..harness import PATIENCE, ROOT, run
from ..harness.network import Network
from .chart import EVERY_GATEWAY, render, values_of_guide
from .container import USER, Container, Image, volume
from .machine import guide
from .tools import from_conda

pytestmark = pytest.mark.needs("root", "the optimized build")

SECRETS = {"operator": "the-secret-of-the-operator", "cluster": "the-secret-that-all-the-nodes-share"}


@pytest.fixture(scope="module")
def image(module_folder, debian, dist):
    return Image(module_folder, debian, dist)


@pytest.fixture
def network(folder):
    with contextlib.closing(Network(folder)) as network:
        yield network


@pytest.fixture
def hosts(network):
    return [network.new_host() for _ in range(3)]


def write_names(folder, hosts):
    (folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{host.address} {name}\n" for name, host in hosts.items()))


def settled(container):
    """The status with three nodes in sync. On a busy machine, one may drop out just after the command has waited for it."""

    def complete():
        status = json.loads(container.run("varve", "cluster", "status", "--wait-all", "--json", code=None).stdout or "{}")
        return status.get("leader") and len(status["in_sync"]) == 3 and status

    return container.process.wait_until("three nodes in sync", complete, 3 * PATIENCE)


def assert_hidden(secrets, containers):
    visible = run(["ps", "axeww"]).stdout
    for container in containers:
        visible += container.process.output() + container.run("varve", "config", "show").stdout
    assert [secret for secret in secrets if secret in visible] == []


def test_image(image, folder, hosts):
    size = int(run(["du", "--summarize", "--bytes", image.root]).stdout.split()[0])
    print(f"the image has {size / 1e6:.0f} MB")
    assert size < 200_000_000
    assert image.settings["Labels"]["org.opencontainers.image.revision"] == "abc"
    found = {str(path.relative_to(image.root)) for path in (image.root / "usr").rglob("librdkafka*")}
    assert found == {"usr/lib/varve/librdkafka.so.1", "usr/share/varve/librdkafka-licenses.txt"}
    data = image.root / "var/lib/varve"
    assert (data.stat().st_uid, data.stat().st_gid, data.stat().st_mode & 0o777) == (USER, 0, 0o770)
    assert list(data.iterdir()) == []

    for number, user in enumerate([None, "123456:0"]):
        container = Container(image, folder, hosts[0], {"/var/lib/varve": volume(folder / f"data{number}")}, user=user)
        container.wait_until_healthy()
        container.stop()

    foreign = Container(image, folder, hosts[0], {"/var/lib/varve": volume(folder / "foreign", (0, 0), 0o755)})
    assert "chown -R 10001:10001 /var/lib/varve/data" in foreign.process.finish(73)


@pytest.mark.parametrize("file", ["compose.yaml", "compose.cluster.yaml"])
def test_compose(file, image, folder, hosts):
    shutil.copytree(ROOT / "ops", folder / "ops", ignore=shutil.ignore_patterns("secrets"))
    run(["bash", "-ec", guide("containers.md", "Compose")[0].split("docker")[0]], cwd=folder)
    project = json.loads(
        run([from_conda("docker-compose"), "-f", folder / "ops/container" / file, "config", "--format=json"]).stdout
    )
    services, containers = project["services"], []
    assert {port["host_ip"] for service in services.values() for port in service["ports"]} == {"127.0.0.1"}
    if prometheus := services.pop("prometheus", None):
        for mount in prometheus["volumes"]:
            if mount["type"] == "bind":
                shutil.copy(mount["source"], folder / mount["target"].removeprefix("/etc/prometheus/"))
        run([ROOT / ".peers/prometheus/promtool", "check", "config", folder / "prometheus.yml"])

    secrets = {name: folder / secret["file"] for name, secret in project["secrets"].items()}
    write_names(folder, dict(zip(services, hosts)))
    for (name, service), host in zip(services.items(), hosts):
        mounts = {mount["target"]: volume(folder / "volumes" / mount["source"]) for mount in service["volumes"]}
        mounts |= {secret["target"]: secrets[secret["source"]] for secret in service["secrets"]}
        mounts |= {path: volume(folder / name / "tmpfs") for path in service["tmpfs"]} | {"/etc/hosts": folder / "hosts"}
        containers.append(Container(image, folder / name, host, mounts, service["environment"], service.get("command")))
    for container, service in zip(containers, services.values()):
        container.wait_until_healthy()
        container.run(
            "varve", "status", "--node", f"http://{container.host.address}:7070", "--token-file", "/run/secrets/operator"
        )
        for port in service["ports"]:
            run(["socat", "/dev/null", f"TCP:{container.host.address}:{port['target']}"])
    if len(containers) > 1:
        assert sorted(settled(containers[0])["in_sync"]) == sorted(services)
    assert_hidden([path.read_text().strip() for path in secrets.values()], containers)
    for container in containers:
        container.stop()


class StatefulSet:
    """Starts the rendered pods as a kubelet would, with /etc/hosts in place of DNS. A Secret is a directory in `folder`."""

    def __init__(self, image, folder, hosts, values):
        self.image, self.folder, self.hosts, self.objects = image, folder, hosts, render(values)
        self.spec = self.objects["StatefulSet/lake"]["spec"]
        self.pod = self.spec["template"]["spec"]
        [self.container] = self.pod["containers"]
        service = self.spec["serviceName"]
        assert self.objects[f"Service/{service}"]["spec"]["publishNotReadyAddresses"] and not self.pod["enableServiceLinks"]
        write_names(folder, {f"lake-{number}.{service}.shore.svc": host for number, host in enumerate(hosts)})

    def start(self, number):
        name, security = f"lake-{number}", self.pod["securityContext"]
        sources = {}
        for item in [claim["metadata"] for claim in self.spec["volumeClaimTemplates"]] + self.pod["volumes"]:
            sources[item["name"]] = path = volume(self.folder / name / item["name"], (0, security["fsGroup"]), 0o2770)
            if "secret" in item:
                for file in (self.folder / item["secret"]["secretName"]).iterdir():
                    shutil.copyfile(file, path / file.name).chmod(item["secret"]["defaultMode"])
            if "configMap" in item:
                for file, text in self.objects[f"ConfigMap/{item['configMap']['name']}"]["data"].items():
                    (path / file).write_text(text)
        mounts = {mount["mountPath"]: sources[mount["name"]] for mount in self.container["volumeMounts"]}
        mounts["/etc/hosts"] = self.folder / "hosts"
        fields = {"metadata.name": name}
        variables = {
            item["name"]: item.get("value") or fields[item["valueFrom"]["fieldRef"]["fieldPath"]]
            for item in self.container["env"]
        }
        user = f"{security['runAsUser']}:{security['runAsGroup']}"
        return Container(self.image, self.folder / name, self.hosts[number], mounts, variables, self.container["args"], user)

    def wait_until_ready(self, pod):
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        for probe in ("startupProbe", "readinessProbe", "livenessProbe"):
            get = self.container[probe]["httpGet"]
            command = ["curl", "-fk", "--noproxy", "*", f"{get['scheme']}://{pod.host.address}:{ports[get['port']]}{get['path']}"]
            pod.process.wait_until(probe, lambda: run(command, code=None).returncode == 0, 3 * PATIENCE)
        for port in self.objects["Service/lake"]["spec"]["ports"]:
            run(["socat", "/dev/null", f"TCP:{pod.host.address}:{ports[port['targetPort']]}"])

    def start_all(self):
        pods = [self.start(number) for number in range(self.spec["replicas"])]
        for pod in pods:
            self.wait_until_ready(pod)
        return pods


@pytest.fixture
def secret(folder):
    (folder / "varve").mkdir()
    for name, text in SECRETS.items():
        (folder / "varve" / name).write_text(text)


def test_values_reach_the_node(image, folder, hosts):
    request = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=lake"]
    run(["openssl", *request, "-keyout", "tls.key", "-out", "tls.crt"], cwd=volume(folder / "certificate"))
    values = EVERY_GATEWAY | {
        "tlsSecretName": "certificate",
        "shutdown": {"drainDelaySeconds": 1, "deadlineSeconds": 41},
        "config": EVERY_GATEWAY["config"] | {"listeners": {"connections_maximum": 1_000_000}},
        "env": [{"name": "VARVE_RUNTIME_LOOPS", "value": "1"}],
    }
    pods = StatefulSet(image, folder, hosts, values)
    pod = pods.start(0)
    pod.process.wait_until("its start", lambda: "node ready" in pod.process.output())
    shutil.copy(ROOT / "docs/examples/catalogue.sql", folder / "lake-0/tmp")
    pod.run("varve", "bangumi", "import", "/tmp/catalogue.sql")
    pods.wait_until_ready(pod)
    shown = yaml.safe_load(pod.run("varve", "config", "show", "--format=yaml").stdout)
    assert (shown["runtime"]["loops"], shown["listeners"]["connections_maximum"]) == (1, 1_000_000)
    assert (shown["shutdown"]["drain_delay"], shown["shutdown"]["deadline"]) == ("1s", "41s")
    assert sorted(shown["files"]["disks"]) == ["a", "b", "c"]
    for port in (3000, 4080, 5379, 7070, 7411, 7480, 9092):
        assert "CN = lake" in run(["openssl", "s_client", "-connect", f"{pod.host.address}:{port}"]).stdout
    pod.stop()


def test_pods_form_a_cluster_that_survives_new_addresses_and_a_lost_volume(image, folder, hosts, secret):
    pods = StatefulSet(image, folder, hosts, values_of_guide()).start_all()
    before = settled(pods[0])
    pods[int(before["leader"][-1])].run("varve", "files", "store", "/etc/os-release", "/kept")
    assert_hidden(SECRETS.values(), pods)
    for pod in pods:
        pod.process.kill()

    shutil.rmtree(folder / "lake-0")
    pods = StatefulSet(image, folder, hosts[1:] + hosts[:1], values_of_guide()).start_all()
    assert settled(pods[0])["id"] == before["id"]
    leader = settled(pods[0])["leader"]
    pods[int(leader[-1])].run("varve", "files", "retrieve", "/kept", "/tmp/kept")
    assert (folder / leader / "tmp/kept").read_text() == (image.root / "etc/os-release").read_text()


def test_one_pod_grows_to_three(image, folder, hosts, secret):
    [pod] = StatefulSet(image, folder, hosts, {}).start_all()
    pod.run("varve", "log", "topic", "create", "jobs")
    pod.run("varve", "log", "append", "jobs", "first")
    pod.stop()
    pods = StatefulSet(image, folder, hosts, {"replicas": 3, "secretName": "varve"}).start_all()
    settled(pods[2])
    pods[2].process.wait_until("the record", lambda: "first" in pods[2].run("varve", "log", "cat", "jobs").stdout)

"""The image, the services of the compose files and the pods of the chart, run as processes."""

import contextlib
import json
import re
import shlex
import shutil
from pathlib import Path

import pytest
import yaml

from ..harness import PATIENCE, ROOT, run
from ..harness.moments import moment
from ..harness.network import Network
from ..harness.s3 import S3
from .chart import EVERY_GATEWAY, render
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
    assert found == {"usr/lib/varve/librdkafka.so.1", "usr/share/varve/licenses/librdkafka"}
    data = image.root / "var/lib/varve"
    assert (data.stat().st_uid, data.stat().st_gid, data.stat().st_mode & 0o777) == (USER, 0, 0o770)
    assert list(data.iterdir()) == []

    for number, user in enumerate([None, "123456:0"]):
        container = Container(image, folder, hosts[0], {"/var/lib/varve": volume(folder / f"data{number}")}, user=user)
        container.wait_until_healthy()
        container.stop()

    foreign = Container(image, folder, hosts[0], {"/var/lib/varve": volume(folder / "foreign", (0, 0), 0o755)})
    assert "chown -R 10001:10001 /var/lib/varve/data" in foreign.process.finish(73)


def follow(block, engine, folder):
    """Runs a block of the guide. `engine` gets the words of each command that needs Docker or Kubernetes."""
    for part in re.split(r"(?m)^((?:docker|helm|kubectl) .*)\n", block.replace("\\\n", "")):
        if part.startswith(("docker", "helm", "kubectl")):
            engine.perform(shlex.split(part))
        elif part:
            run(["bash", "-ec", part.replace("sudo ", "")], cwd=folder)


class Compose:
    """Starts the services of a copy of the compose files, as Docker would. A volume is a directory in `folder`/volumes."""

    def __init__(self, image, folder, hosts, *options):
        self.image, self.folder, self.hosts, self.options, self.containers = image, folder, hosts, options, {}
        shutil.copytree(ROOT / "ops", folder / "ops", ignore=shutil.ignore_patterns("secrets", "*.override.yaml"))
        self.directory = folder / "ops/container"

    def project(self):
        command = [from_conda("docker-compose"), *self.options, "config", "--format=json"]
        return json.loads(run(command, cwd=self.directory).stdout)

    def start(self, project, name, host, arguments=None):
        service = project["services"][name]
        mounts = {"/etc/hosts": self.folder / "hosts"} | {path: volume(self.folder / name / "tmpfs") for path in service["tmpfs"]}
        for mount in service["volumes"]:
            is_named = mount["type"] == "volume"
            mounts[mount["target"]] = volume(self.folder / "volumes" / mount["source"]) if is_named else Path(mount["source"])
        mounts |= {secret["target"]: Path(project["secrets"][secret["source"]]["file"]) for secret in service["secrets"]}
        return Container(self.image, self.folder / name, host, mounts, service["environment"], arguments or service["command"])

    def stop(self):
        while self.containers:
            self.containers.popitem()[1].stop()

    def perform(self, words):
        match words[2:]:
            case ["up", "--wait"]:
                self.stop()
                project = self.project()
                hosts = dict(zip((name for name in project["services"] if name != "prometheus"), self.hosts))
                write_names(self.folder, hosts)
                self.containers = {name: self.start(project, name, host) for name, host in hosts.items()}
                for container in self.containers.values():
                    container.wait_until_healthy()
            case ["stop"]:
                self.stop()
            case ["exec", name, *command]:
                self.containers[name].run(*command)
            case ["run", "--rm", name, *arguments]:
                self.start(self.project(), name, self.hosts[0], arguments).process.finish()
            case _:
                raise AssertionError(f"unknown command {words}")


@pytest.mark.parametrize("file", ["compose.yaml", "compose.cluster.yaml"])
def test_compose(file, image, folder, hosts):
    compose = Compose(image, folder, hosts, "-f", file)
    follow(guide("containers.md", "Compose")[0].split("docker compose exec")[0], compose, folder)
    project, containers = compose.project(), compose.containers
    services = project["services"]
    assert {port["host_ip"] for service in services.values() for port in service["ports"]} == {"127.0.0.1"}
    if prometheus := services.pop("prometheus", None):
        for mount in prometheus["volumes"]:
            if mount["type"] == "bind":
                shutil.copy(mount["source"], folder / mount["target"].removeprefix("/etc/prometheus/"))
        run([ROOT / ".peers/prometheus/promtool", "check", "config", folder / "prometheus.yml"])

    for name, container in containers.items():
        container.run(
            "varve", "status", "--node", f"http://{container.host.address}:7070", "--token-file", "/run/secrets/operator"
        )
        for port in services[name]["ports"]:
            run(["socat", "/dev/null", f"TCP:{container.host.address}:{port['target']}"])
    if len(containers) > 1:
        assert sorted(settled(containers["n1"])["in_sync"]) == sorted(services)
    assert_hidden([Path(secret["file"]).read_text().strip() for secret in project["secrets"].values()], containers.values())
    compose.stop()


def test_compose_recovers_from_a_lost_volume_and_from_a_mistake(image, folder, hosts):
    def varve(*arguments):
        return compose.containers["varve"].run("varve", *arguments).stdout

    def recover(*options):
        block = guide("containers.md", "Recover with Compose")[0].replace(" recover ", f" recover {' '.join(options)} ")
        follow(block, compose, compose.directory)

    def lose_volume():
        compose.stop()
        shutil.rmtree(folder / "volumes/data")

    compose = Compose(image, folder, hosts)
    follow(guide("containers.md", "Compose")[0], compose, folder)
    varve("log", "topic", "create", "jobs")
    varve("log", "append", "jobs", "first")
    records = varve("log", "cat", "jobs")
    follow(guide("containers.md", "Back up with Compose")[0].replace("/mnt/", f"{folder}/"), compose, compose.directory)

    lose_volume()
    recover()
    assert varve("log", "cat", "jobs") == records

    before = moment()
    varve("log", "append", "jobs", "a mistake")
    recover("--as-of", before)
    assert varve("log", "cat", "jobs") == records

    lose_volume()
    compose.perform("docker compose up --wait".split())
    recover("--from-backup")
    assert varve("log", "cat", "jobs") == records


class StatefulSet:
    """Starts the rendered pods as a kubelet would, with /etc/hosts in place of DNS. A Secret is a directory in `folder`."""

    def __init__(self, image, folder, hosts, values, *options):
        self.image, self.folder, self.hosts, self.objects = image, folder, hosts, render(values, *options)
        self.spec = self.objects["StatefulSet/lake"]["spec"]
        self.pod = self.spec["template"]["spec"]
        [self.container] = self.pod["containers"]
        service = self.spec["serviceName"]
        assert self.objects[f"Service/{service}"]["spec"]["publishNotReadyAddresses"] and not self.pod["enableServiceLinks"]
        write_names(folder, {f"lake-{number}.{service}.shore.svc": hosts[number] for number in range(self.spec["replicas"])})

    def start(self, number):
        name = f"lake-{number}"
        names = (claim["metadata"]["name"] for claim in self.spec["volumeClaimTemplates"])
        claims = [{"name": claim, "persistentVolumeClaim": {"claimName": f"{claim}-{name}"}} for claim in names]
        return self.start_pod(name, self.pod | {"volumes": self.pod["volumes"] + claims}, self.hosts[number])

    def start_pod(self, name, pod, host):
        [container], security, sources = pod["containers"], pod["securityContext"], {}
        for item in pod["volumes"]:
            claim = item.get("persistentVolumeClaim")
            path = self.folder / "claims" / claim["claimName"] if claim else self.folder / name / item["name"]
            sources[item["name"]] = volume(path, (0, security["fsGroup"]), 0o2770)
            if "secret" in item:
                for file in (self.folder / item["secret"]["secretName"]).iterdir():
                    shutil.copyfile(file, path / file.name).chmod(item["secret"]["defaultMode"])
            if "configMap" in item:
                for file, text in self.objects[f"ConfigMap/{item['configMap']['name']}"]["data"].items():
                    (path / file).write_text(text)
        mounts = {mount["mountPath"]: sources[mount["name"]] for mount in container["volumeMounts"]}
        aliases = "".join(f"{alias['ip']} {' '.join(alias['hostnames'])}\n" for alias in pod.get("hostAliases", []))
        mounts["/etc/hosts"] = self.folder / name / "hosts"
        mounts["/etc/hosts"].write_text((self.folder / "hosts").read_text() + aliases)
        fields = {"metadata.name": name}
        variables = {
            item["name"]: item.get("value") or fields[item["valueFrom"]["fieldRef"]["fieldPath"]] for item in container["env"]
        }
        user = f"{security['runAsUser']}:{security['runAsGroup']}"
        return Container(self.image, self.folder / name, host, mounts, variables, container["args"], user)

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


class Kubernetes:
    """Performs the guide's commands of Helm and kubectl. An upgrade replaces all pods at once."""

    def __init__(self, image, folder, hosts):
        self.image, self.folder, self.hosts, self.pods, self.job = image, folder, hosts, [], None

    def kill_pods(self):
        while self.pods:
            self.pods.pop().process.kill()

    def delete_claims(self, pattern):
        for path in self.folder.glob(f"claims/{pattern}"):
            shutil.rmtree(path)

    def perform(self, words):
        match words:
            case ["kubectl", "create", "secret", "generic", name, source, *_]:
                shutil.copytree(self.folder / source.removeprefix("--from-file="), self.folder / name, dirs_exist_ok=True)
            case ["helm", "install" | "upgrade", *options]:
                self.kill_pods()
                values = yaml.safe_load((self.folder / options[options.index("-f") + 1]).read_text())
                settings = [f"--set={value}" for option, value in zip(options, options[1:]) if option == "--set"]
                release = StatefulSet(self.image, self.folder, self.hosts, values, *settings)
                self.pods = release.start_all()
                if job := release.objects.get("Job/lake-recovery-1"):
                    self.job = job["spec"]["template"]
                    self.log = release.start_pod("job", self.job["spec"], self.hosts[0]).process.finish(seconds=3 * PATIENCE)
            case ["kubectl", "logs", _, "-l", label]:
                assert tuple(label.split("=")) in self.job["metadata"]["labels"].items()
                print(self.log)
            case ["kubectl", "exec", pod, "--", *command]:
                self.pods[int(pod[-1])].run(*command)
            case ["kubectl", "delete", "pvc", names]:
                run(["bash", "-c", f"rm -r {names}"], cwd=self.folder / "claims")
            case _:
                raise AssertionError(f"unknown command {words}")


def test_pods_form_a_cluster_that_survives_new_addresses_and_is_recovered_by_the_guide(image, folder, hosts):
    def leader():
        return cluster.pods[int(settled(cluster.pods[0])["leader"][-1])]

    def contents():
        pod = leader()
        pod.run("varve", "files", "retrieve", "/kept", "/tmp/kept")
        path = pod.root.parent / "tmp/kept"
        found = path.read_bytes(), pod.run("varve", "log", "cat", "jobs").stdout
        path.unlink()
        return found

    cluster, s3 = Kubernetes(image, folder, hosts), S3(folder / "s3").start()
    s3.client.create_bucket(Bucket="company-backups")
    for host in hosts:
        host.forward(s3.port)
    follow(guide("containers.md", "Kubernetes")[0], cluster, folder)
    identity, pod = settled(cluster.pods[0])["id"], leader()
    pod.run("varve", "files", "store", "/usr/lib/varve/libsqlite3.so.0", "/kept")
    pod.run("varve", "log", "topic", "create", "jobs")
    pod.run("varve", "log", "append", "jobs", "first")
    expected = (image.root / "usr/lib/varve/libsqlite3.so.0").read_bytes(), pod.run("varve", "log", "cat", "jobs").stdout
    assert_hidden([path.read_text().strip() for path in (folder / "varve").iterdir()], cluster.pods)

    # One node has lost its volumes, and each returns at another address.
    cluster.kill_pods()
    cluster.delete_claims("*-lake-0")
    cluster.hosts = hosts[1:] + hosts[:1]
    (folder / "lake-secrets/backup-secret").write_text(s3.secret_key)
    follow(re.sub(r"https://\S+", s3.url, guide("containers.md", "Back up in Kubernetes")[0]), cluster, folder)
    assert settled(cluster.pods[0])["id"] == identity
    assert contents() == expected

    plan, carry_out, start, delete_other_claims = guide("containers.md", "Recover in Kubernetes")
    cluster.kill_pods()
    cluster.delete_claims("*")
    follow(plan + carry_out + start, cluster, folder)
    assert contents() == expected

    before, pod = moment(), leader()
    pod.run("varve", "log", "append", "jobs", "a mistake")
    pod.run("varve", "files", "delete", "/kept")
    pod.run("varve", "backup", "create")
    follow(carry_out.replace("--yes", f"--yes,--as-of={before}") + delete_other_claims + start, cluster, folder)
    assert contents() == expected

    # The majority is lost, and the remaining node has a record that no backup has.
    leader().run("varve", "log", "append", "jobs", "second")
    expected = contents()
    cluster.kill_pods()
    cluster.delete_claims("*-lake-[01]")
    follow((plan + carry_out).replace("enabled=true", "enabled=true --set recovery.node=2"), cluster, folder)
    follow(start.replace("\n", "\nkubectl exec lake-0 -- varve recover --yes\n", 1), cluster, folder)
    assert contents() == expected


def test_one_pod_grows_to_three(image, folder, hosts, secret):
    [pod] = StatefulSet(image, folder, hosts, {}).start_all()
    pod.run("varve", "log", "topic", "create", "jobs")
    pod.run("varve", "log", "append", "jobs", "first")
    pod.stop()
    pods = StatefulSet(image, folder, hosts, {"replicas": 3, "secretName": "varve"}).start_all()
    settled(pods[2])
    pods[2].process.wait_until("the record", lambda: "first" in pods[2].run("varve", "log", "cat", "jobs").stdout)

"""The package and the tarball on machines without Swift, under a real systemd, by the commands of the guides."""

import contextlib
import json
import re
import shutil
import time

import pytest

from ..harness import PATIENCE, ROOT, Process, run
from ..harness.network import Network
from .machine import Machine, guide
from .tools import from_debian, make_packages

pytestmark = [pytest.mark.long, pytest.mark.needs("root"), pytest.mark.xdist_group("package")]

NEXT_VERSION = "999"
SERVICES = "varve.service varve@second.service varve-volume.service"


@pytest.fixture(scope="module")
def next_package(package, module_folder):
    """The same files under a higher version."""
    run(["dpkg-deb", "--raw-extract", package, module_folder / "next"])
    control = module_folder / "next/DEBIAN/control"
    control.write_text(re.sub(r"(?m)^Version: .*", f"Version: {NEXT_VERSION}", control.read_text()))
    run(["dpkg-deb", "-Znone", "--build", module_folder / "next", module_folder])
    return next(module_folder.glob("*.deb"))


@pytest.fixture
def boot(debian, folder):
    with contextlib.ExitStack() as machines:
        yield lambda name, host=None: machines.enter_context(contextlib.closing(Machine(debian, folder / name, host)))


@pytest.fixture
def machine(boot, package):
    machine = boot("single")
    machine.receive_package(package)
    install, configure = guide("install.md", "One node")
    start = time.monotonic()
    machine.run(install)
    print(f"from the package file to a ready node: {time.monotonic() - start:.1f} s")
    machine.run(configure)
    machine.run("varve health --ready")
    return machine


def test_packages_are_small_reproducible_and_pass_lintian(dist, package, folder):
    assert package.stat().st_size < 30_000_000
    again = make_packages(folder / "again", TZ="Asia/Tokyo", TMPDIR=folder)
    assert (again / "SHA256SUMS").read_text() == (dist / "SHA256SUMS").read_text()
    run([from_debian("lintian"), "--fail-on", "error,warning", *dist.glob("*.deb")], seconds=20 * PATIENCE)

    for path in dist.glob("*.deb"):
        run(["dpkg-deb", "--extract", path, folder / "root"])
    headers = run(["readelf", "--sections", "--notes", folder / "root/usr/bin/varve"]).stdout
    assert ".symtab" not in headers
    name = "/".join(re.search(r"Build ID: (..)(\w+)", headers).groups())
    assert ".symtab" in run(["readelf", "--sections", folder / f"root/usr/lib/debug/.build-id/{name}.debug"]).stdout


def test_upgrade_removal_and_purge_keep_the_data(machine, next_package):
    def starts():
        return machine.run("journalctl --sync; journalctl -u varve").stdout.count("msg=starting")

    machine.varve("log topic create jobs")
    machine.varve("log append jobs first")
    process, before = machine.property("MainPID"), starts()
    machine.receive_package(next_package)
    upgrade = guide("upgrade.md", "Each node in turn")[0].splitlines()[1]

    machine.run("echo 'withdrawn: true' >> /etc/varve/varve.yaml")
    refused = machine.run(f"{upgrade} 2>&1", code=100).stdout
    assert "withdrawn: no such key" in refused and "keeps running" in refused
    machine.run(f"test /proc/{process}/exe -ef /usr/bin/varve; varve health --ready")
    status = machine.run("dpkg --status varve").stdout
    assert "install ok installed" in status and f"Version: {NEXT_VERSION}" not in status

    machine.run(f"sed -i /withdrawn/d /etc/varve/varve.yaml; {upgrade}; varve health --ready")
    machine.run(f"test /proc/{machine.property('MainPID')}/exe -ef /usr/bin/varve; grep kafka /etc/varve/varve.yaml")
    assert starts() == before + 1

    machine.run("apt-get remove -y varve; test -e /etc/varve/varve.yaml; ! pgrep -x varve")
    digests = "find /var/lib/varve -type f | sort | xargs sha256sum"
    data = machine.run(digests).stdout
    machine.run(guide("install.md", "Removing")[0])
    assert machine.run("find /etc -name '*varve*'").stdout == ""
    assert machine.run(digests).stdout == data
    machine.run(guide("install.md", "One node")[0])
    assert "first" in machine.varve("log cat jobs")


def test_units_work_in_their_sandbox(machine, folder):
    assert machine.run(f"systemd-analyze verify --man=no {SERVICES} varve.socket 2>&1").stdout == ""
    for unit in SERVICES.split():
        print(machine.run(f"systemd-analyze security --threshold=20 {unit}").stdout.splitlines()[-1])

    settings = {
        "data": "/var/lib/varve",
        "access": {"tokens": {"ops": {"token_file": "/run/credentials/varve.service/ops", "right": "manage"}}},
        "files": {"disks": {name: {"path": f"/srv/varve/{name}"} for name in "abc"}, "data_chunks": 2, "parity_chunks": 1},
        "sync": {"http": {"listen": "127.0.0.1:5379"}, "trial_accounts": True},
    }
    (machine.root / "etc/varve/varve.yaml").write_text(json.dumps(settings))
    machine.run("""
        install -d -o varve /srv/varve /srv/other
        (umask 077; echo a-secret-of-the-operator > /etc/varve/ops.token)
        mkdir /etc/systemd/system/varve.service.d
        printf '[Service]\nLoadCredential=ops:/etc/varve/ops.token\n' > /etc/systemd/system/varve.service.d/override.conf
        systemctl daemon-reload; systemctl restart varve
        varve status --node http://127.0.0.1:7070 --token-file /etc/varve/ops.token
        /usr/libexec/varve/check-running""")
    for command in ("files store /usr/bin/bash /bash", "files retrieve /bash /tmp/bash", "log verify", "replay --verify"):
        machine.varve(command)
    machine.varve("backup create /var/backups/varve")
    machine.run("cmp /tmp/bash /usr/bin/bash")
    process = machine.property("MainPID")
    assert "Seccomp:\t2" in machine.run(f"cat /proc/{process}/status").stdout
    assert "Read-only" in machine.run(f"nsenter --mount --target {process} touch /srv/other/file", code=1).stderr
    assert not re.findall("a-secret-of|Operation not permitted", machine.run("ps axeww; journalctl -t varve").stdout)

    master = [ROOT / ".peers/bin/weed", "master", "-ip=127.0.0.1", f"-mdir={folder}", "-peers=none", "-telemetry=false"]
    Process(["nsenter", "--net", "--target", machine.pid, *master], folder / "master.log")
    machine.run(f"echo 'admin: {{listen: \"127.0.0.1:7071\"}}' > /etc/varve/second.yaml; systemctl start {SERVICES}")
    machine.run(f"systemctl reload {SERVICES}; varve status --data /var/lib/varve-second; curl -f 127.0.0.1:8080/status")

    # The watchdog ends the node that hangs, and in the same time leaves the others alone.
    machine.run(f"kill -STOP {process}")
    machine.process.wait_until("the watchdog", lambda: machine.property("NRestarts") == "1", seconds=5 * PATIENCE)
    machine.wait_until("varve health --ready")
    assert machine.property("NRestarts", SERVICES).split() == ["1", "0", "0"]

    machine.run("systemctl stop varve; systemctl start varve.socket; curl -f 127.0.0.1:7070/healthz")
    machine.run("apt-get remove -y varve; ! pgrep -x varve")


def test_rotation_under_load_keeps_each_line_once(machine, folder):
    settings = {"data": "/var/lib/varve", "log": {"file": "/var/log/varve/node.log"}, "admin": {"access_log": "info"}}
    (machine.root / "etc/varve/varve.yaml").write_text(json.dumps(settings))
    machine.run("apt-get install -y logrotate; systemctl restart varve")
    requests = 'n=0; until test -e stop; do curl -s "127.0.0.1:7070/line-$n-[0-99]" > /dev/null; n=$((n + 1)); done; echo $n'
    load = Process(machine.command(requests), folder / "load.log")
    for _ in range(5):
        machine.wait_until("grep -q line- /var/log/varve/node.log")
        machine.run("logrotate --force /etc/logrotate.d/varve")
    machine.run("touch stop")
    sent = [f"line-{turn}-{number}" for turn in range(int(load.finish())) for number in range(100)]
    logged = machine.run("systemctl stop varve; test -e /var/log/varve/node.log.5.gz; zcat -f /var/log/varve/*").stdout
    assert sorted(re.findall(r"line-\d+-\d+", logged)) == sorted(sent)


def test_tarball(boot, dist):
    machine = boot("tarball")
    shutil.copy(next(dist.glob("*.tar.gz")), machine.home)
    machine.run(guide("install.md", "The tarball")[0])
    machine.run("varve health --ready")
    assert machine.property("User") == "varve"


def test_three_nodes_behind_a_balancer_are_upgraded_without_a_failed_request(boot, package, next_package, folder):
    def connected(name, number):
        host = network.new_host()
        host.ip(f"address add 10.0.0.{number}/24 dev eth0")
        return boot(name, host)

    network = Network(folder)
    # The machines only talk to each other.
    network.close()
    nodes, balancer = [connected(f"n{number}", number) for number in (1, 2, 3)], connected("balancer", 10)
    install, create_secret, configure, add_user, balance = guide("install.md", "Three nodes behind a load balancer")
    for node in nodes:
        node.receive_package(package)
        node.run(install)
    nodes[0].run(create_secret)
    for node in nodes[1:]:
        shutil.copy(nodes[0].home / "cluster.secret", node.home)
    for node in nodes:
        node.run(configure)
    nodes[0].run(add_user)
    for path in ("root/anna.token", "usr/share/varve/balancers/haproxy.cfg"):
        shutil.copy(nodes[0].root / path, balancer.home)
    balancer.run(balance)

    requests = """n=0; until test -e stop; do
        n=$((n + 1)); echo $n > file
        curl -fsS -K anna.curl -H Expect: -T file https://10.0.0.10:4080/$n
        curl -fsS -K anna.curl https://10.0.0.10:4080/$n | cmp - file
    done; echo $n"""
    load = Process(balancer.command(requests), folder / "load.log")
    for node in reversed(nodes):
        process = node.property("MainPID")
        node.receive_package(next_package)
        node.run(guide("upgrade.md", "Each node in turn")[0])
        assert node.property("MainPID") != process
    balancer.run("touch stop")
    count = int(load.finish())
    print(f"{count} files written and read during the upgrade")
    stored = balancer.run(f"curl -fsS -K anna.curl 'https://10.0.0.10:4080/[1-{count}]'").stdout
    assert stored.split() == [str(number + 1) for number in range(count)]

    # A leader that steps down replaces its process image, which systemd must not take for a failure.
    for name in ("n1", "n2"):
        nodes[2].varve(f"cluster transfer {name}")
        nodes[2].varve("cluster status --wait-all")
    assert [(node.property("ActiveState"), node.property("NRestarts")) for node in nodes] == [("active", "0")] * 3

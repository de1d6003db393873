"""The package and the tarball on machines without Swift, under a real systemd, by the commands of the guides."""

import contextlib
import json
import re
import shlex
import shutil
import time

import pytest

from ..harness import PATIENCE, ROOT, Process, run
from ..harness.network import Network
from ..harness.s3 import S3
from .machine import Machine, guide
from .tools import make_packages

pytestmark = pytest.mark.needs("root", "the optimized build")

NEXT_VERSION = "999"
SERVICES = "varve.service varve@second.service varve-volume.service"
THREE_NODES = "install.md", "Three nodes behind a load balancer"
CURL, FILES = "curl -fsS -K anna.curl", "https://10.0.0.10:4080"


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
        yield lambda name, host=None, root=debian: machines.enter_context(contextlib.closing(Machine(root, folder / name, host)))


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


@pytest.mark.long
def test_compressed_packages_are_small_and_pass_lintian(dist, package):
    assert package.stat().st_size < 30_000_000
    run(["lintian", "--fail-on", "error,warning", *dist.glob("*.deb")], seconds=20 * PATIENCE)


def test_packages_are_reproducible_and_keep_their_symbols_apart(dist, folder, long):
    again = make_packages(folder / "again", long, TZ="Asia/Tokyo", TMPDIR=folder)
    assert (again / "SHA256SUMS").read_text() == (dist / "SHA256SUMS").read_text()

    for path in dist.glob("*.deb"):
        run(["dpkg-deb", "--extract", path, folder / "root"])
    headers = run(["readelf", "--sections", "--notes", folder / "root/usr/bin/varve"]).stdout
    assert ".symtab" not in headers
    name = "/".join(re.search(r"Build ID: (..)(\w+)", headers).groups())
    assert ".symtab" in run(["readelf", "--sections", folder / f"root/usr/lib/debug/.build-id/{name}.debug"]).stdout


def test_release_is_complete(dist, package):
    checked = run(["sha256sum", "--check", "SHA256SUMS"], cwd=dist).stdout.splitlines()
    assert sorted(checked) == sorted(f"{path.name}: OK" for path in dist.glob("varve[-_]*"))
    assert len(checked) == 5

    components = {each["name"]: each for each in json.loads(next(dist.glob("*.cdx.json")).read_text())["components"]}
    assert all(components[name]["version"] for name in ("swift-runtime", "librdkafka", "libssl3", "libsqlite3-0", "libpq5"))
    assert [name for name, component in components.items() if "licenses" not in component] == []
    assert components["librdkafka"]["licenses"] == [{"expression": "BSD-2-Clause"}]

    tarball = next(dist.glob("varve-*-linux-*.tar.gz"))
    for command, bundled in (
        (["dpkg-deb", "--contents", package], "Bundled in the package"),
        (["tar", "--list", "--verbose", "--file", tarball], "Bundled"),
    ):
        listing = run(command).stdout
        notices = re.findall(r"/share/varve/licenses/(.+)", listing)
        assert sorted(notices) == sorted(name for name, each in components.items() if each["description"].startswith(bundled))
        assert re.search(r"(?m)^-rwxr-xr-x .*/bin/varve-demo$", listing)
        for name in ("man/man1/varve-demo.1.gz", "varve/examples/catalogue.sql", "varve/examples/projections/poll.sql"):
            assert f"/share/{name}\n" in listing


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
    machine.varve("backup create /var/backups/varve --set backup.encryption_key=none")
    machine.run("cmp /tmp/bash /usr/bin/bash")
    process = machine.property("MainPID")
    assert "Seccomp:\t2" in machine.run(f"cat /proc/{process}/status").stdout
    assert "Read-only" in machine.run(f"nsenter --mount --target {process} touch /srv/other/file", code=1).stderr
    assert not re.findall("a-secret-of|Operation not permitted", machine.run("ps axeww; journalctl -t varve").stdout)

    master = [ROOT / ".venv/bin/weed", "master", "-ip=127.0.0.1", f"-mdir={folder}", "-peers=none", "-telemetry=false"]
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
    settings = {"data": "/var/lib/varve", "logging": {"file": "/var/log/varve/node.log"}, "listeners": {"access_log": "info"}}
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


def install_tarball(machine, dist):
    shutil.copy(next(dist.glob("varve-*-linux-*.tar.gz")), machine.home)
    machine.run(guide("install.md", "The tarball")[0])
    machine.run("varve health --ready")
    assert machine.property("User") == "varve"


def loaded_libraries(machine, folder):
    """The names, without versions, of the libraries that the running service has from a folder."""
    return set(re.findall(rf" {folder}/lib([\w+]+)[-.]", machine.run(f"cat /proc/{machine.property('MainPID')}/maps").stdout))


def take_the_tour(machine):
    """Compares what README.md shows with what its commands print, for a user who can mount only through fusermount3."""
    machine.run("systemctl stop varve; mknod -m 666 /dev/fuse c 10 229; useradd --create-home anna")

    def as_anna(script):
        return f"cd ~anna; exec setpriv --reuid anna --regid anna --clear-groups bash -e -o pipefail -c {shlex.quote(script)}"

    demo = Process(machine.command(as_anna("exec varve-demo")), machine.folder / "demo.log")
    demo.wait_until("the mount", lambda: not machine.run(as_anna("varve health --ready; mountpoint data/mnt"), None).returncode)
    steps = re.findall(r"(?s)```sh\n(.*?)```\s*```text\n(.*?)```", (ROOT / "README.md").read_text())
    assert len(steps) == 5
    for commands, output in steps:
        assert machine.run(as_anna(commands)).stdout == output
    machine.run("curl -f http://127.0.0.1:7480/projections/seats/index.html")


def test_tarball_on_debian_12(boot, dist):
    install_tarball(boot("tarball"), dist)


def test_tarball_and_package_take_the_tour_on_debian_13(boot, dist, package, debian_13):
    machine = boot("tarball", root=debian_13)
    install_tarball(machine, dist)
    assert {"pg_query", "sqlite3", "pq"} <= loaded_libraries(machine, "/usr/local/lib/varve")
    machine.run("apt-get install -y curl fuse3 kcat")
    take_the_tour(machine)

    machine = boot("package", root=debian_13)
    machine.receive_package(package)
    machine.run(guide("install.md", "One node")[0])
    assert loaded_libraries(machine, "/usr/lib/varve") == {"fuse3", "pg_query", "rdkafka", "sqlite3", "utf8proc"}
    machine.run("apt-get install -y curl fuse3 kcat")
    take_the_tour(machine)


def test_three_nodes_are_installed_upgraded_repaired_and_restored_by_the_guides(boot, package, next_package, folder):
    network = Network(folder)
    # The machines only talk to each other, and to the bucket.
    network.close()
    hosts = {number: network.new_host() for number in (1, 2, 3, 10)}
    s3 = S3(folder / "s3").start()
    for number, host in hosts.items():
        host.ip(f"address add 10.0.0.{number}/24 dev eth0")
        host.forward(s3.port)

    def new_nodes(package, generation):
        (folder / generation).mkdir()
        return [with_package(boot(f"{generation}/n{number}", hosts[number]), package) for number in (1, 2, 3)]

    nodes, balancer = new_nodes(package, "first"), boot("balancer", hosts[10])
    form_cluster(nodes, balancer)
    count = upgrade_under_load(nodes, balancer, next_package, folder)
    # The other files are too small to have a chunk on every disk.
    balancer.run(f"head -c 20M /dev/urandom > large; {CURL} -T large {FILES}/large")
    check_files(balancer, count)
    change_leader(nodes)

    set_up_prometheus(nodes, balancer)
    set_up_backups(nodes, s3, safe=folder)
    lose_and_replace_disk(nodes, balancer, count)

    for node in nodes:
        node.close()
    nodes = new_nodes(next_package, "second")
    restore(nodes, safe=folder)
    wait_for_quiet(balancer)
    check_files(balancer, count)


def mount_disk(node, name):
    node.run(f"mount --mkdir -t tmpfs -o mode=755,size=4G disk /srv/varve/{name}")


def with_package(node, package):
    for name in "ab":
        mount_disk(node, name)
    node.receive_package(package)
    node.run(guide(*THREE_NODES)[0])
    return node


def leader(nodes):
    return nodes[int(re.search(r"(?m)^leader +n(\d)", nodes[0].varve("cluster status --wait"))[1]) - 1]


def form_cluster(nodes, balancer):
    _, create_secret, configure, add_user, balance = guide(*THREE_NODES)
    nodes[0].run(create_secret)
    for node in nodes[1:]:
        shutil.copy(nodes[0].home / "cluster.secret", node.home)
    for node in nodes:
        node.run(configure)
    nodes[0].run(add_user)
    for path in ("root/anna.token", "usr/share/varve/balancers/haproxy.cfg"):
        shutil.copy(nodes[0].root / path, balancer.home)
    balancer.run(balance)


def upgrade_under_load(nodes, balancer, package, folder):
    """Returns the number of files that were written meanwhile. Each has its number as name and as content."""
    requests = f"""n=0; until test -e stop; do
        n=$((n + 1)); echo $n > file
        {CURL} -H Expect: -T file {FILES}/$n
        {CURL} {FILES}/$n | cmp - file
        sleep 0.3
    done; echo $n"""
    load = Process(balancer.command(requests), folder / "load.log")
    for node in reversed(nodes):
        process = node.property("MainPID")
        node.receive_package(package)
        node.run(guide("upgrade.md", "Each node in turn")[0])
        assert node.property("MainPID") != process
    balancer.run("touch stop")
    count = int(load.finish())
    print(f"{count} files written and read during the upgrade")
    return count


def check_files(balancer, count):
    assert balancer.run(f"{CURL} '{FILES}/[1-{count}]'").stdout.split() == [str(number + 1) for number in range(count)]
    balancer.run(f"{CURL} {FILES}/large | cmp - large; {CURL} {FILES}/hello | cmp - /etc/os-release")


def change_leader(nodes):
    """A leader that steps down replaces its process image, which systemd must not take for a failure."""
    for name in ("n1", "n2"):
        nodes[2].varve(f"cluster transfer {name}")
        nodes[2].varve("cluster status --wait-all")
    assert [(node.property("ActiveState"), node.property("NRestarts")) for node in nodes] == [("active", "0")] * 3


def set_up_prometheus(nodes, monitor):
    for name in ("prometheus.yml", "rules.yml"):
        shutil.copy(nodes[0].root / "usr/share/varve/prometheus" / name, monitor.home)
    monitor.run(guide("observing.md", "Prometheus")[0])


def alerts(monitor):
    """Those that are pending or firing, by name, without the ones that depend on the disk and the load of the test's machine."""
    lines = monitor.run(guide("observing.md", "Prometheus")[1]).stdout.splitlines()
    found = {alert["alertname"]: alert for alert in map(json.loads, lines)}
    return {name: alert for name, alert in found.items() if not re.match("Varve(Full|SpaceLow|SlowDisk)", name)}


def wait_for_quiet(monitor):
    """An empty list of alerts counts only when Prometheus sees all disks."""
    monitor.wait_until("promtool query instant http://127.0.0.1:9090 'sum(varve_files_disk_online)' | grep '=> 6 '")
    monitor.process.wait_until("the end of all alerts", lambda: not alerts(monitor))


def set_up_backups(nodes, s3, safe):
    configure, back_up, pack_configuration = guide("backup.md", "With the package")
    s3.client.create_bucket(Bucket="company-backups")
    for node in nodes:
        (node.home / "backup.secret").write_text(f"{s3.secret_key}\n")
        (node.home / "backup.encryption-key").write_text("5a" * 32 + "\n")
        node.run(re.sub(r"https://\S+", s3.url, configure))
    print(leader(nodes).run(back_up).stdout)
    for node in nodes:
        node.run(pack_configuration)
        shutil.copy(next(node.home.glob("*-configuration.tar")), safe)


def lose_and_replace_disk(nodes, balancer, count):
    wait_for_quiet(balancer)
    nodes[1].run("umount --lazy /srv/varve/a")
    # The alert is pending. It would fire after five minutes.
    alert = balancer.process.wait_until("the alert", lambda: alerts(balancer).get("VarveDiskOffline"))
    print(alert)
    assert (alert["disk"], alert["runbook"]) == ("n2:a", "docs/operating/runbooks.md#varvediskoffline")
    assert "### VarveDiskOffline" in nodes[1].run("cat /usr/share/doc/varve/docs/operating/runbooks.md").stdout
    check_files(balancer, count)

    prepare, replace = guide("runbooks.md", "VarveDiskOffline")
    mount_disk(nodes[1], "a")
    nodes[1].run(prepare)
    print(leader(nodes).run(replace).stdout)
    wait_for_quiet(balancer)
    leader(nodes).varve("files verify --deep")


def restore(nodes, safe):
    unpack_configuration, restore_first, start, wait_for_all = guide("recovery.md", "A lost cluster")
    for node in nodes:
        shutil.copy(safe / f"{node.folder.name}-configuration.tar", node.home)
        node.run(unpack_configuration)
    print(nodes[0].run(restore_first).stdout)
    for node in nodes:
        node.run(start)
    status = nodes[0].run(wait_for_all).stdout
    print(status)
    assert "survive the loss of any 1 node" in status

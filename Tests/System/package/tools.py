"""The packages under test, and the programs that only these tests need."""

import os
import shutil
import sys

from ..harness import ROOT, VARVE, run
from ..harness.installed import INSTALLATION_PATIENCE, install_from_conda, installed

APT = {"env": {"DEBIAN_FRONTEND": "noninteractive"}, "seconds": INSTALLATION_PATIENCE}


def make_packages(folder, **environment):
    run([ROOT / "scripts/package", VARVE, folder], env=environment, seconds=INSTALLATION_PATIENCE)
    return folder


def from_debian(program):
    if not shutil.which(program):
        run(["apt-get", "update"], **APT)
        run(["apt-get", "-o", "DPkg::Lock::Timeout=600", "install", "-y", "--no-install-recommends", program], **APT)
    return program


def from_conda(program):
    folder = installed("containers", lambda folder: install_from_conda(folder, "kubernetes-helm=4.2", "docker-compose=5"))
    return folder / "bin" / program


def validate_for_kubernetes(*arguments, **options):
    def install(folder):
        run([sys.executable, "-m", "pip", "install", "--target", folder, "kubernetes-validate==1.37.0"], **APT)

    path = installed("kubernetes-validate", install)
    return run([sys.executable, "-m", "kubernetes_validate", *arguments], env={"PYTHONPATH": path}, **options).stdout


def debian_root(package):
    """A minimal Debian 12. All that the guides install is in its cache, since the machines cannot reach a mirror."""

    def install(folder):
        options = [
            "--variant=apt",
            "--dpkgopt=force-unsafe-io",
            "--include=systemd,dbus,ca-certificates,curl,iproute2,sudo,procps",
        ]
        mirror = os.environ.get("DEBIAN_MIRROR", "http://deb.debian.org/debian")
        run([from_debian("mmdebstrap"), *options, "bookworm", folder / "root", mirror], **APT)

    root = installed("debian", install) / "root"
    needed = run(["dpkg-deb", "--field", package, "Depends"]).stdout.strip()
    for name in ("resolv.conf", "hosts"):
        shutil.copy(f"/etc/{name}", root / "etc")
    run(["chroot", root, "apt-get", "update"], **APT)
    by_guides = "etcd-server, haproxy, jq, logrotate, prometheus"
    run(["chroot", root, "apt-get", "satisfy", "-y", "--download-only", needed, by_guides], **APT)
    return root

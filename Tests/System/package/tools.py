"""The packages under test, and the programs that only these tests need."""

import os
import shutil
import zlib

from ..harness import ROOT, VARVE, run
from ..harness.installed import INSTALLATION_PATIENCE, installed

APT = {"env": {"DEBIAN_FRONTEND": "noninteractive"}, "seconds": INSTALLATION_PATIENCE}


def make_packages(folder, is_full, **environment):
    """Unless `is_full`, the packages are not compressed, and the symbols lack the debug information. Both take minutes."""
    folder.mkdir(exist_ok=True)
    program = VARVE if is_full else folder / "varve"
    if not is_full:
        run(["objcopy", "--strip-debug", VARVE, program])
        environment["DPKG_DEB_COMPRESSOR_TYPE"] = "none"
    run([ROOT / "scripts/package", program, folder], env=environment, seconds=INSTALLATION_PATIENCE)
    return folder


def from_conda(program):
    return ROOT / ".peers/containers/bin" / program


def validate_for_kubernetes(*arguments, **options):
    return run([ROOT / ".peers/kubernetes-validate/bin/python", "-m", "kubernetes_validate", *arguments], **options).stdout


def debian_root(package):
    """A minimal Debian 12. All that the guides install is in its cache, since the machines cannot reach a mirror."""

    def install(folder):
        options = [
            "--variant=apt",
            "--dpkgopt=force-unsafe-io",
            "--include=systemd,dbus,ca-certificates,curl,iproute2,sudo,procps",
        ]
        mirror = os.environ.get("DEBIAN_MIRROR", "http://deb.debian.org/debian")
        run(["mmdebstrap", *options, "bookworm", folder / "root", mirror], **APT)
        for name in ("resolv.conf", "hosts"):
            shutil.copy(f"/etc/{name}", folder / "root/etc")
        run(["chroot", folder / "root", "apt-get", "update"], **APT)
        run(["chroot", folder / "root", "apt-get", "satisfy", "-y", "--download-only", needed], **APT)

    by_guides = "etcd-server, haproxy, jq, logrotate, prometheus"
    needed = run(["dpkg-deb", "--field", package, "Depends"]).stdout.strip() + f", {by_guides}"
    return installed(f"debian-{zlib.crc32(needed.encode()):08x}", install) / "root"

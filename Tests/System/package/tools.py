"""The packages under test, and the programs that only these tests need."""

import os
import shutil
import zlib

from ..harness import ROOT, VARVE, run
from ..harness.installed import INSTALLATION_PATIENCE, installed

APT = {"env": {"DEBIAN_FRONTEND": "noninteractive"}, "seconds": INSTALLATION_PATIENCE}
BASE_SYSTEM = "systemd,sudo"


def make_packages(folder, is_full, **environment):
    """Unless `is_full`, the packages are not compressed, and the symbols lack the debug information. Both take minutes."""
    folder.mkdir(exist_ok=True)
    program = VARVE if is_full else folder / "varve"
    if not is_full:
        run(["objcopy", "--strip-debug", VARVE, program])
        environment |= {"DPKG_DEB_COMPRESSOR_TYPE": "none", "PIGZ": "-0"}
    # Any folder will do for the site, which docs/test_links.py builds.
    run([ROOT / "scripts/package", program, ROOT / "docs/images", folder], env=environment, seconds=INSTALLATION_PATIENCE)
    return folder


def from_conda(program):
    return ROOT / ".peers/containers/bin" / program


def validate_for_kubernetes(*arguments, **options):
    return run([ROOT / ".peers/kubernetes-validate/bin/python", "-m", "kubernetes_validate", *arguments], **options).stdout


def debian_root(release, present, available):
    """A minimal Debian with the packages in `present`. Both lists have the form of a Depends field.

    The machines cannot reach a mirror, so the packages in `available` are in a local repository.
    """

    def install(folder):
        root = folder / "root"
        options = ["--variant=apt", "--dpkgopt=force-unsafe-io", "--skip=cleanup/apt/lists", f"--include={BASE_SYSTEM}"]
        options += [f"--dpkgopt=path-exclude=/usr/share/{name}/*" for name in ("locale", "man")]
        run(["mmdebstrap", *options, release, root, os.environ.get("DEBIAN_MIRROR", "http://deb.debian.org/debian")], **APT)
        for name in ("resolv.conf", "hosts"):
            shutil.copy(f"/etc/{name}", root / "etc")
        satisfy = ["chroot", root, "apt-get", "satisfy", "-y", "--no-install-recommends"]
        run([*satisfy, "--download-only", f"{present}, {available}"], **APT)
        # With Debian's 60,000 packages in its lists, each call of apt would take seconds.
        mirror = root / "opt/mirror"
        mirror.mkdir()
        for file in (root / "var/cache/apt/archives").glob("*.deb"):
            file.rename(mirror / file.name.replace("%", ""))
        (mirror / "Packages").write_text(run(["dpkg-scanpackages", "."], cwd=mirror, **APT).stdout)
        (root / "etc/apt/sources.list").write_text("deb [trusted=yes] file:/opt/mirror ./\n")
        run(["chroot", root, "apt-get", "update"], **APT)
        run([*satisfy, present], **APT)

    return installed(f"debian-{release}-{zlib.crc32(f'{present}; {available}'.encode()):08x}", install) / "root"


def dependencies(package):
    return run(["dpkg-deb", "--field", package, "Depends"]).stdout.strip()

"""Every commit opens the data directories and backups of all releases. fixture.py makes the archive of a release."""

import pytest

from ..harness import run
from .fixture import RELEASES, check, node_in, start, version

VERSIONS = sorted(path.name.removesuffix(".tar.xz") for path in RELEASES.glob("*.tar.xz"))


def unpack(release, folder, *members):
    run(["tar", "-xf", RELEASES / f"{release}.tar.xz", "-C", folder, *members])


def test_this_release_has_a_fixture():
    assert version() in VERSIONS


@pytest.mark.parametrize("kind", ["node", "cluster"])
@pytest.mark.parametrize("release", VERSIONS)
def test_data_directories_of_releases_open(folder, release, kind):
    unpack(release, folder, kind)
    node = node_in(folder / kind)
    start(node)
    # An earlier release refuses this number. It would otherwise misread the events and the content of this release.
    assert {path.read_text().splitlines()[0] for path in node.data.glob("log/*/manifest")} == {"varve partition manifest 4"}
    check(node, release)
    node.clear_memory()


# A command has made `backup`. The node has shipped its changes to `shipped`, which release 0.1.0 could not do.
@pytest.mark.parametrize(
    "release, backup", [(release, "backup") for release in VERSIONS] + [(release, "shipped") for release in VERSIONS[1:]]
)
def test_backups_of_releases_restore(folder, release, backup):
    unpack(release, folder, backup, "node/varve.yaml", "node/projections.d")
    node = node_in(folder / "node")
    node.run("recover", "--yes", folder / backup, *node.arguments())
    check(start(node), release)

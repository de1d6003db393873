import pytest

from ..conftest import temporary_folder
from .tools import debian_root, dependencies, make_packages


@pytest.fixture(scope="session")
def dist(request, long):
    for folder in temporary_folder(request):
        yield make_packages(folder, long)


@pytest.fixture(scope="session")
def package(dist):
    return next(dist.glob("varve_*.deb"))


@pytest.fixture(scope="session")
def debian(package):
    """Debian 12 with the dependencies of the package, which saves each machine most of its installation."""
    tools = "ca-certificates, curl, dbus, iproute2, procps"
    return debian_root("bookworm", f"{tools}, {dependencies(package)}", "etcd-server, haproxy, jq, logrotate, prometheus")


@pytest.fixture(scope="session")
def debian_13(package):
    """Debian 13 with nothing but its base system."""
    return debian_root("trixie", "base-files", f"curl, fuse3, kcat, {dependencies(package)}")

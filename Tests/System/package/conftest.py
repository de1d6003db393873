import pytest

from ..conftest import temporary_folder
from .tools import debian_root, make_packages


@pytest.fixture(scope="session")
def dist():
    for folder in temporary_folder("dist"):
        yield make_packages(folder)


@pytest.fixture(scope="session")
def package(dist):
    return next(dist.glob("varve_*.deb"))


@pytest.fixture(scope="session")
def debian(package):
    return debian_root(package)

import pytest

from ..conftest import temporary_folder
from .tools import debian_root, make_packages, with_libraries


@pytest.fixture(scope="session")
def dist(request, long):
    for folder in temporary_folder(request):
        yield make_packages(folder, long)


@pytest.fixture(scope="session")
def package(dist):
    return next(dist.glob("varve_*.deb"))


@pytest.fixture(scope="session")
def bare_debian(package):
    return debian_root(package)


@pytest.fixture(scope="session")
def debian(bare_debian, package):
    return with_libraries(bare_debian, package)

"""Servers for the scenarios. A test uses `server` and `volume`, unless it concerns a whole server and has to `start` its own."""

import functools

import pytest

from ..harness.seaweedfs import SMALL_VOLUMES, Master, passive_master
from .servers import Server


@pytest.fixture(params=["varve", pytest.param("seaweed", marks=pytest.mark.long)])
def kind(request):
    """The implementation under test. SeaweedFS's turn tests the scenario itself: one that it fails is wrong."""
    return request.param


@pytest.fixture(scope="module")
def shared(module_folder):
    """`shared(kind, name)` is a server that the tests of a file share. It starts at its first use."""
    master = passive_master(module_folder / "master-of-shared")
    return functools.cache(lambda kind, name: Server(module_folder / f"{name}-{kind}", kind, master, "-max=200"))


@pytest.fixture
def server(shared, kind):
    return shared(kind, "first")


@pytest.fixture
def volume(server):
    return server.allocate()


@pytest.fixture(scope="module")
def master(module_folder):
    """A master that has only the servers of the current test."""
    return passive_master(module_folder / "master")


@pytest.fixture
def new_master(folder):
    """For a test in which the master chooses the ids of volumes."""
    return Master(folder / "master", SMALL_VOLUMES)


@pytest.fixture
def start(folder, master):
    """`start(kind, *flags)` is a new server for this test alone."""
    servers = []

    def start(kind, *flags, master=master, **options):
        servers.append(Server(folder / f"server-{len(servers)}", kind, master, *flags, **options))
        return servers[-1]

    yield start
    for server in servers:
        server.kill()

"""Fixtures that let a test end even if a mount or a node hangs."""

import sys

import pytest

from ..harness import Process
from . import watchdog

TIME_LIMIT = pytest.StashKey()


def needs(request, ability):
    return any(ability in marker.args for marker in request.node.iter_markers("needs"))


def pytest_timeout_set_timer(item, settings):
    item.stash[TIME_LIMIT] = settings.timeout


@pytest.fixture(autouse=True)
def abort_mounts(request, folder):
    """Aborts the mounts of a test at its time limit, and at its end, so that the processes that use them can be killed."""
    if needs(request, "fuse") and TIME_LIMIT in request.node.stash:
        Process([sys.executable, "-S", watchdog.__file__, folder, request.node.stash[TIME_LIMIT]], folder / "watchdog.log")
    yield
    watchdog.abort_mounts(folder)


@pytest.fixture
def has_passed(request):
    """A function for other fixtures, which leave out their final checks after a failure: the node may not respond any more."""
    failures = request.session.testsfailed
    return lambda: request.session.testsfailed == failures

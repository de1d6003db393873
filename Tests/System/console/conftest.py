"""The nodes and the browser of the console's tests."""

import contextlib

import pytest

from ..conftest import temporary_folder
from ..harness import Node
from .browser import chromium, open_page
from .data import start_full_node


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    # Each worker would otherwise start its own browser and fill its own node.
    for item in items:
        if "/console/" in item.nodeid and not item.get_closest_marker("xdist_group"):
            item.add_marker(pytest.mark.xdist_group("console"))


@pytest.fixture
def node(folder):
    with Node(folder).start() as node:
        yield node


@pytest.fixture(scope="package")
def package_folder():
    yield from temporary_folder("console")


@pytest.fixture(scope="package")
def full_node(package_folder):
    """A node with data, which all tests share. A test changes only what it has created."""
    with start_full_node(package_folder) as node:
        yield node


@pytest.fixture(scope="package")
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture
def new_page(browser):
    """Opens a page with the options of a Playwright context."""
    with contextlib.ExitStack() as pages:
        yield lambda **options: pages.enter_context(open_page(browser, **options))


@pytest.fixture
def page(new_page):
    return new_page()

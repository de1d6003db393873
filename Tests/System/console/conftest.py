"""The nodes and the browser of the console's tests."""

import contextlib

import pytest

from ..harness import Node
from .browser import chromium, open_page
from .data import start_full_node


@pytest.fixture
def node(folder):
    with Node(folder).start() as node:
        yield node


@pytest.fixture(scope="module")
def full_node(module_folder):
    """A node with data, which the tests of a file share. A test changes only what it has created."""
    with start_full_node(module_folder / "full") as node:
        yield node


@pytest.fixture(scope="module")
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

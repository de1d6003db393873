"""Fixtures for the tests of Bangumi's API and workers."""

import pytest

from ..harness.mysql import MySQL
from .database import Database
from .steps import World


@pytest.fixture(scope="module")
def mysql(module_folder):
    return MySQL(module_folder / "mysql").start()


@pytest.fixture
def database(mysql):
    """An empty database on a server that the tests of a file share."""
    return Database(mysql)


@pytest.fixture
def world(folder):
    """A node with the rows of rows.py."""
    with World(folder) as world:
        yield world

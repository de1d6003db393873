import pytest

from .terminal import Terminal


@pytest.fixture
def varve(folder):
    return Terminal(folder)

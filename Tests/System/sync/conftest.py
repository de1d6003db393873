"""Scenarios are coroutines, since their devices work at the same time."""

import asyncio
import inspect

import pytest

from .world import World


@pytest.fixture
def world(request, folder):
    return World(folder, getattr(request, "param", {}))


def pytest_pyfunc_call(pyfuncitem):
    scenario, fixtures = pyfuncitem.obj, pyfuncitem.funcargs
    arguments = {name: fixtures[name] for name in inspect.signature(scenario).parameters}
    asyncio.run(fixtures["world"].run(scenario(**arguments)))
    return True

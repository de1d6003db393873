"""Scenarios are coroutines, since their devices work at the same time."""

import asyncio
import inspect

import pytest

from ..harness.postgres import Postgres
from .accounts import Account, IdentityProvider
from .world import World


@pytest.fixture
def world(request, folder):
    return World(folder, getattr(request, "param", {}))


@pytest.fixture(scope="module")
def postgres(module_folder):
    with Postgres(module_folder / "postgres") as postgres:
        yield postgres


@pytest.fixture(scope="module")
def provider():
    """The identity provider of the tests without a world."""
    with IdentityProvider() as provider:
        yield provider


@pytest.fixture
def alice(request, provider):
    return Account(provider, f"alice of {request.node.name}")


@pytest.fixture
def bob(request, provider):
    return Account(provider, f"bob of {request.node.name}")


def pytest_pyfunc_call(pyfuncitem):
    scenario, fixtures = pyfuncitem.obj, pyfuncitem.funcargs
    if not inspect.iscoroutinefunction(scenario):
        return None
    arguments = {name: fixtures[name] for name in inspect.signature(scenario).parameters}
    coroutine = scenario(**arguments)
    asyncio.run(fixtures["world"].run(coroutine) if "world" in fixtures else coroutine)
    return True

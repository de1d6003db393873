import contextlib

import pytest

from ..harness.postgres import Postgres
from ..sync.accounts import IdentityProvider


@pytest.fixture(scope="module")
def issuer():
    with contextlib.closing(IdentityProvider()) as provider:
        provider.open()
        yield provider.url


@pytest.fixture(scope="module")
def postgres(module_folder):
    with Postgres(module_folder / "postgres", settings={"fsync": "off"}) as server:
        yield server

"""The long run of differences.py. VolumeScenarioTests has the short one."""

import pytest

from ..harness import VARVE
from .differences import compare


@pytest.mark.long
def test_both_volume_servers_respond_alike(folder, pytestconfig):
    # The seed is fixed unless one is given: another may find a new oddity of SeaweedFS, which is no fault of a change.
    compare(folder, VARVE, 1 if pytestconfig.option.seed is None else pytestconfig.option.seed, 20_000)

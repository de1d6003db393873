"""The long run of differences.py. VolumeScenarioTests has the short one."""

import pytest

from ..harness import VARVE
from .differences import compare

pytestmark = pytest.mark.long


def test_both_volume_servers_respond_alike(folder):
    # The seed is fixed: another may find a new oddity of SeaweedFS, which is no fault of a change.
    compare(folder, VARVE, 1, 20_000)

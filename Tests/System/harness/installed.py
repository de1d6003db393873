"""Peers that a test has to build or to prepare itself. The first test that asks does so; scripts/setup installs all others."""

import fcntl
import shutil

from .process import ROOT

# In seconds, for a download or a build.
INSTALLATION_PATIENCE = 1800


def installed(name, install):
    """Returns the folder .peers/NAME, which `install(folder)` has filled. An attempt that failed is repeated by the next run."""
    folder = ROOT / ".peers" / name
    with open(f"{folder}.lock", "w") as lock:
        # Several tests may ask at once.
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            if folder.exists():
                shutil.rmtree(folder)
            folder.mkdir()
            install(folder)
            (folder / "complete").touch()
    return folder

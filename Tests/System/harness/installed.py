"""Peers that only long tests need. They are installed by the first test that asks, so that scripts/setup stays quick."""

import asyncio
import fcntl
import os
import shutil
import tempfile

from .process import ROOT

# In seconds, for a download or a build.
INSTALLATION_PATIENCE = 1800


def installed(name, install):
    """Returns the folder .peers/NAME, which `install(folder)` has filled. An attempt that failed is repeated by the next run."""
    folder = ROOT / ".peers" / name
    with open(f"{folder}.lock", "w") as lock:
        # Several workers of pytest may ask at once.
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            if folder.exists():
                shutil.rmtree(folder)
            folder.mkdir()
            install(folder)
            (folder / "complete").touch()
    return folder


def install_from_conda(folder, *specifications):
    # Importing it takes time that most runs need not spend.
    from rattler import Gateway, VirtualPackage, install, solve

    async def download(cache):
        channel = os.environ.get("CONDA_CHANNEL_ALIAS", "https://conda.anaconda.org").rstrip("/") + "/conda-forge"
        gateway = Gateway(cache_dir=cache)
        packages = await solve([channel], specifications, gateway=gateway, virtual_packages=VirtualPackage.detect())
        await install(packages, target_prefix=folder, cache_dir=cache, show_progress=False)

    with tempfile.TemporaryDirectory(dir=folder.parent) as cache:
        asyncio.run(download(cache))

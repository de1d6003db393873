"""The options, markers and fixtures of all system tests."""

import contextlib
import gc
import os
import random
import re
import tempfile
from pathlib import Path

import pytest

from .harness import VARVE, Cluster, run
from .harness.disks import memory_folder, release_disks
from .harness.process import held_loops, kill_processes

# Otherwise pytest shows the values of a failed `assert` only in files that are named test_*.
pytest.register_assert_rewrite(
    f"{__package__}.clients",
    *(
        f"{__package__}.{path.parent.name}"
        for path in Path(__file__).parent.glob("*/__init__.py")
        if path.parent.name != "harness"
    ),
)

LONG_TIMEOUT_SECONDS = 3600
ABILITIES = {
    "root": lambda: os.geteuid() == 0,
    "fuse": lambda: os.access("/dev/fuse", os.R_OK | os.W_OK),
    "loop": lambda: os.geteuid() == 0 and os.access("/dev/loop-control", os.R_OK | os.W_OK),
    "the optimized build": lambda: "quick build" not in run([VARVE, "--version"]).stdout,
    # For temporary files. stat(1) has one name for ext2, ext3 and ext4.
    "ext4": lambda: run(["stat", "-f", "-c", "%T", tempfile.gettempdir()]).stdout == "ext2/ext3\n",
}


def pytest_addoption(parser):
    parser.addoption("--long", action="store_true", help="run the long tests too, and all tests at their full size")
    parser.addoption("--engine", choices=["kafka"], help="keep the log of every cluster in a Kafka cluster")
    parser.addoption("--seed", type=int, default=1, help="the seed of the random choices")
    parser.addoption("--seconds", type=int, help="how long the tests go on that run for a time")
    parser.addoption("--upgrade-from", type=Path, help="the program of an earlier release, with which the rolling upgrade begins")
    parser.addoption("--mysql-option", action="append", default=[], help="a further option of the server in capture's workload")
    parser.addoption("--bangumi-sample", type=Path, help="a dump of Bangumi's sample database, to use instead of made-up rows")
    parser.addoption("--bangumi-token", help="the token with which test_modes.py changes that database")
    parser.addoption("--bangumi-requests", type=int, help="how many random changes test_modes.py makes")
    parser.addoption(
        "--autobahn",
        metavar="PATTERNS",
        default="1.*,2.*,3.*,4.*,5.*,6.*,7.*,10.*",
        help="the cases of Autobahn, separated by commas",
    )


def pytest_configure(config):
    if config.option.engine == "kafka":
        # Only these runs need the clients of Kafka.
        from .kafka.broker import new_broker

        Cluster.new_broker = staticmethod(new_broker)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Imported modules stay until the end, so the garbage collector need not search them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_collection_modifyitems(config, items):
    if config.option.long or config.option.seconds:
        for item in items:
            item.add_marker(pytest.mark.timeout(LONG_TIMEOUT_SECONDS + 2 * (config.option.seconds or 0)))

    def is_chosen(item):
        if config.option.engine and not item.get_closest_marker("any_engine"):
            return False
        # Of the cases of a basic test, those with PostgreSQL belong to `make test-all`.
        if config.option.markexpr == "basic" and "postgres" in item.name:
            return False
        return config.option.long or not item.get_closest_marker("long")

    config.hook.pytest_deselected(items=[item for item in items if not is_chosen(item)])
    items[:] = filter(is_chosen, items)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    random.seed(item.config.option.seed)
    for marker in item.iter_markers("needs"):
        for ability in marker.args:
            if not ABILITIES[ability]():
                pytest.skip(f"needs {ability}")


@pytest.fixture(scope="session")
def long(pytestconfig):
    """True if a test is to run at its full size."""
    return pytestconfig.option.long


@pytest.fixture(scope="session")
def duration(pytestconfig, long):
    """`duration(10, 120)` is the number of seconds to run for: the first, the second with --long, or that of --seconds."""
    return lambda short, full: pytestconfig.option.seconds or (full if long else short)


@pytest.fixture(scope="session")
def seed(pytestconfig):
    """The seed for random choices. The report of a failed test names it."""
    return pytestconfig.option.seed


# Folders

in_use, released, kept = set(), set(), set()


def temporary_folder(request, on_disk=False):
    """A folder in memory, where syncs cost nothing, unless the disk is the subject. A long run always uses the disk."""
    parent = None if on_disk or request.config.option.long else memory_folder()
    # The name is short because the path of a Unix socket has at most 107 bytes.
    name = re.sub(r"\W+", "-", request.node.name.removeprefix("test_").removesuffix(".py"))[:20]
    path = Path(tempfile.mkdtemp(prefix=f"varve-{name}-", dir=parent)).resolve()
    # Some peers refuse to run as root, and their users have to get through.
    path.chmod(0o755)
    in_use.add(path)
    yield path
    released.add(path)
    try:
        # A process that waits for a frozen disk cannot be killed.
        release_disks(path)
        held = held_loops(path)
        kill_processes(path)
    finally:
        unmount_below(path)
    assert not held, "a job has held an event loop; move its work to a pool, or let it yield"


def unmount_below(path):
    for line in reversed(Path("/proc/mounts").read_text().splitlines()):
        _, target, kind, *_ = line.split()
        if Path(target).is_relative_to(path):
            # A mount whose server was just killed may vanish by itself, so the outcome counts and not the exit code.
            result = run(["fusermount3", "-uz", target] if kind.startswith("fuse") else ["umount", "--lazy", target], code=None)
            assert f" {target} " not in Path("/proc/mounts").read_text(), result.stderr


@pytest.fixture
def folder(request):
    """An empty folder. Processes whose logs are in it are killed after the test, and it is kept if the test fails."""
    yield from temporary_folder(request)


@pytest.fixture
def folder_on_disk(request):
    """The same for a test of what a real disk or its file system does."""
    yield from temporary_folder(request, on_disk=True)


@pytest.fixture(scope="module")
def module_folder(request):
    """The same for servers that the tests of a file share."""
    yield from temporary_folder(request)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if report.failed:
        kept.update(in_use)
        notes = [f"logs and data: {path}" for path in sorted(in_use)]
        if "seed" in (getattr(item, "funcargs", None) or {}):
            notes.append(f"to repeat: --seed {item.funcargs['seed']}")
        if notes:
            report.sections.append(("kept", "\n".join(notes)))
    # Not earlier, since a fixture may still fail while it stops its server.
    if call.when == "teardown":
        remove_released_folders()
    return report


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish():
    remove_released_folders()


def remove_tree(path):
    """Unlike shutil.rmtree, this opens no empty directory, of which each disk of a node has a thousand."""
    try:
        os.rmdir(path)
    except OSError:
        # What cannot be removed is left to the cleaning of the temporary directory, and is no reason to end the whole run.
        with contextlib.suppress(OSError):
            for entry in list(os.scandir(path)):
                with contextlib.suppress(OSError):
                    (remove_tree if entry.is_dir(follow_symlinks=False) else os.unlink)(entry)
            os.rmdir(path)


def remove_released_folders():
    for path in released - kept:
        remove_tree(path)
    in_use.difference_update(released)
    released.clear()

"""The Autobahn test suite against the WebSocket server and client of Tests/Probes/WebSocketProbe."""

import collections
import json

import pytest

from ..harness import PROGRAMS, ROOT, Process, free_port, is_listening, run
from ..harness.installed import INSTALLATION_PATIENCE, installed

pytestmark = pytest.mark.long

RELEASE = "25.10.1"
PYTHON = ROOT / ".peers/python-2.7"
PROBE = PROGRAMS / "websocket-probe"
ACCEPTED = {"OK", "INFORMATIONAL", "NON-STRICT"}
SUITE_SECONDS = 3000


def pytest_generate_tests(metafunc):
    metafunc.parametrize("cases", metafunc.config.option.autobahn.split(","))


def install_suite(folder):
    command = [PYTHON / "bin/python", "-m", "pip", "install", f"autobahntestsuite=={RELEASE}"]
    # One dependency links to Python's library.
    run(command, env={"LIBRARY_PATH": PYTHON / "lib"}, seconds=INSTALLATION_PATIENCE)


@pytest.fixture(scope="session")
def wstest():
    installed(f"{PYTHON.name}/autobahn-{RELEASE}", install_suite)
    return PYTHON / "bin/wstest"


def start_suite(wstest, folder, mode, cases, **specification):
    specification |= {"outdir": "reports", "cases": [cases], "exclude-cases": [], "exclude-agent-cases": {}}
    (folder / "suite.json").write_text(json.dumps(specification))
    return Process([wstest, "--mode", mode, "--spec", "suite.json", "--webport", "0"], folder / "suite.log", cwd=folder)


def check_reports(folder):
    results = json.loads((folder / "reports/index.json").read_text())["varve"]
    assert results, "no case has run"
    behaviours = {case: (result["behavior"], result["behaviorClose"]) for case, result in results.items()}
    print(dict(collections.Counter(behaviours.values())))
    assert {case: both for case, both in behaviours.items() if not ACCEPTED.issuperset(both)} == {}


def test_server(wstest, folder, cases):
    port = free_port()
    server = Process([PROBE, "serve", port], folder / "probe.log")
    server.wait_until("the probe to listen", lambda: is_listening(port))
    servers = [{"agent": "varve", "url": f"ws://127.0.0.1:{port}"}]
    start_suite(wstest, folder, "fuzzingclient", cases, servers=servers).finish(seconds=SUITE_SECONDS)
    assert server.poll() is None, server.describe_end()
    check_reports(folder)


def test_client(wstest, folder, cases):
    port = free_port()
    suite = start_suite(wstest, folder, "fuzzingserver", cases, url=f"ws://127.0.0.1:{port}")
    suite.wait_until("the suite to listen", lambda: is_listening(port))
    Process([PROBE, "client", port, "varve"], folder / "probe.log").finish(seconds=SUITE_SECONDS)
    suite.stop()
    check_reports(folder)

"""The integration tests of librdkafka and of kafka-python, each against a node of its own. suites.txt lists them."""

import os
import re
import sys
from pathlib import Path

import pytest

from ..harness import ROOT, Node, Process, free_port, run
from ..harness.installed import INSTALLATION_PATIENCE, installed

pytestmark = pytest.mark.long

# The last release whose tests are in a Debian source package. Its signature and checksums are verified.
LIBRDKAFKA = "2.0.2"
KAFKA_PYTHON = "3.0.13"
TEST_SECONDS = 900


def listed(suite):
    """The mode of each test of a suite that suites.txt names."""
    rows = [line.split() for line in Path(__file__).with_name("suites.txt").read_text().splitlines()]
    return {row[1]: row[2] for row in rows if row and row[0] == suite}


def replace(source, changes):
    """Changes a file of a suite. Each text must occur once."""
    text = source.read_text()
    for old, new in changes.items():
        assert text.count(old) == 1, f"{source}: {old}"
        text = text.replace(old, new)
    source.write_text(text)


@pytest.fixture
def node(folder):
    """It is not started yet, and has to stop cleanly after the test."""
    # Some tests leave so many partitions that a busy disk does not close them within the default deadline.
    node = Node(
        folder, {"kafka.listen": f"127.0.0.1:{free_port()}", "topics": {"*": {"partitions": 4}}, "shutdown.deadline": "10m"}
    )
    yield node
    node.stop(seconds=660)


# librdkafka


def build_librdkafka(folder):
    def step(*command):
        run(command, cwd=folder, seconds=INSTALLATION_PATIENCE)

    # With lists of its own, apt needs neither root nor a change of the system's sources.
    (folder / "lists/partial").mkdir(parents=True)
    (folder / "sources.list").write_text("deb-src http://deb.debian.org/debian bookworm main\n")
    apt = ["apt-get", "-qq", "-o", f"Dir::Etc::SourceList={folder}/sources.list", "-o", "Dir::Etc::SourceParts=/dev/null"]
    apt += ["-o", f"Dir::State::Lists={folder}/lists", "-o", f"Dir::Cache={folder}", "-o", "APT::Sandbox::User="]
    step(*apt, "update")
    step(*apt, "source", "--download-only", f"librdkafka={LIBRDKAFKA}-1")
    step("tar", "--strip-components=1", "-xf", f"librdkafka_{LIBRDKAFKA}.orig.tar.gz")
    # Kafka 4 has dropped the old message formats that this test also sends.
    source = folder / "tests/0052-msg_timestamps.c"
    source.write_text("".join(line for line in source.read_text().splitlines(keepends=True) if '"0.9.0.0", ' not in line))
    # This one purges a request while it delays it, and half a second is too short for that on a busy machine.
    replace(
        folder / "tests/0086-purge.c", {'"delay", 500,': '"delay", 3000,', "15 * 1000": "120 * 1000", "NULL, 20)": "NULL, 120)"}
    )
    # On a busy machine, the first statistics after a message may have been taken just before the message.
    replace(
        folder / "tests/0061-consumer_lag.cpp",
        {
            "class StatsCb ": "static bool is_first;\nclass StatsCb ",
            "      cnt++;": "      cnt++;\n      is_first = true;",
            "    if (consumer_lag == -1) {": "    if (is_first) is_first = false;\n    else if (consumer_lag == -1) {",
        },
    )
    # The tests mostly wait, so optimizing them would only make the build longer.
    step("./configure", "--disable-sasl", "--disable-optimization")
    step("make", f"-j{os.cpu_count()}", "libs")
    step("make", f"-j{os.cpu_count()}", "-C", "tests", "build")
    # The suite creates some topics with Kafka's script.
    script = folder / "kafka/bin/kafka-topics.sh"
    script.parent.mkdir(parents=True)
    script.write_text(f'#!/bin/sh\nexec "{sys.executable}" "{ROOT}/Tests/System/clients/kafka_topics.py" "$@"\n')
    script.chmod(0o755)


@pytest.fixture(scope="session")
def librdkafka():
    return installed(f"librdkafka-{LIBRDKAFKA}", build_librdkafka)


@pytest.mark.parametrize("name", [name for name, mode in listed("librdkafka").items() if mode != "never"])
def test_librdkafka(librdkafka, node, folder, name):
    """`0081:DeleteRecords` is a part of a test, and `0111@noautocreate` needs a node that creates no topics by itself."""
    test, _, scenario = name.partition("@")
    number, _, part = test.partition(":")
    if scenario == "noautocreate":
        node.settings["kafka.create_topics"] = False
    if number == "0077":
        # It allows 20 seconds for a compaction.
        node.settings["event_log.maintenance_interval"] = "1s"
    address = node.start().settings["kafka.listen"]
    (folder / "test.conf").write_text(f"bootstrap.servers={address}\n")
    environment = {
        "TESTS": number,
        "TEST_SCENARIO": scenario or "default",
        "TEST_KAFKA_VERSION": "3.8.0",
        "RDKAFKA_TEST_CONF": folder / "test.conf",
        "LD_LIBRARY_PATH": "../src:../src-cpp",
        "KAFKA_PATH": librdkafka / "kafka",
        "BROKERS": address,
    }
    if part:
        environment["SUBTESTS"] = part
    command = ["./test-runner", "-p1", "-L", *(["-Q"] if listed("librdkafka")[name] == "short" else [])]
    output = Process(command, folder / "test.log", cwd=librdkafka / "tests", env=environment).finish(seconds=TEST_SECONDS)
    has_passed = re.search(rf"\| *{number}_\w+ *\| +PASSED", re.sub(r"\x1b\[\d+m", "", output))
    assert has_passed, "the suite has skipped the test"


# kafka-python


def fetch_kafka_python(folder):
    download = [sys.executable, "-m", "pip", "download", "--no-deps", "--no-binary=:all:", f"kafka-python=={KAFKA_PYTHON}"]
    run(download, cwd=folder, seconds=INSTALLATION_PATIENCE)
    run(["tar", "--strip-components=1", "-xf", f"kafka_python-{KAFKA_PYTHON}.tar.gz"], cwd=folder)
    # This test counts the polls that it needs for records. With short ones, it would measure the machine instead.
    poll = "for i in range(90):\n            poll_res = consumer.poll(timeout_ms={})"
    replace(folder / "test/integration/test_consumer_integration.py", {poll.format(100): poll.format(10_000)})
    # Otherwise pytest would look further up, and find our configuration.
    (folder / "pytest.ini").touch()
    # The archive leaves out what starts brokers. For one that runs already, the fixtures need no more than this.
    (folder / "test/__init__.py").touch()
    (folder / "test/service.py").write_text(
        "class ExternalService:\n    def __init__(self, host, port): pass\n    def open(self): pass\n"
        "    def close(self): pass\n\nSpawnedService = None\n"
    )


@pytest.fixture(scope="session")
def kafka_python():
    return installed(f"kafka-python-{KAFKA_PYTHON}", fetch_kafka_python)


@pytest.mark.parametrize("client", ["producer", "consumer", "admin"])
def test_kafka_python(kafka_python, node, folder, client):
    address = node.start().settings["kafka.listen"]
    file = f"test/integration/test_{client}_integration.py"
    command = [sys.executable, "-m", "pytest", "-q", "--timeout=120", "-rfEs", "-p", "no:cacheprovider", file]
    command += [f"--deselect={file}::{name}" for name, mode in listed("kafka-python").items() if mode == "never"]
    environment = {"KAFKA_URI": f"kafka://{address}", "KAFKA_VERSION": "4.2.0", "KAFKA_ROOT": kafka_python}
    output = Process(command, folder / "test.log", cwd=kafka_python, env=environment).finish(seconds=TEST_SECONDS)
    print(output)
    assert " passed" in output, "the suite has skipped all tests"

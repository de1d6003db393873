#!/usr/bin/env python3
"""Runs tests of librdkafka and of kafka-python against the Kafka port. Tests/System/kafka/suites.txt lists them, and docs/testing.md explains
the options. The sources are fetched and built in .peers/kafka-suites; without them the tests are skipped."""

import argparse
import concurrent.futures
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "Tests/Support/TestKit"))
from free_port import free_port  # noqa: E402

CACHE = ROOT / ".peers" / "kafka-suites"
LIST = ROOT / "ops" / "kafka-suites.txt"

# The last release whose tests are in a Debian source package. Its signature and checksums are verified.
LIBRDKAFKA = "2.0.2"
KAFKA_PYTHON = "3.0.13"
# pytest and what the fixtures import.
PYTEST = ["pytest==8.3.4", "pytest-timeout==2.3.1", "py==1.11.0"]
# Kafka 4 has dropped the old message formats that this test also sends.
OLD_FORMATS = ("0052-msg_timestamps.c", '"0.9.0.0", ')


class Unavailable(Exception):
    """The sources of a suite cannot be had."""


def say(text):
    print(f"kafka-suites: {text}", flush=True)


def run(command, folder, log, **environment):
    with open(log, "ab") as output:
        result = subprocess.run(
            [str(part) for part in command], cwd=folder, stdout=output, stderr=output, env={**os.environ, **environment})
    if result.returncode:
        raise Unavailable(f"{command[0]} failed, see {log}")


def prepared(folder, prepare):
    """Prepares a folder once. An interrupted attempt is repeated."""
    if not folder.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        partial = pathlib.Path(tempfile.mkdtemp(dir=CACHE))
        try:
            prepare(partial, CACHE / f"{folder.name}.log")
            partial.rename(folder)
        finally:
            shutil.rmtree(partial, ignore_errors=True)
    return folder


# The sources


def prepare_librdkafka(folder, log):
    say(f"building the tests of librdkafka {LIBRDKAFKA}")
    # Lists of its own, so that neither root nor a change of the system's sources is needed.
    (folder / "lists" / "partial").mkdir(parents=True)
    (folder / "sources.list").write_text("deb-src http://deb.debian.org/debian bookworm main\n")
    apt = ["apt-get", "-qq", "-o", f"Dir::Etc::SourceList={folder}/sources.list", "-o", "Dir::Etc::SourceParts=/dev/null"]
    apt += ["-o", f"Dir::State::Lists={folder}/lists", "-o", f"Dir::Cache={folder}", "-o", "APT::Sandbox::User="]
    run([*apt, "update"], folder, log)
    run([*apt, "source", "--download-only", f"librdkafka={LIBRDKAFKA}-1"], folder, log)
    run(["tar", "--strip-components=1", "-xf", f"librdkafka_{LIBRDKAFKA}.orig.tar.gz"], folder, log)
    name, pattern = OLD_FORMATS
    source = folder / "tests" / name
    source.write_text("".join(line for line in source.open() if pattern not in line))
    run(["./configure", "--disable-sasl"], folder, log)
    run(["make", f"-j{os.cpu_count()}", "libs"], folder, log)
    run(["make", f"-j{os.cpu_count()}", "-C", "tests", "build"], folder, log)
    # The suite creates some topics with Kafka's script.
    (folder / "kafka" / "bin").mkdir(parents=True)
    script = folder / "kafka" / "bin" / "kafka-topics.sh"
    script.write_text(f'#!/bin/sh\nexec "{ROOT}/.venv/bin/python" "{ROOT}/Tests/System/clients/kafka_topics.py" "$@"\n')
    script.chmod(0o755)


def prepare_kafka_python(folder, log):
    say(f"fetching the tests of kafka-python {KAFKA_PYTHON}")
    pip = [ROOT / ".venv" / "bin" / "pip", "--disable-pip-version-check", "--quiet"]
    run([*pip, "download", "--no-deps", "--no-binary=:all:", f"kafka-python=={KAFKA_PYTHON}"], folder, log)
    run(["tar", "--strip-components=1", "-xf", f"kafka_python-{KAFKA_PYTHON}.tar.gz"], folder, log)
    run([*pip, "install", "--target", folder / "packages", *PYTEST], folder, log)
    # The archive leaves out what starts brokers. For one that runs already, the fixtures need no more than this.
    (folder / "test" / "__init__.py").touch()
    (folder / "test" / "service.py").write_text(
        "class ExternalService:\n    def __init__(self, host, port): pass\n    def open(self): pass\n"
        "    def close(self): pass\n\nSpawnedService = None\n")


# The node


class Node:
    """A node with a data directory that is removed afterwards."""

    def __init__(self, program, **settings):
        self.folder = tempfile.TemporaryDirectory(prefix="varve-kafka-")
        self.port = free_port()
        # The suite leaves thousands of partitions, which a busy disk does not close within the default deadline.
        settings = {"kafka.default_partitions": 4, "shutdown.deadline": "10m", **settings}
        self.log = CACHE / "node.log"
        command = [program, "serve", "--data", self.folder.name, "--set", f"kafka.listen=127.0.0.1:{self.port}"]
        for key, value in settings.items():
            command += ["--set", f"{key}={value}"]
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen([str(part) for part in command], stdout=log, stderr=log)

    def __enter__(self):
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline and self.process.poll() is None:
            try:
                socket.create_connection(("127.0.0.1", self.port), 1).close()
                return self
            except OSError:
                time.sleep(0.05)
        self.__exit__()
        sys.exit(f"kafka-suites: the node did not start, see {self.log}")

    def __exit__(self, *_):
        self.process.send_signal(signal.SIGTERM)
        status = self.process.wait(timeout=660)
        self.folder.cleanup()
        if status:
            sys.exit(f"kafka-suites: the node ended with {status}, see {self.log}")


# The tests


def run_librdkafka(folder, test, port, is_short):
    """Returns why a test has failed, or None. `0081:DeleteRecords` is a part of a test; `0111@noautocreate` needs a node that creates
    no topics by itself."""
    number, _, part = test.partition("@")[0].partition(":")
    log = CACHE / "logs" / f"{test}.log"
    config = CACHE / "logs" / f"{test}.conf"
    config.write_text(f"bootstrap.servers=127.0.0.1:{port}\n")
    environment = {
        **os.environ, "TESTS": number, "SUBTESTS": part, "TEST_SCENARIO": test.partition("@")[2] or "default",
        "TEST_KAFKA_VERSION": "3.8.0", "RDKAFKA_TEST_CONF": str(config), "LD_LIBRARY_PATH": "../src:../src-cpp",
        "KAFKA_PATH": str(folder / "kafka"), "BROKERS": f"127.0.0.1:{port}"}
    if not part:
        del environment["SUBTESTS"]
    command = ["./test-runner", "-p1", "-L", *(["-Q"] if is_short else [])]
    with open(log, "wb") as output:
        try:
            subprocess.run(command, cwd=folder / "tests", stdout=output, stderr=output, env=environment, timeout=300, check=True)
        except subprocess.TimeoutExpired:
            return f"no end after 300 s, see {log}"
        except subprocess.CalledProcessError as error:
            return f"{failure(log) or error}, see {log}"
    text = log.read_text(errors="replace")
    if not re.search(rf"\| *{number}_\w+ *\| +PASSED", re.sub(r"\x1b\[\d+m", "", text)):
        return f"it was skipped, see {log}"
    return None


def failure(log):
    lines = re.sub(r"\x1b\[\d+m", "", log.read_text(errors="replace")).splitlines()
    return next((after for line, after in zip(lines, lines[1:]) if line.startswith("### Test ")), None)


def run_kafka_python(folder, excluded, port):
    log = CACHE / "logs" / "kafka-python.log"
    files = [f"test/integration/test_{name}_integration.py" for name in ("producer", "consumer", "admin")]
    command = [ROOT / ".venv" / "bin" / "python", "-m", "pytest", "-q", "--timeout=120", "-rfE", *files]
    command += [f"--deselect={file}::{name}" for file in files for name in excluded]
    environment = {
        **os.environ, "PYTHONPATH": f"{folder}:{folder}/packages", "KAFKA_URI": f"kafka://127.0.0.1:{port}", "KAFKA_VERSION": "4.2.0",
        "KAFKA_ROOT": str(folder)}
    with open(log, "wb") as output:
        status = subprocess.run([str(part) for part in command], cwd=folder, stdout=output, stderr=output, env=environment).returncode
    lines = log.read_text(errors="replace").splitlines()
    say(f"kafka-python: {next((line.strip('= ') for line in reversed(lines) if ' passed' in line), 'no test has passed')}")
    failures = [line.split("::")[-1] for line in lines if line.startswith(("FAILED ", "ERROR "))]
    return failures or ([f"pytest ended with {status}, see {log}"] if status else [])


def read_list():
    """The tests of each suite, as pairs of name and mode."""
    tests = {"librdkafka": [], "kafka-python": []}
    for line in LIST.read_text().splitlines():
        if line and not line.startswith("#"):
            suite, name, mode = line.split()[:3]
            tests[suite].append((name, mode))
    return tests


def run_suite(tests, short, folder, program, jobs):
    """Runs the tests of librdkafka, a node for each scenario, and those in `short` in the suite's quick mode. Returns the number of
    failures."""
    failures = 0
    for creates in (True, False):
        chosen = [test for test in tests if ("@noautocreate" not in test) == creates]
        if not chosen:
            continue
        settings = {} if creates else {"kafka.create_topics": "false"}
        with Node(program, **settings) as node, concurrent.futures.ThreadPoolExecutor(jobs) as pool:
            start = time.monotonic()
            running = {pool.submit(run_librdkafka, folder, test, node.port, test in short): test for test in chosen}
            for done in concurrent.futures.as_completed(running):
                if done.result():
                    failures += 1
                    say(f"librdkafka {running[done]} failed: {done.result()}")
            say(f"librdkafka: {len(chosen)} tests in {time.monotonic() - start:.0f} s")
    return failures


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="only the tests of a minute that `make test` runs")
    parser.add_argument("--program", type=pathlib.Path, help="the program varve (default: build it for debugging)")
    parser.add_argument("--jobs", type=int, default=4, help="tests at the same time; most of them wait (default: 4)")
    parser.add_argument("tests", nargs="*", help="tests of librdkafka, listed or not, such as 0012 or 0081:DeleteRecords; or kafka-python")
    options = parser.parse_args()
    program = options.program
    if program is None:
        subprocess.run(["swift", "build", "--product", "varve"], cwd=ROOT, check=True)
        path = subprocess.run(["swift", "build", "--show-bin-path"], cwd=ROOT, check=True, capture_output=True, text=True)
        program = pathlib.Path(path.stdout.strip()) / "varve"
    program = program.resolve()
    listed = read_list()
    modes = ("quick",) if options.quick else ("quick", "full", "short")
    tests = options.tests or ["kafka-python", *(name for name, mode in listed["librdkafka"] if mode in modes)]
    with_python = "kafka-python" in tests and not options.quick
    tests = [test for test in tests if test != "kafka-python"]
    short = [name for name, mode in listed["librdkafka"] if options.quick or mode == "short"]
    failures = 0
    try:
        if tests:
            folder = prepared(CACHE / f"librdkafka-{LIBRDKAFKA}", prepare_librdkafka)
            shutil.rmtree(CACHE / "logs", ignore_errors=True)
            (CACHE / "logs").mkdir()
            failures += run_suite(tests, short, folder, program, options.jobs)
    except Unavailable as reason:
        say(f"SKIPPED librdkafka: {reason}")
    if with_python:
        try:
            folder = prepared(CACHE / f"kafka-python-{KAFKA_PYTHON}", prepare_kafka_python)
            (CACHE / "logs").mkdir(exist_ok=True)
            with Node(program) as node:
                names = run_kafka_python(folder, [name for name, mode in listed["kafka-python"] if mode == "never"], node.port)
            for name in names:
                say(f"kafka-python failed: {name}")
            failures += len(names)
        except Unavailable as reason:
            say(f"SKIPPED kafka-python: {reason}")
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()

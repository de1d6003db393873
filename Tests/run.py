"""Builds Varve and runs its tests: the program behind `make test`, `make test-all` and `make test-long`.

The work is a list of jobs, each a process with a log in .build/test-logs: one for each Swift test target, and one for each file
of system tests. Tests wait for elections, timers and peers most of the time, so a further job starts whenever the cores have time
for it.
"""

import argparse
import json
import os
import random
import re
import resource
import shutil
import signal
import subprocess
import sys
import time
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from xml.etree import ElementTree

from System.harness.disks import memory_folder
from System.harness.process import PROFILE_FOLDER, ROOT, Process

LOGS = Path(".build/test-logs")
SYSTEM = Path("Tests/System")
EXPECTED_SKIPS = Path("Tests/expected-skips.txt")
EXPECTED_RACES = Path("Tests/expected-races.txt")
CORES = os.sched_getaffinity(0)
# Further jobs would run out of ports.
JOBS_MAXIMUM = min(4 * len(CORES), 24)
# The compiler takes all the time that tests leave, so further jobs would only slow each other down. A slower test costs more CPU,
# since its nodes and clients poll for longer.
JOBS_WHILE_COMPILING = min(2 * len(CORES) + 1, JOBS_MAXIMUM)
# What a job uses while its nodes only wait.
CORES_OF_A_JOB = 0.2
# SwiftPM's threads raise their priority again if they may, as those of root do.
LOW_PRIORITY = ["nice", *(["setpriv", "--bounding-set=-sys_nice", "--inh-caps=-sys_nice"] if os.geteuid() == 0 else [])]
REPORT_LINES_MAXIMUM = 200
MINUTE = 60

# These folders start first, in this order. They have the longest jobs, none of which should be left to run alone at the end,
# and the clusters, which are cheapest while few jobs run.
LONGEST = ["package", "cluster", "ops", "recovery", "kafka", "node", "files", "faults", "Services"]
# The Swift targets that use the program as their broker. SwiftPM cannot know, since a test target links what it depends on.
WITH_PROGRAM = {"KafkaBridgeTests"}
# Chromium fails its pending requests when the machine gains or loses an address, so the console is never tested beside these.
WITH_NETWORKS = {"cluster", "ops", "package", "soak"}

WHAT_ALL_ADDS = """
These were the basic tests. `make test-all` tests every part on the optimized build: all protocols with their real clients,
PostgreSQL, MySQL and SeaweedFS, the console in a browser, failing disks and networks, and the packages. It installs about 4 GB,
and needs root for some tests. `make test PART=files` runs all tests of one folder in Tests."""


@dataclass
class Job:
    """A command that passes if it exits with 0 within its limit."""

    name: str
    command: list
    limit: int
    after: "Job | None" = None
    env: dict = field(default_factory=dict)

    good_codes = (0,)

    def __post_init__(self):
        self.log = LOGS / f"{re.sub('[ /]', '-', self.name)}.log"
        self.process, self.outcome = None, None
        self.seconds, self.cpu_seconds = 0, 0
        # The names of tests; `skipped` has "NAME: REASON".
        self.passed, self.failed, self.skipped = [], [], []

    def start(self):
        self.began = time.monotonic()
        self.process = Process(self.command, self.log, env=self.env)

    def has_ended(self):
        """Ends the job if it is over its limit. Once it has ended, `outcome` says how."""
        before = cpu_seconds_of_children()
        self.seconds = time.monotonic() - self.began
        if (code := self.process.poll()) is not None:
            self.outcome = "passed" if code in self.good_codes else f"FAILED with exit code {code}"
        elif self.seconds > self.limit:
            self.process.kill()
            self.outcome = f"FAILED: stopped after {self.limit // MINUTE} minutes"
        else:
            return False
        self.cpu_seconds = cpu_seconds_of_children() - before
        self.read_results()
        return True

    def disturbs(self, other):
        folders = {job.name.partition("/")[0] for job in (self, other)}
        return "console" in folders and not folders.isdisjoint(WITH_NETWORKS)

    def progress(self):
        return duration(self.seconds)

    def read_results(self):
        """Fills `passed`, `failed` and `skipped`, if the command is made of tests."""

    def report(self):
        """The lines of the log that explain a failure."""
        return self.process.output().splitlines()


class Build(Job):
    def progress(self):
        counts = re.findall(r"(?m)^\[(\d+)/(\d+)\] ", self.process.output())
        return super().progress() + (", module {} of {}".format(*counts[-1]) if counts else "")

    def report(self):
        return [line for line in super().report() if not re.match(r"\[\d+/\d+\] ", line)]


class SwiftTests(Job):
    # The second means that no test was chosen, which `summarize` judges.
    good_codes = (0, 69)

    def start(self):
        self.events = self.log.with_suffix(".events")
        self.command += ["--event-stream-output-path", self.events, "--event-stream-version", "0"]
        super().start()

    def read_results(self):
        # The last line of a killed process may be incomplete.
        lines = self.events.read_text().split("\n")[:-1] if self.events.exists() else []
        records = [json.loads(line)["payload"] for line in lines]
        functions = {record["id"] for record in records if record["kind"] == "function"}
        started, ended, with_issues = set(), set(), set()
        for event in (record for record in records if record.get("testID") in functions):
            # An id ends with the test's place in its file.
            name = event["testID"].rpartition("/")[0]
            if event["kind"] == "testStarted":
                started.add(name)
            elif event["kind"] == "testEnded":
                ended.add(name)
            elif event["kind"] == "issueRecorded" and not event["issue"]["isKnown"]:
                with_issues.add(name)
            elif event["kind"] == "testSkipped":
                reason = re.search(r'skipped: "(.*)"', event["messages"][0]["text"])
                # A test of a longer run is no part of this one.
                if not reason or reason[1] not in ("all", "long"):
                    self.skipped.append(f"{name}: {reason[1] if reason else 'no reason given'}")
        self.passed = sorted(ended - with_issues)
        self.failed = sorted(with_issues) + [f"{name} (did not end)" for name in sorted(started - ended - with_issues)]

    def report(self):
        # The arguments of a test case may have several lines.
        return re.sub(r"(?m)^◇ (?s:.*?) started\.\n|^.* passed after [\d.]+ seconds\.\n", "", self.process.output()).splitlines()


class SystemTests(Job):
    good_codes = (0, 5)

    def start(self):
        self.results = self.log.with_suffix(".xml")
        self.command += [f"--junitxml={self.results}"]
        super().start()

    def read_results(self):
        for case in ElementTree.parse(self.results).iter("testcase") if self.results.exists() else []:
            name = f"{case.get('classname')}.{case.get('name')}".removeprefix("Tests.")
            if case.find("failure") is not None or case.find("error") is not None:
                self.failed.append(name)
            elif (skip := case.find("skipped")) is not None:
                self.skipped.append(f"{name}: {skip.get('message')}")
            else:
                self.passed.append(name)


def cpu_seconds_of_children():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class Selection:
    """The tests that the options choose."""

    def __init__(self, options):
        self.parts = set(options.parts)
        self.length = "long" if options.long else "all" if options.all or self.parts else "basic"
        targets, files = (
            sorted(paths, key=lambda path: ([*LONGEST, path.parent.name].index(path.parent.name), path))
            for paths in (Path("Tests").glob("*/*Tests"), SYSTEM.glob("*/test_*.py"))
        )
        known = {part for path in targets + [file.parent for file in files] for part in path.parts[1:]}
        known |= {"Swift", "Fuzz", "Probes"}
        if unknown := self.parts - known - set(map(name_of, files)):
            sys.exit(f"test: error: unknown part {', '.join(sorted(unknown))}. The parts are: {', '.join(sorted(known))}")
        if self.length == "basic":
            basic = re.search(r"(?s)let basicTests = \[.*?\]", Path("Package.swift").read_text())[0]
            self.targets = [path for path in targets if f'"{path.name}"' in basic]
            self.files = [path for path in files if "mark.basic" in path.read_text()]
        else:
            self.targets = [path for path in targets if self.has("Swift", *path.parts)]
            self.files = [path for path in files if self.has(name_of(path), *path.parts)]
        if self.length != "long":
            self.files = [path for path in self.files if not re.search(r"(?m)^pytestmark = .*mark\.long", path.read_text())]

    def has(self, *names):
        return self.length != "basic" and (not self.parts or not self.parts.isdisjoint(names))

    def dependencies(self):
        """The names for scripts/setup."""
        if self.length == "basic":
            return ["build", "test"]
        parts = {part for path in self.targets for part in ("Swift", *path.parts[1:])}
        parts |= {part for path in self.files for part in path.parts[1:-1]} | ({"Probes"} if self.has("Probes") else set())
        return ["build", "test", *parts, *(f"{part}+{self.length}" for part in parts)]


def name_of(file):
    return f"{file.parent.name}/{file.stem}"


def plan(selection, options):
    """The jobs, in the order in which they are to start."""
    limit = (240 if options.long or options.sanitize else 40) * MINUTE
    # Options that pytest took from the caller's environment could leave tests out in silence.
    env = {"TEST_LENGTH": selection.length, "TEST_SEED": options.seed, "PYTEST_ADDOPTS": ""}
    # Python is started thousands of times, and would otherwise compile its libraries each time.
    env |= {"PYTHONDONTWRITEBYTECODE": "", "PATH": f"{ROOT}/.venv/bin:{os.environ['PATH']}"}
    # Java compiles less with these options, which pays in a run of a few seconds.
    env["JAVA_TOOL_OPTIONS"] = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
    # Peers in Go would wake a second thread for each request, and collect their small heaps all the time.
    env |= {"GOMAXPROCS": 1, "GOGC": 300}
    # Swift Testing would record a backtrace for each error that is thrown, even if the code under test catches the error.
    env["SWT_SWIFT_ERROR_BACKTRACING_ENABLED"] = 0
    if not options.long and (memory := memory_folder()):
        env["TEST_MEMORY"] = memory
    if options.sanitize:
        scratch = f".build-{options.sanitize}"
        # A debug build takes several times as long to compile and to run, so this is the quick profile.
        programs = ROOT / scratch / "release"
        build = ["env", "RELEASE=", "SANITIZED=1", f"BUILD_FOLDER={scratch}", "scripts/build", f"--sanitize={options.sanitize}"]
        # LeakSanitizer does not recognize references that Swift stores with tag bits.
        own = {"ASAN_OPTIONS": "detect_leaks=0", "TSAN_OPTIONS": f"halt_on_error=1:suppressions={ROOT / EXPECTED_RACES}"}
        # An allocator that returns memory by a timer reads the clock, and so deadlocks with libfaketime, which allocates.
        for name, value in own.items():
            env[name] = f"{value}:allocator_release_to_os_interval_ms=-1:{os.environ.get(name, '')}"
    else:
        programs, build = ROOT / PROFILE_FOLDER, ["scripts/build"]
    env["BUILT_PROGRAMS"] = programs

    def builder(name, targets, *arguments, after=None):
        # The tests are compiled in the time that the system tests leave.
        priority = LOW_PRIORITY if after and selection.files else []
        return Build(name, [*priority, *build, *arguments], 120 * MINUTE, after, {"VARVE_TARGETS": " ".join(targets)})

    names = [path.name for path in selection.targets]
    for_system = ["varve"] * bool(selection.files or WITH_PROGRAM.intersection(names))
    for_system += ["websocket-probe"] * any(path.parent.name == "websocket" for path in selection.files)
    others = names + ["fuzz"] * selection.has("Fuzz")
    others += ["crypto-release-check", "log-crash-probe", "projection-crash-probe"] * selection.has("Probes")
    program = builder("build varve", for_system) if for_system else None
    tests = builder("build tests", others, "--build-tests", "--disable-xctest", after=program) if others else None

    jobs = [job for job in (program, tests) if job]
    if options.build:
        return jobs
    for path in selection.files:
        for suffix, arguments in variants(path, selection.length).items():
            command = [".venv/bin/pytest", path, "--durations=5", f"--seed={options.seed}", "-k", options.only, *arguments]
            jobs.append(SystemTests(name_of(path) + suffix, command, limit, program, env))
    for name in names:
        # Without a width, all tests of a target would start at once.
        command = [programs / "varvePackageTests.xctest", "--testing-library", "swift-testing"]
        command += ["--filter", f"^{name}\\..*{options.only}", "--experimental-maximum-parallelization-width", 2]
        jobs.append(SwiftTests(name, command, limit, tests, env))
    if selection.has("Probes"):
        # The optimizer has moved and lost bytes that unoptimized code kept, so this caller of Crypto is optimized too.
        jobs.append(Job("crypto vectors", [programs / "crypto-release-check"], limit, tests))
        if options.long:
            jobs.append(Job("crashes", ["scripts/crash-test"], limit, tests, env))
    if selection.has("Fuzz"):
        arguments = ["--seconds", 5] if options.long else ["--replay"]
        jobs.append(Job("Fuzz", ["scripts/fuzz", *arguments], limit, tests, env))
    return jobs


def variants(file, length):
    """The runs of a file of system tests: the ends of their names, and their options."""
    if length != "long":
        return {"": ["-m", "basic"] if length == "basic" else []}
    runs = {"": ["--long"]}
    if "mark.any_engine" in file.read_text():
        runs[" on Kafka"] = ["--long", "--engine=kafka"]
    return runs


class IdleCores:
    """How many cores were idle in the last seconds. Work of low priority, such as our compiler, counts as idle."""

    SECONDS = 3

    def __init__(self):
        self.count, self.last = 0, self.read()

    @staticmethod
    def read():
        rows = re.findall(r"(?m)^cpu(\d+) \d+ (\d+) \d+ (\d+)", Path("/proc/stat").read_text())
        ticks = sum(int(nice) + int(idle) for core, nice, idle in rows if int(core) in CORES)
        return time.monotonic(), ticks / os.sysconf("SC_CLK_TCK")

    def update(self):
        before, self.last = self.last, self.read()
        elapsed, idle = (now - then for now, then in zip(self.last, before))
        self.count = (self.count * self.SECONDS + idle) / (self.SECONDS + elapsed)

    def claim(self):
        """Counts a new job as one busy core, until the measurements show what it really uses."""
        self.count = max(0, self.count - 1)


def may_start(job, running, idle):
    is_ready = not job.after or job.after.outcome
    has_room = len(running) < len(CORES) or idle.count >= CORES_OF_A_JOB
    limit = JOBS_WHILE_COMPILING if any(isinstance(other, Build) for other in running) else JOBS_MAXIMUM
    return is_ready and has_room and len(running) < limit and not any(map(job.disturbs, running))


def run(jobs):
    waiting, running, idle = list(jobs), [], IdleCores()
    began = last_line = time.monotonic()
    while waiting or running:
        idle.update()
        for job in list(waiting):
            if job.after and job.after.outcome not in (None, "passed"):
                job.outcome = f"NOT RUN, because `{job.after.name}` failed"
            elif may_start(job, running, idle):
                idle.claim()
                job.start()
                running.append(job)
            else:
                continue
            waiting.remove(job)
        for job in [job for job in running if job.has_ended()]:
            running.remove(job)
            print(f"{duration(time.monotonic() - began)} {job.name}: {job.outcome} ({duration(job.seconds)})", flush=True)
            if job.outcome != "passed":
                print(*job.report()[-REPORT_LINES_MAXIMUM:], f"The whole log: {job.log}\n", sep="\n", flush=True)
            last_line = time.monotonic()
        if running and time.monotonic() - last_line > MINUTE / 2:
            print("running:", ", ".join(f"{job.name} ({job.progress()})" for job in running), flush=True)
            last_line = time.monotonic()
        time.sleep(0.1)  # lint:allow-sleep: polls other processes


def summarize(jobs, seconds, is_filtered):
    """Prints what ran, what failed and what was skipped. Returns true if the run has passed."""
    row = "{:40} {:>7} {:>7} {:>7} {:>7} {:>7}  {}".format
    print("\n" + row("PART", "PASSED", "FAILED", "SKIPPED", "TIME", "CPU", ""))
    for job in sorted(jobs, key=lambda job: job.cpu_seconds):
        counts = [len(tests) or "" for tests in (job.passed, job.failed, job.skipped)]
        print(row(job.name, *counts, duration(job.seconds), duration(job.cpu_seconds), job.outcome))
    passed, failed, skipped = ([test for job in jobs for test in getattr(job, kind)] for kind in ("passed", "failed", "skipped"))
    print(row("all", len(passed), len(failed), len(skipped), duration(seconds), duration(cpu_seconds_of_children()), ""))

    patterns = [line for line in EXPECTED_SKIPS.read_text().splitlines() if line and not line.startswith("#")]
    unexpected = [skip for skip in skipped if not any(fnmatchcase(skip, pattern) for pattern in patterns)]
    print("\nNothing was skipped." if not skipped else "\nSkipped:")
    for skip in skipped:
        print(f"  {skip}")
    problems = [f"{job.name}: {job.outcome}" for job in jobs if job.outcome != "passed"] + failed
    if unexpected and os.environ.get("CI") == "true":
        problems.append(f"with CI=true, only the tests in {EXPECTED_SKIPS} may be skipped")
    suites = [job for job in jobs if isinstance(job, SwiftTests | SystemTests)]
    empty = [job for job in suites if job.outcome == "passed" and not job.passed + job.skipped]
    if not is_filtered or len(empty) == len(suites):
        problems += [f"{job.name}: no test has run" for job in empty]
    if not jobs:
        problems.append("these parts have only long tests: use `make test-long`")
    print("\n  ".join(["\nFailed:", *problems]) if problems else "All passed.")
    return not problems


def duration(seconds):
    return "{}:{:02}".format(*divmod(round(seconds), MINUTE))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "parts", nargs="*", help="folders in Tests or below (System, EventLogTests, kafka), kafka/test_clients, or Swift"
    )
    parser.add_argument("--all", action="store_true", help="run all tests, and not only the basic ones")
    parser.add_argument("--long", action="store_true", help="run all tests with more rounds and releases, and a new seed")
    parser.add_argument("--seed", type=int, help="the seed of the random choices")
    parser.add_argument("--install", action="store_true", help="only install what these tests need")
    parser.add_argument("--build", action="store_true", help="only install and compile what these tests need")
    parser.add_argument("--only", default="", help="run only the tests of a part whose names contain this word")
    parser.add_argument("--sanitize", choices=["address", "thread"], help="use a build with this sanitizer")
    options = parser.parse_args()
    # Ending by an exception stops the running jobs.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))

    os.chdir(ROOT)
    selection = Selection(options)
    # This is no job, because sudo may have to ask for a password.
    if (code := subprocess.call(["scripts/setup", *selection.dependencies()])) or options.install:
        sys.exit(code)
    if options.seed is None:
        options.seed = random.randrange(1, 2**31) if options.long else 1
    jobs = plan(selection, options)
    if LOGS.exists():
        shutil.rmtree(LOGS)
    LOGS.mkdir(parents=True)
    print(f"The logs are in {LOGS}. SEED={options.seed} repeats the random choices.", flush=True)
    began = time.monotonic()
    run(jobs)
    if options.build:
        sys.exit(any(job.outcome != "passed" for job in jobs))
    has_passed = summarize(jobs, time.monotonic() - began, is_filtered=bool(options.only))
    if selection.length == "basic":
        print(WHAT_ALL_ADDS)
    sys.exit(0 if has_passed else 1)


if __name__ == "__main__":
    main()

"""Builds Varve and runs its tests: the program behind `make test` and `make test-long`.

The work is a list of jobs, each a process with a log in .build/test-logs. The system tests mostly wait, so they run while the
Swift tests are compiled. Each Swift test target has a process of its own, so that a crash in one does not hide the others.
"""

import argparse
import json
import os
import re
import resource
import shutil
import signal
import sys
import time
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from xml.etree import ElementTree

from System.harness.process import ROOT, Process

LOGS = Path(".build/test-logs")
EXPECTED_SKIPS = Path("Tests/expected-skips.txt")
# Tests wait for disks and peers much of the time, so more jobs run than there are cores.
JOBS_MAXIMUM = os.cpu_count() + 1
PYTEST_WORKERS = min(os.cpu_count() + 2, 12)
REPORT_LINES_MAXIMUM = 200
MINUTE = 60


@dataclass
class Job:
    """A command that passes if it exits with 0 within its limit."""

    name: str
    command: list
    limit: int
    after: "Job | None" = None
    env: dict = field(default_factory=dict)

    def __post_init__(self):
        self.log = LOGS / f"{self.name.replace(' ', '-')}.log"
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
        if self.process.poll() is not None:
            self.outcome = "passed" if self.process.returncode == 0 else f"FAILED with exit code {self.process.returncode}"
        elif self.seconds > self.limit:
            self.process.kill()
            self.outcome = f"FAILED: stopped after {self.limit // MINUTE} minutes"
        else:
            return False
        self.cpu_seconds = cpu_seconds_of_children() - before
        self.read_results()
        return True

    def read_results(self):
        """Fills `passed`, `failed` and `skipped`, if the command is made of tests."""

    def report(self):
        """The lines of the log that explain a failure."""
        return self.process.output().splitlines()


class Build(Job):
    def report(self):
        return [line for line in super().report() if not re.match(r"\[\d+/\d+\] ", line)]


class SwiftTests(Job):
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
                # Like pytest's long tests, those of Swift are not part of a short run.
                if not reason or reason[1] != "long":
                    self.skipped.append(f"{name}: {reason[1] if reason else 'no reason given'}")
        self.passed = sorted(ended - with_issues)
        self.failed = sorted(with_issues) + [f"{name} (did not end)" for name in sorted(started - ended - with_issues)]

    def report(self):
        return [line for line in super().report() if not re.search(r" (started\.|passed after [\d.]+ seconds\.)$", line)]


class SystemTests(Job):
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


def plan(options):
    """The jobs for the chosen parts, in the order in which they are to start."""
    # The targets of these layers take longest, so they come first.
    targets = sorted(Path("Tests").glob("*/*Tests"), key=lambda path: (path.parent.name not in ("Program", "Services"), path))
    folders = sorted({path.parent for path in Path("Tests/System").rglob("test_*.py")})
    known = {part for path in targets + folders for part in path.parts[1:]} | {"Swift", "Fuzz", "Probes"}
    if unknown := set(options.parts) - known:
        sys.exit(f"test: error: unknown part {', '.join(sorted(unknown))}. The parts are: {', '.join(sorted(known))}")

    def is_chosen(*names):
        return not options.parts or not set(names).isdisjoint(options.parts)

    limit = (120 if options.long or options.sanitize else 30) * MINUTE
    # Options that pytest took from the caller's environment could leave tests out in silence.
    env = {"LONG_TESTS": int(options.long), "PYTEST_ADDOPTS": ""}
    if options.sanitize:
        scratch = f".build-{options.sanitize}"
        programs = Path(scratch, "debug").absolute()
        # The default linker prints pages of warnings with sanitizers.
        build = ["swift", "build", f"--sanitize={options.sanitize}", "--scratch-path", scratch, "-Xlinker", "-fuse-ld=lld"]
        # LeakSanitizer does not recognize references that Swift stores with tag bits.
        env["ASAN_OPTIONS"] = f"detect_leaks=0:{os.environ.get('ASAN_OPTIONS', '')}"
    else:
        programs, build = Path(".build/release").absolute(), ["scripts/build"]
    env["BUILT_PROGRAMS"] = programs

    folders = [path for path in folders if is_chosen(*path.parts)]
    varve = Build("build varve", [*build, "--product", "varve"], 120 * MINUTE) if folders else None
    # The compiler takes what the system tests leave.
    everything = Build("build tests", ["nice", *build, "--build-tests", "--disable-xctest"], 120 * MINUTE, varve)
    jobs = []
    if folders:
        command = [sys.executable, "-m", "pytest", *folders, "--durations=10"]
        command += ["-k", options.only] if options.only else ["-n", PYTEST_WORKERS]
        # Autobahn, which is long, tests one of the probes.
        after = everything if options.long else varve
        # They share the cores with the compiler, and each of them has a limit of its own.
        jobs.append(SystemTests("System", command + ["--long"] * options.long, 3 * limit, after, env))
        if options.long and not options.only and Path("Tests/System/cluster") in folders:
            jobs.append(SystemTests("System on Kafka", [*command, "--long", "--engine=kafka"], 2 * limit, jobs[-1], env))
        if options.long and not options.only and Path("Tests/System/files") in folders:
            of_files = [word for word in command if word not in folders] + [
                "Tests/System/files",
                "Tests/System/cluster/test_files.py",
            ]
            jobs.append(SystemTests("Files without packs", [*of_files, "--no-packs"], limit, jobs[-1], env))
    for path in targets:
        if is_chosen("Swift", *path.parts):
            pattern = f"^{path.name}\\..*{options.only or ''}"
            command = [programs / "varvePackageTests.xctest", "--testing-library", "swift-testing", "--filter", pattern]
            jobs.append(SwiftTests(path.name, command, limit, everything, env))
    if is_chosen("Probes"):
        # The optimizer has moved and lost bytes that unoptimized code kept, so this caller of Crypto is optimized too.
        jobs.append(Job("crypto vectors", [programs / "crypto-release-check"], limit, everything))
        if options.long:
            jobs.append(Job("crashes", ["scripts/crash-test"], limit, everything, env))
    if is_chosen("Fuzz"):
        jobs.append(Job("Fuzz", ["scripts/fuzz", "--quick", "--seconds", 5 if options.long else 1], limit, everything, env))
    is_needed = any(job.after is everything for job in jobs)
    return [varve] * bool(varve) + [everything] * is_needed + jobs


def run(jobs):
    waiting, running = list(jobs), []
    last_line = time.monotonic()
    while waiting or running:
        for job in list(waiting):
            if job.after and job.after.outcome not in (None, "passed"):
                job.outcome = f"NOT RUN, because `{job.after.name}` failed"
            elif len(running) < JOBS_MAXIMUM and (not job.after or job.after.outcome):
                job.start()
                running.append(job)
            else:
                continue
            waiting.remove(job)
        for job in [job for job in running if job.has_ended()]:
            running.remove(job)
            print(f"{job.name}: {job.outcome} ({duration(job.seconds)})", flush=True)
            if job.outcome != "passed":
                print(*job.report()[-REPORT_LINES_MAXIMUM:], f"The whole log: {job.log}\n", sep="\n", flush=True)
            last_line = time.monotonic()
        if running and time.monotonic() - last_line > MINUTE:
            print("running:", ", ".join(f"{job.name} ({duration(job.seconds)})" for job in running), flush=True)
            last_line = time.monotonic()
        time.sleep(0.1)  # lint:allow-sleep: polls other processes


def summarize(jobs, seconds):
    """Prints what ran, what failed and what was skipped. Returns true if the run has passed."""
    row = "{:24} {:>7} {:>7} {:>7} {:>7} {:>7}  {}".format
    print("\n" + row("PART", "PASSED", "FAILED", "SKIPPED", "TIME", "CPU", ""))
    for job in jobs:
        counts = [len(tests) or "" for tests in (job.passed, job.failed, job.skipped)]
        print(row(job.name, *counts, duration(job.seconds), duration(job.cpu_seconds), job.outcome))
    passed, failed, skipped = ([test for job in jobs for test in getattr(job, kind)] for kind in ("passed", "failed", "skipped"))
    print(row("all", len(passed), len(failed), len(skipped), duration(seconds), duration(cpu_seconds_of_children()), ""))

    patterns = [line for line in EXPECTED_SKIPS.read_text().splitlines() if line and not line.startswith("#")]
    unexpected = [skip for skip in skipped if not any(fnmatchcase(skip, pattern) for pattern in patterns)]
    print("\nNothing was skipped." if not skipped else "\nSkipped:")
    for skip in skipped:
        print(f"  {skip}" + (f" (not in {EXPECTED_SKIPS})" if skip in unexpected else ""))
    problems = [f"{job.name}: {job.outcome}" for job in jobs if job.outcome != "passed"] + failed
    if unexpected and os.environ.get("CI") == "true":
        problems.append(f"with CI=true, only the tests in {EXPECTED_SKIPS} may be skipped")
    problems += [
        f"{job.name}: no test has run"
        for job in jobs
        if isinstance(job, SwiftTests | SystemTests) and job.outcome == "passed" and not job.passed + job.skipped
    ]
    print("\n  ".join(["\nFailed:", *problems]) if problems else "All passed.")
    return not problems


def duration(seconds):
    return "{}:{:02}".format(*divmod(round(seconds), MINUTE))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help="folders in Tests or one level below (LogTests, System, kafka), or Swift")
    parser.add_argument("--long", action="store_true", help="run the long tests too, and all tests at their full size")
    parser.add_argument("--only", help="run only the tests of a part whose names contain this word")
    parser.add_argument("--sanitize", choices=["address", "thread"], help="use a debug build with this sanitizer")
    options = parser.parse_args()
    # Ending by an exception stops the running jobs.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))

    os.chdir(ROOT)
    jobs = plan(options)
    if LOGS.exists():
        shutil.rmtree(LOGS)
    LOGS.mkdir(parents=True)
    print(f"The logs are in {LOGS}.", flush=True)
    began = time.monotonic()
    run(jobs)
    sys.exit(0 if summarize(jobs, time.monotonic() - began) else 1)


if __name__ == "__main__":
    main()

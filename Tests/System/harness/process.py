"""Child processes that start in a known state and do not outlive their test."""

import atexit
import os
import shlex
import signal
import subprocess
import threading
from pathlib import Path

from .waiting import PATIENCE, wait

ROOT = Path(__file__).resolve().parents[3]
PROFILE_FOLDER = ".build/release" if os.environ.get("RELEASE") == "1" else ".build/quick"
PROGRAMS = Path(os.environ.get("BUILT_PROGRAMS") or ROOT / PROFILE_FOLDER).absolute()
VARVE = PROGRAMS / "varve"

started = []
# No test may use the cloud account of the machine that runs it.
for variable in [name for name in os.environ if name.startswith("AWS_")]:
    del os.environ[variable]
os.environ |= {"AWS_EC2_METADATA_DISABLED": "true", "AWS_SHARED_CREDENTIALS_FILE": "/nonexistent"}


class Process(subprocess.Popen):
    """A process whose output is appended to the file `log`, unless `stdout` or `stderr` say otherwise.

    It belongs to the folder that the log is in: when a test is done with its folder, the process and its children are killed.
    `env` adds to the environment. Other options are those of Popen.
    """

    def __init__(self, command, log, env=None, **options):
        self.command = [str(word) for word in command]
        self.log = Path(log).absolute()
        # A shell ignores SIGINT in its background jobs, and children would inherit that.
        launcher = ["env", "--default-signal"]
        # This covers a test run that is itself killed. Linux sends the signal when the starting thread ends.
        if threading.current_thread() is threading.main_thread():
            launcher = ["setpriv", "--pdeathsig=KILL", *launcher]
        environment = os.environ | {name: str(value) for name, value in (env or {}).items()}
        with open(self.log, "ab") as output:
            self.log_start = output.tell()
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            super().__init__([*launcher, *self.command], env=environment, process_group=0, **(streams | options))
        started.append(self)

    def __str__(self):
        return shlex.join(self.command)[:300]

    def __exit__(self, *error):
        self.kill()
        super().__exit__(*error)

    def output(self):
        """What this process has written to its log."""
        with open(self.log, "rb") as file:
            file.seek(self.log_start)
            return file.read().decode(errors="replace")

    def wait_until(self, what, condition, seconds=PATIENCE, ignoring=()):
        """Like `wait`, but fails at once if the process ends. An error gets the end of the log, which CI does not keep."""
        __tracebackhide__ = True

        def checked():
            assert self.poll() is None, f"waited for {what}, but {self.describe_end()}"
            return condition()

        try:
            return wait(what, checked, seconds, ignoring)
        except AssertionError as error:
            if self.returncode is None:
                error.add_note(f"The end of {self.log}:\n{self.output()[-3000:]}")
            raise

    def finish(self, code=0, seconds=PATIENCE):
        """Waits for the end, checks the exit code, and returns the output."""
        __tracebackhide__ = True
        assert self.wait(seconds) == code, f"expected exit code {code}, but {self.describe_end()}"
        return self.output()

    def stop(self, code=0, seconds=PATIENCE):
        """Sends SIGTERM and expects a clean end."""
        self.terminate()
        self.finish(code, seconds)

    def kill(self):
        """Kills the process with its children, and waits until it is gone."""
        if self.returncode is None:
            # The id cannot have been reused, since nothing has waited for the process yet.
            os.killpg(self.pid, signal.SIGKILL)
            self.wait(PATIENCE)

    def describe_end(self):
        return f"`{self}` ended with {self.returncode}. The end of {self.log}:\n{self.output()[-3000:]}"


def run(command, code=0, seconds=PATIENCE, input=None, text=True, **options):
    """Runs a command to its end and returns a CompletedProcess with its output. A `code` of None accepts any exit code."""
    __tracebackhide__ = True
    streams = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | ({} if input is None else {"stdin": subprocess.PIPE})
    with Process(command, os.devnull, text=text, **(streams | options)) as process:
        try:
            output, errors = process.communicate(input, seconds)
        finally:
            started.remove(process)
    assert code in (None, process.returncode), (
        f"`{process}` ended with {process.returncode} instead of {code}:\n{(output or '')[-3000:]}\n{(errors or '')[-3000:]}"
    )
    return subprocess.CompletedProcess(process.command, process.returncode, output, errors)


def held_loops(folder):
    """The errors about held event loops in the logs of a folder's processes. Shorter holds are only warnings."""
    logs = {process.log for process in started if process.log.is_relative_to(folder) and process.log.is_file()}
    lines = ((log, line) for log in logs for line in log.read_bytes().splitlines() if b"event loop is held" in line)
    return [f"{log}: {line.decode(errors='replace')}" for log, line in lines if b"error" in line]


@atexit.register
def kill_processes(folder="/"):
    """Kills the processes that belong to a folder, the youngest first."""
    for process in reversed([process for process in started if process.log.is_relative_to(folder)]):
        started.remove(process)
        process.kill()

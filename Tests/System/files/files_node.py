"""A node with a file system in a temporary directory, and its commands."""

import glob
import json
import os
import re
import subprocess
import sys
import time

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
sys.path.insert(0, f"{ROOT}/Tests/Support/TestKit")
from free_port import free_port  # noqa: E402

# Only a test that fails waits so long.
PATIENCE = 120


def expect(what, found, expected):
    if found != expected:
        raise SystemExit(f"{what}:\nexpected: {str(expected)[:2000]}\nfound:    {str(found)[:2000]}")


def expect_in(what, text, part):
    if part not in text:
        raise SystemExit(f"{what}:\nexpected: {part}\nin:       {text[-2000:]}")


def wait(what, condition):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise SystemExit(f"waited in vain for {what}")
        time.sleep(0.02)  # lint:allow-sleep: polls another process
    return result


def read(path):
    with open(path, "rb") as file:
        return file.read()


def write(path, content):
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "wb") as file:
        file.write(content.encode() if isinstance(content, str) else content)
    return path


class Node:
    """Commands go to the node while it runs, and open the files themselves otherwise. As a context, it ends the process."""

    def __init__(self, program, folder, *options):
        os.makedirs(folder, exist_ok=True)
        self.program, self.folder, self.options = os.path.abspath(program), folder, list(options)
        self.process, self.address, self.listen = None, None, "127.0.0.1:0"

    @classmethod
    def with_disks(cls, program, folder, disks, *settings):
        paths = ", ".join(f"d{number}: {{path: d{number}, min_free: 0}}" for number in range(disks))
        return cls(program, folder, *(f"--set={setting}" for setting in (f"files.disks={{{paths}}}", *settings)))

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.kill()

    def start(self):
        if os.path.exists(f"{self.folder}/log"):
            with open(f"{self.folder}/earlier.log", "ab") as earlier:
                earlier.write(read(f"{self.folder}/log"))
        write(f"{self.folder}/log", "")
        settings = (f"files.listen={self.listen}", "admin.listen=127.0.0.1:0", "log.file=log", "log.format=json", "log.level=debug")
        self.process = subprocess.Popen(
            [self.program, "serve", "--quiet", *self.options, *(f"--set={setting}" for setting in settings)],
            cwd=self.folder, stdin=subprocess.DEVNULL)
        wait("the node", lambda: self.process.poll() is not None or self.lines("file system open"))
        expect(f"exit code of the node\n{read(f'{self.folder}/log').decode()}", self.process.poll(), None)
        self.address = next(line["address"] for line in self.lines("listening") if "users" in line)
        return self

    def stop(self):
        self.process.terminate()
        expect("exit code of the node", self.process.wait(PATIENCE), 0)
        self.process = None

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def lines(self, message, **fields):
        """The lines of the log with a message, whose fields contain the given texts."""
        lines = [json.loads(line) for line in read(f"{self.folder}/log").split(b"\n")[:-1] if message.encode() in line]
        return [line for line in lines if all(text in str(line.get(name)) for name, text in fields.items())]

    def run(self, *arguments, code=0):
        """Returns the output of a command, or its errors if it is to fail. `code` is None for the whole result."""
        address = [f"--set=files.listen={self.address}"] if self.process else []
        result = subprocess.run(
            [self.program, *arguments, *self.options, *address], cwd=self.folder, stdin=subprocess.DEVNULL,
            capture_output=True, text=True, timeout=PATIENCE, env=os.environ | {"TMPDIR": self.folder})
        if code is None:
            return result
        expect(f"exit code of {' '.join(arguments)}\n{result.stdout}{result.stderr}", result.returncode, code)
        return result.stderr if code else result.stdout

    def files(self, *arguments, code=0):
        return self.run("files", *arguments, code=code)

    def objects(self, *arguments):
        return [json.loads(line) for line in self.files(*arguments, "--json").splitlines()]

    def paths(self, *arguments):
        return [file["path"] for file in self.objects("list", *arguments)]

    def store(self, path, content, *options, code=0):
        """Returns the id of the file, or the errors."""
        source = write(f"{self.folder}/sources/{os.urandom(8).hex()}", content)
        output = self.files("store", "-f", source, "-p", path, *options, code=code)
        if code != 0:
            return output
        return re.fullmatch(f'File stored successfully!\nFile ID: ([0-9a-f-]{{36}})\nVirtual path: "{path}"\n', output)[1]

    def retrieve(self, file):
        target = f"{self.folder}/retrieved-{os.urandom(8).hex()}"
        expect("output of retrieve", self.files("retrieve", "-f", file, "-o", target), f'File retrieved successfully!\nOutput file: "{target}"\n')
        return read(target)

    def chunks(self, disk="d*"):
        return sorted(path for pattern in ("*", "*/*") for path in glob.glob(f"{self.folder}/{disk}/*/{pattern}.dat"))

"""What the programs of this folder have in common."""

import os
import shlex
import subprocess


class Failure(Exception):
    """A program failed, or left other files than it should have."""


def run(*command, cwd=None, environment=None, expected=(0,), input=None):
    """Runs a program to its end and returns what it printed."""
    command = list(map(str, command))
    try:
        done = subprocess.run(
            command, cwd=cwd, env=environment, input=input, stdin=subprocess.DEVNULL if input is None else None, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT, text=True, errors="replace")
    except FileNotFoundError:
        raise Failure(f"no program {command[0]}: run scripts/setup") from None
    if done.returncode not in expected:
        raise Failure(f"{shlex.join(command)[:500]} ended with {done.returncode}:\n{done.stdout[-3000:]}")
    return done.stdout


def expect(condition, text):
    if not condition:
        raise Failure(text)


def open_uncached(path):
    """Opens a file to read what the file system has stored, not what the page cache still has from writing it."""
    file = open(path, "rb", 0)
    try:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    except OSError:
        file.close()
        raise
    return file

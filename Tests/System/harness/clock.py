"""A clock that tests can move, by libfaketime."""

import contextlib
import glob
import struct
import time
from pathlib import Path

from .process import ROOT, run


def compile_library(folder, name, *options):
    run(["clang", "-shared", "-fPIC", *options, "-o", library := folder / f"{name}.so", ROOT / f"Tests/System/clients/{name}.c"])
    return library


class Clock:
    """The time of a server that is started with `environment`, and of the clients that the test simulates."""

    def __init__(self, folder):
        self.file, self.start, self.ahead, self.speed = folder / "clock", time.time(), 0, 1
        self.environment = {}

    def now(self):
        return self.start + (time.time() - self.start) * self.speed + self.ahead

    def control(self, speed=1, is_prompt=False):
        """Takes over the clock of a server that starts later. On a slow clock, no client misses a deadline of the server.

        A server with a prompt clock is slower, but follows a jump at once, so that no jump interrupts a later request."""
        # The library leaves these files behind, and a process that gets the same ID as their creator fails to start.
        for leftover in Path("/dev/shm").glob("*faketime_s[eh]m_*"):
            if not Path("/proc", leftover.name.rpartition("_")[2]).exists():
                with contextlib.suppress(FileNotFoundError, PermissionError):
                    leftover.unlink()
        self.speed = speed
        self.environment = {
            "LD_PRELOAD": glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")[0],
            "FAKETIME_TIMESTAMP_FILE": self.file,
            "FAKETIME_NO_CACHE" if is_prompt else "FAKETIME_CACHE_DURATION": 1,
            # Without this, the library changes the environment, next to which Swift looks for the arguments.
            "FAKETIME_SHARED": "/none /none",
        }
        if speed > 1:
            self.environment["LD_PRELOAD"] += f" {compile_library(self.file.parent, 'fast_semaphore', f'-DSPEED={speed}')}"
        self.advance(0)

    def advance(self, seconds):
        """Jumps ahead, as when a laptop wakes up. A running server follows within a second."""
        assert self.environment, "the server's clock is not under control"
        self.ahead += seconds
        draft = self.file.with_suffix(".new")
        draft.write_text(f"+{self.ahead}" + (f" x{self.speed}" if self.speed != 1 else ""))
        draft.replace(self.file)


class WrongClock:
    """The wall clock of a server that is started with `environment`. Unlike `Clock`, it lets no time pass."""

    def __init__(self, folder, is_stopped=False):
        self.file, library = folder / "wall-clock", compile_library(folder, "wall_clock", *["-DSTOPPED"] * is_stopped)
        self.file.write_bytes(bytes(8))
        self.environment = {"LD_PRELOAD": library, "WALL_CLOCK_FILE": self.file}

    def set(self, seconds):
        """Sets how far the clock is ahead, or the time of a stopped one. A running server follows at once."""
        # The servers have mapped the file, so it must not be truncated.
        with self.file.open("r+b") as file:
            file.write(struct.pack("q", seconds))

"""A sync server with a clock that tests can move, and waiting for asynchronous tests."""

import asyncio
import glob
import time

from ..harness import PATIENCE, Node, free_port
from ..harness.waiting import POLL_SECONDS


async def eventually(what, condition):
    """Like `wait`, but the devices go on working in the meantime."""
    __tracebackhide__ = True
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited {PATIENCE} s in vain for {what}"
        await asyncio.sleep(POLL_SECONDS)
    return result


class Clock:
    """The time of the server, the devices and the identity provider."""

    def __init__(self, folder):
        self.file, self.start, self.ahead, self.speed = folder / "clock", time.time(), 0, 1
        self.environment = {}

    def now(self):
        return self.start + (time.time() - self.start) * self.speed + self.ahead

    def control(self, speed=1):
        """Takes over the clock of a server that starts later. On a slow clock, no device misses a deadline of the server."""
        self.speed = speed
        self.environment = {
            "LD_PRELOAD": glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")[0],
            "FAKETIME_TIMESTAMP_FILE": self.file,
            "FAKETIME_CACHE_DURATION": 1,
            # Without this, the library changes the environment, next to which Swift looks for the arguments.
            "FAKETIME_SHARED": "/none /none",
        }
        self.advance(0)

    def advance(self, seconds):
        """Jumps ahead, as when a laptop wakes up. A running server follows within a second."""
        assert self.environment, "the server's clock is not under control"
        self.ahead += seconds
        draft = self.file.with_suffix(".new")
        draft.write_text(f"+{self.ahead}" + (f" x{self.speed}" if self.speed != 1 else ""))
        draft.replace(self.file)


class Server(Node):
    """A node with a sync server, on a port that it keeps over restarts."""

    def __init__(self, folder):
        self.port, self.clock, self.is_up = free_port(), Clock(folder), asyncio.Event()
        super().__init__(folder, {"sync.http.listen": f"127.0.0.1:{self.port}"})

    def open(self):
        self.start(env=self.clock.environment)
        self.is_up.set()

    async def close(self):
        self.is_up.clear()
        self.process.terminate()
        # The server waits for the devices to answer its close frames.
        await eventually("the server to stop", lambda: not self.is_running)
        self.process.finish()

    def crash(self):
        self.is_up.clear()
        self.kill()

    async def restart(self):
        await self.close()
        self.open()

    def connections(self):
        return self.metrics()['varve_sync_connections{from="client"}']

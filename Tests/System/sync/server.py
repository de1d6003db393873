"""A sync server with a clock that tests can move, and waiting for asynchronous tests."""

import asyncio
import contextlib
import email.utils
import time

from ..harness import PATIENCE, Node, free_port
from ..harness.clock import Clock
from ..harness.web import WITHOUT_PROXIES

POLL_SECONDS = 0.02


async def eventually(what, condition):
    """Like `wait`, but the devices go on working in the meantime."""
    __tracebackhide__ = True
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited {PATIENCE} s in vain for {what}"
        await asyncio.sleep(POLL_SECONDS)
    return result


class Server(Node):
    """A node with a sync server, on a port that it keeps over restarts."""

    def __init__(self, folder):
        self.port, self.clock, self.is_up = free_port(), Clock(folder), asyncio.Event()
        super().__init__(folder, {"sync.http.listen": f"127.0.0.1:{self.port}"})

    def open(self):
        self.start(env=self.clock.environment)
        self.is_up.set()

    def now(self):
        with WITHOUT_PROXIES.open(f"http://127.0.0.1:{self.admin_port}/healthz", timeout=PATIENCE) as response:
            return email.utils.parsedate_to_datetime(response.headers["Date"]).timestamp()

    def has_followed_its_clock(self):
        # A jump of the clock ends the connections that are waiting for their requests.
        with contextlib.suppress(ConnectionResetError):
            return self.now() > self.clock.now() - 600

    async def close(self):
        # A jump of the clock that the server notices only while it stops would use up its time for stopping.
        await eventually("the server to follow its clock", self.has_followed_its_clock)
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

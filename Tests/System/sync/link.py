"""The test client's connections, with the habits of betterbase's client that docs/internals/sync-connections.md describes."""

import asyncio
import collections
import string

import cbor2
from websockets.exceptions import ConnectionClosed, InvalidHandshake

from ..clients.sync_client_peer import Connection
from ..harness import PATIENCE
from .server import eventually

REQUEST, RESPONSE, NOTIFICATION, CHUNK = range(4)
KEEPALIVE = b"\xf6"
BAD_TOKEN, EXPIRED_TOKEN, FORBIDDEN = 4000, 4001, 4002
# This stands for every backoff, which is between a second and half a minute in an app.
BACKOFF_SECONDS = 0.1


class Offline(Exception):
    """There is no connection, or it ended before the response."""


class Refused(Exception):
    """The server responded with an error."""


def base36(number):
    return (base36(number // 36) if number >= 36 else "") + (string.digits + string.ascii_lowercase)[number % 36]


class Link:
    """The way from an app to the server.

    - Every attempt to connect that fails is followed by two more.
    - Calls go over the connection that was opened last. The others stay open, and each is opened again when it is closed.
    - When any of them is closed, the app believes that it is offline until the next one opens.
    - A token is presented only when a connection opens, and is never refreshed.

    While the server cannot be reached, backoffs end only when the test calls `end_backoff`. So the number of attempts is
    the test's choice, and does not depend on how long a restart takes.
    """

    ATTEMPTS_AFTER_FAILURE = 2

    def __init__(self, server, token, spawn, on_open, on_notification, port=None):
        self.server, self.port, self.token, self.spawn = server, port or server.port, token, spawn
        self.on_open, self.on_notification = on_open, on_notification
        self.connections, self.current, self.calls, self.last_call = set(), None, {}, 0
        self.attempts, self.has_attempts, self.is_connecting = 0, asyncio.Event(), False
        self.has_network = asyncio.Event()
        self.has_network.set()
        self.close_codes, self.heard, self.keepalives = [], collections.Counter(), 0
        self.tasks, self.received_records = set(), collections.Counter()

    async def open(self):
        self.start(self.reconnect())
        await self.attempt()

    def close(self):
        for task in self.tasks:
            task.cancel()
        self.cut()
        self.forget_connection()

    def start(self, work):
        task = self.spawn(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    def cut(self):
        self.has_network.clear()
        for connection in self.connections:
            connection.socket.transport.abort()

    def restore(self):
        self.has_network.set()

    @property
    def logouts(self):
        """How often an app would have shown its login page."""
        return sum(code in (BAD_TOKEN, EXPIRED_TOKEN) for code in self.close_codes)

    # Connecting

    def schedule(self, attempts):
        self.attempts += attempts
        self.has_attempts.set()

    async def reconnect(self):
        while True:
            await self.has_attempts.wait()
            await self.has_network.wait()
            await self.server.is_up.wait()
            await asyncio.sleep(BACKOFF_SECONDS)
            await self.end_backoff()

    async def end_backoff(self):
        """Makes the attempts that are scheduled."""
        attempts, self.attempts, self.is_connecting = self.attempts, 0, True
        self.has_attempts.clear()
        # A real backoff is long enough for the close frames that are on their way.
        await self.drain()
        for _ in range(attempts):
            await self.attempt()
        self.is_connecting = False

    async def drain(self):
        """Returns when everything has arrived that the server had sent before."""
        for connection in list(self.connections):
            try:
                # In Python 3.11, `wait_for` would ignore a cancellation that comes together with the pong.
                async with asyncio.timeout(PATIENCE):
                    await (await connection.socket.ping())
            except ConnectionClosed:
                await eventually("the end of a connection", lambda ended=connection: ended not in self.connections)

    async def attempt(self):
        if not self.has_network.is_set():
            return self.schedule(self.ATTEMPTS_AFTER_FAILURE)
        try:
            # Browsers send no pings.
            connection = await Connection.open(self.port, self.token(), ping_interval=None, open_timeout=PATIENCE)
        except (OSError, EOFError, InvalidHandshake, ConnectionClosed):
            return self.schedule(self.ATTEMPTS_AFTER_FAILURE)
        self.connections.add(connection)
        self.start(self.use(connection))
        self.start(self.read(connection))
        # This lets both tasks begin.
        await asyncio.sleep(0)

    async def use(self, connection):
        # Nothing may come between these lines: the server recognizes the client only on connections that had a call.
        self.current = connection
        await self.on_open()

    async def read(self, connection):
        while True:
            try:
                message = await connection.socket.recv()
            except (ConnectionClosed, IndexError):
                # websockets 13 raises IndexError if a frame and the end of the connection arrive together.
                break
            self.receive(message)
        close = connection.socket.protocol.close_rcvd
        code = close.code if close else 1006
        self.connections.remove(connection)
        self.close_codes.append(code)
        self.forget_connection()
        if code not in (BAD_TOKEN, FORBIDDEN):
            self.schedule(1)

    def forget_connection(self):
        self.current = None
        for response, _ in self.calls.values():
            if not response.done():
                response.set_result(None)

    # Calls

    def receive(self, data):
        if data == KEEPALIVE:
            self.keepalives += 1
            return
        frame = cbor2.loads(data)
        if frame["type"] == NOTIFICATION:
            self.heard[frame["method"]] += 1
            self.received_records.update(record["id"] for record in frame["params"].get("records", []))
            return self.on_notification(frame["method"], frame["params"])
        # The call may have been given up because another connection was closed.
        response, chunks = self.calls.get(frame["id"], (None, None))
        if response is None or response.done():
            return
        if frame["type"] == CHUNK:
            chunks.append((frame["name"], frame["data"]))
            if frame["name"] == "pull.record":
                self.received_records[frame["data"]["id"]] += 1
        else:
            response.set_result(frame)

    async def call(self, method, **params):
        """Returns the result, with its chunks under `chunks`."""
        if self.current is None:
            raise Offline(method)
        self.last_call += 1
        # The server recognizes betterbase's client by this form.
        name = f"rpc-{self.last_call}-{base36(int(self.server.clock.now() * 1000))}"
        response, chunks = self.calls[name] = asyncio.get_running_loop().create_future(), []
        try:
            await self.current.send({"type": REQUEST, "id": name, "method": method, "params": params})
            async with asyncio.timeout(PATIENCE):
                frame = await response
        except ConnectionClosed as end:
            raise Offline(method) from end
        finally:
            del self.calls[name]
        if frame is None:
            raise Offline(method)
        if "error" in frame:
            raise Refused(frame["error"]["code"], frame["error"]["message"])
        assert frame["result"].get("_chunks", 0) == len(chunks)
        return frame["result"] | {"chunks": chunks}

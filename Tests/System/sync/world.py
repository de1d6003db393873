"""What a scenario takes place in: a server, an identity provider and devices."""

import asyncio
import contextlib

import pytest

from .accounts import Account, IdentityProvider
from .device import Device
from .keys import Unreadable
from .server import Server

# The slowest workaround acts after three seconds. A busy machine can only make a scenario miss this limit, which is then
# the expected result.
SECONDS_WITHOUT_WORKAROUND = 8


def fails_with(setting, value):
    """Runs a scenario twice: as it is, and with a setting that switches a workaround off, where its `outcome` must fail."""
    name = value if isinstance(value, str) else setting.removeprefix("sync.")
    return pytest.mark.parametrize("world", [{}, {setting: value}], ids=["works", f"fails_without_{name}"], indirect=True)


def fails_without(workaround):
    return fails_with("sync.disabled_workarounds", workaround)


class World:
    def __init__(self, folder, switched_off):
        self.server, self.provider, self.switched_off = Server(folder), IdentityProvider(), switched_off
        self.clock, self.links, self.devices, self.has_outcome = self.server.clock, [], [], False

    async def run(self, scenario):
        """An error in the background of a device ends the scenario. In the end, replaying the log must give the same tables."""
        self.provider.open()
        try:
            async with asyncio.TaskGroup() as self.tasks:
                await scenario
                assert [device.user.name for device in self.devices if device.logouts] == [], "they were logged out"
                for link in self.links + [device.link for device in self.devices]:
                    link.close()
        except ExceptionGroup as errors:
            # pytest explains a single error much better than a group.
            raise errors.exceptions[0] from None
        finally:
            self.provider.close()
        assert self.has_outcome or not self.switched_off, "the scenario has no outcome that could fail"
        await self.server.close()
        assert "spaces" in self.server.run("replay", "--verify", "--all").stdout

    def spawn(self, work):
        return self.tasks.create_task(work)

    def start(self, settings=None):
        self.server.settings |= {"sync.issuers": [self.provider.url]} | (settings or {}) | self.switched_off
        self.server.open()
        return self.server

    def account(self, name):
        return Account(self.provider, name)

    async def device(self, user, port=None, kind=Device):
        """Starts a further device of a user, who may be given by name."""
        device = kind(self.server, self.account(user) if isinstance(user, str) else user, self.spawn, port or self.server.port)
        self.devices.append(device)
        await device.open()
        await device.idle()
        return device

    async def household(self, *users, kind=Device):
        return [await self.device(user, kind=kind) for user in users]

    @contextlib.asynccontextmanager
    async def outcome(self):
        """The last part of a scenario, which needs the workaround. All that comes before has to succeed without it too."""
        self.has_outcome = True
        if not self.switched_off:
            yield
            return
        with pytest.raises((AssertionError, TimeoutError, Unreadable)) as failure:
            async with asyncio.timeout(SECONDS_WITHOUT_WORKAROUND):
                yield
        print(f"with {self.switched_off}: {failure.value!r}")

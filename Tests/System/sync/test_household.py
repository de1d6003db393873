"""The random life of a household. People with several devices write, edit, share, lose their connection, close their apps and
remove each other, while the server is killed and restarted. In the end they all have every note that they may read."""

import asyncio
import collections
import dataclasses
import random
import time

from .device import DAY, log
from .keys import Unreadable
from .link import Offline, Refused
from .server import eventually

NAMES = ["anna", "ben", "carl", "dora", "emil"]
WEIGHTS = {"write": 40, "edit": 30, "share": 4, "remove": 1, "tunnel": 6, "close_app": 3, "restart_server": 1, "change_key": 1}
# These need a connection. When they fail, the user sees an error and may try again.
MAY_FAIL = {"share", "remove", "change_key"}
SPACES_MAXIMUM = 5


@dataclasses.dataclass
class Note:
    author: str
    space: str
    texts: set


class Household:
    """The actions, and a record of what they should lead to."""

    def __init__(self, world, seed, names, weights):
        self.world, self.random, self.names, self.weights = world, random.Random(seed), names, weights
        self.notes, self.members, self.counts = {}, {}, collections.Counter()
        # Steps are the household's time: an action can leave something to be done a number of steps later.
        self.step, self.postponed = 0, collections.defaultdict(list)

    async def live(self, devices, is_over):
        self.devices = await self.world.household(*(self.names[number % len(self.names)] for number in range(devices)))
        # Even the shortest life has each kind of action.
        first = self.random.sample(list(self.weights), len(self.weights))
        await self.act("share")
        while first or not is_over():
            self.step += 1
            for action in self.postponed.pop(self.step, []):
                await action()
            await self.act(first.pop() if first else self.random.choices(list(self.weights), self.weights.values())[0])
            # People do not wait for each other's changes, but an app that never gets its turn would prove nothing.
            await asyncio.sleep(self.random.random() / 20)
        await self.check()
        print(f"{len(self.notes)} notes in {len(self.members)} shared spaces after {dict(self.counts)}")

    async def act(self, name):
        log.warning("step %d: %s", self.step, name)
        self.counts[name] += 1
        try:
            await getattr(self, name)()
        except (Offline, Refused, Unreadable) as error:
            if name not in MAY_FAIL:
                raise
            log.warning("%s failed: %r", name, error)
            self.counts[f"{name} failed"] += 1

    def later(self, action):
        self.postponed[self.step + self.random.randint(5, 100)].append(action)

    def open_devices(self):
        return [device for device in self.devices if device.is_open]

    def online_devices(self):
        return [device for device in self.open_devices() if device.link.has_network.is_set()]

    async def connected(self, devices):
        device = self.random.choice(devices)
        await eventually(f"{device} to connect", lambda: device.link.current)
        return device

    async def administrator(self, members_minimum):
        """A device that is online with a space that it administers, or None twice."""
        choices = [
            (device, space)
            for device in self.online_devices()
            for space, access in device.spaces.items()
            if access["is_admin"] and len(self.members.get(space, ())) >= members_minimum
        ]
        if not choices:
            return None, None
        device, space = self.random.choice(choices)
        return await self.connected([device]), space

    # Actions

    async def write(self):
        device = self.random.choice(self.open_devices())
        is_shared = device.spaces and self.random.randrange(3) > 0
        space = self.random.choice(list(device.spaces)) if is_shared else device.user.space
        length = 100_000 if self.random.randrange(20) == 0 else self.random.randrange(500)
        text = f"{device.user.name} wrote in step {self.step} " + "x" * length
        self.notes[device.write(text, space)] = Note(device.user.name, space, {text})

    async def edit(self):
        device = self.random.choice(self.open_devices())
        if device.records["notes"]:
            note, text = self.random.choice(list(device.records["notes"])), f"{device.user.name} edited in step {self.step}"
            self.notes[note].texts.add(text)
            device.edit(note, text)

    async def share(self):
        if len(self.members) == SPACES_MAXIMUM:
            return
        owner = await self.connected(self.online_devices())
        space = await owner.create_space()
        self.members[space] = {owner.user.name}
        online = {device.user.name: device for device in self.online_devices() if device.user.name != owner.user.name}
        guests = [device for device in online.values() if self.random.randrange(3) > 0]
        for guest in guests:
            await owner.invite(space, guest.user.name)
            # Nothing else would happen in the seconds until the server announces it.
            guest.enqueue(guest.list_invitations)
            await guest.accept(space)
            self.members[space].add(guest.user.name)

    async def remove(self):
        owner, space = await self.administrator(members_minimum=3)
        if owner:
            name = self.random.choice(sorted(self.members[space] - {owner.user.name}))
            # From now on it is uncertain what this member still gets.
            self.members[space].remove(name)
            await owner.remove_member(space, name)

    async def change_key(self):
        owner, space = await self.administrator(members_minimum=1)
        if owner:
            await owner.change_key(space)

    async def tunnel(self):
        if len(self.online_devices()) == 1:
            return
        link, half_minutes = self.random.choice(self.online_devices()).link, self.random.randrange(3)
        link.cut()

        async def leave_tunnel():
            for _ in range(half_minutes):
                await link.end_backoff()
            link.restore()

        self.later(leave_tunnel)

    async def close_app(self):
        if len(self.online_devices()) > len(self.devices) / 2:
            device = self.random.choice(self.online_devices())
            device.close()
            self.later(device.open)

    async def restart_server(self):
        if self.random.randrange(2):
            self.world.server.crash()
        else:
            await self.world.server.close()
        self.world.server.open()

    async def sleep(self):
        self.world.clock.advance(3600 * self.random.randint(1, 8))

    # The end

    def readers(self, space, author):
        """A personal space has one reader, and so has a space whose creation was interrupted."""
        return self.members.get(space, {author})

    def may_push(self, device, record):
        return device.user.name in self.readers(record.space, device.user.name)

    async def check(self):
        # This ends all tunnels, and the delays of pushes that were refused many times.
        for device in self.devices:
            device.close()
        for device in self.devices:
            await device.open()
            await device.idle()
        try:
            await eventually("all devices to agree", lambda: not any(self.differences()))
        except AssertionError:
            raise AssertionError("\n".join(self.differences())) from None

    def differences(self):
        never_sent = set()
        for device in self.devices:
            for name, record in device.unsent().items():
                if self.may_push(device, record):
                    yield f"{device} has not sent {name} of {record.space}"
                elif record.cursor == 0:
                    # Its author was removed before it was sent.
                    never_sent.add(name)
        for name, note in self.notes.items():
            if name in never_sent:
                continue
            readers = self.readers(note.space, note.author)
            records = [(device, device.records["notes"].get(name)) for device in self.devices if device.user.name in readers]
            yield from (f"{device} lacks {name} of {note.space}" for device, record in records if record is None)
            texts = {record.value for _, record in records if record}
            if len(texts) > 1:
                yield f"{name} has several texts: {[text[:40] for text in texts]}"
            if not texts <= note.texts:
                yield f"{name} has a text that was never written"


async def test_a_busy_household_ends_with_the_same_notes_on_all_devices(world, seed, duration):
    world.provider.token_seconds = 90
    world.start()
    household, end = Household(world, seed, NAMES, WEIGHTS), time.monotonic() + duration(0, 120)
    await household.live(12, is_over=lambda: household.step >= 300 and time.monotonic() > end)


async def test_a_household_keeps_its_notes_over_days_with_hours_of_sleep(world, seed, long):
    world.clock.control()
    world.start()
    days = 7 if long else 1
    await Household(world, seed, NAMES[:2], WEIGHTS | {"sleep": 3}).live(6, is_over=lambda: world.clock.ahead >= days * DAY)

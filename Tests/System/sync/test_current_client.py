"""Devices with betterbase's current client, alone and together with those of February."""

import asyncio

import pytest

from .current_device import CurrentDevice
from .device import DAY, invite, share
from .link import Refused
from .server import eventually


async def test_four_devices_agree_after_cuts_and_the_removal_of_a_member(world):
    server = world.start()
    anna, laptop, ben, carl, dora = await world.household("anna", "anna", "ben", "carl", "dora", kind=CurrentDevice)
    space = await share(anna, ben, carl)
    carl.write("from carl", space)
    await laptop.has("from carl")
    ben.link.cut()
    ben.write("offline", space)
    await anna.remove_member(space, "carl")
    anna.write("after", space)
    await anna.has_sent_everything()
    server.crash()
    server.open()
    ben.link.restore()
    await anna.has("offline")
    await invite(anna, space, dora)
    dora.write("from dora", space)
    for device in (anna, laptop, ben, dora):
        await device.has("after", "from carl", "from dora", "offline")
    await carl.synced()
    assert carl.texts() == ["from carl"] and carl.key(space).at(2) != anna.key(space)


async def test_a_device_that_starts_while_another_writes_receives_each_change_once(world):
    world.start()
    phone = await world.device("anna", kind=CurrentDevice)
    phone.write("first")
    await phone.has_sent_everything()
    laptop = await world.device("anna", kind=CurrentDevice)
    notes = []
    for number in range(15):
        notes.append(phone.write(f"note {number}"))
        await laptop.has(f"note {number}")
    await laptop.idle()
    assert [laptop.link.received_records[note] for note in notes] == [1] * len(notes)


async def test_a_change_that_has_lost_two_conflicts_in_a_row_is_still_sent(world):
    world.start()
    phone, laptop = await world.household("anna", "anna", kind=CurrentDevice)
    note = phone.write("first")
    await laptop.has("first")
    push = laptop.pause("before a push")
    laptop.edit(note, "laptop")
    for number in range(2):
        await push.reached()
        phone.edit(note, f"phone {number}")
        await phone.has_sent_everything()
        reached, push = push, laptop.pause("before a push")
        reached.end.set()
    push.end.set()
    await eventually("both to have the same text", lambda: phone.texts() == laptop.texts() == ["laptop"])
    assert laptop.refusals.count("conflict") == 2


async def test_a_device_of_february_keeps_its_workarounds_beside_a_current_one(world):
    world.start()
    phone = await world.device("anna", kind=CurrentDevice)
    laptop = await world.device("anna")
    phone.write("from the phone")
    await laptop.has("from the phone")
    laptop.write("from the laptop")
    await phone.has("from the laptop")
    laptop.close()
    phone.write("written meanwhile")
    await phone.has_sent_everything()
    # The new connection has not written, and the last write was the phone's.
    pull = laptop.pause("between the cursor and the records")
    await laptop.open()
    await pull.reached()
    laptop.close()
    await world.server.restart()
    await laptop.open()
    await laptop.has("written meanwhile")


async def test_both_versions_share_a_space_until_its_key_is_random(world):
    world.start()
    anna, dora = await world.household("anna", "dora", kind=CurrentDevice)
    ben, carl = await world.household("ben", "carl")
    space = await share(anna, ben, carl, dora)
    for device in (anna, ben):
        device.write(f"from {device.user.name}", space)
    for device in (anna, ben):
        await device.has("from anna", "from ben")
    await anna.remove_member(space, "carl")
    await ben.synced()
    ben.write("too old", space)
    await eventually("the refusal", lambda: "key_generation_stale" in ben.refusals)
    assert ben.key(space).epoch == 1
    # The update of the app keeps its database.
    ben.close()
    ben.__class__ = CurrentDevice
    await ben.open()
    await dora.has("from anna", "from ben", "too old")


async def test_a_current_device_follows_a_key_that_one_of_february_has_changed(world):
    world.start()
    anna, carl = await world.household("anna", "carl")
    ben = await world.device("ben", kind=CurrentDevice)
    space = await share(anna, ben, carl)
    await anna.remove_member(space, "carl")
    anna.write("from anna", space)
    await ben.has("from anna")
    ben.write("from ben", space)
    await anna.has("from ben")


async def test_a_key_that_is_shared_too_late_does_not_replace_the_derived_one(world):
    world.start()
    phone, ben = await world.household("anna", "ben", kind=CurrentDevice)
    space = await share(phone, ben)
    phone.write("before", space)
    await ben.has("before")
    await phone.idle()
    sharing = phone.pause("before sharing the key")
    change = asyncio.create_task(phone.change_key(space))
    await sharing.reached()
    await ben.synced()
    assert ben.key(space).epoch == 1
    # Anna's other device finds no share, and derives the key.
    laptop = await world.device("anna", kind=CurrentDevice)
    await eventually("the derived key", lambda: laptop.key(space).epoch == 2)
    sharing.end.set()
    with pytest.raises(Refused, match="conflict"):
        await change
    ben.write("after", space)
    for device in (phone, laptop):
        await device.has("before", "after")


async def test_the_key_changes_after_a_month_and_a_new_member_reads_everything(world):
    world.clock.control()
    server = world.start()
    anna, ben = await world.household("anna", "ben", kind=CurrentDevice)
    space = await share(anna)
    anna.write("before", space)
    await anna.has_sent_everything()
    await server.close()
    world.clock.advance(31 * DAY)
    server.open()
    await eventually("the new key", lambda: anna.key(space).epoch == 2)
    await invite(anna, space, ben)
    assert ben.texts() == ["before"]

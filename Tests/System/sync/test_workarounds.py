"""Each workaround has a scenario that succeeds with it and fails without it (docs/internals/sync-connections.md)."""

import asyncio

from .device import DAY, invite, share
from .server import eventually
from .world import fails_with, fails_without

CONNECTIONS_PER_TOKEN = 30


async def interrupt(server, devices, half_minutes):
    """Kills the server and lets time pass, in which the devices double their attempts to connect."""
    server.crash()
    for device in devices:
        await eventually(f"{device} to go offline", lambda link=device.link: link.attempts)
        for _ in range(half_minutes):
            await device.link.end_backoff()
        assert device.link.attempts == 2**half_minutes


@fails_without("refused_pushes")
async def test_two_devices_that_change_a_note_at_once_agree_on_it(world):
    world.start()
    phone, laptop = await world.household("anna", "anna")
    note = phone.write("first")
    await laptop.has("first")
    push = laptop.pause("before a push")
    laptop.edit(note, "laptop")
    await push.reached()
    phone.edit(note, "phone")
    await phone.has_sent_everything()
    push.end.set()
    await eventually("a conflict", lambda: "conflict" in laptop.refusals)
    async with world.outcome():
        await laptop.has_sent_everything()
        await eventually("both to have the same text", lambda: phone.texts() == laptop.texts() == ["laptop"])


@fails_without("collection_pulls")
async def test_a_change_between_the_pulls_of_two_collections_arrives(world):
    world.clock.control(is_prompt=True)
    world.start()
    phone, laptop = await world.household("anna", "anna")
    pull = laptop.pause("between two pulls")
    laptop.enqueue(laptop.sync)
    await pull.reached()
    # The laptop misses a notification, so only its second collection gets beyond the change.
    missed = []
    laptop.link.on_notification = lambda *notification: missed.append(notification)
    phone.write("in between")
    await eventually("the notification", lambda: missed)
    pull.end.set()
    await laptop.idle()
    laptop.link.on_notification = laptop.notified
    # The first collection stays behind however much time passes.
    world.clock.advance(40)
    phone.write("afterwards")
    await laptop.has("afterwards")
    async with world.outcome():
        assert laptop.texts() == ["afterwards", "in between"]


@fails_without("interrupted_pulls")
async def test_an_app_that_is_closed_while_it_pulls_gets_the_notes_later(world):
    server = world.start()
    phone, laptop = await world.household("anna", "anna")
    laptop.close()
    phone.write("written meanwhile")
    await phone.has_sent_everything()
    pull = laptop.pause("between the cursor and the records")
    await laptop.open()
    await pull.reached()
    laptop.close()
    assert laptop.texts() == [] and laptop.cursors[laptop.user.space]["notes"] == 1
    await server.restart()
    await laptop.open()
    await laptop.idle()
    phone.write("written later")
    await laptop.has("written later")
    async with world.outcome():
        assert laptop.texts() == ["written later", "written meanwhile"]


@fails_without("conflicting_records")
async def test_a_device_that_skipped_changes_of_notes_can_edit_them(world):
    world.start()
    phone, laptop = await world.household("anna", "anna")
    notes = {text: phone.write(text) for text in ("one", "two", "three")}
    await laptop.has(*notes)
    laptop.close()
    for text, note in notes.items():
        phone.edit(note, f"{text}, edited")
    await phone.has_sent_everything()
    # The app loses the records of its first pulls, as if it had been closed a long time ago.
    laptop.loses_pulled_records = True
    await laptop.open()
    await laptop.idle()
    laptop.loses_pulled_records = False
    assert laptop.texts() == sorted(notes)
    for text, note in notes.items():
        laptop.edit(note, f"{text}, edited on the laptop")
    await eventually("a conflict", lambda: "conflict" in laptop.refusals)
    async with world.outcome():
        for device in (phone, laptop):
            await device.has(*(f"{text}, edited on the laptop" for text in notes))


@fails_without("unused_connections")
async def test_a_long_interruption_leaves_no_device_behind_and_no_unused_connections(world, long):
    server = world.start()
    phone, laptop = await world.household("anna", "anna")
    await interrupt(server, [phone, laptop], half_minutes=10 if long else 6)
    phone.write("written offline")
    server.open()
    await laptop.has("written offline")
    await eventually("the last attempt", lambda: not (phone.link.is_connecting or laptop.link.is_connecting))
    async with world.outcome():
        await eventually("the unused connections to be closed", lambda: server.connections() <= 3)
        phone.write("from the phone")
        laptop.write("from the laptop")
        await phone.has("from the laptop")
        await laptop.has("from the phone")


@fails_without("connections_per_token")
async def test_most_attempts_after_an_interruption_are_ended_at_once(world):
    server = world.start()
    phone = await world.device("anna")
    await interrupt(server, [phone], half_minutes=6)
    # While the app is busy it lists no invitations, so the server cannot find out which connections are unused.
    push = phone.pause("before a push")
    phone.write("written offline")
    await push.reached()
    server.open()
    await eventually("the last attempt", lambda: not phone.link.attempts and not phone.link.is_connecting)
    async with world.outcome():
        await eventually("most connections to be closed", lambda: len(phone.link.connections) <= CONNECTIONS_PER_TOKEN)
        push.end.set()
        await phone.has_sent_everything()


@fails_without("key_changes")
async def test_a_member_is_removed_while_another_one_writes(world):
    world.start()
    anna, ben, carl = await world.household("anna", "ben", "carl")
    space = await share(anna, ben, carl)
    anna.write("before", space)
    await ben.has("before")
    await anna.idle()
    rewrap = anna.pause("before rewrapping")
    removal = asyncio.create_task(anna.remove_member(space, "carl"))
    await rewrap.reached()
    await ben.synced()
    ben.write("meanwhile", space)
    await ben.has_sent_everything()
    # The notifications of a space come in order, so after this one anna has that of the note, unless it was postponed.
    heard = anna.link.heard["membership"]
    await ben.append_member(space, (await ben.members(space))["ben"])
    await eventually("the notification", lambda: anna.link.heard["membership"] > heard)
    await anna.idle()
    rewrap.end.set()
    async with world.outcome():
        await removal
        assert sorted(await anna.members(space)) == ["anna", "ben"]
        await anna.has("meanwhile")


@fails_without("new_keys")
async def test_members_learn_of_a_new_key_before_they_write(world):
    world.start()
    anna, ben = await world.household("anna", "ben")
    space = await share(anna, ben)
    await anna.change_key(space)
    async with world.outcome():
        await eventually("ben to have the new key", lambda: ben.key(space).epoch == 2)
        ben.write("with the new key", space)
        await anna.has("with the new key")
        assert ben.refusals == []


@fails_with("sync.enforces_key_generations", False)
async def test_a_new_device_reads_a_note_that_was_first_pushed_with_an_old_key(world):
    world.start()
    anna, ben = await world.household("anna", "ben")
    space = await share(anna, ben)
    push = ben.pause("before a push")
    ben.write("late", space)
    await push.reached()
    await anna.change_key(space)
    await anna.has_sent_everything()
    push.end.set()
    await ben.has_sent_everything()
    tablet = await world.device("anna")
    async with world.outcome():
        assert tablet.texts() == ["late"]


@fails_with("sync.refuses_periodic_rotation", False)
async def test_a_person_who_is_invited_after_a_month_can_read_everything(world):
    world.clock.control()
    server = world.start()
    anna, ben, carl = await world.household("anna", "ben", "carl")
    space = await share(anna, ben)
    anna.write("before", space)
    await ben.has("before")
    await server.close()
    # By then apps want to change the key.
    world.clock.advance(31 * DAY)
    server.open()
    anna.write("after", space)
    await ben.has("after")
    await anna.synced()
    ben.write("from ben", space)
    await anna.has("from ben")
    await invite(anna, space, carl)
    async with world.outcome():
        assert carl.texts() == ["after", "before", "from ben"]

"""Daily use of the sync server. After each scenario, no user was logged out and the log replays to the same tables."""

import asyncio
import base64
import json
import resource
import shutil
import time
import uuid

import pytest

from ..clients.sync_client_peer import ask
from ..harness import get
from .accounts import TrialAccount
from .device import share
from .link import Link
from .server import eventually


@pytest.mark.basic
async def test_notes_reach_the_other_device(world):
    world.start()
    phone, laptop = await world.household("anna", "anna")
    phone.write("milk")
    await laptop.has("milk")
    laptop.write("bread")
    await phone.has("milk", "bread")


async def test_devices_that_write_while_the_others_pull_miss_no_note(world):
    world.start()
    devices = await world.household(*["anna"] * 4)
    for turn in range(30):
        texts = [f"note {turn} of device {number}" for number in range(len(devices))]
        for device, text in zip(devices, texts):
            device.write(text)
            await asyncio.sleep(0)
        for device in devices:
            await device.has(*texts)


@pytest.mark.basic
async def test_people_log_in_with_trial_accounts_and_share_a_note(world):
    server = world.server
    server.settings["sync.trial_accounts"] = True
    server.open()
    anna, ben = await world.household(*(TrialAccount("localhost", server.port, name) for name in ("anna", "ben")))
    anna.write("personal")
    space = await share(anna, ben)
    anna.write("shared", space)
    await ben.has("shared")
    assert ben.texts() == ["shared"]
    await server.restart()
    ben.write("after the restart", space)
    # By its other name the server has the same users, with the same keys.
    laptop = await world.device(TrialAccount("127.0.0.1", server.port, "anna"))
    await laptop.has("personal", "shared", "after the restart")


async def test_members_go_on_writing_after_the_key_changed(world):
    world.start()
    anna, ben = await world.household("anna", "ben")
    space = await share(anna, ben)
    for number in range(3):
        await anna.change_key(space)
        ben.write(f"ben {number}", space)
        await anna.has(f"ben {number}")
        await anna.synced()
    # A new device has only the last key.
    tablet = await world.device("anna")
    await tablet.has("ben 0", "ben 1", "ben 2")
    assert tablet.key(space).epoch == 4


async def test_a_member_of_seven_is_removed_and_the_others_go_on(world):
    world.start({"sync.identity_key": "ab" * 32})
    anna, ben, *others = await world.household("anna", "ben", "carl", "dora", "emil", "fay", "gus")
    space = await share(anna, ben, *others)
    await anna.remove_member(space, "ben")
    for device in others:
        device.write(f"from {device.user.name}", space)
    for device in [anna, *others]:
        await device.has(*(f"from {other.user.name}" for other in others))
    assert sorted(await anna.members(space)) == ["anna", "carl", "dora", "emil", "fay", "gus"]
    await ben.synced()
    assert ben.texts() == []


async def test_a_push_of_30_megabytes_written_offline_arrives(world):
    server = world.start()
    laptop, phone = await world.household("anna", "anna")
    await server.close()
    for number in range(60):
        laptop.write(f"{number} ".ljust(600_000, "x"))
    server.open()
    await laptop.has_sent_everything()
    await eventually("the phone to have everything", lambda: phone.texts() == laptop.texts())


async def test_the_key_of_a_space_with_many_notes_can_be_changed(world, long):
    world.start()
    count = 50_000 if long else 3000
    anna = await world.device("anna")
    space = await share(anna)
    for number in range(count):
        anna.write(f"{number}", space)
    await anna.has_sent_everything()
    await anna.change_key(space)
    anna.write("after", space)
    await anna.has_sent_everything()
    tablet = await world.device("anna")
    await eventually("the new device to have everything", lambda: len(tablet.records["notes"]) == count + 1)
    assert tablet.texts() == anna.texts()


async def test_devices_go_on_after_the_server_was_restored_from_an_older_copy(world):
    server = world.start()
    phone, laptop = await world.household("anna", "anna")
    phone.write("in the copy")
    await laptop.has("in the copy")
    await server.close()
    copy = shutil.copytree(server.data, server.folder / "copy")
    server.open()
    for text in ("lost 1", "lost 2", "lost 3"):
        lost = phone.write(text)
        await laptop.has(text)
    await phone.has_sent_everything()
    await server.close()
    shutil.rmtree(server.data)
    copy.rename(server.data)
    server.open()
    laptop.write("new")
    await phone.has("new")
    # Its next version brings a lost note back.
    phone.edit(lost, "found")
    tablet = await world.device("anna")
    await tablet.has("in the copy", "new", "found")
    await laptop.has("found")


async def test_the_health_check_counts_trusted_servers(world):
    server = world.start({"sync.federation.servers": ["peer.example.com"]})
    # `replay --verify` reports a difference in the positions if the log of the sync server is empty.
    await world.device("anna")
    assert json.loads(get(server.port, "/health"))["federation"]["peer_count"] == 1


async def test_a_file_over_the_limit_is_refused_with_the_reason(world):
    server = world.start()
    anna = await world.device("anna")
    note = anna.write("with a file")
    await anna.has_sent_everything()
    fields = {"Authorization": f"Bearer {anna.token()}", "X_Record_ID": note, "X_Wrapped_DEK": base64.b64encode(bytes(44))}

    def upload(content, **more):
        return ask(server.port, "PUT", f"/api/v1/spaces/{anna.user.space}/files/{uuid.uuid4()}", content, **fields, **more)

    assert upload(bytes(1 << 20))[0] == 201
    # The length is enough for the server, and the response would race with the rest of a body.
    status, body, answer = upload(None, Content_Length=str((100 << 20) + 1))
    assert status == 413 and b"100 MB" in body and answer["access-control-allow-origin"] == "*"


async def test_users_stay_logged_in_while_the_identity_provider_is_away(world):
    # Devices get a new token for nearly every connection.
    world.provider.token_seconds = 62
    server = world.start()
    anna = await world.device("anna")
    await server.close()
    world.provider.close()
    server.open()
    anna.write("with the stored keys")
    await anna.has_sent_everything()
    await server.close()
    shutil.rmtree(server.data / "issuer-keys")
    await eventually("the device to notice the end", lambda: not anna.link.connections)
    closed = len(anna.link.close_codes)
    server.open()
    anna.write("without keys")
    await eventually("the server to turn the device away", lambda: 1001 in anna.link.close_codes[closed:])
    assert anna.unsent()
    world.provider.open()
    await anna.has_sent_everything()


async def test_users_stay_logged_in_when_their_token_ends(world):
    world.clock.control()
    world.provider.token_seconds = 600
    world.start()
    phone, laptop = await world.household("anna", "anna")
    world.clock.advance(700)
    # The server looks at the clock when a message arrives.
    await eventually("the connection to end", lambda: phone.enqueue(phone.sync) or phone.link.close_codes)
    assert phone.link.close_codes[0] == 1001
    phone.write("with a new token")
    await phone.has_sent_everything()
    await laptop.synced()
    await laptop.has("with a new token")


async def test_all_clients_sync_again_after_the_server_was_killed(world, long):
    """It prints how long that takes."""
    count, synced = 2000 if long else 100, set()
    # The server inherits the limit.
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    # All clients share one thread, so a turn of theirs can take longer than the server waits for a token.
    world.clock.control(speed=0.03)
    server = world.start()

    async def connect(user):
        async def sync():
            for method in ("subscribe", "pull"):
                await link.call(method, spaces=[{"id": user.space, "since": 0}])
            synced.add(link)

        token, _ = user.log_in(world.clock.now())
        link = Link(server, lambda: token, world.spawn, sync, lambda *notification: None)
        world.links.append(link)
        await link.open()

    for number in range(count):
        await connect(world.account(f"user-{number}"))
    await eventually("all clients to sync", lambda: len(synced) == count)
    server.crash()
    synced.clear()
    server.open()
    began = time.monotonic()
    await eventually("all clients to sync again", lambda: len(synced) == count)
    print(f"{count} clients synced again after {time.monotonic() - began:.1f} s")
    assert {tuple(link.close_codes) for link in world.links} == {(1006,)}


async def test_a_device_is_listed_and_returns_after_an_operator_closes_its_connection(world):
    server = world.start()
    phone, laptop = await world.household("anna", "anna")
    listed = [json.loads(line) for line in server.run("connections", "list", "--json").stdout.splitlines()]
    users = [connection["user"] for connection in listed if connection["subscriptions"]]
    assert len(users) == 2 and users[0] == users[1]
    assert "closed 2 connections" in server.run("connections", "close", "--user", users[0]).stdout
    await asyncio.to_thread(
        server.wait_until, "new connections", lambda: server.run("connections", "list").stdout.count(users[0]) == 2
    )
    phone.write("milk")
    await laptop.has("milk")

"""A notes app that behaves like betterbase's client of February 2026 (docs/internals/sync-connections.md), in code of our own."""

import asyncio
import collections
import contextlib
import dataclasses
import hashlib
import json
import logging
import os
import uuid

import cbor2

from ..clients.sync_client_peer import change, compressed
from .keys import SpaceKey, Unreadable, epoch_of
from .link import Link, Offline, Refused
from .server import eventually

# The records of `spaces` are in the personal space, and give all devices of a user the keys of the shared ones.
COLLECTIONS = ("notes", "spaces")
RECORDS_PER_PUSH = 50
DAY = 86_400
KEY_LIFETIME, UCAN_LIFETIME, TOKEN_MARGIN = 30 * DAY, 3650 * DAY, 60

# A failed test shows these messages.
log = logging.getLogger(__name__)


@dataclasses.dataclass
class Record:
    space: str
    value: object
    cursor: int = 0
    is_sent: bool = False


class Pause:
    def __init__(self):
        self.is_reached, self.end = False, asyncio.Event()

    async def reached(self):
        await eventually("the device to pause", lambda: self.is_reached)


class Device:
    """The app with its database, which is kept while the app is closed.

    - It pulls once for each collection, but compares a notification only with the highest of their cursors.
    - It stores the cursor of a pull before the records.
    - It pushes only when the user writes or a connection opens, so a refused push is not repeated.
    - It has only the latest key of a space, and takes the key in an invitation for the first one.
    - It changes the key of a space that it administers after 30 days.
    """

    LINK, KEY_FIELD = Link, "dek"

    def __init__(self, server, user, spawn, port):
        self.server, self.user, self.spawn, self.port = server, user, spawn, port
        self.records = {collection: {} for collection in COLLECTIONS}
        self.cursors = collections.defaultdict(lambda: dict.fromkeys(COLLECTIONS, 0))
        self.invitations, self.refusals, self.logouts_before = {}, [], 0
        self.pauses, self.loses_pulled_records = {}, False
        self.access_token, self.token_end = None, 0
        self.link, self.is_open = None, False

    def __str__(self):
        return f"a device of {self.user.name}"

    # Starting and stopping

    async def open(self):
        """An app that starts pulls before it subscribes."""
        self.logouts_before = self.logouts
        self.link = self.LINK(self.server, self.token, self.spawn, self.opened, self.notified, self.port)
        self.jobs, self.is_working, self.is_starting, self.is_open = collections.deque(), False, True, True
        self.subscriptions = set()
        await self.link.open()
        self.is_starting = False
        self.enqueue(self.sync)
        self.enqueue(self.resume)

    def close(self):
        self.is_open = False
        self.link.close()

    @property
    def logouts(self):
        return self.logouts_before + (self.link.logouts if self.link else 0)

    def token(self):
        if self.server.clock.now() > self.token_end - TOKEN_MARGIN:
            self.access_token, self.token_end = self.user.log_in(self.server.clock.now())
        return self.access_token

    async def opened(self):
        if not self.is_starting:
            await self.attempt(self.resume)

    async def resume(self):
        """An app that has connected again subscribes before it pulls."""
        await self.subscribe()
        self.enqueue(self.sync)
        self.enqueue(self.list_invitations)

    def notified(self, method, params):
        if method == "sync":
            self.apply_notification(params)
        elif method == "invitation":
            self.enqueue(self.list_invitations)

    # Work in the background, one job at a time

    def enqueue(self, job):
        if job not in self.jobs:
            self.jobs.append(job)
        if not self.is_working:
            self.is_working = True
            self.link.start(self.work())

    async def work(self):
        while self.jobs:
            await self.attempt(self.jobs.popleft())
        self.is_working = False

    async def attempt(self, job):
        """Without a connection a job is dropped, since the next connection begins with a sync."""
        with contextlib.suppress(Offline):
            await job()

    async def idle(self):
        await eventually(f"{self} to be idle", lambda: not self.is_working)

    async def synced(self):
        self.enqueue(self.sync)
        await self.idle()

    def pause(self, point):
        """Holds the app when it next comes to a point, so that a test decides what happens first."""
        self.pauses[point] = Pause()
        return self.pauses[point]

    async def reach(self, point):
        if pause := self.pauses.pop(point, None):
            pause.is_reached = True
            await pause.end.wait()

    # Notes

    def write(self, text, space=None):
        return self.put("notes", str(uuid.uuid4()), space or self.user.space, text)

    def edit(self, note, text):
        self.put("notes", note, self.records["notes"][note].space, text)

    def put(self, collection, name, space, value):
        record = self.records[collection].setdefault(name, Record(space, value))
        record.value, record.is_sent = value, False
        self.enqueue(self.push)
        return name

    def texts(self):
        return sorted(record.value for record in self.records["notes"].values())

    def unsent(self):
        return {name: record for records in self.records.values() for name, record in records.items() if not record.is_sent}

    async def has(self, *texts):
        await eventually(f"{self} to have {', '.join(texts)}", lambda: set(texts) <= set(self.texts()))

    async def has_sent_everything(self):
        await eventually(f"{self} to send everything", lambda: not self.unsent())

    # Pushing and pulling

    async def subscribe(self):
        spaces = [self.user.space, *self.spaces]
        await self.link.call("subscribe", spaces=[self.entry(space, max(self.cursors[space].values())) for space in spaces])
        self.subscriptions = set(spaces)

    def entry(self, space, since):
        return {"id": space, "since": since, "ucan": self.ucan(space)}

    async def sync(self):
        await self.pull_all()
        await self.push()

    async def push(self):
        for collection, records in self.records.items():
            unsent = collections.defaultdict(list)
            for name, record in records.items():
                if not record.is_sent:
                    unsent[record.space].append((name, record))
            for space, all_records in unsent.items():
                for first in range(0, len(all_records), RECORDS_PER_PUSH):
                    await self.push_batch(collection, space, all_records[first : first + RECORDS_PER_PUSH])

    async def push_batch(self, collection, space, batch):
        values, changes = [record.value for _, record in batch], []
        for name, record in batch:
            content, wrapped = self.key(space).encrypt([collection, record.value])
            changes.append(change(record.cursor, content, name, **{self.KEY_FIELD: wrapped}))
        await self.reach("before a push")
        result = await self.call("push", space, changes=changes)
        if not result["ok"]:
            log.warning("%s: a push to %s was refused: %s", self, space, result["error"])
            return self.refusals.append(result["error"])
        for (_, record), value in zip(batch, values):
            record.cursor, record.is_sent = result["cursor"], record.value == value

    async def pull_all(self):
        known = set(self.spaces)
        for collection in COLLECTIONS:
            await self.pull(collection)
            await self.reach("between two pulls")
        if set(self.spaces) != known:
            self.enqueue(self.pull_all)
        self.subscribe_to_new_spaces()

    def subscribe_to_new_spaces(self):
        """Another device of the user may have joined one."""
        if self.subscriptions and not self.subscriptions.issuperset(self.spaces):
            self.enqueue(self.resume)

    async def fetch(self, collection):
        """Returns the state, the changed records and the cursor of each space."""
        spaces = [self.entry(space, self.cursors[space][collection]) for space in [self.user.space, *self.spaces]]
        states, records, cursors = {}, collections.defaultdict(list), {}
        for kind, data in (await self.link.call("pull", spaces=spaces))["chunks"]:
            if kind == "pull.begin":
                states[data["space"]] = data
            elif kind == "pull.record":
                records[data["space"]].append(data)
            elif kind == "pull.commit":
                cursors[data["space"]] = data["cursor"]
        return states, records, cursors

    async def pull(self, collection):
        """Pulls all spaces, and keeps the records of one collection."""
        states, records, cursors = await self.fetch(collection)
        for space, cursor in cursors.items():
            readable = self.decrypt(space, records[space])
            # Keys that are being rewrapped can be read with a later pull.
            if len(readable) == len(records[space]):
                self.cursors[space][collection] = max(cursor, self.cursors[space][collection])
            await self.reach("between the cursor and the records")
            if not self.loses_pulled_records:
                self.merge(space, readable, [collection])
        for space in cursors.keys() & self.spaces.keys():
            await self.follow_key(space, states[space])

    def apply_notification(self, notification):
        space = notification["space"]
        highest = max(self.cursors[space].values())
        if notification["cursor"] <= highest:
            return
        readable = self.decrypt(space, notification["records"])
        if notification["prev"] != highest or len(readable) < len(notification["records"]):
            return self.enqueue(self.pull_all)
        self.merge(space, readable, COLLECTIONS)
        self.cursors[space] = dict.fromkeys(COLLECTIONS, notification["cursor"])
        self.subscribe_to_new_spaces()

    def decrypt(self, space, records):
        readable, key = [], self.key(space)
        for record in records:
            try:
                readable.append((record, *key.decrypt(record["blob"], record[self.KEY_FIELD])))
            except Unreadable as error:
                log.warning("%s cannot read %s: %s", self, record["id"], error)
        return readable

    def merge(self, space, readable, wanted):
        """A change that is not sent yet wins, and is now based on the server's version."""
        for remote, collection, value in readable:
            if collection in wanted:
                record = self.records[collection].setdefault(remote["id"], Record(space, value, is_sent=True))
                if remote["cursor"] > record.cursor:
                    record.cursor, record.value = remote["cursor"], value if record.is_sent else record.value

    # Shared spaces

    @property
    def spaces(self):
        return {space: record.value for space, record in self.records["spaces"].items()}

    def ucan(self, space):
        return None if space == self.user.space else self.spaces[space]["ucan"]

    def key(self, space):
        return SpaceKey(1, self.user.secret) if space == self.user.space else SpaceKey(*self.spaces[space]["key"])

    def call(self, method, space, **params):
        return self.link.call(method, space=space, ucan=self.ucan(space), **params)

    def store_key(self, space, key, **access):
        value = self.spaces.get(space, {}) | access | {"key": list(key), "since": self.server.clock.now()}
        self.put("spaces", space, self.user.space, value)

    async def join(self, space, key, ucan, is_admin):
        self.store_key(space, key, ucan=ucan, is_admin=is_admin)
        await self.append_member(space, {"name": self.user.name, "ucan": ucan, "is_member": True})
        await self.subscribe()
        await self.synced()

    async def create_space(self):
        space = str(uuid.uuid4())
        await self.link.call("space.create", id=space, root_public_key=compressed(self.user.key))
        ucan = self.user.gives(self.user, "/space/admin", space, [], UCAN_LIFETIME)
        await self.join(space, SpaceKey(1, os.urandom(32)), ucan, True)
        return space

    async def invite(self, space, name):
        guest = self.user.look_up(name)
        ucan = self.user.gives(guest, "/space/write", space, [self.ucan(space)], UCAN_LIFETIME - DAY)
        await self.append_member(space, {"name": name, "ucan": ucan, "is_member": True})
        key = self.key(space)
        payload = json.dumps({"space": space, "epoch": key.epoch, "secret": key.secret.hex(), "ucan": ucan})
        await self.link.call("invitation.create", mailbox_id=guest.mailbox, payload=payload)

    async def list_invitations(self):
        for invitation in (await self.link.call("invitation.list"))["invitations"]:
            content = json.loads(invitation["payload"])
            self.invitations[content["space"]] = content | {"id": invitation["id"]}

    async def accept(self, space):
        invitation = await eventually(f"{self} to be invited", lambda: self.invitations.get(space))
        await self.join(space, self.key_in(invitation), invitation["ucan"], False)
        await self.link.call("invitation.delete", id=invitation["id"])

    def key_in(self, invitation):
        return SpaceKey(1, bytes.fromhex(invitation["secret"]))

    async def append_member(self, space, member):
        listed, payload = await self.call("membership.list", space), cbor2.dumps(member)
        await self.call(
            "membership.append",
            space,
            expected_version=listed["metadata_version"],
            prev_hash=listed["entries"][-1]["entry_hash"] if listed["entries"] else None,
            entry_hash=hashlib.sha256(payload).digest(),
            payload=payload,
        )

    async def members(self, space):
        entries = [cbor2.loads(entry["payload"]) for entry in (await self.call("membership.list", space))["entries"]]
        latest = {entry["name"]: entry for entry in entries}
        return {name: entry for name, entry in latest.items() if entry["is_member"]}

    async def remove_member(self, space, name):
        members = await self.members(space)
        removed = members.pop(name)
        await self.lock_out(space, name, hashlib.sha256(removed["ucan"].encode()).hexdigest())
        # Apps write all entries again for the new key, and each counts towards the server's rate limit.
        for member in [removed | {"is_member": False}, *members.values()]:
            await self.append_member(space, member)

    async def lock_out(self, space, name, ucan_id):
        await self.call("membership.revoke", space, ucan_cid=ucan_id)
        await self.change_key(space, set_min_key_generation=True)

    # Changing keys

    async def change_key(self, space, **options):
        await self.rewrap(space, await self.begin_epoch(space, **options))

    async def begin_epoch(self, space, **options):
        epoch = self.key(space).epoch + 1
        result = await self.call("epoch.begin", space, epoch=epoch, **options)
        if "error" in result:
            raise Refused(result["error"], "another change of the key came first")
        return epoch

    async def rewrap(self, space, epoch):
        listed = [data for _, data in (await self.call("deks.get", space))["chunks"] if epoch_of(data["dek"]) < epoch]
        await self.reach("before rewrapping")
        old = self.key(space)
        new = old.at(epoch)
        await self.call("deks.rewrap", space, deks=[{"id": key["id"], "dek": new.wrap(old.unwrap(key["dek"]))} for key in listed])
        await self.call("epoch.complete", space, epoch=epoch)
        if epoch > self.key(space).epoch:
            self.store_key(space, new)

    async def follow_key(self, space, state):
        """Takes up the key that a pull has named, or changes one that is too old."""
        key, access = self.key(space), self.spaces[space]
        try:
            if "rewrap_epoch" in state and state["rewrap_epoch"] > key.epoch:
                await self.rewrap(space, state["rewrap_epoch"])
            elif state["key_generation"] > key.epoch:
                self.store_key(space, key.at(state["key_generation"]))
            elif access["is_admin"] and self.server.clock.now() - access["since"] > KEY_LIFETIME:
                await self.change_key(space)
        except (Refused, Unreadable) as error:
            log.warning("%s: changing the key of %s failed: %r", self, space, error)


async def share(owner, *guests):
    """Creates a space that these devices share."""
    space = await owner.create_space()
    await invite(owner, space, *guests)
    return space


async def invite(owner, space, *guests):
    # The server announces each invitation after up to five seconds, so all are sent first.
    for guest in guests:
        await owner.invite(space, guest.user.name)
    for guest in guests:
        await guest.accept(space)

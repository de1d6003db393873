"""The notes app after an update to betterbase's client of September 2026. It reads none of February's field names."""

import os

from ..clients.sync_client_peer import did
from .device import COLLECTIONS, KEY_LIFETIME, Device, log
from .keys import SpaceKey, epoch_of
from .link import Link, Refused


class CurrentLink(Link):
    ATTEMPTS_AFTER_FAILURE = 1


class CurrentDevice(Device):
    """Until it writes a key, it sends the same bytes as a `Device`.

    - It compares a notification with the lowest cursor of its collections, and stores a cursor after the records.
    - After a conflict, it pulls and pushes once more.
    - The new key of a space is random, and it is stored on the server for each member. An invitation names the epoch of its key.
    - It derives the key of an epoch only if the server says that there is no share.
    """

    LINK, KEY_FIELD = CurrentLink, "wrapped_dek"

    async def push(self):
        count = len(self.refusals)
        await super().push()
        if "conflict" in self.refusals[count:]:
            await self.pull_all()
            await super().push()

    async def pull(self, collection):
        states, records, cursors = await self.fetch(collection)
        for space, cursor in cursors.items():
            if space in self.spaces:
                await self.follow_key(space, states[space])
            readable = self.decrypt(space, records[space])
            self.merge(space, readable, [collection])
            if len(readable) == len(records[space]):
                self.cursors[space][collection] = max(cursor, self.cursors[space][collection])

    def apply_notification(self, notification):
        space = notification["space"]
        lowest = min(self.cursors[space].values())
        if notification["cursor"] <= lowest:
            return
        readable = self.decrypt(space, notification["records"])
        if notification["prev"] != lowest or len(readable) < len(notification["records"]):
            return self.enqueue(self.pull_all)
        self.merge(space, readable, COLLECTIONS)
        self.cursors[space] = {name: max(cursor, notification["cursor"]) for name, cursor in self.cursors[space].items()}
        self.subscribe_to_new_spaces()

    def key_in(self, invitation):
        return SpaceKey(invitation["epoch"], bytes.fromhex(invitation["secret"]))

    def did_of(self, name):
        return did(self.user.look_up(name).key)

    async def lock_out(self, space, name, ucan_id):
        await self.call("membership.revoke", space, ucan_cid=ucan_id, member_did=self.did_of(name))
        await self.change_key(space, without=name, set_min_epoch=True)

    async def change_key(self, space, without=None, **options):
        members = [name for name in await self.members(space) if name != without]
        new = SpaceKey(await self.begin_epoch(space, **options), os.urandom(32))
        await self.reach("before sharing the key")
        # The server cannot tell that these shares are not encrypted.
        shares = [{"member_did": self.did_of(name), "wrapped_key": name.encode() + new.secret} for name in members]
        assert (await self.call("epochKeys.put", space, epoch=new.epoch, keys=shares))["count"] == len(shares)
        await self.rewrap(space, new)

    async def rewrap(self, space, new):
        old, listed = self.key(space), (await self.call("deks.get", space, since=0))["deks"]
        await self.reach("before rewrapping")
        observed = {key["id"]: key["wrapped_dek"] for key in listed if epoch_of(key["wrapped_dek"]) < new.epoch}
        keys = [
            {"id": name, "wrapped_dek": new.wrap(old.unwrap(key)), "observed_wrapped_dek": key} for name, key in observed.items()
        ]
        await self.call("deks.rewrap", space, deks=keys)
        await self.call("epoch.complete", space, epoch=new.epoch)
        self.store_key(space, new)

    async def key_of(self, space, epoch):
        try:
            share = (await self.call("epochKeys.get", space, epoch=epoch))["wrapped_key"]
        except Refused as refusal:
            if refusal.args[0] != "not_found":
                raise
            return self.key(space).at(epoch)
        assert share[:-32] == self.user.name.encode(), "the share is another member's"
        return SpaceKey(epoch, share[-32:])

    async def follow_key(self, space, state):
        access = self.spaces[space]
        try:
            if state["epoch"] <= self.key(space).epoch:
                if access["is_admin"] and self.server.clock.now() - access["since"] > KEY_LIFETIME:
                    await self.change_key(space)
            elif "rewrap_epoch" not in state:
                self.store_key(space, await self.key_of(space, state["epoch"]))
            elif access["is_admin"]:
                await self.rewrap(space, await self.key_of(space, state["rewrap_epoch"]))
        except Refused as error:
            log.warning("%s: changing the key of %s failed: %r", self, space, error)

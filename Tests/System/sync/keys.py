"""The encryption of the test client. Its formats are its own, except for the size and the first bytes of a wrapped key."""

import hashlib
import os
from typing import NamedTuple

import cbor2
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

# The key of a record encrypts only once, so its nonce need not vary.
RECORD_NONCE = bytes(12)


class Unreadable(Exception):
    """The device lacks the key."""


class SpaceKey(NamedTuple):
    """Later keys of a space can be derived from this one, and earlier ones cannot."""

    epoch: int
    secret: bytes

    def at(self, epoch):
        if epoch < self.epoch:
            raise Unreadable(f"the key of epoch {epoch} is gone")
        secret = self.secret
        for _ in range(self.epoch, epoch):
            secret = hashlib.sha256(secret).digest()
        return SpaceKey(epoch, secret)

    def wrap(self, key):
        nonce = os.urandom(8)
        return self.epoch.to_bytes(4, "big") + nonce + AESGCM(self.secret).encrypt(nonce, key, None)

    def unwrap(self, wrapped):
        try:
            return AESGCM(self.at(epoch_of(wrapped)).secret).decrypt(wrapped[4:12], wrapped[12:], None)
        except InvalidTag as error:
            raise Unreadable("the key is wrapped with another one") from error

    def encrypt(self, value):
        """Returns the content of a record and its wrapped key."""
        key = os.urandom(16)
        return AESGCM(key).encrypt(RECORD_NONCE, cbor2.dumps(value), None), self.wrap(key)

    def decrypt(self, content, wrapped):
        return cbor2.loads(AESGCM(self.unwrap(wrapped)).decrypt(RECORD_NONCE, content, None))


def epoch_of(wrapped):
    return int.from_bytes(wrapped[:4], "big")

"""A signing key that its provider has withdrawn ends at the next reload or start."""

import asyncio
import signal

import pytest
import websockets

from ..admin.api import PREFIX, send
from ..clients import sync_client_peer as sync
from ..harness import Node, free_port
from ..sync.accounts import IdentityProvider


class Withdrawing(sync.Issuer):
    """Publishes another key under the same ID."""

    key = sync.ec.generate_private_key(sync.ec.SECP256R1())


async def can_sync(port, user):
    try:
        connection = await sync.Connection.open(port, user.token())
        await connection.call("subscribe", spaces=[])
    except websockets.ConnectionClosed:
        return False
    await connection.socket.close()
    return True


def reload(node):
    count = len(node.lines("reloaded", what="identity providers"))
    node.process.send_signal(signal.SIGHUP)
    node.wait_for_lines("reloaded", count + 1, what="identity providers")


def restart(node):
    node.stop()
    node.start()


@pytest.mark.parametrize("renew", [reload, restart])
def test_a_withdrawn_key_ends_and_the_last_keys_outlast_an_outage(folder, renew):
    def accepted():
        headers = {"Authorization": f"Bearer {anna.token(aud=['varve'])}"}
        return send(node.admin_port, "GET", f"{PREFIX}/topics", headers=headers).status == 200, asyncio.run(can_sync(port, anna))

    with IdentityProvider() as provider:
        port, anna = free_port(), sync.User(provider.url, "anna")
        issuers = [f"{provider.url}={provider.url}/.well-known/jwks.json"]
        settings = {"access.issuers": issuers, "access.tokens": {"anna": {"right": "manage", "subject": f"{provider.url}#anna"}}}
        settings |= {"sync.issuers": issuers, "sync.http.listen": f"127.0.0.1:{port}", "sync.blobs.store": "none"}
        with Node(folder, settings).start() as node:
            assert accepted() == (True, True)
            provider.close()
            renew(node)
            assert accepted() == (True, True)
            provider.open()
            provider.listener.RequestHandlerClass = Withdrawing
            assert accepted() == (True, True)
            renew(node)
            assert accepted() == (False, False)

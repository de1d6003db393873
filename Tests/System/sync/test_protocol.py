"""The calls of the protocol one by one, from a client that shares no code with the server."""

import asyncio
import base64
import os
import random
import uuid

import pytest
from websockets.exceptions import ConnectionClosed

from ..clients.sync_client_peer import SCENARIOS, Connection, User, ask, change, compressed, dek
from ..harness.postgres import Postgres
from .sync_node import STORES, SyncNode


@pytest.fixture(scope="module", params=STORES)
def node(request, module_folder, provider, postgres):
    node = SyncNode(
        module_folder / f"on-{request.param}", provider, postgres.node_settings() | {"projections.store": request.param}
    )
    yield node.start()
    node.stop_and_verify()


@pytest.mark.parametrize("scenario", SCENARIOS)
async def test_scenario(node, alice, bob, scenario):
    await scenario(node.port, alice, bob)


async def test_an_interrupted_upload_is_repeated(node, alice):
    """N-7, X2: a file whose content was stored by a server that died then is completed by sending it again."""
    a, record, file = await Connection.open(node.port, alice.token()), change(0, b"x"), str(uuid.uuid4())
    await a.call("push", space=alice.space, changes=[record])
    path = f"{node.data}/files/spaces/{alice.space}/files/{file}"
    os.makedirs(os.path.dirname(path))
    with open(path, "wb") as content:
        content.write(b"content")
    url = f"/api/v1/spaces/{alice.space}/files/{file}"
    fields = {
        "Authorization": f"Bearer {alice.token()}",
        "X_Wrapped_DEK": base64.b64encode(dek(1)).decode(),
        "X_Record_ID": record["id"],
    }
    assert ask(node.port, "GET", url, **fields)[0] == 404
    assert ask(node.port, "PUT", url, b"content", **fields)[0] == 201
    assert ask(node.port, "GET", url, **fields)[:2] == (200, b"content")
    await a.socket.close()


async def test_a_server_without_its_database(folder, provider, alice, bob):
    """R11, R18, R26, R59: while the database is away every call is answered, and nothing is taken."""

    def health():
        return ask(node.port, "GET", "/health")[:2]

    with Postgres(folder / "postgres") as postgres:
        node = SyncNode(folder, provider, postgres.node_settings()).start()
        assert health() == (200, b'{"status":"healthy"}')
    node.wait_until("the failure", lambda: health() == (503, b'{"status":"unhealthy","error":"database unavailable"}'))
    a, entry = await Connection.open(node.port, alice.token()), {"space": alice.space, "ucan": "x"}
    assert await a.call("push", space=alice.space, changes=[change(0, b"x")]) == {"ok": False, "error": "internal"}
    assert (await a.call("subscribe", spaces=[{"id": alice.space, "since": 0}]))["errors"][0]["error"] == "internal"
    for method, params in [
        ("pull", {"spaces": [{"id": alice.space, "since": 0}]}),
        ("space.create", {"id": str(uuid.uuid4()), "root_public_key": compressed(alice.key)}),
        ("membership.revoke", entry | {"ucan_cid": "0" * 64}),
        ("membership.list", entry),
        ("epoch.begin", entry | {"epoch": 2}),
        ("invitation.create", {"mailbox_id": bob.mailbox, "payload": "come"}),
        ("invitation.list", {}),
    ]:
        assert (await a.call(method, **params))[0] == "internal", method
    await a.socket.close()
    with postgres:
        node.wait_until("the recovery", lambda: health()[0] == 200)
        node.stop()


async def cursors_of(connection, user):
    """Pulls the cursor of each record in the user's own space. No cursor may be missing or double."""
    await connection.call("pull", spaces=[{"id": user.space, "since": 0}])
    found = {data["id"]: data["cursor"] for name, data in connection.chunks if name == "pull.record"}
    assert sorted(found.values()) == list(range(1, len(found) + 1))
    return found


async def test_confirmed_pushes_survive_kills(folder, provider, seed):
    node, choices = SyncNode(folder, provider).start(), random.Random(seed)
    confirmed = {User(provider.url, f"pusher {number}"): {} for number in range(8)}

    def count():
        return sum(map(len, confirmed.values()))

    async def push(user, connection, kill_at):
        with pytest.raises(ConnectionClosed):
            while True:
                record = change(0, os.urandom(1000))
                confirmed[user][record["id"]] = (await connection.call("push", space=user.space, changes=[record]))["cursor"]
                if count() == kill_at:
                    node.kill()

    for _ in range(2):
        kill_at = count() + choices.randint(50, 500)
        await asyncio.gather(*[push(user, await Connection.open(node.port, user.token()), kill_at) for user in confirmed])
        assert count() >= kill_at
        node.start()
        for user, records in confirmed.items():
            connection = await Connection.open(node.port, user.token())
            assert records.items() <= (await cursors_of(connection, user)).items()
            await connection.socket.close()
    node.stop_and_verify()

"""The commands under `varve sync`: keys, the two ways to start a server, and moving from and to betterbase-sync."""

import re
import stat
import sys
import uuid
from pathlib import Path

import pytest
from websockets.asyncio.client import connect
from websockets.exceptions import InvalidStatus

from ..admin.terminal import Terminal
from ..clients.sync_client_peer import ask
from ..harness import ROOT, free_port, run
from .accounts import from_url64
from .sync_node import STORES, generate_key

# Everything that has to be the same after an import and an export.
CONTENTS = [
    "SELECT to_jsonb(spaces) - 'created_at' - 'updated_at' FROM spaces ORDER BY id",
    "SELECT id, space_id, md5(blob), cursor, wrapped_dek, deleted FROM records ORDER BY id",
    "SELECT space_id, id, record_id, size, wrapped_dek, cursor, deleted FROM files ORDER BY id",
    "SELECT * FROM members ORDER BY chain_seq",
    "SELECT * FROM revocations",
    "SELECT id, mailbox_id, payload, expires_at FROM invitations",
    "SELECT kid, private_key, public_key, is_active, is_primary FROM federation_signing_keys",
]
KEY_SHARES = "SELECT space_id, epoch, member_did, wrapped_key FROM epoch_keys ORDER BY epoch, member_did"


@pytest.fixture
def varve(folder):
    return Terminal(folder)


def start(varve, line, variables):
    process = varve.background(line, env=variables)
    process.wait_until("the server to start", lambda: "node ready" in process.output())
    return process


def test_keys_are_generated_promoted_and_retired(varve):
    def keys():
        return [line.partition("#")[2] for line in varve.output("sync federation-keys").splitlines()]

    for options in ("", "--domain https://", "--domain a.example.com --loud"):
        varve.enter(f"sync federation-keygen {options}", code=64)
    first = generate_key(varve, "--domain https://A.example.com:443/ --kid one --print-private")
    assert first["key_id"] == "https://a.example.com/.well-known/jwks.json#one"
    assert first["stored_in_database"] == first["promoted_for_signing"] == "true"
    assert re.fullmatch(r"[\w-]{43}", first["private_seed_base64url"])
    second = generate_key(varve, "--domain a.example.com --kid two --no-promote")
    assert second["promoted_for_signing"] == "false" and second["private_seed_base64url"].startswith("(hidden")
    assert keys() == ["one signs", "two published"]
    assert "already" in varve.output("sync federation-keygen --domain a.example.com --if-missing")
    assert generate_key(varve, "--domain a.example.com --kid two")["trusted_keys_entry"] == second["trusted_keys_entry"]
    assert keys() == ["one published", "two signs"]
    varve.enter(f"sync federation-retire {first['key_id']}")
    assert keys() == ["one retired", "two signs"]
    assert "there is no key" in varve.errors(f"sync federation-retire {first['key_id']}x", 65)


async def test_a_server_starts_as_in_the_containers_of_the_original(varve, alice):
    """A1, A10, A13, A15, G2, X1: a server without files and other servers has neither."""
    port = free_port()
    variables = {"TRUSTED_ISSUERS": alice.issuer, "LISTEN_ADDR": f"127.0.0.1:{port}", "METRICS_ADDR": "127.0.0.1:0"}
    assert varve.output("sync migrate") == "migrations complete\n"
    server = start(varve, "sync serve", variables)
    bearer = {"Authorization": f"Bearer {alice.token()}"}
    for method, path, fields, expected in [
        ("GET", "/health", {}, 200),
        ("GET", f"/api/v1/spaces/{alice.space}/files/{uuid.uuid4()}", bearer, 404),
        ("GET", "/api/v1/federation/trusted", bearer, 404),
        ("GET", "/api/v1/federation/status/example.com", bearer, 404),
        ("GET", "/nothing", {}, 401),
    ]:
        status, body, answer = ask(port, method, path, **fields)
        assert status == expected and answer["x-protocol-version"] == "1", (path, status, answer)
    try:
        await connect(f"ws://127.0.0.1:{port}/api/v1/federation/ws", subprotocols=["betterbase-rpc-v1"])
        raise AssertionError("a server was let in")
    except InvalidStatus as error:
        assert error.response.status_code == 404, error.response.status_code
    # A new seal encrypts the new keys, and the former one still opens the others.
    seal, old = varve.data / "federation.seal", generate_key(varve, "--domain a.example.com --kid old")
    stolen = seal.read_text()
    varve.output("cluster replace-keys")
    assert generate_key(varve, "--domain a.example.com --kid old") == old
    generate_key(varve, "--domain a.example.com")
    server.stop()
    # A key that cannot be decrypted is noticed at the start, and not when another server is called.
    seal.write_text(stolen)
    assert "cannot be decrypted" in varve.errors("sync serve", 69, env=variables)


def test_trial_accounts_need_nothing_else_and_outlast_a_change_of_the_port(varve):
    def example(name, *arguments):
        return run([sys.executable, ROOT / f"docs/examples/sync-{name}.py", *arguments]).stdout.strip()

    assert "must be a loopback address" in varve.errors("sync try --data data --listen 0.0.0.0:0", 78)
    for is_first in (True, False):
        port = free_port()
        server = start(varve, f"sync try --data data --listen 127.0.0.1:{port}", {"VARVE_ADMIN_LISTEN": "127.0.0.1:0"})
        url, token = f"ws://localhost:{port}/api/v1/ws", example("login", f"localhost:{port}", "anna")
        if is_first:
            example("push", url, token, "hello")
        assert "hello" in example("pull", url, token)
        server.stop()
    assert stat.S_IMODE((varve.data / "trial-accounts.json").stat().st_mode) == 0o600


@pytest.mark.parametrize("store, is_current", [("sqlite", False), *((store, True) for store in STORES)])
def test_a_database_is_the_same_after_an_import_and_an_export(varve, postgres, store, is_current):
    def execute(name, database):
        postgres.query(Path(__file__).with_name(f"betterbase_{name}.sql").read_text(), database)

    varve.settings = postgres.node_settings() | {"projections.store": store}
    source, target = (f"{word}_{store}_{int(is_current)}" for word in ("from", "to"))
    server = postgres.address.removesuffix("/postgres")
    for database in (source, target):
        postgres.query(f"CREATE DATABASE {database}")
        execute("tables", database)
    execute("rows", source)
    if is_current:
        execute("current", source)
        shares = "SELECT id, 'did:key:' || n, 3 + n % 2, sha256(int4send(n)) FROM spaces, generate_series(1, 3) n WHERE epoch = 4"
        postgres.query(f"INSERT INTO epoch_keys {shares}", source)
    # The original needs a key, so ours makes one and gives it up.
    key = generate_key(varve, "--domain old.example.com --print-private")
    varve.enter(f"sync federation-retire {key['key_id']}")
    private, public = (from_url64(key[name]).hex() for name in ("private_seed_base64url", "public_key_base64url"))
    values = rf"'https://old.example.com/.well-known/jwks.json#old', '\x{private}', '\x{public}', true"
    postgres.query(f"INSERT INTO federation_signing_keys (kid, private_key, public_key, is_primary) VALUES ({values})", source)

    counts = (
        f"2 spaces, 3001 records, 2 members' entries, 1 files, 1 revocations, {3 * is_current} key shares, 1 invitations, 1 keys"
    )
    assert counts in varve.output(f"sync import --from-database {server}/{source}")
    assert "2 existing spaces were not changed" in varve.output(f"sync import --from-database {server}/{source}")
    assert "spaces" in varve.output("replay --verify --all")
    if is_current:
        assert "no table epoch_keys" in varve.errors(f"sync export --to-database {server}/{target}", 65)
        execute("current", target)
    varve.enter(f"sync export --to-database {server}/{target}")
    # An export into a database with data fails and changes nothing.
    assert varve.enter(f"sync export --to-database {server}/{target}", code=None).returncode > 0
    for query in CONTENTS + [KEY_SHARES] * is_current:
        assert postgres.query(query, target) == postgres.query(query, source)


def test_only_a_database_of_the_original_is_imported(varve, postgres):
    refusal = varve.enter(f"sync import --from-database {postgres.address}", code=None)
    assert refusal.returncode > 0 and "spaces" in refusal.stderr and "SELECT" not in refusal.stderr
    varve.enter("sync import --from-database postgres://nobody@127.0.0.1:1/none", code=69)

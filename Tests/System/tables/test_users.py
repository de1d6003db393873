"""All users of an identity provider are callers, and none can harm another."""

import concurrent.futures
import json
import shutil
import time

import pytest

from ..admin import api
from ..harness import Node, run
from ..sync.accounts import IdentityProvider
from .application import bearing, event, post, token_of, trusting
from .http_client import fetch, ports, send

NOTES = """-- @from {name} typed by field type guarded
create table notes (id text primary key, owner text, text text not null);

-- @on Joined (_claims.email text, _claims.email_verified boolean default false)
-- @require verified
select :email_verified;
insert into notes values (:_key, :_caller, :email);

-- @on Written (text text)
-- @require yours
select not exists (select 1 from notes where id = :_key and owner is distinct from :_caller);
insert into notes values (:_key, :_caller, :text) on conflict (id) do update set text = excluded.text;

-- @on Signed (_caller optional)
insert into notes values (:_key, :_caller, '');

-- @query mine ()
select id from notes where owner = :_caller order by id;
-- @query everything (_caller optional)
select id, coalesce(owner = :_caller, false) as is_mine from notes order by id;
-- @query role (_claims.role text)
select :role as role;
-- @query report ()
select count(*) as count from notes;
"""
PROJECTIONS = ["own", "claims", "guests", "staff", "versions", "budget", "streams", "revised", "slow", "unguarded"]


@pytest.fixture(scope="module")
def provider():
    with IdentityProvider() as provider:
        yield provider


@pytest.fixture(scope="module")
def node(provider, module_folder):
    grants = dict.fromkeys(PROJECTIONS, "append") | {"staff.mine": "queries"}
    tokens = api.principals(admin={"right": "manage"}) | {
        "users": {"subject": f"{provider.url}#*", "projections": grants},
        "boss": {"subject": f"{provider.url}#boss", "right": "observe", "projections": {"staff.report": "queries"}},
    }
    settings = {"access.tokens": tokens, "access.anonymous_projections": {"guests": "append"}, "runtime.loops": 1}
    with Node(module_folder, ports() | trusting(provider) | settings | {"projections.caller_budget": "100KiB"}).start() as node:
        for name in [*PROJECTIONS[:-1], "closed"]:
            declare(node, name)
        yield node
        node.run("replay", "--verify")


def declare(node, name, text=NOTES):
    (node.folder / f"{name}.sql").write_text(text.format(name=name))
    node.run("projections", "apply", f"{name}.sql")


def rows(node, path, token):
    return fetch(node, path, **bearing(token))["rows"]


def test_each_user_is_a_caller_of_the_named_projections_and_of_nothing_else(node, provider):
    tokens = {user: token_of(provider, user) for user in ["anna", "ben", "*", "users", "\u212aate", "Kate"]}
    for number, token in enumerate(tokens.values()):
        status, result = post(node, "own", event(number, "Written", text="a"), token, key="the same key")
        assert (status, result["repeated"]) == (200, False)
        assert rows(node, "/own/queries/mine", token) == [{"id": str(number)}]
    owners = [row["owner"] for row in fetch(node, "/own/tables/notes")["rows"]]
    assert owners == [f"{provider.url}#{user}" for user in tokens]
    assert post(node, "own", event(0, "Written", text="b"), tokens["ben"])[1]["constraint"] == "yours"

    for token in (tokens["anna"], tokens["*"]):
        assert post(node, "closed", event(0, "Written", text="a"), token)[0] == 403
        for path in ("/own/tables/notes", "/own/events/0", "/closed/queries/mine"):
            fetch(node, path, status=403, **bearing(token))
        assert api.send(node.admin_port, "GET", f"{api.PREFIX}/topics", headers=bearing(token)["headers"]).status == 401
    for claims in ({"exp": int(time.time()) - 5}, {"aud": "other"}, {"sub": "a\nb"}, {"sub": "a" * 1000}):
        fetch(node, "/own/queries/mine", status=401, **bearing(token_of(provider, "anna", **claims)))
    for rights in (["--right=read"], ["--projection=own=tables"], ["--projection=*=append"]):
        assert "only the rights" in node.run("access", "add", "all", "--subject=https://a.example#*", *rights, code=None).stderr


def test_several_applications_admit_the_users_of_one_provider(node, provider):
    anna = token_of(provider, "anna")
    for name in ("first", "second"):
        declare(node, name)
        node.run("access", "add", name, f"--subject={provider.url}#*", f"--projection={name}=append")
    for name in ("first", "second"):
        assert post(node, name, event("a", "Written", text=""), anna)[0] == 200
        assert fetch(node, f"/{name}/tables/notes/a")["row"]["owner"] == f"{provider.url}#anna"
    node.run("access", "revoke", "first")
    assert [post(node, name, event("b", "Written", text=""), anna)[0] for name in ("first", "second")] == [403, 200]
    node.run("access", "revoke", "second")


def test_rules_read_claims_and_events_keep_only_those_that_a_replay_needs(node, provider):
    def user(**claims):
        return token_of(provider, "anna", email="anna@example.com", phone="555", **claims)

    assert post(node, "claims", event("a", "Joined", email_verified=True), user())[1]["constraint"] == "verified"
    assert post(node, "claims", [event("a", "Joined"), event("b", "Written", text="b")], user(email_verified=True))[0] == 200
    assert fetch(node, "/claims/tables/notes/a")["row"]["text"] == "anna@example.com"
    joined, written = node.run("log", "cat", "claims", "--json").stdout.splitlines()
    assert "anna@example.com" in joined and "anna@example.com" not in written
    assert "email_verified" not in joined and "phone" not in joined
    long_address = token_of(provider, "ben", email="b" * 3000, email_verified=True)
    assert post(node, "claims", event("c", "Joined", padding="x" * 14_000), long_address)[0] == 413

    assert rows(node, "/claims/queries/role", user(role="cook")) == [{"role": "cook"}]
    fetch(node, "/claims/queries/role", status=403, **bearing(user()))
    fetch(node, "/claims/queries/role", {"role": "boss"}, status=400, **bearing(user(role="cook")))


def test_a_query_and_a_handler_serve_guests_and_users_alike(node, provider):
    anna = token_of(provider, "anna")
    assert [post(node, "guests", event(key, "Signed"), token)[0] for key, token in [("a", anna), ("g", None)]] == [200, 200]
    for token, expected in [(anna, [True, False]), (None, [False, False])]:
        assert [row["is_mine"] for row in rows(node, "/guests/queries/everything", token)] == expected
    assert post(node, "guests", event("w", "Written", text=""), None)[0] == 401
    fetch(node, "/guests/queries/mine", status=401, user=None)


def test_a_user_with_further_rights_stays_the_same_person(node, provider):
    anna, boss = token_of(provider, "anna"), token_of(provider, "boss")
    assert post(node, "staff", event("b", "Written", text=""), boss)[0] == 200
    assert fetch(node, "/staff/tables/notes/b")["row"]["owner"] == f"{provider.url}#boss"
    assert rows(node, "/staff/queries/mine", boss) == [{"id": "b"}] and rows(node, "/staff/queries/mine", anna) == []
    assert rows(node, "/staff/queries/report", boss) == [{"count": 1}]
    fetch(node, "/staff/queries/report", status=403, **bearing(anna))


def test_guessing_a_version_reveals_nothing(node, provider):
    anna, ben = token_of(provider, "anna"), token_of(provider, "ben")
    note = event("a", "Written", text="first")
    assert post(node, "versions", [note, note], anna)[0] == 200
    change = event("a", "Written", text="changed")
    assert [post(node, "versions", change | {"version": guess}, ben)[1]["constraint"] for guess in range(4)] == ["yours"] * 4
    status, error = post(node, "versions", change | {"version": 1}, anna)
    assert (status, error["event"]) == (409, 0) and "version" not in error and "2" not in error["message"]
    assert fetch(node, "/versions/tables/notes/a")["row"]["text"] == "first"
    assert post(node, "versions", change | {"version": 2}, anna)[1]["versions"] == [3]


def test_a_user_exhausts_only_their_own_budget(node, provider):
    # Swift takes the Kelvin sign for a K.
    mallory, anna = token_of(provider, "\u212aate"), token_of(provider, "Kate")
    assert post(node, "budget", event("m", "Written", text="", padding="x" * 17_000), mallory)[0] == 413
    padded = event("m", "Written", text="", padding="x" * 15_000)
    outcomes = [post(node, "budget", padded, mallory, key=str(number)) for number in range(8)]
    assert [status for status, _ in outcomes] == [200] * 6 + [429] * 2 and outcomes[-1][1]["code"] == "over_budget"
    # The refusal is definite, so it must not hide an earlier success.
    assert post(node, "budget", padded, mallory, key="5")[1]["repeated"]
    assert fetch(node, "/budget/events/m")["version"] == 6
    assert post(node, "budget", padded | {"key": "a"}, anna)[0] == 200
    assert all(post(node, "budget", padded | {"key": "b"}, api.token("admin"))[0] == 200 for _ in range(8))
    long_claim = token_of(provider, "ben", email="b" * 5000, email_verified=True)
    assert post(node, "budget", [event(number, "Joined") for number in range(21)], long_claim)[0] == 200
    assert post(node, "budget", event("c", "Joined"), long_claim)[0] == 429


def test_a_user_whose_requests_are_slow_is_paused(node, provider):
    mallory, anna = token_of(provider, "mallory"), token_of(provider, "anna")
    tables = ", ".join(f"notes n{number}" for number in range(7))
    declare(node, "slow", f"{NOTES}-- @on Counted\n-- @require endless\nselect count(*) > 0 from {tables};\n")
    assert post(node, "slow", [event(number, "Written", text="") for number in range(100)], anna)[0] == 200
    with concurrent.futures.ThreadPoolExecutor() as pool:
        statuses = pool.map(lambda key: post(node, "slow", event(key, "Counted"), mallory)[0], range(4))
    assert sorted(statuses) == [422, 429, 429, 429]
    assert post(node, "slow", event("a", "Written", text=""), anna)[0] == 200


def test_users_cannot_append_without_a_guard(node, provider):
    node.run("log", "topic", "create", "unguarded")
    declare(
        node,
        "unguarded",
        "-- @from {name}\ncreate table t (n integer primary key);\n-- @on * (n integer)\ninsert into t values (:n);",
    )
    status, error = post(node, "unguarded", {"key": "a", "value": {"n": "text"}}, token_of(provider, "anna"))
    assert status == 403 and "guarded" in error["message"]


def test_a_user_has_a_limited_number_of_streams(node, provider):
    def follow(user):
        return send(node, "/streams/changes", {"query": "mine"}, **bearing(token_of(provider, user)))

    streams = [follow("mallory") for _ in range(33)]
    assert [stream.status for stream in streams] == [200] * 32 + [429] and follow("anna").status == 200
    streams[0].close()
    assert post(node, "streams", event("m", "Written", text=""), token_of(provider, "mallory"))[0] == 200
    node.wait_until("a free place", lambda: follow("mallory").status == 200)


def test_a_shared_live_query_ends_when_a_revision_makes_it_personal(node, provider):
    def next_data(stream):
        return next(json.loads(line[6:]) for line in stream if line.startswith(b"data: "))

    tokens = [token_of(provider, user) for user in ("anna", "ben")]
    assert post(node, "revised", event("a", "Written", text=""), tokens[0])[0] == 200
    streams = [send(node, "/revised/changes", {"query": "report"}, **bearing(token)) for token in tokens]
    assert [next_data(stream)["rows"] for stream in streams] == [[{"count": 1}]] * 2
    declare(node, "revised", NOTES.replace("count(*) as count from notes", "id from notes where owner = :_caller"))
    assert [next_data(stream)["error"]["code"] for stream in streams] == ["unavailable"] * 2


@pytest.mark.needs("root")
def test_a_full_topic_refuses_definitely(folder):
    with Node(folder, ports() | {"access.tokens": api.principals(admin={"right": "manage"})}) as node:
        node.data.mkdir()
        run(["mount", "-t", "tmpfs", "-o", "size=64m,mode=700", "tmpfs", node.data])
        try:
            declare(node.start(), "full")
            admin, note = api.token("admin"), event("a", "Written", text="x" * 15_000)
            for key in ["early", *range(29)]:
                assert post(node, "full", [note] * 60, admin, key=str(key))[0] == 200
            (node.data / "ballast").write_bytes(bytes(shutil.disk_usage(node.data).free - 2_500_000))
            node.wait_until("a refusal", lambda: post(node, "full", event("b", "Signed") | {"version": 99}, admin)[0] == 507)
            assert post(node, "full", [note] * 60, admin, key="early")[1]["repeated"]
        finally:
            node.kill()
            run(["umount", node.data])

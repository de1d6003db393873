"""Timers and calls on one node, with each store."""

import contextlib
import json
import threading

import pytest

from ..admin import api
from ..harness import PATIENCE, Node, free_port
from ..harness.postgres import Postgres
from .application import SECRET, Target, event, post
from .http_client import fetch, ports

ADMIN = api.token("admin")
PAST, FUTURE = "2020-01-01T00:00:00Z", "2100-01-01T00:00:00Z"
JOBS = """-- @from {name} typed by field type guarded
create table jobs (id text primary key, due timestamptz, runs integer not null, attempt text);
create index jobs_by_time on jobs (due);
create table outcomes (at integer primary key, id text not null, status integer, body json, failure text);

-- @on Planned (due timestamptz, runs integer default 1, attempt text default 'first')
insert into jobs values (:_key, :due, :runs, :attempt)
on conflict (id) do update set due = excluded.due, runs = excluded.runs, attempt = excluded.attempt;
-- @on Cancelled
delete from jobs where id = :_key;

-- @on Done (status integer optional, body json optional, failure text optional)
insert into outcomes values (:_offset, :_key, :status, :body, :failure);
delete from jobs where id = :_key and runs = 1;
update jobs set runs = runs - 1, due = :_time + interval '20 milliseconds' where id = :_key and runs > 1;
"""
TIMER = "-- @timer Done\nselect id as _key, due as _at from jobs;\n"


def call(target):
    return f"-- @call Done to {target}\nselect id as _key, due as _at, attempt as _id, 1.5 as amount from jobs;\n"


@pytest.fixture(scope="module")
def targets():
    with Target() as quick, Target() as slow:
        yield {"quick": quick, "slow": slow}


def settings_for(targets):
    named = {name: target.settings for name, target in targets.items()}
    named["impatient"] = targets["slow"].settings | {"timeout": "100ms"}
    named["dead"] = {"url": f"http://127.0.0.1:{free_port()}/secret-path", "secret": SECRET}
    tokens = api.principals(admin={"right": "manage"})
    return ports() | {"access.tokens": tokens, "projections.targets": named}


@pytest.fixture(scope="module", params=["sqlite", "postgres"])
def node(request, targets, module_folder):
    settings = settings_for(targets)
    with contextlib.ExitStack() as stack:
        if request.param == "postgres":
            settings |= stack.enter_context(Postgres(module_folder / "server", settings={"fsync": "off"})).node_settings()
        node = stack.enter_context(Node(module_folder / request.param, settings)).start()
        yield node
        node.run("replay", "--verify")


@pytest.fixture(autouse=True)
def fresh_targets(targets):
    for target in targets.values():
        target.calls, target.respond = [], lambda call: (200, b"{}")


class Jobs:
    def __init__(self, node, name, work):
        self.node, self.name = node, name
        self.declare(JOBS + work)

    def declare(self, text, *options, **keywords):
        (self.node.folder / f"{self.name}.sql").write_text(text.format(name=self.name))
        return self.node.run("projections", "apply", f"{self.name}.sql", *options, **keywords)

    def append(self, *events):
        status, result = post(self.node, self.name, events, ADMIN)
        assert status == 200, result

    def plan(self, *keys, due=PAST, **fields):
        self.append(*(event(key, "Planned", due=due, **fields) for key in keys))

    def outcomes(self, count=0):
        """Waits for so many."""

        def read():
            rows = fetch(self.node, f"/{self.name}/tables/outcomes", {"_limit": 10_000})["rows"]
            return len(rows) >= count and [rows]

        return self.node.wait_until(f"{count} outcomes", read)[0]

    def keys(self, count=0):
        return sorted(row["id"] for row in self.outcomes(count))

    def await_report(self, text):
        def reports():
            return self.node.run("projections", "list", code=None).stdout, self.node.run("status", "--json", code=None).stdout

        self.node.wait_until(text, lambda: all(text in report for report in reports()))


def test_a_timer_fires_once_for_each_due_row_and_never_for_a_cancelled_one(node):
    jobs = Jobs(node, "timed", TIMER)
    jobs.plan("later", "cancelled", due=FUTURE)
    jobs.append(event("cancelled", "Planned", due=PAST), event("cancelled", "Cancelled"))
    jobs.plan("repeated", runs=3)
    many = [f"job{number}" for number in range(600)]
    jobs.plan(*many)
    assert jobs.keys(603) == sorted(many + ["repeated"] * 3)
    assert post(node, "timed", event("later", "Done", at=FUTURE), ADMIN)[1]["code"] == "forbidden"
    node.run("replay", "--projection", "timed")
    jobs.plan("later")
    assert jobs.keys(604) == sorted(many + ["repeated"] * 3 + ["later"])


def test_a_timer_that_races_with_its_cancellation_fires_only_before_it(node):
    jobs = Jobs(node, "raced", TIMER)
    for number in range(100):
        jobs.plan(number)
        jobs.append(event(number, "Cancelled"))
    jobs.plan("last")
    node.wait_until("the last timer", lambda: "last" in jobs.keys())
    for number in range(100):
        types = [item["value"]["type"] for item in fetch(node, f"/raced/events/{number}")["events"]]
        assert types in (["Planned", "Cancelled"], ["Planned", "Done", "Cancelled"])


def test_rows_that_stay_due_are_reported_and_hold_up_no_others(node):
    jobs = Jobs(node, "stuck", TIMER)
    jobs.plan(*range(300), runs=0)
    jobs.plan("good", due="2021-01-01T00:00:00Z")
    assert jobs.keys(1) == ["good"]
    jobs.await_report("@timer Done has failed for 300 rows: the handlers neither delete the due row nor move its time")
    assert node.metrics()['varve_projection_overdue_rows{projection="stuck",type="Done"}'] >= 300
    jobs.declare(JOBS.replace("runs = 1;", "runs <= 1;") + TIMER)
    assert len(jobs.keys(301)) == 301
    node.wait_until("the end of the report", lambda: "@timer" not in node.run("projections", "list").stdout)


def test_a_call_is_signed_and_its_event_has_the_response_or_the_failure(node, targets):
    responses = {"json": (201, b'{"a": [1]}'), "text": (500, b"oh \xff"), "empty": (302, b""), "large": (200, b"1" * 20_000)}
    responses |= {"huge": (200, b"1" * 100_000)}
    targets["quick"].respond = lambda call: responses[call["key"]]
    jobs = Jobs(node, "called", call("quick"))
    jobs.plan(*responses)
    found = {row["id"]: (row["status"], row["body"], bool(row["failure"])) for row in jobs.outcomes(5)}
    assert found == {
        "json": (201, {"a": [1]}, False),
        "text": (500, "oh \ufffd", False),
        "empty": (302, None, False),
        "large": (200, None, True),
        "huge": (200, None, True),
    }
    assert {"type": "Done", "key": "json", "value": {"amount": 1.5}} in [body for _, body in targets["quick"].calls]
    node.run("replay", "--projection", "called")
    node.run("replay", "--verify", "--projection", "called")
    assert len(targets["quick"].calls) == 5

    # A body that the signature cannot read does not make the call again.
    mistyped = Jobs(
        node, "mistyped", "-- @on Done (body.a integer optional)\ndelete from jobs where runs = :a;\n" + call("quick")
    )
    mistyped.plan("json")
    [outcome] = mistyped.outcomes(1)
    assert (outcome["status"], outcome["body"]) == (201, None) and "body.a" in outcome["failure"]
    assert len(targets["quick"].calls) == 6

    unreachable = Jobs(node, "unreachable", call("dead"))
    unreachable.plan("a")
    [outcome] = unreachable.outcomes(1)
    assert outcome["status"] is None and outcome["failure"] and "secret-path" not in outcome["failure"]
    unreachable.await_report("the last call of @call Done to dead has failed")
    assert node.metrics()['varve_projection_calls_total{projection="unreachable",target="dead",status="none"}'] == 1
    node.run("projections", "drop", "unreachable")


def test_a_retry_keeps_the_idempotency_key_and_a_new_call_changes_it(node, targets):
    jobs = Jobs(node, "retried", call("quick"))
    jobs.plan("a", runs=3)
    jobs.outcomes(3)
    jobs.plan("a", "b", attempt="second")
    jobs.outcomes(5)
    first, second, third, new = targets["quick"].ids("a")
    assert first == second == third and len({first, new, *targets["quick"].ids("b")}) == 3


def test_a_slow_target_delays_nothing_else_and_a_cancelled_call_keeps_its_response(node, targets):
    released = threading.Event()
    targets["slow"].respond = lambda call: released.wait(PATIENCE) and (200, b"true")
    waiting, other = Jobs(node, "waiting", call("slow")), Jobs(node, "other", call("quick"))
    waiting.plan(*range(40))
    node.wait_until("the open calls", lambda: len(targets["slow"].calls) == 16)
    other.plan("a")
    assert other.keys(1) == ["a"]
    waiting.append(*(event(number, "Cancelled") for number in range(40)))
    called = sorted(body["key"] for _, body in targets["slow"].calls)
    # The calls outlast a rebuild.
    node.run("replay", "--projection", "waiting")

    impatient = Jobs(node, "impatient", call("impatient"))
    impatient.plan("late")
    assert impatient.outcomes(1)[0]["status"] is None
    node.run("projections", "drop", "impatient")
    released.set()
    assert waiting.keys(16) == called and len(called) == 16


@pytest.mark.parametrize("new_table", ["", "create table extra (id text primary key);\n"], ids=["in place", "rebuilt"])
def test_a_revision_says_how_many_rows_it_would_make_due(node, targets, new_table):
    jobs = Jobs(node, f"revised{len(new_table)}", "")
    jobs.plan("a", "b")
    jobs.plan("c", due=FUTURE)
    text = JOBS + new_table + call("quick")
    assert "2 rows of @call Done would be due at once" in jobs.declare(text, "--plan").stdout
    assert "2 rows of @call Done would be due at once" in jobs.declare(text, code=65).stderr
    assert "no target nobody" in jobs.declare(JOBS + call("nobody"), code=65).stderr
    assert not targets["quick"].calls
    jobs.declare(text, "--accept-changes")
    assert jobs.keys(2) == ["a", "b"]


def test_an_erasure_says_how_many_rows_it_would_make_due(node, targets):
    unless_stopped = "from jobs where not exists (select 1 from jobs stop where stop.id = 'stop');"
    jobs = Jobs(node, "erased", call("quick").replace("from jobs;", unless_stopped))
    jobs.plan("stop", "a")
    erase = ["log", "erase", "erased", "--key", "stop", "--yes"]
    assert "1 row of @call Done would be due at once" in node.run(*erase, code=65).stderr
    assert not targets["quick"].calls
    node.run(*erase, "--accept-changes")
    assert jobs.keys(1) == ["a"]


def test_calls_wait_after_a_restore_and_timers_do_not(folder, targets):
    quick, released = targets["quick"], threading.Event()
    quick.respond = lambda call: released.wait(PATIENCE) and (200, b"{}")
    with Node(folder, settings_for(targets) | {"backup.location": str(folder / "backup")}).start() as node:
        called, timed = Jobs(node, "called", call("quick")), Jobs(node, "timed", TIMER)
        called.plan("a")
        node.wait_until("the call", lambda: quick.calls)
        point = json.loads(node.run("backup", "create", "--json").stdout)["id"]
        released.set()
        called.outcomes(1)
        node.stop()
        node.data.rename(folder / "lost")
        node.run("recover", "--yes", "--backup", point, *node.arguments())

        node.start()
        called.await_report("varve projections resume called")
        timed.plan("a")
        assert timed.keys(1) == ["a"] and called.keys() == [] and len(quick.calls) == 1
        # Neither a deployment nor a restart stands in for the operator.
        called.declare(JOBS + call("quick") + "-- @query all_jobs ()\nselect id from jobs;")
        node.stop()
        node.start()
        called.await_report("varve projections resume called")
        assert "are resumed" in node.run("projections", "resume", "called").stdout
        assert called.keys(1) == ["a"]
        first, second = quick.ids("a")
        assert first == second and "not been waiting" in node.run("projections", "resume", "called").stdout

"""A client of the tables' HTTP port, and a projection to read with it."""

import http.client
import json
import time
import urllib.parse

from ..admin.api import token
from ..harness import PATIENCE, free_port, run

ITEMS = """-- @from {topic} typed by field type
-- @changes items by shelf
create table items (shelf text not null, id text not null, amount integer, note text, weight real, code blob, primary key (id));
create table pairs (shelf text not null, id text not null, primary key (shelf, id));
create view amounts as select amount from items;

-- @on Put (id text, shelf text, amount integer optional, note text optional, weight real optional, code blob optional)
insert into items (shelf, id, amount, note, weight, code) values (:shelf, :id, {amount}, :note, :weight, :code)
on conflict (id) do update set amount = excluded.amount, note = excluded.note;
insert into pairs (shelf, id) values (:shelf, :id) on conflict (shelf, id) do nothing;

-- @on Removed (id text)
delete from items where id = :id;

-- @query on_shelf (shelf text)
select id from items where shelf = :shelf order by id;

-- @query mine ()
select id from items where shelf = :_caller order by id;
"""


def ports(host="127.0.0.1"):
    return {key: f"{host}:{free_port()}" for key in ("projections.http.listen", "kafka.listen")}


def put(id, shelf="a", **fields):
    return {"type": "Put", "id": id, "shelf": shelf, **fields}


def removed(id):
    return {"type": "Removed", "id": id}


def without_timelines(positions):
    return [position.rpartition(".")[0] for position in positions]


def send(node, path, parameters=(), user="admin", headers=None, body=None, method=None):
    """Returns the response, whose body is still unread."""
    connection = http.client.HTTPConnection(node.settings["projections.http.listen"], timeout=PATIENCE)
    fields = {"Content-Type": "application/json", "Connection": "close"} | (
        {"Authorization": f"Bearer {token(user)}"} if user else {}
    )
    target = f"/projections{path}?{urllib.parse.urlencode(parameters)}"
    connection.request(method or ("POST" if body else "GET"), target, body and json.dumps(body), fields | (headers or {}))
    return connection.getresponse()


def fetch(node, path, parameters=(), status=200, **options):
    with send(node, path, parameters, **options) as response:
        body = response.read()
    assert response.status == status, body
    return json.loads(body)


class Items:
    """The projection `ITEMS` on a new topic of the same name. Its reads see all that it has produced."""

    def __init__(self, node, name, *events):
        self.node, self.name, self.count = node, name, 0
        node.run("log", "topic", "create", name)
        self.declare()
        if events:
            self.produce(*events)

    def declare(self, amount=":amount"):
        (self.node.folder / f"{self.name}.sql").write_text(ITEMS.format(topic=self.name, amount=amount))
        self.node.run("projections", "apply", f"{self.name}.sql")

    @property
    def position(self):
        return f"{self.name}-0@{self.count}"

    def produce(self, *events):
        self.node.run("log", "append", self.name, input="".join(json.dumps(event) + "\n" for event in events))
        self.count += len(events)
        self.get("tables/items", {"_limit": 1})

    def get(self, path, parameters=None, **options):
        return fetch(self.node, f"/{self.name}/{path}", {"_after": self.position, "_wait": "30s"} | (parameters or {}), **options)

    def pages(self, path, parameters):
        page = self.get(path, parameters)
        yield from page["rows"]
        while page["next"]:
            page = self.get(path, parameters | {"_cursor": page["next"]})
            yield from page["rows"]

    def table(self):
        return {row["id"]: row for row in self.pages("tables/items", {"_limit": 10_000})}

    def kcat(self, *options, code=0):
        """The table as a Kafka client computes it from the change topic."""
        source = ["-b", self.node.settings["kafka.listen"], "-t", f"changes.{self.name}.items", "-X", "fetch.wait.max.ms=10"]
        records = map(json.loads, run(["kcat", "-C", "-e", "-q", "-J", *source, *options], code=code).stdout.splitlines())
        rows = {json.loads(record["key"])["id"]: record["payload"] for record in records}
        return {id: json.loads(row) for id, row in rows.items() if row}


class Follower:
    """A copy of a table, or the result of a query, that is kept from server-sent events alone."""

    def __init__(self, items, parameters=None, **options):
        self.items, self.parameters, self.options = items, parameters or {}, options
        if "query" not in self.parameters:
            self.parameters = {"table": "items"} | self.parameters
        self.rows, self.id, self.response = {}, "", None
        self.state, self.result = "running", None

    def connect(self, node=None):
        """Returns the events up to `current`, or up to the first result."""
        if self.response:
            self.response.close()
        path, headers = f"/{self.items.name}/changes", {"Last-Event-ID": self.id}
        self.response = send(node or self.items.node, path, self.parameters, headers=headers, **self.options)
        assert self.response.status == 200, self.response.read()
        self.state = "running"
        return self.until("rows" if "query" in self.parameters else "current")

    def until(self, last):
        """Returns the events before `last`, as `put ID`, `delete ID` or their type. The end of the stream is the event `end`.

        The events `commit` and `state` are left out, because they depend on timing.
        """
        events, kind, deadline = [], None, time.monotonic() + PATIENCE
        for line in self.response:
            # Heartbeats keep the connection from timing out.
            assert time.monotonic() < deadline, f"no {last} after {events[-5:]} in the state {self.state}"
            name, _, value = line.decode().rstrip("\n").partition(": ")
            if name == "id":
                self.id = value
            elif name == "event":
                kind = value
            elif name == "data":
                event = self.apply(kind, json.loads(value))
                if event == last:
                    return events
                if kind not in ("commit", "state"):
                    events.append(event)
        assert last == "end", f"the stream ended after {events[-5:]}"
        return events

    def apply(self, kind, data):
        if kind == "state":
            self.state = data["state"]
            return self.state
        if kind == "failure":
            return data["error"]["code"]
        if kind in ("rows", "commit", "current"):
            self.result = data
        elif kind == "reset":
            self.rows.clear()
        elif kind == "put":
            self.rows[data["key"]["id"]] = data["row"]
        elif kind == "delete":
            self.rows.pop(data["key"]["id"], None)
        return f"{kind} {data['key']['id']}" if "key" in data else kind

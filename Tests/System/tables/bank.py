"""A bank with a guarded topic, and its clients."""

import json

from .http_client import fetch, send

BANK = """-- @from {name} typed by field type guarded
-- @errors skip
-- @changes accounts
create table accounts (
  id text primary key, owner text not null, card text unique, alias text constraint one_alias unique,
  cents integer not null constraint covered check (cents >= {minimum}) check (cents < 1000000),
  payer text constraint own_account check (payer = owner)
);

-- @on Opened (cents integer optional, card text optional, alias text optional)
insert into accounts values (:_key, :_caller, :card, :alias, :cents, null);

-- @on Sent (cents integer)
update accounts set cents = cents - :cents, payer = :_caller where id = :_key;

-- @on Received (cents integer)
update accounts set cents = cents + :cents where id = :_key;

-- @query total ()
select sum(cents) as cents, min(cents) as lowest, max(cents) as highest from accounts;

-- @query mine ()
select id from accounts where owner = :_caller order by id;
"""


def event(key, type, cents, version=None, **fields):
    return {"key": key, "version": version, "value": {"type": type, "cents": cents, **fields}}


class Bank:
    def __init__(self, node, name, text=BANK):
        self.node, self.name = node, name
        self.declare(text)

    def declare(self, text=BANK, minimum=0, *flags, **options):
        (self.node.folder / f"{self.name}.sql").write_text(text.format(name=self.name, minimum=minimum))
        return self.node.run("projections", "apply", f"{self.name}.sql", *flags, **options)

    def post(self, *events, key=None, node=None, **options):
        """Returns the status, and the result or the error."""
        headers = {"Idempotency-Key": key} if key else {}
        with send(node or self.node, f"/{self.name}/events", body=events, headers=headers, **options) as response:
            body = json.load(response)
        return response.status, body.get("error", body)

    def append(self, *events, status=200, **options):
        found, body = self.post(*events, **options)
        assert found == status, body
        return body

    def get(self, path, parameters=(), node=None, **options):
        return fetch(node or self.node, f"/{self.name}/{path}", parameters, **options)

    def balances(self, *parameters, **options):
        return {row["id"]: row["cents"] for row in self.get("tables/accounts", *parameters, **options)["rows"]}

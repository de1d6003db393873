"""A bank that is partitioned by its branches. Money moves only within a branch."""

PARTITIONS, TOTAL = 8, 200
# A key for each partition.
NAMES = ["branch8", "branch4", "branch0", "branch3", "branch17", "branch1", "branch7", "branch10"]

BRANCHES = """-- @from {name} typed by field type guarded
-- @partitions 8 by branch
create table accounts (
  branch text, id text, cents integer not null constraint covered check (cents >= {minimum}) check (cents < 1000000),
  primary key (branch, id)
);
create table transfers (branch text, number integer, cents integer not null, primary key (branch, number));
create table offers (branch text primary key, expires timestamptz not null);

-- @on Opened (expires timestamptz optional)
insert into accounts values (:_key, 'a', 100), (:_key, 'b', 100);
insert into offers select :_key, :expires where :expires is not null;

-- @on Moved (number integer, payer text, payee text, cents integer)
-- @require known_payee
select exists (select 1 from accounts where branch = :_key and id = :payee);
update accounts set cents = cents - :cents where branch = :_key and id = :payer;
update accounts set cents = cents + :cents where branch = :_key and id = :payee;
insert into transfers values (:_key, :number, :cents);

-- @timer Expired
select branch as _key, expires as _at from offers;

-- @on Expired
delete from offers where branch = :_key;

-- @query branch (name text)
select sum(cents) as cents, (select count(*) from transfers where branch = :name) as transfers from accounts where branch = :name;

-- @query total ()
select sum(cents) as cents from accounts;
"""


def opened(branch, **fields):
    return {"key": branch, "value": {"type": "Opened", **fields}}


def moved(branch, number, payer, payee, cents, version=None):
    value = {"type": "Moved", "number": number, "payer": payer, "payee": payee, "cents": cents}
    return {"key": branch, "version": version, "value": value}

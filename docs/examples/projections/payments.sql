-- A stand-in for a payment service, which seats.sql calls. Each payer begins with 20 coins.
-- @from payments guarded

create table accounts (
  payer text primary key,
  coins integer not null constraint enough_coins check (coins >= 0)
);

-- @on Charged (payer text, coins integer)
insert into accounts values (:payer, 20) on conflict (payer) do nothing;
update accounts set coins = coins - :coins where payer = :payer;

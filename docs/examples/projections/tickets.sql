-- Tickets with numbers, prices and secret codes. The guard decides them once, and a later price never changes a sold ticket.
-- @from tickets typed by field type guarded

create table shows (id text primary key, price numeric(6,2) not null, places integer not null, sold integer not null);
create table tickets (show text, number integer, guest text not null, price numeric(6,2) not null, code text not null, primary key (show, number));

-- @on Announced (price numeric(6,2), places integer)
insert into shows values (:_key, :price, :places, 0) on conflict (id) do update set price = excluded.price, places = excluded.places;

-- @on Sold (show text)
-- @require a_place_is_left
select sold < places from shows where id = :show;
-- @decide (number integer, price numeric(6,2), code text)
select sold + 1, price, gen_random_uuid() from shows where id = :show;
insert into tickets values (:show, :number, :_key, :price, :code);
update shows set sold = :number where id = :show;

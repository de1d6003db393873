-- The last twelve seats of a show. A user holds a seat for a minute, and then pays or loses the seat.
-- seats.html is the page for this file, and docs/guides/tables/timers.md explains the file.
-- @from seats typed by field type guarded

create table bookings (
  seat integer constraint seat_is_free primary key constraint seat_exists check (seat between 1 and 12),
  guest text not null,
  state text not null check (state in ('held', 'paying', 'paid')),
  -- The end of the hold, or the next attempt to charge.
  due timestamptz,
  payment text
);
create index bookings_by_guest on bookings (guest);
create index bookings_by_time on bookings (state, due);

-- @on Held (_key integer as seat)
-- @require at_most_four_seats
select count(*) < 4 from bookings where guest = :_caller;
-- @decide (until timestamptz)
select :_time + interval '1 minute';
insert into bookings (seat, guest, state, due) values (:seat, :_caller, 'held', :until);

-- @timer Expired
select seat as _key, due as _at from bookings where state = 'held';

-- @on Expired (_key integer as seat)
delete from bookings where seat = :seat;

-- @on Ordered (_key integer as seat)
-- @require seat_is_held_by_you
select guest = :_caller and state = 'held' from bookings where seat = :seat;
-- @decide (payment text)
select gen_random_uuid();
update bookings set state = 'paying', due = :_time, payment = :payment where seat = :seat;

-- @call Charged to payments
select seat as _key, due as _at, payment as _id, guest as payer, 9 as coins from bookings where state = 'paying';

-- The target accepts with 200, and declines with 422. After any other outcome, the call is repeated.
-- @on Charged (_key integer as seat, id text, status integer default 0)
delete from bookings where seat = :seat and payment = :id and :status = 422;
update bookings set state = 'paid', due = null where seat = :seat and payment = :id and :status = 200;
update bookings set due = :_time + interval '5 seconds' where seat = :seat and payment = :id and state = 'paying';

-- Other users and guests see only that a seat is taken.
-- @query hall (_caller optional)
select seat, case when guest = :_caller then state else 'taken' end as state from bookings order by seat;

-- @test an unpaid seat is lost after a minute
-- @given 2027-02-01T19:00:00Z key 7 header varve_caller anna {"type": "Held"}
-- @at 2027-02-01T19:00:59Z
select seat, state from bookings;
-- seat | state
-- 7    | held

-- @at 2027-02-01T19:01:00Z
select seat, state from bookings;
-- seat | state

-- @test a charge is repeated until the target responds
-- @given 2027-02-01T19:00:00Z key 7 header varve_caller anna {"type": "Held"}
-- @given key 7 header varve_caller anna {"type": "Ordered"}
-- @responds Charged never
-- @at 2027-02-01T19:05:00Z
-- @responds Charged 200 {}
select seat, state from bookings;
-- seat | state
-- 7    | paid

-- @test a declined charge frees the seat
-- @given key 7 header varve_caller anna {"type": "Held"}
-- @given key 7 header varve_caller anna {"type": "Ordered"}
-- @responds Charged 422
select seat, state from bookings;
-- seat | state

-- @test no client can claim to have paid
-- @given key 7 header varve_caller anna {"type": "Charged", "id": "x", "status": 200}
-- @rejects only the node

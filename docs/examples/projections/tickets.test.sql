-- @test a ticket keeps the price of its day
-- @given key matinee {"type": "Announced", "price": 8, "places": 2}
-- @given key anna {"type": "Sold", "show": "matinee"}
-- @given key matinee {"type": "Announced", "price": 9.5, "places": 2}
-- @given key ben {"type": "Sold", "show": "matinee"}
select number, guest, price from tickets;
-- number | guest | price
-- 1      | anna  | 8.00
-- 2      | ben   | 9.50

-- @test only a show with a free place sells a ticket
-- @given key anna {"type": "Sold", "show": "matinee"}
-- @rejects a_place_is_left
-- @given key matinee {"type": "Announced", "price": 8, "places": 1}
-- @given key anna {"type": "Sold", "show": "matinee"}
-- @given key ben {"type": "Sold", "show": "matinee"}
-- @rejects a_place_is_left

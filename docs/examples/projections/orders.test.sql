-- @test a shipped order keeps its price and its lines
-- @given OrderPlaced {"id": "o-1", "customer": {"name": "Anna"}, "total": 12.5,
--   "lines": [{"sku": "tea", "quantity": 2}, {"sku": "cup"}]}
-- @given 2026-12-23T10:00:00Z OrderShipped {"id": "o-1"}
select * from orders;
-- id  | customer | total | status  | updated
-- o-1 | Anna     | 12.50 | shipped | 2026-12-23T10:00:00.000Z
select place, sku, quantity from order_lines order by place;
-- place | sku | quantity
-- 0     | tea | 2
-- 1     | cup | 1

-- @test a payment may come before its order
-- @given PaymentReceived {"id": "p-1", "order": {"id": "o-1"}, "amount": 10}
-- @given OrderPlaced {"id": "o-1", "customer": {"name": "Anna"}, "total": 12.5, "lines": []}
select id, unpaid from balances;
-- id  | unpaid
-- o-1 | 2.50

-- @given PaymentReceived {"id": "p-2", "order": {"id": "o-1"}, "amount": "2.50"}
select id, unpaid from balances;
-- id  | unpaid
-- o-1 | 0.00

-- @test a cancelled order loses its lines and is not shipped
-- @given OrderPlaced {"id": "o-1", "customer": {"name": "Anna"}, "total": 3, "lines": [{"sku": "tea"}]}
-- @given OrderCancelled {"id": "o-1"}
-- @given OrderShipped {"id": "o-1"}
select status, (select count(*) from order_lines) as lines from orders;
-- status    | lines
-- cancelled | 0

-- @test a rejected order leaves no rows
-- @given OrderPlaced {"id": "o-1", "customer": {"name": "Anna"}, "total": "twelve", "lines": []}
-- @rejects total
-- @given OrderPlaced {"id": "o-2", "customer": {"name": "Ben"}, "total": 3, "lines": [{"sku": "tea", "quantity": 0}]}
-- @rejects constraint
select id from orders;
-- id

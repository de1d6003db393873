-- Orders with their lines, and payments from a second topic.

-- @from orders
-- @from payments
-- @errors skip up to 100
-- @changes orders by customer

create table orders (
  id text not null,
  customer text not null,
  total numeric(12,2) not null,
  status text not null,
  updated timestamptz not null,
  primary key (id)
);

create table order_lines (
  order_id text not null,
  place integer not null,
  sku text not null,
  quantity integer not null check (quantity > 0),
  primary key (order_id, place)
);

create table payments (
  id text not null,
  order_id text not null,
  amount numeric(12,2) not null,
  primary key (id)
);
create index payments_of_order on payments (order_id);

-- @on OrderPlaced (id text, customer.name text as customer, total numeric(12,2))
insert into orders (id, customer, total, status, updated)
values (:id, :customer, :total, 'placed', :_time)
on conflict (id) do nothing;

-- @on OrderPlaced (id text, lines[*].sku text, lines[*].quantity integer default 1)
insert into order_lines (order_id, place, sku, quantity)
values (:id, :_index, :sku, :quantity)
on conflict (order_id, place) do nothing;

-- @on OrderShipped, OrderDelivered (id text)
update orders
set status = case when :_type = 'OrderShipped' then 'shipped' else 'delivered' end, updated = :_time
where id = :id and status <> 'cancelled';

-- @on OrderCancelled (id text)
update orders set status = 'cancelled', updated = :_time where id = :id;
delete from order_lines where order_id = :id;

-- @on PaymentReceived from payments (id text, order.id text as order_id, amount numeric(12,2))
insert into payments (id, order_id, amount) values (:id, :order_id, :amount)
on conflict (id) do nothing;

-- A payment may arrive before its order, so each has its own table, and a view joins them.
create view balances as
select o.id, o.customer, o.total - coalesce(sum(p.amount), 0) as unpaid
from orders o left join payments p on p.order_id = o.id
group by o.id, o.customer, o.total;

-- @query of_customer (customer text)
select id, total, status from orders where customer = :customer order by updated desc, id;

-- TPC-C's New-Order and Payment. All events of a customer have the key W/D/C, so that the customer can be erased.
-- @from tpcc typed by field type guarded

create table warehouse (w_id integer primary key, w_name text not null, w_tax numeric(4,4) not null, w_ytd numeric(12,2) not null);
create table district (
  w_id integer, d_id integer, d_name text not null, d_tax numeric(4,4) not null, d_ytd numeric(12,2) not null,
  d_next_o_id integer not null, primary key (w_id, d_id)
);
create table customer (
  w_id integer, d_id integer, c_id integer, c_first text not null, c_last text not null, c_credit text not null,
  c_discount numeric(4,4) not null, c_balance numeric(12,2) not null, c_ytd_payment numeric(12,2) not null,
  c_payment_cnt integer not null, c_data text not null, primary key (w_id, d_id, c_id)
);
create index customer_by_name on customer (w_id, d_id, c_last, c_first);
create table history (
  id integer primary key, c_w_id integer not null, c_d_id integer not null, c_id integer not null, w_id integer not null,
  d_id integer not null, h_date timestamptz not null, h_amount numeric(6,2) not null, h_data text not null
);
create table item (i_id integer primary key, i_name text not null, i_price numeric(5,2) not null);
create table stock (
  w_id integer, i_id integer, s_quantity integer not null, s_ytd integer not null, s_order_cnt integer not null,
  s_remote_cnt integer not null, primary key (w_id, i_id)
);
create table orders (
  w_id integer, d_id integer, o_id integer, c_id integer not null, o_entry_d timestamptz not null, o_carrier_id integer,
  o_ol_cnt integer not null, o_all_local boolean not null, primary key (w_id, d_id, o_id)
);
create table new_order (w_id integer, d_id integer, o_id integer, primary key (w_id, d_id, o_id));
create table order_line (
  w_id integer, d_id integer, o_id integer, ol_number integer, i_id integer not null, supply_w_id integer not null,
  quantity integer not null, amount numeric(6,2) not null, primary key (w_id, d_id, o_id, ol_number)
);

-- @on Warehouse (w integer, name text, tax numeric(4,4))
insert into warehouse values (:w, :name, :tax, 0);

-- @on District (w integer, d integer, name text, tax numeric(4,4))
insert into district values (:w, :d, :name, :tax, 0, 1);

-- @on Customer (w integer, d integer, c integer, first text, last text, credit text, discount numeric(4,4))
insert into customer values (:w, :d, :c, :first, :last, :credit, :discount, 0, 0, 0, '');

-- @on Item (i integer, name text, price numeric(5,2))
insert into item values (:i, :name, :price);
insert into stock select w_id, :i, 50, 0, 0, 0 from warehouse;

-- @on NewOrder (w integer, d integer, c integer)
-- @require customer_exists
select :_key = w_id || '/' || d_id || '/' || c_id from customer where w_id = :w and d_id = :d and c_id = :c;
-- @decide (o_id integer)
select d_next_o_id from district where w_id = :w and d_id = :d;
update district set d_next_o_id = :o_id + 1 where w_id = :w and d_id = :d;
insert into orders values (:w, :d, :o_id, :c, :_time, null, 0, true);
insert into new_order values (:w, :d, :o_id);

-- @on NewOrder (w integer, d integer, lines[*].i integer, lines[*].supply integer, lines[*].quantity integer)
-- @require item_exists
select exists (select 1 from stock where w_id = :supply and i_id = :i);
-- @decide (amount numeric(6,2))
select :quantity * i_price from item where i_id = :i;
insert into order_line values (:w, :d, :o_id, :_index + 1, :i, :supply, :quantity, :amount);
update stock set
  s_quantity = case when s_quantity >= :quantity + 10 then s_quantity - :quantity else s_quantity - :quantity + 91 end,
  s_ytd = s_ytd + :quantity, s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + (:supply <> :w)
where w_id = :supply and i_id = :i;
update orders set o_ol_cnt = o_ol_cnt + 1, o_all_local = o_all_local and :supply = :w where w_id = :w and d_id = :d and o_id = :o_id;

-- @on NewOrder (w integer, d integer, c integer)
-- @require five_to_fifteen_lines
select o_ol_cnt between 5 and 15 from orders where w_id = :w and d_id = :d and o_id = :o_id;
-- @decide (total numeric(12,2))
select round((select sum(amount) from order_line where w_id = :w and d_id = :d and o_id = :o_id) * (1 - c_discount) * (1 + w_tax + d_tax), 2)
from customer join district using (w_id, d_id) join warehouse using (w_id) where w_id = :w and d_id = :d and c_id = :c;

-- @on Payment (w integer, d integer, cw integer, cd integer, c integer optional, last text optional, amount numeric(6,2))
-- @decide (c_id integer optional, data text)
select coalesce(:c, (
    select c_id from customer where w_id = :cw and d_id = :cd and c_last = :last order by c_first, c_id limit 1
    offset (select (count(*) - 1) / 2 from customer where w_id = :cw and d_id = :cd and c_last = :last)
  )), w_name || '    ' || d_name
from district join warehouse using (w_id) where w_id = :w and d_id = :d;
-- @require customer_exists
select :_key = w_id || '/' || d_id || '/' || c_id from customer where w_id = :cw and d_id = :cd and c_id = :c_id;
insert into history values (:_offset, :cw, :cd, :c_id, :w, :d, :_time, :amount, :data);
update warehouse set w_ytd = w_ytd + :amount where w_id = :w;
update district set d_ytd = d_ytd + :amount where w_id = :w and d_id = :d;
update customer set c_balance = c_balance - :amount, c_ytd_payment = c_ytd_payment + :amount, c_payment_cnt = c_payment_cnt + 1,
  c_data = case when c_credit = 'BC' then left(c_id || ' ' || :amount || ' ' || c_data, 500) else c_data end
where w_id = :cw and d_id = :cd and c_id = :c_id;

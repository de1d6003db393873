-- The tables and the first rows of all cases, one statement in each line.
create table t (id integer primary key, n integer, r real, s text default 'it''s', b blob) strict, without rowid;
create table u (k text, id integer, n integer not null default -5 check (n <> 13), tag integer unique, primary key (k, id));
create index t_by_n on t (n desc, s);
create index u_by_id on u (id) where n * 2 > 0;
create view totals as select t.id, t.s, count(u.k) as entries from t left join u on u.id = t.id group by t.id, t.s;
insert into t values (1, 10, 1.5, 'a', x'00'), (2, null, null, 'B', null), (3, 9223372036854775807, 2.5, 'é', x'');
insert into u (k, id, n) values ('x', 1, 1), ('y', 1, 2), ('x', 4, 3);
create table e (id integer primary key, ok boolean default true, at timestamptz check (extract(year from at) <> 1999), m numeric(9,2) default 0.1, doc json);
insert into e values (1, true, '2024-01-31T23:15:07.25Z', 12.5, '{"a": [1, " "]}'), (2, false, '1969-12-31', -0.05, null), (3, null, null, 1, 'null');

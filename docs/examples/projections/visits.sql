-- The number of visits to each page of a site. The node of `make run` has this projection.

-- @from visits
-- @errors skip
-- @changes pages

create table pages (page text primary key, visits integer not null);

-- @on * (page text)
insert into pages values (:page, 1)
on conflict (page) do update set visits = pages.visits + 1;

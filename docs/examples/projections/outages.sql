-- The times during which each node was offline, from Varve's own events.

-- @from cluster protobuf

create table nodes (
  node_id blob not null,
  name text not null,
  joined timestamptz not null,
  removed timestamptz,
  primary key (node_id)
);

create table outages (
  node_id blob not null,
  since timestamptz not null,
  ended timestamptz,
  primary key (node_id, since)
);

-- @on varve.cluster.NodeJoined.v1 (node_id, name)
insert into nodes (node_id, name, joined) values (:node_id, :name, :_time);

-- @on varve.cluster.NodeLivenessChanged.v1 (node_id, liveness, since_ms timestamptz as since)
update outages set ended = :since
where node_id = :node_id and ended is null and :liveness <> 'LIVENESS_OFFLINE';
insert into outages (node_id, since)
select :node_id, :since
where :liveness = 'LIVENESS_OFFLINE'
  and not exists (select 1 from outages o where o.node_id = :node_id and o.ended is null)
on conflict (node_id, since) do nothing;

-- @on varve.cluster.NodeRemoved.v1 (node_id)
update nodes set removed = :_time where node_id = :node_id;
update outages set ended = :_time where node_id = :node_id and ended is null;

-- @query downtime (since timestamptz default 0)
select n.name, count(*) as outages, extract(epoch from sum(o.ended - o.since)) as seconds
from outages o join nodes n on n.node_id = o.node_id
where o.ended is not null and o.since >= :since
group by n.node_id, n.name
order by seconds desc, n.name;

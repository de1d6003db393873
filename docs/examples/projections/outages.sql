-- The times during which each node was offline, from Varve's own events.

-- @from cluster protobuf

create table nodes (
  node_id blob not null,
  name text not null,
  joined integer not null,
  removed integer,
  primary key (node_id)
);

create table outages (
  node_id blob not null,
  since integer not null,
  ended integer,
  primary key (node_id, since)
);

-- @on varve.cluster.NodeJoined.v1 (node_id, name)
insert into nodes (node_id, name, joined) values (:node_id, :name, :_time);

-- @on varve.cluster.NodeLivenessChanged.v1 (node_id, liveness, since_ms)
update outages set ended = :since_ms
where node_id = :node_id and ended is null and :liveness <> 'LIVENESS_OFFLINE';
insert into outages (node_id, since)
select :node_id, :since_ms
where :liveness = 'LIVENESS_OFFLINE'
  and not exists (select 1 from outages o where o.node_id = :node_id and o.ended is null)
on conflict (node_id, since) do nothing;

-- @on varve.cluster.NodeRemoved.v1 (node_id)
update nodes set removed = :_time where node_id = :node_id;
update outages set ended = :_time where node_id = :node_id and ended is null;

-- @query downtime (since time default 0)
select n.name, count(*) as outages, sum(o.ended - o.since) as down_ms
from outages o join nodes n on n.node_id = o.node_id
where o.ended is not null and o.since >= :since
group by n.node_id, n.name
order by down_ms desc, n.name;

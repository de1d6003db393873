-- @test an outage lasts from the first report until the node is back or removed
-- @given varve.cluster.NodeJoined.v1 {"node_id": "AQI=", "name": "alpha"}
-- @given varve.cluster.NodeLivenessChanged.v1 {"node_id": "AQI=", "liveness": "LIVENESS_OFFLINE", "since_ms": 2000}
-- @given varve.cluster.NodeLivenessChanged.v1 {"node_id": "AQI=", "liveness": "LIVENESS_OFFLINE", "since_ms": 3000}
-- @given varve.cluster.NodeLivenessChanged.v1 {"node_id": "AQI=", "liveness": "LIVENESS_ONLINE", "since_ms": 4000}
-- @given varve.cluster.NodeLivenessChanged.v1 {"node_id": "AQI=", "liveness": "LIVENESS_OFFLINE", "since_ms": 5000}
select since, ended from outages order by since;
-- since                    | ended
-- 1970-01-01T00:00:02.000Z | 1970-01-01T00:00:04.000Z
-- 1970-01-01T00:00:05.000Z | NULL

-- @given varve.cluster.NodeRemoved.v1 {"node_id": "AQI=", "forced": true}
select n.node_id, n.name, o.ended from nodes n join outages o on o.node_id = n.node_id where o.since = to_timestamp(5);
-- node_id | name  | ended
-- \x0102  | alpha | 1970-01-01T00:00:06.000Z

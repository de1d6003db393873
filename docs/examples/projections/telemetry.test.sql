-- @test readings are summed by hour and sensor, also if they come late
-- @given {"device": "d-1", "at": "2026-12-23T10:15:00Z", "readings": {"temperature": 21.5, "humidity": 40}}
-- @given {"device": "d-1", "at": "2026-12-23T11:00:00Z", "readings": {"temperature": 19.0004}}
-- @given {"device": "d-1", "at": "2026-12-23T10:45:00Z", "readings": {"temperature": 22}}
select hour, sensor, readings, lowest, highest from hours order by hour, sensor;
-- hour                     | sensor      | readings | lowest | highest
-- 2026-12-23T10:00:00.000Z | humidity    | 1        | 40.000 | 40.000
-- 2026-12-23T10:00:00.000Z | temperature | 2        | 21.500 | 22.000
-- 2026-12-23T11:00:00.000Z | temperature | 1        | 19.000 | 19.000
select average from averages where sensor = 'temperature' order by hour;
-- average
-- 21.750
-- 19.000
select seen from devices;
-- seen
-- 2026-12-23T11:00:00.000Z

-- @test hours expire after 90 days
-- @given 2026-09-01T10:00:00Z {"device": "d-1", "at": "2026-09-01T10:00:00Z", "readings": {"humidity": 40}}
-- @given 2026-12-23T10:00:00Z {"device": "d-1", "at": "2026-12-23T10:00:00Z", "readings": {"humidity": 60}}
select total from hours;
-- total
-- 60.000

-- Hourly statistics of sensors. The events have no type, and the topic is partitioned by device.

-- @from telemetry
-- @order free
-- @errors topic telemetry.rejected

create table hours (
  device text not null,
  hour integer not null,
  sensor text not null,
  readings integer not null,
  lowest integer not null,
  highest integer not null,
  total integer not null,
  primary key (device, hour, sensor)
);

create table devices (
  device text not null,
  seen integer not null,
  primary key (device)
);

-- Values are stored as integers, in thousandths, so that their sum is exact.
-- @on * (device text, at time, readings.* decimal(3) rounded as value)
insert into hours (device, hour, sensor, readings, lowest, highest, total)
values (:device, :at / 3600000 * 3600000, :_name, 1, :value, :value, :value)
on conflict (device, hour, sensor) do update set
  readings = hours.readings + 1,
  lowest = case when excluded.lowest < hours.lowest then excluded.lowest else hours.lowest end,
  highest = case when excluded.highest > hours.highest then excluded.highest else hours.highest end,
  total = hours.total + excluded.total;

-- Hours expire after 90 days. The record's time decides, so that a device with a wrong clock cannot delete its history.
-- @on * (device text, at time)
insert into devices (device, seen) values (:device, :at)
on conflict (device) do update set seen = excluded.seen where excluded.seen > devices.seen;
delete from hours where device = :device and hour < :_time - 7776000000;

create view averages as
select device, hour, sensor, cast(total as real) / readings / 1000 as average from hours;

-- @query day (device text, sensor text, from_time time as start)
select hour, average from averages
where device = :device and sensor = :sensor and hour >= :start and hour < :start + 86400000
order by hour;

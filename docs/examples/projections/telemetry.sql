-- Hourly statistics of sensors. The events have no type, and the topic is partitioned by device.

-- @from telemetry
-- @order free
-- @errors topic telemetry.rejected

create table hours (
  device text not null,
  hour timestamptz not null,
  sensor text not null,
  readings integer not null,
  lowest numeric(15,3) not null,
  highest numeric(15,3) not null,
  total numeric(15,3) not null,
  primary key (device, hour, sensor)
);

create table devices (
  device text not null,
  seen timestamptz not null,
  primary key (device)
);

-- A sum of numerics is exact, unlike a sum of reals.
-- @on * (device text, at timestamptz, readings.* numeric(15,3) rounded as value)
insert into hours (device, hour, sensor, readings, lowest, highest, total)
values (:device, date_trunc('hour', :at), :_name, 1, :value, :value, :value)
on conflict (device, hour, sensor) do update set
  readings = hours.readings + 1,
  lowest = case when excluded.lowest < hours.lowest then excluded.lowest else hours.lowest end,
  highest = case when excluded.highest > hours.highest then excluded.highest else hours.highest end,
  total = hours.total + excluded.total;

-- Hours expire after 90 days. The record's time decides, so that a device with a wrong clock cannot delete its history.
-- @on * (device text, at timestamptz)
insert into devices (device, seen) values (:device, :at)
on conflict (device) do update set seen = excluded.seen where excluded.seen > devices.seen;
delete from hours where device = :device and hour < :_time - interval '90 days';

create view averages as
select device, hour, sensor, round(total / readings, 3) as average from hours;

-- @query day (device text, sensor text, from_time timestamptz as start)
select hour, average from averages
where device = :device and sensor = :sensor and hour >= :start and hour < :start + interval '1 day'
order by hour;

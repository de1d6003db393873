-- Which server has which volume, as of the last event about it. A volume that is gone from a server has no row there.
-- seals: a bit for each reason, by the numbers of SealReason; 0: it takes writes.
-- faults: how many faults the last scrub found in a volume; -1: nobody has looked since it came.
CREATE TABLE volumes (
  server TEXT NOT NULL,
  volume_id INTEGER NOT NULL,
  collection TEXT NOT NULL,
  replication TEXT NOT NULL,
  ttl TEXT NOT NULL,
  disk_type TEXT NOT NULL,
  directory TEXT NOT NULL,
  needle_version INTEGER NOT NULL,
  is_mounted INTEGER NOT NULL,
  seals INTEGER NOT NULL CHECK (seals >= 0),
  data_bytes INTEGER NOT NULL,
  needles INTEGER NOT NULL,
  deleted_needles INTEGER NOT NULL,
  deleted_bytes INTEGER NOT NULL,
  vacuums INTEGER NOT NULL,
  source TEXT NOT NULL,
  came_ms INTEGER NOT NULL,
  changed_ms INTEGER NOT NULL,
  faults INTEGER NOT NULL DEFAULT -1,
  PRIMARY KEY (server, volume_id)
) STRICT, WITHOUT ROWID;

-- Which server has which shards of erasure-coded volumes, as of the last event about them. Where none is left there is no row.
-- mounted, unmounted: a bit for each shard, by its number.
CREATE TABLE shards (
  server TEXT NOT NULL,
  volume_id INTEGER NOT NULL,
  directory TEXT NOT NULL,
  collection TEXT NOT NULL,
  disk_type TEXT NOT NULL,
  data_shards INTEGER NOT NULL,
  parity_shards INTEGER NOT NULL,
  cut_at_ns INTEGER NOT NULL,
  mounted INTEGER NOT NULL CHECK (mounted >= 0),
  unmounted INTEGER NOT NULL CHECK (unmounted >= 0),
  source TEXT NOT NULL,
  came_ms INTEGER NOT NULL,
  changed_ms INTEGER NOT NULL,
  PRIMARY KEY (server, volume_id, directory)
) STRICT, WITHOUT ROWID;

-- The offsets of the baseline from which these tables were built. Only such tables have this one, and a verification ignores it.
CREATE TABLE varve_baseline (
  partition INTEGER NOT NULL,
  next_offset INTEGER NOT NULL,
  PRIMARY KEY (partition)
) STRICT, WITHOUT ROWID;

-- The offset of the baseline from which these tables were built. Only such tables have this one, and a verification ignores it.
CREATE TABLE varve_baseline (
  next_offset INTEGER NOT NULL,
  PRIMARY KEY (next_offset)
) STRICT, WITHOUT ROWID;

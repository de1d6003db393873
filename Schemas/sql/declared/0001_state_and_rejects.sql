-- The declaration of these tables, the position in the order of events, and the state of the change topics.
CREATE TABLE varve_state (
  name TEXT NOT NULL,
  value BLOB NOT NULL,
  PRIMARY KEY (name)
) STRICT, WITHOUT ROWID;

-- The events that were rejected and passed over.
CREATE TABLE varve_rejects (
  topic TEXT NOT NULL,
  partition INTEGER NOT NULL,
  event_offset INTEGER NOT NULL,
  type TEXT NOT NULL,
  cause TEXT NOT NULL,
  PRIMARY KEY (topic, partition, event_offset)
) STRICT, WITHOUT ROWID;

-- The types of events that have occurred, with the number of events that no handler took.
CREATE TABLE varve_types (
  type TEXT NOT NULL,
  unhandled INTEGER NOT NULL,
  PRIMARY KEY (type)
) STRICT, WITHOUT ROWID;

-- The events of each key of a guarded topic. A long key is stored as its digest.
CREATE TABLE varve_events (
  event_key BLOB NOT NULL,
  version INTEGER NOT NULL,
  event_offset INTEGER NOT NULL,
  PRIMARY KEY (event_key, version)
) STRICT, WITHOUT ROWID;

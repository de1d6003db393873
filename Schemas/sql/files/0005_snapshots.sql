-- format: of the last event FormatRaised. last_snapshot: the number of the last snapshot that was created, even if it is deleted.
ALTER TABLE file_system ADD COLUMN format INTEGER NOT NULL DEFAULT 1;
ALTER TABLE file_system ADD COLUMN last_snapshot INTEGER NOT NULL DEFAULT 0;
ALTER TABLE file_system ADD COLUMN snapshots_changed_ns INTEGER NOT NULL DEFAULT 0;

-- slot: the upper bits of the inode numbers under which clients see its files. log_offset: that of its event.
CREATE TABLE snapshots (
  number INTEGER NOT NULL,
  slot INTEGER NOT NULL,
  name BLOB NOT NULL,
  schedule TEXT NOT NULL,
  created_ns INTEGER NOT NULL,
  log_offset INTEGER NOT NULL,
  PRIMARY KEY (number)
) STRICT, WITHOUT ROWID;

CREATE UNIQUE INDEX snapshots_by_slot ON snapshots (slot);

-- since: last_snapshot when the row was written. All snapshots with higher numbers have the row.
ALTER TABLE inodes ADD COLUMN since INTEGER NOT NULL DEFAULT 0;
ALTER TABLE entries ADD COLUMN since INTEGER NOT NULL DEFAULT 0;
ALTER TABLE extended_attributes ADD COLUMN since INTEGER NOT NULL DEFAULT 0;
ALTER TABLE stripes ADD COLUMN since INTEGER NOT NULL DEFAULT 0;

-- The file_id and folder of the file that has written the chunks of a shared stripe; NULL for a file's own stripes.
ALTER TABLE stripes ADD COLUMN origin BLOB;
ALTER TABLE stripes ADD COLUMN origin_folder TEXT;

CREATE INDEX stripes_by_origin ON stripes (origin, stripe) WHERE origin IS NOT NULL;

-- Rows that were changed or removed while a snapshot had them. They are in the snapshots with since < number <= until.
CREATE TABLE kept_inodes (
  inode INTEGER NOT NULL,
  since INTEGER NOT NULL,
  until INTEGER NOT NULL,
  file_id BLOB NOT NULL,
  kind INTEGER NOT NULL,
  mode INTEGER NOT NULL,
  links INTEGER NOT NULL,
  user_id INTEGER NOT NULL,
  group_id INTEGER NOT NULL,
  size INTEGER NOT NULL,
  stored_bytes INTEGER NOT NULL,
  accessed_ns INTEGER NOT NULL,
  modified_ns INTEGER NOT NULL,
  changed_ns INTEGER NOT NULL,
  created_ns INTEGER NOT NULL,
  generation INTEGER NOT NULL,
  device INTEGER NOT NULL,
  target BLOB NOT NULL,
  folder TEXT NOT NULL,
  stripe_bytes INTEGER NOT NULL,
  access_acl BLOB,
  default_acl BLOB,
  has_capabilities INTEGER NOT NULL,
  PRIMARY KEY (inode, since)
) STRICT, WITHOUT ROWID;

CREATE TABLE kept_entries (
  directory INTEGER NOT NULL,
  name BLOB NOT NULL,
  since INTEGER NOT NULL,
  until INTEGER NOT NULL,
  inode INTEGER NOT NULL,
  cookie INTEGER NOT NULL,
  PRIMARY KEY (directory, name, since)
) STRICT, WITHOUT ROWID;

CREATE INDEX kept_entries_by_inode ON kept_entries (inode);

CREATE TABLE kept_attributes (
  inode INTEGER NOT NULL,
  name BLOB NOT NULL,
  since INTEGER NOT NULL,
  until INTEGER NOT NULL,
  value BLOB NOT NULL,
  PRIMARY KEY (inode, name, since)
) STRICT, WITHOUT ROWID;

-- These always name their origin, since its inode may be gone.
CREATE TABLE kept_stripes (
  inode INTEGER NOT NULL,
  stripe INTEGER NOT NULL,
  since INTEGER NOT NULL,
  until INTEGER NOT NULL,
  version INTEGER NOT NULL,
  content_bytes INTEGER NOT NULL,
  chunk_bytes INTEGER NOT NULL,
  data_chunks INTEGER NOT NULL,
  parity_chunks INTEGER NOT NULL,
  checksum INTEGER NOT NULL,
  disks TEXT NOT NULL,
  format INTEGER NOT NULL,
  policy_data_chunks INTEGER NOT NULL,
  origin BLOB NOT NULL,
  origin_folder TEXT NOT NULL,
  PRIMARY KEY (inode, stripe, since)
) STRICT, WITHOUT ROWID;

CREATE INDEX kept_stripes_by_origin ON kept_stripes (origin, stripe);

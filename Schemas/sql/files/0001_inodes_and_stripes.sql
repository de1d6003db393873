-- One row. next_number: that of the next inode, and of the next name in any directory. inodes: how many there are.
-- is_running, chunk_generation: of the last event RunChanged. scrub_...: of the last event Scrubbed.
-- last_snapshot: the number of the last snapshot that was created, even if it is deleted.
-- changed_ns: the time of the last change of an inode.
-- files, size_..., named_bytes: the number, the sizes and the stored_bytes of the regular files with a name. The sizes of sparse files can
-- add up to more than 63 bits, so their upper and lower 32 bits are summed apart. deleted_bytes: the stored_bytes of the other files.
CREATE TABLE file_system (
  single INTEGER NOT NULL CHECK (single = 1),
  next_number INTEGER NOT NULL,
  inodes INTEGER NOT NULL,
  is_running INTEGER NOT NULL,
  chunk_generation BLOB,
  scrub_inode INTEGER NOT NULL,
  scrub_stripe INTEGER NOT NULL,
  scrub_began_ms INTEGER NOT NULL,
  last_snapshot INTEGER NOT NULL DEFAULT 0,
  snapshots_changed_ns INTEGER NOT NULL DEFAULT 0,
  changed_ns INTEGER NOT NULL DEFAULT 0,
  files INTEGER NOT NULL DEFAULT 0,
  size_high INTEGER NOT NULL DEFAULT 0,
  size_low INTEGER NOT NULL DEFAULT 0,
  named_bytes INTEGER NOT NULL DEFAULT 0,
  deleted_bytes INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (single)
) STRICT, WITHOUT ROWID;

INSERT INTO file_system (single, next_number, inodes, is_running, scrub_inode, scrub_stripe, scrub_began_ms)
VALUES (1, 1, 0, 0, 0, 0, 0);

-- kind: 1 file, 2 directory, 3 symbolic link, 4 pipe, 5 socket, 6 character device, 7 block device.
-- Inodes without links are deleted files, which are kept for a while.
-- access_acl, default_acl: the values of the extended attributes system.posix_acl_access and system.posix_acl_default, or NULL.
-- has_capabilities: 1 if extended_attributes has security.capability, which each write has to remove.
-- since: last_snapshot when the row was written. All snapshots with higher numbers have the row.
CREATE TABLE inodes (
  inode INTEGER NOT NULL,
  file_id BLOB NOT NULL,
  kind INTEGER NOT NULL CHECK (kind BETWEEN 1 AND 7),
  mode INTEGER NOT NULL,
  links INTEGER NOT NULL CHECK (links >= 0),
  user_id INTEGER NOT NULL,
  group_id INTEGER NOT NULL,
  size INTEGER NOT NULL CHECK (size >= 0),
  stored_bytes INTEGER NOT NULL CHECK (stored_bytes >= 0),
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
  has_capabilities INTEGER NOT NULL DEFAULT 0,
  since INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (inode)
) STRICT, WITHOUT ROWID;

-- The names in directories.
CREATE TABLE entries (
  directory INTEGER NOT NULL,
  name BLOB NOT NULL,
  inode INTEGER NOT NULL,
  cookie INTEGER NOT NULL,
  since INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (directory, name)
) STRICT, WITHOUT ROWID;

-- Paths, and the parents of directories.
CREATE INDEX entries_by_inode ON entries (inode);

CREATE TABLE extended_attributes (
  inode INTEGER NOT NULL,
  name BLOB NOT NULL,
  value BLOB NOT NULL,
  since INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (inode, name)
) STRICT, WITHOUT ROWID;

-- disks: the numbers of the chunks' disks, in the order of the chunks, separated by commas; 0 is a lost chunk.
-- policy_data_chunks: the data chunks that the policy of a stripe has, if the disks allowed only fewer when it was written. Otherwise 0.
-- origin, origin_folder: the file_id and folder of the file that has written the chunks of a shared stripe; NULL for a file's own stripes.
CREATE TABLE stripes (
  inode INTEGER NOT NULL,
  stripe INTEGER NOT NULL,
  version INTEGER NOT NULL,
  content_bytes INTEGER NOT NULL,
  chunk_bytes INTEGER NOT NULL,
  data_chunks INTEGER NOT NULL,
  parity_chunks INTEGER NOT NULL,
  checksum INTEGER NOT NULL,
  disks TEXT NOT NULL,
  format INTEGER NOT NULL,
  policy_data_chunks INTEGER NOT NULL DEFAULT 0,
  since INTEGER NOT NULL DEFAULT 0,
  origin BLOB,
  origin_folder TEXT,
  PRIMARY KEY (inode, stripe)
) STRICT, WITHOUT ROWID;

-- The number and the content of the stripes with one layout. The number may be 0.
-- until: 0 for files with a name, and -1 for deleted files. Otherwise since and until are those of kept_stripes that a snapshot has.
CREATE TABLE stripe_groups (
  disks TEXT NOT NULL,
  data_chunks INTEGER NOT NULL,
  parity_chunks INTEGER NOT NULL,
  policy_data_chunks INTEGER NOT NULL,
  since INTEGER NOT NULL,
  until INTEGER NOT NULL,
  stripes INTEGER NOT NULL,
  bytes INTEGER NOT NULL,
  PRIMARY KEY (disks, data_chunks, parity_chunks, policy_data_chunks, since, until)
) STRICT, WITHOUT ROWID;

-- Files without a name that can still be restored: where they were last.
CREATE TABLE deleted_files (
  inode INTEGER NOT NULL,
  directory INTEGER NOT NULL,
  name BLOB NOT NULL,
  deleted_ms INTEGER NOT NULL,
  PRIMARY KEY (inode)
) STRICT, WITHOUT ROWID;

CREATE TABLE disks (
  number INTEGER NOT NULL,
  disk_id BLOB NOT NULL,
  PRIMARY KEY (number)
) STRICT, WITHOUT ROWID;

CREATE TABLE lock_holders (
  client BLOB NOT NULL,
  PRIMARY KEY (client)
) STRICT, WITHOUT ROWID;

-- Names that were removed and have not expired, also those of files that have other names. A row stays when its name is
-- restored, so that a restoration that is run again finds the same deletion.
-- directory_modified_ns: the directory's time before the removal.
CREATE TABLE deleted_names (
  directory INTEGER NOT NULL,
  name BLOB NOT NULL,
  inode INTEGER NOT NULL,
  deleted_ns INTEGER NOT NULL,
  directory_modified_ns INTEGER,
  is_restored INTEGER NOT NULL,
  PRIMARY KEY (directory, name, inode)
) STRICT, WITHOUT ROWID;

CREATE INDEX deleted_names_by_time ON deleted_names (deleted_ns);

-- Directories from which names have expired, with the newest of these deletions.
CREATE TABLE expired_names (
  directory INTEGER NOT NULL,
  deleted_ns INTEGER NOT NULL,
  PRIMARY KEY (directory)
) STRICT, WITHOUT ROWID;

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

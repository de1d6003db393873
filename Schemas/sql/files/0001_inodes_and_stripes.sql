-- One row. next_number: that of the next inode, and of the next name in any directory. inodes: how many there are.
-- synced_offset: of the last event ChunksSynced. scrub_...: of the last event Scrubbed.
CREATE TABLE file_system (
  single INTEGER NOT NULL CHECK (single = 1),
  next_number INTEGER NOT NULL,
  inodes INTEGER NOT NULL,
  synced_offset INTEGER NOT NULL,
  scrub_inode INTEGER NOT NULL,
  scrub_stripe INTEGER NOT NULL,
  scrub_began_ms INTEGER NOT NULL,
  PRIMARY KEY (single)
) STRICT, WITHOUT ROWID;

INSERT INTO file_system (single, next_number, inodes, synced_offset, scrub_inode, scrub_stripe, scrub_began_ms)
VALUES (1, 1, 0, 0, 0, 0, 0);

-- kind: 1 file, 2 directory, 3 symbolic link, 4 pipe, 5 socket, 6 character device, 7 block device.
-- Inodes without links are deleted files, which are kept for a while.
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
  PRIMARY KEY (inode)
) STRICT, WITHOUT ROWID;

-- The names in directories.
CREATE TABLE entries (
  directory INTEGER NOT NULL,
  name BLOB NOT NULL,
  inode INTEGER NOT NULL,
  cookie INTEGER NOT NULL,
  PRIMARY KEY (directory, name)
) STRICT, WITHOUT ROWID;

-- Paths, and the parents of directories.
CREATE INDEX entries_by_inode ON entries (inode);

CREATE TABLE extended_attributes (
  inode INTEGER NOT NULL,
  name BLOB NOT NULL,
  value BLOB NOT NULL,
  PRIMARY KEY (inode, name)
) STRICT, WITHOUT ROWID;

-- disks: the numbers of the chunks' disks, in the order of the chunks, separated by commas; 0 is a lost chunk.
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
  PRIMARY KEY (inode, stripe)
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

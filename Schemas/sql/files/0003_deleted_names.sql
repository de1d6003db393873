-- Names that were removed and have not expired, also those of files that have other names. A row stays when its name is
-- restored, so that a restoration that is run again finds the same deletion.
-- directory_modified_ns: the directory's time before the removal; NULL for events without time_ns.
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

-- Events without time_ns leave a row for each row of deleted_files, and no others.
INSERT INTO deleted_names (directory, name, inode, deleted_ns, is_restored)
SELECT directory, name, inode, deleted_ms * 1000000, 0 FROM deleted_files;

-- Directories from which names have expired, with the newest of these deletions.
CREATE TABLE expired_names (
  directory INTEGER NOT NULL,
  deleted_ns INTEGER NOT NULL,
  PRIMARY KEY (directory)
) STRICT, WITHOUT ROWID;

-- The locks of WebDAV. An expired lock stays until the next change of any lock.
CREATE TABLE path_locks (
  token TEXT NOT NULL,
  expires_ms INTEGER NOT NULL,
  -- The last PathLockChanged event of the lock.
  event BLOB NOT NULL,
  PRIMARY KEY (token)
) STRICT, WITHOUT ROWID;

-- 1 if keys were pushed to the space, and all of them came from current clients.
ALTER TABLE spaces ADD COLUMN has_only_current_clients INTEGER NOT NULL DEFAULT 0;
-- The epoch before the first one with a random key; null while every key is derived from the former one.
ALTER TABLE spaces ADD COLUMN last_derived_epoch INTEGER;
-- The last epoch of which it was recorded whether its key is random or derived.
ALTER TABLE spaces ADD COLUMN decided_epoch INTEGER NOT NULL DEFAULT 0;

-- The random keys of epochs, encrypted for each member.
CREATE TABLE key_shares (
  space_id BLOB NOT NULL,
  epoch INTEGER NOT NULL,
  member_did TEXT NOT NULL,
  wrapped_key BLOB NOT NULL,
  PRIMARY KEY (space_id, epoch, member_did)
) STRICT;

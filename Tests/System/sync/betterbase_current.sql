-- Turns the tables of betterbase_tables.sql into those of the current betterbase-sync.
ALTER TABLE spaces RENAME key_generation TO epoch;
ALTER TABLE spaces RENAME min_key_generation TO min_epoch;
ALTER TABLE files ALTER wrapped_dek DROP NOT NULL;
CREATE TABLE epoch_keys (
  space_id uuid NOT NULL, member_did text NOT NULL, epoch int NOT NULL, wrapped_key bytea NOT NULL,
  created_at timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (space_id, epoch, member_did),
  FOREIGN KEY (space_id) REFERENCES spaces ON DELETE CASCADE);

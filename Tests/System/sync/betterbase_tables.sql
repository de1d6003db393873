-- The columns of betterbase-sync's tables by their types, and the constraints that an export has to satisfy.
CREATE TABLE spaces (
  id uuid NOT NULL, client_id text NOT NULL, home_server text, root_public_key bytea, cursor bigint NOT NULL DEFAULT 0,
  key_generation int NOT NULL DEFAULT 1, min_key_generation int NOT NULL DEFAULT 1, metadata_version int NOT NULL DEFAULT 0,
  rewrap_epoch int, created_at timestamptz NOT NULL DEFAULT now(), updated_at timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (id));
CREATE TABLE records (
  id uuid NOT NULL, space_id uuid NOT NULL, blob bytea, wrapped_dek bytea, cursor bigint NOT NULL,
  deleted boolean NOT NULL DEFAULT false, PRIMARY KEY (id), FOREIGN KEY (space_id) REFERENCES spaces ON DELETE CASCADE);
CREATE TABLE files (
  id uuid NOT NULL, space_id uuid NOT NULL, record_id uuid NOT NULL, wrapped_dek bytea NOT NULL, size bigint NOT NULL,
  cursor bigint NOT NULL DEFAULT 0, deleted boolean NOT NULL DEFAULT false, PRIMARY KEY (space_id, id),
  FOREIGN KEY (space_id) REFERENCES spaces ON DELETE CASCADE, FOREIGN KEY (record_id) REFERENCES records,
  CHECK (length(wrapped_dek) = 44 AND size >= 0 OR deleted));
CREATE TABLE members (
  space_id uuid NOT NULL, payload bytea NOT NULL, entry_hash bytea NOT NULL, prev_hash bytea,
  cursor bigint NOT NULL DEFAULT 0, chain_seq int NOT NULL, PRIMARY KEY (space_id, chain_seq),
  FOREIGN KEY (space_id) REFERENCES spaces ON DELETE CASCADE);
CREATE TABLE revocations (
  space_id uuid NOT NULL, ucan_cid text NOT NULL, UNIQUE (space_id, ucan_cid),
  FOREIGN KEY (space_id) REFERENCES spaces ON DELETE CASCADE);
CREATE TABLE invitations (
  id uuid NOT NULL, mailbox_id char(64) NOT NULL, payload bytea NOT NULL, expires_at timestamptz NOT NULL,
  created_at timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (id));
CREATE TABLE federation_signing_keys (
  kid text NOT NULL, public_key bytea NOT NULL, private_key bytea NOT NULL, is_active boolean NOT NULL DEFAULT true,
  is_primary boolean NOT NULL DEFAULT false, created_at timestamptz NOT NULL DEFAULT now(), deactivated_at timestamptz,
  PRIMARY KEY (kid));

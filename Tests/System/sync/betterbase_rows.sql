-- Two spaces, one of which has more than a page of records.
INSERT INTO spaces (id, client_id, cursor) VALUES ('00000000-0000-5000-8000-000000000001', 'app', 3000);
INSERT INTO records (id, space_id, blob, cursor, wrapped_dek, deleted)
  SELECT ('00000000-0000-4000-8000-' || lpad(to_hex(n), 12, '0'))::uuid, '00000000-0000-5000-8000-000000000001',
    CASE WHEN n % 10 = 0 THEN NULL ELSE decode(repeat('ab', n), 'hex') END, n / 2 + 1,
    CASE WHEN n % 3 = 0 THEN NULL ELSE decode('00000001' || repeat('0a', 40), 'hex') END, n % 10 = 0
  FROM generate_series(1, 3000) AS n;
INSERT INTO spaces (id, client_id, root_public_key, key_generation, min_key_generation, metadata_version, cursor,
  rewrap_epoch, home_server)
  VALUES ('00000000-0000-4000-8000-00000000000a', 'app', decode('02' || repeat('11', 32), 'hex'), 4, 3, 2, 12, 4,
    'peer.example.com');
INSERT INTO records (id, space_id, blob, cursor) VALUES
  ('10000000-0000-4000-8000-000000000001', '00000000-0000-4000-8000-00000000000a', '', 5);
INSERT INTO members (space_id, chain_seq, cursor, prev_hash, entry_hash, payload) VALUES
  ('00000000-0000-4000-8000-00000000000a', 1, 6, NULL, sha256('one'), 'one'),
  ('00000000-0000-4000-8000-00000000000a', 2, 7, sha256('one'), sha256('two'), 'two');
INSERT INTO files (space_id, id, record_id, size, wrapped_dek, cursor) VALUES
  ('00000000-0000-4000-8000-00000000000a', '20000000-0000-4000-8000-000000000001',
    '10000000-0000-4000-8000-000000000001', 77, decode('00000003' || repeat('0b', 40), 'hex'), 9);
INSERT INTO revocations (space_id, ucan_cid) VALUES ('00000000-0000-4000-8000-00000000000a', encode(sha256('token'), 'hex'));
INSERT INTO invitations (id, mailbox_id, payload, expires_at) VALUES
  ('30000000-0000-4000-8000-000000000001', repeat('c', 64), 'come', '2100-01-01T00:00:00Z');

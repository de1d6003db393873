// Import from a betterbase-sync database, and export into another.

import Foundation
import TestKit
import Testing

@Suite("Moving a sync server over", .timeLimit(.minutes(10))) struct SyncTransferTests {
  /// The tables as the last version of the original has them.
  private static let tables = """
    CREATE TABLE spaces (id uuid PRIMARY KEY, client_id text NOT NULL, root_public_key bytea,
      key_generation int NOT NULL DEFAULT 1, min_key_generation int NOT NULL DEFAULT 1,
      metadata_version int NOT NULL DEFAULT 0, cursor bigint NOT NULL DEFAULT 0, rewrap_epoch int, home_server text,
      created_at timestamptz NOT NULL DEFAULT now(), updated_at timestamptz NOT NULL DEFAULT now());
    CREATE TABLE records (id uuid PRIMARY KEY, space_id uuid NOT NULL REFERENCES spaces ON DELETE CASCADE, blob bytea,
      cursor bigint NOT NULL, wrapped_dek bytea, deleted boolean NOT NULL DEFAULT false);
    CREATE TABLE files (space_id uuid NOT NULL REFERENCES spaces ON DELETE CASCADE, id uuid NOT NULL,
      record_id uuid NOT NULL REFERENCES records, size bigint NOT NULL, wrapped_dek bytea NOT NULL,
      cursor bigint NOT NULL DEFAULT 0, deleted boolean NOT NULL DEFAULT false, PRIMARY KEY (space_id, id),
      CHECK (deleted OR (size >= 0 AND length(wrapped_dek) = 44)));
    CREATE TABLE members (space_id uuid NOT NULL REFERENCES spaces ON DELETE CASCADE, chain_seq int NOT NULL,
      cursor bigint NOT NULL DEFAULT 0, prev_hash bytea, entry_hash bytea NOT NULL, payload bytea NOT NULL,
      PRIMARY KEY (space_id, chain_seq));
    CREATE TABLE revocations (space_id uuid NOT NULL REFERENCES spaces ON DELETE CASCADE, ucan_cid text NOT NULL,
      UNIQUE (space_id, ucan_cid));
    CREATE TABLE invitations (id uuid PRIMARY KEY, mailbox_id char(64) NOT NULL, payload bytea NOT NULL,
      created_at timestamptz NOT NULL DEFAULT now(), expires_at timestamptz NOT NULL);
    CREATE TABLE federation_signing_keys (kid text PRIMARY KEY, private_key bytea NOT NULL, public_key bytea NOT NULL,
      created_at timestamptz NOT NULL DEFAULT now(), is_active boolean NOT NULL DEFAULT true,
      is_primary boolean NOT NULL DEFAULT false, deactivated_at timestamptz);
    """

  /// Two spaces, one of which has more than a page of everything.
  private static let rows = """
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
    INSERT INTO revocations VALUES ('00000000-0000-4000-8000-00000000000a', encode(sha256('token'), 'hex'));
    INSERT INTO invitations (id, mailbox_id, payload, expires_at) VALUES
      ('30000000-0000-4000-8000-000000000001', repeat('c', 64), 'come', '2100-01-01T00:00:00Z');
    """

  /// Everything that has to be the same afterwards.
  private static let contents = [
    """
    SELECT id, client_id, root_public_key, key_generation, min_key_generation, metadata_version, cursor, rewrap_epoch,
      home_server FROM spaces ORDER BY id
    """, "SELECT id, space_id, md5(blob), cursor, wrapped_dek, deleted FROM records ORDER BY id",
    "SELECT space_id, id, record_id, size, wrapped_dek, cursor, deleted FROM files ORDER BY id",
    "SELECT * FROM members ORDER BY chain_seq", "SELECT * FROM revocations",
    "SELECT id, mailbox_id, payload, expires_at FROM invitations",
    "SELECT kid, private_key, public_key, is_active, is_primary FROM federation_signing_keys",
  ]

  @Test("What was taken over and written back is the same", arguments: [false, true]) func thereAndBack(
    inPostgres: Bool
  )
    throws
  {
    let (bench, server) = (try PostgresFixture(isUsed: inPostgres), try PostgresServer.shared.get())
    let names = ["from", "to"].map { "\(bench.schema)_\($0)" }
    for name in names {
      _ = try server.psql("CREATE DATABASE \(name)")
      _ = try server.psql(Self.tables, in: name)
    }
    _ = try server.psql(Self.rows, in: names[0])
    // A key of the original: one that ours made, and shows.
    let made = try bench.must("sync", "federation-keygen", "--domain", "old.example.com", "--print-private")
      .output
    let seed = try #require(made.firstMatch(of: /private_seed_base64url=(.*)/)).1
    let key = try #require(made.firstMatch(of: /public_key_base64url=(.*)/)).1
    func bytes(_ text: Substring) -> String {
      "decode(translate('\(text)=', '-_', '+/'), 'base64')"
    }
    _ = try server.psql(
      """
      INSERT INTO federation_signing_keys (kid, private_key, public_key, is_primary)
      VALUES ('https://old.example.com/.well-known/jwks.json#old', \(bytes(seed)), \(bytes(key)), true)
      """, in: names[0])
    let kid = try #require(made.firstMatch(of: /key_id=(.*)/)).1
    try bench.must("sync", "federation-retire", String(kid))

    let taken = try bench.must("sync", "import", "--from", server.address(database: names[0]))
    #expect(
      taken.output.contains(
        "imported: 2 spaces, 3001 records, 2 members' entries, 1 files, 1 revocations, 1 invitations, 1 keys"
      ),
      "\(taken.output)")
    let again = try bench.must("sync", "import", "--from", server.address(database: names[0]))
    #expect(again.output.contains("2 existing spaces were not changed"), "\(again.output)")
    try bench.must("replay", "--verify")

    try bench.must("sync", "export", "--to", server.address(database: names[1]))
    for query in Self.contents {
      #expect(try server.psql(query, in: names[1]) == server.psql(query, in: names[0]))
    }
    // An export into a database with data fails and changes nothing.
    let twice = try bench.run("sync", "export", "--to", server.address(database: names[1]))
    #expect(twice.code != 0)
    #expect(try server.psql("SELECT count(*) FROM records", in: names[1]) == "3001")
  }

  @Test("A database that is none of the original's is refused") func foreign() throws {
    let (bench, server) = (try PostgresFixture(isUsed: false), try PostgresServer.shared.get())
    let refused = try bench.run("sync", "import", "--from", server.address())
    #expect(refused.code != 0 && refused.errors.contains("spaces"), "\(refused.errors)")
    let unreachable = try bench.run("sync", "import", "--from", "postgres://nobody@127.0.0.1:1/none")
    #expect(unreachable.code == 69, "\(unreachable.errors)")
  }
}

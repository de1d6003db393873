// Import from a betterbase-sync database, and export into another.

import Foundation
import TestKit
import Testing

@Suite("Moving a sync server over") struct SyncTransferTests {
  /// The columns of betterbase-sync's tables by their types, and the constraints that an export has to satisfy. A column with `?` may be
  /// null, and one with `=` has a default.
  private static let layout: [(table: String, columns: [String: String], constraints: [String])] = [
    (
      "spaces",
      [
        "uuid": "id", "text": "client_id home_server?", "bytea": "root_public_key?", "bigint": "cursor=0",
        "int": "key_generation=1 min_key_generation=1 metadata_version=0 rewrap_epoch?",
        "timestamptz": "created_at=now() updated_at=now()",
      ], ["PRIMARY KEY (id)"]
    ),
    (
      "records",
      ["uuid": "id space_id", "bytea": "blob? wrapped_dek?", "bigint": "cursor", "boolean": "deleted=false"],
      ["PRIMARY KEY (id)", inSpace]
    ),
    (
      "files",
      [
        "uuid": "id space_id record_id", "bytea": "wrapped_dek", "bigint": "size cursor=0",
        "boolean": "deleted=false",
      ],
      [
        "PRIMARY KEY (space_id, id)", inSpace, "FOREIGN KEY (record_id) REFERENCES records",
        "CHECK (length(wrapped_dek) = 44 AND size >= 0 OR deleted)",
      ]
    ),
    (
      "members",
      [
        "uuid": "space_id", "bytea": "payload entry_hash prev_hash?", "bigint": "cursor=0",
        "int": "chain_seq",
      ],
      ["PRIMARY KEY (space_id, chain_seq)", inSpace]
    ),
    ("revocations", ["uuid": "space_id", "text": "ucan_cid"], ["UNIQUE (space_id, ucan_cid)", inSpace]),
    (
      "invitations",
      [
        "uuid": "id", "char(64)": "mailbox_id", "bytea": "payload",
        "timestamptz": "expires_at created_at=now()",
      ],
      ["PRIMARY KEY (id)"]
    ),
    (
      "federation_signing_keys",
      [
        "text": "kid", "bytea": "public_key private_key", "boolean": "is_active=true is_primary=false",
        "timestamptz": "created_at=now() deactivated_at?",
      ], ["PRIMARY KEY (kid)"]
    ),
  ]
  private static let inSpace = "FOREIGN KEY (space_id) REFERENCES spaces ON DELETE CASCADE"

  private static let tables = layout.map { table, columns, constraints in
    let definitions = columns.keys.sorted().flatMap { type in
      columns[type, default: ""].split(separator: " ").map { definition(of: $0, type) }
    }
    return "CREATE TABLE \(table) (\((definitions + constraints).joined(separator: ", ")));"
  }.joined()

  private static func definition(of column: Substring, _ type: String) -> String {
    if column.hasSuffix("?") { return "\(column.dropLast()) \(type)" }
    let parts = column.split(separator: "=")
    return "\(parts[0]) \(type) NOT NULL" + (parts.count > 1 ? " DEFAULT \(parts[1])" : "")
  }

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
    INSERT INTO revocations (space_id, ucan_cid) VALUES ('00000000-0000-4000-8000-00000000000a', encode(sha256('token'), 'hex'));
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

    let taken = try bench.must("sync", "import", "--from-database", server.address(database: names[0]))
    #expect(
      taken.output.contains(
        "imported: 2 spaces, 3001 records, 2 members' entries, 1 files, 1 revocations, 1 invitations, 1 keys"
      ),
      "\(taken.output)")
    let again = try bench.must("sync", "import", "--from-database", server.address(database: names[0]))
    #expect(again.output.contains("2 existing spaces were not changed"), "\(again.output)")
    try bench.must("replay", "--verify")

    try bench.must("sync", "export", "--to-database", server.address(database: names[1]))
    for query in Self.contents {
      #expect(try server.psql(query, in: names[1]) == server.psql(query, in: names[0]))
    }
    // An export into a database with data fails and changes nothing.
    let twice = try bench.run("sync", "export", "--to-database", server.address(database: names[1]))
    #expect(twice.code != 0)
    #expect(try server.psql("SELECT count(*) FROM records", in: names[1]) == "3001")
  }

  @Test("A database that is none of the original's is refused") func foreign() throws {
    let (bench, server) = (try PostgresFixture(isUsed: false), try PostgresServer.shared.get())
    let refused = try bench.run("sync", "import", "--from-database", server.address())
    #expect(refused.code != 0 && refused.errors.contains("spaces"), "\(refused.errors)")
    #expect(!refused.errors.contains("SELECT"), "\(refused.errors)")
    let unreachable = try bench.run("sync", "import", "--from-database", "postgres://nobody@127.0.0.1:1/none")
    #expect(unreachable.code == 69, "\(unreachable.errors)")
  }
}

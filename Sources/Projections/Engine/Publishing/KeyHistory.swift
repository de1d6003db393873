package import Core
import Crypto
package import Database

/// The events of one key of a guarded topic, in the table `varve_events`. Versions number the key's events
/// from 1.
package struct KeyHistory: Hashable, Sendable {
  private let key: ByteBuffer

  package init(of key: ByteBuffer) {
    var stored = key
    // PostgreSQL cannot index a long key, so its digest is stored. Keys that are stored as they are cannot
    // collide with a digest, because they are shorter.
    if key.count >= Digest<SHA256>.byteCount {
      stored = ByteBuffer()
      stored.append(SHA256.hash(key))
    }
    self.key = stored
  }

  /// The version of the last event; 0 if the key has no events.
  package func version(in tables: TableReader) async throws(DatabaseError) -> Int64 {
    try await Self.versions(of: [self], in: tables)[self] ?? 0
  }

  /// The versions of the last events of those keys that have events.
  package static func versions(of histories: [KeyHistory], in tables: TableReader)
    async throws(DatabaseError) -> [KeyHistory: Int64]
  {
    let found = try await tables.lookUp(
      Set(histories.map(\.key)),
      with: "SELECT version FROM varve_events WHERE event_key = ?1 ORDER BY version DESC LIMIT 1"
    ) { row throws(DatabaseError) in try row.take(Int64.self) }
    var versions: [KeyHistory: Int64] = [:]
    for history in histories { versions[history] = found[history.key] }
    return versions
  }

  package func events(after version: Int64, limit: Int, in tables: TableReader) async throws(DatabaseError)
    -> [(version: Int64, offset: Int64)]
  {
    try await tables.rows(
      "SELECT version, event_offset FROM varve_events WHERE event_key = ?1 AND version > ?2 ORDER BY version LIMIT ?3",
      key, version, limit
    ) { row throws(DatabaseError) in (try row.take(Int64.self), try row.take(Int64.self)) }
  }

  /// - Parameter version: the version that the guard has recorded, which stays valid if earlier events are
  ///   lost; 0 if no version was recorded.
  package func add(_ offset: Int64, version: Int64, to tables: TableWriter) throws(DatabaseError) {
    try tables.write(
      """
      INSERT INTO varve_events (event_key, version, event_offset)
      VALUES (?1, coalesce(
        (SELECT version + 1 FROM varve_events WHERE event_key = ?1 AND version >= ?3 ORDER BY version DESC LIMIT 1), ?3), ?2)
      """, key, offset, (1...offset + 1).contains(version) ? version : 1)
  }
}

public import Database

/// Queries to the volume map within one snapshot: `service.read { try await VolumeMapQueries($0).volumes()
/// }`.
public struct VolumeMapQueries {
  let tables: TableReader

  public init(_ tables: TableReader) { self.tables = tables }

  /// Returns all volumes, ordered by server and number.
  public func volumes() async throws(DatabaseError) -> [MappedVolume] {
    try await tables.rows(
      """
      SELECT server, volume_id, collection, replication, ttl, disk_type, directory, needle_version, is_mounted,
        seals, data_bytes, needles, deleted_needles, deleted_bytes, vacuums, faults, source, came_ms, changed_ms
      FROM volumes ORDER BY server, volume_id
      """
    ) { row throws(DatabaseError) in try MappedVolume(&row) }
  }

  /// Returns the volumes on one server, ordered by number.
  public func volumes(of server: String) async throws(DatabaseError) -> [MappedVolume] {
    try await tables.rows(
      """
      SELECT server, volume_id, collection, replication, ttl, disk_type, directory, needle_version, is_mounted,
        seals, data_bytes, needles, deleted_needles, deleted_bytes, vacuums, faults, source, came_ms, changed_ms
      FROM volumes WHERE server = ?1 ORDER BY volume_id
      """, server
    ) { row throws(DatabaseError) in try MappedVolume(&row) }
  }

  /// Returns all copies of a volume, ordered by server.
  public func copies(of id: VolumeNumber) async throws(DatabaseError) -> [MappedVolume] {
    try await tables.rows(
      """
      SELECT server, volume_id, collection, replication, ttl, disk_type, directory, needle_version, is_mounted,
        seals, data_bytes, needles, deleted_needles, deleted_bytes, vacuums, faults, source, came_ms, changed_ms
      FROM volumes WHERE volume_id = ?1 ORDER BY server
      """, id
    ) { row throws(DatabaseError) in try MappedVolume(&row) }
  }
}

extension MappedVolume {
  fileprivate init(_ row: inout SQLRow) throws(DatabaseError) {
    server = try row.take()
    id = try row.take()
    description = VolumeDescription(
      collection: try row.take(), replication: try row.take(), ttl: try row.take(), diskType: try row.take(),
      directory: try row.take(), needleVersion: try row.take())
    isMounted = try row.take()
    condition = VolumeCondition(
      seals: try row.take(), dataBytes: try row.take(), needles: try row.take(),
      deletedNeedles: try row.take(), deletedBytes: try row.take(), vacuums: try row.take())
    let faults: Int = try row.take()
    self.faults = faults < 0 ? nil : faults
    source = try row.take()
    firstSeen = try row.take()
    changed = try row.take()
  }
}

/// Queries to the shards of erasure-coded volumes.
extension VolumeMapQueries {
  /// Returns all shards, ordered by server, volume and directory.
  public func shards() async throws(DatabaseError) -> [MappedShards] {
    try await tables.rows(
      """
      SELECT server, volume_id, directory, collection, disk_type, data_shards, parity_shards, cut_at_ns, mounted,
        unmounted, source, came_ms, changed_ms
      FROM shards ORDER BY server, volume_id, directory
      """
    ) { row throws(DatabaseError) in try MappedShards(&row) }
  }

  /// Returns the shards on one server, ordered by volume and directory.
  public func shards(of server: String) async throws(DatabaseError) -> [MappedShards] {
    try await tables.rows(
      """
      SELECT server, volume_id, directory, collection, disk_type, data_shards, parity_shards, cut_at_ns, mounted,
        unmounted, source, came_ms, changed_ms
      FROM shards WHERE server = ?1 ORDER BY volume_id, directory
      """, server
    ) { row throws(DatabaseError) in try MappedShards(&row) }
  }

  /// Returns the shards of one volume, ordered by server and directory.
  public func shards(of id: VolumeNumber) async throws(DatabaseError) -> [MappedShards] {
    try await tables.rows(
      """
      SELECT server, volume_id, directory, collection, disk_type, data_shards, parity_shards, cut_at_ns, mounted,
        unmounted, source, came_ms, changed_ms
      FROM shards WHERE volume_id = ?1 ORDER BY server, directory
      """, id
    ) { row throws(DatabaseError) in try MappedShards(&row) }
  }
}

extension MappedShards {
  fileprivate init(_ row: inout SQLRow) throws(DatabaseError) {
    server = try row.take()
    let id: VolumeNumber = try row.take()
    let directory: String = try row.take()
    description = ShardDescription(
      of: id, collection: try row.take(), diskType: try row.take(), directory: directory,
      dataShards: try row.take(), parityShards: try row.take(), cutAt: try row.take(),
      mounted: try row.take(), unmounted: try row.take())
    source = try row.take()
    firstSeen = try row.take()
    changed = try row.take()
  }
}

/// A volume on a server, as of the last event.
public struct MappedVolume: Hashable, Sendable {
  /// A summary of the volume's state.
  public enum State: String, CaseIterable, Sendable {
    case writable, sealed, unmounted
  }

  public let server: String
  public let id: VolumeNumber
  public let description: VolumeDescription
  /// False if only the volume's files exist there.
  public let isMounted: Bool
  /// The condition at the last event.
  public let condition: VolumeCondition
  /// Errors found by the last scrub; nil if there was none.
  public let faults: Int?
  /// The server from which the volume was copied; empty if it was not, or if that is unknown.
  public let source: String
  /// The time of the first event, in milliseconds since 1970.
  public let firstSeen: Int64
  /// The time of the last event, in milliseconds since 1970.
  public let changed: Int64

  public var state: State {
    isMounted ? condition.seals.isEmpty ? .writable : .sealed : .unmounted
  }
}

/// The shards of a volume in one directory of a server, as of the last event.
public struct MappedShards: Hashable, Sendable {
  public let server: String
  public let description: ShardDescription
  /// The server from which shards were last copied; empty if none were, or if it is unknown.
  public let source: String
  /// The time of the first event, in milliseconds since 1970.
  public let firstSeen: Int64
  /// The time of the last event, in milliseconds since 1970.
  public let changed: Int64
}

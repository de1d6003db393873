public import Core
public import Database
public import Runtime

/// A name that was removed from a directory, or replaced by a rename, and has not expired.
public struct DeletedName: Hashable, Sendable {
  public var directory: InodeNumber
  public var name: ByteBuffer
  public var deleted: Timestamp
  /// The directory's time of modification before the deletion, if it is known.
  var directoryModified: Timestamp?
  /// True if the name has been restored, under this path or another.
  public var isRestored: Bool
  public var file: FileAttributes

  init(_ row: inout SQLRow) throws(DatabaseError) {
    directory = try row.take()
    name = try row.take()
    deleted = Timestamp(nanoseconds: try row.take())
    directoryModified = try row.take(Int64?.self).map { Timestamp(nanoseconds: $0) }
    isRestored = try row.take(Int.self) != 0
    file = try StoredInode(&row).attributes
  }
}

extension NamespaceQueries {
  /// Returns the deleted names of a directory, the oldest first, without unfinished uploads.
  ///
  /// - Parameter name: nil for all names.
  public func deletedNames(
    _ name: ByteBuffer? = nil, in directory: InodeNumber
  ) async throws(DatabaseError) -> [DeletedName] {
    let last = name ?? ByteBuffer([UInt8](repeating: .max, count: NamespaceLimits.nameBytesMaximum))
    let names = try await tables.rows(
      """
      SELECT d.directory, d.name, d.deleted_ns, d.directory_modified_ns, d.is_restored,
        i.inode, i.file_id, i.kind, i.mode, i.links, i.user_id, i.group_id, i.size, i.stored_bytes,
        i.accessed_ns, i.modified_ns, i.changed_ns, i.created_ns, i.generation, i.device, i.folder,
        i.stripe_bytes, i.access_acl, i.default_acl, i.has_capabilities
      FROM deleted_names d JOIN inodes i ON i.inode = d.inode
      WHERE d.directory = ?1 AND d.name >= ?2 AND d.name <= ?3
      """, directory, name ?? ByteBuffer(), last
    ) { row throws(DatabaseError) in try DeletedName(&row) }
    return names.filter { !FileName.isUpload($0.name, of: $0.file.fileID) }
      .sorted { ($0.deleted, $0.file.inode) < ($1.deleted, $1.file.inode) }
  }

  /// Returns the names that were deleted from directories which still exist, the newest first. A deleted tree
  /// is thus one name.
  ///
  /// - Parameter last: the time and the inode of the last name on the previous page.
  public func deletions(before last: (time: Timestamp, inode: InodeNumber)?, maximum: Int)
    async throws(DatabaseError) -> [DeletedName]
  {
    let staging = try await lookUp(FileName.staging, in: .root)?.attributes.inode ?? InodeNumber(0)
    return try await tables.rows(
      """
      SELECT d.directory, d.name, d.deleted_ns, d.directory_modified_ns, d.is_restored,
        i.inode, i.file_id, i.kind, i.mode, i.links, i.user_id, i.group_id, i.size, i.stored_bytes,
        i.accessed_ns, i.modified_ns, i.changed_ns, i.created_ns, i.generation, i.device, i.folder,
        i.stripe_bytes, i.access_acl, i.default_acl, i.has_capabilities
      FROM deleted_names d CROSS JOIN inodes p CROSS JOIN inodes i
      WHERE d.deleted_ns <= ?1 AND (d.deleted_ns < ?1 OR d.inode < ?2) AND d.is_restored = 0 AND d.directory <> ?3
        AND p.inode = d.directory AND p.links > 0 AND i.inode = d.inode
      ORDER BY d.deleted_ns DESC, d.inode DESC LIMIT ?4
      """, last?.time.nanoseconds ?? Int64.max, last?.inode ?? InodeNumber(0), staging, maximum
    ) { row throws(DatabaseError) in try DeletedName(&row) }
  }

  /// Returns the time of the newest deletion in a directory that has expired.
  func lastExpiredDeletion(in directory: InodeNumber) async throws(DatabaseError) -> Timestamp? {
    try await tables.first("SELECT deleted_ns FROM expired_names WHERE directory = ?1", directory) {
      row throws(DatabaseError) in Timestamp(nanoseconds: try row.take())
    }
  }

  /// Returns the times at which names were deleted, in order, up to a time.
  public func deletionTimes(until time: Timestamp, maximum: Int) async throws(DatabaseError) -> [Timestamp] {
    try await tables.rows(
      "SELECT deleted_ns FROM deleted_names WHERE deleted_ns <= ?1 ORDER BY deleted_ns LIMIT ?2",
      time.nanoseconds, maximum
    ) { row throws(DatabaseError) in Timestamp(nanoseconds: try row.take()) }
  }

  /// Returns the last name of a deleted inode; nil if it is not deleted.
  public func lastName(of inode: InodeNumber) async throws(DatabaseError) -> (
    name: ByteBuffer, directory: InodeNumber
  )? {
    try await tables.first("SELECT name, directory FROM deleted_files WHERE inode = ?1", inode) {
      row throws(DatabaseError) in (try row.take(), try row.take())
    }
  }

  /// Returns a path of an inode, or its last path if it is deleted. Returns nil if a directory on the path
  /// was purged.
  public func lastPath(of inode: InodeNumber) async throws(DatabaseError) -> String? {
    var inode = inode
    var names = [ByteBuffer]()
    while let (name, directory) = try await lastName(of: inode) {
      names.append(name)
      inode = directory
    }
    return try await path(of: inode).map { FileName.path(names.reversed(), below: $0) }
  }
}

extension FileName {
  /// Appends names to a path. Names that are not UTF-8 get replacement characters.
  public static func path(_ names: [ByteBuffer], below directory: String) -> String {
    names.reduce(into: directory) { path, name in
      if path.utf8.last != UInt8(ascii: "/") { path += "/" }
      path += String(decoding: [UInt8](name), as: UTF8.self)
    }
  }
}

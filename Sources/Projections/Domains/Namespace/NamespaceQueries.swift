public import Core
public import Database
public import Runtime

/// Queries to the tables of the file system within one transaction. Queries about one inode also accept an
/// inode in a snapshot.
public struct NamespaceQueries {
  let tables: TableReader

  public init(_ tables: TableReader) { self.tables = tables }

  // MARK: Inodes

  /// Returns an inode with the fields that are needed to find its content, even if the file is deleted.
  public func inode(_ number: InodeNumber) async throws(DatabaseError) -> StoredInode? {
    if number == .snapshots { return try await snapshotDirectory() }
    if number.isInSnapshot { return try await snapshot(of: number)?.inode(number) }
    return try await tables.first(
      """
      SELECT inode, file_id, kind, mode, links, user_id, group_id, size, stored_bytes, accessed_ns, modified_ns,
        changed_ns, created_ns, generation, device, folder, stripe_bytes, access_acl, default_acl, has_capabilities
      FROM inodes WHERE inode = ?1
      """, number
    ) { row throws(DatabaseError) in try StoredInode(&row) }
  }

  public func inode(withID file: UUID) async throws(DatabaseError) -> StoredInode? {
    try await tables.first(
      """
      SELECT inode, file_id, kind, mode, links, user_id, group_id, size, stored_bytes, accessed_ns, modified_ns,
        changed_ns, created_ns, generation, device, folder, stripe_bytes, access_acl, default_acl, has_capabilities
      FROM inodes WHERE file_id = ?1
      """, file
    ) { row throws(DatabaseError) in try StoredInode(&row) }
  }

  public func target(ofLink number: InodeNumber) async throws(DatabaseError) -> ByteBuffer? {
    if number.isInSnapshot { return try await snapshot(of: number)?.target(ofLink: number) }
    return try await tables.first("SELECT target FROM inodes WHERE inode = ?1 AND kind = 3", number) {
      row throws(DatabaseError) in try row.take()
    }
  }

  // MARK: Names

  /// Returns the position of a name in its directory.
  func cookie(of name: ByteBuffer, in directory: InodeNumber) async throws(DatabaseError) -> InodeNumber? {
    try await tables.first("SELECT cookie FROM entries WHERE directory = ?1 AND name = ?2", directory, name) {
      row throws(DatabaseError) in try row.take()
    }
  }

  /// Returns the inode of a name, with its attributes.
  public func lookUp(_ name: ByteBuffer, in directory: InodeNumber) async throws(DatabaseError)
    -> StoredInode?
  {
    if directory == .snapshots {
      guard let snapshot = try await snapshot(named: name) else { return nil }
      return try await inode(snapshot.inode(.root))
    }
    if directory.isInSnapshot { return try await snapshot(of: directory)?.lookUp(name, in: directory) }
    let found = try await tables.first(
      """
      SELECT i.inode, i.file_id, i.kind, i.mode, i.links, i.user_id, i.group_id, i.size, i.stored_bytes,
        i.accessed_ns, i.modified_ns, i.changed_ns, i.created_ns, i.generation, i.device, i.folder,
        i.stripe_bytes, i.access_acl, i.default_acl, i.has_capabilities
      FROM entries e JOIN inodes i ON i.inode = e.inode WHERE e.directory = ?1 AND e.name = ?2
      """, directory, name
    ) { row throws(DatabaseError) in try StoredInode(&row) }
    // The root does not list this name, so that programs which walk the tree do not walk all its snapshots too.
    return found == nil && directory == .root && name == FileName.snapshots
      ? try await snapshotDirectory() : found
  }

  /// Returns names of a directory in the order of their cookies.
  public func entries(
    of directory: InodeNumber, after cookie: UInt64, maximum: Int
  ) async throws(DatabaseError) -> [StoredEntry] {
    if directory == .snapshots { return try await snapshotEntries(after: cookie, maximum: maximum) }
    if directory.isInSnapshot {
      return try await snapshot(of: directory)?.entries(of: directory, after: cookie, maximum: maximum) ?? []
    }
    return try await tables.rows(
      """
      SELECT e.name, e.cookie, i.inode, i.file_id, i.kind, i.mode, i.links, i.user_id, i.group_id, i.size,
        i.stored_bytes, i.accessed_ns, i.modified_ns, i.changed_ns, i.created_ns, i.generation, i.device,
        i.folder, i.stripe_bytes, i.access_acl, i.default_acl, i.has_capabilities
      FROM entries e JOIN inodes i ON i.inode = e.inode
      WHERE e.directory = ?1 AND e.cookie > ?2 ORDER BY e.cookie LIMIT ?3
      """, directory, Int64(clamping: cookie), maximum
    ) { row throws(DatabaseError) in
      StoredEntry(
        name: try row.take(), cookie: try row.take(InodeNumber.self).rawValue, try StoredInode(&row))
    }
  }

  /// Returns files and directories in a directory, sorted by name, with the number of stripes and chunks of
  /// the files.
  ///
  /// - Parameter name: the last name of the previous page, or an empty name for the first page.
  public func sortedEntries(
    of directory: InodeNumber, after name: ByteBuffer, maximum: Int
  ) async throws(DatabaseError) -> [ListedEntry] {
    try await tables.rows(
      """
      SELECT e.name, (SELECT COUNT(*) FROM stripes s WHERE s.inode = i.inode),
        (SELECT CAST(coalesce(SUM(s.data_chunks + s.parity_chunks), 0) AS INTEGER) FROM stripes s WHERE s.inode = i.inode),
        i.inode, i.file_id, i.kind, i.mode, i.links, i.user_id, i.group_id, i.size, i.stored_bytes,
        i.accessed_ns, i.modified_ns, i.changed_ns, i.created_ns, i.generation, i.device, i.folder,
        i.stripe_bytes, i.access_acl, i.default_acl, i.has_capabilities
      FROM entries e JOIN inodes i ON i.inode = e.inode
      WHERE e.directory = ?1 AND e.name > ?2 AND i.kind <= 2 ORDER BY e.name LIMIT ?3
      """, directory, name, maximum
    ) { row throws(DatabaseError) in
      ListedEntry(
        name: try row.take(), stripes: try row.take(), chunks: try row.take(), try StoredInode(&row))
    }
  }

  /// Returns all names of an inode.
  public func names(
    of inode: InodeNumber
  ) async throws(DatabaseError) -> [(name: ByteBuffer, directory: InodeNumber)] {
    if inode == .snapshots { return [(FileName.snapshots, .root)] }
    if inode.isInSnapshot { return try await snapshot(of: inode)?.names(of: inode) ?? [] }
    return try await tables.rows(
      "SELECT name, directory FROM entries WHERE inode = ?1 AND directory > 0", inode
    ) {
      row throws(DatabaseError) in (try row.take(), try row.take())
    }
  }

  /// Returns the unfinished uploads, which are named by `FileName.upload`. The condition matches the index
  /// `entries_of_uploads`.
  public func uploads() async throws(DatabaseError) -> [FileAttributes] {
    let entries = try await tables.rows(
      "SELECT name, inode FROM entries WHERE name BETWEEN x'2e75706c6f61642d' AND x'2e75706c6f61642e'"
    ) { row throws(DatabaseError) in (try row.take(ByteBuffer.self), try row.take(InodeNumber.self)) }
    var files: [FileAttributes] = []
    for (name, number) in entries {
      guard let file = try await inode(number)?.attributes else { continue }
      // The caller deletes these files, so a matching prefix alone is not trusted.
      if name == FileName.upload(of: file.fileID) && file.kind == .file && file.links == 1 {
        files.append(file)
      }
    }
    return files
  }

  func hasEntries(_ directory: InodeNumber) async throws(DatabaseError) -> Bool {
    try await tables.hasRow("SELECT 1 FROM entries WHERE directory = ?1 LIMIT 1", directory)
  }

  /// Returns a name of an inode, and the directory that has it; nil for the root and for deleted inodes.
  public func name(of inode: InodeNumber) async throws(DatabaseError) -> (
    name: ByteBuffer, directory: InodeNumber
  )? {
    if inode.isInSnapshot { return try await names(of: inode).first }
    return try await tables.first(
      "SELECT name, directory FROM entries WHERE inode = ?1 AND directory > 0 LIMIT 1", inode
    ) { row throws(DatabaseError) in (try row.take(), try row.take()) }
  }

  /// Returns the parent of a directory, which for the root is the root; nil for a deleted directory.
  public func parent(of directory: InodeNumber) async throws(DatabaseError) -> StoredInode? {
    if directory == .root { return try await inode(.root) }
    guard let entry = try await name(of: directory) else { return nil }
    return try await inode(entry.directory)
  }

  /// Returns a path of an inode; nil if it has none. Names that are not UTF-8 have replacement characters.
  public func path(of inode: InodeNumber) async throws(DatabaseError) -> String? {
    var inode = inode
    var names = [ByteBuffer]()
    while inode != .root {
      guard let (name, directory) = try await name(of: inode) else { return nil }
      names.append(name)
      inode = directory
    }
    return FileName.path(names.reversed(), below: "/")
  }

  func nextNumber() async throws(DatabaseError) -> InodeNumber {
    let next = try await tables.first("SELECT next_number FROM file_system WHERE single = 1") {
      row throws(DatabaseError) in try row.take(InodeNumber.self)
    }
    guard let next else { throw .inconsistent(reason: "the next number of an inode is missing") }
    return next
  }

  // MARK: The file system

  /// Returns the last run of a single node, or nil if no single node has served the files.
  public func lastRun() async throws(DatabaseError) -> ServiceRun? {
    try await tables.first(
      "SELECT chunk_generation, is_running FROM file_system WHERE single = 1 AND chunk_generation IS NOT NULL"
    ) { row throws(DatabaseError) in
      ServiceRun(generation: try row.take(), isRunning: try row.take(Int64.self) != 0)
    }
  }

  /// Returns the offset of the first event that the tables lack.
  public func nextOffset() async throws(DatabaseError) -> Int64 {
    try await tables.first("SELECT next_offset FROM varve_positions") { row throws(DatabaseError) in
      try row.take()
    } ?? 0
  }

  /// Returns the clients on other machines that may hold locks.
  public func lockHolders() async throws(DatabaseError) -> [UUID] {
    try await tables.rows("SELECT client FROM lock_holders") { row throws(DatabaseError) in try row.take() }
  }

  /// Returns the locks of WebDAV that have not expired by a time, each as its serialized `PathLockChanged`.
  public func pathLocks(at milliseconds: Int64) async throws(DatabaseError) -> [ByteBuffer] {
    try await tables.rows("SELECT event FROM path_locks WHERE expires_ms > ?1", milliseconds) {
      row throws(DatabaseError) in try row.take()
    }
  }

  public func scrubCursor() async throws(DatabaseError) -> ScrubCursor {
    try await tables.first(
      "SELECT scrub_inode, scrub_stripe, scrub_began_ms FROM file_system WHERE single = 1"
    ) {
      row throws(DatabaseError) in
      ScrubCursor(
        last: StripeID(inode: try row.take(), index: UInt64(clamping: try row.take(Int64.self))),
        began: try row.take())
    } ?? ScrubCursor(last: .start, began: 0)
  }

  /// The number of inodes, including deleted files.
  public func inodeCount() async throws(DatabaseError) -> Int {
    try await tables.first("SELECT inodes FROM file_system WHERE single = 1") {
      row throws(DatabaseError) in try row.take()
    } ?? 0
  }

  /// Returns totals of all files that have a name.
  public func totals() async throws(DatabaseError) -> NamespaceTotals {
    let files = try await tables.first(
      "SELECT files, size_high, size_low, named_bytes FROM file_system WHERE single = 1"
    ) { row throws(DatabaseError) in
      let count = try row.take(Int.self)
      let high = try row.take(Int.self)
      let low = try row.take(Int.self)
      return (count, Int(clamping: (Int128(high) << 32) + Int128(low)), try row.take(Int.self))
    }
    let stripes = try await tables.first(
      """
      SELECT CAST(coalesce(SUM(stripes), 0) AS INTEGER), CAST(coalesce(SUM(stripes * (data_chunks + parity_chunks)), 0) AS INTEGER)
      FROM stripe_groups WHERE until = 0
      """
    ) { row throws(DatabaseError) in (try row.take(Int.self), try row.take(Int.self)) }
    return NamespaceTotals(
      files: files?.0 ?? 0, bytes: files?.1 ?? 0, storedBytes: files?.2 ?? 0, stripes: stripes?.0 ?? 0,
      chunks: stripes?.1 ?? 0)
  }

  // MARK: Deleted files

  /// Returns deleted inodes in the order of their deletion, up to a time.
  ///
  /// - Parameter last: the last file of the previous page, or nil to begin at the time `start`.
  public func deletedFiles(
    after last: DeletedFile? = nil, from start: Int64 = .min, until time: Int64, onlyRegular: Bool = false,
    maximum: Int
  ) async throws(DatabaseError) -> [DeletedFile] {
    try await tables.rows(
      """
      SELECT d.inode, d.directory, d.name, d.deleted_ms, i.kind, i.size, i.file_id
      FROM deleted_files d JOIN inodes i ON i.inode = d.inode
      WHERE d.deleted_ms BETWEEN ?4 AND ?1 AND (d.deleted_ms > ?4 OR d.inode > ?5) AND (?3 = 0 OR i.kind = ?3)
      ORDER BY d.deleted_ms, d.inode LIMIT ?2
      """, time, maximum, onlyRegular ? Int(InodeKind.file.rawValue) : 0, last?.deleted ?? start,
      last?.inode ?? InodeNumber(0)
    ) { row throws(DatabaseError) in
      DeletedFile(
        inode: try row.take(), directory: try row.take(), name: try row.take(), deleted: try row.take(),
        kind: try row.take(), size: try row.take(), fileID: try row.take())
    }
  }

  /// The bytes of content that deleted files have.
  public func deletedBytes() async throws(DatabaseError) -> UInt64 {
    try await tables.first(
      "SELECT deleted_bytes FROM file_system WHERE single = 1"
    ) { row throws(DatabaseError) in UInt64(clamping: try row.take(Int.self)) } ?? 0
  }

  /// The time of the last change of any inode.
  public func lastChange() async throws(DatabaseError) -> Timestamp {
    let nanoseconds = try await tables.first("SELECT changed_ns FROM file_system WHERE single = 1") {
      row throws(DatabaseError) in try row.take(Int.self)
    }
    return Timestamp(nanoseconds: Int64(nanoseconds ?? 0))
  }

  // MARK: Extended attributes

  public func extendedAttribute(
    _ name: ByteBuffer, of inode: InodeNumber
  ) async throws(DatabaseError) -> ByteBuffer? {
    if inode.isInSnapshot {
      return try await snapshot(of: inode)?.extendedAttributes(of: inode).first { $0.name == name }?.value
    }
    return try await tables.first(
      "SELECT value FROM extended_attributes WHERE inode = ?1 AND name = ?2", inode, name
    ) { row throws(DatabaseError) in try row.take() }
  }

  public func extendedAttributes(of inode: InodeNumber) async throws(DatabaseError) -> [ByteBuffer] {
    if inode.isInSnapshot {
      return try await snapshot(of: inode)?.extendedAttributes(of: inode).map(\.name) ?? []
    }
    return try await tables.rows("SELECT name FROM extended_attributes WHERE inode = ?1 ORDER BY name", inode)
    {
      row throws(DatabaseError) in try row.take()
    }
  }

  /// The bytes of the names and values of an inode's attributes, except the attribute `name`.
  func extendedAttributeBytes(
    of inode: InodeNumber, except name: ByteBuffer
  ) async throws(DatabaseError) -> Int {
    let sizes = try await tables.rows(
      "SELECT length(name) + length(value) FROM extended_attributes WHERE inode = ?1 AND name <> ?2", inode,
      name
    ) { row throws(DatabaseError) in try row.take(Int.self) }
    return sizes.reduce(0, +)
  }

  // MARK: Disks

  /// Returns the ids of the disks by their numbers.
  public func disks() async throws(DatabaseError) -> [UInt32: UUID] {
    let disks = try await tables.rows("SELECT number, disk_id FROM disks") { row throws(DatabaseError) in
      (try row.take(UInt32.self), try row.take(UUID.self))
    }
    return Dictionary(uniqueKeysWithValues: disks)
  }
}

/// An inode as it is stored.
public struct StoredInode: Hashable, Sendable {
  public var attributes: FileAttributes
  /// The folder of the chunks, if it does not follow from the file's id.
  public var folder: String
  /// The bytes of a stripe that is not the last; 0 before the first write.
  public var stripeBytes: Int

  /// An inode that was just created.
  public init(_ attributes: FileAttributes) {
    self.attributes = attributes
    folder = ""
    stripeBytes = 0
  }

  init(_ row: inout SQLRow) throws(DatabaseError) {
    attributes = FileAttributes(
      inode: try row.take(), fileID: try row.take(), kind: try row.take(), mode: try row.take(),
      links: try row.take(), user: try row.take(), group: try row.take(),
      size: UInt64(clamping: try row.take(Int64.self)),
      storedBytes: UInt64(clamping: try row.take(Int64.self)),
      accessed: Timestamp(nanoseconds: try row.take()), modified: Timestamp(nanoseconds: try row.take()),
      changed: Timestamp(nanoseconds: try row.take()), created: Timestamp(nanoseconds: try row.take()),
      generation: UInt64(clamping: try row.take(Int64.self)), device: try row.take())
    folder = try row.take()
    stripeBytes = try row.take()
    attributes.accessACL = try row.take(AccessControlList?.self)
    attributes.defaultACL = try row.take(AccessControlList?.self)
    attributes.hasCapabilities = try row.take()
  }

  /// The file that has written the chunks of one of this file's stripes.
  public func origin(of stripe: FileStripe) -> FileStripe.Origin {
    stripe.origin ?? FileStripe.Origin(fileID: attributes.fileID, folder: folder)
  }
}

/// A name in a directory, with its inode.
public struct StoredEntry: Hashable, Sendable {
  public var name: ByteBuffer
  public var cookie: UInt64
  public var inode: StoredInode

  init(name: ByteBuffer, cookie: UInt64, _ inode: StoredInode) {
    self.name = name
    self.cookie = cookie
    self.inode = inode
  }
}

/// A name in a list of files.
public struct ListedEntry: Hashable, Sendable {
  public var name: ByteBuffer
  public var stripes: Int
  public var chunks: Int
  public var inode: StoredInode

  init(name: ByteBuffer, stripes: Int, chunks: Int, _ inode: StoredInode) {
    self.name = name
    self.stripes = stripes
    self.chunks = chunks
    self.inode = inode
  }
}

/// A file without a name that can still be restored.
public struct DeletedFile: Hashable, Sendable {
  public var inode: InodeNumber
  /// The directory and name that the file had last.
  public var directory: InodeNumber
  public var name: ByteBuffer
  /// The time of the deletion, in milliseconds since 1970.
  public var deleted: Int64
  public var kind: InodeKind
  public var size: Int
  public var fileID: UUID
}

/// Totals of the file system.
public struct NamespaceTotals: Hashable, Sendable {
  public var files = 0
  public var bytes = 0
  public var storedBytes = 0
  public var stripes = 0
  public var chunks = 0
}

// MARK: Stripes

/// Queries to the stripes of files and of snapshots.
extension NamespaceQueries {
  /// The number of patches at which a query stops. It still returns the remaining patches of the last stripe,
  /// and a random read needs no more.
  private static let patchesPerQuery = 16

  // MARK: One file

  /// Returns stripes or patches of a file, in order.
  public func stripes(of inode: InodeNumber, in indexes: Range<UInt64> = StripeIndex.all, maximum: Int)
    async throws(DatabaseError) -> [FileStripe]
  {
    if inode.isInSnapshot {
      return try await snapshot(of: inode)?.stripes(of: inode, in: indexes, maximum: maximum) ?? []
    }
    return try await tables.rows(
      """
      SELECT stripe, version, content_bytes, chunk_bytes, data_chunks, parity_chunks, checksum, disks, format,
        policy_data_chunks, origin, origin_folder
      FROM stripes WHERE inode = ?1 AND stripe >= ?2 AND stripe < ?3 ORDER BY stripe LIMIT ?4
      """, inode, Int64(clamping: indexes.lowerBound), Int64(clamping: indexes.upperBound), maximum
    ) { row throws(DatabaseError) in try FileStripe(&row) }
  }

  /// Returns stripes together with all their patches; nil if the inode's snapshot was deleted.
  ///
  /// - Returns: the stripes, and the range of indexes that they cover. The range ends early if there are many
  ///   patches.
  public func content(of inode: InodeNumber, in indexes: Range<UInt64>) async throws(DatabaseError)
    -> (stripes: [FileStripe], indexes: Range<UInt64>)?
  {
    if inode.isInSnapshot, try await snapshot(of: inode) == nil { return nil }
    var patches = try await stripes(
      of: inode, in: StripeIndex.patches(of: indexes), maximum: Self.patchesPerQuery)
    var indexes = indexes
    if patches.count == Self.patchesPerQuery, let last = patches.last {
      indexes = indexes.lowerBound..<last.base + 1
      let rest = last.index + 1..<StripeIndex.patches(of: indexes).upperBound
      patches += try await stripes(of: inode, in: rest, maximum: rest.count)
    }
    return (try await stripes(of: inode, in: indexes, maximum: indexes.count) + patches, indexes)
  }

  func stripe(_ index: UInt64, of inode: InodeNumber) async throws(DatabaseError) -> FileStripe? {
    try await stripes(of: inode, in: StripeIndex.range(of: index), maximum: 1).first
  }

  public func stripe(_ id: StripeID) async throws(DatabaseError) -> ListedStripe? {
    guard let stripe = try await stripe(id.index, of: id.inode), let file = try await inode(id.inode) else {
      return nil
    }
    return ListedStripe(file: file, stripe: stripe)
  }

  func storedBytes(of inode: InodeNumber, in indexes: Range<UInt64>) async throws(DatabaseError) -> UInt64 {
    try await tables.first(
      """
      SELECT CAST(coalesce(SUM(content_bytes), 0) AS INTEGER) FROM stripes
      WHERE inode = ?1 AND stripe >= ?2 AND stripe < ?3
      """, inode, Int64(clamping: indexes.lowerBound), Int64(clamping: indexes.upperBound)
    ) { row throws(DatabaseError) in UInt64(clamping: try row.take(Int.self)) } ?? 0
  }

  // MARK: Shared stripes

  /// Returns a file that has a version of a stripe, if any has: the file that wrote the stripe, a copy, or a
  /// file in a snapshot.
  public func holder(of origin: UUID, index: UInt64, version: UInt64) async throws(DatabaseError) -> StripeID?
  {
    let own = try await tables.first(
      """
      SELECT s.inode FROM inodes i JOIN stripes s ON s.inode = i.inode
      WHERE i.file_id = ?1 AND s.stripe = ?2 AND s.version = ?3 AND s.origin IS NULL
      """, origin, Int64(clamping: index), Int64(clamping: version)
    ) { row throws(DatabaseError) in StripeID(inode: try row.take(), index: index) }
    if let own { return own }
    return try await sharer(of: origin, index: index, version: version)
  }

  /// Like `holder`, without the file that wrote the stripe.
  func sharer(of origin: UUID, index: UInt64, version: UInt64) async throws(DatabaseError) -> StripeID? {
    try await tables.first(
      """
      SELECT inode, CAST(0 AS INTEGER) FROM stripes WHERE origin = ?1 AND stripe = ?2 AND version = ?3
      UNION ALL
      SELECT k.inode, n.slot FROM kept_stripes k CROSS JOIN snapshots n CROSS JOIN kept_inodes i
      WHERE k.origin = ?1 AND k.stripe = ?2 AND k.version = ?3 AND n.number > k.since AND n.number <= k.until
        AND i.inode = k.inode AND i.since < n.number AND i.until >= n.number
      LIMIT 1
      """, origin, Int64(clamping: index), Int64(clamping: version)
    ) { row throws(DatabaseError) in
      StripeID(inode: InodeNumber(try row.take(), inSlot: UInt64(try row.take(Int64.self))), index: index)
    }
  }

  /// True if a copy or a snapshot has any stripe that a file has written.
  public func isShared(_ origin: UUID) async throws(DatabaseError) -> Bool {
    try await tables.hasRow(
      "SELECT 1 FROM stripes WHERE origin = ?1 UNION ALL SELECT 1 FROM kept_stripes WHERE origin = ?1 LIMIT 1",
      origin)
  }

  /// Returns the files whose stripes an inode shares.
  public func origins(of inode: InodeNumber) async throws(DatabaseError) -> [UUID] {
    try await tables.rows(
      "SELECT DISTINCT origin FROM stripes WHERE inode = ?1 AND origin IS NOT NULL ORDER BY origin", inode
    ) { row throws(DatabaseError) in try row.take() }
  }

  /// Returns the path of a deleted file in the newest snapshot that has one of its stripes.
  public func pathInSnapshot(of id: StripeID) async throws(DatabaseError) -> String? {
    let inode = try await tables.first(
      """
      SELECT n.slot FROM stripes s CROSS JOIN kept_inodes i CROSS JOIN snapshots n
      WHERE s.inode = ?1 AND s.stripe = ?2 AND i.inode = s.inode
        AND n.number > s.since AND n.number > i.since AND n.number <= i.until
      ORDER BY n.number DESC LIMIT 1
      """, id.inode, Int64(clamping: id.index)
    ) { row throws(DatabaseError) in InodeNumber(id.inode, inSlot: UInt64(try row.take(Int64.self))) }
    guard let inode else { return nil }
    return try await path(of: inode)
  }

  // MARK: All files

  /// Returns stripes of all files, including deleted files, in the order of inodes. Stripes that only
  /// snapshots have come last, so that a walk cannot miss a stripe which is overwritten meanwhile.
  ///
  /// - Parameter placements: the values that their `disks` may have; nil for any.
  public func stripes(after last: StripeID, placedOn placements: [[UInt32]]? = nil, maximum: Int)
    async throws(DatabaseError) -> [ListedStripe]
  {
    let lists =
      placements.map { ";" + $0.map { $0.map(\.description).joined(separator: ",") + ";" }.joined() } ?? ""
    if last.inode.isInSnapshot {
      return try await keptStripes(after: last, placedOn: lists, maximum: maximum)
    }
    let live = try await tables.rows(
      """
      SELECT i.inode, i.file_id, i.kind, i.mode, i.links, i.user_id, i.group_id, i.size, i.stored_bytes,
        i.accessed_ns, i.modified_ns, i.changed_ns, i.created_ns, i.generation, i.device, i.folder, i.stripe_bytes,
        i.access_acl, i.default_acl, i.has_capabilities,
        s.stripe, s.version, s.content_bytes, s.chunk_bytes, s.data_chunks, s.parity_chunks, s.checksum, s.disks,
        s.format, s.policy_data_chunks, s.origin, s.origin_folder
      FROM stripes s JOIN inodes i ON i.inode = s.inode
      WHERE (s.inode, s.stripe) > (?1, ?2)
        AND (CAST(?3 AS TEXT) = '' OR instr(CAST(?3 AS TEXT), ';' || s.disks || ';') > 0)
      ORDER BY s.inode, s.stripe LIMIT ?4
      """, last.inode, Int64(clamping: last.index), lists, maximum
    ) { row throws(DatabaseError) in ListedStripe(file: try StoredInode(&row), stripe: try FileStripe(&row)) }
    if live.count == maximum { return live }
    return try await live + keptStripes(after: .start, placedOn: lists, maximum: maximum - live.count)
  }

  /// Returns the stripes that only snapshots have. Each is listed once, as a stripe of the newest snapshot
  /// that has it. Its later versions were written after that snapshot.
  private func keptStripes(after last: StripeID, placedOn lists: String, maximum: Int)
    async throws(DatabaseError)
    -> [ListedStripe]
  {
    let since = try await snapshot(of: last.inode)?.snapshot.number ?? 0
    let rows = try await tables.rows(
      """
      SELECT inode, newest, stripe, version, content_bytes, chunk_bytes, data_chunks, parity_chunks, checksum, disks,
        format, policy_data_chunks, origin, origin_folder
      FROM (
        SELECT k.*, (
          SELECT n.number FROM snapshots n CROSS JOIN kept_inodes i
          WHERE n.number > k.since AND n.number <= k.until
            AND i.inode = k.inode AND i.since < n.number AND i.until >= n.number
          ORDER BY n.number DESC LIMIT 1) AS newest
        FROM kept_stripes k
        WHERE (k.inode, k.stripe, k.since) >= (?1, ?2, ?3)
          AND (CAST(?4 AS TEXT) = '' OR instr(CAST(?4 AS TEXT), ';' || k.disks || ';') > 0)) r
      WHERE newest IS NOT NULL ORDER BY inode, stripe, since LIMIT ?5
      """, last.inode.live, Int64(clamping: last.index), Int64(since), lists, maximum
    ) { row throws(DatabaseError) in
      let inode = try row.take(InodeNumber.self)
      let number = UInt64(try row.take(Int64.self))
      return (InodeNumber(inode, inSlot: InodeNumber.slot(ofSnapshot: number)), try FileStripe(&row))
    }
    var listed = [ListedStripe]()
    var files = [InodeNumber: StoredInode]()
    for (number, stripe) in rows {
      if files[number] == nil { files[number] = try await inode(number) }
      guard let file = files[number] else {
        throw .inconsistent(reason: "a snapshot lacks the inode \(number.live)")
      }
      listed.append(ListedStripe(file: file, stripe: stripe))
    }
    return listed
  }

  /// Returns the next stripe whose file has a name, and which has a patch whose version is not in `versions`.
  public func patchedStripe(after last: StripeID?, ignoring versions: ClosedRange<UInt64>)
    async throws(DatabaseError)
    -> StripeID?
  {
    try await tables.first(
      """
      SELECT s.inode, s.stripe FROM stripes s CROSS JOIN inodes i
      WHERE s.stripe / 4503599627370496 > 0 AND (s.inode, s.stripe) >= (?1, ?2)
        AND s.version NOT BETWEEN ?3 AND ?4 AND i.inode = s.inode AND i.links > 0
      ORDER BY s.inode, s.stripe LIMIT 1
      """, last?.inode ?? InodeNumber(0),
      Int64(last.map { StripeIndex.patches(of: $0.index).upperBound } ?? 0),
      Int64(clamping: versions.lowerBound), Int64(clamping: versions.upperBound)
    ) { row throws(DatabaseError) in
      StripeID(inode: try row.take(), index: StripeIndex.base(of: UInt64(try row.take(Int64.self))))
    }
  }
}

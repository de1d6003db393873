public import Core
public import Database
import Disk
import Projections
import Protobuf
public import Runtime

/// A state of the whole file system, which stays readable under `/.snapshots`. docs/internals/snapshots.md has the design.
public struct FileSnapshot: Hashable, Sendable {
  /// The sequence number, which rises with each snapshot.
  public let number: UInt64
  let slot: UInt64
  public let name: String
  /// The schedule that created the snapshot and will delete it, or an empty string if a user created it.
  public let schedule: String
  public let created: Timestamp
  /// The offset of the snapshot's event in the topic `files`.
  public let offset: Int64

  public init(number: UInt64, name: String, schedule: String, created: Timestamp, offset: Int64) {
    self.number = number
    slot = InodeNumber.slot(ofSnapshot: number)
    self.name = name
    self.schedule = schedule
    self.created = created
    self.offset = offset
  }

  init(_ row: inout SQLRow) throws(DatabaseError) {
    self.init(
      number: UInt64(try row.take(Int64.self)),
      name: String(decoding: [UInt8](try row.take(ByteBuffer.self)), as: UTF8.self), schedule: try row.take(),
      created: Timestamp(nanoseconds: try row.take()), offset: try row.take())
  }

  /// The number under which clients see an inode as it is in this snapshot.
  public func inode(_ live: InodeNumber) -> InodeNumber { InodeNumber(live, inSlot: slot) }

  /// Validates the name of a snapshot. Names become directories, also on Windows, and are typed on command
  /// lines.
  public static func checkName(_ name: String) throws(FileOperationError) {
    let isPlain = name.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "-_.".contains($0)) }
    guard isPlain, 1...NamespaceLimits.snapshotNameBytesMaximum ~= name.count, name.first != ".",
      name.first != "-"
    else {
      throw FileOperationError(
        .invalid,
        "the name of a snapshot has up to \(NamespaceLimits.snapshotNameBytesMaximum) letters, digits, dots, hyphens and "
          + "underscores, and begins with neither a dot nor a hyphen")
    }
  }
}

/// Each snapshot has a slot, which it puts into the upper bits of its inodes' numbers. So mounts and gateways
/// serve its files like any other files.
extension InodeNumber {
  private static let slotShift: UInt64 = 53
  private static let slots: UInt64 = 1022

  /// The directory `/.snapshots`.
  public static let snapshots = InodeNumber(.root, inSlot: slots + 1)
  /// The highest inode number to which numbers are skipped, whatever the clock says, so that they never reach
  /// the bits of the slot.
  static let skippedMaximum: UInt64 = 7 << (slotShift - 3)

  /// Returns the slot of a snapshot. Slots are used in rotation, so that clients have long forgotten a number
  /// when it is used again.
  static func slot(ofSnapshot number: UInt64) -> UInt64 { 1 + (number &- 1) % slots }

  init(_ live: InodeNumber, inSlot slot: UInt64) { self.init(slot << Self.slotShift | live.rawValue) }

  var slot: UInt64 { rawValue >> Self.slotShift }

  /// True for `/.snapshots` and for everything below it.
  public var isInSnapshot: Bool { slot != 0 }

  /// The live inode of which this inode is a state in a snapshot.
  public var live: InodeNumber { InodeNumber(rawValue % (1 << Self.slotShift)) }
}

extension FileOperationError {
  public static let snapshotIsReadOnly = FileOperationError(.readOnly, "snapshots cannot be changed")

  public static func noSnapshot(_ name: String) -> FileOperationError {
    FileOperationError(.notFound, "there is no snapshot \(name)")
  }
}

/// The content that only snapshots still have.
public struct SnapshotSpace: Hashable, Sendable {
  /// The content of a snapshot that has been overwritten or deleted since.
  public var heldBytes = 0
  /// The part of `heldBytes` that no other snapshot has, and that deleting the snapshot frees.
  public var ownBytes = 0

  public init() {}
}

// MARK: Queries

extension NamespaceQueries {
  /// Returns all snapshots, the oldest first.
  public func snapshots() async throws(DatabaseError) -> [FileSnapshot] {
    try await tables.rows(
      "SELECT number, name, schedule, created_ns, log_offset FROM snapshots ORDER BY number"
    ) {
      row throws(DatabaseError) in try FileSnapshot(&row)
    }
  }

  public func snapshot(named name: ByteBuffer) async throws(DatabaseError) -> FileSnapshot? {
    try await tables.first(
      "SELECT number, name, schedule, created_ns, log_offset FROM snapshots WHERE name = ?1", name
    ) { row throws(DatabaseError) in try FileSnapshot(&row) }
  }

  /// Returns the snapshot that an inode is in; nil if the snapshot was deleted.
  func snapshot(of inode: InodeNumber) async throws(DatabaseError) -> SnapshotQueries? {
    try await tables.first(
      "SELECT number, name, schedule, created_ns, log_offset FROM snapshots WHERE slot = ?1",
      Int64(inode.slot)
    ) { row throws(DatabaseError) in SnapshotQueries(tables: tables, snapshot: try FileSnapshot(&row)) }
  }

  /// Returns the space of the snapshots by their numbers. Content that copies share counts for each of them.
  public func snapshotSpace() async throws(DatabaseError) -> [UInt64: SnapshotSpace] {
    // The stripes of a deleted file are only moved to the kept stripes when the file expires.
    let groups = try await tables.rows(
      """
      SELECT since, until, CAST(SUM(bytes) AS INTEGER) FROM stripe_groups WHERE until > 0 GROUP BY since, until
      UNION ALL
      SELECT s.since, k.until, CAST(SUM(s.content_bytes) AS INTEGER)
      FROM (
        SELECT i.inode, MAX(i.until) AS until FROM deleted_files d JOIN kept_inodes i ON i.inode = d.inode GROUP BY i.inode
      ) k JOIN stripes s ON s.inode = k.inode
      GROUP BY s.since, k.until
      """
    ) { row throws(DatabaseError) in
      (
        since: UInt64(try row.take(Int64.self)), until: UInt64(try row.take(Int64.self)),
        bytes: try row.take(Int.self)
      )
    }
    let numbers = try await snapshots().map(\.number)
    var space: [UInt64: SnapshotSpace] = [:]
    for group in groups {
      let holders = numbers.filter { group.since < $0 && $0 <= group.until }
      for number in holders { space[number, default: SnapshotSpace()].heldBytes += group.bytes }
      if holders.count == 1 { space[holders[0], default: SnapshotSpace()].ownBytes += group.bytes }
    }
    return space
  }

  /// The tables of kept rows.
  public enum KeptRows: String, CaseIterable, Sendable {
    case stripes, inodes, entries, attributes
  }

  /// Returns inodes with kept rows that no snapshot has any more, in order.
  public func inodesToPrune(in table: KeptRows, after last: InodeNumber, maximum: Int)
    async throws(DatabaseError)
    -> [InodeNumber]
  {
    let sql = ViewDialect.both { sql in
      """
      SELECT DISTINCT k.inode FROM kept_\(table.rawValue) k WHERE k.inode > \(sql.parameter(1))
        AND NOT EXISTS (SELECT 1 FROM snapshots n WHERE n.number > k.since AND n.number <= k.until)
      ORDER BY k.inode LIMIT \(sql.parameter(2))
      """
    }
    var inodes: [InodeNumber?] = []
    try await tables.stream(sql, [last.sqlValue, maximum.sqlValue]) {
      inodes.append(InodeNumber(sqlValue: $0[0]))
    }
    return inodes.compactMap(\.self)
  }

  /// Returns the kept stripes of an inode that no snapshot has any more.
  public func stripesToPrune(of inode: InodeNumber) async throws(DatabaseError) -> [FileStripe] {
    try await tables.rows(
      """
      SELECT stripe, version, content_bytes, chunk_bytes, data_chunks, parity_chunks, checksum, disks, format,
        policy_data_chunks, origin, origin_folder
      FROM kept_stripes k WHERE inode = ?1
        AND NOT EXISTS (SELECT 1 FROM snapshots n WHERE n.number > k.since AND n.number <= k.until)
      """, inode
    ) { row throws(DatabaseError) in try FileStripe(&row) }
  }

  // MARK: The directory of snapshots

  /// Returns the inode of `/.snapshots`. The directory belongs to the owner of the root, and everyone may
  /// enter it. Each snapshot has the permissions that its root had.
  func snapshotDirectory() async throws(DatabaseError) -> StoredInode? {
    let state = try await tables.first(
      "SELECT snapshots_changed_ns, (SELECT COUNT(*) FROM snapshots) FROM file_system WHERE single = 1"
    ) { row throws(DatabaseError) in (Timestamp(nanoseconds: try row.take()), try row.take(UInt32.self)) }
    guard let (changed, count) = state, let root = try await inode(.root)?.attributes else { return nil }
    let time = max(changed, root.created)
    return StoredInode(
      FileAttributes(
        inode: .snapshots, fileID: root.fileID.inSnapshot(.max), kind: .directory, mode: 0o555,
        links: 2 + count,
        user: root.user, group: root.group, size: 0, storedBytes: 0, accessed: time, modified: time,
        changed: time,
        created: root.created, generation: UInt64(clamping: time.nanoseconds)))
  }

  func snapshotEntries(after cookie: UInt64, maximum: Int) async throws(DatabaseError) -> [StoredEntry] {
    var entries: [StoredEntry] = []
    // The cookies of entries begin at 2.
    for snapshot in try await snapshots() where snapshot.number + 1 > cookie && entries.count < maximum {
      guard let root = try await inode(snapshot.inode(.root)) else { continue }
      entries.append(StoredEntry(name: ByteBuffer(snapshot.name), cookie: snapshot.number + 1, root))
    }
    return entries
  }
}

extension UUID {
  /// Returns the ID that a file has in a snapshot. With the same ID, a client that relies on IDs would
  /// mistake the file for the live file.
  func inSnapshot(_ number: UInt64) -> UUID { UUID(high: high, low: low ^ number % (1 << 62)) }
}

// MARK: Commands

extension NamespaceDecider {
  func createSnapshot(_ name: String, schedule: String, openInodes: Set<InodeNumber>)
    async throws(DecisionFailure)
    -> Decision<NamespaceDomain>
  {
    try check { () throws(FileOperationError) in try FileSnapshot.checkName(name) }
    let (snapshots, last) = try await read { queries throws(DatabaseError) in
      let last = try await queries.tables.first("SELECT last_snapshot FROM file_system WHERE single = 1") {
        row throws(DatabaseError) in UInt64(try row.take(Int64.self))
      }
      return (try await queries.snapshots(), last ?? 0)
    }
    if snapshots.contains(where: { $0.name == name }) { throw refuse(.exists, "the snapshot \(name) exists") }
    // A file that is still open in a deleted snapshot must not turn into a file of the new snapshot.
    let taken = Set(snapshots.map(\.slot) + openInodes.map(\.slot))
    guard snapshots.count < NamespaceLimits.snapshotsMaximum,
      let number = (last + 1...last + 1024).first(where: { !taken.contains(InodeNumber.slot(ofSnapshot: $0)) }
      )
    else {
      throw refuse(
        .quotaExceeded, "there may be \(NamespaceLimits.snapshotsMaximum) snapshots: delete one first")
    }
    var event = Varve_Files_V1_SnapshotCreated()
    event.number = number
    event.name = name
    event.schedule = schedule
    return accepted(.snapshotCreated(event), key: EventKey.snapshots)
  }

  func deleteSnapshot(_ name: String) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    let found = try await read { queries throws(DatabaseError) in
      try await queries.snapshot(named: ByteBuffer(name))
    }
    guard let found else { throw .refused(.noSnapshot(name)) }
    var event = Varve_Files_V1_SnapshotDeleted()
    event.number = found.number
    event.name = name
    return accepted(.snapshotDeleted(event), key: EventKey.snapshots)
  }

  func pruneSnapshots(_ inodes: [InodeNumber]) -> Decision<NamespaceDomain> {
    var event = Varve_Files_V1_SnapshotsPruned()
    event.inodes = inodes.map(\.rawValue)
    return accepted(.snapshotsPruned(event), key: EventKey.snapshots)
  }
}

import Chunks
import Core
import Database
import Disk
import FileInterface
import Log
public import Namespace
import Observability
import Projections
import Runtime
import Synchronization
import Topology

/// Adds from the headers of chunks what the log does not have.
///
/// Chunks do not tell whether a write was finished, nor what their path led through. So they never change content that the log
/// can still read, and never take a name away. Files that the log lacks are put together in `LostAndFound`, and leave it if they
/// are whole and their path is free. Later content of a file that the log has is copied there.
public struct MetadataRecovery {
  public struct Report: Hashable, Sendable {
    public var files = 0
    /// Those of them that remain in `directory`.
    public var unnamedFiles = 0
    public var directory = ""
    public var lostStripes = 0
    /// The paths of files whose later content is incomplete, or could not be copied.
    public var skipped: [String] = []
    /// The files that may lack stripes although they can be read. They are marked, and do not leave `directory`.
    public var doubtfulFiles = 0
    /// The incomplete files that were left out, because they were probably deleted before the log's history begins.
    public var leftovers = 0
    /// True if the file system has nothing but its root.
    public var isEmpty = false
    /// True if the log had no file, so that the permissions of the root are not known, and only its owner has kept any.
    public var hasClosedRoot = false
    public var offlineDisks: [String] = []
    /// The stripes of all files that have too few chunks on the disks that are online.
    public var unreadableStripes = 0
    /// True if only the disks that are offline can tell whether the last writes are whole.
    public var hasUndecidedWrites = false
  }

  /// A whole file that waits for its name.
  private struct Claim {
    let fileID: UUID
    let path: String
    let modified: Timestamp
  }

  /// The files that the log knows as gone for good. A crash, or a disk that was away, may have left their chunks.
  private struct Removals {
    var files: Set<UUID> = []
    /// The time of the first event in milliseconds since 1970, if a limit of history has deleted earlier ones.
    var historyStart: Int64?

    /// True if a file was created before the history begins. If the log lacks it, it has probably had it, and forgotten its removal.
    func mayHaveForgotten(_ file: RecoveredFile) -> Bool {
      let created = file.fileID.version == 7 ? Int64(file.fileID.high >> 16) : file.modified.milliseconds
      return historyStart.map { created < $0 } ?? false
    }
  }

  public static let directories = FolderHash.topDirectories

  private let service: FileService
  private let disks: ClusterDisks
  /// True if the disks have seen later changes than the log has. These may have restored files that the log has as deleted.
  private let isLogOutdated: Bool

  public init(_ administrator: FileAdministrator) {
    (service, disks) = (administrator.service, administrator.disks)
    isLogOutdated = service.logCopies?.ends.contradictLog == true
  }

  /// - Parameter progress: called with the number of `directories` that are done.
  public func run(progress: (Int) -> Void) async throws(FileOperationError) -> Report {
    let (removals, lostAndFound) = (try await removals(), try await LostAndFound(service))
    var (report, claims) = (Report(directory: lostAndFound.path), [Claim]())
    let (absent, wasEmpty) = (try await AbsentDisks(of: service.chunks, in: disks), try await isEmpty())
    for number in 1...Self.directories {
      let found: [RecoveredFile]
      do { found = try await service.chunks.recoverFiles(inTopDirectory: number) } catch {
        throw FileOperationError(error)
      }
      for file in found.map(\.withoutMergedPatches)
      where !removals.files.contains(file.fileID) || (isLogOutdated && file.lostStripes.isEmpty) {
        if wasEmpty && !report.hasClosedRoot {
          try await lostAndFound.closeRoot()
          report.hasClosedRoot = true
        }
        if let claim = try await recover(file, removals, absent, lostAndFound, &report) {
          claims.append(claim)
        }
      }
      progress(number)
    }
    // A rollback that waits for disks may need these names, and cannot undo a rename whose name was used again.
    if service.checkpointer.hasUndecidedWrites { claims = [] }
    report.offlineDisks = absent.offline
    // Of several files with one path, the newest gets it.
    for claim in claims.sorted(by: { $0.modified > $1.modified }) {
      if try await lostAndFound.move("\(claim.fileID)", to: claim.path) { report.unnamedFiles -= 1 }
    }
    await service.checkpoint()
    try await service.checkpointer.sync()
    do { try await service.logCopies?.ends.dismissAll() } catch { throw FileOperationError(error) }
    // The tables do not show that a disk was replaced by an empty one.
    report.unreadableStripes = try await service.check(FileCheckOptions(.quick), found: { _ in }).lostStripes
    report.hasUndecidedWrites = service.checkpointer.hasUndecidedWrites
    report.isEmpty = try await isEmpty()
    return report
  }

  private func isEmpty() async throws(FileOperationError) -> Bool {
    try await service.read { queries throws(DatabaseError) in try await queries.inodeCount() } <= 1
  }

  private func removals() async throws(FileOperationError) -> Removals {
    var (existing, removals, isFirst) = ([UInt64: UUID](), Removals(), true)
    // The last event is the record of a sync, or of the start.
    let last = (service.namespace.positions.first?.next.value ?? 1) - 1
    try await service.readEvents(0..<last) { event, position in
      if exchange(&isFirst, with: false), position.offset > 0 { removals.historyStart = position.time }
      switch event {
      case .created(let event) where event.kind == .file:
        existing[event.inode] = UUID(bytes: event.fileID.readable)
      case .removed(let event):
        removals.files.formUnion(event.inodes.compactMap { existing.removeValue(forKey: $0) })
      default: break
      }
    }
    return removals
  }

  private func recover(
    _ file: RecoveredFile, _ removals: Removals, _ absent: AbsentDisks, _ lostAndFound: LostAndFound,
    _ report: inout Report
  ) async throws(FileOperationError) -> Claim? {
    let known = try await service.read { queries throws(DatabaseError) -> (StoredInode, String?)? in
      guard let inode = try await queries.inode(withID: file.fileID) else { return nil }
      let path = try await queries.path(of: inode.attributes.inode)
      return (inode, path)
    }
    // The chunks of a file that is gone stay for its copies and snapshots.
    if known == nil,
      try await service.read({ queries throws(DatabaseError) in try await queries.isShared(file.fileID) })
    {
      return nil
    }
    var wasDoubtful = false
    if let known { wasDoubtful = try await service.isDoubtful(known.0.attributes.inode) }
    let hasLeft = known.map { $0.1 != "\(lostAndFound.path)/\(file.fileID)" } ?? false
    if let (inode, path) = known, hasLeft, !(wasDoubtful && inode.attributes.isUnchangedRecovery(of: file)) {
      let before = report.files
      try await update(inode, at: path, from: file, lostAndFound, &report)
      if try await rescue(inode.attributes, at: path, from: file, lostAndFound) {
        report.unnamedFiles += 1
        report.files = max(report.files, before + 1, report.unnamedFiles)
      }
      return nil
    }
    let inode: InodeNumber
    if let known {
      inode = known.0.attributes.inode
      _ = try await relink(known.0, to: file)
    } else if removals.mayHaveForgotten(file) && !file.lostStripes.isEmpty {
      report.leftovers += 1
      return nil
    } else {
      let owner = file.description.owner ?? FileDescription.Owner(mode: 0o600, user: 0, group: 0)
      let node = NewInode(
        .file, mode: owner.mode & 0o777,
        folder: file.folder == FolderHash.prefix(for: file.fileID) ? "" : file.folder,
        fileID: file.fileID)
      inode = try await lostAndFound.create(node, as: "\(file.fileID)", user: owner.user, group: owner.group)
    }
    let lost = try await addStripes(of: file, to: inode)
    let isDoubtful =
      file.hasOtherStripesThanItRecords
      || absent.mayHideStripes(
        of: file, stripeBytes: stripeBytes(of: file), doubted: wasDoubtful ? known?.0.attributes.created : nil
      )
    if isDoubtful != wasDoubtful { try await lostAndFound.mark(inode, asDoubtful: isDoubtful) }
    report.files += 1
    report.doubtfulFiles += isDoubtful ? 1 : 0
    report.lostStripes += lost
    if hasLeft { return nil }
    report.unnamedFiles += 1
    guard let path = file.description.path else { return nil }
    try await lostAndFound.note(path, of: inode)
    // The former version of a torn stripe may not belong to the others.
    guard lost == 0, file.tornStripes.isEmpty || file.stripes.count == 1 else { return nil }
    if isDoubtful || removals.mayHaveForgotten(file) { return nil }
    return Claim(fileID: file.fileID, path: path, modified: file.description.modified ?? file.modified)
  }

  // MARK: Files that the log has

  /// Takes a file in that a node would remove, although changes that the log lacks may have kept it. Returns whether it has.
  private func rescue(
    _ known: FileAttributes, at path: String?, from file: RecoveredFile, _ lostAndFound: LostAndFound
  ) async throws(FileOperationError) -> Bool {
    if let path { return try await lostAndFound.keep(upload: known, at: path, for: file.description.path) }
    guard isLogOutdated, known.links == 0 else { return false }
    try await lostAndFound.keep(deleted: known, for: file.description.path)
    return true
  }

  /// Deals with the stripes that were written after the end of the log, or that an earlier recovery has found lost.
  private func update(
    _ known: StoredInode, at path: String?, from file: RecoveredFile, _ lostAndFound: LostAndFound,
    _ report: inout Report
  ) async throws(FileOperationError) {
    let attributes = known.attributes
    let logged = try await loggedStripes(of: attributes.inode)
    let later = LaterContent(file, after: attributes, logged)
    var isChanged = try await relink(known, to: file)
    var isOutdated = false
    for stripe in file.stripes {
      guard let old = logged[stripe.index] else { continue }
      guard old.version < stripe.version, try await !isReadable(old, of: known) else { continue }
      if !old.isPlaceholder && old.origin == nil
        && (old.checksum, old.contentBytes) == (stripe.checksum, stripe.contentBytes)
      {
        _ = try await service.submit(
          .moveStripe(FileStripe(stripe), replacing: old.version, origin: stripe.fileID))
        isChanged = true
      } else if later.replaces(old) {
        // A node removes replaced chunks only after their successors are committed and synced.
        isOutdated = true
      }
    }
    let stripeBytes = logged.isEmpty ? stripeBytes(of: file) : UInt64(known.stripeBytes)
    let isFirstContent = attributes.size == 0 && later.isAfterLastChange && later.isWhole
    if (isOutdated || isFirstContent) && later.stripes.allSatisfy({ $0.fits(stripeBytes) }) {
      try await replaceContent(of: attributes, by: later, stripeBytes: stripeBytes)
      if later.isAfterLastChange { try await restrict(attributes, to: file.description) }
      report.lostStripes += later.lostStripes.count + later.tornStripes.count
      isChanged = true
    } else if later.isAfterLastChange {
      let kept = later.keptStripes.map { service.location(of: $0, in: known) }
      try await copy(
        later, with: kept, of: attributes, at: path ?? "\(file.fileID)", to: lostAndFound, &report)
    }
    if isChanged { report.files += 1 }
  }

  private func loggedStripes(of inode: InodeNumber) async throws(FileOperationError) -> [UInt64: FileStripe] {
    Dictionary(try await service.stripes(of: inode, from: 0).map { ($0.index, $0) }) { first, _ in first }
  }

  private func isReadable(_ stripe: FileStripe, of file: StoredInode) async throws(FileOperationError) -> Bool
  {
    if stripe.isPlaceholder { return false }
    return try await service.damage(of: service.location(of: stripe, in: file), .shallow).count
      <= stripe.parityChunks
  }

  /// Chunks do not tell who has written them, so a program loses its privileges.
  private func replaceContent(of file: FileAttributes, by later: LaterContent, stripeBytes: UInt64)
    async throws(FileOperationError)
  {
    if file.hasCapabilities {
      _ = try await service.submit(
        .removeExtendedAttribute(name: ExtendedAttributeName.capabilities, file.inode, .root))
    }
    let end = (later.size + stripeBytes - 1) / stripeBytes
    let lost = later.lostStripes.filter { StripeIndex.base(of: $0) < end }
      .map { FileStripe(placeholder: $0, size: later.size, stripeBytes: stripeBytes) }
    try await commit(
      later.stripes.map(FileStripe.init) + lost, to: file.inode, size: later.size, stripeBytes: stripeBytes,
      removedFrom: later.size < file.size ? end : nil, modified: later.modified)
  }

  /// Keeps later content from those who had rights only before it was written. The log lacks the changes of permissions since its
  /// end, and the chunks name neither ACLs nor the permissions of directories.
  private func restrict(_ file: FileAttributes, to written: FileDescription) async throws(FileOperationError)
  {
    guard let owner = written.owner else { return }
    let mode = file.mode & owner.mode & 0o700
    if (mode, owner.user, owner.group) == (file.mode & 0o777, file.user, file.group) { return }
    let change = AttributeChange(mode: mode, user: owner.user, group: owner.group)
    _ = try await service.submit(.setAttributes(change, file.inode, .root))
  }

  /// - Parameter kept: the stripes of the log that are a part of the later content.
  private func copy(
    _ later: LaterContent, with kept: [StoredStripe], of file: FileAttributes, at path: String,
    to lostAndFound: LostAndFound, _ report: inout Report
  ) async throws(FileOperationError) {
    guard later.isWhole else { return report.skipped.append(path) }
    do {
      try await lostAndFound.copy(
        kept + later.stripes, size: later.size, modified: later.modified, of: file, at: path)
      report.files += 1
      report.unnamedFiles += 1
    } catch {
      // The node must be able to start, also if the disks have no space for a copy.
      if error.number == .interrupted { throw error }
      service.logger.error("copying later content failed", ["path": .string(path), "cause": .error(error)])
      report.skipped.append(path)
    }
  }

  /// Records the disks on which the missing chunks of a file were found, and returns whether there were any. The log names
  /// other disks if it has lost a move, or if the disks have new numbers.
  private func relink(_ known: StoredInode, to file: RecoveredFile) async throws(FileOperationError) -> Bool {
    let logged = try await loggedStripes(of: known.attributes.inode)
    var isChanged = false
    for stripe in file.stripes {
      if let old = logged[stripe.index], try await relink(old, of: known, to: stripe) { isChanged = true }
    }
    return isChanged
  }

  private func relink(_ logged: FileStripe, of file: StoredInode, to found: StoredStripe)
    async throws(FileOperationError) -> Bool
  {
    let before = service.location(of: logged, in: file)
    guard before.fileID == found.fileID, before.version == found.version, before.checksum == found.checksum,
      before.disks.count == found.disks.count, before.disks != found.disks
    else { return false }
    var after = before
    for damage in try await service.damage(of: before, .shallow) {
      if let disk = found.disks[damage.chunk] { after.disks[damage.chunk] = disk }
    }
    if after == before { return false }
    _ = try await service.submit(
      .moveStripe(FileStripe(after), replacing: after.version, origin: after.fileID))
    return true
  }

  private func commit(
    _ stripes: [FileStripe], to inode: InodeNumber, size: UInt64, stripeBytes: UInt64,
    removedFrom: UInt64? = nil, modified: Timestamp
  ) async throws(FileOperationError) {
    // A stripe that came after its patches would remove them.
    let stripes = stripes.sorted { $0.index < $1.index }
    for first in stride(from: 0, to: stripes.count, by: FileService.stripesPerEvent) {
      let change = ContentChange(
        inode, size: size, stripeBytes: Int(stripeBytes),
        stripes: Array(stripes[first...].prefix(FileService.stripesPerEvent)),
        removedFrom: first == 0 ? removedFrom : nil,
        modified: modified.nanoseconds, dropsPrivileges: true)
      _ = try await service.submit(.write(change))
    }
  }

  private func stripeBytes(of file: RecoveredFile) -> UInt64 {
    let first =
      file.stripes.first.map { $0.shardBytes * $0.dataChunks } ?? service.policies.standard.stripeBytes
    return min(max(1, file.description.stripeBytes ?? UInt64(first)), 1 << 30)
  }

  /// Returns the number of stripes that are lost. They are stored without chunks, so that reads fail instead of returning zeros.
  private func addStripes(of file: RecoveredFile, to inode: InodeNumber) async throws(FileOperationError)
    -> Int
  {
    let (stripeBytes, size) = (stripeBytes(of: file), min(file.fileBytes, UInt64(Int64.max)))
    let lost = (file.lostStripes + file.stripes.filter { !$0.fits(stripeBytes) }.map(\.index))
      .filter { StripeIndex.offset(of: $0, stripeBytes: stripeBytes) < size }
      .map { FileStripe(placeholder: $0, size: size, stripeBytes: stripeBytes) }
    let logged = try await loggedStripes(of: inode)
    let found = file.stripes.filter { $0.fits(stripeBytes) && $0.offset < size }.map(FileStripe.init) + lost
    let new = Set(
      found.filter { stripe in logged[stripe.index].map { $0.version < stripe.version } ?? true }.map(\.index)
    )
    // A stripe loses its patches when it is replaced, so they are repeated.
    try await commit(
      found.filter {
        new.contains($0.index)
          || new.contains($0.base) && logged[$0.index]?.version == $0.version && !$0.isPlaceholder
      }, to: inode,
      size: size, stripeBytes: stripeBytes, modified: file.description.modified ?? file.modified)
    return lost.count
  }
}

/// The content of a file as the log and the chunks that were written after it describe it together.
private struct LaterContent {
  let size: UInt64
  let modified: Timestamp
  /// False if the chunks may be leftovers of writes that were undone, or never committed.
  let isAfterLastChange: Bool
  /// The stripes that the log does not have, and those of the log that they leave in place.
  let stripes: [StoredStripe]
  let keptStripes: [FileStripe]
  let lostStripes: [UInt64]
  let tornStripes: [UInt64]
  /// A stripe that has left no chunk at all looks like a hole, so a whole file has no more holes than in the log.
  let isWhole: Bool
  private let indexes: Set<UInt64>

  init(_ file: RecoveredFile, after known: FileAttributes, _ logged: [UInt64: FileStripe]) {
    // Older chunks are leftovers of content that was removed.
    let committed = min(known.modified, known.changed)
    func isLater(_ index: UInt64) -> Bool { file.stripeTimes[index].map { $0 > committed } ?? false }
    let written = file.description.modified.flatMap { $0 > committed ? $0 : nil }
    let size = min(written == nil ? known.size : file.fileBytes, UInt64(Int64.max))
    let stripes = file.stripes.filter { stripe in
      let old = logged[stripe.index]
      return stripe.offset < size && stripe.version > old?.version ?? 0
        && (isLater(stripe.index) || old?.isPlaceholder == true)
    }
    let (indexes, stripeBytes) = (Set(stripes.map(\.index)), max(1, file.description.stripeBytes ?? 1))
    let end = size / stripeBytes + (size.isMultiple(of: stripeBytes) ? 0 : 1)
    (self.size, self.stripes, self.indexes) = (size, stripes, indexes)
    modified = written ?? known.modified
    isAfterLastChange = !stripes.isEmpty && written.map { $0 > known.changed } == true
    keptStripes = logged.values.filter {
      $0.base < end && !indexes.contains($0.index) && !indexes.contains($0.base)
    }
    lostStripes = file.lostStripes.filter {
      logged[$0] == nil && StripeIndex.base(of: $0) < end && isLater($0)
    }
    tornStripes = file.tornStripes.filter { StripeIndex.base(of: $0) < end }
    let stored = (stripes.map(FileStripe.init) + keptStripes).coveredBytes
    // The stripe in which a file is cut is always written again.
    let lacksCut = keptStripes.contains { UInt64($0.end) > size - $0.base * stripeBytes }
    let lacksCopy = file.description.sharesStripes && logged.values.allSatisfy { $0.origin == nil }
    isWhole =
      lostStripes.isEmpty && tornStripes.isEmpty && !lacksCut && !lacksCopy
      && stored + known.size >= size + logged.values.coveredBytes
  }

  func replaces(_ stripe: FileStripe) -> Bool { indexes.contains(stripe.index) }
}

extension Sequence<FileStripe> {
  /// The bytes of a file that are no holes. Patches count only as far as they reach beyond their stripes.
  fileprivate var coveredBytes: UInt64 {
    let ends = Dictionary(map { ($0.base, $0.end) }, uniquingKeysWith: Swift.max)
    return filter { !$0.isPatch }.reduce(0) { $0 + UInt64(ends[$1.index] ?? 0) }
  }
}

extension RecoveredFile {
  /// True for a copy that lacks the stripes which it has shared, or for a file with holes in which a snapshot has left former content.
  fileprivate var hasOtherStripesThanItRecords: Bool {
    // The counts cannot tell if former content of the same length is in the place of shared stripes.
    if description.sharesStripes { return true }
    guard let recorded = description.storedBytes, lostStripes.isEmpty else { return false }
    let found = stripes.filter { $0.offset < fileBytes }.map(FileStripe.init)
    let bases = found.filter { !$0.isPatch }.reduce(0) { $0 + UInt64($1.contentBytes) }
    let all = found.reduce(0) { $0 + UInt64($1.contentBytes) }
    return bases > recorded || found.coveredBytes < fileBytes && all < recorded
  }
}

/// The disks whose chunks a recovery does not see. A stripe that is entirely on them looks like a hole, or like the end of its file.
private struct AbsentDisks {
  let offline: [String]
  /// Disks that were retired while they had chunks.
  private let retired: Int
  /// For each of the others the last time at which it is known to have been empty, in milliseconds since 1970. It may then have
  /// taken the place of a lost one.
  private var emptyTimes: [Int64] = []
  private static let stillEmpty = Int64.max

  init(of chunks: ChunkStore, in disks: ClusterDisks) async throws(FileOperationError) {
    offline = chunks.disks.filter { $0.state == .offline }.map(\.id).sorted()
    retired = try await disks.ownRecords()
      .count { $0.state == .retired && $0.error != DiskLineage.drainedReason }
    for disk in chunks.disks where disk.state != .offline {
      var scan = chunks.scan(disk.number).makeAsyncIterator()
      let isEmpty: Bool
      do { isEmpty = try await scan.next() == nil } catch { throw FileOperationError(error) }
      // A disk that has stopped responding is reported by the scan of its chunks.
      let marker = try? await DiskMarker.read(on: disk.configuration.path)
      emptyTimes.append(isEmpty ? Self.stillEmpty : marker?.emptyAt ?? 0)
    }
  }

  /// - Parameter doubted: the time of an earlier recovery that had this doubt. The disks that it missed may have been replaced since.
  func mayHideStripes(of file: RecoveredFile, stripeBytes: UInt64, doubted: Timestamp?) -> Bool {
    guard let parityChunks = file.stripes.map(\.parityChunks).min() else { return !offline.isEmpty }
    if offline.count > parityChunks { return true }
    let new = emptyTimes.count { $0 >= doubted?.milliseconds ?? Self.stillEmpty }
    // Lost disks do not return, so only a hole or a full last stripe is worth the doubt.
    let found = file.stripes.filter { $0.offset < file.fileBytes }.map(FileStripe.init).coveredBytes
    return offline.count + max(new, doubted == nil ? 0 : retired) > parityChunks
      && (found < file.fileBytes || file.fileBytes.isMultiple(of: stripeBytes))
  }
}

extension FileAttributes {
  /// True if a recovery has made this file of these chunks, and its content has not changed since.
  fileprivate func isUnchangedRecovery(of file: RecoveredFile) -> Bool {
    let written = file.description.modified ?? file.modified
    return modified <= written && written <= created
  }
}

extension StoredStripe {
  fileprivate func fits(_ stripeBytes: UInt64) -> Bool {
    let start = UInt64(StripeIndex.start(of: index))
    return offset.quotientAndRemainder(dividingBy: stripeBytes) == (StripeIndex.base(of: index), start)
      && contentBytes
        <= min(stripeBytes - start, StripeIndex.isPatch(index) ? UInt64(StripeIndex.blockBytes) : .max)
  }
}

extension FileStripe {
  fileprivate init(placeholder index: UInt64, size: UInt64, stripeBytes: UInt64) {
    let rest = size - min(size - 1, StripeIndex.offset(of: index, stripeBytes: stripeBytes))
    let bytes = Int(min(StripeIndex.isPatch(index) ? UInt64(StripeIndex.blockBytes) : stripeBytes, rest))
    self.init(
      index: index, version: 0, contentBytes: bytes, chunkBytes: bytes, dataChunks: 1, parityChunks: 1,
      checksum: 0, disks: [0, 0])
  }

  /// True for a stripe of which the recovery has found too few chunks.
  var isPlaceholder: Bool { version == 0 }
}

package import Chunks
import CommandLine
package import Core
package import Database
import Disk
package import EventLog
import FileInterface
import Namespace
import Projections
package import Runtime

/// Reads the content of all files for a backup, and restores the content from a backup. A backup has the
/// content of stripes instead of their chunks, so it needs no space for parity, and can be restored to other
/// disks.
package struct StripeBackup: Sendable {
  private static let stripesPerPage = 1000
  /// The number of attempts to read a stripe. A repair may move its chunks again while they are read at their
  /// new place.
  private static let readsMaximum = 4

  private let service: FileService

  package init(_ service: FileService) { self.service = service }

  // MARK: Reading

  /// The hold that keeps the chunks of replaced and deleted stripes on their disks.
  package var deletions: Hold { service.garbage.hold }

  /// Returns the stripes of all files and snapshots as of a durable position of their topic, each once.
  package func list() async throws -> (stripes: [StoredStripe], partition: PartitionID, end: Int64) {
    let listing = try await service.scan { queries throws(DatabaseError) in
      var stripes = [StoredStripe]()
      var last = StripeID.start
      var listed = Set<ContentCache.Key>()
      while case let page = try await queries.stripes(after: last, maximum: Self.stripesPerPage),
        let end = page.last
      {
        stripes += page.map { service.location(of: $0.stripe, in: $0.file) }.filter {
          listed.insert(ContentCache.Key($0)).inserted
        }
        last = end.id
      }
      let end = try await queries.nextOffset()
      return (stripes, end)
    }
    try await service.checkpointer.syncLog()
    return (listing.0, PartitionID(service.namespace.domain.topic, 0), listing.1)
  }

  /// Reads a stripe of `list`, wherever its chunks are by now.
  package func content(of listed: StoredStripe) async throws -> ByteBuffer {
    var stripe = listed
    var reads = 0
    while true {
      do { return try await service.chunks.read(stripe).content } catch {
        try Task.checkCancellation()
        try await service.confirmLeadership()
        reads += 1
        guard reads < Self.readsMaximum, let moved = try await locate(stripe), moved != stripe else {
          throw error
        }
        stripe = moved
      }
    }
  }

  /// The mutex that keeps the chunks of replaced stripes on their disks for a moment.
  package var removals: AsyncMutex { service.garbage.reading }

  /// Returns the new versions of stripes that the first events in a range name, and the offset of the next page.
  package func newStripes(in offsets: Range<Int64>, of partition: Partition) async throws -> (
    stripes: [(offset: Int64, stripe: StoredStripe)], next: Int64
  ) {
    let (events, next) = try await NamespaceEvent.page(of: partition, in: offsets)
    let stripes = try await service.read(isBrief: false) { queries throws(DatabaseError) in
      var found: [(offset: Int64, stripe: StoredStripe)] = []
      for (offset, event) in events {
        for listed in try await Self.newStripes(of: event, queries) {
          found.append((offset, service.location(of: listed.stripe, in: listed.file)))
        }
      }
      return found
    }
    return (stripes, next)
  }

  private static func newStripes(of event: NamespaceEvent, _ queries: NamespaceQueries)
    async throws(DatabaseError) -> [(stripe: FileStripe, file: StoredInode)]
  {
    switch event {
    case .written(let event):
      // A shared stripe was new when its original was written.
      let stripes = event.stripes.map(FileStripe.init(stored:)).filter { $0.origin == nil }
      guard !stripes.isEmpty, let file = try await queries.inode(InodeNumber(event.inode)) else { return [] }
      return stripes.map { ($0, file) }
    case .stripesMoved(let event) where !event.replaced.isEmpty:
      let owner = try await queries.inode(InodeNumber(event.inode))?.attributes.fileID
      guard let origin = UUID(bytes: event.origin.readable) ?? owner else { return [] }
      var found: [(stripe: FileStripe, file: StoredInode)] = []
      for stripe in event.stripes {
        guard let listed = try await queries.stripe(of: origin, index: stripe.index, version: stripe.version)
        else { continue }
        found.append((listed.stripe, listed.file))
      }
      return found
    default: return []
    }
  }

  /// Reads a stripe of `newStripes`; nil if its chunks have been removed since. The caller holds `removals`.
  package func contentIfKept(of stripe: StoredStripe) async throws -> ByteBuffer? {
    guard let located = try await locate(stripe) else { return nil }
    return try await content(of: located)
  }

  private func locate(_ stripe: StoredStripe) async throws -> StoredStripe? {
    try await service.holder(of: stripe).map { service.location(of: $0.stripe, in: $0.file) }
      ?? service.garbage.find(stripe)
  }

  /// Returns the path of a file that refers to a stripe, or nil if the file is deleted.
  package func path(of stripe: StoredStripe) async throws -> String? {
    try await service.read { queries throws(DatabaseError) -> String? in
      if let holder = try await queries.holder(
        of: stripe.fileID, index: stripe.index, version: stripe.version),
        let path = try await queries.path(of: holder.inode)
      {
        return path
      }
      guard let file = try await queries.inode(withID: stripe.fileID),
        let path = try await queries.path(of: file.attributes.inode)
      else {
        return try await queries.isShared(stripe.fileID)
          ? "a copy or snapshot of the file \(stripe.fileID)" : nil
      }
      return path
    }
  }

  // MARK: Restoring

  /// Returns the IDs of the files with a stripe that the backups lack.
  package func files(lacking isMissing: (StoredStripe) async throws -> Bool) async throws -> Set<UUID> {
    var last = StripeID.start
    var files = Set<UUID>()
    while case let batch = try await service.batch(after: last), let end = batch.last {
      for listed in batch
      where !listed.id.inode.isInSnapshot {
        guard try await isMissing(service.location(of: listed.stripe, in: listed.file)) else { continue }
        files.insert(listed.file.attributes.fileID)
      }
      last = end.id
    }
    return files
  }

  /// Gives a file all the stripes that it had in the `earlier` tables, since a mix of two versions would
  /// corrupt a database.
  ///
  /// - Returns: the path of the file; nil if the file is deleted, or is not in those tables.
  package func rollBack(_ id: UUID, to earlier: Store) async throws -> String? {
    let found = try await earlier.read { tables throws(DatabaseError) in
      try await NamespaceQueries(tables).inode(withID: id)
    }
    guard let file = found, file.attributes.storedBytes > 0,
      let path = try await path(of: file.attributes.inode)
    else { return nil }
    var change = ContentChange(
      file.attributes.inode, size: file.attributes.size, stripeBytes: file.stripeBytes, removedFrom: 0,
      modified: file.attributes.modified.nanoseconds)
    change.isFromBackup = true
    _ = try await service.submit(.write(change))
    change.removedFrom = nil
    for var rest in StripeIndex.ranges(from: 0) {
      while true {
        let page = rest
        change.stripes = try await earlier.read { tables throws(DatabaseError) in
          try await NamespaceQueries(tables).stripes(
            of: file.attributes.inode, in: page, maximum: FileService.stripesPerEvent)
        }
        guard let last = change.stripes.last else { break }
        _ = try await service.submit(.write(change))
        rest = last.index + 1..<rest.upperBound
      }
    }
    return path
  }

  /// Writes all stripes that the log names to the disks of this node, and returns the paths of the files that lack content.
  ///
  /// - Parameter content: returns nil for a stripe that the backup lacks.
  package func restore(from content: @escaping @Sendable (StoredStripe) async throws -> ByteBuffer?)
    async throws
    -> [String]
  {
    // Otherwise deleted files would expire while their stripes are written.
    await service.maintenance.reclaiming.lock()
    defer { service.maintenance.reclaiming.unlock() }
    try await service.skipLostNumbers(hasCrashed: false, mayLackSyncedEvents: true)
    var last = StripeID.start
    var incomplete = Set<InodeNumber>()
    // The old and the new versions of the restored stripes. A shared stripe is written once, and changes in
    // all files that share it.
    let written = LockedValue<Set<ContentCache.Key>>([])
    while case let batch = try await service.batch(after: last), let end = batch.last {
      try await withThrowingTaskGroup(of: InodeNumber?.self) { group in
        for listed in batch {
          group.addTask {
            let old = service.location(of: listed.stripe, in: listed.file)
            if written.withLock({ $0.contains(ContentCache.Key(old)) }) { return nil }
            guard let bytes = try await content(old) else { return listed.id.inode }
            guard written.withLock({ $0.insert(ContentCache.Key(old)).inserted }) else { return nil }
            let new = try await Repairer(service).write(
              bytes, of: listed, version: service.stripeIO.newVersion(after: old.version))
            // The decider compares the checksums of the two versions.
            _ = try await service.submit(
              .moveStripe(FileStripe(new), replacing: old.version, origin: old.fileID))
            written.withLock { _ = $0.insert(ContentCache.Key(new)) }
            return nil
          }
        }
        for try await case let inode? in group { incomplete.insert(inode) }
      }
      last = end.id
    }
    var paths: [String] = []
    for inode in incomplete {
      if let path = try await path(of: inode) {
        paths.append(path)
      } else {
        try await service.removeDeleted([inode])
      }
    }
    try await service.checkpointer.sync()
    return paths.sorted()
  }

  /// Rewrites the stripes that have lost more chunks than they have parity, while clients use the other stripes. A quick pass finds
  /// the missing chunks first, and a second pass reads every byte.
  ///
  /// - Parameter content: returns nil for a stripe that the backup lacks.
  /// - Returns: the number of files that are whole again, and the paths of the files that are still
  ///   incomplete.
  package func restoreUnreadable(from content: (StoredStripe) async throws -> ByteBuffer?) async throws
    -> (restored: Int, lost: [String])
  {
    await service.chunks.checkDisks()
    if service.runStart.withLock({ $0.isOfRecoveredCluster }) { try await OrphanAdoption(service).run() }
    var restored = Set<String>()
    var lost = Set<String>()
    for isDeep in [false, true] {
      var last = StripeID.start
      while case let batch = try await service.batch(after: last), let end = batch.last {
        try Task.checkCancellation()
        let issues = try await service.issues(
          of: batch, isDeep ? .deep : .quick, repairs: false, replacesOffline: false)
        for (listed, issues) in zip(batch, issues)
        where issues.contains(where: { $0.kind == .unrecoverableStripe }) {
          let stripe = service.location(of: listed.stripe, in: listed.file)
          let name = try await path(of: stripe)
          if let bytes = try await content(stripe) {
            try await replace(listed, with: bytes)
            if let name { restored.insert(name) }
          } else if let name {
            lost.insert(name)
          }
        }
        last = end.id
      }
    }
    if !restored.isEmpty { try await service.checkpointer.sync() }
    try await RedundancyMonitor(service).refresh(isExact: true)
    return (restored.subtracting(lost).count, lost.sorted())
  }

  private func replace(_ listed: ListedStripe, with content: ByteBuffer) async throws {
    do {
      // If `restore` returns false, a client is writing the stripe, or a file that shares the stripe has come
      // first.
      _ = try await Repairer(service).restore(content, of: listed)
    } catch {
      throw CommandFailure(
        .unavailable, "the backup has lost content, but it cannot be written: \(error)",
        hint: "mount the missing disks, or replace them with `varve files disk add`, and run this again")
    }
  }

  private func path(of inode: InodeNumber) async throws(FileOperationError) -> String? {
    try await service.read { queries throws(DatabaseError) in try await queries.path(of: inode) }
  }

}

extension FileAttributes {
  /// The owner and mode to record in chunk headers. A file with an ACL keeps only its owner's permissions,
  /// since without the ACL its mode could grant too much.
  var ownerInChunks: FileDescription.Owner {
    FileDescription.Owner(mode: accessACL == nil ? mode : mode & 0o7700, user: user, group: group)
  }
}

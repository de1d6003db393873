import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Observability
import Runtime
import Synchronization

/// The identity of a stripe across its versions: the file that wrote it and its index, whichever files and
/// snapshots refer to it now.
struct StripeName: Hashable, Comparable, Sendable {
  let origin: UUID
  let index: UInt64

  static func < (left: Self, right: Self) -> Bool {
    (left.origin.high, left.origin.low, left.index) < (right.origin.high, right.origin.low, right.index)
  }
}

extension ListedStripe {
  var name: StripeName { StripeName(origin: origin.fileID, index: stripe.index) }
}

/// Changes the chunks of stripes without changing their content.
///
/// Each change writes new chunks beside the old chunks, syncs them, commits one event, and removes the old
/// chunks only when that event is durable. So a stripe is complete after a crash or a power failure at any
/// step.
struct Repairer: Sendable {
  let service: FileService
  var chunks: ChunkStore { service.chunks }
  var state: Maintenance { service.maintenance }

  init(_ service: FileService) { self.service = service }

  // MARK: Repair

  func log(_ error: FileOperationError, ofRepairing id: StripeID) {
    if Task.isCancelled { return }
    service.logger.error(
      "repairing a stripe failed",
      ["inode": .describing(id.inode), "stripe": .describing(id.index), "cause": .describing(error)])
  }

  /// Restores the missing and damaged chunks of stripes, and returns the chunks that each stripe still lacks.
  ///
  /// - Parameters:
  ///   - replacesOffline: also replaces the chunks of disks that may come back.
  ///   - onlyIfMissing: reads nothing if all chunks are there by now. A command and the `Rebuilder` may walk
  ///     over the same stripes.
  func restore(_ batch: [ListedStripe], replacesOffline: Bool, onlyIfMissing: Bool) async
    -> [Result<[ChunkDamage], FileOperationError>]
  {
    let relocated = await relocate(batch) { stripes in
      let checks = onlyIfMissing ? await chunks.check(stripes, .quick) : []
      let damaged = stripes.indices.filter { !onlyIfMissing || checks[$0] != .success([]) }
      let rules = RedundancyMonitor(service).rules
      let repaired = await chunks.repair(damaged.map { stripes[$0] }) { stripe in
        replacesOffline || stripe.disks.contains { $0.map(rules.isGivenUp) ?? false }
      }
      var results = stripes.map(Result<StoredStripe, ChunkError>.success)
      for (index, result) in zip(damaged, repaired) { results[index] = result }
      return results
    }
    let online = chunks.disks.filter { $0.state == .online }.map(\.number)
    var results: [Result<[ChunkDamage], FileOperationError>] = []
    for listed in batch {
      let result = await Result { () async throws(FileOperationError) -> [ChunkDamage] in
        guard let repaired = try relocated[listed.id]?.get() else { return [] }
        // The repair has read or written every chunk whose disk is online.
        let isWhole = repaired.disks.allSatisfy { $0.map(online.contains) ?? false }
        let missing = isWhole ? [] : try await service.damage(of: repaired, .quick)
        service.record(missing, of: repaired, checked: onlyIfMissing ? .quick : .deep)
        if missing.isEmpty {
          service.counters.repairedStripes.add(1, ordering: .relaxed)
          state.findings.withLock { $0.recordRepair(of: listed.id) }
        }
        return missing
      }
      results.append(result)
    }
    return results
  }

  // MARK: Moves

  /// Moves the chunks that share a disk with another chunk of their stripe.
  func spread(_ id: StripeID) async throws(FileOperationError) {
    try await relocate(id) { stripe throws(ChunkError) in
      var moved = stripe
      for chunk in stripe.disks.indices where stripe.disks[chunk] != nil {
        if stripe.disks[..<chunk].contains(stripe.disks[chunk]) {
          moved = try await chunks.move(chunk: chunk, of: moved)
        }
      }
      return moved
    }
  }

  /// Moves a chunk to a disk, unless its stripe has changed since it was listed.
  func move(chunk: Int, of listed: ListedStripe, to target: DiskNumber) async throws(FileOperationError) {
    try await relocate(listed.id) { stripe throws(ChunkError) in
      guard stripe == service.location(of: listed.stripe, in: listed.file) else { return stripe }
      return try await chunks.move(chunk: chunk, of: stripe, to: target)
    }
  }

  // MARK: Encoding again

  /// Encodes a stripe again as a new version, with all its parity and as many data chunks as the disks allow.
  ///
  /// - Returns: false if that is no improvement, or if a client writes the stripe.
  func recode(_ listed: ListedStripe) async throws(FileOperationError) -> Bool {
    try await replace(listed) { version throws(FileOperationError) -> StoredStripe? in
      let before = service.location(of: listed.stripe, in: listed.file)
      let after: StoredStripe
      do throws(ChunkError) {
        after = try await chunks.recode(before, version: version, stripeBytes: listed.file.stripeBytes)
      } catch {
        if try await service.stripe(listed.id)?.stripe != listed.stripe { return nil }
        throw FileOperationError(error)
      }
      let rules = RedundancyMonitor(service).rules
      if rules.prefers(StripeLayout(FileStripe(after)), to: StripeLayout(listed.stripe)) { return after }
      await chunks.remove([after])
      return nil
    }
  }

  /// Replaces a stripe with a new version with the same content. Returns false if `write` returns nil, or if
  /// a client writes the stripe.
  func replace(
    _ listed: ListedStripe, by write: (_ version: UInt64) async throws(FileOperationError) -> StoredStripe?
  )
    async throws(FileOperationError) -> Bool
  {
    let id = listed.id
    let old = listed.stripe
    await state.relocating.lock(listed.name)
    defer { state.relocating.unlock(listed.name) }
    // The log refuses a write whose version is lower than the stripe's. So the version is drawn first: a
    // write with a lower version is then either still in the file's buffer or already in the tables, and
    // later writes get higher versions.
    let version = service.stripeIO.newVersion(after: old.version)
    if try await hasUncommittedContent(listed.name) { return false }
    guard try await service.stripe(id)?.stripe == old else { return false }
    guard let after = try await write(version) else { return false }
    guard try await commit(FileStripe(after), replacing: listed) else {
      await chunks.remove([after])
      return false
    }
    // Readers and the recovery after a power failure may need the old version until the next checkpoint.
    service.garbage.add([service.location(of: old, in: listed.file)])
    return true
  }

  /// Rewrites an unreadable stripe from `content`. Returns false if a client is writing the stripe.
  func restore(_ content: ByteBuffer, of listed: ListedStripe) async throws(FileOperationError) -> Bool {
    try await replace(listed) { version throws(FileOperationError) in
      try await write(content, of: listed, version: version)
    }
  }

  /// Writes the content of a stripe as a new version, without reading its chunks.
  func write(_ content: ByteBuffer, of listed: ListedStripe, version: UInt64) async throws(FileOperationError)
    -> StoredStripe
  {
    let old = service.location(of: listed.stripe, in: listed.file)
    let attributes = listed.file.attributes
    let coding: StripeCoding
    do {
      coding =
        old.parityChunks == 0
        ? try .unprotected(stripeBytes: listed.file.stripeBytes)
        : try StripeCoding(
          dataChunks: max(old.dataChunks, old.policyDataChunks), parityChunks: old.parityChunks,
          stripeBytes: listed.file.stripeBytes)
    } catch {
      throw FileOperationError(.invalid, "\(error)")
    }
    let new = NewStripe(
      fileID: old.fileID, folder: old.folder, index: old.index,
      version: version,
      offset: old.offset, coding: coding,
      description: FileDescription(
        fileBytes: attributes.size,
        owner: attributes.ownerInChunks,
        modified: attributes.modified))
    do { return try await chunks.write([content], of: new) } catch { throw FileOperationError(error) }
  }

  func openFile(_ id: UUID) async throws(FileOperationError) -> OpenFile? {
    try await inode(withID: id).flatMap(service.openFile)
  }

  private func inode(withID id: UUID) async throws(FileOperationError) -> InodeNumber? {
    try await service.read { queries throws(DatabaseError) in try await queries.inode(withID: id) }?
      .attributes.inode
  }

  private func hasUncommittedContent(_ name: StripeName) async throws(FileOperationError) -> Bool {
    guard let file = try await openFile(name.origin) else { return false }
    // A truncation writes its last stripe before the buffer knows of it.
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    return file.withBuffer { $0.hasUncommittedContent(of: name.index) }
  }

  /// Commits a new version of a stripe. Returns false if the stripe was replaced or removed meanwhile.
  func commit(_ stripe: FileStripe, replacing old: ListedStripe) async throws(FileOperationError) -> Bool {
    // A commit of the file must know which version it replaces, to remove its chunks.
    let origin = old.origin.fileID
    let inode = try await inode(withID: origin)
    let file = inode.flatMap(service.openFile)
    await file?.mutex.lock()
    defer { file?.mutex.unlock() }
    // After an error it is unknown which version the log has.
    defer {
      inode.flatMap(service.openFile)?.withBuffer { $0.forgetCommittedStripes() }
      service.forgetSharedStripes()
    }
    do {
      _ = try await service.submit(.moveStripe(stripe, replacing: old.stripe.version, origin: origin))
      return true
    } catch {
      if error.number == .stale { return false }
      throw error
    }
  }

  // MARK: Draining

  /// Moves all chunks of a disk that accepts no writes to other disks.
  ///
  /// - Parameter isForced: continues after chunks that cannot be moved.
  /// - Returns: the totals of the stripes that were moved; `lostStripes` counts the stripes that could not be
  ///   moved.
  func drain(
    _ disk: DiskNumber, isForced: Bool, progress: (FileCheckReport) async -> Void
  ) async throws(FileOperationError) -> FileCheckReport {
    // Open files may have chunks there that the tables don't know yet.
    if let failure = await service.writeBackAll(), !isForced { throw failure }
    var report = FileCheckReport()
    // A copy, or the deletion of a snapshot, can put a stripe behind the walk. So the walk is repeated until
    // it finds nothing to move.
    var moved = 0
    while try await drain(disk, isForced: isForced, &report, progress) > moved { moved = report.stripes }
    await service.removeUnused()
    return report
  }

  /// Walks over all stripes once, and returns the number of stripes moved so far.
  private func drain(
    _ disk: DiskNumber, isForced: Bool, _ report: inout FileCheckReport,
    _ progress: (FileCheckReport) async -> Void
  ) async throws(FileOperationError) -> Int {
    var last = StripeID.start
    report.lostStripes = 0
    while case let batch = try await service.batch(after: last), let end = batch.last {
      if Task.isCancelled { throw FileOperationError(.interrupted) }
      let stripes = batch.filter { $0.stripe.disks.contains(disk.rawValue) }
      let failures = try await service.map(stripes) { await failure(ofMoving: $0, from: disk) }
      for (listed, failure) in zip(stripes, failures) {
        if let failure, !isForced { throw failure }
        if failure != nil {
          report.lostStripes += 1
        } else if try await service.stripe(listed.id)?.stripe != listed.stripe {
          report.stripes += 1
          report.bytes += UInt64(listed.stripe.chunkBytes)
        }
      }
      await progress(report)
      last = end.id
    }
    return report.stripes
  }

  /// Moves the chunks of a stripe off the nodes that are drained.
  func drain(_ listed: ListedStripe) async throws(FileOperationError) {
    for disk in chunks.disks where disk.isDraining && listed.stripe.disks.contains(disk.number.rawValue) {
      if let failure = await failure(ofMoving: listed, from: disk.number) { throw failure }
    }
  }

  private func failure(ofMoving listed: ListedStripe, from disk: DiskNumber) async -> FileOperationError? {
    do throws(FileOperationError) {
      do { try await move(listed.id, from: disk) } catch {
        // The other nodes may have as many chunks as they can take, unless the stripe gets narrower.
        guard chunks.isInCluster, error.number == .noSpace, let current = try await service.stripe(listed.id),
          try await recode(current)
        else { throw error }
      }
      return nil
    } catch {
      return error
    }
  }

  private func move(_ id: StripeID, from disk: DiskNumber) async throws(FileOperationError) {
    try await relocate(id) { stripe throws(ChunkError) in
      var moved = stripe
      while let chunk = moved.disks.firstIndex(of: disk) {
        do throws(ChunkError) { moved = try await chunks.move(chunk: chunk, of: moved) } catch {
          // The chunk cannot be read, so it is reconstructed from the other chunks.
          guard case .tooFewChunks = error else { throw error }
          moved = try await chunks.repair(moved)
          if moved.disks[chunk] == disk || moved.disks[chunk] == nil { throw .placement(.noDisks) }
        }
      }
      return moved
    }
  }
}

/// Walks over stripes.
extension FileService {
  /// The limits of a batch of stripes that are examined or repaired together, and that share the syncs of the
  /// disks.
  static let batchMaximum = (stripes: 32, bytes: 32 << 20)

  /// The batch size for checks and repairs.
  var checkedStripesMaximum: Int { 256 }

  /// Returns the next stripes, as many as are worked on at the same time.
  func batch(after last: StripeID, maximum: Int = FileService.batchMaximum.stripes)
    async throws(FileOperationError)
    -> [ListedStripe]
  {
    let stripes = try await read(isBrief: maximum <= Self.batchMaximum.stripes) {
      queries throws(DatabaseError) in
      try await queries.stripes(after: last, maximum: maximum)
    }
    var bytes = 0
    return Array(
      stripes.prefix { listed in
        defer { bytes += listed.stripe.contentBytes }
        return bytes < Self.batchMaximum.bytes
      })
  }

  /// Runs `work` for all stripes at the same time, and returns the results in their order.
  func map<Stripe: Sendable, Output: Sendable>(
    _ stripes: [Stripe], _ work: @escaping @Sendable (Stripe) async throws(FileOperationError) -> Output
  ) async throws(FileOperationError) -> [Output] {
    let results = await withTaskGroup(of: (Int, Result<Output, FileOperationError>).self) { group in
      for (index, stripe) in stripes.enumerated() {
        group.addTask {
          let result = await Result { () async throws(FileOperationError) in try await work(stripe) }
          return (index, result)
        }
      }
      var results: [(Int, Result<Output, FileOperationError>)] = []
      for await result in group { results.append(result) }
      return results.sorted { $0.0 < $1.0 }
    }
    return try results.map { result throws(FileOperationError) in try result.1.get() }
  }

  func stripe(_ id: StripeID) async throws(FileOperationError) -> ListedStripe? {
    try await read { queries throws(DatabaseError) in try await queries.stripe(id) }
  }

  /// Returns a file or a snapshot that has this version of a stripe.
  func holder(of stripe: StoredStripe) async throws(FileOperationError) -> ListedStripe? {
    try await read { queries throws(DatabaseError) in
      try await queries.stripe(of: stripe.fileID, index: stripe.index, version: stripe.version)
    }
  }

  /// Reads stripes from the tables again, and leaves out the stripes that no longer exist.
  func current(_ batch: [ListedStripe]) async throws(FileOperationError) -> [ListedStripe] {
    guard let first = batch.first?.id else { return [] }
    let ids = batch.map(\.id)
    return try await read(isBrief: ids.count == 1) { queries throws(DatabaseError) in
      // After the loss of a disk the damaged stripes are consecutive, so one statement finds nearly all of
      // them.
      let page = ids.count == 1 ? [] : try await queries.stripes(after: first, maximum: ids.count - 1)
      var found = Dictionary(page.map { ($0.id, $0) }) { $1 }
      for id in ids where found[id] == nil { found[id] = try await queries.stripe(id) }
      return ids.compactMap { found[$0] }
    }
  }
}

// MARK: Relocation

/// The steps that repairs and moves have in common.
extension Repairer {
  /// Writes chunks of stripes, and returns the stripes with their new disks, in the same order.
  typealias Change = ([StoredStripe]) async -> [Result<StoredStripe, ChunkError>]
  /// The result for each stripe. A stripe that was replaced or removed meanwhile has no entry.
  typealias Relocated = [StripeID: Result<StoredStripe, FileOperationError>]

  /// Lets `change` write chunks of stripes, stores their location, and removes the chunks that they replace.
  private func relocate(_ batch: [ListedStripe], _ change: Change) async -> Relocated {
    // Copied files and snapshots share chunks, so stripes with the same name are relocated one after another.
    var turns = [[ListedStripe]]()
    var counts = [StripeName: Int]()
    for listed in batch {
      let turn = counts[listed.name] ?? 0
      if turn == turns.count { turns.append([]) }
      turns[turn].append(listed)
      counts[listed.name] = turn + 1
    }
    var relocated = Relocated()
    for turn in turns {
      do { relocated.merge(try await relocate(unshared: turn, change)) { $1 } } catch {
        for listed in turn { relocated[listed.id] = .failure(error) }
      }
    }
    return relocated
  }

  private func relocate(_ id: StripeID, _ change: (StoredStripe) async throws(ChunkError) -> StoredStripe)
    async throws(FileOperationError)
  {
    guard let listed = try await service.stripe(id) else { return }
    let relocated = await relocate([listed]) { stripes in
      [await Result { () async throws(ChunkError) in try await change(stripes[0]) }]
    }
    _ = try relocated[id]?.get()
  }

  private func relocate(unshared batch: [ListedStripe], _ change: Change) async throws(FileOperationError)
    -> Relocated
  {
    let ids = Dictionary(uniqueKeysWithValues: batch.map { ($0.name, $0.id) })
    let names = ids.keys.sorted()
    for name in names { await state.relocating.lock(name) }
    defer { for name in names { state.relocating.unlock(name) } }
    let listed = try await service.current(batch).filter { ids[$0.name] == $0.id }
    if listed.isEmpty { return [:] }
    let before = listed.map { service.location(of: $0.stripe, in: $0.file) }
    let after = await change(before)
    var relocated = Relocated()
    for index in listed.indices where after[index] == .success(before[index]) {
      relocated[listed[index].id] = .success(before[index])
    }
    let others = listed.indices.filter { relocated[listed[$0].id] == nil }
    let commits = try await service.map(others) { index in
      await Result { () async throws(FileOperationError) in try await commit(after[index], of: listed[index])
      }
    }
    var moves: [(before: StoredStripe, after: StoredStripe)] = []
    for (index, commit) in zip(others, commits) {
      do throws(FileOperationError) {
        guard let moved = try commit.get() else { continue }
        relocated[listed[index].id] = .success(moved)
        moves.append((before[index], moved))
        let replaced = moved.disks.indices.filter { moved.disks[$0] != before[index].disks[$0] }
        service.record([], of: moved, checked: nil, replaced: replaced)
      } catch {
        relocated[listed[index].id] = .failure(error)
      }
    }
    if moves.isEmpty { return relocated }
    try await service.checkpointer.sync()
    _ = try await service.map(moves) { await chunks.remove($0.before, replacedBy: $0.after) }
    return relocated
  }

  /// Records the new disks of a stripe. Returns nil if the stripe was replaced or removed meanwhile, even if
  /// writing the chunks failed.
  private func commit(_ written: Result<StoredStripe, ChunkError>, of listed: ListedStripe)
    async throws(FileOperationError) -> StoredStripe?
  {
    let origin = listed.name.origin
    let stripe: StoredStripe
    do { stripe = try written.get() } catch {
      if try await service.stripe(listed.id)?.stripe != listed.stripe { return nil }
      throw FileOperationError(error)
    }
    let move = NamespaceCommand.moveStripe(FileStripe(stripe), replacing: stripe.version, origin: origin)
    let isShared: Bool
    do { isShared = try await service.submit(move).isShared } catch {
      if error.number != .stale { throw error }
      service.garbage.add([stripe])
      return nil
    }
    try await openFile(origin)?.remember(FileStripe(stripe))
    if isShared { service.forgetSharedStripes() }
    return stripe
  }
}

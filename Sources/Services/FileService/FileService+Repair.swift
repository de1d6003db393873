import Chunks
import Core
import Database
import FileInterface
import Files
import Namespace
import Observability
import Runtime
import Synchronization

/// Changes of the location of chunks: repair and draining.
extension FileService {
  /// Stripes that are examined or repaired at the same time. They share the syncs of the disks.
  private static let batchMaximum = (stripes: 32, bytes: 32 << 20)

  /// Returns the next stripes, as many as are worked on at the same time.
  func batch(after last: StripeID) async throws(FileOperationError) -> [ListedStripe] {
    let stripes = try await read { queries throws(DatabaseError) in
      try await queries.stripes(after: last, maximum: Self.batchMaximum.stripes)
    }
    var bytes = 0
    return Array(
      stripes.prefix { listed in
        defer { bytes += listed.stripe.contentBytes }
        return bytes < Self.batchMaximum.bytes
      })
  }

  /// Runs `work` for all stripes at the same time, and returns the results in their order.
  func map<Output: Sendable>(
    _ stripes: [ListedStripe],
    _ work: @escaping @Sendable (ListedStripe) async throws(FileOperationError) -> Output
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

  // MARK: Repair

  /// Repairs the stripes in which reads have found damage.
  func repairQueued() async {
    for id in repairs.takeAll() where !Task.isCancelled { _ = await repair(id, replacesOffline: false) }
  }

  /// Restores the missing and damaged chunks of a stripe, and returns those that are still missing; nil after an error.
  ///
  /// - Parameter replacesOffline: also replaces the chunks of disks that may come back.
  func repair(_ id: StripeID, replacesOffline: Bool) async -> [ChunkDamage]? {
    do throws(FileOperationError) {
      let repaired = try await relocate(id) { stripe throws(ChunkError) in
        let known = chunks.disks.map(\.number)
        let hasRetiredDisk = stripe.disks.contains { $0.map { !known.contains($0) } ?? false }
        return try await chunks.repair(stripe, replacesOffline: replacesOffline || hasRetiredDisk)
      }
      guard let repaired else { return [] }
      let missing = try await damage(of: repaired, .quick)
      if missing.isEmpty { counters.repairedStripes.add(1, ordering: .relaxed) }
      return missing
    } catch {
      if Task.isCancelled { return nil }
      logger.error(
        "repairing a stripe failed",
        ["inode": .describing(id.inode), "stripe": .describing(id.index), "cause": .describing(error)])
      return nil
    }
  }

  /// Moves the chunks that share a disk with another one of their stripe.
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

  /// Lets `change` write chunks of a stripe, stores their location, and removes the chunks that they replace.
  ///
  /// - Returns: nil if the stripe was replaced or removed meanwhile.
  @discardableResult
  private func relocate(
    _ id: StripeID, _ change: (StoredStripe) async throws(ChunkError) -> StoredStripe
  ) async throws(FileOperationError) -> StoredStripe? {
    await relocating.lock(id)
    defer { relocating.unlock(id) }
    guard let listed = try await stripe(id) else { return nil }
    let before = location(of: listed.stripe, in: listed.file)
    let after: StoredStripe
    do throws(ChunkError) {
      after = try await change(before)
      if after == before { return after }
      try await chunks.sync()
    } catch {
      if try await stripe(id)?.stripe != listed.stripe { return nil }
      throw FileOperationError(error)
    }
    do throws(FileOperationError) { _ = try await submit(.moveStripes([FileStripe(after)], id.inode)) } catch
    {
      if error.number != .stale { throw error }
      garbage.add([after])
      return nil
    }
    openFile(id.inode)?.remember(FileStripe(after))
    try await checkpointer.syncLog()
    await chunks.remove(before, replacedBy: after)
    return after
  }

  // MARK: Draining

  /// Moves all chunks of a disk that takes no writes to others.
  ///
  /// - Parameter isForced: continues after chunks that cannot be moved.
  /// - Returns: the totals of the stripes that were moved; `lostStripes` counts those that were not.
  func drain(
    _ disk: DiskNumber, isForced: Bool, progress: (FileCheckReport) async -> Void
  ) async throws(FileOperationError) -> FileCheckReport {
    // Open files may have chunks there that the tables don't know yet.
    if let failure = await writeBackAll(), !isForced { throw failure }
    var (report, last) = (FileCheckReport(), StripeID.start)
    while case let batch = try await batch(after: last), let end = batch.last {
      if Task.isCancelled { throw FileOperationError(.interrupted) }
      let stripes = batch.filter { $0.stripe.disks.contains(disk.rawValue) }
      let failures = try await map(stripes) { await self.failure(ofMoving: $0.id, from: disk) }
      for (listed, failure) in zip(stripes, failures) {
        if let failure, !isForced { throw failure }
        if failure == nil { report.stripes += 1 } else { report.lostStripes += 1 }
        report.bytes += UInt64(listed.stripe.chunkBytes)
      }
      await progress(report)
      last = end.id
    }
    await removeUnused()
    return report
  }

  private func failure(ofMoving id: StripeID, from disk: DiskNumber) async -> FileOperationError? {
    do throws(FileOperationError) {
      try await relocate(id) { stripe throws(ChunkError) in
        var moved = stripe
        while let chunk = moved.disks.firstIndex(of: disk) {
          do throws(ChunkError) { moved = try await chunks.move(chunk: chunk, of: moved) } catch {
            // It cannot be read, so it is computed from the others.
            guard case .tooFewChunks = error else { throw error }
            moved = try await chunks.repair(moved)
            if moved.disks[chunk] == disk || moved.disks[chunk] == nil { throw .placement(.noDisks) }
          }
        }
        return moved
      }
      return nil
    } catch {
      return error
    }
  }
}

import Disk
import Runtime

/// The index and the deletion journal of an erasure-coded volume. Volumes in several directories that have
/// the same index file share one object, so that all know of every deletion.
final class ShardIndex: Sendable {
  private struct State {
    var rows: SortedIndexFile
    var journal: ShardJournal
    var deleted: Set<NeedleID>
  }

  let paths: VolumePaths
  private let parts: VolumeDependencies
  private let state: LockedValue<State>
  /// Held while the journal is changed.
  private let mutex = AsyncMutex()

  /// Opens the index at `paths`. Blocks.
  init(_ paths: VolumePaths, _ parts: VolumeDependencies) throws(FileError) {
    self.paths = paths
    self.parts = parts
    let (journal, deleted) = try ShardJournal.open(parts.files, at: paths.path(.shardJournal))
    let rows = try SortedIndexFile(parts.files.open(paths.path(.shardIndex), .read), width: parts.offsetWidth)
    state = LockedValue(State(rows: rows, journal: journal, deleted: deleted))
  }

  /// Index rows, without the deletions in the journal.
  var rows: SortedIndexFile { state.withLock { $0.rows } }

  /// Needles in the journal.
  var deleted: Set<NeedleID> { state.withLock { $0.deleted } }

  var deletedCount: Int { state.withLock { $0.deleted.count } }

  /// The index row of a needle, and whether it is in the journal.
  func find(_ needle: NeedleID) -> (row: IndexEntry?, isDeleted: Bool) {
    let (rows, isDeleted) = state.withLock { ($0.rows, $0.deleted.contains(needle)) }
    return (rows.find(needle), isDeleted)
  }

  /// Records deletions durably.
  ///
  /// - Parameter choose: returns the needles. The journal does not change while it runs.
  func delete(
    _ choose: @escaping @Sendable () throws(ErasureError) -> [NeedleID]
  ) async throws(ErasureError) {
    await mutex.lock()
    defer { mutex.unlock() }
    try await parts.pool.onShards { [self] () throws(ErasureError) in
      let needles = try choose()
      if needles.isEmpty { return }
      var journal = state.withLock { $0.journal }
      defer { state.withLock { $0.journal = journal } }
      try ErasureError.wrapFileErrors { () throws(FileError) in try journal.append(needles) }
      state.withLock { $0.deleted.formUnion(needles) }
    }
  }

}

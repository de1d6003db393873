import Chunks
import Core
import Database
import Disk
import EventLog
import FileInterface
import Namespace
import Observability
import Projections
import Runtime

/// Moves committed changes from the journal to their final places, and removes the chunks that they have replaced.
///
/// 1. Entries leave the journal, and its copies, only when their content is in durable chunks and their events are in the copies of the log.
/// 2. A power failure may lose the end of the journal, so replaced chunks are kept until a checkpoint has covered their replacement.
/// 3. The disks alone have the files of one moment: the copies of the log name no content that only the journal has, and a chunk stays while
///    the copies name the chunk. The only exception is a removal that frees the space for which the copies wait.
final class Checkpointer: Sendable {
  private struct State {
    var syncedOffset: Int64 = 0

    /// The journal position of the last checkpoint that stored all content.
    var completeMark: Journal.Mark?
    /// The journal's copies on the disks, or nil if the next `fsync` needs a checkpoint. Used under
    /// `syncing`.
    var journalCopies: JournalCopies?
    /// The sequence numbers of the last checkpoint that began and of the last checkpoint that succeeded.
    var begun = 0
    var succeeded = 0
    /// False if the last successful checkpoint left some content only in the journal.
    var hasReachedDisks = true
  }

  let journal: Journal
  private let namespace: DomainService<NamespaceDomain>
  private let chunks: ChunkStore
  private let logCopies: LogCopies?
  let garbage = GarbageQueue()
  private let logger: Logger
  private let state = LockedValue(State())
  /// Held during a sync. The callers that wait share the next sync.
  private let syncing = AsyncMutex()
  private let running = AsyncMutex()

  init(
    namespace: DomainService<NamespaceDomain>, chunks: ChunkStore, logCopies: LogCopies?,
    logger: Logger
  ) {
    guard let journal = namespace.journal else { preconditionFailure("the namespace has a journal") }
    self.journal = journal
    self.namespace = namespace
    self.chunks = chunks
    self.logCopies = logCopies
    self.logger = logger
  }

  var end: Int64 { journal.end }

  /// The events before this offset survive a power failure.
  var syncedOffset: Int64 { state.withLock { $0.syncedOffset } }

  /// Syncs the journal and its copies in one round. Returns false if a checkpoint has to take the place of the copies.
  func syncJournal() async -> Bool {
    let needed = end
    await syncing.lock()
    defer { syncing.unlock() }
    if state.withLock({ $0.syncedOffset >= needed && $0.journalCopies != nil }) { return true }
    guard let copies = state.withLock({ $0.journalCopies.take() }),
      logCopies?.journalDisks?.map(\.number) == copies.numbers
    else { return false }
    let end = end
    async let appended = append(to: copies)
    // The checkpoint reports a failure, or recovers from it.
    guard (try? await journal.sync()) != nil, let copies = await appended else { return false }
    state.withLock {
      $0.journalCopies = copies
      $0.syncedOffset = end
    }
    return true
  }

  private func append(to copies: JournalCopies) async -> JournalCopies? {
    var copies = copies
    do { return try await copies.append() ? copies : nil } catch {
      logger.debug("journal not copied", ["cause": .error(error)])
      return nil
    }
  }

  /// Makes a checkpoint: all that was committed becomes durable in the log, its copies and the chunks.
  ///
  /// - Parameter erases: also removes the former entries from the disks, where they otherwise stay until they are overwritten.
  /// - Returns: false if only the data directory has the changes, because the disks refuse some content.
  @discardableResult
  func sync(erases: Bool = false) async throws(FileOperationError) -> Bool {
    let running = state.withLock { $0.begun }
    await syncing.lock()
    defer { syncing.unlock() }
    if !erases && state.withLock({ $0.succeeded > running }) { return state.withLock { $0.hasReachedDisks } }
    state.withLock {
      $0.begun = $0.begun + 1
      $0.journalCopies = nil
    }
    let mark = try await syncLog()
    let isStored = await chunks.storeDeferred()
    let hasReachedDisks = await logCopies?.append() ?? !chunks.isContentOnlyInJournal
    await chunks.sync()
    let copies = isStored ? await logCopies?.copies(of: journal, from: mark) : nil
    state.withLock { state in
      state.succeeded = state.begun
      state.syncedOffset = mark.topic
      state.journalCopies = copies
      state.hasReachedDisks = hasReachedDisks
      if isStored { state.completeMark = mark }
    }
    // A full disk accepts no new copy of the journal, but it still has the former entries.
    guard erases, isStored, logCopies?.haveFiles(before: mark.topic) == true else { return hasReachedDisks }
    for disk in chunks.disks where disk.state == .online {
      do { try await chunks.logCopy(on: disk.number).removeJournal() } catch {
        throw FileOperationError(error)
      }
    }
    return hasReachedDisks
  }

  @discardableResult
  func syncLog() async throws(FileOperationError) -> Journal.Mark {
    do { return try await journal.flush() } catch {
      await logCopies?.markFailure()
      if error == .log(.notLeader) { throw FileOperationError(.interrupted, "\(error)") }
      throw FileOperationError(error.isOutOfSpace ? .noSpace : .inputOutput, "\(error)")
    }
  }

  /// Makes a checkpoint if anything has changed, and removes the chunks that a power failure can no longer bring back.
  func run() async {
    await running.lock()
    defer { running.unlock() }
    await garbage.reading.lock()
    let entries = garbage.takeAll()
    garbage.reading.unlock()
    let end = end
    if entries.isEmpty && state.withLock({ $0.completeMark?.topic }) == end {
      // A file whose commit keeps failing may have stripes that wait for a sync.
      await chunks.sync()
      // The copies may still lack a change of the cluster.
      await logCopies?.flush()
      return await trim()
    }
    let unheld: [StoredStripe]
    do {
      // This query comes first, so that the sync covers the event by which the last file or snapshot released
      // a stripe.
      unheld = try await self.unheld(entries)
      try await sync()
    } catch {
      if !Task.isCancelled && error.number != .interrupted {
        logger.error("syncing the disks failed", ["cause": .describing(error)])
      }
      return garbage.add(entries)
    }
    chunks.forgetDeferred(unheld)
    await logCopies?.recordEnd(end)
    if await logCopies?.reach(end) != false {
      await chunks.remove(unheld)
    } else if freesNeededSpace(unheld) {
      await chunks.remove(unheld)
      await logCopies?.flush()
    } else {
      garbage.add(unheld)
    }
    await trim()
  }

  private func freesNeededSpace(_ stripes: [StoredStripe]) -> Bool {
    let failed = chunks.failedStripes
    let disks = chunks.disks.filter(\.takesWrites)
    let needed = failed.reduce(1 << 20) { $0 + $1.contentBytes }
    return disks.contains { $0.isFull(for: needed) } && failed.allSatisfy { $0.parityChunks < disks.count }
      && stripes.reduce(0) { $0 + $1.contentBytes } >= needed
  }

  private func trim() async {
    guard let mark = state.withLock({ $0.completeMark }) else { return }
    do { try await journal.trim(before: mark) } catch {
      // The log reports its own failures, and the next checkpoint tries again.
      logger.debug("journal not trimmed", ["cause": .error(error)])
    }
  }

  /// Filters out the stripes that a copied file or a snapshot still refers to. Removing the last reference
  /// queues a stripe again.
  private func unheld(_ stripes: [StoredStripe]) async throws(FileOperationError) -> [StoredStripe] {
    if stripes.isEmpty { return [] }
    do {
      return try await namespace.read(isScan: true, acceptsOutdated: true) { tables throws(DatabaseError) in
        var unheld: [StoredStripe] = []
        for stripe in stripes
        where try await NamespaceQueries(tables).holder(
          of: stripe.fileID, index: stripe.index, version: stripe.version) == nil
        {
          unheld.append(stripe)
        }
        return unheld
      }
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
  }
}

extension FileOperationError {
  init(_ error: CommandError<FileOperationError>) {
    switch error {
    case .refused(let refusal): self = refusal
    case .unavailable(let cause, _) where cause.isOutOfSpace: self.init(.noSpace, "\(error)")
    default: self.init(.inputOutput, "\(error)")
    }
  }
}

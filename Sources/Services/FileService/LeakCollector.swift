import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Observability
import Projections
import Runtime

/// Removes the chunks that a crash has leaked, since the lists of uncommitted and of replaced chunks are in memory only.
///
/// It reads the headers of all chunks, and examines those that the last events before the crash point to. Other chunks that the
/// log does not know stay: they may be all that is left of writes that were lost with an earlier log. So do the last
/// chunks before the crash if the log had failed a write, since their files may have been closed without an error.
struct LeakCollector {
  /// The traces of the last events before a crash.
  private struct Suspects {
    /// The time of the first event. Chunks from then on may never have been committed.
    var since: Timestamp?
    /// The files that were written, with the lowest index of a stripe that they have lost, or `UInt64.max`.
    var files: [UUID: UInt64] = [:]
    /// The files of which any stripe may have lost its last holder.
    var removed: Set<UUID> = []
    var hasLogFailed = false

    mutating func note(removed ids: [ByteBuffer]) {
      removed.formUnion(ids.compactMap { UUID(bytes: $0.readable) })
    }

    /// True if the chunk may belong to a write whose event the log has lost.
    func mayBeLost(_ chunk: FoundChunk) -> Bool {
      guard hasLogFailed, case .success(let header) = chunk.header, let since, let written = chunk.written
      else { return false }
      return written >= since && !removed.contains(header.fileID)
    }

    func removal(of chunk: FoundChunk) -> FileService.OrphanRemoval {
      if mayBeLost(chunk) { return .superseded }
      if let since, let written = chunk.written, written >= since { return .all }
      if let file = chunk.fileID, removed.contains(file) { return .all }
      guard let file = chunk.fileID, let first = files[file] else { return .none }
      return chunk.name.stripe >= first ? .all : .superseded
    }
  }

  /// Reading a header costs about a tenth of checking a stripe.
  static let headersPerStripe = 10

  private let service: FileService

  init(_ service: FileService) { self.service = service }

  /// There is nothing to do after a clean stop. If it is interrupted, the next start begins again.
  func run() async throws(FileOperationError) {
    // The old content of a file that may be torn looks like a leak.
    if service.checkpointer.hasUnverifiedWrites { return }
    guard let leaks = service.checkpointer.earlierLeaks else {
      // Only now is it certain that no start will look at the chunks of the marked run again.
      await service.logCopies?.removeFailureMarks()
      return
    }
    var suspects = try await suspects(in: leaks)
    suspects.hasLogFailed = try await service.logCopies?.hasFailureMark() ?? false
    var (removed, kept) = (0, Set<UUID>())
    for disk in service.chunks.disks where disk.state == .online {
      removed += try await collect(suspects, on: disk.number, keeping: &kept)
    }
    service.checkpointer.earlierLeaks = nil
    for file in kept.sorted() {
      service.logger.error(
        "the log may have lost a write, whose chunks are kept",
        [
          "file": .describing(file),
          "hint":
            "stop the node and export the file with `varve files salvage DIRECTORY`, or give the write up with `varve files repair --orphans`",
        ])
    }
    service.logger.info("leaked chunks removed", ["chunks": .int(removed)])
  }

  private func suspects(in offsets: Range<Int64>) async throws(FileOperationError) -> Suspects {
    var (suspects, written) = (Suspects(), [InodeNumber: UInt64]())
    try await service.readEvents(offsets) { event, position in
      suspects.since = suspects.since ?? Timestamp(nanoseconds: position.time * 1_000_000)
      switch event {
      case .written(let event):
        let first = event.removedRanges.map(\.lowerBound).min() ?? .max
        suspects.note(removed: (event.replaced + event.former.removed).map(\.origin))
        written[InodeNumber(event.inode)] = min(first, written[InodeNumber(event.inode)] ?? .max)
      case .stripesMoved(let event):
        written[InodeNumber(event.inode)] = written[InodeNumber(event.inode)] ?? .max
      case .removed(let event): suspects.note(removed: event.fileIds)
      case .snapshotsPruned(let event): suspects.note(removed: event.fileIds)
      default: break
      }
    }
    for (inode, first) in written {
      let file = try await service.read { queries throws(DatabaseError) in try await queries.inode(inode) }
      if let id = file?.attributes.fileID { suspects.files[id] = first }
    }
    return suspects
  }

  /// Returns the number of chunks that it has removed.
  ///
  /// - Parameter kept: gets the IDs of the files with writes that the log may have lost.
  private func collect(_ suspects: Suspects, on disk: DiskNumber, keeping kept: inout Set<UUID>)
    async throws(FileOperationError) -> Int
  {
    let rate = Double(service.configuration.scrub.stripesPerSecond * Self.headersPerStripe)
    let started = service.state.withLock { $0.started }
    var (scan, removed) = (service.chunks.scan(disk).makeAsyncIterator(), 0)
    while true {
      let batch: [FoundChunk]?
      do { batch = try await scan.next() } catch { throw FileOperationError(error) }
      guard let batch else { return removed }
      for chunk in batch where chunk.modified < started {
        let removal = suspects.removal(of: chunk)
        guard removal != .none, let isRemoved = try await service.examine(chunk, removing: removal) else {
          continue
        }
        if isRemoved {
          removed += 1
        } else if suspects.mayBeLost(chunk), case .success(let header) = chunk.header {
          kept.insert(header.fileID)
        }
      }
      guard await service.pause(.seconds(Double(batch.count) / rate)) else {
        throw FileOperationError(.interrupted)
      }
    }
  }
}

extension FoundChunk {
  /// The time at which the content was written. The chunk's file may be a later copy, which an operator has made for `recover`.
  fileprivate var written: Timestamp? {
    guard case .success(let header) = header else { return modified }
    return header.description.modified
  }

  /// A power failure leaves chunks without a header. Most have the id in their names too: see `FolderHash.prefix`.
  var fileID: UUID? {
    if case .success(let header) = header { return header.fileID }
    guard FolderHash.isPrefix(folder), let name = folder.dropLast().split(separator: "/").last else {
      return nil
    }
    do { return try UUID(parsing: String(name), form: .compact) } catch { return nil }
  }
}

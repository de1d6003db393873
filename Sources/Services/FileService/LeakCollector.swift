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
/// log does not know stay: they may be all that is left of writes that were lost with an earlier log.
struct LeakCollector {
  /// The traces of the last events before a crash.
  private struct Suspects {
    /// The time of the first event. Chunks from then on may never have been committed.
    var since: Timestamp?
    /// The files that were written or removed, with the lowest index of a stripe that they have lost, or `UInt64.max`.
    var files: [UUID: UInt64] = [:]

    func removal(of chunk: FoundChunk) -> FileService.OrphanRemoval {
      if let since, let written = chunk.written, written >= since { return .all }
      guard let file = chunk.fileID, let first = files[file] else { return .none }
      return chunk.name.stripe >= first ? .all : .superseded
    }
  }

  /// Reading a header costs about a tenth of checking a stripe.
  private static let headersPerStripe = 10

  private let service: FileService

  init(_ service: FileService) { self.service = service }

  /// There is nothing to do after a clean stop. If it is interrupted, the next start begins again.
  func run() async throws(FileOperationError) {
    // The old content of a file that may be torn looks like a leak.
    guard let leaks = service.checkpointer.earlierLeaks, !service.checkpointer.hasUnverifiedWrites else {
      return
    }
    let suspects = try await suspects(in: leaks)
    var removed = 0
    for disk in service.chunks.disks where disk.state == .online {
      removed += try await collect(suspects, on: disk.number)
    }
    service.checkpointer.earlierLeaks = nil
    service.logger.info("leaked chunks removed", ["chunks": .int(removed)])
  }

  private func suspects(in offsets: Range<Int64>) async throws(FileOperationError) -> Suspects {
    var (suspects, written) = (Suspects(), [InodeNumber: UInt64]())
    try await service.readEvents(offsets) { event, position in
      suspects.since = suspects.since ?? Timestamp(nanoseconds: position.time * 1_000_000)
      switch event {
      case .written(let event):
        let first = min(event.hasRemovedFrom ? event.removedFrom : .max, event.removed.min() ?? .max)
        written[InodeNumber(event.inode)] = min(first, written[InodeNumber(event.inode)] ?? .max)
      case .stripesMoved(let event):
        written[InodeNumber(event.inode)] = written[InodeNumber(event.inode)] ?? .max
      case .removed(let event):
        for bytes in event.fileIds { if let id = UUID(bytes: bytes.readable) { suspects.files[id] = 0 } }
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
  private func collect(_ suspects: Suspects, on disk: DiskNumber) async throws(FileOperationError) -> Int {
    let rate = Double(service.configuration.scrub.stripesPerSecond * Self.headersPerStripe)
    let started = service.state.withLock { $0.started }
    var (scan, removed) = (service.chunks.scan(disk).makeAsyncIterator(), 0)
    while true {
      let batch: [FoundChunk]?
      do { batch = try await scan.next() } catch { throw FileOperationError(error) }
      guard let batch else { return removed }
      for chunk in batch where chunk.modified < started {
        let removal = suspects.removal(of: chunk)
        if removal != .none, try await service.examine(chunk, removing: removal) == true { removed += 1 }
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

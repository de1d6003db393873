import Chunks
import Core
import Database
import Files
import FilesProtocol
import Log
import Namespace
import Observability
import Projections
import Runtime
import Synchronization

/// Recovery after a power failure.
///
/// The log and the disks are synced apart, so the log may have an event whose chunks were lost. The chunks that it replaced
/// are kept until the next checkpoint, and the event names them.
extension FileService {
  /// A write of a stripe since the last checkpoint.
  private struct Write {
    let replaced: FileStripe?
    let formerSize: UInt64
  }

  /// Gives the stripes that a power failure has torn their last complete content.
  func rollBackTornWrites() async throws(FileOperationError) {
    for (inode, stripes) in try await unsyncedWrites().sorted(by: { $0.key < $1.key }) {
      // In descending order, since a torn stripe at the end shortens the file.
      for (index, writes) in stripes.sorted(by: { $0.key > $1.key }) {
        guard let listed = try await stripe(StripeID(inode: inode, index: index)) else { continue }
        let damage = try await damage(of: location(of: listed.stripe, in: listed.file), .shallow)
        // After a crash of the process the chunks may be in the page cache only.
        chunks.includeInNextSync(location(of: listed.stripe, in: listed.file))
        hasUnsyncedContent.store(true, ordering: .releasing)
        if damage.count(where: { $0.kind != .diskOffline }) > listed.stripe.parityChunks {
          try await rollBack(listed, writes)
        } else if !damage.isEmpty {
          repairs.add(listed.id)
        }
      }
    }
  }

  private func unsyncedWrites() async throws(FileOperationError) -> [InodeNumber: [UInt64: [Write]]] {
    let synced = try await read { queries throws(DatabaseError) in try await queries.syncedOffset() }
    var writes: [InodeNumber: [UInt64: [Write]]] = [:]
    do {
      // A feed waits for further events, so this one marks the end.
      let end = try await namespace.submit(.recordSync(offset: synced)).position
      try await namespace.sync()
      var position = ConsistencyToken(end.partition, next: LogOffset(synced))
      var feed = try namespace.events(from: position)
      while position.next < end.next {
        for entry in try await feed.next() {
          position = entry.position
          guard case .written(let event) = entry.event else { continue }
          let replaced = Dictionary(event.replaced.map { ($0.index, FileStripe(stored: $0)) }) { first, _ in
            first
          }
          for stripe in event.stripes {
            writes[InodeNumber(event.inode), default: [:]][stripe.index, default: []].append(
              Write(replaced: replaced[stripe.index], formerSize: event.formerSize))
          }
        }
      }
    } catch {
      throw FileOperationError(.inputOutput, "reading the last events failed: \(error)")
    }
    return writes
  }

  /// Writes the newest complete version of a stripe again. Without one the range has no content, as before.
  private func rollBack(_ listed: ListedStripe, _ writes: [Write]) async throws(FileOperationError) {
    let (index, size) = (listed.stripe.index, listed.file.attributes.size)
    var (content, formerSize) = (ByteBuffer(), size)
    for write in writes.reversed() {
      formerSize = write.formerSize
      guard let replaced = write.replaced else { break }
      do throws(ChunkError) {
        content = try await chunks.read(location(of: replaced, in: listed.file)).content
        break
      } catch {
        // It is torn too, unless it has chunks on disks that are away. Then nothing is given up.
        guard case .tooFewChunks(_, _, let damage) = error,
          damage.count(where: { $0.kind != .diskOffline }) > replaced.parityChunks
        else { return logger.error("rolling back a torn write failed", ["cause": .error(error)]) }
      }
    }
    let start = index * UInt64(listed.file.stripeBytes)
    content.truncate(to: min(content.count, Int(size - min(size, start))))
    let isLast = size <= start + UInt64(listed.file.stripeBytes)
    let file = try await open(listed.file, writes: true)
    do {
      await file.mutex.lock()
      defer { file.mutex.unlock() }
      removeContent(of: index, in: file)
      try await write(content, to: file, at: start)
      let end = min(size, max(formerSize, start + UInt64(content.count)))
      try await commitLocked(file, truncatingTo: isLast ? end : nil)
    }
    try await close(file)
    logger.warning(
      "torn write rolled back", ["inode": .describing(listed.id.inode), "stripe": .describing(index)])
  }
}

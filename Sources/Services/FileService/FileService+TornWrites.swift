import Chunks
import Core
import Database
import FileInterface
import Files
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
        do throws(FileOperationError) {
          try await examine(StripeID(inode: inode, index: index), writes)
        } catch {
          hasUnverifiedWrites.store(true, ordering: .relaxed)
          logger.error(
            "a write may be torn; the next start examines it again",
            ["inode": .describing(inode), "stripe": .describing(index), "cause": .error(error)])
        }
      }
    }
  }

  private func examine(_ id: StripeID, _ writes: [Write]) async throws(FileOperationError) {
    // A stripe that the recovery of metadata has found lost stays unreadable.
    guard let listed = try await stripe(id), !listed.stripe.isPlaceholder else { return }
    let location = location(of: listed.stripe, in: listed.file)
    // After a crash of the process the chunks may be in the page cache only.
    chunks.includeInNextSync(location)
    hasUnsyncedContent.store(true, ordering: .releasing)
    let damage = try await damage(of: location, .shallow)
    if try isTorn(listed.stripe, damage) { return try await rollBack(listed, writes) }
    if !damage.isEmpty { repairs.add(id) }
  }

  /// Throws if that depends on chunks that may be intact, but cannot be read now.
  private func isTorn(_ stripe: FileStripe, _ damage: [ChunkDamage]) throws(FileOperationError) -> Bool {
    if damage.count <= stripe.parityChunks { return false }
    if damage.count(where: { !$0.mayBeIntact }) > stripe.parityChunks { return true }
    throw FileOperationError(.inputOutput, "disks are offline or fail to read")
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
      let location = location(of: replaced, in: listed.file)
      if try isTorn(replaced, try await damage(of: location, .shallow)) { continue }
      do throws(ChunkError) { content = try await chunks.read(location).content } catch {
        throw FileOperationError(error)
      }
      break
    }
    let start = index * UInt64(listed.file.stripeBytes)
    content.truncate(to: min(content.count, Int(size - min(size, start))))
    let isLast = size <= start + UInt64(listed.file.stripeBytes)
    let file = try await open(listed.file, writes: true)
    let end = min(size, max(formerSize, start + UInt64(content.count)))
    let now = time.wall
    await file.mutex.lock()
    if content.isEmpty {
      apply(to: file) { $0.punch(index, time: now) }
    } else {
      // It replaces the torn stripe, so that the older versions are found again if this one is torn too.
      apply(to: file) { $0.load(content, as: index) }
    }
    if isLast { apply(to: file) { $0.truncate(to: end, time: $0.attributes.modified) } }
    let result = await Result { () async throws(FileOperationError) in
      try await commitLocked(file)
    }
    file.mutex.unlock()
    try await close(file)
    try result.get()
    logger.warning(
      "torn write rolled back", ["inode": .describing(listed.id.inode), "stripe": .describing(index)])
  }
}

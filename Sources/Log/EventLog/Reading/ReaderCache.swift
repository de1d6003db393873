public import Core
import Runtime

/// A cache of open readers between the requests of clients. The next request continues in the file of the
/// last request, without a search in the index or a change of threads.
///
/// Readers belong to the log, not to a connection, so that their memory has one limit and is freed when a
/// topic is deleted. Readers are found by the open partition and never by its name, which a later topic may
/// have too.
final class ReaderCache: Sendable {
  private struct Position: Hashable {
    let table: ObjectIdentifier
    let offset: LogOffset
  }

  /// The limit of cached readers. It can be high because the readers have no buffers, and `ReaderFiles`
  /// limits their descriptors.
  static let readersMaximum = 16_384

  /// The limit of cached readers that hold batches from the remote store in memory.
  private static let readersWithBatchesMaximum = 64

  private let readers = LockedValue<[Position: BatchReader]>([:])

  /// The number of `SegmentRange`s, each of which has a file open.
  let segmentRanges = LockedValue(0)

  /// Removes and returns a reader that continues at `offset`.
  func take(of table: SegmentTable, at offset: LogOffset) -> BatchReader? {
    readers.withLock { $0.removeValue(forKey: Position(table: ObjectIdentifier(table), offset: offset)) }
  }

  func keep(_ reader: BatchReader, of table: SegmentTable) {
    var reader = reader
    reader.releaseBlock()
    // A replaced reader is returned, so that its file is closed after the lock is released.
    _ = readers.withLock { readers -> BatchReader? in
      if table.isRetired || readers.count >= Self.readersMaximum { return nil }
      if reader.hasFetchedBatches,
        readers.values.count(where: \.hasFetchedBatches) >= Self.readersWithBatchesMaximum
      {
        return nil
      }
      return readers.updateValue(
        reader, forKey: Position(table: ObjectIdentifier(table), offset: reader.nextOffset))
    }
  }

  /// Closes the readers of one partition, or of all partitions.
  func removeAll(of table: SegmentTable? = nil) {
    let id = table.map(ObjectIdentifier.init)
    _ = readers.withLock { readers in
      readers.keys.filter { $0.table == id ?? $0.table }.map { readers.removeValue(forKey: $0) }
    }
  }
}

extension Partition {
  /// Reads stored batches, control batches included, for a client that keeps its own position.
  ///
  /// - Returns: at least one batch, however large it is, and the offset after the last batch; nil if no batch
  ///   begins before `end`.
  public func batches(
    from offset: LogOffset, before end: LogOffset, bytesMaximum: Int
  ) async throws(LogError) -> (bytes: ByteBuffer, next: LogOffset)? {
    var subscription: LogSubscription
    if let reader = shared.readers.take(of: table, at: offset) {
      subscription = LogSubscription(reader, of: self)
    } else {
      var options = BatchReader.Options()
      options.controlBatches = true
      subscription = try self.subscription(from: offset, options: options)
    }
    subscription.reader.options.blockBytes = min(max(bytesMaximum, 4096), 1 << 20)
    guard let bytes = try await subscription.nextBatches(bytesMaximum: bytesMaximum, before: end) else {
      return nil
    }
    shared.readers.keep(subscription.reader, of: table)
    // A slice keeps its whole block in memory, and a response may have a slice for each of thousands of
    // partitions.
    let isSmall = bytes.count < bytes.capacity / 4
    return (isSmall ? ByteBuffer(copying: bytes.readable) : bytes, subscription.nextOffset)
  }
}

public import Core
import Runtime

/// The open readers of a log between the requests of clients that are behind, so that the next request continues in the block
/// and the file of the last one.
///
/// Readers belong to the log, not to a connection, so that their memory has one limit and ends with a deleted topic. They
/// are found by the open partition and never by its name, which a later topic may have too.
final class ReaderCache: Sendable {
  /// Each has a block of up to 1 MiB.
  static let readersMaximum = 64

  /// The oldest comes first.
  private let readers = LockedValue<[BatchReader]>([])

  /// The number of `SegmentRange`s, each of which has a file open.
  let segmentRanges = LockedValue(0)

  /// Removes and returns a reader that continues at `offset`.
  func take(of table: SegmentTable, at offset: LogOffset) -> BatchReader? {
    readers.withLock { readers in
      readers.lastIndex { $0.nextOffset == offset && $0.reads(table) }.map { readers.remove(at: $0) }
    }
  }

  func keep(_ reader: BatchReader, of table: SegmentTable) {
    // The evicted reader is returned, so that its file is closed after the lock is released.
    _ = readers.withLock { readers -> BatchReader? in
      if table.isRetired { return nil }
      readers.append(reader)
      return readers.count > Self.readersMaximum ? readers.removeFirst() : nil
    }
  }

  /// Closes the readers of one partition, or of all.
  func removeAll(of table: SegmentTable? = nil) {
    _ = readers.withLock { readers -> [BatchReader] in
      let before = readers
      readers.removeAll { reader in table.map { reader.reads($0) } ?? true }
      return before
    }
  }
}

extension BatchReader {
  fileprivate func reads(_ table: SegmentTable) -> Bool { source as? SegmentTable === table }
}

extension Partition {
  /// A reader with this many records left reads small blocks.
  private static let recordsAtEnd: Int64 = 100

  /// Reads stored batches, control batches included, for a client that keeps its own position.
  ///
  /// - Returns: at least one batch, however large it is, and the offset after the last; nil if none begins before `end`.
  public func batches(
    from offset: LogOffset, before end: LogOffset, bytesMaximum: Int
  ) async throws(LogError) -> (bytes: ByteBuffer, next: LogOffset)? {
    var subscription: LogSubscription
    if let reader = shared.readers.take(of: table, at: offset) {
      subscription = LogSubscription(reader, of: self)
    } else {
      var options = BatchReader.Options()
      options.controlBatches = true
      // Behind the last records there may be preallocated space, which is not worth reading.
      let isAtEnd = end.value - offset.value <= Self.recordsAtEnd
      options.blockBytes = min(max(bytesMaximum, 4096), isAtEnd ? 64 << 10 : 1 << 20)
      subscription = try self.subscription(from: offset, options: options)
    }
    guard let bytes = try await subscription.nextBatches(bytesMaximum: bytesMaximum, before: end) else {
      return nil
    }
    // A client that is behind continues here. Others would only keep a file open.
    if subscription.nextOffset < extent().end { shared.readers.keep(subscription.reader, of: table) }
    // A slice keeps its whole block in memory, and a response may have one for each of thousands of partitions.
    let isSmall = bytes.count < bytes.capacity / 4
    return (isSmall ? ByteBuffer(copying: bytes.readable) : bytes, subscription.nextOffset)
  }
}

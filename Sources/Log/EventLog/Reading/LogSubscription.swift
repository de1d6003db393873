public import Core
import Disk
import Observability
import Runtime

/// A subscription of a task to one partition. It returns batches as they become durable and waits at the end
/// for more. Cached data is read inline, other reads run on the blocking pool.
public struct LogSubscription: Sendable {
  var reader: BatchReader
  let partition: Partition

  init(_ reader: BatchReader, of partition: Partition) {
    self.reader = reader
    self.partition = partition
  }

  public var nextOffset: LogOffset { reader.nextOffset }

  /// Moves to an offset. Unlike a new subscription, this one keeps the records that it has fetched from a remote store.
  public mutating func seek(to offset: LogOffset) throws(LogError) {
    if reader.skipFetched(to: offset) { return }
    reader = try BatchReader(partition.table, from: offset, options: reader.options)
  }

  /// Waits for the next batch. Throws `LogError.cancelled` if the task is cancelled, and `LogError.closed` if
  /// the log is closed and everything was read.
  public mutating func next() async throws(LogError) -> RecordBatch {
    while true {
      if let batch = try await nextIfAny() { return batch }
      try await partition.table.awaitRecords(from: reader.nextOffset, reader.options.isolation)
    }
  }

  /// The next batch; nil at the end of the partition.
  public mutating func nextIfAny() async throws(LogError) -> RecordBatch? {
    let batch = try await read { reader throws(LogError) in try reader.next() }
    if let batch {
      partition.metrics.recordsOut.increment(by: UInt64(batch.header.recordCount))
      partition.metrics.bytesOut.increment(by: UInt64(batch.bytes.count))
    }
    return batch
  }

  /// The next batches as one buffer: see `BatchReader.nextBatches`.
  public mutating func nextBatches(
    bytesMaximum: Int, before limit: LogOffset = LogOffset(.max)
  ) async throws(LogError) -> ByteBuffer? {
    let first = reader.nextOffset
    let batches = try await read { reader throws(LogError) in
      try reader.nextBatches(bytesMaximum: bytesMaximum, before: limit)
    }
    if let batches {
      partition.metrics.recordsOut.increment(by: UInt64(reader.nextOffset.value - first.value))
      partition.metrics.bytesOut.increment(by: UInt64(batches.count))
    }
    return batches
  }

  /// Runs a read. If the read meets damage in a partition that has another copy, waits for healing and reads once more.
  mutating func read<Output: Sendable>(
    _ body: @escaping @Sendable (inout BatchReader) throws(LogError) -> Output
  ) async throws(LogError) -> Output {
    do throws(LogError) {
      return try await readOnce(body)
    } catch {
      guard error.isDamage, partition.table.heals, reader.options.waitsForHealing else { throw error }
    }
    let defect = await partition.heal()
    try reader.restart()
    // The error of the partition names the offsets that no node has.
    do throws(LogError) { return try await readOnce(body) } catch {
      throw error.isDamage ? defect ?? error : error
    }
  }

  /// Reads at once if the data is cached, otherwise on the blocking pool.
  private mutating func readOnce<Output: Sendable>(
    _ body: @escaping @Sendable (inout BatchReader) throws(LogError) -> Output
  ) async throws(LogError) -> Output {
    if partition.table.remote != nil {
      partition.demand.withLock { $0.recordRead(at: partition.shared.time.monotonic) }
      try await reader.prefetch()
    }
    if reader.canReadInline(partition.table) { return try body(&reader) }
    let current = reader
    let (advanced, output) = try await partition.shared.pool.perform { () throws(LogError) in
      var reader = current
      let output = try body(&reader)
      return (reader, output)
    }
    reader = advanced
    return output
  }
}

extension LogSubscription {
  /// Waits until there is more to read.
  ///
  /// - Returns: false after the timeout.
  /// - Throws: `LogError.cancelled` if the task is cancelled, `LogError.closed` if the log is closed and
  ///   everything was read.
  public func waitForMore(atMost timeout: Duration) async throws(LogError) -> Bool {
    let partition = partition
    let offset = reader.nextOffset
    let isolation = reader.options.isolation
    let time = partition.shared.time
    let outcome: Result<Bool, LogError> = await withTaskGroup(of: Result<Bool, LogError>.self) { group in
      group.addTask {
        do throws(LogError) {
          try await partition.table.awaitRecords(from: offset, isolation)
          return .success(true)
        } catch {
          return .failure(error)
        }
      }
      group.addTask {
        do throws(CancellationError) { try await time.sleep(for: timeout) } catch {
          return .failure(.cancelled)
        }
        return .success(false)
      }
      // A group of two tasks has a first result.
      let first = await group.next() ?? .success(false)
      group.cancelAll()
      return first
    }
    return try outcome.get()
  }
}

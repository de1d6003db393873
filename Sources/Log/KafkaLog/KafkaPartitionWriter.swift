import KafkaClient
public import Log
import Runtime

/// Appends to a partition in a Kafka cluster under the condition that nothing was appended in between.
///
/// Kafka has no such condition. Instead, the writer has the only producer with the partition's transactional ID: it fences those of
/// other nodes, which do the same when they write next. So nobody can append between its look at the end of the partition and the end
/// of its transaction. Programs that write without this ID are noticed by the offsets of the records, before the commit.
public final class KafkaPartitionWriter: Sendable {
  private static let fencingTimeout = Duration.seconds(60)
  /// Attempts after other nodes have taken over in the middle of an append.
  private static let attemptsMaximum = 12
  /// The longest delay before the second attempt, which doubles with each one. The shortest is half of it: time for the other node to
  /// catch up and to append. Otherwise nodes would go on fencing each other, or one of them would never append.
  private static let backoff = Backoff(.milliseconds(100), upTo: .seconds(2))
  /// Time for the cluster to write the marker of a transaction, and the pauses between the looks for it.
  private static let markerTimeout = Duration.seconds(60)
  private static let markerBackoff = Backoff(.milliseconds(1), upTo: .milliseconds(100))

  private struct Writer: Sendable {
    let producer: KafkaProducer
    /// The topic's limit for a record.
    let bytesMaximum: Int
    /// The next offset.
    var end: Int64
  }

  private struct State {
    var writer: Writer?
    /// The offsets that the end of a transaction takes: 1 in Apache Kafka. Until it is known, a position before the end is correct,
    /// one behind it is not.
    var offsetsOfEnd: Int64 = 0
  }

  public let id: PartitionID
  private let log: KafkaLog
  private let topic: String
  private let state = LockedValue(State())
  private let mutex = AsyncMutex()

  init(_ id: PartitionID, of log: KafkaLog) {
    self.id = id
    self.log = log
    topic = log.name(of: id.topic)
  }

  /// Appends records in one transaction if the next offset is `first`, and throws `LogError.conflict` otherwise.
  ///
  /// - Parameter isAlone: true if a lock keeps others from appending at the same time, so that they need no turn.
  /// - Returns: a position after the records from which nothing is missed.
  public func append(
    _ records: [Record], at first: LogOffset, isAlone: Bool = false
  ) async throws(LogError) -> LogOffset {
    await mutex.lock()
    defer { mutex.unlock() }
    let messages = records.map { KafkaMessage(topic: topic, partition: id.index, record: $0) }
    var attempts = 0
    while true {
      let writer = try await openWriter()
      if writer.end < first.value {
        try await findEnd(atLeast: first)
        continue
      }
      if writer.end > first.value { throw .conflict(id, expectedNext: first, next: LogOffset(writer.end)) }
      attempts += 1
      let offsets: [Int64]
      do {
        offsets = try await writer.producer.transact(messages, onlyAt: first.value)
      } catch {
        await closeWriter()
        if error.mayBeCommitted, try await isCommitted(first, after: error) {
          return first.advanced(by: records.count)
        }
        if error.isTooLarge {
          let bytes = records.reduce(0) { $0 + $1.contentBytes }
          throw .batchTooLarge(bytes: bytes, bytesMaximum: writer.bytesMaximum)
        }
        if !error.isFenced || attempts == Self.attemptsMaximum { throw LogError(error, id.topic) }
        if !isAlone || attempts > 1 { try await pause(after: attempts) }
        continue
      }
      guard let next = finish(offsets, first: first.value) else { continue }
      try await awaitMarker(after: first.advanced(by: records.count))
      return next
    }
  }

  /// Waits until the records before an offset can be read.
  ///
  /// Kafka responds to a commit before it writes the marker that ends the transaction. Until then other nodes cannot read the records,
  /// and the position after the marker is beyond the end of the partition.
  private func awaitMarker(after end: LogOffset) async throws(LogError) {
    let time = SystemTime()
    let deadline = time.monotonic.advanced(by: Self.markerTimeout)
    for attempts in 1... {
      var cause = "a transaction is still open"
      do throws(LogError) {
        if try await log.committedEnd(of: id) >= end { return }
      } catch {
        cause = "\(error)"
      }
      // Callers take other errors to mean that nothing was appended.
      let failure = LogError.remote("an append to \(id) is committed, but cannot be read yet: \(cause)")
      if time.monotonic >= deadline { throw failure }
      do { try await time.sleep(for: Self.markerBackoff.delay(after: attempts)) } catch {
        throw failure
      }
    }
  }

  private func pause(after attempts: Int) async throws(LogError) {
    let delay = Self.backoff.delay(after: attempts, SystemRandom())
    do { try await SystemTime().sleep(for: delay) } catch { throw .cancelled }
  }

  /// Finds the end of the partition after a reader has seen a later one than is known here.
  private func findEnd(atLeast first: LogOffset) async throws(LogError) {
    let extent = try await log.extent(of: id)
    if extent.end < first {
      throw .offsetOutOfRange(id, requested: first, first: extent.first, end: extent.end)
    }
    state.withLock { state in
      if extent.end.value - 1 == state.writer?.end { state.offsetsOfEnd = 1 }
      state.writer?.end = extent.end.value
    }
  }

  /// Updates the end after a transaction; nil if it was aborted, because its offsets were not the expected ones.
  private func finish(_ offsets: [Int64], first: Int64) -> LogOffset? {
    guard let start = offsets.first, let last = offsets.last else { return LogOffset(first) }
    return state.withLock { state in
      let isCommitted = start == first && last - start == Int64(offsets.count - 1)
      if !isCommitted && start == first + 1 { state.offsetsOfEnd = 1 }
      let next = last + 1 + state.offsetsOfEnd
      state.writer?.end = next
      return isCommitted ? LogOffset(next) : nil
    }
  }

  // MARK: Producer

  /// The producer, which fences others when it is new.
  private func openWriter() async throws(LogError) -> Writer {
    if let writer = state.withLock({ $0.writer }) { return writer }
    let settings = try await log.settings(of: id.topic)
    let producer = try await log.request(of: id.topic) { () throws(KafkaClientError) in
      try KafkaProducer(
        log.configuration.client, transactionalID: "varve.\(topic).\(id.index)",
        messageBytesMaximum: settings.batchBytesMaximum)
    }
    do {
      let end = try await log.request(of: id.topic) { () throws(KafkaClientError) in
        try await producer.fence(within: Self.fencingTimeout)
        // With the producer's own connection, which the first append would wait for otherwise.
        return try await producer.end(topic: topic, partition: id.index)
      }
      let writer = Writer(producer: producer, bytesMaximum: settings.batchBytesMaximum, end: end)
      state.withLock { $0.writer = writer }
      return writer
    } catch {
      await producer.close()
      throw error
    }
  }

  private func closeWriter() async {
    let writer = state.withLock { state in
      defer { state.writer = nil }
      return state.writer
    }
    await writer?.producer.close()
  }

  public func close() async {
    await mutex.lock()
    defer { mutex.unlock() }
    await closeWriter()
  }

  // MARK: Failures

  /// Finds out how a transaction ended whose commit got no answer. A new producer makes the cluster end it.
  private func isCommitted(
    _ first: LogOffset, after cause: KafkaClientError
  ) async throws(LogError) -> Bool {
    do {
      _ = try await openWriter()
      var subscription = try await log.subscribe(to: id, from: first)
      guard let batch = try await subscription.nextIfAny()?.header else { return false }
      return batch.baseOffset == first.value && batch.recordCount > 0
    } catch {
      throw .remote(
        "it is unknown whether the Kafka cluster has committed an append to \(id): \(cause); \(error)")
    }
  }
}

import CRdkafka
import Runtime

/// A transactional producer. A newer producer with the same transactional ID fences it: from then on all its
/// calls fail.
public final class KafkaProducer: Sendable {
  /// Time for one attempt of a call that continues in the background and is repeated.
  private static let attemptMilliseconds: Int32 = 5_000
  /// The longest wait for deliveries, after which the thread checks for cancellation.
  private static let flushMilliseconds: Int32 = 200
  /// Time for repeating a commit whose outcome the cluster has not reported.
  private static let commitTimeout = Duration.seconds(60)

  private let handle: ClientHandle
  private let deliveries = DeliveryReports()
  private let hasOpenTransaction = LockedValue(false)

  /// - Parameters:
  ///   - transactionalID: nil for a producer that only uses `send`.
  ///   - messageBytesMaximum: the limit of the topics, `max.message.bytes`.
  ///   - timeout: for a message, and for a transaction.
  public init(
    _ settings: KafkaClientSettings, transactionalID: String?, messageBytesMaximum: Int,
    timeout: Duration = .seconds(15)
  ) throws(KafkaClientError) {
    let milliseconds = String(timeout.wholeNanoseconds / 1_000_000)
    let transactions = transactionalID.map {
      [("transactional.id", $0), ("transaction.timeout.ms", milliseconds)]
    }
    handle = try ClientHandle(
      RD_KAFKA_PRODUCER,
      settings.with(transactions ?? []).with([
        ("message.timeout.ms", milliseconds), ("acks", "all"),
        ("compression.type", "zstd"), ("linger.ms", "1"), ("batch.size", "1000000"),
        ("message.max.bytes", String(min(max(messageBytesMaximum, 1000), 1_000_000_000))),
      ]), deliveries: deliveries)
  }

  /// Fences earlier producers with the same transactional ID. Their open transaction is aborted when this returns.
  ///
  /// - Parameter timeout: for the connection and the end of that transaction.
  public func fence(within timeout: Duration) async throws(KafkaClientError) {
    let end = SystemTime().monotonic.advanced(by: timeout)
    while true {
      do throws(KafkaClientError) {
        return try await handle.perform { client throws(KafkaClientError) in
          let error = rd_kafka_init_transactions(client, Self.attemptMilliseconds)
          if let error = KafkaClientError(consuming: error) { throw error }
        }
      } catch {
        if !error.isRetriable || SystemTime().monotonic >= end || Task.isCancelled { throw error }
      }
    }
  }

  /// Sends messages in one transaction, which continues the transaction of earlier calls of `sendUncommitted`
  /// if there were any.
  ///
  /// - Parameter following: returns further messages for the transaction, given the offsets that the first
  ///   messages have received.
  /// - Returns: the offsets of all messages, once the transaction has ended.
  /// - Throws: after the transaction was aborted; if `isFatal`, its end is found out by the next producer's
  ///   `fence`. After a cancellation the producer is not used any more.
  public func transact(
    _ messages: [KafkaMessage],
    following: (@Sendable ([Int64]) throws(KafkaClientError) -> [KafkaMessage])? = nil
  ) async throws(KafkaClientError) -> [Int64] {
    try await handle.lookUp(messages.map { ($0.topic, $0.partition) })
    let isOpen = hasOpenTransaction.withLock { exchange(&$0, with: false) }
    return try await deliver(messages) { [deliveries] client throws(KafkaClientError) in
      if !isOpen { try Self.begin(client) }
      do throws(KafkaClientError) {
        try Self.send(messages, with: client, deliveries)
        if let following {
          try Self.flush(client, deliveries)
          // A message that was not delivered makes the commit fail.
          if deliveries.isComplete {
            try Self.send(try following(deliveries.offsets), with: client, deliveries)
          }
        }
        try Self.commit(client, deliveries)
      } catch {
        if error.isFatal { throw error }
        try Self.abort(client, after: error, deliveries)
        throw error
      }
    }
  }

  /// Sends messages in a transaction that the next call of `transact` ends. After an error the producer is not used any more.
  public func sendUncommitted(_ messages: [KafkaMessage]) async throws(KafkaClientError) {
    if !hasOpenTransaction.withLock({ exchange(&$0, with: true) }) { try await handle.perform(Self.begin) }
    try await send(messages)
  }

  /// Sends a message in a transaction that is aborted, and returns its offset. After an error the producer is not used any more.
  public func sendAborted(_ message: KafkaMessage) async throws(KafkaClientError) -> Int64 {
    try await handle.perform(Self.begin)
    let offset = try await send([message])[0]
    try await handle.perform { [deliveries] client throws(KafkaClientError) in
      try Self.abort(client, after: nil, deliveries)
    }
    return offset
  }

  /// Sends messages, and returns their offsets. A producer with a transactional ID must have begun a transaction.
  @discardableResult
  public func send(_ messages: [KafkaMessage]) async throws(KafkaClientError) -> [Int64] {
    try await handle.lookUp(messages.map { ($0.topic, $0.partition) })
    return try await deliver(messages) { [deliveries] client throws(KafkaClientError) in
      try Self.send(messages, with: client, deliveries)
      try Self.flush(client, deliveries)
      if let failure = deliveries.failure { throw failure }
      // A fatal error purges the messages, and no report names it.
      if !deliveries.isComplete { throw Self.causeOfPurge(in: client) }
    }
  }

  /// Runs `work` on the client's thread, and returns the offsets of the messages that it has sent.
  private func deliver(
    _ messages: [KafkaMessage], _ work: @escaping @Sendable (OpaquePointer) throws(KafkaClientError) -> Void
  )
    async throws(KafkaClientError) -> [Int64]
  {
    let deliveries = deliveries
    let outcome: Result<[Int64], KafkaClientError> = await withTaskCancellationHandler {
      await Result { () async throws(KafkaClientError) in
        try await handle.perform { client throws(KafkaClientError) in
          deliveries.begin()
          try work(client)
          return deliveries.offsets
        }
      }
    } onCancel: {
      deliveries.cancel()
    }
    do { return try outcome.get() } catch {
      throw error.needing("Write", on: Set(messages.lazy.map(\.topic)))
    }
  }

  /// Ends the producer. An open transaction is aborted by the cluster.
  public func close() async { await handle.close() }

  // MARK: On the client's thread

  @Sendable private static func begin(_ client: OpaquePointer) throws(KafkaClientError) {
    if let error = KafkaClientError(consuming: rd_kafka_begin_transaction(client)) { throw error }
  }

  private static func causeOfPurge(in client: OpaquePointer) -> KafkaClientError {
    let code = rd_kafka_fatal_error(client, nil, 0)
    var error = KafkaClientError(code == RD_KAFKA_RESP_ERR_NO_ERROR ? RD_KAFKA_RESP_ERR__PURGE_QUEUE : code)
    error.isFatal = true
    return error
  }

  private static func send(
    _ messages: [KafkaMessage], with client: OpaquePointer, _ deliveries: DeliveryReports
  ) throws(KafkaClientError) {
    for (index, message) in zip(deliveries.expect(count: messages.count)..., messages) {
      var code = message.send(with: client, opaque: index + 1)
      while code == RD_KAFKA_RESP_ERR__QUEUE_FULL {
        rd_kafka_poll(client, 10)
        code = message.send(with: client, opaque: index + 1)
      }
      if code == RD_KAFKA_RESP_ERR_NO_ERROR { continue }
      var error = KafkaClientError(code)
      error.messageIndex = index
      error.isFatal = rd_kafka_fatal_error(client, nil, 0) != RD_KAFKA_RESP_ERR_NO_ERROR
      throw error
    }
  }

  /// Waits until all messages are delivered or have failed.
  private static func flush(_ client: OpaquePointer, _ deliveries: DeliveryReports) throws(KafkaClientError) {
    while rd_kafka_flush(client, flushMilliseconds) != RD_KAFKA_RESP_ERR_NO_ERROR {
      guard deliveries.isCancelled else { continue }
      var error = KafkaClientError(PoolError.cancelled)
      error.isFatal = true
      throw error
    }
  }

  private static func commit(
    _ client: OpaquePointer, _ deliveries: DeliveryReports
  ) throws(KafkaClientError) {
    let time = SystemTime()
    let end = time.monotonic.advanced(by: commitTimeout)
    // The outcome is open until the cluster responds: a commit that timed out is repeated, never replaced.
    while var error = KafkaClientError(consuming: rd_kafka_commit_transaction(client, -1)) {
      if error.isRetriable {
        if !deliveries.isCancelled && time.monotonic < end { continue }
        error.isFatal = true
      }
      // The delivery report of a failed message is more specific than the error of its transaction.
      guard var cause = deliveries.failure else { throw error }
      cause.isFatal = error.isFatal
      cause.isAbortable = error.isAbortable
      throw cause
    }
  }

  /// Aborts the transaction. Throws only if the producer cannot be used any more.
  private static func abort(
    _ client: OpaquePointer, after cause: KafkaClientError?, _ deliveries: DeliveryReports
  ) throws(KafkaClientError) {
    while let error = KafkaClientError(consuming: rd_kafka_abort_transaction(client, -1)) {
      if error.isRetriable && !deliveries.isCancelled { continue }
      var failure = error.isFenced ? error : cause ?? error
      failure.isFatal = true
      throw failure
    }
  }
}

/// The outcome of the messages of a transaction.
final class DeliveryReports: Sendable {
  private struct State {
    var offsets: [Int64] = []
    var failure: KafkaClientError?
  }

  private let state = LockedValue(State())
  private let cancelled = LockedValue(false)

  /// True if the producer's task was cancelled. An open transaction is then left to the cluster.
  var isCancelled: Bool { cancelled.withLock { $0 } }
  func cancel() { cancelled.withLock { $0 = true } }

  var offsets: [Int64] { state.withLock { $0.offsets } }
  var isComplete: Bool { state.withLock { $0.failure == nil && $0.offsets.allSatisfy { $0 >= 0 } } }

  /// The error of the first message that failed.
  var failure: KafkaClientError? { state.withLock { $0.failure } }

  func begin() { state.withLock { $0 = State() } }

  /// Reserves entries for further messages, and returns the index of the first new entry.
  func expect(count: Int) -> Int {
    state.withLock { state in
      state.offsets += repeatElement(-1, count: count)
      return state.offsets.count - count
    }
  }

  func note(_ message: rd_kafka_message_t) {
    let index = Int(bitPattern: message._private) - 1
    state.withLock { state in
      // Reports of an aborted transaction may arrive late.
      guard state.offsets.indices.contains(index) else { return }
      if message.err == RD_KAFKA_RESP_ERR_NO_ERROR { return state.offsets[index] = message.offset }
      // An abort purges the other messages.
      let isPurged = [RD_KAFKA_RESP_ERR__PURGE_QUEUE, RD_KAFKA_RESP_ERR__PURGE_INFLIGHT].contains(message.err)
      if isPurged || state.failure != nil { return }
      state.failure = KafkaClientError(message.err)
      state.failure?.messageIndex = index
    }
  }
}

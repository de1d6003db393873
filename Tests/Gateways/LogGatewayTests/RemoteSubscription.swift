import Core
import EventLog
import GRPC
import LogProtocol
import Runtime

/// A subscription to a partition of another process's log. After a lost connection it continues at the next
/// offset, without gaps and duplicates.
struct RemoteSubscription: Sendable {
  private static let backoff = Backoff(.milliseconds(100), upTo: .seconds(10))

  private let log: RemoteLog
  private let partition: PartitionID
  private let lossesMaximum: Int?
  private let controlBatches: Bool
  /// The offset of the next batch, or an offset inside it.
  private(set) var nextOffset: LogOffset
  /// The end of the partition in the last response.
  private(set) var knownEnd: LogOffset
  private var responses: GRPCResponseStream<Varve_Log_V1_ReadResponse>?
  private var buffer = ByteBuffer()
  private var losses = 0

  init(
    _ log: RemoteLog, _ partition: PartitionID, from offset: LogOffset,
    lossesMaximum: Int?, controlBatches: Bool
  ) {
    self.log = log
    self.partition = partition
    self.lossesMaximum = lossesMaximum
    self.controlBatches = controlBatches
    nextOffset = offset
    knownEnd = offset
  }

  /// Waits for the next batch.
  ///
  /// - Throws: `LogError.cancelled` if the task is cancelled, and errors that a retry cannot resolve.
  mutating func next() async throws(LogError) -> RecordBatch {
    while true {
      if let batch = try nextBuffered() { return batch }
      try await receive()
    }
  }

  /// The next batch; nil at the current end of the partition.
  mutating func nextIfAny() async throws(LogError) -> RecordBatch? {
    var hasReceived = false
    while true {
      if let batch = try nextBuffered() { return batch }
      // The known end may be outdated.
      if hasReceived && nextOffset >= knownEnd { return nil }
      if nextOffset >= knownEnd { responses = nil }
      try await receive()
      hasReceived = losses == 0
    }
  }

  // MARK: Batches

  /// The next batch of the last response.
  private mutating func nextBuffered() throws(LogError) -> RecordBatch? {
    while !buffer.isEmpty {
      let batch: RecordBatch
      do throws(RecordError) {
        let header = try buffer.withReadableBytes { bytes throws(RecordError) in
          try RecordBatchHeader(parsing: bytes)
        }
        guard header.totalBytes <= buffer.count else {
          throw .truncated(needed: header.totalBytes, got: buffer.count)
        }
        batch = try RecordBatch(validating: buffer.split(header.totalBytes))
      } catch {
        buffer = ByteBuffer()
        responses = nil
        throw .record(partition, nextOffset, error)
      }
      // Batches are returned whole, so after a retry the first one may have been returned before.
      if batch.header.nextOffset <= nextOffset.value { continue }
      nextOffset = try LogOffset(received: batch.header.nextOffset)
      return batch
    }
    return nil
  }

  /// Receives one response, or waits before a retry.
  private mutating func receive() async throws(LogError) {
    let response: Varve_Log_V1_ReadResponse
    do throws(GRPCStatus) {
      let call = try await open()
      guard let received = try await call.next() else {
        throw GRPCStatus(.unavailable, "the node ended the call")
      }
      response = received
    } catch {
      responses = nil
      guard error.isTransient else { throw LogError(error) }
      losses += 1
      if let lossesMaximum, losses > lossesMaximum { throw LogError(error) }
      return try await awaitRetry()
    }
    losses = 0
    buffer = response.batches
    knownEnd = max(knownEnd, try LogOffset(received: response.extent.end))
  }

  private mutating func open() async throws(GRPCStatus) -> GRPCResponseStream<Varve_Log_V1_ReadResponse> {
    if let responses { return responses }
    var request = Varve_Log_V1_ReadRequest()
    request.topic = partition.topic.text
    request.partition = UInt32(partition.index)
    request.from = .offset(nextOffset.value)
    request.form = .batches
    request.controlBatches = controlBatches
    var options = GRPCCallOptions()
    options.limits.receivedMessageBytesMaximum = RemoteLog.messageBytesMaximum
    let call = try await log.client.tail(request, options)
    responses = call
    return call
  }

  private func awaitRetry() async throws(LogError) {
    do {
      try await SystemTime().sleep(for: Self.backoff.delay(after: losses))
    } catch {
      throw .cancelled
    }
  }
}

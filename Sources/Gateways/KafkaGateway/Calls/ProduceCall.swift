import Core
import KafkaProtocol
import Log
import Runtime

extension KafkaBroker {
  /// Queues the records of a request for the disk. `produce` completes when all are durable or refused.
  func produce(_ request: ProduceRequest, into produce: PendingProduce, _ context: CallContext) async {
    let denied = request.transactionalID.flatMap { denial(.transactionalID($0), context) }
    let isAcknowledged = [-1, 0, 1].contains(request.acks)
    for (topicIndex, topic) in request.topics.enumerated() {
      let found = self.topic(topic.name, id: topic.topicID, context)
      for (partitionIndex, partition) in topic.partitions.enumerated() {
        let position = PendingProduce.Position(topic: topicIndex, partition: partitionIndex)
        guard isAcknowledged else {
          produce.refuse(position, CallFailure(.invalidRequiredAcks))
          continue
        }
        if Self.internalTopics.contains(topic.name) {
          produce.refuse(position, CallFailure(.invalidTopic, "only the coordinators write this topic"))
          continue
        }
        switch self.partition(partition.partition, of: denied.map { .failure($0) } ?? found) {
        case .failure(let failure): produce.refuse(position, failure)
        case .success(let target):
          await append(
            partition.records, of: request.transactionalID, to: target, position, produce, context.session)
        }
      }
    }
  }

  private func append(
    _ records: ByteBuffer?, of transactionalID: String?, to partition: Partition,
    _ position: PendingProduce.Position, _ produce: PendingProduce, _ session: ClientSession
  ) async {
    let settings = partition.settings
    let appendTime = settings.timestampType == .appendTime ? time.wall.milliseconds : nil
    let batch: RecordBatch
    switch ProducedBatch.validate(records, needsKeys: settings.cleanup.compacts) {
    case .success(let valid): batch = appendTime.map { valid.stamped(at: $0) } ?? valid
    case .failure(let refusal): return produce.refuse(position, refusal)
    }
    let loop = session.loop
    while true {
      let append = {
        partition.append(batch) { result in
          loop.post { _ in
            produce.complete(position, result, logStart: partition.extent().first, appendTime: appendTime)
          }
        }
      }
      var attempt = Partition.BatchAttempt.noCapacity
      if batch.header.attributes.isTransactional {
        let target = TopicPartition(topic: partition.id.topic.text, partition: Int32(partition.id.index))
        let result = transactions.append(
          to: target, of: transactionalID ?? "", producerID: batch.header.producerID,
          epoch: batch.header.producerEpoch, append)
        switch result {
        case .success(let made): attempt = made
        case .failure(let failure): return produce.refuse(position, failure)
        }
      } else {
        attempt = append()
      }
      switch attempt {
      case .queued: return
      case .refused(let error): return produce.refuse(position, CallFailure(error))
      case .noCapacity:
        do throws(LogError) { try await partition.awaitCapacity() } catch {
          return produce.refuse(position, CallFailure(error))
        }
      }
    }
  }
}

extension PendingProduce {
  fileprivate func refuse(_ position: Position, _ failure: CallFailure) {
    complete(position) {
      $0.errorCode = failure.error
      $0.errorMessage = failure.message
    }
  }

  fileprivate func refuse(_ position: Position, _ refusal: ProducedBatch.Refusal) {
    complete(position) {
      $0.errorCode = refusal.error
      $0.errorMessage = refusal.message
      $0.recordErrors = refusal.records.map { index in
        ProduceResponse.Topic.Partition.RecordError {
          $0.batchIndex = Int32(index)
          $0.batchIndexErrorMessage = refusal.message
        }
      }
    }
  }

  fileprivate func complete(
    _ position: Position, _ result: Result<AppendReceipt, LogError>, logStart: LogOffset, appendTime: Int64?
  ) {
    switch result {
    case .failure(let error): refuse(position, CallFailure(error))
    case .success(let receipt):
      complete(position) {
        $0.baseOffset = receipt.first.value
        if let appendTime { $0.logAppendTimeMs = appendTime }
        $0.logStartOffset = logStart.value
      }
    }
  }
}

/// Checks of batches that clients have encoded, before they are stored as they are.
enum ProducedBatch {
  struct Refusal: Error {
    let error: KafkaError
    let message: String
    /// The indexes of invalid records.
    var records: [Int] = []
  }

  /// - Parameter needsKeys: the topic is compacted, so every record needs a key.
  static func validate(_ records: ByteBuffer?, needsKeys: Bool) -> Result<RecordBatch, Refusal> {
    guard let records, !records.isEmpty else {
      return .failure(Refusal(error: .invalidRecord, message: "the request has no records for the partition"))
    }
    do throws(RecordError) {
      let batch = try RecordBatch(validating: records)
      if let reason = invalidReason(batch.header) {
        return .failure(Refusal(error: .invalidRecord, message: reason))
      }
      // Compressed records are only read where their content matters.
      if batch.header.attributes.compressionCode == 0 || needsKeys {
        let keyless = try check(batch)
        if needsKeys && !keyless.isEmpty {
          let message = "the topic is compacted, so every record needs a key"
          return .failure(Refusal(error: .invalidRecord, message: message, records: keyless))
        }
      }
      return .success(batch)
    } catch {
      if case .checksumMismatch = error {
        return .failure(Refusal(error: .corruptMessage, message: error.description))
      }
      return .failure(Refusal(error: .invalidRecord, message: error.description))
    }
  }

  private static func invalidReason(_ header: RecordBatchHeader) -> String? {
    if header.attributes.isControl { return "clients must not send control batches" }
    if header.attributes.compression == nil { return "the batch has an unknown compression" }
    if header.recordCount == 0 || header.recordCount != header.lastOffsetDelta + 1 {
      return
        "the batch has \(header.recordCount) records and a last offset delta of \(header.lastOffsetDelta)"
    }
    return nil
  }

  /// Reads all records.
  ///
  /// - Returns: the indexes of those without a key.
  private static func check(_ batch: RecordBatch) throws(RecordError) -> [Int] {
    let payload = try batch.payload()
    var records = RecordIterator(batch.header, payload: payload.readable)
    var keyless: [Int] = []
    var index = 0
    while let record = try records.next() {
      if record.key == nil { keyless.append(index) }
      index += 1
    }
    return keyless
  }
}

import Core
import EventLog
import KafkaProtocol
import Runtime

extension KafkaBroker {
  /// From this version of Produce on, a batch adds its partition to its transaction.
  private static let addingVersion: Int16 = 12

  /// A checked batch may be a copy, so a larger request is queued in parts.
  private static let checkedBytesMaximum = 4 << 20

  private struct ProducedBatch {
    let admitted: AdmittedBatch
    let partition: Partition
    let position: PendingProduce.Position
    let appendTime: Int64?
  }

  /// Queues the records of a request for the disk. `produce` completes when all are durable or refused.
  func produce(_ request: ProduceRequest, into produce: PendingProduce, _ context: CallContext) async {
    var denied = request.transactionalID.flatMap { id in
      denial(.transactionalID(id), context)
        ?? transactions.failure.map { CallFailure(.storageError, $0.description) }
    }
    // Not all clients repeat a batch after an error of a coordinator.
    if denied?.error == .coordinatorNotAvailable { denied = CallFailure(.storageError, denied?.message) }
    // The producers of transactions are not known yet, and those that the coordinator has lost are about to be aborted.
    if !hasCoordinators { denied = CallFailure(LogError.notLeader) }
    let isAcknowledged = [-1, 0, 1].contains(request.acks)
    if denied == nil, context.version >= Self.addingVersion, let id = request.transactionalID {
      denied = await addPartitions(of: request, to: id, context)
    }
    var batches = [ProducedBatch]()
    var checkedBytes = 0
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
        case .success(let target) where request.acks == -1 && lacksReplicas(for: target.settings):
          produce.refuse(
            position,
            CallFailure(.notEnoughReplicas, "fewer nodes are in sync than min.insync.replicas demands"))
        case .success(let target):
          do throws(CallFailure) {
            batches.append(try await check(partition.records, for: target, at: position, produce, context))
          } catch {
            produce.refuse(position, error)
          }
          checkedBytes += partition.records?.count ?? 0
          guard checkedBytes > Self.checkedBytesMaximum else { continue }
          await enqueue(batches, of: request, produce, context)
          batches = []
          checkedBytes = 0
        }
      }
    }
    await enqueue(batches, of: request, produce, context)
  }

  private func enqueue(
    _ batches: [ProducedBatch], of request: ProduceRequest, _ produce: PendingProduce, _ context: CallContext
  ) async {
    var rest = batches[...]
    while true {
      rest = log.inOneRound { rest.drop { enqueue($0, of: request, produce, context) } }
      guard let waiting = rest.first else { return }
      do throws(LogError) { try await waiting.partition.awaitCapacity() } catch {
        produce.refuse(rest.removeFirst().position, CallFailure(error))
      }
    }
  }

  /// Adds the partitions that get their first batch of a transaction, all with one sync.
  ///
  /// A later batch adds nothing. If the first one was refused, a partition that does not know the producer would accept the later
  /// one, and then take the repetition of the first for a duplicate.
  private func addPartitions(of request: ProduceRequest, to id: String, _ context: CallContext) async
    -> CallFailure?
  {
    var partitions: Set<TopicPartition> = []
    var first: RecordBatchHeader?
    for topic in request.topics where !Self.internalTopics.contains(topic.name) {
      for sent in topic.partitions {
        // The append reports what is wrong with the others.
        guard let records = sent.records, let header = try? RecordBatchHeader(parsing: records.readable),
          header.attributes.isTransactional, header.baseSequence == 0,
          case .success = partition(sent.partition, of: self.topic(topic.name, context))
        else { continue }
        partitions.insert(TopicPartition(topic: topic.name, partition: sent.partition))
        first = first ?? header
      }
    }
    guard let first,
      let error = await addImplicitly(
        partitions, to: id, producerID: first.producerID, epoch: first.producerEpoch, context)
    else { return nil }
    let isFinal = [.invalidProducerEpoch, .invalidProducerIDMapping, .policyViolation].contains(error)
    return isFinal
      ? CallFailure(error) : CallFailure(.storageError, "the transaction cannot be stored at present")
  }

  private func check(
    _ records: ByteBuffer?, for partition: Partition, at position: PendingProduce.Position,
    _ produce: PendingProduce, _ context: CallContext
  ) async throws(CallFailure) -> ProducedBatch {
    let settings = partition.settings
    let appendTime = settings.timestampType == .appendTime ? time.wall.milliseconds : nil
    let checked = try await produce.admit(records, to: partition, settings)
    let admitted = appendTime.map { checked.stamped(at: $0) } ?? checked
    if let failure = TimestampLimits(settings, now: time.wall.milliseconds)?.check(admitted.timestamps) {
      throw failure
    }
    let header = admitted.batch.header
    // The coordinator checks the producers of transactional batches.
    if header.producerID >= 0 && !header.attributes.isTransactional,
      let denial = await context.rights.claim(producerID: header.producerID, in: partition.id.topic)
    {
      throw CallFailure(
        denial == .ownersUnknown ? .storageError : .clusterAuthorizationFailed, denial.description)
    }
    return ProducedBatch(admitted: admitted, partition: partition, position: position, appendTime: appendTime)
  }

  /// Queues or refuses a batch. Returns false if the queue of its partition is full.
  private func enqueue(
    _ batch: ProducedBatch, of request: ProduceRequest, _ produce: PendingProduce, _ context: CallContext
  ) -> Bool {
    let partition = batch.partition
    let position = batch.position
    let appendTime = batch.appendTime
    let loop = context.session.loop
    let header = batch.admitted.batch.header
    let needsReplicas = request.acks == -1
    let enqueue = {
      partition.enqueue(batch.admitted) { result in
        loop.post { _ in
          // The commit may have come about only because a replica was removed.
          if case .success = result, needsReplicas, self.cluster != nil,
            self.lacksReplicas(for: partition.settings)
          {
            return produce.refuse(position, CallFailure(.notEnoughReplicasAfterAppend))
          }
          produce.complete(position, result, logStart: partition.extent().first, appendTime: appendTime)
        }
      }
    }
    let attempt =
      header.attributes.isTransactional
      ? transactions.append(
        to: TopicPartition(topic: partition.id.topic.text, partition: Int32(partition.id.index)),
        of: request.transactionalID ?? "", producerID: header.producerID, epoch: header.producerEpoch, enqueue
      )
      : .success(enqueue())
    switch attempt {
    case .success(.noCapacity): return false
    case .success(.queued): break
    case .success(.refused(let error)):
      produce.refuse(position, CallFailure(error), records: batch.admitted.keyless)
    case .failure(let failure)
    where failure.error == .invalidTransactionState && context.version >= Self.addingVersion:
      produce.refuse(
        position, CallFailure(.outOfOrderSequenceNumber, "the first batch of the transaction is missing"))
    case .failure(let failure): produce.refuse(position, failure)
    }
    return true
  }
}

extension PendingProduce {
  /// Checks the batch that a client has sent for a partition.
  fileprivate func admit(_ records: ByteBuffer?, to partition: Partition, _ settings: TopicSettings)
    async throws(CallFailure) -> AdmittedBatch
  {
    if let bytes = records?.count, bytes > settings.batchBytesMaximum {
      throw CallFailure(LogError.batchTooLarge(bytes: bytes, bytesMaximum: settings.batchBytesMaximum))
    }
    let batch = try RecordBatch(produced: records)
    let isCompressed = batch.header.attributes.compressionCode != 0
    if isCompressed && decompressedBytes >= Self.decompressedBytesMaximum {
      // Clients send such batches again, and no longer together with those that were accepted.
      throw CallFailure(
        .requestTimedOut, "the request has too many compressed records; send this batch again")
    }
    do throws(LogError) {
      let admitted = try await partition.admit(batch, isFromClient: true)
      if isCompressed { await countDecompressed(admitted.payloadBytes) }
      return admitted
    } catch {
      // The defect may have been at the end.
      if isCompressed { await countDecompressed(settings.payloadBytesMaximum) }
      guard case .record(_, _, let defect) = error else { throw CallFailure(error) }
      throw CallFailure(defect)
    }
  }

  /// - Parameter records: the indexes of invalid records.
  fileprivate func refuse(_ position: Position, _ failure: CallFailure, records: [Int] = []) {
    complete(position) {
      $0.errorCode = failure.error
      $0.errorMessage = failure.message
      $0.recordErrors = records.map { index in
        ProduceResponse.Topic.Partition.RecordError { $0.batchIndex = Int32(index) }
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

extension RecordBatch {
  /// Parses the records of a Produce request, and refuses what only the coordinators may write.
  fileprivate init(produced records: ByteBuffer?) throws(CallFailure) {
    guard let records, !records.isEmpty else {
      throw CallFailure(.invalidRecord, "the request has no records for the partition")
    }
    do throws(RecordError) { try self.init(validating: records) } catch { throw CallFailure(error) }
    if header.attributes.isControl {
      throw CallFailure(.invalidRecord, "clients must not send control batches")
    }
    // Without a sequence, the batch would pass the checks for duplicates and for fenced producers.
    if header.producerID >= 0 && header.baseSequence < 0 {
      throw CallFailure(.invalidRecord, "a batch with a producer id needs a sequence")
    }
  }
}

extension CallFailure {
  fileprivate init(_ defect: RecordError) {
    switch defect {
    case .checksumMismatch: self.init(.corruptMessage, defect.description)
    case .decompressedTooLarge:
      self.init(
        .messageTooLarge,
        "\(defect); send smaller batches, or raise max.message.bytes of the topic above their size")
    default: self.init(.invalidRecord, defect.description)
    }
  }
}

import Core
import EventLog
import KafkaProtocol
import Runtime

/// The calls of idempotent and transactional producers.
extension KafkaBroker {
  func initProducerID(_ request: InitProducerIdRequest, _ context: CallContext) async
    -> InitProducerIdResponse
  {
    guard let id = request.transactionalID else {
      if let failure = denial(.cluster, context) {
        return InitProducerIdResponse { $0.errorCode = failure.error }
      }
      let producerID = TransactionCoordinator.newProducerID
      if let account = context.rights.account {
        let assignment = LeaderRequest {
          $0.kind = .assignProducerID
          $0.name = account
          $0.producerID = producerID
        }
        // A producer without a transactional ID has no coordinator to look for, and repeats its request after this error.
        do { try await perform(assignment) } catch {
          return InitProducerIdResponse { $0.errorCode = .coordinatorLoadInProgress }
        }
      }
      return InitProducerIdResponse {
        $0.producerID = producerID
        $0.producerEpoch = 0
      }
    }
    if let error = refusal(transactionalID: id, context) {
      return InitProducerIdResponse { $0.errorCode = error }
    }
    switch await transactions.initProducer(
      request, id: id, user: context.rights.account, on: context.session.id)
    {
    case .success(let producer):
      await context.rights.claim(.transactionalID(id))
      return InitProducerIdResponse {
        $0.producerID = producer.producerID
        $0.producerEpoch = producer.epoch
      }
    case .failure(let failure):
      // Clients know this error in later versions only.
      let isOld = failure.error == .producerFenced && context.version < 4
      return InitProducerIdResponse { $0.errorCode = isOld ? .invalidProducerEpoch : failure.error }
    }
  }

  /// Older versions have one error for all producers with a former epoch.
  private static func error(_ error: KafkaError?, _ context: CallContext) -> KafkaError {
    guard let error else { return .none }
    return error == .producerFenced && context.version < 2 ? .invalidProducerEpoch : error
  }

  func addPartitionsToTransaction(
    _ request: AddPartitionsToTxnRequest, _ context: CallContext
  ) async -> AddPartitionsToTxnResponse {
    var refused: [TopicPartition: KafkaError] = [:]
    var partitions: Set<TopicPartition> = []
    for topic in request.topics {
      let found = self.topic(topic.name, context)
      for index in topic.partitions {
        let key = TopicPartition(topic: topic.name, partition: index)
        partitions.insert(key)
        if case .failure(let failure) = partition(index, of: found) {
          refused[key] = failure.error
        }
      }
    }
    var error: KafkaError = .operationNotAttempted
    if let denied = refusal(transactionalID: request.transactionalID, context) {
      error = denied
      refused = [:]
    } else if refused.isEmpty {
      let failure = await transactions.add(
        partitions, to: request.transactionalID, producerID: request.producerID, epoch: request.producerEpoch,
        .one(context.session.id))
      if failure == nil { await context.rights.claim(.transactionalID(request.transactionalID)) }
      error = Self.error(failure, context)
    }
    return AddPartitionsToTxnResponse {
      $0.topics = request.topics.map { topic in
        AddPartitionsToTxnResponse.Topic {
          $0.name = topic.name
          $0.partitions = topic.partitions.map { partition in
            AddPartitionsToTxnResponse.Topic.Partition {
              $0.partition = partition
              $0.errorCode = refused[TopicPartition(topic: topic.name, partition: partition)] ?? error
            }
          }
        }
      }
    }
  }

  func addOffsetsToTransaction(
    _ request: AddOffsetsToTxnRequest, _ context: CallContext
  ) async -> AddOffsetsToTxnResponse {
    if let error = refusal(transactionalID: request.transactionalID, context)
      ?? refusal(request.groupID, context)
    {
      return AddOffsetsToTxnResponse { $0.errorCode = error }
    }
    let failure = await transactions.add(
      [offsetsPartition(of: request.groupID)], to: request.transactionalID, producerID: request.producerID,
      epoch: request.producerEpoch, .one(context.session.id))
    return AddOffsetsToTxnResponse { $0.errorCode = Self.error(failure, context) }
  }

  /// In version 2 of the transaction protocol, the first write to a partition adds it to the transaction. Nil on success.
  func addImplicitly(
    _ partitions: Set<TopicPartition>, to id: String, producerID: Int64, epoch: Int16, _ context: CallContext
  ) async -> KafkaError? {
    let error = await transactions.add(partitions, to: id, producerID: producerID, epoch: epoch, .two)
    if error == nil { await context.rights.claim(.transactionalID(id)) }
    return error == .producerFenced ? .invalidProducerEpoch : error
  }

  private func offsetsPartition(of group: String) -> TopicPartition {
    let id = groups.storage.partition(of: group).id
    return TopicPartition(topic: id.topic.text, partition: Int32(id.index))
  }

  func commitOffsetsInTransaction(
    _ request: TxnOffsetCommitRequest, _ context: CallContext
  ) async -> TxnOffsetCommitResponse {
    var error =
      refusal(transactionalID: request.transactionalID, context) ?? refusal(request.groupID, context) ?? .none
    if error == .none && !request.topics.allSatisfy({ allows(.topic($0.name), context) }) {
      error = .topicAuthorizationFailed
    }
    if error == .none && (request.generationID >= 0 || !request.memberID.isEmpty) {
      error = groups.validateCommit(
        request.groupID, memberID: request.memberID, instanceID: request.groupInstanceID,
        generation: request.generationID, request.topics.partitions)
    }
    if error == .none && context.version >= 5 {
      error =
        await addImplicitly(
          [offsetsPartition(of: request.groupID)], to: request.transactionalID,
          producerID: request.producerID,
          epoch: request.producerEpoch, context) ?? .none
      if error == .concurrentTransactions { error = .coordinatorLoadInProgress }
    }
    let outcome = await commit(request.topics, of: request.groupID, unless: error, context) { commits in
      await groups.commit(
        commits, of: request.groupID, user: context.rights.account, producerID: request.producerID,
        producerEpoch: request.producerEpoch
      ) { partition, batch in
        await transactions.append(
          batch, to: partition, of: request.transactionalID, producerID: request.producerID,
          epoch: request.producerEpoch, on: context.session.id)
      }
    }
    return TxnOffsetCommitResponse {
      $0.topics = request.topics.map { topic in
        TxnOffsetCommitResponse.Topic {
          $0.name = topic.name
          $0.partitions = topic.partitions.map { partition in
            TxnOffsetCommitResponse.Topic.Partition {
              $0.partition = partition.partition
              $0.errorCode = outcome.error(of: partition.partition, in: topic.name)
            }
          }
        }
      }
    }
  }

  func endTransaction(_ request: EndTxnRequest, _ context: CallContext) async -> EndTxnResponse {
    if let error = refusal(transactionalID: request.transactionalID, context) {
      return EndTxnResponse { $0.errorCode = error }
    }
    let result = await transactions.end(
      request.transactionalID, producerID: request.producerID, epoch: request.producerEpoch,
      committing: request.committed, context.version >= 5 ? .two : .one(context.session.id))
    switch result {
    case .success(let next): return EndTxnResponse { ($0.producerID, $0.producerEpoch) = next }
    case .failure(let failure): return EndTxnResponse { $0.errorCode = Self.error(failure.error, context) }
    }
  }

  // MARK: Administration

  func listTransactions(_ request: ListTransactionsRequest, _ context: CallContext)
    -> ListTransactionsResponse
  {
    if transactions.failure != nil {
      return ListTransactionsResponse { $0.errorCode = .coordinatorNotAvailable }
    }
    if let error = listRefusal(of: LogResource.transactionalID, context) {
      return ListTransactionsResponse { $0.errorCode = error }
    }
    let now = time.wall.milliseconds
    let names = Set(ProducerTransaction.Status.allCases.map(\.name))
    let states = Set(request.stateFilters)
    let producers = Set(request.producerIDFilters)
    return ListTransactionsResponse {
      $0.unknownStateFilters = request.stateFilters.filter { !names.contains($0) }
      $0.transactions = transactions.descriptions().filter { transaction in
        allows(.transactionalID(transaction.id), context)
          && (states.isEmpty || states.contains(transaction.status.name))
          && (producers.isEmpty || producers.contains(transaction.producerID))
          && (request.durationFilter < 0
            || transaction.startedAt >= 0 && now - transaction.startedAt >= request.durationFilter)
      }.map { transaction in
        ListTransactionsResponse.Transaction {
          $0.transactionalID = transaction.id
          $0.producerID = transaction.producerID
          $0.state = transaction.status.name
        }
      }
    }
  }

  func describeTransactions(
    _ request: DescribeTransactionsRequest, _ context: CallContext
  ) -> DescribeTransactionsResponse {
    let known = Dictionary(uniqueKeysWithValues: transactions.descriptions().map { ($0.id, $0) })
    return DescribeTransactionsResponse {
      $0.transactions = request.transactionalIDs.map { id in
        DescribeTransactionsResponse.Transaction {
          $0.transactionalID = id
          if let error = refusal(transactionalID: id, context) {
            $0.errorCode = error
            return
          }
          guard let transaction = known[id] else {
            $0.errorCode = .transactionalIDNotFound
            return
          }
          $0.state = transaction.status.name
          $0.timeoutMs = transaction.timeoutMs
          $0.startTimeMs = transaction.startedAt
          $0.producerID = transaction.producerID
          $0.producerEpoch = transaction.epoch
          $0.topics = Dictionary(grouping: transaction.partitions, by: \.topic).map { topic, partitions in
            DescribeTransactionsResponse.Transaction.Topic {
              $0.name = topic
              $0.partitions = partitions.map(\.partition).sorted()
            }
          }
        }
      }
    }
  }

  /// A response lists no further partitions after this many producers. Clients ask for the remaining ones again.
  private static let describedProducersMaximum = 100_000

  func describeProducers(_ request: DescribeProducersRequest, _ context: CallContext)
    -> DescribeProducersResponse
  {
    var described = 0
    return DescribeProducersResponse {
      $0.topics = request.topics.map { requested in
        let topic = self.topic(requested.name, context)
        return DescribeProducersResponse.Topic {
          $0.name = requested.name
          $0.partitions = requested.partitions.map { index in
            DescribeProducersResponse.Topic.Partition {
              $0.partition = index
              switch partition(index, of: topic) {
              case .failure(let failure):
                $0.errorCode = failure.error
                $0.errorMessage = failure.message
              case .success where described >= Self.describedProducersMaximum:
                $0.errorCode = .requestTimedOut
                $0.errorMessage = "the response has too many producers; ask for fewer partitions"
              case .success(let partition):
                let producers = partition.producers
                described += producers.count
                $0.activeProducers = producers.map { producer in
                  DescribeProducersResponse.Topic.Partition.ActiveProducer {
                    $0.producerID = producer.producerID
                    $0.producerEpoch = Int32(producer.epoch)
                    $0.lastSequence = producer.lastSequence
                    $0.lastTimestamp = producer.timestamp
                    $0.currentTransactionStartOffset = producer.currentTransactionFirstOffset
                  }
                }
              }
            }
          }
        }
      }
    }
  }
}

import Core
import Declarations
import EventFields
import EventLog
import Observability
import Projections
public import Publishing
import Runtime

extension DeclaredProjection {
  /// True if the tables of a revision may decide requests now. No node decides by a revision after the activation of
  /// its successor.
  func decides(by revision: Revision) -> Bool {
    if revision.guardedFrom == nil { return context.log.acceptsAppends }
    guard ownsAnyPartition, context.knowsAllDeclarations,
      let entry = context.history.withLock({ $0.entries[name] })
    else {
      return false
    }
    // A guard must not decide on rows from erased events. A guard of the erased topic is swapped in the same step as the erasure.
    let hasErasedRows = revision.number < entry.erasedBefore && entry.latest.event.erasureID == 0
    return !entry.isDropped && entry.activated == revision.number && !hasErasedRows
  }
}

extension Revision {
  /// The partitions of the guarded topic; empty if there is no such topic.
  func guardedPartitions(in log: EventLog) throws -> [Partition] {
    try guardedFrom == nil || deletedTopic(in: log) != nil ? [] : log.topic(topics[0]).partitions
  }

  /// The sum of the ends of the guarded topic; nil if there is no such topic.
  func guardedEnd(in log: EventLog) throws -> Int64? {
    let partitions = try guardedPartitions(in: log)
    return partitions.isEmpty ? nil : partitions.sumOfEnds
  }

  /// The positions after the events that the guard has accepted; empty if there are none.
  func acceptedEnd(in log: EventLog) throws -> Positions {
    guard let guardedFrom else { return [:] }
    let accepted = zip(try partitions(in: log), guardedFrom).filter { $0.nextOffset.value > $1 }
    return Positions(
      accepted.map { partition, _ in (partition.id, partition.nextOffset.value) }, uniquingKeysWith: max)
  }
}

extension [Partition] {
  var sumOfEnds: Int64 { reduce(0) { $0 + $1.nextOffset.value } }
}

extension DeclaredContext {
  /// False while the log has a declaration, an activation or a drop that this node has not read, as after an election.
  var knowsAllDeclarations: Bool {
    // The topic is created with its first event.
    let end = (try? log.partition(DeclarationHistory.partition).nextOffset) ?? .zero
    return history.withLock { $0.next } == end
  }
}

extension DeclarationRegistry {
  /// The partition whose owner decides a request; nil if the leader takes the request.
  public func guardedPartition(of request: AppendRequest) -> Int? {
    guard context.settings.ownership != nil, let key = request.events.first?.key,
      let topic = try? context.log.topic(TopicName(request.topic)),
      topic.settings.guardedBy == request.projection
    else { return nil }
    return KeyPartitioning.index(of: key, partitions: topic.partitions.count)
  }

  /// Decides a request on its owner. Returns nil if nothing was done and the request should be sent again, and throws if the outcome
  /// is unknown.
  public func append(_ request: AppendRequest) async throws -> AppendRequest.Outcome? {
    do {
      let name = try TopicName(request.topic)
      if context.isWrittenByNode(name) {
        throw AppendRequest.Refusal(.invalid, "only the node appends to the topic \(name)")
      }
      if context.log.externalTopic(name) != nil {
        throw AppendRequest.Refusal(
          .invalid, "the topic \(name) belongs to another program; produce the events in Kafka")
      }
      guard let projection = ProjectionName(request.projection).flatMap({ self[$0] }) else { return nil }
      return try await projection.append(request, to: name, isOfNode: false)
    } catch let refusal as AppendRequest.Refusal {
      return .refused(refusal)
    }
  }
}

extension DeclaredProjection {
  /// Queues a request for the next round, and waits for the outcome. It throws a refusal that needs no round.
  ///
  /// - Parameter isOfNode: true for the event of a timer or a call.
  func append(_ request: AppendRequest, to topicName: TopicName, isOfNode: Bool) async throws -> AppendRequest
    .Outcome?
  {
    let topic = try context.log.topic(topicName)
    let partition = try request.partition(in: topic)
    if topic.settings.guardedBy == name.text {
      guard owns(partition.index) else { return nil }
    } else {
      // Only the leader appends to such a topic, and it needs the receipts of all earlier appends.
      guard context.log.acceptsAppends, (try? await ProjectionSpreader(projection: self).takeBack()) != nil
      else {
        return nil
      }
    }
    let (failure, salt) = state.withLock { ($0.live.failure, $0.entry.latest.event.receiptSalt) }
    if failure is ProjectionFailure || failure is DeclaredProjectionError {
      throw AppendRequest.Refusal(.stopped, "the projection \(name) has stopped")
    }
    let bytes = try request.bytes(within: topic.settings)
    let share = Double(RecordBatchHeader.byteCount + bytes) / Double(topic.settings.batchBytesMaximum)
    let span = Span.beginCommit(to: partition, through: name, under: Provenance.current.trace)
    defer { span.end() }
    let result = await suspend {
      appends.add(
        PendingAppend(
          request, isOfNode: isOfNode, receipt: Receipt(of: request, salt: salt),
          partition: partition,
          bytes: bytes, share: share, trace: span.context, waiter: $0))
      if context.settings.ownership != nil { declineForeignAppends() }
    }
    switch result {
    case .success(.refused(let refusal)): span.add(["varve.refusal": .string(refusal.code.rawValue)])
    case .success: break
    case .failure: span.fail("unavailable")
    }
    return try result.get()
  }
}

extension AppendRequest {
  fileprivate func partition(in topic: Topic) throws(Refusal) -> PartitionID {
    let indexes = events.map { KeyPartitioning.index(of: $0.key, partitions: topic.partitions.count) }
    guard let first = indexes.first, indexes.allSatisfy({ $0 == first }) else {
      throw Refusal(
        .invalid, "the keys belong to different partitions of \(topic.name); send a request for each key")
    }
    return PartitionID(topic.name, first)
  }

  /// A request that the log would refuse must not take the other requests of its batch with it.
  fileprivate func bytes(within settings: TopicSettings) throws(Refusal) -> Int {
    let sizes = events.map { event -> Int in
      let headers = (event.type.map { 256 + $0.utf8.count } ?? 0) + (caller?.name.utf8.count ?? 0)
      // The room for a trace is always counted, so that sampling cannot decide whether an event fits.
      return 192 + 16 + TraceParent.byteCount + event.key.count + (event.value?.count ?? 0) + headers
    }

    if let index = sizes.firstIndex(where: { $0 > settings.recordBytesMaximum }) {
      throw Refusal(
        .tooLarge, "an event with its headers has at most \(settings.recordBytesMaximum) bytes", event: index)
    }
    let bytes = sizes.reduce(0, +)
    if RecordBatchHeader.byteCount + bytes > settings.batchBytesMaximum / 2 {
      throw Refusal(.tooLarge, "the events of a request have at most \(settings.batchBytesMaximum / 2) bytes")
    }
    return bytes
  }
}

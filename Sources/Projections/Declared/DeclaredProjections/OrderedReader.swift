import Core
import EventLog
import Projections
import Protobuf
import Publishing
import Runtime

/// A reader of all partitions of a projection, in the one order that every node and every replay follows.
///
/// The order is a topic of steps such as "orders-2 up to offset 37". A reader that reaches its end extends it if its node leads, and
/// waits otherwise. Steps name absolute offsets, so reading one again after a restart does no harm.
final class OrderedReader {
  private typealias EventsOrdered = Varve_Declarations_V1_EventsOrdered
  private typealias Step = (partition: PartitionID, end: Int64)

  /// The first offsets of transactions, by their producers.
  typealias OpenTransactions = [PartitionID: [Int64: Int64]]

  struct Piece {
    let partition: PartitionID
    /// Nil if the offsets have no events for readers.
    let batch: RecordBatch?
    let offsets: Range<Int64>
  }

  /// The limits of one merge, whose batches stay in memory until they are decoded.
  private static let mergedBatchesMaximum = 4096
  private static let mergedBytesMaximum = 4 << 20
  /// The memory for the read buffers of all partitions.
  private static let bufferBytes = 16 << 20

  private(set) var positions: Positions
  /// The offset of the first record of the order that may have steps left.
  private(set) var orderOffset: Int64
  /// The positions at which a replay ends. Such a reader never writes.
  var limits: Positions?
  /// The transactions that a replay leaves out, because they were not committed at its moment.
  var openTransactions: OpenTransactions = [:]
  /// The partitions whose next events, beyond their limits, precede an event that was read. A replay cannot be continued with them.
  private(set) var overtaken: Set<PartitionID> = []
  let transactions: TransactionIndex
  let external: ExternalReader
  /// The records that are read as if they were erased.
  var erased: [PartitionID: RecordErasure.Predicate] = [:]
  /// The topics of which the tables need every event. The leader may have compacted such a topic while this node was away.
  var historyTopics: Set<TopicName> = []
  /// Nil for temporary tables.
  var tombstoneWindows: TombstoneWindows?

  /// The partitions that this node reads as their owner; nil if it reads all.
  var claim: Claim? {
    didSet { transactions.claim = claim }
  }
  /// The end of the group of transactions that is being read.
  private var groupEnd: Positions?
  /// The change topics of which a commit is being read, each with the end of that commit once its last batch has been seen.
  private var commitEnds: Positions = [:]
  /// The partitions of the steps that the limits have cut short.
  private var limited: Set<PartitionID> = []
  private let revision: Revision
  private let isOrderFree: Bool
  let log: EventLog
  private var steps: ArraySlice<Step> = []
  private var nextOrderOffset: Int64
  private var queues: [PartitionID: BatchQueue] = [:]

  init(
    _ revision: Revision, isOrderFree: Bool, in log: EventLog, from positions: Positions, orderOffset: Int64
  ) {
    self.revision = revision
    self.isOrderFree = isOrderFree
    self.log = log
    self.positions = positions
    self.orderOffset = orderOffset
    nextOrderOffset = orderOffset
    transactions = TransactionIndex(revision, in: log, from: positions)
    external = ExternalReader(revision, in: log)
  }

  var isWithinTransaction: Bool { groupEnd != nil || !commitEnds.isEmpty }

  /// The next piece, which the caller passes with `advance`; nil if there is none now.
  ///
  /// - Parameter mayWait: false if the caller has events already, which should not wait for a sync or for another node.
  func peek(mayWait: Bool) async throws -> Piece? {
    while true {
      guard let (id, stepEnd) = steps.first else {
        if limited.isEmpty { orderOffset = nextOrderOffset }
        guard try await findSteps(mayWait: mayWait) else { return nil }
        continue
      }
      let position = positions[id, default: 0]
      let end = min(stepEnd, limits?[id, default: 0] ?? .max)
      if position >= end {
        if position < stepEnd { limited.insert(id) }
        steps.removeFirst()
        continue
      }
      if let topic = external.topic(id.topic) { return try await peek(at: position..<end, of: id, in: topic) }
      let queue = try queue(of: id, from: position)
      let stable = queue.partition.lastStableOffset.value
      // A follower may get the order before the events.
      if stable <= position {
        if !log.acceptsAppends || queue.partition.nextOffset.value >= end { return nil }
        throw DeclaredProjectionError(
          loss: "\(id) has lost the events from offset \(stable) on", in: revision.name)
      }
      guard let batch = try await queue.batch(at: 0) else {
        try requireAccepted(LogOffset(position)..<LogOffset(stable), in: queue.partition)
        commitEnds[id] = nil
        return Piece(partition: id, batch: nil, offsets: position..<min(end, stable))
      }
      if let gap = batch.gap(from: LogOffset(position)) { try requireAccepted(gap, in: queue.partition) }
      try requireUncompacted(batch.header, from: position, in: queue.partition)
      let isOpen = batch.header.baseOffset >= openTransactions[id]?[batch.header.producerID] ?? .max
      let isHidden = isOpen || !queue.hasEvents(batch)
      if limits == nil && !isHidden && batch.header.attributes.isTransactional {
        guard try await extend(&groupEnd, over: batch, of: id, from: positions) else { return nil }
      }
      if limits == nil && queue.hasChanges {
        if try batch.leavesCommitOpen() {
          commitEnds[id] = .max
        } else if commitEnds[id] != nil {
          commitEnds[id] = batch.header.nextOffset
        }
      }
      return Piece(
        partition: id, batch: isHidden ? nil : batch,
        offsets: position..<min(end, stable, batch.header.nextOffset))
    }
  }

  /// Offsets without records are no loss here: Kafka's client hides markers and aborted transactions, and reports deleted records.
  private func peek(at offsets: Range<Int64>, of id: PartitionID, in topic: any ExternalTopic) async throws
    -> Piece
  {
    func lacksOffsets(_ metadata: ExternalTopicMetadata) -> Bool {
      metadata.extents.dropFirst(id.index).first?.end.value ?? 0 < offsets.upperBound
    }
    // The node that has written the order may have seen a later end.
    if try lacksOffsets(topic.metadata()), try await lacksOffsets(topic.refresh()) {
      throw DeclaredProjectionError(
        loss: "\(id) has lost events before offset \(offsets.upperBound)", in: revision.name)
    }
    let batch = try await queue(of: id, from: offsets.lowerBound).batch(at: 0, before: offsets.upperBound)
    if batch?.header.lacksRecords(from: offsets.lowerBound) ?? true {
      try tombstoneWindows?.requireOpen(atGapAfter: offsets.lowerBound, of: id, topic.metadata().settings)
    }
    return Piece(
      partition: id, batch: batch, offsets: offsets.clamped(to: 0..<(batch?.header.nextOffset ?? .max)))
  }

  func advance(_ partition: PartitionID, to position: Int64) {
    if external.topic(partition.topic) != nil, let batch = queues[partition]?.batches.first {
      external.pass(batch, of: partition, to: position)
    }
    positions[partition] = position
    queues[partition]?.remove(before: position)
    if let end = commitEnds[partition], position >= end { commitEnds[partition] = nil }
    if !limited.isEmpty { overtaken = limited }
    if let groupEnd, positions.reaches(groupEnd) { self.groupEnd = nil }
  }

  /// Passes events without reading them.
  func skip(_ partition: PartitionID, to position: Int64) {
    positions[partition] = position
    queues[partition] = nil
  }

  /// Moves the end of a group beyond a batch of a transaction; false if the batch has to wait for an open transaction.
  private func extend(
    _ end: inout Positions?, over batch: RecordBatch, of id: PartitionID, from cut: Positions
  )
    async throws -> Bool
  {
    if batch.header.nextOffset <= end?[id] ?? 0 { return true }
    transactions.start = positions
    let found = try await transactions.endOfGroup(
      at: batch.header.lastOffset, of: id, from: cut.merging(end ?? [:], uniquingKeysWith: max))
    end = found ?? end
    return found != nil
  }

  private func requireAccepted(_ gap: Range<LogOffset>, in partition: any SourcePartition) throws {
    if partition.settings.cleanup.compacts
      || gap.upperBound.value <= revision.acceptedEnds[partition.id, default: 0]
    {
      return
    }
    throw DeclaredProjectionError(loss: EventLoss.gap(partition.id, gap).description, in: revision.name)
  }

  private func requireUncompacted(
    _ header: RecordBatchHeader, from position: Int64, in partition: any SourcePartition
  )
    throws
  {
    let id = partition.id
    let start = max(position, revision.acceptedEnds[partition.id, default: 0])
    guard start < header.nextOffset, header.lacksRecords(from: start), historyTopics.contains(id.topic),
      partition.settings.cleanup.compacts
    else { return }
    let end = header.lacksRecords(from: header.baseOffset) ? header.nextOffset : header.baseOffset
    var error = DeclaredProjectionError(
      loss: "compaction has removed events of \(id) before offset \(end)", in: revision.name)
    error.compactedEnd = ConsistencyToken(id, next: LogOffset(end))
    throw error
  }

  private func queue(of id: PartitionID, from position: Int64) throws -> BatchQueue {
    if let queue = queues[id] { return queue }
    if external.topic(id.topic) != nil, let partition = try log.sourcePartition(id) as? ExternalPartition {
      var next = position
      let queue = BatchQueue(partition) { [unowned self] end in
        next = max(next, positions[id, default: 0])
        guard next < end, let batch = try await external.batch(of: partition, in: next..<end, positions)
        else { return nil }
        next = batch.header.nextOffset
        return batch
      }
      queues[id] = queue
      return queue
    }
    var options = BatchReader.Options()
    options.controlBatches = true
    options.blockBytes = max(4096, min(options.blockBytes, Self.bufferBytes / max(1, positions.count)))
    let partition = try log.partition(id)
    do throws(LogError) {
      var subscription = try partition.subscription(from: LogOffset(position), options: options)
      let queue = BatchQueue(partition) { _ in try await subscription.nextIfAny() }
      queue.isErased = erased[id]
      queues[id] = queue
      return queue
    } catch {
      guard case .offsetOutOfRange = error else { throw error }
      throw DeclaredProjectionError(loss: error.description, in: revision.name)
    }
  }

  // MARK: The order

  /// Returns false if there is nothing more to read now.
  private func findSteps(mayWait: Bool) async throws -> Bool {
    if let limits, positions.reaches(limits) { return false }
    try await external.check(positions)
    if !isOrderFree, try await readOrder() { return true }
    if let limits {
      // The plan of a revision with other topics has no order yet.
      if !isOrderFree && limits.count > 1 && !log.hasTopic(revision.orderTopic) {
        steps = try await merge(upTo: limits)[...]
        if !steps.isEmpty { return true }
      }
      // A free order is replayed differently on purpose, so that a verification shows handlers that depend on the order.
      steps = limits.sorted { $0.key > $1.key }.map { ($0.key, $0.value) }[...]
      return true
    }
    let ends = try revision.ends(in: log).filter { claim?.includes($0.key) ?? true }
    if positions.reaches(ends) { return false }
    if isOrderFree {
      steps = try await merge(upTo: ends)[...]
      return !steps.isEmpty
    } else if !mayWait {
      return false
    } else if ends.count == 1 && external.isEmpty {
      // One partition needs no written order, as long as its events were there before a second partition was.
      if !log.acceptsAppends {
        do { try await log.confirmSettings() } catch {
          if error == .notLeader { return false }
          throw error
        }
      }
      if try revision.partitions(in: log).count == 1 { steps = ends.map { ($0.key, $0.value) }[...] }
    } else {
      // The leader begins the order, and shares it before it gives the projection to another node.
      let isShared = (try? log.partition(PartitionID(revision.orderTopic, 0)).isWrittenByAllNodes) == true
      guard log.acceptsAppends || claim != nil && isShared && nextOrderOffset > 0 else { return false }
      return try await extendOrder(upTo: ends)
    }
    return true
  }

  private func readOrder() async throws -> Bool {
    guard log.hasTopic(revision.orderTopic) || nextOrderOffset > 0 else { return false }
    let queue = try queue(of: PartitionID(revision.orderTopic, 0), from: nextOrderOffset)
    guard let batch = try await queue.batch(at: 0) else { return false }
    if let gap = batch.gap(from: LogOffset(nextOrderOffset)) { try requireAccepted(gap, in: queue.partition) }
    steps = try batch.records().flatMap { stored -> [Step] in
      guard let event = try EventsOrdered(stored.record),
        event.steps.allSatisfy({
          $0.source < revision.topics.count && $0.partition < PartitionID.partitionsMaximum
        })
      else {
        throw DeclaredProjectionError(
          loss: "\(revision.orderTopic) is malformed at offset \(stored.offset)", in: revision.name)
      }
      return event.steps.map {
        (PartitionID(revision.topics[Int($0.source)], Int($0.partition)), $0.endOffset)
      }
    }[...]
    nextOrderOffset = batch.header.nextOffset
    queue.remove(before: nextOrderOffset)
    return true
  }

  /// Returns false if all events wait for open transactions.
  private func extendOrder(upTo ends: Positions) async throws -> Bool {
    if !log.hasTopic(revision.orderTopic) { try await log.addTopic(revision.orderTopic, TopicSettings()) }
    let order = try log.partition(PartitionID(revision.orderTopic, 0))
    let new: [Step]
    if nextOrderOffset == 0, external.isEmpty, revision.start.count == 1,
      let first = revision.start.keys.first
    {
      // The topic has grown. Any node may have applied all that its first partition has.
      try await log.partition(first).sync()
      new = [(first, try log.partition(first).lastStableOffset.value)]
    } else if !external.isEmpty && revision.topics.count > 1 {
      // An event must not overtake an earlier one merely because the end of its topic was seen first.
      try await revision.refreshSources(in: log)
      new = try await merge(upTo: revision.ends(in: log))
    } else {
      new = try await merge(upTo: ends)
    }
    if new.isEmpty { return false }
    var event = EventsOrdered()
    event.steps = new.map { partition, end in
      var step = Varve_Declarations_V1_Step()
      step.source = UInt32(revision.topics.prefix { $0 != partition.topic }.count)
      step.partition = UInt32(partition.index)
      step.endOffset = end
      return step
    }
    do {
      try await order.append(
        [try event.record(of: revision.name)], AppendOptions(expectedNext: LogOffset(nextOrderOffset)))
    } catch let error as LogError where claim != nil && order.isLostByOwner(after: error) {
      throw OwnershipLost()
    } catch LogError.conflict {
      // The tables in use and a rebuild share the order, and the other one was first.
      try await order.sync()
    }
    return true
  }

  /// Orders the next batches by the times of their first records. A group of transactions is completed before any other batch.
  private func merge(upTo ends: Positions) async throws -> [Step] {
    var heads: [(queue: BatchQueue, index: Int, batch: RecordBatch?, end: Int64)] = []
    for (id, end) in ends.sorted(by: { $0.key < $1.key }) where positions[id, default: 0] < end {
      let queue = try queue(of: id, from: positions[id, default: 0])
      let batch = try await queue.batch(at: 0, before: end)
      heads.append((queue, 0, batch, end))
    }
    func time(_ index: Int) -> Int64 {
      guard let header = heads[index].batch?.header else { return .min }
      return header.attributes.isLogAppendTime ? header.maxTimestamp : header.baseTimestamp
    }
    var merged: [Step] = []
    var bytes: Int = 0
    var cut = positions
    var groupEnd = groupEnd
    func isDue(_ index: Int) -> Bool {
      guard let groupEnd else { return true }
      let id = heads[index].queue.partition.id
      return cut[id, default: 0] < groupEnd[id, default: 0]
    }
    for _ in 0..<Self.mergedBatchesMaximum {
      guard bytes < Self.mergedBytesMaximum,
        let oldest = heads.indices.filter(isDue).min(by: { time($0) < time($1) })
      else { break }
      let head = heads[oldest]
      if let batch = head.batch, batch.header.attributes.isTransactional, head.queue.hasEvents(batch),
        try await !extend(&groupEnd, over: batch, of: head.queue.partition.id, from: cut)
      {
        heads.remove(at: oldest)
        continue
      }
      let id = head.queue.partition.id
      let end = min(head.end, head.batch?.header.nextOffset ?? .max)
      if merged.last?.partition == id { merged.removeLast() }
      merged.append((id, end))
      cut[id] = end
      if groupEnd.map(cut.reaches) == true { groupEnd = nil }
      bytes += head.batch?.bytes.count ?? 0
      if end == head.end {
        heads.remove(at: oldest)
      } else {
        let batch = try await head.queue.batch(at: head.index + 1, before: head.end)
        heads[oldest] = (head.queue, head.index + 1, batch, head.end)
      }
    }
    for (id, end) in (groupEnd ?? [:]).sorted(by: { $0.key < $1.key }) where cut[id, default: 0] < end {
      merged.append((id, end))
    }
    return merged
  }
}

/// The batches of a partition that were read and not yet passed.
private final class BatchQueue {
  let partition: any SourcePartition
  let hasChanges: Bool
  var isErased: RecordErasure.Predicate?
  private let next: (_ end: Int64) async throws -> RecordBatch?
  private(set) var batches: ArraySlice<RecordBatch> = []

  init(_ partition: any SourcePartition, next: @escaping (Int64) async throws -> RecordBatch?) {
    self.partition = partition
    self.next = next
    hasChanges = partition.settings.changeSources != nil
  }

  /// - Parameter end: the offset up to which the records of an external topic are waited for.
  func batch(at index: Int, before end: Int64 = .max) async throws -> RecordBatch? {
    while batches.count <= index {
      guard let batch = try await next(end) else { return nil }
      do throws(RecordError) {
        if let isErased { batches.append(try batch.erasing(where: isErased)) } else { batches.append(batch) }
      } catch {
        throw LogError.record(partition.id, LogOffset(batch.header.baseOffset), error)
      }
    }
    return batches[batches.startIndex + index]
  }

  func hasEvents(_ batch: RecordBatch) -> Bool {
    !batch.header.attributes.isControl && !partition.isAborted(batch.header)
  }

  func remove(before offset: Int64) {
    batches = batches.drop { $0.header.nextOffset <= offset }
    if batches.isEmpty { batches = [] }
  }
}

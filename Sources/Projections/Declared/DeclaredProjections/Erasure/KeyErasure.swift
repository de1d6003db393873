public import Core
import Database
import Declarations
public import EventLog
public import Projections
import Protobuf
import Publishing
import Runtime

/// A request to erase the events that some keys have now, on the leader. `ErasureWorker` takes over once the erasure is proposed.
public struct KeyErasure: Sendable {
  public static let keysMaximum = 1000
  /// The number of events that a plan lists.
  private static let listedMaximum = 100
  /// The number of the latest requests whose retries are refused.
  private static let receiptsMaximum = 10_000

  public private(set) var events = 0
  public private(set) var firstEvents: [(partition: Int, offset: Int64)] = []
  /// The projections that get new tables, also those that read the changes or dead letters of others.
  public private(set) var projections: [ProjectionName] = []
  /// The index of the first step of the earlier erasures, if these cover all events of the keys.
  public private(set) var earlierStep: Int?

  private let registry: DeclarationRegistry
  private let topic: Topic
  private var step: ErasureStep
  private var context: DeclaredContext { registry.context }

  public init(of keys: [ByteBuffer], in name: TopicName, _ registry: DeclarationRegistry) async throws {
    if registry.context.isWrittenByNode(name) {
      throw DeclaredProjectionError(
        "only the node writes the topic \(name), so no key can be erased there",
        hint:
          "erase the key in the topic that has the events; docs/operating/history.md covers the node's own data"
      )
    }
    try await registry.refresh()
    try await registry.context.awaitErasures(in: [name])
    let topic = try registry.context.log.topic(name)
    for partition in topic.partitions { try await partition.sync() }
    self.registry = registry
    self.topic = topic
    step = ErasureStep(erasingIn: [topic])
    step.keyDigests = keys.map { ErasedRecords.digest(of: $0, in: topic.id) }
    try findEarlierSteps(of: keys, besides: try await countEvents(of: Set(keys)))
    if earlierStep == nil { projections = registry.affected(by: name).filter { registry[$0] != nil } }
  }

  /// Returns the keys that have events.
  private mutating func countEvents(of keys: Set<ByteBuffer>) async throws -> Set<ByteBuffer> {
    var found = Set<ByteBuffer>()
    for partition in topic.partitions {
      let end = step.end(of: partition.id.index, in: topic)
      var subscription = try partition.subscription(from: partition.extent().first)
      while let batch = try await subscription.nextIfAny(), batch.header.baseOffset < end {
        try Task.checkCancellation()
        found.formUnion(try countEvents(of: keys, in: batch, of: partition.id.index))
      }
    }
    step.receiptIds = step.receiptIds.suffix(Self.receiptsMaximum)
    return found
  }

  private mutating func countEvents(of keys: Set<ByteBuffer>, in batch: RecordBatch, of partition: Int) throws
    -> Set<ByteBuffer>
  {
    var found = Set<ByteBuffer>()
    let oldest = context.time.wall.milliseconds - EngineTables.replyRetentionMilliseconds
    let payload = try batch.payload()
    var records = RecordIterator(batch.header, payload: payload.readable)
    while let record = try records.next() {
      guard let bytes = record.key, case let key = ByteBuffer(copying: bytes), keys.contains(key) else {
        continue
      }
      found.insert(key)
      events += 1
      if let receipt = Receipt(in: record), receipt.id != step.receiptIds.last, record.timestamp > oldest {
        step.receiptIds.append(receipt.id)
      }
      if events <= Self.listedMaximum { firstEvents.append((partition, record.offset)) }
    }
    if step.receiptIds.count > 2 * Self.receiptsMaximum { step.receiptIds.removeFirst(Self.receiptsMaximum) }
    return found
  }

  /// Throws if a key has never had events, since it may be mistyped.
  private mutating func findEarlierSteps(of keys: [ByteBuffer], besides found: Set<ByteBuffer>) throws {
    // Otherwise tables may have rows from events that retention or compaction has removed.
    let isWhole =
      !topic.settings.cleanup.compacts && topic.partitions.allSatisfy { $0.extent().first == .zero }
    var earlier: [ByteBuffer: Int] = [:]
    for (index, old) in registry.history.erasures.enumerated()
    where old.step == 0 && (isWhole || old.topics == step.topics) {
      for digest in old.keyDigests { earlier[digest] = index }
    }
    let steps = step.keyDigests.map { earlier[$0] }
    if isWhole, let unknown = keys.indices.first(where: { !found.contains(keys[$0]) && steps[$0] == nil }) {
      // The node keeps this error with the job, so the error does not quote the key.
      throw DeclaredProjectionError(
        "no event of \(topic.name) has \(keys.count == 1 ? "this key" : "key \(unknown + 1) of the \(keys.count) keys")",
        hint:
          "an erasure goes by the key of a record, and not by a name in its value; `varve log cat` shows the keys"
      )
    }
    if events == 0 && !steps.contains(nil) { earlierStep = steps.compactMap { $0 }.min() }
  }

  /// The revisions in use that read the topic. Throws if any projection would keep data of the keys.
  private func checkedReaders() async throws -> [Revision] {
    for name in registry.affected(by: topic.name) { try await registry.requireErasable(name) }
    return registry.history.declared.filter { $0.topics.contains(topic.name) }
  }

  /// An open Kafka transaction hides the later events from a candidate, although they are acknowledged.
  private func awaitTransactions(in revision: Revision) async throws {
    let deadline = context.time.monotonic.advanced(by: Failover.waitMaximum)
    for (partition, end) in try revision.partitions(in: context.log).map({ ($0, $0.extent().end) }) {
      while partition.lastStableOffset < end {
        guard context.time.monotonic < deadline else {
          throw DeclaredProjectionError(
            "a Kafka transaction is open in \(partition.id)",
            hint: "nothing was erased; try again once the transaction has ended")
        }
        try await context.time.sleep(for: Failover.retryInterval)
      }
    }
  }

  static func stop(of name: ProjectionName, at failure: ProjectionFailure) -> DeclaredProjectionError {
    DeclaredProjectionError(
      "without these events, a rebuild of \(name) would stop at \(failure)",
      hint: "change the declaration so that it takes that event, or erase that event's key too")
  }

  /// Returns the rows that would change in the projections that read the topic. It changes nothing.
  public func changes() async throws -> [RowChanges] {
    var all: [RowChanges] = []
    for revision in try await checkedReaders() where earlierStep == nil {
      try await awaitTransactions(in: revision)
      // A candidate passes over the accepted events that it rejects.
      var event = revision.event
      event.revision = Int32(clamping: registry.history.nextNumber(of: revision.name))
      let trial = Trial(try Revision(event), beside: registry[revision.name]?.live, without: step, context)
      do {
        all.append(
          try await trial.changes {
            try await ChangeReadersTrial(erasingIn: [topic.name], registry).run(on: $0, of: revision.parse())
          })
      } catch let failure as ProjectionFailure {
        throw Self.stop(of: revision.name, at: failure)
      }
    }
    return all
  }

  /// The reason why the erasure needs consent in any case: no tables in use show what the erasure does to acknowledged rows.
  public var absentGuard: String? {
    let history = registry.history
    let id = topic.id.description
    guard let former = history.formerGuards[id], former.end > 0,
      !history.entries.values.contains(where: { !$0.isDropped && $0.active?.guardedTopicID == id })
    else { return nil }
    return
      "the guard of \(former.revision.name) has accepted events of \(topic.name), but has no tables to compare now"
  }

  /// Has every node build candidates without the events.
  ///
  /// - Parameter acceptsChanges: true to erase even if other rows change that a guard has acknowledged.
  public func propose(by actor: String, acceptsChanges: Bool) async throws {
    if let reason = absentGuard, !acceptsChanges { throw RevisionWithdrawn(reason: reason) }
    for revision in try await checkedReaders() { try await awaitTransactions(in: revision) }
    await registry.changing.lock()
    defer { registry.changing.unlock() }
    _ = try await checkedReaders()
    guard registry.history.proposal == nil, registry.history.hasAllErasureSteps else {
      throw DeclaredProjectionError(
        "another request has begun an erasure meanwhile", hint: "nothing was erased; try again")
    }
    var event = ErasureProposed()
    event.step = step
    event.step.actor = actor
    event.step.projections = registry.readers { $0 == topic.name }.map(\.text)
    let revisions = try registry.rebuilds(for: event.step) {
      $0.erasureID = step.id
      $0.acceptsChanges = acceptsChanges
    }
    try await registry.append([EncodedCommand.record(ByteBuffer("erasure"), event)] + revisions)
  }

  /// The index of the proposed erasure's first step once the step is recorded, or nil until then. Throws if it was withdrawn.
  public func recordedStep() throws(RevisionWithdrawn) -> Int? {
    let history = registry.history
    if history.proposal?.id == step.id { return nil }
    if let index = history.erasures.lastIndex(where: { $0.id == step.id }) { return index }
    if let (id, cause) = history.withdrawnProposal, id == step.id { throw cause }
    throw RevisionWithdrawn(reason: "the erasure was withdrawn", lacksConsent: false)
  }
}

public import CBOR
import Core
public import EventLog
public import Projections

/// A changed row, with what other events say of its table and its transaction.
public struct CapturedChange: Sendable {
  public let table: Varve_Canal_V1_TableDescribed
  /// Nil if reading began within the transaction.
  public let transaction: Varve_Canal_V1_TransactionBegan?
  public let event: Varve_Canal_V1_RowChanged
  public let position: EventPosition

  public init(
    _ event: Varve_Canal_V1_RowChanged, of table: Varve_Canal_V1_TableDescribed,
    in transaction: Varve_Canal_V1_TransactionBegan?, at position: EventPosition
  ) {
    self.event = event
    self.table = table
    self.transaction = transaction
    self.position = position
  }

  /// True for a row that was read from its table, rather than changed.
  public var isRead: Bool { event.destination == .snapshot || transaction?.isSnapshot == true }

  /// The row before the change; nil for an inserted row.
  public func before() throws(CBORError) -> [ColumnValue]? {
    event.before.isEmpty ? nil : try RowImage.values(event.before)
  }

  /// The row after the change; nil for a deleted row.
  public func after() throws(CBORError) -> [ColumnValue]? {
    event.after.isEmpty ? nil : try RowImage.values(event.after)
  }
}

/// The changes in the topic `canal`, each once the read model has it, for a `Consumer` whose position is stored in the log.
public struct CapturedChangeSource: ConsumerSource {
  public enum Purpose: Sendable {
    /// A copy of all changes with their transactions. It begins with the topic, and resumes at the beginning of a transaction, because
    /// the changes refer to it.
    case copy
    /// Effects of changes, which the earlier changes must not have again. A new consumer begins at the end of the topic.
    case effects
  }

  private let readModel: ProjectionService<CaptureProjection>
  private let projection: CaptureProjection
  private let log: EventLog
  private let consumer: ConsumerName
  private let purpose: Purpose

  /// - Parameter readModel: that of `projection`.
  public init(
    _ readModel: ProjectionService<CaptureProjection>, of projection: CaptureProjection, in log: EventLog,
    consumer: ConsumerName, for purpose: Purpose
  ) {
    self.readModel = readModel
    self.projection = projection
    self.log = log
    self.consumer = consumer
    self.purpose = purpose
  }

  private var partition: PartitionID { PartitionID(projection.topic, 0) }
  private var stored: LogOffset? { log.position(of: consumer, in: partition)?.position }

  /// The offset at which reading begins. The end of the topic is stored at once, so that no later change is missed.
  @discardableResult
  public func start() async throws -> LogOffset {
    if let stored { return stored }
    if purpose == .copy { return try await log.start(of: consumer, in: partition) }
    let end = try log.partition(partition).extent().end
    try await log.commit(consumer, partition, position: end)
    return end
  }

  /// Reads earlier changes, without their transactions. The topic must have an event at the end of `offsets`.
  public func read(_ offsets: Range<Int64>, ofTable name: String, _ body: (CapturedChange) -> Void)
    async throws
  {
    var events = try readModel.events(from: ConsistencyToken(partition, next: LogOffset(offsets.lowerBound)))
    while true {
      for event in try await events.next() {
        if event.eventPosition.offset >= offsets.upperBound { return }
        guard case .rowChanged(let changed) = event.event,
          let table = projection.description(of: changed.table),
          table.name == name
        else { continue }
        body(CapturedChange(changed, of: table, in: nil, at: event.eventPosition))
      }
    }
  }

  public func read(_ send: (ConsumerBatch<CapturedChange>) async throws -> Void) async throws {
    var resumeOffset = try await start()
    var events = try readModel.events(from: ConsistencyToken(partition, next: resumeOffset))
    var transaction: Varve_Canal_V1_TransactionBegan?
    while true {
      var changes: [CapturedChange] = []
      for event in try await events.next() {
        switch event.event {
        case .transactionBegan(let began):
          transaction = began
          resumeOffset = LogOffset(event.eventPosition.offset)
        case .rowChanged(let changed):
          // The read model has applied the event, so that it knows the table.
          guard let table = projection.description(of: changed.table) else { break }
          changes.append(CapturedChange(changed, of: table, in: transaction, at: event.eventPosition))
        case .positionReached(let reached) where reached.rows == 0: resumeOffset = event.position.next
        default: break
        }
        if purpose == .effects { resumeOffset = event.position.next }
      }
      // The consumer of a cluster's next leader may have had the effects of later changes already.
      if purpose == .effects && !changes.isEmpty { try await log.passBarrier() }
      let batch = ConsumerBatch(changes) { [resumeOffset] in
        if resumeOffset == stored ?? .zero { return }
        try await log.commit(consumer, partition, position: resumeOffset, durability: .written)
      }
      try await send(batch)
      // A copy stores its position only now and then. On a quiet topic, an outdated one would hold back the limit of history.
      while purpose == .copy, log.hasBaselines(of: partition.topic), stored != resumeOffset,
        try await staysQuiet(at: events.position.next)
      {
        try await send(ConsumerBatch([], commit: batch.commit))
      }
    }
  }

  private func staysQuiet(at end: LogOffset) async throws -> Bool {
    let events = try log.partition(partition)
    guard events.extent().end == end else { return false }
    _ = try await events.subscription(from: end).waitForMore(atMost: .seconds(1))
    return events.extent().end == end
  }
}

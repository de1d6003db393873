public import CBOR
import Core
public import Log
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

/// A stream of the changes in the topic `canal`, for consumers that store their position.
public struct CapturedChangeFeed {
  private let projection: CaptureProjection
  private var events: EventFeed<CaptureEvent>
  private var transaction: Varve_Canal_V1_TransactionBegan?
  /// The offset from which a consumer resumes that has processed everything so far. A transaction is read again from its beginning,
  /// because later changes refer to it.
  public private(set) var resumeOffset: LogOffset
  /// The offset after the last event, for consumers that need no transactions.
  public private(set) var position: LogOffset

  /// - Parameters:
  ///   - readModel: that of `projection`.
  ///   - start: a `resumeOffset`, or zero.
  public init(
    _ readModel: ReplicaService<CaptureProjection>, of projection: CaptureProjection, from start: LogOffset
  ) throws(QueryError) {
    self.projection = projection
    events = try readModel.events(from: ConsistencyToken(PartitionID(projection.topic, 0), next: start))
    resumeOffset = start
    position = start
  }

  /// Waits for events, and returns the changes among them, which may be none.
  public mutating func next() async throws(EngineError) -> [CapturedChange] {
    var changes: [CapturedChange] = []
    for event in try await events.next() {
      position = event.position.next
      switch event.event {
      case .transactionBegan(let began):
        transaction = began
        resumeOffset = LogOffset(event.eventPosition.offset)
      case .rowChanged(let changed):
        // The read model has applied the event, so that it knows the table.
        guard let table = projection.description(of: changed.table) else { continue }
        changes.append(CapturedChange(changed, of: table, in: transaction, at: event.eventPosition))
      case .positionReached(let reached) where reached.rows == 0: resumeOffset = event.position.next
      default: break
      }
    }
    return changes
  }
}

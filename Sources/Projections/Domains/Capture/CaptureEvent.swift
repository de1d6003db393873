public import Projections
public import Protobuf

/// The events of the topic `canal`.
public enum CaptureEvent: DomainEvent {
  case tableDescribed(Varve_Canal_V1_TableDescribed)
  case tableTruncated(Varve_Canal_V1_TableTruncated)
  case tableDropped(Varve_Canal_V1_TableDropped)
  case transactionBegan(Varve_Canal_V1_TransactionBegan)
  case rowChanged(Varve_Canal_V1_RowChanged)
  case tableSnapshotBegan(Varve_Canal_V1_TableSnapshotBegan)
  case tableSnapshotEnded(Varve_Canal_V1_TableSnapshotEnded)
  case positionReached(Varve_Canal_V1_PositionReached)
  case snapshotRequested(Varve_Canal_V1_SnapshotRequested)
  case messageQueued(Varve_Canal_V1_MessageQueued)

  /// All event messages of Schemas/events/canal.proto.
  public static let types = EventTypes(
    .init(Varve_Canal_V1_TableDescribed.self) { CaptureEvent.tableDescribed($0) },
    .init(Varve_Canal_V1_TableTruncated.self) { CaptureEvent.tableTruncated($0) },
    .init(Varve_Canal_V1_TableDropped.self) { CaptureEvent.tableDropped($0) },
    .init(Varve_Canal_V1_TransactionBegan.self) { CaptureEvent.transactionBegan($0) },
    .init(Varve_Canal_V1_RowChanged.self) { CaptureEvent.rowChanged($0) },
    .init(Varve_Canal_V1_TableSnapshotBegan.self) { CaptureEvent.tableSnapshotBegan($0) },
    .init(Varve_Canal_V1_TableSnapshotEnded.self) { CaptureEvent.tableSnapshotEnded($0) },
    .init(Varve_Canal_V1_PositionReached.self) { CaptureEvent.positionReached($0) },
    .init(Varve_Canal_V1_SnapshotRequested.self) { CaptureEvent.snapshotRequested($0) },
    .init(Varve_Canal_V1_MessageQueued.self) { CaptureEvent.messageQueued($0) })

  public var message: any Message {
    switch self {
    case .tableDescribed(let message): message
    case .tableTruncated(let message): message
    case .tableDropped(let message): message
    case .transactionBegan(let message): message
    case .rowChanged(let message): message
    case .tableSnapshotBegan(let message): message
    case .tableSnapshotEnded(let message): message
    case .positionReached(let message): message
    case .snapshotRequested(let message): message
    case .messageQueued(let message): message
    }
  }
}

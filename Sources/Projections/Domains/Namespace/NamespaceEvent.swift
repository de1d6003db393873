import Core
public import Projections
public import Protobuf

/// The events of the topic `files`.
public enum NamespaceEvent: DomainEvent {
  case created(Varve_Files_V1_InodeCreated)
  case attributesSet(Varve_Files_V1_AttributesSet)
  case accessed(Varve_Files_V1_Accessed)
  case written(Varve_Files_V1_ContentWritten)
  case stripesMoved(Varve_Files_V1_StripesMoved)
  case linked(Varve_Files_V1_Linked)
  case unlinked(Varve_Files_V1_Unlinked)
  case renamed(Varve_Files_V1_Renamed)
  case exchanged(Varve_Files_V1_Exchanged)
  case extendedAttributeSet(Varve_Files_V1_ExtendedAttributeSet)
  case extendedAttributeRemoved(Varve_Files_V1_ExtendedAttributeRemoved)
  case removed(Varve_Files_V1_InodesRemoved)
  case restored(Varve_Files_V1_Restored)
  case namesExpired(Varve_Files_V1_NamesExpired)
  case numbersSkipped(Varve_Files_V1_NumbersSkipped)
  case diskNumbered(Varve_Files_V1_DiskNumbered)
  case runChanged(Varve_Files_V1_RunChanged)
  case scrubbed(Varve_Files_V1_Scrubbed)
  case lockHolderChanged(Varve_Files_V1_LockHolderChanged)
  case pathLockChanged(Varve_Files_V1_PathLockChanged)
  case snapshotCreated(Varve_Files_V1_SnapshotCreated)
  case snapshotDeleted(Varve_Files_V1_SnapshotDeleted)
  case snapshotsPruned(Varve_Files_V1_SnapshotsPruned)

  /// All event messages of Schemas/events/files.proto.
  public static let types = EventTypes(
    .init(Varve_Files_V1_InodeCreated.self) { NamespaceEvent.created($0) },
    .init(Varve_Files_V1_AttributesSet.self) { NamespaceEvent.attributesSet($0) },
    .init(Varve_Files_V1_Accessed.self) { NamespaceEvent.accessed($0) },
    .init(Varve_Files_V1_ContentWritten.self) { NamespaceEvent.written($0) },
    .init(Varve_Files_V1_StripesMoved.self) { NamespaceEvent.stripesMoved($0) },
    .init(Varve_Files_V1_Linked.self) { NamespaceEvent.linked($0) },
    .init(Varve_Files_V1_Unlinked.self) { NamespaceEvent.unlinked($0) },
    .init(Varve_Files_V1_Renamed.self) { NamespaceEvent.renamed($0) },
    .init(Varve_Files_V1_Exchanged.self) { NamespaceEvent.exchanged($0) },
    .init(Varve_Files_V1_ExtendedAttributeSet.self) { NamespaceEvent.extendedAttributeSet($0) },
    .init(Varve_Files_V1_ExtendedAttributeRemoved.self) { NamespaceEvent.extendedAttributeRemoved($0) },
    .init(Varve_Files_V1_InodesRemoved.self) { NamespaceEvent.removed($0) },
    .init(Varve_Files_V1_Restored.self) { NamespaceEvent.restored($0) },
    .init(Varve_Files_V1_NamesExpired.self) { NamespaceEvent.namesExpired($0) },
    .init(Varve_Files_V1_NumbersSkipped.self) { NamespaceEvent.numbersSkipped($0) },
    .init(Varve_Files_V1_DiskNumbered.self) { NamespaceEvent.diskNumbered($0) },
    .init(Varve_Files_V1_RunChanged.self) { NamespaceEvent.runChanged($0) },
    .init(Varve_Files_V1_Scrubbed.self) { NamespaceEvent.scrubbed($0) },
    .init(Varve_Files_V1_LockHolderChanged.self) { NamespaceEvent.lockHolderChanged($0) },
    .init(Varve_Files_V1_PathLockChanged.self) { NamespaceEvent.pathLockChanged($0) },
    .init(Varve_Files_V1_SnapshotCreated.self) { NamespaceEvent.snapshotCreated($0) },
    .init(Varve_Files_V1_SnapshotDeleted.self) { NamespaceEvent.snapshotDeleted($0) },
    .init(Varve_Files_V1_SnapshotsPruned.self) { NamespaceEvent.snapshotsPruned($0) })

  public var message: any Message {
    switch self {
    case .created(let message): message
    case .attributesSet(let message): message
    case .accessed(let message): message
    case .written(let message): message
    case .stripesMoved(let message): message
    case .linked(let message): message
    case .unlinked(let message): message
    case .renamed(let message): message
    case .exchanged(let message): message
    case .extendedAttributeSet(let message): message
    case .extendedAttributeRemoved(let message): message
    case .removed(let message): message
    case .restored(let message): message
    case .namesExpired(let message): message
    case .numbersSkipped(let message): message
    case .diskNumbered(let message): message
    case .runChanged(let message): message
    case .scrubbed(let message): message
    case .lockHolderChanged(let message): message
    case .pathLockChanged(let message): message
    case .snapshotCreated(let message): message
    case .snapshotDeleted(let message): message
    case .snapshotsPruned(let message): message
    }
  }

  /// The time of the event in nanoseconds since 1970, or nil if it has only the timestamp of its record.
  var time: Int64? {
    let time: Int64 =
      switch self {
      case .created(let event): event.timeNs
      case .attributesSet(let event): event.timeNs
      case .written(let event): event.timeNs
      case .linked(let event): event.timeNs
      case .unlinked(let event): event.timeNs
      case .renamed(let event): event.timeNs
      case .exchanged(let event): event.timeNs
      case .extendedAttributeSet(let event): event.timeNs
      case .extendedAttributeRemoved(let event): event.timeNs
      case .restored(let event): event.timeNs
      case .snapshotCreated(let event): event.timeNs
      case .snapshotDeleted(let event): event.timeNs
      default: 0
      }
    return time == 0 ? nil : time
  }

  /// Returns the event with its time, if it sets times of inodes.
  func at(_ time: Int64) -> NamespaceEvent {
    func set<Event>(_ event: Event, _ change: (inout Event) -> Void) -> Event {
      var event = event
      change(&event)
      return event
    }
    return switch self {
    case .created(let event): .created(set(event) { $0.timeNs = time })
    case .attributesSet(let event): .attributesSet(set(event) { $0.timeNs = time })
    case .written(let event): .written(set(event) { $0.timeNs = time })
    case .linked(let event): .linked(set(event) { $0.timeNs = time })
    case .unlinked(let event): .unlinked(set(event) { $0.timeNs = time })
    case .renamed(let event): .renamed(set(event) { $0.timeNs = time })
    case .exchanged(let event): .exchanged(set(event) { $0.timeNs = time })
    case .extendedAttributeSet(let event): .extendedAttributeSet(set(event) { $0.timeNs = time })
    case .extendedAttributeRemoved(let event): .extendedAttributeRemoved(set(event) { $0.timeNs = time })
    case .restored(let event): .restored(set(event) { $0.timeNs = time })
    case .snapshotCreated(let event): .snapshotCreated(set(event) { $0.timeNs = time })
    case .snapshotDeleted(let event): .snapshotDeleted(set(event) { $0.timeNs = time })
    default: self
    }
  }
}

/// The record keys of the topic `files`.
enum EventKey {
  static func inode(_ number: UInt64) -> ByteBuffer { ByteBuffer("\(number)") }

  static let disks = ByteBuffer("disks")
  static let locks = ByteBuffer("locks")
  static let snapshots = ByteBuffer("snapshots")
}

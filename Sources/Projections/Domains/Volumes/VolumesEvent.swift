public import Projections
public import Protobuf

/// The events of the topic `volumes`.
public enum VolumesEvent: DomainEvent {
  case created(Varve_Volumes_V1_VolumeCreated)
  case received(Varve_Volumes_V1_VolumeReceived)
  case mounted(Varve_Volumes_V1_VolumeMounted)
  case configured(Varve_Volumes_V1_VolumeConfigured)
  case sealed(Varve_Volumes_V1_VolumeSealed)
  case unsealed(Varve_Volumes_V1_VolumeUnsealed)
  case vacuumed(Varve_Volumes_V1_VolumeVacuumed)
  case scrubbed(Varve_Volumes_V1_VolumeScrubbed)
  case unmounted(Varve_Volumes_V1_VolumeUnmounted)
  case deleted(Varve_Volumes_V1_VolumeDeleted)
  case decoded(Varve_Volumes_V1_VolumeDecoded)
  case encoded(Varve_Volumes_V1_VolumeEncoded)
  case shardsReceived(Varve_Volumes_V1_ShardsReceived)
  case shardsRebuilt(Varve_Volumes_V1_ShardsRebuilt)
  case shardsMounted(Varve_Volumes_V1_ShardsMounted)
  case shardsUnmounted(Varve_Volumes_V1_ShardsUnmounted)
  case shardsDeleted(Varve_Volumes_V1_ShardsDeleted)
  case forgotten(Varve_Volumes_V1_ServerForgotten)

  /// All event messages of Schemas/events/volumes.proto.
  public static let types = EventTypes(
    .init(Varve_Volumes_V1_VolumeCreated.self) { VolumesEvent.created($0) },
    .init(Varve_Volumes_V1_VolumeReceived.self) { VolumesEvent.received($0) },
    .init(Varve_Volumes_V1_VolumeMounted.self) { VolumesEvent.mounted($0) },
    .init(Varve_Volumes_V1_VolumeConfigured.self) { VolumesEvent.configured($0) },
    .init(Varve_Volumes_V1_VolumeSealed.self) { VolumesEvent.sealed($0) },
    .init(Varve_Volumes_V1_VolumeUnsealed.self) { VolumesEvent.unsealed($0) },
    .init(Varve_Volumes_V1_VolumeVacuumed.self) { VolumesEvent.vacuumed($0) },
    .init(Varve_Volumes_V1_VolumeScrubbed.self) { VolumesEvent.scrubbed($0) },
    .init(Varve_Volumes_V1_VolumeUnmounted.self) { VolumesEvent.unmounted($0) },
    .init(Varve_Volumes_V1_VolumeDeleted.self) { VolumesEvent.deleted($0) },
    .init(Varve_Volumes_V1_VolumeDecoded.self) { VolumesEvent.decoded($0) },
    .init(Varve_Volumes_V1_VolumeEncoded.self) { VolumesEvent.encoded($0) },
    .init(Varve_Volumes_V1_ShardsReceived.self) { VolumesEvent.shardsReceived($0) },
    .init(Varve_Volumes_V1_ShardsRebuilt.self) { VolumesEvent.shardsRebuilt($0) },
    .init(Varve_Volumes_V1_ShardsMounted.self) { VolumesEvent.shardsMounted($0) },
    .init(Varve_Volumes_V1_ShardsUnmounted.self) { VolumesEvent.shardsUnmounted($0) },
    .init(Varve_Volumes_V1_ShardsDeleted.self) { VolumesEvent.shardsDeleted($0) },
    .init(Varve_Volumes_V1_ServerForgotten.self) { VolumesEvent.forgotten($0) })

  public var message: any Message {
    switch self {
    case .created(let message): message
    case .received(let message): message
    case .mounted(let message): message
    case .configured(let message): message
    case .sealed(let message): message
    case .unsealed(let message): message
    case .vacuumed(let message): message
    case .scrubbed(let message): message
    case .unmounted(let message): message
    case .deleted(let message): message
    case .decoded(let message): message
    case .encoded(let message): message
    case .shardsReceived(let message): message
    case .shardsRebuilt(let message): message
    case .shardsMounted(let message): message
    case .shardsUnmounted(let message): message
    case .shardsDeleted(let message): message
    case .forgotten(let message): message
    }
  }
}

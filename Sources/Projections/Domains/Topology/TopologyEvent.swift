import Core
public import Projections
public import Protobuf

/// The events of the topic `cluster`.
public enum TopologyEvent: DomainEvent {
  case created(Varve_Cluster_V1_ClusterCreated)
  case joined(Varve_Cluster_V1_NodeJoined)
  case updated(Varve_Cluster_V1_NodeUpdated)
  case livenessChanged(Varve_Cluster_V1_NodeLivenessChanged)
  case draining(Varve_Cluster_V1_NodeDraining)
  case reactivated(Varve_Cluster_V1_NodeReactivated)
  case removed(Varve_Cluster_V1_NodeRemoved)
  case diskAdded(Varve_Cluster_V1_DiskAdded)
  case diskUpdated(Varve_Cluster_V1_DiskUpdated)
  case diskRetired(Varve_Cluster_V1_DiskRetired)
  case policySet(Varve_Cluster_V1_PolicySet)
  case policyRemoved(Varve_Cluster_V1_PolicyRemoved)

  /// All event messages of Schemas/events/cluster.proto.
  public static let types = EventTypes(
    .init(Varve_Cluster_V1_ClusterCreated.self) { TopologyEvent.created($0) },
    .init(Varve_Cluster_V1_NodeJoined.self) { TopologyEvent.joined($0) },
    .init(Varve_Cluster_V1_NodeUpdated.self) { TopologyEvent.updated($0) },
    .init(Varve_Cluster_V1_NodeLivenessChanged.self) { TopologyEvent.livenessChanged($0) },
    .init(Varve_Cluster_V1_NodeDraining.self) { TopologyEvent.draining($0) },
    .init(Varve_Cluster_V1_NodeReactivated.self) { TopologyEvent.reactivated($0) },
    .init(Varve_Cluster_V1_NodeRemoved.self) { TopologyEvent.removed($0) },
    .init(Varve_Cluster_V1_DiskAdded.self) { TopologyEvent.diskAdded($0) },
    .init(Varve_Cluster_V1_DiskUpdated.self) { TopologyEvent.diskUpdated($0) },
    .init(Varve_Cluster_V1_DiskRetired.self) { TopologyEvent.diskRetired($0) },
    .init(Varve_Cluster_V1_PolicySet.self) { TopologyEvent.policySet($0) },
    .init(Varve_Cluster_V1_PolicyRemoved.self) { TopologyEvent.policyRemoved($0) })

  public var message: any Message {
    switch self {
    case .created(let message): message
    case .joined(let message): message
    case .updated(let message): message
    case .livenessChanged(let message): message
    case .draining(let message): message
    case .reactivated(let message): message
    case .removed(let message): message
    case .diskAdded(let message): message
    case .diskUpdated(let message): message
    case .diskRetired(let message): message
    case .policySet(let message): message
    case .policyRemoved(let message): message
    }
  }
}

/// The record keys of the topic `cluster`.
enum EventKey {
  static let cluster = ByteBuffer("cluster")

  static func node(_ id: NodeID) -> ByteBuffer { ByteBuffer("node/\(id)") }

  static func policy(_ path: ScopePath) -> ByteBuffer { ByteBuffer("policy\(path)") }
}

import Backup
import CommandLine
import DeclaredProjections
import Log
import Observability
package import Projections
import Sync
import Volumes

extension Features {
  /// The features of a node. They start in this order and stop in reverse, so each comes after those that it needs.
  package static let all: [any NodeFeature.Type] = [
    // It is first, so that operators can see what a slow start or stop is waiting for.
    AdminFeature.self,
    LogFeature.self,
    ReplicationFeature.self,
    RelayFeature.self,
    PartitionsFeature.self,
    ProjectionsFeature.self,
    TopologyFeature.self,
    AccessFeature.self,
    DeclaredFeature.self,
    SyncFeature.self,
    // Tables must have been compared with their topic before the capture appends to it, or new events would hide a loss.
    BangumiTablesFeature.self,
    CaptureFeature.self,
    CanalWorkerFeature.self,
    TimelineWorkerFeature.self,
    BangumiFeature.self,
    FilesFeature.self,
    ViewsFeature.self,
    FilesAPIFeature.self,
    MountsFeature.self,
    FilesHTTPFeature.self,
    QueriesFeature.self,
    TablesHTTPFeature.self,
    GRPCFeature.self,
    KafkaFeature.self,
    BridgesFeature.self,
    HistoryFeature.self,
    BackupFeature.self,
    // It is last, so that operations find all others started.
    OperationsFeature.self,
  ]

  private static let ofWitness: [any NodeFeature.Type] = [
    AdminFeature.self, ReplicationFeature.self, OperationsFeature.self,
  ]

  /// Creates the features that a configuration turns on. They start with `context.node(services)`.
  package convenience init(of configuration: NodeConfiguration) throws {
    try configuration.checkForStart()
    try RestoreTarget.requireFinished(configuration.dataPath)
    let context = try NodeContext(configuration)
    context.logger("node").warnIfExposed(context.data)
    let enabled =
      try configuration.isWitness ? Self.ofWitness : Self.all.filter { $0.isEnabled(in: configuration) }
    var features: [any Feature] = try enabled.map { try $0.init(configuration, context) }
    if configuration.isInCluster, let index = features.firstIndex(where: { $0 is ReplicationFeature }) {
      features.insert(contentsOf: [ClockFeature(), LeaderFeature()] as [any Feature], at: index + 1)
      features.insert(DiskFeature(), at: features.prefix { $0 is AdminFeature }.count)
      if features.contains(where: { $0 is RelayFeature }) { features.append(HandoverFeature()) }
      if features.contains(where: { $0 is FilesFeature }),
        let access = features.firstIndex(where: { $0 is AccessFeature })
      {
        features.insert(HolderFeature(configuration, context), at: access + 1)
      }
    }
    self.init(features, in: context, configuration: configuration)
  }

  /// The listeners of all features, also of those that are off or have not started.
  package var listeners: [ListenerStatus] {
    let open = context.provided(ListenerStatus.self)
    return Self.all.compactMap { feature in
      guard var listener = feature.listener else { return nil }
      listener.keyToEnable = configuration.flatMap { feature.keyToEnable(in: $0) }
      return open.first { $0.name == listener.name } ?? listener
    }
  }

  /// The reason why a feature that is on has not opened a projection of its own; nil if there is no such feature.
  func reasonForWaiting(of projection: ProjectionName) throws -> String? {
    for feature in Self.all
    where try isWaiting(feature) && feature.projections.contains(where: { $0.name == projection }) {
      if case .notReady(let reason) = context.health.component(feature.name).state { return reason }
      return "\(feature.name) has not started"
    }
    return nil
  }

  /// The projections of this program, sorted by name: those of the features, and the map of a volume server.
  package static var projections: [any Projection] {
    get throws {
      (try all.flatMap { try $0.projections } + [try VolumesDomain()]).sorted { $0.name < $1.name }
    }
  }

  /// The topics from which tables are computed, which therefore keep all their events.
  static let completeTopics: Set<String> = {
    do {
      return Set(
        try projections.filter(\.needsCompleteTopic).map(\.topic.text) + [
          OperatorDecision.topic.text, DeclarationHistory.topicText,
        ] + HistoryConfiguration().limits.keys.map { TopicName.baselinePrefix + $0 })
    } catch {
      preconditionFailure("the topics of projections have valid names: \(error)")
    }
  }()

  /// Those that may have several partitions.
  static let partitionedTopics: Set<String> = [SyncDomain.topicText]
}

import Backup
import DeclaredProjections
import Disk
import EventLog
package import Features
import Namespace
import Observability
package import Projections
import Runtime
import Sync
import Volumes

extension Features {
  /// The features of a node, apart from its admin port. They start in this order and stop in reverse, so each comes after those that it needs.
  package static let ofNode: [any NodeFeature.Type] = [
    DiskFeature.self,
    LogFeature.self,
    ReplicationFeature.self,
    ClockFeature.self,
    LeaderFeature.self,
    RelayFeature.self,
    // Topics get their configured settings before tables open them.
    SettingsFeature.self,
    ProjectionsFeature.self,
    TopologyFeature.self,
    AccessFeature.self,
    HolderFeature.self,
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
    FilesPortFeature.self,
    QueriesFeature.self,
    TablesHTTPFeature.self,
    GRPCFeature.self,
    KafkaFeature.self,
    BridgesFeature.self,
    HistoryFeature.self,

  ]

  /// The configuration of the node; nil in a process with settings of its own, such as a volume server.
  package var configuration: NodeConfiguration? { source as? NodeConfiguration }

  /// Creates those features of a list that the node's role and configuration turn on. They start with `context.serviceGroup(services)`.
  package convenience init(_ list: [any NodeFeature.Type], of configuration: NodeConfiguration) throws {
    try configuration.checkForStart()
    try RestoreTarget.requireFinished(configuration.dataPath)
    var configuration = configuration
    let role = try configuration.role
    configuration.fixedRole = role
    let context = try NodeContext(configuration)
    context.logger("node").warnIfExposed(context.data)
    let features = try list.filter { $0.roles.contains(role) }.compactMap {
      try configuration.create($0, in: context)
    }
    try self.init(features, in: context, source: configuration)
  }

  /// Locks the data directory for a command, until `close`. Only warnings are logged.
  package convenience init(lockingForCommand configuration: NodeConfiguration, isRestoring: Bool = false)
    throws
  {
    try DataDirectory.requireNodeUser(of: configuration.dataPath)
    if !isRestoring { try RestoreTarget.requireFinished(configuration.dataPath) }
    try configuration.logDirectories.requireOwnFormat()
    try configuration.checkCombinations()
    var configuration = configuration
    configuration.logging.level = LogLevels(.warning)
    let lock = LockedValue<DataDirectory?>(
      try DataDirectory(LocalFileSystem(), at: configuration.dataPath, time: SystemTime()))
    try self.init([], in: NodeContext(configuration), source: configuration) {
      try lock.withLock { try $0.take()?.release() }
    }
  }

  /// Locks the data directory for a command, runs `body`, and stops the features that `body` has asked for.
  package static func with<Result: Sendable>(
    _ configuration: NodeConfiguration, isRestoring: Bool = false, _ body: (Features) async throws -> Result
  ) async throws -> Result {
    let features = try Features(lockingForCommand: configuration, isRestoring: isRestoring)
    return try await withCleanup({ try await body(features) }, cleanup: { try await features.close() })
  }

  /// The reason why a feature that is on has not opened a projection of its own; nil if there is no such feature.
  package func reasonForWaiting(of projection: ProjectionName) throws -> String? {
    for feature in Self.ofNode
    where try isWaiting(feature) && feature.projections.contains(where: { $0.name == projection }) {
      if case .notReady(let reason) = context.health.component(feature.name).state { return reason }
      return "\(feature.name) has not started"
    }
    return nil
  }

  /// The projections of this program, sorted by name: those of the features, and the map of a volume server.
  package static var projections: [any Projection] {
    get throws {
      (try ofNode.flatMap { try $0.projections } + [try VolumesDomain()]).sorted { $0.name < $1.name }
    }
  }

  /// The topics from which tables are computed, which therefore keep all their events.
  package static let completeTopics: Set<String> = {
    do {
      return Set(
        try projections.filter(\.needsCompleteTopic).map(\.topic.text) + [
          OperatorDecision.topic.text, DeclarationHistory.topicText,
          TopicName.journalPrefix + NamespaceDomain.topicText,
        ] + HistoryConfiguration.keys.keys.map { TopicName.baselinePrefix + $0 })
    } catch {
      preconditionFailure("the topics of projections have valid names: \(error)")
    }
  }()

  /// Those that may have several partitions.
  static let partitionedTopics: Set<String> = [SyncDomain.topicText]
}

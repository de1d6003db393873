import CommandLine
import Configuration
package import Log
import Projections

/// A row of the table of what works on which place of the log. Everything works on the log of a single node.
///
/// docs/operating/log-places.md has the same table: one test compares the two, and another runs every cell.
package struct Combination: Sendable {
  /// The setting that asks for the feature, or the name of one that is always on.
  package let key: String
  /// The reasons why it does not work, by the place of the log.
  package let refusals: [LogPlace: String]
  /// The reason why it does not work in a cluster, whose nodes each have a copy of one log.
  package let refusalInCluster: String?
  private let feature: (any NodeFeature.Type)?
  private let isSet: @Sendable (NodeConfiguration) -> Bool

  package static let table: [Combination] = [
    Combination("cluster", ClusterFeature.self, [:]),
    Combination("access", AccessFeature.self, [:]),
    Combination("sync.http.listen", SyncFeature.self, [:]),
    Combination(
      "sync.files.store: disk", if: { $0.sync.isEnabled && $0.blobStore == .disk },
      [
        .followedNode:
          "other nodes would not find the files; set it to s3, with one bucket for all, or to none"
      ],
      inCluster: "the next leader would not find the files; leave it unset, and they move into the cluster"
    ),
    Combination(
      "bangumi.http.listen", CatalogueTablesFeature.self,
      [.kafka: "the catalogue gets its tables from an import or a capture, which write to the node's own log"]
    ),
    Combination(
      "bangumi.mysql.address", CatalogueFeature.self,
      if: { $0.bangumi.mysql.address != nil && !$0.bangumi.kafka.isEnabled },
      outside(
        "without bangumi.kafka, the API would append messages for the timeline to this node's unused log")),
    Combination(
      "bangumi.timeline", TimelineWorkerFeature.self, if: { !$0.bangumi.kafka.isEnabled },
      outside("without bangumi.kafka, the worker would wait for messages in this node's unused log")),
    Combination("canal", CaptureFeature.self, outside("captured changes are written to the node's own log")),
    Combination(
      "files.disks", FilesFeature.self,
      outside("the file system has one writer, which copies the segments of its own log to the disks")),
    Combination("kafka.listen", KafkaFeature.self, onUnusedLog),
    Combination("grpc.listen", GRPCFeature.self, onUnusedLog),
    Combination("bridges", BridgesFeature.self, onUnusedLog),
    Combination("projections.changes", if: { !$0.projections.changes.isEmpty }, onUnusedLog),
    Combination(
      "history", if: { $0.history.isLimited },
      [
        .followedNode: "the node with the log deletes its events; set it there, and this node follows",
        .kafka: "the node cannot make the brokers remove records from their disks",
      ]),
    Combination("backup.interval", if: { $0.backup.interval != nil }, onUnusedLog),
    Combination("topics", if: { !$0.topics.isEmpty }, onUnusedLog),
    Combination("projections.folder", if: { $0.projections.folder != nil }, outside(DeclaredFeature.refusal)),
    Combination("projections.store: postgres", if: { $0.projections.store == .postgres }, [:]),
  ]

  private static let onUnusedLog = outside("it would work on this node's own log, which no other node sees")

  private static func outside(_ reason: String) -> [LogPlace: String] {
    [.followedNode: reason, .kafka: reason]
  }

  /// The row applies if its feature is on and its condition holds.
  private init(
    _ key: String, _ feature: (any NodeFeature.Type)? = nil,
    if condition: @escaping @Sendable (NodeConfiguration) -> Bool = { _ in true },
    _ refusals: [LogPlace: String], inCluster refusalInCluster: String? = nil
  ) {
    self.refusalInCluster = refusalInCluster
    (self.key, self.feature, self.refusals) = (key, feature, refusals)
    isSet = { feature?.isEnabled(in: $0) != false && condition($0) }
  }

  fileprivate func conflict(in configuration: NodeConfiguration, inCluster: Bool) -> String? {
    if let refusalInCluster, isSet(configuration), inCluster {
      return "\(key) cannot be set in a cluster: \(refusalInCluster)"
    }
    guard let reason = refusals[configuration.logPlace], isSet(configuration) else { return nil }
    return "\(key) cannot be set with \(configuration.logPlace.setting): \(reason)"
  }

  fileprivate var topics: [TopicName] { get throws { try feature?.projections.map(\.topic) ?? [] } }
}

extension LogPlace {
  /// The topics of the features that do not work in this place.
  package var refusedTopics: Set<TopicName> {
    get throws { Set(try Combination.table.filter { $0.refusals[self] != nil }.flatMap { try $0.topics }) }
  }
}

extension NodeConfiguration {
  /// The checks of a start that open nothing, and so can be made beside a running node.
  package func checkForStart() throws {
    try checkCombinations(inCluster: cluster.bootstrap.secret != nil)
    try requireEtcdEndpoints()
    _ = try defaultTopicSettings()
  }

  /// Throws if features are on that do not work with the place of the log, and names each with its reason.
  ///
  /// - Parameter inCluster: true for a node that is about to become part of a cluster.
  package func checkCombinations(inCluster: Bool = false) throws {
    let inCluster = inCluster || isInCluster
    if logPlace != .ownLog && inCluster {
      throw CommandFailure(
        .configuration,
        "\(logPlace.setting) cannot be set in a cluster: the events are in the log that its nodes replicate")
    }
    var checked = self
    if inCluster { checked.sync.files.store = sync.files.store ?? .cluster }
    var conflicts = Combination.table.compactMap { $0.conflict(in: checked, inCluster: inCluster) }
    if inCluster { conflicts += files.conflictsInCluster }
    if logPlace == .kafka && follow.node != nil {
      conflicts.insert(
        "follow.node cannot be set with \(logPlace.setting): the events can be in one place only", at: 0)
    }
    if conflicts.isEmpty { return }
    throw CommandFailure(
      .configuration, messages: conflicts,
      hint: logPlace == .kafka
        ? "other programs use the Kafka cluster itself; the rest needs a node with \(LogPlace.ownLog.setting)"
        : follow.node.map { "the node that has the log is \($0)" })
  }
}

extension FilesConfiguration {
  fileprivate var conflictsInCluster: [String] {
    [
      (
        "mounts", !mounts.isEmpty,
        "such a mount would end with a failover; run `varve mount` with the addresses of the nodes instead"
      ),
      (
        "allow_fewer_disks", allowsFewerDisks,
        "stripes get fewer data chunks instead, so that they survive the loss of a node"
      ),
    ].compactMap { key, isSet, reason in isSet ? "files.\(key) cannot be set in a cluster: \(reason)" : nil }
  }
}

import CommandLine
import Configuration

/// A row of the table of what works on which place of the log. Everything works on the log of a single node.
///
/// docs/operating/log-places.md has the same table: one test compares the two, and another runs every cell.
package struct Combination: Sendable {
  /// The setting that asks for the feature, or the name of one that is always on.
  package let key: String
  /// The reasons why it does not work on a node that follows another, on a Kafka cluster, and in a cluster with etcd.
  package let refusals: (onFollower: String?, onKafka: String?, inCluster: String?)
  private let isSet: @Sendable (NodeConfiguration) -> Bool

  package static let table: [Combination] = [
    Combination("cluster", ClusterFeature.self),
    Combination("access", AccessFeature.self),
    Combination("sync.http.listen", SyncFeature.self),
    Combination(
      "sync.files.store: disk", if: { $0.sync.isEnabled && $0.blobStore == .disk },
      onFollower: "other nodes would not find the files; set it to s3, with one bucket for all, or to none",
      inCluster: "the next leader would not find the files; leave it unset, and they move into the cluster"
    ),
    Combination("bangumi.http.listen", CatalogueTablesFeature.self),
    Combination(
      "bangumi.mysql.address", CatalogueFeature.self,
      if: { $0.bangumi.mysql.address != nil && !$0.bangumi.kafka.isEnabled },
      onFollower:
        "without bangumi.kafka, the API would append messages for the timeline to this node's unused log"),
    Combination(
      "bangumi.timeline", TimelineWorkerFeature.self, if: { !$0.bangumi.kafka.isEnabled },
      onFollower: "without bangumi.kafka, the worker would wait for messages in this node's unused log"),
    Combination(
      "canal", CaptureFeature.self, onFollower: "captured changes are written to the node's own log"),
    Combination(
      "files.disks", FilesFeature.self,
      onFollower: "the file system has one writer, which copies the segments of its own log to the disks"),
    Combination(
      "kafka.listen", KafkaFeature.self, onFollower: onUnusedLog,
      onKafka: "Kafka's clients read the topics from that cluster"),
    Combination("grpc.listen", GRPCFeature.self, onFollower: onUnusedLog),
    Combination("bridges", BridgesFeature.self, onFollower: onUnusedLog),
    Combination("projections.changes", if: { !$0.projections.changes.isEmpty }, onFollower: onUnusedLog),
    Combination(
      "history", if: { $0.history.isLimited },
      onFollower: "the node with the log deletes its events; set it there, and this node follows"),
    Combination("backup.interval", if: { $0.backup.interval != nil }, onFollower: onUnusedLog),
    Combination("topics", if: { !$0.topics.isEmpty }, onFollower: onUnusedLog),
    Combination(
      "projections.folder", if: { $0.projections.folder != nil }, onFollower: DeclaredFeature.refusal),
    Combination("projections.store: postgres", if: { $0.projections.store == .postgres }),
  ]

  private static let onUnusedLog = "it would work on this node's own log, which no other node sees"

  /// The row applies if its feature is on and its condition holds.
  private init(
    _ key: String, _ feature: (any NodeFeature.Type)? = nil,
    if condition: @escaping @Sendable (NodeConfiguration) -> Bool = { _ in true },
    onFollower: String? = nil, onKafka: String? = nil, inCluster: String? = nil
  ) {
    (self.key, refusals) = (key, (onFollower, onKafka, inCluster))
    isSet = { feature?.isEnabled(in: $0) != false && condition($0) }
  }

  fileprivate func conflict(in configuration: NodeConfiguration, inCluster: Bool) -> String? {
    guard isSet(configuration) else { return nil }
    if inCluster && !configuration.isOnKafka {
      return refusals.inCluster.map { "\(key) cannot be set in a cluster: \($0)" }
    }
    let reason =
      configuration.isOnKafka
      ? refusals.onKafka : configuration.logPlace == .ownLog ? nil : refusals.onFollower
    return reason.map { "\(key) cannot be set with \(configuration.logSetting): \($0)" }
  }
}

extension NodeConfiguration {
  /// The checks of a start that open nothing, and so can be made beside a running node.
  package func checkForStart() throws {
    try checkCombinations(inCluster: cluster.bootstrap.secret != nil)
    try logDirectories.requireOwnFormat()
    try requireEngineOfCluster()
    _ = try defaultTopicSettings()
  }

  /// Throws if features are on that do not work with the place of the log, and names each with its reason.
  ///
  /// - Parameter inCluster: true for a node that is about to become part of a cluster.
  package func checkCombinations(inCluster: Bool = false) throws {
    let inCluster = inCluster || isInCluster
    if isOnKafka && follow.node != nil {
      throw CommandFailure(
        .configuration, "follow.node cannot be set with \(logSetting): the events can be in one place only")
    }
    if logPlace != .ownLog && inCluster {
      throw CommandFailure(
        .configuration,
        "\(logPlace.setting) cannot be set in a cluster: the events are in the log that its nodes replicate")
    }
    if sync.partitions > 1 && history.sync != .unlimited {
      throw CommandFailure(
        .configuration,
        "history.sync cannot be set with sync.partitions: a baseline replaces the events of one partition")
    }
    var checked = self
    if inCluster { checked.sync.files.store = sync.files.store ?? .cluster }
    var conflicts = Combination.table.compactMap { $0.conflict(in: checked, inCluster: inCluster) }
    if inCluster { conflicts += files.conflictsInCluster }
    if conflicts.isEmpty { return }
    throw CommandFailure(
      .configuration, messages: conflicts,
      hint: follow.node.map { "the node that has the log is \($0)" })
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

import CommandLine
import Configuration

extension NodeConfiguration {
  /// The checks of a start that open nothing, and so can be made beside a running node.
  package func checkForStart() throws {
    let bootstraps = !cluster.bootstrap.nodes.isEmpty
    try checkCombinations(inCluster: bootstraps)
    try logDirectories.requireOwnFormat()
    try engine.checkConfiguration()
    _ = try defaultTopicSettings()
    for port in ClientPort.allCases { _ = try tlsEntry(of: port) }
    // A node of a cluster may not have copied the principals yet.
    if !bootstraps && !isInCluster { try requireClients() }
  }

  /// Throws if settings exclude each other, and names each with its reason. docs/reference/combinations.md lists them.
  ///
  /// - Parameter inCluster: true for a node that is about to become part of a cluster.
  package func checkCombinations(inCluster: Bool = false) throws {
    let inCluster = inCluster || isInCluster
    var conflicts: [String] = []
    if isOnKafka && KafkaFeature.isEnabled(in: self) {
      conflicts.append(
        "kafka.listen cannot be set with \(logSetting): that cluster cannot keep the producers and transactions of another broker, so connect the clients to that cluster"
      )
    }
    if isOnKafka && sync.isEnabled && sync.blobs.store == nil && files.disks.isEmpty {
      conflicts.append(
        "sync.blobs.store must be set with \(logSetting), because the data directory may be lost: choose s3, cluster for the nodes that have files.disks, or none"
      )
    }
    if inCluster { conflicts += conflictsInCluster }
    if !conflicts.isEmpty { throw CommandFailure(.configuration, messages: conflicts) }
  }

  private var conflictsInCluster: [String] {
    var conflicts: [String] = []
    if sync.isEnabled && sync.blobs.store == .disk {
      conflicts.append(
        "sync.blobs.store: disk cannot be set in a cluster: the next leader would not find the files; leave it unset, and they move into the cluster"
      )
    }
    if !files.mounts.isEmpty && addressForMounts == nil {
      conflicts.append(
        "files.mounts cannot be set in a cluster without files.disks and a fixed port in files.listen: the mounts reach the leader through that port"
      )
    }
    return conflicts
  }
}

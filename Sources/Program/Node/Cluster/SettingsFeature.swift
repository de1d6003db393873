package import ClusterSettings
import CommandLine
import Disk
import EventLog
package import Features
import LibP2P
import LogReplication
import Observability
import Runtime
import Topology

/// Reports this node's part of the settings that concern the whole cluster, and gives the other features the values in force.
package struct SettingsFeature: NodeFeature {
  package struct Running: Sendable {
    package let folder: DeclarationFolder
    fileprivate let shared: SharedSettings
    /// Set on a single node, whose files are in force even while its log cannot store them.
    fileprivate let sole: SharedConfiguration?

    /// Returns nil while the values are unknown. Nothing may be deleted then.
    package func inForce() async throws -> SharedConfiguration? {
      if let sole { return sole }
      return try await shared.inForce().map { SharedConfiguration($0) }
    }
  }

  package static let name = "settings"
  package static let loggingModule = "node"

  private let node: NodeConfiguration
  private let own: SharedConfiguration
  private let keys, declarations: SharedSettings

  package init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    self.node = node
    own = SharedConfiguration(of: node)
    let topology = PartitionID(try TopicName(TopologyDomain.topicText), 0)
    let isJoining =
      try node.isInCluster && !LocalFileSystem().exists(node.logDirectories.log / topology.directoryName)
    keys = SharedSettings("configuration", isJoining: isJoining, isReplaceable: node.isReplaceable, context)
    declarations = SharedSettings(
      "declarations", isJoining: isJoining, isReplaceable: node.isReplaceable, context)
  }

  package func start(_ scope: FeatureScope) async throws -> Running {
    let log = try await scope.need(LogFeature.self)
    let id = scope.features.started(ReplicationFeature.self)??.node.id.description ?? ""
    for group in [keys, declarations] { group.open(in: log, as: id, scope) }
    let running = Running(folder: folder(scope), shared: keys, sole: scope.features.isInCluster ? nil : own)
    // A command changes nothing but what it was asked to, and its configuration need not be the node's.
    guard scope.isServing else { return running }

    @Sendable func report() async throws {
      try await keys.report(own.values)
      if let inForce = try await running.inForce() { log.topicDefaults = try inForce.topicDefaults }
    }
    let topics = ConfiguredTopics(
      log: log, reserved: node.reservedNames, logger: scope.context.logger(LogFeature.name))
    try await scope.whenLeading {
      keys.lead(scope) { try await topics.apply($0) }
      do { try await report() } catch let error where !(error is CommandFailure) {
        // A full disk or a damaged topic must not end the node. The job tries again.
        scope.logger.error("storing settings failed", ["cause": .error(error)])
      }
      if let inForce = try await running.inForce() { try await topics.createMissing(of: inForce) }
    }
    scope.every(.seconds(1), "settings", after: .zero) {
      try await report()
      // On the leader, `DeclaredFeature` has this work.
      if !scope.features.isLeading { try await running.folder.scan() }
    }
    scope.reportHealth { await health(of: running) }
    return running
  }

  private func folder(_ scope: FeatureScope) -> DeclarationFolder {
    let named = node.projections.folder.map { FilePath($0) }
    let file = scope.context.provided(StartedConfiguration.self).first?.sources.filePath
    return DeclarationFolder(
      at: named ?? file.map { FilePath($0).parent / "projections.d" }, mustExist: named != nil,
      declarations, scope)
  }

  private func health(of running: Running) async -> HealthState {
    var reasons = Set(keys.refusals.values).sorted() + running.folder.errors.values.sorted()
    if let failure = keys.failure ?? declarations.failure {
      reasons.append("the settings in \(SharedSettings.topicText) cannot be read or changed: \(failure)")
    }
    // The next report turns an error into `failure`.
    if !keys.differences.isEmpty, let inForce = try? await keys.inForce() {
      let lines = keys.differences.map {
        "\($0) is \(own.values[$0] ?? "not set") here and \(inForce[$0] ?? "not set") in the cluster"
      }
      reasons.append("the configuration differs from the settings in force: " + SharedSettings.list(lines))
    }
    return reasons.isEmpty ? .ready : .degraded(reason: reasons.joined(separator: "; "))
  }
}

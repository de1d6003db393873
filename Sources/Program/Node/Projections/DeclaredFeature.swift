package import ClusterCalls
import ClusterSettings
import Database
import Declarations
package import DeclaredProjections
import Disk
package import Features
import KafkaGateway
import LogReplication
import Membership
import NodeTables
import Observability
import Projections
import Publishing
import Runtime

/// The declared projections. Every node of a cluster serves them.
package struct DeclaredFeature: NodeFeature {
  package struct Running: Sendable {
    package let catalogue: DeclarationRegistry
    package let erasures: ErasureWorker
    /// Calls `ErasureWorker.progress(from:)` on another node.
    package let erasureCalls: PeerMethod<Int, ErasureProgress>
    fileprivate let appends: PeerMethod<AppendRequest, AppendRequest.Outcome>

    func append(_ request: AppendRequest) async -> AppendRequest.Outcome {
      let isRepeatable = request.idempotencyKey != nil
      do {
        guard let partition = catalogue.guardedPartition(of: request) else {
          return try await appends.callLeader(request, isRepeatable: isRepeatable).response
        }
        return try await appends.callOwner(
          request, of: partition, in: request.projection, isRepeatable: isRepeatable)
      } catch {
        return .refused(
          .init(
            .unavailable,
            error.isCertain
              ? "no leader takes events now" : "it is not known whether the events were appended"))
      }
    }
  }

  package static let name = "declared"
  package static let loggingModule = ProjectionsFeature.name

  private let configuration: ProjectionsConfiguration
  private let appends: PeerMethod<AppendRequest, AppendRequest.Outcome>
  private let erasureCalls: PeerMethod<Int, ErasureProgress>
  private let divergences: PeerMethod<String, Bool>
  /// Nil unless the nodes of a cluster share their tables.
  private let buildFailures: PeerMethod<String, String>?
  private var settings = DeclaredSettings()
  private let hasOwners: Bool

  package init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    configuration = node.projections
    hasOwners = node.sharesTablesInCluster && node.isOnKafka
    appends = PeerMethod("events", context.calls)
    erasureCalls = PeerMethod("erasure", context.calls)
    divergences = PeerMethod("divergence", context.calls)
    buildFailures = node.sharesTablesInCluster ? PeerMethod("build-failure", context.calls) : nil
    settings.limits.statementTimeout = configuration.statementTimeout
    settings.limits.sizeBytesMaximum = configuration.sizeBytesMaximum
    settings.stopsAtUnknownTypes = configuration.unknownTypes == .stop
    settings.callerBytesPerDay = configuration.callerBytesPerDay
    for (name, target) in configuration.targets { _ = try target.checked(as: name) }
    settings.compiledProjections = Set(try Features.projections.map(\.name))
    settings.reserved = node.reservedNames
    if configuration.store == .postgres {
      settings.formerStore = ReadModelDirectory(
        FilePath(node.data) / ReadModelStorage.directoryName, files: LocalFileSystem())
    }
  }

  package func start(_ scope: FeatureScope) async throws -> Running {
    let log = try await scope.need(LogFeature.self)
    let engine = try await scope.need(ProjectionsFeature.self).engine
    try await scope.waitForLog()
    var settings = settings
    settings.runsDueWork = scope.isServing
    for (name, target) in configuration.targets {
      settings.targets[name.text] = try Webhook(name, target, scope)
    }
    settings.reportDivergence = { [divergences] name in
      _ = try await divergences.callLeader(name.text, isRepeatable: true)
    }
    if let buildFailures {
      settings.fetchBuildFailure = { [router = scope.context.calls] name in
        guard let leader = router.leader else { return nil }
        return try? await buildFailures.call(name.text, on: leader, within: .seconds(2))
      }
    }
    if let transfer = try await scope.need(ProjectionsFeature.self).snapshots {
      settings.fetchSnapshot = { revision, isRequired, check in
        try await transfer.fetch(
          revision.name, version: revision.number, of: revision.topics, for: engine,
          isRequired: isRequired, check: check)
      }
    }
    let replication = hasOwners ? try await scope.need(ReplicationFeature.self) : nil
    let assigner = replication?.replicator as? any PartitionAssigner
    settings.ownership = assigner.map { AssignedProjections(assigner: $0) }
    let loop = try EventLoop.start(name: "declarations", pool: scope.loops.pool, time: scope.time)
    let catalogue = DeclarationRegistry(
      settings, log: log, engine: engine, on: loop, logger: scope.logger, registry: scope.metrics)
    scope.onStop { _ in
      await catalogue.close()
      await loop.shutdown()
    }
    await catalogue.start()
    scope.provide(catalogue as any TableRegistry)
    let erasures = ErasureWorker(catalogue) { [weak features = scope.features] in
      try await ConsumerList.groupOffsets(in: $0, of: log, broker: features?.started(KafkaFeature.self))
    }
    let running = Running(
      catalogue: catalogue, erasures: erasures, erasureCalls: erasureCalls, appends: appends)
    guard scope.isServing else { return running }
    erasureCalls.serve { [weak erasures = running.erasures] first, _ in
      await erasures?.progress(from: max(0, first))
    }
    scope.onStop { await erasureCalls.close(by: $0) }
    scope.spawn(on: loop) { await erasures.run() }
    scope.spawn(on: loop) { await catalogue.run() }
    scope.spawn(on: loop) { await catalogue.sampleLags() }
    let folder = try await scope.need(SettingsFeature.self).folder
    // Topics that a file creates must not precede those of the configuration, which the leader's earlier steps create.
    try await scope.whenLeading {
      await catalogue.waitUntilOpen()
      folder.lead(scope, with: catalogue) { try configuration.eventSchemas() }
      scope.every(.seconds(1), "declaration-folder", after: .zero, on: loop) { try await folder.scan() }
    }
    try await appends.start(scope, onFollowers: hasOwners) { request, _ in
      try await catalogue.append(request)
    }
    if let assigner { takePartitions(from: assigner, for: catalogue, replication?.control.fitness, scope) }
    try await divergences.start(scope) { [weak catalogue] name, _ in catalogue?.noteDivergence(of: name) }
    try await buildFailures?.start(scope) { [weak catalogue] name, _ in catalogue?.buildFailure(of: name) }
    scope.health.state = health(of: running)
    scope.reportHealth { health(of: running) }
    return running
  }

  private func takePartitions(
    from assigner: any PartitionAssigner, for catalogue: DeclarationRegistry, _ fitness: FitnessMonitor?,
    _ scope: FeatureScope
  ) {
    assigner.takePartitions { [weak fitness] in fitness?.lacksDatabase != true }
    scope.onStop { _ in assigner.takePartitions { false } }
    scope.spawn {
      var known: Ownership?
      for await status in assigner.statuses where status.leadership.ownership != known {
        known = status.leadership.ownership
        catalogue.noteOwnership()
      }
    }
  }

  /// One user's mistake is no reason to take a node out of service, unless the operator says so.
  private func health(of running: Running) -> HealthState {
    var reasons = running.catalogue.failure.map { ["reading the declarations failed: \($0)"] } ?? []
    var missing = Set(configuration.required)
    for projection in running.catalogue.projections {
      for status in projection.statuses {
        if let failure = status.failure {
          reasons.append("\(status.isBuild ? "the build of " : "")\(projection.name) has stopped: \(failure)")
        } else if !status.isBuild {
          missing.remove(projection.name.text)
        }
      }
      reasons += projection.warnings.map { "\(projection.name): \($0)" }
    }
    reasons += running.erasures.obstacles.map { "an erasure is outstanding for \($0)" }
    reasons += running.catalogue.losses.values.sorted()
    reasons += missing.sorted().map { "the required projection \($0) is not running" }
    let reason = reasons.joined(separator: "; ")
    return reasons.isEmpty ? .ready : missing.isEmpty ? .degraded(reason: reason) : .notReady(reason: reason)
  }
}

/// The declared projections in the cluster's assignment, in which each projection is a group.
private struct AssignedProjections: ProjectionOwnership {
  let assigner: any PartitionAssigner

  var hasOtherNodes: Bool { assigner.status.leadership.inSync.count > 1 }

  func ownPartitions(of projection: ProjectionName) -> Set<Int>? {
    assigner.status.leadership.ownership.groups[projection.text].map { owners in
      Set(owners.indices.filter { owners[$0] == assigner.id })
    }
  }

  func spread(_ projection: ProjectionName, partitions count: Int) async throws {
    try await assigner.spread(projection.text, partitions: count)
  }
}

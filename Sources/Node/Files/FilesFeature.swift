import Chunks
import Cluster
import CommandLine
import Core
import Disk
import FileInterface
package import FileService
import Log
import Namespace
import Observability
package import Projections
import Runtime

/// The file system on the disks of the node.
package struct FilesFeature: NodeFeature {
  package struct Running: Sendable {
    package let service: FileService
    package let administrator: FileAdministrator
  }

  package static let name = "files"
  package static var operations: [AnyNodeOperation] { FilesOperations.all + ContentOperations.all }
  package static var projections: [any Projection] { get throws { [try NamespaceDomain()] } }

  package static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.files.isEnabled ? nil : "files.disks"
  }

  /// Precedes advice that would give up events of which the disks have copies.
  package static let recoveryAdvice =
    "first stop the node and run `varve files recover`, which takes lost events from the copies on the disks"

  private let configuration: FilesConfiguration

  package init(_ node: NodeConfiguration, _ context: NodeContext) {
    configuration = node.files
    context.provide(RecoveryAdvice(projections: ["cluster", "files"], text: Self.recoveryAdvice))
  }

  package func start(_ scope: FeatureScope) async throws -> Running {
    let (logger, time) = (scope.logger, scope.time)
    let log = try await scope.need(LogFeature.self)
    let cluster = try await scope.open(try ClusterDomain())
    let namespace = try await scope.open(try NamespaceDomain(time: time))
    if !configuration.adoptsDisks, try FilesRecovery.isInterrupted(in: scope.context) {
      throw CommandFailure(
        .configuration, "the recovery of the file system was interrupted",
        hint: "run again: varve files recover")
    }
    let data = try FilePath(absolute: scope.data.string)
    var fileDisks = try configuration.fileDisks()
    fileDisks.reserved = [data / DataDirectory.logDirectoryName, data / ReadModelStorage.directoryName]
    let (registry, disks) = try await FileDisks(
      fileDisks, cluster: cluster, namespace: namespace, log: log, time: time,
      logger: logger
    ).register()
    let chunks = try await openChunks(on: disks, of: registry, scope)
    let user = Caller.process
    _ = try await namespace.submit(.createRoot(mode: 0o755, user: user.user, group: user.group))
    let logCopies = try LogCopies(
      of: log, data: data, on: chunks, group: scope.loops, time: time,
      logger: logger)
    let service = FileService(
      try configuration.service(), namespace: namespace, cluster: cluster, chunks: chunks,
      logCopies: logCopies,
      on: scope.loops, time: time, logger: logger)
    try await service.updatePolicies()
    try await service.start(isRecovery: configuration.adoptsDisks)
    scope.onStop { _ in await service.stop() }
    warnOfMissingDisks(of: chunks, for: service.policies.standard, logger)
    scope.spawn { await service.maintain() }
    scope.spawn { await chunks.monitorDisks() }
    scope.every(.seconds(1), "files-cluster") {
      try await service.updatePolicies()
      try await registry.report(chunks.disks)
    }
    if scope.isServing {
      scope.spawn { await Scrubber(service).run() }
      scope.spawn { await Rebuilder(service).run() }
    }
    scope.reportHealth {
      let (problems, disks) = (await RedundancyMonitor(service).problems(), chunks.diskStatistics)
      if disks.online == 0 { return .notReady(reason: "all \(disks.offline) disks are offline") }
      return problems.isEmpty ? .ready : .degraded(reason: problems.joined(separator: "; "))
    }
    service.addMetrics(to: scope.metrics)
    logger.info("file system open", ["disks": .int(disks.count)])
    return Running(
      service: service,
      administrator: FileAdministrator(
        service, disks: registry, addresses: configuration.addresses.map { "\($0)" }))
  }

  private func openChunks(on disks: [DiskConfiguration], of registry: DiskRegistry, _ scope: FeatureScope)
    async throws -> ChunkStore
  {
    let pool = try BlockingPool(name: "chunks", threads: configuration.threads, queueLimit: 4096)
    scope.onStop { _ in await pool.shutdown() }
    var settings = ChunkStoreConfiguration(
      nodeID: "\(registry.node.uuid)", clusterID: "\(registry.clusterID.uuid)", disks: disks)
    settings.placement.allowsDegraded = configuration.allowsFewerDisks
    settings.placement.parityChunksMinimum = configuration.parityChunksMinimum
    settings.threadsPerDisk = configuration.threads
    settings.monitoring.checkInterval = configuration.diskCheckInterval
    settings.monitoring.failureThreshold = configuration.diskFailuresMaximum
    let chunks = try ChunkStore(settings, pool: pool, time: scope.time, log: scope.logger)
    await chunks.checkDisks()
    for disk in chunks.disks where !disk.isStalled { scope.logger.warnIfExposed(disk.configuration.path) }
    return chunks
  }

  private func warnOfMissingDisks(of chunks: ChunkStore, for coding: StripeCoding, _ logger: Logger) {
    let disks = chunks.disks
    for disk in disks where disk.state == .offline {
      logger.warning("disk offline", ["disk": .string(disk.id), "reason": .string(disk.lastError ?? "")])
    }
    if disks.count >= coding.chunks { return }
    let effect =
      chunks.hasDisks(forChunks: coding.chunks)
      ? "chunks share disks"
      : chunks.hasDisks(forChunks: 1 + coding.parityChunks) ? "stripes are narrower" : "writes are refused"
    logger.warning(
      "fewer disks than a stripe has chunks",
      [
        "disks": .int(disks.count), "policy": .describing(coding),
        "effect": .string(effect),
      ])
  }
}

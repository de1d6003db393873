package import Chunks
import CommandLine
import Core
import Damage
import Database
import Disk
import EventLog
package import Features
package import FileService
package import FilesHTTP
import FilesOnCluster
import LogReplication
import Membership
import Namespace
import NodeTables
import Observability
package import Projections
import Runtime
import Topology

/// The file system on the disks of the node. In a cluster the leader runs it, on the disks of all nodes.
package struct FilesFeature: NodeFeature {
  package struct Running: Sendable {
    package let service: FileService
    package let administrator: FileAdministrator
    package let uploads: ResumableUploads
  }

  package static let name = "files"
  package static var projections: [any Projection] { get throws { [try NamespaceDomain()] } }

  package static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.effectiveFiles.isEnabled ? nil : "files.disks"
  }

  /// Precedes advice that would give up events of which the disks have copies.
  package static let recoveryAdvice =
    "first stop the node and run `varve recover`, which takes lost events from the copies on the disks"

  private static let heartbeatInterval = Duration.milliseconds(500)
  /// The most by which a scheduled snapshot is late.
  private static let scheduleInterval = Duration.seconds(10)

  private let configuration: FilesConfiguration
  /// The copied topics whose history is limited, on a single node.
  private let limitedTopics: [CopiedTopic]

  package init(_ node: NodeConfiguration, _ context: NodeContext) {
    configuration = node.effectiveFiles
    limitedTopics = CopiedTopic.allCases.filter { node.history.isLimited($0.rawValue) }
    if node.isInCluster { return }
    context.provide(RecoveryAdvice(projections: ["cluster", "files"], text: Self.recoveryAdvice))
  }

  package func start(_ scope: FeatureScope) async throws -> Running {
    let logger = scope.logger
    let time = scope.time
    let log = try await scope.need(LogFeature.self)
    let shared = try await scope.need(SettingsFeature.self)
    let cluster = try await scope.open(try TopologyDomain())
    let namespace = try await scope.open(
      try NamespaceDomain(time: time))
    try await scope.waitUntilLeading()
    if !configuration.adoptsDisks, try FilesRecovery.isInterrupted(in: scope.context) {
      throw CommandFailure(
        .configuration, "the recovery of the file system was interrupted",
        hint: "run again: varve recover")
    }
    let storage =
      scope.features.isInCluster
      ? try await openClusterDisks(cluster, namespace, scope)
      : try await openOwnDisks(cluster, namespace, beside: log, scope)
    let disks = storage.disks
    let chunks = storage.disks.chunks
    let user = Caller.process
    _ = try await namespace.submit(.createRoot(mode: 0o755, user: user.user, group: user.group))
    var settings = try configuration.service()
    settings.isLogShortOfSpace = { log.isShortOfSpace }
    settings.freeBytesOfLog = { [context = scope.context] in
      let free = try? await context.loops.pool.perform {
        try [context.data, log.path].map { try LocalFileSystem().space(at: $0).availableBytes }.min()
      }
      // The log itself reports a disk that cannot be measured.
      return free ?? .max
    }
    settings.gracePeriod *= storage.leasesOfGrace
    let service = FileService(
      settings, namespace: namespace, cluster: cluster, chunks: chunks, durability: storage.durability,
      damage: scope.features.damage?.store, on: scope.loops, time: time, logger: logger)
    try await service.updatePolicies()
    try await service.start()
    if !chunks.isInCluster { warnOfMissingDisks(of: chunks, for: service.policies.standard, logger) }

    let administrator = FileAdministrator(
      service, disks: disks, addresses: configuration.addresses.map { "\($0)" },
      logHealth: scope.context.health.component(LogFeature.name))
    scope.onStop { _ in await service.stop() }
    scope.spawn { await service.maintain() }
    scope.spawn { await chunks.monitorDisks() }
    let policies = CachedQuery<Void>()
    scope.every(.seconds(1), "files-cluster") {
      try await policies.value(in: cluster) { try await service.updatePolicies() }
      try await disks.recordStates(usesCache: true)
    }
    if scope.isServing {
      scope.spawn { await service.mergePatches(every: configuration.mergeDelay) }
      // The job reports settings that cannot be read.
      let schedules = (try? await shared.inForce()?.snapshotSchedules) ?? []
      scope.every(schedules.map { $0.interval / 10 }.reduce(Self.scheduleInterval, min), "files-snapshots") {
        try await service.follow(try await shared.inForce()?.snapshotSchedules ?? [])
      }
      scope.spawn { await service.heal() }
      scope.spawn { await Scrubber(service).run() }
      scope.spawn { await Rebuilder(service).run() }
    }
    scope.reportHealth {
      let problems = await administrator.problems()
      let disks = chunks.diskStatistics
      if disks.online == 0 { return .notReady(reason: "all \(disks.offline) disks are offline") }
      return problems.isEmpty ? .ready : .degraded(reason: problems.joined(separator: "; "))
    }
    service.addMetrics(to: scope.metrics)
    scope.provide(DiskCounter { chunks.transfers })
    logger.info("file system open", ["disks": .int(chunks.disks.count)])
    return Running(service: service, administrator: administrator, uploads: openUploads(to: service, scope))
  }

  private func openUploads(to service: FileService, _ scope: FeatureScope) -> ResumableUploads {
    let uploads = ResumableUploads(
      configuration.uploads, files: service.connect(as: UUID.random()), owner: .process,
      time: scope.time,
      logger: scope.logger)
    // Otherwise the HTTP port has this job.
    if scope.isServing && configuration.http.addresses.isEmpty {
      scope.every(FilesConfiguration.uploadExpiryInterval, "upload-expiry") { await uploads.removeExpired() }
    }
    return uploads
  }

  private struct Storage {
    let disks: ClusterDisks
    let durability: any FileDurability
    /// The length of the grace period, as a number of leases.
    var leasesOfGrace = 1
  }

  private func openOwnDisks(
    _ cluster: DomainService<TopologyDomain>, _ namespace: DomainService<NamespaceDomain>,
    beside log: EventLog, _ scope: FeatureScope
  ) async throws -> Storage {
    let disks = try await SingleNodeStart(
      try configuration.diskSettings(data: scope.data), cluster: cluster, namespace: namespace, log: log,
      time: scope.time, logger: scope.logger
    ).openDisks { try openChunks($0, scope) }
    let chunks = disks.chunks
    // The recovery after a crash may need these disks.
    do {
      _ = try await chunks.restoreMarkers { scope.isServing && $0.state != .online && !$0.isStalled }
    } catch {
      scope.logger.warning("writing a disk marker failed", ["cause": .error(error)])
    }
    for disk in chunks.disks where !disk.isStalled { scope.logger.warnIfExposed(disk.configuration.path) }
    if scope.isServing { scope.every(.seconds(1), "files-packs") { try await chunks.maintainPacks() } }
    // The copies have the topics that exist now.
    for topic in limitedTopics { try await HistoryTrimmer.prepare(TopicName(topic.rawValue), in: log) }
    let logCopies = try LogCopies(
      of: log, data: try FilePath(absolute: scope.data.string), on: chunks, group: scope.loops,
      time: scope.time,
      logger: scope.logger)
    return Storage(
      disks: disks, durability: LocalDurability(logCopies: logCopies, isRecovery: configuration.adoptsDisks))
  }

  private func openClusterDisks(
    _ cluster: DomainService<TopologyDomain>, _ namespace: DomainService<NamespaceDomain>,
    _ scope: FeatureScope
  ) async throws -> Storage {
    let holders = try await scope.need(HolderFeature.self).holders
    var own: NodeID?
    // The first leader of a cluster records itself within a second.
    try await scope.standBy {
      let members = try await cluster.read { tables throws(DatabaseError) in
        try await TopologyQueries(tables).nodes(includingRemoved: true)
      }
      own = holders.ownMember(among: members)
      return own != nil
    }
    guard let leadership = holders.beginLeading(), let node = own else {
      throw Postponement(reason: "the node no longer leads", cause: scope.features.notLeader)
    }
    let chunks = try openChunks(ChunkStoreConfiguration(generation: leadership.generation), scope)
    await holders.sendHeartbeats()
    let disks = try await ClusterDisks(
      leader: node, cluster: cluster, namespace: namespace, chunks: chunks, logger: scope.logger
    ) { holders.membership(of: $0) }
    do { try await disks.refresh() } catch {
      guard error.number == .wouldBlock else { throw error }
      // After a recovery, the next node that joins makes the leader replace its former member.
      throw Postponement(reason: "\(error)", cause: error)
    }
    scope.every(Self.heartbeatInterval, "files-heartbeats") {
      await holders.sendHeartbeats()
      chunks.followHolders()
    }
    scope.every(.seconds(1), "files-disks") { try await disks.refresh(usesCache: true) }
    let durability = ReplicatedDurability(
      epoch: UInt32(leadership.epoch), mayLackEvents: leadership.epoch >= Leadership.recoveryEpochs)
    // Clients need up to one lease to notice that a leader hangs.
    return Storage(disks: disks, durability: durability, leasesOfGrace: 2)
  }

  private func openChunks(_ disks: ChunkStoreConfiguration, _ scope: FeatureScope) throws -> ChunkStore {
    let pool = try BlockingPool(name: "chunks", threads: configuration.threads, queueLimit: 4096)
    scope.onStop { _ in await pool.shutdown() }
    var settings = disks
    settings.placement.parityChunksMinimum = configuration.parityChunksMinimum
    settings.threadsPerDisk = configuration.threads
    settings.monitoring.checkInterval = configuration.diskCheckInterval
    settings.monitoring.failureThreshold = configuration.diskFailuresMaximum
    let chunks = try ChunkStore(settings, pool: pool, time: scope.time, log: scope.logger)
    scope.onStop { _ in
      // A recovery opens the disks again in the same process, so their locks must end. A removal fails only if the disk is gone already.
      for disk in chunks.disks where !scope.isServing { try? chunks.removeDisk(disk.number) }
    }
    return chunks
  }

  private func warnOfMissingDisks(of chunks: ChunkStore, for coding: StripeCoding, _ logger: Logger) {
    let disks = chunks.disks
    for disk in disks where disk.state == .offline {
      logger.warning("disk offline", ["disk": .string(disk.id), "reason": .string(disk.lastError ?? "")])
    }
    if disks.count >= coding.chunks { return }
    let effect =
      disks.count > coding.parityChunks
      ? "stripes are narrower"
      : disks.count > configuration.parityChunksMinimum ?? .max
        ? "stripes have less parity" : "writes are refused"
    logger.warning(
      "fewer disks than a stripe has chunks",
      [
        "disks": .int(disks.count), "policy": .describing(coding),
        "effect": .string(effect),
      ])
  }
}

/// The counts of the disks that a feature has opened, by their names.
package struct DiskCounter: Sendable {
  package let read: @Sendable () -> [String: DiskTransfers]
}

extension FilesFeature.Running {
  /// A new client, with handles of its own.
  package var client: LocalFileOperations { service.connect(as: UUID(high: 0, low: 0)) }
}

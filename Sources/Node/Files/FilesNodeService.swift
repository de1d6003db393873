import Chunks
import Cluster
import CommandLine
import Core
package import Disk
import FileInterface
package import FileService
import FilesGateway
import Log
import Mount
import Namespace
package import Observability
import Projections
package import Runtime

/// The file system of the node. Disabled without disks.
package final class FilesNodeService: Service {
  private struct Running: Sendable {
    let service: FileService
    let chunks: ChunkStore
    let mounts: [Mount]
    let server: FilesServer?
    var tasks: [Task<Void, Never>]
  }

  /// Precedes advice that would give up events of which the disks have copies.
  package static let recoveryAdvice =
    "first stop the node and run `varve files recover`, which takes lost events from the copies on the disks"

  package let name = "files"
  private let configuration: FilesConfiguration
  private let data: FilePath
  private let metrics: MetricRegistry
  private let log: EventLogService
  private let projections: ProjectionService
  private let group: EventLoopGroup
  private let pool: BlockingPool?
  private let health: HealthComponent?
  private let logger: Logger
  private let time: any TimeSource
  private let running = LockedValue<Running?>(nil)

  /// - Parameter projections: must be open when this service starts.
  package init(
    _ configuration: FilesConfiguration, data: FilePath, log: EventLogService, projections: ProjectionService,
    on group: EventLoopGroup, metrics: MetricRegistry, health: Health, logger: Logger, time: some TimeSource
  ) throws {
    self.configuration = configuration
    self.data = data
    self.log = log
    self.projections = projections
    self.group = group
    self.metrics = metrics
    self.health = configuration.isEnabled ? health.component("files") : nil
    self.logger = logger
    self.time = time
    pool =
      configuration.isEnabled
      ? try BlockingPool(name: "chunks", threads: configuration.threads, queueLimit: 4096) : nil
  }

  /// Nil before the start, and without disks.
  package var service: FileService? { running.withLock { $0?.service } }

  /// Prepares `recoverLog` for partitions that are damaged. Call it before the log is opened.
  package func replaceDamagedPartitions(isForced: Bool) async throws {
    guard configuration.isEnabled else { return }
    try await unusedLogCopies().replaceDamagedPartitions(
      in: try FilePath(absolute: data.string), isForced: isForced)
  }

  /// The directories of the copies that a node has set aside.
  package func logCopiesSetAside() throws -> [FilePath] {
    try FileLogCopies(on: try configuration.diskPaths(), time: time, logger: logger).setAside
  }

  private func unusedLogCopies() async throws -> FileLogCopies {
    let paths = try configuration.diskPaths()
    try await FileDisks.checkUnused(paths)
    return try FileLogCopies(on: paths, time: time, logger: logger)
  }

  /// Continues the log from its copies on the disks. Call it when the log is open, and the projections are not.
  package func recoverLog(isForced: Bool) async throws -> LogRecovery.Report {
    guard configuration.isEnabled, let log = log.log else { return LogRecovery.Report() }
    let report = try await unusedLogCopies().recover(
      log, in: try FilePath(absolute: data.string), isForced: isForced)
    try LocalFileSystem().replace(atomically: recoveryMarker, with: ByteBuffer())
    try await projections.followRestoredTopics(in: log)
    return report
  }

  /// Call it when the chunks have added what the copies of the log lack.
  package func finishRecovery() throws { try LocalFileSystem().removeDurably(recoveryMarker) }

  /// Until a recovery has read the chunks, a node would remove the newest ones as leaks of a crash.
  private var recoveryMarker: FilePath { data / "files-recovery" }

  package func start() async throws {
    guard let pool else { return }
    guard let log = log.log, let namespace = projections.files, let cluster = projections.cluster else {
      throw projections.failure(of: .cluster) ?? projections.failure(of: .files) ?? EngineError.closed
    }
    let isMending = try CopiedTopic.allCases.contains {
      try DamagedPartition($0, in: log.path, time: time).isBeingReplaced
    }
    if !configuration.adoptsDisks, try isMending || LocalFileSystem().exists(recoveryMarker) {
      throw CommandFailure(
        .configuration, "the recovery of the file system was interrupted",
        hint: "run again: varve files recover")
    }
    let (registry, disks) = try await FileDisks(
      configuration: configuration, cluster: cluster, namespace: namespace, log: log, time: time,
      logger: logger
    ).register()
    var settings = ChunkStoreConfiguration(
      nodeID: "\(registry.node.uuid)", clusterID: "\(registry.clusterID.uuid)", disks: disks)
    settings.placement.allowsDegraded = configuration.allowsFewerDisks
    settings.placement.parityChunksMinimum = configuration.parityChunksMinimum
    settings.threadsPerDisk = configuration.threads
    settings.monitoring.checkInterval = configuration.diskCheckInterval
    settings.monitoring.failureThreshold = configuration.diskFailuresMaximum
    let chunks = try ChunkStore(settings, pool: pool, time: time, log: logger)
    await chunks.checkDisks()
    for disk in chunks.disks where !disk.isStalled { logger.warnIfExposed(disk.configuration.path) }
    let user = Caller.process
    _ = try await namespace.submit(.createRoot(mode: 0o755, user: user.user, group: user.group))
    let logCopies = try LogCopies(
      of: log, data: try FilePath(absolute: data.string), on: chunks, group: group, time: time, logger: logger
    )
    let service = FileService(
      try configuration.service(), namespace: namespace, cluster: cluster, chunks: chunks,
      logCopies: logCopies, on: group,
      time: time, logger: logger
    )
    let administrator = FileAdministrator(
      service, disks: registry, addresses: configuration.addresses.map { "\($0)" })
    try await service.updatePolicies()
    try await service.start()
    warnOfMissingDisks(of: chunks, for: service.policies.standard)
    let tasks = [
      group.next().spawn { await service.maintain() },
      group.next().spawn { await chunks.monitorDisks() },
      group.next().spawn { await self.followCluster(service, registry, chunks) },
    ]
    var mounts: [Mount] = []
    var server: FilesServer?
    do {
      server = try await serve(service, administrator)
      for directory in configuration.mounts where !configuration.skipsMounts {
        mounts.append(try await mount(service, at: directory))
      }
    } catch {
      for mount in mounts { await mount.unmount() }
      await server?.stop(deadline: time.monotonic)
      for task in tasks { task.cancel() }
      throw error
    }
    service.addMetrics(to: metrics)
    running.withLock { [mounts, server] in
      $0 = Running(service: service, chunks: chunks, mounts: mounts, server: server, tasks: tasks)
    }
    logger.info("file system open", ["disks": .int(disks.count)])
  }

  private func warnOfMissingDisks(of chunks: ChunkStore, for coding: StripeCoding) {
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

  /// The addresses of the API; empty before the start.
  package var addresses: [SocketAddress] { running.withLock { $0?.server?.addresses ?? [] } }

  private func serve(_ service: FileService, _ administrator: FileAdministrator) async throws -> FilesServer?
  {
    var addresses: [SocketAddress] = []
    for address in configuration.addresses {
      addresses.append(try SocketAddress(resolving: address, key: "files.listen"))
    }
    if addresses.isEmpty { return nil }
    let identities = configuration.identities.map { FilePath($0) } ?? FileIdentities.directory(data: data)
    try FileIdentities.createLocal(in: identities)
    var settings = FilesServer.Configuration(addresses: addresses, identities: identities)
    settings.service = configuration.api
    settings.service.lifetime = configuration.lease
    settings.service.bootID = try Self.bootID()
    let server = FilesServer(
      settings, on: group,
      administration: administrator, time: time, metrics: metrics, logger: logger
    ) { service.connect(as: $0) }
    try await server.start()
    return server
  }

  private static func bootID() throws -> String {
    var id = ByteBuffer()
    try LocalFileSystem().open("/proc/sys/kernel/random/boot_id", .read).read(exactly: 36, into: &id, at: 0)
    return id.withReadableBytes { String(decoding: $0, as: UTF8.self) }
  }

  /// Applies changes of the cluster's policies to new stripes, and reports the state of the disks to it.
  private func followCluster(
    _ service: FileService, _ registry: DiskRegistry, _ chunks: ChunkStore
  ) async {
    while true {
      do throws(CancellationError) { try await time.sleep(for: .seconds(1)) } catch { return }
      do throws(FileOperationError) {
        try await service.updatePolicies()
        try await registry.report(chunks.disks)
      } catch {
        if !Task.isCancelled { logger.warning("updating the cluster failed", ["cause": .describing(error)]) }
      }
    }
  }

  private func mount(_ service: FileService, at directory: String) async throws -> Mount {
    var random = SystemRandomNumberGenerator()
    let client = service.connect(as: UUID(version4: &random))
    let (user, root) = (Caller.process, try await client.attributes(of: .root))
    // Nobody else may use the mount of a user other than root.
    if (try? Permissions.check(.changeNames, of: root, for: user)) == nil {
      logger.warning(
        "the user of the node cannot write to the root directory of its mount",
        [
          "directory": .string(directory), "owner": .string("\(root.user):\(root.group)"),
          "hint": .string("`varve files chown \(user.user):\(user.group) /` gives it to this user"),
        ])
    }
    return try await Mount(at: directory, of: client, on: group, logger: logger)
  }

  package func run() async throws {
    guard let running = running.withLock({ $0 }), let health else {
      return try await time.sleep(until: .never)
    }
    let scrubbing = group.next().spawn { await Scrubber(running.service).run() }
    let rebuilding = group.next().spawn { await Rebuilder(running.service).run() }
    self.running.withLock { $0?.tasks += [scrubbing, rebuilding] }
    while !Task.isCancelled {
      let problems = await RedundancyMonitor(running.service).problems()
      let state = Self.state(running.chunks.diskStatistics, problems)
      if health.state != state { health.state = state }
      do throws(CancellationError) { try await time.sleep(for: .seconds(1)) } catch { return }
    }
  }

  private static func state(_ disks: DiskStatistics, _ problems: [String]) -> HealthState {
    if disks.online == 0 { return .notReady(reason: "all \(disks.offline) disks are offline") }
    return problems.isEmpty ? .ready : .degraded(reason: problems.joined(separator: "; "))
  }

  package func stop(deadline: MonotonicInstant) async {
    let running = running.withLock { running in
      defer { running = nil }
      return running
    }
    if let running {
      for mount in running.mounts { await mount.unmount() }
      await running.server?.stop(deadline: deadline)
      for task in running.tasks { task.cancel() }
      for task in running.tasks { await task.value }
      await running.service.stop()
    }
    await pool?.shutdown()
  }
}

package import Disk
import Needles
package import Observability
package import Runtime
package import VolumeGateway
import VolumeProtocol

/// The service that owns the volumes. It opens them after the master has sent its configuration, and closes them after
/// the listeners have stopped.
package final class VolumeCoreService: Service {
  package let name = "volumes"
  private let options: VolumeOptions
  private let access: VolumeServerAccess
  private let files: any FileSystem
  private let pool: BlockingPool
  private let master: MasterClient
  private let logger: Logger
  private let health: HealthComponent
  private let reporter: VolumeChangeReporter?
  private let metrics: MetricRegistry
  private let credentials: StorageCredentials
  private let opened = LockedValue<VolumeServer?>(nil)
  /// For maintenance, so that it does not delay requests.
  private let lowPriorityPool = LockedValue<BlockingPool?>(nil)
  /// The remote storages of the master's configuration; nil: none.
  private let tiers = LockedValue<BucketStorages?>(nil)

  /// - Parameter reporter: records changes of volumes in the event log, if there is one.
  package init(
    _ options: VolumeOptions, access: VolumeServerAccess, files: any FileSystem, pool: BlockingPool,
    master: MasterClient, reporter: VolumeChangeReporter?, credentials: StorageCredentials,
    metrics: MetricRegistry, logger: Logger, health: HealthComponent
  ) {
    self.health = health
    self.credentials = credentials
    self.reporter = reporter
    self.metrics = metrics
    (self.options, self.access, self.files, self.pool) = (options, access, files, pool)
    (self.master, self.logger) = (master, logger)
  }

  /// nil before the volumes are open.
  package var server: VolumeServer? { opened.withLock { $0 } }

  package func start() async throws {
    for location in options.locations { logger.warnIfExposed(location.path, in: files) }
    let backends = try await master.configuration().storageBackends
    if !backends.isEmpty {
      let storages = try BucketStorages(
        backends, defaultKey: try credentials.find(), metrics: metrics, logger: logger)
      tiers.withLock { $0 = storages }
    }
    let lowPriorityPool = try BlockingPool(
      name: "volume-care", threads: 2, queueLimit: 256, lowPriority: true)
    self.lowPriorityPool.withLock { $0 = lowPriorityPool }
    let server = try await openVolumes()
    opened.withLock { $0 = server }
    reportDamage()
    logger.info(
      "volumes opened",
      [
        "count": .int(server.store.volumes.count),
        "in_shards": .int(Set(server.shards.open.map(\.volume.id)).count),
      ])
  }

  /// Runs the maintenance of remote storages, and keeps the health up to date.
  package func run() async throws {
    while true {
      if tiers.withLock({ $0 }) != nil { await server?.maintainRemoteStorages() }
      try await SystemTime().sleep(for: VolumeServer.remoteMaintenanceInterval)
      reportDamage()
    }
  }

  private func reportDamage() {
    let damaged = server?.damagedVolumes() ?? []
    if let first = damaged.first {
      health.state = .degraded(reason: "volume \(first) is damaged (\(damaged.count) in all), see the log")
    } else if case .degraded = health.state {
      health.state = .ready
    }
  }

  /// Volumes with both offset widths, which one server cannot have.
  private struct MixedOffsetWidths: Error, CustomStringConvertible {
    let description: String
  }

  /// Without `-index.offsetBytes` the existing volumes determine the width.
  private func openVolumes() async throws -> VolumeServer {
    if let width = options.offsetWidth { return try await open(width) }
    let wide: String
    do throws(NeedleError) {
      return try await open(.four)
    } catch {
      guard case .offsetWidth(let path, 5) = error else { throw error }
      wide = "\(path)"
    }
    logger.info("using offset width of existing volumes", ["bytes": .int(5)])
    do throws(NeedleError) {
      return try await open(.five)
    } catch {
      guard case .offsetWidth(let path, let found) = error else { throw error }
      throw MixedOffsetWidths(
        description: "\(wide) says that offsets have 5 bytes, and \(path) that they have \(found): "
          + "move the volumes of one width to another server, or restore a file that is wrong")
    }
  }

  private func open(_ width: OffsetWidth) async throws(NeedleError) -> VolumeServer {
    var volumes = VolumeStore.Configuration(
      locations: options.locations, indexDirectory: options.indexDirectory)
    if let reporter { volumes.onChange = { reporter.note($0) } }
    var dependencies = VolumeDependencies(
      files: files, pool: pool, time: SystemTime(), offsetWidth: width, mapKind: options.mapKind)
    if let tiers = tiers.withLock({ $0 }) { dependencies.remotes = tiers.storages }
    return try await VolumeServer.open(
      options.server, access: access, volumes: volumes,
      onShardChange: { [reporter] in reporter?.note($0) }, parts: dependencies,
      lowPriorityPool: lowPriorityPool.withLock { $0 },
      master: master, logger: logger)
  }

  package func stop(deadline: MonotonicInstant) async {
    // The next start removes incomplete files.
    await lowPriorityPool.withLock { $0 }?.shutdown()
    server?.shards.close()
    for failure in await server?.store.close() ?? [] {
      logger.error(
        "closing volume failed",
        ["volume": .describing(failure.paths.id), "cause": .error(failure.error)])
    }
  }
}

/// Sends heartbeats to the master. It starts last, because the master sends clients at once, and stops first.
package final class HeartbeatService: Service {
  /// The master reported another server with the same directories.
  package struct DuplicateDirectories: Error, CustomStringConvertible {
    package let uuids: [String]
    package var description: String {
      "stopping, because the master keeps reporting duplicate volume directories; another server has these IDs in its "
        + "vol_dir.uuid: \(uuids.joined(separator: ", "))"
    }
  }

  package let name = "heartbeat"
  private let core: VolumeCoreService
  private let master: MasterClient
  private let stopDelay: Duration
  private let time: any TimeSource
  private let duplicates = LockedValue(false)

  package init(_ core: VolumeCoreService, _ master: MasterClient, stopDelay: Duration, time: any TimeSource) {
    (self.core, self.master, self.stopDelay, self.time) = (core, master, stopDelay, time)
  }

  package var hasDuplicateDirectories: Bool { duplicates.withLock { $0 } }

  package func run() async throws {
    guard let server = core.server else { preconditionFailure("the volumes must be opened first") }
    if case .duplicateDirectories(let uuids) = await master.heartbeat(for: server) {
      duplicates.withLock { $0 = true }
      throw DuplicateDirectories(uuids: uuids)
    }
    // After leaving the master, the server keeps serving until it is stopped.
    try await time.sleep(until: .never)
  }

  /// Leaves the master, and keeps serving for a while: clients may still have cached this server's address.
  package func stop(deadline: MonotonicInstant) async {
    core.server?.beginStopping()
    master.leave()
    do throws(CancellationError) {
      try await time.sleep(until: min(deadline, time.monotonic.advanced(by: stopDelay)))
    } catch {
      // A second signal: stop now.
    }
    await master.channels.close()
  }
}

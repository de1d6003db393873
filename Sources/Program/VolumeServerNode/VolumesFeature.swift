import Disk
import Features
import Needles
import Node
import Observability
import Runtime
import VolumeGateway
import VolumeProtocol

/// The volumes. They are opened after the master has sent its configuration, and closed after the ports.
struct VolumesFeature: Feature {
  static let name = "volumes"
  static let loggingModule = "volume"

  let options: VolumeOptions
  let access: VolumeServerAccess
  let files: any FileSystem
  let master: MasterClient
  /// One for each volume map that records the changes of volumes.
  let reporters: [VolumeChangeReporter]

  func start(_ scope: FeatureScope) async throws -> VolumeServer {
    let logger = scope.logger
    for location in options.locations { logger.warnIfExposed(location.path, in: files) }
    var parts = VolumeDependencies(
      files: files, pool: scope.loops.pool, time: scope.time, offsetWidth: .four, mapKind: options.mapKind)
    let backends = try await master.configuration().storageBackends
    let tiers =
      backends.isEmpty
      ? nil
      : try await BucketStorages(backends, metrics: scope.metrics, logger: logger)
    if let tiers { parts.remotes = tiers.storages }
    // For maintenance, so that it does not delay requests.
    let lowPriorityPool = try BlockingPool(
      name: "volume-care", threads: 2, queueLimit: 256, lowPriority: true)
    let server = try await openVolumes(parts, lowPriorityPool, logger)
    scope.onStop { _ in
      await server.saveDamage()
      // The next start removes incomplete files.
      await lowPriorityPool.shutdown()
      server.shards.close()
      for failure in await server.store.close() {
        logger.error(
          "closing volume failed", ["volume": .describing(failure.paths.id), "cause": .error(failure.error)])
      }
    }
    reportDamage(of: server, to: scope.health)
    server.onScrubFinding { [health = scope.health] in reportDamage(of: $0, to: health) }
    scope.run {
      let interval = VolumeServer.remoteMaintenanceInterval
      await PeriodicJob("volume-maintenance", every: interval, after: .zero, time: scope.time).run {
        await server.forgetResolvedFailures()
        reportDamage(of: server, to: scope.health)
        await server.saveDamage()
        if tiers != nil { await server.maintainRemoteStorages() }
      }
    }
    logger.info(
      "volumes opened",
      [
        "count": .int(server.store.volumes.count),
        "in_shards": .int(Set(server.shards.open.map(\.volume.id)).count),
      ])
    return server
  }

  private func reportDamage(of server: VolumeServer, to health: HealthComponent) {
    let damaged = server.damagedVolumes()
    if !damaged.isEmpty {
      let ids = damaged.prefix(20).map { "\($0)" }.joined(separator: ", ")
      health.state = .degraded(
        reason: "damaged volumes: \(ids) (\(damaged.count) in all); the log or a scrub shows the damage")
    } else if case .degraded = health.state {
      health.state = .ready
    }
  }

  /// Volumes with both offset widths, which one server cannot have.
  private struct MixedOffsetWidths: Error, CustomStringConvertible {
    let description: String
  }

  /// Without `-index.offsetBytes` the existing volumes determine the width.
  private func openVolumes(_ parts: VolumeDependencies, _ pool: BlockingPool, _ logger: Logger) async throws
    -> VolumeServer
  {
    try VolumeServer.loadImageLibrary()
    if let width = options.offsetWidth { return try await open(width, parts, pool, logger) }
    let wide: String
    do {
      return try await open(.four, parts, pool, logger)
    } catch {
      guard case .offsetWidth(let path, 5) = error else { throw error }
      wide = "\(path)"
    }
    logger.info("using offset width of existing volumes", ["bytes": .int(5)])
    do {
      return try await open(.five, parts, pool, logger)
    } catch {
      guard case .offsetWidth(let path, let found) = error else { throw error }
      throw MixedOffsetWidths(
        description: "\(wide) says that offsets have 5 bytes, and \(path) that they have \(found): "
          + "move the volumes of one width to another server, or restore a file that is wrong")
    }
  }

  private func open(
    _ width: OffsetWidth, _ parts: VolumeDependencies, _ lowPriorityPool: BlockingPool, _ logger: Logger
  ) async throws(NeedleError) -> VolumeServer {
    var volumes = VolumeStore.Configuration(
      locations: options.locations, indexDirectory: options.indexDirectory)
    volumes.onChange = { [reporters] in for reporter in reporters { reporter.note($0) } }
    var parts = parts
    parts.offsetWidth = width
    return try await VolumeServer.open(
      options.server, access: access, volumes: volumes,
      onShardChange: { [reporters] in for reporter in reporters { reporter.note($0) } },
      parts: parts, lowPriorityPool: lowPriorityPool, master: master, logger: logger)
  }
}

/// Sends heartbeats to the master. It starts last, because the master sends clients at once, and stops first.
struct HeartbeatFeature: Feature {
  /// The master reported another server with the same directories.
  private struct DuplicateDirectories: Error, CustomStringConvertible {
    let uuids: [String]
    var description: String {
      "stopping, because the master keeps reporting duplicate volume directories; another server has these IDs in its "
        + "vol_dir.uuid: \(uuids.joined(separator: ", "))"
    }
  }

  static let name = "heartbeat"

  let master: MasterClient
  let stopDelay: Duration
  let hasDuplicateDirectories = LockedValue(false)

  func start(_ scope: FeatureScope) async throws {
    let server = try await scope.need(VolumesFeature.self)
    scope.run {
      // After leaving the master, the server keeps serving until it is stopped.
      guard case .duplicateDirectories(let uuids) = await master.heartbeat(for: server) else { return }
      hasDuplicateDirectories.withLock { $0 = true }
      throw DuplicateDirectories(uuids: uuids)
    }
    scope.onStop { [time = scope.time] deadline in
      server.beginStopping()
      master.leave()
      // Clients may still have cached this server's address.
      do { try await time.sleep(until: min(deadline, time.monotonic.advanced(by: stopDelay))) } catch {
        // A second signal: stop now.
      }
      await master.channels.close()
    }
  }
}

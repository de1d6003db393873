public import GRPC
import Needles
import Observability
import Runtime
public import VolumeProtocol

extension VolumeService {
  /// Scrubs all open volumes, or some, and reports what is damaged.
  ///
  /// Scrubs keep to the rate of maintenance, and pause while clients use the disks.
  public func scrubVolume(
    _ request: VolumeServerPb_ScrubVolumeRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_ScrubVolumeResponse {
    try admit(call)
    var volumes: [NeedleVolume] = []
    for id in request.volumeIds { volumes.append(try volume(id) { "volume id \($0) not found" }) }
    if request.volumeIds.isEmpty { volumes = server.store.volumes }
    var response = VolumeServerPb_ScrubVolumeResponse()
    var broken: [NeedleVolume] = []
    var rateLimiter = BackgroundRateLimiter(
      bytesPerSecond: server.configuration.maintenanceBytesPerSecond, call.loop.time,
      on: server.shards.lowPriorityPool)
    for volume in volumes {
      guard let scrub = try await scrub(volume, try depth(of: request.mode), &rateLimiter) else { continue }
      response.totalVolumes += 1
      response.totalFiles += UInt64(scrub.rowCount)
      await server.recordScrub(of: volume.id, request.mode, isSound: scrub.faults.isEmpty)
      if scrub.faults.isEmpty { continue }
      broken.append(volume)
      response.brokenVolumeIds.append(volume.id.rawValue)
      response.details += scrub.faults.texts
    }
    scrubs.record(request.mode, brokenVolumes: broken.count, at: call.loop.time.wall)
    if request.markBrokenVolumesReadonly { response.details += try await markReadOnly(broken) }
    return response
  }

  private func depth(of mode: VolumeServerPb_VolumeScrubMode) throws(GRPCStatus) -> ScrubDepth {
    switch mode {
    case .index: .index
    // The whole volume is here, so that all of these modes read the same bytes.
    case .full, .local, .reads: .records
    case .unknown, .checksum, .UNRECOGNIZED:
      throw GRPCStatus(.invalidArgument, "unsupported volume scrub mode \(mode.number)")
    }
  }

  /// Scrubs one volume; nil when it was closed meanwhile.
  private func scrub(
    _ volume: NeedleVolume, _ depth: ScrubDepth, _ rateLimiter: inout BackgroundRateLimiter
  ) async throws(GRPCStatus) -> VolumeScrub? {
    do {
      let scrub = try await volume.scrub(depth, &rateLimiter)
      server.store.recordChange(of: volume.id)
      if let first = scrub.faults.listed.first {
        server.logger.error(
          "volume scrub found damage",
          [
            "volume": .describing(volume.id), "faults": .int(scrub.faults.count),
            "first": .string(first.description),
          ])
      }
      return scrub
    } catch .stopped {
      return nil
    } catch {
      throw GRPCStatus(error, "scrub volume \(volume.id)")
    }
  }

  /// Marks damaged volumes as read-only. A failure does not keep the others from being marked.
  ///
  /// - Returns: one line for each volume.
  private func markReadOnly(_ volumes: [NeedleVolume]) async throws(GRPCStatus) -> [String] {
    var marked: [String] = []
    var failures: [GRPCStatus] = []
    for volume in volumes {
      do {
        try await markReadOnly(volume, persists: true)
        marked.append("volume \(volume.id) is now read-only")
      } catch {
        failures.append(error)
      }
    }
    guard let first = failures.first else { return marked }
    throw GRPCStatus(first.code, failures.map(\.message).joined(separator: "\n"))
  }
}

extension VolumeService {
  /// Scrubs all erasure-coded volumes with shards here, or some, and reports what is damaged.
  ///
  /// Scrubs keep to the rate of maintenance, and pause while clients use the disks.
  public func scrubEcVolume(
    _ request: VolumeServerPb_ScrubEcVolumeRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_ScrubEcVolumeResponse {
    try admit(call)
    if request.forceDeletedNeedlesCheck, request.mode != .full, request.mode != .reads {
      throw GRPCStatus(
        .invalidArgument, "deleted needle checks are only supported for FULL and READS scrubs")
    }
    var volumes: [ErasureVolume] = []
    for id in request.volumeIds {
      guard let volume = server.shards.volume(VolumeID(rawValue: id)) else {
        throw GRPCStatus(.notFound, "EC volume id \(id) not found")
      }
      volumes.append(volume)
    }
    if request.volumeIds.isEmpty {
      volumes = Set(server.shards.open.map(\.volume.id)).sorted().compactMap(server.shards.volume)
    }
    var response = VolumeServerPb_ScrubEcVolumeResponse()
    var rateLimiter = BackgroundRateLimiter(
      bytesPerSecond: server.configuration.maintenanceBytesPerSecond, call.loop.time)
    for volume in volumes {
      let depth = try shardDepth(of: request.mode)
      guard
        let scrub = try await scrub(
          volume, depth, includesDeleted: request.forceDeletedNeedlesCheck, &rateLimiter)
      else { continue }
      response.totalVolumes += 1
      response.totalFiles += UInt64(scrub.needleCount)
      await server.recordScrub(of: volume.id, request.mode, isSound: scrub.isSound)
      if scrub.isSound { continue }
      response.brokenVolumeIds.append(volume.id.rawValue)
      response.brokenShardInfos += shardInfos(of: volume, scrub.brokenShards)
      response.details += scrub.faults.texts
    }
    scrubs.record(
      request.mode, brokenVolumes: response.brokenVolumeIds.count,
      brokenShards: response.brokenShardInfos.count, at: call.loop.time.wall)
    return response
  }

  private func shardDepth(of mode: VolumeServerPb_VolumeScrubMode) throws(GRPCStatus) -> ShardScrubDepth {
    switch mode {
    case .index: .index
    case .local: .localNeedles
    case .full: .needles
    case .reads: .reads
    case .checksum: .shards
    case .unknown, .UNRECOGNIZED:
      throw GRPCStatus(.invalidArgument, "unsupported EC volume scrub mode \(mode.number)")
    }
  }

  /// Scrubs one volume; nil when it was closed meanwhile.
  private func scrub(
    _ volume: ErasureVolume, _ depth: ShardScrubDepth, includesDeleted: Bool,
    _ rateLimiter: inout BackgroundRateLimiter
  ) async throws(GRPCStatus) -> ShardScrub? {
    // Readers tolerate outdated locations of a shard, but a scrub would report it as lost.
    server.master.invalidateShards(of: volume.id.rawValue)
    do {
      let scrub = try await server.shards.scrub(
        volume, depth, includesDeleted: includesDeleted,
        from: RemoteShardSource(server: server, volume: volume),
        &rateLimiter)
      if !scrub.isSound {
        server.logger.error(
          "erasure-coded volume scrub found damage",
          [
            "volume": .describing(volume.id), "faults": .int(scrub.faults.count),
            "shards": .describing(scrub.brokenShards.sorted()),
            "first": .string(scrub.faults.listed.first?.description ?? "none, all needles are readable"),
          ])
      }
      return scrub
    } catch .stopped {
      return nil
    } catch {
      throw GRPCStatus(error, "scrub EC volume \(volume.id)")
    }
  }

  private func shardInfos(of volume: ErasureVolume, _ shards: Set<Int>) -> [VolumeServerPb_EcShardInfo] {
    let here = server.shards.shards(of: volume.id).flatMap(\.volume.shards)
    return shards.sorted().map { shard in
      var info = VolumeServerPb_EcShardInfo()
      info.volumeID = volume.id.rawValue
      info.collection = volume.collection
      info.shardID = UInt32(shard)
      // The sizes of shards on other servers are unknown.
      info.size = Int64(here.first { $0.shard == shard }?.bytes ?? 0)
      return info
    }
  }
}

/// Metrics of scrubs, under SeaweedFS's names.
struct ScrubMetrics: Sendable {
  private let last: MetricFamily<Gauge>
  private let volumes: MetricFamily<Counter>
  private let shards: MetricFamily<Counter>

  init(_ registry: MetricRegistry) {
    last = registry.gauge(
      "SeaweedFS_volumeServer_scrub_last_time_seconds",
      help: "Time of the last scrub, in seconds since 1970, by mode.",
      labels: ["mode"])
    volumes = registry.counter(
      "SeaweedFS_volumeServer_scrub_volume_failures",
      help: "Volumes that scrubs found damaged, by mode.",
      labels: ["mode"], naming: .foreign)
    shards = registry.counter(
      "SeaweedFS_volumeServer_scrub_shard_failures",
      help: "Shards that scrubs found damaged, by mode.",
      labels: ["mode"], naming: .foreign)
  }

  /// Records a finished scrub.
  ///
  /// - Parameter brokenShards: nil when the volumes were not erasure-coded.
  func record(
    _ mode: VolumeServerPb_VolumeScrubMode, brokenVolumes: Int, brokenShards: Int? = nil, at time: Timestamp
  ) {
    last.with(mode.metricLabel).set(time.nanoseconds / 1_000_000_000)
    volumes.with(mode.metricLabel).increment(by: UInt64(brokenVolumes))
    if let brokenShards { shards.with(mode.metricLabel).increment(by: UInt64(brokenShards)) }
  }
}

extension VolumeServerPb_VolumeScrubMode {
  fileprivate var metricLabel: String {
    switch self {
    case .unknown, .UNRECOGNIZED: "UNKNOWN"
    case .index: "INDEX"
    case .full: "FULL"
    case .local: "LOCAL"
    case .checksum: "CHECKSUM"
    case .reads: "READS"
    }
  }
}

public import GRPC
import Glibc
import Needles
import Observability
import Runtime
public import VolumeProtocol

extension VolumeService {
  /// The interval between progress messages, in bytes.
  private static let progressBytes = 128 << 20

  public func vacuumVolumeCheck(
    _ request: VolumeServerPb_VacuumVolumeCheckRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VacuumVolumeCheckResponse {
    let volume = try volume(request.volumeID) { "volume id \($0) is not found during check compact" }
    var response = VolumeServerPb_VacuumVolumeCheckResponse()
    response.garbageRatio = volume.garbageRatio
    return response
  }

  /// Copies the live needles of a volume into new files beside it. The compaction is cancelled when the
  /// caller leaves.
  public func vacuumVolumeCompact(
    _ request: VolumeServerPb_VacuumVolumeCompactRequest,
    _ responses: GRPCResponseWriter<VolumeServerPb_VacuumVolumeCompactResponse>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    try admit(call)
    try checkMaintenance()
    let volume = try volume(request.volumeID) { "volume id \($0) is not found during compact" }
    let reported = LockedValue(0)
    let report = try await attempt("compact volume \(volume.id)") { () async throws(NeedleError) in
      try await vacuums.measure(.compact, by: call.loop.time) { () async throws(NeedleError) in
        try await volume.compact(
          bytesPerSecondMaximum: server.configuration.compactionBytesPerSecond ?? 0,
          minimumFreeBytes: Int(clamping: request.preallocate)
        ) { (bytes) async throws(NeedleError) in
          let isDue = reported.withLock { reported in
            guard bytes - reported >= Self.progressBytes else { return false }
            reported = bytes
            return true
          }
          if isDue { try await Self.notify(bytes, responses) }
        }
      }
    }
    if let corrupt = report?.corrupt, let first = corrupt.first {
      server.logger.error(
        "vacuum kept corrupt needles",
        ["volume": .describing(volume.id), "count": .int(corrupt.count), "first": .describing(first)])
    }
  }

  private static func notify(
    _ bytes: Int, _ responses: GRPCResponseWriter<VolumeServerPb_VacuumVolumeCompactResponse>
  ) async throws(NeedleError) {
    var progress = VolumeServerPb_VacuumVolumeCompactResponse()
    progress.processedBytes = Int64(bytes)
    progress.loadAvg1M = load
    do {
      try await responses.send(progress)
    } catch {
      throw .notRun(.cancelled)
    }
  }

  /// The load average of the last minute, per core.
  private static var load: Float {
    var average = 0.0
    // On failure the load is 0, as on an idle machine.
    _ = getloadavg(&average, 1)
    return Float(average) / Float(EventLoopGroup.coreCount)
  }

  /// Replaces the files of the volume with the compacted ones.
  public func vacuumVolumeCommit(
    _ request: VolumeServerPb_VacuumVolumeCommitRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VacuumVolumeCommitResponse {
    try admit(call)
    try checkMaintenance()
    let volume = try volume(request.volumeID) { "volume id \($0) is not found during commit compact" }
    var response = VolumeServerPb_VacuumVolumeCommitResponse()
    response.isReadOnly = !volume.statistics.isWritable
    try await attempt("commit compact volume \(volume.id)") { () async throws(NeedleError) in
      try await vacuums.measure(.commit, by: call.loop.time) { () async throws(NeedleError) in
        try await volume.commitCompaction()
      }
    }
    server.store.recordChange(of: volume.id)
    response.volumeSize = UInt64(volume.statistics.dataBytes)
    return response
  }

  /// Removes the compacted files.
  public func vacuumVolumeCleanup(
    _ request: VolumeServerPb_VacuumVolumeCleanupRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VacuumVolumeCleanupResponse {
    try admit(call)
    try checkMaintenance()
    let volume = try volume(request.volumeID) { "volume id \($0) is not found during cleaning up" }
    try await attempt("clean up volume \(volume.id)") { () async throws(NeedleError) in
      try await volume.cleanUpCompaction()
    }
    return VolumeServerPb_VacuumVolumeCleanupResponse()
  }
}

/// Metrics of vacuums, under SeaweedFS's names.
struct VacuumMetrics: Sendable {
  /// The two phases of a vacuum.
  enum Step: String {
    case compact, commit
  }

  private let seconds: MetricFamily<Histogram>
  private let compactions: MetricFamily<Counter>
  private let commits: MetricFamily<Counter>

  init(_ registry: MetricRegistry) {
    seconds = registry.histogram(
      "SeaweedFS_volumeServer_vacuuming_seconds", help: "Duration of vacuums, by step.", labels: ["type"],
      buckets: .exponential(.seconds, first: 100_000, factor: 2, count: 24))
    compactions = registry.counter(
      "SeaweedFS_volumeServer_vacuuming_compact_count",
      help: "Compactions of volumes, by success.", labels: ["success"],
      naming: .foreign)
    commits = registry.counter(
      "SeaweedFS_volumeServer_vacuuming_commit_count",
      help: "Commits of compacted volumes, by success.", labels: ["success"],
      naming: .foreign)
  }

  /// Runs a step and counts its result. Only successful steps are timed.
  func measure<Output, Failure: Error>(
    _ step: Step, by time: any TimeSource, _ work: () async throws(Failure) -> Output
  ) async throws(Failure) -> Output {
    let start = time.monotonic
    let counter = step == .compact ? compactions : commits
    do {
      let output = try await work()
      counter.with("true").increment()
      seconds.with(step.rawValue).observe(time.monotonic.since(start))
      return output
    } catch {
      counter.with("false").increment()
      throw error
    }
  }
}

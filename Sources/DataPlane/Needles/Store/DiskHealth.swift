import Core
import Disk
public import Runtime

/// Settings of disk probes: small durable writes, whose failures and latencies show that a disk is failing.
public struct DiskProbeSettings: Hashable, Sendable {
  public var interval = Duration.seconds(60)
  /// A probe that takes longer has failed.
  public var timeout = Duration.seconds(2)
  /// The period whose probes count. At least the last `samplesMinimum` do.
  public var window = Duration.seconds(60)
  /// The number of probes before which no disk counts as failing.
  public var samplesMinimum = 10
  /// Latencies from which a probe is slow, by disk type. Others have that of hard disks, whose type is empty.
  public var slowLatencies = [
    "": Duration.milliseconds(500), "ssd": .milliseconds(100), "nvme": .milliseconds(50),
  ]
  public var slowPercent = 20.0
  public var failedPercent = 10.0
  /// The fraction of both percentages down to which a failing disk has to recover.
  public var recoveryFraction = 0.5

  public init() {}
}

/// The condition of a disk according to its probes.
struct DiskHealth {
  private struct Sample {
    let time: MonotonicInstant
    let isSlow: Bool
    let hasFailed: Bool
  }

  private var samples: [Sample] = []
  private(set) var isFailing = false

  /// - Parameter latency: nil for a failed probe.
  mutating func record(
    _ latency: Duration?, at now: MonotonicInstant, _ settings: DiskProbeSettings, diskType: String = ""
  ) {
    let slowLatency = settings.slowLatencies[diskType] ?? settings.slowLatencies[""] ?? settings.timeout
    let hasFailed = latency.map { $0 >= settings.timeout } ?? true
    samples.append(
      Sample(time: now, isSlow: hasFailed || latency.map { $0 >= slowLatency } == true, hasFailed: hasFailed))
    let outdated = samples.prefix { now.since($0.time) >= settings.window }.count
    samples.removeFirst(max(0, min(outdated, samples.count - settings.samplesMinimum)))
    guard samples.count >= settings.samplesMinimum else { return }
    let slow = percentage(\.isSlow)
    let failed = percentage(\.hasFailed)
    if isFailing {
      isFailing =
        slow > settings.slowPercent * settings.recoveryFraction
        || failed > settings.failedPercent * settings.recoveryFraction
    } else {
      isFailing = slow >= settings.slowPercent || failed >= settings.failedPercent
    }
  }

  private func percentage(_ property: (Sample) -> Bool) -> Double {
    Double(samples.count(where: property)) * 100 / Double(samples.count)
  }
}

extension VolumeStore {
  /// Begins a probe of each disk. To be called at every interval of `settings`.
  ///
  /// - Parameters:
  ///   - pool: threads that a failing disk may block, one for each disk.
  ///   - onChange: called when a disk starts or ceases to be failing.
  public func probeDisks(
    _ settings: DiskProbeSettings, on pool: BlockingPool,
    onChange: @escaping @Sendable (DiskLocation) -> Void
  ) throws(PoolError) {
    for location in locations {
      let files = parts.files
      let time = parts.time
      let isBusy = location.state.withLock { state in
        defer { state.isProbing = true }
        return state.isProbing
      }
      if isBusy {
        // The previous probe has not returned.
        location.recordProbe(nil, at: time.monotonic, settings, onChange)
        continue
      }
      try pool.start {
        let start = time.monotonic
        let isWritten = location.writeProbe(files)
        let end = time.monotonic
        location.state.withLock { $0.isProbing = false }
        location.recordProbe(isWritten ? end.since(start) : nil, at: end, settings, onChange)
      }
    }
  }
}

extension DiskLocation {
  /// SeaweedFS's name of the file.
  static let probeName = ".disk-health-check"
  private static let probeBytes = 4096

  /// Writes a small file durably.
  ///
  /// - Returns: false when that fails.
  fileprivate func writeProbe(_ files: any FileSystem) -> Bool {
    do {
      let file = try files.open(settings.path / Self.probeName, [.write, .create])
      var zeros = ByteBuffer(capacity: Self.probeBytes)
      zeros.append(repeating: 0, count: Self.probeBytes)
      try file.write(zeros, at: 0)
      try file.sync()
      try file.close()
      return true
    } catch {
      return false
    }
  }

  fileprivate func recordProbe(
    _ latency: Duration?, at now: MonotonicInstant, _ probe: DiskProbeSettings,
    _ onChange: @Sendable (DiskLocation) -> Void
  ) {
    let hasChanged = state.withLock { state in
      let before = state.health.isFailing
      state.health.record(latency, at: now, probe, diskType: settings.diskType)
      return state.health.isFailing != before
    }
    if hasChanged { onChange(self) }
  }
}

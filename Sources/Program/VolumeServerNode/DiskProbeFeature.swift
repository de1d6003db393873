import CommandLine
import Core
import Disk
import Features
package import Needles
import Observability
import Runtime
import VolumeGateway

/// Probes the disks of a volume server. Masters are not told of volumes on failing ones.
struct DiskProbeFeature: Feature {
  static let name = "disk-probe"
  static let loggingModule = "volume"
  let settings: DiskProbeSettings

  func start(_ scope: FeatureScope) async throws {
    let store = try await scope.need(VolumesFeature.self).store
    // It is never shut down: a failing disk may block its threads for good.
    let pool = try BlockingPool(
      name: Self.name, threads: store.locations.count, queueLimit: store.locations.count)
    scope.run {
      await PeriodicJob("volume-disk-probe", every: settings.interval, time: scope.time).run(
        logger: scope.logger
      ) {
        try store.probeDisks(settings, on: pool) { [logger = scope.logger] location in
          let directory = location.settings.path.string
          if location.isUnavailable {
            logger.error(
              "disk is failing, hiding its volumes from the master", ["directory": .string(directory)])
          } else {
            logger.info("disk has recovered", ["directory": .string(directory)])
          }
        }
      }
    }
  }
}

extension SeaweedSettings {
  private static let probe = "volume.disk.io"

  /// The settings of disk probes in `volume.toml`; nil unless they are enabled.
  package func diskProbe() throws -> DiskProbeSettings? {
    guard try parseBool("\(Self.probe).probe") else { return nil }
    var settings = DiskProbeSettings()
    try set(&settings.interval, "interval")
    try set(&settings.timeout, "timeout")
    try set(&settings.window, "window")
    for (type, name) in [("", "hdd"), ("ssd", "ssd"), ("nvme", "nvme")] {
      try set(&settings.slowLatencies[type, default: .zero], "slow.latency.\(name)")
    }
    if let text = text("\(Self.probe).min.samples") {
      settings.samplesMinimum = try VolumeArguments.number(text, "\(Self.probe).min.samples", 1...100_000)
    }
    try set(&settings.slowPercent, "slow.percent", 0...100)
    try set(&settings.failedPercent, "error.percent", 0...100)
    try set(&settings.recoveryFraction, "recovery.coef", 0...1)
    return settings
  }

  private func set(_ value: inout Duration, _ name: String) throws {
    guard let text = text("\(Self.probe).\(name)") else { return }
    do {
      value = try DurationFormat.read(text)
    } catch {
      throw VolumeArguments.invalid("\(Self.probe).\(name)", text, accepted: "a duration such as 500ms or 1m")
    }
    if value == .zero {
      throw VolumeArguments.invalid("\(Self.probe).\(name)", text, accepted: "a duration above zero")
    }
  }

  private func set(
    _ value: inout Double, _ name: String, _ range: ClosedRange<Double>
  ) throws {
    guard let text = text("\(Self.probe).\(name)") else { return }
    guard let number = Double(text), range.contains(number) else {
      throw VolumeArguments.invalid(
        "\(Self.probe).\(name)", text, accepted: "a number from \(range.lowerBound) to \(range.upperBound)")
    }
    value = number
  }
}

import AdminGateway
import Chunks
import ClusterCalls
import Features
import Node
import Observability
import Runtime

/// The distance of a node, and the load of its disks.
package struct NodeTraffic: Codable, Sendable {
  package struct Disk: Codable, Sendable {
    package let readsPerSecond, writesPerSecond: Double
  }

  package let node: String
  /// From the node that responds, and null for that one.
  package let roundTripMicroseconds: Int?
  /// The rates between the node's last two samples, by the names of its disks.
  package let disks: [String: Disk]
}

/// Measures the `NodeTraffic` of all data nodes.
final class TrafficMeter: Sendable {
  private struct Sample {
    let counts: [String: DiskTransfers]
    let time: MonotonicInstant
    var rates: [String: NodeTraffic.Disk] = [:]
  }

  /// The fastest round counts, since any may wait behind other calls.
  private static let rounds = 3
  private static let timeout = Duration.seconds(1)

  private let features: Features
  private let logger: Logger
  private let method: PeerMethod<Nothing, [String: NodeTraffic.Disk]>
  private let latest = LockedValue<Sample?>(nil)

  init(_ scope: FeatureScope) {
    features = scope.features
    logger = scope.logger
    method = PeerMethod("traffic", scope.context.calls)
    method.serve { [weak self] _, _ in self?.rates }
  }

  private var rates: [String: NodeTraffic.Disk] { latest.withLock { $0?.rates ?? [:] } }

  func sample() {
    let counts = features.context.provided(DiskCounter.self).flatMap { $0.read() }
    var sample = Sample(
      counts: counts.reduce(into: [:]) { $0[$1.key] = $1.value }, time: features.context.time.monotonic)
    if let before = latest.withLock({ $0 }) {
      let seconds = max(1, sample.time.since(before.time) / .seconds(1))
      // A disk that has been retired and added again counts from zero.
      func rate(_ count: Int, after earlier: Int?) -> Double {
        Double(max(0, count - (earlier ?? 0))) / seconds
      }
      for (name, count) in counts {
        sample.rates[name] = NodeTraffic.Disk(
          readsPerSecond: rate(count.reads, after: before.counts[name]?.reads),
          writesPerSecond: rate(count.writes, after: before.counts[name]?.writes))
      }
    }
    latest.withLock { [sample] in $0 = sample }
  }

  /// A node that does not respond in time is left out.
  func measure() async -> [NodeTraffic] {
    let own = NodeTraffic(node: features.nodeName, roundTripMicroseconds: nil, disks: rates)
    var others: [String: NodeTraffic] = [:]
    let deadline = features.context.time.monotonic.advanced(by: Self.timeout)
    for _ in 0..<Self.rounds where features.context.time.monotonic < deadline {
      for (name, (disks, roundTrip)) in await method.callOthers(
        Nothing(), within: Self.timeout, logger: logger)
      {
        let fastest = min(Int(roundTrip / .microseconds(1)), others[name]?.roundTripMicroseconds ?? .max)
        others[name] = NodeTraffic(node: name, roundTripMicroseconds: fastest, disks: disks)
      }
    }
    return [own] + others.values
  }
}

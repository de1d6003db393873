import Chunks
import Core
import LibP2P
import LogReplication
import Observability
import Projections
import Protobuf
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

/// The counts of the disks that a feature has opened, by their names.
struct DiskCounter: Sendable {
  let read: @Sendable () -> [String: DiskTransfers]
}

/// Measures the `NodeTraffic` of all data nodes. A node echoes a few empty frames, and then sends the rates of its disks.
final class TrafficMeter: Sendable {
  private struct Sample {
    let counts: [String: DiskTransfers]
    let time: MonotonicInstant
    var rates: [String: NodeTraffic.Disk] = [:]
  }

  private static let protocolName = "/varve/traffic/1"
  /// The fastest one counts, since any may wait behind other streams.
  private static let echoes = 3
  private static let timeout = Duration.seconds(1)

  private let features: Features
  private let logger: Logger
  private let latest = LockedValue<Sample?>(nil)

  init(_ scope: FeatureScope) {
    (features, logger) = (scope.features, scope.logger)
    scope.context.provide(
      PeerProtocol(name: Self.protocolName) { [weak self] in try await self?.respond(on: $0) })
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
    let others = await features.requestFromOthers(Self.protocolName, logger: logger) { stream in
      let (time, deadline) = (stream.loop.time, stream.loop.deadline(in: Self.timeout))
      var fastest = Self.timeout
      for _ in 0..<Self.echoes {
        let start = time.monotonic
        try await stream.send(Google_Protobuf_BytesValue(), until: deadline)
        _ = try await stream.receive(Google_Protobuf_BytesValue.self, until: deadline)
        fastest = min(fastest, time.monotonic.since(start))
      }
      let disks = try ForwardedMessage.decode(
        [String: NodeTraffic.Disk].self, from: try await stream.receiveToEnd(until: deadline))
      return (microseconds: Int(fastest / .microseconds(1)), disks: disks)
    }
    return [own]
      + others.map { NodeTraffic(node: $0, roundTripMicroseconds: $1.microseconds, disks: $1.disks) }
  }

  private func respond(on stream: PeerStream) async throws {
    let deadline = stream.loop.deadline(in: Self.timeout)
    for _ in 0..<Self.echoes {
      guard let frame = try await stream.receive(Google_Protobuf_BytesValue.self, until: deadline) else {
        return
      }
      try await stream.send(frame, until: deadline)
    }
    try await stream.send(try ForwardedMessage.encode(rates), until: deadline)
  }
}

extension Features {
  /// Runs `body` with a stream to each connected data node, and returns the results by their names. A node that fails is left out.
  func requestFromOthers<Output: Sendable>(
    _ protocolName: String, logger: Logger, _ body: @escaping @Sendable (PeerStream) async throws -> Output
  ) async -> [String: Output] {
    guard let relay = started(RelayFeature.self) ?? nil else { return [:] }
    let status = relay.replicator.status
    return await withTaskGroup(of: (String, Output?).self) { group in
      for other in status.leadership.roster.dataNodes where status.connected.contains(other.id) {
        group.addTask {
          do {
            let result = try await relay.withStream(
              to: other.id, protocol: protocolName, within: .seconds(1), body)
            return (other.name, result)
          } catch {
            logger.debug("requesting a report failed", ["node": .string(other.name), "cause": .error(error)])
            return (other.name, nil)
          }
        }
      }
      var results: [String: Output] = [:]
      for await (name, result) in group { results[name] = result }
      return results
    }
  }
}

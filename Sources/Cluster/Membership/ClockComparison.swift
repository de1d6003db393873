import CommandLine
package import Features
package import LibP2P
package import LogReplication
import Observability
import Runtime

/// The I/O of `ClusterTime`: it reads the clocks of the connected nodes.
package final class ClockComparison: Sendable {
  package static let protocolName = "/varve/clock/1"
  /// The range of valid clock readings, in nanoseconds since 1970. It ends in the year 2255, so that no sum
  /// with an uptime overflows.
  package static let validTimes: Range<Int64> = 1..<9_000_000_000_000_000_000
  /// The longest round trip for which a reading is accepted. A reading errs by up to half of its round trip.
  private static let roundTripMaximum = Duration.seconds(2)

  private let replicator: any ClusterReplicator
  private let clock: NodeClock
  private let health: HealthComponent
  private let logger: Logger
  private let mutex = AsyncMutex()
  private let state: LockedValue<(time: ClusterTime, offsets: [String: Int64])>

  package init(_ replicator: any ClusterReplicator, stored: Int64?, _ scope: FeatureScope) {
    self.replicator = replicator
    clock = scope.context.clock
    health = scope.health
    logger = scope.logger
    let uptime = Int64(scope.time.monotonic.nanoseconds)
    let time = ClusterTime(own: NodeClock.offsetOfMachine, stored: stored.map { $0 - uptime })
    state = LockedValue((time, [:]))
    clock.set(to: time)
  }

  package var isConfirmed: Bool { state.withLock { $0.time.isConfirmed } }

  /// The nanoseconds by which the clocks are ahead of the cluster's time, by the names of the nodes that have responded.
  package var offsets: [String: Int64] { state.withLock { $0.offsets } }

  private var wrongOffsets: [String: Int64] { offsets.filter { abs($0.value) > ClusterTime.tolerance } }

  /// A sentence about each wrong clock.
  package var warnings: [String] {
    wrongOffsets.sorted { $0.key < $1.key }.map { name, offset in
      let seconds = Int(abs(offset) / 1_000_000_000)
      let units: [(Int, String)] = [(86_400, "day"), (3600, "hour"), (60, "minute")]
      let (length, unit) = units.first { seconds >= 2 * $0.0 } ?? (1, "second")
      let amount = ((seconds + length / 2) / length).counted(unit)
      return "the clock of \(name) is \(amount) \(offset > 0 ? "ahead of" : "behind") the cluster's time"
    }
  }

  package func run() async {
    await mutex.lock()
    defer { mutex.unlock() }
    let roster = replicator.status.leadership.roster
    let readings = await withTaskGroup(of: (PeerID, ClusterTime.Reading?).self) { group in
      for node in replicator.status.connected { group.addTask { (node, await self.read(node)) } }
      var readings: [String: ClusterTime.Reading] = [:]
      for await (node, reading) in group { readings[roster.name(of: node)] = reading }
      return readings
    }
    if Task.isCancelled { return }
    let own = NodeClock.offsetOfMachine
    let before = wrongOffsets
    state.withLock { state in
      state.time.compare(own: own, with: Array(readings.values), nodes: roster.nodes.count)
      let wall = state.time.wall
      state.offsets = readings.mapValues { $0.clock - wall }
      state.offsets[roster.name(of: replicator.id)] = own - wall
      clock.set(to: state.time)
    }
    for (name, offset) in wrongOffsets where before[name] == nil {
      logger.warning(
        "clock differs from the cluster's time",
        ["node": .string(name), "seconds_ahead": .int(Int(offset / 1_000_000_000))])
    }
    health.state = warnings.isEmpty ? .ready : .degraded(reason: warnings.joined(separator: "; "))
  }

  /// Reads another node's clock; nil if the node does not respond in time.
  private func read(_ node: PeerID) async -> ClusterTime.Reading? {
    let start = clock.monotonic
    let response = try? await replicator.peers.withStream(
      to: node, protocol: Self.protocolName, within: Self.roundTripMaximum
    ) {
      try await $0.receive(
        ClockResponse.self, bytesMaximum: 1024, until: start.advanced(by: Self.roundTripMaximum))
    }
    // This process may have been paused while the response was in its socket.
    let roundTrip = clock.monotonic.since(start)
    guard roundTrip <= Self.roundTripMaximum else { return nil }
    return response?.reading(at: start.advanced(by: roundTrip / 2))
  }

  package static func respond(on stream: PeerStream) async throws {
    var response = ClockResponse()
    response.clock = SystemTime().wall.nanoseconds
    response.earliest = stream.loop.time.earliest.nanoseconds
    try await stream.send(response, until: stream.loop.deadline(in: roundTripMaximum))
  }
}

typealias ClockResponse = Varve_Membership_V1_ClockResponse

extension ClockResponse {
  /// Converts the response to offsets from this node's monotonic clock; nil if the reported clock is out of
  /// range.
  func reading(at instant: MonotonicInstant) -> ClusterTime.Reading? {
    func offset(_ time: Int64) -> Int64? {
      ClockComparison.validTimes.contains(time) ? time - Int64(instant.nanoseconds) : nil
    }
    return offset(clock).map { ClusterTime.Reading(clock: $0, earliest: offset(earliest)) }
  }
}

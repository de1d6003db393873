import Disk
import EventLog
package import Features
import LibP2P
import LogReplication
package import Membership
import Observability
import Runtime

/// Keeps the `NodeClock` at the time of the cluster, and reports the nodes whose clocks are wrong.
package struct ClockFeature: NodeFeature {
  package static let name = "clock"
  package static let roles: Set<NodeRole> = [.member, .witness]
  package static let loggingModule = "replication"
  private static let interval = Duration.seconds(5)
  private static let storingNanoseconds: Int64 = 60_000_000_000
  /// `VTIM`.
  private static let magic: UInt32 = 0x5654_494D

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) {}

  package func start(_ scope: FeatureScope) async throws -> ClockComparison? {
    guard let replicator = try await scope.need(ReplicationFeature.self)?.replicator else { return nil }
    let path = ClusterDirectory(in: scope.data).path / "time"
    let stored = LockedValue(await load(path, scope))
    let comparison = ClockComparison(replicator, stored: stored.withLock { $0 }, scope)
    scope.every(Self.interval, "compare-clocks") { await comparison.run() }
    scope.spawn {
      var compared: Set<PeerID>?
      for await status in replicator.statuses where status.connected != compared {
        compared = status.connected
        await comparison.run()
      }
    }
    // A node can win an election in its first moments. The features that stamp records wait for this step.
    try await scope.whenLeading { if !comparison.isConfirmed { await comparison.run() } }
    scope.every(.seconds(1), "store-time") {
      let now = scope.time.earliest.nanoseconds
      guard abs(now - (stored.withLock { $0 } ?? 0)) >= Self.storingNanoseconds else { return }
      // An older value is valid too, so a failure can wait for the next turn.
      stored.withLock { $0 = now }
      try await scope.context.fileSystem.replace(
        atomically: path, with: ChecksummedOffset.encode(now, magic: Self.magic))
    }
    scope.metrics.gauge(
      "varve_cluster_clock_offset_seconds",
      help: "Time by which the clock of a node is ahead of the cluster's time.", labels: ["node"]
    ) { comparison.offsets.map { ([$0.key], Double($0.value) / 1e9) } }
    return comparison
  }

  /// Without a valid file nothing expires until the time is confirmed, and then the file is written again.
  private func load(_ path: FilePath, _ scope: FeatureScope) async -> Int64? {
    do {
      let content = try await scope.loops.pool.perform {
        try ChecksummedOffset.load(path, magic: Self.magic, from: LocalFileSystem())
      }
      if case .offset(let time) = content, ClockComparison.validTimes.contains(time) { return time }
      if content != .missing { scope.logger.warning("stored time ignored", ["cause": "its file is damaged"]) }
    } catch {
      scope.logger.warning("stored time ignored", ["cause": .error(error)])
    }
    return nil
  }
}

import Core
import Runtime
import Synchronization

/// The rule that derives the time of a cluster from the clocks of its nodes, any one of which may be wrong. A state machine without
/// I/O.
///
/// Each time is an offset: the nanoseconds to add to this node's monotonic clock. So the time goes on between two comparisons, and
/// does not follow a jump of the machine's clock.
package struct ClusterTime: Sendable {
  /// The clock reading that another node has reported.
  package struct Reading: Sendable {
    /// The clock of that node's machine.
    package var clock: Int64
    var earliest: Int64?

    package init(clock: Int64, earliest: Int64?) {
      self.clock = clock
      self.earliest = earliest
    }
  }

  /// The largest difference, in nanoseconds, at which two clocks still agree.
  package static let tolerance: Int64 = 5_000_000_000

  /// The best estimate, with which records are stamped.
  package private(set) var wall: Int64
  /// A time that has certainly passed; nil if no such time is known.
  private(set) var earliest: Int64?
  /// True once enough clocks have confirmed `wall`, which is then also `earliest`.
  package private(set) var isConfirmed = false

  /// - Parameter stored: `earliest` of the node's last run.
  package init(own: Int64, stored: Int64?) {
    wall = max(own, stored ?? own)
    earliest = stored
  }

  /// - Parameter nodes: the size of the cluster, including the nodes that have not responded.
  package mutating func compare(own: Int64, with others: [Reading], nodes: Int) {
    let clocks = ([own] + others.map(\.clock)).sorted()
    if nodes == 1 || clocks.count > 2 || clocks.count == 2 && clocks[1] - clocks[0] <= Self.tolerance {
      let median = clocks[(clocks.count - 1) / 2]
      // The two thresholds differ, so that the noise of the network does not move the time back and forth.
      if abs(own - median) <= Self.tolerance / 2 {
        wall = own
      } else if abs(wall - median) > Self.tolerance {
        wall = median
      }
      earliest = wall
      isConfirmed = true
    } else if !isConfirmed {
      // A clock that is earlier than a time known to have passed is wrong. The earliest of the remaining
      // clocks errs at most by the nodes' downtime.
      let passed = ([earliest] + others.map(\.earliest)).compactMap(\.self).max() ?? clocks[0]
      wall = clocks.first { $0 >= passed - Self.tolerance } ?? passed
    }
  }
}

/// The time of a process: the machine's time, or on a node of a cluster the `ClusterTime`. Everything that
/// stamps or expires data reads this one clock, so no such code has to know about clusters.
package final class NodeClock: TimeSource {
  private static let unknown = Int64.min

  private let system = SystemTime()
  private let isInCluster: Bool
  private let wallOffset: Atomic<Int64>
  private let earliestOffset = Atomic(NodeClock.unknown)

  init(isInCluster: Bool) {
    self.isInCluster = isInCluster
    wallOffset = Atomic(Self.offsetOfMachine)
  }

  /// The machine's clock, as an offset of `ClusterTime`.
  package static var offsetOfMachine: Int64 {
    // Take the best of three attempts, because a thread that is preempted between the two readings gets too
    // low an offset.
    (0..<3).reduce(Int64.min) { best, _ in
      max(best, SystemTime().wall.nanoseconds - Int64(SystemTime().monotonic.nanoseconds))
    }
  }

  package func set(to time: ClusterTime) {
    wallOffset.store(time.wall, ordering: .relaxed)
    earliestOffset.store(min(time.wall, time.earliest ?? Self.unknown), ordering: .relaxed)
  }

  var monotonic: MonotonicInstant { system.monotonic }
  var wall: Timestamp { isInCluster ? now(wallOffset.load(ordering: .relaxed)) : system.wall }
  var earliest: Timestamp { isInCluster ? now(earliestOffset.load(ordering: .relaxed)) : system.wall }

  /// False while `wall` may be ahead.
  package var isConfirmed: Bool {
    !isInCluster
      || earliestOffset.load(ordering: .relaxed) >= wallOffset.load(ordering: .relaxed)
        - ClusterTime.tolerance
  }

  private func now(_ offset: Int64) -> Timestamp {
    Timestamp(nanoseconds: max(0, Int64(monotonic.nanoseconds) + offset))
  }

  func sleep(until deadline: MonotonicInstant) async throws(CancellationError) {
    try await system.sleep(until: deadline)
  }
}

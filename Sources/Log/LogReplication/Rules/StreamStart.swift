public import Log

/// The state of a follower's partition when it connects.
public struct FollowerPartition: Hashable, Sendable {
  public var end: Int64
  /// The epoch of its last record.
  public var lastEpoch: Int32
  public var highWatermark: Int64
  public var purgedEnd: Int64

  /// The default is a partition that the follower has yet to create.
  public init(end: Int64 = 0, lastEpoch: Int32 = 0, highWatermark: Int64 = 0, purgedEnd: Int64 = 0) {
    (self.end, self.lastEpoch, self.highWatermark, self.purgedEnd) = (
      end, lastEpoch, highWatermark, purgedEnd
    )
  }

  public init(_ progress: ReplicaProgress) {
    self.init(
      end: progress.end, lastEpoch: progress.lastEpoch, highWatermark: progress.highWatermark,
      purgedEnd: progress.purgedEnd)
  }
}

/// The point from which a follower copies a partition.
public enum StreamStart: Hashable, Sendable {
  /// The follower keeps its records before this offset, which are the leader's too, and removes the others.
  case at(Int64)
  /// The follower empties the partition.
  case reset

  /// - Parameter leader: nil if the leader does not have the partition. It was deleted then, or has no committed record yet.
  public init(follower: FollowerPartition, leader: ReplicaProgress?) {
    guard let leader else {
      self = .at(follower.highWatermark)
      return
    }
    // Two logs are equal as far as both have the epoch of the follower's last record, because an epoch has one leader, which
    // never takes back a record. The high watermark is no such point: the follower's lags, and it must keep what lies beyond.
    let shared = min(follower.end, leader.epochs.end(of: follower.lastEpoch, before: leader.end))
    // A follower that was reset after these purges never had the records that the tombstones would have deleted. That stays true
    // only if it copies the rest from a log with the same purges: one with fewer still has such records.
    let missesPurges =
      shared < max(leader.purgedEnd, follower.purgedEnd) && follower.purgedEnd != leader.purgedEnd
    self = shared < leader.first || missesPurges ? .reset : .at(shared)
  }
}

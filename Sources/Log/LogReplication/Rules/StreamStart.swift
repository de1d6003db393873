public import EventLog

/// The state of a follower's partition when it connects.
public struct FollowerPartition: Hashable, Sendable {
  public var end: Int64
  /// The epoch of the partition's last record.
  public var lastEpoch: Int32
  public var highWatermark: Int64
  public var purgedEnd: Int64
  public var deletedBefore: Int64 = 0
  public var epochs = LeaderEpochCheckpoint()
  public var isStopped = false

  /// The default is a partition that the follower has yet to create.
  public init(end: Int64 = 0, lastEpoch: Int32 = 0, highWatermark: Int64 = 0, purgedEnd: Int64 = 0) {
    self.end = end
    self.lastEpoch = lastEpoch
    self.highWatermark = highWatermark
    self.purgedEnd = purgedEnd
  }

  public init(_ progress: ReplicaProgress) {
    self.init(
      end: progress.end, lastEpoch: progress.lastEpoch, highWatermark: progress.highWatermark,
      purgedEnd: progress.purgedEnd)
    deletedBefore = progress.deletedBefore
    epochs = progress.epochs
  }

  public enum Relation: Hashable, Sendable {
    /// The leader has all the follower's records, apart from uncommitted records of an earlier epoch.
    case behind
    /// The follower has later records than the leader, from this offset on.
    case ahead(from: Int64)
    /// Either the leader or the follower would have to give up committed records.
    case contradicts
  }

  public func relation(to leader: ReplicaProgress) -> Relation {
    // Before the first record of a copy that was reset or rebuilt, the epochs may be unknown.
    if (lastEpoch, end) <= (leader.lastEpoch, leader.end) {
      let shared = leader.epochs.end(of: lastEpoch, before: leader.end)
      return shared < highWatermark && !epochs.entries.isEmpty && shared >= leader.first
        ? .contradicts : .behind
    }
    let shared = min(leader.end, max(leader.first, epochs.end(of: leader.lastEpoch, before: end)))
    return shared < leader.highWatermark ? .contradicts : .ahead(from: shared)
  }
}

/// The point from which a follower copies a partition.
public enum StreamStart: Hashable, Sendable {
  /// The follower keeps its records before this offset, which the leader has too, and removes the later
  /// records.
  case at(Int64)
  /// The follower empties the partition.
  case reset

  /// - Parameter leader: nil if the leader does not have the partition. It was deleted then, or has no committed record yet.
  public init(follower: FollowerPartition, leader: ReplicaProgress?) {
    guard let leader else {
      self = .at(follower.highWatermark)
      return
    }
    // Two logs are equal as far as both have the epoch of the follower's last record, because an epoch has
    // one leader, which never takes back a record. The high watermark cannot be used instead: the follower's
    // high watermark lags, and the follower must keep the records beyond it.
    var shared = min(follower.end, leader.epochs.end(of: follower.lastEpoch, before: leader.end))
    // A history that was rebuilt from the batches of an empty partition has no entries.
    if follower.lastEpoch == 0 { shared = max(shared, min(follower.highWatermark, leader.end)) }
    // A follower that was reset after these purges never had the records that the tombstones would have
    // deleted. That stays true only if it copies the rest from a log with the same purges: a log with fewer
    // purges still has such records.
    let missesPurges =
      shared < max(leader.purgedEnd, follower.purgedEnd) && follower.purgedEnd != leader.purgedEnd
    self = shared < leader.first || missesPurges ? .reset : .at(shared)
  }
}

import Core
import Runtime

/// A **shared partition** takes appends on every node. The replication commits them first, and all nodes then store them as
/// followers do. So the leader's copy may lag too, until the leader has passed the barrier.
///
/// The partitions of `EventLog.Configuration.sharedTopics` are always shared. The leader shares the other partitions that a declared
/// projection writes before it gives the projection to another node.
extension Partition {
  public var isWrittenByAllNodes: Bool { isShared.withLock { $0 } }

  /// True if a shared partition takes appends only on the node that has called `takeOver` last. That node checks afterwards that the
  /// partition is its own, and a fence ends all that the node has decided since. Other partitions are taken over by any append.
  public var needsOwner: Bool {
    queue.withLock { $0.settings.guardedBy != nil || $0.settings.changeSources != nil }
  }

  /// False if the leader has to take the partition back, because clients append to it.
  public var mayBeShared: Bool {
    needsOwner || shared.sharedTopics.contains(id.topic) || id.topic.text.hasPrefix(TopicName.orderPrefix)
  }

  private var delegate: any ReplicationDelegate {
    get throws(LogError) {
      guard let delegate = shared.replica?.delegate.withLock({ $0 }) else { throw .notLeader }
      return delegate
    }
  }

  /// On the leader, lets all nodes write the partition.
  public func share() async throws(LogError) { try await delegate.share(self) }

  /// Fences the other writers of a shared partition, and returns once this node has all their records and has passed the barrier.
  ///
  /// - Parameter isForced: false to do nothing if this node is the last writer that it knows of.
  public func takeOver(isForced: Bool = true) async throws(LogError) {
    if isWrittenByAllNodes { try await delegate.takeOver(self, isForced: isForced) }
  }

  func appendShared(_ records: [Record], _ options: AppendOptions) async throws(LogError) -> AppendReceipt {
    if options.producer != nil { throw .notAllowed("\(id) takes no appends of idempotent producers") }
    let wall = shared.time.wall.milliseconds
    if let error = shortage() ?? queue.withLock({ $0.refusal(ofShared: records, options, wall: wall) }) {
      throw error
    }
    let first = try await delegate.append(records, to: self, at: options.expectedNext)
    return AppendReceipt(first: first, count: records.count)
  }

  /// Waits for the appends of the other nodes.
  func syncShared() async throws(LogError) {
    if let error = status.error { throw error }
    try await delegate.passBarrier()
  }
}

extension EventLog {
  /// Sends further appends to the replication, or into the partition's own queue again. A leader's queue still writes what it has taken.
  public func setShared(_ isShared: Bool, _ partition: Partition) async throws(LogError) {
    guard let replica = shared.replica, partition.isWrittenByAllNodes != isShared else { return }
    partition.isShared.withLock { $0 = isShared }
    if isShared {
      replica.hasSharedPartitions.withLock { $0 = true }
      partition.queue.withLock { $0.leaderEpoch = nil }
    } else if let epoch = replica.catalogue.withLock({ $0.leaderEpoch }) {
      try await begin(epoch, in: [partition])
    }
  }
}

public import Log

/// The position that the tables of a node must reach, so that they have all events that any node has acknowledged.
///
/// An append that succeeds proves that by itself. Queries and refusals append nothing, so they pass the barrier instead.
public protocol ReadBarrier: Sendable {
  /// Returns an offset after all events of a partition that were acknowledged before the call.
  func pass(_ partition: PartitionID) async throws(LogError) -> LogOffset
}

/// The barrier of a log that the nodes of a cluster replicate. Another node may lead by now, and the tables of a new leader may lack
/// the last events of the former one.
struct ClusterBarrier: ReadBarrier {
  let log: EventLog

  func pass(_ partition: PartitionID) async throws(LogError) -> LogOffset {
    try await log.passBarrier()
    return try log.partition(partition).extent().end
  }
}

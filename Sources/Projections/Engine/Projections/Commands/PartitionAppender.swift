public import EventLog

/// A partition to which a domain appends its events. It holds what differs between a single node and a cluster.
public protocol PartitionAppender: Sendable {
  var id: PartitionID { get }
  /// The maximum size of an append, in bytes.
  var batchBytesMaximum: Int { get }
  /// True if other nodes or a capture append too, so that the processor has to track their events.
  var hasOtherWriters: Bool { get }
  /// False while another node decides the partition's commands.
  var acceptsAppends: Bool { get }
  /// Appends events durably as one batch if the next offset is `first`, and throws `LogError.conflict`
  /// otherwise.
  func append(_ events: [Record], at first: LogOffset) async throws(LogError)
  /// Returns true if the events of an append that has failed with `error` may be in the log all the same.
  func mayHaveAppended(despite error: LogError) -> Bool
  /// Throws `LogError.conflict` if another node has acknowledged events from `next` on.
  func confirmEnd(at next: LogOffset) async throws(LogError)
  /// Calls `onAppend` with the partition's end whenever it has grown, until the task is cancelled.
  func observeEnd(from next: LogOffset, _ onAppend: (LogOffset) -> Void) async throws(LogError)
}

/// A partition of this process's log.
struct LocalPartitionAppender: PartitionAppender {
  let partition: Partition
  let hasOtherWriters: Bool

  var id: PartitionID { partition.id }
  var batchBytesMaximum: Int { partition.settings.batchBytesMaximum }
  var acceptsAppends: Bool { true }

  func append(_ events: [Record], at first: LogOffset) async throws(LogError) {
    try await partition.append(events, AppendOptions(expectedNext: first))
  }

  /// A log that failed to sync may still hold the events after a restart.
  func mayHaveAppended(despite error: LogError) -> Bool { if case .stopped = error { true } else { false } }

  /// There is no other node.
  func confirmEnd(at next: LogOffset) {}

  func observeEnd(from next: LogOffset, _ onAppend: (LogOffset) -> Void) async throws(LogError) {
    var next = next
    while true {
      next = try await partition.awaitRecords(from: next)
      onAppend(next)
    }
  }
}

/// A partition of a cluster's log.
struct ClusterPartitionAppender: PartitionAppender {
  let local: any PartitionAppender
  let log: EventLog
  /// True if any node may decide the partition's commands; false if only the leader of the cluster does.
  let isSpread: Bool

  var id: PartitionID { local.id }
  var batchBytesMaximum: Int { local.batchBytesMaximum }
  /// To the tables of a follower, the leader is one more process that appends.
  var hasOtherWriters: Bool { true }
  var acceptsAppends: Bool { isSpread || log.acceptsAppends }

  func append(_ events: [Record], at first: LogOffset) async throws(LogError) {
    do { try await local.append(events, at: first) } catch {
      // The next attempt must see the events that won the conflict, or it would conflict again.
      if isSpread, case .conflict = error { try await log.passBarrier() }
      throw error
    }
  }

  func mayHaveAppended(despite error: LogError) -> Bool {
    switch error {
    // Kafka's response may be lost, and the other nodes may still commit an append that this node has
    // stopped waiting for.
    case .remote, .closed: true
    default: local.mayHaveAppended(despite: error)
    }
  }

  /// Without the read barrier, another node might lead by now, or a new leader's tables might lack the last
  /// events of the former leader.
  func confirmEnd(at next: LogOffset) async throws(LogError) {
    // A writer that has died may have committed events whose end it has not published.
    try await log.partition(id).takeOver(isForced: false)
    try await log.passBarrier()
    let end = try log.partition(id).extent().end
    if end > next { throw .conflict(id, expectedNext: next, next: end) }
  }

  func observeEnd(from next: LogOffset, _ onAppend: (LogOffset) -> Void) async throws(LogError) {
    try await local.observeEnd(from: next, onAppend)
  }
}

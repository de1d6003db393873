public import Log

/// A partition to which a domain appends its events, in this process or another.
public protocol PartitionAppender: Sendable {
  var id: PartitionID { get }
  /// The maximum size of an append, in bytes.
  var batchBytesMaximum: Int { get }
  /// True if other nodes or a capture append too, so that the processor has to track their events.
  var hasOtherWriters: Bool { get }
  /// Appends events durably as one batch if the next offset is `first`, and throws `LogError.conflict`
  /// otherwise.
  ///
  /// - Returns: the position after the events. Offsets without events may lie between the last event and this
  ///   position.
  func append(_ events: [Record], at first: LogOffset) async throws(LogError) -> LogOffset
  /// Calls `onAppend` with the partition's end whenever it has grown, until the task is cancelled.
  func observeEnd(from next: LogOffset, _ onAppend: (LogOffset) -> Void) async throws(LogError)
}

/// A partition of this process's log.
struct LocalPartitionAppender: PartitionAppender {
  let partition: Partition
  let hasOtherWriters: Bool

  var id: PartitionID { partition.id }
  var batchBytesMaximum: Int { partition.settings.batchBytesMaximum }

  func append(_ events: [Record], at first: LogOffset) async throws(LogError) -> LogOffset {
    try await partition.append(events, AppendOptions(expectedNext: first)).next
  }

  func observeEnd(from next: LogOffset, _ onAppend: (LogOffset) -> Void) async throws(LogError) {
    var next = next
    while true {
      next = try await partition.awaitRecords(from: next)
      onAppend(next)
    }
  }
}

/// A partition on Kafka, to which any node of a cluster may commit events.
struct ClusterPartitionAppender: PartitionAppender {
  let local: any PartitionAppender
  let log: EventLog

  var id: PartitionID { local.id }
  var batchBytesMaximum: Int { local.batchBytesMaximum }
  var hasOtherWriters: Bool { true }

  func append(_ events: [Record], at first: LogOffset) async throws(LogError) -> LogOffset {
    do throws(LogError) {
      return try await local.append(events, at: first)
    } catch {
      // The next attempt must see the events that won the conflict, or it would conflict again.
      if case .conflict = error { try await log.passBarrier() }
      throw error
    }
  }

  func observeEnd(from next: LogOffset, _ onAppend: (LogOffset) -> Void) async throws(LogError) {
    try await local.observeEnd(from: next, onAppend)
  }
}

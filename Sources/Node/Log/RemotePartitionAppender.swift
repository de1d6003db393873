package import Log
package import LogClient
public import Projections

/// Appends a domain's events to a partition of another process's log. Several processes may handle commands of one
/// domain: after a conflict the command is decided again.
package struct RemotePartitionAppender: PartitionAppender {
  package let id: PartitionID
  package let batchBytesMaximum: Int
  /// True: other processes append to the same partition.
  package var isShared: Bool { true }
  private let log: RemoteLog

  package static func all(of topic: TopicName, in log: RemoteLog) async throws(LogError)
    -> [RemotePartitionAppender]
  {
    let topicState = try await log.topic(topic)
    return topicState.partitions.indices.map { index in
      RemotePartitionAppender(
        id: PartitionID(topic, index), batchBytesMaximum: topicState.description.settings.batchBytesMaximum,
        log: log)
    }
  }

  /// Appends events if the next offset is `first`.
  package func append(_ events: [Record], at first: LogOffset) async throws(LogError) -> LogOffset {
    try await log.append(events, to: id, AppendOptions(expectedNext: first)).next
  }

  /// A no-op: only the local writer yields to remote ones.
  package func yieldAppendTurn() {}

  /// Reports the end of the partition after every append.
  package func observeEnd(from next: LogOffset, _ onAppend: (LogOffset) -> Void) async throws(LogError) {
    var subscription = try await log.subscribe(to: id, from: next)
    while true { onAppend(LogOffset(try await subscription.next().header.nextOffset)) }
  }
}

/// Reads events from another process's log.
package struct RemoteEventSource: EventSource {
  private let log: RemoteLog
  private let lossesMaximum: Int?
  package var isOtherNode: Bool { true }

  /// - Parameter lossesMaximum: the number of consecutive lost connections before an error; nil: unlimited.
  package init(_ log: RemoteLog, lossesMaximum: Int? = nil) {
    self.log = log
    self.lossesMaximum = lossesMaximum
  }

  package func extent(of partition: PartitionID) async throws(LogError) -> OffsetRange {
    try await log.extent(of: partition)
  }

  package func partitions(of topic: TopicName) async throws(LogError) -> Int {
    try await log.topic(topic).partitions.count
  }

  package func offset(notBefore time: Int64, in partition: PartitionID) async throws(LogError) -> LogOffset {
    try await log.offset(notBefore: time, in: partition)
  }

  package func subscribe(
    to partition: PartitionID, from offset: LogOffset
  ) async throws(LogError) -> any EventSubscription {
    try await log.subscribe(to: partition, from: offset, lossesMaximum: lossesMaximum)
  }

  package func history(of partition: PartitionID) async throws(LogError) -> PartitionHistory? {
    PartitionHistory(topicID: try await log.topic(partition.topic).description.id)
  }
}

extension RemoteSubscription: EventSubscription {}

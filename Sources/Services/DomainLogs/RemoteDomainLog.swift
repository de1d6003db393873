import Core
public import Log
public import LogClient
public import Projections

/// The events of a node's domains in the log of another node. Several nodes may append to it: after a conflict the command is
/// decided again.
public struct RemoteDomainLog: DomainLog {
  private static let timeout = Duration.seconds(5)
  /// Consecutive lost connections after which `events` reports the node as gone.
  private static let lossesMaximum = 3

  private var log: RemoteLog
  private let close: @Sendable () async -> Void

  /// - Parameter close: closes the connection of `log`.
  public init(_ log: RemoteLog, close: @escaping @Sendable () async -> Void) {
    self.log = log
    self.log.timeout = Self.timeout
    self.close = close
  }

  public var events: any EventSource { RemoteEventSource(log, lossesMaximum: Self.lossesMaximum) }
  public var reconnectingEvents: any EventSource { RemoteEventSource(log) }

  public func settings(of topic: TopicName) async throws(LogError) -> TopicSettings? {
    do { return try await log.topic(topic).description.settings } catch .unknownTopic {
      return nil
    }
  }

  public func addTopic(_ topic: TopicName, _ settings: TopicSettings) async throws(LogError) {
    do { try await log.createTopic(topic, settings) } catch .topicExists {
      // Another node was first.
    }
  }

  /// The node that has the log decides on the limits of its topics, and the appenders keep to them.
  public func upgradeTopic(_ topic: TopicName, from current: TopicSettings, to needed: TopicSettings) {}

  public func appenders(of topic: TopicName, isShared: Bool) async throws(LogError) -> [any PartitionAppender]
  {
    let found = try await log.topic(topic)
    return found.partitions.indices.map { index in
      RemotePartitionAppender(
        id: PartitionID(topic, index), batchBytesMaximum: found.description.settings.batchBytesMaximum,
        log: log)
    }
  }

  public func append(_ records: [Record], to partition: PartitionID) async throws(LogError) {
    _ = try await log.append(records, to: partition)
  }

  public func checkConnection(to partition: PartitionID) throws(LogError) { try log.requireNoRestore() }

  public func disconnect() async { await close() }
}

private struct RemotePartitionAppender: PartitionAppender {
  let id: PartitionID
  let batchBytesMaximum: Int
  let log: RemoteLog
  var isShared: Bool { true }

  /// Appends events if the next offset is `first`.
  func append(_ events: [Record], at first: LogOffset) async throws(LogError) -> LogOffset {
    try await log.append(events, to: id, AppendOptions(expectedNext: first)).next
  }

  /// A no-op: only the local writer yields to remote ones.
  func yieldAppendTurn() {}

  /// Reports the end of the partition after every append.
  func observeEnd(from next: LogOffset, _ onAppend: (LogOffset) -> Void) async throws(LogError) {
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
    try await log.subscribe(to: partition, from: offset, lossesMaximum: lossesMaximum, controlBatches: true)
  }

  package func history(of partition: PartitionID) async throws(LogError) -> PartitionHistory? {
    // A restored topic counts as another one, since tables may have applied events that it has lost.
    let topic = try await log.topic(partition.topic)
    let id = topic.description.id
    return PartitionHistory(
      topicID: UUID(high: id.high, low: id.low ^ UInt64(truncatingIfNeeded: topic.restoreEpoch)))
  }
}

extension RemoteSubscription: EventSubscription {}

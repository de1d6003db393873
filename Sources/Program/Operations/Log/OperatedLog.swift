import CommandLine
package import Disk
package import EventLog
import Features
import KafkaGateway
import Node
import Runtime

/// A log that a command has opened itself, and that its operations use instead of the node's.
package enum SeparateLog: Sendable {
  /// A log that belongs to no node.
  case open(EventLog)
  case files(LogDirectory)
  /// The directory of a single partition.
  case partition(FilePath)
}

extension OperatedNode {
  /// Returns the log, open for writing.
  ///
  /// - Parameter mayCreate: creates a missing log; otherwise that is an error.
  func segments(mayCreate: Bool = false) async throws -> EventLog {
    if case .open(let log) = separateLog { return log }
    guard separateLog == nil else { throw Self.needsWholeLog }
    let directories = configuration.logDirectories
    if !mayCreate { try directories.requireLog() }
    return try await log(mayCreate: true)
  }

  /// Returns the topics and consumers. Without a running node that takes no lock.
  func logListing() async throws -> any LogListing {
    if serving == nil { return try segmentFiles() }
    return OpenLog(log: try await segments(), broker: broker)
  }

  var broker: KafkaBroker? { serving?.started(KafkaFeature.self) }

  /// Returns the files of one or all partitions of a topic, or without a topic those of the whole log.
  func inspectors(of topic: String?, partition: Int?) async throws -> [PartitionInspector] {
    try await blocking { [self] in
      if case .partition(let path) = separateLog {
        return [try PartitionInspector(path: path, files: LocalFileSystem())]
      }
      return try segmentFiles().inspectors(of: topic, partition: partition)
    }
  }

  func segmentFiles() throws -> LogDirectory {
    if case .files(let directory) = separateLog { return directory }
    if case .open(let log) = separateLog { return LogDirectory(of: log) }
    guard separateLog == nil else { throw Self.needsWholeLog }
    return try configuration.logDirectories.openForReading(beside: startedLog)
  }

  private static var needsWholeLog: CommandFailure {
    CommandFailure(.usage, "this command needs the directory of a whole log, or a node")
  }
}

extension LogDirectory {
  package func inspectors(of topic: String?, partition index: Int?) throws -> [PartitionInspector] {
    if let topic, let index {
      return [try partition(PartitionID(TopicName(allowingInternal: topic), requested: index))]
    }
    let topics =
      try topic.map { [try self.topic(TopicName(allowingInternal: $0))] } ?? [self.topic(.metadata)]
      + topics()
    return try topics.flatMap { topic in try topic.partitions.map { try partition($0, of: topic) } }
  }
}

extension PartitionID {
  /// Checks the number from a request.
  init(_ topic: TopicName, requested index: Int) throws {
    guard (0..<Self.partitionsMaximum).contains(index) else {
      throw CommandFailure(.usage, "partition must be from 0 to \(Self.partitionsMaximum - 1)")
    }
    self.init(topic, index)
  }
}

extension EventLog {
  func offset(of bound: ReadBound, in id: PartitionID) throws -> LogOffset {
    // A reader resolves every kind of bound to an offset.
    try partition(id).reader(from: bound.start(now: SystemTime().wall)).nextOffset
  }
}

// MARK: Reading

/// The topics and consumers of a log, wherever it is.
protocol LogListing: Sendable {
  func topicDescriptions() async throws -> [TopicDescription]
  func topicState(_ name: TopicName) async throws -> TopicState
  func consumerStates() async throws -> [ConsumerState]
}

/// A topic with the offset ranges of its partitions.
struct TopicState: Sendable {
  let topic: TopicDescription
  let extents: [(id: PartitionID, extent: OffsetRange)]
}

/// A log that this process has open.
private struct OpenLog: LogListing {
  let log: EventLog
  let broker: KafkaBroker?

  func topicDescriptions() -> [TopicDescription] {
    log.topics.map { TopicDescription(name: $0.name, id: $0.id, settings: $0.settings) }
  }

  func topicState(_ name: TopicName) throws -> TopicState {
    let topic = try log.topic(name)
    return TopicState(
      topic: TopicDescription(name: name, id: topic.id, settings: topic.settings),
      extents: topic.partitions.map { ($0.id, $0.extent()) })
  }

  func consumerStates() async throws -> [ConsumerState] { try await ConsumerList.read(log, broker: broker) }
}

extension LogDirectory: LogListing {
  func topicDescriptions() async throws -> [TopicDescription] { try topics() }

  func topicState(_ name: TopicName) async throws -> TopicState {
    let topic = try topic(name)
    let extents = try topic.partitions.map { id in
      (id: id, extent: try partition(id, of: topic).extent())
    }
    return TopicState(topic: topic, extents: extents)
  }

  func consumerStates() async throws -> [ConsumerState] { try ConsumerList.read(self) }
}

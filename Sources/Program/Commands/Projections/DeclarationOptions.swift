import AdminGateway
import CommandLine
import Configuration
import Core
import EventFields
import EventLog
import JSON
import Node
import Operations
import RecordStreams

/// The options of the commands that check and run a declaration in their own process. From a node they only read records, so they
/// need no other right than `varve log cat` does, and a runaway statement cannot slow the node down.
struct DeclarationOptions: ArgumentGroup {
  var node = NodeOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.node) }

  func with(_ console: Console, _ body: (OperationSession, EventSchemas) async throws -> Void) async throws {
    try await node.with(console) { session in
      let configuration =
        node.url == nil ? try await session.configuration() : try node.configuration.load(console).value
      try await body(session, try configuration.projections.eventSchemas())
    }
  }

  /// True if the user has named a node, so that it is an error if its log cannot be read.
  var namesNode: Bool { node.url != nil || node.configuration.data != nil }
}

extension OperationSession {
  enum TopicEnd { case first, last }

  static let sampledEvents = 1000
  private static let eventBytesMaximum = 1 << 30

  func topicNames() async throws -> [String] {
    try await list(TopicOperations.list, ListRequest()).map(\.topic)
  }

  func describe(_ topic: TopicName) async throws -> LogAPI.TopicDetails {
    try await call(TopicOperations.describe, LogAPI.TopicRequest(topic: topic.text))
  }

  /// Returns recent events of a topic.
  func sample(_ topic: LogAPI.TopicDetails, as input: EventInput) async throws -> [Record] {
    let share = max(1, 8 * Self.sampledEvents / max(8, topic.partitions.count))
    return try await events(.last, Self.sampledEvents, of: [topic], as: [input], perPartition: share).map(
      \.1.record)
  }

  /// Returns the first or last committed events of topics, merged by time as the past of a new projection is.
  func events(
    _ end: TopicEnd, _ count: Int, of topics: [LogAPI.TopicDetails], as inputs: [EventInput],
    perPartition: Int
  ) async throws
    -> [(PartitionID, StoredRecord)]
  {
    var merged: [(time: Int64, partition: PartitionID, stored: StoredRecord)] = []
    for topic in topics.sorted(by: { $0.topic < $1.topic }) {
      for part in topic.partitions where part.endOffset > part.firstOffset {
        let partition = PartitionID(try TopicName(topic.topic), part.partition)
        let isCaptured = inputs.contains { $0.topic == partition.topic && $0.format == .captured }
        var request = LogAPI.Selection(topic: topic.topic, partition: part.partition)
        request.last = end == .last ? perPartition : nil
        request.limit = perPartition
        request.undecoded = !isCaptured
        var latest = Int64.min
        var bytes = merged.reduce(0) { $0 + $1.stored.record.contentBytes }
        try await receive(RecordOperations.read, request) { block in
          bytes += block.count
          guard bytes <= Self.eventBytesMaximum else {
            throw CommandFailure(
              .data, "\(count.counted("event")) of \(topic.topic) need more than 1 GiB of memory")
          }
          var lines = block
          while let line = lines.takeLine() {
            guard
              let stored = try isCaptured
                ? Self.change(in: line) : Self.record(in: line, number: merged.count + 1)
            else { continue }
            latest = max(latest, stored.timestamp)
            merged.append((latest, partition, stored))
          }
        }
        merged.sort { $0.time < $1.time }
        merged = Array(end == .last ? merged.suffix(count) : merged.prefix(count))
      }
    }
    return merged.map { ($0.partition, $0.stored) }
  }

  private static func record(in line: ByteBuffer, number: Int) throws -> StoredRecord? {
    guard case .record(let record) = try ExportLine(parsing: line, line: number) else { return nil }
    return record.stored
  }

  /// The node translates captured rows, because their descriptions may be anywhere in the topic. Nil for other events.
  private static func change(in line: ByteBuffer) throws -> StoredRecord? {
    let members = try JSONValue(parsing: line.readable)
    guard let change = members["change"], let type = change["type"]?.string,
      let offset = members["offset"]?.number?.int64,
      (0..<Int64.max).contains(offset), let time = members["timestamp"]?.number?.int64
    else { return nil }
    let header = RecordHeader(key: EventPayloads.typeHeader, value: ByteBuffer(type))
    return StoredRecord(
      offset: offset, timestamp: time,
      record: Record(value: ByteBuffer(change.text()), headers: [header], timestamp: time))
  }
}

extension LogAPI.TopicDetails {
  var isCompacted: Bool { settings["cleanup"]?.string != "delete" }
}

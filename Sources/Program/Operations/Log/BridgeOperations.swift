import AdminGateway
import CommandLine
import EventLog
import HTTP
import KafkaBridge
import Node
import Runtime

/// The operations on the bridges of a node's configuration.
package enum BridgeOperations {
  static let all: [AnyNodeOperation] = [status, seek, offset]

  package struct StatusRequest: Codable, Sendable {
    /// Empty for all.
    let bridges: [String]
    /// The time over which the rate is measured.
    let intervalMs: Int

    package init(bridges: [String], interval: Duration) {
      self.bridges = bridges
      intervalMs = Int(interval / .milliseconds(1))
    }
  }

  package struct Status: Codable, Sendable {
    package let bridge: String
    package let direction: String
    package let topic: String
    package let partition: Int
    package let position: Int64?
    package let end: Int64
    package let lag: Int64
    package let recordsPerSecond: Int64
    /// Describes records that were deleted before they were copied.
    package let loss: String?
  }

  /// A place in the source of a bridge.
  package struct Place: Codable, Sendable {
    let bridge: String
    let topic: String
    let partition: Int?
    /// An offset. A seek also takes `beginning` and `end`.
    let position: String

    package init(bridge: String, topic: String, partition: Int, position: String) {
      self.bridge = bridge
      self.topic = topic
      self.partition = partition
      self.position = position
    }

    fileprivate func id() throws -> BridgeProgress.Partition {
      BridgeProgress.Partition(
        topic: topic, index: try PartitionID(TopicName(topic), requested: partition ?? 0).index)
    }

    fileprivate func offset(first: Int64? = nil, end: Int64? = nil) throws -> Int64 {
      guard let offset = position == "beginning" ? first : position == "end" ? end : Int64(position),
        offset >= 0
      else {
        throw CommandFailure(.usage, "position is not a valid offset")
      }
      return offset
    }
  }

  private static let example = Place(bridge: "orders", topic: "invoices", partition: 0, position: "1200")

  package static let status = NodeOperation(
    "bridge status", .post, "/bridges/status", right: .manage,
    "Measure the position, lag and rate of bridges.",
    example: StatusRequest(bridges: [], interval: .seconds(2)), kind: .job, audit: .never,
    subject: ["bridges"]
  ) { request, call in
    guard (100...3_600_000).contains(request.intervalMs) else {
      throw CommandFailure(.usage, "interval_ms must be from 100 to 3600000")
    }
    let bridges = try call.node.configuration.bridges(named: request.bridges)
    let log = try call.node.logDirectory()
    let time = SystemTime()
    var statuses: [Status] = []
    for bridge in bridges {
      statuses += try await BridgeInspection.with(
        bridge, topics: try await call.node.blocking { try log.topics() }
      ) { inspection in
        let start = time.monotonic
        var before: [BridgeProgress.Partition: Int64] = [:]
        for entry in try await entries(inspection, log, call) { before[entry.partition] = entry.position }
        try await time.sleep(for: .milliseconds(request.intervalMs))
        let entries = try await entries(inspection, log, call)
        let seconds = time.monotonic.since(start) / .seconds(1)
        return entries.map { entry in
          let copied = max(0, (entry.position ?? 0) - (before[entry.partition] ?? entry.position ?? 0))
          return Status(
            bridge: bridge.name, direction: bridge.direction.rawValue, topic: entry.partition.topic,
            partition: entry.partition.index,
            position: entry.position, end: entry.end, lag: entry.lag,
            recordsPerSecond: Int64((Double(copied) / seconds).rounded()),
            loss: entry.loss?.description)
        }
      }
    }
    return statuses
  }

  package static let seek = NodeOperation(
    "bridge seek", .put, "/bridges/{bridge}/position", right: .manage,
    "Set the position of a bridge in a partition.",
    example: example, subject: ["bridge", "topic", "position"]
  ) { request, call in
    let bridge = try call.node.configuration.bridges(named: [request.bridge])[0]
    let id = try request.id()
    let catalog = try await call.node.logListing()
    let offset = try await BridgeInspection.with(bridge, topics: try await catalog.topicDescriptions()) {
      inspection in
      guard bridge.direction == .in else {
        let state = try await catalog.topicState(TopicName(id.topic))
        guard state.extents.indices.contains(id.index) else {
          throw LogError.unknownPartition(PartitionID(state.topic.name, id.index))
        }
        let extent = state.extents[id.index].extent
        let offset = try request.offset(first: extent.first.value, end: extent.end.value)
        try await inspection.seek(id, of: state.topic, to: offset)
        return offset
      }
      let extent = try await inspection.extent(of: id)
      let offset = try request.offset(first: extent.first, end: extent.end)
      let log = try await call.node.segments()
      let next = try log.offset(
        of: .end, in: PartitionID(TopicName(bridge.topics.target(of: id.topic)), id.index))
      let positions = PartitionID(try TopicName(BridgeNames.positions), 0)
      _ = try await log.partition(positions).append(
        [inspection.record(id, source: offset, next: next)], .durable)
      return offset
    }
    return LogAPI.Position(position: offset)
  }

  package static let offset = NodeOperation(
    "bridge offset", .get, "/bridges/{bridge}/target-offset", right: .describe,
    "Show the offset in the target for an offset in the source.",
    example: example
  ) { request, call in
    let bridge = try call.node.configuration.bridges(named: [request.bridge])[0]
    let id = try request.id()
    let offset = try request.offset()
    let log = try call.node.logDirectory()
    let (topics, local) = try await call.node.blocking {
      (try log.topics(), try records(of: BridgeNames.offsets, in: log).map(\.record))
    }
    let hasOutbound = try call.node.configuration.bridges(named: []).contains { $0.direction == .out }
    let target = try await BridgeInspection.with(bridge, topics: topics) {
      try await $0.targetOffset(of: offset, in: id, local: local, hasOutbound: hasOutbound)
    }
    guard let target else {
      throw CommandFailure(
        .data, "bridge \(bridge.name) has copied nothing of \(id.topic)-\(id.index) up to offset \(offset)")
    }
    return LogAPI.Position(position: target)
  }

  private static func entries(_ inspection: BridgeInspection, _ log: LogDirectory, _ call: NodeCall)
    async throws -> [BridgeInspection.Entry]
  {
    let bridge = inspection.configuration
    if bridge.direction == .in {
      return try await inspection.inbound(
        call.node.blocking { try records(of: BridgeNames.positions, in: log) })
    }
    let extents = try await call.node.blocking {
      var extents: [PartitionID: OffsetRange] = [:]
      for topic in try log.topics() where bridge.topics.contains(topic.name.text) {
        for id in topic.partitions { extents[id] = try log.partition(id, of: topic).extent() }
      }
      return extents
    }
    return try await inspection.outbound(extents)
  }

  /// The records of a local topic with one partition; empty if there is none.
  private static func records(of topic: String, in log: LogDirectory) throws -> [StoredRecord] {
    guard let topic = try log.topics().first(where: { $0.name.text == topic }) else { return [] }
    let id = PartitionID(topic.name, 0)
    var reader = RecordReader(try log.partition(id).reader(from: .beginning), of: id)
    var records: [StoredRecord] = []
    while let record = try reader.next() { records.append(record) }
    return records
  }
}

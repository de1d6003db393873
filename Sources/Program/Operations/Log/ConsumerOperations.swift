package import AdminGateway
import CommandLine
import Core
import EventLog
import HTTP
import JSON
package import KafkaGateway
import Runtime

/// The operations on a consumer as a whole, whether it is one of the log or a group of Kafka clients.
package enum ConsumerOperations {
  static let all: [AnyNodeOperation] = [list, describe, reset, deleteGroup]

  package struct Summary: Codable, Sendable {
    package let consumer, kind: String
    package let state: String?
    package let members: Int?
    package let topics: [String]
    package let lag: Int
    /// The expired segments that retention keeps because the consumer has not processed them.
    package let bytesHeldBack: Int
    package let committedAt: Int64?

    fileprivate init(_ positions: [ConsumerState], _ expired: inout ExpiredSegments) throws {
      let first = positions[0]
      consumer = first.name
      kind = first.kind
      state = first.state
      members = first.members
      topics = Set(positions.compactMap { $0.partition?.topic.text }).sorted()
      lag = positions.lag
      committedAt = positions.compactMap(\.committedAt).max()
      bytesHeldBack = try expired.bytes(heldBackBy: positions)
    }
  }

  package static let list = NodeOperation(
    "log consumers summary", .get, "/log/consumers", right: .describe, scope: .checkedByWork,
    "List the consumers and groups, each with its lag over all partitions.",
    example: UsageOperations.Request()
  ) { request, call in
    let log = try await call.node.segments()
    let states = try await states(in: request.topic, call)
    func key(_ state: ConsumerState) -> String { "\(state.name)\0\(state.kind == ConsumerState.groupKind)" }
    let consumers = Array(Dictionary(grouping: states, by: key))
    return try await call.node.blocking {
      var expired = ExpiredSegments(log: log)
      return try Page(count: consumers.count, request, sortedBy: { consumers[$0].key }) { index, name in
        switch name {
        case "consumer": .string(consumers[index].value[0].name)
        case "kind": .string(consumers[index].value[0].kind)
        case "lag": .integer(consumers[index].value.lag)
        default: nil
        }
      } item: {
        try Summary(consumers[$0].value, &expired)
      }
    }
  }

  package struct Selection: Codable, Sendable {
    package let consumer: String
    /// A group may have the same name as a consumer of the log.
    package let isGroup: Bool
    package var topic: String?
    package var partition: Int?
    /// The new position: an offset, a time, an age, `beginning` or `end`.
    package var position: String?
    var ifMatch: String?

    package init(consumer: String, isGroup: Bool, position: String? = nil) {
      self.consumer = consumer
      self.isGroup = isGroup
      self.position = position
    }
  }

  package struct Position: Codable, Sendable {
    package let topic: String
    package let partition: Int
    package let position: Int64
    package let lag: Int?
    package let committedAt: Int64?
    /// The offset that the request's position stands for in this partition.
    package let target: Int64?
  }

  package struct Details: Codable, Sendable {
    package let summary: Summary
    package let members: [GroupMember]
    package let positions: [Position]
    /// Of the selected positions.
    let etag: String
  }

  package static let describe = NodeOperation(
    "log consumers describe", .get, "/consumers/{consumer}", right: .describe, scope: .checkedByWork,
    "Show the members and positions of a consumer, and where a reset to a position would move them.",
    example: Selection(consumer: "billing", isGroup: false), work: details)

  /// Of two resets with the same `If-Match`, the second must see the positions that the first has set.
  private static let resetMutex = AsyncMutex()

  package static let reset = NodeOperation(
    "log consumers reset", .post, "/consumers/{consumer}/reset", right: .manage,
    "Move the positions of a consumer, or of a group without members.",
    example: Selection(consumer: "billing", isGroup: false, position: "15m"),
    subject: ["consumer", "topic", "position"]
  ) { request, call in
    guard request.position != nil else { throw CommandFailure(.usage, "position is missing") }
    if let refusal = call.node.notLeader { throw refusal }
    await resetMutex.lock()
    defer { resetMutex.unlock() }
    let positions = try await details(request, call).positions
    var targets: [PartitionID: Int64] = [:]
    for moved in positions {
      targets[PartitionID(try TopicName(moved.topic), moved.partition)] = moved.target
    }
    if request.isGroup {
      try await changeGroup(request.consumer, call) {
        try await $0.setOffsets(targets, ofGroup: request.consumer)
      }
      return positions
    }
    let consumer = try ConsumerName(request.consumer)
    let log = try await call.node.segments()
    try TopicOperations.requireForeign(consumer)
    for partition in targets.keys {
      try call.caller.require(.append, on: .position(consumer: consumer.text, topic: partition.topic.text))
    }
    for (partition, target) in targets {
      let kind = log.position(of: consumer, in: partition)?.kind ?? .consumer
      try await log.commit(consumer, partition, position: LogOffset(target), kind: kind)
    }
    return positions
  }

  package struct Group: Codable, Sendable {
    let group: String

    package init(group: String) { self.group = group }
  }

  package static let deleteGroup = NodeOperation(
    "log consumers delete-group", .delete, "/consumer-groups/{group}", right: .manage,
    "Delete a group of Kafka clients that has no members, with its offsets.", example: Group(group: "billing")
  ) { request, call in
    _ = try await details(Selection(consumer: request.group, isGroup: true), call)
    try await changeGroup(request.group, call) { try await $0.deleteGroup(request.group) }
    return Nothing()
  }

  private static func details(_ request: Selection, _ call: NodeCall) async throws -> Details {
    let bound = try request.position.map { try ReadBound($0, member: "position") }
    let own = try await states(in: request.topic, call).filter { state in
      guard state.name == request.consumer, (state.kind == ConsumerState.groupKind) == request.isGroup else {
        return false
      }
      return request.partition == nil || state.partition?.index == request.partition
    }
    if own.isEmpty {
      let place = request.topic == nil && request.partition == nil ? "" : " with a position there"
      throw CommandFailure.notFound(
        "there is no consumer \(Quoting.quoted(request.consumer.prefix(200)))\(place)")
    }
    let log = try await call.node.segments()
    let members = request.isGroup ? call.node.broker?.members(ofGroup: request.consumer) : nil
    return try await call.node.blocking {
      var expired = ExpiredSegments(log: log)
      let positions = try own.compactMap { state -> Position? in
        guard let id = state.partition, let position = state.position else { return nil }
        return Position(
          topic: id.topic.text, partition: id.index, position: position, lag: state.lag,
          committedAt: state.committedAt,
          target: try bound.map { try log.partition(id).nearestOffset(to: $0) })
      }
      let tag = VersionTag(
        of: positions.reduce(into: [:]) { $0["\($1.topic)-\($1.partition)"] = "\($1.position)" })
      guard tag.satisfies(request.ifMatch) else {
        throw CommandFailure.changed("the positions of \(request.consumer)")
      }
      return Details(
        summary: try Summary(own, &expired), members: members ?? [], positions: positions, etag: tag.text)
    }
  }

  private static func states(in topic: String?, _ call: NodeCall) async throws -> [ConsumerState] {
    // Only the leader knows the members of groups.
    if call.node.broker != nil, let refusal = call.node.notLeader { throw refusal }
    return try await TopicOperations.visibleConsumers(call).filter {
      topic == nil || $0.partition?.topic.text == topic
    }
  }

  private static func changeGroup(
    _ group: String, _ call: NodeCall, _ change: (KafkaBroker) async throws -> Void
  ) async throws {
    try call.caller.require(.manage, on: .group(group))
    guard let broker = call.node.broker else {
      throw CommandFailure(
        .configuration, "groups can only be changed while the Kafka port is on", hint: "set kafka.listen")
    }
    do { try await change(broker) } catch GroupRefusal.hasMembers {
      throw CommandFailure(
        .data, "the group has active members", hint: "stop its consumers first", reason: "running")
    } catch GroupRefusal.unavailable(let reason) {
      throw CommandFailure(.unavailable, "the group could not be changed: \(reason)")
    }
  }
}

/// Looks up the expired segments of each partition once.
private struct ExpiredSegments {
  let log: EventLog
  var known: [PartitionID: [(end: Int64, bytes: Int)]] = [:]

  mutating func bytes(heldBackBy positions: [ConsumerState]) throws -> Int {
    var bytes = 0
    // Retention does not wait for groups, as in Kafka.
    for state in positions where state.kind != ConsumerState.groupKind && state.lag ?? 0 > 0 {
      guard let id = state.partition, let position = state.position, log.hasTopic(id.topic) else { continue }
      let partition = try log.partition(id)
      let segments = try known[id] ?? partition.expiredSegments(under: partition.settings)
      known[id] = segments
      for segment in segments where segment.end > position { bytes += segment.bytes }
    }
    return bytes
  }
}

extension [ConsumerState] {
  fileprivate var lag: Int { reduce(0) { $0.addingOffsets($1.lag ?? 0) } }
}

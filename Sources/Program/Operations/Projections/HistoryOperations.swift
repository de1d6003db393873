import AdminGateway
import CommandLine
import Database
import EventLog
import HTTP
import Node
import Projections
import Publishing
package import Runtime
import TablesGateway

/// The operations that find earlier states of a projection: its generations, its snapshots, and the moments around an event.
package enum HistoryOperations {
  static let all: [AnyNodeOperation] = [generations, moment]

  package struct StoredGeneration: Codable, Sendable {
    package let generation, version: Int
    package let inUse: Bool
    package fileprivate(set) var sizeBytes: Int?
    /// The reason why the size is unknown.
    package fileprivate(set) var problem: String?
  }

  package struct Storage: Codable, Sendable {
    /// The value of `projections.store`.
    package let store: String
    package let generations: [StoredGeneration]
    package let snapshots: [Timestamp]
  }

  package static let generations = NodeOperation(
    "projections generations", .get, "/projections/{projection}/generations", right: .describe,
    "List the generations of a projection's tables with their sizes, and its snapshots.",
    example: ProjectionAPI.Name(projection: "cluster")
  ) { request, call in
    try await StoredProjections.with(call, awaitsNode: false) { stored in
      guard let name = try await stored.models.projections().first(where: { $0.text == request.projection })
      else { throw CommandFailure.notFound("\(request.projection.prefix(64)) has no tables") }
      let current = try await stored.models.current(of: name)
      var items: [StoredGeneration] = []
      for generation in try await stored.models.generations(of: name) {
        var item = StoredGeneration(
          generation: generation.number, version: generation.version, inUse: generation == current)
        do { item.sizeBytes = try await stored.size(of: generation) } catch { item.problem = "\(error)" }
        items.append(item)
      }
      let snapshots = try stored.models.snapshotStore?.snapshotList(of: name) ?? []
      return Storage(
        store: call.node.configuration.projections.store.rawValue, generations: items,
        snapshots: snapshots.compactMap { Timestamp(seconds: $0.time / 1000, nanoseconds: 0) })
    }
  }

  package struct MomentRequest: Codable, Sendable {
    let projection: String
    /// The position after an event, such as `orders-0@12` for the offset 11.
    let position: String

    package init(projection: String, position: String) {
      self.projection = projection
      self.position = position
    }
  }

  package struct EventMoment: Codable, Sendable {
    package let time: Timestamp?
    package let isLast: Bool
    /// Values for `_as_of` and `_since`. Both include the events of other partitions that are older than this one.
    package let before, after: String
  }

  package static let moment = NodeOperation(
    "projections moment", .get, "/projections/{projection}/moment", right: .read, scope: .checkedByWork,
    "Get the positions of all partitions of a projection just before and just after an event.",
    example: MomentRequest(projection: "cluster", position: "cluster-0@1")
  ) { request, call in
    guard let position = ConsistencyToken(request.position), position.next > .zero else {
      throw CommandFailure(.usage, "position must be the one after an event, such as orders-0@12")
    }
    let partition = position.partition
    let offset = LogOffset(position.next.value - 1)
    let visible = try await call.withQueries { $0.projections(for: $1) }
    let topics = visible.first { $0.name.text == request.projection }?.topics ?? []
    guard topics.contains(partition.topic) else {
      throw CommandFailure.notFound(
        "there is no projection \(request.projection.prefix(64)) that reads \(partition.topic)")
    }
    for topic in topics { try call.caller.require(.read, on: .topic(topic.text)) }
    return try await StoredProjections.with(call, awaitsNode: false) { stored in
      let end = try await stored.log.extent(of: partition).end
      guard offset < end, let time = try await stored.timestamp(at: offset, in: partition) else {
        throw CommandFailure.notFound("\(partition) has no event at offset \(offset)")
      }
      var others = ""
      for topic in topics {
        for index in 0..<(try await stored.log.partitions(of: topic))
        where PartitionID(topic, index) != partition {
          let other = PartitionID(topic, index)
          others +=
            ",\(ConsistencyToken(other, next: try await stored.log.offset(notBefore: time, in: other)))"
        }
      }
      return EventMoment(
        time: Timestamp(seconds: time / 1000, nanoseconds: time % 1000 * 1_000_000),
        isLast: position.next == end,
        before: "\(ConsistencyToken(partition, next: offset))\(others)", after: "\(position)\(others)")
    }
  }
}

extension StoredProjections {
  fileprivate func size(of generation: Generation) async throws -> Int {
    try await models.read(generation, on: loop) { try await $0.size() }
  }

  /// The time of a record, or of the next one if compaction has removed it.
  fileprivate func timestamp(at offset: LogOffset, in partition: PartitionID) async throws -> Int64? {
    var batches = try await log.subscribe(to: partition, from: offset)
    while let batch = try await batches.nextIfAny() {
      if let record = try batch.records().first(where: { $0.offset >= offset.value }) {
        return record.timestamp
      }
    }
    return nil
  }
}

public import Core
public import EventLog
import JSON
public import Runtime

/// The values by which a list of topics is filtered and sorted, side by side in memory.
///
/// Visiting 100,000 topics and their partitions takes longer than a page may, so the index of a large log is used again for a few
/// seconds, unless its topics change. Only the choice and order of a page's items can lag by that much, not the numbers in them.
public struct TopicIndex: Sendable {
  private struct Row {
    let name: String
    let isSystem: Bool
    let records, bytes: JSONNumber
    let partitions: [Partition]
    let id: UUID?

    init(_ partitions: [Partition], id: UUID?, _ reserved: ReservedNames) {
      let topic = partitions[0].id.topic
      name = topic.text
      isSystem = reserved.isSystem(topic)
      self.partitions = partitions
      self.id = id
      records = JSONNumber(partitions.records)
      bytes = JSONNumber(partitions.bytes)
    }
  }

  private static let reusedTopicsMinimum = 5000
  private static let lifetime = Duration.seconds(10)

  private let rows: [Row]
  private let version: Int
  private let madeAt: MonotonicInstant

  /// - Parameter only: limits the index to one topic.
  public init(of log: EventLog, only: TopicName?, _ reserved: ReservedNames, at now: MonotonicInstant) throws
  {
    version = log.topicsVersion
    madeAt = now
    let topics = try only.map { $0.isInternal ? [] : [try log.topic($0)] } ?? log.unsortedTopics
    var rows = only?.isInternal == false ? [] : [Row([log.topicList], id: nil, reserved)]
    rows.reserveCapacity(topics.count + 1)
    for topic in topics { rows.append(Row(topic.partitions, id: topic.id, reserved)) }
    self.rows = rows
  }

  public var isWorthKeeping: Bool { rows.count >= Self.reusedTopicsMinimum }

  public func isCurrent(for log: EventLog, at now: MonotonicInstant) -> Bool {
    version == log.topicsVersion && now.since(madeAt) < Self.lifetime
  }

  /// Cuts a page from the topics that the caller may see. Those of users come before those of the node.
  public func page<Item>(_ request: some PageRequest, for caller: Caller, item: ([Partition], UUID?) -> Item)
    throws -> Page<Item>
  {
    let seesAll = caller.rights == nil || caller.rights?.principal?.isOperator == true
    let rows = seesAll ? rows : rows.filter { caller.allows(.describe, on: .topic($0.name)) }
    return try Page(count: rows.count, request) { index in
      rows[index].isSystem ? "~" + rows[index].name : rows[index].name
    } member: { index, member in
      switch member {
      case "topic": .string(rows[index].name)
      case "bytes": .number(rows[index].bytes)
      case "records": .number(rows[index].records)
      case "partitions": .integer(rows[index].partitions.count)
      case "is_system": .bool(rows[index].isSystem)
      default: nil
      }
    } item: {
      item(rows[$0].partitions, rows[$0].id)
    }
  }
}

extension [Partition] {
  package var records: Int { reduce(0) { $0.addingOffsets($1.extent().count) } }
  package var bytes: Int { reduce(0) { $0 + $1.storedBytes } }
}

extension Int {
  /// Adds two numbers of offsets. Gaps can make each as large as an offset, so the sum saturates.
  package func addingOffsets(_ other: Int) -> Int { other > 0 ? Swift.min(self, .max - other) + other : self }
}

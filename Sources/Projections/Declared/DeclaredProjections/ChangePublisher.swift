import Core
import Database
import Declarations
package import EventLog
import Projections
import Publishing
import Runtime

/// The extent to which a table's changes are in its topic. The last record of every append has it as a header.
package struct ChangeMark: Equatable, CustomStringConvertible {
  /// An event's offset, and a number of its changes.
  struct Place: Comparable {
    let offset: Int64
    let count: Int

    static func < (left: Place, right: Place) -> Bool {
      (left.offset, left.count) < (right.offset, right.count)
    }
  }

  static let header = "varve_mark"

  /// Identifies the declaration whose rows the topic has; empty while differences remain to be published.
  var stamp = ""
  var places: [PartitionID: Place] = [:]

  init(at positions: [ConsistencyToken] = []) {
    for position in positions { places[position.partition] = Place(offset: position.next.value, count: 0) }
  }

  /// The mark after a record. Records of differences, except the last, have only the position of the tables that were compared.
  package init(after record: Record) {
    let parts = (record.header(Self.header) ?? ";" + (record.header("varve_at") ?? "")).split(
      separator: ";", omittingEmptySubsequences: false)
    stamp = String(parts[0])
    for place in parts[parts.count - 1].split(separator: ",") {
      let halves = place.split(separator: "+", omittingEmptySubsequences: false)
      guard let token = ConsistencyToken(String(halves[0])), let count = halves.count > 1 ? Int(halves[1]) : 0
      else {
        self = ChangeMark()
        return
      }
      places[token.partition] = Place(offset: token.next.value, count: count)
    }
  }

  package var description: String {
    stamp + ";"
      + places.sorted { $0.key < $1.key }.map { "\($0.key)@\($0.value.offset)+\($0.value.count)" }.joined(
        separator: ",")
  }

  var recordHeader: RecordHeader { RecordHeader(key: Self.header, value: ByteBuffer(description)) }

  /// The positions of tables that have made all changes that it covers.
  var positions: Positions { places.mapValues { $0.offset &+ ($0.count > 0 ? 1 : 0) } }

  func covers(_ place: Place, of partition: PartitionID) -> Bool {
    places[partition].map { place <= $0 } ?? false
  }
}

/// Keeps the change topic of one table equal to the table.
///
/// Changes are in the topic before the tables commit them: the leader appends them, and a follower waits until it sees them. After a
/// crash or a failover the same events give the same changes again, and those that the mark covers are left out. Tables that have
/// taken changes in any other way, as in a rebuild, lack the stamp in `varve_state`, and are compared with the topic when their node
/// leads.
final class ChangePublisher {
  private typealias Change = (partition: PartitionID, place: ChangeMark.Place, change: RowChange)

  private static let appendBytes = 256 << 10
  /// A follower waits this long for a change, which the leader may never publish if it has swapped its tables.
  private static let patience = Failover.waitMaximum * 2

  let relation: Relation
  private let filters: [String]
  private let tables: OpenGeneration
  private let log: EventLog
  private let revision: Revision
  private let name: TopicName
  private let stamp: String
  private let isOrderFree: Bool
  private let isOwner: Bool
  private var hasStamp: Bool
  private var mark = ChangeMark()
  private var markEnd = LogOffset.zero
  /// The positions of the last commit that a follower has seen in the topic.
  private var committed: Positions?
  /// No change before these positions ends a commit, because the topic has a part of a commit that reaches them.
  private var interrupted: Positions = [:]
  /// Set once this node publishes the changes.
  private var topic: ChangeTopic?

  /// - Parameter isOwner: true if this node publishes the changes whether or not it leads.
  init(of relation: Relation, in tables: OpenGeneration, _ state: TablesState, isOwner: Bool, log: EventLog)
    throws
  {
    self.isOwner = isOwner
    let declaration = tables.declaration
    self.relation = relation
    self.tables = tables
    self.log = log
    revision = state.revision
    filters = declaration.schema.changes[relation.name] ?? []
    name = try ChangeTopic.name(of: relation.name, in: revision.name)
    // A repair of the topic changes the stamp, so that the rows that it has removed are published again.
    var lost: Int64 = 0
    if log.hasTopic(name) {
      let partition = try log.partition(PartitionID(name, 0))
      lost = try partition.repairedGaps().reduce(partition.extent().first.value) {
        $0 + $1.upperBound.value - $1.lowerBound.value
      }
    }
    stamp =
      (["\(revision.event.buildRevision)", String(declaration.rowsFingerprint.prefix(12))] + filters)
      .joined(separator: ".") + (lost > 0 ? "-\(lost)" : "")
    isOrderFree = declaration.isOrderFree
    hasStamp = state.values[TablesState.Key.changes(of: relation.name)] == stamp
  }

  var isReconciled: Bool { topic != nil && mark.stamp == stamp }
  /// True if `reconcile` has nothing to do until the tables or the role of the node change.
  var isIdle: Bool { topic == nil ? hasStamp : isReconciled }

  /// Publishes the differences between the table and the topic if there may be any, and returns their number. Call it between
  /// transactions.
  func reconcile(at positions: Positions) async throws -> Int {
    guard let topic = try await topicIfPublishing() else {
      try await stampIfPublished(positions)
      return 0
    }
    // Tables that are behind the topic would publish rows of the past.
    guard mark.stamp != stamp, positions.reaches(mark.positions) else { return 0 }
    let diff = try await TableDiff(topic)
    try await tables.store.change { try await diff.compare(with: $0.reader) }
    var new = ChangeMark(at: positions.tokens)
    new.stamp = stamp
    let origin = ChangeOrigin(at: positions.tokens, generation: tables.generation.version)
    let count = try await topic.partition.appendingAsOwner {
      try await diff.publish(origin, endingWith: [new.recordHeader])
    }
    let end = ConsistencyToken(topic.partition.id, next: topic.partition.extent().end).text(in: log)
    try await tables.store.write { tables throws(DatabaseError) in
      try setStamp(true, tables.writer)
      try tables.writer.setState(TablesState.Key.compared(relation.name), ByteBuffer(end))
    }
    mark = new
    return count
  }

  /// Gives a follower's new tables the stamp once the topic has all of their changes, so that streams can start from them.
  private func stampIfPublished(_ positions: Positions) async throws {
    guard !hasStamp, log.hasTopic(name) else { return }
    try await readMark(of: log.partition(PartitionID(name, 0)))
    guard mark.stamp == stamp, committed?.reaches(positions) == true else { return }
    try await tables.store.write { tables throws(DatabaseError) in try setStamp(true, tables.writer) }
  }

  /// Returns when the changes of a transaction may be committed, with the number of those that were appended.
  ///
  /// - Parameter positions: those after the transaction. The last change is marked as the end of a commit.
  func publish(
    _ all: [(event: Int, change: RowChange)], of decoded: DecodedEvents, at positions: Positions,
    in writer: TableWriter
  )
    async throws -> Int
  {
    var changes: [Change] = []
    var previous = -1
    var count = 0
    for (index, change) in all where change.table == relation.name {
      count = index == previous ? count + 1 : 1
      previous = index
      let event = decoded.events[index]
      changes.append((decoded.partitions[event.partition], .init(offset: event.offset, count: count), change))
    }
    if changes.isEmpty { return 0 }
    let loop = tables.store.loop
    let deadline = loop.deadline(in: Self.patience)
    while true {
      if let topic = try await topicIfPublishing() {
        try setStamp(mark.stamp == stamp, writer)
        return try await append(
          changes.filter { !mark.covers($0.place, of: $0.partition) }, at: positions, to: topic)
      }
      guard log.hasTopic(name) else { break }
      let partition = try log.partition(PartitionID(name, 0))
      let watch = AppendWatch([partition])
      try await readMark(of: partition)
      guard mark.stamp == stamp, loop.now < deadline else { break }
      if changes.allSatisfy({ mark.covers($0.place, of: $0.partition) }) {
        // In a free order, this says nothing about the earlier changes of other partitions.
        try setStamp(hasStamp || !isOrderFree, writer)
        return 0
      }
      try await watch.wait(on: loop, until: loop.deadline(in: Failover.retryInterval))
    }
    mark.stamp = ""
    try setStamp(false, writer)
    return 0
  }

  /// False if the topic would refuse the record of a change.
  func fits(_ change: RowChange) -> Bool {
    guard change.table == relation.name, let topic else { return true }
    // An eighth is left for the marks. In JSON a byte takes six at most, and a value may be in the key or a filter too.
    let limit = topic.partition.settings.recordBytesMaximum / 8 * 7
    if change.row.memoryBytes * 12 < limit { return true }
    let record = topic.record(change, ChangeOrigin(at: [], generation: 0))
    return record.headers.reduce(record.contentBytes) { $0 + ($1.value?.count ?? 0) } < limit
  }

  /// Takes the place of `publish` for a transaction whose changes do not fit into memory. The next `reconcile` publishes its effect.
  func postpone(in writer: TableWriter) throws(DatabaseError) {
    mark.stamp = ""
    try setStamp(false, writer)
  }

  private func append(_ changes: [Change], at positions: Positions, to topic: ChangeTopic) async throws -> Int
  {
    var records: [Record] = []
    var bytes: Int = 0
    for (index, (partition, place, change)) in changes.enumerated() {
      let at = ConsistencyToken(partition, next: LogOffset(place.offset + 1))
      let record = topic.record(change, ChangeOrigin(at: [at], generation: tables.generation.version))
      bytes += record.headers.reduce(record.contentBytes) { $0 + 32 + ($1.value?.count ?? 0) }
      records.append(record)
      mark.places[partition] = place
      guard bytes >= Self.appendBytes || index == changes.count - 1 else { continue }
      // An append is atomic, so the topic always ends with a mark.
      records[records.count - 1].headers.append(mark.recordHeader)
      if index == changes.count - 1 {
        if mark.stamp == stamp && positions.reaches(interrupted) {
          records[records.count - 1].headers.append(.commit(at: positions.tokens))
        } else {
          // The topic may not equal the table yet. The next comparison ends the commit.
          mark.stamp = ""
        }
      }
      _ = try await topic.partition.appendingAsOwner { try await topic.partition.append(records) }
      records = []
      bytes = 0
    }
    return changes.count
  }

  private func topicIfPublishing() async throws -> ChangeTopic? {
    guard topic == nil, isOwner || log.acceptsAppends else { return topic }
    let opened = try await ChangeTopic(
      of: relation, by: filters, in: revision.name, from: revision.topics, log: log)
    let last = try await opened.lastRecord()
    mark = last.map(ChangeMark.init(after:)) ?? ChangeMark()
    if !hasStamp || mark.stamp != stamp { mark.stamp = "" }
    try await revision.refreshSources(in: log)
    // The mark may be from other topics, or from events that the log has lost.
    let partitions = try revision.partitions(in: log)
    mark.places = mark.places.filter { id, place in
      partitions.contains { $0.id == id && place <= .init(offset: $0.nextOffset.value, count: 0) }
    }
    if last.flatMap({ PublishedChange($0) })?.commit == nil { interrupted = mark.positions }
    topic = opened
    return opened
  }

  private func readMark(of partition: Partition) async throws {
    let extent = partition.extent()
    guard extent.end != markEnd, extent.count > 0 else { return }
    let last = try await partition.record(before: extent.end)
    mark = last.map(ChangeMark.init(after:)) ?? ChangeMark()
    committed = last.flatMap { PublishedChange($0)?.commit }.map(Positions.init(of:))
    markEnd = extent.end
  }

  private func setStamp(_ isSet: Bool, _ writer: TableWriter) throws(DatabaseError) {
    if isSet == hasStamp { return }
    try writer.setState(TablesState.Key.changes(of: relation.name), ByteBuffer(isSet ? stamp : ""))
    hasStamp = isSet
  }
}

extension EventLog {
  /// Opens the change topics of a projection's tables, also of those that it had earlier. Users' topics of such names are left out.
  func changeTopics(of projection: ProjectionName, except tables: Set<String> = []) async throws
    -> [ChangeTopic]
  {
    var found: [ChangeTopic] = []
    let prefix = "\(TopicName.changesPrefix)\(projection)."
    for topic in topics where topic.name.text.hasPrefix(prefix) {
      let table = String(topic.name.text.dropFirst(prefix.count))
      if tables.contains(table) { continue }
      do {
        found.append(
          try await ChangeTopic(
            of: Relation(table, columns: [], key: []), by: [], in: projection, from: [], log: self))
      } catch ChangeTopicError.foreign {
        continue
      }
    }
    return found
  }
}

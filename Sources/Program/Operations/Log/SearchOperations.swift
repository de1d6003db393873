package import AdminGateway
import CommandLine
import Core
import EventFields
import EventLog
import HTTP
import JSON
import Node
import Protobuf
import RecordStreams
import Runtime

/// The operations with which people find, look at and write single records.
package enum SearchOperations {
  static let all: [AnyNodeOperation] = [search, latest, record, value, appendEvent]

  private static let matchesMaximum = 500
  private static let sliceDuration = Duration.milliseconds(200)

  package static let search = NodeOperation(
    "log search", .get, "/topics/{topic}/search", right: .read,
    "Search a topic for a moment, and return previews of the matches with a cursor for the rest.",
    example: SearchAPI.Request(topic: "jobs")
  ) { request, call in
    let query = try RecordQuery(filter: request.filter)
    let limit = request.limit ?? 100
    guard (1...matchesMaximum).contains(limit) else {
      throw CommandFailure(.usage, "limit must be from 1 to \(matchesMaximum)")
    }
    let partitions = try await call.node.segments().partitions(of: request.topic, index: request.partition)
    guard partitions.count <= RecordOperations.followedPartitionsMaximum else {
      throw CommandFailure(
        .usage, "a search reads at most \(RecordOperations.followedPartitionsMaximum) partitions",
        hint: "select one partition")
    }
    return try await call.reading { [node = call.node] in
      let ranges = try ranges(of: partitions, request)
      // Most requests of a page that follows a topic find nothing new, and need not load the descriptors.
      let isIdle = ranges.allSatisfy(\.isEmpty)
      let schemas = isIdle ? .builtIn : try node.configuration.projections.eventSchemas()
      var search = RecordSearch(
        zip(partitions, ranges).map { ($0, $1) }, for: query, payloads: schemas.payloads,
        isForward: request.oldestFirst)
      let deadline = SystemTime().monotonic.advanced(by: sliceDuration)
      let records = try search.run(limit: limit) { SystemTime().monotonic > deadline }
      let rest = search.remaining
      let next = cursor(rest.map { request.oldestFirst ? $0.lowerBound : $0.upperBound })
      return SearchAPI.Slice(
        records: records, next: rest.allSatisfy(\.isEmpty) ? nil : next,
        end: cursor(ranges.map(\.upperBound)),
        searched: count(ranges) - count(rest), remaining: count(rest),
        firstOffset: partitions.map { $0.extent().first.value }.min() ?? 0)
    }
  }

  private static func ranges(of partitions: [Partition], _ request: SearchAPI.Request) throws -> [Range<
    Int64
  >] {
    let from = try request.from.map { try ReadBound($0, member: "from") } ?? .beginning
    let to = try request.to.map { try ReadBound($0, member: "to") } ?? .end
    let after = try request.after.map { try offsets($0, member: "after", count: partitions.count) }
    let before = try request.before.map { try offsets($0, member: "before", count: partitions.count) }
    return try partitions.enumerated().map { index, partition in
      if let failure = partition.openingFailure { throw failure }
      let low = max(try partition.nearestOffset(to: from), after?[index] ?? 0)
      let high = min(
        try partition.nearestOffset(to: to), partition.lastStableOffset.value, before?[index] ?? .max)
      // The cursor of another node may be ahead of this one, and must not move back.
      return low..<max(low, high)
    }
  }

  private static func count(_ ranges: [Range<Int64>]) -> Int {
    ranges.reduce(0) { $0.addingOffsets($1.count) }
  }

  private static func cursor(_ offsets: [Int64]) -> String {
    offsets.map { String($0) }.joined(separator: ".")
  }

  /// Partitions that are newer than the cursor were empty when it was made.
  private static func offsets(_ cursor: String, member: String, count: Int) throws -> [Int64] {
    let offsets = cursor.split(separator: ".", maxSplits: count).map { Int64($0) ?? -1 }
    guard offsets.count <= count, offsets.allSatisfy({ $0 >= 0 }) else {
      throw CommandFailure(.usage, "\(member) is not a cursor from a search of these partitions")
    }
    return offsets + repeatElement(0, count: count - offsets.count)
  }

  // MARK: All topics

  private static let latestCount = 10

  package static let latest = NodeOperation(
    "log latest", .get, "/latest-records", right: .read,
    "Show previews of the ten newest records of all topics, apart from the audit, the sessions, and the records that projections derive.",
    example: SearchAPI.LatestRequest(withoutSystem: nil)
  ) { request, call in
    let monitor = try call.node.monitor()
    let reserved = call.node.configuration.reservedNames
    let active = try await monitor.totals().log?.active ?? []
    monitor.latestRecords.withLock { $0 = $0.filter { active.contains($0.key) } }
    var items: [SearchAPI.Latest.Item] = []
    for topic in active where request.withoutSystem != true || !reserved.isSystem(topic.name) {
      let name = topic.name.text
      guard name != AuditTopic.text, name != SessionStore.topicText, topic.name != .moments,
        !topic.name.isJournal,
        !name.hasPrefix(TopicName.orderPrefix), call.node.startedLog?.changeSources(of: name) == nil,
        call.caller.allows(.read, on: .topic(name))
      else { continue }
      if items.count == latestCount && topic.timestamp <= items[latestCount - 1].record.timestamp { break }
      if monitor.latestRecords.withLock({ $0[topic] }) == nil {
        do {
          let records = try await newest(of: name, call)
          monitor.latestRecords.withLock { $0[topic] = records }
        } catch let error as LogError {
          call.warn("the topic \(name) is left out: \(error)")
        }
      }
      let records = monitor.latestRecords.withLock { $0[topic] } ?? []
      items += records.map { SearchAPI.Latest.Item(topic: name, record: $0) }
      items = Array(items.sorted { $0.record.timestamp > $1.record.timestamp }.prefix(latestCount))
    }
    return SearchAPI.Latest(items: items)
  }

  private static func newest(of topic: String, _ call: NodeCall) async throws -> [RecordPreview] {
    let partitions = try await call.node.log().partitions(of: topic)
    return try await call.reading { [node = call.node] in
      var search = RecordSearch(
        partitions.map { ($0, 0..<$0.lastStableOffset.value) },
        payloads: try node.configuration.projections.eventSchemas().payloads, isForward: false)
      let deadline = SystemTime().monotonic.advanced(by: sliceDuration / 20)
      return try search.run(limit: latestCount) { SystemTime().monotonic > deadline }
    }
  }

  // MARK: One record

  package static let record = NodeOperation(
    "log record show", .get, "/topics/{topic}/records/{partition}/{offset}", right: .read,
    "Show a record with its fields, its batch and the first 64 KiB of its value.",
    example: SearchAPI.Address(topic: "jobs", partition: 0, offset: 0)
  ) { request, call in
    let partition = try await call.node.segments().partitions(of: request.topic, index: request.partition)[0]
    return try await call.reading { [node = call.node] in
      let stored = try partition.record(at: request.offset)
      var batches = try partition.reader(from: .offset(LogOffset(request.offset)))
      var details = SearchAPI.Details(stored, schemas: try node.configuration.projections.eventSchemas())
      details.batch = try batches.next().map { SearchAPI.Batch($0.header) }
      return details
    }
  }

  package static let value = NodeOperation(
    "log record value", .get, "/topics/{topic}/records/{partition}/{offset}/value", right: .read,
    "Read the whole value of a record, as lines with data_base64.",
    example: SearchAPI.Address(topic: "jobs", partition: 0, offset: 0), kind: .writesLines
  ) { request, call in
    let partition = try await call.node.segments().partitions(of: request.topic, index: request.partition)[0]
    try await call.withReadPlace {
      var value = try await call.node.readingRecords {
        try partition.record(at: request.offset).record.value ?? ByteBuffer()
      }
      while !value.isEmpty {
        try await call.write(ContentLines.encode(value.split(min(value.count, ContentLines.blockBytes))))
      }
    }
    return Nothing()
  }

  package static let appendEvent = NodeOperation(
    "log event append", .post, "/topics/{topic}/events", right: .append,
    "Append one record. If its type is a protobuf message, the value is converted from JSON.",
    example: SearchAPI.Event(topic: "jobs", value: "first order"), audit: .never, content: ["key", "value"]
  ) { request, call in
    let name = try TopicName(request.topic)
    let (log, partitions) = try await RecordOperations.writer(of: name, partition: request.partition, call)
    var record = Record(key: request.key.map { ByteBuffer($0) }, value: request.value.map { ByteBuffer($0) })
    record.headers = request.headers.map {
      RecordHeader(key: $0.name, value: $0.value.map { ByteBuffer($0) })
    }
    if let type = request.type {
      record.headers.insert(RecordHeader(key: EventPayloads.typeHeader, value: ByteBuffer(type)), at: 0)
      let schemas = try await call.node.blocking { [node = call.node] in
        try node.configuration.projections.eventSchemas()
      }
      if let message = schemas.message(type), let text = request.value {
        let json: JSONValue
        do { json = try JSONValue(parsing: text) } catch {
          throw CommandFailure(.usage, "value must be the JSON of a protobuf message: \(error)")
        }
        record.value = try EventEncoder(message.types).encode(json, as: message.type)
      }
    }
    let index = request.partition ?? [record].grouped(partitions: partitions, keyless: 0)[0].partition
    let receipt = try await log.partition(PartitionID(name, index)).append([record], .durable)
    return SearchAPI.Address(topic: name.text, partition: index, offset: receipt.first.value)
  }
}

extension OperationCall where Host == OperatedNode {
  /// Runs a short blocking read of records.
  fileprivate func reading<Output: Sendable>(_ body: @escaping @Sendable () throws -> Output) async throws
    -> Output
  {
    try await withPlace(in: .searches, waits: true) { try await node.readingRecords(body) }
  }
}

extension RecordQuery {
  init(filter: String?) throws {
    do { try self.init(parsing: filter ?? "") } catch { throw CommandFailure(.usage, "filter \(error)") }
  }
}

extension EventLog {
  /// One or all partitions of a topic, which may be the internal one.
  func partitions(of topic: String, index: Int? = nil) throws -> [Partition] {
    let name = try TopicName(allowingInternal: topic)
    if index == nil && !name.isInternal { return try self.topic(name).partitions }
    return [try partition(PartitionID(name, requested: index ?? 0))]
  }
}

extension Partition {
  /// The offset of a bound, limited to the records that exist. It blocks.
  func nearestOffset(to bound: ReadBound) throws -> Int64 {
    let extent = extent()
    if case .offset(let offset) = bound { return min(max(offset, extent.first.value), extent.end.value) }
    return try reader(from: bound.start(now: SystemTime().wall)).nextOffset.value
  }

  fileprivate func record(at offset: Int64) throws -> StoredRecord {
    let extent = extent()
    var reason = "compaction has removed it, or it is not a committed record of a transaction"
    if offset < extent.first.value {
      reason = "the first offset that is still stored is \(extent.first)"
    } else if offset >= extent.end.value {
      reason = "the next record will get offset \(extent.end)"
    } else {
      var records = RecordReader(
        try reader(from: .offset(LogOffset(offset))), of: id, ends: [.offset(LogOffset(offset + 1))],
        snapshot: extent.end)
      if let stored = try records.next() { return stored }
    }
    throw CommandFailure.notFound("\(id) has no record at offset \(offset): \(reason)")
  }
}

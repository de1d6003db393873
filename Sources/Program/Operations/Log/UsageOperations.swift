import AccessService
package import AdminGateway
import CommandLine
import Configuration
import Core
import EventLog
import Features
import HTTP
import Node
import Runtime

/// The operations that report the size, activity and state of topics.
package enum UsageOperations {
  static let all: [AnyNodeOperation] = [topics, partitions, expiry]
  package static let writersMaximum = 10

  package struct TopicUsage: Codable, Sendable {
    package let topic: String
    /// Differs from that of an earlier topic with the same name; nil for the internal topic.
    package let id: String?
    /// True if only the node appends to it.
    package let isSystem: Bool
    package let partitions: Int
    /// Counts offsets, of which compaction and transactions leave some without a record.
    package let records: Int
    /// On this node's disk.
    package let bytes: Int
    /// The oldest of the records, which only the Kafka cluster has, and which `bytes` leaves out.
    package let remoteRecords: Int
    /// Over the last minute, by the timestamps of the records.
    package let recordsPerSecond: Double
    package let newestTimestamp: Int64?
    /// The earliest among the first records of the partitions.
    package fileprivate(set) var oldestTimestamp: Int64?
    /// The first principals by name that may append. Null for a system topic, and unless the caller manages all topics.
    package fileprivate(set) var writers: [String]?
    /// The number of partitions that have a problem.
    package let problems: Int
    package let settings: [String: String]

    fileprivate init(_ topic: [Partition], id: UUID?, settings: [String: String], _ reserved: ReservedNames) {
      self.id = id?.description
      let usage = topic.map(PartitionUsage.init)
      self.topic = topic[0].id.topic.text
      isSystem = reserved.isSystem(topic[0].id.topic)
      partitions = topic.count
      records = topic.records
      bytes = topic.bytes
      remoteRecords = usage.reduce(0) { $0.addingOffsets($1.remoteRecords) }
      recordsPerSecond = usage.reduce(0) { $0 + $1.recordsPerSecond }
      newestTimestamp = usage.compactMap(\.newestTimestamp).max()
      problems = usage.count { $0.problem != nil }
      self.settings = settings
    }
  }

  package struct PartitionUsage: Codable, Sendable {
    package let partition: Int
    package let firstOffset, endOffset: Int64
    package let segments, bytes: Int
    /// The records before the segments, which only the Kafka cluster has.
    package let remoteRecords: Int
    /// The records that have been accepted, but are not durable yet.
    package let queued: Int64
    package let leaderEpoch: Int32?
    package private(set) var recordsPerSecond = 0.0
    package private(set) var newestTimestamp: Int64?
    /// `open`, `damaged`, `stopped` or `read-only`.
    package private(set) var state = "open"
    package fileprivate(set) var problem: String?

    fileprivate init(_ stored: Partition) {
      let extent = stored.extent()
      partition = stored.id.index
      firstOffset = extent.first.value
      endOffset = extent.end.value
      segments = stored.segmentCount
      bytes = stored.storedBytes
      leaderEpoch = stored.leaderEpoch
      remoteRecords = stored.remoteOffsets.count
      queued = max(0, stored.nextOffset.value - endOffset)
      do {
        if extent.count > 0 { newestTimestamp = try stored.newestTimestamp() }
        if let newestTimestamp, newestTimestamp > SystemTime().wall.milliseconds - 60_000 {
          recordsPerSecond =
            Double(max(0, endOffset - (try stored.nearestOffset(to: .ago(.seconds(60)))))) / 60
        }
      } catch {
        problem = "\(error)"
      }
      switch stored.status {
      case .open: break
      case .stopped(let error):
        state = "stopped"
        problem = error.description
      case .readOnly(let error):
        state = "read-only"
        problem = error.description
      }
      if let damage = stored.damage {
        state = "damaged"
        problem = damage.description
      }
    }
  }

  /// A page of a list that can be limited to one topic.
  package struct Request: PageRequest {
    let topic: String?
    package var limit: Int?
    package var cursor, filter, order: String?

    package init(topic: String? = nil) { self.topic = topic }

    /// The first topics that are not the node's own.
    package static func ofUsers(limit: Int) -> Request {
      var request = Request()
      request.limit = limit
      request.filter = "is_system=false"
      return request
    }
  }

  package static let topics = NodeOperation(
    "log topic usage", .get, "/log/usage", right: .describe, scope: .checkedByWork,
    "List the topics with their sizes and rates.", example: Request()
  ) { request, call in
    if let topic = request.topic { try call.caller.require(.describe, on: .topic(topic)) }
    let log = try await call.node.segments()
    let reserved = call.node.configuration.reservedNames
    return try await call.node.blocking { [node = call.node] in
      let selected = try request.topic.map { try TopicName(allowingInternal: $0) }
      let now = node.loop.time.monotonic
      let kept = node.topicIndex.withLock {
        selected == nil && $0?.isCurrent(for: log, at: now) == true ? $0 : nil
      }
      let index = try kept ?? TopicIndex(of: log, only: selected, reserved, at: now)
      if selected == nil { node.topicIndex.withLock { $0 = index.isWorthKeeping ? index : nil } }
      let clients = clients(call)
      // Most topics have the same settings, whose formatting would take a quarter of the time.
      var formatted: [TopicSettings: [String: String]] = [:]
      return try index.page(request, for: call.caller) { partitions, id in
        let settings = partitions[0].settings
        let texts = formatted[settings] ?? TopicChange(settings).textsByKey
        formatted[settings] = texts
        var usage = TopicUsage(partitions, id: id, settings: texts, reserved)
        usage.oldestTimestamp = partitions.compactMap {
          node.oldestRecords.timestamp(in: $0, topic: id, at: now)
        }.min()
        if let clients, !usage.isSystem {
          let writers = clients.filter { $0.allows(.append, on: .topic(usage.topic)) }
          usage.writers = writers.prefix(writersMaximum).map { $0.name ?? "anonymous clients" }
        }
        return usage
      }
    }
  }

  /// Nil if the caller may not know the names of principals.
  private static func clients(_ call: NodeCall) -> [LogAccess.Rights]? {
    guard call.caller.allows(NodeOperations.audit.route, topic: nil),
      let rules = call.node.serving?.started(AccessFeature.self)?.rules
    else { return nil }
    return [rules.anonymousRights]
      + rules.principals.clients.sorted { $0.principal.name < $1.principal.name }.map { rules.rights(of: $0) }
  }

  package static let partitions = NodeOperation(
    "log topic partitions", .get, "/topics/{topic}/partitions", right: .describe,
    "List the partitions of a topic with their sizes and states.", example: Request(topic: "jobs")
  ) { request, call in
    let log = try await call.node.segments()
    let partitions = try log.partitions(of: request.topic ?? "")
    return try await call.node.blocking {
      try Page(count: partitions.count, request, sortedBy: { "\(1_000_000 + $0)" }, member: { _, _ in nil }) {
        var usage = PartitionUsage(partitions[$0])
        // The right to describe a topic does not cover the paths of the node's machine.
        usage.problem = usage.problem?.replacing("\(log.path)/", with: "")
        return usage
      }
    }
  }

  // MARK: Retention

  package struct ExpiryRequest: Codable, Sendable {
    let topic: String
    /// Values to assume instead of the topic's settings.
    package var cleanup, retentionAge, retentionBytes: String?

    package init(topic: String) { self.topic = topic }
  }

  package struct Expiry: Codable, Sendable {
    package var records = 0
    package var bytes = 0
    /// Further bytes that have expired, but that consumers have not processed.
    package var bytesHeldBack = 0
    /// Further records that may have expired. Only the Kafka cluster has them, so they were not examined.
    package var remoteRecords = 0
  }

  package static let expiry = NodeOperation(
    "log retention preview", .get, "/topics/{topic}/retention", right: .describe,
    "Count what retention would delete now, with the topic's settings or with others.",
    example: ExpiryRequest(topic: "jobs")
  ) { request, call in
    let texts = [
      "cleanup": request.cleanup, "retention_age": request.retentionAge,
      "retention_bytes": request.retentionBytes,
    ]
    let change: TopicChange
    do throws(ValueFormatError) { change = try TopicChange(texts: texts.compactMapValues { $0 }) } catch {
      throw CommandFailure(.usage, "a setting \(error.phrase)")
    }
    let log = try await call.node.segments()
    return try await call.node.blocking {
      let lowest = Dictionary(log.consumers.map { ($0.partition, $0.position.value) }, uniquingKeysWith: min)
      var expiry = Expiry()
      for partition in try log.partitions(of: request.topic) {
        var settings = partition.settings
        var first = partition.extent().first.value
        change.apply(to: &settings)
        for segment in try partition.expiredSegments(under: settings) where segment.end > first {
          if segment.end > lowest[partition.id] ?? .max {
            expiry.bytesHeldBack += segment.bytes
          } else {
            expiry.records = expiry.records.addingOffsets(Int(segment.end - first))
            expiry.bytes += segment.bytes
            first = segment.end
          }
        }
        if settings.cleanup.deletes && (settings.retentionAge != nil || settings.retentionBytes != nil) {
          let unexamined = max(0, partition.remoteOffsets.upperBound - first)
          expiry.remoteRecords = expiry.remoteRecords.addingOffsets(
            min(Int(unexamined), partition.remoteOffsets.count))
        }
      }
      return expiry
    }
  }
}

/// Remembers the time of each partition's first record, since reading it decompresses a batch, and lists refresh themselves.
final class OldestRecords: Sendable {
  private struct Key: Hashable {
    let topic: UUID?
    let partition: PartitionID
    let first: Int64
  }

  /// Compaction can remove the record without changing the first offset.
  private static let lifetime = Duration.seconds(300)

  private let known = LockedValue(
    BoundedCache<Key, (timestamp: Int64?, readAt: MonotonicInstant)>(capacity: 32_768))

  /// It blocks.
  func timestamp(in partition: Partition, topic: UUID?, at now: MonotonicInstant) -> Int64? {
    let extent = partition.extent()
    guard extent.count > 0 else { return nil }
    let key = Key(topic: topic, partition: partition.id, first: extent.first.value)
    if let kept = known.withLock({ $0[key] }), now < kept.readAt.advanced(by: Self.lifetime) {
      return kept.timestamp
    }
    func read() throws -> Int64? {
      var records = RecordReader(
        try partition.reader(from: .offset(extent.first)), of: partition.id, ends: [.offset(extent.end)],
        snapshot: extent.end)
      return try records.next()?.record.timestamp
    }
    // Retention may just have deleted the segment, and a damaged partition must not hide the list of topics.
    let timestamp = try? read()
    known.withLock { $0[key] = (timestamp, now) }
    return timestamp
  }
}

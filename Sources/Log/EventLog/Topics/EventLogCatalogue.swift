import Core
import Protobuf

/// The holder of a position in a partition.
public enum ConsumerKind: String, CaseIterable, Sendable {
  /// A reader that commits its progress.
  case consumer
  /// A snapshot of a projection, which contains all records before the position.
  case snapshot
}

/// The committed position of a consumer in a partition.
public struct ConsumerPosition: Hashable, Sendable {
  public let name: ConsumerName
  public let kind: ConsumerKind
  public let partition: PartitionID
  /// The offset of the first record that is not processed.
  public let position: LogOffset
  /// The time of the commit, in milliseconds since 1970.
  public let committedAt: Int64

  public init(
    name: ConsumerName, kind: ConsumerKind, partition: PartitionID, position: LogOffset, committedAt: Int64
  ) {
    self.name = name
    self.kind = kind
    self.partition = partition
    self.position = position
    self.committedAt = committedAt
  }

  func hasSameKey(as other: ConsumerPosition) -> Bool { name == other.name && partition == other.partition }
}

/// A topic in the catalogue.
struct TopicEntry: Hashable, Sendable {
  let name: TopicName
  let id: UUID
  var settings: TopicSettings
  /// The number of changes of the topic. It shows whether the record in the topic list or its copy in the
  /// first partition is newer.
  var revision = 0
  /// See `Topic.restoreEpoch`.
  var restoreEpoch: Int32 = 0
  /// The timeline that began with the last loss of records; nil if the topic has never lost records.
  var laterTimeline: TopicTimeline?

  var timeline: TopicTimeline { laterTimeline ?? TopicTimeline(ofNewTopic: id) }
  var partitions: [PartitionID] { (0..<settings.partitions).map { PartitionID(name, $0) } }
}

/// The topics and consumer positions of a log, a projection of its internal topic `__varve`. Changes may be
/// applied in any order: the change with the highest offset wins.
struct EventLogCatalogue: Sendable {
  private struct Versioned<Value: Sendable>: Sendable {
    let offset: Int64
    /// The value; nil after a deletion.
    let value: Value?
  }

  private var topicsByName: [TopicName: Versioned<TopicEntry>] = [:]
  /// The ids of the deleted topics of each name, as far as their tombstones still exist.
  private var deletedIDs: [TopicName: Set<UUID>] = [:]
  private var positions: [ConsumerKey: Versioned<ConsumerPosition>] = [:]

  struct ConsumerKey: Hashable, Sendable {
    let name: ConsumerName
    let partition: PartitionID
  }

  /// A change recorded in the internal topic.
  enum Change: Hashable, Sendable {
    case topicSet(TopicEntry)
    case topicDeleted(TopicName, id: UUID)
    case consumerSet(ConsumerPosition)
    case consumerDeleted(ConsumerKey)
  }

  mutating func apply(_ change: Change, at offset: Int64) {
    switch change {
    case .topicSet(let entry):
      deletedIDs[entry.name]?.remove(entry.id)
      set(entry, for: entry.name, at: offset)
    case .topicDeleted(let name, let id):
      deletedIDs[name, default: []].insert(id)
      set(nil, for: name, at: offset)
    case .consumerSet(let position):
      set(position, for: ConsumerKey(name: position.name, partition: position.partition), at: offset)
    case .consumerDeleted(let key): set(nil, for: key, at: offset)
    }
  }

  private mutating func set(_ entry: TopicEntry?, for name: TopicName, at offset: Int64) {
    if offset < topicsByName[name]?.offset ?? -1 { return }
    topicsByName[name] = Versioned(offset: offset, value: entry)
  }

  private mutating func set(_ position: ConsumerPosition?, for key: ConsumerKey, at offset: Int64) {
    if offset < positions[key]?.offset ?? -1 { return }
    positions[key] = Versioned(offset: offset, value: position)
  }

  var topics: [TopicEntry] { topicsByName.values.compactMap(\.value).sorted { $0.name < $1.name } }

  /// True if a tombstone records the deletion of this very topic.
  func isDeleted(_ name: TopicName, id: UUID?) -> Bool {
    id.flatMap { deletedIDs[name]?.contains($0) } ?? false
  }

  func topic(_ name: TopicName) -> TopicEntry? { topicsByName[name]?.value }

  func topic(id: UUID?) -> TopicEntry? { topicsByName.values.lazy.compactMap(\.value).first { $0.id == id } }

  var consumers: [ConsumerPosition] {
    positions.values.compactMap(\.value)
      .sorted { ($0.name.text, $0.partition) < ($1.name.text, $1.partition) }
  }

  var consumerCount: Int { Set(positions.values.lazy.compactMap { $0.value?.name }).count }

  func consumer(_ name: ConsumerName, _ partition: PartitionID) -> ConsumerPosition? {
    positions[ConsumerKey(name: name, partition: partition)]?.value
  }

  /// The positions of all consumers in a partition. The lowest position limits retention.
  func positions(in partition: PartitionID) -> [ConsumerPosition] {
    positions.values.compactMap(\.value).filter { $0.partition == partition }
  }
}

extension EventLogCatalogue {
  /// Replays the internal topic.
  init(replaying reader: BatchReader) throws(LogError) {
    self.init()
    var reader = reader
    try replay(&reader, before: .max)
  }

  /// Applies the changes before `end`. After an error, the catalogue has the changes before the reader's next
  /// offset.
  mutating func replay(_ reader: inout BatchReader, before end: Int64) throws(LogError) {
    while let batch = try reader.next(), batch.header.baseOffset < end {
      for (offset, change) in try Self.changes(in: batch) where offset < end { apply(change, at: offset) }
    }
  }

  /// Applies a batch of the internal topic.
  mutating func apply(_ batch: RecordBatch) throws(LogError) {
    for (offset, change) in try Self.changes(in: batch) { apply(change, at: offset) }
  }

  static func changes(in batch: RecordBatch) throws(LogError) -> [(offset: Int64, change: Change)] {
    let records: [StoredRecord]
    do throws(RecordError) {
      records = try batch.records()
    } catch {
      throw .record(PartitionID(.metadata, 0), LogOffset(batch.header.baseOffset), error)
    }
    var changes: [(offset: Int64, change: Change)] = []
    for record in records {
      if let change = try Change(record) { changes.append((record.offset, change)) }
    }
    return changes
  }
}

extension EventLogCatalogue.Change {
  private static let topicPrefix = "topic/"
  private static let consumerPrefix = "consumer/"
  private static let revisionHeader = "revision"
  private static let restoreHeader = "restore_epoch"
  private static let topicIDHeader = "topic_id"

  /// Encodes the change as a record. The key names the topic or the consumer's position, the value is the
  /// complete new state, and a tombstone is a deletion.
  func record() throws(LogError) -> Record {
    switch self {
    case .topicSet(let entry):
      var event = Varve_Log_V1_TopicSet()
      event.name = entry.name.text
      var id = ByteBuffer(capacity: 16)
      entry.id.append(to: &id)
      event.topicID = id
      event.settings = entry.settings.event
      if let timeline = entry.laterTimeline { event.timeline = timeline.event }
      var record = try Self.record(Self.key(entry.name), event)
      record.headers.append(RecordHeader(key: Self.revisionHeader, value: ByteBuffer(String(entry.revision))))
      if entry.restoreEpoch != 0 {
        record.headers.append(
          RecordHeader(key: Self.restoreHeader, value: ByteBuffer(String(entry.restoreEpoch))))
      }
      return record
    case .topicDeleted(let name, let id):
      var record = Self.tombstone(Self.key(name))
      record.headers = [RecordHeader(key: Self.topicIDHeader, value: ByteBuffer(id.description))]
      return record
    case .consumerSet(let position):
      var event = Varve_Log_V1_ConsumerSet()
      event.name = position.name.text
      event.kind = position.kind == .snapshot ? .snapshot : .consumer
      event.topic = position.partition.topic.text
      event.partition = UInt32(position.partition.index)
      event.position = position.position.value
      let (seconds, milliseconds) = position.committedAt.quotientAndRemainder(dividingBy: 1000)
      event.committedAt.seconds = seconds
      event.committedAt.nanos = Int32(milliseconds) * 1_000_000
      return try Self.record(Self.key(position.name, position.partition), event)
    case .consumerDeleted(let key): return Self.tombstone(Self.key(key.name, key.partition))
    }
  }

  private static func key(_ topic: TopicName) -> String { topicPrefix + topic.text }

  private static func key(_ consumer: ConsumerName, _ partition: PartitionID) -> String {
    "\(consumerPrefix)\(consumer)/\(partition.topic)/\(partition.index)"
  }

  static func record(_ key: String?, _ event: some Message) throws(LogError) -> Record {
    do {
      let type = try EventTypeName(of: Swift.type(of: event))
      return Record(
        key: key.map { ByteBuffer($0) }, value: try event.serializedBytes(),
        headers: [RecordHeader(key: "ce_type", value: ByteBuffer(type.description))])
    } catch {
      // Serialization fails only for messages over 2 GiB, and the names are our own.
      preconditionFailure("an internal event cannot be encoded: \(error)")
    }
  }

  private static func tombstone(_ key: String) -> Record {
    Record(key: ByteBuffer(key), value: nil, headers: [])
  }

  /// Parses a record of the internal topic; nil for a record that this version does not know.
  init?(_ stored: StoredRecord) throws(LogError) {
    guard let keyBytes = stored.record.key, let key = String(validating: keyBytes) else { return nil }
    func header(_ name: String) -> String? {
      stored.record.headers.first { $0.key == name }?.value.flatMap { String(validating: $0) }
    }
    guard let value = stored.record.value else {
      let id = header(Self.topicIDHeader).flatMap { UUID($0) }
      guard let deletion = try Self.deletion(of: key, topicID: id) else { return nil }
      self = deletion
      return
    }
    do {
      if key.hasPrefix(Self.topicPrefix) {
        let event = try Varve_Log_V1_TopicSet(serializedBytes: value)
        guard let id = UUID(bytes: event.topicID.readable) else { return nil }
        self = .topicSet(
          TopicEntry(
            name: try TopicName(event.name), id: id,
            settings: try TopicSettings(event.settings, topic: event.name),
            revision: header(Self.revisionHeader).flatMap { Int($0) } ?? 0,
            restoreEpoch: header(Self.restoreHeader).flatMap { Int32($0) } ?? 0,
            laterTimeline: event.hasTimeline ? TopicTimeline(event.timeline, of: id) : nil))
      } else if key.hasPrefix(Self.consumerPrefix) {
        self = .consumerSet(try Self.position(Varve_Log_V1_ConsumerSet(serializedBytes: value)))
      } else {
        return nil
      }
    } catch let error as LogError {
      throw error
    } catch {
      throw .record(
        PartitionID(.metadata, 0), LogOffset(stored.offset),
        .malformedRecord(index: 0, reason: "not an internal event: \(error)"))
    }
  }

  private static func position(_ event: Varve_Log_V1_ConsumerSet) throws(LogError) -> ConsumerPosition {
    let topic = try TopicName(allowingInternal: event.topic)
    return ConsumerPosition(
      name: try ConsumerName(event.name), kind: event.kind == .snapshot ? .snapshot : .consumer,
      partition: PartitionID(topic, Int(event.partition)), position: LogOffset(max(0, event.position)),
      committedAt: event.committedAt.seconds * 1000 + Int64(event.committedAt.nanos) / 1_000_000)
  }

  private static func deletion(of key: String, topicID: UUID?) throws(LogError) -> EventLogCatalogue.Change? {
    if key.hasPrefix(topicPrefix), let topicID {
      return .topicDeleted(try TopicName(String(key.dropFirst(topicPrefix.count))), id: topicID)
    }
    guard key.hasPrefix(consumerPrefix) else { return nil }
    let parts = key.dropFirst(consumerPrefix.count).split(separator: "/")
    guard parts.count == 3, let index = Int(parts[2]), index >= 0 else { return nil }
    return .consumerDeleted(
      EventLogCatalogue.ConsumerKey(
        name: try ConsumerName(String(parts[0])),
        partition: PartitionID(try TopicName(allowingInternal: String(parts[1])), index)))
  }
}

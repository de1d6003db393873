import Core
import EventLog
import Projections

/// A record by which an external topic is recognized. librdkafka 2.0 knows no IDs of topics, and an ID would not show a truncation.
struct Landmark: Equatable, CustomStringConvertible {
  /// A revision's ID for an external topic is this prefix and the topic's first record, or a random string for an empty topic.
  static let idPrefix = "kafka:"

  let partition: PartitionID
  let offset, timestamp: Int64

  var description: String { "\(partition)@\(offset)/\(timestamp)" }
}

extension Landmark {
  init?(_ text: Substring) {
    let parts = text.split(separator: "/")
    guard parts.count == 2, let place = ConsistencyToken(String(parts[0])), let time = Int64(parts[1]) else {
      return nil
    }
    self.init(partition: place.partition, offset: place.next.value, timestamp: time)
  }

  init(startOf batch: RecordBatch, in partition: PartitionID) {
    self.init(partition: partition, offset: batch.header.baseOffset, timestamp: batch.header.baseTimestamp)
  }
}

extension ExternalTopic {
  /// The topic as the source of a new revision.
  func source() async throws -> Varve_Declarations_V1_Source {
    let extents = try await refresh(isFull: true).extents
    if extents.isEmpty {
      throw DeclaredProjectionError(
        "the Kafka cluster has no topic \(name)",
        hint: "create the topic there, or remove it from event_log.kafka.external_topics")
    }
    var source = Varve_Declarations_V1_Source()
    source.topic = name.text
    source.topicID = Landmark.idPrefix + UUID.random().description
    source.firstOffsets = extents.map(\.first.value)
    source.endOffsets = extents.map(\.end.value)
    let cursor = try makeCursor()
    for (index, extent) in extents.enumerated() where extent.count > 0 {
      guard let batch = try await cursor.batch(of: index, in: extent.first.value..<extent.end.value) else {
        continue
      }
      source.topicID = Landmark.idPrefix + Landmark(startOf: batch, in: PartitionID(name, index)).description
      break
    }
    return source
  }
}

/// Reads the external topics of a revision. It returns no batch before it has found its landmarks since the last interruption.
final class ExternalReader {
  /// The last record that was passed in each partition. The tables store them with their positions.
  private(set) var landmarks: [PartitionID: Landmark] = [:]
  private let revision: Revision
  private let topics: [any ExternalTopic]
  private var cursors: [TopicName: any ExternalCursor] = [:]
  /// The number of each topic's interruptions at its last check.
  private var checked: [TopicName: Int] = [:]

  init(_ revision: Revision, in log: EventLog) {
    self.revision = revision
    topics = revision.externalTopics.compactMap(log.externalTopic)
    remember(revision.externalTopics.compactMap { revision.id(of: $0)?.dropFirst(Landmark.idPrefix.count) })
  }

  var isEmpty: Bool { topics.isEmpty }

  func topic(_ name: TopicName) -> (any ExternalTopic)? { topics.first { $0.name == name } }

  func resume(_ tables: TablesState) {
    remember(tables.positions.keys.compactMap { tables.values[TablesState.Key.landmark(of: $0)]?[...] })
  }

  private func remember(_ texts: [Substring]) {
    for landmark in texts.compactMap({ Landmark($0) }) { landmarks[landmark.partition] = landmark }
  }

  func pass(_ batch: RecordBatch, of id: PartitionID, to position: Int64) {
    if batch.header.lastOffset < position {
      landmarks[id] = Landmark(
        partition: id, offset: batch.header.lastOffset, timestamp: batch.header.maxTimestamp)
    } else if batch.header.baseOffset < position {
      landmarks[id] = Landmark(startOf: batch, in: id)
    }
  }

  func batch(of partition: ExternalPartition, in offsets: Range<Int64>, _ positions: Positions) async throws
    -> RecordBatch?
  {
    let topic = partition.topic
    let cursor = try cursors[topic.name] ?? topic.makeCursor()
    if cursors.updateValue(cursor, forKey: topic.name) == nil {
      let own = positions.filter { $0.key.topic == topic.name }.map { ($0.key.index, $0.value) }
      try await cursor.seek(to: Dictionary(own, uniquingKeysWith: max))
    }
    do {
      let batch = try await cursor.batch(of: partition.id.index, in: offsets)
      try await check(positions)
      return batch
    } catch LogError.offsetOutOfRange(let id, let requested, let first, _) {
      throw DeclaredProjectionError(
        loss: "Kafka has deleted the offsets \(requested) to \(first.value - 1) of \(id)", in: revision.name)
    }
  }

  /// Throws if a topic cannot be read, or is not the topic that was read up to the positions.
  func check(_ positions: Positions) async throws {
    for topic in topics {
      if let metadata = try? topic.metadata(), metadata.failure == nil,
        metadata.interruptions == checked[topic.name]
      {
        continue
      }
      let metadata = try await topic.refresh(isFull: true)
      if metadata.extents.isEmpty {
        throw DeclaredProjectionError(loss: "the topic \(topic.name) was deleted", in: revision.name)
      }
      try await findLandmarks(in: topic, metadata)
      for (id, position) in positions.sorted(by: { $0.key < $1.key }) where id.topic == topic.name {
        let end = metadata.extents.dropFirst(id.index).first?.end ?? .zero
        guard end.value < position else { continue }
        throw DeclaredProjectionError(
          loss: EventLoss.shortened(id, applied: LogOffset(position), end: end).description, in: revision.name
        )
      }
      checked[topic.name] = metadata.interruptions
    }
  }

  private func findLandmarks(in topic: any ExternalTopic, _ metadata: ExternalTopicMetadata) async throws {
    let retained = metadata.extents.enumerated().compactMap { index, extent in
      landmarks[PartitionID(topic.name, index)].flatMap {
        (extent.first.value..<extent.end.value).contains($0.offset) ? $0 : nil
      }
    }
    if retained.isEmpty { return }
    let cursor = try topic.makeCursor()
    try await cursor.seek(
      to: Dictionary(retained.map { ($0.partition.index, $0.offset) }, uniquingKeysWith: max))
    for landmark in retained {
      let id = landmark.partition
      let offset = landmark.offset
      let found = try await cursor.batch(of: id.index, in: offset..<offset + 1).map {
        Landmark(startOf: $0, in: id)
      }
      if found == landmark || found?.offset != offset && metadata.settings.cleanup.compacts { continue }
      var error = DeclaredProjectionError(
        loss: "\(EventLoss.replaced(topic.name)), since \(id) has another record at offset \(offset)",
        in: revision.name)
      error.isFinal = true
      throw error
    }
  }
}

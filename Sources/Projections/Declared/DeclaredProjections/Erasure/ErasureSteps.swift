import Core
import Crypto
import Disk
package import EventLog
package import Projections
import Protobuf
import Runtime

typealias ErasureStep = Varve_Declarations_V1_ErasureRequested

extension ErasureStep {
  init(erasingIn erased: [Topic]) {
    self.init()
    id = .random(in: 2..<1 << 53)
    topics = erased.map { topic in
      var stored = Varve_Declarations_V1_ErasedTopic()
      stored.topicID = topic.id.description
      stored.timeline = topic.timeline.id.value
      stored.endOffsets = topic.partitions.map { $0.extent().end.value }
      return stored
    }
  }

  func record() throws -> Record { try EncodedCommand.record(ByteBuffer("erasure"), self) }

  /// The topics that still exist.
  func topics(in log: EventLog) -> [Topic] { topics.compactMap { UUID($0.topicID).flatMap(log.topic(id:)) } }

  /// The offset before which records are erased. After a loss of records, the new records at their offsets stay.
  func end(of partition: Int, in topic: Topic) -> Int64 {
    guard let stored = topics.first(where: { UUID($0.topicID) == topic.id }),
      partition < stored.endOffsets.count,
      let timeline = TopicTimeline.ID(value: stored.timeline)
    else { return 0 }
    return topic.timeline.resumption(of: stored.endOffsets[partition], in: partition, from: timeline)
  }
}

/// The records that erasures remove from a partition: the events of keys, and the dead letters with data of those events.
struct ErasedRecords: Sendable {
  private let topicID: ByteBuffer
  /// The offsets before which the records of a key are erased, and the dead letters from a change topic.
  private var keyEnds: [Digest<SHA256>: Int64] = [:]
  private var letterEnds: [ByteBuffer: Int64] = [:]

  static func digest(of key: ByteBuffer, in topic: UUID) -> ByteBuffer {
    var bytes = ByteBuffer()
    bytes.append(digest(of: key.readable, in: ByteBuffer(topic.description)))
    return bytes
  }

  private static func digest(of key: RawSpan, in topicID: ByteBuffer) -> Digest<SHA256> {
    var hash = SHA256()
    hash.update(topicID)
    hash.update(key)
    return hash.finalize()
  }

  init(in topic: UUID, _ steps: [(step: ErasureStep, end: Int64)]) {
    topicID = ByteBuffer(topic.description)
    for (step, end) in steps {
      for bytes in step.keyDigests {
        if let digest = Digest<SHA256>(bytes.readable) { keyEnds[digest] = end }
      }
      for origin in step.changeTopicIds { letterEnds[ByteBuffer(origin)] = end }
    }
  }

  func contains(_ record: borrowing RecordView) -> Bool {
    guard let key = record.key else { return false }
    if record.offset < keyEnds[Self.digest(of: key, in: topicID)] ?? 0 { return true }
    // A letter about a letter has the header once for each topic that the event has been in.
    var headers = record.headers
    while let header = headers.next() {
      guard header.name == DeadLetterSender.topicHeader, let value = header.value else { continue }
      let origin = ByteBuffer(copying: value)
      let keyEnd = keyEnds[Self.digest(of: key, in: origin)]
      if record.offset < max(keyEnd ?? 0, letterEnds[origin] ?? 0) { return true }
    }
    return false
  }
}

extension DeclarationHistory {
  /// False while the leader has yet to record a step of the latest erasure.
  var hasAllErasureSteps: Bool { erasures.last?.projections.isEmpty ?? true }

  /// The topics that still exist of the steps from an index on.
  func erasedTopics(from first: Int = 0, in log: EventLog) -> [Topic] {
    Set(erasures.dropFirst(first).flatMap(\.topics).map(\.topicID)).compactMap {
      UUID($0).flatMap(log.topic(id:))
    }
  }

  /// The work that is left in this node's copy of a topic. It blocks.
  func pendingErasures(in topic: Topic) throws -> [(Partition, RecordErasure)] {
    try topic.partitions.compactMap { partition in
      let all = erasures.map { (step: $0, end: $0.end(of: partition.id.index, in: topic)) }.filter {
        $0.end > 0
      }
      guard let last = all.last, case let mark = try partition.directory.erasureMark(), mark != last.step.id
      else { return nil }
      let done = all.lastIndex { $0.step.id == mark }.map { $0 + 1 } ?? 0
      let records = ErasedRecords(in: topic.id, Array(all[done...]))
      let selection: RecordErasure.Selection =
        topic.hasChanges ? .outdated : .records { records.contains($0) }
      return (partition, RecordErasure(selection, before: last.end, mark: last.step.id, previousMark: mark))
    }
  }

  /// A number that changes when an erasure begins, and again when a backup of this node would be free of the erased data. It blocks.
  package func erasureStamp(of log: EventLog, snapshots: ReadModelDirectory) throws -> Int64 {
    let hasRecords = try erasedTopics(in: log).contains { try !pendingErasures(in: $0).isEmpty }
    let hasTables = try entries.contains { name, entry in
      try entry.erasedBefore > 0
        && snapshots.snapshotList(of: name).contains { $0.version < entry.erasedBefore }
    }
    return hasRecords || hasTables || !hasAllErasureSteps ? 1 : erasures.last?.id ?? 0
  }
}

extension Topic {
  var hasChanges: Bool { name.text.hasPrefix(TopicName.changesPrefix) && settings.changeSources != nil }
}

extension DeclaredContext {
  func blocking<Output: Sendable>(_ body: @escaping @Sendable () throws -> Output) async throws -> Output {
    try await loop.pool.perform(whenFull: .wait, refusal: { $0 as any Error }, body)
  }

  /// Works on the erasures in this node's copy of a topic, and returns true if no erased record is left.
  func eraseRecords(in topic: Topic) async throws -> Bool {
    let history = history.withLock { $0 }
    if history.erasures.isEmpty { return true }
    var isDone = true
    for (partition, erasure) in try await blocking({ try history.pendingErasures(in: topic) }) {
      if try await !log.erase(erasure, in: partition) { isDone = false }
    }
    return isDone
  }

  /// Returns when this node has no erased record in some topics, so that new tables never contain such a record.
  func awaitErasures(in topics: [TopicName]) async throws {
    for name in topics {
      var backoff = Backoff(.milliseconds(5), upTo: .seconds(1))
      while log.hasTopic(name), try await !eraseRecords(in: log.topic(name)) {
        try await time.sleep(for: backoff.next())
      }
    }
  }
}

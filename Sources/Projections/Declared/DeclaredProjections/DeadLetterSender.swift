import Core
import Database
import EventLog
import Projections

/// Copies rejected events to a topic, once each. `varve_rejects` is its queue, and the positions of a consumer say how far it is.
struct DeadLetterSender {
  private static let pageEvents = 1000
  private static let appendBytes = 256 << 10
  /// In Kafka, reading fewer records than this is faster than a new request.
  private static let seekDistance: Int64 = 10_000
  static let topicHeader = "varve_topic_id"

  let projection: ProjectionName
  let topic: TopicName
  let log: EventLog

  static func consumer(of projection: ProjectionName) throws -> ConsumerName {
    try ConsumerName("\(DeclarationHistory.consumerPrefix)\(projection):rejected")
  }

  /// Sends the events that were rejected since the last call.
  ///
  /// - Parameter commitsAlways: true to store the positions even if nothing was sent, since they hold back retention.
  func sendNew(of tables: OpenGeneration, commitsAlways: Bool) async throws {
    // The projection reports these losses itself.
    guard tables.state.loss == nil, try tables.state.revision.deletedTopic(in: log) == nil else { return }
    let consumer = try Self.consumer(of: projection)
    var positions = try await LetterPositions(of: tables.state.revision, in: log)
    func position(_ partition: PartitionID) -> LogOffset { positions[partition] ?? .zero }
    let ends = tables.state.positions.filter { position($0.key).value < $0.value }
    if ends.isEmpty && !commitsAlways { return }
    let target = try await target()
    let count = try await send(from: position, to: ends, of: tables, unlessAfter: position(target.id))
    guard count > 0 || commitsAlways else { return }
    try await positions.commit(ends)
    // The letters of a former leader, for events that these tables have yet to reach, must still be found later.
    let sent = try await letters(in: target, from: position(target.id), tables.state.revision)
    guard
      sent.allSatisfy({ $0.next <= position($0.partition) || tables.state.positions[$0.partition] == nil }),
      position(target.id) != target.extent().end
    else { return }
    try await log.commit(consumer, target.id, position: target.extent().end)
  }

  /// Sends all rejected events that the log still has and the topic lacks, and returns how many it has then.
  func sendAll(of tables: OpenGeneration) async throws -> Int {
    try await send(from: { _ in .zero }, to: tables.state.positions, of: tables, unlessAfter: .zero)
  }

  private func target() async throws -> Partition {
    try await log.topic(topic, creating: log.topicDefaults).partitions[0]
  }

  /// - Parameter checked: the offset from which the topic may have these letters already, as after a crash.
  private func send(
    from start: (PartitionID) -> LogOffset, to ends: Positions, of tables: OpenGeneration,
    unlessAfter checked: LogOffset
  ) async throws -> Int {
    var count = 0
    var sent = Set<ConsistencyToken>?.none
    // After a loss, other events may have the offsets of the rejected ones.
    if let loss = tables.state.loss { throw DeclaredProjectionError(loss: loss, in: projection) }
    for source in try tables.state.revision.partitions(in: log) {
      guard let end = ends[source.id] else { continue }
      var next = max(start(source.id), source.extent().first)
      while true {
        let first = ConsistencyToken(source.id, next: next)
        let page = try await tables.store.read { tables throws(DatabaseError) in
          try await tables.rejectedEvents(
            from: first, limit: Self.pageEvents)
        }.filter { $0.partition == source.id && $0.offset < end }
        guard let last = page.last else { break }
        if sent == nil {
          sent = try await letters(in: try await target(), from: checked, tables.state.revision)
        }
        let missing = page.filter { sent?.contains($0.position) == false }
        count += try await append(missing, of: source, tables.state.revision) + page.count - missing.count
        next = last.position.next
      }
    }
    return count
  }

  private func append(_ events: [RejectedEvent], of source: any SourcePartition, _ revision: Revision)
    async throws -> Int
  {
    var letters: [Record] = []
    var bytes: Int = 0
    var count: Int = 0
    var records: ArraySlice<StoredRecord> = []
    let settings = try await target().settings
    let sourceID = revision.id(of: source.id.topic) ?? ""
    let cursor = try (source as? ExternalPartition).map { try $0.topic.makeCursor() }
    let limit = min(settings.recordBytesMaximum, settings.batchBytesMaximum)
    for event in events {
      if records.last?.offset ?? -1 < event.offset {
        if let cursor {
          if event.offset - (records.last?.offset ?? 0) > Self.seekDistance {
            try await cursor.seek(to: [source.id.index: event.offset])
          }
          records =
            try await cursor.batch(of: source.id.index, in: event.offset..<event.offset + 1)?.records()[...]
            ?? []
        } else {
          var subscription = try log.partition(source.id).subscription(from: LogOffset(event.offset))
          records = try await subscription.nextIfAny()?.records()[...] ?? []
        }
      }
      records = records.drop { $0.offset < event.offset }
      // Compaction may have replaced the record with a newer one.
      guard let stored = records.first, stored.offset == event.offset else { continue }
      var letter = DeadLetter(stored.record, cause: event.cause, recordBytesMaximum: limit).record
      letter.headers += [
        RecordHeader(key: "varve_projection", value: ByteBuffer(projection.text)),
        RecordHeader(key: "varve_at", value: ByteBuffer(event.position.description)),
        RecordHeader(key: Self.topicHeader, value: ByteBuffer(sourceID)),
      ]
      letters.append(letter)
      count += 1
      bytes += letter.headers.reduce(letter.contentBytes) { $0 + $1.key.utf8.count + ($1.value?.count ?? 0) }
      guard bytes >= min(Self.appendBytes, settings.batchBytesMaximum / 4) else { continue }
      try await target().append(letters)
      letters = []
      bytes = 0
    }
    if !letters.isEmpty { try await target().append(letters) }
    return count
  }

  /// The positions of the events whose letters are in a partition.
  private func letters(in partition: Partition, from offset: LogOffset, _ revision: Revision) async throws
    -> Set<ConsistencyToken>
  {
    try await partition.sync()
    var found: Set<ConsistencyToken> = []
    var subscription = try partition.subscription(from: max(offset, partition.extent().first))
    while let batch = try await subscription.nextIfAny() {
      for stored in try batch.records() where stored.record.header("varve_projection") == projection.text {
        if let position = stored.record.header("varve_at").flatMap({ ConsistencyToken($0) }),
          let id = revision.id(of: position.partition.topic), id == stored.record.header(Self.topicHeader)
        {
          found.insert(position)
        }
      }
    }
    return found
  }
}

extension RejectedEvent {
  fileprivate var position: ConsistencyToken { ConsistencyToken(partition, next: LogOffset(offset + 1)) }
}

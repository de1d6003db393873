import Core
package import EventLog
import KafkaClient
import LogReplication
import Runtime

/// A reader that fetches the records before a partition's local start from the brokers. It has no client and
/// no thread before the first read.
///
/// `@unchecked Sendable`: its variables are used on `loop` only.
package final class KafkaRecords: RemoteRecords, @unchecked Sendable {
  private struct Key: Hashable {
    let topicID: UUID
    let index: Int
  }

  /// The state after a read, from which the same reader is likely to continue.
  private struct Cursor {
    var machine: PartitionImport
    /// The cursor's consumer; nil if another cursor has taken it.
    var consumer: KafkaConsumer?
    var used: MonotonicInstant
  }

  /// The maximum number of consumers. Each consumer fetches up to 64 MiB ahead.
  private static let consumersMaximum = 4
  private static let cursorsMaximum = 64
  private static let probesMaximum = 256
  private static let readBytes = 1 << 20
  /// The distance within which reading is faster than a search: in records from the end, and in bytes from any position.
  private static let nearEnd: Int64 = 64
  private static let nearBytes = 256 << 10
  private static let patience = Duration.seconds(20)
  private static let idleTime = Duration.seconds(10)
  /// The time for which a command takes the bounds that it has read for current.
  private static let boundsLifetime = Duration.seconds(1)
  /// The event loop for reads from Kafka. Readers block the threads of their own loops' pools, so the work
  /// for those readers needs another loop.
  private static let loop = Result<EventLoop, any Error> {
    try EventLoop.start(
      name: "kafka-read", pool: BlockingPool(name: "kafka-read-io", threads: 1, queueLimit: 64))
  }

  /// The newest bounds that this process knows. A running node keeps them current.
  let bounds = LockedValue<[PartitionID: PartitionBounds]>([:])
  /// True in a running node.
  let areBoundsCurrent = LockedValue(false)
  package let externalTopics: [TopicName: any ExternalTopic]
  private let configuration: KafkaLog.Configuration
  private let turns = AsyncSemaphore(permits: consumersMaximum)
  private let time = SystemTime()
  private var client: KafkaLog?
  /// The cursors, least recently used first.
  private var cursors: [Cursor] = []
  private var isExpiring = false
  private var boundsReadAt: MonotonicInstant?
  private var probes: [Key: [StampSearch.Probe]] = [:]

  package init(_ configuration: KafkaLog.Configuration) {
    self.configuration = configuration
    let names = Set(configuration.externalTopics.compactMap { try? TopicName($0) })
    externalTopics = Dictionary(
      uniqueKeysWithValues: names.map { ($0, KafkaExternalTopic($0, configuration.client)) })
  }

  // MARK: For readers

  package func batches(in range: RemoteRange) async throws(LogError) -> [RecordBatch] {
    try await withBounds(of: range) { [self] in try await read(range, $0, on: $1) }
  }

  package func batchesBlocking(in range: RemoteRange) throws(LogError) -> [RecordBatch] {
    try block { [self] () async throws(LogError) in try await batches(in: range) }
  }

  package func offset(before timestamp: Int64, in range: RemoteRange) throws(LogError) -> Int64 {
    let end = range.offsets.upperBound
    return try block { [self] () async throws(LogError) in
      try await withBounds(of: range) { [self] bounds, _ in
        if bounds.totals.latest < timestamp { return end }
        return try await search(range.partition, bounds) { $0.offset < end && $0.totals.latest < timestamp }
          .offset
      }
    }
  }

  package func allOffsets(around range: RemoteRange) throws(LogError) -> Range<Int64> {
    try block { [self] () async throws(LogError) in
      if let boundsReadAt, time.monotonic.since(boundsReadAt) > Self.boundsLifetime,
        !areBoundsCurrent.withLock({ $0 })
      {
        bounds.withLock { $0 = [:] }
      }
      return try await withBounds(of: range) { bounds, _ in bounds.firstReadable..<bounds.end }
    }
  }

  private static func started() throws(LogError) -> EventLoop {
    do { return try loop.get() } catch { throw .remote("starting a thread for Kafka failed: \(error)") }
  }

  private func block<Output: Sendable>(_ work: @escaping @Sendable () async throws(LogError) -> Output)
    throws(LogError) -> Output
  {
    let outcome = LockedValue<Result<Output, LogError>>(.failure(.cancelled))
    let done = ThreadSemaphore()
    try Self.started().spawn {
      defer { done.signal() }
      do throws(LogError) {
        let output = try await work()
        outcome.withLock { $0 = .success(output) }
      } catch {
        outcome.withLock { $0 = .failure(error) }
      }
    }
    done.wait()
    return try outcome.withLock { $0 }.get()
  }

  private func withBounds<Output: Sendable>(
    of range: RemoteRange, _ body: @escaping @Sendable (PartitionBounds, EventLoop) async throws -> Output
  ) async throws(LogError) -> Output {
    let loop = try Self.started()
    let id = range.partition
    do {
      return try await loop.run { [self] () async throws -> Output in
        try await turns.acquire()
        defer { turns.release() }
        let topicID = try await loop.pool.perform(whenFull: .wait, refusal: { $0 as any Error }) {
          try range.topicID()
        }
        if let known = bounds.withLock({ $0[id] }), known.topicID == topicID,
          known.end >= range.offsets.upperBound
        {
          do { return try await body(known, loop) } catch let error as KafkaClientError {
            // Retry with newer bounds, which distinguish a deletion by the leader from a loss.
            guard error.isOffsetOutOfRange else { throw error }
          }
        }
        let all = try await kafka().withLeaderTopic { $0.bounds }
        bounds.withLock { $0 = all }
        boundsReadAt = time.monotonic
        guard let found = all[id], found.topicID == topicID, found.end >= range.offsets.upperBound else {
          throw ReplicationError("the cluster does not have them; check event_log.kafka")
        }
        return try await body(found, loop)
      }
    } catch {
      if Task.isCancelled { throw .cancelled }
      throw error as? LogError
        ?? .remote(
          "reading the records of \(id) from offset \(range.offsets.lowerBound) on from the Kafka cluster failed: \(error)"
        )
    }
  }

  private func kafka() throws -> KafkaLog {
    let kafka = try client ?? KafkaLog(configuration)
    client = kafka
    return kafka
  }

  // MARK: Reading

  private func read(_ range: RemoteRange, _ bounds: PartitionBounds, on loop: EventLoop) async throws
    -> [RecordBatch]
  {
    let start = range.offsets.lowerBound
    let end = range.offsets.upperBound
    guard start >= bounds.first else {
      throw LogError.offsetOutOfRange(
        range.partition, requested: LogOffset(start), first: LogOffset(bounds.first),
        end: LogOffset(bounds.end))
    }
    var cursor = try await cursor(at: start, of: range.partition, bounds)
    if cursor.consumer == nil { cursor.machine.needsSeek = true }
    let consumer = try cursor.consumer ?? spareConsumer()
    var batches = [RecordBatch]()
    var bytes = 0
    var since = time.monotonic
    do {
      while cursor.machine.end < end && bytes < Self.readBytes {
        try Task.checkCancellation()
        let position = cursor.machine.position
        try await kafka().advance(
          &cursor.machine, bounds, with: consumer,
          records: min(4096, 1 + Self.readBytes / bounds.averageRecordBytes))
        let taken = try cursor.machine.takeBatches(before: end)
        batches += taken
        bytes += taken.reduce(0) { $0 + $1.bytes.count }
        if cursor.machine.position != position { since = time.monotonic }
        if time.monotonic.since(since) > Self.patience {
          throw ReplicationError("no broker has sent any for \(Self.patience.components.seconds) s")
        }
      }
    } catch {
      await consumer.close()
      throw error
    }
    cursor.consumer = consumer
    cursor.used = time.monotonic
    cursors.append(cursor)
    if !exchange(&isExpiring, with: true) { loop.spawn { await self.expireCursors(on: loop) } }
    if cursors.count > Self.cursorsMaximum { await cursors.removeFirst().consumer?.close() }
    return batches
  }

  private func cursor(at offset: Int64, of id: PartitionID, _ bounds: PartitionBounds) async throws -> Cursor
  {
    if let index = cursors.lastIndex(where: {
      $0.machine.end == offset && $0.machine.partition == id && $0.machine.topicID == bounds.topicID
    }) {
      return cursors.remove(at: index)
    }
    var position: Int64?
    if offset > bounds.first && bounds.end - offset > Self.nearEnd {
      let tolerance = Int64(Self.nearBytes / bounds.averageRecordBytes)
      position = try await search(id, bounds, tolerance: tolerance) { $0.offset < offset }.kafka
    }
    return Cursor(machine: .reading(id, from: offset, at: position, bounds), used: time.monotonic)
  }

  private func spareConsumer() throws -> KafkaConsumer {
    let idle = cursors.indices.filter { cursors[$0].consumer != nil }
    if idle.count >= Self.consumersMaximum, let consumer = cursors[idle[0]].consumer.take() {
      return consumer
    }
    return try kafka().consumer(seeksOften: true)
  }

  private func expireCursors(on loop: EventLoop) async {
    defer { isExpiring = false }
    while let due = cursors.first?.used.advanced(by: Self.idleTime) {
      if due <= time.monotonic {
        await cursors.removeFirst().consumer?.close()
      } else {
        do { try await loop.sleep(until: due) } catch { return }
      }
    }
  }

  // MARK: Searching

  /// Returns the position after the last record for which `isEarly` is true, as an offset in Kafka and in the
  /// log. Probes are cached, so a repeated search needs no request.
  func search(
    _ id: PartitionID, _ bounds: PartitionBounds, tolerance: Int64 = 0,
    isEarly: @escaping @Sendable (StampSearch.Probe) -> Bool
  )
    async throws -> (kafka: Int64, offset: Int64)
  {
    try await Self.started().run { [self] () async throws -> (kafka: Int64, offset: Int64) in
      let key = Key(topicID: bounds.topicID, index: id.index)
      let kafka = try kafka()
      var search = StampSearch(bounds, isEarly: isEarly)
      search.tolerance = tolerance
      for probe in probes[key] ?? [] { search.take(probe) }
      if search.next == nil { return search.place }
      search.floor = try await kafka.extent(of: id).first
      let consumer = try kafka.consumer(prefetches: false, seeksOften: true)
      return try await withCleanup {
        while let middle = search.next {
          guard let probe = try await kafka.probe(id, at: middle, bounds, with: consumer) else {
            search.noteNoEarlyRecord(from: middle)
            continue
          }
          search.take(probe)
          if probes.count > Self.probesMaximum { probes = [:] }
          probes[key] = probes[key, default: []].suffix(Self.probesMaximum) + [probe]
        }
        return search.place
      } cleanup: {
        await consumer.close()
      }
    }
  }

  /// Applies retention to the records before the leader's local starts. `KafkaTerm` then deletes those records in Kafka.
  func expire(in log: EventLog, _ all: [PartitionID: PartitionBounds]) async throws {
    var failure: (any Error)?
    for (id, bounds) in all {
      guard let partition = log.partition(id, ofTopic: bounds.topicID),
        let limits = log.remoteRetention(of: partition)
      else { continue }
      do {
        let time = limits.time ?? Int64.min
        let excess = bounds.totals.bytes - Int64(limits.bytes ?? Int.max)
        let first = try await search(id, bounds) {
          $0.offset < limits.needed && ($0.totals.retentionTime < time || $0.totals.bytes <= excess)
        }.offset
        // A backup may have begun during the search, or the limits may have been raised.
        guard let now = log.remoteRetention(of: partition), first > partition.extent().first.value,
          first <= now.needed,
          now.bytes == limits.bytes, now.time ?? .min >= time
        else { continue }
        try await partition.setRemoteStart(first)
      } catch {
        failure = ReplicationError("\(id): \(error)")
      }
    }
    if let failure { throw failure }
  }
}

extension PartitionBounds {
  fileprivate var averageRecordBytes: Int { max(1, Int(totals.bytes / max(1, end))) }
}

extension KafkaLog {
  fileprivate func probe(
    _ id: PartitionID, at offset: Int64, _ bounds: PartitionBounds, with consumer: KafkaConsumer
  )
    async throws -> StampSearch.Probe?
  {
    var found: StampSearch.Probe?
    try await read(id, offset..<bounds.kafkaEnd, with: consumer) { stored in
      guard let stamp = RecordStamp(of: stored.record), stamp.topicID == bounds.topicID else { return true }
      found = StampSearch.Probe(kafka: offset...stored.offset, offset: stamp.offset, totals: stamp.totals)
      return false
    }
    return found
  }
}

import Core
package import EventLog
import KafkaClient
import Runtime

/// An external topic in a Kafka cluster. It has no client before its first use.
package final class KafkaExternalTopic: ExternalTopic {
  private struct State {
    var metadata: Result<ExternalTopicMetadata, LogError>
    var isUsed = false
    var clients: (offsets: KafkaTopicReader, settings: KafkaAdministrator)?
    var looks = (begun: 0, ended: 0)
    var lastLook = MonotonicInstant(nanoseconds: 0)
    var lastFullLook = MonotonicInstant(nanoseconds: 0)
    var waiters: [UInt64: @Sendable () -> Void] = [:]
    var tickets: UInt64 = 0
  }

  /// The time for which first offsets and settings are reused, and after which a pause between two refreshes
  /// is an interruption.
  private static let lifetime = Duration.seconds(2)

  package let name: TopicName
  let client: KafkaClientSettings
  private let state: LockedValue<State>
  private let looking = AsyncMutex()
  private let time = SystemTime()

  init(_ name: TopicName, _ client: KafkaClientSettings) {
    var client = client
    client.properties.insert(contentsOf: KafkaLog.clientDefaults, at: 0)
    self.name = name
    self.client = client
    state = LockedValue(State(metadata: .failure(.remote("the Kafka cluster has not described \(name) yet"))))
  }

  package func metadata() throws(LogError) -> ExternalTopicMetadata {
    try state.withLock { state in
      state.isUsed = true
      return state.metadata
    }.get()
  }

  package func watch() async {
    var backoff = Backoff(.milliseconds(20), upTo: .milliseconds(250))
    var known: [OffsetRange]?
    while true {
      // An error is ignored here, because the metadata keeps it and the projections report it.
      if state.withLock({ $0.isUsed }), let extents = try? await refresh().extents,
        exchange(&known, with: extents) != extents
      {
        backoff.reset()
      }
      do { try await time.sleep(for: backoff.next()) } catch { return }
    }
  }

  /// Concurrent calls share their requests.
  @discardableResult
  package func refresh(isFull: Bool) async throws(LogError) -> ExternalTopicMetadata {
    let earlier = state.withLock { $0.looks.begun }
    await looking.lock()
    defer { looking.unlock() }
    if isFull || state.withLock({ $0.looks.ended <= earlier }) {
      state.withLock { $0.looks.begun += 1 }
      do { record(.success(try await look(isFull: isFull))) } catch {
        if Task.isCancelled { throw .cancelled }
        record(.failure(failure(error)))
      }
    }
    let current = try metadata()
    if let failure = current.failure { throw failure }
    return current
  }

  func failure(_ cause: any Error) -> LogError {
    .remote("reading the Kafka cluster's topic \(name) failed: \(cause)")
  }

  private func look(isFull: Bool) async throws -> ExternalTopicMetadata {
    let before = state.withLock { $0 }
    let clients =
      try before.clients
      ?? (offsets: KafkaTopicReader(client, topic: name.text), settings: KafkaAdministrator(client))
    state.withLock { $0.clients = clients }
    let partitions: Range<Int>
    do { partitions = 0..<(try await clients.offsets.partitionCount()) } catch {
      guard error.isUnknownTopic else { throw error }
      // Only this request proves that the topic is missing. For the others, librdkafka reports an unknown partition also if no broker responds.
      return ExternalTopicMetadata()
    }
    guard partitions.count <= PartitionID.partitionsMaximum else {
      throw LogError.remote("it has more than \(PartitionID.partitionsMaximum) partitions")
    }
    var metadata = (try? before.metadata.get()) ?? ExternalTopicMetadata()
    var firsts = metadata.extents.map(\.first.value)
    if isFull || metadata.failure != nil || firsts.count != partitions.count
      || time.monotonic.since(before.lastFullLook) > Self.lifetime
    {
      metadata.settings.apply(
        kafka: try await clients.settings.settings(of: name.text).compactMapValues(\.value))
      firsts = try await clients.offsets.offsets(at: KafkaPosition.beginning, partitions: partitions)
      state.withLock { $0.lastFullLook = time.monotonic }
    }
    let ends = try await clients.offsets.offsets(at: KafkaPosition.end, partitions: partitions)
    return ExternalTopicMetadata(
      extents: zip(firsts, ends).map { OffsetRange(first: LogOffset(min($0, $1)), end: LogOffset($1)) },
      settings: metadata.settings)
  }

  private func record(_ outcome: Result<ExternalTopicMetadata, LogError>) {
    let waiters = state.withLock { state -> [UInt64: @Sendable () -> Void] in
      state.looks.ended = state.looks.begun
      guard case .success(var metadata) = state.metadata else {
        state.metadata = outcome
        state.lastLook = time.monotonic
        return [:]
      }
      let old = metadata.extents
      switch outcome {
      case .failure(let error): metadata.failure = error
      case .success(let new):
        let pause = time.monotonic.since(exchange(&state.lastLook, with: time.monotonic))
        if pause > Self.lifetime || new.extents.count < old.count
          || zip(new.extents, old).contains(where: { $0.end < $1.end })
        {
          metadata.interruptions += 1
        }
        metadata.extents = new.extents
        metadata.settings = new.settings
        metadata.failure = nil
      }
      state.metadata = .success(metadata)
      return metadata.extents == old ? [:] : exchange(&state.waiters, with: [:])
    }
    for waiter in waiters.values { waiter() }
  }

  package func notify(from end: LogOffset, of partition: Int, _ function: @escaping @Sendable () -> Void)
    -> UInt64
  {
    let ticket = state.withLock { state in
      state.tickets += 1
      state.waiters[state.tickets] = function
      return state.tickets
    }
    if (try? metadata())?.extents.dropFirst(partition).first?.end != end { function() }
    return ticket
  }

  package func cancelNotification(_ ticket: UInt64) { state.withLock { $0.waiters[ticket] = nil } }

  package func offsets(notBefore time: Int64) async throws(LogError) -> [LogOffset] {
    let extents = try await refresh().extents
    do {
      let found = try await state.withLock { $0.clients }?.offsets.offsets(
        at: max(0, time), partitions: extents.indices)
      return zip(found ?? [], extents).map { $0 < 0 ? $1.end : LogOffset($0) }
    } catch {
      throw failure(error)
    }
  }

  package func makeCursor() throws -> any ExternalCursor { try KafkaExternalCursor(self) }
}

private final class KafkaExternalCursor: ExternalCursor {
  private static let patience = Duration.seconds(20)

  private let topic: KafkaExternalTopic
  private let reader: KafkaTopicReader
  private var places: [Int: (batches: ArraySlice<RecordBatch>, end: Int64)] = [:]

  init(_ topic: KafkaExternalTopic) throws {
    self.topic = topic
    reader = try KafkaTopicReader(
      topic.client, topic: topic.name.text, partitions: max(1, try topic.metadata().extents.count))
  }

  func seek(to offsets: [Int: Int64]) async throws(LogError) {
    do { try await reader.seek(to: offsets) } catch { throw topic.failure(error) }
    for (partition, offset) in offsets { places[partition] = ([], offset) }
  }

  func batch(of partition: Int, in offsets: Range<Int64>) async throws(LogError) -> RecordBatch? {
    if places[partition] == nil { try await seek(to: [partition: offsets.lowerBound]) }
    let time = SystemTime()
    let began = time.monotonic
    while true {
      while let batch = places[partition]?.batches.popFirst() {
        if batch.header.nextOffset > offsets.lowerBound { return batch }
      }
      if places[partition]?.end ?? 0 >= offsets.upperBound { return nil }
      if time.monotonic.since(began) > Self.patience {
        throw topic.failure(LogError.remote("no broker has sent the records of partition \(partition)"))
      }
      do throws(KafkaClientError) {
        if let (batches, end) = try await reader.next(of: partition) {
          places[partition] = (batches[...], end)
        } else {
          // After a full queue, librdkafka 2.0 fetches again only with the next request, or a second later.
          _ = try await reader.offsets(at: KafkaPosition.end, partitions: partition..<partition + 1)
        }
      } catch {
        places[partition] = nil
        if Task.isCancelled { throw .cancelled }
        guard error.isOffsetOutOfRange,
          let extent = try await topic.refresh(isFull: true).extents.dropFirst(partition).first,
          extent.first.value > offsets.lowerBound
        else { throw topic.failure(error) }
        throw .offsetOutOfRange(
          PartitionID(topic.name, partition), requested: LogOffset(offsets.lowerBound), first: extent.first,
          end: extent.end)
      }
    }
  }
}

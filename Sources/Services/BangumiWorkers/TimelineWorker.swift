public import Bangumi
import Core
import KafkaClient
import Log
public import Observability
public import Projections
public import Runtime

/// A well-formed message of the topic `timeline`.
struct TimelineMessage: Sendable {
  let topic: String
  let action: ConsumedAction
  let record: Record
}

/// The worker `timeline` of Bangumi: makes entries of the timeline from users' actions.
public final class TimelineWorker: BangumiWorker {
  /// The place of the entries.
  public enum Store: Sendable {
    case mysql(MySQLTimeline)
    case log(DomainService<TimelineDomain>)
  }

  /// The source of actions.
  public enum Source: Sendable {
    case log(LogInput)
    case kafka(KafkaInput)

    fileprivate var input: any WorkerInput<KafkaRecord> {
      switch self {
      case .log(let input): input
      case .kafka(let input): input
      }
    }

    fileprivate var consumer: String {
      switch self {
      case .log(let input): input.consumer.text
      case .kafka(let input): input.group
      }
    }
  }

  private let store: Store
  private let consumer: String
  private let deadLetters: DeadLetters
  private let reader: InputReader<KafkaRecord>
  private let retrying: Retrying
  private let logger: Logger
  private let processed: Counter
  private let rejected: Counter

  public init(
    _ store: Store, deadLetters: DeadLetters, reading source: Source, metrics: MetricRegistry,
    health: HealthComponent, logger: Logger, time: any TimeSource
  ) {
    self.store = store
    consumer = source.consumer
    self.deadLetters = deadLetters
    self.logger = logger
    let status = WorkerStatus(health, logger: logger)
    reader = InputReader(source.input, status: status, time: time)
    retrying = Retrying(status: status, time: time)
    processed = metrics.counter(
      "varve_timeline_worker_actions_total", help: "Messages that the worker timeline has processed.")
    rejected = metrics.counter(
      "varve_timeline_worker_dead_letters_total", help: "Messages that the worker timeline could not process."
    )
  }

  public func run() async {
    var isPrepared = false
    await reader.run { batch in
      if !isPrepared, case .mysql(let table) = store { try await table.prepare() }
      isPrepared = true
      try await process(batch)
    }
    await deadLetters.close()
  }

  public func stop() { reader.stop() }

  private func process(_ batch: InputBatch<KafkaRecord>) async throws {
    var (messages, malformed): ([TimelineMessage], [DeadLetter]) = ([], batch.malformed)
    for record in batch.elements {
      do {
        messages.append(try Self.message(record))
      } catch TimelineMessageError.unknownOperation(let name) {
        logger.warning("skipping a message with an unknown operation", ["operation": .string(name)])
      } catch {
        malformed.append(DeadLetter(record.stored.record, cause: "\(error)"))
      }
    }
    try await reject(malformed)
    try await retrying.run("updating the timeline", messages[...], apply) { message, cause in
      try await self.reject([DeadLetter(message.record, cause: cause)])
    }
    try await batch.commit()
    processed.increment(by: UInt64(batch.elements.count))
  }

  private static func message(_ record: KafkaRecord) throws -> TimelineMessage {
    let stored = record.stored
    let rules = try TimelineRules(TimelineAction(parsing: stored.record.value ?? ByteBuffer()))
    return TimelineMessage(
      topic: record.topic,
      action: ConsumedAction(
        rules, partition: record.partition, offset: stored.offset, timestamp: stored.timestamp),
      record: stored.record)
  }

  private func apply(_ messages: ArraySlice<TimelineMessage>) async throws {
    switch store {
    case .mysql(let table): try await table.apply(messages, consumer: consumer)
    case .log(let domain):
      do { try await domain.submit(messages.map(\.action)) } catch {
        switch error {
        case .refused, .tooLarge: throw WorkerError.rejected("\(error)")
        default: throw error
        }
      }
    }
  }

  private func reject(_ letters: [DeadLetter]) async throws {
    try await deadLetters.add(letters)
    for letter in letters {
      logger.error("message cannot be processed, stored as dead letter", ["cause": .string(letter.cause)])
      rejected.increment()
    }
  }
}

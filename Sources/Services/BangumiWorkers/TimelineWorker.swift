public import Bangumi
import Core
public import EventLog
public import KafkaClient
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
    case log(TopicSource)
    case kafka(KafkaGroupSource)

    fileprivate var input: any ConsumerSource<ConsumedRecord> {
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
  private let name: String
  private let consumer: Consumer<ConsumedRecord>
  private let logger: Logger

  public init(
    _ store: Store, deadLetters: any DeadLetterStore, reading source: Source, metrics: MetricRegistry,
    health: HealthComponent, logger: Logger, time: any TimeSource,
    isPaused: @escaping @Sendable () -> Bool = { false }
  ) {
    self.store = store
    name = source.consumer
    self.logger = logger
    consumer = Consumer(
      "processing messages", reading: source.input.pausing(time: time, while: isPaused),
      deadLetters: deadLetters,
      processed: metrics.counter(
        "varve_timeline_worker_actions_total", help: "Messages that the worker timeline has processed."),
      rejected: metrics.counter(
        "varve_timeline_worker_dead_letters_total",
        help: "Messages that the worker timeline could not process."),
      health: health, logger: logger, time: time)
  }

  public func run() async {
    var isPrepared = false
    await consumer.run { records in
      if !isPrepared, case .mysql(let table) = store { try await table.prepare() }
      isPrepared = true
      try await process(records)
    }
  }

  public func stop() { consumer.stop() }

  private func process(_ records: [ConsumedRecord]) async throws {
    var messages: [TimelineMessage] = []
    var malformed: [DeadLetter] = []
    for record in records {
      do {
        messages.append(try Self.message(record))
      } catch TimelineMessageError.unknownOperation(let name) {
        logger.warning("skipping a message with an unknown operation", ["operation": .string(name)])
      } catch {
        malformed.append(DeadLetter(record.stored.record, cause: "\(error)"))
      }
    }
    try await consumer.reject(malformed)
    try await consumer.retry("updating the timeline", with: messages[...], record: \.record, apply)
  }

  private static func message(_ record: ConsumedRecord) throws -> TimelineMessage {
    let stored = record.stored
    let rules = try TimelineRules(TimelineAction(parsing: stored.record.value ?? ByteBuffer()))
    return TimelineMessage(
      topic: record.topic,
      action: ConsumedAction(
        rules, partition: record.partition, offset: stored.offset, timestamp: stored.timestamp,
        topicTimeline: record.timeline),
      record: stored.record)
  }

  private func apply(_ messages: ArraySlice<TimelineMessage>) async throws {
    switch store {
    case .mysql(let table): try await table.apply(messages, consumer: name)
    case .log(let domain):
      do { try await domain.submit(messages.map(\.action)) } catch {
        switch error {
        case .refused, .tooLarge: throw WorkerError.rejected("\(error)")
        default: throw error
        }
      }
    }
  }
}

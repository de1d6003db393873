import Bangumi
import Core
import Log
public import MySQL
public import Observability
public import Redis
public import Runtime
public import S3

/// The worker `canal` of Bangumi: keeps the search engine, sessions, notifications and images in step with the database.
///
/// A change is processed until all its effects have succeeded; only then is its position stored. What can never succeed goes to the
/// topic for dead letters.
public final class CanalWorker: BangumiWorker {
  /// The source of changes.
  public enum Source: Sendable {
    /// The topic `canal` of the event log.
    case captured(CapturedChangeInput)
    /// Topics of a Debezium installation.
    case debezium(KafkaInput)

    fileprivate var input: any WorkerInput<RowChange> {
      switch self {
      case .captured(let input): input
      case .debezium(let messages): DebeziumInput(messages: messages)
      }
    }
  }

  public struct Services: Sendable {
    public var database: MySQLClient
    public var redis: RedisClient
    /// Nil: no search engine is kept.
    public var search: Meilisearch?
    /// The bucket with resized images; nil if there is none.
    public var images: Bucket?
    public var deadLetters: DeadLetters
    /// True to fill the search indexes even if they have documents.
    public var rebuildsSearch = false

    public init(
      database: MySQLClient, redis: RedisClient, search: Meilisearch?, images: Bucket?,
      deadLetters: DeadLetters
    ) {
      self.database = database
      self.redis = redis
      self.search = search
      self.images = images
      self.deadLetters = deadLetters
    }
  }

  private let services: Services
  private let source: Source
  private let search: SearchUpdater?
  private let members: MemberUpdater
  private let reader: InputReader<RowChange>
  private let retrying: Retrying
  private let logger: Logger
  private let processed: Counter
  private let rejected: Counter

  public init(
    _ services: Services, reading source: Source, metrics: MetricRegistry, health: HealthComponent,
    logger: Logger, time: any TimeSource
  ) {
    self.services = services
    self.source = source
    self.logger = logger
    search = services.search.map { SearchUpdater(database: services.database, engine: $0, logger: logger) }
    members = MemberUpdater(
      database: services.database, redis: services.redis, images: services.images, time: time)
    let status = WorkerStatus(health, logger: logger)
    reader = InputReader(source.input, status: status, time: time)
    retrying = Retrying(status: status, time: time)
    processed = metrics.counter(
      "varve_canal_worker_changes_total", help: "Changes that the worker canal has processed.")
    rejected = metrics.counter(
      "varve_canal_worker_dead_letters_total", help: "Changes that the worker canal could not process.")
  }

  public func run() async {
    // A new worker takes its position first. Otherwise it would miss the changes that are made while it builds the indexes.
    if case .captured(let input) = source {
      do { try await input.start() } catch {
        logger.warning("storing the worker's position failed", ["cause": .error(error)])
      }
    }
    if let search {
      for index in SearchIndex.allCases {
        do { try await build(index, search) } catch {
          if Task.isCancelled { return }
          logger.error(
            "building the search index failed", ["index": .string(index.rawValue), "cause": .error(error)])
        }
      }
    }
    await reader.run { batch in try await self.process(batch) }
    await services.deadLetters.close()
  }

  public func stop() { reader.stop() }

  /// Fills an index that is missing or empty, or any if the settings demand it.
  private func build(_ index: SearchIndex, _ search: SearchUpdater) async throws {
    // Decided only once: after a failed attempt, the index has some of its documents.
    var isNeeded = services.rebuildsSearch
    try await retrying.run("building the search index") {
      if !isNeeded { isNeeded = try await search.engine.documentCount(index) ?? 0 == 0 }
      if isNeeded { try await search.build(index) }
    }
  }

  private func process(_ batch: InputBatch<RowChange>) async throws {
    let changes = batch.elements
    try await reject(batch.malformed)
    let reject = { (change: RowChange, cause: String) async throws -> Void in
      try await self.reject([DeadLetter(change.record, cause: cause)])
    }
    if let search {
      try await retrying.run("updating the search index", changes[...], search.apply, reject: reject)
    }
    for change in changes where members.concerns(change) {
      try await retrying.run(
        "updating sessions and images", [change][...],
        { changes in for change in changes { try await members.apply(change) } },
        reject: reject)
    }
    try await batch.commit()
    processed.increment(by: UInt64(changes.count + batch.malformed.count))
  }

  private func reject(_ letters: [DeadLetter]) async throws {
    try await services.deadLetters.add(letters)
    for letter in letters {
      logger.error("change cannot be processed, stored as dead letter", ["cause": .string(letter.cause)])
      rejected.increment()
    }
  }
}

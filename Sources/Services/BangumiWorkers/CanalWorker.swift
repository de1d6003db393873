import Bangumi
public import Capture
import Core
public import EventLog
public import KafkaClient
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
    case captured(CapturedChangeSource)
    /// Topics of a Debezium installation.
    case debezium(KafkaGroupSource)

    fileprivate var changes: any ConsumerSource<RowChange> {
      switch self {
      case .captured(let changes): changes.decoding { try RowChange($0) }
      case .debezium(let messages): messages.decoding { try RowChange($0) }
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
    public var deadLetters: any DeadLetterStore
    /// True to fill the search indexes even if they have documents.
    public var rebuildsSearch = false

    public init(
      database: MySQLClient, redis: RedisClient, search: Meilisearch?, images: Bucket?,
      deadLetters: any DeadLetterStore
    ) {
      self.database = database
      self.redis = redis
      self.search = search
      self.images = images
      self.deadLetters = deadLetters
    }
  }

  public struct IndexStatus: Sendable {
    public enum State: String, Sendable {
      case ready, building, failed, missing
    }

    public let index: String
    public let state: State
    public let documents: Int64?

  }

  /// The outcomes of the builds that have ended.
  private let builds = LockedValue<[SearchIndex: IndexStatus.State]>([:])
  private let services: Services
  private let source: Source
  private let search: SearchUpdater?
  private let members: MemberUpdater
  private let consumer: Consumer<RowChange>
  private let logger: Logger

  public init(
    _ services: Services, reading source: Source, metrics: MetricRegistry, health: HealthComponent,
    logger: Logger, time: any TimeSource, isPaused: @escaping @Sendable () -> Bool = { false }
  ) {
    self.services = services
    self.source = source
    self.logger = logger
    search = services.search.map { SearchUpdater(database: services.database, engine: $0, logger: logger) }
    members = MemberUpdater(
      database: services.database, redis: services.redis, images: services.images, time: time)
    consumer = Consumer(
      "processing messages", reading: source.changes.pausing(time: time, while: isPaused),
      deadLetters: services.deadLetters,
      processed: metrics.counter(
        "varve_canal_worker_changes_total", help: "Changes that the worker canal has processed."),
      rejected: metrics.counter(
        "varve_canal_worker_dead_letters_total", help: "Changes that the worker canal could not process."),
      health: health, logger: logger, time: time)
  }

  public func run() async {
    var passwords: PasswordHistory?
    // A new worker takes its position first. Otherwise it would miss the changes that are made while it builds the indexes.
    if case .captured(let changes) = source {
      passwords = PasswordHistory(in: changes)
      do { try await changes.start() } catch {
        logger.warning("storing the worker's position failed", ["cause": .error(error)])
      }
    }
    if let search {
      for index in SearchIndex.allCases {
        do {
          try await build(index, search)
          builds.withLock { $0[index] = .ready }
        } catch {
          if Task.isCancelled { return }
          builds.withLock { $0[index] = .failed }
          logger.error(
            "building the search index failed", ["index": .string(index.rawValue), "cause": .error(error)])
        }
      }
    }
    await consumer.run { changes in
      try await process(changes)
      for row in try await passwords?.changedRows(in: changes) ?? [] {
        try await consumer.retry("ending sessions") { try await members.revokeSessions(of: row.id) }
      }
    }
  }

  public func stop() { consumer.stop() }

  /// Requests the sizes of the indexes from the search engine. Empty without one.
  public func indexes() async throws -> [IndexStatus] {
    guard let search else { return [] }
    var statuses: [IndexStatus] = []
    for index in SearchIndex.allCases {
      let build = builds.withLock { $0[index] } ?? .building
      let documents = try await search.engine.documentCount(index)
      let state = build == .ready && documents == nil ? .missing : build
      statuses.append(IndexStatus(index: index.rawValue, state: state, documents: documents))
    }
    return statuses
  }

  /// Indexes the row of a dead letter as it is now, on the worker's loop. If the engine refuses it again, it becomes a new letter.
  ///
  /// - Returns: false for a letter that concerns no index. Its own content is at fault, so it would fail again.
  public func retry(_ letter: Record) async throws -> Bool {
    guard let search, let change = RowChange(letter: letter), SearchSource(table: change.table) != nil else {
      return false
    }
    do { try await search.apply([change]) } catch let error as any ConsumerError where error.isPermanent {
      try await consumer.reject([
        DeadLetter(DeadLetter.message(in: letter) ?? Record(key: letter.key, value: nil), cause: "\(error)")
      ])
    }
    return true
  }

  /// Fills an index that is missing or empty, or any if the settings demand it.
  private func build(_ index: SearchIndex, _ search: SearchUpdater) async throws {
    // Decided only once: after a failed attempt, the index has some of its documents.
    var isNeeded = services.rebuildsSearch
    try await consumer.retry("building the search index") {
      if !isNeeded { isNeeded = try await search.engine.documentCount(index) ?? 0 == 0 }
      if isNeeded { try await search.build(index) }
    }
  }

  private func process(_ changes: [RowChange]) async throws {
    if let search {
      try await consumer.retry(
        "updating the search index", with: changes[...], record: \.record, search.apply)
    }
    for change in changes where MemberEffect.mayFollow(change) {
      try await consumer.retry("updating sessions and images", with: [change], record: \.record) { _ in
        try await members.apply(change)
      }
    }
  }
}

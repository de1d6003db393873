import Bangumi
import BangumiGateway
import BangumiStore
import BangumiWorkers
import CommandLine
import HTTPClient
import MySQL
import Observability
import Runtime
import S3

/// The parts of Bangumi's API server that do not depend on where its tables are.
struct CatalogueParts: Sendable {
  /// Nil: the server has its own search index.
  var searchURL: String?
  var searchKey = ""
  /// Nil: the server counts requests alone.
  var redis: RedisServer?
  var limits = RateLimiter.Limits()
  /// A regular expression; who writes such words is the only one to see the text.
  var disabledWords: String?

  /// - Returns: the API, and its own search index, if it has one.
  func api(
    on store: CatalogueStore, cache: ResponseCache?, group: EventLoopGroup, metrics: MetricRegistry,
    logger: Logger, time: some TimeSource
  ) throws -> (api: BangumiAPI, search: EmbeddedSearch?) {
    let search = searchURL == nil ? try EmbeddedSearch(store, cache: cache, logger: logger, time: time) : nil
    let engine: any SearchEngine =
      try search
      ?? Meilisearch(
        url: searchURL ?? "", key: searchKey,
        client: HTTPClient.forObjects(name: "search", on: group, metrics: metrics), time: time)
    let limiter = RateLimiter(limits, on: group, time: time, client: redis.map { redis in redis.client })
    let api = BangumiAPI(
      BangumiAPI.Backend(store: store, cache: cache, search: engine, codes: CodeTables(), time: time),
      limiter: limiter, version: VarveVersion.text, metrics: metrics)
    return (api, search)
  }

  var policy: BangumiPolicy {
    get throws {
      var policy = BangumiPolicy()
      if let disabledWords { policy.isDisabled = try Self.matcher(disabledWords) }
      return policy
    }
  }

  private static func matcher(_ pattern: String) throws(CommandFailure) -> @Sendable (String) -> Bool {
    do { _ = try Regex(pattern) } catch {
      throw CommandFailure(.configuration, "the disabled words are no regular expression: \(error)")
    }
    // A Regex is not Sendable, so that each search makes its own.
    return { text in ((try? Regex(pattern).ignoresCase().firstMatch(in: text)) ?? nil) != nil }
  }
}

/// Keeps the search indexes in memory up to date.
final class EmbeddedSearchService: Service {
  let name = "search"
  private let search: EmbeddedSearch?
  private let loop: EventLoop
  private let task = LockedValue<Task<Void, Never>?>(nil)

  init(search: EmbeddedSearch?, loop: EventLoop) {
    self.search = search
    self.loop = loop
  }

  func start() async throws {
    guard let search else { return }
    let started = loop.spawn { [loop] in await search.run(on: loop) }
    task.withLock { $0 = started }
  }

  func stop(deadline: MonotonicInstant) async {
    let task = task.withLock { $0 }
    task?.cancel()
    await task?.value
  }
}

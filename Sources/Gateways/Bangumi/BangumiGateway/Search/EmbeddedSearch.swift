import Bangumi
public import BangumiStore
public import Observability
public import Runtime

/// Search indexes in the server's memory, for installations without a search engine.
public final class EmbeddedSearch: SearchEngine {
  private static let threads = min(max(EventLoopGroup.coreCount, 2), 8)
  private static let waitingSearchesMaximum = 128

  private let store: BangumiStorage
  private let cache: ResponseCache?
  /// Searches need no token, so the log and other services must never wait for these threads.
  private let searching: BlockingPool
  /// A thread of its own, so that changes do not wait behind the searches.
  private let indexing: BlockingPool
  private let logger: Logger
  private let time: any TimeSource
  private let indexes = SearchIndex.allCases.map(LiveIndex.init)

  /// - Parameter cache: follows the events of the tables; nil if they have none.
  public init(_ store: BangumiStorage, cache: ResponseCache?, logger: Logger, time: any TimeSource)
    throws(ThreadError)
  {
    self.store = store
    self.cache = cache
    searching = try BlockingPool(
      name: "search", threads: Self.threads, queueLimit: Self.waitingSearchesMaximum)
    indexing = try BlockingPool(name: "index", threads: 1, queueLimit: 1)
    self.logger = logger
    self.time = time
  }

  /// Builds the indexes and keeps them current, until the task is cancelled. Call it on `loop`.
  public func run(on loop: EventLoop) async {
    await SearchIndexer(
      indexes, of: store, cache: cache, on: loop, pool: indexing, logger: logger, time: time
    ).run()
  }

  public func search(_ search: BangumiSearch) async throws -> (ids: [Int64], total: Int64) {
    guard let index = indexes.first(where: { $0.name == search.index }), index.isBuilt.withLock({ $0 }) else {
      throw SearchError.indexNotBuilt
    }
    var query = DocumentIndex.Query(search.keyword)
    query.conditions = search.filter.conditions.map { $0.map(\.condition) }
    query.sort = search.sort
    query.limit = search.page.limit
    query.offset = search.page.offset
    do {
      let result = try await searching.run { [query] in index.documents.read { $0.search(query) } }
      return (result.ids, Int64(result.total))
    } catch {
      throw SearchError.overloaded
    }
  }
}

/// An index that is searched while it changes.
final class LiveIndex: Sendable {
  let name: SearchIndex
  let documents: ReadWriteLockedValue<DocumentIndex>
  /// False until all rows have been read once.
  let isBuilt = LockedValue(false)

  init(_ name: SearchIndex) {
    self.name = name
    documents = ReadWriteLockedValue(DocumentIndex(name))
  }
}

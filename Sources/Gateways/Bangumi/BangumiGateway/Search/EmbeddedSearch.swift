import Bangumi
public import HTTP
import JSON
public import Observability
public import Runtime

/// Search indexes in the server's memory, for installations without a search engine. They are built from the database at intervals.
public final class EmbeddedSearch: SearchEngine {
  private static let refreshInterval = Duration.seconds(600)
  private static let retryDelay = Duration.seconds(10)
  private static let rowsMaximum = 1000
  /// A build takes one of the threads.
  private static let threads = min(max(EventLoopGroup.coreCount, 2), 8)
  private static let waitingSearchesMaximum = 128

  private let store: CatalogueStore
  /// Runs searches and builds. Searches need no token, so the log and other services must never wait for these threads.
  private let blocking: BlockingPool
  private let logger: Logger
  private let time: any TimeSource
  private let indexes = LockedValue<[SearchIndex: DocumentIndex]>([:])

  public init(_ store: CatalogueStore, logger: Logger, time: any TimeSource) throws(ThreadError) {
    self.store = store
    blocking = try BlockingPool(
      name: "search", threads: Self.threads, queueLimit: Self.waitingSearchesMaximum)
    self.logger = logger
    self.time = time
  }

  // MARK: Building

  /// Builds the indexes, and again at intervals, until the task is cancelled. Call it on `loop`.
  public func run(on loop: EventLoop) async {
    while !Task.isCancelled {
      var delay = Self.refreshInterval
      do {
        for index in SearchIndex.allCases {
          let built = try await build(index, on: loop)
          let isNew = indexes.withLock { $0.updateValue(built, forKey: index) } == nil
          logger.log(
            isNew ? .info : .debug, "search index built",
            ["index": .string(index.rawValue), "documents": .int(built.count)])
        }
      } catch {
        if Task.isCancelled { return }
        logger.warning("building the search index failed, retrying", ["cause": .error(error)])
        delay = Self.retryDelay
      }
      do throws(CancellationError) { try await time.sleep(for: delay) } catch { return }
    }
  }

  private func build(_ index: SearchIndex, on loop: EventLoop) async throws -> DocumentIndex {
    let builder = LockedValue(DocumentIndexBuilder(index))
    var last: Int64 = 0
    while true {
      let rows = try await rows(of: index, after: last, on: loop)
      guard let next = rows.last?.number(index.keyColumn) else { break }
      guard next > last else { throw HTTPError.unavailable("the database has returned rows out of order") }
      last = next
      let added: Result<Void, JSONError> = try await blocking.run(whenFull: .wait) {
        builder.withLock { builder in
          do throws(JSONError) {
            for row in rows { if let document = index.document(row.texts) { try builder.add(document) } }
            return .success(())
          } catch {
            return .failure(error)
          }
        }
      }
      try added.get()
    }
    return builder.withLock { $0.finish() }
  }

  private func rows(
    of index: SearchIndex, after last: Int64, on loop: EventLoop
  ) async throws(HTTPError) -> [Row] {
    let (source, key) = (TableQuery(stringLiteral: index.tables), TableQuery(stringLiteral: index.keyColumn))
    return try await store.read(on: loop) { tables throws(HTTPError) in
      try await tables.rows(
        "SELECT * FROM \(source) WHERE \(key) > \(last) ORDER BY \(key) LIMIT \(Self.rowsMaximum)")
    }
  }

  // MARK: Searching

  public func search(_ search: CatalogueSearch) async throws(HTTPError) -> (ids: [Int64], total: Int64) {
    guard let index = indexes.withLock({ $0[search.index] }) else {
      throw .unavailable("the search index is being built")
    }
    var query = DocumentIndex.Query(search.keyword)
    query.conditions = search.filter.conditions.map { $0.map(\.condition) }
    query.sort = search.sort
    (query.limit, query.offset) = (search.page.limit, search.page.offset)
    do throws(PoolError) {
      let result = try await blocking.run { [query] in index.search(query) }
      return (result.ids, Int64(result.total))
    } catch {
      throw .unavailable("too many searches", cause: error)
    }
  }
}

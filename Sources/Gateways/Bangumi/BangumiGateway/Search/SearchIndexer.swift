import Bangumi
import BangumiStore
import Observability
import Projections
import Runtime

/// Keeps the indexes of an `EmbeddedSearch` in step with the tables. Confined to one event loop.
///
/// On the log it reads the rows that events have changed. MySQL alone has no events, so all its rows are read again at intervals.
/// Such a scan changes the index in place, page by page, and the changed rows have a turn before each page. Rows are always read
/// as they are now, by this one task, so an older version never replaces a newer one.
final class SearchIndexer {
  private static let turnInterval = Duration.milliseconds(250)
  private static let retryDelay = Duration.seconds(1)
  private static let mysqlScanInterval = Duration.seconds(600)
  private static let pageRows = 500

  private struct Scan {
    let index: LiveIndex
    var lastID: Int64 = 0
    /// The documents whose rows have not been read since the scan began. Those that remain at its end have none.
    var unconfirmed: Set<Int64>
  }

  private let indexes: [LiveIndex]
  private let store: BangumiStorage
  /// Nil for tables on a MySQL server.
  private let domain: DomainService<BangumiDomain>?
  private let changes: SearchChanges
  private let loop: EventLoop
  private let pool: BlockingPool
  private let logger: Logger
  private let time: any TimeSource
  private var scan: Scan?
  private var nextMySQLScan: MonotonicInstant
  private var generation: Generation?

  init(
    _ indexes: [LiveIndex], of store: BangumiStorage, cache: ResponseCache?, on loop: EventLoop,
    pool: BlockingPool, logger: Logger,
    time: any TimeSource
  ) {
    self.indexes = indexes
    self.store = store
    self.loop = loop
    self.pool = pool
    self.logger = logger
    self.time = time
    nextMySQLScan = time.monotonic
    domain = cache?.domain
    changes = cache?.search ?? SearchChanges()
    generation = domain?.generation
  }

  /// Runs until the task is cancelled.
  func run() async {
    var nextAttempt = time.monotonic
    let job = PeriodicJob("bangumi-search", every: Self.turnInterval, after: .zero, time: time)
    changes.indexer.withLock { $0 = job }
    defer { changes.indexer.withLock { $0 = nil } }
    await job.run(logger: logger, isIdle: { changes.isEmpty }) {
      if nextAttempt > time.monotonic { try await time.sleep(until: nextAttempt) }
      do {
        while try await takeTurn() { try Task.checkCancellation() }
      } catch {
        nextAttempt = time.monotonic.advanced(by: Self.retryDelay)
        throw error
      }
    }
  }

  /// Returns true if there is more to do at once.
  private func takeTurn() async throws -> Bool {
    requestScans()
    let available = indexes.filter { hasTables($0.name) }
    for index in available { try await updateChanged(index) }
    if let index = scan?.index, !hasTables(index.name) { scan = nil }
    if scan == nil, let index = changes.takeScan(of: available) {
      scan = Scan(index: index, unconfirmed: try await pool.run { index.documents.read(\.documentIDs) })
    }
    guard let (index, lastID) = scan.map({ ($0.index, $0.lastID) }) else {
      return available.contains { index in changes.update(index.name) { $0.hasEdits } }
    }
    try await scanPage(of: index, after: lastID)
    return true
  }

  /// Notices the changes that have no events.
  private func requestScans() {
    if let current = domain?.generation {
      // Rebuilt tables differ from the old ones if those were damaged, or if the log has lost events.
      if exchange(&generation, with: current) != current { changes.addAll() }
    } else {
      let isDue = scan == nil && time.monotonic >= nextMySQLScan
      if isDue { changes.addAll() }
      // The interval counts from the end of a scan, which may be long.
      if isDue || scan != nil { nextMySQLScan = time.monotonic.advanced(by: Self.mysqlScanInterval) }
    }
  }

  /// False on a node whose tables have not been imported yet.
  private func hasTables(_ index: SearchIndex) -> Bool {
    guard let domain else { return true }
    return index.tableNames.allSatisfy { domain.domain.contains(table: $0) }
  }

  private func updateChanged(_ index: LiveIndex) async throws {
    let name = index.name
    let key = index.name.key
    let ids = changes.update(name) { $0.takeTurn() }
    if ids.isEmpty { return }
    do {
      try await update(index, from: try await rows(of: name, where: "\(key) IN (\(ids))"), expecting: ids)
    } catch {
      changes.update(name) { outdated in for id in ids { outdated.add(id, isEdited: true) } }
      throw error
    }
  }

  private func scanPage(of index: LiveIndex, after lastID: Int64) async throws {
    let name = index.name
    let key = index.name.key
    let page = try await rows(of: name, where: "\(key) > \(lastID) ORDER BY \(key) LIMIT \(Self.pageRows)")
    guard let next = page.last?.number(name.key) else { return try await finishScan(of: index) }
    guard next > lastID else { throw SearchError.rowsOutOfOrder }
    try await update(index, from: page, expecting: [])
    scan?.lastID = next
  }

  private func finishScan(of index: LiveIndex) async throws {
    try await update(index, from: [], expecting: scan?.unconfirmed ?? [])
    scan = nil
    let wasBuilt = index.isBuilt.withLock { exchange(&$0, with: true) }
    logger.log(
      wasBuilt ? .debug : .info, "search index built",
      ["index": .string(index.name.rawValue), "documents": .int(index.documents.read(\.count))])
  }

  private func rows(of index: SearchIndex, where condition: TableQuery) async throws -> [Row] {
    let source = TableQuery(stringLiteral: index.tables)
    return try await store.read(on: loop) { tables in
      try await tables.rows("SELECT * FROM \(source) WHERE \(condition)")
    }
  }

  /// Puts the documents of rows, and removes those of hidden rows and of expected ones that are missing.
  private func update(_ index: LiveIndex, from rows: [Row], expecting ids: Set<Int64>) async throws {
    let name = index.name
    try await pool.perform(refusal: { $0 as any Error }) {
      var documents = [IndexedDocument]()
      var removed = ids
      for row in rows {
        if let document = name.document(row.texts) {
          documents.append(try IndexedDocument(document, in: name))
          removed.remove(row.number(name.key))
        } else {
          removed.insert(row.number(name.key))
        }
      }
      index.documents.write { index in
        for document in documents { index.put(document) }
        for id in removed { index.remove(id) }
      }
    }
    guard scan?.index === index else { return }
    for row in rows { scan?.unconfirmed.remove(row.number(name.key)) }
  }
}

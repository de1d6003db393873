import Bangumi
import Core
import MySQL
import Observability
import Runtime

/// Keeps the search engine's documents in step with the database.
struct SearchUpdater: Sendable {
  /// Documents of one request.
  private static let documentsMaximum = 500

  let database: MySQLClient
  let engine: Meilisearch
  let logger: Logger
  /// Keeps a repeated letter from replacing the document of a later change with an older one.
  private let turn = AsyncSemaphore(permits: 1)

  // MARK: Changes

  /// Updates the documents of changed rows. Several changes of a row need one update, since the row is read now.
  func apply(_ changes: ArraySlice<RowChange>) async throws {
    try await turn.acquire()
    defer { turn.release() }
    for index in SearchIndex.allCases {
      let (changed, deleted) = Self.documents(of: index, after: changes)
      try await update(changed, in: index)
      try await engine.delete(deleted, from: index)
    }
  }

  /// The ids of the documents that changes concern. The last change of each decides.
  static func documents(of index: SearchIndex, after changes: ArraySlice<RowChange>) -> (
    changed: [Int64], deleted: [Int64]
  ) {
    var isDeleted: [Int64: Bool] = [:]
    for change in changes where SearchSource(table: change.table)?.index == index {
      isDeleted[change.id] = change.operation == .delete
    }
    return (isDeleted.filter { !$0.value }.keys.sorted(), isDeleted.filter(\.value).keys.sorted())
  }

  /// Reads rows and puts their documents; deletes those of rows that are gone or hidden.
  private func update(_ ids: [Int64], in index: SearchIndex) async throws {
    var start = 0
    while start < ids.count {
      let part = Array(ids[start..<min(start + Self.documentsMaximum, ids.count)])
      start += part.count
      let list = part.map { "\($0)" }.joined(separator: ", ")
      // MySQL sends a transaction to the readers of its binlog before other sessions see it. A locking read waits for that.
      let documents = try await documents(index, where: "\(index.keyColumn) IN (\(list)) LOCK IN SHARE MODE")
      let missing = Set(part).subtracting(documents.map(\.id))
      try await engine.put(documents.compactMap(\.content), in: index)
      let hidden = documents.filter { $0.content == nil }.map(\.id)
      try await engine.delete((missing + hidden).sorted(), from: index)
    }
  }

  // MARK: Full build

  /// Puts the documents of all rows.
  func build(_ index: SearchIndex) async throws {
    try await engine.prepare(index)
    var last: Int64 = 0
    var count = 0
    while true {
      let key = index.keyColumn
      let documents = try await documents(
        index, where: "\(key) > \(last) ORDER BY \(key) LIMIT \(Self.documentsMaximum)")
      guard let next = documents.last?.id else { break }
      guard next > last else { throw WorkerError.unavailable("the database has returned rows out of order") }
      last = next
      try await engine.put(documents.compactMap(\.content), in: index)
      let before = count
      count += documents.count
      if count / 10_000 > before / 10_000 {
        logger.info("building search index", ["index": .string(index.rawValue), "rows": .int(count)])
      }
    }
    logger.info("search index built", ["index": .string(index.rawValue), "rows": .int(count)])
  }

  // MARK: Rows

  private struct Document {
    let id: Int64
    /// Nil for a row that is not to be found.
    let content: ByteBuffer?
  }

  private func documents(
    _ index: SearchIndex, where condition: String
  ) async throws -> [Document] {
    let rows = try await database.perform { connection throws(MySQLError) in
      try await connection.namedRows("SELECT * FROM \(index.tables) WHERE \(condition)")
    }
    return rows.compactMap { row in
      row[index.keyColumn].flatMap { Int64($0) }.map { Document(id: $0, content: index.document(row)) }
    }
  }
}

extension MySQLClient {
  /// Runs `body` with the connection. Throws `WorkerError.rejected` for values that do not fit their columns.
  func perform<Output>(
    _ body: (inout MySQLConnection) async throws(MySQLError) -> Output
  ) async throws -> Output {
    do { return try await withConnection(body) } catch {
      // Another refused statement may be accepted after the operator has granted a right or changed a table.
      let cause = "the database: \(error)"
      throw error.isInvalidData ? WorkerError.rejected(cause) : WorkerError.unavailable(cause)
    }
  }
}

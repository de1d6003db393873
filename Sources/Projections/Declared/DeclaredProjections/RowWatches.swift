import Core
import Database
import Declarations
import EventLog
import Projections
import Publishing
import Runtime

/// A checksum that stands for all rows of a table, or for the rows with certain values in certain columns.
///
/// A commit has the tags of the rows that it has written, and a query has the tags of the rows that it depends on. The result of a
/// query can change only if the two share a tag. A collision merely costs a run of the query.
typealias RowTag = UInt32

/// The tags that the queries of a declaration need.
struct RowTagger: Sendable {
  /// The indexes of the columns by which queries select the rows of each table.
  private var filters: [String: Set<[Int]>] = [:]
  private let tables: [String: Relation]
  /// A commit does not know the former values of a row, so the columns that handlers update cannot be part of a tag.
  private var updatedColumns: [String: Set<String>] = [:]

  init(_ declaration: Declaration) {
    tables = Dictionary(uniqueKeysWithValues: declaration.schema.relations.map { ($0.name, $0) })
    for case let write? in declaration.handlers.flatMap(\.statements).map(\.write) {
      updatedColumns[write.table, default: []].formUnion(write.updatedColumns)
    }
    for input in declaration.schema.queries.flatMap(\.statement.inputs) {
      let columns = filter(of: input).map(\.column)
      if !columns.isEmpty { filters[input.table, default: []].insert(columns) }
    }
  }

  /// True if the tags of a commit need the rows that the commit has written to a table.
  func needsRows(of table: Relation) -> Bool { filters[table.name] != nil }

  static func tag(of table: String) -> RowTag { tag(of: table, []) }

  func tags(of query: CheckedStatement, with arguments: [SQLValue]) -> Set<RowTag> {
    Set(
      query.inputs.map { Self.tag(of: $0.table, filter(of: $0).map { ($0.column, arguments[$0.parameter]) }) }
    )
  }

  /// The tags of the last transaction of a writer; nil if they are not known.
  func tags(writtenBy writer: EventWriter) -> Set<RowTag>? {
    if writer.hasDroppedChanges { return nil }
    var tags = Set(writer.changedTables.map(Self.tag(of:)))
    for (_, change) in writer.changes {
      for columns in filters[change.table] ?? [] {
        tags.insert(Self.tag(of: change.table, columns.map { ($0, change.row[$0]) }))
      }
    }
    return tags
  }

  private func filter(of input: CheckedStatement.Input) -> [(column: Int, parameter: Int)] {
    (tables[input.table]?.columns ?? []).enumerated().compactMap { index, column in
      guard updatedColumns[input.table]?.contains(column.name) != true else { return nil }
      return input.parameters[column.name].map { (index, $0) }
    }
  }

  private static func tag(of table: String, _ values: [(column: Int, value: SQLValue)]) -> RowTag {
    var bytes = Array(table.utf8)
    for (column, value) in values {
      bytes += [0, UInt8(truncatingIfNeeded: column)]
      bytes += value.identifyingBytes
    }
    return bytes.withUnsafeBytes { CRC32C.checksum(of: $0) }
  }
}

/// The live queries and timers that wait for a commit to one generation of tables.
final class RowWatches: Sendable {
  private let signals = LockedValue<[RowTag: [ObjectIdentifier: ChangeCounter]]>([:])

  var isEmpty: Bool { signals.withLock { $0.isEmpty } }

  fileprivate func set(_ signal: ChangeCounter?, of watch: ObjectIdentifier, for tags: Set<RowTag>) {
    signals.withLock { signals in
      for tag in tags {
        signals[tag, default: [:]][watch] = signal
        if signals[tag]?.isEmpty == true { signals[tag] = nil }
      }
    }
  }

  /// Call it after a commit, and before the commit's version is known to readers.
  ///
  /// - Parameter tags: nil if any row may have changed.
  func notify(of tags: Set<RowTag>?) {
    let woken = signals.withLock { signals in
      (tags ?? Set(signals.keys)).flatMap { signals.removeValue(forKey: $0).map { Array($0.values) } ?? [] }
    }
    for signal in woken { signal.increment() }
  }
}

/// Notices the first commit that has one of some tags.
final class RowWatch: ResultWatch {
  /// It counts from zero.
  let signal = ChangeCounter()
  private let watches: RowWatches
  private let tags: Set<RowTag>
  private let build: String
  private let loop: EventLoop

  /// - Parameter build: the build for which the tags were computed.
  init(_ tags: Set<RowTag>, of tables: OpenGeneration?, in build: String, _ context: DeclaredContext) {
    self.watches = tables?.watches ?? RowWatches()
    self.tags = tags
    self.build = build
    self.loop = context.loop
    watches.set(signal, of: ObjectIdentifier(self), for: tags)
    // The notification for other tables or another revision may have come before the watch.
    if tables?.commit.version.build != build || tables?.isClosed == true { signal.increment() }
  }

  deinit { watches.set(nil, of: ObjectIdentifier(self), for: tags) }

  var hasFired: Bool { signal.count > 0 }

  func isOutdated(at version: TablesVersion) -> Bool { hasFired || version.build != build }

  func waitForChange(timeout: Duration) async {
    let loop = EventLoop.current ?? loop
    let watch = AppendWatch(signal)
    // The caller notices a cancellation itself.
    if !hasFired { try? await watch.wait(on: loop, until: loop.deadline(in: timeout)) }
  }
}

/// The tags of the latest commits in tables that nodes share, from which the other nodes learn what the owners have written. The commits
/// form a chain, or one chain for each partition of a partitioned projection.
struct SharedTags {
  /// The rows of a chain are used in turns. A node that is further behind runs all its live queries.
  private static let rowCount = 64
  private static let tagsMaximum = 1024

  private let isPartitioned: Bool
  /// The number of commits that this writer has added to each chain.
  private var commits: [String: Int] = [:]

  init(of declaration: Declaration) { isPartitioned = declaration.partitioning != nil }

  /// The prefixes of the chains that have moved, each with the words for its ends.
  private func chains(from old: Positions, to new: Positions) -> [(
    prefix: String, start: String, end: String
  )] {
    guard isPartitioned else {
      return old == new ? [] : [("written.", Self.word(for: old), Self.word(for: new))]
    }
    return new.filter { $0.value > old[$0.key, default: 0] }.map { id, end in
      ("written\(id.index).", Self.word(for: [id: old[id, default: 0]]), Self.word(for: [id: end]))
    }
  }

  mutating func store(_ tags: Set<RowTag>, from old: Positions, to new: Positions, in writer: TableWriter)
    throws(DatabaseError)
  {
    if tags.count > Self.tagsMaximum { return }
    for (prefix, start, end) in chains(from: old, to: new) {
      commits[prefix, default: 0] += 1
      let words = [start, end] + tags.map { String($0, radix: 36) }
      try writer.setState(
        "\(prefix)\(commits[prefix, default: 0] % Self.rowCount)", ByteBuffer(words.joined(separator: " ")))
    }
  }

  /// Returns the tags of all commits between two positions; nil if some are missing.
  func load(from old: Positions, to new: Positions, in tables: TableReader) async throws(DatabaseError)
    -> Set<RowTag>?
  {
    var tags: Set<RowTag> = []
    for (prefix, start, end) in chains(from: old, to: new) {
      let rows = try await tables.rows(
        "SELECT value FROM varve_state WHERE name > ?1 AND name < ?2 AND value >= ?3 ORDER BY value", prefix,
        prefix + "a", ByteBuffer(start)
      ) { row throws(DatabaseError) in try row.take(ByteBuffer.self).utf8Text.split(separator: " ") }
      var reached = start
      for words in rows where words.count >= 2 && words[0] == reached && reached < end {
        reached = String(words[1])
        tags.formUnion(words.dropFirst(2).compactMap { RowTag($0, radix: 36) })
      }
      guard reached == end else { return nil }
    }
    return tags
  }

  /// The sum of the positions, with so many digits that the texts sort like the numbers.
  private static func word(for positions: Positions) -> String {
    let digits = String(positions.values.reduce(0, &+))
    return String(repeating: "0", count: max(0, 20 - digits.count)) + digits
  }
}

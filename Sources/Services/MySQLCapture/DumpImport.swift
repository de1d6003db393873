import Capture
import Core
public import EventLog
public import MySQL
import Projections
public import Runtime

/// Appends the tables of SQL dumps to the topic `canal`, as if a server had been captured. They replace existing tables of the same
/// names when all of them are complete.
public final class DumpImport {
  public struct Summary: Sendable {
    public var tables = 0
    public var rows = 0
  }

  /// A table whose rows are being appended.
  private struct Target {
    let id: UInt32
    var rows: UInt64 = 0
  }

  private let writer: ChangeWriter
  private let time: any TimeSource
  private var captured: CapturedTables
  private var targets: [String: Target] = [:]
  private let check = DumpCheck()
  private var hasChangedColumns = false
  private var isFinishing = false
  public private(set) var summary = Summary()

  /// - Parameter partition: of the topic `canal`. Nobody else may append to it.
  public init(to partition: Partition, of log: EventLog, on loop: EventLoop, time: any TimeSource)
    async throws
  {
    let captured = try await CapturedTables(of: partition.id, in: log.events)
    if let server = captured.position?.server, !server.isEmpty {
      throw DumpImportError.captured(server: server)
    }
    self.captured = captured
    self.time = time
    writer = ChangeWriter(partition, from: captured.next, on: loop)
    var began = Varve_Canal_V1_TransactionBegan()
    began.isSnapshot = true
    began.timeUs = time.wall.milliseconds * 1000
    try writer.append(began, at: time.wall.milliseconds)
  }

  /// Imports the items that `body` appends. Even after an error, no append is still in progress.
  public static func run(
    to partition: Partition, of log: EventLog, on loop: EventLoop, time: any TimeSource,
    _ body: (DumpImport) async throws -> Void
  ) async throws -> Summary {
    let target = try await DumpImport(to: partition, of: log, on: loop, time: time)
    do {
      try await body(target)
      return try await target.finish()
    } catch {
      await target.writer.abandon()
      switch error as? CaptureError {
      case .log(let cause): throw DumpImportError.notAppended(cause, target.effectOfFailure)
      case .interrupted: throw DumpImportError.interrupted
      default: throw error
      }
    }
  }

  private var effectOfFailure: DumpImportError.Effect {
    // The last batch may be on the disk although its write or its sync has failed.
    isFinishing ? .unknown : hasChangedColumns ? .columns : .nothing
  }

  public func append(_ item: DumpReader.Item) async throws {
    try check.add(item)
    switch item {
    case .table(let table): try begin(table)
    case .row(_, let table):
      guard let target = targets[table.name] else { preconditionFailure("rows follow their table") }
      let place = ChangeWriter.Row(
        table: target.id, offset: 0, index: UInt32(truncatingIfNeeded: target.rows), destination: .snapshot)
      try writer.append(place, image: check.image.bytes, at: time.wall.milliseconds)
      targets[table.name]?.rows += 1
      summary.rows += 1
      if writer.isFull { try await flush() }
    }
  }

  private func begin(_ table: DumpedTable) throws {
    // A table is replaced whatever its database is called now. Otherwise the old one would keep the name of the mirror.
    let name =
      captured.tables.first { $0.value.mirror == table.name && $0.key.table == table.name }?.key
      ?? CapturedTables.Name(table.database, table.name)
    let columns = table.columns.map { Varve_Canal_V1_Column($0) }
    if let event = captured.describing(name, columns: columns, mirror: table.name) {
      try writer.append(event, at: time.wall.milliseconds)
      captured.apply(.tableDescribed(event))
      hasChangedColumns = true
    }
    var event = Varve_Canal_V1_TableSnapshotBegan()
    event.table = captured.tables[name]?.table ?? 0
    try writer.append(event, at: time.wall.milliseconds)
    if targets[table.name] == nil { summary.tables += 1 }
    targets[table.name] = Target(id: event.table)
  }

  private func flush() async throws {
    var position = captured.position ?? Varve_Canal_V1_PositionReached()
    position.requestsOffset = captured.next.value
    try await writer.flush(position, at: time.wall.milliseconds)
  }

  /// Makes the imported tables the current ones. Without it, the imported rows have no effect.
  public func finish() async throws -> Summary {
    for target in targets.values.sorted(by: { $0.id < $1.id }) {
      var event = Varve_Canal_V1_TableSnapshotEnded()
      event.table = target.id
      event.rows = target.rows
      try writer.append(event, at: time.wall.milliseconds)
    }
    try await writer.awaitDurable()
    isFinishing = true
    try await flush()
    try await writer.awaitDurable()
    return summary
  }
}

/// Converts the rows of dumps, and finds what their import or its tables would fail at. Run it over all items before an import: new
/// columns take effect before the rows do, and an event that the tables cannot apply stops them.
public final class DumpCheck {
  public struct Mistake: Error, CustomStringConvertible {
    public let description: String
  }

  private struct Table {
    let reader: TextRowReader
    /// The indexes of the key's columns, in key order.
    let key: [Int]
    var keys = KeySet()
  }

  /// PostgreSQL allows 1,600, and a mirror may have two for each.
  private static let columnsMaximum = 750

  private var tables: [CapturedTables.Name: Table] = [:]
  /// The image of the last row.
  fileprivate var image = ByteSink(capacity: 64 << 10)

  public init() {}

  public var hasTables: Bool { !tables.isEmpty }

  public func add(_ item: DumpReader.Item) throws(Mistake) {
    switch item {
    case .table(let table): try begin(table)
    case .row(let row, let table): try add(row, of: CapturedTables.Name(table.database, table.name))
    }
  }

  private func begin(_ table: DumpedTable) throws(Mistake) {
    let columns = table.columns
    let names = columns.map(\.name)
    if (names + [table.database, table.name]).contains("") {
      throw Mistake(description: "the name of a database, table or column is empty")
    }
    let name = CapturedTables.Name(table.database, table.name)
    if let other = tables.keys.first(where: { $0.table == table.name && $0 != name }) {
      throw Mistake(
        description: other.database == table.database
          ? "two tables have names that Unicode regards as equivalent to \(name): rename one"
          : "both \(other.database) and \(table.database) have a table \(table.name): dump only one database")
    }
    if Set(names.map { $0.lowercased() }).count < names.count {
      throw Mistake(description: "the table \(table.name) has two columns of the same name")
    }
    if names.count > Self.columnsMaximum {
      throw Mistake(description: "the table \(table.name) has more than \(Self.columnsMaximum) columns")
    }
    let key = columns.indices.filter { columns[$0].keyPosition > 0 }
      .sorted { columns[$0].keyPosition < columns[$1].keyPosition }
    tables[name] = Table(reader: TextRowReader(columns), key: key)
  }

  private func add(_ row: MySQLRow, of name: CapturedTables.Name) throws(Mistake) {
    func mistake(_ text: String) -> Mistake {
      Mistake(description: "a row of the table \(name.table) \(text)")
    }
    guard let index = tables.index(forKey: name) else { preconditionFailure("rows follow their table") }
    let key: [ColumnValue]
    do {
      image.truncate(to: 0)
      try tables.values[index].reader.convert(row, to: &image)
      let values = try RowImage.values(ByteBuffer(copying: image.bytes))
      key = tables.values[index].key.map { values[$0] }
    } catch {
      throw mistake("has a value that does not fit its column")
    }
    if key.contains(.null) { throw mistake("has NULL in its key") }
    // The tables would keep only the last of these rows.
    if !key.isEmpty, !tables.values[index].keys.insert(key) { throw mistake("has the key of an earlier row") }
  }
}

/// The keys of a table's rows, as hashes of 64 bits. Keys that end with consecutive integers, as most do, share a hash and take
/// one bit each.
private struct KeySet {
  private var masks: [Int: UInt64] = [:]

  /// False if the key was in the set.
  mutating func insert(_ key: [ColumnValue]) -> Bool {
    var hasher = Hasher()
    var bit = 1 as UInt64
    for (index, value) in key.enumerated() {
      switch value {
      case .integer(let number) where index == key.count - 1:
        hasher.combine(number >> 6)
        bit <<= number & 63
      // Strings with different bytes may be equal for Swift, but not for the tables.
      case .text(let text): hasher.combine(Array(text.utf8))
      default: hasher.combine(value)
      }
    }
    let hash = hasher.finalize()
    let mask = masks[hash] ?? 0
    masks[hash] = mask | bit
    return mask & bit == 0
  }
}

public enum DumpImportError: Error, Equatable, Sendable, CustomStringConvertible {
  /// The effect of a failed import on the tables.
  public enum Effect: Sendable {
    case nothing
    /// Tables may have been created or have other columns, but have none of the imported rows.
    case columns
    /// The import may be complete.
    case unknown
  }

  case notAppended(LogError, Effect)
  /// The tables follow a server.
  case captured(server: String)
  /// Another writer has appended to the topic, so the import may be incomplete.
  case interrupted

  public var description: String {
    switch self {
    case .notAppended(let cause, _): cause.description
    case .captured(let server):
      "the tables of this log are captured from \(server), which a dump must not change"
    case .interrupted: "another writer has changed the tables during the import"
    }
  }
}

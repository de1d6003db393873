import Capture
import Core
public import Log
public import MySQL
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
    let reader: TextRowReader
    var rows: UInt64 = 0
  }

  private let writer: ChangeWriter
  private let time: any TimeSource
  private var captured: CapturedTables
  private var targets: [CapturedTables.Name: Target] = [:]
  private var image = ByteSink(capacity: 64 << 10)
  public private(set) var summary = Summary()

  /// - Parameter partition: of the topic `canal`. Nobody else may append to it.
  public init(to partition: Partition, on loop: EventLoop, time: any TimeSource) async throws {
    var captured = CapturedTables()
    try await captured.follow(partition)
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
    to partition: Partition, on loop: EventLoop, time: any TimeSource,
    _ body: (DumpImport) async throws -> Void
  ) async throws -> Summary {
    let target = try await DumpImport(to: partition, on: loop, time: time)
    do {
      try await body(target)
      return try await target.finish()
    } catch {
      await target.writer.abandon()
      switch error as? CaptureError {
      case .log(let cause): throw cause
      case .interrupted: throw DumpImportError.interrupted
      default: throw error
      }
    }
  }

  public func append(_ item: DumpReader.Item) async throws {
    switch item {
    case .table(let table): try begin(table)
    case .row(let row, let table):
      let name = CapturedTables.Name(table.database, table.name)
      guard let target = targets[name] else { preconditionFailure("rows follow their table") }
      image.truncate(to: 0)
      try target.reader.convert(row, to: &image)
      let place = ChangeWriter.Row(
        table: target.id, offset: 0, index: UInt32(truncatingIfNeeded: target.rows), destination: .snapshot)
      try writer.append(place, image: image.bytes, at: time.wall.milliseconds)
      targets[name]?.rows += 1
      summary.rows += 1
      if writer.isFull { try await flush() }
    }
  }

  private func begin(_ table: DumpedTable) throws {
    let name = CapturedTables.Name(table.database, table.name)
    let columns = table.columns.map { Varve_Canal_V1_Column($0) }
    if let event = captured.describing(name, columns: columns, mirror: table.name) {
      try writer.append(event, at: time.wall.milliseconds)
      captured.apply(.tableDescribed(event))
    }
    var event = Varve_Canal_V1_TableSnapshotBegan()
    event.table = captured.tables[name]?.table ?? 0
    try writer.append(event, at: time.wall.milliseconds)
    if targets[name] == nil { summary.tables += 1 }
    targets[name] = Target(id: event.table, reader: TextRowReader(table.columns))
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
      (event.table, event.rows) = (target.id, target.rows)
      try writer.append(event, at: time.wall.milliseconds)
    }
    try await flush()
    try await writer.awaitDurable()
    return summary
  }
}

public enum DumpImportError: Error, Equatable, Sendable, CustomStringConvertible {
  /// The tables follow a server.
  case captured(server: String)
  /// Another writer has appended to the topic, so the import may be incomplete.
  case interrupted

  public var description: String {
    switch self {
    case .captured(let server):
      "the tables of this log are captured from \(server), which a dump must not change"
    case .interrupted: "another node has changed the tables during the import"
    }
  }
}

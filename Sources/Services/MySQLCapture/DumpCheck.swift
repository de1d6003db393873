import Core
public import MySQL

/// Finds in the items of dumps what their import or its tables would fail at, before anything is appended. New columns take effect
/// before the rows do, and an event that the tables cannot apply stops them.
public final class DumpCheck {
  public struct Mistake: Error, CustomStringConvertible {
    public let description: String
  }

  /// PostgreSQL allows 1,600, and a mirror may have two for each.
  private static let columnsMaximum = 750

  private var readers: [[String]: TextRowReader] = [:]
  private var image = ByteSink(capacity: 64 << 10)

  public init() {}

  public var hasTables: Bool { !readers.isEmpty }

  public func add(_ item: DumpReader.Item) throws {
    switch item {
    case .table(let table):
      let names = table.columns.map(\.name)
      if (names + [table.database, table.name]).contains(where: { $0.isEmpty || $0.utf8.contains(0) }) {
        throw Mistake(description: "the name of a database, table or column is empty or contains a zero byte")
      }
      if Set(names.map { $0.lowercased() }).count < names.count {
        throw Mistake(description: "the table \(table.name) has two columns of the same name")
      }
      if names.count > Self.columnsMaximum {
        throw Mistake(description: "the table \(table.name) has more than \(Self.columnsMaximum) columns")
      }
      readers[[table.database, table.name]] = TextRowReader(table.columns)
    case .row(let row, let table):
      image.truncate(to: 0)
      do { try readers[[table.database, table.name]]?.convert(row, to: &image) } catch {
        throw Mistake(
          description: "a row of the table \(table.name) has a value that does not fit its column")
      }
    }
  }
}

public import Core
import Database
import EventFields
import EventLog
import SQLSubset

/// The division of a declaration by the key of its events, as `@partitions` states it.
///
/// Every row has the key of the events that may read or write it. Events of different partitions therefore commute, and different
/// nodes can decide and apply them at the same time.
public struct Partitioning: Hashable, Sendable {
  public static let counts = 2...64

  /// The number of partitions of the topic.
  public let count: Int
  /// The column of every table that has the key.
  public let column: String

  public func index(of key: ByteBuffer) -> Int { KeyPartitioning.index(of: key, partitions: count) }
}

/// The parser of `@partitions`. It proves that the handlers touch only the rows of their event's key.
struct PartitioningParser {
  let directive: SourceFile.Directive
  /// It has all handlers, and none of them has an error.
  let declaration: Declaration
  let checker: SQLChecker
  /// The places of the tables' definitions in the file.
  let tableOffsets: [String: Int]

  func parse(reporting errors: inout [SourceError]) throws(SourceError) -> Partitioning {
    var arguments = ArgumentReader(directive, usage: "@partitions COUNT by COLUMN")
    let number = try arguments.word("the number of partitions")
    guard let count = Int(number.text), Partitioning.counts.contains(count) else {
      throw number.error(
        "the number of partitions must be from \(Partitioning.counts.lowerBound) to \(Partitioning.counts.upperBound)"
      )
    }
    guard arguments.take("by") else { throw arguments.expected("the word by") }
    let column = try arguments.word("the name of a column").text.lowercased()
    try arguments.finish()
    guard declaration.inputs.count == 1 else {
      throw directive.error(
        "a partitioned projection reads one topic", hint: "join it with other topics in a second projection")
    }
    let ofTables = checker.relations.filter { $0.query == nil }.compactMap { error(in: $0, by: column) }
    // A table without the column would cause an error in each of its statements.
    errors += ofTables.isEmpty ? declaration.handlers.flatMap { self.errors(in: $0, by: column) } : ofTables
    return Partitioning(count: count, column: column)
  }

  private func error(in table: Relation, by column: String) -> SourceError? {
    let offset = tableOffsets[table.name] ?? 0
    guard table.column(column)?.type == .text, table.key.contains(column) else {
      return SourceError(
        at: offset,
        "the primary key of \(table.name) has no text column \(column), by which the file is partitioned",
        hint: "add `\(column) text` to the table, and to its primary key")
    }
    return checker.keys(of: table).first { !$0.contains(column) }.map { key in
      SourceError(
        at: offset,
        "\(key.sorted().joined(separator: ", ")) of \(table.name) would have to be unique across partitions",
        hint: "add \(column) to the unique key")
    }
  }

  private func errors(in handler: Declaration.Handler, by column: String) -> [SourceError] {
    guard handler.isWritten else { return [] }
    let statements =
      handler.guardSteps.isEmpty
      ? Array(zip(handler.statements, handler.source.statements))
      : handler.guardSteps.map { ($0.statement, $0.source) }
    let keys = handler.selector.keyParameters
    return statements.compactMap { checked, source in
      let foreign = checked.inputs.first { input in
        input.parameters[column].map { !keys.contains(checked.parameters[$0].name) } ?? true
      }
      guard let table = foreign?.table else { return nil }
      let key = ":\(keys.first ?? "_key")"
      let inserts = checked.write?.kind == .insert && foreign == checked.inputs.last
      return SourceError(
        at: source.source.offset,
        "the statement may \(inserts ? "insert" : "touch") rows of \(table) that belong to another key than its event",
        hint: inserts
          ? "give \(column) the value \(key)" : "add `\(column) = \(key)` to each condition on \(table)")
    }
  }
}

import Core
import Database
import Foundation
import Runtime
import SQLSubset
import TestKit

/// Returns the lines of a file in `sql-cases`, without comments and empty lines.
func cases(_ name: String) throws -> [String] {
  let file = Repository.root.appendingPathComponent("Tests/Projections/sql-cases/\(name)")
  return try String(contentsOf: file, encoding: .utf8).split(separator: "\n").filter { !$0.hasPrefix("--") }
    .map(String.init)
}

/// The same tables in SQLite and in PostgreSQL.
final class Stores {
  enum Outcome: Equatable {
    case rows([String])
    case rejected
  }

  static let parameters: [Relation.Column] = [
    .init("i", .integer), .init("j", .integer, isNullable: true), .init("s", .text),
    .init("z", .text, isNullable: true),
    .init("r", .real, isNullable: true), .init("b", .blob, isNullable: true),
  ]

  private(set) var checker = SQLChecker()
  var arguments: [String: SQLValue] = ["i": .integer(0), "s": .text("a%"), "r": .real(2.5)]
  private let stores: [Store]

  private init(_ stores: [Store]) { self.stores = stores }

  static func with(_ name: String, _ body: @escaping @Sendable (Stores) async throws -> Void) async throws {
    // The collation of a real installation, in which a missing COLLATE "C" shows.
    let server = try PostgresServer.shared.get()
    _ = try server.psql("CREATE DATABASE \(name) TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en'")
    try await withLoops { group in
      let loop = group.next()
      try await loop.run { () async throws in
        var settings = try PostgresSettings(server.address(database: name))
        settings.schema = name
        let stores = Stores([
          try await Store.openInMemory(on: loop), try await Store.openPostgres(settings, on: loop),
        ])
        var failure: (any Error)?
        do {
          for statement in try cases("schema.sql") { _ = try await stores.run(statement) }
          try await body(stores)
        } catch { failure = error }
        for store in stores.stores { try await store.close() }
        if let failure { throw failure }
      }
    }
  }

  /// Runs a statement on both stores. The rows of a write are those of its table afterwards. A view that is called `v` is read and
  /// then forgotten.
  func run(_ text: String) async throws -> [Outcome] {
    if text.hasPrefix("create") {
      let before = checker
      let object = try checker.define(text)
      let isTemporary = text.hasPrefix("create view v ")
      defer { if isTemporary { checker = before } }
      for store in stores {
        switch object {
        case .table(_, let sql), .index(_, _, _, let sql, _):
          try await store.write { tables throws(DatabaseError) in try await tables.run(sql) }
        case .view: try await store.replaceViews(checker.relations)
        }
      }
      return isTemporary ? try await run("select * from v") : [.rows([]), .rows([])]
    }
    let write = Self.isWrite(text) ? try checker.write(text, parameters: Self.parameters) : nil
    let query = try checker.query(
      write?.write.map { "select * from \($0.table)" } ?? text, parameters: Self.parameters)
    var outcomes: [Outcome] = []
    for store in stores {
      do {
        if let write {
          try await store.write { tables throws(DatabaseError) in try await apply(write, to: tables) }
        }
        let values = values(for: query)
        let rows = try await store.read { reader throws(DatabaseError) in
          try await reader.rows(query, values, timeout: .seconds(600))
        }
        let lines = try rows.map { try zip($0, query.columns).map(Self.text).joined(separator: ",") }
        outcomes.append(
          .rows(
            text.hasSuffix("/* ordered */")
              ? lines : lines.sorted { $0.utf8.lexicographicallyPrecedes($1.utf8) }))
      } catch DatabaseError.rejected {
        outcomes.append(.rejected)
      }
    }
    return outcomes
  }

  /// Returns the outcome of the guard's form of a write in each store, and undoes the write.
  func tryAsGuard(_ text: String) async throws -> [Outcome] {
    struct Undo: Error { let rows: [[SQLValue]] }
    let write = try checker.write(text, parameters: Self.parameters, isForGuard: true)
    let query = try checker.query("select * from \(write.write?.table ?? "")")
    var outcomes: [Outcome] = []
    for store in stores {
      do {
        try await store.write(orThrow: { $0 as any Error }) { tables in
          try await apply(write, to: tables)
          throw Undo(rows: try await tables.reader.rows(query, timeout: .seconds(600)))
        }
      } catch let undo as Undo {
        let lines = try undo.rows.map { try zip($0, query.columns).map(Self.text).joined(separator: ",") }
        outcomes.append(.rows(lines.sorted { $0.utf8.lexicographicallyPrecedes($1.utf8) }))
      } catch DatabaseError.rejected {
        outcomes.append(.rejected)
      }
    }
    return outcomes
  }

  static func isWrite(_ text: String) -> Bool {
    ["insert", "update", "delete"].contains(where: text.hasPrefix)
  }

  private func values(for statement: CheckedStatement) -> [SQLValue] {
    statement.parameters.map { arguments[$0.name] ?? .null }
  }

  private func apply(_ statement: CheckedStatement, to tables: Tables) async throws(DatabaseError) {
    var limits = WriteLimits()
    limits.statementTimeout = .seconds(600)
    let writer = EventWriter([statement], limits: limits)
    let values = values(for: statement)
    try await writer.write(to: tables) { () throws(DatabaseError) in
      writer.beginEvent(0)
      try writer.run(0) { for value in values { $0.add(value) } }
    }
  }

  /// Prints a value, and fails if the checker has promised another type.
  private static func text(_ value: SQLValue, _ column: Relation.Column) throws -> String {
    switch (value, column.type) {
    case (.null, _) where column.isNullable: "null"
    case (.integer(let number), let type) where !type.hasLength && type != .real: type.plainText(of: number)
    case (.text(let text), .json): text
    case (.real(let number), .real): "\(number + 0)"
    case (.text(let text), .text): "'\(text)'"
    case (.bytes(let bytes), .blob): bytes.withReadableBytes { "\(Array($0))" }
    default: throw TestFailure("\(value) in \(column)")
    }
  }
}

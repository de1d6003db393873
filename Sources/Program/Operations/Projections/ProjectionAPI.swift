import AdminGateway
import Core
import Database
import EventLog
import JSON
import Projections

/// The requests and responses of the operations on projections.
package enum ProjectionAPI {
  package struct Name: Codable, Sendable {
    let projection: String

    package init(projection: String) { self.projection = projection }
  }

  /// The progress of a projection in one partition.
  package struct Status: Codable, Sendable {
    package let projection: String
    /// The revision of a declared projection.
    package var version = 0
    package var generation = 0
    /// Empty for a declared projection without tables.
    package var topic = ""
    package var partition = 0
    package var position: Int64 = 0
    package var lag = 0
    /// The time for which the oldest missing event has been waiting, if a running node knows it.
    package var lagMs: Int?
    package var stoppedAt: Int64?
    package var cause: String?
    package var loss: String?
    /// The reason why the published views are out of date.
    package var unpublished: String?
    /// The version that a rebuild would have.
    package var programVersion = 0
    package var declared: DeclaredAPI.Details?
  }

  package struct Replayable: Codable, Sendable {
    package let projection: String
    package let hasTables: Bool
  }

  package struct Skip: Codable, Sendable {
    let projection: String
    let partition: Int?
    let offset: Int64
    let reason: String

    package init(projection: String, partition: Int, offset: Int64, reason: String) {
      self.projection = projection
      self.partition = partition
      self.offset = offset
      self.reason = reason
    }
  }

  package struct Skipped: Codable, Sendable {
    package let partition: String
    /// False if the skip takes effect at the next start of the node.
    package let isRunning: Bool
  }

  package struct GenerationName: Codable, Sendable {
    let projection: String
    let generation: Int

    package init(projection: String, generation: Int) {
      self.projection = projection
      self.generation = generation
    }
  }

  package struct Dropped: Codable, Sendable {
    package let tables: String
  }

  // MARK: Replays

  package struct Rebuild: Codable, Sendable {
    let projection: String
    let acceptLoss: Bool

    package init(projection: String, acceptLoss: Bool) {
      self.projection = projection
      self.acceptLoss = acceptLoss
    }
  }

  package struct Past: Codable, Sendable {
    let projection: String
    /// A time, an age or an offset.
    let asOf: String

    package init(projection: String, asOf: String) {
      self.projection = projection
      self.asOf = asOf
    }
  }

  package struct Built: Codable, Sendable {
    package let projection: String
    package let done: String
    package let offsets: Int64
    /// The generation that was current before, and is kept.
    package let replaced: Int?

    package init(projection: String, done: String, offsets: Int64, replaced: Int? = nil) {
      self.projection = projection
      self.done = done
      self.offsets = offsets
      self.replaced = replaced
    }
  }

  package struct VerifiedTable: Codable, Sendable {
    package let projection: String
    package let table: String
    package let holds: Bool
    package let rows: Int
    package let rowsReplayed: Int
    package let digest: String
    package let digestReplayed: String
    /// The first row that differs.
    package let live: String?
    package let replayed: String?

    init(_ compared: Verification.Table, of name: ProjectionName) {
      projection = name.text
      table = compared.live.table
      holds = compared.isSame
      rows = compared.live.rows
      rowsReplayed = compared.replayed.rows
      digest = compared.live.hash
      digestReplayed = compared.replayed.hash
      live = compared.difference.map { $0.left.map($0.text) ?? "(missing)" }
      replayed = compared.difference.map { $0.right.map($0.text) ?? "(missing)" }
    }
  }

  // MARK: Tables

  package struct Table: Codable, Sendable {
    package let table: String
    package let columns: [String]
    package let rows: Int
  }

  package struct RowsRequest: PageRequest {
    let projection: String
    let table: String
    package var limit: Int?
    package var cursor, filter, order: String?

    package init(projection: String, table: String) {
      self.projection = projection
      self.table = table
    }
  }
}

extension SQLValue {
  fileprivate var literal: String {
    switch self {
    case .null: "NULL"
    case .integer(let value): String(value)
    case .real(let value): String(value)
    case .text(let text): "'\(text)'"
    case .bytes(let bytes): "x'\(Hex.encode(bytes.readable))'"
    }
  }

  /// Bytes are a string in the hexadecimal notation of PostgreSQL.
  func json(as type: ColumnType?) -> JSONValue {
    func number(orText text: String) -> JSONValue { JSONNumber(text).map { .number($0) } ?? .string(text) }
    return switch self {
    case .null: .null
    case .integer(let value):
      type == .boolean ? .bool(value != 0) : number(orText: (type ?? .integer).plainText(of: value))
    case .real(let value): number(orText: "\(value)")
    case .text(let text) where type == .json:
      (try? JSONValue(parsing: text, duplicateKeys: .keepEvery)) ?? .string(text)
    case .text(let text): .string(text)
    case .bytes(let bytes): .string("\\x" + Hex.encode(bytes.readable))
    }
  }
}

extension TableDifference {
  func text(of row: [SQLValue]) -> String {
    zip(columns, row).map { "\($0)=\($1.literal)" }.joined(separator: " ")
  }
}

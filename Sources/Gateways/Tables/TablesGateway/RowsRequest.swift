import Core
import Database
import EventFields
import EventLog
import HTTP
public import JSON
import Projections

/// A request for rows, with the options that do not depend on a projection's schema already parsed.
public struct RowsRequest: Sendable {
  public typealias Parameter = (name: String, value: String)

  public enum Source: Sendable {
    case table(String)
    case row(table: String, key: [String])
    case query(String)
    case sql(String, parameters: JSONObject)
  }

  static let pageRows = 100
  static let pageRowsMaximum = 10_000
  private static let waitMaximum = Duration.seconds(30)
  private static let options = [
    "_select", "_order", "_limit", "_cursor", "_after", "_wait", "_as_of", "_since", "_format", "_integers",
  ]

  let source: Source
  /// The filters of a table, or the arguments of a query.
  private(set) var arguments: [Parameter] = []
  private(set) var columns: [String] = []
  private(set) var order: [String] = []
  var limit: Int?
  var cursor: String?
  private(set) var after: [ConsistencyToken] = []
  private(set) var wait = Duration.seconds(2)
  private(set) var moment: ReplayEnd?
  /// The moment with which the table is compared.
  private(set) var since: ReplayEnd?
  private(set) var format: RowFormat
  private(set) var quotesIntegers = false

  /// - Parameter format: applies unless a parameter names another.
  public init(_ source: Source, _ parameters: [Parameter], format: RowFormat = .json) throws(TablesError) {
    self.source = source
    self.format = format
    for (name, value) in parameters {
      // A captured table may have a column such as `_id`, which `_id.eq` reaches.
      if name.hasPrefix("_") && !name.contains(".") {
        try set(name, to: value)
      } else {
        arguments.append((name, value))
      }
    }
    switch source {
    case .table, .row: break
    case .sql where !arguments.isEmpty: throw .invalid("the parameters of SQL belong in the body")
    case .query, .sql:
      guard columns.isEmpty, order.isEmpty else { throw .invalid("_select and _order apply only to tables") }
    }
    if since != nil {
      guard case .table = source, order.isEmpty, !isExport else {
        throw .invalid("_since applies only to JSON pages of a table, in the order of its key")
      }
    }
    if !isExport, let limit, limit > Self.pageRowsMaximum {
      throw .invalid(
        "a page has at most \(Self.pageRowsMaximum) rows",
        hint: "_format=ndjson and _format=csv return all rows")
    }
  }

  var isLookup: Bool { if case .row = source { true } else { false } }

  /// True if nothing but the source decides on rows and columns.
  var isPlain: Bool { arguments.isEmpty && columns.isEmpty && order.isEmpty && cursor == nil }

  /// True if the response has all rows instead of a page.
  var isExport: Bool { format != .json }

  var rowsMaximum: Int { limit ?? (isExport ? .max : Self.pageRows) }

  private mutating func set(_ name: String, to value: String) throws(TablesError) {
    func read<Value>(_ format: ValueFormat<Value>) throws(TablesError) -> Value {
      do { return try format.read(value) } catch {
        throw .invalid("\(name) \(error.phrase)", hint: "it takes \(format.accepted)")
      }
    }
    switch name {
    case "_select": columns += value.commaSeparated
    case "_order": order += value.commaSeparated
    case "_limit": limit = try read(ValueFormat<Int>.integer(1...1 << 40))
    case "_cursor": cursor = value
    case "_after": after += try Self.positions(value, name)
    case "_wait": wait = try read(.duration(.zero...Self.waitMaximum))
    case "_format": format = try read(.choice)
    case "_integers":
      guard value == "text" || value == "number" else { throw .invalid("_integers must be number or text") }
      quotesIntegers = value == "text"
    case "_as_of": moment = try readMoment(value, name)
    case "_since": since = try readMoment(value, name)
    case "_caller": throw .invalid("_caller is the name of the token, and cannot be set")
    case "_token":
      throw .invalid("_token applies only to streams of changes", hint: "send Authorization: Bearer TOKEN")
    default: throw .unknown("option", name, among: Self.options, status: 400)
    }
  }

  private mutating func readMoment(_ text: String, _ name: String) throws(TablesError) -> ReplayEnd {
    if text.contains("@") {
      let positions = try Self.positions(text, name)
      after += positions
      return .positions(Dictionary(positions.map { ($0.partition, $0.next) }, uniquingKeysWith: max))
    }
    guard case .integer(let time)? = try? FieldType.timestamptz.value(of: text) else {
      throw .invalid("\(name) must be a time such as 2026-12-01T00:00Z, or a position such as orders-0@12")
    }
    return .time(time)
  }

  private static func positions(_ text: String, _ name: String) throws(TablesError) -> [ConsistencyToken] {
    try text.split(separator: ",").map { part throws(TablesError) in
      guard let position = ConsistencyToken(String(part)) else {
        throw .invalid("\(name) must have positions such as orders-0@12, separated by commas")
      }
      return position
    }
  }
}

extension String {
  /// Splits bytes, because a comma followed by a combining mark is another `Character`.
  var commaSeparated: [String] {
    utf8.split(separator: UInt8(ascii: ","), omittingEmptySubsequences: false).map {
      String(decoding: $0, as: UTF8.self)
    }
  }
}

extension Relation {
  func column(requested name: String) throws(TablesError) -> Column {
    guard let column = column(name) else {
      throw .unknown("column", name, among: columns.map(\.name), status: 400)
    }
    return column
  }
}

extension Relation.Column {
  func value(of text: String) throws(TablesError) -> SQLValue {
    do { return try FieldType(type).value(of: text) } catch {
      throw .invalid(
        "\(name) has the type \(type), and \(Quoting.quoted(text)) is not such a value",
        hint: "write \(FieldType(type).accepted)")
    }
  }
}

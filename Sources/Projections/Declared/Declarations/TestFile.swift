import CommandLine
import Core
public import Database
import EventFields
public import EventLog
import Projections
import Publishing
import SQLSubset

/// The tests of a declaration, from `NAME.test.sql`: events, and queries with the rows that they must return.
public struct TestFile: Sendable {
  public struct Test: Sendable {
    public let name: String
    public internal(set) var events: [Event] = []
    public internal(set) var queries: [Query] = []
    let offset: Int
  }

  /// A step that lets time pass, and may add an event.
  public struct Event: Sendable {
    public enum Source: Sendable {
      /// The record is given.
      case client
      /// Only the time of the record counts.
      case clock
      /// The target responds to the first call of this type that is due, or to that with the record's key.
      case target(DueWork, DueWork.Response)
    }

    public var source = Source.client
    public let topic: TopicName
    public let record: StoredRecord
    /// A part of the cause for which it must be rejected; nil if it must be accepted.
    var rejection: String?
    let offset: Int
  }

  public struct Query: Sendable {
    public let statement: CheckedStatement
    /// The number of the test's events that come before it.
    public let events: Int
    let source: SourceFile.Statement
  }

  /// The result of running a test once.
  public struct Outcome: Sendable {
    /// The causes of rejections, by the index of the event.
    public var rejections: [Int: String] = [:]
    /// The rows of each query.
    public var rows: [[[SQLValue]]] = []

    public init() {}
  }

  public static let suffix = ".test.sql"

  public private(set) var tests: [Test] = []
  public let text: String

  public init(_ text: String, of declaration: Declaration) throws(DeclarationError) {
    self.text = text
    let name = "\(declaration.name).test"
    let file = try SourceFile(text, name: name)
    let checker = SQLChecker(declaration.schema.relations)
    var errors = file.errors
    for section in file.sections where section.directive != nil || !section.statements.isEmpty {
      do throws(SourceError) {
        if tests.isEmpty && section.directive?.name != "test" {
          throw SourceError(
            at: section.offset, "the file must begin with a test", hint: "write: -- @test NAME")
        }
        if let directive = section.directive { try add(directive, of: declaration) }
        for statement in section.statements {
          let checked = try statement.source.parse { text throws(SourceError) in try checker.query(text) }
          let query = Query(statement: checked, events: current.events.count, source: statement)
          current.queries.append(query)
        }
      } catch {
        errors.append(error)
      }
    }
    if tests.isEmpty && errors.isEmpty {
      errors = [SourceError(at: 0, "the file has no test", hint: "write: -- @test NAME")]
    }
    guard errors.isEmpty else { throw DeclarationError(name, errors, in: text) }
  }

  private var current: Test {
    get { tests[tests.count - 1] }
    set { tests[tests.count - 1] = newValue }
  }

  private mutating func add(_ directive: SourceFile.Directive, of declaration: Declaration)
    throws(SourceError)
  {
    let argument = ArgumentReader(directive, usage: "").rest.text
    switch directive.name {
    case "test":
      tests.append(Test(name: argument, offset: directive.offset))
      if argument.isEmpty { throw directive.error("the test has no name") }
    case "given":
      let event = try Event(directive, of: declaration, after: current.events)
      current.events.append(event)
    case "at": current.events.append(try Event(at: directive, of: declaration, after: current.events))
    case "responds":
      current.events.append(try Event(response: directive, of: declaration, after: current.events))
    case "rejects":
      guard let last = current.events.indices.last, current.events[last].rejection == nil else {
        throw directive.error("@rejects must follow the @given of its event")
      }
      current.events[last].rejection = argument
    default: throw directive.unknown(among: ["test", "given", "at", "responds", "rejects"])
    }
  }

  // MARK: Outcomes

  /// Compares an outcome with the expectations of its test.
  public func failures(of test: Test, _ outcome: Outcome) -> [Diagnostic] {
    var found: [SourceError] = []
    func fail(at offset: Int, _ message: String, hint: String? = nil) {
      found.append(SourceError(at: offset, "\(test.name): \(message)", hint: hint))
    }
    for (index, event) in test.events.enumerated() {
      switch (event.rejection, outcome.rejections[index]) {
      case (nil, let cause?):
        fail(
          at: event.offset, "the event is rejected: \(cause)",
          hint: "if it should be, write below it: -- @rejects")
      case (_?, nil): fail(at: event.offset, "the event is not rejected")
      case (let part?, let cause?) where !part.isEmpty && !cause.contains(part):
        fail(at: event.offset, "the event is rejected for another cause: \(cause)")
      default: break
      }
    }
    for (query, rows) in zip(test.queries, outcome.rows) where !query.expects(rows) {
      let left = ["expected"] + query.expected.lines
      let right = ["found"] + query.table(of: rows).lines
      let width = left.map { TerminalText.width($0) }.max() ?? 0
      let sides = (0..<max(left.count, right.count)).map { index in
        TerminalText.padded(left.dropFirst(index).first ?? "", to: width + 4)
          + (right.dropFirst(index).first ?? "")
      }
      fail(at: query.source.source.offset, "the rows differ", hint: sides.joined(separator: "\n"))
    }
    return Diagnostic.list(.error, found, in: text)
  }

  /// Returns a failure of a test as a whole.
  public func failure(of test: Test, _ message: String) -> Diagnostic {
    Diagnostic(.error, SourceError(at: test.offset, "\(test.name): \(message)"), in: text)
  }

  /// Returns the file with the rows of each test's outcome in place of expected rows that differ from them.
  public func text(expecting outcomes: [Outcome]) -> String {
    var bytes = Array(text.utf8)
    let lineBreak = text.contains("\r\n") ? "\r\n" : "\n"
    for (query, rows) in zip(tests, outcomes).flatMap({ zip($0.queries, $1.rows) }).reversed()
    where !query.expects(rows) {
      let range = query.source.rangeBelow
      let endsLine = bytes[range.upperBound...].prefix { $0 != .lineFeed }.allSatisfy(\.isSpace)
      let comments = query.table(of: rows).lines.map { "\(lineBreak)-- \($0)" }.joined()
      bytes.replaceSubrange(range, with: (comments + (endsLine ? "" : lineBreak)).utf8)
    }
    return String(decoding: bytes, as: UTF8.self)
  }
}

extension TestFile.Query {
  /// Compares two results of the query. The order of their rows counts only if the query has `order by`.
  public func isSame(_ left: [[SQLValue]], _ right: [[SQLValue]]) -> Bool {
    table(of: left) == table(of: right)
  }

  fileprivate func expects(_ rows: [[SQLValue]]) -> Bool { expected == table(of: rows) }

  fileprivate var expected: ExpectedRows {
    let cells = source.commentsBelow.map { comment in
      Array(comment.text.utf8).dropFirst(2).split(
        separator: UInt8(ascii: "|"), omittingEmptySubsequences: false
      )
      .map { String(decoding: $0.trimmed, as: UTF8.self) }
    }
    return ExpectedRows(cells, isOrdered: isOrdered)
  }

  fileprivate func table(of rows: [[SQLValue]]) -> ExpectedRows {
    ExpectedRows(
      [statement.columns.map { SQLValue.text($0.name).cell(as: .text) }]
        + rows.map { zip($0, statement.columns).map { $0.cell(as: $1.type) } }, isOrdered: isOrdered
    )
  }

  private var isOrdered: Bool {
    var depth = 0
    return source.tokens.contains { token in
      if token.text == "(" { depth += 1 }
      if token.text == ")" { depth -= 1 }
      return depth == 0 && token.text == "order"
    }
  }
}

/// A heading and rows, as the comments below a query show them.
private struct ExpectedRows: Equatable {
  private let cells: [[String]]

  init(_ cells: [[String]], isOrdered: Bool) {
    self.cells =
      isOrdered ? cells : cells.prefix(1) + cells.dropFirst().sorted { $0.lexicographicallyPrecedes($1) }
  }

  var lines: [String] {
    var widths: [Int: Int] = [:]
    for row in cells { widths.merge(zip(0..., row.map { TerminalText.width($0) }), uniquingKeysWith: max) }
    return cells.map { row in
      row.enumerated().map { $0 == row.count - 1 ? $1 : TerminalText.padded($1, to: widths[$0, default: 0]) }
        .joined(separator: " | ")
    }
  }
}

extension SQLValue {
  /// The value in a row of a test file. A string is quoted if it could be mistaken for NULL, a separator or a directive.
  public func cell(as type: ColumnType) -> String {
    switch self {
    case .null: return "NULL"
    case .integer(let value): return type.plainText(of: value)
    case .real(let value): return "\(value)"
    case .bytes(let bytes): return "\\x" + Hex.encode(bytes.readable)
    case .text(let text):
      let isPlain =
        text != "NULL" && !text.hasPrefix("on ") && text.utf8.first.map { !" @\"".utf8.contains($0) } == true
        && text.utf8.last?.isSpace == false
        && text.unicodeScalars.allSatisfy { $0 != "|" && $0.properties.generalCategory != .control }
      return isPlain
        ? text : Quoting.quoted(text).unicodeScalars.map { $0 == "|" ? "\\u007c" : String($0) }.joined()
    }
  }
}

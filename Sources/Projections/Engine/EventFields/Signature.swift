import Core
public import Database

/// The fields that a handler takes from an event, or that a query takes from its caller.
public struct Signature: Hashable, Sendable, CustomStringConvertible {
  public struct Field: Hashable, Sendable, CustomStringConvertible {
    public var path: EventPath
    public var type: FieldType
    /// The name of the parameter in SQL, without the colon.
    public var name: String
    public var isOptional = false
    public var defaultValue: SQLValue?
    /// The default as it was written, without quotes.
    var defaultText: String?

    /// The field `:_caller`, which needs no entry in a signature.
    public static let caller = Field(path: EventPath(root: .caller), type: .text, name: "_caller")

    public var isRequired: Bool { !isOptional && defaultValue == nil }
    public var column: Relation.Column { Relation.Column(name, type.columnType, isNullable: isOptional) }

    public var description: String {
      var text = "\(path) \(type)"
      if isOptional { text += " optional" }
      if let defaultText { text += " default \(defaultText.quoted(by: "'"))" }
      return name == path.defaultName ? text : "\(text) as \(name)"
    }
  }

  public static let fieldsMaximum = 256

  public var fields: [Field] = []

  public init() {}

  public var columns: [Relation.Column] { fields.map(\.column) }
  public var description: String { "(\(fields.map(\.description).joined(separator: ", ")))" }

  /// The steps to the innermost wildcard; empty if the handler runs once.
  var repeatedSteps: [EventPath.Step] { fields.map(\.path.repeatedSteps).max { $0.count < $1.count } ?? [] }

  // MARK: Queries

  /// The fields of a query that its client passes as parameters.
  public var arguments: [Field] { fields.filter { !$0.path.isOfCaller } }

  /// Parses the signature of a query, whose paths are the names of URL parameters, or come from the caller's token.
  public init(parsingQuery text: String) throws(SourceError) {
    var scanner = DirectiveScanner(text)
    self = try scanner.signature { path, _, offset throws(SourceError) in
      if path.root == .caller { return .text }
      guard path.root == .claims || path.description.isPlainName(allowing: "-") else {
        throw SourceError(
          at: offset, "the parameter of a query must be a plain name that begins with a letter")
      }
      return nil
    }
    try scanner.finish(usage: "@query NAME (PARAMETER TYPE, ...)")
  }

  /// Converts the arguments of a query, and returns them by their names in SQL.
  public func values(of arguments: [String: String]) throws(FieldError) -> [String: SQLValue] {
    let fields = self.arguments
    let names = fields.map(\.path.defaultName)
    if let unknown = arguments.keys.filter({ !names.contains($0) }).min() {
      throw FieldError(
        .missing, "the query has no parameter \(unknown.prefix(100))", hint: unknown.suggestion(among: names))
    }
    var values: [String: SQLValue] = [:]
    for (name, field) in zip(names, fields) {
      if let text = arguments[name] {
        values[field.name] = try field.type.value(of: text, named: name)
      } else if field.isRequired {
        throw FieldError(.missing, "the parameter \(name) is missing", hint: "the query takes \(self)")
      } else {
        values[field.name] = field.defaultValue ?? .null
      }
    }
    return values
  }
}

extension DirectiveScanner {
  /// Validates a path, and returns the type that its field has if none is written.
  typealias PathCheck = (EventPath, _ written: FieldType?, _ offset: Int) throws(SourceError) -> FieldType?

  /// Parses a list of fields in parentheses, if one follows.
  mutating func signature(checking check: PathCheck) throws(SourceError) -> Signature {
    var signature = Signature()
    guard take("("), !take(")") else { return signature }
    var innermost = EventPath()
    repeat {
      let start = skipSpace()
      guard signature.fields.count < Signature.fieldsMaximum else {
        throw error("a signature has at most \(Signature.fieldsMaximum) fields")
      }
      let field = try field(checking: check)
      if signature.fields.contains(where: { $0.name == field.name }) {
        throw SourceError(
          at: start, "two fields are named \(field.name)",
          hint: "rename one: \(field.path) \(field.type) as NAME")
      }
      if field.path.repeatedSteps.starts(with: innermost.repeatedSteps) {
        innermost = field.path
      } else if !innermost.repeatedSteps.starts(with: field.path.repeatedSteps) {
        throw SourceError(
          at: start, "\(field.path) and \(innermost) go through different arrays",
          hint: "write a separate @on for each array")
      }
      signature.fields.append(field)
    } while take(",")
    guard take(")") else {
      throw error(
        "expected a comma or a closing parenthesis",
        hint: "a field is PATH TYPE [optional | default VALUE] [as NAME]")
    }
    return signature
  }

  private mutating func field(checking check: PathCheck) throws(SourceError) -> Signature.Field {
    let start = skipSpace()
    let path = try path()
    let written = try fieldType()
    let implied = try check(path, written, start)
    guard let type = written ?? implied else {
      throw SourceError(
        at: start, "\(path) needs a type",
        hint: "write \(path) and one of \(FieldType.examples.map(\.description).joined(separator: ", "))")
    }
    var field = Signature.Field(path: path, type: type, name: path.defaultName)
    if take(keyword: "optional") {
      field.isOptional = true
    } else if take(keyword: "default") {
      let position = skipSpace()
      guard !take(keyword: "null"), let text = try quoted(by: "'") ?? word(allowing: ".+-") else {
        throw SourceError(
          at: position, "expected a constant", hint: "write default 0 or default 'text', or optional for NULL"
        )
      }
      field.defaultText = text
      do { field.defaultValue = try type.value(of: text, named: "the default") } catch {
        throw SourceError(at: position, error.message, hint: error.hint)
      }
    }
    if take(keyword: "as") { field.name = word() ?? "" }
    guard field.name.isPlainName() || path.steps.isEmpty && field.name == path.defaultName else {
      throw SourceError(
        at: start, "\(field.name.quoted()) cannot be the name of a parameter",
        hint: "write \(path) \(type) as NAME, with a name of letters, digits and _ that begins with a letter")
    }
    return field
  }

  private mutating func fieldType() throws(SourceError) -> FieldType? {
    let start = skipSpace()
    var ahead = self
    guard let name = ahead.word()?.lowercased(), !["optional", "default", "as"].contains(name) else {
      return nil
    }
    self = ahead
    if name == "numeric" || name == "decimal" {
      guard take("("), let precision = word().flatMap({ Int($0) }), take(","),
        let scale = word().flatMap({ Int($0) }), take(")"),
        (1...ColumnType.precisionMaximum).contains(precision), scale <= precision
      else {
        throw SourceError(
          at: start, "\(name) needs a precision from 1 to \(ColumnType.precisionMaximum), and a scale",
          hint: "numeric(12,2) has twelve digits, of which two are decimals")
      }
      return .numeric(precision: precision, scale: scale, isRounded: take(keyword: "rounded"))
    }
    guard let type = FieldType.examples.first(where: { $0.description == name }) else {
      throw SourceError(
        at: start, "there is no type \(name)",
        hint: name.suggestion(among: FieldType.examples.map(\.description)))
    }
    return type
  }
}

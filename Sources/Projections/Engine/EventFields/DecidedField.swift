public import Core
public import Database

/// A value that a guard computes once and stores in the event: an item of `@decide`.
public struct DecidedField: Hashable, Sendable, CustomStringConvertible {
  /// The header with the decided values of an event, as a JSON object.
  public static let header = "varve_decided"
  public static let headerBytesMaximum = 64 << 10

  /// The default is only for events from before the decision existed.
  let field: Signature.Field
  /// The steps to the wildcard of the deciding handler.
  let repeatedSteps: [EventPath.Step]

  public var name: String { field.name }
  public var column: Relation.Column { field.column }
  /// True if the header has a list with a value for each run of the handler.
  public var isRepeated: Bool { !repeatedSteps.isEmpty }
  public var description: String { isRepeated ? "each \(field)" : field.description }

  /// Parses the arguments of `@decide` in the handler with that selector.
  public static func list(parsing text: String, in selector: EventSelector) throws(SourceError) -> [Self] {
    let usage = "@decide (NAME TYPE [optional | default VALUE], ...)"
    var scanner = DirectiveScanner(text)
    let start = scanner.skipSpace()
    let signature = try scanner.signature { path, _, offset throws(SourceError) in
      guard path.description.isPlainName() else {
        throw SourceError(at: offset, "a decided value needs a plain name that begins with a letter")
      }
      return nil
    }
    guard !signature.fields.isEmpty, signature.fields.allSatisfy({ $0.name == $0.path.defaultName }) else {
      throw SourceError(
        at: start, "expected the names and types of the decided values", hint: "write: -- \(usage)")
    }
    try scanner.finish(usage: usage)
    return signature.fields.map { Self(field: $0, repeatedSteps: selector.repeatedSteps) }
  }

  /// True if each run of a handler has its own value, or all runs have the same value.
  public func fits(_ selector: EventSelector) -> Bool {
    !isRepeated || repeatedSteps == selector.repeatedSteps
  }

  /// Converts the JSON of one value as a replay will convert it.
  public func value(ofJSON json: ByteBuffer) throws(FieldError) -> SQLValue {
    // In the header, the value is nested this deep at most.
    var document = ByteBuffer("[[")
    document.append(json)
    document.append("]]")
    var scratch = ByteBuffer()
    defer { withExtendedLifetime((document, scratch)) {} }
    var index = JSONIndex(of: subject)
    try index.load(json: document.unsafeBytes)
    let list = try index.element(0, of: JSONIndex.root)
    let node = try index.element(0, of: list)
    let raw = index[node]
    if raw.isAbsent {
      guard field.isOptional else { throw FieldError(.missing, "\(subject) is null") }
      return .null
    }
    guard let value = field.type.convert(raw, scratch: &scratch)?.owned else {
      throw field.type.mismatch(of: raw, at: subject)
    }
    // The value may have pointed into the index.
    withExtendedLifetime(index) {}
    return value
  }

  private var subject: String { "the decided value \(name)" }

  /// The field with which a replay reads the value from the header.
  var stored: Signature.Field {
    var stored = field
    stored.path.root = .decided(isRepeated ? .list : .single)
    return stored
  }
}

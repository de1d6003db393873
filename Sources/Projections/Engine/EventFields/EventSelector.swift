public import Database
public import EventLog

/// A topic that a projection reads, with the format of its events: the arguments of `@from`.
public struct EventInput: Hashable, Sendable, CustomStringConvertible {
  public enum Format: Hashable, Sendable {
    case json, text, bytes
    /// Protobuf events. If no message is named, the type of each event names its message.
    case protobuf(message: String?)
    /// The changes of captured MySQL tables.
    case captured

    fileprivate static let all: [Format] = [.json, .protobuf(message: nil), .text, .bytes, .captured]

    fileprivate var text: String {
      switch self {
      case .json: "json"
      case .text: "text"
      case .bytes: "bytes"
      case .captured: "captured"
      case .protobuf(let message): message.map { "protobuf \($0)" } ?? "protobuf"
      }
    }

    var hasFields: Bool { self != .text && self != .bytes }
  }

  /// The header in which a guard records who has sent an event.
  public static let callerHeader = "varve_caller"
  /// The header in which a guard records a claim of the caller's token.
  public static func header(ofClaim name: String) -> String { "varve_claim_\(name)" }
  /// The header in which a guard records the digest of the rows that a batch has changed.
  public static let digestHeader = "varve_digest"
  /// The headers that a guard adds after its handlers have run.
  static let resultHeaders = [DecidedField.header, digestHeader]
  static let capturedTopics = ["canal", "canal_separate"]
  private static let removalWords = ["expiring", "compacted"]

  public var topic: TopicName
  public var format = Format.json
  /// The header with the type of an event; nil if the type is in a field.
  public internal(set) var typeHeader: String? = EventPayloads.typeHeader
  public internal(set) var typeField: EventPath?
  /// True if the topic takes only events that the handlers have accepted.
  public private(set) var isGuarded = false
  /// True if the file accepts that retention deletes events of the topic.
  public private(set) var isExpiring = false
  /// True if the file accepts that compaction removes events which a rebuild would need.
  public private(set) var isCompacted = false

  public init(_ topic: TopicName) { self.topic = topic }

  public init(parsing text: String, schemas: EventSchemas) throws(SourceError) {
    var scanner = DirectiveScanner(text)
    let start = scanner.skipSpace()
    topic = try scanner.topic()
    var ahead = scanner
    if !ahead.isAtEnd(),
      !(["typed", "guarded"] + Self.removalWords).contains(where: { ahead.take(keyword: $0) })
    {
      format = try Self.format(&scanner, schemas)
    }
    if format == .captured && !Self.capturedTopics.contains(topic.text) {
      throw SourceError(
        at: start, "\(topic) is not a topic of captured changes",
        hint: topic.text.suggestion(among: Self.capturedTopics))
    }
    if format != .captured, scanner.take(keyword: "typed") { try parseTypeSource(&scanner, schemas) }
    isGuarded = scanner.take(keyword: "guarded")
    if isGuarded && format != .json {
      throw SourceError(at: start, "a guarded topic must have the format json")
    }
    if isGuarded, let typeHeader, Self.resultHeaders.contains(typeHeader) {
      throw SourceError(
        at: start, "only the guard writes the header \(typeHeader), so it cannot have the type")
    }
    isExpiring = scanner.take(keyword: "expiring")
    isCompacted = scanner.take(keyword: "compacted")
    try scanner.finish(
      usage:
        "@from TOPIC [FORMAT] [typed by header NAME | typed by field PATH] [guarded] [expiring] [compacted]")
  }

  private static func format(_ scanner: inout DirectiveScanner, _ schemas: EventSchemas) throws(SourceError)
    -> Format
  {
    let start = scanner.skipSpace()
    guard let name = scanner.word()?.lowercased() else {
      throw scanner.error("expected a format", hint: "write a separate @from for each topic")
    }
    guard let format = Format.all.first(where: { $0.text == name }) else {
      throw SourceError(
        at: start, "the format \(name) is not supported", hint: name.suggestion(among: Format.all.map(\.text))
      )
    }
    var ahead = scanner
    guard case .protobuf = format, !ahead.isAtEnd(), !ahead.take(keyword: "typed") else { return format }
    if removalWords.contains(where: { schemas.message($0) == nil && ahead.take(keyword: $0) }) {
      return format
    }
    let position = scanner.skipSpace()
    let message = try scanner.name(of: "a message")
    guard schemas.message(message) != nil else { throw schemas.unknownMessage(message, at: position) }
    return .protobuf(message: message)
  }

  private mutating func parseTypeSource(_ scanner: inout DirectiveScanner, _ schemas: EventSchemas)
    throws(SourceError)
  {
    let usage = "write typed by header NAME, or typed by field PATH"
    guard scanner.take(keyword: "by") else { throw scanner.error("expected by", hint: usage) }
    if scanner.take(keyword: "header") {
      typeHeader = try scanner.name(of: "a header")
      return
    }
    guard scanner.take(keyword: "field") else { throw scanner.error("expected header or field", hint: usage) }
    let start = scanner.skipSpace()
    let path = try scanner.path()
    guard path.root == .value, !path.isRepeated else {
      throw SourceError(at: start, "the type must be a single field of the value", hint: usage)
    }
    if case .protobuf(let name?) = format {
      _ = try schemas.message(name)?.field(path, at: start)
    } else if format != .json {
      throw SourceError(
        at: start, "typed by field needs the format json, or protobuf with the name of a message")
    }
    typeHeader = nil
    typeField = path
  }

  public var isProtobuf: Bool { if case .protobuf = format { true } else { false } }

  /// The arguments that decide on the rows, in a canonical form. They are part of a declaration's fingerprint.
  public var description: String {
    var text = EventSelector.quoted(topic.text) + (format == .json ? "" : " \(format.text)")
    if let typeField { text += " typed by field \(typeField)" }
    if let typeHeader, typeHeader != EventPayloads.typeHeader {
      text += " typed by header \(EventSelector.quoted(typeHeader))"
    }
    return isGuarded ? "\(text) guarded" : text
  }
}

/// The events that a handler applies, and the fields that it takes from them: the arguments of `@on`.
public struct EventSelector: Sendable, CustomStringConvertible {
  public enum Events: Hashable, Sendable {
    case types([String])
    /// Records without a value.
    case tombstones
    /// Events that no other handler names.
    case others
  }

  static let typeBytesMaximum = 255
  static let typesMaximum = 256

  public let events: Events
  /// The topic whose events are selected; nil for all topics of the projection.
  public let topic: TopicName?
  public private(set) var signature: Signature
  /// The steps to the wildcard for whose matches the handler runs; empty if the handler runs once.
  private(set) var repeatedSteps: [EventPath.Step] = []
  /// The fields that are available without being in the signature.
  let builtInFields: [Signature.Field]
  /// The values that the handler reads from `DecidedField.header`.
  private(set) var decidedFields: [DecidedField] = []
  /// The digests of the user's protobuf types that the handler reads. If these change, the same events may give other rows.
  private let digests: [String]

  public init(parsing text: String, inputs: [EventInput], schemas: EventSchemas) throws(SourceError) {
    var scanner = DirectiveScanner(text)
    let start = scanner.skipSpace()
    events =
      scanner.take("*") ? .others : scanner.take(keyword: "null") ? .tombstones : .types(try scanner.types())
    var inputs = inputs
    if scanner.take(keyword: "from") {
      let position = scanner.skipSpace()
      let name = try scanner.topic()
      guard let input = inputs.first(where: { $0.topic == name }) else {
        throw SourceError(
          at: position, "no @from names the topic \(name)",
          hint: name.text.suggestion(among: inputs.map(\.topic.text)))
      }
      topic = name
      inputs = [input]
    } else {
      topic = nil
    }
    let scope = try FieldScope(events, of: inputs, schemas, at: start)
    var roots: [(root: EventPath.Root, offset: Int)] = []
    let signature = try scanner.signature { path, written, offset throws(SourceError) in
      if path.isSetByGuard && inputs.contains(where: \.isGuarded) {
        throw SourceError(
          at: offset, "a new event does not have \(path) yet, so a replay would differ from the guard",
          hint: "use the values of @decide as parameters")
      }
      if path.isOfCaller && !inputs.contains(where: \.isGuarded) {
        throw SourceError(at: offset, "only a guard knows the caller", hint: "add `guarded` to @from")
      }
      if ![.value, .header, .decided(.unknown), .claims].contains(path.root) {
        roots.append((path.root, offset))
      }
      return try scope.type(of: path, written: written, at: offset)
    }
    try scanner.finish(usage: "@on TYPE, ... [from TOPIC] (PATH TYPE, ...)")
    var builtIn = scope.builtInFields(wildcards: signature.repeatedSteps.filter(\.isWildcard))
    if inputs.contains(where: \.isGuarded) {
      // The field is required, because NULL would pass every check that compares it.
      builtIn.append(.caller)
    }
    for (root, offset) in roots where !builtIn.contains(where: { $0.path.root == root }) {
      throw SourceError(
        at: offset, "the signature has no wildcard for \(root.text)",
        hint: "[*] provides _index, and .* provides _index and _name")
    }
    self.signature = signature
    repeatedSteps = signature.repeatedSteps
    builtInFields = builtIn.filter { field in !signature.fields.contains { $0.name == field.name } }
    let readsAnyMessage = scope.events == .others && scope.formats.contains(.protobuf(message: nil))
    digests = readsAnyMessage ? schemas.digests : scope.messages.compactMap(\.digest)
  }

  /// Selects the value of every event.
  init(wholeValueAs type: FieldType) {
    var signature = Signature()
    signature.fields = [Signature.Field(path: EventPath(), type: type, name: EventPath.Root.value.text)]
    events = .others
    topic = nil
    self.signature = signature
    builtInFields = []
    digests = []
  }

  /// The parameters that the handler's statements may use.
  public var parameters: [Relation.Column] { signature.columns + builtInFields.map(\.column) }

  /// The names of the parameters that have the event's key as it is.
  public var keyParameters: [String] {
    (signature.fields + builtInFields).filter {
      $0.path.description == EventPath.Root.key.text && $0.type == .text
    }.map(\.name)
  }

  /// The fields that come from the caller's token, as far as the signature lists them or some statements use them.
  public func callerFields(usedBy statements: [CheckedStatement]) -> [Signature.Field] {
    let used = Set(statements.flatMap(\.parameters).map(\.name))
    return (signature.fields + builtInFields.filter { used.contains($0.name) }).filter(\.path.isOfCaller)
  }

  /// Returns the selector with which a replay runs the handler as often as the guard has run it.
  ///
  /// - Parameter skipped: the names of the fields that only the guard needs.
  public func replayed(skipping skipped: Set<String>, reading decided: [DecidedField]) -> EventSelector {
    var selector = self
    selector.signature.fields.removeAll { skipped.contains($0.name) }
    selector.decidedFields = decided
    return selector
  }

  /// A selector of the same events that takes nothing from them.
  public var withoutFields: EventSelector {
    var selector = self
    selector.signature = Signature()
    selector.repeatedSteps = []
    return selector
  }

  /// True if some event runs the handlers of both selectors, which read the same topic.
  public func overlaps(_ other: EventSelector) -> Bool {
    guard case .types(let own) = events, case .types(let others) = other.events else {
      return events == other.events
    }
    return others.contains(where: own.contains)
  }

  /// True if this selector takes every event that another selector of the same topic takes.
  public func covers(_ other: EventSelector) -> Bool {
    guard case .types(let own) = events, case .types(let others) = other.events else {
      return events == other.events
    }
    return others.allSatisfy(own.contains)
  }

  /// The fields in a canonical form, for fingerprints.
  public var fieldsDescription: String {
    var parts = [signature.description]
    if repeatedSteps != signature.repeatedSteps { parts.append("for \(EventPath(steps: repeatedSteps))") }
    parts += decidedFields.map { "decided \($0)" }.sorted()
    return parts.joined(separator: " ")
  }

  /// The selector in a canonical form, for fingerprints.
  public var description: String {
    let names =
      switch events {
      case .types(let types): types.map(Self.quoted).joined(separator: ", ")
      case .tombstones: "null"
      case .others: "*"
      }
    let source = topic.map { " from \(Self.quoted($0.text))" } ?? ""
    return (["\(names)\(source) \(fieldsDescription)"] + digests).joined(separator: " ")
  }

  /// Parses the arguments of `@ignore`.
  public static func types(parsing text: String) throws(SourceError) -> [String] {
    var scanner = DirectiveScanner(text)
    let types = try scanner.types()
    try scanner.finish(usage: "@ignore TYPE, ...")
    return types
  }

  /// An event type as it is written in a directive.
  public static func quoted(_ type: String) -> String {
    type.isPlainName(allowing: ".-") && type.lowercased() != "null" ? type : type.quoted()
  }
}

/// The fields that a handler's events can have, as far as the formats of its topics determine them.
private struct FieldScope {
  let events: EventSelector.Events
  let formats: Set<EventInput.Format>
  private(set) var messages: [EventMessage] = []

  init(_ events: EventSelector.Events, of inputs: [EventInput], _ schemas: EventSchemas, at offset: Int)
    throws(SourceError)
  {
    self.events = events
    formats = Set(inputs.map(\.format))
    if events == .tombstones { return }
    for case .protobuf(let name?) in inputs.map(\.format) {
      if let message = schemas.message(name) { messages.append(message) }
    }
    guard case .types(let types) = events, formats.contains(.protobuf(message: nil)) else { return }
    for type in types {
      if let message = schemas.message(type) {
        messages.append(message)
      } else if formats.count == 1 {
        throw schemas.unknownMessage(type, at: offset)
      }
    }
  }

  /// Validates a path, and returns its type if that is known.
  func type(of path: EventPath, written: FieldType?, at offset: Int) throws(SourceError) -> FieldType? {
    guard path.root == .value else {
      return path.root != .header && !path.steps.isEmpty ? nil : type(of: path.root)
    }
    if events == .tombstones {
      throw SourceError(
        at: offset, "a tombstone has no value",
        hint: "write _key text as NAME, or _key.MEMBER text if the key is a JSON object")
    }
    if path.steps.isEmpty { return type(of: .value) }
    guard formats.isEmpty || formats.contains(where: \.hasFields) else {
      throw SourceError(
        at: offset, "events in the formats text and bytes have no members", hint: "use :_value")
    }
    var types: Set<FieldType?> = []
    for message in messages { types.insert(try message.field(path, at: offset)?.type) }
    guard types.count <= 1 || written != nil else {
      throw SourceError(
        at: offset, "\(path) has different types in these messages",
        hint: "write its type, or a separate @on for each")
    }
    return types.first ?? nil
  }

  private func type(of root: EventPath.Root) -> FieldType {
    switch root {
    case .value: formats.contains(.bytes) ? .blob : formats.contains(.text) ? .text : .json
    case .decided: .json
    case .time: .timestamptz
    case .partition, .offset, .index: .integer
    case .key, .header, .type, .topic, .id, .name, .caller, .claims: .text
    }
  }

  func builtInFields(wildcards: [EventPath.Step]) -> [Signature.Field] {
    var roots: [EventPath.Root] = [.time, .type, .topic, .partition, .offset, .key, .id]
    if events != .tombstones { roots.append(.value) }
    for (distance, step) in wildcards.reversed().enumerated() {
      roots.append(.index(distance: distance))
      if step == .eachMember { roots.append(.name(distance: distance)) }
    }
    let mayLackType = events == .tombstones || events == .others
    return roots.map { root in
      Signature.Field(
        path: EventPath(root: root), type: type(of: root), name: root.text,
        isOptional: root == .key || root == .type && mayLackType)
    }
  }
}

extension DirectiveScanner {
  fileprivate mutating func topic() throws(SourceError) -> TopicName {
    let start = skipSpace()
    let name = try name(of: "a topic")
    do { return try TopicName(name) } catch { throw SourceError(at: start, "\(error)") }
  }

  fileprivate mutating func types() throws(SourceError) -> [String] {
    var types: [String] = []
    repeat {
      let start = skipSpace()
      if take(keyword: "null") || take("*") {
        throw SourceError(
          at: start, "null and * cannot be in a list of types", hint: "write a separate @on null or @on *")
      }
      if take("(") {
        throw SourceError(
          at: start, "expected the name of an event type",
          hint: "@on * takes events of any type, and those without one")
      }
      let type = try name(of: "an event type")
      guard (1...EventSelector.typeBytesMaximum).contains(type.utf8.count) else {
        throw SourceError(
          at: start, "the name of an event type has 1 to \(EventSelector.typeBytesMaximum) bytes")
      }
      guard types.count < EventSelector.typesMaximum else {
        throw SourceError(at: start, "a directive names at most \(EventSelector.typesMaximum) types")
      }
      if types.contains(type) { throw SourceError(at: start, "the type \(type) is named twice") }
      types.append(type)
    } while take(",")
    return types
  }
}

import CommandLine
public import Core
public import Database
public import EventFields
public import EventLog
public import Projections
public import Publishing

/// A checked declaration of a projection: its tables, and the statements that each event runs on them.
///
/// It is a function of its name, its text and the protobuf schemas, so every node and every replay gets the same one.
/// `docs/reference/declarations.md` describes the text.
public struct Declaration: Sendable {
  /// A table or an index.
  public struct Definition: Hashable, Sendable {
    public let name: String
    public internal(set) var create: DialectSQL
    /// False for an index that cannot reject an event, because it is not unique and limits no length.
    package let affectsRows: Bool
    let fingerprint: String
  }

  /// A statement of a handler, in the form that runs while the guard decides.
  public struct GuardStep: Sendable {
    public enum Kind: Sendable {
      case write
      case requirement(name: String)
      case decision([DecidedField])
    }

    public let kind: Kind
    public let statement: CheckedStatement
    let source: SourceFile.Statement
  }

  /// An `@on` directive with its statements.
  public struct Handler: Sendable {
    public let selector: EventSelector
    /// The selector of a replay. It lacks the fields that only the guard needs, and reads the decided values instead.
    public let replaySelector: EventSelector
    /// The statements of a replay.
    public let statements: [CheckedStatement]
    /// All statements, requirements and decisions in the order of the file; empty unless the topic is guarded.
    public let guardSteps: [GuardStep]
    public let line: Int
    /// The directive and the statements of a replay.
    let source: SourceFile.Section
    /// Covers what a replay does, except for the list of event types.
    let fingerprint: String

    /// The events as the directive names them, for metrics and messages.
    public var label: String { selector.label }

    /// The fields that the guard takes from the caller's token.
    public var callerFields: [Signature.Field] { selector.callerFields(usedBy: guardSteps.map(\.statement)) }
    /// The fields from the caller's token that a replay reads, and that the event therefore has to keep.
    public var storedCallerFields: [Signature.Field] { replaySelector.callerFields(usedBy: statements) }

    /// The word `on`, or `timer` or `call` for a check that such a directive implies.
    public var directive: String { source.directive?.name ?? "" }
    var isWritten: Bool { directive == "on" }

    public var decidedFields: [DecidedField] {
      guardSteps.flatMap { step -> [DecidedField] in
        if case .decision(let fields) = step.kind { fields } else { [] }
      }
    }
  }

  /// The treatment of rejected events.
  public struct ErrorPolicy: Hashable, Sendable {
    /// The number of rejected events that are skipped before the projection stops; nil for no limit.
    public var rejectsMaximum: Int64? = 0
    public var deadLetters: TopicName?
  }

  public static let bytesMaximum = 256 << 10
  static let inputsMaximum = 64
  static let tablesMaximum = 64
  static let indexesMaximum = 256
  static let viewsMaximum = 64
  static let handlersMaximum = 256
  static let handlerStatementsMaximum = 32
  static let queriesMaximum = 256
  static let dueWorkMaximum = 32

  public let name: ProjectionName
  public let text: String
  public let schemas: EventSchemas
  public internal(set) var inputs: [EventInput] = []
  public internal(set) var tables: [Definition] = []
  public internal(set) var indexes: [Definition] = []
  /// The tables, followed by the views in the order in which they can be created.
  public package(set) var schema = PublishedSchema([])
  /// In the order in which they run.
  public internal(set) var handlers: [Handler] = []
  /// The timers and calls.
  public internal(set) var dueWork: [DueWork] = []
  public internal(set) var ignoredTypes: Set<String> = []
  public internal(set) var errorPolicy = ErrorPolicy()
  public internal(set) var isOrderFree = false
  public internal(set) var partitioning: Partitioning?
  /// By table, and by the database's own name for the constraint.
  public internal(set) var constraintNames: [String: [String: String]] = [:]
  public internal(set) var warnings: [Diagnostic] = []
  /// A digest of everything but white space, comments and the case of SQL words.
  public internal(set) var fingerprint = ""

  /// - Parameter samples: recent events of the topics. They only improve hints and add warnings.
  public init(
    name: String, text: String, schemas: EventSchemas = .builtIn, samples: [TopicName: EventSample] = [:]
  ) throws(DeclarationError) {
    let empty = Declaration(empty: try Self.checked(name: name), text: text, schemas: schemas)
    var parser = DeclarationParser(empty, try SourceFile(text, name: name), samples: samples)
    self = try parser.parse()
  }

  private init(empty name: ProjectionName, text: String, schemas: EventSchemas) {
    self.name = name
    self.text = text
    self.schemas = schemas
  }

  public var topics: [TopicName] { inputs.map(\.topic) }
  public var guardedTopic: TopicName? { inputs.first(where: \.isGuarded)?.topic }

  /// The counts of its parts, such as "1 table, 2 event types, 1 query".
  public var summary: String {
    let views = schema.relations.count - tables.count
    let types = Set(handlers.flatMap { $0.selector.types.isEmpty ? [$0.label] : $0.selector.types })
    var parts = [tables.count.counted("table")]
    if views > 0 { parts.append(views.counted("view")) }
    parts.append(types.count.counted("event type"))
    if !schema.queries.isEmpty { parts.append(schema.queries.count.counted("query", "queries")) }
    for (noun, count) in [
      ("timer", dueWork.count { $0.target == nil }), ("call", dueWork.count { $0.target != nil }),
    ]
    where count > 0 {
      parts.append(count.counted(noun))
    }
    return parts.joined(separator: ", ")
  }

  /// Decodes the contents of a file.
  public static func text(of bytes: ByteBuffer, name: String) throws(DeclarationError) -> String {
    if let text = String(validating: bytes) { return text }
    let original = bytes.withReadableBytes { Array($0) }
    let repaired = String(decoding: original, as: UTF8.self)
    let error = SourceError(
      at: Array(zip(original, repaired.utf8).prefix { $0 == $1 }).count, "the file is not valid UTF-8",
      hint: "save it with the encoding UTF-8")
    throw DeclarationError(name, [error], in: repaired)
  }

  /// Returns the valid `@from` directives of a text that may have errors, so that its topics can be sampled before it is checked.
  public static func inputs(in text: String, schemas: EventSchemas) -> [EventInput] {
    let directives = (try? SourceFile(text, name: ""))?.sections.compactMap(\.directive) ?? []
    return directives.filter { $0.name == "from" }.prefix(inputsMaximum).compactMap {
      try? EventInput(parsing: $0.arguments.text, schemas: schemas)
    }
  }

  public static func checked(name: String) throws(DeclarationError) -> ProjectionName {
    func invalid(_ hint: String) -> DeclarationError {
      let message = "\(Quoting.quoted(name.prefix(64))) is not a valid name for a projection"
      return DeclarationError(String(name.prefix(64)), [SourceError(at: 0, message, hint: hint)], in: "")
    }
    guard let checked = ProjectionName(name) else {
      throw invalid(
        "use up to \(ProjectionName.bytesMaximum) lowercase letters, digits and underscores, beginning with a letter"
      )
    }
    // In PostgreSQL, the schemas of other projections' generations have such names.
    let suffix = name.split(separator: "_", omittingEmptySubsequences: false).dropFirst().last ?? ""
    if suffix == "verify" || (!suffix.isEmpty && suffix.allSatisfy(\.isNumber)) {
      throw invalid("names that end in _verify, or in an underscore and a number, are reserved")
    }
    return checked
  }
}

extension EventSelector {
  /// The types that it names; none for `*` and `null`.
  var types: [String] { if case .types(let types) = events { types } else { [] } }

  var label: String {
    switch events {
    case .types(let types): types.map(Self.quoted).joined(separator: ", ")
    case .tombstones: "null"
    case .others: "*"
    }
  }

  func reads(_ candidate: TopicName) -> Bool { topic == nil || topic == candidate }
}

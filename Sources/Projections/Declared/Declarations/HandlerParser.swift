import Core
import Database
import EventFields
import EventLog
import SQLSubset

/// The parser of one `@on` directive, with its statements, requirements and decisions.
struct HandlerParser {
  /// A decided value, with the selector of the handler that decides it.
  struct Decision {
    let field: DecidedField
    let selector: EventSelector
    let line: Int
  }

  private typealias Directive = SourceFile.Directive
  private typealias Statement = SourceFile.Statement

  /// The errors after which the rest of the handler could still be checked.
  private(set) var errors: [SourceError] = []
  /// The fingerprints of all directives and statements, in their order.
  private(set) var steps: [String] = []

  private let directive: Directive
  private let selector: EventSelector
  private let isGuarded: Bool
  private let readsProtobuf: Bool
  private let checker: SQLChecker
  private let samples: [TopicName: EventSample]
  private let brokenRelations: Set<String>
  private let errorsMaximum: Int
  /// The values that have been decided for some events of this handler before the current statement.
  private var decisions: [Decision] = []
  private var replayed: [(checked: CheckedStatement, source: Statement)] = []
  private var guardSteps: [Declaration.GuardStep] = []
  private var isComplete = true

  init(
    _ directive: SourceFile.Directive, in declaration: Declaration, _ checker: SQLChecker,
    samples: [TopicName: EventSample], brokenRelations: Set<String>, errorsMaximum: Int
  ) throws(SourceError) {
    let selector = try directive.arguments.parse { text throws(SourceError) in
      try EventSelector(parsing: text, inputs: declaration.inputs, schemas: declaration.schemas)
    }
    self.directive = directive
    self.selector = selector
    self.isGuarded = declaration.guardedTopic != nil
    self.readsProtobuf = declaration.inputs.contains { $0.isProtobuf && selector.reads($0.topic) }
    self.checker = checker
    self.samples = samples
    self.brokenRelations = brokenRelations
    self.errorsMaximum = errorsMaximum
  }

  /// Returns nil if a statement has an error.
  ///
  /// - Parameters:
  ///   - statements: the statements directly below `@on`.
  ///   - parts: the sections of `@require` and `@decide` that follow.
  ///   - earlier: the decisions of the file so far, to which those of this handler are added.
  mutating func parse(
    _ statements: [SourceFile.Statement], _ parts: ArraySlice<SourceFile.Section>,
    after earlier: inout [Decision]
  ) throws(SourceError) -> Declaration.Handler? {
    guard !statements.isEmpty || !parts.isEmpty else {
      throw directive.error(
        "@on has no statement below it",
        hint: "list types that share statements in one @on, with commas, and types of no interest in @ignore")
    }
    let all = statements + parts.flatMap(\.statements)
    if let excess = all.dropFirst(Declaration.handlerStatementsMaximum).first {
      throw excess.source.error(
        "a handler may have at most \(Declaration.handlerStatementsMaximum) statements")
    }
    decisions = earlier.filter { $0.selector.overlaps(selector) }
    let inherited = decisions.count
    defer { earlier += decisions.dropFirst(inherited) }
    let fields = Set(selector.signature.fields.map(\.name))
    if let clash = decisions.first(where: { fields.contains($0.field.name) }) {
      throw directive.error(
        "\(clash.field.name) is decided in line \(clash.line), so no field can have this name",
        hint: "remove the field from the signature, or rename it with `as`")
    }
    for statement in statements { addWrite(statement) }
    for part in parts {
      guard let directive = part.directive else { continue }
      try add(directive, part.statements.first)
      for statement in part.statements.dropFirst() { addWrite(statement) }
    }
    return isComplete ? handler : nil
  }

  private var handler: Declaration.Handler {
    let needed = Set(replayed.flatMap(\.checked.parameters).map(\.name))
    let used = Set(guardSteps.flatMap(\.statement.parameters).map(\.name))
    let replaySelector =
      replayed.isEmpty
      ? selector.withoutFields
      : selector.replayed(
        skipping: used.subtracting(needed), reading: usableFields.filter { needed.contains($0.name) })
    // Only the description of the whole selector covers the protobuf messages that it reads.
    let fields = readsProtobuf ? replaySelector.description : replaySelector.fieldsDescription
    return Declaration.Handler(
      selector: selector, replaySelector: replaySelector, statements: replayed.map(\.checked),
      guardSteps: guardSteps, line: directive.line,
      source: SourceFile.Section(directive: directive, statements: replayed.map(\.source)),
      fingerprint: digest(of: [fields] + replayed.map(\.source.fingerprint)))
  }

  private var usableFields: [DecidedField] {
    decisions.filter { $0.selector.covers(selector) && $0.field.fits(selector) }.map(\.field)
  }

  private mutating func addWrite(_ statement: Statement) {
    let checker = checker
    let checked = check(statement) { text, parameters throws(SourceError) in
      try checker.write(text, parameters: parameters)
    }
    guard let checked else { return }
    replayed.append((checked, statement))
    guard isGuarded else { return }
    addGuardStep(.write, statement) { text, parameters throws(SourceError) in
      try checker.write(text, parameters: parameters, isForGuard: true)
    }
  }

  private mutating func add(_ part: Directive, _ select: Statement?) throws(SourceError) {
    guard isGuarded else {
      throw part.error("only a guard runs @\(part.name)", hint: "add `guarded` to @from")
    }
    guard let select else { throw part.error("@\(part.name) has no select below it") }
    if part.name == "require" { try addRequirement(part, select) } else { try addDecision(part, select) }
  }

  private mutating func addRequirement(_ part: Directive, _ select: Statement) throws(SourceError) {
    var arguments = ArgumentReader(part, usage: "@require NAME")
    let name = try arguments.word("the name of the requirement")
    guard (1...63).contains(name.text.utf8.count), name.text.utf8.allSatisfy(\.isWordPart) else {
      throw name.error("the name of a requirement consists of up to 63 letters, digits and underscores")
    }
    try arguments.finish()
    steps.append("require \(name.text)")
    let checker = checker
    addGuardStep(.requirement(name: name.text), select) { text, parameters throws(SourceError) in
      try checker.requirement(text, parameters: parameters)
    }
  }

  private mutating func addDecision(_ part: Directive, _ select: Statement) throws(SourceError) {
    let selector = selector
    let checker = checker
    let fields = try part.arguments.parse { text throws(SourceError) in
      try DecidedField.list(parsing: text, in: selector)
    }
    for field in fields {
      if let other = decisions.first(where: { $0.field.name == field.name }) {
        throw part.error("\(field.name) is already decided in line \(other.line)")
      }
      if selector.signature.fields.contains(where: { $0.name == field.name }) {
        throw part.error(
          "\(field.name) is a field of the event, so it cannot be decided",
          hint: "remove the field from the signature, or rename it with `as`")
      }
    }
    steps += fields.map { "decide \($0)" }
    addGuardStep(.decision(fields), select) { text, parameters throws(SourceError) in
      try checker.decision(text, of: fields.map(\.column), parameters: parameters)
    }
    decisions += fields.map { Decision(field: $0, selector: selector, line: part.line) }
  }

  private mutating func addGuardStep(
    _ kind: Declaration.GuardStep.Kind, _ statement: Statement,
    translate: (String, [Relation.Column]) throws(SourceError) -> CheckedStatement
  ) {
    guard let checked = check(statement, translate: translate) else { return }
    guardSteps.append(.init(kind: kind, statement: checked, source: statement))
    steps.append(statement.fingerprint)
  }

  /// Returns nil if the statement has an error.
  private mutating func check(
    _ statement: Statement, translate: (String, [Relation.Column]) throws(SourceError) -> CheckedStatement
  ) -> CheckedStatement? {
    let parameters = selector.parameters + usableFields.map(\.column)
    if errors.count < errorsMaximum, hasValidParameters(statement, among: parameters) {
      do {
        return try statement.source.parse { text throws(SourceError) in try translate(text, parameters) }
      } catch {
        // The error may only be due to a definition whose own error has been recorded.
        if !statement.names(anyOf: brokenRelations) { errors.append(error) }
      }
    }
    isComplete = false
    return nil
  }

  private mutating func hasValidParameters(_ statement: Statement, among parameters: [Relation.Column])
    -> Bool
  {
    if let (path, _) = zip(statement.tokens, statement.tokens.dropFirst()).first(where: {
      $0.kind == .parameter && $1.text == "."
    }) {
      errors.append(
        SourceError(
          at: path.range.lowerBound, "a parameter cannot be a path",
          hint:
            "name the field in the signature, as in (customer.name text as customer), and write :customer"))
      return false
    }
    let unknown = statement.parameters(notIn: parameters)
    let found = unknown.map {
      $0.error(":\($0.text) is not in the signature of \(selector.label)", hint: hint(forUnknown: $0.text))
    }
    errors += found
    return found.isEmpty
  }

  private func hint(forUnknown name: String) -> String {
    if name == "_caller" { return "only a guard knows the caller: add `guarded` to @from" }
    guard let decision = decisions.first(where: { $0.field.name == name }) else {
      return selector.hint(forUnknown: name, samples)
    }
    let condition =
      decision.selector.covers(selector)
      ? "for each match of a wildcard that this handler lacks" : "for only some types of this handler"
    return "line \(decision.line) decides \(name) \(condition)"
  }
}

extension SourceFile.Section {
  /// True for a section that continues the handler above it.
  var isGuardPart: Bool { directive?.name == "require" || directive?.name == "decide" }
}

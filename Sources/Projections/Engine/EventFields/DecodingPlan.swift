import Core
import Database
import EventLog
import Protobuf

/// The handlers of a projection, compiled for `EventDecoder`.
///
/// The parts refer to each other by ranges of flat arrays, and to names by pointers into `constants`. They hold no references, so
/// the decoder reads them without reference counting.
struct DecodingPlan {
  struct Input {
    enum Encoding { case json, protobuf, captured, opaque }

    var encoding: Encoding
    var topic: UnsafeRawBufferPointer
    var typeHeader: UnsafeRawBufferPointer?
    /// The steps to the field with the type.
    var typeField: Range<Int>?
    /// The message of all events of the topic.
    var message: Int?
    /// The routes of the types that the declaration names.
    var routes = 0..<0
    var others = Route()
    var tombstones = Route()
  }

  /// The handlers of an event type in one topic.
  struct Route {
    var type = UnsafeRawBufferPointer.empty
    var handlers = 0..<0
    var message: Int?
    var readsValue = false
    var readsKey = false
  }

  struct Handler {
    /// The handler's position in the declaration file.
    var number: Int
    var levels: Range<Int>
    var parameterCount: Int
  }

  /// The fields that have the same number of wildcards, and the steps to the next wildcard.
  struct Level {
    var fields: Range<Int>
    var steps = 0..<0
    var container = RawValue.Kind.missing
    var containerPath = UnsafeRawBufferPointer.empty
    /// False if no field inside the container is required, so that the container is optional too.
    var isRequired = false
  }

  struct Field {
    var root: EventPath.Root
    /// The steps after the last wildcard.
    var steps: Range<Int>
    var type: FieldType
    /// The value of an absent field; nil if the field is required.
    var fallback: FieldValue?
    /// The index of the field's SQL parameter; nil for a field that no statement uses, which is only
    /// validated.
    var parameter: Int?
    var path: UnsafeRawBufferPointer
  }

  enum Step {
    case member(UnsafeRawBufferPointer)
    case element(Int)
  }

  private(set) var inputs: [Input] = []
  private(set) var routes: [Route] = []
  /// The type of each route.
  private(set) var typeNames: [String] = []
  private(set) var handlers: [Handler] = []
  private(set) var levels: [Level] = []
  private(set) var fields: [Field] = []
  private(set) var steps: [Step] = []
  private(set) var messages: [EventMessage] = []
  private var constants: [ByteBuffer] = []

  private struct Variant: Hashable {
    let handler: Int
    let message: String?
  }

  private let declared: [EventDecoder.Handler]
  /// The compiled handlers. A handler is compiled once for each protobuf message, whose defaults differ, and
  /// once for all other events.
  private var variants: [Variant: Handler] = [:]

  init(
    _ inputs: [EventInput], _ handlers: [EventDecoder.Handler], ignoring ignored: Set<String>,
    _ schemas: EventSchemas
  ) {
    declared = handlers
    for input in inputs { add(input, ignoring: ignored, schemas) }
  }

  private mutating func add(_ source: EventInput, ignoring ignored: Set<String>, _ schemas: EventSchemas) {
    var input = Input(encoding: .json, topic: constant(source.topic.text))
    input.typeHeader = source.typeHeader.map { constant($0) }
    input.typeField = source.typeField.map { add($0.steps[...]) }
    switch source.format {
    case .json: break
    case .captured: input.encoding = .captured
    case .text, .bytes: input.encoding = .opaque
    case .protobuf(let name):
      input.encoding = .protobuf
      input.message = add(name.flatMap(schemas.message))
    }
    var byType = Dictionary(uniqueKeysWithValues: ignored.map { ($0, [Int]()) })
    var others = [Int]()
    var tombstones = [Int]()
    for (number, handler) in declared.enumerated()
    where handler.selector.topic ?? source.topic == source.topic {
      switch handler.selector.events {
      case .types(let types): for type in types { byType[type, default: []].append(number) }
      case .others: others.append(number)
      case .tombstones: tombstones.append(number)
      }
    }
    input.others = route(others, message: input.message)
    input.tombstones = route(tombstones, message: nil)
    input.routes = routes.count..<routes.count + byType.count
    for (type, numbers) in byType {
      var route = route(
        numbers, message: input.message ?? add(source.isProtobuf ? schemas.message(type) : nil))
      route.type = constant(type)
      routes.append(route)
      typeNames.append(type)
    }
    inputs.append(input)
  }

  private mutating func route(_ numbers: [Int], message index: Int?) -> Route {
    var route = Route(handlers: handlers.count..<handlers.count + numbers.count, message: index)
    let message = index.map { messages[$0] }
    for number in numbers {
      let variant = Variant(handler: number, message: message?.type.fullName)
      let handler = variants[variant] ?? compile(number, for: message)
      variants[variant] = handler
      handlers.append(handler)
      for field in levels[handler.levels].flatMap({ fields[$0.fields] }) {
        if field.root == .value { route.readsValue = true }
        if field.root == .key && !field.steps.isEmpty { route.readsKey = true }
      }
    }
    return route
  }

  private mutating func compile(_ number: Int, for message: EventMessage?) -> Handler {
    let (selector, parameters) = declared[number]
    let implied = selector.builtInFields + selector.decidedFields.map(\.stored)
    let used = selector.signature.fields + implied.filter { parameters.contains($0.name) }
    precondition(
      used.count { parameters.contains($0.name) } == parameters.count, "a parameter is unknown or repeated")
    let repeated = selector.repeatedSteps
    let wildcards = repeated.indices.filter { repeated[$0].isWildcard }
    func depth(of field: Signature.Field) -> Int {
      switch field.path.root {
      case .index(let distance), .name(let distance): wildcards.count - distance
      case .decided(.list), .decided(.unknown): wildcards.count
      default: field.path.steps.count(where: \.isWildcard)
      }
    }
    let first = levels.count
    for index in 0...wildcards.count {
      let own = used.filter { depth(of: $0) == index }
      var level = Level(fields: fields.count..<fields.count + own.count)
      for var field in own {
        // Without a wildcard, no element of a list belongs to the run.
        if field.path.root == .decided(.unknown) && wildcards.isEmpty { field.path.root = .decided(.single) }
        add(field, as: parameters.firstIndex(of: field.name), of: message)
      }
      if index < wildcards.count {
        let end = wildcards[index]
        level.steps = add(repeated[(index == 0 ? 0 : wildcards[index - 1] + 1)..<end])
        level.container = repeated[end] == .eachMember ? .object : .array
        level.containerPath = constant(EventPath(steps: Array(repeated[..<end])).description)
        level.isRequired =
          message == nil && used.contains { $0.path.root == .value && depth(of: $0) > index && $0.isRequired }
      }
      levels.append(level)
    }
    return Handler(number: number, levels: first..<levels.count, parameterCount: parameters.count)
  }

  private mutating func add(_ field: Signature.Field, as parameter: Int?, of message: EventMessage?) {
    var fallback = field.isOptional ? .null : field.defaultValue
    // The selector has validated the path. If protobuf's default does not have the field's type, the field stays required.
    if fallback == nil, field.path.root == .value, let zero = try? message?.field(field.path, at: 0)?.zero {
      fallback = try? field.type.value(of: zero)
    }
    var path = field.path.description
    if case .decided = field.path.root { path = "the decided value \(field.path.defaultName)" }
    let stored = field.path.stored
    fields.append(
      Field(
        root: stored.root, steps: add(stored.steps.dropFirst(stored.repeatedSteps.count)),
        type: field.type,
        fallback: fallback.map { constant($0) }, parameter: parameter, path: constant(path))
    )
  }

  private mutating func add(_ path: ArraySlice<EventPath.Step>) -> Range<Int> {
    for step in path {
      switch step {
      case .member(let name): steps.append(.member(constant(name)))
      case .element(let index): steps.append(.element(index))
      case .eachMember, .eachElement: preconditionFailure("wildcards separate levels")
      }
    }
    return steps.count - path.count..<steps.count
  }

  private mutating func add(_ message: EventMessage?) -> Int? {
    guard let message else { return nil }
    messages.append(message)
    return messages.count - 1
  }

  private mutating func constant(_ value: SQLValue) -> FieldValue {
    switch value {
    case .null: .null
    case .integer(let number): .integer(number)
    case .real(let number): .real(number)
    case .text(let text): .text(constant(text))
    case .bytes(let bytes): .blob(constant(bytes))
    }
  }

  private mutating func constant(_ text: String) -> UnsafeRawBufferPointer { constant(ByteBuffer(text)) }

  private mutating func constant(_ bytes: ByteBuffer) -> UnsafeRawBufferPointer {
    constants.append(bytes)
    return bytes.unsafeBytes
  }
}

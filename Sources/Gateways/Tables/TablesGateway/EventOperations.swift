import Database
import EventFields
import EventLog
import HTTP
import HTTPServer
import Publishing

/// The routes for events in a projection's OpenAPI document.
extension PublishedSchema {
  var appendOperation: Operation {
    var operation = Operation("append", summary: "Append events, all or none.")
      .parameter(
        "Idempotency-Key", in: .header, .string(), "A retry with the same key appends nothing, for 24 hours.")
    if inputs.count > 1 {
      operation = operation.parameter("topic", in: .query, .oneOf(inputs.map(\.topic.text)), isRequired: true)
    }
    var members: [OpenAPISchema.Property] = [
      .required("key", .string()),
      .required("value", .anyOf(inputs.filter { $0.format == .json }.flatMap(values))),
    ]
    if inputs.contains(where: \.isGuarded) {
      members.append(
        .optional("version", .integer(minimum: 0), "The number of events that the key must have had."))
    }
    if inputs.contains(where: { $0.typeHeader != nil }) { members.append(.optional("type", .string())) }
    var results: [OpenAPISchema.Property] = [
      .required("versions", .array(of: .integer())), .required("position", .array(of: .string())),
      .required("repeated", .boolean()),
    ]
    if let decided { results.append(.optional("decided", .array(of: decided), "The values of each event.")) }
    let appended = OpenAPISchema.object(results)
    return operation.accepts(.json(.array(of: .named("NewEvent", .object(members)))))
      .responds(200, "The events are durable.", .json(.named("Appended", appended)))
      .responds(409, "A key has another version.", .json(.failure))
      .responds(410, "The events were appended earlier, and have been erased.", .json(.failure))
      .responds(413, "The events are too large.", .json(.failure))
      .responds(507, "The topic has no disk space left.", .json(.failure))
  }

  var historyOperation: Operation {
    var members: [OpenAPISchema.Property] = [
      .required("version", .integer()), .required("offset", .integer()),
      .required("time", .string(format: "date-time")),
      .required("caller", .string().nullable), .required("type", .string().nullable),
      .required("value", .any),
    ]
    if let decided { members.append(.optional("decided", decided)) }
    let event = OpenAPISchema.object(members)
    let page = OpenAPISchema.object([
      .required("version", .integer()), .required("events", .array(of: .named("StoredEvent", event))),
      .required("next", .string().nullable), .required("state", .condition),
      .required("position", .array(of: .string())),
    ])
    return Operation("history", summary: "List the events of one key.")
      .path("key", "The key of the events.", .string())
      .parameter("_limit", in: .query, .integer(minimum: 1))
      .parameter("_cursor", in: .query, .string(), "The version after which the page begins.")
      .parameter("_after", in: .query, .string(), "A position that the tables must have reached.")
      .responds(200, "The events, oldest first.", .json(.named("History", page)))
  }

  /// The decided values of an event of any type; nil if no handler decides.
  private var decided: OpenAPISchema? {
    if decidedFields.isEmpty { return nil }
    let members = Dictionary(grouping: decidedFields, by: \.name).sorted { $0.key < $1.key }.map {
      name, fields -> OpenAPISchema.Property in
      let field = fields[0]
      guard fields.allSatisfy({ $0.column == field.column && $0.isRepeated == field.isRepeated }) else {
        return .optional(name, .any)
      }
      let type = OpenAPISchema.value(field.column.type)
      let value = field.column.isNullable ? type.nullable : type
      return .optional(name, field.isRepeated ? .array(of: value) : value)
    }
    return .named("Decided", .object(members))
  }

  /// The values of a topic's events, one for each type.
  private func values(of input: EventInput) -> [OpenAPISchema] {
    var types: [String: [ValuePart]] = [:]
    var others: [OpenAPISchema] = []
    for selector in selectors where selector.topic ?? input.topic == input.topic {
      let parts = selector.signature.fields.compactMap {
        ValuePart(
          $0.path, $0.type == .date ? .string(format: "date") : .value($0.type.columnType),
          isRequired: $0.isRequired)
      }
      switch selector.events {
      case .types(let names): for name in names { types[name, default: []] += parts }
      case .others: others.append(ValuePart.schema(of: parts))
      case .tombstones: others.append(.any)
      }
    }
    let typed = types.sorted { $0.key < $1.key }.map { name, parts in
      let tag = input.typeField.flatMap { ValuePart($0, .oneOf([name]), isRequired: true) }
      return ValuePart.schema(of: [tag].compactMap { $0 } + parts).titled(
        inputs.count > 1 ? "\(input.topic) \(name)" : name)
    }
    return typed.isEmpty && others.isEmpty ? [.any] : typed + others
  }
}

/// A field somewhere in the value of an event.
private struct ValuePart {
  var steps: ArraySlice<EventPath.Step>
  let type: OpenAPISchema
  let isRequired: Bool

  init?(_ path: EventPath, _ type: OpenAPISchema, isRequired: Bool) {
    guard let steps = path.stepsInValue else { return nil }
    self.steps = steps[...]
    self.type = type
    self.isRequired = isRequired
  }

  static func schema(of parts: [ValuePart]) -> OpenAPISchema {
    var inner: [EventPath.Step: [ValuePart]] = [:]
    for var part in parts {
      if let step = part.steps.popFirst() { inner[step, default: []].append(part) }
    }
    if inner.isEmpty { return parts.first?.type ?? .object([]) }
    if let elements = inner[.eachElement] { return .array(of: schema(of: elements)) }
    if let members = inner[.eachMember] { return .dictionary(of: schema(of: members)) }
    var members: [String: [ValuePart]] = [:]
    for case (.member(let name), let parts) in inner { members[name] = parts }
    if members.isEmpty { return .array(of: .any) }
    return .object(
      members.sorted { $0.key < $1.key }.map { name, parts in
        parts.contains(where: \.isRequired)
          ? .required(name, schema(of: parts)) : .optional(name, schema(of: parts))
      })
  }
}

import Core
import Database
public import EventLog
import JSON

/// A summary of the types and fields in some events of a topic. It is used to write a first declaration, and
/// hints.
public struct EventSample: Sendable {
  public struct EventType: Sendable {
    public let name: String?
    public let count: Int
    public let fields: [Field]
  }

  public struct Field: Sendable {
    /// A field that accepts all sampled values. Its name is unique within the event type.
    public var field: Signature.Field
    /// The number of events that have the field.
    public let count: Int
    /// True if every event has the field, each with a different value.
    public let isUnique: Bool
    /// True if the field equals the record's key in every event.
    public let isRecordKey: Bool
  }

  private static let typeFields = ["type", "event_type", "eventType", "event", "@type", "_type"]
  private static let typeHeaders = ["type", "event_type", "eventType", "event-type", "__TypeId__"]

  /// The event types in the order of their first occurrence.
  public private(set) var types: [EventType] = []
  public private(set) var tombstones = 0
  public private(set) var unreadable = 0

  public init(_ records: [Record], of input: EventInput, schemas: EventSchemas) {
    let everything = EventSelector(
      wholeValueAs: input.format.hasFields ? .json : input.format == .text ? .text : .blob)
    var decoder = EventDecoder(
      inputs: [input], handlers: [(everything, ["_value"])], ignoring: [], schemas: schemas)
    var shapes: [(name: String?, shape: Shape)] = []
    tombstones = records.count { $0.value == nil }
    for record in records {
      do {
        var runs = HandlerRuns()
        let stored = StoredRecord(offset: 0, timestamp: 0, record: record)
        guard try decoder.decode(stored, input: 0, partition: 0, into: &runs) == .handled else { continue }
        var value = JSONValue.null
        if input.format.hasFields, case .text(let text) = runs.values[0] {
          value = try JSONValue(parsing: text, duplicateKeys: .keepEvery)
        }
        let name = decoder.type
        let index = shapes.firstIndex { $0.name == name } ?? shapes.count
        if index == shapes.count { shapes.append((name, Shape())) }
        shapes[index].shape.add(value, key: record.key.flatMap { String(validating: $0) })
      } catch {
        unreadable += 1
      }
    }
    let typeField = input.format == .captured ? EventPath(steps: [.member("type")]) : input.typeField
    types = shapes.map { name, shape in
      var message: EventMessage?
      if case .protobuf(let fixed) = input.format { message = (fixed ?? name).flatMap(schemas.message) }
      var whole = Field(
        field: everything.signature.fields[0], count: shape.events, isUnique: false, isRecordKey: false)
      whole.field.name = "value"
      let fields =
        input.format.hasFields
        ? shape.fields(of: message).filter { $0.field.path != typeField } : [whole]
      return EventType(name: name, count: shape.events, fields: fields)
    }
  }

  /// Guesses the format of a topic, and the place of its events' types, by what most records have.
  public static func guessInput(_ topic: TopicName, from records: [Record], schemas: EventSchemas)
    -> EventInput
  {
    var input = EventInput(topic)
    let events = records.filter { $0.value != nil }
    let values = events.compactMap(\.value)
    func isMost(_ count: Int) -> Bool { 2 * count >= events.count }
    func headers(_ name: String) -> [String] {
      events.compactMap {
        $0.headers.last { $0.key.hasSameBytes(as: name) }?.value.flatMap { String(validating: $0) }
      }
      .filter { !CombiningMarks.exceedLimit(in: $0) }
    }
    let header = ([EventPayloads.typeHeader] + typeHeaders).first { isMost(headers($0).count) }
    input.typeHeader = header ?? EventPayloads.typeHeader
    let types = header.map(headers) ?? []
    let documents = values.compactMap { value in
      value.withReadableBytes { bytes -> JSONValue? in
        let json = RegistryPrefix(of: bytes)?.payload ?? bytes
        return try? JSONValue(parsing: RawSpan(_unsafeBytes: json), duplicateKeys: .keepEvery)
      }
    }
    if EventInput.capturedTopics.contains(topic.text) {
      input.format = .captured
    } else if isMost(documents.count) {
      let isTyped =
        header != nil || headers("content-type").contains { $0.hasPrefix("application/cloudevents") }
      if !isTyped,
        let name = typeFields.first(where: { name in isMost(documents.count { $0[name]?.string != nil }) })
      {
        input.typeHeader = nil
        input.typeField = EventPath(steps: [.member(name)])
      }
    } else if isMost(types.count { schemas.message($0) != nil }) {
      input.format = .protobuf(message: nil)
    } else {
      input.format = values.allSatisfy { $0.withReadableBytes { $0.isUTF8 && !$0.hasZero } } ? .text : .bytes
    }
    return input
  }
}

/// Statistics of the values at each path of one event type.
private struct Shape {
  private struct Statistics {
    /// The types that accept all values so far, the most specific first.
    var candidates: [FieldType] = [
      .boolean, .integer, .money, .real, .timestamptz, .date, .text, .json,
    ]
    var hasContainers = false
    /// The number of values, including nulls.
    var occurrences = 0
    var values = 0
    var events: Set<Int> = []
    var hashes: Set<Int> = []
    var keys = 0
  }

  private static let pathsMaximum = 150
  /// The maximum depth of a path. Deeper containers are treated as JSON values.
  private static let depthMaximum = 6

  private(set) var events = 0
  private var paths: [EventPath] = []
  private var statistics: [EventPath: Statistics] = [:]

  mutating func add(_ value: JSONValue, key: String?) {
    events += 1
    add(value, at: [], key: key)
  }

  private mutating func add(_ value: JSONValue, at steps: [EventPath.Step], key: String?) {
    let path = EventPath(steps: steps)
    if statistics[path] == nil {
      guard paths.count < Self.pathsMaximum else { return }
      paths.append(path)
    }
    var seen = statistics.removeValue(forKey: path) ?? Statistics()
    seen.occurrences += 1
    if value.kind != .null {
      seen.values += 1
      seen.events.insert(events)
      seen.candidates.removeAll { !Self.suits($0, value) }
      if value.kind == .array || value.kind == .object { seen.hasContainers = true }
    }
    if !path.isRepeated, let text = value.string ?? value.number?.text {
      seen.hashes.insert(ByteBuffer(text).hashValue)
      if key?.hasSameBytes(as: text) == true { seen.keys += 1 }
    }
    statistics[path] = seen
    guard steps.count < Self.depthMaximum else { return }
    for element in value.array?.prefix(EventDecoder.elementsMaximum) ?? [] {
      add(element, at: steps + [.eachElement], key: nil)
    }
    // A name with control characters cannot be written in a directive.
    for member in value.object?.members ?? []
    where member.key.utf8.count <= 200 && member.key.utf8.allSatisfy({ $0 >= 0x20 }) {
      add(member.value, at: steps + [.member(member.key)], key: key)
    }
  }

  /// Returns true if a type is a good guess for a value. This is stricter than the conversion, because a
  /// string of digits is more often an identifier than a number or a time.
  private static func suits(_ type: FieldType, _ value: JSONValue) -> Bool {
    func converts(_ text: String) -> Bool { (try? type.value(of: text)) != nil }
    return switch (type, value) {
    case (.json, _), (.boolean, .bool), (.text, .bool), (.text, .number): true
    case (.integer, .number(let number)): number.int64 != nil
    case (.numeric, .number(let number)): converts(number.text)
    case (.real, .number(let number)):
      converts(number.text) && (number.int64 != nil || !number.decimal.isIntegerLiteral)
    case (.timestamptz, .string(let text)): text.utf8.contains(UInt8(ascii: ":")) && converts(text)
    case (.date, .string(let text)): JSONNumber(text) == nil && converts(text)
    case (.text, .string(let text)): converts(text)
    default: false
    }
  }

  /// Returns a field for each leaf path.
  func fields(of message: EventMessage?) -> [EventSample.Field] {
    let parents = Set(paths.filter { !$0.steps.isEmpty }.map { EventPath(steps: $0.steps.dropLast()) })
    var names: Set<String> = []
    return paths.compactMap { path in
      guard !parents.contains(path), let seen = statistics[path], !path.steps.isEmpty || !seen.hasContainers
      else { return nil }
      var type = seen.values == 0 ? .text : seen.candidates[0]
      // A path that the message does not have is one of its unknown fields.
      do { type = try message?.field(path, at: 0)?.type ?? type } catch { return nil }
      let stem = Self.name(for: path)
      var name = stem
      var number = 1
      while !names.insert(name).inserted {
        name = "\(stem)_\(number + 1)"
        number = number + 1
      }
      return EventSample.Field(
        field: Signature.Field(path: path, type: type, name: name, isOptional: !isAlwaysPresent(path)),
        count: seen.events.count,
        isUnique: seen.hashes.count == events, isRecordKey: seen.keys == events)
    }
  }

  private func isAlwaysPresent(_ path: EventPath) -> Bool {
    guard let last = path.steps.last else { return true }
    let parent = EventPath(steps: path.steps.dropLast())
    return statistics[path]?.values == statistics[last.isWildcard ? path : parent]?.occurrences
      && isAlwaysPresent(parent)
  }

  /// Derives a parameter name from a path: `customer.firstName` becomes `customer_first_name`, and
  /// `lines[*].sku` becomes `sku`.
  private static func name(for path: EventPath) -> String {
    let inner = EventPath(steps: Array(path.steps.dropFirst(path.repeatedSteps.count))).memberNames
    var text: String = ""
    var previous: Character = "_"
    for character in (inner.isEmpty ? path.memberNames : inner).joined(separator: "_") {
      if character.isUppercase && previous.isLowercase { text += "_" }
      text += character.utf8.allSatisfy(DirectiveScanner.isWordByte) ? character.lowercased() : "_"
      previous = character
    }
    let name = String(text.split(separator: "_").joined(separator: "_").prefix(50))
    return name.isPlainName() ? name : name.isEmpty ? "value" : "value_" + name
  }
}

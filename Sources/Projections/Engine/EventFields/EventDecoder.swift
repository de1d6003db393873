import Core
import Database
public import EventLog

/// A decoder that turns records into runs of handlers. It finds the type of an event, and converts the fields
/// of each matching signature.
///
/// The result depends only on the record, so a replay gets the same values and rejects the same events. The
/// pointers in this type refer to the current record, and are not used after `decode` has returned.
public struct EventDecoder: ~Copyable {
  /// A handler, with the names of the parameters that each of its runs is to have.
  public typealias Handler = (selector: EventSelector, parameters: [String])

  public enum Outcome: Sendable {
    case handled, ignored, unknown
  }

  /// The maximum number of elements that one wildcard may match in one event.
  public static let elementsMaximum = 10_000
  /// The maximum size of all values that are taken from one event.
  static let valueBytesMaximum = 128 << 20

  private struct Current {
    var topic = UnsafeRawBufferPointer.empty
    var partition = 0
    var offset: Int64 = 0
    var time: Int64 = 0
    var key = RawValue.missing
    var type = RawValue.missing
    var route: Int?
    /// The node at which paths begin; nil until the value has been parsed.
    var data: JSONIndex.Node?
    var bytesEnd = 0
    var hasParsedDecided = false
    /// The number of runs that the current handler has had.
    var handlerRuns = 0
  }

  /// The offsets at which decided values do not count. While the topic had no guard, any writer could forge their header.
  public var foreignOffsets: [Range<Int64>] = []

  private let plan: DecodingPlan
  private let schemas: EventSchemas
  private var current = Current()
  private var unnamedType: String?
  private var headers: [(name: UnsafeRawBufferPointer, value: RawValue)] = []
  private var value = JSONIndex(of: "the value")
  private var key = JSONIndex(of: "the key")
  private var decided = JSONIndex(of: "the header \(DecidedField.header)")
  /// The JSON of a protobuf event.
  private var transcoded = ByteBuffer()
  private var formatted = ByteBuffer()
  private var scratch = ByteBuffer()
  /// The parameters of the next run.
  private var parameters: [FieldValues.Cell]
  /// The elements that the current handler has matched at each level.
  private var elementCounts = [Int](repeating: 0, count: EventPath.wildcardsMaximum)

  public init(inputs: [EventInput], handlers: [Handler], ignoring ignored: Set<String>, schemas: EventSchemas)
  {
    plan = DecodingPlan(inputs, handlers, ignoring: ignored, schemas)
    self.schemas = schemas
    parameters = Array(repeating: .null, count: handlers.map(\.parameters.count).max() ?? 0)
  }

  public func isForeign(_ offset: Int64) -> Bool { foreignOffsets.contains { $0.contains(offset) } }

  /// The type of the last record, even if it was rejected; nil for a tombstone, and for an event without a type.
  public var type: String? {
    guard let route = current.route else { return unnamedType }
    return plan.typeNames[route]
  }

  /// Appends the runs for a record, in the order of the handlers. If it throws, the event is rejected and nothing was appended.
  ///
  /// - Parameter input: the index of the record's topic among the inputs.
  public mutating func decode(
    _ record: borrowing RecordView, input: Int, partition: Int, into runs: inout HandlerRuns
  )
    throws(FieldError) -> Outcome
  {
    headers.removeAll(keepingCapacity: true)
    var iterator = record.headers
    while let header = iterator.next() { headers.append((RawValue(header.key).text, RawValue(header.value))) }
    current = Current(
      partition: partition, offset: record.offset, time: record.timestamp, key: RawValue(record.key))
    return try decode(RawValue(record.value), of: plan.inputs[input], into: &runs)
  }

  /// Decodes a record that is not in a batch.
  public mutating func decode(
    _ stored: StoredRecord, input: Int, partition: Int, into runs: inout HandlerRuns
  )
    throws(FieldError) -> Outcome
  {
    let names = stored.record.headers.map { ByteBuffer($0.key) }
    defer { withExtendedLifetime((stored, names)) {} }
    func raw(_ bytes: ByteBuffer?) -> RawValue { bytes.map { RawValue(.bytes, $0.unsafeBytes) } ?? .missing }
    headers = zip(names, stored.record.headers).map { ($0.unsafeBytes, raw($1.value)) }
    current = Current(
      partition: partition, offset: stored.offset, time: stored.timestamp, key: raw(stored.record.key))
    return try decode(raw(stored.record.value), of: plan.inputs[input], into: &runs)
  }

  private mutating func decode(
    _ content: RawValue, of input: DecodingPlan.Input, into runs: inout HandlerRuns
  )
    throws(FieldError) -> Outcome
  {
    unnamedType = nil
    current.topic = input.topic
    current.bytesEnd = runs.byteCount + Self.valueBytesMaximum
    var route = input.tombstones
    if !content.isAbsent {
      try findType(of: content.text, in: input)
      if input.encoding == .captured, try !isCapturedChange() { return .ignored }
      route = if let index = current.route { plan.routes[index] } else { input.others }
    }
    if route.handlers.isEmpty { return current.route == nil ? .unknown : .ignored }
    if current.data == nil && !content.isAbsent && (route.readsValue || input.encoding == .json) {
      try load(content.text, as: input.encoding, message: route.message)
    }
    if route.readsKey {
      if current.key.isAbsent { key.load(.missing) } else { try key.load(json: current.key.text) }
    }
    let before = (runs: runs.runs.count, cells: runs.values.count, bytes: runs.values.bytes.count)
    do {
      for index in route.handlers {
        let handler = plan.handlers[index]
        for depth in 0..<handler.levels.count - 1 { elementCounts[depth] = 0 }
        current.handlerRuns = 0
        try run(handler, depth: 0, at: current.data ?? JSONIndex.missing, position: 0, into: &runs)
      }
    } catch {
      runs.runs.removeSubrange(before.runs...)
      runs.values.cells.removeSubrange(before.cells...)
      runs.values.bytes.truncate(to: before.bytes)
      throw error
    }
    return .handled
  }

  // MARK: Types and formats

  private mutating func findType(of content: UnsafeRawBufferPointer, in input: DecodingPlan.Input)
    throws(FieldError)
  {
    var type = RawValue.missing
    if let steps = input.typeField {
      let data = try load(content, as: input.encoding, message: input.message)
      type = value[try value.follow(steps, of: plan.steps, from: data)]
    } else if let name = input.typeHeader {
      type = header(name)
    }
    if type.isAbsent { type = header(UnsafeRawBufferPointer("ce_type")) }
    if type.isAbsent && input.encoding == .json && isCloudEvent {
      try load(content, as: .json, message: nil)
      type = value[try value.member(UnsafeRawBufferPointer("type"), of: JSONIndex.root)]
    }
    if type.isAbsent || type.text.isEmpty { return }
    current.type = RawValue(.bytes, type.text)
    for index in input.routes where plan.routes[index].type.equals(type.text) {
      current.route = index
      return
    }
    guard type.text.count <= EventSelector.typeBytesMaximum,
      FieldType.text.convert(type, scratch: &scratch) != nil
    else {
      throw FieldError(
        .unreadable, "the type of the event is not text of at most \(EventSelector.typeBytesMaximum) bytes")
    }
    unnamedType = String(decoding: type.text, as: UTF8.self)
  }

  /// The last header of that name, as with Kafka's `lastHeader`.
  private func header(_ name: UnsafeRawBufferPointer) -> RawValue {
    headers.last { $0.name.equals(name) }?.value ?? .missing
  }

  /// True for the structured mode of CloudEvents, in which the value is an envelope.
  private var isCloudEvent: Bool {
    header(UnsafeRawBufferPointer("content-type")).text.starts(
      with: UnsafeRawBufferPointer("application/cloudevents+json"))
  }

  /// Returns false for the capture's own events, and throws for a row change that could not be converted. The
  /// reader of a captured topic has already replaced the changes of tables with JSON.
  private func isCapturedChange() throws(FieldError) -> Bool {
    guard let unnamedType, let name = try? EventTypeName(parsing: unnamedType), name.domain == "varve.canal"
    else { return true }
    guard name.event == "RowChanged" else { return false }
    throw FieldError(.unreadable, "the captured row is damaged, or the topic has no description of its table")
  }

  /// Parses the value, and returns the node at which paths begin.
  @discardableResult
  private mutating func load(
    _ content: UnsafeRawBufferPointer, as encoding: DecodingPlan.Input.Encoding, message index: Int?
  )
    throws(FieldError) -> JSONIndex.Node
  {
    if let data = current.data { return data }
    var data = JSONIndex.root
    switch encoding {
    case .opaque: value.load(RawValue(.bytes, content))
    case .json, .captured:
      try value.load(json: content)
      if isCloudEvent { data = try value.member(UnsafeRawBufferPointer("data"), of: data) }
    case .protobuf:
      let message: EventMessage? =
        if let index { plan.messages[index] } else { type.flatMap(schemas.message) }
      guard let message else {
        throw FieldError(.unreadable, "no descriptor has a protobuf message for the type of the event")
      }
      let prefix = RegistryPrefix(of: content)
      do throws(FieldError) {
        var bytes = content
        if let prefix { bytes = try prefix.protobufMessage() }
        transcoded = try message.json(of: bytes)
      } catch { throw prefix?.explaining(error) ?? error }
      try value.load(json: transcoded.unsafeBytes)
    }
    current.data = data
    return data
  }

  // MARK: Fields

  /// Converts the fields of one level. Then it appends a run, or continues with each match of the next wildcard.
  private mutating func run(
    _ handler: DecodingPlan.Handler, depth: Int, at node: JSONIndex.Node, position: Int,
    into runs: inout HandlerRuns
  ) throws(FieldError) {
    let level = plan.levels[handler.levels.lowerBound + depth]
    for index in level.fields {
      let field = plan.fields[index]
      let converted = try convert(field, at: node, position: position)
      if let parameter = field.parameter { parameters[parameter] = runs.values.store(converted) }
      guard runs.byteCount <= current.bytesEnd else {
        throw FieldError(.limit, "the fields of the event take more than \(Self.valueBytesMaximum >> 20) MiB")
      }
    }
    if depth == handler.levels.count - 1 {
      runs.runs.append(HandlerRuns.Run(handler: handler.number, firstValue: runs.values.count))
      for index in 0..<handler.parameterCount { runs.values.cells.append(parameters[index]) }
      current.handlerRuns += 1
      return
    }
    let children = try matches(of: level, depth: depth, at: node)
    let replaced = level.container == .object ? value.replaced(among: children) : []
    var position = 0
    for child in children where !replaced.contains(child) {
      try run(handler, depth: depth + 1, at: child, position: position, into: &runs)
      position += 1
    }
  }

  private mutating func matches(of level: DecodingPlan.Level, depth: Int, at node: JSONIndex.Node)
    throws(FieldError)
    -> Range<JSONIndex.Node>
  {
    var path: String { String(decoding: level.containerPath, as: UTF8.self) }
    let container = try value.follow(level.steps, of: plan.steps, from: node)
    if value[container].isAbsent {
      if level.isRequired { throw Self.absence(of: value[container], at: level.containerPath) }
      return 0..<0
    }
    guard value[container].kind == level.container else {
      throw FieldError(.type, "\(path) is not an \(level.container)")
    }
    let children = try value.children(of: container)
    elementCounts[depth] += children.count
    guard elementCounts[depth] <= Self.elementsMaximum else {
      throw FieldError(.limit, "\(path) has more than \(Self.elementsMaximum) elements")
    }
    return children
  }

  @inline(__always)
  private mutating func convert(_ field: DecodingPlan.Field, at node: JSONIndex.Node, position: Int)
    throws(FieldError) -> FieldValue
  {
    let raw: RawValue
    switch field.root {
    case .value: raw = value[try value.follow(field.steps, of: plan.steps, from: node)]
    case .key:
      if field.steps.isEmpty { return try convertKey(to: field) }
      raw = key[try key.follow(field.steps, of: plan.steps, from: JSONIndex.root)]
    case .header, .caller, .claims:
      guard case .member(let name) = plan.steps[field.steps.lowerBound] else {
        preconditionFailure("a header has a name")
      }
      raw = header(name)
    case .decided(let shape): raw = try decidedValue(of: field, shape)
    case .type: raw = current.type
    case .topic: raw = RawValue(.bytes, current.topic)
    case .name: raw = RawValue(.bytes, value.name(of: node))
    case .id:
      let id = header(UnsafeRawBufferPointer("ce_id"))
      raw =
        id.isAbsent
        ? format("\(String(decoding: current.topic, as: UTF8.self))-\(current.partition)@\(current.offset)")
        : id
    case .time: return try convert(current.time, to: field)
    case .offset: return try convert(current.offset, to: field)
    case .partition: return try convert(Int64(current.partition), to: field)
    case .index: return try convert(Int64(position), to: field)
    }
    return try convert(raw, to: field)
  }

  private mutating func decidedValue(of field: DecodingPlan.Field, _ shape: EventPath.DecidedShape)
    throws(FieldError)
    -> RawValue
  {
    if !current.hasParsedDecided {
      let stored = isForeign(current.offset) ? .missing : header(UnsafeRawBufferPointer("varve_decided"))
      if stored.isAbsent { decided.load(.missing) } else { try decided.load(json: stored.text) }
      current.hasParsedDecided = true
    }
    var subject: String { String(decoding: field.path, as: UTF8.self) }
    var node = try decided.follow(field.steps, of: plan.steps, from: JSONIndex.root)
    let isList = shape == .list || shape == .unknown && decided[node].kind == .array && field.type != .json
    if isList && !decided[node].isAbsent {
      guard decided[node].kind == .array else {
        throw FieldError(.type, "\(subject) is a single value, but its handler has a wildcard now")
      }
      node = try decided.element(current.handlerRuns, of: node)
    }
    if decided[node].isAbsent && field.fallback == nil {
      throw FieldError(
        .missing, "\(subject) is not in the event; give it a default for events from before the decision")
    }
    return decided[node]
  }

  /// Versions, histories and erasures go by the bytes of a key, so `7.0` must not mean the same as `7`.
  private mutating func convertKey(to field: DecodingPlan.Field) throws(FieldError) -> FieldValue {
    let converted = try convert(current.key, to: field)
    if !current.key.isAbsent, case .integer = field.type, case .integer(let number) = converted,
      !current.key.text.elementsEqual(String(number).utf8)
    {
      throw FieldError(.type, "_key is not written as a plain integer, such as 7")
    }
    return converted
  }

  private mutating func convert(_ number: Int64, to field: DecodingPlan.Field) throws(FieldError)
    -> FieldValue
  {
    if case .integer = field.type { return .integer(number) }
    if case .timestamptz = field.type, ColumnType.times.contains(number) { return .integer(number) }
    return try convert(format(String(number)), to: field)
  }

  private mutating func convert(_ raw: RawValue, to field: DecodingPlan.Field) throws(FieldError)
    -> FieldValue
  {
    if raw.isAbsent {
      guard let fallback = field.fallback else { throw Self.absence(of: raw, at: field.path) }
      return fallback
    }
    guard let converted = field.type.convert(raw, scratch: &scratch) else {
      throw field.type.mismatch(of: raw, at: String(decoding: field.path, as: UTF8.self))
    }
    return converted
  }

  private mutating func format(_ text: String) -> RawValue {
    formatted.clear()
    formatted.append(text)
    return RawValue(.bytes, formatted.unsafeBytes)
  }

  private static func absence(of value: RawValue, at path: UnsafeRawBufferPointer) -> FieldError {
    FieldError(
      .missing, "\(String(decoding: path, as: UTF8.self)) is \(value.kind)",
      hint: "make the field optional, or give it a default")
  }
}

extension JSONIndex {
  @inline(__always)
  fileprivate mutating func follow(_ path: Range<Int>, of steps: [DecodingPlan.Step], from start: Node)
    throws(FieldError) -> Node
  {
    var node = start
    for index in path {
      switch steps[index] {
      case .member(let name): node = try member(name, of: node)
      case .element(let index): node = try element(index, of: node)
      }
    }
    return node
  }
}

extension RawValue {
  fileprivate init(_ bytes: RawSpan?) {
    self = if let bytes { bytes.withUnsafeBytes { RawValue(.bytes, $0) } } else { .missing }
  }
}

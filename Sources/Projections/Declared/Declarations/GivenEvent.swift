import Core
import Database
import EventFields
import EventLog
import JSON
import Protobuf

extension TestFile.Event {
  /// Parses `@given`. An event without a time comes one second after the previous one.
  init(_ directive: SourceFile.Directive, of declaration: Declaration, after earlier: [Self])
    throws(SourceError)
  {
    var arguments = ArgumentReader(
      directive,
      usage: "@given [TIME] [TYPE] [from TOPIC] [key KEY] [header NAME TEXT] {JSON} | null | value TEXT")
    let hasTime = arguments.keyword.first?.isNumber == true && arguments.keyword.contains(":")
    let time = hasTime ? try Self.time(&arguments) : Self.nextTime(after: earlier)
    let hasType = !["", "from", "key", "header", "null", "value"].contains(arguments.keyword)
    let type = hasType ? try arguments.word("an event type") : nil
    let input = try Self.input(&arguments, of: declaration, type: type?.text)
    var record = Record(value: nil, timestamp: time)
    if let type {
      guard let header = input.typeHeader else {
        throw type.error("the events of \(input.topic) have their type in a field", hint: "leave it out here")
      }
      record.headers.append(RecordHeader(key: header, value: ByteBuffer(type.text)))
    }
    if arguments.take("key") { record.key = ByteBuffer(try arguments.word("a key").text) }
    while arguments.take("header") {
      let name = try arguments.word("the name of a header")
      record.headers.append(
        RecordHeader(key: name.text, value: ByteBuffer(try arguments.word("its value").text)))
    }
    record.value = try Self.value(&arguments, in: input.format, type: type?.text, declaration.schemas)
    self.init(.client, record, in: input.topic, at: directive, after: earlier)
  }

  /// Parses `@at`.
  init(at directive: SourceFile.Directive, of declaration: Declaration, after earlier: [Self])
    throws(SourceError)
  {
    var arguments = ArgumentReader(directive, usage: "@at TIME")
    let record = Record(value: nil, timestamp: try Self.time(&arguments))
    try arguments.finish()
    guard !declaration.dueWork.isEmpty else {
      throw directive.error("the declaration has no @timer and no @call", hint: "write the time after @given")
    }
    self.init(.clock, record, in: declaration.topics[0], at: directive, after: earlier)
  }

  /// Parses `@responds`.
  init(response directive: SourceFile.Directive, of declaration: Declaration, after earlier: [Self])
    throws(SourceError)
  {
    var arguments = ArgumentReader(directive, usage: "@responds TYPE [key KEY] STATUS [BODY] | never")
    let type = try arguments.word("the type of a call")
    let calls = declaration.dueWork.filter { $0.target != nil }
    guard let call = calls.first(where: { $0.type == type.text }) else {
      throw type.error(
        "no @call has the type \(type.text)", hint: suggestion(for: type.text, among: calls.map(\.type)))
    }
    var record = Record(value: nil, timestamp: Self.nextTime(after: earlier))
    if arguments.take("key") { record.key = ByteBuffer(try arguments.word("a key").text) }
    var response = DueWork.Response(failure: "the target has not responded in time")
    if arguments.take("never") {
      try arguments.finish()
    } else {
      let word = try arguments.word("a status, or the word never")
      guard let status = Int(word.text), (200...599).contains(status) else {
        throw word.error("the status must be a number from 200 to 599, or the word never")
      }
      response = DueWork.Response(status: status, body: ByteBuffer(arguments.rest.text))
    }
    self.init(.target(call, response), record, in: declaration.topics[0], at: directive, after: earlier)
  }

  private init(
    _ source: Source, _ record: Record, in topic: TopicName, at directive: SourceFile.Directive,
    after earlier: [Self]
  ) {
    let position = earlier.last { $0.topic == topic }.map { $0.record.offset + 1 } ?? 0
    self.init(
      source: source, topic: topic,
      record: StoredRecord(offset: position, timestamp: record.timestamp ?? 0, record: record),
      offset: directive.offset)
  }

  private static func nextTime(after earlier: [Self]) -> Int64 {
    (earlier.last?.record.timestamp ?? 0) + 1000
  }

  private static func time(_ arguments: inout ArgumentReader) throws(SourceError) -> Int64 {
    let word = try arguments.word("a time")
    guard case .integer(let time)? = try? FieldType.timestamptz.value(of: word.text) else {
      throw word.error("the time is not valid", hint: "write it with its zone: 2026-12-23T10:00:00Z")
    }
    return time
  }

  /// Without `from`, the event is in the topic that its handler names, or else in the first.
  private static func input(_ arguments: inout ArgumentReader, of declaration: Declaration, type: String?)
    throws(SourceError)
    -> EventInput
  {
    guard arguments.take("from") else {
      let topic = declaration.handlers.first { $0.selector.types.contains(type ?? "") }?.selector.topic
      return declaration.inputs.first { $0.topic == topic } ?? declaration.inputs[0]
    }
    let name = try arguments.word("the name of a topic")
    guard let input = declaration.inputs.first(where: { $0.topic.text == name.text }) else {
      throw name.error(
        "no @from names the topic \(name.text)",
        hint: suggestion(for: name.text, among: declaration.topics.map(\.text)))
    }
    return input
  }

  private static func value(
    _ arguments: inout ArgumentReader, in format: EventInput.Format, type: String?, _ schemas: EventSchemas
  )
    throws(SourceError) -> ByteBuffer?
  {
    if arguments.take("null") {
      try arguments.finish()
      return nil
    }
    if arguments.take("value") { return ByteBuffer(arguments.rest.text) }
    let value = arguments.rest
    guard arguments.keyword.isEmpty, !value.text.isEmpty else {
      throw arguments.expected("the value of the event")
    }
    guard case .protobuf(let name) = format else { return ByteBuffer(value.text) }
    guard let message = (name ?? type).flatMap(schemas.message) else {
      throw value.error("the event needs a type that names a protobuf message")
    }
    let json: JSONValue
    do { json = try JSONValue(parsing: value.text) } catch { throw value.error("\(error)") }
    return try MessageEncoder(types: message.types, source: value).encode(json, as: message.type)
  }
}

/// An encoder of the protobuf events of tests, which are written in JSON.
private struct MessageEncoder {
  let types: ProtobufDescriptors
  let source: SourceFile.Fragment

  func encode(_ json: JSONValue, as message: ProtobufMessageDescription) throws(SourceError) -> ByteBuffer {
    let names = message.fields.map(\.name)
    guard let members = json.object?.members else {
      throw source.error(
        "\(message.fullName) must be an object", hint: "its fields are \(names.joined(separator: ", "))")
    }
    var bytes = ByteBuffer()
    for member in members {
      guard let field = message.fields.first(where: { $0.name == member.key || $0.jsonName == member.key })
      else {
        throw source.error(
          "\(message.fullName) has no field \(member.key)", hint: suggestion(for: member.key, among: names))
      }
      let values: [JSONValue] =
        switch (field.shape, member.value) {
        case (_, .null): []
        case (.repeated, .array(let elements)): elements
        case (.map, .object(let map)): map.members.map { ["key": .string($0.key), "value": $0.value] }
        default: [member.value]
        }
      for value in values { try append(value, as: field, to: &bytes) }
    }
    return bytes
  }

  private func append(_ json: JSONValue, as field: ProtobufFieldDescription, to bytes: inout ByteBuffer)
    throws(SourceError)
  {
    func valid<Value>(_ value: Value?, hint: String? = nil) throws(SourceError) -> Value {
      guard let value else {
        throw source.error("\(json.text().prefix(100)) is not a valid value of \(field.name)", hint: hint)
      }
      return value
    }
    func append(delimited content: ByteBuffer) {
      bytes.append(varint: UInt64(content.count))
      bytes.append(content)
    }
    let text = json.string ?? json.text()
    let tag = UInt64(field.number) << 3 | UInt64(field.kind.wireType)
    bytes.append(varint: tag)
    switch field.kind {
    case .double: bytes.append(littleEndian: try valid(Double(text)).bitPattern)
    case .float: bytes.append(littleEndian: try valid(Float(text)).bitPattern)
    case .int32: bytes.append(varint: UInt64(truncatingIfNeeded: try valid(Int32(text))))
    case .int64: bytes.append(varint: UInt64(truncatingIfNeeded: try valid(Int64(text))))
    case .uint32: bytes.append(varint: UInt64(try valid(UInt32(text))))
    case .uint64: bytes.append(varint: try valid(UInt64(text)))
    case .sint32: bytes.append(zigzag: Int64(try valid(Int32(text))))
    case .sint64: bytes.append(zigzag: try valid(Int64(text)))
    case .fixed32: bytes.append(littleEndian: try valid(UInt32(text)))
    case .fixed64: bytes.append(littleEndian: try valid(UInt64(text)))
    case .sfixed32: bytes.append(littleEndian: try valid(Int32(text)))
    case .sfixed64: bytes.append(littleEndian: try valid(Int64(text)))
    case .bool: bytes.append(varint: try valid(Bool(text)) ? 1 : 0)
    case .string: append(delimited: ByteBuffer(try valid(json.string)))
    case .bytes: append(delimited: try valid(try? Base64.lenient.decode(text), hint: "write bytes in base64"))
    case .enumeration(let index):
      let type = types.enums[index]
      let number = type.numbers.first { type.name(of: $0) == text } ?? Int32(text)
      let names = type.numbers.compactMap(type.name).joined(separator: ", ")
      bytes.append(varint: UInt64(truncatingIfNeeded: try valid(number, hint: "its values are \(names)")))
    case .message(let index): append(delimited: try encode(json, as: types.messages[index]))
    case .group(let index):
      bytes.append(try encode(json, as: types.messages[index]))
      // The wire type that ends a group follows the one that begins it.
      bytes.append(varint: tag + 1)
    }
  }
}

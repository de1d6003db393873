import CommandLine
package import Core
package import JSON
package import Protobuf
import Runtime

/// Encodes JSON as a protobuf message of a descriptor set, for events that people type.
///
/// It reads protobuf's canonical JSON. Of the well-known types, only timestamps and wrappers have their special forms; the others
/// are written as objects of their fields.
package struct EventEncoder {
  private let types: ProtobufDescriptors

  package init(_ types: ProtobufDescriptors) { self.types = types }

  package func encode(_ json: JSONValue, as message: ProtobufMessageDescription) throws -> ByteBuffer {
    guard let object = Self.expanded(json, as: message).object else {
      let names = message.fields.map(\.name).joined(separator: ", ")
      throw CommandFailure(
        .usage, "a \(message.fullName) must be a JSON object", hint: "its fields are \(names)")
    }
    var bytes = ByteBuffer()
    var oneofs = Set<Int>()
    for member in object.members where member.value != .null {
      guard
        let field = message.fields.first(where: {
          $0.name.hasSameBytes(as: member.key) || $0.jsonName.hasSameBytes(as: member.key)
        })
      else {
        throw CommandFailure(
          .usage, "\(message.fullName) has no field \(Quoting.quoted(member.key.prefix(64)))")
      }
      if let oneof = field.oneof, !oneofs.insert(oneof).inserted {
        throw CommandFailure(.usage, "\(field.name) and another field of its oneof exclude each other")
      }
      let values: [JSONValue]? =
        switch field.shape {
        case .plain, .optional: [member.value]
        case .repeated: member.value.array
        case .map: member.value.object?.members.map { ["key": .string($0.key), "value": $0.value] }
        }
      guard let values else {
        throw CommandFailure(
          .usage, "\(field.name) must be a JSON \(field.shape == .repeated ? "array" : "object")")
      }
      for value in values { try append(value, field, to: &bytes) }
    }
    return bytes
  }

  private static func expanded(_ json: JSONValue, as message: ProtobufMessageDescription) -> JSONValue {
    guard json.object == nil, message.fullName.hasPrefix("google.protobuf.") else { return json }
    if message.fields.map(\.name) == ["value"] { return ["value": json] }
    guard message.fullName.hasSuffix(".Timestamp"), let time = json.string.flatMap({ Timestamp(rfc3339: $0) })
    else { return json }
    var (seconds, nanos) = time.nanoseconds.quotientAndRemainder(dividingBy: 1_000_000_000)
    if nanos < 0 {
      seconds = seconds - 1
      nanos = nanos + 1_000_000_000
    }
    return ["seconds": .integer(seconds), "nanos": .integer(nanos)]
  }

  private func append(_ json: JSONValue, _ field: ProtobufFieldDescription, to bytes: inout ByteBuffer) throws
  {
    func valid<Value>(_ value: Value?) throws -> Value {
      if let value { return value }
      throw CommandFailure(.usage, "\(field.name) is not a valid \(types.name(of: field.kind))")
    }
    func delimit(_ content: ByteBuffer) {
      bytes.append(varint: UInt64(content.count))
      bytes.append(content)
    }
    // Only numbers and names are read from this text.
    let text = json.string.map { CombiningMarks.exceedLimit(in: $0) ? "" : $0 } ?? json.number?.text ?? ""
    let tag = UInt64(field.number) << 3
    bytes.append(varint: tag | UInt64(field.kind.wireType))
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
    case .bool: bytes.append(varint: try valid(json.bool ?? Bool(text)) ? 1 : 0)
    case .string: delimit(ByteBuffer(try valid(json.string)))
    // `valid` reports the error, with the name of the field.
    case .bytes: delimit(try valid(json.string.flatMap { try? Base64.standard.decode($0) }))
    case .enumeration(let index):
      let named = types.enums[index].numbers.first { types.enums[index].name(of: $0) == text }
      bytes.append(varint: UInt64(truncatingIfNeeded: try valid(named ?? Int32(text))))
    case .message(let index): delimit(try encode(json, as: types.messages[index]))
    case .group(let index):
      bytes.append(try encode(json, as: types.messages[index]))
      bytes.append(varint: tag | 4)
    }
  }
}

extension ProtobufDescriptors {
  /// The name of a type in a .proto file.
  package func name(of kind: ProtobufFieldKind) -> String {
    switch kind {
    case .enumeration(let index): enums[index].fullName
    case .message(let index), .group(let index): messages[index].fullName
    default: "\(kind)"
    }
  }
}

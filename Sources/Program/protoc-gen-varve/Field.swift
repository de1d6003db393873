import Protobuf

final class Field {
  /// The type of one value.
  enum Kind {
    case scalar(Scalar)
    case enumeration(EnumType)
    case message(MessageType)
  }

  /// Cardinality and presence of a field.
  enum Shape {
    /// A property with a default and without presence: proto3 scalars.
    case plain
    /// A property with presence.
    case optional
    case member(Oneof)
    case repeated(packed: Bool)
    case map(key: Field, value: Field)
  }

  let descriptor: Google_Protobuf_FieldDescriptorProto
  /// The Swift property, without backticks.
  let name: String
  let kind: Kind
  let path: [Int32]
  private let proto3: Bool
  /// Set once the oneofs are resolved.
  var oneof: Oneof?
  /// True if the field's message is stored in a ProtobufBox.
  var isBoxed = false

  init(
    _ descriptor: Google_Protobuf_FieldDescriptorProto, name: String, kind: Kind, proto3: Bool, path: [Int32]
  ) {
    self.descriptor = descriptor
    self.name = name
    self.kind = kind
    self.proto3 = proto3
    self.path = path
  }

  var number: Int32 { descriptor.number }

  var shape: Shape {
    if descriptor.label == .repeated {
      if case .message(let entry) = kind, entry.isMapEntry {
        return .map(key: entry.fields[0], value: entry.fields[1])
      }
      return .repeated(
        packed: isPackable && (descriptor.options.hasPacked ? descriptor.options.packed : proto3))
    }
    if let oneof { return .member(oneof) }
    if case .message = kind { return .optional }
    return proto3 && !descriptor.proto3Optional ? .plain : .optional
  }

  var isPackable: Bool { wireType != 2 }

  var wireType: UInt32 {
    switch kind {
    case .scalar(let scalar): scalar.wireType
    case .enumeration: 0
    case .message: 2
    }
  }

  var tag: UInt32 { UInt32(number) << 3 | wireType }

  /// The Swift type of one value.
  var swiftType: String {
    switch kind {
    case .scalar(let scalar): scalar.swiftType
    case .enumeration(let type): type.swiftName
    case .message(let message): message.swiftName
    }
  }

  /// The runtime's type of one value, with a module prefix.
  func fieldType(_ wire: String) -> String {
    switch kind {
    case .scalar(let scalar): wire + scalar.fieldType
    case .enumeration(let type): wire + "ProtobufEnum<\(type.swiftName)>"
    case .message(let message): wire + "ProtobufMessage<\(message.swiftName)>"
    }
  }

  var isBytes: Bool {
    if case .scalar(.bytes) = kind { true } else { false }
  }

  /// The capitalized name, for `hasName` and `clearName`.
  var capitalized: String { name.prefix(1).uppercased() + name.dropFirst() }

  /// The stored property, without backticks; for a member of a oneof, the oneof's property.
  var storedName: String {
    switch shape {
    case .plain: isBytes ? "_" + name : name
    case .optional: "_" + name
    case .member(let oneof): oneof.name
    case .repeated, .map: name
    }
  }

  /// A Swift expression for the default of an unset field.
  func defaultValue() throws(GeneratorError) -> String {
    if descriptor.hasDefaultValue {
      throw .defaultValue(field: descriptor.name)
    }
    switch kind {
    case .scalar(let scalar): return scalar.zero
    case .enumeration(let type): return "." + type.defaultCase
    case .message(let message): return message.swiftName + "()"
    }
  }
}

/// A oneof: a property whose type is an enum with a case for each member.
final class Oneof {
  /// The Swift property, without backticks.
  let name: String
  let members: [Field]
  let path: [Int32]

  init(name: String, members: [Field], path: [Int32]) {
    self.name = name
    self.members = members
    self.path = path
  }

  var typeName: String { "OneOf_" + name.prefix(1).uppercased() + name.dropFirst() }
}

enum Scalar: String {
  case double, float, int64, uint64, int32, fixed64, fixed32, bool, string, bytes, uint32, sfixed32, sfixed64
  case sint32, sint64

  /// The runtime's field type, without a module prefix.
  var fieldType: String {
    switch self {
    case .double: "ProtobufDouble"
    case .float: "ProtobufFloat"
    case .int64: "ProtobufInt64"
    case .uint64: "ProtobufUInt64"
    case .int32: "ProtobufInt32"
    case .fixed64: "ProtobufFixed64"
    case .fixed32: "ProtobufFixed32"
    case .bool: "ProtobufBool"
    case .string: "ProtobufString"
    case .bytes: "ProtobufBytes"
    case .uint32: "ProtobufUInt32"
    case .sfixed32: "ProtobufSFixed32"
    case .sfixed64: "ProtobufSFixed64"
    case .sint32: "ProtobufSInt32"
    case .sint64: "ProtobufSInt64"
    }
  }

  var swiftType: String {
    switch self {
    case .double: "Double"
    case .float: "Float"
    case .int64, .sfixed64, .sint64: "Int64"
    case .uint64, .fixed64: "UInt64"
    case .int32, .sfixed32, .sint32: "Int32"
    case .uint32, .fixed32: "UInt32"
    case .bool: "Bool"
    case .string: "String"
    case .bytes: "ByteBuffer"
    }
  }

  var wireType: UInt32 {
    switch self {
    case .double, .fixed64, .sfixed64: 1
    case .float, .fixed32, .sfixed32: 5
    case .string, .bytes: 2
    default: 0
    }
  }

  /// A Swift expression for the default value.
  var zero: String {
    switch self {
    case .bool: "false"
    case .string: "\"\""
    case .bytes: "ByteBuffer()"
    default: "0"
    }
  }

  /// The bytes that a value takes in a struct.
  var inlineSize: Int {
    switch self {
    case .bool: 1
    case .float, .int32, .uint32, .fixed32, .sfixed32, .sint32: 4
    case .string: 16
    case .bytes: 24
    default: 8
    }
  }
}

public import Core
import Crypto
import Database
public import EventLog
import JSON
public import Protobuf

/// The protobuf types that a projection can read: Varve's own events, and those of the user's descriptor sets.
public struct EventSchemas: Sendable {
  public static let builtIn = EventSchemas()

  /// The user's encoded FileDescriptorSets.
  public private(set) var descriptorSets: [ByteBuffer] = []
  /// The descriptor sets in order of precedence. Only the user's sets have a digest, so that an upgrade of
  /// Varve rebuilds no tables.
  private var sets: [(types: ProtobufDescriptors, digest: String?)] = [(EventRegistry.descriptors, nil)]

  private init() {}

  public init(descriptorSets: [ByteBuffer]) throws(ProtobufDescriptorError) {
    for set in descriptorSets { try add(set) }
  }

  public mutating func add(_ descriptorSet: ByteBuffer) throws(ProtobufDescriptorError) {
    sets.append(
      (
        try ProtobufDescriptors(fileDescriptorSet: descriptorSet.readable),
        SHA256.hash(descriptorSet.readable).description
      ))
    descriptorSets.append(descriptorSet)
  }

  public var payloads: EventPayloads { EventPayloads(sets: sets.map(\.types)).withDefaultValues }

  var digests: [String] { sets.compactMap(\.digest) }

  /// Finds a message by its full name, such as `shop.v1.OrderPlaced`, or by an event type, such as `shop.OrderPlaced.v1`.
  public func message(_ name: String) -> EventMessage? {
    let messageName = (try? EventTypeName(parsing: name))?.messageName ?? name
    for (types, digest) in sets {
      guard let type = types.message(named: name) ?? types.message(named: messageName) else { continue }
      return EventMessage(type: type, types: types, digest: digest)
    }
    return nil
  }

  func unknownMessage(_ name: String, at offset: Int) -> SourceError {
    let names = sets.flatMap { types, digest in
      types.messages.map(\.fullName).compactMap {
        digest == nil ? (try? EventTypeName(messageName: $0))?.description : $0
      }
    }
    let nearest =
      names.first { $0.split(separator: ".").contains(name[...]) }
      ?? NameSuggestions.nearest(to: name, among: names)
    return SourceError(
      at: offset, "there is no protobuf message for \(name)",
      hint: nearest.map { "did you mean \($0)?" }
        ?? "write its descriptors with `protoc --include_imports -o FILE`, and add the file to projections.descriptors"
    )
  }
}

/// The protobuf message of an event. Events are converted to protobuf's canonical JSON, so that paths and types have one meaning for
/// both formats.
public struct EventMessage: Sendable {
  struct Field {
    let type: FieldType
    /// The text of protobuf's default value; nil for a message.
    var zero: String?
  }

  public let type: ProtobufMessageDescription
  public let types: ProtobufDescriptors
  let digest: String?

  /// The messages whose JSON is a single value.
  private static let wellKnown: [String: FieldType] = [
    "Timestamp": .timestamptz, "Duration": .text, "FieldMask": .text, "StringValue": .text,
    "BytesValue": .blob,
    "BoolValue": .boolean,
    "DoubleValue": .real, "FloatValue": .real, "Int32Value": .integer, "Int64Value": .integer,
    "UInt32Value": .integer,
    "UInt64Value": .integer,
  ]
  /// The messages whose JSON may have any members.
  private static let schemaless: Set = ["Any", "Struct", "Value", "ListValue"]

  func json(of value: UnsafeRawBufferPointer) throws(FieldError) -> ByteBuffer {
    var options = ProtobufDynamicJSONOptions()
    options.preserveProtoFieldNames = true
    options.includeDefaultValues = true
    // Otherwise an Any of an unknown type would reject the event, even if no signature reads it.
    options.listsUnknownFields = true
    options.jsonBytes = EventDecoder.valueBytesMaximum
    do {
      return try types.jsonUTF8Bytes(of: type.fullName, bytes: RawSpan(_unsafeBytes: value), options: options)
    } catch {
      // The details may quote the keys of a map, so they stay out of the message, which may be logged.
      var failure = FieldError(.unreadable, "the value is not a valid \(type.fullName)")
      failure.value = TerminalText.sanitized(String(error.description.prefix(200)))
      throw failure
    }
  }

  /// Follows a path through the descriptors. Returns nil if it enters a message without a schema.
  func field(_ path: EventPath, at offset: Int) throws(SourceError) -> Field? {
    var message: ProtobufMessageDescription? = type
    var kind: ProtobufFieldKind?
    var shape = ProtobufFieldDescription.Shape.plain
    for (index, step) in path.steps.enumerated() {
      var parent: EventPath { EventPath(steps: Array(path.steps[..<index])) }
      switch (shape, step) {
      case (.repeated, .element), (.repeated, .eachElement): shape = .plain
      case (.repeated, _):
        throw SourceError(at: offset, "\(parent) is a repeated field", hint: "write \(parent)[*]")
      case (.map(_, let value), .member), (.map(_, let value), .eachMember):
        kind = value
        shape = .plain
      case (.map, _): throw SourceError(at: offset, "\(parent) is a map", hint: "write \(parent).*")
      default:
        guard let message, Self.wellKnown[message.wellKnownName] == nil else {
          throw SourceError(at: offset, "\(parent) has no members or elements")
        }
        if Self.schemaless.contains(message.wellKnownName) { return nil }
        guard case .member(let name) = step else {
          throw SourceError(at: offset, "\(parent) is neither repeated nor a map")
        }
        guard let field = message.fields.first(where: { $0.name == name }) else {
          throw SourceError(
            at: offset, "\(message.fullName) has no field \(name)",
            hint: name.suggestion(among: message.fields.map(\.name)))
        }
        kind = field.kind
        shape = field.shape
      }
      switch kind {
      case .message(let index), .group(let index): message = types.messages[index]
      default: message = nil
      }
    }
    guard let kind, shape == .plain || shape == .optional else { return Field(type: .json) }
    return field(of: kind)
  }

  private func field(of kind: ProtobufFieldKind) -> Field {
    switch kind {
    case .int32, .int64, .uint32, .uint64, .sint32, .sint64, .fixed32, .fixed64, .sfixed32, .sfixed64:
      Field(type: .integer, zero: "0")
    case .double, .float: Field(type: .real, zero: "0")
    case .bool: Field(type: .boolean, zero: "false")
    case .string: Field(type: .text, zero: "")
    case .bytes: Field(type: .blob, zero: "")
    case .enumeration(let index):
      Field(type: .text, zero: types.enums[index].name(of: types.enums[index].defaultNumber))
    case .message(let index), .group(let index):
      Field(type: Self.wellKnown[types.messages[index].wellKnownName] ?? .json)
    }
  }
}

extension ProtobufMessageDescription {
  /// The name within the package `google.protobuf`; empty for other messages.
  fileprivate var wellKnownName: String {
    let prefix = "google.protobuf."
    return fullName.hasPrefix(prefix) ? String(fullName.dropFirst(prefix.count)) : ""
  }
}

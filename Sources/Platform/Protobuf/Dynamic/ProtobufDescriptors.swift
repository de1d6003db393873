public import Core
public import JSON

/// Message and enum types loaded at run time from a FileDescriptorSet (`protoc --include_imports
/// --descriptor_set_out`). Immutable, and cheap to copy.
public struct ProtobufDescriptors: Sendable {
  /// Indexed by `ProtobufFieldKind`.
  public let messages: [ProtobufMessageDescription]
  /// Indexed by `ProtobufFieldKind`.
  public let enums: [ProtobufEnumDescription]
  private let places: [String: Int]
  /// The JSON form of each message type.
  let forms: [DynamicForm]
  /// True for each enum that is `google.protobuf.NullValue`, which is `null` in JSON.
  let areNull: [Bool]

  /// Loads a descriptor set, which must declare the types of all fields.
  public init(
    fileDescriptorSet bytes: RawSpan, limits: ProtobufDescriptorLimits = .standard
  ) throws(ProtobufDescriptorError) {
    let files: [ReadFile]
    do throws(ProtobufError) {
      files = try DescriptorReader.files(in: bytes, limits: limits)
    } catch {
      throw .malformed(error)
    }
    let linker = try DescriptorLinker(files, limits: limits)
    messages = try linker.messages()
    enums = linker.enums
    places = linker.messagePlaces
    forms = messages.map { DynamicForm(of: $0.fullName) }
    areNull = enums.map { $0.fullName == "google.protobuf.NullValue" }
  }

  /// The message type with this full name, without a leading dot.
  public func message(named fullName: String) -> ProtobufMessageDescription? {
    places[fullName].map { messages[$0] }
  }

  /// The index in `messages`.
  func place(of fullName: String) -> Int? { places[fullName] }
}

/// The JSON form of a message type.
enum DynamicForm: Sendable {
  /// An object of its fields.
  case object
  /// The special form of a well-known type.
  case wellKnown(any WellKnownJSON.Type)

  init(of fullName: String) {
    self = Self.wellKnownTypes[fullName].map { .wellKnown($0) } ?? .object
  }

  /// Well-known types with a special form, by full name.
  static let wellKnownTypes: [String: any WellKnownJSON.Type] = {
    let types: [any WellKnownJSON.Type] = [
      Google_Protobuf_Any.self, Google_Protobuf_BoolValue.self, Google_Protobuf_BytesValue.self,
      Google_Protobuf_DoubleValue.self, Google_Protobuf_Duration.self, Google_Protobuf_FieldMask.self,
      Google_Protobuf_FloatValue.self, Google_Protobuf_Int32Value.self, Google_Protobuf_Int64Value.self,
      Google_Protobuf_ListValue.self, Google_Protobuf_StringValue.self, Google_Protobuf_Struct.self,
      Google_Protobuf_Timestamp.self, Google_Protobuf_UInt32Value.self, Google_Protobuf_UInt64Value.self,
      Google_Protobuf_Value.self,
    ]
    return Dictionary(uniqueKeysWithValues: types.map { ($0.protoMessageName, $0) })
  }()
}

/// Limits for loading a descriptor set.
public struct ProtobufDescriptorLimits: Equatable, Sendable {
  public var setBytes: Int
  /// The total number of files, messages, enums, fields, oneofs and enum values.
  public var declarations: Int
  /// The length of a full name. Nested types repeat the names of all enclosing messages.
  public var nameBytes: Int
  /// Nesting levels of message declarations, including the outermost.
  public var depth: Int

  public init(
    setBytes: Int = 16 << 20, declarations: Int = 1 << 18, nameBytes: Int = 1024, depth: Int = 32
  ) {
    precondition(setBytes >= 0 && declarations >= 0 && nameBytes >= 0 && depth >= 0, "negative limit")
    self.setBytes = setBytes
    self.declarations = declarations
    self.nameBytes = nameBytes
    self.depth = depth
  }

  /// 16 MiB, about a quarter of a million declarations.
  public static let standard = ProtobufDescriptorLimits()
}

extension ProtobufDescriptors {
  /// Writes an encoded message as canonical protobuf JSON.
  ///
  /// - Parameters:
  ///   - name: the full name of the message's type.
  ///   - bytes: the encoded message, decoded completely before anything is written.
  ///   - writer: must expect a value. An error leaves an incomplete document (`ByteBuffer.appendJSON` then removes
  ///     the written part).
  public func json(
    of name: String, bytes: RawSpan, into writer: inout JSONWriter,
    options: ProtobufDynamicJSONOptions = .init()
  ) throws(ProtobufDynamicError) {
    guard let place = place(of: name) else { throw ProtobufDynamicError(.unknownMessage(name)) }
    var path = DynamicPath()
    let value: DynamicValue
    do throws(ProtobufError) {
      value = try decode(place, bytes, limits: options.limits, failedAt: &path)
    } catch {
      throw ProtobufDynamicError(.malformed(error), path: path.description)
    }
    var encoder = DynamicJSONEncoder(continuing: writer, types: self, options: options)
    do throws(ProtobufJSONError) {
      try encoder.write(value, of: .message(place))
      writer = encoder.takeWriter()
    } catch {
      let path = encoder.path.description
      writer = encoder.takeWriter()
      if case .any(let error) = error { throw ProtobufDynamicError(.malformed(error), path: path) }
      throw ProtobufDynamicError(.json(error), path: path)
    }
  }

  /// Converts an encoded message to canonical protobuf JSON.
  public func jsonUTF8Bytes(
    of name: String, bytes: RawSpan, style: JSONWriter.Style = .compact,
    options: ProtobufDynamicJSONOptions = .init()
  ) throws(ProtobufDynamicError) -> ByteBuffer {
    var buffer = ByteBuffer()
    try buffer.appendJSON(style: style) { (writer) throws(ProtobufDynamicError) in
      try json(of: name, bytes: bytes, into: &writer, options: options)
    }
    return buffer
  }

  /// Decodes a message; after an error, `path` is that of the field that caused it.
  func decode(
    _ place: Int, _ bytes: RawSpan, limits: ProtobufDecodingLimits, failedAt path: inout DynamicPath
  ) throws(ProtobufError) -> DynamicValue {
    if case .wellKnown(let type) = forms[place] { return .wellKnown(try decode(type, bytes, limits)) }
    return try bytes.withUnsafeBytes { (input) throws(ProtobufError) in
      var decoder = try DynamicDecoder(input, types: self, limits: limits)
      var message = DynamicMessage(type: place)
      do throws(ProtobufError) {
        try decoder.read(&message)
      } catch {
        path.append(decoder.path)
        throw error
      }
      return .message(message)
    }
  }

  private func decode<Known: WellKnownJSON>(
    _ type: Known.Type, _ bytes: RawSpan, _ limits: ProtobufDecodingLimits
  ) throws(ProtobufError) -> any WellKnownJSON {
    try Known(serializedBytes: bytes, limits: limits)
  }
}

/// Options for converting messages to JSON by their descriptors.
public struct ProtobufDynamicJSONOptions: Equatable, Sendable {
  /// Writes field names as in the .proto file instead of in lowerCamelCase.
  public var preserveProtoFieldNames = false
  /// Includes fields without presence that have their default value, empty repeated fields and empty maps.
  public var includeDefaultValues = false
  public var alwaysPrintEnumsAsInts = false
  /// Adds unknown fields to their message as a last member "@unknown", and writes an `Any` of an unknown type as
  /// unknown fields instead of failing.
  public var listsUnknownFields = false
  /// Decoding limits. Every stored value counts as one of the `elements`.
  public var limits = ProtobufDecodingLimits.standard
  /// The maximum size of the JSON document, checked before each field and element. Field names can make JSON many
  /// times larger than the message.
  public var jsonBytes = 256 << 20

  public init() {}
}

/// Error of a conversion from an encoded message to JSON by descriptors.
public struct ProtobufDynamicError: Error, Equatable, Sendable {
  public enum Reason: Equatable, Sendable {
    case unknownMessage(String)
    /// The message, or the content of an `Any`, could not be decoded. Byte positions count from the start of the
    /// outermost message, or of the `Any`'s content.
    case malformed(ProtobufError)
    /// The message has no JSON form, such as a timestamp out of range or an `Any` of an unknown type.
    case json(ProtobufJSONError)
  }

  public var reason: Reason
  /// The path of the field, by names of the .proto file: `settings.list[2].by_name["a"]`. Empty for the message
  /// itself.
  public var path: String

  public init(_ reason: Reason, path: String = "") {
    self.reason = reason
    self.path = path
  }
}

extension ProtobufDynamicError: CustomStringConvertible {
  public var description: String {
    let place = path.isEmpty ? "protobuf message" : "protobuf field \(path)"
    return switch reason {
    case .unknownMessage(let name): "protobuf message type '\(name)' is in no descriptor"
    case .malformed(let error): "\(place): \(error)"
    case .json(let error): "\(place) has no JSON: \(error)"
    }
  }
}

/// Error for a message without a JSON form.
public enum ProtobufJSONError: Error, Equatable, Sendable {
  case json(JSONError)
  case unknownType(String)
  /// An `Any` whose bytes are not a valid message of its type.
  case any(ProtobufError)
  /// A value without a JSON form: a timestamp out of range, an infinite or unset `Value`, nesting beyond the limit of
  /// JSON.
  case notRepresentable(type: String, reason: String)
}

extension ProtobufJSONError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .json(let error): error.description
    case .unknownType(let name): "the type '\(name)' is unknown"
    case .any(let error): "the content of an Any is malformed: \(error)"
    case .notRepresentable(let type, let reason): "\(type): \(reason)"
    }
  }
}

/// The path from the outermost message to the current field. Steps are pushed on the way down and popped on the way
/// up, so an error leaves the path in place; it is formatted only then.
struct DynamicPath {
  private enum Step {
    case field(String)
    case element(Int)
    case entry(DynamicKey)
  }

  private var steps: [Step] = []

  mutating func push(_ field: String) { steps.append(.field(field)) }
  mutating func push(index: Int) { steps.append(.element(index)) }
  mutating func push(key: DynamicKey) { steps.append(.entry(key)) }
  mutating func pop() { steps.removeLast() }

  mutating func append(_ other: DynamicPath) { steps += other.steps }

  /// `settings.list[2].by_name["a"]`; empty for the message itself.
  var description: String {
    var text = ""
    for step in steps {
      switch step {
      case .field(let name): text += text.isEmpty ? name : "." + name
      case .element(let index): text += "[\(index)]"
      case .entry(let key): text += "[\(key.jsonKey.debugDescription)]"
      }
    }
    return text
  }
}

/// Validation error of a descriptor set. Types and fields are given by full names.
public enum ProtobufDescriptorError: Error, Equatable, Sendable {
  /// Not an encoded FileDescriptorSet, or beyond the decoding limits.
  case malformed(ProtobufError)
  case duplicateFile(String)
  case duplicateType(String)
  case duplicateField(String, message: String)
  case duplicateNumber(Int32, message: String)
  /// An invalid identifier.
  case name(String, in: String)
  case nameTooLong(String, limit: Int)
  /// A message is nested too deeply inside others.
  case tooDeep(String, limit: Int)
  /// A field number outside 1 to 536,870,911.
  case number(Int32, field: String)
  /// An unknown field type, or one that contradicts the named type.
  case fieldType(Int32, field: String)
  /// A label other than optional, required and repeated.
  case label(Int32, field: String)
  /// A type that no file of the set declares.
  case unresolvedType(String, field: String)
  /// A oneof index that the message does not have.
  case oneof(Int32, field: String)
  /// A map entry type without exactly a key and a value.
  case mapEntry(String)
  /// A syntax other than proto2 and proto3.
  case syntax(String, file: String)
}

extension ProtobufDescriptorError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .malformed(let error): "descriptor set: \(error)"
    case .duplicateFile(let name): "descriptor set: two files are named '\(name)'"
    case .duplicateType(let name): "descriptor set: two types are named \(name)"
    case .duplicateField(let name, let message): "descriptor set: two fields of \(message) are named \(name)"
    case .duplicateNumber(let number, let message):
      "descriptor set: two fields of \(message) have number \(number)"
    case .name(let name, let scope): "descriptor set: '\(name)' in \(scope) is not a valid name"
    case .nameTooLong(let name, let limit): "descriptor set: longer than \(limit) bytes: \(name)"
    case .tooDeep(let name, let limit): "descriptor set: more than \(limit) messages around: \(name)"
    case .number(let number, let field): "descriptor set: \(field) has number \(number)"
    case .fieldType(let type, let field): "descriptor set: \(field) cannot be of type \(type)"
    case .label(let label, let field): "descriptor set: \(field) has label \(label)"
    case .unresolvedType(let type, let field):
      "descriptor set: \(field) is of type '\(type)', which no file of the set declares"
    case .oneof(let index, let field): "descriptor set: \(field) is in oneof \(index), which does not exist"
    case .mapEntry(let message): "descriptor set: \(message) is not a valid map entry"
    case .syntax(let syntax, let file): "descriptor set: '\(file)' has syntax '\(syntax)'"
    }
  }
}

import Core
import Protobuf

final class SchemaFile {
  let name: String
  let package: String
  let descriptor: Google_Protobuf_FileDescriptorProto
  let comments: Comments
  fileprivate(set) var messages: [MessageType] = []
  fileprivate(set) var enums: [EnumType] = []
  fileprivate(set) var services: [ServiceType] = []

  fileprivate init(_ descriptor: Google_Protobuf_FileDescriptorProto, comments keepsComments: Bool) {
    name = descriptor.name
    package = descriptor.package
    self.descriptor = descriptor
    comments = Comments(keepsComments ? descriptor.sourceCodeInfo : .init())
  }
}

final class EnumType {
  let fullName: String
  /// The name in its scope.
  let localName: String
  /// The qualified name.
  let swiftName: String
  let descriptor: Google_Protobuf_EnumDescriptorProto
  /// The path in the file's descriptor, by which comments are found.
  let path: [Int32]
  /// The Swift case of each value, in order. Aliases have names of their own.
  let caseNames: [String]

  fileprivate init(_ descriptor: Google_Protobuf_EnumDescriptorProto, scope: Scope, path: [Int32]) {
    self.descriptor = descriptor
    self.path = path
    fullName = scope.fullName(descriptor.name)
    localName = SwiftNames.enumeration(scope.localPrefix + descriptor.name)
    swiftName = scope.swiftName(localName)
    caseNames = SwiftNames.cases(of: descriptor.name, values: descriptor.value.map(\.name))
  }

  /// The default value of a field of this type: the first case.
  var defaultCase: String { caseNames.first ?? "UNRECOGNIZED(0)" }
}

final class MessageType {
  let fullName: String
  let localName: String
  let swiftName: String
  let descriptor: Google_Protobuf_DescriptorProto
  let file: SchemaFile
  let path: [Int32]
  fileprivate(set) var messages: [MessageType] = []
  fileprivate(set) var enums: [EnumType] = []
  fileprivate(set) var fields: [Field] = []
  fileprivate(set) var oneofs: [Oneof] = []

  fileprivate init(
    _ descriptor: Google_Protobuf_DescriptorProto, file: SchemaFile, scope: Scope, path: [Int32]
  ) {
    self.descriptor = descriptor
    self.file = file
    self.path = path
    fullName = scope.fullName(descriptor.name)
    localName = SwiftNames.message(scope.localPrefix + descriptor.name)
    swiftName = scope.swiftName(localName)
  }

  /// True for the type that protoc synthesizes for the entries of a map.
  var isMapEntry: Bool { descriptor.options.mapEntry }

  /// Sorted by number, the order on the wire.
  var fieldsByNumber: [Field] { fields.sorted { $0.number < $1.number } }
}

/// The scope of a declaration.
private struct Scope {
  let fullPrefix: String
  let swiftPrefix: String
  /// Prefix of names declared in this scope: the package's in a file, empty in a message.
  let localPrefix: String

  func fullName(_ name: String) -> String { fullPrefix + "." + name }
  func swiftName(_ localName: String) -> String { swiftPrefix + localName }
}

/// The types of a request, with resolved names and fields. Types are classes because they may be recursive; they are
/// not thread-safe.
final class Schema {
  private(set) var files: [String: SchemaFile] = [:]
  private var messages: [String: MessageType] = [:]
  private var enums: [String: EnumType] = [:]

  /// Expects each file after its imports, as protoc sends them.
  init(_ descriptors: [Google_Protobuf_FileDescriptorProto], comments: Bool) throws(GeneratorError) {
    for descriptor in descriptors {
      let file = SchemaFile(descriptor, comments: comments)
      let prefix =
        descriptor.options.hasSwiftPrefix
        ? descriptor.options.swiftPrefix : SwiftNames.typePrefix(package: descriptor.package)
      let scope = Scope(
        fullPrefix: descriptor.package.isEmpty ? "" : "." + descriptor.package, swiftPrefix: "",
        localPrefix: prefix)
      file.messages = declare(descriptor.messageType, in: file, scope: scope, path: [4])
      file.enums = declare(descriptor.enumType, scope: scope, path: [5])
      file.services = try services(of: descriptor, prefix: prefix)
      files[descriptor.name] = file
    }
    for message in messages.values { try resolveFields(of: message) }
    StoragePlan.decide(for: messages.values.sorted { $0.fullName < $1.fullName })
  }

  /// Breaks the reference cycles between types, fields and files.
  deinit {
    for message in messages.values {
      for field in message.fields { field.oneof = nil }
      message.fields = []
      message.oneofs = []
      message.messages = []
    }
    for file in files.values {
      file.messages = []
      file.services = []
    }
  }

  private func declare(
    _ descriptors: [Google_Protobuf_DescriptorProto], in file: SchemaFile, scope: Scope, path: [Int32]
  ) -> [MessageType] {
    descriptors.enumerated().map { index, descriptor in
      let message = MessageType(descriptor, file: file, scope: scope, path: path + [Int32(index)])
      let inner = Scope(
        fullPrefix: message.fullName, swiftPrefix: message.swiftName + ".", localPrefix: "")
      message.messages = declare(descriptor.nestedType, in: file, scope: inner, path: message.path + [3])
      message.enums = declare(descriptor.enumType, scope: inner, path: message.path + [4])
      messages[message.fullName] = message
      return message
    }
  }

  private func declare(
    _ descriptors: [Google_Protobuf_EnumDescriptorProto], scope: Scope, path: [Int32]
  ) -> [EnumType] {
    descriptors.enumerated().map { index, descriptor in
      let type = EnumType(descriptor, scope: scope, path: path + [Int32(index)])
      enums[type.fullName] = type
      return type
    }
  }

  private func services(
    of file: Google_Protobuf_FileDescriptorProto, prefix: String
  ) throws(GeneratorError) -> [ServiceType] {
    var services: [ServiceType] = []
    for (index, service) in file.service.enumerated() {
      let path = [6, Int32(index)]
      var methods: [ServiceType.Method] = []
      for (index, method) in service.method.enumerated() {
        let place = "\(file.package).\(service.name).\(method.name)"
        methods.append(
          ServiceType.Method(
            protoName: method.name, name: SwiftNames.method(method.name),
            request: try message(method.inputType, of: place),
            response: try message(method.outputType, of: place), streamsRequests: method.clientStreaming,
            streamsResponses: method.serverStreaming, isDeprecated: method.options.deprecated,
            path: path + [2, Int32(index)]))
      }
      services.append(
        ServiceType(service, package: file.package, prefix: prefix, path: path, methods: methods))
    }
    return services
  }

  private func message(_ name: String, of place: String) throws(GeneratorError) -> MessageType {
    guard let message = messages[name] else { throw .unknownType(name, field: place) }
    return message
  }

  private func resolveFields(of message: MessageType) throws(GeneratorError) {
    let descriptors = message.descriptor.field
    let names = PropertyNames(message.descriptor)
    let proto3 = message.file.descriptor.syntax == "proto3"
    for (index, descriptor) in descriptors.enumerated() {
      let fieldName = message.fullName + "." + descriptor.name
      let field = Field(
        descriptor, name: names.fields[index], kind: try kind(of: descriptor, at: fieldName), proto3: proto3,
        path: message.path + [2, Int32(index)])
      message.fields.append(field)
    }
    // A proto3 `optional` field has a synthetic oneof of its own, which generates no code.
    for index in message.descriptor.oneofDecl.indices {
      let members = message.fields.filter { $0.descriptor.hasOneofIndex && $0.descriptor.oneofIndex == index }
      if members.isEmpty || members.allSatisfy(\.descriptor.proto3Optional) { continue }
      let oneof = Oneof(
        name: names.oneofs[index], members: members,
        path: message.path + [8, Int32(index)])
      for member in members { member.oneof = oneof }
      message.oneofs.append(oneof)
    }
  }

  private func kind(
    of field: Google_Protobuf_FieldDescriptorProto, at place: String
  ) throws(GeneratorError) -> Field.Kind {
    switch field.type {
    case .message:
      return .message(try message(field.typeName, of: place))
    case .enum:
      guard let type = enums[field.typeName] else { throw .unknownType(field.typeName, field: place) }
      return .enumeration(type)
    case .group, .unspecified, .UNRECOGNIZED: throw .group(field: place)
    case .double: return .scalar(.double)
    case .float: return .scalar(.float)
    case .int64: return .scalar(.int64)
    case .uint64: return .scalar(.uint64)
    case .int32: return .scalar(.int32)
    case .fixed64: return .scalar(.fixed64)
    case .fixed32: return .scalar(.fixed32)
    case .bool: return .scalar(.bool)
    case .string: return .scalar(.string)
    case .bytes: return .scalar(.bytes)
    case .uint32: return .scalar(.uint32)
    case .sfixed32: return .scalar(.sfixed32)
    case .sfixed64: return .scalar(.sfixed64)
    case .sint32: return .scalar(.sint32)
    case .sint64: return .scalar(.sint64)
    }
  }
}

extension Schema {
  /// Checks that the generated names of the file's services conflict with no other type.
  func checkServiceNames(of file: SchemaFile) throws(GeneratorError) {
    var owners: [String: String] = [:]
    for other in files.values {
      for type in other.messages { owners[type.swiftName] = String(type.fullName.dropFirst()) }
      for type in other.enums { owners[type.swiftName] = String(type.fullName.dropFirst()) }
    }
    for service in file.services {
      for name in [service.swiftName, service.providerName, service.clientName] {
        if let owner = owners.updateValue(service.fullName, forKey: name) {
          throw .nameTaken(name, by: owner, service: service.fullName)
        }
      }
      var methods: [String: String] = [:]
      for method in service.methods {
        if let owner = methods.updateValue(method.protoName, forKey: method.name) {
          throw .nameTaken(method.name, by: owner, service: "\(service.fullName).\(method.protoName)")
        }
        // Inside the service's enum, `Methods` refers to the enum of its methods.
        for type in [method.request, method.response] where type.swiftName == "Methods" {
          throw .nameTaken("Methods", by: type.swiftName, service: service.fullName)
        }
      }
    }
  }

  /// The descriptors of the file and its imports in dependency order, without comments.
  func descriptorSet(of file: SchemaFile) throws(GeneratorError) -> Google_Protobuf_FileDescriptorSet {
    var set = Google_Protobuf_FileDescriptorSet()
    var seen: Set<String> = []
    try collect(file.name, into: &set, &seen)
    return set
  }

  private func collect(
    _ name: String, into set: inout Google_Protobuf_FileDescriptorSet, _ seen: inout Set<String>
  ) throws(GeneratorError) {
    guard seen.insert(name).inserted else { return }
    guard let file = files[name] else { throw .missingFile(name) }
    for imported in file.descriptor.dependency { try collect(imported, into: &set, &seen) }
    var descriptor = file.descriptor
    descriptor.clearSourceCodeInfo()
    set.file.append(descriptor)
  }
}

/// A service, with its generated names.
final class ServiceType {
  struct Method {
    /// The name in the .proto file.
    let protoName: String
    /// The Swift method, without backticks.
    let name: String
    let request: MessageType
    let response: MessageType
    let streamsRequests: Bool
    let streamsResponses: Bool
    let isDeprecated: Bool
    /// The path in the file's descriptor, by which comments are found.
    let path: [Int32]

    /// The case of GRPCMethodKind.
    var kind: String {
      switch (streamsRequests, streamsResponses) {
      case (false, false): "unary"
      case (true, false): "clientStreaming"
      case (false, true): "serverStreaming"
      case (true, true): "bidirectional"
      }
    }
  }

  /// The name with its package, as in request paths.
  let fullName: String
  /// The enum of its names; also the prefix of the provider's and the client's name.
  let swiftName: String
  let methods: [Method]
  let isDeprecated: Bool
  let path: [Int32]

  init(
    _ descriptor: Google_Protobuf_ServiceDescriptorProto, package: String, prefix: String, path: [Int32],
    methods: [Method]
  ) {
    fullName = package.isEmpty ? descriptor.name : package + "." + descriptor.name
    swiftName = SwiftNames.service(prefix + descriptor.name)
    isDeprecated = descriptor.options.deprecated
    self.path = path
    self.methods = methods
  }

  var providerName: String { swiftName + "Provider" }

  var clientName: String { swiftName + "Client" }
}

/// Comments of a .proto file by the descriptor path of their declaration.
struct Comments {
  private var leading: [[Int32]: String] = [:]
  private var trailing: [[Int32]: String] = [:]

  init(_ source: Google_Protobuf_SourceCodeInfo) {
    for location in source.location {
      if location.hasLeadingComments { leading[location.path] = location.leadingComments }
      if location.hasTrailingComments { trailing[location.path] = location.trailingComments }
    }
  }

  /// The comment as documentation lines; nil if there is none.
  func documentation(at path: [Int32]) -> String? {
    let texts = [leading[path], trailing[path]].compactMap { $0 }
    let paragraphs = texts.map { text in
      var lines = text.split(separator: "\n", omittingEmptySubsequences: false).map(trimmedEnd)
      while lines.last?.isEmpty == true { lines.removeLast() }
      while lines.first?.isEmpty == true { lines.removeFirst() }
      return lines
    }
    .filter { !$0.isEmpty }
    if paragraphs.isEmpty { return nil }
    return paragraphs.joined(separator: [""]).map { line in
      // protoc keeps the space after the slashes.
      line.isEmpty ? "///" : line.hasPrefix(" ") ? "///" + line : "/// " + line
    }
    .joined(separator: "\n")
  }

  private func trimmedEnd(_ line: Substring) -> String {
    var line = line
    while line.last?.isWhitespace == true { line.removeLast() }
    return String(line)
  }
}

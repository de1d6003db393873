import Core
import Protobuf

/// Server reflection: `grpc.reflection.v1` and the identical `v1alpha`.
public struct GRPCReflection: Sendable {
  /// The services to register, one for each version.
  public let services: [GRPCService]

  /// Describes `described` and the reflection services.
  ///
  /// - Parameter payloads: a FileDescriptorSet in Base64, of messages that the services carry as plain bytes.
  public init(of described: [GRPCService], payloads: String = "") throws(GRPCReflectionError) {
    let names = [Grpc_Reflection_V1_ServerReflectionService.name, Self.alphaName]
    let own = [Grpc_Reflection_V1_ServerReflectionService.descriptors, ReflectionV1AlphaDescriptors.base64]
    var index = ReflectionIndex()
    for service in described where !service.descriptors.isEmpty {
      try index.add(service.descriptors, of: service.name)
    }
    for (name, descriptors) in zip(names, own) { try index.add(descriptors, of: name) }
    try index.addFiles(payloads, of: "the payloads")
    try index.checkImports()
    let provider = ReflectionRPCService(index: index, services: Set(described.map(\.name) + names).sorted())
    services = [
      Grpc_Reflection_V1_ServerReflectionService.service(provider),
      GRPCService(
        name: Self.alphaName,
        handlers: [
          .bidirectional(Self.alphaMethod) { requests, responses, call throws(GRPCStatus) in
            try await provider.serverReflectionInfo(requests, responses, call)
          }
        ], descriptors: ReflectionV1AlphaDescriptors.base64),
    ].map(\.asPublic)
  }

  private static let alphaName = "grpc.reflection.v1alpha.ServerReflection"
  private static let alphaMethod = GRPCMethod<
    Grpc_Reflection_V1_ServerReflectionRequest, Grpc_Reflection_V1_ServerReflectionResponse
  >(GRPCPath(service: alphaName, method: "ServerReflectionInfo"), .bidirectional)
}

/// The implementation of `grpc.reflection.v1.ServerReflection`.
struct ReflectionRPCService: Grpc_Reflection_V1_ServerReflectionServiceProvider {
  typealias Request = Grpc_Reflection_V1_ServerReflectionRequest
  typealias Response = Grpc_Reflection_V1_ServerReflectionResponse

  let index: ReflectionIndex
  /// Sorted names of all services.
  let services: [String]

  func serverReflectionInfo(
    _ requests: GRPCRequestStream<Request>, _ responses: GRPCResponseWriter<Response>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    for try await request in requests { try await responses.send(response(to: request)) }
  }

  func response(to request: Request) -> Response {
    var response = Response()
    response.validHost = request.host
    response.originalRequest = request
    response.messageResponse = messageResponse(to: request.messageRequest)
    return response
  }

  private func messageResponse(to request: Request.OneOf_MessageRequest?) -> Response.OneOf_MessageResponse {
    switch request {
    case .fileByFilename(let name): return files(index.files[name] == nil ? nil : name, "file")
    case .fileContainingSymbol(let name): return files(index.symbols[name], "symbol")
    case .fileContainingExtension(let request):
      return files(index.extensions[request.containingType]?[request.extensionNumber], "extension")
    case .allExtensionNumbersOfType(let name):
      guard index.messages.contains(name) else { return error(.notFound, "message not found") }
      var numbers = Grpc_Reflection_V1_ExtensionNumberResponse()
      numbers.baseTypeName = name
      numbers.extensionNumber = (index.extensions[name] ?? [:]).keys.sorted()
      return .allExtensionNumbersResponse(numbers)
    case .listServices:
      var list = Grpc_Reflection_V1_ListServiceResponse()
      list.service = services.map { name in
        var service = Grpc_Reflection_V1_ServiceResponse()
        service.name = name
        return service
      }
      return .listServicesResponse(list)
    case nil: return error(.invalidArgument, "unsupported request")
    }
  }

  private func files(_ name: String?, _ kind: String) -> Response.OneOf_MessageResponse {
    guard let name else { return error(.notFound, "\(kind) not found") }
    var files = Grpc_Reflection_V1_FileDescriptorResponse()
    files.fileDescriptorProto = index.fileWithImports(name)
    return .fileDescriptorResponse(files)
  }

  private func error(_ code: GRPCCode, _ message: String) -> Response.OneOf_MessageResponse {
    var error = Grpc_Reflection_V1_ErrorResponse()
    error.errorCode = Int32(code.rawValue)
    error.errorMessage = message
    return .errorResponse(error)
  }
}

/// The descriptor files by the names of their declarations. Built when a server starts.
struct ReflectionIndex: Sendable {
  struct File: Sendable {
    /// An encoded FileDescriptorProto.
    let bytes: ByteBuffer
    let imports: [String]
  }

  private(set) var files: [String: File] = [:]
  /// File names by fully qualified name.
  private(set) var symbols: [String: String] = [:]
  /// Fully qualified message names.
  private(set) var messages: Set<String> = []
  /// File names by extended message and extension number.
  private(set) var extensions: [String: [Int32: String]] = [:]

  /// A file followed by its direct and indirect imports.
  func fileWithImports(_ name: String) -> [ByteBuffer] {
    var names = [name]
    var next = 0
    var seen: Set<String> = [name]
    while next < names.count {
      for imported in files[names[next]]?.imports ?? [] where seen.insert(imported).inserted {
        names.append(imported)
      }
      next += 1
    }
    return names.compactMap { files[$0]?.bytes }
  }

  // MARK: Building

  /// Adds the descriptors of a service.
  mutating func add(_ base64: String, of service: String) throws(GRPCReflectionError) {
    try addFiles(base64, of: service)
    guard symbols[service] != nil else { throw .undeclared(service: service) }
  }

  mutating func addFiles(_ base64: String, of service: String) throws(GRPCReflectionError) {
    for (file, bytes) in try Self.files(in: base64, of: service) {
      if let existing = files[file.name] {
        guard existing.bytes == bytes else { throw .filesDiffer(file.name, service: service) }
        continue
      }
      files[file.name] = File(bytes: bytes, imports: file.dependency)
      try add(file)
    }
  }

  /// Throws for an import that no service includes.
  func checkImports() throws(GRPCReflectionError) {
    for (name, file) in files.sorted(by: { $0.key < $1.key }) {
      for imported in file.imports where files[imported] == nil { throw .missingImport(imported, of: name) }
    }
  }

  private static func files(
    in base64: String, of service: String
  ) throws(GRPCReflectionError) -> [(Google_Protobuf_FileDescriptorProto, ByteBuffer)] {
    do {
      let set = try Google_Protobuf_FileDescriptorSet(serializedBytes: try Base64.standard.decode(base64))
      return try set.file.map { ($0, try $0.serializedBytes()) }
    } catch {
      throw .descriptors(service: service, reason: "\(error)")
    }
  }

  private mutating func add(_ file: Google_Protobuf_FileDescriptorProto) throws(GRPCReflectionError) {
    let scope = Scope(file: file.name, prefix: file.package.isEmpty ? "" : file.package + ".")
    for message in file.messageType { try add(message, scope) }
    for type in file.enumType { try add(type, scope) }
    for field in file.extension { try addExtension(field, scope) }
    for service in file.service {
      try declare(service.name, scope)
      for method in service.method { try declare(method.name, scope.inside(service.name)) }
    }
  }

  private mutating func add(
    _ message: Google_Protobuf_DescriptorProto, _ scope: Scope
  ) throws(GRPCReflectionError) {
    try declare(message.name, scope)
    messages.insert(scope.prefix + message.name)
    let inner = scope.inside(message.name)
    for field in message.field { try declare(field.name, inner) }
    for oneof in message.oneofDecl { try declare(oneof.name, inner) }
    for nested in message.nestedType { try add(nested, inner) }
    for type in message.enumType { try add(type, inner) }
    for field in message.extension { try addExtension(field, inner) }
  }

  private mutating func add(_ type: Google_Protobuf_EnumDescriptorProto, _ scope: Scope)
    throws(GRPCReflectionError)
  {
    try declare(type.name, scope)
    // Enum values are siblings of their type (C++ scoping rules).
    for value in type.value { try declare(value.name, scope) }
  }

  private mutating func addExtension(
    _ field: Google_Protobuf_FieldDescriptorProto, _ scope: Scope
  ) throws(GRPCReflectionError) {
    try declare(field.name, scope)
    let extended = field.extendee.hasPrefix(".") ? String(field.extendee.dropFirst()) : field.extendee
    if let other = extensions[extended, default: [:]].updateValue(scope.file, forKey: field.number) {
      throw .declaredTwice("extension \(field.number) of \(extended)", files: [other, scope.file])
    }
  }

  private mutating func declare(_ name: String, _ scope: Scope) throws(GRPCReflectionError) {
    if let other = symbols.updateValue(scope.file, forKey: scope.prefix + name) {
      throw .declaredTwice(scope.prefix + name, files: [other, scope.file])
    }
  }

  private struct Scope {
    let file: String
    /// The enclosing package and messages, with a trailing dot.
    let prefix: String

    func inside(_ name: String) -> Scope { Scope(file: file, prefix: prefix + name + ".") }
  }
}

/// Inconsistent descriptors of services, detected when a server starts.
public enum GRPCReflectionError: Error, Equatable, CustomStringConvertible {
  case descriptors(service: String, reason: String)
  /// Two services have different files with the same name.
  case filesDiffer(String, service: String)
  case missingImport(String, of: String)
  case declaredTwice(String, files: [String])
  case undeclared(service: String)

  public var description: String {
    switch self {
    case .descriptors(let service, let reason): "the descriptors of \(service) are malformed: \(reason)"
    case .filesDiffer(let file, let service):
      "\(service) has another version of \(file) than a service before it; generate both from one schema"
    case .missingImport(let name, let file): "\(file) imports \(name), which no service includes"
    case .declaredTwice(let name, let files): "\(name) is declared in \(files.joined(separator: " and in "))"
    case .undeclared(let service): "the descriptors of \(service) do not declare it"
    }
  }
}

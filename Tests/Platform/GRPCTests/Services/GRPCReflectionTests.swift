import Core
import EchoService
import Protobuf
import Testing

@testable import GRPC

private typealias ReflectionRequest = Grpc_Reflection_V1_ServerReflectionRequest
private typealias ReflectionResponse = Grpc_Reflection_V1_ServerReflectionResponse
private typealias ProtoFile = Google_Protobuf_FileDescriptorProto

/// A service without methods, described by `files`.
private func service(_ name: String, _ files: [ProtoFile]) throws -> GRPCService {
  var set = Google_Protobuf_FileDescriptorSet()
  set.file = files
  let bytes = try set.serializedBytes()
  return GRPCService(name: name, handlers: [], descriptors: Base64.standard.encode(bytes.readable))
}

private func file(
  _ name: String, package: String = "", imports: [String] = [], services: [String] = [],
  _ change: (inout ProtoFile) -> Void = { _ in }
) -> ProtoFile {
  var file = ProtoFile()
  file.name = name
  file.package = package
  file.dependency = imports
  file.service = services.map { name in
    var service = Google_Protobuf_ServiceDescriptorProto()
    service.name = name
    return service
  }
  change(&file)
  return file
}

private func field(_ name: String, number: Int32 = 1, extends: String = "")
  -> Google_Protobuf_FieldDescriptorProto
{
  var field = Google_Protobuf_FieldDescriptorProto()
  field.name = name
  field.number = number
  field.extendee = extends
  return field
}

private func named<Descriptor: Message>(_ name: String, _ field: WritableKeyPath<Descriptor, String>)
  -> [Descriptor]
{
  var descriptor = Descriptor()
  descriptor[keyPath: field] = name
  return [descriptor]
}

/// A file with a declaration of every kind.
private let everyKind = file("kinds.proto", package: "a.b", services: ["S"]) { file in
  var kind = Google_Protobuf_EnumDescriptorProto()
  kind.name = "E"
  kind.value = named("ONE", \.name)
  var inner = Google_Protobuf_DescriptorProto()
  inner.name = "Inner"
  inner.extension = [field("inner_extra", number: 200, extends: ".a.b.M")]
  var message = Google_Protobuf_DescriptorProto()
  message.name = "M"
  message.field = [field("f")]
  message.oneofDecl = named("choice", \.name)
  message.nestedType = [inner]
  message.enumType = [kind]
  file.messageType = [message]
  kind.value = named("TWO", \.name)
  file.enumType = [kind]
  file.extension = [field("extra", number: 100, extends: ".a.b.M")]
  file.service[0].method = named("Call", \.name)
}

@Suite struct GRPCReflectionTests {
  private let echo = Varve_Testing_V1_EchoService.service(EchoRPCService())

  /// The responses to `questions` in one call.
  private func sendRequest(
    _ reflection: GRPCReflection, version: Int = 0, _ questions: [ReflectionRequest.OneOf_MessageRequest?]
  ) async throws -> [ReflectionResponse] {
    try await LoopbackCaller.with(reflection.services) { caller in
      let method = GRPCMethod<ReflectionRequest, ReflectionResponse>(
        reflection.services[version].handlers[0].path, .bidirectional)
      let call = try await caller.bidirectional(method)
      var responses: [ReflectionResponse] = []
      for question in questions {
        var request = ReflectionRequest()
        request.host = "here"
        request.messageRequest = question
        try await call.requests.send(request)
        let response = try #require(try await call.responses.next())
        #expect(response.originalRequest == request && response.validHost == "here")
        responses.append(response)
      }
      try await call.requests.finish()
      #expect(try await call.responses.next() == nil)
      return responses
    }
  }

  /// The names of the files in a response; nil for "not found".
  private func files(_ response: ReflectionResponse) throws -> [String]? {
    if response.errorResponse.errorCode == Int32(GRPCCode.notFound.rawValue) { return nil }
    return try response.fileDescriptorResponse.fileDescriptorProto.map {
      try ProtoFile(serializedBytes: $0).name
    }
  }

  @Test func listsServicesAndItself() async throws {
    let reflection = try GRPCReflection(of: [GRPCHealth().service, echo])
    for version in 0..<2 {
      let list = try await sendRequest(reflection, version: version, [.listServices("*")])[0]
        .listServicesResponse
      #expect(
        list.service.map(\.name) == [
          "grpc.health.v1.Health", "grpc.reflection.v1.ServerReflection",
          "grpc.reflection.v1alpha.ServerReflection", "varve.testing.v1.Echo",
        ])
    }
    #expect(
      reflection.services.map(\.name) == [
        "grpc.reflection.v1.ServerReflection", "grpc.reflection.v1alpha.ServerReflection",
      ])
  }

  @Test func findsFilesBySymbol() async throws {
    let reflection = try GRPCReflection(of: [try service("a.b.S", [everyKind])])
    let known = [
      "a.b.S", "a.b.S.Call", "a.b.M", "a.b.M.f", "a.b.M.choice", "a.b.M.Inner", "a.b.M.E", "a.b.M.ONE",
      "a.b.E",
      "a.b.TWO", "a.b.extra", "a.b.M.Inner.inner_extra",
    ]
    let unknown = [
      "", "a.b", "a.b.", ".a.b.M", "a.b.ONE", "a.b.M.E.ONE", "a.b.E.TWO", "b.M", "a.b.M.F", "kinds.proto",
    ]
    let responses = try await sendRequest(reflection, (known + unknown).map { .fileContainingSymbol($0) })
    for (name, response) in zip(known, responses) {
      #expect(try files(response) == ["kinds.proto"], "\(name)")
    }
    for (name, response) in zip(unknown, responses.dropFirst(known.count)) {
      #expect(try files(response) == nil, "\(name)")
    }
  }

  @Test func findsFilesWithImports() async throws {
    let base = file("base.proto")
    let left = file("left.proto", imports: ["base.proto"])
    let right = file("right.proto", imports: ["left.proto", "base.proto"])
    let top = file("top.proto", imports: ["right.proto", "left.proto"], services: ["S"])
    let reflection = try GRPCReflection(of: [try service("S", [base, left, right, top])])
    let table: [(String, [String]?)] = [
      ("top.proto", ["top.proto", "right.proto", "left.proto", "base.proto"]),
      ("right.proto", ["right.proto", "left.proto", "base.proto"]), ("base.proto", ["base.proto"]),
      ("gone.proto", nil), ("", nil), ("TOP.proto", nil), ("S", nil),
      ("grpc/reflection/v1/reflection.proto", ["grpc/reflection/v1/reflection.proto"]),
    ]
    let responses = try await sendRequest(reflection, table.map { .fileByFilename($0.0) })
    for ((name, expected), response) in zip(table, responses) {
      #expect(try files(response) == expected, "\(name)")
    }
  }

  @Test func findsExtensions() async throws {
    let reflection = try GRPCReflection(of: [try service("a.b.S", [everyKind])])
    func question(_ type: String, _ number: Int32) -> ReflectionRequest.OneOf_MessageRequest {
      var wanted = Grpc_Reflection_V1_ExtensionRequest()
      wanted.containingType = type
      wanted.extensionNumber = number
      return .fileContainingExtension(wanted)
    }
    let responses = try await sendRequest(
      reflection,
      [question("a.b.M", 100), question("a.b.M", 200), question("a.b.M", 1), question("a.b.N", 100)])
    #expect(
      try responses.map(files) == [["kinds.proto"], ["kinds.proto"], nil, nil])
    let numbers = try await sendRequest(
      reflection, ["a.b.M", "a.b.M.Inner", "a.b.E", "a.b.N"].map { .allExtensionNumbersOfType($0) })
    #expect(numbers[0].allExtensionNumbersResponse.extensionNumber == [100, 200])
    #expect(numbers[1].allExtensionNumbersResponse.baseTypeName == "a.b.M.Inner")
    #expect(numbers[1].allExtensionNumbersResponse.extensionNumber.isEmpty)
    #expect(numbers[2...].allSatisfy { $0.errorResponse.errorCode == 5 })
  }

  @Test func continuesAfterError() async throws {
    let reflection = try GRPCReflection(of: [echo])
    let responses = try await sendRequest(
      reflection, [nil, .fileByFilename("gone"), .fileContainingSymbol(echo.name)])
    #expect(responses[0].errorResponse.errorCode == Int32(GRPCCode.invalidArgument.rawValue))
    #expect(!responses[0].errorResponse.errorMessage.isEmpty)
    #expect(try files(responses[1]) == nil)
    #expect(try files(responses[2]) == ["testing/echo.proto"])
  }

  @Test func descriptorsSufficeToDecodeMessages() async throws {
    let reflection = try GRPCReflection(of: [echo])
    let files = try await sendRequest(reflection, [.fileContainingSymbol("varve.testing.v1.Echo.Chat")])[0]
    var set = Google_Protobuf_FileDescriptorSet()
    set.file = try files.fileDescriptorResponse.fileDescriptorProto.map { try ProtoFile(serializedBytes: $0) }
    let bytes = try set.serializedBytes()
    let types = try ProtobufDescriptors(fileDescriptorSet: bytes.readable)
    var message = Varve_Testing_V1_EchoRequest()
    message.text = "tea"
    let encoded = try message.serializedBytes()
    let json = try types.jsonUTF8Bytes(of: "varve.testing.v1.EchoRequest", bytes: encoded.readable)
    #expect(json == ByteBuffer(#"{"text":"tea"}"#))
  }

  @Test func servicesOfOneFileShareIt() throws {
    let both = [file("both.proto", services: ["S", "T"])]
    #expect(throws: Never.self) { try GRPCReflection(of: [try service("S", both), try service("T", both)]) }
  }

  /// A service without descriptors is listed but not described.
  @Test func listsServicesWithoutDescriptors() async throws {
    let reflection = try GRPCReflection(of: [GRPCService(name: "plain.S", handlers: [])])
    let responses = try await sendRequest(reflection, [.listServices(""), .fileContainingSymbol("plain.S")])
    #expect(responses[0].listServicesResponse.service.map(\.name).contains("plain.S"))
    #expect(try files(responses[1]) == nil)
  }

  @Test func refusesInconsistentDescriptors() throws {
    let s = file("s.proto", package: "p", services: ["S"])
    let table: [([GRPCService], GRPCReflectionError)] = [
      (
        [try service("p.S", [s]), try service("T", [file("s.proto", services: ["T"])])],
        .filesDiffer("s.proto", service: "T")
      ),
      (
        [try service("S", [file("s.proto", imports: ["gone.proto"], services: ["S"])])],
        .missingImport("gone.proto", of: "s.proto")
      ),
      ([try service("p.T", [s])], .undeclared(service: "p.T")),
      (
        [try service("p.S", [s, file("t.proto", package: "p", services: ["S"])])],
        .declaredTwice("p.S", files: ["s.proto", "t.proto"])
      ),
      (
        [
          try service("a.b.S", [everyKind]),
          try service(
            "T",
            [
              file("t.proto", services: ["T"]) {
                $0.extension = [field("again", number: 100, extends: ".a.b.M")]
              }
            ]),
        ], .declaredTwice("extension 100 of a.b.M", files: ["kinds.proto", "t.proto"])
      ),
    ]
    for (services, error) in table {
      #expect(throws: error) { try GRPCReflection(of: services) }
      #expect(!error.description.isEmpty)
    }
    for damaged in ["!", "AAAA", "CgEB"] {
      let service = GRPCService(name: "S", handlers: [], descriptors: damaged)
      let error = #expect(throws: GRPCReflectionError.self) { try GRPCReflection(of: [service]) }
      guard case .descriptors(service: "S", _) = error else {
        Issue.record("\(damaged): \(String(describing: error))")
        continue
      }
    }
  }
}

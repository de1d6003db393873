import Core
import EchoService
import Foundation
import GRPC
import HTTP
import HTTPServer
import Observability
import Runtime
import TestKit
import Testing

@Suite("Interop with grpcio's client") struct PythonClientTests {
  @Test(.timeLimit(.minutes(10))) func servesGrpcioClient() async throws {
    try await GRPCServerFixture.with { fixture in
      let printed = try await EchoPeer.run("grpc_client_peer.py", ["\(fixture.port)"])
      let expected = [
        "wait_for_ready: 'a'",
        "empty: '0'",
        "large: 'True'",
        "too_large: 'RESOURCE_EXHAUSTED a message of 5242885 bytes exceeds the limit of 4194304'",
        #"metadata: "some text b'\\x00\\xff\\x01' the end""#,
        #"status_text: 'FAILED_PRECONDITION 50 % of Ünïcode\n'"#,
        "every_status: 'True'",
        "deadline: 'DEADLINE_EXCEEDED True'",
        "deadline_in_stream: 'DEADLINE_EXCEEDED True'",
        "cancelled: 'CANCELLED'",
        "collected: '2000 1000 2890'",
        "collected_nothing: '0'",
        "collect_failing: 'INVALID_ARGUMENT enough'",
        "expanded: '5000 True'",
        "slow_reader: '20000000'",
        "chatted: 'True'",
        "compressed: 'True'",
        "deflated: 'UNIMPLEMENTED'",
        "bomb: 'RESOURCE_EXHAUSTED'",
        "unknown_method: 'UNIMPLEMENTED unknown method Nothing of service varve.testing.v1.Echo'",
        "unknown_service: 'UNIMPLEMENTED unknown service varve.testing.v1.Nobody'",
        "no_message: 'INTERNAL malformed varve.testing.v1.EchoRequest'",
        "two_requests: 'UNIMPLEMENTED /varve.testing.v1.Echo/Unary accepts only one request'",
        "no_request: 'UNIMPLEMENTED /varve.testing.v1.Echo/Unary needs a request'",
        "at_once: 'True'",
        "refused: 'PERMISSION_DENIED x-refuse says so'",
      ]
      #expect(printed.count == expected.count)
      for (one, other) in zip(printed, expected) { #expect(one == other) }
      let method = #"server="test",method="/varve.testing.v1.Echo/Unary""#
      #expect((fixture.count(#"varve_grpc_calls_total{\#(method),code="OK"}"#) ?? 0) > 500)
      // One or two: the client may disconnect before the server's deadline passes.
      #expect((fixture.count(#"varve_grpc_calls_total{\#(method),code="DEADLINE_EXCEEDED"}"#) ?? 0) >= 1)
    }
  }
}

/// A server of Echo with its metrics.
struct GRPCServerFixture: Sendable {
  let port: UInt16
  let metrics: MetricRegistry
  let server: HTTPServer

  /// Runs `body` with a server of Echo that returns the metadata it receives.
  static func with<Result>(
    services: [GRPCService] = [], configure: (inout GRPCRouter.Configuration) -> Void = { _ in },
    _ body: (GRPCServerFixture) async throws -> Result
  ) async throws -> Result {
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    let logs = try LoggingPipeline(sink: MemorySink(), levels: try LogLevels(parsing: "debug"))
    let metrics = MetricRegistry()
    var configuration = GRPCRouter.Configuration(name: "test")
    configuration.interceptors = [Echoing()]
    configure(&configuration)
    let router = GRPCRouter(
      [Varve_Testing_V1_EchoService.service(EchoRPCService())] + services, configuration, metrics: metrics,
      logger: logs.logger("grpc"))
    do {
      var http = HTTPServer.Configuration(name: "test", address: .ip(.loopbackV4, port: 0))
      http.limits.bodyBytesMaximum = .max
      let server = try HTTPServer(
        http, on: group, time: SystemTime(), metrics: metrics, logger: logs.logger("http"), handler: router)
      guard let port = server.address.port else { throw TestFailure("the server has no port") }
      let result = try await body(GRPCServerFixture(port: port, metrics: metrics, server: server))
      await server.drain(within: .zero)
      await group.shutdown()
      return result
    } catch {
      await group.shutdown()
      throw error
    }
  }

  /// The value of a series.
  func count(_ series: String) -> Int? {
    var buffer = ByteBuffer()
    metrics.render(into: &buffer)
    let lines = buffer.withReadableBytes { String(decoding: $0, as: UTF8.self) }.split(separator: "\n")
    guard let line = lines.first(where: { $0.hasPrefix(series + " ") }) else { return nil }
    return line.split(separator: " ").last.flatMap { Int($0) }
  }
}

/// Returns the metadata of a call in its response, or refuses the call.
private struct Echoing: GRPCInterceptor {
  func intercept(_ call: GRPCCall) async throws(GRPCStatus) {
    if call.metadata.text("x-refuse") != nil {
      throw GRPCStatus(.permissionDenied, "x-refuse says so")
    }
    if let text = call.metadata.text("x-text") {
      try call.responseMetadata.append("x-text", text)
      try call.trailingMetadata.append("x-trailer", "the end")
    }
    if let bytes = call.metadata.bytes("x-bytes-bin") {
      try call.responseMetadata.append("x-bytes-bin", bytes: bytes)
    }
  }
}

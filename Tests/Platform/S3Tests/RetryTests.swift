import Core
import HTTP
import HTTPClient
import HTTPServer
import Observability
import Runtime
import TLS
import TestKit
import Testing

@testable import S3

/// Retries after errors of the service and after lost connections.
@Suite struct RetryTests {
  private enum ScriptedResponse {
    /// A status with a body.
    case whole(Int, String = "")
    /// The requested range of `object`; with a length, the connection closes after that many bytes.
    case part(endingAfter: Int? = nil)
  }

  /// Larger than the socket buffers, so that a client has received a part when the connection ends.
  private static let object = ByteBuffer.random(24 << 20)

  /// A server that responds by a script and records its requests.
  private struct Script: HTTPHandler {
    let responses: [ScriptedResponse]
    let requests = LockedValue<[String]>([])

    func respond(to exchange: inout Exchange) async throws(HTTPError) {
      let range = exchange.request.fields["range"].map { " \($0)" } ?? ""
      let tag = exchange.request.fields["if-match"].map { " of \($0)" } ?? ""
      let note = "\(exchange.request.method)\(range)\(tag)"
      let number = requests.withLock { requests in
        requests.append(note)
        return requests.count
      }
      _ = try await exchange.collect(limit: .max)
      switch responses[min(number, responses.count) - 1] {
      case .whole(let status, let text):
        try await exchange.respond(HTTPStatus(status), body: ByteBuffer(text))
      case .part(let end):
        let start = Int(range.prefix { $0 != "-" }.drop { !$0.isNumber }) ?? 0
        let part = RetryTests.object.slice(from: start, count: RetryTests.object.count - start)
        exchange.fields.append("ETag", "\"t\"")
        try await exchange.start(HTTPResponseHead(206), length: .exactly(part.count))
        try await exchange.write(part.slice(from: 0, count: end ?? part.count))
        if end != nil { throw .internalFailure(ObjectStorageError.cancelled) }
        try await exchange.finish()
      }
    }
  }

  /// Runs `body` with a bucket whose server sends `responses`, and returns the requests.
  private func requests(
    _ responses: ScriptedResponse..., certificates: TemporaryFolder? = nil,
    by body: (Bucket) async throws -> Void
  ) async throws -> [String] {
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    let script = Script(responses: responses)
    var listening = HTTPServer.Configuration(name: "script", address: .ip(.loopbackV4, port: 0))
    listening.limits.bodyBytesMaximum = 64 << 20
    var trust = TLSClientConfiguration()
    if let certificates {
      let certificate = certificates.path("certificate.pem")
      let key = certificates.path("key.pem")
      listening.tls = try TLSServerContext(
        TLSServerConfiguration(identities: [TLSIdentity(certificateFile: certificate, keyFile: key)]))
      trust.trust = .authorities(file: certificate)
    }
    let server = try HTTPServer(
      listening, on: group, time: SystemTime(), metrics: MetricRegistry(), logger: .disabled, handler: script)
    let client = try HTTPClient.forObjects(name: "test", on: group, trust: trust)
    var configuration = Bucket.Configuration(
      try BucketAddress(
        "b", endpoint: "\(certificates == nil ? "http" : "https")://\(server.addresses[0])", region: "r"),
      region: "r", key: nil)
    configuration.backoff = .nanoseconds(1)
    let outcome: Result<Void, any Error>
    do {
      outcome = .success(try await body(Bucket(configuration, client: client, on: group)))
    } catch {
      outcome = .failure(error)
    }
    await client.shutDown(within: .zero)
    await server.drain(within: .zero)
    await group.shutdown()
    try outcome.get()
    return script.requests.withLock { $0 }
  }

  @Test func retriesAfterTransientErrors() async throws {
    let requests = try await requests(
      .whole(503), .whole(400, "<Error><Code>RequestTimeout</Code></Error>"), .whole(200)
    ) { bucket in try await bucket.put(ByteBuffer("data"), as: "a") }
    #expect(requests == ["PUT", "PUT", "PUT"])
  }

  @Test func connectsWithTLS() async throws {
    let folder = try TemporaryFolder()
    _ = try InteropProgram.run(
      "openssl",
      [
        "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
        "-subj", "/CN=127.0.0.1", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", folder.path("key.pem"),
        "-out", folder.path("certificate.pem"),
      ])
    let requests = try await requests(.whole(200), certificates: folder) { bucket in
      try await bucket.put(ByteBuffer("data"), as: "a")
    }
    #expect(requests == ["PUT"])
  }

  @Test func doesNotRetryPermanentErrors() async throws {
    let requests = try await requests(.whole(403)) { bucket in
      await expectFailure("403") { try await bucket.put(ByteBuffer("data"), as: "a") }
    }
    #expect(requests == ["PUT"])
  }

  @Test func limitsRetries() async throws {
    let requests = try await requests(.whole(500)) { bucket in
      await expectFailure("500") { _ = try await bucket.summary(of: "a") }
    }
    #expect(requests == Array(repeating: "HEAD", count: 5))
  }

  @Test func resumesRangeAfterLostConnection() async throws {
    let object = Self.object
    let requests = try await requests(.part(endingAfter: 20 << 20), .part()) { bucket in
      let whole = try await bucket.read("a", 10..<object.count)
      #expect(whole == object.slice(from: 10, count: object.count - 10))
    }
    let end = object.count - 1
    #expect(requests.count == 2 && requests[0] == "GET bytes=10-\(end)")
    #expect(requests[1].hasSuffix("-\(end) of \"t\"") && !requests[1].hasPrefix("GET bytes=10-"))
  }

  @Test func detectsErrorsInSuccessfulResponses() async throws {
    let data = ByteBuffer(repeating: 7, count: MultipartPlan.partBytesDefault + 1)
    let requests = try await requests(
      .whole(200, "<R><UploadId>u</UploadId></R>"), .whole(200), .whole(200),
      .whole(200, " <Error><Code>InternalError</Code></Error>"),
      .whole(200, "<Error><Code>InvalidPart</Code></Error>"), .whole(204)
    ) { bucket in
      await expectFailure("InvalidPart") {
        try await bucket.upload("a", bytes: data.count, concurrency: 1) { part in
          data.slice(from: part.lowerBound, count: part.count)
        }
      }
    }
    #expect(requests == ["POST", "PUT", "PUT", "POST", "POST", "DELETE"])
  }
}

import Core
import HTTP
import HTTPClient
import HTTPServer
import Identity
import JSON
import Observability
import Runtime
import SyncGateway
import TestKit
import Testing
import TokenTestKit

@Suite("Authentication by access tokens", .timeLimit(.minutes(10))) struct AuthenticatorTests {
  /// A server that publishes a document and counts requests.
  private final class Publisher: HTTPHandler {
    let document: LockedValue<String?>
    let requests = LockedValue(0)

    init(_ document: String?) { self.document = LockedValue(document) }

    func respond(to exchange: inout Exchange) async throws(HTTPError) {
      requests.withLock { $0 += 1 }
      guard let text = document.withLock({ $0 }) else { return try await exchange.respond(HTTPResponse(500)) }
      try await exchange.respond(HTTPResponse(contentType: "application/json", body: ByteBuffer(text)))
    }
  }

  /// The objects of a test.
  private struct Fixture {
    let issuer: Issuer
    let publisher: Publisher
    let authenticator: Authenticator
    let time: ManualTime

    func refusal(of token: String) async -> AccessTokenError? {
      do throws(AccessTokenError) {
        _ = try await authenticator.identity(of: token)
        return nil
      } catch {
        return error
      }
    }
  }

  private func withServer(
    timing: IssuerKeyCache.Timing = IssuerKeyCache.Timing(), isBroken: Bool = false,
    _ body: (Fixture) async throws -> Void
  ) async throws {
    var loops = EventLoopGroup.Configuration(loops: 1)
    loops.poolThreads = 1
    let group = try EventLoopGroup(loops)
    let metrics = MetricRegistry()
    let time = ManualTime()
    // The issuer's URL contains the port, which is known once the server listens.
    let publisher = Publisher(nil)
    let server = try HTTPServer(
      HTTPServer.Configuration(name: "issuer", address: .ip(.loopbackV4, port: 0)), on: group,
      time: SystemTime(),
      metrics: metrics, logger: .disabled, handler: publisher)
    let issuer = try Issuer("http://127.0.0.1:\(server.address.port ?? 0)")
    if !isBroken { publisher.document.withLock { $0 = issuer.document() } }
    let client = HTTPClient(HTTPClient.Configuration(name: "test"), on: group, metrics: metrics)
    let trusted = [TrustedIssuer(url: issuer.url)]
    let authenticator = Authenticator(
      AccessPolicy(issuers: trusted, personalSpaces: .claim), issuers: trusted, timing: timing,
      client: client,
      on: group, time: time, logger: .disabled, metrics: metrics)
    let outcome: Result<Void, any Error>
    do {
      outcome = .success(
        try await body(
          Fixture(issuer: issuer, publisher: publisher, authenticator: authenticator, time: time)))
    } catch {
      outcome = .failure(error)
    }
    await client.shutDown(within: .zero)
    await server.drain(within: .zero)
    await group.shutdown()
    try outcome.get()
  }

  private static let end: JSONValue = 4_102_444_800

  @Test func fetchesIssuerKeysOnce()
    async throws
  {
    try await withServer { fixture in
      let token = try fixture.issuer.token(expires: Self.end)
      for _ in 0..<3 { #expect(try await fixture.authenticator.identity(of: token).user == "user-123") }
      #expect(fixture.publisher.requests.withLock { $0 } == 1)
    }
  }

  @Test func tokenIsNotJudgedWithoutIssuerKeys() async throws {
    try await withServer(isBroken: true) { fixture in
      let token = try fixture.issuer.token(expires: Self.end)
      #expect(await fixture.refusal(of: token) == .unavailable)
    }
  }

  @Test func usesCachedKeysWhileIssuerIsUnavailable() async throws {
    var timing = IssuerKeyCache.Timing()
    timing.freshFor = .milliseconds(10)
    timing.fetchInterval = .zero
    try await withServer(timing: timing) { fixture in
      let token = try fixture.issuer.token(expires: Self.end)
      #expect(await fixture.refusal(of: token) == nil)
      fixture.publisher.document.withLock { $0 = nil }
      fixture.time.advance(by: .seconds(1))
      #expect(await fixture.refusal(of: token) == nil)
      #expect(fixture.publisher.requests.withLock { $0 } == 2)
      fixture.time.advance(by: .seconds(25 * 3600))
      #expect(await fixture.refusal(of: token) == .unavailable)
    }
  }

  @Test func usesKeysOfNamedIssuerOnly()
    async throws
  {
    try await withServer { fixture in
      let other = try Issuer(fixture.issuer.url)
      #expect(try await fixture.refusal(of: other.token(expires: Self.end)) == .invalid)
      #expect(try await fixture.refusal(of: Issuer().token(expires: Self.end)) == .untrusted)
    }
  }

  @Test func limitsFetchesForUnknownKeyIDs() async throws {
    try await withServer { fixture in
      await withTaskGroup { tasks in
        for number in 0..<200 {
          tasks.addTask {
            let token = try? fixture.issuer.token(expires: Self.end, keyID: "made-up-\(number)")
            let refusal = await fixture.refusal(of: token ?? "")
            // A token that comes after the request has ended is not judged.
            #expect(refusal == .invalid || refusal == .unavailable)
          }
        }
      }
      #expect(fixture.publisher.requests.withLock { $0 } == 1)
      fixture.time.advance(by: .seconds(11))
      let another = try fixture.issuer.token(expires: Self.end, keyID: "another")
      #expect(await fixture.refusal(of: another) == .invalid)
      #expect(fixture.publisher.requests.withLock { $0 } == 2)
    }
  }
}

import Core
import HTTP
import Runtime
import TestKit
import Testing

@testable import HTTPClient

@Suite("Retry policy") struct PolicyTests {
  // MARK: Retries

  static let lost = HTTPClientError.connectionLost(.network(.closed), mayHaveBeenProcessed: true)
  static let safelyLost = HTTPClientError.connectionLost(.network(.closed), mayHaveBeenProcessed: false)

  static let retries: [(error: HTTPClientError, get: Bool, post: Bool)] = [
    (lost, true, false),
    (safelyLost, true, true),
    (.cannotConnect(to: "x", .closed), true, true),
    (.timedOut(.connect, mayHaveBeenProcessed: false), true, true),
    (.timedOut(.handshake, mayHaveBeenProcessed: false), true, true),
    (.timedOut(.connection, mayHaveBeenProcessed: false), false, false),
    (.timedOut(.head, mayHaveBeenProcessed: true), false, false),
    (.timedOut(.request, mayHaveBeenProcessed: false), false, false),
    (.reset(.refusedStream), true, true),
    (.reset(.internalError), true, false),
    (.reset(.cancel), false, false),
    (.connectionClosing, true, true),
    (.tooManyStreams(limit: 1), true, true),
    (.limitExceeded(.waitingRequests, limit: 1), false, false),
    (.limitExceeded(.responseBody, limit: 1), false, false),
    (.malformedResponse("x"), false, false),
    (.respondedEarly, false, false),
    (.cancelled, false, false),
    (.shutDown, false, false),
    (.bodyFailed(HTTPBodyError.wroteTooMuch), false, false),
  ]

  @Test(arguments: retries.indices) func retriesByErrorAndMethod(_ index: Int) {
    let (error, get, post) = Self.retries[index]
    let policy = HTTPRetryPolicy()
    #expect(policy.retries(error, .get, attempt: 1, canSendBody: true) == get, "\(error)")
    #expect(policy.retries(error, .post, attempt: 1, canSendBody: true) == post, "\(error)")
    #expect(!policy.retries(error, .get, attempt: policy.attemptsMaximum, canSendBody: true))
    #expect(!policy.retries(error, .get, attempt: 1, canSendBody: false))
  }

  @Test func backoffIsExponentialWithJitter() {
    let policy = HTTPRetryPolicy()
    let random = SeededRandom(seed: 7)
    var seen: Set<Duration> = []
    for attempt in 1...12 {
      let full = min(policy.backoff * (1 << (attempt - 1)), policy.backoffMaximum)
      for _ in 0..<20 {
        let pause = policy.pause(after: Self.lost, attempt: attempt, random)
        #expect(pause >= full / 2 && pause <= full)
        seen.insert(pause)
      }
    }
    #expect(seen.count > 100)
    #expect(policy.pause(after: Self.safelyLost, attempt: 1, random) == .zero)
    #expect(policy.pause(after: Self.safelyLost, attempt: 2, random) > .zero)
    #expect(policy.pause(after: .connectionClosing, attempt: 2, random) == .zero)
  }

  @Test(arguments: [
    (503, "7", HTTPMethod.get, Duration?.some(.seconds(7))),
    (429, "0", .put, .zero),
    (503, "Sun, 06 Nov 1994 08:49:40 GMT", .get, .seconds(3)),
    (503, "Sun, 06 Nov 1994 08:49:30 GMT", .get, .zero),
    (503, "11", .get, nil),
    (503, "-1", .get, nil),
    (503, "soon", .get, nil),
    (503, "", .get, nil),
    (503, "99999999999999999999", .get, nil),
    (503, "7", .post, nil),
    (500, "7", .get, nil),
  ]) func honorsRetryAfterForConfiguredStatuses(
    _ status: Int, _ value: String, _ method: HTTPMethod, _ expected: Duration?
  ) {
    var policy = HTTPRetryPolicy()
    let head = HTTPResponseHead(HTTPStatus(status), fields: ["Retry-After": value])
    let now: Int64 = 784_111_777
    #expect(policy.pause(response: head, method, attempt: 1, canSendBody: true, now: now) == nil)
    policy.statuses = [429, 503]
    #expect(policy.pause(response: head, method, attempt: 1, canSendBody: true, now: now) == expected)
    #expect(policy.pause(response: head, method, attempt: 3, canSendBody: true, now: now) == nil)
    #expect(policy.pause(response: head, method, attempt: 1, canSendBody: false, now: now) == nil)
    let silent = HTTPResponseHead(HTTPStatus(status))
    #expect(policy.pause(response: silent, method, attempt: 1, canSendBody: true, now: now) == nil)
  }

  // MARK: Heads

  @Test func clientOverridesFramingFields() throws {
    let request = try HTTPClientRequest(
      .post, "http://a:81/x?y",
      fields: [
        "Host": "evil", "Content-Length": "99", "Transfer-Encoding": "chunked", "Connection": "close",
        "TE": "x",
        "Upgrade": "y", "Expect": "100-continue", "Keep-Alive": "z", "X-Mine": "1",
      ], body: .bytes(ByteBuffer("abc")))
    let configuration = HTTPClient.Configuration(name: "test")
    let head = request.head(configuration, .http2)
    #expect(head.authority == "a:81" && head.target == "/x?y")
    #expect(
      head.fields.pairs.map { "\($0.name): \($0.value)" } == [
        "X-Mine: 1", "User-Agent: varve", "Content-Length: 3",
      ])
    #expect(request.head(configuration, .http11).fields.pairs.map(\.name) == ["X-Mine", "User-Agent"])
  }
}

import AdminGateway
import CommandLine
import Core
import EventLog
import HTTP
import JSON
import Runtime
import TestKit
import Testing

@Suite("Operations") struct OperationTests {
  @Test(arguments: Way.allCases) func everyWayGivesTheSameResultsAndErrors(way: Way) async throws {
    try await APIFixture.with { node in
      let request = Target(topic: "a/b ü&", count: 3)
      let outcome = try await node.call(Operations.show, request, by: way)
      #expect(
        try outcome.response.decoded(as: Target.self) == request && outcome.warnings == ["100% ünusual"])
      #expect(try await node.call(Operations.change, by: way).position == "orders-0@1")
      let missing = try await problem { try await node.call(Operations.show, Target(fails: true), by: way) }
      #expect(missing?.status == 404)
      #expect(missing?.failure == .notFound("there is no topic orders", hint: "create it"))
    }
  }

  @Test(arguments: Way.allCases) func linesArriveWholeInBothDirections(way: Way) async throws {
    try await APIFixture.with { node in
      var pieces = ["1\n2", "2", "\n3"].map { ByteBuffer($0) }
      let outcome = try await node.call(
        Operations.upload, by: way, input: { pieces.isEmpty ? nil : pieces.removeFirst() })
      #expect(outcome.response == ["1", "22", "3"])
      var received = ByteBuffer()
      let failure = try await problem {
        try await node.call(
          Operations.lines, Target(count: 3, fails: true), by: way, output: { received.append($0) })
      }
      #expect(String(validating: received) == "0\n1\n2\n" && failure?.detail == "damaged")
    }
  }

  @Test(arguments: Way.allCases) func aClientThatFailsEndsItsStream(way: Way) async throws {
    try await APIFixture.with { node in
      await #expect(throws: CancellationError.self) {
        try await node.call(Operations.lines, by: way, output: { _ in throw CancellationError() })
      }
      try await waitUntil { node.bench.openStreams.withLock { $0 } == 0 }
      var pieces = [ByteBuffer("1\n")]
      await #expect(throws: CommandLineError.self) {
        try await node.call(
          Operations.upload, by: way,
          input: {
            guard let piece = pieces.popLast() else { throw CommandLineError.notUnicode("the input") }
            return piece
          })
      }
      try await waitUntil { node.bench.outcomes.last?.hasSuffix("stopped") == true }
    }
  }

  @Test func rightsAreThoseOfTheTokenAlone() async throws {
    let cases: [(token: String?, operation: Operations.Operation<Int>, topic: String, status: Int?)] = [
      (nil, Operations.whole, "orders", 401), ("wrong", Operations.whole, "orders", 401),
      ("reader", Operations.whole, "orders", nil), ("reader", Operations.change, "orders", 403),
      ("shop", Operations.whole, "shop.a", 403), ("shop", Operations.change, "orders", 403),
      ("shop", Operations.change, "shop.a", nil), ("manager", Operations.secret, "orders", 403),
    ]
    try await APIFixture.with { node in
      for (token, operation, topic, status) in cases {
        let refusal = try await problem { try await node.call(operation, Target(topic: topic), token: token) }
        #expect(refusal?.status == status, "\(token ?? "anonymous") \(operation.route.name) \(topic)")
      }
      #expect(
        node.bench.outcomes == [
          "reader orders refused", "shop orders refused", "shop shop.a begun", "shop shop.a succeeded",
        ])
    }
  }

  @Test func aRevokedTokenLosesItsStream() async throws {
    try await APIFixture.with { node in
      let failure = try await problem {
        try await node.call(
          Operations.lines, output: { _ in node.access.principals.replace(.configuration, with: []) })
      }
      #expect(failure?.status == 403)
    }
  }

  @Test func guessingTokensIsLimited() async throws {
    try await APIFixture.with { node in
      for _ in 0..<10 {
        #expect(try await problem { try await node.call(Operations.whole, token: "x") }?.status == 401)
      }
      #expect(try await problem { try await node.call(Operations.whole) }?.status == 429)
      try await node.call(Operations.whole, by: .socket)
    }
  }

  @Test func badRequestsAreRefusedWithProblems() async throws {
    let path = "/api/v1/topics/orders"
    let cases:
      [(method: HTTPMethod, target: String, fields: HTTPFields, body: String?, status: Int, code: String)] = [
        (.post, path, ["Origin": "http://evil.example"], nil, 403, "cross_site"),
        (.post, path, ["Sec-Fetch-Site": "cross-site"], nil, 403, "cross_site"),
        (.post, path, ["Content-Type": "text/plain"], "{}", 415, "unsupported_media_type"),
        (.post, path, [:], #"{"cuont": 1}"#, 400, "invalid_request"),
        (.post, path, [:], #"{"topic": "other"}"#, 400, "invalid_request"),
        (.post, path, [:], "[]", 400, "invalid_request"),
        (.post, path, ["Idempotency-Key": String(repeating: "k", count: 129)], nil, 400, "invalid_request"),
        (.post, path + "/lines", [:], String(repeating: "\n", count: 65), 413, "body_too_large"),
        (.delete, path, [:], "{}", 413, "body_too_large"),
        (.get, path + "?count=x", [:], nil, 400, "invalid_request"),
        (.put, path, [:], nil, 405, "method_not_allowed"),
        (.get, "/api/v2", [:], nil, 404, "not_found"),
      ]
    try await APIFixture.with { node in
      for (method, target, fields, body, status, code) in cases {
        let response = try await node.send(method, target, fields: fields, body: body)
        #expect(
          response.status == status && response.body?["code"] == .string(code),
          "\(method) \(target) \(fields)")
        #expect(response.body?["request_id"]?.string == response.fields["x-request-id"])
      }
      #expect(node.bench.outcomes.isEmpty)
    }
  }

  @Test func aRepeatedRequestGetsTheFirstResponse() async throws {
    let steps: [(key: String, body: String, response: JSONValue)] = [
      ("a", "{}", 1), ("a", "{}", 1), ("b", "{}", 2), ("a", #"{"count": 1}"#, "key_reused"),
      ("c", #"{"fails": true}"#, "refused"), ("c", "{}", 3),
    ]
    try await APIFixture.with { node in
      for step in steps {
        let body = try await node.send(
          .post, "/api/v1/topics/orders", fields: ["Idempotency-Key": step.key], body: step.body
        ).body
        #expect((body?["code"] ?? body) == step.response, "\(step)")
      }
    }
  }

  @Test func withoutTheAuditOnlySpaceIsFreedOrTheOwnerActs() async throws {
    try await APIFixture.with { node in
      node.bench.isDiskFull.withLock { $0 = true }
      #expect(try await problem { try await node.call(Operations.change) }?.status == 507)
      #expect(try await node.call(Operations.free).response == 1)
      let outcome = try await node.call(Operations.change, by: .socket)
      #expect(outcome.response == 2 && outcome.warnings.count == 1)
    }
  }

  @Test func theOwnerWaitsForTheStart() async throws {
    try await APIFixture.with(isOpen: false) { node in
      let early = try await problem { try await node.call(Operations.whole) }
      async let waiting = node.call(Operations.change, by: .socket)
      node.api.open()
      let outcome = try await waiting
      #expect(early?.code == "starting" && outcome.response == 1)
    }
  }

  @Test func jobsAndStreamsEndBeforeTheStop() async throws {
    try await APIFixture.with { node in
      try await node.call(Operations.job)
      let stream = try await problem {
        try await node.call(Operations.lines, output: { _ in await node.api.close() })
      }
      let late = try await problem { try await node.call(Operations.change, by: .socket) }
      #expect(stream?.code == "stopping" && late?.code == "stopping")
      #expect(node.bench.outcomes == ["manager orders begun", "manager orders stopped"])
    }
  }

  @Test func theDocumentDescribesEveryOperation() async throws {
    try await APIFixture.with { node in
      let paths = try await node.send(.get, "/openapi.json").body?["paths"]
      let topic = paths?["/api/v1/topics/{topic}"]
      #expect(
        topic?["get"]?["parameters"]?.array?.map { $0["name"] } == [
          "topic", "count", "fails", "X-Varve-Position",
        ])
      let body = topic?["post"]?["requestBody"]?["content"]?["application/json"]?["schema"]
      #expect(body?["properties"]?["count"]?["type"] == ["integer", "null"] && body?["required"] == nil)
      #expect(
        paths?["/api/v1/topics/{topic}/job"]?["post"]?["responses"]?["202"] != nil
          && paths?["/healthz"] != nil)
    }
  }
}

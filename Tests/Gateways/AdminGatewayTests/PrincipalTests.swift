import AdminGateway
import CommandLine
import Core
import EventLog
import HTTP
import JSON
import Runtime
import TestKit
import Testing

@Suite("Revoked and greedy principals") struct PrincipalTests {
  private func origin(_ token: String, in node: APIFixture) throws -> RequestOrigin {
    let rights = try #require(node.access.rights(ofToken: token))
    return RequestOrigin(Caller(rights, address: ""), id: "1")
  }

  @Test func aSuccessorSharesNeitherResponsesNorCommandIDs() async throws {
    let operation = Operations.Operation("id", .post, "/", right: .manage, "", example: Target()) { _, call in
      call.nextCommandID().flatMap { String(validating: $0) }
    }
    try await APIFixture.with { node in
      var responses: [JSONValue] = []
      for token in ["first", "first", "second"] {
        node.access.principals.replace(.log, with: [Principal(.manage, name: "boss", token: token)])
        var origin = try origin(token, in: node)
        origin.idempotencyKey = "k"
        let request = try JSONValue(encoding: Target())
        responses.append(
          try await node.api.perform(operation.bound(to: node.bench), request, from: origin).response)
      }
      #expect(responses[0] == responses[1] && responses[1] != responses[2])
    }
  }

  @Test func noLineIsSentAfterARevocation() async throws {
    try await APIFixture.with { node in
      let operation = Operations.Operation(
        "late", .get, "/", right: .read, "", example: Target(), kind: .writesLines
      ) {
        [access = node.access] _, call in
        try await call.write(line: 1)
        access.principals.replace(.configuration, with: [])
        try await call.write(line: 2)
        return 0
      }
      var received = ByteBuffer()
      let failure = try await problem {
        try await node.api.perform(
          operation.bound(to: node.bench), JSONValue(encoding: Target()), from: origin("reader", in: node),
          output: { received.append($0) })
      }
      #expect(failure?.status == 403 && String(validating: received) == "1\n")
    }
  }

  @Test func anUploadCannotBeFinishedAfterARevocation() async throws {
    try await APIFixture.with { node in
      let failure = try await problem {
        try await node.api.perform(
          Operations.upload.bound(to: node.bench), JSONValue(encoding: Target()),
          from: origin("manager", in: node),
          input: {
            node.access.principals.replace(.configuration, with: [])
            return nil
          })
      }
      #expect(failure?.status == 403)
    }
  }

  @Test func aPrincipalGetsHalfOfTheCalls() async throws {
    let share = AdminAPI.callsMaximum / 2
    try await APIFixture.with { node in
      try await withThrowingTaskGroup(of: Void.self) { group in
        let reader = try origin("reader", in: node)
        for _ in 0..<share {
          group.addTask {
            _ = try await node.api.perform(
              Operations.lines.bound(to: node.bench), JSONValue(encoding: Target(count: 1)), from: reader,
              output: { _ in try await node.bench.gate.acquire() })
          }
        }
        try await waitUntil { node.bench.openStreams.withLock { $0 } == share }
        #expect(try await problem { try await node.call(Operations.whole, token: "reader") }?.status == 429)
        try await node.call(Operations.change)
        node.bench.gate.release(share)
        try await group.waitForAll()
      }
    }
  }

  @Test func aPrincipalGetsHalfOfTheJobs() async throws {
    try await APIFixture.with { node in
      for number in 0...JobTable.runningMaximum / 2 {
        let refusal = try await problem {
          try await node.call(Operations.job, Target(topic: "shop.\(number)"), token: "shop")
        }
        #expect(refusal?.status == (number < JobTable.runningMaximum / 2 ? nil : 429))
      }
      try await node.call(Operations.job)
    }
  }

  @Test func aPrincipalGetsHalfOfTheMemory() async throws {
    let held = LockedValue<RequestMemory?>(nil)
    let hold = Operations.Operation("hold", .get, "/", right: .read, "", example: Target()) { _, call in
      let memory = call.reserveMemory()
      try memory.resize(to: AdminAPI.requestBytesMaximum / 2)
      held.withLock { $0 = memory }
      return 0
    }
    try await APIFixture.with { node in
      let request = try JSONValue(encoding: Target())
      func upload(from origin: RequestOrigin) async throws {
        var pieces = [ByteBuffer(String(repeating: "x", count: MemoryBudget.smallMessageBytes + 1))]
        _ = try await node.api.perform(
          Operations.upload.bound(to: node.bench), request, from: origin, input: { pieces.popLast() })
      }
      let manager = try origin("manager", in: node)
      _ = try await node.api.perform(hold.bound(to: node.bench), request, from: manager)
      let refusal = await #expect(throws: CommandFailure.self) { try await upload(from: manager) }
      #expect(refusal?.reason == "too_many_requests")
      try await upload(from: RequestOrigin(.owner(at: "socket"), id: "1"))
      held.withLock { $0?.release() }
      try await upload(from: manager)
    }
  }

  @Test func failedAttemptsDoNotFillTheAudit() async throws {
    let stop = Operations.Operation<Int>(
      "stop", .delete, "/", right: .describe, scope: .checkedByWork, "", example: Target()
    ) {
      _, _ in throw CommandFailure.notFound("there is no such job", hint: "list them")
    }
    let maximum = AdminAPI.failedAttemptsMaximum
    try await APIFixture.with { node in
      for (token, last) in [("reader", 429), ("manager", 404)] {
        for number in 0...maximum {
          let failure = try await problem {
            try await node.api.perform(
              stop.bound(to: node.bench), JSONValue(encoding: Target()), from: origin(token, in: node))
          }
          #expect(failure?.status == (number < maximum ? 404 : last))
        }
      }
      #expect(node.bench.outcomes.count { $0.hasPrefix("reader") } == 2 * maximum)
    }
  }
}

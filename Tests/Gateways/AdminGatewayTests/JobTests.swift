import AdminGateway
import CommandLine
import Core
import EventLog
import HTTP
import JSON
import Runtime
import TestKit
import Testing

@Suite("Jobs, pages and the audit topic") struct JobTests {
  private let owner = Caller.owner(at: "socket")

  private func table(of node: APIFixture) async throws -> JobTable {
    let found = LockedValue<JobTable?>(nil)
    let operation = Operations.Operation("table", .get, "/", right: .describe, "", example: Target()) {
      _, call in
      found.withLock { $0 = call.jobs }
      return 0
    }
    try await node.call(operation, by: .process)
    return try #require(found.withLock { $0 })
  }

  private func start(_ topic: String, in node: APIFixture) async throws -> String {
    try await node.call(Operations.job, Target(topic: topic), by: .process).response.decoded(as: Job.self).id
  }

  private func ended(_ id: String, in jobs: JobTable) async throws -> Job {
    try await waitUntil { try await jobs.job(id, for: owner, waiting: .seconds(10)).state != .running }
    return try await jobs.job(id, for: owner)
  }

  @Test func aJobShowsItsProgressAndItsOutcome() async throws {
    try await APIFixture.with { node in
      let jobs = try await table(of: node)
      let accepted = try await node.send(.post, "/api/v1/topics/orders/job")
      let id = try #require(accepted.body?["id"]?.string)
      #expect(accepted.status == 202 && accepted.fields["location"] == "/api/v1/jobs/\(id)")
      try await waitUntil { jobs.all(for: owner).first?.progress?.done == 4 }
      #expect(try await problem { try await start("orders", in: node) }?.code == "running")
      for token in ["reader", "shop"] {
        let other = Caller(node.access.withoutAnonymous.rights(ofToken: token), address: "")
        #expect(jobs.all(for: other).isEmpty)
        #expect(throws: CommandFailure.self) { try jobs.stop(id, for: other) }
      }
      node.bench.gate.release()
      let job = try await ended(id, in: jobs)
      #expect(job.state == .succeeded && job.result == 7 && job.actor == "manager")
      #expect(node.bench.outcomes == ["manager orders begun", "manager orders succeeded"])
    }
  }

  @Test func jobsAreBounded() async throws {
    try await APIFixture.with { node in
      let jobs = try await table(of: node)
      var running: [String] = []
      for number in 0..<JobTable.runningMaximum { running.append(try await start("t\(number)", in: node)) }
      #expect(try await problem { try await start("more", in: node) }?.status == 429)
      var last = running.removeLast()
      let first = last
      for _ in 0...JobTable.endedMaximum {
        try jobs.stop(last, for: owner)
        #expect(try await ended(last, in: jobs).state == .stopped)
        last = try await start("more", in: node)
      }
      let ids = jobs.all(for: owner).map(\.id)
      #expect(ids.count == JobTable.runningMaximum + JobTable.endedMaximum)
      #expect(!ids.contains(first) && running.allSatisfy(ids.contains))
    }
  }

  @Test func callsAreBoundedExceptForTheOwner() async throws {
    try await APIFixture.with { node in
      try await withThrowingTaskGroup(of: Void.self) { group in
        for _ in 0..<AdminAPI.callsMaximum {
          group.addTask {
            try await node.call(
              Operations.lines, Target(count: 1), by: .process,
              output: { _ in try await node.bench.gate.acquire() })
          }
        }
        try await waitUntil { node.bench.openStreams.withLock { $0 } == AdminAPI.callsMaximum }
        #expect(try await problem { try await node.call(Operations.whole) }?.status == 429)
        try await node.call(Operations.whole, by: .socket)
        node.bench.gate.release(AdminAPI.callsMaximum)
        try await group.waitForAll()
      }
    }
  }

  @Test func aCursorSurvivesChangesOfTheList() throws {
    var request = ListRequest(limit: 2)
    let first = try Page(["c", "a", "d", "b"], request) { $0 }
    request.cursor = first.next
    let second = try Page(["d", "c"], request) { $0 }
    #expect(
      first.items == ["a", "b"] && first.total == 4 && second.items == ["c", "d"] && second.next == nil)
    for limit in [0, 1001] {
      #expect(throws: CommandFailure.self) { try Page([""], ListRequest(limit: limit)) { $0 } }
    }
  }

  @Test func theAuditIsReadBackwardsInPages() async throws {
    let folder = try TemporaryFolder()
    try await APIFixture.with { node in
      for topic in ["a", "b", "c"] { try await node.call(Operations.change, Target(topic: topic)) }
      let entries = node.bench.audit.withLock { $0 }
      try await withLog(at: folder.path) { log in
        for entry in entries { try await AuditTopic.append(entry, to: log) }
        let partition = try log.partition(AuditTopic.partition)
        var request = ListRequest(limit: 4)
        var read = [AuditEntry]()
        repeat {
          let page = try AuditTopic.page(request, of: partition.extent()) {
            try partition.reader(from: .offset($0))
          }
          read += page.items
          request.cursor = page.next
        } while request.cursor != nil
        #expect(read.map(\.requestID) == entries.reversed().map(\.requestID) && read.count == 6)
      }
    }
  }
}

extension LogAccess {
  fileprivate var withoutAnonymous: LogAccess {
    var access = self
    access.anonymous = .none
    return access
  }
}

import AccountsDomain
import Core
import Database
import Disk
import DomainTestKit
import EventLog
import Observability
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import Projections

/// Accounts that list their decisions, and whose first append waits for the test.
private struct HeldAccounts: Domain {
  typealias Reply = Accounts.Reply
  typealias DomainError = AccountError

  let base: Accounts
  let decided = LockedValue<[String]>([])
  let appends = LockedValue(0)
  let release = LockedValue<Result<Void, LogError>?>(nil)

  var name: ProjectionName { base.name }
  var version: Int { base.version }
  var topic: TopicName { base.topic }
  var schema: Schema { base.schema }

  func key(of command: AccountCommand) -> ByteBuffer { base.key(of: command) }

  func dependsOnKeyAlone(_ command: AccountCommand) -> Bool { base.dependsOnKeyAlone(command) }

  func apply(_ event: AccountEvent, at position: EventPosition, to tables: TableWriter) throws(DatabaseError)
  {
    try base.apply(event, at: position, to: tables)
  }

  func decide(_ command: AccountCommand, in context: DecisionContext, reading tables: TableReader)
    async throws(DatabaseError) -> Decision<Self>
  {
    let account = key(of: command).text
    decided.withLock { $0.append(account) }
    if account == "faulty" { _ = try await tables.hasRow("SELECT 1 FROM missing") }
    switch try await base.decide(command, in: context, reading: tables) {
    case .accepted(let events, let reply): return .accepted(events, reply: reply)
    case .refused(let error): return .refused(error)
    }
  }

  func start(_ tables: OpenTables, appendingTo appenders: [any PartitionAppender]) async -> DomainService<
    Self
  > {
    let appender = Appender(base: appenders[0], domain: self)
    let service = DomainService(
      self, tables: tables.model, source: tables.source, lastLoss: { 0 },
      makeProcessors: { tables.engine.processors(of: self, [appender], tables.source, tables.model) })
    await service.start()
    return service
  }

  private struct Appender: PartitionAppender {
    let base: any PartitionAppender
    let domain: HeldAccounts

    var id: PartitionID { base.id }
    var batchBytesMaximum: Int { base.batchBytesMaximum }
    var hasOtherWriters: Bool { base.hasOtherWriters }
    var acceptsAppends: Bool { base.acceptsAppends }

    func append(_ events: [Record], at first: LogOffset) async throws(LogError) {
      if domain.appends.withLock({ exchange(&$0, with: $0 + 1) }) == 0 {
        do { try await waitUntil { domain.release.withLock { $0 != nil } } } catch { throw .cancelled }
        try domain.release.withLock { $0 }?.get()
      }
      try await base.append(events, at: first)
    }

    func mayHaveAppended(despite error: LogError) -> Bool { base.mayHaveAppended(despite: error) }

    func confirmEnd(at next: LogOffset) async throws(LogError) { try await base.confirmEnd(at: next) }

    func observeEnd(from next: LogOffset, _ onAppend: (LogOffset) -> Void) async throws(LogError) {
      try await base.observeEnd(from: next, onAppend)
    }
  }
}

@Suite("Decisions during an append") struct EarlyDecisionTests {
  private struct Costs {
    var syncs = 0
    var commits = 0
  }

  /// Opens the account `a`, and the `queued` ones while that append is held. Returns what became of all these commands.
  private func run(
    _ kind: StoreKind, queued: [String], hasOtherWriters: Bool = false,
    release: (Partition) async throws -> Result<Void, LogError> = { _ in .success(()) }
  ) async throws -> (outcomes: [String], decided: [String], appends: Int, costs: Costs) {
    let files = FaultyFileSystem(wrapping: LocalFileSystem(), random: SeededRandom(seed: 1))
    let fixture = try EngineFixture(kind, time: ManualTime(), files: files)
    var costs = Costs()
    let domain = HeldAccounts(base: fixture.domain)
    let outcomes = try await fixture.withEngine { engine, log in
      let accounts = try await engine.open(domain, hasOtherWriters: hasOtherWriters)
      // Tasks of one loop queue their commands in order.
      func open(_ account: String) -> Task<String, Never> {
        Task(executorPreference: accounts.tables.loop) {
          do throws(CommandError<AccountError>) {
            try await accounts.submit(.open(account, balance: 1))
            return "opened"
          } catch {
            return error == .refused(.exists(account)) ? "exists" : "failed"
          }
        }
      }
      var tasks = [open("a")]
      try await waitUntil { domain.appends.withLock { $0 == 1 } }
      tasks += queued.map(open)
      try await waitUntil { domain.decided.withLock { $0.count == 1 + Set(queued).count } }
      let outcome = try await release(try log.topic(fixture.topic).partitions[0])
      let callsBefore = files.faults.calls
      domain.release.withLock { $0 = outcome }
      var outcomes: [String] = []
      for task in tasks { outcomes.append(await task.value) }
      costs.syncs = files.faults.syncs(after: callsBefore)
      costs.commits = Int(engine.metrics.counts(of: domain.name).batchCommands.snapshot.count)
      return outcomes
    }
    #expect(try await fixture.verify().holds)
    return (outcomes, domain.decided.withLock { $0 }, domain.appends.withLock { $0 }, costs)
  }

  @Test(arguments: StoreKind.tested)
  func commandsThatArriveDuringAnAppendAreDecidedOnceAndShareASyncAndACommit(_ kind: StoreKind) async throws {
    let queued = (0..<64).map { "account-\($0)" }
    let run = try await run(kind, queued: queued)
    #expect(run.outcomes.allSatisfy { $0 == "opened" })
    #expect(run.decided == ["a"] + queued)
    #expect(run.appends == 2 && run.costs.syncs == 2 && run.costs.commits == 2)
  }

  @Test(arguments: StoreKind.tested)
  func onlyASecondCommandOfAKeyIsDecidedAfterTheAppend(_ kind: StoreKind) async throws {
    let run = try await run(kind, queued: ["a", "b", "b", "c"])
    #expect(run.outcomes == ["opened", "exists", "opened", "exists", "opened"])
    #expect(run.decided == ["a", "a", "b", "c", "b"] && run.appends == 2)
  }

  @Test(arguments: StoreKind.tested)
  func verdictsAreVoidIfAnotherWriterHasTakenTheOffsets(_ kind: StoreKind) async throws {
    let run = try await run(kind, queued: ["a", "b"], hasOtherWriters: true) { partition in
      var event = Varve_Testing_V1_AccountOpened()
      event.account = "b"
      _ = try await partition.append(
        [try EncodedCommand.record(ByteBuffer("b"), event, at: 0)], AppendOptions())
      return .failure(.notLeader)
    }
    #expect(run.outcomes == ["failed", "opened", "exists"])
  }

  @Test(arguments: StoreKind.tested)
  func aReadThatFailsCostsNoOtherCommand(_ kind: StoreKind) async throws {
    #expect(try await run(kind, queued: ["b", "faulty"]).outcomes == ["opened", "opened", "failed"])
  }
}

import AccountsDomain
import Core
import Database
import Disk
import Foundation
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog
@testable import Projections

/// Tables commit only events that are durable in the log. Tables that an earlier release left ahead are rebuilt.
@Suite("Tables and the sync of the log") struct DurableTablesTests {
  private static func position(_ partition: Partition, _ tables: TableReader) async throws(DatabaseError)
    -> Int64
  {
    try await EngineTables.position(partition.id, tables) ?? 0
  }

  @Test(
    .timeLimit(.minutes(10)))
  func tablesAreNeverAheadOfLog() async throws {
    let files = FaultyFileSystem(wrapping: LocalFileSystem(), random: SeededRandom(seed: 1))
    files.faults.add(FaultRule(.slow(.milliseconds(4)), on: [.syncData], of: .containing("accounts")))
    let fixture = try EngineFixture(files: files)
    try await fixture.withAccounts { accounts, log in
      let partition = try log.topic(fixture.topic).partitions[0]
      let isOver = LockedValue(false)
      try await withThrowingTaskGroup(of: Void.self) { group in
        for _ in 0..<3 {
          group.addTask {
            while !isOver.withLock({ $0 }) {
              let (stored, durable) = try await accounts.tables.store.read { tables throws(DatabaseError) in
                (try await Self.position(partition, tables), partition.extent().end.value)
              }
              #expect(stored <= durable)
              #expect(accounts.positions[0].next <= partition.extent().end)
            }
          }
        }
        try await withThrowingTaskGroup(of: Void.self) { callers in
          for caller in 0..<8 {
            callers.addTask {
              for number in 0..<25 {
                let command = try await accounts.submit(.open("\(caller)-\(number)", balance: 1))
                #expect(partition.extent().end >= command.position.next)
              }
            }
          }
          try await callers.waitForAll()
        }
        isOver.withLock { $0 = true }
        try await group.waitForAll()
      }
      #expect(try await accounts.balances().count == 8 * 25)
    }
    #expect(try await fixture.verify().holds)
  }

  /// Opens accounts and then removes the last events from the log, but not from the tables, as a power failure
  /// could under release 0.1.0.
  private func loseEnd(_ fixture: EngineFixture, snapshot: Bool) async throws {
    try await fixture.withEngine { engine, _ in
      let accounts = try await engine.open(fixture.domain)
      try await accounts.submit(.open("kept", balance: 1), id: ByteBuffer("kept"))
      if snapshot { try await engine.takeSnapshot(of: "accounts") }
    }
    let files = FileManager.default
    try files.copyItem(at: fixture.folder.url("log"), to: fixture.folder.url("log-kept"))
    let applied = fixture.folder.url("projections/accounts/applied-0")
    let synced = try Data(contentsOf: applied)
    try await fixture.withAccounts { accounts, _ in
      try await accounts.submit(.open("lost", balance: 2), id: ByteBuffer("lost"))
    }
    try files.removeItem(at: fixture.folder.url("log"))
    try files.moveItem(at: fixture.folder.url("log-kept"), to: fixture.folder.url("log"))
    try synced.write(to: applied)
  }

  @Test(
    arguments: [false, true])
  func rebuildsTablesAheadOfLogAtStart(_ snapshot: Bool) async throws {
    let fixture = try EngineFixture()
    try await loseEnd(fixture, snapshot: snapshot)
    for _ in 0..<2 {
      try await fixture.withAccounts { accounts, _ in
        #expect(accounts.refusal == nil)
        #expect(try await accounts.balances()["lost"] == nil)
        let again = try await accounts.submit(.open("kept", balance: 1), id: ByteBuffer("kept"))
        #expect(again.isRepeated)
      }
    }
    #expect(try fixture.directory.generations(of: "accounts").count == 2)
    try await fixture.withAccounts { accounts, _ in
      let again = try await accounts.submit(.open("lost", balance: 3), id: ByteBuffer("lost"))
      #expect(!again.isRepeated)
      #expect(try await accounts.balances() == ["kept": 1, "lost": 3])
    }
    #expect(try await fixture.verify().holds)
  }

  /// Makes the log's sync of the second batch fail.
  private func failSync(_ cause: ErrorNumber, _ faulty: FaultyFileSystem, _ accounts: DomainService<Accounts>)
    async throws -> FaultPlan.RuleID
  {
    try await accounts.submit(.open("first", balance: 1))
    let rule = faulty.faults.add(FaultRule(.fail(cause), on: [.syncData], of: .containing("accounts")))
    await #expect {
      try await accounts.submit(.open("second", balance: 2), id: ByteBuffer("second"))
    } throws: { error in
      guard case CommandError<AccountError>.unavailable(_, isCertain: false) = error else { return false }
      return true
    }
    #expect(try await accounts.balances() == ["first": 1])
    return rule
  }

  @Test(.timeLimit(.minutes(10)))
  func retrySucceedsAfterTransientFailure() async throws {
    let faulty = FaultyFileSystem(wrapping: LocalFileSystem(), random: SeededRandom(seed: 1))
    let fixture = try EngineFixture(files: faulty)
    try await fixture.withEngine { engine, log in
      let accounts = try await engine.open(fixture.domain)
      let rule = try await failSync(.noSpace, faulty, accounts)
      try await engine.adoptCurrentTables()
      #expect(try await fixture.domain.verification(of: engine.readModels, log, pool: fixture.pool).holds)
      faulty.faults.remove(rule)
      log.runMaintenance()
      try await waitUntil { engine.failure(of: "accounts") == nil }
      let again = try await accounts.submit(.open("second", balance: 2), id: ByteBuffer("second"))
      #expect(again.position.next == 2)
      #expect(try await accounts.balances() == ["first": 1, "second": 2])
      #expect(try log.events(of: fixture.topic).count == 2)
    }
    #expect(try fixture.directory.generations(of: "accounts").count == 1)
    #expect(try await fixture.verify().holds)
  }

  @Test(.timeLimit(.minutes(10)))
  func keepsTablesAfterPermanentFailure() async throws {
    let faulty = FaultyFileSystem(wrapping: LocalFileSystem(), random: SeededRandom(seed: 1))
    let fixture = try EngineFixture(files: faulty)
    let log = try await fixture.openLog()
    let engine = ProjectionEngine(
      ProjectionEngine.Configuration(readModels: fixture.directory), log: log, pool: fixture.pool)
    let accounts = try await engine.open(fixture.domain)
    let rule = try await failSync(.inputOutput, faulty, accounts)
    try await engine.adoptCurrentTables()
    #expect(try await accounts.balances() == ["first": 1])
    try await engine.close()
    try await log.close()
    faulty.faults.remove(rule)
    try await fixture.withAccounts { accounts, log in
      // The batch may be in the log's file after the restart.
      let events = try log.events(of: fixture.topic).count
      #expect(try await accounts.balances().count == events)
      try await accounts.submit(.open("third", balance: 3))
    }
    #expect(try fixture.directory.generations(of: "accounts").count == 1)
    #expect(try await fixture.verify().holds)
  }

  @Test(
    .timeLimit(.minutes(10)), arguments: [3, 8, 20])
  func failedSyncRevokesNoAcknowledgement(_ syncs: Int) async throws {
    let plan = AccountPlan(seed: UInt64(syncs))
    let ledger = LockedValue(AccountLedger())
    let fixture = try await EngineFixture.withFailingLog(after: syncs) { accounts in
      try await withThrowingTaskGroup(of: Void.self) { readers in
        readers.addTask {
          try await AccountReader.run(accounts) { next in ledger.withLock { $0.recordSeen(next) } }
        }
        try await withThrowingTaskGroup(of: Void.self) { callers in
          for index in 0..<6 {
            let caller = AccountCaller(plan, session: 0, index: index) { id, acknowledgement in
              try ledger.withLock { ledger throws(Violation) in try ledger.record(id, acknowledgement) }
            }
            callers.addTask {
              if try await caller.open(accounts) != nil { return }
              let error = try await caller.run(accounts, commands: 200)
              #expect(error != nil)
            }
          }
          try await callers.waitForAll()
        }
        readers.cancelAll()
        try await readers.waitForAll()
      }
    }
    let log = try await fixture.openLog()
    var checked = ledger.withLock { $0 }
    try await checked.check(log, fixture.directory, fixture.domain, plan: plan, pool: fixture.pool)
    try await log.close()
  }
}

@Suite("Failures of the log") struct LogFailureTests {
  @Test(
    .timeLimit(.minutes(10)), arguments: [1, 2, 3])
  func everyCallerIsAnsweredWhenLogFailsDuringBatch(_ appends: Int) async throws {
    let done = LockedValue<[String: Bool]>([:])
    // The log fails after this number of batches.
    let fixture = try await EngineFixture.withFailingLog(after: appends + 1) { accounts in
      let holding = try await BlockedLoop(accounts.tables.loop)
      let submitted = LockedValue(0)
      await withTaskGroup(of: Void.self) { group in
        for number in 0..<16 {
          group.addTask {
            let name = number == 15 ? "renamed" : "a\(number)"
            submitted.withLock { $0 += 1 }
            do throws(CommandError<AccountError>) {
              // The last command makes the processor split the batch until it is alone.
              let command = number == 15 ? AccountCommand.rename(name) : .open(name, balance: 1)
              try await accounts.submit(command, id: ByteBuffer(name))
              done.withLock { $0[name] = true }
            } catch {
              done.withLock { $0[name] = false }
            }
          }
        }
        do { try await waitUntil { submitted.withLock({ $0 }) >= 16 } } catch { Issue.record(error) }
        // The last commands may not be queued yet; usually all are.
        for _ in 0..<100 { await Task.yield() }
        holding.release()
      }
    }
    let outcomes = done.withLock { $0 }
    #expect(outcomes.count == 16 && outcomes["renamed"] == false)
    #expect(outcomes.values.contains(true))
    // Accepted commands are kept; failed ones may be.
    try await fixture.withAccounts { accounts, log in
      let balances = try await accounts.balances()
      for (name, isDone) in outcomes where isDone { #expect(balances[name] == 1) }
      #expect(try log.events(of: fixture.topic).count == balances.count)
    }
    #expect(try await fixture.verify().holds)
  }
}

/// Blocks an event loop until it is released.
private final class BlockedLoop: Sendable {
  private let gate = ThreadSemaphore()

  /// Returns when the loop is blocked.
  init(_ loop: EventLoop) async throws {
    let (start, started) = AsyncStream.makeStream(of: Void.self)
    let gate = gate
    loop.spawn {
      started.finish()
      gate.wait()
    }
    for await _ in start {}
  }

  func release() { gate.signal() }
}

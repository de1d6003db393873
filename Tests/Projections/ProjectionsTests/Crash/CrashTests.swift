import AccountsDomain
import Database
import Disk
import DomainTestKit
import EventLog
import Foundation
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import Projections

/// Power cuts on the log's disk at random calls. The tables may lose their newest commits, too, or have a
/// batch that the log lost, which no reader may have seen.
@Suite("Power cuts under the projection engine") struct DiskCrashTests {
  @Test func acknowledgedCommandsSurviveRandomPowerCuts() async throws {
    for seed in TestSeed.value..<TestSeed.value + 6 {
      do {
        try await CrashedDisk(seed: seed).runSessions()
      } catch {
        Issue.record("CrashedDisk(seed: \(seed)): \(error)")
      }
    }
  }

  @Test func acknowledgedCommandsSurvivePowerCutAtAnyCall() async throws {
    let seed = TestSeed.value
    let changeCount = try await CrashedDisk(seed: seed).countChanges()
    #expect(changeCount > 40)
    // A short run tests a sample of the calls.
    let calls =
      TestLength.isLong
      ? Array(0..<changeCount) : (0..<6).map { TestSeed.number(in: 0...changeCount - 1, round: $0) }
    for call in calls {
      do {
        try await CrashedDisk(seed: seed).run(cutAfter: call)
      } catch {
        Issue.record("CrashedDisk(seed: \(seed)).run(cutAfter: \(call)): \(error)")
      }
    }
  }
}

/// A log on a simulated disk and tables in a file, with power cuts.
private struct CrashedDisk {
  private let plan: AccountPlan
  private let random: SeededRandom
  private let model: CrashModel
  private let folder: TemporaryFolder
  private let pool: BlockingPool
  private let domain: Accounts

  init(seed: UInt64) throws {
    plan = AccountPlan(seed: seed)
    random = SeededRandom(seed: seed)
    model = [.hostile, .cutAnywhere, .journaled][Int(random.next(below: 3))]
    folder = try TemporaryFolder()
    pool = try BlockingPool(name: "test", threads: 2, queueLimit: 64)
    domain = Accounts(topic: try TopicName("accounts"))
  }

  /// Several sessions on the same data, each cut at a random call.
  func runSessions() async throws {
    var files = SimulatedFileSystem(seed: plan.seed, model: model)
    let ledger = LockedValue(AccountLedger())
    for session in 0..<3 {
      files.faults.turnOff(afterChanges: Int(random.next(below: 8 << random.next(below: 6))))
      try await runSession(session, on: files, callers: 1 + Int(random.next(below: 4)), commands: 25, ledger)
      files = files.afterCrash(.random(seed: random.next()))
      if random.next(below: 3) == 0 { try restoreTables() }
      try await check(files, ledger)
      try saveTables()
    }
  }

  /// The number of calls by which one session changes the disk.
  func countChanges() async throws -> Int {
    let files = SimulatedFileSystem(seed: plan.seed, model: model)
    try await runSession(0, on: files, callers: 2, commands: 8, LockedValue(AccountLedger()))
    return files.faults.changes
  }

  /// One session, cut at a call, and the possible states of the disk after it.
  func run(cutAfter call: Int) async throws {
    let files = SimulatedFileSystem(seed: plan.seed, model: model)
    let ledger = LockedValue(AccountLedger())
    files.faults.turnOff(afterChanges: call)
    try await runSession(0, on: files, callers: 2, commands: 8, ledger)
    try saveTables()
    for survival in [Survival.nothing, .everything, .random(seed: random.next())] {
      try restoreTables()
      do {
        try await check(files.afterCrash(survival), LockedValue(ledger.withLock { $0 }))
      } catch {
        throw Violation("\(survival): \(error)\n\(files.faults.transcript())")
      }
    }
  }

  // MARK: Sessions

  private func openLog(_ files: SimulatedFileSystem) async throws -> EventLog {
    let log = try await EventLog.open(
      EventLog.Configuration(path: "/data/log"), files: files, pool: pool)
    if !log.topics.contains(where: { $0.name == domain.topic }) {
      var settings = TopicSettings()
      settings.segmentBytes = 8192
      settings.recordBytesMaximum = 1024
      settings.batchBytesMaximum = 4096
      settings.preallocation = TopicSettings.Preallocation.allCases[Int(random.next(below: 3))]
      do {
        try await log.createTopic(domain.topic, settings)
      } catch {
        try await closeAnyway(log, files)
        throw error
      }
    }
    return log
  }

  private func closeAnyway(_ log: EventLog, _ files: SimulatedFileSystem) async throws {
    do { try await log.close() } catch { try expectCut(error, files) }
  }

  /// Only a power cut may cause an error.
  private func expectCut(_ error: any Error, _ files: SimulatedFileSystem) throws {
    if !files.faults.isOff { throw error }
  }

  private func runSession(
    _ session: Int, on files: SimulatedFileSystem, callers: Int, commands: Int,
    _ ledger: LockedValue<AccountLedger>
  ) async throws {
    let log: EventLog
    do { log = try await openLog(files) } catch { return try expectCut(error, files) }
    let engine = ProjectionEngine(ProjectionEngine.Configuration(readModels: directory), log: log, pool: pool)
    var reader: Task<Void, any Error>?
    do {
      let accounts = try await engine.open(domain)
      reader = Task {
        try await AccountReader.run(accounts) { next in ledger.withLock { $0.recordSeen(next) } }
      }
      try await withThrowingTaskGroup(of: EngineError?.self) { group in
        for index in 0..<callers {
          let caller = AccountCaller(plan, session: session, index: index) { id, acknowledgement in
            try ledger.withLock { ledger throws(Violation) in try ledger.record(id, acknowledgement) }
          }
          group.addTask {
            if let error = try await caller.open(accounts) { return error }
            return try await caller.run(accounts, commands: commands)
          }
        }
        for try await error in group { if let error { try expectCut(error, files) } }
      }
    } catch let error as Violation {
      throw error
    } catch {
      try expectCut(error, files)
    }
    reader?.cancel()
    try await engine.close()
    try await reader?.value
    try await closeAnyway(log, files)
  }

  private func check(_ files: SimulatedFileSystem, _ ledger: LockedValue<AccountLedger>) async throws {
    let log = try await openLog(files)
    var checked = ledger.withLock { $0 }
    do {
      try await checked.check(log, directory, domain, plan: plan, pool: pool)
    } catch {
      try await log.close()
      throw error
    }
    ledger.withLock { $0 = checked }
    try await log.close()
  }

  // MARK: Tables

  private var directory: ReadModelDirectory {
    ReadModelDirectory(FilePath(folder.path("projections")), files: LocalFileSystem())
  }

  /// Copies the current tables.
  private func saveTables() throws {
    try replace("kept", by: "projections")
  }

  /// Restores the copied tables, or none, as if their disk had lost the later commits.
  private func restoreTables() throws {
    try replace("projections", by: "kept")
  }

  private func replace(_ target: String, by source: String) throws {
    let files = FileManager.default
    if files.fileExists(atPath: folder.path(target)) { try files.removeItem(at: folder.url(target)) }
    if files.fileExists(atPath: folder.path(source)) {
      try files.copyItem(at: folder.url(source), to: folder.url(target))
    }
  }
}

/// Short runs of the crash tests in Tests/Probes/ProjectionCrashProbe. scripts/crash-test runs them at length.
@Suite("Crashes of the projection engine") struct CrashTests {
  @Test(arguments: zip(StoreKind.tested, [3, 1]))
  func acknowledgedCommandsSurviveCrashes(_ kind: StoreKind, count: Int) throws {
    // Each run has another seed; a failure's message has it.
    let seed = TestSeed.value
    let folder = try TemporaryFolder()
    var arguments = [
      "projections", "--store", "\(kind)", "--seed", String(seed), "--count", String(count), "--directory",
      folder.path,
    ]
    if kind == .postgres { arguments += ["--postgres", try PostgresServer.shared.get().address()] }
    do {
      let output = try InteropProgram.run(BuiltProgram.url("projection-crash-probe").path, arguments)
      #expect(String(decoding: output, as: UTF8.self).hasSuffix("all invariants held\n"))
    } catch {
      Issue.record(
        "repeat it with: scripts/crash-test projections --store \(kind) --seed \(seed) --count \(count)\n\(error)"
      )
    }
  }

}

import AccountsDomain
import Core
import Database
import Disk
import DomainTestKit
import Foundation
import Runtime
import TestKit
import Testing

@testable import EventLog
@testable import Projections

extension EngineFixture {
  fileprivate var partition: PartitionID { PartitionID(topic, 0) }

  /// Opens an account for each name, in a batch of its own.
  fileprivate func openAccounts(_ names: String..., takesSnapshot: Bool = false) async throws {
    try await withEngine { engine, _ in
      let accounts = try await engine.open(domain)
      for name in names { try await accounts.submit(.open(name, balance: 1)) }
      if takesSnapshot { try await engine.takeSnapshot(of: domain.name) }
    }
  }

  fileprivate func accountNames() async throws -> [String] {
    try await withAccounts { accounts, _ in try await accounts.balances().keys.sorted() }
  }

  fileprivate func rebuildTables(_ start: RebuildStart) async throws {
    try await withEngine { engine, log in
      _ = try await withLoop {
        try await engine.readModels.rebuild(domain, from: LocalEventSource(log), on: $0, start: start)
      }
    }
  }

  fileprivate func acceptLoss(mayDecide: Bool = true) async throws {
    try await withEngine { engine, log in
      _ = try await withLoop {
        try await engine.readModels.acceptLoss(of: domain, from: log.events, on: $0, mayDecide: mayDecide) {
          log
        }
      }
    }
  }

  /// The accounts and the generation after the engine has had the chance to replace its tables twice.
  fileprivate func settledAccounts() async throws -> ([String], Int) {
    try await withEngine { engine, _ in
      let accounts = try await engine.open(domain)
      for _ in 0..<2 { try await engine.adoptCurrentTables() }
      let names = try await accounts.balances().keys.sorted()
      return (names, accounts.generation.number)
    }
  }

  fileprivate func copy(_ source: String, to target: String) throws {
    let files = FileManager.default
    if files.fileExists(atPath: folder.path(target)) { try files.removeItem(at: folder.url(target)) }
    try files.copyItem(at: folder.url(source), to: folder.url(target))
  }

  fileprivate func change(_ name: String, _ change: (inout Data) throws -> Void) throws {
    var content = try Data(contentsOf: folder.url(name))
    try change(&content)
    try content.write(to: folder.url(name))
  }

  /// Makes the first page of a table invalid.
  fileprivate func damageTable(_ table: String, in file: String) throws {
    let script = """
      import sqlite3, sys
      print(sqlite3.connect(sys.argv[1]).execute("SELECT rootpage FROM sqlite_schema WHERE name = ?", sys.argv[2:]).fetchone()[0], end="")
      """
    let output = try InteropProgram.run("python3", ["-c", script, folder.path(file), table])
    let page = try #require(Int(String(decoding: output, as: UTF8.self)))
    try change(file) { $0[(page - 1) * 4096] ^= 0x40 }
  }

  /// Removes the second batch, as a repair does.
  fileprivate func removeSecondBatch(gapEnd: LogOffset = 2) throws {
    let directory = SegmentDirectory(
      files: LocalFileSystem(), path: FilePath(folder.path("log/accounts-0")), partition: partition)
    try change("log/accounts-0/\(directory.log(0).name)") { segment in
      func end(of start: Int) -> Int {
        start + 12 + segment[start + 8..<start + 12].reduce(0) { $0 << 8 | Int($1) }
      }
      let first = end(of: 0)
      segment.removeSubrange(first..<end(of: first))
    }
    try KnownGaps([LogOffset(1)..<gapEnd]).store(in: directory)
  }
}

private let firstTables = "projections/accounts/1-v1.sqlite"

@Suite("Logs that have lost events") struct EventLossTests {
  @Test(arguments: StoreKind.tested)
  func shortenedLogReplacesNoTablesUntilTheLossIsAccepted(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.openAccounts("a")
    try fixture.copy("log", to: "short")
    try await fixture.openAccounts("b", takesSnapshot: kind == .sqlite)
    try fixture.copy("log", to: "complete")
    try fixture.copy("short", to: "log")
    let loss = EngineError.lost("accounts", .shortened(fixture.partition, applied: 2, end: 1))
    await #expect(throws: loss) { try await fixture.accountNames() }
    #expect(try await fixture.withReadModels { try await $0.generations(of: "accounts") }.count == 1)

    try fixture.copy("complete", to: "log")
    #expect(try await fixture.accountNames() == ["a", "b"])

    try fixture.copy("short", to: "log")
    // Without an applied range, this waits for seconds in case that a running node is still syncing.
    if kind == .sqlite { await #expect(throws: loss) { try await fixture.rebuildTables(.beginning) } }
    try await fixture.acceptLoss(mayDecide: false)
    try await fixture.openAccounts("c", "d")
    // The snapshot with the lost account is not ahead of the log any more.
    try await fixture.rebuildTables(.snapshot)
    #expect(try await fixture.accountNames() == ["a", "c", "d"])
  }

  @Test func longerLogOfAnotherNodeIsNotApplied() async throws {
    let fixture = try EngineFixture()
    let other = try EngineFixture()
    try await fixture.openAccounts("a")
    try await other.openAccounts("x", "y")
    try FileManager.default.removeItem(at: fixture.folder.url("log"))
    try FileManager.default.copyItem(at: other.folder.url("log"), to: fixture.folder.url("log"))
    await #expect(throws: EngineError.lost("accounts", .replaced(fixture.topic))) {
      try await fixture.accountNames()
    }
    try await fixture.acceptLoss()
    #expect(try await fixture.accountNames() == ["x", "y"])
  }

  @Test func tablesWithoutAppliedRangeAreNotDiscarded() async throws {
    let fixture = try EngineFixture()
    try await fixture.openAccounts("a")
    try fixture.copy("log", to: "short")
    try await fixture.openAccounts("b")
    try fixture.copy("short", to: "log")
    try fixture.change("projections/accounts/applied-0") { $0[27] ^= 2 }
    await #expect(throws: EngineError.lost("accounts", .shortened(fixture.partition, applied: 2, end: 1))) {
      try await fixture.accountNames()
    }
  }

  @Test func snapshotPreservesTheEffectsOfGap() async throws {
    let fixture = try EngineFixture()
    try await fixture.openAccounts("a", "b", "c")
    try fixture.removeSecondBatch()
    for _ in 0..<2 { #expect(try await fixture.accountNames() == ["a", "b", "c"]) }
    #expect(try fixture.directory.snapshotList(of: "accounts").count == 1)
    await #expect(throws: EngineError.self) { try await fixture.rebuildTables(.beginning) }
    try fixture.change(firstTables) { $0[0] ^= 1 }
    #expect(try await fixture.accountNames() == ["a", "b", "c"])
  }

  @Test func olderSnapshotStandsInForDamagedOne() async throws {
    let fixture = try EngineFixture()
    try await fixture.openAccounts("a", "b", "c", takesSnapshot: true)
    try await fixture.openAccounts("d", takesSnapshot: true)
    try fixture.removeSecondBatch()
    let newest = try #require(try fixture.directory.snapshotList(of: "accounts").last)
    try fixture.damageTable("accounts", in: "projections/accounts/snapshots/\(newest.fileName)")
    try fixture.change(firstTables) { $0[0] ^= 1 }
    #expect(try await fixture.accountNames() == ["a", "b", "c", "d"])
  }

  @Test func gapIsAcceptedOnce() async throws {
    let fixture = try EngineFixture()
    try await fixture.openAccounts("a", "b", "c")
    try fixture.removeSecondBatch()
    let loss = EngineError.lost("accounts", .gap(fixture.partition, LogOffset(1)..<LogOffset(2)))
    await #expect(throws: loss) { try await fixture.rebuildTables(.beginning) }
    try fixture.change(firstTables) { $0[0] ^= 1 }
    for _ in 0..<2 { await #expect(throws: loss) { try await fixture.accountNames() } }
    #expect(try fixture.directory.generations(of: "accounts").count == 2, "attempts share a generation")
    try await fixture.acceptLoss()
    #expect(try await fixture.accountNames() == ["a", "c"])
    try await fixture.rebuildTables(.beginning)
  }

  @Test func acceptedGapHoldsForTheTablesOfOtherNodes() async throws {
    let fixture = try EngineFixture()
    try await fixture.openAccounts("a", "b", "c", "d", takesSnapshot: true)
    try fixture.removeSecondBatch()
    try fixture.copy("projections", to: "other")
    await #expect(throws: LogError.notLeader) { try await fixture.acceptLoss(mayDecide: false) }
    #expect(try await fixture.settledAccounts() == (["a", "b", "c", "d"], 1))
    try await fixture.acceptLoss()
    #expect(try await fixture.settledAccounts() == (["a", "c", "d"], 2))

    try fixture.copy("other", to: "projections")
    #expect(try await fixture.settledAccounts() == (["a", "c", "d"], 2))
    try await fixture.rebuildTables(.snapshot)
    #expect(try await fixture.accountNames() == ["a", "c", "d"])

    // These tables are now the only copy of an event that nobody has given up.
    try fixture.copy("other", to: "projections")
    try fixture.removeSecondBatch(gapEnd: 3)
    #expect(try await fixture.settledAccounts() == (["a", "b", "c", "d"], 1))
  }

  @Test(arguments: StoreKind.tested)
  func laterRebuildsPassAnAcceptedGap(_ kind: StoreKind) async throws {
    let fixture = try EngineFixture(kind)
    try await fixture.openAccounts("a", "b", "c")
    try fixture.removeSecondBatch()
    try await fixture.acceptLoss()
    try await fixture.rebuildTables(.beginning)
    #expect(try await fixture.accountNames() == ["a", "c"])
  }

  @Test func appliedRangeRefusesEveryFlippedBit() {
    let range = AppliedRange(topicID: .urls, end: 1234, offsetsGivenUp: 5)
    #expect(AppliedRange(parsing: range.bytes) == range)
    for bit in 0..<8 * range.bytes.count {
      var bytes = range.bytes
      bytes[bit / 8] ^= 1 << (bit % 8)
      #expect(AppliedRange(parsing: bytes) == nil)
    }
  }
}

@Suite("Damaged tables") struct DamagedTablesTests {
  @Test(arguments: [firstTables, "projections/accounts/current"])
  func areRebuiltAtStart(_ file: String) async throws {
    let fixture = try EngineFixture()
    try await fixture.openAccounts("a", "b")
    try fixture.change(file) { $0[0] ^= 1 }
    #expect(try await fixture.accountNames() == ["a", "b"])
    #expect(try await fixture.verify().holds)
  }

  @Test(arguments: [true, false])
  func areRebuiltWhileRunningAlsoIfTheSnapshotIsDamaged(isFoundByQuery: Bool) async throws {
    let fixture = try EngineFixture()
    try await fixture.openAccounts("a", "b", takesSnapshot: true)
    let snapshot = try #require(try fixture.directory.snapshotList(of: "accounts").first)
    for file in [firstTables, "projections/accounts/snapshots/\(snapshot.fileName)"] {
      try fixture.damageTable("accounts", in: file)
    }
    try await fixture.withEngine { engine, _ in
      let accounts = try await engine.open(fixture.domain)
      if isFoundByQuery {
        await #expect(throws: QueryError.self) { try await accounts.balances() }
      } else {
        await #expect(throws: CommandError<AccountError>.self) {
          try await accounts.submit(.open("c", balance: 1))
        }
      }
      #expect(engine.statuses.first?.lastError?.isDamageOfTables == true)
      try await engine.adoptCurrentTables()
      #expect(engine.statuses.first?.lastError == nil)
      try await accounts.submit(.open("c", balance: 1))
      #expect(try await accounts.balances().keys.sorted() == ["a", "b", "c"])
    }
    #expect(try await fixture.verify().holds)
  }

  @Test func areRebuiltWhenASnapshotFindsTheDamage() async throws {
    let fixture = try EngineFixture()
    try await fixture.openAccounts("a")
    try fixture.damageTable("moves_by_source", in: firstTables)
    try await fixture.withEngine { engine, _ in
      _ = try await engine.open(fixture.domain)
      let error = await #expect(throws: EngineError.self) { try await engine.takeSnapshot(of: "accounts") }
      #expect(error?.isDamageOfTables == true)
      try await engine.adoptCurrentTables()
      try await engine.takeSnapshot(of: "accounts")
    }
    #expect(try await fixture.verify().holds)
  }

  @Test func areNotRebuiltFromShortenedLog() async throws {
    let fixture = try EngineFixture()
    try await fixture.openAccounts("a")
    try fixture.copy("log", to: "short")
    try await fixture.openAccounts("b")
    try fixture.copy("short", to: "log")
    try fixture.change(firstTables) { $0[0] ^= 1 }
    await #expect(throws: EngineError.lost("accounts", .shortened(fixture.partition, applied: 2, end: 1))) {
      try await fixture.accountNames()
    }
  }

  @Test func verificationFindsDamagedIndex() async throws {
    let fixture = try EngineFixture()
    try await fixture.openAccounts("a")
    try fixture.damageTable("moves_by_source", in: firstTables)
    try await fixture.withEngine { engine, log in
      let error = await #expect(throws: EngineError.self) {
        try await fixture.withLoop {
          try await engine.readModels.verify(fixture.domain, from: LocalEventSource(log), on: $0)
        }
      }
      #expect(error?.isDamageOfTables == true)
    }
  }
}

import AccountsDomain
import Core
import Database
import Disk
import EventLog
import Foundation
import Protobuf
import Runtime
import TestKit
import Testing

@testable import Projections

@Suite("Failures of SQLite") struct SQLiteFailureTests {
  /// Another process that holds the write lock of a database.
  private final class LockHolder {
    private let process: Subprocess

    /// Returns when the process holds the lock.
    init(_ path: FilePath) throws {
      let script =
        """
        import sqlite3, sys
        database = sqlite3.connect(sys.argv[1], isolation_level=None)
        database.execute("BEGIN IMMEDIATE")
        print("locked", flush=True)
        sys.stdin.read()
        """
      process = try Subprocess("python3", ["-c", script, path.string])
      _ = try process.next(after: "locked")
    }

    func release() throws {
      try process.closeInput()
      try process.wait()
    }
  }

  private func settings(busyTimeout: Duration) -> SQLiteSettings {
    var settings = SQLiteSettings()
    settings.busyTimeout = busyTimeout
    return settings
  }

  @Test func commandWaitsForShortLock() async throws {
    let fixture = try EngineFixture(sqlite: settings(busyTimeout: .seconds(10)))
    try await fixture.withAccounts { accounts, log in
      let file = fixture.directory.file(of: try #require(try fixture.directory.current(of: "accounts")))
      let holder = try LockHolder(file)
      async let answer = accounts.submit(.open("a", balance: 5), id: ByteBuffer("a"))
      try holder.release()
      #expect(try await answer.reply.balance == 5)
      #expect(try log.events(of: fixture.topic).count == 1)
    }
    #expect(try await fixture.verify().holds)
  }

  @Test()
  func commandFailsAfterLockTimeout() async throws {
    let fixture = try EngineFixture(sqlite: settings(busyTimeout: .milliseconds(5)))
    try await fixture.withAccounts { accounts, log in
      try await accounts.submit(.open("a", balance: 5))
      let file = fixture.directory.file(of: try #require(try fixture.directory.current(of: "accounts")))
      let holder = try LockHolder(file)
      let failure = await #expect(throws: CommandError<AccountError>.self) {
        try await accounts.submit(.open("b", balance: 7), id: ByteBuffer("b"))
      }
      #expect(failure == .unavailable(.database(.busy(target: file.string)), isCertain: true))
      #expect(try await accounts.balances() == ["a": 5])
      #expect(try log.events(of: fixture.topic).count == 1)
      try holder.release()
      try await waitUntil { accounts.refusal == nil }
      let answer = try await accounts.submit(.open("b", balance: 7), id: ByteBuffer("b"))
      #expect(!answer.isRepeated && answer.position.next == 2)
    }
    #expect(try await fixture.verify().holds)
  }

  @Test func backsOffWhileTablesAreUnavailable() async throws {
    let time = RecordingTime()
    let fixture = try EngineFixture(time: time, sqlite: settings(busyTimeout: .milliseconds(1)))
    try await fixture.withAccounts { accounts, log in
      try await accounts.submit(.open("a", balance: 5))
      let file = fixture.directory.file(of: try #require(try fixture.directory.current(of: "accounts")))
      let holder = try LockHolder(file)
      // An event of another writer, which cannot be applied.
      let events = try log.events(of: fixture.topic)
      try await log.topic(fixture.topic).partitions[0].append(
        Record(
          key: ByteBuffer("a"), value: try Varve_Testing_V1_AccountOpened.with("b").serializedBytes(),
          headers: events[0].record.headers.filter { $0.key == "ce_type" }))
      await #expect(throws: CommandError<AccountError>.self) {
        try await accounts.submit(.open("c", balance: 1))
      }
      // The snapshot schedule sleeps, too, but longer.
      func lastErrors() -> [Duration] { time.sleeps.filter { $0 <= RetryState.backoff.maximum } }
      try await waitUntil { lastErrors().count >= 12 }
      try holder.release()
      try await waitUntil { accounts.refusal == nil }
      let sleeps = lastErrors().prefix(12)
      #expect(
        sleeps.first == RetryState.backoff.first && sleeps.last == RetryState.backoff.maximum, "\(sleeps)")
      #expect(zip(sleeps, sleeps.dropFirst()).allSatisfy(<=), "\(sleeps)")
      #expect(try await accounts.balances() == ["a": 5, "b": 1])
    }
  }

  @Test(.timeLimit(.minutes(10)))
  func closeDoesNotWaitForRetry() async throws {
    let time = RecordingTime(blocks: true)
    let fixture = try EngineFixture(time: time, sqlite: settings(busyTimeout: .milliseconds(1)))
    let holder = try await fixture.withAccounts { accounts, _ in
      try await accounts.submit(.open("a", balance: 5))
      let file = fixture.directory.file(of: try #require(try fixture.directory.current(of: "accounts")))
      let holder = try LockHolder(file)
      await #expect(throws: CommandError<AccountError>.self) {
        try await accounts.submit(.open("b", balance: 1))
      }
      try await waitUntil { !time.sleeps.isEmpty }
      return holder
    }
    try holder.release()
    #expect(try await fixture.verify().holds)
  }

  // MARK: Full disk

  @Test(
    .enabled(if: SmallDisk.isPossible, "needs root and the right to mount"))
  func commandSucceedsWhenDiskIsFullAtCommit() async throws {
    try await SmallDisk.withMounted(bytes: 1 << 20) { disk in
      let fixture = try EngineFixture(tables: "\(disk)/projections")
      try await fixture.withAccounts { accounts, log in
        try await accounts.submit(.open("a", balance: 100))
        try SmallDisk.fill("\(disk)/filler")
        // SQLite writes at the commit, when the event is already durable.
        let accepted = try await accounts.submit(.open("b", balance: 7), id: ByteBuffer("b"))
        #expect(accepted.reply.balance == 7 && accepted.position.next == 2)
        #expect(try log.events(of: fixture.topic).count == 2)
        // The tables lack an acknowledged event, so they answer no query.
        for position in [nil, accepted.position] {
          let failure = await #expect(throws: QueryError.self) {
            try await accounts.read(atLeast: position, timeout: .milliseconds(1)) { _ throws(DatabaseError) in
            }
          }
          #expect(failure?.description.contains("disk is full") == true)
        }
        var feed = try accounts.events(from: accounts.positions[0])
        #expect(try await feed.nextAppended().count == 1 && feed.position == accepted.position)
        // The tables lack account b, so no command may be refused because of that.
        for command in [
          AccountCommand.move(from: "b", to: "a", cents: 1), .open("b", balance: 9), .ensure("b"),
        ] {
          let failure = await #expect(throws: CommandError<AccountError>.self) {
            try await accounts.submit(command)
          }
          guard case .unavailable(.database(.storage), isCertain: true) = failure else {
            Issue.record("\(command) was answered \(String(describing: failure))")
            continue
          }
        }
        #expect(try log.events(of: fixture.topic).count == 2)
        try FileManager.default.removeItem(atPath: "\(disk)/filler")
        #expect(
          try await accounts.balances(atLeast: accepted.position, timeout: .seconds(20)) == [
            "a": 100, "b": 7,
          ])
        try await waitUntil { accounts.refusal == nil }
        let again = try await accounts.submit(.open("b", balance: 7), id: ByteBuffer("b"))
        #expect(again.isRepeated && again.position == accepted.position)
        #expect(try await accounts.submit(.move(from: "b", to: "a", cents: 1)).reply.balance == 6)
      }
      #expect(try await fixture.verify().holds)
    }
  }
}

extension Varve_Testing_V1_AccountOpened {
  /// An account with one cent.
  fileprivate static func with(_ account: String) -> Self {
    var opened = Self()
    opened.account = account
    opened.balance = 1
    return opened
  }
}

/// A stopped clock. Sleeps are recorded and return at once, or block until they are cancelled.
private final class RecordingTime: TimeSource {
  private let recorded = LockedValue<[Duration]>([])
  private let blocks: Bool

  init(blocks: Bool = false) { self.blocks = blocks }

  var sleeps: [Duration] { recorded.withLock { $0 } }

  let monotonic = SystemTime().monotonic
  let wall = SystemTime().wall
  var isManual: Bool { true }

  func sleep(until deadline: MonotonicInstant) async throws(CancellationError) {
    let duration = deadline.since(monotonic)
    // Longer sleeps are not retries.
    let isNoted = duration <= RetryState.backoff.maximum
    if isNoted { recorded.withLock { $0.append(duration) } }
    if blocks || !isNoted {
      do {
        return try await Task.sleep(for: .seconds(3600))
      } catch {
        throw CancellationError()
      }
    }
    if Task.isCancelled { throw CancellationError() }
    await Task.yield()
  }
}

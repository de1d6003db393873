import Runtime
import TestKit
import Testing

@testable import Database

@Suite("SQLite checkpoints") struct SQLiteCheckpointerTests {
  /// A store with a small checkpoint threshold, and one table.
  private static func withStore(
    threads: Int = 1, _ body: @Sendable (Store, SQLiteFixture, BlockingPool) async throws -> Void
  ) async throws {
    let fixture = try SQLiteFixture()
    let pool = try BlockingPool(name: "test", threads: threads, queueLimit: 16)
    let loop = try EventLoop.start(name: "store", pool: pool)
    var settings = SQLiteSettings()
    settings.checkpointPages = 8
    settings.journalBytesMaximum = journalBytesMaximum
    let store = try await Store.openSQLite(fixture.path, settings, on: loop)
    try await loop.run {
      try await store.write { tables throws(DatabaseError) in
        try await tables.run(
          script: "CREATE TABLE items (id INTEGER PRIMARY KEY, bytes BLOB NOT NULL) STRICT")
      }
    }
    try await body(store, fixture, pool)
    try await store.close()
    await loop.shutdown()
    let left = try SQLiteConnection(path: fixture.path, mode: .writer)
    try left.check(.full)
    #expect(try left.sizes().journalBytes == 0, "closing copies everything")
    try left.close()
  }

  private static let journalBytesMaximum = 256 << 10
  /// The write-ahead log's growth by one transaction of `write`.
  private static let transactionBytes = 64 << 10

  /// Writes some pages in each transaction.
  private static func write(_ transactions: Range<Int>, to store: Store) async throws {
    try await store.loop.run {
      for id in transactions {
        try await store.write { tables throws(DatabaseError) in
          try tables.writer.write("INSERT INTO items (id, bytes) VALUES (?1, zeroblob(12000))", id)
        }
      }
    }
  }

  private static func journalBytes(_ fixture: SQLiteFixture) throws -> Int {
    let reader = try fixture.reader()
    let bytes = try reader.sizes().journalBytes
    try reader.close()
    return bytes
  }

  @Test func stampsOnlyCommitsThatChangeSomething() async throws {
    try await Self.withStore { store, fixture, _ in
      let reader = try fixture.reader()
      for (script, commits) in [
        ("SELECT * FROM items", 0), ("DELETE FROM items WHERE id = 1", 0),
        ("INSERT INTO items VALUES (1, x'')", 1),
        ("CREATE INDEX by_bytes ON items (bytes)", 1),
      ] {
        let before = try reader.commitStamp
        try await store.loop.run {
          try await store.write { tables throws(DatabaseError) in try await tables.run(script: script) }
        }
        #expect(before.distance(to: try reader.commitStamp) == commits, "\(script)")
      }
      try reader.close()
    }
  }

  @Test func limitsWriteAheadLog() async throws {
    try await Self.withStore { store, fixture, _ in
      for round in 0..<20 {
        try await Self.write(round * 20..<round * 20 + 20, to: store)
        #expect(try Self.journalBytes(fixture) <= Self.journalBytesMaximum + Self.transactionBytes)
      }
      let count = try await store.read { tables throws(DatabaseError) in
        try await tables.first("SELECT count(*) FROM items") { row throws(DatabaseError) in
          try row.take(Int.self)
        }
      }
      #expect(count == 400)
    }
  }

  @Test(
    .timeLimit(.minutes(10)))
  func longReaderDoesNotBlockWriter() async throws {
    try await Self.withStore { store, fixture, _ in
      let reader = try fixture.reader()
      try reader.begin(.read)
      try await Self.write(0..<200, to: store)
      #expect(try Self.journalBytes(fixture) > 200 * 12_000)
      #expect(try reader.count("items") == 0)
      try reader.commit()
      try reader.close()
      // After the reader's end the write-ahead log is truncated.
      try await Self.write(200..<600, to: store)
      #expect(try Self.journalBytes(fixture) <= Self.journalBytesMaximum + Self.transactionBytes)
    }
  }

  @Test(
    .timeLimit(.minutes(10)))
  func slowCheckpointBlocksWriterAtLimit() async throws {
    try await Self.withStore { store, fixture, pool in
      // The only thread is busy, as with a slow disk.
      let gate = ThreadSemaphore()
      try pool.start { gate.wait() }
      try await waitUntil { pool.statistics.running > 0 }
      // More pages than trigger a checkpoint, fewer than the limit.
      try await Self.write(0..<12, to: store)
      #expect(pool.statistics.queued == 1)
      let more = Task { try await Self.write(12..<200, to: store) }
      try await waitUntil {
        try Self.journalBytes(fixture) >= Self.journalBytesMaximum - Self.transactionBytes / 4
      }
      #expect(try Self.journalBytes(fixture) <= Self.journalBytesMaximum + Self.transactionBytes)
      gate.signal()
      try await more.value
      #expect(try Self.journalBytes(fixture) <= Self.journalBytesMaximum + Self.transactionBytes)
    }
  }

  @Test func writerRunsCheckpointsWithoutPool() async throws {
    try await Self.withStore { store, fixture, pool in
      await pool.shutdown()
      try await Self.write(0..<100, to: store)
      #expect(try Self.journalBytes(fixture) <= Self.journalBytesMaximum + Self.transactionBytes)
    }
  }
}

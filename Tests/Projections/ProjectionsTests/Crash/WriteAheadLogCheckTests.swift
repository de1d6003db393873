import Disk
import Foundation
import Runtime
import TestKit
import Testing

@testable import Database
@testable import Projections

@Suite("A SQLite file and its write-ahead log") struct WriteAheadLogCheckTests {
  /// The files of a database as a killed process leaves them.
  private struct Image {
    var file: Data
    var log: Data?
    var partial: Data?

    init(of path: String) throws {
      file = try #require(FileManager.default.contents(atPath: path))
      log = FileManager.default.contents(atPath: path + "-wal")
      partial = FileManager.default.contents(atPath: path + SQLitePartialCheckpoint.suffix)
    }

    /// Returns the rows that a start would serve; nil if the start finds damage.
    func recover() throws -> [Int64]? {
      let folder = try TemporaryFolder()
      let path = folder.path("1-v1.sqlite")
      try file.write(to: URL(fileURLWithPath: path))
      try log?.write(to: URL(fileURLWithPath: path + "-wal"))
      try partial?.write(to: URL(fileURLWithPath: path + SQLitePartialCheckpoint.suffix))
      do { try WriteAheadLogCheck.requireIntact(beside: FilePath(path), in: LocalFileSystem()) } catch {
        guard error.isDamageOfTables else { throw error }
        return nil
      }
      let reader = try SQLiteConnection(path: path, mode: .reader)
      var rows: [Int64] = []
      try reader.statement("SELECT step FROM items ORDER BY id").query([]) { row throws(DatabaseError) in
        if case .integer(let step) = try row.value(at: 0) { rows.append(step) }
      }
      try reader.close()
      return withExtendedLifetime(folder) { rows }
    }
  }

  private static let pageBytes = 4096
  private static let steps = 20
  /// The step before which the store is closed, and the steps during which a reader keeps its snapshot.
  private static let closingStep = 7
  private static let readingSteps = 11...14

  /// Each row has a page of its own, and each step changes two rows, so that a mixture of two states is the state of no step.
  private static func rows(after step: Int) -> [Int64] {
    (1...steps + 1).map { id in Int64(id <= step + 1 ? min(id, step) : 0) }
  }

  /// Returns the files after each step. The log is short, so it restarts after every few commits.
  private static func history() async throws -> [Image] {
    let folder = try TemporaryFolder()
    let path = folder.path("1-v1.sqlite")
    let pool = try BlockingPool(name: "test", threads: 1, queueLimit: 16)
    let loop = try EventLoop.start(name: "store", pool: pool)
    var settings = SQLiteSettings()
    settings.journalBytesMaximum = 10 * pageBytes
    var store = try await Store.openSQLite(path, settings, on: loop)
    try await run(
      """
      CREATE TABLE items (id INTEGER PRIMARY KEY, step INTEGER, pad BLOB);
      WITH RECURSIVE ids(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids WHERE id <= \(steps))
      INSERT INTO items SELECT id, 0, zeroblob(3000) FROM ids
      """, in: store)
    var images = [try Image(of: path)]
    var reader: SQLiteConnection?
    for step in 1...steps {
      if step == closingStep {
        try await store.close()
        store = try await Store.openSQLite(path, settings, on: loop)
      }
      if step == readingSteps.lowerBound {
        reader = try SQLiteConnection(path: path, mode: .reader)
        try reader?.begin(.read)
      }
      try await run("UPDATE items SET step = \(step) WHERE id IN (\(step), \(step + 1))", in: store)
      if step == readingSteps.upperBound { try reader?.close() }
      images.append(try Image(of: path))
    }
    try await store.close()
    #expect(try FileManager.default.contentsOfDirectory(atPath: folder.path) == ["1-v1.sqlite"])
    await loop.shutdown()
    await pool.shutdown()
    return images
  }

  private static func run(_ script: String, in store: Store) async throws {
    try await store.loop.run {
      try await store.write { tables throws(DatabaseError) in try await tables.run(script: script) }
    }
  }

  @Test func noCrashIsDamage() async throws {
    let images = try await Self.history()
    for (step, image) in images.enumerated() {
      #expect(try image.recover() == Self.rows(after: step), "a kill after step \(step)")
      guard step < Self.steps else { continue }
      let next = images[step + 1]
      if next.file == image.file {
        // Without a checkpoint, a power cut may tear the last commit.
        var torn = next
        let written = try #require(next.log)
        let former = (image.log ?? Data()) + Data(count: written.count)
        let last = try #require(written.indices.last { written[$0] != former[$0] })
        torn.log?[last] = former[last]
        #expect(try torn.recover() == Self.rows(after: step), "a torn commit of step \(step + 1)")
        continue
      }
      // A power cut during a checkpoint leaves any of its pages, and the earlier or the later record of a partial checkpoint.
      for parity in 0...1 {
        var cut = image
        cut.file += Data(count: next.file.count - image.file.count)
        for start in stride(from: parity * Self.pageBytes, to: next.file.count, by: 2 * Self.pageBytes) {
          cut.file[start..<start + Self.pageBytes] = next.file[start..<start + Self.pageBytes]
        }
        if parity == 1 { cut.partial = next.partial }
        #expect(try cut.recover() == Self.rows(after: step), "a checkpoint after step \(step)")
      }
    }
  }

  @Test func anOlderFileOrLogIsDamageOrAnEarlierState() async throws {
    let images = try await Self.history()
    let states = Set((0...Self.steps).map(Self.rows))
    var unrecorded = try #require(images.first { $0.partial != nil })
    unrecorded.log = nil
    unrecorded.partial = nil
    try #require(
      !states.contains(try #require(try unrecorded.recover())), "the history has a partial checkpoint")
    for (step, image) in images.enumerated() {
      var withoutLog = image
      withoutLog.log = nil
      var mixtures = [withoutLog]
      for older in images[..<step] {
        var withOlderFile = image
        withOlderFile.file = older.file
        var withOlderLog = image
        withOlderLog.log = older.log
        mixtures += [withOlderFile, withOlderLog]
      }
      // The first file has no table yet.
      for (index, mixture) in mixtures.enumerated() where mixture.log != nil || step > 0 {
        guard let rows = try mixture.recover() else { continue }
        #expect(states.contains(rows), "mixture \(index) of step \(step)")
      }
    }
  }

  @Test func aBackgroundCheckpointRecordsThatAReaderHasLimitedIt() async throws {
    let folder = try TemporaryFolder()
    let path = folder.path("1-v1.sqlite")
    let pool = try BlockingPool(name: "test", threads: 1, queueLimit: 16)
    var settings = SQLiteSettings()
    settings.checkpointPages = 1
    let writer = try SQLiteConnection(path: path, mode: .writer, settings: settings)
    func checkpoint(after script: String) async throws -> UInt32? {
      let checkpointer = try SQLiteCheckpointer(of: writer, pool: pool)
      try writer.run(script: script)
      checkpointer.recordCommit(journalPages: try #require(try writer.takeJournalPages()))
      try await checkpointer.close()
      return try SQLitePartialCheckpoint(of: path).read()?.rawValue
    }
    try writer.disableAutomaticCheckpoints()
    try writer.run(script: "CREATE TABLE items (id)")
    let reader = try SQLiteConnection(path: path, mode: .reader)
    try reader.begin(.read)
    #expect(try await checkpoint(after: "PRAGMA user_version = 7") == 7)
    try reader.close()
    #expect(try await checkpoint(after: "PRAGMA user_version = 8") == nil)
    try writer.close()
    await pool.shutdown()
  }

  private static let stamps: [(file: UInt32, log: [UInt32], required: UInt32?, isDamage: Bool)] = [
    (5, [], nil, false), (5, [6, 7], nil, false), (7, [6, 7], nil, false), (4, [6, 7], nil, true),
    (8, [6, 7], nil, true),
    // Release 0.1.0 has no stamps.
    (0, [0, 0], nil, false), (0, [0, 0x0900_0001], nil, false),
    // The count wraps around, and each writer has its own tag.
    (0x01ff_ffff, [0x0200_0000], nil, false), (0x01ff_fffe, [0x0200_0000], nil, true),
    // The log has commits that a power cut had taken back, and the file has those of the next writer.
    (0x0200_0007, [0x0100_0006, 0x0100_0007, 0x0100_0008], nil, true),
    (5, [6, 7], 7, false), (5, [6, 7], 8, true), (5, [], 6, true), (5, [], 4, false),
    (0x00ff_fffe, [0x00ff_ffff], 0, true),
  ]

  @Test(arguments: stamps)
  func stampsShowWhetherTheLogContinuesTheFile(file: UInt32, log: [UInt32], required: UInt32?, isDamage: Bool)
  {
    let mismatch = WriteAheadLogCheck.mismatch(
      file: SQLiteCommitStamp(rawValue: file), log: log.map(SQLiteCommitStamp.init),
      required: required.map(SQLiteCommitStamp.init))
    #expect((mismatch != nil) == isDamage)
  }
}

import Core
import Foundation
import Runtime
import TestKit
import Testing

@testable import Database

@Suite("Checksums of SQLite pages") struct SQLitePageChecksumTests {
  private static let pageBytes = 4096

  private func mismatch(in path: String) -> DatabaseError {
    .damaged(target: path, findings: ["a page does not match its checksum"])
  }

  private func content(of path: String) throws -> Data { try Data(contentsOf: URL(fileURLWithPath: path)) }

  private func flip(_ mask: UInt8 = 1, at position: Int, in path: String) throws {
    let byte = try content(of: path)[position]
    let file = try FileHandle(forWritingTo: URL(fileURLWithPath: path))
    try file.seek(toOffset: UInt64(position))
    try file.write(contentsOf: [byte ^ mask])
    try file.close()
  }

  private func flip(in text: String, of path: String) throws {
    try flip(at: try #require(try content(of: path).range(of: Data(text.utf8))).lowerBound, in: path)
  }

  @Test func pagesEndWithTheDocumentedSeal() throws {
    let fixture = try SQLiteFixture()
    try fixture.writer(withItems: 1000).close()
    let file = try content(of: fixture.path)
    #expect(file[20] == 12 && file.count > 3 * Self.pageBytes)
    file.withUnsafeBytes { file in
      for end in stride(from: Self.pageBytes, through: file.count, by: Self.pageBytes) {
        let checksum = CRC32C.checksum(
          of: UnsafeRawBufferPointer(rebasing: file[end - Self.pageBytes..<end - 12]))
        let words = [12, 8, 4].map { file.loadUnaligned(fromByteOffset: end - $0, as: UInt32.self) }
        #expect(words == [checksum, 0 &- checksum, 0 &- checksum].map(\.littleEndian))
      }
    }
  }

  /// Every bit of the page size and of the number of reserved bytes, and a sample of the rest with all bytes of a seal.
  @Test func flippedBitIsDamage() throws {
    let fixture = try SQLiteFixture()
    try fixture.writer(withItems: 100).close()
    let end = 2 * Self.pageBytes
    let sample = Array(stride(from: 0, to: end, by: 97)) + Array(end - 12..<end)
    let flips =
      [16, 17, 20].flatMap { position in (0..<8).map { (position, $0) } } + sample.map { ($0, $0 % 8) }
    for (position, bit) in flips {
      try flip(1 << bit, at: position, in: fixture.path)
      let outcome = errorName { _ = try fixture.reader().rows("SELECT * FROM items") }
      #expect(outcome == "damaged", "bit \(bit) of byte \(position)")
      try flip(1 << bit, at: position, in: fixture.path)
    }
    #expect(try fixture.reader().count("items") == 100)
  }

  @Test func copyHasChecksumsAndDoesNotHideDamage() throws {
    let fixture = try SQLiteFixture()
    try fixture.writer(withItems: 1000).close()
    let target = fixture.folder.path("copy.sqlite")
    try fixture.reader().copy(to: target)
    try flip(in: "item 999", of: target)
    let copy = try SQLiteConnection(path: target, mode: .reader)
    #expect(throws: mismatch(in: target)) { try copy.rows("SELECT * FROM items") }
    #expect(errorName { try copy.check(.full) } == "damaged")
    #expect(throws: mismatch(in: target)) { try copy.copy(to: fixture.folder.path("second.sqlite")) }
  }

  @Test func damageInWriteAheadLogFailsReadsAndCheckpoints() throws {
    let fixture = try SQLiteFixture()
    let writer = try fixture.writer(withItems: 10)
    try flip(in: "item 7", of: fixture.path + "-wal")
    #expect(throws: mismatch(in: fixture.path)) { try fixture.reader().rows("SELECT * FROM items") }
    #expect(throws: mismatch(in: fixture.path)) { try writer.checkpoint(.passive) }
  }

  @Test func storeReportsDamageThatOnlyACheckpointMeets() async throws {
    let fixture = try SQLiteFixture()
    let pool = try BlockingPool(name: "test", threads: 1, queueLimit: 16)
    let loop = try EventLoop.start(name: "store", pool: pool)
    var settings = SQLiteSettings()
    settings.journalBytesMaximum = 64 << 10
    let store = try await Store.openSQLite(fixture.path, settings, on: loop)
    func run(_ script: String) async throws {
      try await loop.run {
        try await store.write { tables throws(DatabaseError) in try await tables.run(script: script) }
      }
    }
    try await run("CREATE TABLE cold (a); CREATE TABLE hot (a); INSERT INTO cold VALUES ('never read')")
    try flip(in: "never read", of: fixture.path + "-wal")
    // The write-ahead log passes its limit, so the next transaction waits for a checkpoint.
    try await run("INSERT INTO hot VALUES (zeroblob(100000))")
    await #expect(throws: mismatch(in: fixture.path)) { try await run("INSERT INTO hot VALUES (1)") }
    try await store.close()
    await loop.shutdown()
    await pool.shutdown()
  }

  /// The copied files are what a killed process leaves. With a small cache, SQLite overwrites frames within a transaction.
  @Test(arguments: [false, true], [32 << 20, 16 << 10])
  func writeAheadLogIsRecovered(byOtherProgram: Bool, cacheBytes: Int) throws {
    let fixture = try SQLiteFixture()
    let killed = try SQLiteFixture()
    try fixture.writer(withItems: 5000).close()
    let writer = try fixture.writer { $0.cacheBytes = cacheBytes }
    try writer.run(
      script: """
        BEGIN; UPDATE items SET name = name || ' and'; UPDATE items SET name = name || ' more'; COMMIT;
        DELETE FROM items WHERE id >= 3000;
        """)
    for suffix in ["", "-wal"] {
      try FileManager.default.copyItem(atPath: fixture.path + suffix, toPath: killed.path + suffix)
    }
    if byOtherProgram {
      #expect(
        try InteropProgram.run("sqlite3", [killed.path, "PRAGMA integrity_check"]) == Data("ok\n".utf8))
      #expect(!FileManager.default.fileExists(atPath: killed.path + "-wal"))
    }
    let recovered = try killed.writer()
    try recovered.check(.full)
    #expect(try recovered.rows("SELECT * FROM items") == (try writer.rows("SELECT * FROM items")))
  }

  @Test func connectionThatOpenedAnEmptyFileChecksItsPages() throws {
    let fixture = try SQLiteFixture()
    try Data().write(to: URL(fileURLWithPath: fixture.path))
    let early = try fixture.reader()
    let writer = try fixture.writer(withItems: 10)
    try flip(in: "item 7", of: fixture.path + "-wal")
    #expect(throws: mismatch(in: fixture.path)) { try early.rows("SELECT * FROM items") }
    try writer.close()
  }

  @Test func fileWithoutReservedBytesKeepsItsWholePages() throws {
    let fixture = try SQLiteFixture()
    _ = try InteropProgram.run("sqlite3", [fixture.path, "PRAGMA journal_mode = WAL; CREATE TABLE old (a)"])
    try fixture.writer(withItems: 1000).close()
    let target = fixture.folder.path("copy.sqlite")
    try fixture.reader().copy(to: target)
    for path in [fixture.path, target] {
      #expect(try content(of: path)[20] == 0)
      let intact = "SELECT count(*) FROM items WHERE name = 'item ' || id"
      #expect(try SQLiteConnection(path: path, mode: .reader).integer(intact) == 1000)
    }
  }

  @Test func changeByOtherProgramIsDamage() throws {
    let fixture = try SQLiteFixture()
    try fixture.writer(withItems: 10).close()
    _ = try InteropProgram.run("sqlite3", [fixture.path, "UPDATE items SET name = 'changed' WHERE id = 7"])
    #expect(throws: mismatch(in: fixture.path)) { try fixture.reader().rows("SELECT * FROM items") }
  }
}

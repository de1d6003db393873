import Core
import Foundation
import TestKit
import Testing

@testable import Database

@Suite("Interop with SQLite in Python") struct SQLitePeerTests {
  @Test func pythonReadsOurRows() throws {
    let fixture = try SQLiteFixture()
    let writer = try fixture.writer()
    try writer.run(script: "CREATE TABLE t (a INTEGER, b REAL, c TEXT, d BLOB, e TEXT) STRICT")
    let row: [SQLValue] = [
      .integer(.min), .real(0.1), .text("žluť 🐕"), .bytes(ByteBuffer([0, 1, 255])), .null,
    ]
    try writer.statement("INSERT INTO t VALUES (?1, ?2, ?3, ?4, ?5)").execute(row)
    // The writer is still open, so the row is only in the write-ahead log.
    let output = try InteropProgram.python(
      """
      import sqlite3, sys
      print(sqlite3.connect(sys.argv[1]).execute("SELECT * FROM t").fetchall())
      """, [fixture.path], input: "")
    #expect(output == "[(-9223372036854775808, 0.1, 'žluť 🐕', b'\\x00\\x01\\xff', None)]\n")
  }

  @Test func readsRowsOfPython() throws {
    let fixture = try SQLiteFixture()
    _ = try InteropProgram.python(
      """
      import sqlite3, sys
      file = sqlite3.connect(sys.argv[1])
      file.execute("CREATE TABLE t (a, b, c, d, e)")
      file.execute("INSERT INTO t VALUES (?, ?, ?, ?, ?)", (2**63 - 1, -2.5, "žluť", b"\\x00\\xff", None))
      file.commit()
      """, [fixture.path], input: "")
    let writer = try fixture.writer()
    try writer.check(.full)
    #expect(
      try writer.rows("SELECT * FROM t") == [
        [.integer(.max), .real(-2.5), .text("žluť"), .bytes(ByteBuffer([0, 255])), .null]
      ])
    #expect(try writer.integer("PRAGMA application_id") == Int64(SQLiteConnection.applicationID))
  }

  @Test func waitsForWriterInOtherProcess() throws {
    let fixture = try SQLiteFixture()
    // Python can write only to a file without checksums.
    _ = try InteropProgram.run("sqlite3", [fixture.path, "CREATE TABLE t (a INTEGER) STRICT"])
    let writer = try fixture.writer { $0.busyTimeout = .milliseconds(10) }
    let script =
      """
      import sqlite3, sys
      file = sqlite3.connect(sys.argv[1], isolation_level=None)
      file.execute("BEGIN IMMEDIATE")
      file.execute("INSERT INTO t VALUES (1)")
      print("writing", flush=True)
      sys.stdin.readline()
      file.execute("COMMIT")
      """
    let peer = try Subprocess("python3", ["-c", script, fixture.path])
    #expect(try peer.next() == "writing")
    #expect(errorName { try writer.begin(.write) } == "busy")
    // Reading does not wait.
    #expect(try writer.count("t") == 0)
    try peer.say("go")
    #expect(try peer.wait() == .exited(0))
    try writer.begin(.write)
    try writer.statement("INSERT INTO t VALUES (2)").execute()
    try writer.commit()
    #expect(try writer.count("t") == 2)
  }
}

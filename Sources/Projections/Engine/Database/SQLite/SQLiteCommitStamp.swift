import CSQLite
import Core
import Glibc

/// The number of a commit, which the commit writes to the header of a SQLite file as its `user_version`.
///
/// SQLite applies any intact write-ahead log to any file. The stamps in the file and in the log's frames show whether the log
/// continues the file. docs/reference/formats/read-models.md has the format.
package struct SQLiteCommitStamp: Hashable, Sendable {
  /// The position of the stamp in the first page. The stamp is big-endian.
  package static let position = 60
  /// The low bits count the commits, and wrap around. The high bits are the writer's tag.
  private static let countBits: UInt32 = 24
  private static let countMask: UInt32 = 1 << countBits - 1

  package let rawValue: UInt32

  package init(rawValue: UInt32) { self.rawValue = rawValue }

  /// Returns the stamp of the next commit.
  ///
  /// - Parameter tag: a random number of the writer. After a power cut, a new writer repeats the counts of the lost commits.
  package func next(tag: UInt8) -> SQLiteCommitStamp {
    SQLiteCommitStamp(rawValue: UInt32(tag) << Self.countBits | (rawValue &+ 1) & Self.countMask)
  }

  /// Returns the number of commits from this stamp to another, which is negative if the other stamp is older.
  package func distance(to other: SQLiteCommitStamp) -> Int {
    let tagBits = 32 - Self.countBits
    return Int(Int32(bitPattern: (other.rawValue &- rawValue) << tagBits) >> tagBits)
  }

  /// Reads the stamp of a database file without its write-ahead log. Returns nil if the file has no header yet.
  package static func stored(in path: String) throws(DatabaseError) -> SQLiteCommitStamp? {
    // Closing a descriptor of the file would release the locks of this process's connections, unless SQLite closes it.
    let handle = try SQLiteConnection.open(path, mode: .reader)
    var file: UnsafeMutablePointer<sqlite3_file>?
    var code = sqlite3_file_control(handle.pointer, "main", SQLITE_FCNTL_FILE_POINTER, &file)
    guard code == SQLITE_OK, let file, let methods = file.pointee.pMethods else {
      throw handle.error(code, sql: "")
    }
    var word: UInt32 = 0
    code = methods.pointee.xRead(file, &word, Int32(MemoryLayout<UInt32>.size), Int64(position))
    guard code == SQLITE_OK || code == SQLitePageChecksums.shortRead else {
      throw handle.error(code, sql: "")
    }
    try handle.close()
    return code == SQLITE_OK ? SQLiteCommitStamp(rawValue: UInt32(bigEndian: word)) : nil
  }
}

/// A writer's stamping of its commits. A transaction that changes nothing gets no stamp, and so writes no page.
struct SQLiteCommitStamper {
  /// Counters of which one grows with each change of rows or of the schema.
  struct Changes: Equatable {
    let rows: Int64
    let schema: Int64

    init(of writer: SQLiteConnection) throws(DatabaseError) {
      rows = sqlite3_total_changes64(try writer.handle.pointer)
      schema = try writer.integer(cached: "PRAGMA schema_version")
    }
  }

  private var tag: UInt8 = 0
  /// The counters at the beginning of the open transaction.
  var changesAtBegin: Changes?

  init() { sqlite3_randomness(1, &tag) }

  /// Call it right before the commit.
  func stamp(on writer: SQLiteConnection) throws(DatabaseError) {
    if try Changes(of: writer) == changesAtBegin { return }
    let stamp = try writer.commitStamp.next(tag: tag)
    try writer.run(script: "PRAGMA user_version = \(Int32(bitPattern: stamp.rawValue))")
  }
}

extension SQLiteConnection {
  /// The stamp of the last commit.
  var commitStamp: SQLiteCommitStamp {
    get throws(DatabaseError) {
      SQLiteCommitStamp(rawValue: UInt32(truncatingIfNeeded: try integer(cached: "PRAGMA user_version")))
    }
  }
}

/// A file that exists while a database file has only some pages of its newest commits. It names a commit that the write-ahead log must have.
///
/// A checkpoint leaves out the pages that have changed since the snapshot of a reader, and the first page is always among them. So the
/// stamp in the database file is then older than other pages of that file.
package struct SQLitePartialCheckpoint: Sendable {
  package static let suffix = "-partial"

  private let databasePath: String
  private var path: String { databasePath + Self.suffix }
  private var logPath: String { databasePath + "-wal" }

  package init(of databasePath: String) { self.databasePath = databasePath }

  /// Returns nil if the file is missing or invalid, as it may be after a power cut.
  package func read() throws(DatabaseError) -> SQLiteCommitStamp? {
    let descriptor = Glibc.open(path, O_RDONLY | O_CLOEXEC)
    if descriptor < 0 && errno == ENOENT { return nil }
    guard descriptor >= 0 else { throw failure(at: path) }
    defer { Glibc.close(descriptor) }
    var words: [UInt32] = [0, 0]
    let count = words.withUnsafeMutableBytes { pread(descriptor, $0.baseAddress, $0.count, 0) }
    guard count >= 0 else { throw failure(at: path) }
    let stamp = SQLiteCommitStamp(rawValue: UInt32(bigEndian: words[0]))
    return count == 8 && words == Self.words(of: stamp) ? stamp : nil
  }

  /// Syncs the write-ahead log, so that no power cut takes back the commit. The file itself needs no sync, since an earlier stamp is still true.
  func write(_ stamp: SQLiteCommitStamp) throws(DatabaseError) {
    // SQLite holds no locks on the write-ahead log, so this descriptor can be closed.
    let log = Glibc.open(logPath, O_RDONLY | O_CLOEXEC)
    guard log >= 0 else { throw failure(at: logPath) }
    defer { Glibc.close(log) }
    guard fdatasync(log) == 0 else { throw failure(at: logPath) }
    let descriptor = Glibc.open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0o600)
    guard descriptor >= 0 else { throw failure(at: path) }
    defer { Glibc.close(descriptor) }
    let count = Self.words(of: stamp).withUnsafeBytes { pwrite(descriptor, $0.baseAddress, $0.count, 0) }
    guard count >= 0 else { throw failure(at: path) }
  }

  func remove() throws(DatabaseError) {
    guard unlink(path) == 0 || errno == ENOENT else { throw failure(at: path) }
  }

  /// The last connection copies all pages when it closes, and then deletes the write-ahead log.
  func removeIfLogIsGone() throws(DatabaseError) {
    if access(logPath, F_OK) != 0 && errno == ENOENT { try remove() }
  }

  private static func words(of stamp: SQLiteCommitStamp) -> [UInt32] {
    let word = stamp.rawValue.bigEndian
    return [word, withUnsafeBytes(of: word) { CRC32C.checksum(of: $0) }.bigEndian]
  }

  private func failure(at path: String) -> DatabaseError {
    .storage(target: path, reason: String(cString: strerror(errno)))
  }
}

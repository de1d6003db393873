import Database
import Disk

/// A check that a SQLite file and the write-ahead log beside it belong to one state
/// (https://sqlite.org/fileformat.html#the_write_ahead_log).
///
/// SQLite applies any intact log to any file, and takes a frame with a wrong checksum for the end of the log. If one of the two
/// is outdated, or if a checkpoint had already copied later frames, it lays pages of one state over pages of another. Each page is
/// intact, so nothing else would notice that the tables are a mixture.
enum WriteAheadLogCheck {
  /// The result of reading a write-ahead log as SQLite's recovery does.
  private struct Scan {
    /// The stamps in the commits that SQLite keeps, oldest first.
    var stamps: [SQLiteCommitStamp] = []
    /// The frames from the last commit with correct checksums to the last commit of all.
    var discarded = 0..<0
  }

  private static let headerWords = 8
  private static let frameHeaderWords = 6
  private static let pageBytes = 4096

  /// Throws if the tables would be a mixture of two states. Call it before the file is opened for writing.
  static func requireIntact(beside path: FilePath, in files: any FileSystem) throws(EngineError) {
    let finding: String?
    do { finding = try findDamage(beside: path, in: files) } catch { throw error.engineError }
    if let finding { throw .database(.damaged(target: path.string, findings: [finding])) }
  }

  private static func findDamage(beside path: FilePath, in files: any FileSystem) throws -> String? {
    // SQLite deletes the log of an empty file.
    guard try files.exists(path), let stored = try SQLiteCommitStamp.stored(in: path.string) else {
      return nil
    }
    var scan = Scan()
    let logPath = FilePath("\(path)-wal")
    if try files.exists(logPath) {
      let log = try files.open(logPath, .read)
      scan = try Self.scan(log)
      if try hasCopied(scan.discarded, of: log, to: path, in: files) {
        return "a frame of its write-ahead log has a wrong checksum"
      }
    }
    let required = try SQLitePartialCheckpoint(of: path.string).read()
    return mismatch(file: stored, log: scan.stamps, required: required)
  }

  /// Returns the reason why a log does not continue a file; nil if it does.
  ///
  /// A log restarts only after the file has all its pages, and a checkpoint syncs the log first. So after any crash, the file has the
  /// stamp before the log's first commit, or the stamp of a commit in the log.
  ///
  /// - Parameter required: the commit that a partial checkpoint has recorded.
  static func mismatch(file: SQLiteCommitStamp, log: [SQLiteCommitStamp], required: SQLiteCommitStamp?)
    -> String?
  {
    if let first = log.first, file.distance(to: first) != 1, !log.contains(file) {
      return file.distance(to: first) > 1
        ? "it is older than its write-ahead log" : "it has a commit that its write-ahead log lacks"
    }
    if let required, (log.last ?? file).distance(to: required) > 0 {
      return "it has some pages of commits that its write-ahead log lacks"
    }
    return nil
  }

  /// True if the database file has the page of one of the frames.
  private static func hasCopied(
    _ frames: Range<Int>, of log: File, to path: FilePath, in files: any FileSystem
  ) throws(FileError) -> Bool {
    // Closing a second descriptor of the file releases the locks of this process, so the database file is
    // opened only if damage is suspected.
    if frames.isEmpty { return false }
    let database = try files.open(path, .read)
    for index in frames {
      guard let frame = try frame(index, of: log), frame[0] != 0 else { continue }
      let page = try words(pageBytes / 4, at: (Int(frame[0].bigEndian) - 1) * pageBytes, of: database)
      if page?[...] == frame[frameHeaderWords...] { return true }
    }
    return false
  }

  private static func scan(_ log: File) throws(FileError) -> Scan {
    var scan = Scan()
    guard let header = try words(headerWords, at: 0, of: log) else { return scan }
    var sum: (UInt32, UInt32) = (0, 0)
    func add(_ words: ArraySlice<UInt32>) {
      for index in stride(from: words.startIndex, to: words.endIndex, by: 2) {
        sum.0 &+= words[index] &+ sum.1
        sum.1 &+= words[index + 1] &+ sum.0
      }
    }
    add(header[..<6])
    var isIntact = sum == (header[6].bigEndian, header[7].bigEndian)
    var count = 0
    var kept = 0
    var stamp: SQLiteCommitStamp?
    // Frames from before the log's last restart differ in both salts, and a damaged frame in only one salt.
    while let frame = try frame(count, of: log), frame[2] == header[4] || frame[3] == header[5] {
      count += 1
      add(frame[..<2])
      add(frame[frameHeaderWords...])
      isIntact = isIntact && frame[2...3] == header[4...5] && sum == (frame[4].bigEndian, frame[5].bigEndian)
      if frame[0].bigEndian == 1 {
        stamp = SQLiteCommitStamp(
          rawValue: frame[frameHeaderWords + SQLiteCommitStamp.position / 4].bigEndian)
      }
      let isCommit = frame[1] != 0
      guard isCommit else { continue }
      if isIntact {
        kept = count
        if let stamp = stamp.take() { scan.stamps.append(stamp) }
      }
      scan.discarded = kept..<count
    }
    return scan
  }

  private static func frame(_ index: Int, of log: File) throws(FileError) -> [UInt32]? {
    let count = frameHeaderWords + pageBytes / 4
    return try words(count, at: 4 * (headerWords + index * count), of: log)
  }

  /// Reads 32-bit words from a file; nil if the file ends before them.
  private static func words(_ count: Int, at offset: Int, of file: File) throws(FileError) -> [UInt32]? {
    var words = [UInt32](repeating: 0, count: count)
    let bytes = try words.withUnsafeMutableBufferPointer { words throws(FileError) in
      try file.read(into: UnsafeMutableRawBufferPointer(words), at: offset)
    }
    return bytes == 4 * count ? words : nil
  }
}

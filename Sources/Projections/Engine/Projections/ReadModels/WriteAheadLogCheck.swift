import Database
import Disk

/// A check of the write-ahead log that a crash has left beside a SQLite file
/// (https://sqlite.org/fileformat.html#the_write_ahead_log).
///
/// SQLite takes a frame with a wrong checksum for the end of the log. If a checkpoint had already copied
/// later frames into the file, it then lays older pages over newer pages. Each page is intact, so nothing
/// else would notice that the tables are a mixture.
enum WriteAheadLogCheck {
  private static let headerWords = 8
  private static let frameHeaderWords = 6
  private static let pageBytes = 4096

  /// Throws if the file has a page of a transaction that SQLite would discard. Call it before the file is opened for writing.
  static func requireIntact(beside path: FilePath, in files: any FileSystem) throws(EngineError) {
    let isDamaged: Bool
    do { isDamaged = try findsDamage(beside: path, in: files) } catch { throw .file(error) }
    if isDamaged {
      throw .database(
        .damaged(target: path.string, findings: ["a frame of its write-ahead log has a wrong checksum"]))
    }
  }

  private static func findsDamage(beside path: FilePath, in files: any FileSystem) throws(FileError) -> Bool {
    let logPath = FilePath("\(path)-wal")
    guard try files.exists(logPath), try files.exists(path) else { return false }
    let log = try files.open(logPath, .read)
    let discarded = try discardedFrames(of: log)
    // Closing a second descriptor of the file releases the locks of this process, so the database file is
    // opened only if damage is suspected.
    if discarded.isEmpty { return false }
    let database = try files.open(path, .read)
    for index in discarded {
      guard let frame = try frame(index, of: log), frame[0] != 0 else { continue }
      let page = try words(pageBytes / 4, at: (Int(frame[0].bigEndian) - 1) * pageBytes, of: database)
      if page?[...] == frame[frameHeaderWords...] { return true }
    }
    return false
  }

  /// The frames from the last commit with correct checksums to the last commit of all.
  private static func discardedFrames(of log: File) throws(FileError) -> Range<Int> {
    guard let header = try words(headerWords, at: 0, of: log) else { return 0..<0 }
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
    var committed = 0
    // Frames from before the log's last restart differ in both salts, and a damaged frame in only one salt.
    while let frame = try frame(count, of: log), frame[2] == header[4] || frame[3] == header[5] {
      count += 1
      add(frame[..<2])
      add(frame[frameHeaderWords...])
      isIntact = isIntact && frame[2...3] == header[4...5] && sum == (frame[4].bigEndian, frame[5].bigEndian)
      if frame[1] != 0 {
        kept = isIntact ? count : kept
        committed = count
      }
    }
    return kept..<committed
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

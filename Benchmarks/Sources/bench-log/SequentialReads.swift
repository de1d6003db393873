import CLogPeer
import CommandLine
import Disk
import Measure

/// Measures reading a sealed log from the page cache with all checksums verified, compared with read(2) of the same
/// files into a buffer of the same size.
struct SequentialReads {
  private let options: Options
  private let directory: FilePath

  private static let bufferBytes = 256 << 10

  init(_ options: Options, _ directory: FilePath) {
    self.options = options
    self.directory = directory
  }

  func run() throws {
    let files = LocalFileSystem()
    let path = directory / "sealed"
    let filled = try TestedLog(at: path)
    try filled.fill(bytes: options.readBytes)
    try filled.close()
    let log = try TestedLog(at: path)
    let paths = try Self.segments(files, path)
    var ours: [Double] = []
    var raw: [Double] = []
    // The first iteration fills the page cache.
    for turn in 0...options.runs {
      let mine = try timed { try log.read(blockBytes: Self.bufferBytes) }
      let theirs = try timed { try Self.readRaw(paths) }
      if turn > 0 {
        ours.append(mine)
        raw.append(theirs)
      }
    }
    try log.close()
    try files.removeTree(path)
    let ratio = median(zip(ours, raw).map { $0 / $1 })
    print(
      "\nReading \(rounded(Double(options.readBytes) / Double(1 << 30))) GiB from the page cache, "
        + "medians of \(options.runs) runs, in turns.")
    var table = TextTable(.text(""), .number("GB/s"), .number("ours beside it"))
    table.append("varve, checksums computed", rounded(median(ours)), "")
    table.append("C read(2) of 256 KiB", rounded(median(raw)), times(ratio))
    print(table.text(), terminator: "")
  }

  /// The segment files in order.
  private static func segments(_ files: LocalFileSystem, _ path: FilePath) throws -> [FilePath] {
    try files.list(path / "bench-0").map(\.name).filter { $0.hasSuffix(".log") }.sorted()
      .map { path / "bench-0" / $0 }
  }

  private static func readRaw(_ paths: [FilePath]) throws -> Int {
    var total = 0
    for path in paths {
      let count = log_peer_read(path.string, bufferBytes)
      guard count >= 0 else { throw BenchmarkFailure(String(cString: log_peer_error())) }
      total += Int(count)
    }
    return total
  }

  /// Gigabytes per second of a closure that returns the number of bytes read.
  private func timed(_ body: () throws -> Int) rethrows -> Double {
    let before = log_peer_now()
    let bytes = try body()
    return Double(bytes) / Double(log_peer_now() - before)
  }
}

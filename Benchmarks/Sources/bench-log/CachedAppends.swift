import CLogPeer
import CommandLine
import Disk
import EventLog
import Glibc
import Measure

/// Measures appends without a sync, in CPU time of the whole process, including the writer.
struct CachedAppends {
  private let options: Options
  private let directory: FilePath

  /// A row of the table.
  private struct Case {
    let recordBytes: Int
    let batch: Int
    let records: Int
  }

  private var cases: [Case] {
    let scale = options.isShort ? 4 : 1
    return [
      Case(recordBytes: 100, batch: 100, records: 4_000_000 / scale),
      Case(recordBytes: 100, batch: 1, records: 2_000_000 / scale),
      Case(recordBytes: 1024, batch: 100, records: 400_000 / scale),
      Case(recordBytes: 1024, batch: 1, records: 400_000 / scale),
    ]
  }

  init(_ options: Options, _ directory: FilePath) {
    self.options = options
    self.directory = directory
  }

  func run() throws {
    print(
      "\nCached appends, no sync, medians of \(options.runs) runs, in turns; records a second of CPU time.")
    var table = TextTable(
      .text(""), .number("varve"), .number("elapsed"), .number("C memcpy + pwrite of 64 KiB"),
      .number("beside it"))
    for item in cases {
      var ours: [Double] = []
      var elapsed: [Double] = []
      var raw: [Double] = []
      for _ in 0..<options.runs {
        let run = try measureOurs(item)
        ours.append(Double(item.records) * 1e9 / Double(run.processorNanoseconds))
        elapsed.append(Double(item.records) * 1e9 / Double(run.elapsedNanoseconds))
        try raw.append(measureRaw(item))
      }
      table.append(
        "\(item.recordBytes) B, \(item.batch == 1 ? "one by one" : "batches of \(item.batch)")",
        "\(grouped(median(ours)))/s", "\(grouped(median(elapsed)))/s", "\(grouped(median(raw)))/s",
        times(median(zip(ours, raw).map { $0 / $1 })))
    }
    print(table.text(), terminator: "")
  }

  private func measureOurs(
    _ item: Case
  ) throws -> (processorNanoseconds: UInt64, elapsedNanoseconds: UInt64) {
    let path = directory / "cached"
    // Disable syncs by time and by size, and preallocation, which only serves syncs.
    let log = try TestedLog(at: path) {
      $0.preallocation = .none
      $0.flushInterval = .seconds(3600)
      $0.flushBytes = 1 << 40
    }
    let run = try log.appendCached(records: item.records, recordBytes: item.recordBytes, batch: item.batch)
    try log.close()
    try LocalFileSystem().removeTree(path)
    return run
  }

  private func measureRaw(_ item: Case) throws -> Double {
    let path = (directory / "raw").string
    let file = open(path, O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, 0o644)
    guard file >= 0 else { throw BenchmarkFailure("\(path) cannot be made") }
    defer {
      close(file)
      unlink(path)
    }
    let before = processCPUNanoseconds()
    let result = log_peer_cached(
      file, item.records * item.recordBytes, item.recordBytes, UInt64(item.records))
    let time = processCPUNanoseconds() - before
    guard result == 0 else { throw BenchmarkFailure(String(cString: log_peer_error())) }
    return Double(item.records) * 1e9 / Double(time)
  }
}

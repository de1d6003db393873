import CLogPeer
import CommandLine
import Disk
import Measure

/// Measures the time and memory for opening a large log that was closed cleanly, each time in a new process.
struct OpenCost {
  private let options: Options
  private let directory: FilePath

  /// Disk space for the log's directory besides the records.
  private static let spareBytes = 2 << 30

  /// The option that starts this program as the process that opens the log.
  static let argument = "--open"

  init(_ options: Options, _ directory: FilePath) {
    self.options = options
    self.directory = directory
  }

  func run() throws {
    let files = LocalFileSystem()
    let size = "\(rounded(Double(options.openBytes) / Double(1 << 30))) GiB"
    guard try files.space(at: directory).availableBytes >= options.openBytes + Self.spareBytes else {
      print("\nOpening a log of \(size): not measured, not enough free space in \(directory).")
      return
    }
    let path = directory / "large"
    let log = try TestedLog(at: path)
    try log.fill(bytes: options.openBytes)
    try log.close()
    var milliseconds: [Double] = []
    var mebibytes: [Double] = []
    for _ in 0..<options.runs {
      let (nanoseconds, bytes) = try openElsewhere(path, files)
      milliseconds.append(nanoseconds / 1e6)
      mebibytes.append(bytes / Double(1 << 20))
    }
    try files.removeTree(path)
    print("\nOpening a log of \(size) that was closed cleanly, medians of \(options.runs) processes.")
    var table = TextTable(.text(""), .number(""))
    table.append("time to open", "\(rounded(median(milliseconds))) ms")
    table.append("memory kept", "\(rounded(median(mebibytes))) MiB")
    print(table.text(), terminator: "")
  }

  private func openElsewhere(_ path: FilePath, _ files: LocalFileSystem) throws -> (Double, Double) {
    let output = directory / "opened"
    let process = try spawn(
      "/proc/self/exe", ["bench-log", Self.argument, path.string], in: directory, output: output)
    let status = log_peer_wait(process)
    let text = String(validating: try files.contents(of: output, bytesMaximum: 1 << 16)) ?? ""
    let figures = text.split { $0.isWhitespace }.compactMap { Double($0) }
    guard status == 0, figures.count == 2 else { throw BenchmarkFailure("opening \(path): \(text)") }
    return (figures[0], figures[1])
  }

  /// Runs in the other process: opens the log, prints the time in nanoseconds and the increase of resident memory in
  /// bytes, and closes it.
  static func openHere(_ path: FilePath) throws {
    let memory = log_peer_resident()
    let began = log_peer_now()
    let log = try TestedLog(at: path)
    let time = log_peer_now() - began
    print("\(time) \(log_peer_resident() - memory)")
    try log.close()
  }
}

// Event log: durable and cached appends, reads, subscriber wakeups and opening, compared with bare system calls and
// with other servers, in the same run and on the same disk.

import CLogPeer
import Disk
import Glibc
import Measure

@main
enum BenchLog {
  static func main() {
    do {
      let arguments = Swift.CommandLine.arguments.dropFirst()
      if arguments.count == 2 && arguments.first == OpenCost.argument {
        return try OpenCost.openHere(FilePath(arguments[2]))
      }
      try run(Options(arguments))
    } catch {
      print("bench-log: \(error)")
      exit(1)
    }
  }

  private static func run(_ options: Options) throws {
    let parent = options.directory
    if log_peer_is_memory(parent.string) != 0 {
      throw BenchmarkFailure("\(parent) is in memory, where a sync costs nothing; name a disk with --dir")
    }
    reportLoad()
    let files = LocalFileSystem()
    let directory = try files.createTemporaryDirectory(in: parent, prefix: ".build-bench-log-")
    let result = Result {
      for part in options.parts {
        switch part {
        case .durable: try DurableAppends(options, directory).run()
        case .cached: try CachedAppends(options, directory).run()
        case .read: try SequentialReads(options, directory).run()
        case .wake: try SubscriberWakes(options, directory).run()
        case .open: try OpenCost(options, directory).run()
        }
      }
    }
    try files.removeTree(directory)
    try result.get()
  }

  /// Prints the load average. On a busy machine the completion of a sync waits for a core.
  private static func reportLoad() {
    var load = 0.0
    let cores = sysconf(Int32(_SC_NPROCESSORS_ONLN))
    guard getloadavg(&load, 1) == 1, cores > 0 else { return }
    let isBusy = load > Double(cores) / 2
    print(
      "Load of the last minute: \(rounded(load)) on \(cores) cores\(isBusy ? ", too much to compare" : "").")
  }
}

struct BenchmarkFailure: Error, CustomStringConvertible {
  let description: String

  init(_ description: String) { self.description = description }
}

/// Command line options.
struct Options {
  /// The parts of the benchmark, in order of execution.
  enum Part: String, CaseIterable {
    case durable, cached, read, wake, open
  }

  var parts = Part.allCases
  /// The parent of the run's temporary directories.
  var directory: FilePath = "."
  var isShort = false

  /// Repetitions of each measurement, alternating with its peers.
  var runs: Int { 5 }
  /// The duration of one measurement of durable appends.
  var seconds: Double { isShort ? 0.25 : 1 }
  /// The size of the log for measuring `open`.
  var openBytes: Int { isShort ? 2 << 30 : 10 << 30 }
  /// The size of the log for measuring reads.
  var readBytes: Int { isShort ? 512 << 20 : 2 << 30 }

  static let usage = """
    usage: bench-log [--short] [--dir DIRECTORY] [durable|cached|read|wake|open ...]
    """

  init(_ arguments: some Sequence<String>) throws {
    var named: [Part] = []
    var rest = arguments.makeIterator()
    func value(of option: String) throws -> FilePath {
      guard let value = rest.next() else { throw BenchmarkFailure("\(option) needs a directory") }
      return FilePath(value)
    }
    while let argument = rest.next() {
      switch argument {
      case "--short": isShort = true
      case "--dir": directory = try value(of: argument)
      default:
        guard let part = Part(rawValue: argument) else {
          throw BenchmarkFailure("unknown argument \(argument)\n\(Self.usage)")
        }
        named.append(part)
      }
    }
    if !named.isEmpty { parts = named }
    // Peers run in other working directories.
    guard let resolved = realpath(directory.string, nil) else {
      throw BenchmarkFailure("\(directory): no such directory")
    }
    defer { free(resolved) }
    directory = FilePath(String(cString: resolved))
  }
}

// Projection engine: rebuilds, commands, and reads during writes, each compared with the database or the log alone in
// the same run on the same disk.

import Disk
import Glibc
import Measure

@main
enum BenchProjections {
  static func main() async {
    do {
      let options = try Options(Swift.CommandLine.arguments.dropFirst())
      let files = LocalFileSystem()
      let directory = try files.createTemporaryDirectory(
        in: FilePath(options.directory), prefix: ".build-bench-projections-")
      let result: Result<Void, any Error>
      do { result = .success(try await run(options, directory)) } catch { result = .failure(error) }
      try files.removeTree(directory)
      try result.get()
    } catch {
      print("bench-projections: \(error)")
      exit(1)
    }
  }

  private static func run(_ options: Options, _ directory: FilePath) async throws {
    for part in options.parts {
      switch part {
      case .rebuild: try await Rebuilds(options, directory).run()
      case .memory: try await RebuildMemory(options, directory).run()
      case .postgres: try await PostgresRebuilds(options, directory).run()
      case .commands: try await Commands(options, directory).run()
      case .pushes: try await Pushes(options, directory).run()
      case .read: try await PointReads(options, directory).run()
      }
    }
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
    case rebuild, commands, pushes, read, postgres, memory
  }

  var parts = Part.allCases
  /// The parent of the run's temporary directory.
  var directory = "."
  var isShort = false

  /// Repetitions of each measurement, alternating with its peer.
  var runs: Int { isShort ? 3 : 5 }
  /// The number of replayed events.
  var events: Int { isShort ? 500_000 : 2_000_000 }
  var eventsForPostgres: Int { isShort ? 100_000 : 400_000 }
  var eventsForMemory: Int { isShort ? 2_000_000 : 10_000_000 }
  /// The duration of one measurement of commands or reads.
  var seconds: Double { isShort ? 1 : 3 }

  static let usage = """
    usage: bench-projections [--short] [--dir DIRECTORY] [\(Part.allCases.map(\.rawValue).joined(separator: "|")) ...]
    """

  init(_ arguments: some Sequence<String>) throws {
    var named: [Part] = []
    var rest = arguments.makeIterator()
    while let argument = rest.next() {
      if argument == "--short" {
        isShort = true
      } else if argument == "--dir", let value = rest.next() {
        directory = value
      } else if let part = Part(rawValue: argument) {
        named.append(part)
      } else {
        throw BenchmarkFailure("unknown argument \(argument)\n\(Self.usage)")
      }
    }
    if !named.isEmpty { parts = named }
  }
}

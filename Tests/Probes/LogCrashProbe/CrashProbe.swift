import Disk
import EventLog
import Foundation
import Runtime

/// Crash tests of the log: `simulate` uses a disk in memory that loses unsynced writes, `kill` real processes
/// on a real disk. scripts/crash-test runs both at length, EventLogTests briefly.
@main
struct CrashProbe {
  static let usage = """
    Usage: log-crash-probe simulate --seed S [--count N] [--repeat R]
           log-crash-probe kill --seed S [--count N] [--directory D]
    """

  static func main() async throws {
    let arguments = Array(CommandLine.arguments.dropFirst())
    let options = try Options(arguments.dropFirst())
    switch arguments.first {
    case "simulate": try await simulate(options)
    case "kill": try KillRun.runAll(options)
    case "append": try await ChildProcess.append(options)
    case "list": try await ChildProcess.list(options)
    default:
      print(usage)
      exit(64)
    }
  }

  private static func simulate(_ options: Options) async throws {
    let pool = try BlockingPool(name: "crash", threads: 4, queueLimit: 256)
    for seed in options.seeds {
      for _ in 0..<options.repetitions {
        do {
          try await SimulatedRun(seed: seed, pool: pool).run()
        } catch {
          fail("\(error)\nrepeat it with: scripts/crash-test simulate --seed \(seed) --repeat 200")
        }
      }
    }
    print("\(options.seeds.count) seeds on a simulated disk: all invariants held")
  }
}

/// Prints the reason to standard error and exits with status 1.
func fail(_ reason: String) -> Never {
  FileHandle.standardError.write(Data("FAILED: \(reason)\n".utf8))
  exit(1)
}

/// Command-line options.
struct Options {
  private(set) var seed: UInt64 = 1
  private(set) var count: UInt64 = 1
  private(set) var repetitions = 1
  private(set) var directory = "/tmp"
  private(set) var session = 0

  var seeds: Range<UInt64> { seed..<seed + count }

  init(_ arguments: ArraySlice<String>) throws {
    var rest = arguments
    while let name = rest.popFirst() {
      guard let value = rest.popFirst() else { throw Violation("\(name) needs a value\n\(CrashProbe.usage)") }
      if name == "--directory" {
        directory = value
        continue
      }
      guard let number = UInt64(value), number <= 1 << 53 else {
        throw Violation("\(name) takes a number, not \(value)")
      }
      switch name {
      case "--seed": seed = number
      case "--count": count = number
      case "--repeat": repetitions = Int(number)
      case "--session": session = Int(number)
      default: throw Violation("there is no option \(name)\n\(CrashProbe.usage)")
      }
    }
  }
}

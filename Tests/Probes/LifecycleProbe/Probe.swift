// A process that lifecycle tests start, signal and observe. The arguments name its services, whose names
// define their behaviour. The log goes to standard error.

import Glibc
import Observability
import Runtime

struct Broken: Error, CustomStringConvertible {
  let description: String
}

/// A service that logs its calls and behaves as its name says.
struct ProbeService: Service {
  let name: String
  let log: Logger

  func start() async throws {
    if name == "start-fails" { throw Broken(description: "port 80 is taken") }
    if name == "start-hangs" { try await Task.sleep(for: .seconds(3600)) }
  }

  func run() async throws {
    switch name {
    case "crashes": throw Broken(description: "disk 3 is gone")
    case "ends": return
    case "traps":
      log.error("the last queued line")
      let none: [Int] = []
      print(none[none.count])
    case "aborts": abort()
    case "segfaults":
      await withUnsafeContinuation { (done: UnsafeContinuation<Void, Never>) in
        // On a SystemThread, which starts with other signals blocked.
        do {
          _ = try SystemThread.start(name: "faulty") {
            UnsafeMutablePointer<Int>(bitPattern: 16)?.pointee = 1
            done.resume()
          }
        } catch {
          preconditionFailure("\(error)")
        }
      }
    default:
      do { try await Task.sleep(for: .seconds(3600)) } catch { return }
    }
  }

  func stop(deadline: MonotonicInstant) async {
    log.info("asked to stop", ["service": .string(name)])
    if name == "never-stops" {
      // Blocks its thread, as a badly behaved service would.
      while true { pause() }
    }
  }
}

@main
struct Probe {
  static func main() throws {
    // Ends the process if a test waits for a line in vain.
    alarm(60)
    ProcessSignals.block()
    let arguments = CommandLine.arguments.dropFirst()
    let options = arguments.filter { $0.hasPrefix("--") }
    let sink: any LoggingSink =
      if let file = options.first(where: { $0.hasPrefix("--file=") }) {
        try FileSink(path: String(file.dropFirst("--file=".count)))
      } else {
        DescriptorSink.standardError()
      }
    let logs = try LoggingPipeline(sink: sink, levels: LogLevels(.debug))
    try CrashReport.install(logs: logs)
    let log = logs.logger("probe")
    var limits = ServiceGroup.Limits()
    // The services that do stop must have time for it on a busy machine.
    if options.contains("--short-deadline") { limits.stopWithin = .seconds(5) }
    let group = try ServiceGroup(
      services: arguments.filter { !$0.hasPrefix("--") }.map { ProbeService(name: $0, log: log) },
      logs: logs, limits: limits)
    group.onReload("fails") { throw Broken(description: "no such file") }
    group.onReload("works") { log.info("read again") }
    // Printed to standard error, wherever the log goes.
    group.onReload("echo") {
      let line: StaticString = "reloaded\n"
      _ = write(STDERR_FILENO, line.utf8Start, line.utf8CodeUnitCount)
    }
    try group.runAndExit()
  }
}

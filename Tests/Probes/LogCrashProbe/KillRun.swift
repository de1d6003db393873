import Core
import Disk
import EventLog
import Foundation
import Runtime
import TestKit

/// The crash test with processes: a child appends and reports acknowledgements on a pipe until it is killed
/// at a random moment; another one lists the recovered log. This repeats on one directory.
struct KillRun {
  private let seed: UInt64
  private let random: SeededRandom
  private let directory: String
  private var ledger = Ledger()

  static func runAll(_ options: Options) throws {
    for seed in options.seeds {
      let directory = "\(options.directory)/varve-crash-\(getpid())-\(seed)"
      var run = KillRun(seed: seed, directory: directory)
      do {
        try run.run()
      } catch {
        fail(
          "seed \(seed), log kept in \(directory): \(error)\nrepeat it with: scripts/crash-test kill --seed \(seed)"
        )
      }
      try FileManager.default.removeItem(atPath: directory)
    }
    print("\(options.seeds.count) seeds of killed processes: all invariants held")
  }

  private init(seed: UInt64, directory: String) {
    self.seed = seed
    self.directory = directory
    random = SeededRandom(seed: seed)
  }

  private mutating func run() throws {
    for session in 0..<Int(2 + random.next(below: 3)) {
      try appendAndKill(session)
      try reconcile(session)
    }
  }

  private mutating func appendAndKill(_ session: Int) throws {
    let child = try start("append", session)
    let acknowledgementsUntilKill = Int(random.next(below: 400))
    var acknowledgements = 0
    // Some children are killed while they create or recover the log.
    if random.next(below: 8) == 0 {
      // There is no event to wait for: the delay is random.
      for _ in 0..<random.next(below: 40) { usleep(500) }  // lint:allow-sleep
      child.signal(SIGKILL)
    }
    while let line = try child.nextLine() {
      try recordAcknowledgement(line[...])
      acknowledgements += 1
      if acknowledgements == acknowledgementsUntilKill { child.signal(SIGKILL) }
    }
    let ending = try child.wait()
    if ending != .signalled(SIGKILL) && ending != .exited(0) {
      throw Violation("the appending process \(ending)")
    }
  }

  /// Parses a line of the child, `durable producer/number count first`.
  private mutating func recordAcknowledgement(_ line: Substring) throws {
    let words = line.split(separator: " ")
    let name = words.count == 4 ? words[1].split(separator: "/") : []
    guard name.count == 2, let number = Int(name[1]), let count = Int(words[2]), let first = Int64(words[3])
    else { throw Violation("unexpected output of the appending process: \(line)") }
    let append = AppendName(producer: String(name[0]), number: number)
    switch words[0] {
    case "durable": ledger.record(append, count: count, .durable(first))
    case "written": ledger.record(append, count: count, .written(first))
    case "absent": ledger.record(append, count: count, .absent)
    default: throw Violation("unexpected output of the appending process: \(line)")
    }
  }

  private mutating func reconcile(_ session: Int) throws {
    let child = try start("list", session)
    let lines = try child.readToEnd()
    guard try child.wait() == .exited(0) else { throw Violation("the log did not open in order: \(lines)") }
    var found: [StoredRecord] = []
    for line in lines.split(separator: "\n") {
      let words = line.split(separator: " ")
      guard words.count == 2, let offset = Int64(words[0]) else { throw Violation("listed: \(line)") }
      found.append(
        StoredRecord(offset: offset, timestamp: 0, record: Record(value: ByteBuffer(String(words[1])))))
    }
    try ledger.reconcile(with: found)
  }

  private func start(_ mode: String, _ session: Int) throws -> Subprocess {
    try Subprocess(
      URL(fileURLWithPath: "/proc/self/exe").resolvingSymlinksInPath().path,
      [mode, "--seed", String(seed), "--session", String(session), "--directory", directory])
  }
}

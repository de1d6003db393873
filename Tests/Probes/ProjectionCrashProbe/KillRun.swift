import AccountsDomain
import Disk
import EventLog
import Foundation
import Projections
import Runtime
import TestKit

/// The parent process of one seed: a child submits commands, prints the acknowledgements and crashes; then
/// the parent checks log and tables. This repeats on the same data.
struct KillRun {
  private let seed: UInt64
  private let options: Options
  private let random: SeededRandom
  private let directory: String
  private let schema: String
  private let plan: AccountPlan
  private var ledger = AccountLedger()

  /// The end of a session.
  private enum Termination {
    /// SIGKILL after a number of acknowledgements, or, when that is 0, after a time.
    case killed(acknowledgements: Int, halfMilliseconds: Int)
    /// The child's options that make it kill itself at a call or an acknowledgement.
    case crashPoint([String])
  }

  static func runAll(_ options: Options) async {
    for seed in options.seeds {
      let directory = "\(options.directory)/varve-crash-\(getpid())-\(seed)"
      var run = KillRun(seed: seed, options, directory: directory)
      do {
        try await run.run()
        try FileManager.default.removeItem(atPath: directory)
      } catch {
        fail(
          "seed \(seed), data kept in \(directory): \(error)\n"
            + "repeat it with: scripts/crash-test projections --store \(options.store) --seed \(seed)")
      }
    }
    print("\(options.count) seeds of killed engines on \(options.store): all invariants held")
  }

  private init(seed: UInt64, _ options: Options, directory: String) {
    self.seed = seed
    self.options = options
    self.directory = directory
    schema = "c\(getpid())_\(UInt16(truncatingIfNeeded: seed))"
    random = SeededRandom(seed: seed)
    plan = AccountPlan(seed: seed)
  }

  private mutating func run() async throws {
    try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
    let node = try AccountsNode(options, directory: directory, schema: schema)
    for session in 0..<Int(2 + random.next(below: 3)) {
      let end = randomTermination()
      do {
        try runSession(session, end)
        try await check(node)
      } catch {
        throw Violation("life \(session), ended \(end): \(error)")
      }
    }
    try await node.dropSchemas()
  }

  private func randomTermination() -> Termination {
    // Early crashes are as likely as late ones: opening takes some forty calls, a session several hundred.
    let call = 1 + random.next(below: 8 << random.next(below: 7))
    switch random.next(below: 8) {
    case 0..<3: return .crashPoint([random.next(below: 2) == 0 ? "--before" : "--after", String(call)])
    case 3..<5: return .crashPoint(["--silent", String(1 + random.next(below: 200))])
    case 5: return .killed(acknowledgements: 0, halfMilliseconds: Int(random.next(below: 80)))
    default: return .killed(acknowledgements: 1 + Int(random.next(below: 400)), halfMilliseconds: 0)
    }
  }

  // MARK: A session

  private mutating func runSession(_ session: Int, _ end: Termination) throws {
    var arguments = [
      "command", "--seed", String(seed), "--session", String(session), "--directory", directory, "--store",
      options.store.rawValue, "--postgres", options.postgres, "--schema", schema,
    ]
    var acknowledgementsUntilKill = 0
    switch end {
    case .crashPoint(let more): arguments += more
    case .killed(let acknowledgements, _): acknowledgementsUntilKill = acknowledgements
    }
    let process = try Subprocess(
      URL(fileURLWithPath: "/proc/self/exe").resolvingSymlinksInPath().path, arguments)
    if case .killed(acknowledgements: 0, let halfMilliseconds) = end {
      // There is no event to wait for: the delay is random.
      usleep(UInt32(halfMilliseconds * 500))  // lint:allow-sleep
      process.signal(SIGKILL)
    }
    var acknowledgements = 0
    while let line = try process.nextLine() {
      if try record(line[...]) == .seen { continue }
      acknowledgements += 1
      if acknowledgements == acknowledgementsUntilKill { process.signal(SIGKILL) }
    }
    let ending = try process.wait()
    if ending != .signalled(SIGKILL) && ending != .exited(0) { throw Violation("the process \(ending)") }
  }

  /// The kind of a printed line.
  private enum LineKind {
    case acknowledgement, seen
  }

  private mutating func record(_ line: Substring) throws -> LineKind {
    let words = line.split(separator: " ", omittingEmptySubsequences: false).map(String.init)
    switch (words.first, words.count) {
    case ("seen", 2):
      guard let next = Int64(words[1]) else { throw Violation("unexpected output of the process: \(line)") }
      ledger.recordSeen(next)
      return .seen
    case ("accepted", 5):
      guard let balance = Int64(words[3]), let next = Int64(words[4]) else { fallthrough }
      var reply = Varve_Testing_V1_AccountReply()
      reply.account = words[2]
      reply.balance = balance
      try ledger.record(words[1], .accepted(reply, next: next))
    case ("refused", 2): try ledger.record(words[1], .refused)
    case ("absent", 2): try ledger.record(words[1], .absent)
    default: throw Violation("unexpected output of the process: \(line)")
    }
    return .acknowledgement
  }

  // MARK: Checks

  private mutating func check(_ node: AccountsNode) async throws {
    let log = try await node.openLog(LocalFileSystem(), TopicSettings())
    var checked = ledger
    checked = try await node.withReadModels { models in
      try await checked.check(log, models, node.accounts, plan: plan, pool: node.pool)
      return checked
    }
    ledger = checked
    try await log.close()
  }
}

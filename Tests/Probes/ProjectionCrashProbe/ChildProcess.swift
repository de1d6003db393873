import AccountsDomain
import Core
import Disk
import EventLog
import Glibc
import Projections
import Runtime
import Synchronization
import TestKit

/// The process that crashes: callers submit commands, and each acknowledgement is printed.
enum ChildProcess {
  /// The number of commands of each caller.
  private static let commands = 150

  static func run(_ options: Options) async throws {
    let random = SeededRandom(seed: options.seed &* 1000 &+ UInt64(options.session))
    let node = try AccountsNode(options, directory: options.directory, schema: options.schema)
    let log = try await node.openLog(CrashingFileSystem(options.crashPoint), settings(random))
    let callers = Int(1 + random.next(below: 8))
    let printer = AcknowledgementPrinter(crashingAt: options.silent)
    try await node.withReadModels { models in
      let engine = ProjectionEngine(
        ProjectionEngine.Configuration(readModels: models), log: log, pool: node.pool)
      let accounts = try await engine.open(node.accounts)
      if let refusal = accounts.refusal { throw refusal }
      let reader = Task {
        try await AccountReader.run(accounts) { next in try printer.write("seen \(next)\n") }
      }
      try await withThrowingTaskGroup(of: Void.self) { group in
        for index in 0..<callers {
          let caller = AccountCaller(AccountPlan(seed: options.seed), session: options.session, index: index)
          {
            try printer.print($0, $1)
          }
          group.addTask {
            if let error = try await caller.open(accounts) { throw error }
            if let error = try await caller.run(accounts, commands: commands) { throw error }
          }
        }
        try await group.waitForAll()
      }
      reader.cancel()
      try await reader.value
      try await engine.close()
    }
    try await log.close()
  }

  private static func settings(_ random: SeededRandom) -> TopicSettings {
    var settings = TopicSettings()
    // Small sizes, so that segments are rolled and batches have few commands.
    settings.segmentBytes = (16 << 10) << Int(random.next(below: 4))
    settings.batchBytesMaximum = 4096 << Int(random.next(below: 3))
    settings.recordBytesMaximum = 2048
    settings.flushBytes = 16 << 10
    settings.preallocation = TopicSettings.Preallocation.allCases[Int(random.next(below: 3))]
    return settings
  }
}

/// Prints acknowledgements to standard output.
private final class AcknowledgementPrinter: Sendable {
  private let count = Atomic(0)
  private let last: Int?

  init(crashingAt last: Int?) { self.last = last }

  func print(_ id: String, _ acknowledgement: AccountLedger.Acknowledgement) throws {
    let line: String
    switch acknowledgement {
    case .accepted(let reply, let next): line = "accepted \(id) \(reply.account) \(reply.balance) \(next)\n"
    case .refused: line = "refused \(id)\n"
    case .absent: line = "absent \(id)\n"
    case .unknown: return
    }
    if acknowledgement.isAccepted, count.add(1, ordering: .relaxed).newValue == last { killSelf() }
    try write(line)
  }

  func write(_ line: String) throws {
    // Writes of less than PIPE_BUF bytes are atomic, so lines are complete.
    let bytes = ByteBuffer(line)
    let written = bytes.withReadableBytes { Glibc.write(1, $0.baseAddress, $0.count) }
    guard written == bytes.count else { throw Violation("the parent is gone") }
  }
}

import CommandLine
import Configuration
import Core
import Disk
import EventLog
import KafkaBridge
import Node
import Observability
import Runtime

struct BridgeRunCommand: DataCommand {
  static let about = CommandDescription(
    "run", "Run bridges without a node.",
    purpose: """
      Use this command while the node is stopped, since a running node runs its own bridges. The command may be killed \
      at any time: the next run continues without losing or repeating a record. With --until-end it waits for open \
      transactions in the source, and names them.
      """,
    examples: [
      CommandExample("varve bridge run -c varve.yaml", "Run all bridges of the configuration."),
      CommandExample(
        "varve bridge run migration --until-end -c varve.yaml",
        "Copy everything there is, for a move from or to Kafka."),
    ],
    exitCodes: BridgeCommands.exitCodes)

  private static let checkInterval = Duration.milliseconds(200)
  /// Transactions that end within a few checks are not worth a note.
  private static let checksBeforeNote = 5

  var options = ConfigurationOptions()
  var names: [EntryName] = []
  var untilEnd = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.arguments("BRIDGE", \.names, .entryName, "Bridges; default: all.")
    arguments.flag("until-end", \.untilEnd, "Stop when everything is copied, or an operator has to act.")
  }

  func execute(_ console: Console) async throws {
    let configuration = try options.load(console).value
    let logs = try LoggingPipeline(
      sink: DescriptorSink.standardError(), format: .logfmt, levels: configuration.logging.level)
    let logger = logs.logger("bridge")
    let bridges = try configuration.bridges(named: names.map(\.text), logger: logger)
    let directories = LogDirectories(data: FilePath(configuration.data))
    let states = try await WritableLog.with(directories, mayCreate: true, logger: logs.logger("log")) { log in
      try await run(bridges.map { KafkaBridge($0, log: log, logger: logger, time: SystemTime()) }, console)
    }
    let errors = states.compactMap(\.error)
    if let error = errors.first {
      throw CommandFailure(
        .data, "\(errors.count.counted("partition is", "partitions are")) not copied; the first: \(error)")
    }
    let records = states.reduce(0) { $0 + $1.records }
    try console.print("copied \(records.counted("record")) of \(states.count.counted("partition"))")
    let skipped = states.reduce(0) { $0 + $1.skipped }
    if skipped > 0 {
      try console.print(
        "skipped \(skipped) records whose header \(BridgeNames.origin) says that they came from the target")
    }
  }

  /// Runs the bridges; without `--until-end` for ever.
  private func run(_ bridges: [KafkaBridge], _ console: Console) async throws -> [BridgeProgress.State] {
    try await withThrowingTaskGroup(of: Void.self) { group in
      for bridge in bridges { group.addTask { await bridge.run() } }
      var checks: [String: Int] = [:]
      while !untilEnd || !bridges.allSatisfy(\.progress.isFinished) {
        if untilEnd {
          let waits = bridges.flatMap(Self.waits)
          checks = Dictionary(waits.map { ($0, checks[$0, default: 0] + 1) }, uniquingKeysWith: max)
          for wait in waits where checks[wait] == Self.checksBeforeNote { try console.note(wait) }
        }
        do throws(CancellationError) { try await SystemTime().sleep(for: Self.checkInterval) } catch { break }
      }
      group.cancelAll()
    }
    return bridges.flatMap(\.progress.partitions.values)
  }

  /// Describes the transactions that a bridge waits for.
  private static func waits(of bridge: KafkaBridge) -> [String] {
    let remedy =
      bridge.configuration.direction == .in
      ? "its producer or its timeout ends it"
      : "stop this command and start the node, which ends it after its timeout"
    return bridge.progress.partitions.filter(\.value.awaitsTransaction).map { id, state in
      "waiting for the open transaction at offset \(state.position) of \(id.topic)-\(id.index): \(remedy)"
    }
  }
}

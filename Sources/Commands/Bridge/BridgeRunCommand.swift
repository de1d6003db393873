import CommandLine
import Configuration
import Core
import Disk
import KafkaBridge
import Log
import Node
import Observability
import Runtime

struct BridgeRunCommand: DataCommand {
  static let about = CommandDescription(
    "run", "Run bridges without a node.",
    purpose: """
      A running node runs its bridges itself, so this is for a stopped one. The command may \
      be killed at any time: the next run continues without losing or repeating a record.
      """,
    examples: [
      CommandExample("varve bridge run -c varve.yaml", "Run all bridges of the configuration."),
      CommandExample(
        "varve bridge run migration --until-end -c varve.yaml",
        "Copy everything there is, for a move from or to Kafka."),
    ],
    exitCodes: BridgeCommands.exitCodes)

  private static let checkInterval = Duration.milliseconds(200)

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
      sink: DescriptorSink.standardError(), format: .logfmt, levels: configuration.log.level)
    let logger = logs.logger("bridge")
    let bridges = try configuration.bridges(named: names.map(\.text), logger: logger)
    let directories = LogDirectories(anyEngineIn: FilePath(configuration.data))
    let states = try await WritableLog.with(directories, mayCreate: true, logger: logs.logger("log")) { log in
      await run(bridges.map { KafkaBridge($0, log: log, logger: logger, time: SystemTime()) })
    }
    let errors = states.compactMap(\.error)
    if let error = errors.first {
      throw CommandFailure(.data, "\(errors.count) partitions are not copied; the first: \(error)")
    }
    let records = states.reduce(0) { $0 + $1.records }
    try console.print("copied \(records) records of \(states.count) partitions")
  }

  /// Runs the bridges; without `--until-end` for ever.
  private func run(_ bridges: [KafkaBridge]) async -> [BridgeProgress.State] {
    await withTaskGroup(of: Void.self) { group in
      for bridge in bridges { group.addTask { await bridge.run() } }
      while !untilEnd || !bridges.allSatisfy(\.progress.isFinished) {
        do throws(CancellationError) { try await SystemTime().sleep(for: Self.checkInterval) } catch { break }
      }
      group.cancelAll()
    }
    return bridges.flatMap(\.progress.partitions.values)
  }
}

import CommandLine
import Configuration
import Core
import Disk
import KafkaBridge
import Log
import Node
import Observability

struct BridgeOffsetCommand: DataCommand {
  static let about = CommandDescription(
    "offset", "Show the offset in the target for an offset in the source.",
    purpose: """
      For consumers that move to the other side: offsets differ there. A consumer that continues at the \
      printed offset misses no record, and may read some again.
      """,
    examples: [
      CommandExample(
        "varve bridge offset orders invoices 120000 -p 3",
        "Show where a consumer continues that is at 120000.")
    ],
    exitCodes: BridgeCommands.exitCodes)

  var options = ConfigurationOptions()
  var name = EntryName(text: "")
  var topic = ""
  var offset: Int64 = 0
  var partition = 0

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("BRIDGE", \.name, .entryName, "Bridge.")
    arguments.argument("TOPIC", \.topic, .topic, "Topic, by the source's name.")
    arguments.argument("OFFSET", \.offset, .integer(0...Int64.max), "Offset in the source.")
    arguments.option("partition", short: "p", \.partition, .partition, "Partition.")
  }

  func execute(_ console: Console) async throws {
    let configuration = try options.load(console).value
    let bridges = try BridgeCommands.bridges(configuration, named: [name], logger: .disabled)
    guard let bridge = bridges.first else { preconditionFailure("a name selects one bridge") }
    let log = try LogDirectories(anyEngineIn: FilePath(configuration.data)).openForReading()
    let id = BridgeProgress.Partition(topic: topic, index: partition)
    let local = try BridgeCommands.records(of: BridgeNames.offsets, in: log).map(\.record)
    let target = try await BridgeInspection.with(bridge, topics: try log.topics()) { inspection in
      try await inspection.targetOffset(of: offset, in: id, local: local)
    }
    guard let target else {
      throw CommandFailure(
        .data, "bridge \(bridge.name) has copied nothing of \(topic)-\(partition) up to offset \(offset)")
    }
    try console.print(String(target))
  }
}

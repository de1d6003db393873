import CommandLine
import Configuration
import Core
import Disk
import JSON
import KafkaBridge
import Log
import Node
import Observability
import Runtime

struct BridgeStatusCommand: DataCommand {
  static let about = CommandDescription(
    "status", "Show position, lag and rate of bridges.",
    purpose: """
      Reads the positions from the log and the clusters, beside a running node. The rate is measured between \
      two readings. The lag counts offsets: Kafka gives some to the ends of transactions.
      """,
    examples: [
      CommandExample("varve bridge status -c varve.yaml", "Show all bridges of the configuration."),
      CommandExample("varve bridge status orders --json", "Show one bridge for programs."),
    ],
    exitCodes: BridgeCommands.exitCodes)

  var options = ConfigurationOptions()
  var names: [EntryName] = []
  var interval = Duration.seconds(2)
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.arguments("BRIDGE", \.names, .entryName, "Bridges; default: all.")
    arguments.option(
      "interval", \.interval, .duration(.milliseconds(100) ... .seconds(3600)),
      "Time over which the rate is measured.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per partition.")
  }

  func execute(_ console: Console) async throws {
    let configuration = try options.load(console).value
    let bridges = try BridgeCommands.bridges(configuration, named: names, logger: .disabled)
    let log = try LogDirectories(anyEngineIn: FilePath(configuration.data)).openForReading()
    var table = TextTable(
      .text("BRIDGE"), .text("DIRECTION"), .text("TOPIC"), .number("PARTITION"), .number("POSITION"),
      .number("END"), .number("LAG"), .number("RECORDS/S"))
    var loss: BridgeError?
    for bridge in bridges {
      for state in try await states(of: bridge, in: log) {
        loss = loss ?? state.entry.loss
        if isJSON {
          try console.printJSON { state.write(to: &$0, bridge) }
        } else {
          let entry = state.entry
          table.append(
            bridge.name, bridge.direction.rawValue, entry.partition.topic, String(entry.partition.index),
            entry.position.map { String($0) } ?? "-", String(entry.end), String(entry.lag), String(state.rate)
          )
        }
      }
    }
    if !isJSON { try console.print(table) }
    if let loss { throw loss }
  }

  private struct State {
    let entry: BridgeInspection.Entry
    let rate: Int64

    func write(to writer: inout JSONWriter, _ bridge: KafkaBridge.Configuration) {
      writer.beginObject()
      writer.member("bridge", bridge.name)
      writer.member("direction", bridge.direction.rawValue)
      writer.member("topic", entry.partition.topic)
      writer.member("partition", entry.partition.index)
      writer.member("position", entry.position)
      writer.member("end", entry.end)
      writer.member("lag", entry.lag)
      writer.member("records_per_second", rate)
      writer.endObject()
    }
  }

  private func states(of bridge: KafkaBridge.Configuration, in log: LogDirectory) async throws -> [State] {
    try await BridgeInspection.with(bridge, topics: try log.topics()) { inspection in
      let time = SystemTime()
      let start = time.monotonic
      var before: [BridgeProgress.Partition: Int64] = [:]
      for entry in try await entries(inspection, log) { before[entry.partition] = entry.position }
      try await time.sleep(for: interval)
      let entries = try await entries(inspection, log)
      let seconds = Double(time.monotonic.since(start).wholeNanoseconds) / 1e9
      return entries.map { entry in
        let copied = max(0, (entry.position ?? 0) - (before[entry.partition] ?? entry.position ?? 0))
        return State(entry: entry, rate: Int64((Double(copied) / seconds).rounded()))
      }
    }
  }

  private func entries(
    _ inspection: BridgeInspection, _ log: LogDirectory
  ) async throws -> [BridgeInspection.Entry] {
    let topics = try log.topics()
    switch inspection.configuration.direction {
    case .out:
      var extents: [PartitionID: OffsetRange] = [:]
      for topic in topics where inspection.configuration.topics.contains(topic.name.text) {
        for id in topic.partitions { extents[id] = try log.partition(id, of: topic).extent() }
      }
      return try await inspection.outbound(extents)
    case .in:
      return try await inspection.inbound(BridgeCommands.records(of: BridgeNames.positions, in: log))
    }
  }
}

import CommandLine
import Configuration
import KafkaBridge
import Log
import Node
import Observability

/// The commands under `varve bridge`.
enum BridgeCommands {
  static let node = CommandNode.group(
    "bridge", "Copy topics between the event log and Kafka clusters.",
    purpose: """
      A bridge copies topics in one direction, each record exactly once. A node runs those of its \
      configuration, under `bridges`.
      """,
    [
      .command(BridgeStatusCommand.self), .command(BridgeSeekCommand.self),
      .command(BridgeOffsetCommand.self),
      .command(BridgeRunCommand.self),
    ])

  static let exitCodes: [ExitCode] = [
    .data, .unavailable, .inputOutput, .temporary, .permission, .configuration,
  ]

  /// The records of a local topic with one partition; empty if there is none.
  static func records(of topic: String, in log: LogDirectory) throws(LogError) -> [StoredRecord] {
    guard let topic = try log.topics().first(where: { $0.name.text == topic }) else { return [] }
    let id = PartitionID(topic.name, 0)
    var reader = RecordReader(try log.partition(id).reader(from: .beginning), of: id)
    var records: [StoredRecord] = []
    while let record = try reader.next() { records.append(record) }
    return records
  }

  /// The bridges of the configuration, all or by name.
  static func bridges(
    _ configuration: NodeConfiguration, named names: [EntryName], logger: Logger
  ) throws(CommandFailure) -> [KafkaBridge.Configuration] {
    let known = configuration.bridges.keys.sorted().map(\.text).joined(separator: ", ")
    if known.isEmpty {
      throw CommandFailure(
        .configuration, "the configuration has no bridges", hint: "see the keys bridges.<bridge>.…")
    }
    var bridges: [KafkaBridge.Configuration] = []
    for name in names.isEmpty ? configuration.bridges.keys.sorted() : names {
      guard let bridge = configuration.bridges[name] else {
        throw CommandFailure(
          .usage, "there is no bridge \(name.text)", hint: "the configuration has: \(known)")
      }
      bridges.append(
        bridge.bridge(name: name, reserved: configuration.reservedNames, logger: logger))
    }
    return bridges
  }
}

import CommandLine
import Configuration
import Core
import KafkaBridge
import Log
import Node
import Observability

struct BridgeSeekCommand: DataCommand {
  static let about = CommandDescription(
    "seek", "Set the position of a bridge in a partition.",
    purpose: """
      For the decisions that a bridge leaves to an operator: to begin although the target has records, to \
      skip a record that the target refuses, or to go on after lost records. Moving back copies records \
      again. A bridge to Kafka may be running. One from Kafka may be running only if it does not copy the \
      partition; the command needs the log's lock, or --node.
      """,
    examples: [
      CommandExample(
        "varve bridge seek orders invoices beginning -c varve.yaml", "Copy the topic from its first record."),
      CommandExample("varve bridge seek orders invoices 1201 -p 3", "Skip the record at offset 1200."),
    ],
    exitCodes: BridgeCommands.exitCodes)

  var target = LogTargetOptions()
  var name = EntryName(text: "")
  var topic = ""
  var position = Bound.beginning
  var partition = 0

  /// A position in the source.
  enum Bound: Hashable, Sendable {
    case beginning, end
    case offset(Int64)

    func offset(first: Int64, end: Int64) -> Int64 {
      switch self {
      case .beginning: first
      case .end: end
      case .offset(let offset): offset
      }
    }
  }

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.argument("BRIDGE", \.name, .entryName, "Bridge.")
    arguments.argument("TOPIC", \.topic, .topic, "Topic, by the source's name.")
    arguments.argument("POSITION", \.position, .bridgeBound, "Offset of the next record to copy.")
    arguments.option("partition", short: "p", \.partition, .partition, "Partition.")
  }

  func execute(_ console: Console) async throws {
    let configuration = try target.location.configuration.load(console).value
    let bridges = try BridgeCommands.bridges(configuration, named: [name], logger: .disabled)
    guard let bridge = bridges.first else { preconditionFailure("a name selects one bridge") }
    let id = BridgeProgress.Partition(topic: topic, index: partition)
    let offset =
      switch bridge.direction {
      case .out: try await seekOutbound(console, bridge, id)
      case .in: try await seekInbound(console, bridge, id)
      }
    try console.print("position of bridge \(bridge.name) in \(topic)-\(partition) set to \(offset)")
  }

  private func seekOutbound(
    _ console: Console, _ bridge: KafkaBridge.Configuration, _ id: BridgeProgress.Partition
  ) async throws -> Int64 {
    let name = try TopicName(topic)
    let topics = try await target.read(console) { try await $0.topicDescriptions() }
    let state = try await target.read(console) { try await $0.topicState(name) }
    guard state.extents.indices.contains(id.index) else {
      throw LogError.unknownPartition(PartitionID(name, id.index))
    }
    let extent = state.extents[id.index].extent
    let offset = position.offset(first: extent.first.value, end: extent.end.value)
    try await BridgeInspection.with(bridge, topics: topics) { inspection in
      try await inspection.seek(id, of: state.topic, to: offset)
    }
    return offset
  }

  private func seekInbound(
    _ console: Console, _ bridge: KafkaBridge.Configuration, _ id: BridgeProgress.Partition
  ) async throws -> Int64 {
    let topics = try await target.read(console) { try await $0.topicDescriptions() }
    let local = PartitionID(try TopicName(bridge.topics.target(of: topic)), id.index)
    return try await BridgeInspection.with(bridge, topics: topics) { inspection in
      let extent = try await inspection.extent(of: id)
      let offset = position.offset(first: extent.first, end: extent.end)
      try await target.write(console) { log in
        let next = try await log.offset(of: .end, in: local)
        let positions = PartitionID(try TopicName(BridgeNames.positions), 0)
        _ = try await log.append(
          [inspection.record(id, source: offset, next: next)], to: positions, .durable)
      }
      return offset
    }
  }
}

extension ValueFormat where Value == BridgeSeekCommand.Bound {
  static var bridgeBound: ValueFormat {
    ValueFormat(
      name: "position", accepted: "an offset, beginning or end", placeholder: "POSITION",
      read: { text throws(ValueFormatError) in
        switch text {
        case "beginning": return .beginning
        case "end": return .end
        default:
          guard let offset = Int64(text), offset >= 0 else { throw .malformed("is not a position") }
          return .offset(offset)
        }
      },
      write: { bound in
        switch bound {
        case .beginning: "beginning"
        case .end: "end"
        case .offset(let offset): String(offset)
        }
      })
  }
}

import AdminGateway
import CommandLine
import Configuration
import Core
import EventLog
import Node
import Operations
import RecordStreams

struct ImportCommand: DataCommand {
  static let about = CommandDescription(
    "import", "Import the records of an export into a topic.",
    purpose: """
      Records keep their keys, headers, timestamps and partitions, and get new offsets. Imported records are exempt \
      from the topic's size limits, need no keys, and are not given the time of the append. The whole export is \
      checked before its first record is imported. An interrupted import is reported by `varve status` and `varve log \
      topic list`. To resume the import, repeat the command with the same file and options: records that were already \
      imported are skipped, as long as the topic still tracks the import as a producer. An export can be imported into \
      a topic once. To import into an internal topic, stop the node first; the topic must be empty.
      """,
    examples: [
      CommandExample("varve log import jobs.jsonl", "Import into the topic of the same name."),
      CommandExample("varve log import jobs.jsonl --topic jobs2 --create", "Import into a new topic."),
      CommandExample("zstd -dc jobs.zst | varve log import", "Import from standard input."),
    ],
    exitCodes: ExitCodes.writingLog)

  var target = LogTargetOptions()
  var file: String?
  var topic: String?
  var creates = false
  var isByKey = false
  var acceptsLoss = false
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.argument("FILE", \.file, .path, "The export; default: standard input.")
    arguments.option("topic", \.topic, .topic, "Topic to import into; default: the topic that was exported.")
    arguments.flag("create", \.creates, "Create a missing topic with the settings of the export.")
    arguments.flag(
      "by-key", \.isByKey,
      "Choose partitions by the hash of the key, for a topic with another number of partitions.")
    arguments.flag(
      "accept-loss", \.acceptsLoss,
      "Import into an internal topic although events are missing. Their changes are lost.")
    arguments.flag("json", \.isJSON, "Print the result as JSON.")
  }

  func execute(_ console: Console) async throws {
    var input = try LineReader(path: file ?? "-")
    guard let first = try input.next(1)?.first,
      case .header(let header) = try ExportLine(parsing: first, line: 1)
    else {
      throw CommandFailure(.data, "\(input.name) is not an export: its first line is not a header")
    }
    let request = LogAPI.Import(
      topic: topic ?? header.topic.text, create: creates, byKey: isByKey, acceptLoss: acceptsLoss)
    let progress = ProgressReporter(
      ProgressState("import", unit: .items("lines"), total: nil), console: console)
    defer { progress.stop() }
    var unsent: [ByteBuffer]? = [first]
    let imported = try await target.with(.change(mayCreate: creates), console) { session in
      try await session.send(RecordOperations.import, request) {
        guard let lines = try unsent.take() ?? input.next(1024) else { return nil }
        progress.advance(by: lines.count)
        return lines.joinedAsLines
      }
    }
    progress.stop()
    if isJSON { return try console.printJSON(imported) }
    let there = imported.alreadyThere == 0 ? "" : ", \(imported.alreadyThere) already imported"
    try console.print("\(imported.appended.counted("record")) imported into \(imported.topic)\(there)")
  }
}

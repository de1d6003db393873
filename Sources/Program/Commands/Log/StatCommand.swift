import AdminGateway
import CommandLine
import Configuration
import Core
import Node
import Operations
import RecordStreams

struct StatCommand: DataCommand {
  static let about = CommandDescription(
    "stat", "Show statistics of a log: records, keys, batches, bytes, time range.",
    purpose: """
      Reads all records. RATIO is the compression ratio.
      """,
    examples: [
      CommandExample("varve log stat --data ./data", "Show all partitions of all topics."),
      CommandExample(
        "varve log stat jobs --segments --keys", "Show the segments of a topic and their number of keys."),
      CommandExample("varve log stat jobs --json", "Show statistics as JSON."),
    ],
    exitCodes: ExitCodes.readingLog)

  var selection = LogSelection<LogTargetOptions>()
  var showsSegments = false
  var countsKeys = false
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.selection)
    arguments.flag("segments", \.showsSegments, "Include each segment.")
    arguments.flag("keys", \.countsKeys, "Count distinct keys, with about 16 bytes of memory per key.")
    arguments.flag(
      "json", \.isJSON, "Print JSON, one object per partition and, with --segments, per segment.")
  }

  func execute(_ console: Console) async throws {
    let request = LogAPI.StatisticsRequest(
      topic: selection.topic, partition: selection.partition, segments: showsSegments, keys: countsKeys)
    let rows = try await selection.scan(console) { try await $0.call(RecordOperations.statistics, request) }
    if isJSON { return try rows.forEach { try console.printJSON($0) } }
    var table = TextTable(
      .text("PARTITION"), .number("SEGMENT"), .number("RECORDS"), .number("KEYS"), .number("BATCHES"),
      .number("BYTES"), .number("RATIO"), .number("OFFSETS"), .text("TIME"))
    for row in rows {
      if let damage = row.damage { try console.note("varve: warning: \(damage)") }
      let offsets = row.firstOffset.flatMap { first in row.lastOffset.map { "\(first) to \($0)" } }
      let times = row.firstTimestamp.flatMap { first in
        row.lastTimestamp.map { "\(RecordFormatter.time(first)) to \(RecordFormatter.time($0))" }
      }
      let ratio =
        row.recordBytesStored == 0
        ? 100 : Int((Double(row.recordBytes) / Double(row.recordBytesStored) * 100).rounded())
      table.append(
        "\(row.topic)-\(row.partition)", row.segment.map { String($0) } ?? "all", String(row.records),
        row.keys.map { String($0) } ?? "-",
        String(row.batches), ByteSize(bytes: row.bytes).approximate,
        "\(ratio / 100).\(ratio % 100 < 10 ? "0" : "")\(ratio % 100)", offsets ?? "-", times ?? "-")
    }
    try console.print(table)
  }
}

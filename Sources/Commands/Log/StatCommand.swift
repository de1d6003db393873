import CommandLine
import Configuration
import Core
import JSON
import Log
import RecordStreams

struct StatCommand: DataCommand {
  static let about = CommandDescription(
    "stat", "Show statistics of a log: records, keys, batches, bytes, time range.",
    purpose: """
      Reads all records. Works beside a running node. RATIO is the compression ratio.
      """,
    examples: [
      CommandExample("varve log stat --data ./data", "Show all partitions of all topics."),
      CommandExample(
        "varve log stat jobs --segments --keys", "Show the segments of a topic and their number of keys."),
      CommandExample("varve log stat jobs --json", "Show statistics as JSON."),
    ],
    exitCodes: ExitCodes.readingLog)

  var selection = LogSelection()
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
    var options = PartitionStatistics.Options()
    options.countsKeys = countsKeys
    var table = TextTable(
      .text("PARTITION"), .number("SEGMENT"), .number("RECORDS"), .number("KEYS"), .number("BATCHES"),
      .number("BYTES"), .number("RATIO"), .number("OFFSETS"), .text("TIME"))
    for partition in try selection.inspectors(console, allowsAll: true) {
      let statistics = try ProgressTask.run("stat \(partition.id)", console) { progress in
        try PartitionStatistics.collect(partition, options: options, progress: progress)
      }
      if showsSegments {
        for segment in statistics.segments {
          if isJSON {
            try console.printJSON { Self.write(segment.counts, partition.id, base: segment.base, to: &$0) }
          } else {
            Self.append(segment.counts, partition.id, String(segment.base), to: &table)
          }
        }
      }
      if isJSON {
        try console.printJSON {
          Self.write(statistics.total, partition.id, base: nil, damage: statistics.damage, to: &$0)
        }
      } else {
        Self.append(statistics.total, partition.id, "all", to: &table)
        if let damage = statistics.damage { try console.note("varve: warning: \(damage)") }
      }
    }
    if !isJSON { try console.print(table) }
  }

  private static func append(
    _ counts: RecordCounts, _ partition: PartitionID, _ segment: String, to table: inout TextTable
  ) {
    let offsets = counts.firstOffset.flatMap { first in counts.lastOffset.map { "\(first) to \($0)" } }
    let times = counts.firstTimestamp.flatMap { first in
      counts.lastTimestamp.map { "\(RecordFormatter.time(first)) to \(RecordFormatter.time($0))" }
    }
    let ratio = Int((counts.compressionRatio * 100).rounded())
    table.append(
      partition.description, segment, String(counts.records), counts.keys.map { String($0) } ?? "-",
      String(counts.batches), ByteSize(bytes: counts.bytes).approximate,
      "\(ratio / 100).\(ratio % 100 < 10 ? "0" : "")\(ratio % 100)", offsets ?? "-", times ?? "-")
  }

  private static func write(
    _ counts: RecordCounts, _ partition: PartitionID, base: Int64?, damage: Corruption? = nil,
    to writer: inout JSONWriter
  ) {
    writer.beginObject()
    writer.member("topic", partition.topic.text)
    writer.member("partition", partition.index)
    writer.member("segment", base)
    writer.member("records", counts.records)
    writer.member("keyed", counts.keyed)
    writer.member("keys", counts.keys)
    writer.member("tombstones", counts.tombstones)
    writer.member("batches", counts.batches)
    writer.member("bytes", counts.bytes)
    writer.member("record_bytes", counts.recordBytes)
    writer.member("record_bytes_stored", counts.recordBytesStored)
    writer.member("first_offset", counts.firstOffset)
    writer.member("last_offset", counts.lastOffset)
    writer.member("first_timestamp", counts.firstTimestamp)
    writer.member("last_timestamp", counts.lastTimestamp)
    if base == nil {
      writer.member("damage", damage?.description)
    }
    writer.endObject()
  }
}

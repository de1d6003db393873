import CommandLine
import Configuration
import Core
import Disk
import JSON
import Log
import Node
import RecordStreams

struct VerifyCommand: DataCommand {
  static let about = CommandDescription(
    "verify", "Verify the batches, records and indexes of a log.",
    purpose: """
      Works beside a running node, on all durable records. Missing or unreadable records are damage and exit \
      with code 65. Indexes that can be rebuilt, leftover files and the incomplete end of a log that was not \
      closed are reported but are no error. --acks also checks all records that `varve log append --acks` \
      acknowledged.
      """,
    examples: [
      CommandExample("varve log verify --data ./data", "Verify the whole log."),
      CommandExample("varve log verify jobs -p 0 --json", "Verify a partition, with JSON output."),
      CommandExample(
        "varve log verify jobs --acks acks.txt", "After a crash, check that no acknowledged record is lost."),
    ],
    exitCodes: ExitCodes.readingLog)

  var selection = LogSelection()
  var acks: String?
  var skipsRecords = false
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.selection)
    arguments.option(
      "acks", \.acks, .path.placeholder("FILE"),
      "File written by `varve log append --acks FILE` for this topic.")
    arguments.flag(
      "batches-only", \.skipsRecords, "Check headers and checksums of batches, but not their records.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per issue and per partition.")
    arguments.rule("--acks needs a TOPIC") { $0.acks == nil || $0.selection.topic != nil }
  }

  func execute(_ console: Console) async throws {
    var acknowledged = try acks.map { try AcknowledgedOffsets(path: $0) }
    var (damaged, missing) = (0, 0)
    if selection.topic == nil && selection.partitionDirectory == nil {
      let log = try selection.location.directories(console).openForReading()
      // A running node may be creating or deleting a topic.
      if try log.holder() == nil { try log.checkDirectories() }
    }
    for partition in try selection.inspectors(console, allowsAll: true) {
      let report = try verify(partition, console)
      if report.isDamaged { damaged += 1 }
      try show(report, console)
      guard let offsets = acknowledged?.take(partition.id.index) else { continue }
      let absent = try offsets.missing(from: partition)
      missing += absent.count
      try show(offsets.count, absent, partition.id, console)
    }
    if let unread = acknowledged?.partitions.first {
      throw CommandFailure(
        .data, "\(acks ?? "") has records of partition \(unread), which was not verified",
        hint: "verify the topic of the file with all of its partitions")
    }
    if damaged > 0 {
      throw CommandFailure(
        .data, damaged == 1 ? "a partition is damaged" : "\(damaged) partitions are damaged",
        hint: "`varve log repair TOPIC --partition N` shows what is lost and keeps all other records")
    }
    if missing > 0 { throw CommandFailure(.data, "\(missing) acknowledged records are missing") }
  }

  private func verify(_ partition: PartitionInspector, _ console: Console) throws -> VerificationReport {
    var options = PartitionVerification.Options()
    options.records = !skipsRecords
    return try ProgressTask.run("verify \(partition.id)", console) { progress in
      try PartitionVerification(partition, options: options).run(progress: progress)
    }
  }

  private func show(_ report: VerificationReport, _ console: Console) throws {
    for finding in report.issues {
      if isJSON {
        try console.printJSON { VerificationIssueFormatter.write(finding, report.partition, to: &$0) }
      } else {
        try console.print("  \(TerminalText.sanitized(finding.description))")
      }
    }
    if isJSON { return try console.printJSON { Self.write(report, to: &$0) } }
    let omitted = report.issuesOmitted == 0 ? "" : ", and \(report.issuesOmitted) issues not shown"
    try console.print(
      "\(report.partition): \(report.isDamaged ? "DAMAGED" : "ok"), offsets \(report.extent.first) to "
        + "\(report.extent.end), \(report.records) records in \(report.batches) batches, "
        + "\(ByteSize(bytes: report.bytes).approximate) in \(report.segments) "
        + "\(report.segments == 1 ? "segment" : "segments")\(report.wasLive ? ", being written" : "")\(omitted)"
    )
  }

  private func show(
    _ count: Int, _ missing: [Int64], _ partition: PartitionID, _ console: Console
  ) throws {
    if isJSON {
      return try console.printJSON { writer in
        writer.beginObject()
        writer.member("acknowledged", count)
        writer.key("missing")
        writer.beginArray()
        for offset in missing { writer.integer(offset) }
        writer.endArray()
        writer.member("topic", partition.topic.text)
        writer.member("partition", partition.index)
        writer.endObject()
      }
    }
    let shown = missing.prefix(10).map { String($0) }.joined(separator: ", ")
    try console.print(
      missing.isEmpty
        ? "\(partition): no acknowledged record of \(count) is missing"
        : "\(partition): \(missing.count) of \(count) acknowledged records are MISSING: offsets \(shown)"
          + (missing.count > 10 ? ", …" : ""))
  }

  private static func write(_ report: VerificationReport, to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("topic", report.partition.topic.text)
    writer.member("partition", report.partition.index)
    writer.member("damaged", report.isDamaged)
    writer.member("first_offset", report.extent.first.value)
    writer.member("end_offset", report.extent.end.value)
    writer.member("records", report.records)
    writer.member("batches", report.batches)
    writer.member("bytes", report.bytes)
    writer.member("segments", report.segments)
    writer.member("findings", report.issues.count + report.issuesOmitted)
    writer.member("was_live", report.wasLive)
    writer.endObject()
  }
}

enum VerificationIssueFormatter {
  static func write(_ finding: VerificationIssue, _ partition: PartitionID, to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("severity", finding.severity.rawValue)
    writer.member("topic", partition.topic.text)
    writer.member("partition", partition.index)
    writer.member("file", finding.file.string)
    writer.member("position", finding.position)
    writer.member("expected", finding.expected)
    writer.member("found", finding.found)
    writer.endObject()
  }
}

/// Shows a progress bar while `body` reads files.
enum ProgressTask {
  static func run<Result>(
    _ label: String, _ console: Console, _ body: (@escaping (WorkProgress) -> Void) throws -> Result
  ) throws -> Result {
    var reporter: ProgressReporter?
    defer { reporter?.stop() }
    return try body { progress in
      let shown =
        reporter
        ?? ProgressReporter(
          ProgressState(label, unit: .bytes, total: progress.bytesTotal), console: console)
      reporter = shown
      shown.advance(to: progress.bytesDone)
    }
  }
}

/// The offsets in a file of `varve log append --acks`, by partition.
struct AcknowledgedOffsets {
  /// The offsets of a partition in ascending order.
  struct Offsets {
    fileprivate(set) var offsets: [Int64] = []

    var count: Int { offsets.count }

    /// The offsets without a record.
    func missing(from partition: PartitionInspector) throws(LogError) -> [Int64] {
      guard let first = offsets.first else { return [] }
      let extent = try partition.extent()
      var remaining = offsets[...]
      var missing: [Int64] = []
      let start = min(max(LogOffset(first), extent.first), extent.end)
      var records = RecordReader(try partition.reader(from: .offset(start)), of: partition.id)
      while let last = remaining.last, let record = try records.next(), record.offset <= last {
        while let next = remaining.first, next < record.offset { missing.append(remaining.removeFirst()) }
        if remaining.first == record.offset { remaining.removeFirst() }
      }
      return missing + remaining
    }
  }

  private var byPartition: [Int: Offsets] = [:]
  private static let linesAtOnce = 4096

  /// Parses lines of `PARTITION OFFSET`. An incomplete last line is ignored: the writer may have been killed.
  init(path: String) throws(CommandFailure) {
    var reader = try LineReader(path: path)
    var number = 0
    while let lines = try reader.next(Self.linesAtOnce) {
      for line in lines {
        number += 1
        if let (partition, offset) = Self.parse(line) {
          byPartition[partition, default: Offsets()].offsets.append(offset)
        } else if !reader.isLastLineOpen {
          throw CommandFailure(.data, "\(path): line \(number) is not a partition and an offset")
        }
      }
    }
    for partition in byPartition.keys { byPartition[partition]?.offsets.sort() }
  }

  /// The partitions that were not taken yet.
  var partitions: [Int] { byPartition.keys.sorted() }

  /// Removes and returns the offsets of a partition.
  mutating func take(_ partition: Int) -> Offsets? { byPartition.removeValue(forKey: partition) }

  private static func parse(_ line: ByteBuffer) -> (partition: Int, offset: Int64)? {
    guard let text = String(validating: line) else { return nil }
    let parts = text.split(separator: " ")
    guard parts.count == 2, let partition = Int(parts[0]), let offset = Int64(parts[1]), partition >= 0,
      offset >= 0
    else { return nil }
    return (partition, offset)
  }
}

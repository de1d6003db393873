import AdminGateway
import CommandLine
import Configuration
import Core
import EventLog
import Node
import Operations
import RecordStreams

struct VerifyCommand: DataCommand {
  static let about = CommandDescription(
    "verify", "Verify the batches, records and indexes of a log.",
    purpose: """
      Checks all durable records. Missing or unreadable records are damage and exit \
      with code 65. Indexes that can be rebuilt, leftover files and the incomplete end of a log that was not \
      closed are reported but are not an error. --acks also checks that there is a record at each offset that \
      `varve log append --acks` wrote down. It does not compare contents, so it cannot notice that a restored log \
      has given these offsets to other records.
      """,
    examples: [
      CommandExample("varve log verify --data ./data", "Verify the whole log."),
      CommandExample("varve log verify jobs -p 0 --json", "Verify a partition, with JSON output."),
      CommandExample(
        "varve log verify jobs --acks acks.txt",
        "After a crash, check that every acknowledged offset has a record."),
    ],
    exitCodes: ExitCodes.readingLog)

  var selection = LogSelection<LogTargetOptions>()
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
    arguments.rule("--acks reads the node's files, and excludes --node") {
      $0.acks == nil || $0.selection.location.node.url == nil
    }
  }

  func execute(_ console: Console) async throws {
    var acknowledged = try acks.map { try AcknowledgedOffsets(path: $0) }
    let request = LogAPI.VerificationRequest(
      topic: selection.topic ?? selection.partitionDirectory, partition: selection.partition,
      batchesOnly: skipsRecords)
    let reports = try await selection.scan(console) { try await $0.call(RecordOperations.verify, request) }
    for report in reports { try show(report, console) }
    var missing = 0
    for partition in acks == nil ? [] : try await selection.inspectors(console) {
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
    try Self.judge(reports)
    if missing > 0 {
      throw CommandFailure(
        .data, "\(missing.counted("acknowledged record is", "acknowledged records are")) missing")
    }
  }

  /// Throws if a partition is damaged.
  static func judge(_ reports: [LogAPI.Verification]) throws {
    let damaged = reports.count { $0.summary.damaged }
    if damaged > 0 {
      throw CommandFailure(
        .data, damaged == 1 ? "a partition is damaged" : "\(damaged) partitions are damaged",
        hint: "`varve log repair TOPIC --partition N` shows what is lost and keeps all other records")
    }
  }

  private func show(_ report: LogAPI.Verification, _ console: Console) throws {
    let summary = report.summary
    if isJSON {
      for issue in report.issues { try console.printJSON(issue) }
      return try console.printJSON(summary)
    }
    for issue in report.issues { try console.print("  \(TerminalText.sanitized(issue.text))") }
    let omitted = summary.findings - report.issues.count
    try console.print(
      "\(summary.topic)-\(summary.partition): \(summary.damaged ? "DAMAGED" : "ok"), offsets \(summary.firstOffset) to "
        + "\(summary.endOffset), \(summary.records.counted("record")) in \(summary.batches.counted("batch", "batches")), "
        + "\(ByteSize(bytes: summary.bytes).approximate) in \(summary.segments.counted("segment"))"
        + (summary.wasLive ? ", being written" : "")
        + (omitted == 0 ? "" : ", and \(omitted.counted("issue")) not shown"))
  }

  private struct Acknowledgements: Encodable {
    let acknowledged: Int
    let missing: [Int64]
    let topic: String
    let partition: Int
  }

  private func show(
    _ count: Int, _ missing: [Int64], _ partition: PartitionID, _ console: Console
  ) throws {
    if isJSON {
      return try console.printJSON(
        Acknowledgements(
          acknowledged: count, missing: missing, topic: partition.topic.text, partition: partition.index))
    }
    let shown = missing.prefix(10).map { String($0) }.joined(separator: ", ")
    try console.print(
      missing.isEmpty
        ? "\(partition): all \(count) acknowledged offsets have a record; contents are not compared"
        : "\(partition): \(missing.count) of \(count) acknowledged records are MISSING: offsets \(shown)"
          + (missing.count > 10 ? ", …" : ""))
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
      var records = RecordReader(
        try partition.reader(from: .offset(start)), of: partition.id, snapshot: extent.end)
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
  init(path: String) throws {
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

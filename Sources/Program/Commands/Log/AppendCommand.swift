import AdminGateway
import CommandLine
import Configuration
import Core
import Disk
import EventLog
import Node
import Operations
import RecordStreams
import Runtime

struct AppendCommand: DataCommand {
  enum DurabilityChoice: String, CaseIterable, Sendable {
    case durable, written
  }

  static let about = CommandDescription(
    "append", "Append records to a topic.",
    purpose: """
      Appends VALUE as a record. Without VALUE, each line of standard input becomes a record. --acks writes the \
      partition and offset of each record as soon as it is durable: these records survive a crash of the process, the \
      kernel or the machine.
      """,
    examples: [
      CommandExample("varve log append jobs 'first job' --key a --header source=shell", "Append a record."),
      CommandExample(
        "seq 1 100000 | varve log append jobs --rate 5000 --acks acks.txt",
        "Append 5000 records per second, to be checked with `varve log verify --acks`."),
      CommandExample(
        "varve log append users --key-separator : < users.txt", "Append lines of the form KEY:VALUE."),
      CommandExample("varve log append users --key anna --tombstone", "Delete a key (append a tombstone)."),
    ],
    exitCodes: ExitCodes.writingLog)

  var target = LogTargetOptions()
  var topic = ""
  var value: String?
  var key: String?
  var keySeparator: String?
  var isTombstone = false
  var headers: [HeaderField] = []
  var partition: Int?
  var durability = DurabilityChoice.durable
  var batch: Int?
  var rate: Int?
  var acks: String?
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.argument("TOPIC", \.topic, .topic, "Topic.")
    arguments.argument("VALUE", \.value, .anyText, "Value of the record; default: lines of standard input.")
    arguments.option("key", short: "k", \.key, .anyText, "Key of all records.")
    arguments.option(
      "key-separator", \.keySeparator, .string(bytes: 1...64),
      "Split each line into key and value at the first separator; \\t for a tab.")
    arguments.flag("tombstone", \.isTombstone, "Append a tombstone: a record without a value.")
    arguments.repeatedOption("header", \.headers, .header, "Header of all records.")
    arguments.option(
      "partition", short: "p", \.partition, .partition,
      "Partition; default: by the hash of the key, round-robin for records without a key.")
    arguments.option(
      "durability", \.durability, .choice,
      "Acknowledge records when they are durable, or when they are written, which is faster and syncs once at the end."
    )
    arguments.option(
      "batch", \.batch, .integer(1...RecordOperations.appendedRecordsMaximum),
      "Maximum number of lines per batch; default: 100, and more in a long input.")
    arguments.option("rate", \.rate, .integer(1...100_000_000), "Maximum number of records per second.")
    arguments.option(
      "acks", \.acks, .path.placeholder("FILE"),
      "File for a line `PARTITION OFFSET` per durable record; -: standard output.")
    arguments.flag("json", \.isJSON, "Print the result as JSON.")
    arguments.rule("--key and --key-separator exclude each other") { $0.key == nil || $0.keySeparator == nil }
    arguments.rule("--key-separator is for lines and excludes VALUE") {
      $0.keySeparator == nil || $0.value == nil
    }
    arguments.rule("--tombstone needs --key and no VALUE") {
      !$0.isTombstone || ($0.key != nil && $0.value == nil)
    }
    arguments.rule("--acks requires --durability durable") {
      $0.acks == nil || $0.durability == .durable
    }
  }

  func execute(_ console: Console) async throws {
    let summary = try await target.with(.change(), console) { session in
      var appender = RecordAppender(session, topic: topic, partition: partition)
      // A wrong topic is reported before the input is waited for.
      try await appender.append([], isDurable: false)
      appender.acks = try acks.map { try AckWriter(path: $0, console) }
      if value != nil || isTombstone {
        let record = Record(
          key: key.map { ByteBuffer($0) }, value: value.map { ByteBuffer($0) }, headers: headers.map(\.header)
        )
        try await appender.append([record], isDurable: durability == .durable)
      } else {
        try await appendLines(with: &appender, console)
      }
      if durability == .written { try await appender.append([], isDurable: true) }
      return appender.summary
    }
    // Standard output is for the offsets.
    if acks == "-" { return }
    if isJSON { return try console.printJSON(summary) }
    try console.print(summary.text)
  }

  // MARK: Lines

  private func appendLines(with appender: inout RecordAppender, _ console: Console) async throws {
    var reader = try LineReader(path: "-")
    let progress = ProgressReporter(
      ProgressState("append", unit: .items("records"), total: nil), console: console)
    let throttle = Throttle(perSecond: rate, time: SystemTime())
    var parser = RecordParser(
      key: key.map { ByteBuffer($0) }, separator: keySeparator.map { ByteBuffer($0 == "\\t" ? "\t" : $0) },
      headers: headers.map(\.header))
    // Small batches keep the rate accurate to 0.1 s, and spread a short input over the partitions.
    var step: Int { min(batch ?? max(100, parser.lineCount / 10), max(1, (rate ?? .max) / 10)) }
    let empty = Record(key: key.map { ByteBuffer($0) }, value: nil, headers: headers.map(\.header))
    // The lengths and the offset of a record take some more bytes than those of an empty one.
    let overhead = RecordEncoding.byteCount(empty, timestampDelta: 0, offsetDelta: 0) + 16
    let space = appender.batchBytesMaximum - RecordBatchHeader.byteCount
    do {
      while let lines = try reader.next(step, bytesMaximum: space, overhead: overhead) {
        let records = try parser.records(of: lines)
        try await appender.append(records, isDurable: durability == .durable)
        progress.advance(by: records.count)
        try await throttle.wait(after: parser.lineCount)
      }
    } catch {
      progress.stop()
      throw error
    }
    progress.stop()
  }
}

/// Appends records in order, sums up their offsets, and writes acknowledgements.
private struct RecordAppender {
  private let session: OperationSession
  private var request: LogAPI.Append
  var acks: AckWriter?
  private(set) var summary: LogAPI.Appended
  private(set) var batchBytesMaximum = Int.max

  init(_ session: OperationSession, topic: String, partition: Int?) {
    self.session = session
    request = LogAPI.Append(topic: topic, partition: partition)
    summary = LogAPI.Appended(topic: topic)
  }

  mutating func append(_ records: [Record], isDurable: Bool) async throws {
    var lines: ByteBuffer? = records.isEmpty ? nil : records.jsonLines
    request.skipSync = !isDurable
    let appended = try await session.send(RecordOperations.append, request) { lines.take() }
    if !records.isEmpty { request.turn = (request.turn ?? 0) + 1 }
    batchBytesMaximum = appended.batchBytesMaximum ?? batchBytesMaximum
    summary.records += appended.records
    for range in appended.partitions {
      try acks?.write(range)
      if let index = summary.partitions.firstIndex(where: { $0.partition == range.partition }) {
        summary.partitions[index].nextOffset = range.nextOffset
        summary.partitions[index].position = range.position
      } else {
        summary.partitions.insert(range, at: summary.partitions.count { $0.partition < range.partition })
      }
    }
  }
}

extension LogAPI.Appended {
  /// `2 records appended to jobs: partition 0 at 4 to 5`.
  fileprivate var text: String {
    let offsets = partitions.map { range in
      let first = range.firstOffset
      let last = range.nextOffset - 1
      return "partition \(range.partition) at \(first == last ? "\(last)" : "\(first) to \(last)")"
    }
    let count = "\(records.counted("record")) appended to \(topic)"
    return offsets.isEmpty ? count : "\(count): \(offsets.joined(separator: ", "))"
  }
}

/// Writes the offsets of durable records without buffering.
private struct AckWriter {
  private enum Target {
    case console(Console)
    case file(File)
  }

  private let target: Target
  private var position = 0

  /// - Parameter path: a file, which is truncated, or `-` for standard output.
  init(path: String, _ console: Console) throws {
    target =
      path == "-"
      ? .console(console)
      : .file(try LocalFileSystem().open(FilePath(path), [.write, .create, .truncate], mode: .userFile))
  }

  mutating func write(_ range: LogAPI.Appended.Range) throws {
    var lines = ByteBuffer()
    for offset in range.firstOffset..<range.nextOffset { lines.append("\(range.partition) \(offset)\n") }
    switch target {
    case .console(let console): try console.write(lines.readable)
    case .file(let file):
      try file.write(lines, at: position)
      position += lines.count
    }
  }
}

extension ValueFormat where Value == String {
  static var anyText: ValueFormat {
    ValueFormat(
      name: "text", accepted: "text", placeholder: "TEXT", read: { text throws(ValueFormatError) in text },
      write: { $0 })
  }
}

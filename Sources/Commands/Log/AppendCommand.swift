import CommandLine
import Configuration
import Core
import Log
import Node
import RecordStreams
import Runtime

struct AppendCommand: DataCommand {
  enum DurabilityChoice: String, CaseIterable, Sendable {
    case durable, written
  }

  static let about = CommandDescription(
    "append", "Append records to a topic.",
    purpose: """
      Appends VALUE or, without it, each line of standard input. --acks writes the partition and offset of \
      each record as soon as it is durable: these records survive a crash of the process, the kernel or the \
      machine. Needs the log's lock, or --node.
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
  var batch = 100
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
      "batch", \.batch, .integer(1...100_000), "Maximum number of lines per batch.")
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
    let name = try TopicName(topic)
    // A running node checks this itself.
    if target.node.node == nil && NodeConfiguration().reservedNames.contains(topic: topic) {
      throw CommandFailure(
        .usage, "only the node writes the topic \(name): a record that is not one of its events would stop it"
      )
    }
    let summary = try await target.write(console) { log in
      let partitions = try await log.partitionCount(of: name)
      if let partition, partition >= partitions {
        throw LogError.unknownPartition(PartitionID(name, partition))
      }
      var appender = RecordAppender(
        log, name, partitions: partitions, partition: partition, isDurable: durability == .durable)
      appender.acks = try acks.map { try AckWriter(path: $0, console) }
      if value != nil || isTombstone {
        let record = Record(
          key: key.map { ByteBuffer($0) }, value: value.map { ByteBuffer($0) }, headers: headers.map(\.header)
        )
        try await appender.append([record])
      } else {
        try await appendLines(with: &appender, console)
      }
      try await appender.finish()
      return appender.summary
    }
    // Standard output is for the offsets.
    if acks == "-" { return }
    if isJSON { return try console.printJSON(summary.write) }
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
    // Small batches keep the rate accurate to 0.1 s.
    let step = rate.map { min(batch, max(1, $0 / 10)) } ?? batch
    do {
      while let lines = try reader.next(step) {
        let records = try parser.records(of: lines)
        try await appender.append(records)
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

extension ValueFormat where Value == String {
  static var anyText: ValueFormat {
    ValueFormat(
      name: "text", accepted: "text", placeholder: "TEXT", read: { text throws(ValueFormatError) in text },
      write: { $0 })
  }
}

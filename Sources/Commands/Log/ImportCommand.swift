import CommandLine
import Configuration
import Core
import JSON
import Log
import Node
import RecordStreams

struct ImportCommand: DataCommand {
  static let about = CommandDescription(
    "import", "Import the records of an export into a topic.",
    purpose: """
      Records keep their keys, headers, timestamps and partitions, and get new offsets. To resume an \
      interrupted import, repeat it with the same file and options: records that were already imported are \
      skipped, as long as the topic still tracks the import as a producer. An export can be imported into a \
      topic once. A topic that only the node writes must be empty. Needs the log's lock.
      """,
    examples: [
      CommandExample("varve log import jobs.jsonl", "Import into the topic of the same name."),
      CommandExample("varve log import jobs.jsonl --topic jobs2 --create", "Import into a new topic."),
      CommandExample("zstd -dc jobs.zst | varve log import", "Import from standard input."),
    ],
    exitCodes: ExitCodes.writingLog)

  var location = LogLocationOptions()
  var file: String?
  var topic: String?
  var creates = false
  var isByKey = false
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.location)
    arguments.argument("FILE", \.file, .path, "The export; default: standard input.")
    arguments.option("topic", \.topic, .topic, "Topic; default: that of the export.")
    arguments.flag("create", \.creates, "Create a missing topic with the settings of the export.")
    arguments.flag(
      "by-key", \.isByKey,
      "Choose partitions by the hash of the key, for a topic with another number of partitions.")
    arguments.flag("json", \.isJSON, "Print the result as JSON.")
  }

  func execute(_ console: Console) async throws {
    do {
      try await importLines(console)
    } catch let error as ExportError {
      throw CommandFailure(.data, error.description, hint: Self.hint(for: error))
    }
  }

  private func importLines(_ console: Console) async throws {
    var lines = ExportReader(try LineReader(path: file ?? "-"))
    guard case .header(let header) = try lines.next() else {
      throw CommandFailure(.data, "\(lines.name) is not an export: its first line is not a header")
    }
    let name = try topic.map { text throws(LogError) in try TopicName(text) } ?? header.topic
    if name.isInternal { throw LogError.internalTopic(name) }
    let progress = ProgressReporter(
      ProgressState("import", unit: .items("records"), total: nil), console: console)
    let (creates, isByKey) = (creates, isByKey)
    let summary: LogImport.Summary
    do {
      summary = try await WritableLog.with(location.directories(console), mayCreate: creates) { log in
        if creates { try await Self.create(name, header, in: log) }
        try Self.requireNoEventsOfNode(in: name, of: log)
        var logImport = try LogImport(
          of: header, into: try log.topic(name), placement: isByKey ? .byKey : .samePartition)
        try await Self.add(&lines, to: &logImport, progress)
        return logImport.summary
      }
    } catch {
      progress.stop()
      throw error
    }
    progress.stop()
    try report(summary, into: name, console)
  }

  /// The events of a node depend on those before them. Only the maps of volume servers are made to be merged.
  private static func requireNoEventsOfNode(in name: TopicName, of log: EventLog) throws {
    guard NodeConfiguration().reservedNames.contains(topic: name.text), name.text != "volumes",
      try log.topic(name).partitions.contains(where: { $0.nextOffset.value > 0 })
    else { return }
    throw CommandFailure(
      .usage, "only the node writes the topic \(name): records after the events that it has would stop it",
      hint: "import into a new data directory, or into another topic with --topic")
  }

  /// Imports all lines and validates the last one. Incomplete batches are appended only then: with other batch
  /// boundaries, a repeated import would not recognise the batches.
  private static func add(
    _ lines: inout ExportReader, to logImport: inout LogImport, _ progress: ProgressReporter
  ) async throws {
    var records = 0
    while let line = try lines.next() {
      switch line {
      case .record(let record):
        try await logImport.add(record)
        records += 1
        progress.advance(to: records)
      case .end(let expected):
        guard expected == records else { throw ExportError.wrongCount(expected: expected, got: records) }
        guard try lines.next() == nil else {
          throw ExportError.malformed(line: lines.number, reason: "follows the last line of the export")
        }
        return try await logImport.finish()
      case .header: throw ExportError.malformed(line: lines.number, reason: "is a second header")
      }
    }
    throw ExportError.endsEarly(records: records)
  }

  private static func create(_ name: TopicName, _ header: ExportHeader, in log: EventLog) async throws {
    if log.topics.contains(where: { $0.name == name }) { return }
    var settings = TopicSettings()
    do throws(ValueFormatError) {
      let texts = Dictionary(header.settings.map { ($0.key, $0.value) }) { _, last in last }
      try TopicChange(texts: texts).apply(to: &settings)
    } catch {
      throw CommandFailure(.data, "the topic settings of the export: a value \(error.phrase)")
    }
    settings.partitions = max(settings.partitions, header.partitions)
    try await log.createTopic(name, settings)
  }

  private static func hint(for error: ExportError) -> String? {
    switch error {
    case .endsEarly, .wrongCount:
      "import the complete file; records that were already imported are skipped"
    case .fewerPartitions: "add partitions with `varve log topic alter`, or use --by-key"
    case .unknownVersion: "use the release that wrote the export, or a newer one"
    case .notJSON, .malformed:
      "fix the line and import the file again; records that were already imported are skipped"
    }
  }

  private func report(_ summary: LogImport.Summary, into name: TopicName, _ console: Console) throws {
    if isJSON {
      return try console.printJSON { writer in
        writer.beginObject()
        writer.member("topic", name.text)
        writer.member("appended", summary.appended)
        writer.member("already_there", summary.duplicates)
        writer.endObject()
      }
    }
    let there = summary.duplicates == 0 ? "" : ", \(summary.duplicates) already imported"
    try console.print("\(summary.appended) records imported into \(name)\(there)")
  }
}

/// Parses the lines of an export.
private struct ExportReader {
  private var lines: LineReader
  private var pending: ArraySlice<ByteBuffer> = []
  private(set) var number = 0

  private static let linesAtOnce = 256

  init(_ lines: LineReader) { self.lines = lines }

  var name: String { lines.name }

  /// The next line; nil after the last.
  mutating func next() throws -> ExportLine? {
    if pending.isEmpty {
      guard let more = try lines.next(Self.linesAtOnce) else { return nil }
      pending = more[...]
    }
    number += 1
    return try ExportLine(parsing: pending.removeFirst(), line: number)
  }
}

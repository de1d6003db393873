import CommandLine
import Configuration
import Core
import Disk
import Log
import Node
import Runtime

struct ExportCommand: DataCommand {
  static let about = CommandDescription(
    "export", "Export the records of a topic as JSON lines, for `varve log import`.",
    purpose: """
      The first line describes the topic, the last contains the number of records; docs/operating/log.md describes the \
      format. Works beside a running node and exports the records that are durable at the start. Events are \
      not decoded.
      """,
    examples: [
      CommandExample("varve log export jobs --output jobs.jsonl", "Export to a file."),
      CommandExample("varve log export jobs --from 1d | zstd > jobs.zst", "Export the last day, compressed."),
      CommandExample(
        "varve log export jobs --data a | varve log import --data b --create", "Copy a topic to another log."),
    ],
    exitCodes: ExitCodes.readingLog + [.cannotCreate])

  var selection = LogSelection()
  var from = ReadBound.beginning
  var to: ReadBound?
  var output: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.selection)
    arguments.option("from", \.from, .readBound, "First record to export.")
    arguments.option("to", \.to, .readBound, "Export only records before this one.")
    arguments.option(
      "output", short: "o", \.output, .path.placeholder("FILE"),
      "New file to write instead of standard output; it appears when the export is complete.")
  }

  private static let blockBytes = 256 << 10

  func execute(_ console: Console) async throws {
    let partitions = try selection.inspectors(console)
    let now = SystemTime().wall
    var readers: [RecordReader] = []
    var total = 0
    for partition in partitions {
      let extent = try partition.extent()
      let ends = (to?.readEnd(now: now).map { [$0] } ?? []) + [.offset(extent.end)]
      let reader = RecordReader(
        try partition.reader(from: from.start(now: now)), of: partition.id, ends: ends)
      total += Int(max(0, extent.end.value - reader.nextOffset.value))
      readers.append(reader)
    }
    let progress = ProgressReporter(
      ProgressState("export", unit: .items("records"), total: to == nil ? total : nil), console: console)
    do {
      let header = header(of: partitions, at: now)
      if let output {
        try write(header, readers, toFile: FilePath(output), progress)
      } else {
        _ = try write(header, readers, progress) { try console.write($0.readable) }
      }
    } catch {
      progress.stop()
      throw error
    }
    progress.finish()
  }

  private func header(of partitions: [PartitionInspector], at now: Timestamp) -> ExportHeader {
    var random = SystemRandomNumberGenerator()
    let settings = partitions.first?.settings.map { TopicChange($0).texts } ?? []
    return ExportHeader(
      id: UUID(version4: &random), topic: partitions.first?.id.topic ?? .metadata,
      partitions: (partitions.map(\.id.index).max() ?? 0) + 1, exportedAt: now.milliseconds,
      settings: settings.map { ExportHeader.Setting(key: $0.key, value: $0.text) })
  }

  /// Writes a temporary file and renames it at the end, so that the file is never incomplete.
  private func write(
    _ header: ExportHeader, _ readers: [RecordReader], toFile path: FilePath, _ progress: ProgressReporter
  ) throws {
    let files = LocalFileSystem()
    if try files.exists(path) {
      throw CommandFailure(.cannotCreate, "\(path) already exists", hint: "choose another file")
    }
    let (file, temporary) = try files.createTemporaryFile(in: path.parent, for: path.name)
    do {
      var position = 0
      _ = try write(header, readers, progress) { bytes in
        try file.write(bytes, at: position)
        position += bytes.count
      }
      try file.sync()
      try file.close()
      try files.renameDurably(temporary, to: path)
    } catch {
      try files.remove(temporary)
      throw error
    }
  }

  private func write(
    _ header: ExportHeader, _ readers: [RecordReader], _ progress: ProgressReporter,
    to sink: (ByteBuffer) throws -> Void
  ) throws -> Int {
    var buffer = ByteBuffer()
    var (records, shown) = (0, 0)
    ExportLine.header(header).append(to: &buffer)
    for var reader in readers {
      while let record = try reader.next() {
        ExportLine.record(ExportedRecord(partition: reader.partition.index, stored: record))
          .append(to: &buffer)
        records += 1
        if buffer.count >= Self.blockBytes {
          try sink(buffer)
          buffer.clear()
          progress.advance(by: records - shown)
          shown = records
        }
      }
    }
    ExportLine.end(records: records).append(to: &buffer)
    try sink(buffer)
    progress.advance(by: records - shown)
    return records
  }
}

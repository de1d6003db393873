import AdminGateway
import CommandLine
import Configuration
import Core
import Disk
import EventLog
import Node
import Operations
import RecordStreams

struct ExportCommand: DataCommand {
  static let about = CommandDescription(
    "export", "Export the records of a topic as JSON lines, for `varve log import`.",
    purpose: """
      The first line describes the topic, the last contains the number of records; docs/reference/formats/export.md describes the \
      format. Exports the records that are durable at the start, except those of aborted and open transactions. Events are \
      not decoded.
      """,
    examples: [
      CommandExample("varve log export jobs --output jobs.jsonl", "Export to a file."),
      CommandExample("varve log export jobs --from 1d | zstd > jobs.zst", "Export the last day, compressed."),
      CommandExample(
        "varve log export jobs --data a | varve log import --data b --create", "Copy a topic to another log."),
    ],
    exitCodes: ExitCodes.readingLog + [.cannotCreate])

  var selection = LogSelection<LogTargetOptions>()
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

  func execute(_ console: Console) async throws {
    let request = LogAPI.Export(
      topic: try selection.requiredTopic(), partition: selection.partition, from: from, to: to)
    let progress = ProgressReporter(
      ProgressState("export", unit: .items("lines"), total: nil), console: console)
    defer { progress.stop() }
    var lastLines = ByteBuffer()
    try await console.write(to: output) { write in
      try await selection.scan(console) { session in
        try await session.receive(RecordOperations.export, request) { lines in
          try write(lines)
          lastLines = lines
          progress.advance(by: lines.lineCount)
        }
      }
    }
    progress.finish()
    while let line = lastLines.takeLine() {
      guard lastLines.isEmpty, case .end(_, let count) = try ExportLine(parsing: line, line: 1), count > 0
      else {
        continue
      }
      try console.note("records of aborted and open transactions left out: \(count)")
    }
  }
}

extension Console {
  /// Lets `body` write to a new file, which appears only when it is complete, or without a path to standard output.
  func write(to output: String?, _ body: ((ByteBuffer) throws -> Void) async throws -> Void) async throws {
    guard let path = output.map({ FilePath($0) }) else { return try await body { try write($0.readable) } }
    if try LocalFileSystem().exists(path) {
      throw CommandFailure(.cannotCreate, "\(path) already exists", hint: "choose another file")
    }
    try await path.writeWhole(mode: .file) { file in
      var position = 0
      try await body { bytes in
        try file.write(bytes, at: position)
        position += bytes.count
      }
    }
  }
}

extension FilePath {
  /// Gives this path to a new file once `fill` has written all of it.
  func writeWhole(mode: FileMode, _ fill: (File) async throws -> Void) async throws {
    let files = LocalFileSystem()
    let (temporary, path) = try files.createTemporaryFile(in: parent, for: name, mode: mode)
    do {
      try await fill(temporary)
      try temporary.sync()
      try temporary.close()
      try files.rename(path, to: self)
    } catch {
      try files.remove(path)
      throw error
    }
    try files.syncDirectory(parent)
  }
}

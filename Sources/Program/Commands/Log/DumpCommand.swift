import AdminGateway
import CommandLine
import Configuration
import Core
import Disk
import JSON
import Node
import Operations
import RecordStreams

struct DumpCommand: DataCommand {
  static let about = CommandDescription(
    "dump", "Dump the files of a partition.",
    purpose: """
      Prints each batch header, each index entry and each line of the other files with its position, valid \
      or not. For analysing damage: it needs no lock and continues after errors where possible. docs/reference/formats \
      describes the files.
      """,
    examples: [
      CommandExample("varve log dump jobs -p 0", "Dump all files of a partition."),
      CommandExample("varve log dump jobs -p 0 --segment 0 --records", "Dump a segment with its records."),
      CommandExample("varve log dump --file 00000000000000000000.log --hex", "Dump a single file."),
    ],
    exitCodes: ExitCodes.readingLog)

  var selection = LogSelection<LogTargetOptions>()
  var files: [String] = []
  var segment: Int64?
  var showsRecords = false
  var showsHex = false
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.selection)
    arguments.repeatedOption(
      "file", \.files, .path.placeholder("FILE"), "File to dump instead of a partition.")
    arguments.option(
      "segment", \.segment, .integer(0...Int64.max), "Dump only the segment with this base offset.")
    arguments.flag("records", \.showsRecords, "Include the records of each batch.")
    arguments.flag("hex", \.showsHex, "Include the bytes of each batch header.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per part.")
    arguments.rule("--file excludes TOPIC, --partition-dir and --segment") {
      $0.files.isEmpty
        || ($0.selection.topic == nil && $0.selection.partitionDirectory == nil && $0.segment == nil)
    }
    arguments.rule("--file names a file of this machine, and excludes --node") {
      $0.files.isEmpty || $0.selection.location.node.url == nil
    }
  }

  func execute(_ console: Console) async throws {
    guard files.isEmpty else {
      let formatter = DumpFormatter(isJSON: isJSON, showsRecords: showsRecords, showsHex: showsHex)
      for file in files { try formatter.dump(FilePath(file)) { try console.write($0.readable) } }
      return
    }
    var request = LogAPI.Dump(
      topic: try selection.requiredTopic(), partition: selection.partition, segment: segment)
    request.records = showsRecords
    request.hex = showsHex
    request.text = !isJSON
    try await selection.scan(console) { session in
      try await session.receive(RecordOperations.dump, request) { block in
        if isJSON { return try console.write(block.readable) }
        var lines = block
        while let line = lines.takeLine() {
          let part: LogAPI.DumpText = try session.decode(try JSONValue(parsing: line.readable))
          try console.write(part.text)
        }
      }
    }
  }
}

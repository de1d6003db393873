import Bangumi
import Capture
import CommandLine
import Configuration
import Core
import Disk
import Log
import MySQL
import MySQLCapture
import Node
import Projections
import RecordStreams
import Runtime

struct CatalogueImportCommand: DataCommand {
  static let about = CommandDescription(
    "import", "Import tables from SQL dumps.",
    purpose: """
      Reads what mysqldump and mariadb-dump write. The tables replace existing ones of the same names, all at once, so the \
      node must be stopped.
      """,
    examples: [
      CommandExample(
        "mysqldump --single-transaction bangumi | varve bangumi import - --data data",
        "Import a server's database."),
      CommandExample(
        "varve bangumi import bangumi.sql && varve serve --set bangumi.http.listen='[\"127.0.0.1:3000\"]'",
        "Serve the API on a dump."),
    ],
    exitCodes: ExitCodes.writingLog)

  var options = ConfigurationOptions()
  var files: [String] = []
  var database = "bangumi"

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.arguments(
      "FILE", \.files, .path,
      "SQL dumps, in the order in which a server would read them; - for standard input.")
    arguments.option(
      "database", \.database, .string(bytes: 1...64),
      "Name of the database, for dumps that do not select one.")
  }

  func execute(_ console: Console) async throws {
    if files.isEmpty {
      throw CommandFailure(
        .usage, "no file is given", hint: "for example `varve bangumi import bangumi.sql`")
    }
    let configuration = try options.load(console).value
    if configuration.eventLog.engine == .kafka {
      throw CommandFailure(
        .configuration, "the catalogue does not work with event_log.engine: kafka",
        hint: "import into the data directory of a node with event_log.engine: segments")
    }
    let domain = try BangumiDomain()
    // Opening the tables first refuses a log that has lost events, whose offsets the import would take.
    try await WritableDomain.with(domain, configuration) { _ in }
    let progress = ProgressReporter(
      ProgressState("import", unit: .items("rows"), total: nil), console: console)
    let summary: DumpImport.Summary
    do {
      summary = try await WritableLog.with(
        LogDirectories(data: FilePath(configuration.data)), mayCreate: true
      ) { log in
        let partition = try log.topic(domain.topic).partitions[0]
        return try await TemporaryEventLoop.with { [files, database] loop in
          try await loop.run { try await Self.read(files, database, into: partition, on: loop, progress) }
        }
      }
    } catch {
      progress.stop()
      throw error
    }
    progress.stop()
    // Computes the tables, so that a node starts at once.
    let missing = try await WritableDomain.with(domain, configuration) { domain in
      domain.service.domain.missingTables
    }
    if !missing.isEmpty {
      try console.note("varve: warning: the API also needs the tables \(missing.joined(separator: ", "))")
    }
    try console.print("\(summary.rows) rows of \(summary.tables) tables imported")
  }

  private static func read(
    _ files: [String], _ database: String, into partition: Partition, on loop: EventLoop,
    _ progress: ProgressReporter
  ) async throws -> DumpImport.Summary {
    let time = SystemTime()
    let dumpImport = try await DumpImport(to: partition, on: loop, time: time)
    let now = time.wall.description.prefix(19).replacing("T", with: " ")
    var reader = DumpReader(database: database, now: String(now))
    for name in files {
      let file = try InputFile(path: name)
      var frame = DumpFrame()
      reader.begin {
        var block = ByteBuffer()
        guard try file.read(into: &block) else { return nil }
        frame.add(block)
        return block
      }
      do {
        while let item = try reader.next() {
          try await dumpImport.append(item)
          progress.advance(to: dumpImport.summary.rows)
        }
      } catch let error as DumpError {
        throw CommandFailure(.data, "\(file.name), \(error)", hint: "nothing was imported")
      }
      if frame.isOpen {
        throw CommandFailure(
          .data, "\(file.name) is cut off: it begins as mysqldump does, but lacks the closing lines",
          hint: "nothing was imported; dump the database again")
      }
    }
    return try await dumpImport.finish()
  }
}

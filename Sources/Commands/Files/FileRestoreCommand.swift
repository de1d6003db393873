import CommandLine
import Core
import FilesProtocol
import GRPC
import JSON
import Node
import RecordStreams
import Runtime

struct FileRestoreCommand: DataCommand {
  static let about = CommandDescription(
    "restore", "List deleted files, or restore a file or a tree.",
    purpose: """
      With a path, the last deletion at or below it is undone: the newest removal of a name there, and those before it \
      back to a pause of more than ten seconds. Nothing that exists is replaced. If the command is interrupted, run it again. \
      Deleted files are kept for files.keep_deleted, or until a disk is full; overwritten content is not kept.
      """,
    examples: [
      CommandExample("varve files restore", "List the deleted files."),
      CommandExample("varve files restore /photos", "Undo `rm -r photos`."),
      CommandExample(
        "varve files restore /photos --as-of 30m", "Restore what was in it half an hour ago."),
      CommandExample(
        "varve files restore /notes.txt --path /notes.old", "Restore the file that a rename has replaced."),
    ], exitCodes: [.found] + ExitCodes.projections)

  var options = FilesOptions()
  var destination = ""
  var asOf: ReadBound?
  var file: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option(
      "path", short: "p", \.destination, .string(bytes: 0...4095),
      "Path to restore to; default: the last one.")
    arguments.option(
      "as-of", \.asOf, .pastTime, "Restore what existed at this time and was deleted since.")
    arguments.argument(
      "PATH-OR-ID", \.file, .string(bytes: 1...4095),
      "Path in the file system, or id of a file; without it, deleted files are listed.")
    arguments.rule("--as-of needs a path") { $0.asOf == nil || $0.file?.hasPrefix("/") == true }
    arguments.rule("--path needs a path or an id to restore") { $0.destination.isEmpty || $0.file != nil }
  }

  func execute(_ console: Console) async throws {
    guard let file else { return try await list(console) }
    guard case .fileID(let id) = try Wormfs_Ref(naming: file).target else {
      return try await restoreTree(file, console)
    }
    let restored = try await options.connect(console) { client in
      var request = Wormfs_RestoreFileRequest()
      (request.fileID, request.path) = (id, destination)
      return try await client.restoreFile(request).path
    }
    if !options.isJSON { return try console.print("restored: \(TerminalText.sanitized(restored))") }
    try console.printJSON { writer in
      writer.beginObject()
      writer.member("path", restored)
      writer.endObject()
    }
  }

  private func list(_ console: Console) async throws {
    var table = TextTable(.text("ID"), .number("SIZE"), .text("DELETED"), .text("PATH"))
    try await options.connect(console) { client in
      for try await response in try await client.listDeletedFiles(Wormfs_Empty()) {
        for file in response.files {
          let id = UUID(bytes: file.fileID.readable)?.description ?? ""
          let deleted = RecordFormatter.time(Timestamp(file.deleted)?.milliseconds ?? 0)
          guard options.isJSON else {
            table.append(id, FileSize.text(file.size), deleted, TerminalText.sanitized(file.path))
            continue
          }
          try console.printJSON { writer in
            writer.beginObject()
            writer.member("file_id", id)
            writer.member("path", file.path.isEmpty ? nil : file.path)
            writer.member("size", file.size)
            writer.member("deleted", deleted)
            writer.endObject()
          }
        }
      }
    }
    if !options.isJSON { try console.print(table) }
  }

  // MARK: Trees

  private func restoreTree(_ path: String, _ console: Console) async throws {
    var request = Wormfs_RestoreTreeRequest()
    (request.path, request.destination) = (path, destination)
    if let time = asOf?.time(now: SystemTime().wall) { request.asOf = Wormfs_Time(time) }
    var problems: [String: Int] = [:]
    let last = try await options.connect(console) { [request] client in
      var last = Wormfs_RestoreTreeResponse()
      var progress: ProgressReporter?
      defer { progress?.stop() }
      for try await response in try await client.restoreTree(request) {
        for problem in response.problems {
          problems[problem.kind, default: 0] += 1
          try print(problem, console)
        }
        progress =
          progress
          ?? ProgressReporter(
            ProgressState("restoring", unit: .items("names"), total: Int(response.total)), console: console)
        progress?.advance(to: Int(response.restored + response.skipped))
        last = response
      }
      return last
    }
    if last.total + last.restoredBefore == 0 && problems.isEmpty {
      throw CommandFailure(
        .data, "nothing at \(path) can be restored\(asOf == nil ? "" : " as of that time")",
        hint: """
          paths begin at the root of the file system, not at the mount point, and `varve files restore` lists them; deleted \
          files are kept for files.keep_deleted or until a disk is full, and overwritten content is not kept
          """)
    }
    try print(last, console)
    if problems.isEmpty { return }
    throw CommandFailure(
      .found, "\(problems.values.reduce(0, +)) paths are not as they were",
      hint: problems["exists"] == nil ? nil : "to restore the skipped ones to another path, add --path PATH")
  }

  private func print(_ problem: Wormfs_RestoreTreeResponse.Problem, _ console: Console) throws {
    guard options.isJSON else {
      return try console.print(
        "\(problem.kind): \(TerminalText.sanitized(problem.path)): \(problem.description_p)")
    }
    try console.printJSON { writer in
      writer.beginObject()
      writer.member("problem", problem.kind)
      writer.member("path", problem.path)
      writer.member("description", problem.description_p)
      writer.endObject()
    }
  }

  private func print(_ totals: Wormfs_RestoreTreeResponse, _ console: Console) throws {
    let since = Timestamp(totals.since)?.description ?? ""
    if options.isJSON {
      return try console.printJSON { writer in
        writer.beginObject()
        writer.member("since", since)
        writer.member("restored", totals.restored)
        writer.member("skipped", totals.skipped)
        writer.member("restored_before", totals.restoredBefore)
        writer.member("older", totals.older)
        writer.endObject()
      }
    }
    var counts = "\(totals.restored) restored, \(totals.skipped) skipped"
    if totals.restoredBefore > 0 { counts += ", \(totals.restoredBefore) restored before" }
    try console.print("names deleted since \(since): \(counts)")
    if totals.older > 0 {
      try console.print("older ones that stay deleted: \(totals.older); --as-of TIME restores them")
    }
  }
}

extension ValueFormat where Value == ReadBound {
  /// `2026-03-01T12:00:00Z`, `15m`.
  fileprivate static var pastTime: ValueFormat {
    ValueFormat(
      name: "time", accepted: "a time such as 2026-03-01T12:00:00Z, or an age such as 15m",
      placeholder: "TIME",
      read: { text throws(ValueFormatError) in
        let bound = try readBound.read(text)
        if bound.time(now: Timestamp(nanoseconds: 0)) == nil {
          throw .malformed("is neither a time nor an age")
        }
        return bound
      }, write: readBound.write)
  }
}

extension ReadBound {
  /// nil for a position that is not a time.
  fileprivate func time(now: Timestamp) -> Timestamp? {
    switch self {
    case .time(let time): time
    case .ago(let age): Timestamp(nanoseconds: now.nanoseconds - Int64(clamping: age.wholeNanoseconds))
    case .beginning, .end, .offset: nil
    }
  }
}

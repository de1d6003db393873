import AdminGateway
import CommandLine
import Core
import Features
import FilesProtocol
import Node
import Operations
import Runtime

struct FileRestoreCommand: DataCommand {
  static let about = CommandDescription(
    "restore", "List deleted files, or restore a file or a tree.",
    purpose: """
      Given a path, the command undoes the last deletion at or below that path. Removals that are at most ten seconds \
      apart count as one deletion. Existing files are never replaced. If the command is interrupted, run it again. \
      Deleted files are kept for files.keep_deleted, or until their space is needed; overwritten content is not kept.
      """,
    examples: [
      CommandExample("varve files restore", "List the deleted files."),
      CommandExample("varve files restore /photos", "Undo `rm -r photos`."),
      CommandExample(
        "varve files restore /photos --as-of 30m", "Restore the files that /photos had half an hour ago."),
      CommandExample(
        "varve files restore /notes.txt --path /notes.old", "Restore the file that a rename has replaced."),
    ], exitCodes: [.found] + ExitCodes.projections)

  var options = ReportOptions()
  var destination: String?
  var asOf: ReadBound?
  var file: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option(
      "path", \.destination, .string(bytes: 1...4095), "Path to restore to; default: the file's last path.")
    arguments.option(
      "as-of", \.asOf, .pastTime, "Restore what existed at this time and was deleted since.")
    arguments.argument(
      "PATH-OR-ID", \.file, .string(bytes: 1...4095),
      "Path in the file system, or id of a file; without it, deleted files are listed.")
    arguments.rule("--as-of needs a path") { $0.asOf == nil || $0.file?.beginsWithSlash == true }
    arguments.rule("--path needs a path or an id to restore") { $0.destination == nil || $0.file != nil }
  }

  func execute(_ console: Console) async throws {
    guard let file else { return try await list(console) }
    guard case .fileID = try Wormfs_Ref(naming: file).target else {
      return try await restoreTree(file, console)
    }
    let restore = FilesAPI.FileRestore(file: file, destination: destination)
    try await options.report(FilesOperations.restoreFile, restore, console) {
      "restored: \(TerminalText.sanitized($0.path))"
    }
  }

  private func list(_ console: Console) async throws {
    var table = TextTable(.text("ID"), .number("SIZE"), .text("DELETED"), .text("PATH"))
    func show(_ file: FilesAPI.DeletedFile) throws {
      if options.isJSON { return try console.printJSON(file) }
      table.append(
        file.fileId, file.size.sizeText, file.deleted.brief, TerminalText.sanitized(file.path ?? ""))
    }
    try await options.node.with(console) {
      try await $0.receiveItems(FilesOperations.listDeleted, Nothing(), each: show)
    }
    if !options.isJSON { try console.print(table) }
  }

  // MARK: Trees

  private func restoreTree(_ path: String, _ console: Console) async throws {
    let restore = FilesAPI.TreeRestore(
      path: path, destination: destination, asOf: asOf?.time(now: SystemTime().wall))
    let tree = try await options.node.call(FilesOperations.restoreTree, restore, console)
    for problem in tree.problems { try print(problem, console) }
    let problems = tree.problemCounts
    if tree.total == 0 && tree.summary.restoredBefore == 0 && problems.isEmpty {
      throw CommandFailure(
        .data, "nothing at \(path) can be restored\(asOf == nil ? "" : " as of that time")",
        hint: """
          paths begin at the root of the file system, not at the mount point, and `varve files restore` lists them; deleted \
          files are kept for files.keep_deleted or until their space is needed, and overwritten content is not kept
          """)
    }
    try print(tree.summary, console)
    if problems.isEmpty { return }
    throw CommandFailure(
      .found, problems.values.reduce(0, +).counted("path is not as it was", "paths are not as they were"),
      hint: problems["exists"] == nil ? nil : "to restore the skipped ones to another path, add --path PATH")
  }

  private func print(_ found: FilesAPI.RestoreProblem, _ console: Console) throws {
    if options.isJSON { return try console.printJSON(found) }
    try console.print(TerminalText.sanitized("\(found.problem): \(found.path): \(found.description)"))
  }

  private func print(_ totals: FilesAPI.RestoredTree.Summary, _ console: Console) throws {
    if options.isJSON { return try console.printJSON(totals) }
    let since = (totals.since ?? Timestamp(nanoseconds: 0)).description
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
  static var pastTime: ValueFormat {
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
  func time(now: Timestamp) -> Timestamp? {
    switch self {
    case .time(let time): time
    case .ago(let age): Timestamp(nanoseconds: now.nanoseconds - Int64(clamping: age.wholeNanoseconds))
    case .beginning, .end, .offset: nil
    }
  }
}

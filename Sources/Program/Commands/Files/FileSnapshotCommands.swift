import AdminGateway
import CommandLine
import Configuration
import Core
import Node
import Operations
import Runtime

/// The commands under `varve files snapshot`.
enum FileSnapshotCommands {
  static let node = CommandNode.group(
    "snapshot", "Take, list, delete and restore snapshots of the file system.",
    purpose: """
      A snapshot keeps all files as they are, and takes space only for what is changed afterwards. Its files can be read \
      under /.snapshots/NAME. files.snapshots takes them by a schedule.
      """,
    [
      .command(FileSnapshotCreateCommand.self), .command(FileSnapshotListCommand.self),
      .command(FileSnapshotDeleteCommand.self), .command(FileSnapshotRestoreCommand.self),
    ])
}

struct FileSnapshotCreateCommand: DataCommand {
  static let about = CommandDescription(
    "create", "Take a snapshot of all files.", purpose: "It is durable when the command returns.",
    examples: [CommandExample("varve files snapshot create before-upgrade", "Take a snapshot with a name.")],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var name: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("NAME", \.name, .snapshotName, "Name of the snapshot; default: manual- and the time.")
  }

  func execute(_ console: Console) async throws {
    let created = try await options.node.call(
      SnapshotOperations.create, SnapshotAPI.NewSnapshot(name: name), console)
    if options.isJSON { return try console.printJSON(created) }
    try console.print(TerminalText.sanitized("snapshot created: /.snapshots/\(created.name)"))
  }
}

struct FileSnapshotListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the snapshots with their space.",
    purpose: """
      HELD is the content of a snapshot that has been overwritten or deleted since. OWN is the part of it that no other \
      snapshot has, and that its deletion frees unless a copy of the file has it too. Neither includes parity.
      """, exitCodes: ExitCodes.projections)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    var table = TextTable(.text("NAME"), .text("CREATED"), .text("SCHEDULE"), .number("HELD"), .number("OWN"))
    for snapshot in try await options.node.call(SnapshotOperations.list, Nothing(), console).snapshots {
      table.append(
        snapshot.name, snapshot.created.brief, snapshot.schedule ?? "",
        UInt64(clamping: snapshot.heldBytes).sizeText,
        UInt64(clamping: snapshot.ownBytes).sizeText)
      if options.isJSON { try console.printJSON(snapshot) }
    }
    if !options.isJSON { try console.print(table) }
  }
}

struct FileSnapshotDeleteCommand: DataCommand {
  static let about = CommandDescription(
    "delete", "Delete a snapshot.",
    purpose: "The node frees the content that only this snapshot had in the background.",
    examples: [CommandExample("varve files snapshot delete before-upgrade", "Delete a snapshot for good.")],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var name = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("NAME", \.name, .snapshotName, "Name of the snapshot.")
  }

  func execute(_ console: Console) async throws {
    _ = try await options.node.call(SnapshotOperations.delete, SnapshotAPI.Name(name: name), console)
    if !options.isJSON { try console.print("snapshot \(name) deleted") }
  }
}

struct FileSnapshotRestoreCommand: DataCommand {
  static let about = CommandDescription(
    "restore", "Make a file or a tree what it was in a snapshot.",
    purpose: """
      Changed files are replaced, and newer ones are deleted. The command first takes the snapshot before-restore-TIME, so \
      that this can be undone. With --path it leaves the present files alone. No content is copied or read. After \
      an interruption run it again; the snapshot of the first run then has the original state. With --path, first delete \
      what it has made.
      """,
    examples: [
      CommandExample("varve files snapshot restore before-upgrade /app", "Take a directory back."),
      CommandExample(
        "varve files snapshot restore before-upgrade /app --path /app.old", "Put its former state beside it."),
    ], exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var destination: String?
  var name = ""
  var path = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option(
      "path", \.destination, .string(bytes: 1...4095), "Free path to restore to; default: PATH.")
    arguments.argument("NAME", \.name, .snapshotName, "Name of the snapshot.")
    arguments.argument("PATH", \.path, .string(bytes: 1...4095), "Path in the file system; / for everything.")
  }

  func execute(_ console: Console) async throws {
    let request = SnapshotAPI.Restore(name: name, path: path, destination: destination)
    let result = try await options.node.call(SnapshotOperations.restore, request, console)
    if options.isJSON { return try console.printJSON(result) }
    try console.print(
      "names: \(result.restored) restored, \(result.removed) deleted, \(result.unchanged) unchanged")
    if let backup = result.backup {
      try console.print(
        TerminalText.sanitized(
          "the state before this run is in the snapshot \(backup); delete it when you are sure"))
    }
  }
}

extension ValueFormat where Value == String {
  fileprivate static var snapshotName: ValueFormat { .string(bytes: 1...255).placeholder("NAME") }
}

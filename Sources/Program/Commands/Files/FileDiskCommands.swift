import AdminGateway
import CommandLine
import Configuration
import Disk
import Features
import Node
import Operations
import Topology

/// The commands under `varve files disk`.
enum FileDiskCommands {
  static let node = CommandNode.group(
    "disk", "List, add and retire the disks of the file system.",
    purpose: "These commands work while the node runs.",
    [
      .command(FileDiskListCommand.self), .command(FileDiskAddCommand.self),
      .command(FileDiskRetireCommand.self),
    ])
}

struct FileDiskListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the disks with their state and space.", exitCodes: ExitCodes.projections)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    let disks = try await options.node.call(FilesOperations.listDisks, Nothing(), console).disks
    var table = TextTable(
      .text("NAME"), .text("STATE"), .number("SIZE"), .number("FREE"), .text("PATH"), .text("ERROR"))
    for disk in disks {
      table.append(
        disk.name, disk.state, disk.totalBytes.sizeText, disk.freeBytes.sizeText, disk.path, disk.error)
      if options.isJSON { try console.printJSON(disk) }
    }
    if !options.isJSON { try console.print(table) }
  }
}

struct FileDiskAddCommand: DataCommand {
  static let about = CommandDescription(
    "add", "Add a disk, or replace one.",
    purpose: """
      The node remembers the disk, so you need not list it in files.disks. To replace a failed disk, mount the new \
      disk at the same path and give the same name. The node then rebuilds the missing chunks in the background. A \
      retired disk that you add under its old name keeps its chunks. In a cluster, run the command on any node, and \
      write NAME as NODE:DISK. PATH is then a directory on NODE.
      """,
    examples: [CommandExample("varve files disk add d /mnt/d/chunks", "Add a disk.")],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var minFreeBytes = FileDiskConfiguration().minFreeBytes
  var acceptsLoss = false
  var name = ""
  var path = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option("min-free", \.minFreeBytes, .bytes(0...1 << 50), "Space that stays free.")
    arguments.flag(
      "accept-loss", \.acceptsLoss,
      "Replace the disk even if some of its content cannot be rebuilt from the other disks.")
    arguments.argument("NAME", \.name, .diskName, "Name of the disk; NODE:DISK in a cluster.")
    arguments.argument("PATH", \.path, .directory, "Directory of the disk on the node.")
  }

  func execute(_ console: Console) async throws {
    var disk = FilesAPI.NewDisk(
      name: name, path: options.node.url == nil ? try FilePath(absolute: path).string : path,
      minFreeBytes: minFreeBytes)
    disk.acceptLoss = acceptsLoss
    _ = try await options.node.call(FilesOperations.addDisk, disk, console)
    if !options.isJSON { try console.print("disk \(name) added") }
  }
}

struct FileDiskRetireCommand: DataCommand {
  static let about = CommandDescription(
    "retire", "Move the chunks of a disk to others, and stop using it.",
    purpose:
      "Chunks that cannot be read are rebuilt from the other disks. If the command is interrupted, run it again.",
    examples: [CommandExample("varve files disk retire b", "Drain a disk that is to be removed.")],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var isForced = false
  var acceptsLoss = false
  var name = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag(
      "force", \.isForced,
      "Drop the chunks that cannot be moved, provided that all files stay readable.")
    arguments.flag(
      "accept-loss", \.acceptsLoss, "With --force, drop those chunks even if files become unreadable.")
    arguments.argument("NAME", \.name, .diskName, "Name of the disk; NODE:DISK in a cluster.")
  }

  func execute(_ console: Console) async throws {
    var retirement = FilesAPI.Retirement(name: name, force: isForced)
    retirement.acceptLoss = acceptsLoss
    try await options.report(FilesOperations.retireDisk, retirement, console) {
      "disk \(name) retired: \($0.movedChunks.counted("chunk")) moved, \($0.lostChunks) given up"
    }
  }
}

extension ValueFormat where Value == String {
  fileprivate static var diskName: ValueFormat { .string(bytes: 1...255).placeholder("NAME") }
}

import AdminGateway
import CommandLine
import Configuration
import Disk
import Node
import Operations
import Runtime
import Volumes

/// The commands under `varve volumes`, which read the volume map. `varve volume` runs a volume server.
enum VolumesCommands {
  static let node = CommandNode.group(
    "volumes", "Show the volumes of a volume server from its volume map.",
    purpose: """
      The volume map is built from the events that `varve volume -eventLog=DIRECTORY` records: name that directory \
      with --data. Sizes come from the last event of each volume. On the server's machine, the commands work while the \
      server runs. --node takes the URL of the server's -metricsPort, if the server has -adminTokenFile, or the URL of \
      a node that has a volume map.
      """,
    [
      .command(VolumesListCommand.self), .command(VolumesShowCommand.self),
      .command(VolumesForgetCommand.self), .command(VolumesReindexCommand.self),
    ])
}

extension NodeOptions {
  fileprivate func map(_ selection: VolumeOperations.Selection, _ console: Console) async throws -> (
    volumes: [VolumeOperations.Volume], shards: [VolumeOperations.Shards]
  ) {
    try await with(console) { node in
      let volumes = try await node.list(VolumeOperations.listVolumes, selection)
      let shards = try await node.list(VolumeOperations.listShards, selection)
      return (volumes, shards)
    }
  }
}

struct VolumesListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the volumes of all servers.",
    purpose: """
      Sizes and counts come from the last event of each volume. Erasure-coded volumes are listed in a second table, \
      with their shards per directory.
      """,
    examples: [
      CommandExample("varve volumes list --data /srv/events", "List all volumes."),
      CommandExample(
        "varve volumes list --data /srv/events --server 10.0.0.7:8080 --json",
        "List one server's volumes as JSON."),
    ],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var server: String?
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option("server", \.server, .serverName, "List the volumes of this server only.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per volume and per directory with shards.")
  }

  func execute(_ console: Console) async throws {
    let (volumes, shards) = try await options.map(VolumeOperations.Selection(server: server), console)
    if isJSON {
      for volume in volumes { try console.printJSON(volume) }
      for shards in shards { try console.printJSON(shards) }
    } else {
      if !volumes.isEmpty || shards.isEmpty { try console.print(VolumeOperations.Volume.table(volumes)) }
      if !volumes.isEmpty && !shards.isEmpty { try console.print("") }
      if !shards.isEmpty { try console.print(VolumeOperations.Shards.table(shards)) }
    }
  }
}

struct VolumesShowCommand: DataCommand {
  static let about = CommandDescription(
    "show", "Show all copies and shards of a volume.",
    examples: [CommandExample("varve volumes show 7 --data /srv/events", "Show volume 7 on all servers.")],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var isJSON = false
  var volume = 0

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("json", \.isJSON, "Print JSON, one object per copy.")
    arguments.argument("VOLUME", \.volume, .integer(0...Int(UInt32.max)), "Volume id.")
  }

  func execute(_ console: Console) async throws {
    let (copies, shards) = try await options.map(VolumeOperations.Selection(volume: UInt32(volume)), console)
    if copies.isEmpty && shards.isEmpty {
      throw CommandFailure(
        .data, "no server has volume \(volume)", hint: "`varve volumes list` lists the volumes")
    }
    if isJSON {
      for copy in copies { try console.printJSON(copy) }
      for shards in shards { try console.printJSON(shards) }
    } else {
      try console.write((copies.map(\.text) + shards.map(\.text)).joined(separator: "\n"))
    }
  }
}

struct VolumesReindexCommand: DataCommand {
  static let about = CommandDescription(
    "reindex", "Have the index of an unmounted volume rebuilt from its records.",
    purpose: """
      The next mount rebuilds the index, and keeps the old index. Empty needles are lost, and deletions without a \
      tombstone are undone, so use this command only if an error message tells you to. The command needs no volume \
      map, and fails while a process has the volume open. Run it on the server's machine, as the owner of the files or \
      as root.
      """,
    examples: [CommandExample("varve volumes reindex /srv/volumes/7.dat", "Rebuild the index of volume 7.")],
    exitCodes: ExitCodes.projections)

  var volume = ""
  var indexes: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.option("index-dir", \.indexes, .directory, "The server's -dir.idx, if it has one.")
    arguments.argument("FILE", \.volume, .path, "The volume's .dat file.")
  }

  func execute(_ console: Console) async throws {
    let files = LocalFileSystem()
    let data = FilePath(volume)
    guard data.name.hasSuffix(".dat"), try files.exists(data) else {
      throw CommandFailure(
        .data, "\(data) is not the data file of a volume",
        hint: "a volume on a remote tier must be downloaded first")
    }
    let index = (indexes.map { FilePath($0) } ?? data.parent) / "\(data.name.dropLast(4)).idx"
    let aside = index.parent / "\(index.name).aside-\(SystemTime().wall.milliseconds)"
    do {
      // A mount opens the data file first, and so waits for the rename. A volume on a remote tier has only its index open.
      try files.withLease(on: data) {
        try files.withLease(on: index) { try files.renameDurably(index, to: aside) }
      }
    } catch let error as FileError where error.number == .wouldBlock {
      throw CommandFailure(
        .data, "\(data) is in use, so its index stays as it is",
        hint: "unmount the volume with volume.unmount, or stop its server")
    }
    try console.print("the next mount rebuilds the index; the former one is kept in \(aside)")
  }
}

struct VolumesForgetCommand: DataCommand {
  static let about = CommandDescription(
    "forget", "Remove a decommissioned server and its volumes from the volume map.",
    purpose: """
      Also use this command after a server's name or address has changed, since its volumes are listed twice until you \
      remove the old name. A server that still runs is added again with its next report.
      """,
    examples: [
      CommandExample(
        "varve volumes forget 10.0.0.7:8080 --data /srv/events", "Remove a server by its old address.")
    ],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var server = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("SERVER", \.server, .serverName, "Name of the server in the volume map.")
  }

  func execute(_ console: Console) async throws {
    try await options.call(VolumeOperations.forget, VolumeOperations.Server(server: server), console)
    try console.print("server \(server) removed from the volume map")
  }
}

extension ValueFormat where Value == String {
  fileprivate static var serverName: ValueFormat {
    .string(bytes: 1...VolumesLimits.nameBytesMaximum).placeholder("SERVER")
  }
}

import CommandLine
import Configuration
import Database
import Node
import Projections
import Volumes

/// The commands under `varve volumes`, which read the volume map. `varve volume` runs a volume server.
enum VolumesCommands {
  static let node = CommandNode.group(
    "volumes", "Show the volumes of a volume server from its volume map.",
    purpose: """
      The volume map is built from the events that `varve volume -eventLog=DIRECTORY` records: name that \
      directory with --data. Sizes are those of the last event. Commands that only read work beside the \
      running server.
      """,
    [
      .command(VolumesListCommand.self), .command(VolumesShowCommand.self),
      .command(VolumesForgetCommand.self),
    ])
}

/// Access to the volume map.
private enum VolumeMap {
  static func access() throws -> DomainAccess<VolumesDomain> {
    let creation = "`varve volume -eventLog=DIRECTORY` creates a volume map in it"
    return DomainAccess(
      domain: try VolumesDomain(), name: "the read models of the volume map", creation: creation,
      updater: "the volume server at start, or `varve replay`,",
      missing: CommandFailure(.data, "the log has no volume map", hint: creation))
  }

  static func query<Output: Sendable>(
    _ options: ConfigurationOptions, _ console: Console,
    _ body: @escaping @Sendable (VolumeMapQueries) async throws(DatabaseError) -> Output
  ) async throws -> Output {
    try await access().open(options.load(console).value) { model, warning in
      if let warning { try console.note("varve: warning: \(warning)") }
      return try await model.read { tables throws(DatabaseError) in try await body(VolumeMapQueries(tables)) }
    }
  }
}

struct VolumesListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the volumes of all servers.",
    purpose: """
      Works beside a running server. Sizes and counts are those of the last event of a volume. Erasure-coded \
      volumes are listed in a second table, with their shards per directory.
      """,
    examples: [
      CommandExample("varve volumes list --data /srv/events", "List all volumes."),
      CommandExample(
        "varve volumes list --data /srv/events --server 10.0.0.7:8080 --json",
        "List one server's volumes as JSON."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()
  var server: String?
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option("server", \.server, .serverName, "List the volumes of this server only.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per volume and per directory with shards.")
  }

  func execute(_ console: Console) async throws {
    let server = server
    let (volumes, shards) = try await VolumeMap.query(options, console) { map throws(DatabaseError) in
      let volumes = if let server { try await map.volumes(of: server) } else { try await map.volumes() }
      let shards = if let server { try await map.shards(of: server) } else { try await map.shards() }
      return (volumes, shards)
    }
    if isJSON {
      for volume in volumes { try console.printJSON { volume.write(to: &$0) } }
      for shards in shards { try console.printJSON { shards.write(to: &$0) } }
    } else {
      if !volumes.isEmpty || shards.isEmpty { try console.print(MappedVolume.table(volumes)) }
      if !volumes.isEmpty && !shards.isEmpty { try console.print("") }
      if !shards.isEmpty { try console.print(MappedShards.table(shards)) }
    }
  }
}

struct VolumesShowCommand: DataCommand {
  static let about = CommandDescription(
    "show", "Show all copies and shards of a volume.",
    purpose: "Works beside a running server.",
    examples: [CommandExample("varve volumes show 7 --data /srv/events", "Show volume 7 on all servers.")],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()
  var isJSON = false
  var volume = 0

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("json", \.isJSON, "Print JSON, one object per copy.")
    arguments.argument("VOLUME", \.volume, .integer(0...Int(UInt32.max)), "Volume id.")
  }

  func execute(_ console: Console) async throws {
    let id = VolumeNumber(rawValue: UInt32(volume))
    let (copies, shards) = try await VolumeMap.query(options, console) { map throws(DatabaseError) in
      let copies = try await map.copies(of: id)
      let shards = try await map.shards(of: id)
      return (copies, shards)
    }
    if copies.isEmpty && shards.isEmpty {
      throw CommandFailure(
        .data, "no server has volume \(id)", hint: "`varve volumes list` lists the volumes")
    }
    if isJSON {
      for copy in copies { try console.printJSON { copy.write(to: &$0) } }
      for shards in shards { try console.printJSON { shards.write(to: &$0) } }
    } else {
      try console.write((copies.map(\.text) + shards.map(\.text)).joined(separator: "\n"))
    }
  }
}

struct VolumesForgetCommand: DataCommand {
  static let about = CommandDescription(
    "forget", "Remove a decommissioned server and its volumes from the volume map.",
    purpose: """
      Also for a server whose name or address has changed: its volumes are listed under both until the old \
      one is removed. A server that still runs is added again at its next start. The volume server that \
      keeps the map must be stopped.
      """,
    examples: [
      CommandExample(
        "varve volumes forget 10.0.0.7:8080 --data /srv/events", "Remove a server by its old address.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()
  var server = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("SERVER", \.server, .serverName, "Name of the server in the volume map.")
  }

  func execute(_ console: Console) async throws {
    try await VolumeMap.access().write(options.load(console).value) { map in
      _ = try await map.submit(.forget(server: server))
    }
    try console.print("server \(server) removed from the volume map")
  }
}

extension ValueFormat where Value == String {
  fileprivate static var serverName: ValueFormat {
    .string(bytes: 1...VolumesLimits.nameBytesMaximum).placeholder("SERVER")
  }
}

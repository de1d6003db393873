package import AdminGateway
import CommandLine
import Database
import Features
import HTTP
import Node
import Projections
import Volumes

/// The operations on a volume map: that in the directory of a volume server, that of a node, or those of `VolumeServers`.
package enum VolumeOperations {
  package static let all: [AnyNodeOperation] =
    [listVolumes, listShards, listCoded, forget] + VolumeMaintenance.all

  package struct Selection: PageRequest {
    let server: String?
    let volume: UInt32?
    package var limit: Int?
    package var cursor, filter, order: String?

    package init(server: String? = nil, volume: UInt32? = nil) {
      self.server = server
      self.volume = volume
    }
  }

  /// A volume on a server.
  package struct Volume: Codable, Sendable {
    package let server: String
    package let volume: UInt32
    package let state: String
    /// The reasons why it is read-only.
    package let seals: [String]
    package let collection, replication, ttl, disk, directory, source: String
    package let version, dataBytes, needles, deletedNeedles, deletedBytes, vacuums: Int
    /// Null until it has been scrubbed.
    package let faults: Int?
    /// In milliseconds since 1970.
    package let cameAt, changedAt: Int64

    fileprivate init(_ mapped: MappedVolume) {
      let about = mapped.description
      let condition = mapped.condition
      server = mapped.server
      volume = mapped.id.rawValue
      state = mapped.state.rawValue
      seals = condition.seals.words
      collection = about.collection
      replication = about.replication
      ttl = about.ttl
      disk = about.diskType.isEmpty ? "hdd" : about.diskType
      directory = about.directory
      source = mapped.source
      version = about.needleVersion
      dataBytes = condition.dataBytes
      needles = condition.needles
      vacuums = condition.vacuums
      deletedNeedles = condition.deletedNeedles
      deletedBytes = condition.deletedBytes
      faults = mapped.faults
      cameAt = mapped.firstSeen
      changedAt = mapped.changed
    }
  }

  /// The shards of a volume in a directory of a server.
  package struct Shards: Codable, Sendable {
    package let server: String
    package let volume: UInt32
    /// Always `shards`, which tells them from volumes in the output of a command.
    let state: String
    package let shards, unmountedShards: [Int]
    package let collection, disk, directory, source: String
    package let dataShards, parityShards, cutAtNs: Int
    /// In milliseconds since 1970.
    package let cameAt, changedAt: Int64

    fileprivate init(_ mapped: MappedShards) {
      let about = mapped.description
      server = mapped.server
      volume = about.id.rawValue
      state = "shards"
      shards = about.mounted.numbers
      unmountedShards = about.unmounted.numbers
      collection = about.collection
      disk = about.diskType.isEmpty ? "hdd" : about.diskType
      directory = about.directory
      source = mapped.source
      dataShards = about.dataShards
      parityShards = about.parityShards
      cutAtNs = about.cutAt
      cameAt = mapped.firstSeen
      changedAt = mapped.changed
    }
  }

  /// The shards of one encoding of a volume on all servers.
  package struct CodedVolume: Codable, Sendable {
    package struct Shard: Codable, Sendable {
      package let shard: Int
      /// Those that have it mounted.
      package let servers: [String]
    }

    package let volume: UInt32
    package let collection: String
    package let dataShards, cutAtNs: Int
    /// Negative if the volume cannot be read.
    package let spareShards: Int
    package let shards: [Shard]

    fileprivate init(_ places: [Shards]) {
      // The numbers may come from another server.
      func limited(_ count: Int) -> Int { min(max(0, count), ShardNumbers.countMaximum) }
      let about = places[0]
      volume = about.volume
      collection = about.collection
      dataShards = limited(about.dataShards)
      cutAtNs = about.cutAtNs
      shards = (0..<limited(dataShards + limited(about.parityShards))).map { number in
        Shard(shard: number, servers: places.filter { $0.shards.contains(number) }.map(\.server))
      }
      spareShards = shards.count { !$0.servers.isEmpty } - dataShards
    }
  }

  package struct Server: Codable, Sendable {
    let server: String

    package init(server: String) { self.server = server }
  }

  package static let listVolumes: NodeOperation<Selection, Page<Volume>> = NodeOperation(
    "volumes list", .get, "/volumes", right: .describe, "List the volumes of the volume map.",
    example: Selection()
  ) { (request, call) -> Page<Volume> in
    let found = try await volumes(request, call)
    return try Page(found.filter { request.server ?? $0.server == $0.server }, request) {
      key($0.server, $0.volume, $0.directory)
    }
  }

  package static let listShards: NodeOperation<Selection, Page<Shards>> = NodeOperation(
    "volumes list shards", .get, "/shards", right: .describe,
    "List the shards of erasure-coded volumes, by directory.", example: Selection()
  ) { (request, call) -> Page<Shards> in
    let found = try await shards(request, call)
    return try Page(found.filter { request.server ?? $0.server == $0.server }, request) {
      key($0.server, $0.volume, $0.directory)
    }
  }

  package static let listCoded = NodeOperation(
    "volumes list coded", .get, "/coded-volumes", right: .describe,
    "List the erasure-coded volumes with the servers of each shard.", example: Selection()
  ) { (request, call) -> Page<CodedVolume> in
    let found = try await shards(Selection(volume: request.volume), call)
    // Shards that are left from an earlier encoding cannot stand in for those of a later one.
    let encodings = Dictionary(grouping: found) { [Int($0.volume), $0.cutAtNs] }.values
    let selected = encodings.filter { places in places.contains { request.server ?? $0.server == $0.server } }
    return try Page(selected.map(CodedVolume.init), request) { key("", $0.volume, String($0.cutAtNs)) }
  }

  package static let forget = NodeOperation(
    "volumes forget", .delete, "/volume-servers/{server}", right: .manage,
    "Remove a server and its volumes from the volume map.", example: Server(server: "10.0.0.7:8080")
  ) { (request, call) -> Nothing in
    if call.node.volumeServers != nil {
      throw CommandFailure(
        .data, "this node shows the maps of running volume servers",
        hint:
          "remove the server from volume_servers.urls, or run `varve volumes forget` on one that was renamed")
    }
    try await map().submit(.forget(server: request.server), call)
    return Nothing()
  }

  private static func volumes(_ request: Selection, _ call: NodeCall) async throws -> [Volume] {
    if let servers = call.node.volumeServers {
      return await servers.items(of: listVolumes.route, volume: request.volume, call)
    }
    let found = try await readMap(call) { map throws(DatabaseError) -> [MappedVolume] in
      if let volume = request.volume { return try await map.copies(of: VolumeNumber(rawValue: volume)) }
      if let server = request.server { return try await map.volumes(of: server) }
      return try await map.volumes()
    }
    return found.map(Volume.init)
  }

  private static func shards(_ request: Selection, _ call: NodeCall) async throws -> [Shards] {
    if let servers = call.node.volumeServers {
      return await servers.items(of: listShards.route, volume: request.volume, call)
    }
    let found = try await readMap(call) { map throws(DatabaseError) -> [MappedShards] in
      if let volume = request.volume { return try await map.shards(of: VolumeNumber(rawValue: volume)) }
      if let server = request.server { return try await map.shards(of: server) }
      return try await map.shards()
    }
    return found.map(Shards.init)
  }

  private static func readMap<Output: Sendable>(
    _ call: NodeCall, _ query: @escaping @Sendable (VolumeMapQueries) async throws(DatabaseError) -> Output
  ) async throws -> Output {
    try await call.node.serving?.started(ProjectionsFeature.self)?.openVolumeMap()
    return try await map().read(call) { tables throws(DatabaseError) in
      try await query(VolumeMapQueries(tables))
    }
  }

  private static func key(_ server: String, _ volume: UInt32, _ directory: String) -> String {
    "\(server) \(10_000_000_000 + Int(volume)) \(directory)"
  }

  static func map() throws -> DomainAccess<VolumesDomain> {
    let creation = "`varve volume -eventLog=DIRECTORY` creates a volume map in it"
    return DomainAccess(
      domain: try VolumesDomain(), name: "the read models of the volume map", creation: creation,
      updater: "the volume server at start, or `varve replay`,",
      missing: CommandFailure(.data, "the log has no volume map", hint: creation))
  }
}

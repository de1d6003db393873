import Core
import Disk
public import GRPC
import Needles
import Observability
import Runtime
public import VolumeProtocol

extension VolumeService {
  /// Copies shards and the files that belong to them from another server. They are not mounted.
  public func volumeEcShardsCopy(
    _ request: VolumeServerPb_VolumeEcShardsCopyRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeEcShardsCopyResponse {
    try admit(call)
    try checkMaintenance()
    let errorPrefix = "invalid source data node \(request.sourceDataNode)"
    try await check(volumeServer: request.sourceDataNode, errorPrefix)
    let id = VolumeID(rawValue: request.volumeID)
    var source: String?
    server.shards.beginCopy(of: id)
    defer { server.shards.endCopy(of: id, from: source) }
    do {
      let location = try await location(forShardsOf: id, request.collection, diskID: request.diskID)
      let bytesPerSecond =
        request.ioBytePerSecond > 0
        ? Int(request.ioBytePerSecond) : server.configuration.maintenanceBytesPerSecond
      try await withPeer(request.sourceDataNode, errorPrefix, admits: fetching.volumeServerFilter) {
        peer throws(GRPCStatus) in
        var incoming = IncomingShards(
          self, from: peer, id, collection: request.collection, to: location,
          throttle: Throttle(perSecond: bytesPerSecond, time: call.loop.time))
        let info = request.copyVifFile ? try await incoming.readInfo() : ByteBuffer()
        if let time = encodingTime(in: info, of: id) {
          let wasEarlier = try await onShards { () async throws(ErasureError) in
            try await server.shards.discardShards(
              of: id, collection: request.collection, in: location, encodedBefore: time)
          }
          // Beside the old description, a concurrent copy would discard the shards of this one.
          if wasEarlier { try await incoming.store(info: info) }
        }
        for shard in request.shardIds { try await incoming.fetch(Self.ending(ofShard: shard)) }
        if request.copyEcxFile { try await incoming.fetchIndex() }
        if request.copyEcjFile { try await incoming.fetchDeletions() }
        try await incoming.store(info: info)
        if request.copyEcsumFile { try await incoming.fetch(".ecsum", isOptional: true) }
      }
      if !request.shardIds.isEmpty {
        source = ServerAddress(request.sourceDataNode)?.http ?? request.sourceDataNode
      }
    } catch {
      throw GRPCStatus(error.code, "VolumeEcShardsCopy volume \(id): \(error.message)")
    }
    return VolumeServerPb_VolumeEcShardsCopyResponse()
  }

  /// The encoding time in a description; nil if it is unknown.
  private func encodingTime(in info: ByteBuffer, of id: VolumeID) -> Int64? {
    if info.isEmpty { return nil }
    do {
      return try VolumeInfo(json: info.readable).shards.flatMap { $0.encodedAt > 0 ? $0.encodedAt : nil }
    } catch {
      server.logger.warning(
        "parsing shard description failed", ["volume": .describing(id), "cause": .error(error)])
      return nil
    }
  }

  private static func ending(ofShard shard: UInt32) -> String { shard < 10 ? ".ec0\(shard)" : ".ec\(shard)" }

  /// The directory for shards of another server.
  ///
  /// - Parameter diskID: the requested directory; 0 for any.
  func location(
    forShardsOf id: VolumeID, _ collection: String, diskID: UInt32
  ) async throws(GRPCStatus) -> DiskLocation {
    try VolumeFileName.check(collection: collection)
    let locations = server.store.locations
    guard diskID < locations.count else {
      throw GRPCStatus(.invalidArgument, "invalid disk_id \(diskID): only have \(locations.count) disks")
    }
    if diskID > 0 { return locations[Int(diskID)] }
    let location = try await onShards { () async throws(ErasureError) in
      try await server.shards.location(forMoreOf: id, collection: collection)
    }
    guard let location else { throw GRPCStatus(.resourceExhausted, "no space left") }
    return location
  }
}

/// The recovery of the index of shards that have none, from other servers with shards of the same volume.
struct ShardIndexRecovery {
  let service: VolumeService
  private var server: VolumeServer { service.server }

  init(_ service: VolumeService) { self.service = service }

  /// Recovers the index of one volume, or of all if `volume` is 0. Errors are only logged: mounting the
  /// shards reports that they have no index.
  func run(_ volume: UInt32) async {
    do {
      let incomplete = try await server.shards.volumesWithoutIndex(
        volume == 0 ? nil : VolumeID(rawValue: volume))
      for (id, collection, location) in incomplete { await recover(id, collection, location) }
    } catch {
      server.logger.error("searching shards without index failed", ["cause": .error(error)])
    }
    if volume == 0 { await server.discoverShards() }
  }

  private func recover(_ id: VolumeID, _ collection: String, _ location: DiskLocation) async {
    for address in await holders(of: id) {
      do {
        try await service.withPeer(address, "invalid holder \(address)", admits: nil) {
          peer throws(GRPCStatus) in
          var incoming = IncomingShards(
            service, from: peer, id, collection: collection, to: location,
            throttle: Throttle(
              perSecond: server.configuration.maintenanceBytesPerSecond, time: server.store.parts.time))
          try await incoming.fetchDeletions()
          try await incoming.fetch(VolumeFile.info.rawValue, isOptional: true)
          // The index comes last, because shards that have one count as complete.
          try await incoming.fetch(VolumeFile.shardIndex.rawValue)
        }
        return server.logger.info(
          "recovered shard index", ["volume": .describing(id), "source": .string(address)])
      } catch {
        server.logger.warning(
          "fetching shard index failed",
          ["volume": .describing(id), "source": .string(address), "cause": .error(error)])
      }
    }
  }

  /// The addresses of the other servers with shards of a volume.
  private func holders(of id: VolumeID) async -> [String] {
    do {
      let holders = try await server.master.shardAddresses(
        of: id.rawValue, dataShards: ShardCounts.usual.data, allShards: ShardCounts.usual.all)
      var addresses: [String] = []
      for holder in holders.sorted(by: { $0.key < $1.key }).flatMap(\.value)
      where holder.url != server.identity.address {
        if let address = holder.address.map({ "\($0.http).\($0.grpcPort)" }), !addresses.contains(address) {
          addresses.append(address)
        }
      }
      return addresses
    } catch {
      server.logger.warning(
        "looking up shards failed", ["volume": .describing(id), "cause": .error(error)])
      return []
    }
  }
}

/// The transfer of shards and their index, deletion journal and description from another server. Each file
/// replaces an existing one only when it is complete.
struct IncomingShards {
  let service: VolumeService
  let source: VolumeServerPb_VolumeServerServiceClient
  let id: VolumeID
  let collection: String
  let location: DiskLocation
  /// The rate limit of all files together.
  let throttle: Throttle
  private var count = 0

  init(
    _ service: VolumeService, from source: VolumeServerPb_VolumeServerServiceClient, _ id: VolumeID,
    collection: String, to location: DiskLocation, throttle: Throttle
  ) {
    self.service = service
    self.source = source
    self.id = id
    self.collection = collection
    self.location = location
    self.throttle = throttle
  }

  /// Copies the file with the extension `ending`.
  ///
  /// - Parameter isOptional: true when the source may lack the file.
  mutating func fetch(_ ending: String, isOptional: Bool = false) async throws(GRPCStatus) {
    let pieces = try await source.copyFile(copyRequest(ending, isOptional), .betweenServers())
    let target = VolumePaths(id: id, collection: collection, directory: location.settings.path)
      .path(ending: ending, isIndex: false)
    var incoming = try await IncomingFile(service, inPlaceOf: target)
    do {
      while let piece = try await pieces.next() {
        try await incoming.append(piece.fileContent)
        count += piece.fileContent.count
        try await throttle.wait(afterBytes: count)
      }
      if incoming.count > 0 { return try await incoming.finish() }
    } catch {
      await incoming.discard()
      throw error
    }
    await incoming.discard()
    if !isOptional { throw GRPCStatus(.dataLoss, "the source has nothing in its \(ending)") }
  }

  /// Copies the index. When shards of the volume are mounted here, their index stays, and only the source's
  /// deletions are added: a copy would lose those that are known here.
  mutating func fetchIndex() async throws(GRPCStatus) {
    if service.server.shards.shards(of: id).isEmpty {
      return try await fetch(VolumeFile.shardIndex.rawValue)
    }
    let width = service.server.store.parts.offsetWidth
    let pieces = try await source.copyFile(
      copyRequest(VolumeFile.shardIndex.rawValue, false), .betweenServers())
    var buffered = ByteBuffer()
    var deletions = [NeedleID]()
    while let piece = try await pieces.next() {
      buffered.append(piece.fileContent)
      let completeBytes = buffered.count / width.rowBytes * width.rowBytes
      buffered.withReadableBytes { rows in
        for offset in stride(from: 0, to: completeBytes, by: width.rowBytes) {
          let entry = IndexEntry(rows, at: offset, width: width)
          if entry.size < 0 { deletions.append(entry.id) }
        }
      }
      buffered = buffered.slice(from: completeBytes, count: buffered.count - completeBytes)
      count += piece.fileContent.count
      try await throttle.wait(afterBytes: count)
    }
    try await apply(deletions)
  }

  /// Adds the source's deletions to those known here.
  func fetchDeletions() async throws(GRPCStatus) {
    let journal = try await read(.shardJournal, bytesMaximum: ShardJournal.fileBytesMaximum)
    try await apply(ShardJournal.needles(in: journal))
  }

  /// Reads the description (`.vif`), which identifies the encoding run of the shards; empty when the source
  /// has none.
  func readInfo() async throws(GRPCStatus) -> ByteBuffer {
    try await read(.info, bytesMaximum: VolumeInfo.bytesMaximum)
  }

  /// Stores the result of `readInfo`.
  func store(info: ByteBuffer) async throws(GRPCStatus) {
    if info.isEmpty { return }
    let path = VolumePaths(id: id, collection: collection, directory: location.settings.path).path(.info)
    var incoming = try await IncomingFile(service, inPlaceOf: path)
    try await incoming.append(info)
    try await incoming.finish()
  }

  /// Reads a short file that the source may lack.
  private func read(_ file: VolumeFile, bytesMaximum: Int) async throws(GRPCStatus) -> ByteBuffer {
    let pieces = try await source.copyFile(copyRequest(file.rawValue, true), .betweenServers())
    var content = ByteBuffer()
    while let piece = try await pieces.next() {
      content.append(piece.fileContent)
      guard content.count <= bytesMaximum else {
        throw GRPCStatus(
          .resourceExhausted, "the source has more than \(bytesMaximum) bytes in its \(file.rawValue)")
      }
    }
    return content
  }

  private func apply(_ deletions: [NeedleID]) async throws(GRPCStatus) {
    if deletions.isEmpty { return }
    try await service.onShards { () async throws(ErasureError) in
      try await service.server.shards.applyDeletions(
        deletions, to: id, collection: collection, in: location)
    }
  }

  private func copyRequest(_ ending: String, _ isOptional: Bool) -> VolumeServerPb_CopyFileRequest {
    var request = VolumeServerPb_CopyFileRequest()
    request.volumeID = id.rawValue
    request.ext = ending
    request.compactionRevision = VolumeService.anyRevision
    request.stopOffset = UInt64(Int64.max)
    request.collection = collection
    request.isEcVolume = true
    request.ignoreSourceFileNotFound = isOptional
    return request
  }
}

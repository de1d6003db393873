import Core
import Disk
public import GRPC
import Needles
import Observability
import Runtime
public import VolumeProtocol

extension VolumeService {
  /// Mounts shards from their files. Those before a failure stay mounted.
  public func volumeEcShardsMount(
    _ request: VolumeServerPb_VolumeEcShardsMountRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeEcShardsMountResponse {
    try admit(call)
    try VolumeFileName.check(collection: request.collection)
    let id = VolumeID(rawValue: request.volumeID)
    if request.recoverMissingIndex { await ShardIndexRecovery(self).run(request.volumeID) }
    for shard in request.shardIds {
      do {
        try await server.shards.mount(
          id, collection: request.collection, Int(shard), diskType: request.sourceDiskType)
      } catch {
        let name = "\(id).\(shard)"
        switch error {
        case .noIndex:
          throw GRPCStatus(
            .notFound, "mount \(name): MountEcShards \(name): no .ecx index found on any local disk")
        case .shardNotFound:
          throw GRPCStatus(.notFound, "mount \(name): MountEcShards \(name): not found on disk")
        default: throw GRPCStatus(error, "mount \(name): MountEcShards \(name)")
        }
      }
    }
    return VolumeServerPb_VolumeEcShardsMountResponse()
  }

  /// Unmounts shards. Their files stay.
  public func volumeEcShardsUnmount(
    _ request: VolumeServerPb_VolumeEcShardsUnmountRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeEcShardsUnmountResponse {
    try admit(call)
    await server.shards.unmount(
      VolumeID(rawValue: request.volumeID), request.shardIds.map { Int($0) },
      encodedBefore: request.encodeTsNs)
    return VolumeServerPb_VolumeEcShardsUnmountResponse()
  }

  /// Deletes some shards, or all files of the volume.
  public func volumeEcShardsDelete(
    _ request: VolumeServerPb_VolumeEcShardsDeleteRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeEcShardsDeleteResponse {
    try admit(call)
    try VolumeFileName.check(collection: request.collection)
    let id = VolumeID(rawValue: request.volumeID)
    var response = VolumeServerPb_VolumeEcShardsDeleteResponse()
    response.fullTeardownDone = request.fullTeardown
    try await onShards { () async throws(ErasureError) in
      if request.fullTeardown {
        try await server.shards.deleteAll(
          id, collection: request.collection, encodedBefore: request.encodeTsNs)
      } else {
        try await server.shards.delete(id, collection: request.collection, request.shardIds.map { Int($0) })
      }
    }
    return response
  }

  /// The mounted shards of a volume, and the totals of its index.
  public func volumeEcShardsInfo(
    _ request: VolumeServerPb_VolumeEcShardsInfoRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeEcShardsInfoResponse {
    let id = VolumeID(rawValue: request.volumeID)
    guard let volume = server.shards.volume(id) else {
      throw GRPCStatus(.notFound, "VolumeEcShardsInfo: EC volume \(id) not found")
    }
    var response = VolumeServerPb_VolumeEcShardsInfoResponse()
    var sizes: [Int: Int] = [:]
    for entry in server.shards.shards(of: id) {
      sizes.merge(entry.volume.shards.map { ($0.shard, $0.bytes) }) { first, _ in first }
    }
    response.ecShardInfos = sizes.sorted { $0.key < $1.key }.map { shard, bytes in
      var info = VolumeServerPb_EcShardInfo()
      info.shardID = UInt32(shard)
      info.size = Int64(bytes)
      info.collection = volume.collection
      info.volumeID = id.rawValue
      return info
    }
    // A long index may have to be read from disk.
    let (bytes, deleted) = try await onDisk { () throws(FileError) in
      guard let index = volume.index else { return (UInt64(0), UInt64(0)) }
      return (0..<index.count).reduce(into: (UInt64(0), UInt64(0))) { sums, position in
        let size = index[position].size
        if size < 0 { sums.1 += 1 } else { sums.0 += UInt64(size) }
      }
    }
    response.volumeSize = bytes
    response.fileCount = UInt64(volume.needleCount)
    response.fileDeletedCount = deleted
    response.ecShardConfig.dataShards = UInt32(volume.counts.data)
    response.ecShardConfig.parityShards = UInt32(volume.counts.parity)
    response.ecShardConfig.encodeTsNs = volume.encodedAt
    response.ecShardConfig.blockSize = volume.info.shards?.blockBytes ?? 0
    return response
  }
}

extension VolumeService {
  /// Sends a range of a shard. With `fileKey` it reports instead when that needle was deleted.
  public func volumeEcShardRead(
    _ request: VolumeServerPb_VolumeEcShardReadRequest,
    _ responses: GRPCResponseWriter<VolumeServerPb_VolumeEcShardReadResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let id = VolumeID(rawValue: request.volumeID)
    let shard = Int(request.shardID)
    let holders = server.shards.shards(of: id).map(\.volume).filter { volume in
      volume.shards.contains { $0.shard == shard }
    }
    guard let first = holders.first else {
      throw GRPCStatus(.notFound, "not found ec shard \(id).\(shard)")
    }
    let match = request.encodeTsNs == 0 ? first : holders.first { $0.encodedAt == request.encodeTsNs }
    guard let volume = match else {
      throw GRPCStatus(.failedPrecondition, "ec shard \(id).\(shard) belongs to a different encode run")
    }
    guard request.offset >= 0, request.size >= 0 else {
      throw GRPCStatus(.outOfRange, "ec shard \(id).\(shard): no range at \(request.offset)")
    }
    var piece = VolumeServerPb_VolumeEcShardReadResponse()
    piece.encodeTsNs = volume.encodedAt
    let needle = NeedleID(rawValue: request.fileKey)
    let isDeleted = try await onShards { () async throws(ErasureError) in
      request.fileKey == 0 ? false : try await volume.hasDeletion(of: needle)
    }
    if isDeleted {
      piece.isDeleted = true
      return try await responses.send(piece)
    }
    var offset = Int(request.offset)
    var remaining = Int(request.size)
    while remaining > 0 {
      let range = ShardRange(shard: shard, offset: offset, count: min(remaining, Self.pieceBytes))
      piece.data = try await onShards { () async throws(ErasureError) in try await volume.readShard(range) }
      if piece.data.isEmpty { return }
      offset += piece.data.count
      remaining -= piece.data.count
      try await responses.send(piece)
    }
  }

  /// Records the deletion of a needle in the local shards.
  public func volumeEcBlobDelete(
    _ request: VolumeServerPb_VolumeEcBlobDeleteRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeEcBlobDeleteResponse {
    try admit(call)
    try checkMaintenance()
    try await onShards("locate in local ec volume") { () async throws(ErasureError) in
      try await server.shards.delete(
        NeedleID(rawValue: request.fileKey), from: VolumeID(rawValue: request.volumeID))
    }
    return VolumeServerPb_VolumeEcBlobDeleteResponse()
  }
}

extension VolumeService {
  /// Encodes a volume into shards beside it. The volume stays, and the shards are not mounted.
  public func volumeEcShardsGenerate(
    _ request: VolumeServerPb_VolumeEcShardsGenerateRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeEcShardsGenerateResponse {
    try admit(call)
    try checkMaintenance()
    let volume = try volume(request.volumeID) { "volume \($0) not found" }
    guard volume.collection == request.collection else {
      throw GRPCStatus(
        .invalidArgument, "existing collection:\(volume.collection) unexpected input: \(request.collection)")
    }
    try await onShards { () async throws(ErasureError) in try await server.shards.encode(volume) }
    return VolumeServerPb_VolumeEcShardsGenerateResponse()
  }

  /// Reconstructs shards that are missing or corrupt here from the others on this server.
  public func volumeEcShardsRebuild(
    _ request: VolumeServerPb_VolumeEcShardsRebuildRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeEcShardsRebuildResponse {
    try admit(call)
    try checkMaintenance()
    try VolumeFileName.check(collection: request.collection)
    var response = VolumeServerPb_VolumeEcShardsRebuildResponse()
    let rebuilt = try await onShards { () async throws(ErasureError) in
      try await rebuilds.measure(by: call.loop.time) { () async throws(ErasureError) in
        try await server.shards.rebuild(
          VolumeID(rawValue: request.volumeID), collection: request.collection,
          ignoresChecksums: request.unsafeIgnoreSidecar)
      }
    }
    response.rebuiltShardIds = rebuilt.map { UInt32($0) }
    return response
  }

  /// Decodes shards into a volume, or adopts a volume from staged files.
  public func volumeEcShardsToVolume(
    _ request: VolumeServerPb_VolumeEcShardsToVolumeRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeEcShardsToVolumeResponse {
    try admit(call)
    try checkMaintenance()
    let id = VolumeID(rawValue: request.volumeID)
    if request.fromStaged {
      try await adopt(id, collection: request.collection, diskType: request.diskType)
      return VolumeServerPb_VolumeEcShardsToVolumeResponse()
    }
    guard let shards = server.shards.volume(id) else {
      throw GRPCStatus(.notFound, "ec volume \(id) not found")
    }
    guard shards.collection == request.collection else {
      throw GRPCStatus(
        .invalidArgument, "existing collection:\(shards.collection) unexpected input: \(request.collection)")
    }
    try await decode(shards)
    return VolumeServerPb_VolumeEcShardsToVolumeResponse()
  }

  private func decode(_ shards: ErasureVolume) async throws(GRPCStatus) {
    let id = shards.id
    let existing = server.store.volume(id)
    if existing != nil {
      // A mounted volume would go on with its old files, and lose later writes.
      try await attempt { () async throws(NeedleError) in try await server.store.unmount(id) }
    }
    let decodingError: GRPCStatus?
    do {
      if let failure = try await server.shards.decode(id, collection: shards.collection) {
        server.logger.warning(
          "compacting decoded volume failed",
          ["volume": .describing(id), "cause": .error(failure)])
      }
      decodingError = nil
    } catch {
      if case .shardNotFound(_, let shard) = error {
        decodingError = GRPCStatus(.failedPrecondition, "ec volume \(id) missing shard \(shard)")
      } else {
        decodingError = GRPCStatus(error)
      }
    }
    if existing != nil {
      try await attempt { () async throws(NeedleError) in
        try await server.store.mount(id)
        try await server.shards.applyLateDeletions(to: id)
      }
    }
    if let decodingError { throw decodingError }
  }
}

/// Metrics of shard rebuilds, under SeaweedFS's names.
struct RebuildMetrics: Sendable {
  private let seconds: MetricFamily<Histogram>
  private let rebuilds: MetricFamily<Counter>

  init(_ registry: MetricRegistry) {
    seconds = registry.histogram(
      "SeaweedFS_volumeServer_ec_rebuild_seconds", help: "Duration of shard rebuilds, by result.",
      labels: ["result"], buckets: .exponential(.seconds, first: 10_000_000, factor: 2, count: 20))
    rebuilds = registry.counter(
      "SeaweedFS_volumeServer_ec_rebuild_total", help: "Shard rebuilds, by result.", labels: ["result"])
  }

  /// Runs a rebuild, and records its duration and result.
  func measure<Output, Failure: Error>(
    by time: any TimeSource, _ work: () async throws(Failure) -> Output
  ) async throws(Failure) -> Output {
    let start = time.monotonic
    func count(_ result: String) {
      rebuilds.with(result).increment()
      seconds.with(result).observe(time.monotonic.since(start))
    }
    do {
      let output = try await work()
      count("success")
      return output
    } catch {
      count("failure")
      throw error
    }
  }
}

import Disk
public import GRPC
import Needles
import Observability
import Runtime
public import VolumeProtocol

extension VolumeService {
  /// Copies a volume from another server, and mounts it. An existing copy is deleted first, but only once a
  /// disk with enough free space was found.
  public func volumeCopy(
    _ request: VolumeServerPb_VolumeCopyRequest,
    _ responses: GRPCResponseWriter<VolumeServerPb_VolumeCopyResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    try admit(call)
    try checkMaintenance()
    let errorPrefix = "invalid source data node \(request.sourceDataNode)"
    try await check(volumeServer: request.sourceDataNode, errorPrefix)
    try await withPeer(request.sourceDataNode, errorPrefix, admits: fetching.volumeServerFilter) {
      peer throws(GRPCStatus) in
      var statusRequest = VolumeServerPb_ReadVolumeFileStatusRequest()
      statusRequest.volumeID = request.volumeID
      let status: VolumeServerPb_ReadVolumeFileStatusResponse
      do throws(GRPCStatus) {
        var options = GRPCCallOptions.betweenServers(.seconds(60))
        try options.metadata.append(Self.copierMetadata, instance)
        status = try await peer.readVolumeFileStatus(statusRequest, options)
      } catch {
        throw GRPCStatus(error.code, "read volume file status failed, \(error.message)")
      }
      let copy = VolumeCopy(self, request, status, peer, responses, call.loop.time)
      try await copy.run()
    }
  }
}

/// The transfer of one volume from another server.
private struct VolumeCopy {
  /// The interval between progress messages, in bytes.
  private static let progressBytes = 128 << 20
  /// The maximum length of the description (`.vif`).
  private static let infoBytesMaximum: UInt64 = 1 << 20

  private let service: VolumeService
  private let request: VolumeServerPb_VolumeCopyRequest
  private let status: VolumeServerPb_ReadVolumeFileStatusResponse
  private let peer: VolumeServerPb_VolumeServerServiceClient
  private let responses: GRPCResponseWriter<VolumeServerPb_VolumeCopyResponse>
  private let time: any TimeSource
  private var server: VolumeServer { service.server }
  private var id: VolumeID { VolumeID(rawValue: request.volumeID) }

  init(
    _ service: VolumeService, _ request: VolumeServerPb_VolumeCopyRequest,
    _ status: VolumeServerPb_ReadVolumeFileStatusResponse, _ peer: VolumeServerPb_VolumeServerServiceClient,
    _ responses: GRPCResponseWriter<VolumeServerPb_VolumeCopyResponse>, _ time: any TimeSource
  ) {
    self.service = service
    self.request = request
    self.status = status
    self.peer = peer
    self.responses = responses
    self.time = time
  }

  func run() async throws(GRPCStatus) {
    try VolumeFileName.check(collection: status.collection)
    let paths = try await destination()
    let files = server.store.parts.files
    // Shards share the description with their volume, and cannot be read without their layout in it.
    let keepsInfo = try await service.onDisk { () throws(FileError) in try paths.hasUsedShardIndex(files) }
    if keepsInfo && isTiered {
      throw GRPCStatus(
        .failedPrecondition,
        "volume \(id) is on remote storage, and its .vif would replace that of the shards here")
    }
    if let old = server.store.volume(id) {
      // Both may refer to the same object on remote storage, which the new volume needs.
      let keys = Set(status.volumeInfo.files.map(\.key))
      let isShared = old.info.files.contains { keys.contains($0.key) }
      try await service.attempt("delete volume \(id)") { () async throws(NeedleError) in
        try await server.store.delete(id, keepsRemoteData: isShared)
      }
    }
    do {
      try await fetch(paths, keepsInfo: keepsInfo)
    } catch {
      await removeFiles(paths, keepsInfo: keepsInfo)
      throw error
    }
    try await service.attempt("failed to mount volume \(id)") { () async throws(NeedleError) in
      let source = ServerAddress(request.sourceDataNode)?.http ?? request.sourceDataNode
      try await server.store.mount(id, .copied(from: source))
    }
    let volume = try service.volume(request.volumeID)
    var last = VolumeServerPb_VolumeCopyResponse()
    // An empty volume has no record that says when it was appended.
    let appendedAt = volume.statistics.lastAppendedAt
    last.lastAppendAtNs = appendedAt > 0 ? appendedAt : status.datFileTimestampSeconds * 1_000_000_000
    try await responses.send(last)
  }

  /// Chooses a disk of the requested type with enough free space.
  private func destination() async throws(GRPCStatus) -> VolumePaths {
    let type = DiskLocationSettings.normalizedDiskType(
      request.diskType.isEmpty ? status.diskType : request.diskType)
    let needed = isTiered ? status.idxFileSize : status.datFileSize
    guard let location = server.store.location(forNew: type), location.space.availableBytes > needed else {
      throw GRPCStatus(.resourceExhausted, "no space left for disk type \(type.isEmpty ? "hdd" : type)")
    }
    return VolumePaths(
      id: id, collection: status.collection, directory: location.settings.path,
      indexDirectory: location.indexPath)
  }

  /// True when the data stays on remote storage.
  private var isTiered: Bool { !status.volumeInfo.files.isEmpty }

  // MARK: Files

  private func fetch(_ paths: VolumePaths, keepsInfo: Bool) async throws(GRPCStatus) {
    // The marker tells the next start that the volume is incomplete.
    let marker = try await IncomingFile(service, at: paths.path(.incomplete))
    try await marker.finish()
    if !isTiered {
      let reserved =
        server.master.rules.preallocates ? Int(clamping: server.master.rules.volumeBytesMaximum) : 0
      let count = try await fetch(.data, paths, reserving: reserved)
      guard count == status.datFileSize else {
        throw GRPCStatus(
          .dataLoss, "the dat file size [\(count)] is not same as origin file size [\(status.datFileSize)]")
      }
    }
    let count = try await fetch(.index, paths)
    guard count == status.idxFileSize else {
      throw GRPCStatus(
        .dataLoss, "idx file size [\(count)] is not same as origin file size [\(status.idxFileSize)]")
    }
    if !keepsInfo { _ = try await fetch(.info, paths, upTo: Self.infoBytesMaximum, isOptional: true) }
    let files = server.store.parts.files
    try await service.onDisk { () throws(FileError) in
      try files.removeDurably(paths.path(.incomplete))
    }
  }

  /// Copies one file with its modification time, from which the expiry of a volume with a TTL is computed.
  ///
  /// - Returns: the length of the file.
  private func fetch(
    _ file: VolumeFile, _ paths: VolumePaths, upTo stop: UInt64 = UInt64(Int64.max), isOptional: Bool = false,
    reserving reserved: Int = 0
  ) async throws(GRPCStatus) -> UInt64 {
    var copyRequest = VolumeServerPb_CopyFileRequest()
    copyRequest.volumeID = request.volumeID
    copyRequest.ext = file.rawValue
    copyRequest.compactionRevision = status.compactionRevision
    copyRequest.stopOffset = stop
    copyRequest.collection = request.collection
    copyRequest.ignoreSourceFileNotFound = isOptional
    let pieces = try await peer.copyFile(copyRequest, .betweenServers())
    var incoming: IncomingFile?
    let throttle = Throttle(perSecond: bytesPerSecond, time: time)
    var reported = 0
    var modified: Timestamp?
    while let piece = try await pieces.next() {
      if incoming == nil {
        incoming = try await IncomingFile(service, at: paths.path(file), reserving: reserved)
      }
      if piece.modifiedTsNs != 0 { modified = Timestamp(nanoseconds: piece.modifiedTsNs) }
      try await incoming?.append(piece.fileContent)
      let count = incoming?.count ?? 0
      if file == .data && count - reported >= Self.progressBytes {
        reported = count
        var progress = VolumeServerPb_VolumeCopyResponse()
        progress.processedBytes = Int64(count)
        try await responses.send(progress)
      }
      try await throttle.wait(afterBytes: count)
    }
    if incoming == nil && !isOptional { incoming = try await IncomingFile(service, at: paths.path(file)) }
    try await incoming?.finish(modified: modified)
    return UInt64(incoming?.count ?? 0)
  }

  private var bytesPerSecond: Int? {
    request.ioBytePerSecond > 0
      ? Int(request.ioBytePerSecond) : server.configuration.maintenanceBytesPerSecond
  }

  /// Removes the files of an incomplete copy.
  private func removeFiles(_ paths: VolumePaths, keepsInfo: Bool) async {
    let files = server.store.parts.files
    do {
      try await service.onDisk { () throws(FileError) in
        // The marker goes last: the next start removes the files beside it.
        for file in [VolumeFile.data, .index, .info, .incomplete] where file != .info || !keepsInfo {
          try files.removeIfExists(paths.path(file))
        }
      }
    } catch {
      server.logger.warning(
        "removing incomplete volume copy failed", ["volume": .describing(id), "cause": .error(error)])
    }
  }
}

extension Throttle {
  /// Waits until a transfer may go on after a total of `count` bytes.
  func wait(afterBytes count: Int) async throws(GRPCStatus) {
    do { try await wait(after: count) } catch {
      throw GRPCStatus(.cancelled, "the call was cancelled")
    }
  }
}

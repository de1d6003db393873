import Core
import Disk
public import GRPC
import Needles
import Observability
import Runtime
public import VolumeProtocol

extension VolumeService {
  /// Receives one file of a volume: first its description, then its contents. Errors are part of the
  /// response.
  public func receiveFile(
    _ requests: GRPCRequestStream<VolumeServerPb_ReceiveFileRequest>, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_ReceiveFileResponse {
    try admit(call)
    try checkMaintenance()
    var response = VolumeServerPb_ReceiveFileResponse()
    var incoming: IncomingFile?
    var iterator = requests.makeAsyncIterator()
    while true {
      let request: VolumeServerPb_ReceiveFileRequest?
      do {
        request = try await iterator.next()
      } catch {
        await incoming?.discard()
        throw GRPCStatus(error.code, "failed to receive stream: \(error.message)")
      }
      guard let request else { break }
      do throws(GRPCStatus) {
        switch request.data {
        case .info(let info):
          await incoming?.discard()
          incoming = nil
          incoming = try await IncomingFile(self, inPlaceOf: try await destination(of: info))
        case .fileContent(let piece):
          guard incoming != nil else { throw GRPCStatus(.invalidArgument, "file info must be sent first") }
          try await incoming?.append(piece)
        case nil: throw GRPCStatus(.invalidArgument, "unknown message type")
        }
      } catch {
        await incoming?.discard()
        response.error = error.message
        return response
      }
    }
    if let incoming {
      do {
        try await checkDescription(incoming)
        if let target = incoming.target, target.name.hasSuffix(VolumeFile.shardJournal.rawValue) {
          let files = server.store.parts.files
          try await onDisk { () throws(FileError) in try ShardJournal.removeChecksums(files, of: target) }
        }
        try await incoming.finish()
        response.bytesWritten = UInt64(incoming.count)
      } catch {
        await incoming.discard()
        response.error = error.message
      }
    }
    return response
  }

  /// The path under which a file is stored.
  private func destination(of info: VolumeServerPb_ReceiveFileInfo) async throws(GRPCStatus) -> FilePath {
    try VolumeFileName.check(ending: info.ext)
    try VolumeFileName.check(collection: info.collection)
    let id = VolumeID(rawValue: info.volumeID)
    let file = VolumeFile(rawValue: info.ext)
    if info.isEcVolume {
      let disks = server.shards.shards(of: id).map(\.location.index)
      guard disks.isEmpty else {
        throw GRPCStatus(
          .failedPrecondition, "ec volume \(id) is mounted on disk_ids:\(disks); unmount before ReceiveFile")
      }
      let location = try await location(forShardsOf: id, info.collection, diskID: info.diskID)
      if let file, ![.info, .shardIndex, .shardJournal].contains(file) {
        throw GRPCStatus(.invalidArgument, "\(info.ext) is not a file of an ec volume")
      }
      // Shards share the description with their volume, where it is the only record of the remote data.
      if file == .info, server.store.volume(id)?.statistics.readOnly.contains(.tiered) == true {
        throw GRPCStatus(
          .failedPrecondition, "volume \(id) is on remote storage: its .vif cannot be received")
      }
      return VolumePaths(id: id, collection: info.collection, directory: location.settings.path)
        .path(ending: info.ext, isIndex: false)
    }
    if let volume = server.store.volume(id) {
      let path = volume.paths.path(ending: info.ext, isIndex: VolumeFileName.isIndex(info.ext))
      // The volume would not notice new data and lose later writes, and a marker would make the next start
      // remove or replace it.
      guard file == nil else {
        throw GRPCStatus(.failedPrecondition, "volume \(id) is mounted: its \(path.name) cannot be received")
      }
      return path
    }
    guard !info.diskType.isEmpty else { throw GRPCStatus(.notFound, "volume \(id) not found") }
    let type = DiskLocationSettings.normalizedDiskType(info.diskType)
    guard let location = server.store.location(forNew: type) else {
      throw GRPCStatus(
        .resourceExhausted, "no \(info.diskType) disk location with a free slot for volume \(id)")
    }
    return VolumePaths(id: id, collection: info.collection, directory: location.settings.path)
      .path(ending: info.ext + ".copying", isIndex: false)
  }

  /// Refuses a description (`.vif`) with which the server could not open the volume, or not start at all.
  private func checkDescription(_ incoming: IncomingFile) async throws(GRPCStatus) {
    guard let name = incoming.target?.name, name.hasSuffix(".vif") || name.hasSuffix(".vif.copying") else {
      return
    }
    let parts = server.store.parts
    let path = incoming.path
    let info = try await attempt(name) { () async throws(NeedleError) in
      try await parts.pool.perform(
        whenFull: .wait, refusal: { NeedleError.notRun($0) },
        { () throws(NeedleError) in try VolumeInfo.load(parts.files, from: path) })
    }
    guard info?.files.isEmpty != false else {
      throw GRPCStatus(.invalidArgument, "\(name) must not name remote storage")
    }
    if let width = info?.offsetBytes, width != 0, width != parts.offsetWidth.rawValue {
      throw GRPCStatus(
        .failedPrecondition,
        "\(name) is for offsets of \(width) bytes, but this server has \(parts.offsetWidth.rawValue)")
    }
  }
}

extension VolumeService {
  /// Mounts a volume that was received file by file. Until then its files have the extension `.copying`,
  /// which servers ignore when they start.
  func adopt(_ id: VolumeID, collection: String, diskType: String) async throws(GRPCStatus) {
    try VolumeFileName.check(collection: collection)
    guard server.store.volume(id) == nil else {
      throw GRPCStatus(.alreadyExists, "staged volume \(id) already exists on this server")
    }
    let type = DiskLocationSettings.normalizedDiskType(diskType)
    let candidates = server.store.locations.filter { $0.settings.diskType == type }.map {
      VolumePaths(
        id: id, collection: collection, directory: $0.settings.path, indexDirectory: $0.indexPath)
    }
    let files = server.store.parts.files
    let missing = try await onDisk("staged volume \(id)") { () throws(FileError) -> String? in
      guard let paths = try candidates.firstStaged(files) else {
        return "no .dat.copying found on a \(type.isEmpty ? "hdd" : type) disk"
      }
      guard try files.exists(paths.staged(.index)) else { return "missing .idx.copying" }
      // Shards cannot be read without their layout in the description.
      if try paths.hasUsedShardIndex(files) { try files.removeIfExists(paths.staged(.info)) }
      // The marker tells the next start that the volume is incomplete.
      try files.open(paths.path(.incomplete), [.write, .create]).close()
      try files.syncDirectory(paths.directory)
      for file in [VolumeFile.info, .data, .index] where try files.exists(paths.staged(file)) {
        try files.renameDurably(paths.staged(file), to: paths.path(file))
      }
      try files.removeDurably(paths.path(.incomplete))
      return nil
    }
    if let missing { throw GRPCStatus(.failedPrecondition, "staged volume \(id): \(missing)") }
    try await attempt("staged volume \(id)") { () async throws(NeedleError) in
      try await server.store.mount(id)
    }
  }
}

extension [VolumePaths] {
  /// The first paths with a staged data file.
  fileprivate func firstStaged(_ files: any FileSystem) throws(FileError) -> VolumePaths? {
    for paths in self where try files.exists(paths.staged(.data)) { return paths }
    return nil
  }
}

extension VolumePaths {
  /// The path of a file until the volume is complete. It is always in the data directory.
  fileprivate func staged(_ file: VolumeFile) -> FilePath {
    path(ending: file.rawValue + ".copying", isIndex: false)
  }
}

/// A file that is received over the network piece by piece.
struct IncomingFile: Sendable {
  private let service: VolumeService
  let path: FilePath
  /// The final name, if the file is renamed when it is complete.
  let target: FilePath?
  private let file: File
  /// The number of bytes received.
  private(set) var count = 0

  /// Creates the file, or truncates an existing one.
  init(_ service: VolumeService, at path: FilePath, reserving bytes: Int = 0) async throws(GRPCStatus) {
    let files = service.server.store.parts.files
    self.service = service
    self.path = path
    target = nil
    file = try await service.onDisk("failed to create file") { () throws(FileError) in
      let file = try files.open(path, [.write, .create, .truncate])
      if bytes > 0 { try file.allocate(.reserveKeepingSize, at: 0, length: bytes) }
      return file
    }
  }

  /// Creates a temporary file that replaces `target` only when it is complete, because the old one may be in
  /// use.
  init(_ service: VolumeService, inPlaceOf target: FilePath) async throws(GRPCStatus) {
    let files = service.server.store.parts.files
    self.service = service
    self.target = target
    (file, path) = try await service.onDisk("failed to create file") { () throws(FileError) in
      try files.createTemporaryFile(in: target.parent, for: target.name)
    }
  }

  mutating func append(_ piece: ByteBuffer) async throws(GRPCStatus) {
    let file = file
    let offset = count
    try await service.onDisk("failed to write file") { () throws(FileError) in
      try file.write(piece, at: offset)
    }
    count += piece.count
  }

  /// Makes the file durable under its final name.
  ///
  /// - Parameter modified: the modification time of the original, if known.
  func finish(modified: Timestamp? = nil) async throws(GRPCStatus) {
    let file = file
    let path = path
    let target = target
    let files = service.server.store.parts.files
    try await service.onDisk("failed to write file") { () throws(FileError) in
      if let modified { try file.setModified(modified) }
      try file.sync()
      try file.close()
      if let target {
        try files.renameDurably(path, to: target)
      } else {
        try files.syncDirectory(path.parent)
      }
    }
  }

  /// Removes the incomplete file.
  func discard() async {
    let files = service.server.store.parts.files
    let path = path
    do {
      try await service.onDisk { () throws(FileError) in try files.remove(path) }
    } catch {
      service.server.logger.warning(
        "removing incomplete file failed", ["path": .string(path.string), "cause": .error(error)])
    }
  }
}

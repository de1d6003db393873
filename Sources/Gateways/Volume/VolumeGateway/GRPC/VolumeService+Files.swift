import Core
import Disk
public import GRPC
import Needles
import Runtime
public import VolumeProtocol

extension VolumeService {
  /// The maximum length of file contents in one message.
  static let pieceBytes = 2 << 20
  /// The compaction revision that matches any.
  static let anyRevision = UInt32.max

  // MARK: Status

  public func volumeStatus(
    _ request: VolumeServerPb_VolumeStatusRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeStatusResponse {
    let statistics = try volume(request.volumeID).statistics
    var response = VolumeServerPb_VolumeStatusResponse()
    response.isReadOnly = !statistics.isWritable
    response.volumeSize = UInt64(statistics.dataBytes)
    response.fileCount = statistics.counts.stored
    response.fileDeletedCount = statistics.counts.deleted
    return response
  }

  /// The length and revision of a volume, for servers that follow it.
  public func volumeSyncStatus(
    _ request: VolumeServerPb_VolumeSyncStatusRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeSyncStatusResponse {
    let volume = try volume(request.volumeID)
    let statistics = volume.statistics
    var response = VolumeServerPb_VolumeSyncStatusResponse()
    response.volumeID = volume.id.rawValue
    response.collection = volume.collection
    response.replication = volume.placement.description
    response.ttl = volume.ttl.description
    response.tailOffset = UInt64(statistics.dataBytes)
    response.compactRevision = UInt32(statistics.compactionRevision)
    response.idxFileSize = UInt64(statistics.indexBytes)
    response.version = UInt32(volume.version.rawValue)
    return response
  }

  public func readVolumeFileStatus(
    _ request: VolumeServerPb_ReadVolumeFileStatusRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_ReadVolumeFileStatusResponse {
    if call.metadata.text(Self.copierMetadata) == instance {
      throw GRPCStatus(.invalidArgument, "a server cannot copy a volume from itself")
    }
    let volume = try volume(request.volumeID)
    let files = server.store.parts.files
    let path = volume.paths.path(.data)
    let isRemote = volume.isRemote
    let modified = try await onDisk { () throws(FileError) -> UInt64 in
      if isRemote { return volume.statistics.lastModified }
      return UInt64(max(0, try files.status(of: path).modified.nanoseconds / 1_000_000_000))
    }
    let statistics = volume.statistics
    var response = VolumeServerPb_ReadVolumeFileStatusResponse()
    response.volumeID = volume.id.rawValue
    response.idxFileTimestampSeconds = modified
    response.idxFileSize = UInt64(statistics.indexBytes)
    response.datFileTimestampSeconds = modified
    response.datFileSize = UInt64(statistics.dataBytes)
    response.fileCount = statistics.counts.stored
    response.compactionRevision = UInt32(statistics.compactionRevision)
    response.collection = volume.collection
    response.diskType = server.store.summaries.first { $0.id == volume.id }?.diskType ?? ""
    response.volumeInfo = VolumeServerPb_VolumeInfo(volume.info)
    response.version = UInt32(volume.version.rawValue)
    return response
  }

  // MARK: Contents

  /// Sends the data file from the first record after a timestamp up to its current end.
  public func volumeIncrementalCopy(
    _ request: VolumeServerPb_VolumeIncrementalCopyRequest,
    _ responses: GRPCResponseWriter<VolumeServerPb_VolumeIncrementalCopyResponse>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let volume = try volume(request.volumeID)
    let end = volume.statistics.dataBytes
    let first = try await reading(volume) { () throws(NeedleError) in
      try volume.offset(after: request.sinceNs)
    }
    guard var offset = first else { return }
    while offset < end {
      let start = offset
      let count = min(Self.pieceBytes, end - offset)
      let bytes = try await reading(volume) { () throws(NeedleError) in
        try volume.dataBytes(at: start, count: count)
      }
      guard !bytes.isEmpty else { return }
      offset += bytes.count
      var piece = VolumeServerPb_VolumeIncrementalCopyResponse()
      piece.fileContent = bytes
      try await responses.send(piece)
    }
  }

  /// Sends one file of a volume.
  public func copyFile(
    _ request: VolumeServerPb_CopyFileRequest,
    _ responses: GRPCResponseWriter<VolumeServerPb_CopyFileResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    try VolumeFileName.check(ending: request.ext)
    try VolumeFileName.check(collection: request.collection)
    guard let path = try await source(of: request) else { return }
    let files = server.store.parts.files
    let opened = try await onDisk { () throws(FileError) -> (File, FileStatus)? in
      do throws(FileError) {
        if request.ext == VolumeFile.shardJournal.rawValue { _ = try ShardJournal.repair(files, at: path) }
        let file = try files.open(path, [.read])
        return (file, try file.status())
      } catch {
        if error.isNotFound && (request.ignoreSourceFileNotFound || request.stopOffset == 0) { return nil }
        throw error
      }
    }
    guard let (file, status) = opened else { return }
    var piece = VolumeServerPb_CopyFileResponse()
    piece.modifiedTsNs = status.modified.nanoseconds
    // Clients send the maximum of a signed or an unsigned integer for the whole file.
    let stop = Int(clamping: request.stopOffset)
    var offset = 0
    repeat {
      let start = offset
      let count = min(Self.pieceBytes, stop - offset)
      piece.fileContent = try await onDisk { () throws(FileError) in
        var bytes = ByteBuffer()
        if count > 0 { _ = try file.read(into: &bytes, count: count, at: start) }
        return bytes
      }
      if piece.fileContent.isEmpty && offset > 0 { return }
      offset += piece.fileContent.count
      try await responses.send(piece)
      piece.modifiedTsNs = 0
    } while offset < stop && !piece.fileContent.isEmpty
  }

  /// The path of the requested file; nil when it is missing and the request allows that.
  private func source(of request: VolumeServerPb_CopyFileRequest) async throws(GRPCStatus) -> FilePath? {
    if request.isEcVolume { return try await shardFile(of: request) }
    let volume = try volume(request.volumeID)
    let revision = UInt32(volume.statistics.compactionRevision)
    guard request.compactionRevision == Self.anyRevision || request.compactionRevision == revision else {
      throw GRPCStatus(.failedPrecondition, "volume \(volume.id) is compacted")
    }
    try await attempt { () async throws(NeedleError) in try await volume.sync() }
    return volume.paths.path(ending: request.ext, isIndex: VolumeFileName.isIndex(request.ext))
  }

  /// Searches all directories for a file of an erasure-coded volume. The last match counts.
  private func shardFile(of request: VolumeServerPb_CopyFileRequest) async throws(GRPCStatus) -> FilePath? {
    let files = server.store.parts.files
    let candidates = server.store.locations.flatMap { location in
      [location.settings.path, location.indexPath].map { directory in
        VolumePaths(
          id: VolumeID(rawValue: request.volumeID), collection: request.collection, directory: directory
        ).path(ending: request.ext, isIndex: false)
      }
    }
    let found = try await onDisk { () throws(FileError) -> FilePath? in
      var found: FilePath?
      for path in candidates where try files.exists(path) { found = path }
      return found
    }
    if found == nil && !request.ignoreSourceFileNotFound {
      throw GRPCStatus(.notFound, "CopyFile not found ec volume id \(request.volumeID)")
    }
    return found
  }
}

extension VolumeServerPb_VolumeInfo {
  init(_ info: VolumeInfo) {
    self.init()
    files = info.files.map { file in
      var remote = VolumeServerPb_RemoteFile()
      remote.backendType = file.backendType
      remote.backendID = file.backendID
      remote.key = file.key
      remote.offset = file.offset
      remote.fileSize = file.fileBytes
      remote.modifiedTime = file.modifiedAt
      remote.`extension` = file.fileExtension
      return remote
    }
    version = info.version
    replication = info.replication
    bytesOffset = info.offsetBytes
    datFileSize = info.dataFileBytes
    expireAtSec = info.expiresAt
    readOnly = info.isReadOnly
    readOnlyCanDelete = info.canDelete
    if let shards = info.shards {
      ecShardConfig.dataShards = shards.dataShards
      ecShardConfig.parityShards = shards.parityShards
      ecShardConfig.encodeTsNs = shards.encodedAt
      ecShardConfig.blockSize = shards.blockBytes
    }
  }
}

/// Validation of file names in requests. They become part of a path, so they must not lead out of its
/// directory.
enum VolumeFileName {
  /// The extensions of files in the index directory.
  private static let indexExtensions: Set<String> = [".idx", ".cpx", ".ldb", ".cpldb", ".rdb"]

  static func isIndex(_ ending: String) -> Bool { indexExtensions.contains(ending) }

  /// Refuses an extension other than letters and digits after a dot.
  static func check(ending: String) throws(GRPCStatus) {
    let letters = ending.utf8.dropFirst()
    let isValid =
      ending.utf8.first == UInt8(ascii: ".") && !letters.isEmpty
      && letters.allSatisfy { byte in
        (0x30...0x39).contains(byte) || (0x41...0x5a).contains(byte) || (0x61...0x7a).contains(byte)
      }
    if !isValid { throw GRPCStatus(.invalidArgument, "invalid file extension \"\(ending)\"") }
  }

  /// Refuses a collection whose name leads out of the directory.
  static func check(collection: String) throws(GRPCStatus) {
    let isValid =
      collection != "." && collection != ".."
      && !collection.utf8.contains { byte in
        byte == UInt8(ascii: "/") || byte == UInt8(ascii: "\\") || byte == 0
      }
    if !isValid { throw GRPCStatus(.invalidArgument, "invalid collection \"\(collection)\"") }
  }
}

import Core
public import GRPC
import Needles
import Runtime
public import VolumeProtocol

extension VolumeService {
  // MARK: Records

  /// The raw bytes of a record.
  public func readNeedleBlob(
    _ request: VolumeServerPb_ReadNeedleBlobRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_ReadNeedleBlobResponse {
    let volume = try volume(request.volumeID)
    let context = "read needle blob offset \(request.offset) size \(request.size)"
    let offset = try recordOffset(request.offset, max(request.size, 0), in: volume, context)
    var response = VolumeServerPb_ReadNeedleBlobResponse()
    response.needleBlob = try await reading(volume, context) { () throws(NeedleError) in
      try volume.record(at: offset, size: max(request.size, 0))
    }
    return response
  }

  /// The metadata of a record.
  public func readNeedleMeta(
    _ request: VolumeServerPb_ReadNeedleMetaRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_ReadNeedleMetaResponse {
    // SeaweedFS's integration tests look for "not found volume id" and "ec shards is not supported".
    let volume = try volume(request.volumeID) {
      "not found volume id \($0); if it is erasure-coded: this request on ec shards is not supported"
    }
    let context = "read needle meta offset \(request.offset) size \(request.size)"
    let offset = try recordOffset(request.offset, max(request.size, 0), in: volume, context)
    let needle = try await reading(volume, context) { () throws(NeedleError) in
      try volume.frame(at: offset, size: request.size)
    }
    var response = VolumeServerPb_ReadNeedleMetaResponse()
    response.cookie = needle.cookie.rawValue
    response.lastModified = needle.lastModified
    response.crc = Needle.maskedChecksum(needle.checksum)
    response.ttl = needle.ttl.description
    response.appendAtNs = needle.appendedAt
    return response
  }

  /// The offset of a record, checked against the end of the volume before memory is allocated for it.
  private func recordOffset(
    _ offset: Int64, _ size: Int32, in volume: NeedleVolume, _ context: String
  ) throws(GRPCStatus) -> Int {
    let (end, overflow) = Int(offset).addingReportingOverflow(volume.version.recordBytes(size: size))
    guard offset >= 0, !overflow, end <= volume.statistics.dataBytes else {
      throw GRPCStatus(.outOfRange, "\(context): the volume ends at \(volume.statistics.dataBytes)")
    }
    return Int(offset)
  }

  /// Appends a raw record. Only its timestamp changes. It is synced, because the caller may delete the original.
  public func writeNeedleBlob(
    _ request: VolumeServerPb_WriteNeedleBlobRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_WriteNeedleBlobResponse {
    try admit(call)
    try checkMaintenance()
    let volume = try volume(request.volumeID)
    let context = "write blob needle \(request.needleID) size \(request.size)"
    guard volume.statistics.isWritable else { throw GRPCStatus(.readOnly(volume.id), context) }
    guard let header = NeedleHeader(request.needleBlob.readable) else {
      throw GRPCStatus(.invalidArgument, "\(context): the blob is shorter than a header")
    }
    guard header.size == request.size else {
      throw GRPCStatus(
        .invalidArgument,
        "\(context): needle \(request.needleID) size \(request.size) does not match its blob header size \(header.size)"
      )
    }
    try await attempt(context) { () async throws(NeedleError) in
      _ = try await volume.write(
        record: request.needleBlob, as: NeedleID(rawValue: request.needleID), size: request.size)
      try await volume.sync()
    }
    return VolumeServerPb_WriteNeedleBlobResponse()
  }

  /// The metadata of a needle. ID and cookie are those of its record, which may have been copied under
  /// another ID.
  public func volumeNeedleStatus(
    _ request: VolumeServerPb_VolumeNeedleStatusRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeNeedleStatusResponse {
    try admit(call)
    let needle = try await needle(
      NeedleID(rawValue: request.needleID), of: VolumeID(rawValue: request.volumeID))
    var response = VolumeServerPb_VolumeNeedleStatusResponse()
    response.needleID = needle.id.rawValue
    response.cookie = needle.cookie.rawValue
    response.size = UInt32(bitPattern: needle.size)
    response.lastModified = needle.lastModified
    response.crc = Needle.maskedChecksum(needle.checksum)
    response.ttl = needle.ttl.description
    return response
  }

  /// Reads a needle from a volume, or from its shards.
  private func needle(_ needle: NeedleID, of id: VolumeID) async throws(GRPCStatus) -> Needle {
    if server.store.volume(id) == nil, let volume = server.shards.volume(id) {
      return try await onShards { () async throws(ErasureError) in try await server.read(needle, of: volume) }
    }
    let volume = try volume(id.rawValue) { "volume not found \($0)" }
    return try await attempt { () async throws(NeedleError) in try await volume.read(needle) }
  }

  // MARK: All needles

  /// The maximum size of a batch, which is read before it is sent.
  private static let batchBytesMaximum = 1 << 20

  /// Sends every live needle of some volumes, in file order.
  public func readAllNeedles(
    _ request: VolumeServerPb_ReadAllNeedlesRequest,
    _ responses: GRPCResponseWriter<VolumeServerPb_ReadAllNeedlesResponse>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    try admit(call)
    for id in request.volumeIds {
      let volume = try volume(id)
      var iterator = try await attempt { () async throws(NeedleError) in try volume.records() }
      while true {
        let current = iterator
        let (next, needles) = try await reading(volume) { () throws(NeedleError) in
          try Self.batch(current, volume)
        }
        if needles.isEmpty { break }
        iterator = next
        for needle in needles { try await responses.send(Self.response(volume, needle)) }
      }
    }
  }

  private static func batch(
    _ start: NeedleRecordIterator, _ volume: NeedleVolume
  ) throws(NeedleError) -> (NeedleRecordIterator, [Needle]) {
    var iterator = start
    var needles = [Needle]()
    var bytes = 0
    while bytes < batchBytesMaximum, let record = try iterator.next() {
      guard volume.isCurrent(record) else { continue }
      needles.append(try iterator.needle(of: record))
      bytes += Int(record.header.size)
    }
    return (iterator, needles)
  }

  private static func response(
    _ volume: NeedleVolume, _ needle: Needle
  ) -> VolumeServerPb_ReadAllNeedlesResponse {
    var response = VolumeServerPb_ReadAllNeedlesResponse()
    response.volumeID = volume.id.rawValue
    response.needleID = needle.id.rawValue
    response.cookie = needle.cookie.rawValue
    response.needleBlob = needle.data
    response.needleBlobCompressed = needle.flags.contains(.isCompressed)
    response.lastModified = needle.lastModified
    response.crc = Needle.maskedChecksum(needle.checksum)
    response.name = needle.name
    response.mime = needle.mime
    return response
  }
}

extension VolumeService {
  /// Deletes needles one after the other. Each result has a status code of HTTP, and no failure ends the
  /// call.
  public func batchDelete(
    _ request: VolumeServerPb_BatchDeleteRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_BatchDeleteResponse {
    try admit(call)
    try checkMaintenance()
    var response = VolumeServerPb_BatchDeleteResponse()
    for text in request.fileIds {
      var result = VolumeServerPb_DeleteResult()
      result.fileID = text
      do {
        let id = try FileID(parsing: text)
        (result.status, result.size, result.error) = await delete(id, checksCookie: !request.skipCookieCheck)
      } catch {
        result.status = 400
        result.error = "\(error)"
      }
      response.results.append(result)
    }
    return response
  }

  private func delete(_ id: FileID, checksCookie: Bool) async -> (Int32, UInt32, String) {
    if let volume = server.shards(forDeletionFrom: id.volume) {
      return await delete(id, fromShardsOf: volume, checksCookie: checksCookie)
    }
    var checksum: UInt32 = 0
    do {
      let volume = try server.store.existingVolume(id.volume)
      if checksCookie {
        // The data of a long needle is not read for its cookie.
        let location = try volume.locate(id.needle)
        let needle =
          if let cached = try volume.readCached(location) { cached } else {
            try await volume.openBody(location).needle
          }
        guard needle.cookie == id.cookie else { return (400, 0, "File Random Cookie does not match.") }
        if needle.flags.contains(.isChunkManifest) {
          return (406, 0, "a ChunkManifest is not deleted in a batch: its chunks would stay")
        }
        checksum = needle.checksum
      }
    } catch {
      return (checksCookie ? 404 : 500, 0, "\(error)")
    }
    do {
      let size = try await server.store.existingVolume(id.volume)
        .delete(id.needle, cookie: id.cookie, checksum: checksum)
      return size == 0 ? (304, 0, "") : (202, UInt32(bitPattern: size), "")
    } catch {
      return (500, 0, "\(error)")
    }
  }

  private func delete(
    _ id: FileID, fromShardsOf volume: ErasureVolume, checksCookie: Bool
  ) async -> (Int32, UInt32, String) {
    let size: Int32
    do {
      let entry = try await volume.find(id.needle)
      size = entry.size
      if checksCookie {
        let needle = try await server.read(entry, of: volume)
        guard needle.cookie == id.cookie else { return (400, 0, "File Random Cookie does not match.") }
        if needle.flags.contains(.isChunkManifest) {
          return (406, 0, "a ChunkManifest is not deleted in a batch: its chunks would stay")
        }
      }
    } catch {
      if !checksCookie, case .needle(.alreadyDeleted) = error { return (304, 0, "") }
      return (checksCookie ? 404 : 500, 0, "\(error)")
    }
    do {
      try await server.delete(id.needle, of: volume)
      return (202, UInt32(bitPattern: size), "")
    } catch {
      return (500, 0, error.explanation)
    }
  }
}

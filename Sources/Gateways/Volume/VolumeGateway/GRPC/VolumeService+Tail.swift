import Core
public import GRPC
import Needles
import Runtime
public import VolumeProtocol

extension VolumeService {
  /// The interval between checks for new records.
  private static let tailPause = Duration.seconds(2)

  private struct TailRecord: Sendable {
    let bytes: ByteBuffer
    let appendedAt: UInt64
  }

  // MARK: Sending

  /// Sends the records after a timestamp, and new ones as they are appended. The call ends when none came for
  /// the idle timeout; without a timeout it ends with its caller.
  public func volumeTailSender(
    _ request: VolumeServerPb_VolumeTailSenderRequest,
    _ responses: GRPCResponseWriter<VolumeServerPb_VolumeTailSenderResponse>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let volume = try volume(request.volumeID)
    var since = request.sinceNs
    var timeout = request.idleTimeoutSeconds
    while true {
      let before = since
      since = try await sendRecords(of: volume, since: since, responses)
      if since != before {
        timeout = request.idleTimeoutSeconds
      } else if request.idleTimeoutSeconds > 0 {
        timeout -= 1
        if timeout == 0 { return try await pause(call) }
      }
      try await pause(call)
      // Without a timeout nothing else ends the call.
      if call.loop.isCurrent && call.isDraining { return }
    }
  }

  private func pause(_ call: GRPCCall) async throws(GRPCStatus) {
    do {
      try await call.loop.time.sleep(for: Self.tailPause)
    } catch {
      throw GRPCStatus(.cancelled, "the call was cancelled")
    }
  }

  /// - Returns: the timestamp of the last record that was sent; `since` when there was none.
  private func sendRecords(
    of volume: NeedleVolume, since: UInt64,
    _ responses: GRPCResponseWriter<VolumeServerPb_VolumeTailSenderResponse>
  ) async throws(GRPCStatus) -> UInt64 {
    var response = VolumeServerPb_VolumeTailSenderResponse()
    response.version = UInt32(volume.version.rawValue)
    let start = try await reading(volume) { () throws(NeedleError) in
      try volume.offset(after: since).map { (offset) throws(NeedleError) in try volume.records(from: offset) }
    }
    guard var iterator = start else {
      response.isLastChunk = true
      try await responses.send(response)
      return since
    }
    var last = since
    while true {
      let current = iterator
      let (next, records) = try await reading(volume) { () throws(NeedleError) in
        try Self.records(current, volume)
      }
      if records.isEmpty { return last }
      iterator = next
      for record in records {
        try await send(record, response, responses)
        last = max(last, record.appendedAt)
      }
    }
  }

  private func send(
    _ record: TailRecord, _ template: VolumeServerPb_VolumeTailSenderResponse,
    _ responses: GRPCResponseWriter<VolumeServerPb_VolumeTailSenderResponse>
  ) async throws(GRPCStatus) {
    var response = template
    var remaining = record.bytes
    response.needleHeader = remaining.split(NeedleVersion.headerBytes)
    repeat {
      response.needleBody = remaining.split(min(Self.pieceBytes, remaining.count))
      response.isLastChunk = remaining.isEmpty
      try await responses.send(response)
    } while !remaining.isEmpty
  }

  private static func records(
    _ start: NeedleRecordIterator, _ volume: NeedleVolume
  ) throws(NeedleError) -> (NeedleRecordIterator, [TailRecord]) {
    var iterator = start
    var records = [TailRecord]()
    var bytes = 0
    while bytes < pieceBytes, let record = try iterator.next() {
      let content = try iterator.bytes(of: record)
      bytes += content.count
      let time = volume.version == .three ? appendTime(content, size: Int(record.header.size)) : 0
      records.append(TailRecord(bytes: content, appendedAt: time))
    }
    return (iterator, records)
  }

  /// The append timestamp of a record of version 3, which follows header, body and checksum.
  private static func appendTime(_ record: ByteBuffer, size: Int) -> UInt64 {
    record.withReadableBytes { bytes in
      UInt64(
        bigEndian: bytes.loadUnaligned(fromByteOffset: NeedleVersion.headerBytes + size + 4, as: UInt64.self))
    }
  }

  // MARK: Receiving

  /// Follows the volume of another server, and appends the records that it sends.
  public func volumeTailReceiver(
    _ request: VolumeServerPb_VolumeTailReceiverRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_VolumeTailReceiverResponse {
    try admit(call)
    let errorPrefix = "invalid source volume server \(request.sourceVolumeServer)"
    try await check(volumeServer: request.sourceVolumeServer, errorPrefix)
    let volume = try volume(request.volumeID) { "receiver not found volume id \($0)" }
    var senderRequest = VolumeServerPb_VolumeTailSenderRequest()
    senderRequest.volumeID = request.volumeID
    senderRequest.sinceNs = request.sinceNs
    senderRequest.idleTimeoutSeconds = request.idleTimeoutSeconds
    try await withPeer(request.sourceVolumeServer, errorPrefix, admits: fetching.volumeServerFilter) {
      peer throws(GRPCStatus) in
      // From 0 on, the receiver gets all records and need not be a copy of the source.
      let revision =
        request.sinceNs == 0
        ? try await peer.revision(of: volume.id) : UInt32(volume.statistics.compactionRevision)
      let records = try await peer.volumeTailSender(senderRequest, .betweenServers())
      var record = ByteBuffer()
      while let piece = try await records.next() {
        if piece.needleHeader.isEmpty { continue }
        if record.isEmpty { record.append(piece.needleHeader) }
        record.append(piece.needleBody)
        if piece.isLastChunk {
          try await append(record, to: volume, from: peer)
          record = ByteBuffer()
        }
      }
      // A vacuum drops deletions, and leaves the records in another order than that of their times.
      guard try await peer.revision(of: volume.id) == revision else {
        throw GRPCStatus(
          .failedPrecondition,
          "volume \(volume.id) was vacuumed after it was copied, so changes may be missing: copy it again")
      }
    }
    // The caller of a move deletes the source next.
    try await attempt { () async throws(NeedleError) in try await volume.sync() }
    return VolumeServerPb_VolumeTailReceiverResponse()
  }

  private func append(
    _ record: ByteBuffer, to volume: NeedleVolume, from peer: VolumeServerPb_VolumeServerServiceClient
  ) async throws(GRPCStatus) {
    guard let header = NeedleHeader(record.readable) else {
      throw GRPCStatus(.dataLoss, "the other server has sent a record shorter than a header")
    }
    // An empty needle has the same record as a deletion. Only the index of the source tells them apart.
    let isDeletion = header.size == 0 ? try await !peer.hasEmptyNeedle(header.id, in: volume.id) : false
    try await attempt { () async throws(NeedleError) in
      if isDeletion {
        _ = try await volume.delete(header.id, cookie: header.cookie)
      } else {
        _ = try await volume.write(record: record, as: header.id, size: header.size)
      }
    }
  }

  /// Refuses another volume server that callers must not name.
  ///
  /// - Parameter errorPrefix: the start of the error text.
  func check(volumeServer text: String, _ errorPrefix: String) async throws(GRPCStatus) {
    do {
      try await fetching.check(volumeServer: text)
    } catch {
      throw GRPCStatus(.invalidArgument, "\(errorPrefix): \(error.explanation)")
    }
  }

  /// Runs `work` with a connection to another volume server, which is closed afterwards.
  ///
  /// - Parameters:
  ///   - errorPrefix: the start of the error text for an invalid address.
  ///   - admits: filters the addresses of a server that the caller has named; nil for one that the master has.
  func withPeer<Output>(
    _ text: String, _ errorPrefix: String, admits: (@Sendable (IPAddress) -> Bool)?,
    _ work: (VolumeServerPb_VolumeServerServiceClient) async throws(GRPCStatus) -> Output
  ) async throws(GRPCStatus) -> Output {
    guard let address = ServerAddress(text) else {
      throw GRPCStatus(.invalidArgument, "\(errorPrefix): it is not host:port")
    }
    let channel = server.master.channels.open(address, admits: admits)
    do {
      let output = try await work(VolumeServerPb_VolumeServerServiceClient(channel))
      await channel.close(within: .zero)
      return output
    } catch {
      await channel.close(within: .zero)
      throw error
    }
  }
}

extension VolumeServerPb_VolumeServerServiceClient {
  fileprivate func revision(of volume: VolumeID) async throws(GRPCStatus) -> UInt32 {
    var request = VolumeServerPb_VolumeSyncStatusRequest()
    request.volumeID = volume.rawValue
    return try await volumeSyncStatus(request, .betweenServers()).compactRevision
  }

  fileprivate func hasEmptyNeedle(_ needle: NeedleID, in volume: VolumeID) async throws(GRPCStatus) -> Bool {
    var request = VolumeServerPb_VolumeNeedleStatusRequest()
    request.volumeID = volume.rawValue
    request.needleID = needle.rawValue
    do {
      return try await volumeNeedleStatus(request, .betweenServers()).size == 0
    } catch {
      // SeaweedFS reports a deleted needle without a code.
      guard error.code == .notFound || error.code == .unknown else { throw error }
      return false
    }
  }
}

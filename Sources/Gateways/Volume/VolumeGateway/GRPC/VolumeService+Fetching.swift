import Core
public import GRPC
import HTTP
import HTTPClient
import Needles
import Runtime
import S3
public import VolumeProtocol

extension VolumeService {
  /// The number of concurrent range requests for an object: the default and the maximum.
  private static let concurrency = (default: 5, maximum: 64)
  /// The maximum length of a needle.
  private static let fetchedBytesMaximum: Int64 = 1 << 30
  /// The length of each range request, unless a single one suffices.
  private static let pieceBytesFetched = 8 << 20

  /// Reads a range of a remote object and writes it as a needle, here and on the replicas. Filers fill their
  /// cache of a remote storage with this call.
  public func fetchAndWriteNeedle(
    _ request: VolumeServerPb_FetchAndWriteNeedleRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> VolumeServerPb_FetchAndWriteNeedleResponse {
    try admit(call)
    try checkMaintenance()
    let volume = try volume(request.volumeID)
    guard request.hasRemoteConf, request.hasRemoteLocation else {
      throw GRPCStatus(.invalidArgument, "get remote client: remote_conf and remote_location are both needed")
    }
    guard request.offset >= 0, request.size >= 0, request.size <= Self.fetchedBytesMaximum,
      !request.offset.addingReportingOverflow(request.size).overflow
    else {
      throw GRPCStatus(.invalidArgument, "\(request.size) bytes at \(request.offset) are not a valid needle")
    }
    let data = try await fetch(request)
    for replica in request.replicas { try await check(volumeServer: replica.url, "reject replica target") }
    let now = UInt64(max(0, call.loop.time.wall.seconds))
    let needle = Needle(
      id: NeedleID(rawValue: request.needleID), cookie: NeedleCookie(rawValue: request.cookie), data: data,
      flags: .hasLastModified, lastModified: now)
    async let replication = send(needle, of: volume.id, request)
    let localError: NeedleError?
    do throws(NeedleError) {
      _ = try await volume.write(needle)
      localError = nil
    } catch {
      localError = error
    }
    let replicationError = await replication
    if let localError {
      throw GRPCStatus(localError, "local write needle \(request.needleID) size \(request.size)")
    }
    if let replicationError { throw GRPCStatus(.unavailable, replicationError) }
    var response = VolumeServerPb_FetchAndWriteNeedleResponse()
    response.eTag = "\(NeedleCookie(rawValue: needle.checksum))"
    return response
  }

  private func fetch(
    _ request: VolumeServerPb_FetchAndWriteNeedleRequest
  ) async throws(GRPCStatus) -> ByteBuffer {
    let location = request.remoteLocation
    let bucket = try await wrapRequestErrors { () async throws(RequestError) in
      try await fetching.bucket(request.remoteConf, location)
    }
    let key = String(location.path.drop { $0 == "/" })
    guard request.size > 0 else { return ByteBuffer() }
    let start = Int(request.offset)
    let requested = Int(request.downloadConcurrency)
    do throws(ObjectStorageError) {
      return try await bucket.read(
        key, start..<start + Int(request.size), pieceBytes: Self.pieceBytesFetched,
        concurrency: requested <= 0 ? Self.concurrency.default : min(requested, Self.concurrency.maximum))
    } catch {
      let code: GRPCCode = error.isNotFound ? .notFound : .unavailable
      throw GRPCStatus(code, "read from remote \(location.name)/\(location.bucket)/\(key): \(error)")
    }
  }

  /// Writes the needle on the replicas.
  ///
  /// - Returns: the first error.
  private func send(
    _ needle: Needle, of volume: VolumeID, _ request: VolumeServerPb_FetchAndWriteNeedleRequest
  ) async -> String? {
    let name = FileID(volume: volume, needle: needle.id, cookie: needle.cookie)
    let write = ReplicaWrite(needle, path: "/\(name)", token: request.auth.isEmpty ? nil : request.auth)
    let fetching = fetching
    return await withTaskGroup(of: String?.self) { tasks in
      for replica in request.replicas {
        tasks.addTask {
          do throws(HTTPClientError) {
            return try await fetching.peers.send(write, to: replica.url, fetching.scheme).map {
              "remote write needle \(name) to \(replica.url): \($0.explanation)"
            }
          } catch {
            return "remote write needle \(name) to \(replica.url): \(error)"
          }
        }
      }
      var first: String?
      for await failure in tasks { first = first ?? failure }
      return first
    }
  }
}

import Core
import HTTP
import HTTPClient
import JSON
import Needles
import Runtime

/// The failure of a replica to apply a change.
struct ReplicationError: Sendable {
  /// The reason as a metric label.
  var reason: String
  var explanation: String

  init(serverError explanation: String) {
    reason = "server_error"
    self.explanation = explanation
  }

  init(_ error: HTTPClientError) {
    reason =
      switch error {
      case .timedOut: "timeout"
      case .cannotConnect: "connection_refused"
      case .cancelled: "context_cancelled"
      default: "server_error"
      }
    explanation = "\(error)"
  }
}

/// A change that is made to all copies of a volume.
enum ReplicatedChange {
  case write, deletion

  fileprivate func isAllowed(at address: VolumeAddress) -> Bool {
    switch self {
    case .write: address.allowsWrites
    case .deletion: address.allowsDeletions
    }
  }
}

extension VolumeHTTPContext {
  /// The other servers that a change of the volume is sent to; empty without replication.
  ///
  /// The master is asked each time: with an outdated list the change would be made here, and fail on a server
  /// that has stopped or has become read-only.
  ///
  /// - Throws: when fewer servers allow the change than the replica placement demands. Then the change must not
  ///   be made, not even here.
  func replicas(
    of volume: NeedleVolume, for change: ReplicatedChange
  ) async throws(RequestError) -> [String] {
    let id = volume.id.rawValue
    let copyCount = volume.placement.copyCount
    if copyCount == 1 { return [] }
    let addresses: [VolumeAddress]
    do {
      addresses = try await server.master.currentLocations(of: id).filter(change.isAllowed)
    } catch {
      throw RequestError("replicating lookup failed for \(id): \(error)")
    }
    guard addresses.count >= copyCount else {
      let word = change == .write ? "writable " : ""
      throw RequestError(
        "\(word)replication locations [\(addresses.count)] is less than volume \(id) replication copy count [\(copyCount)]"
      )
    }
    return addresses.map(\.url).filter { $0 != server.identity.address }
  }

  /// Writes a needle on all replicas in parallel.
  ///
  /// The local write comes first, and is not undone when a replica fails: the client repeats the request.
  func send(_ write: ReplicaWrite, of id: VolumeID, to replicas: [String]) async throws(RequestError) {
    let failure = await replicate("write", at: replicas) {
      [client, scheme] (replica) throws(HTTPClientError) in
      try await client.send(write, to: replica, scheme)
    }
    if let failure {
      metrics.count(.replicationFailed)
      throw RequestError("failed to write to replicas for volume \(id): \(failure.explanation)")
    }
  }

  /// Deletes a needle on all replicas in parallel.
  func sendDeletion(_ path: String, _ token: String?, isDurable: Bool, to replicas: [String])
    async throws(RequestError)
  {
    let target = "\(path)?type=replicate\(isDurable ? "&fsync=true" : "")"
    var fields = HTTPFields()
    if let token { fields.append("Authorization", "Bearer \(token)") }
    let requestFields = fields
    let failure = await replicate("delete", at: replicas) { [self] (replica) throws(HTTPClientError) in
      let response = try await sendRequest(.delete, replica, target, requestFields, .none)
      await response.cancel()
      let isDeleted = [200, 202, 204, 404].contains(response.status.code)
      return isDeleted ? nil : ReplicationError(serverError: "\(response.status)")
    }
    if let failure { throw RequestError("Deletion Failed: \(failure.explanation)") }
  }

  /// Applies a change on all replicas in parallel. The first failure cancels the others.
  private func replicate(
    _ operation: String, at replicas: [String],
    _ work: @escaping @Sendable (String) async throws(HTTPClientError) -> ReplicationError?
  ) async -> ReplicationError? {
    let time = server.store.parts.time
    let start = time.monotonic
    let failure = await withTaskGroup(of: ReplicationError?.self) { group -> ReplicationError? in
      for replica in replicas {
        group.addTask {
          var failure: ReplicationError?
          do throws(HTTPClientError) { failure = try await work(replica) } catch {
            failure = ReplicationError(error)
          }
          guard let explanation = failure?.explanation else { return nil }
          failure?.explanation = "[\(replica)]: \(explanation)"
          return failure
        }
      }
      for await failure in group where failure != nil {
        group.cancelAll()
        return failure
      }
      return nil
    }
    metrics.countReplication(operation, to: replicas.count, in: time.monotonic.since(start), failure: failure)
    return failure
  }

  private func sendRequest(
    _ method: HTTPMethod, _ replica: String, _ target: String, _ fields: HTTPFields, _ body: HTTPRequestBody
  ) async throws(HTTPClientError) -> HTTPClientResponse {
    try await client.execute(
      try HTTPClientRequest(method, "\(scheme)://\(replica)\(target)", fields: fields, body: body))
  }
}

extension HTTPClient {
  /// Writes a needle on another server.
  ///
  /// - Returns: the server's error; nil on success.
  func send(
    _ write: ReplicaWrite, to replica: String, _ scheme: HTTPScheme
  ) async throws(HTTPClientError) -> ReplicationError? {
    let response = try await execute(
      try HTTPClientRequest(
        .post, "\(scheme)://\(replica)\(write.target)", fields: write.fields, body: .bytes(write.body)))
    if response.status == 204 { return nil }
    let body = try await response.collect(limit: 64 << 10)
    do {
      let error = try JSONValue(parsing: body.readable)["error"]?.string ?? ""
      return error.isEmpty ? nil : ReplicationError(serverError: error)
    } catch {
      // Volume servers respond in JSON.
      return ReplicationError(serverError: "\(response.status)")
    }
  }
}

/// A write that is forwarded to a replica: a multipart form with one part, as all servers of SeaweedFS send
/// it.
struct ReplicaWrite: Sendable {
  let target: String
  let fields: HTTPFields
  let body: ByteBuffer

  /// - Parameters:
  ///   - request: the client's request, whose path is kept.
  ///   - token: the client's JWT.
  init(_ uploaded: UploadedNeedle, _ request: HTTPRequestHead, _ token: String?, isDurable: Bool) {
    self.init(
      uploaded.needle, path: request.path, token: token, name: uploaded.name, mime: uploaded.mime,
      digest: uploaded.digest,
      isDurable: isDurable)
  }

  /// - Parameters:
  ///   - path: the path of the needle.
  ///   - token: the JWT for the write.
  ///   - digest: the Content-MD5 of the upload; empty for none.
  init(
    _ needle: Needle, path: String, token: String?, name: String = "", mime: String = "", digest: String = "",
    isDurable: Bool = false
  ) {
    var target = "\(path)?type=replicate&ttl=\(needle.ttl)&ts=\(needle.lastModified)"
    if needle.flags.contains(.isChunkManifest) { target += "&cm=true" }
    if isDurable { target += "&fsync=true" }
    self.target = target
    let boundary =
      String(UInt64.random(in: 1 << 60 ... .max), radix: 16)
      + String(UInt64.random(in: 1 << 60 ... .max), radix: 16)
    var fields: HTTPFields = ["Content-Type": "multipart/form-data; boundary=\(boundary)"]
    if let token { fields.append("Authorization", "Bearer \(token)") }
    for (name, value) in NeedleHeaders.decode(needle.pairs) ?? [] {
      if let name = HTTPFieldName("\(NeedleHeaders.prefix)\(name)") { fields.append(name, value) }
    }
    self.fields = fields
    var part: HTTPFields = [
      "Content-Disposition": "form-data; name=\"file\"; filename=\"\(Self.escaped(name))\""
    ]
    if !mime.isEmpty { part.append("Content-Type", mime) }
    if needle.flags.contains(.isCompressed) { part.append("Content-Encoding", "gzip") }
    if !digest.isEmpty { part.append("Content-MD5", digest) }
    var body = ByteBuffer(capacity: needle.data.count + 512)
    body.append("--\(boundary)\r\n")
    part.forEach { name, value in
      body.append(name)
      body.append(": ")
      body.append(value)
      body.append("\r\n")
    }
    body.append("\r\n")
    body.append(needle.data)
    body.append("\r\n--\(boundary)--\r\n")
    self.body = body
  }

  private static func escaped(_ name: String) -> String {
    name.contains { $0 == "\"" || $0 == "\\" }
      ? String(name.flatMap { $0 == "\"" || $0 == "\\" ? ["\\", $0] : [$0] }) : name
  }
}

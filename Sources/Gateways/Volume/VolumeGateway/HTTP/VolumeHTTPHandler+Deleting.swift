import Core
import HTTP
import HTTPServer
import Needles
import Runtime

/// The chunks that may be deleted with their manifest.
private enum ChunkPermission {
  /// Writes need no tokens.
  case all
  /// Those that share the token for this file ID.
  case token(String?)
  /// The chunks stay: the client deletes them with their own tokens.
  case manifestOnly
}

extension VolumeHTTPHandler {
  /// Handles DELETE.
  func delete(_ exchange: inout Exchange) async throws(HTTPError) {
    let access = server.access
    guard access.whiteList.admits(exchange.peer?.ip) else {
      return try await exchange.respond(HTTPResponse(401))
    }
    let query = RequestQuery(of: exchange.request)
    let (id, cookie): (NeedleID, NeedleCookie)
    do {
      (id, cookie) = try exchange.request.withDecodedPath { path throws(RequestError) in
        try NeedleName.needle(UnsafeRawBufferPointer(rebasing: path[NeedlePath(path).needle]))
      }
    } catch {
      return try await respondWithError(&exchange, 400, error.explanation)
    }
    var chunks = ChunkPermission.all
    if let key = access.writeKey {
      guard hasToken(exchange, query, key) else {
        return try await respondWithError(&exchange, 401, "wrong jwt")
      }
      // For a replica, the first server has dealt with the chunks.
      let keepsChunks = query["cm"] == "false" || query["type"] == "replicate"
      let now = exchange.loop.time.wall.seconds
      chunks =
        keepsChunks ? .manifestOnly : .token(AccessToken.fileID(of: exchange.request, query, key, now: now))
    }
    if let volume = exchange.request.volumeID.flatMap({ server.shards(forDeletionFrom: $0) }) {
      return try await delete(&exchange, id, cookie, chunks, fromShardsOf: volume)
    }
    guard let (volume, needle) = await find(id, exchange.request) else {
      if query.isDurable, let volume = exchange.request.volumeID.flatMap({ server.store.volume($0) }) {
        do { try await syncDeletion(from: volume, exchange.request, query) } catch {
          return try await respondWithError(&exchange, 500, error.explanation)
        }
      }
      return try await respond(&exchange, 404, json: Self.receipt(0))
    }
    guard needle.accepts(cookie, needsToken: server.access.writeKey != nil) else {
      return try await respondWithError(&exchange, 400, "File Random Cookie does not match.")
    }
    let size: Int
    do {
      size = try await remove(needle, cookie, chunks, from: volume, exchange.request, query)
    } catch {
      return try await respondWithError(&exchange, 500, error.explanation)
    }
    try await respond(&exchange, 202, json: Self.receipt(size))
  }

  /// Handles DELETE of a needle in shards.
  private func delete(
    _ exchange: inout Exchange, _ id: NeedleID, _ cookie: NeedleCookie, _ chunks: ChunkPermission,
    fromShardsOf volume: ErasureVolume
  ) async throws(HTTPError) {
    let needle: Needle
    do {
      needle = try await server.read(id, of: volume)
    } catch {
      switch NeedleError(error) {
      case .notFound, .alreadyDeleted, .expired:
        return try await respond(&exchange, 404, json: Self.receipt(0))
      default: return try await respondWithError(&exchange, 500, "Deletion Failed: \(error)")
      }
    }
    guard needle.accepts(cookie, needsToken: server.access.writeKey != nil) else {
      return try await respondWithError(&exchange, 400, "File Random Cookie does not match.")
    }
    let size: Int
    do {
      size = try await deleteChunks(of: needle, chunks)
      try await server.delete(id, of: volume)
    } catch {
      return try await respondWithError(&exchange, 500, "Deletion Failed: \(error.explanation)")
    }
    try await respond(&exchange, 202, json: Self.receipt(size))
  }

  /// Deletes the chunks of `needle` if it is a manifest.
  ///
  /// - Returns: the size of the record, or the length of the chunked file.
  private func deleteChunks(of needle: Needle, _ chunks: ChunkPermission) async throws(RequestError) -> Int {
    guard needle.flags.contains(.isChunkManifest) else { return Int(needle.size) }
    switch chunks {
    case .all: return try await context.deleteChunks(of: needle) { _ in true }
    case .token(let id):
      return try await context.deleteChunks(of: needle) { AccessToken.withoutSuffix($0) == id }
    case .manifestOnly: return Int(needle.size)
    }
  }

  private static func receipt(_ size: Int) -> ByteBuffer { ByteBuffer("{\"size\":\(size)}") }

  /// The volume and the needle that the path names; nil when either is missing or unreadable.
  private func find(_ id: NeedleID, _ request: HTTPRequestHead) async -> (NeedleVolume, Needle)? {
    guard let volume = request.volumeID.flatMap({ server.store.volume($0) }) else { return nil }
    do {
      let location = try volume.locate(id)
      if let needle = try volume.readCached(location) { return (volume, needle) }
      let body = try await volume.openBody(location)
      // A chunk manifest is short, and has to be read as well.
      let isManifest = body.needle.flags.contains(.isChunkManifest)
      let needle = isManifest ? try await volume.read(id) : body.needle
      return (volume, needle)
    } catch {
      // An unreadable needle is reported as not found.
      return nil
    }
  }

  /// Deletes a needle here and on the replicas, and the chunks that it lists.
  ///
  /// - Returns: the size of the record, or the length of the chunked file.
  private func remove(
    _ needle: Needle, _ cookie: NeedleCookie, _ chunks: ChunkPermission, from volume: NeedleVolume,
    _ request: HTTPRequestHead,
    _ query: RequestQuery
  ) async throws(RequestError) -> Int {
    let replicas = try await replicas(of: volume, query)
    let size = try await deleteChunks(of: needle, chunks)
    do {
      _ = try await volume.delete(
        needle.id, cookie: cookie, checksum: needle.checksum, isDurable: query.isDurable)
    } catch {
      throw RequestError("Deletion Failed: \(error)")
    }
    try await forward(request, query, to: replicas)
    return size
  }

  /// Makes the absence of a needle durable here and on the replicas: an earlier request may have deleted it without a sync.
  private func syncDeletion(
    from volume: NeedleVolume, _ request: HTTPRequestHead, _ query: RequestQuery
  ) async throws(RequestError) {
    let replicas = try await replicas(of: volume, query)
    do { try await volume.sync() } catch { throw RequestError("Deletion Failed: \(error)") }
    try await forward(request, query, to: replicas)
  }

  private func replicas(of volume: NeedleVolume, _ query: RequestQuery) async throws(RequestError) -> [String]
  {
    if query["type"] == "replicate" { return [] }
    do { return try await context.replicas(of: volume, for: .deletion) } catch {
      throw RequestError("Deletion Failed: \(error.explanation)")
    }
  }

  private func forward(
    _ request: HTTPRequestHead, _ query: RequestQuery, to replicas: [String]
  ) async throws(RequestError) {
    if replicas.isEmpty { return }
    let token = AccessToken.text(of: request.fields, query)
    try await context.sendDeletion(request.path, token, isDurable: query.isDurable, to: replicas)
  }
}

extension HTTPRequestHead {
  /// The volume ID in the path; nil when it is malformed.
  var volumeID: VolumeID? {
    do {
      return try withDecodedPath { path throws(RequestError) in
        try NeedleName.volume(UnsafeRawBufferPointer(rebasing: path[NeedlePath(path).volume]))
      }
    } catch {
      return nil
    }
  }
}

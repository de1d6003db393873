import Core
import HTTP
public import HTTPServer
import Needles
import Observability
public import Runtime

extension VolumeHTTPHandler {
  /// Needles with longer records are not read into memory before the response, unless they have to be
  /// processed.
  static let wholeRecordBytesMaximum = 1 << 20
  /// The same limit for remote storage, where one long request costs less than several short ones.
  static let remoteRecordBytesMaximum = 16 << 20

  /// Handles GET and HEAD.
  ///
  /// Small needles in the page cache are sent from the event loop without a suspension. Every other case has a
  /// function of its own, so that this path stays short.
  func read(_ exchange: inout Exchange) async throws(HTTPError) {
    let request = ReadRequest(exchange.request)
    if context.downloads.isExceeded, try await redirectIfOverloaded(&exchange, request) { return }
    if let key = server.readKey, !hasToken(exchange, request.query, key) {
      return try await respondWithError(&exchange, 401, "wrong jwt")
    }
    let address: NeedleAddress
    do {
      address = try exchange.request.needleAddress()
    } catch {
      return try await exchange.respond(HTTPResponse(400))
    }
    guard let volume = server.store.volume(address.volume) else {
      if let volume = server.shards.volume(address.volume) {
        return try await readShards(&exchange, request, address, volume)
      }
      return try await readRemote(&exchange, request, address.volume)
    }
    let location: NeedleLocation
    do {
      location = try volume.locate(address.needle, includingDeleted: request.wantsDeleted)
    } catch {
      return try await respond(&exchange, error)
    }
    let bytes = Int(location.size)
    context.downloads.enter(bytes)
    defer { context.downloads.leave(bytes) }
    let needle: Needle?
    do {
      needle = bytes <= MemoryBudget.smallMessageBytes ? try volume.readCached(location) : nil
    } catch {
      return try await respond(&exchange, error)
    }
    guard let needle else { return try await read(&exchange, request, address, volume, location) }
    if request.isPlain, needle.isPlain, !address.namesFile, needle.cookie == address.cookie,
      exchange.request.method == .get
    {
      needle.describe(in: &exchange.fields)
      return try await exchange.respond(200, body: needle.data)
    }
    try await respond(&exchange, request, address, needle, .bytes(needle.data))
  }

  /// Reads a needle that is not small, or not in the page cache.
  @inline(never)
  private func read(
    _ exchange: inout Exchange, _ request: ReadRequest, _ address: NeedleAddress, _ volume: NeedleVolume,
    _ location: NeedleLocation
  ) async throws(HTTPError) {
    let file: NeedleBody?
    do {
      file = request.mayTransformImage ? nil : try await openBody(location, in: volume)
    } catch {
      return try await respond(&exchange, error)
    }
    let bytes = file == nil ? Int(location.size) : location.isRemote ? Self.remotePieceBytes : 0
    guard await reserveMemory(bytes, on: exchange.loop) else { return try await refuseForMemory(&exchange) }
    defer { releaseMemory(bytes) }
    if let file { return try await respond(&exchange, request, address, file.needle, .file(file)) }
    let needle: Needle
    do {
      needle = try await volume.read(at: location)
    } catch {
      return try await respond(&exchange, error)
    }
    try await respond(&exchange, request, address, needle, .bytes(needle.data))
  }

  /// Opens a needle to be sent from its file; nil when it is to be read into memory.
  private func openBody(
    _ location: NeedleLocation, in volume: NeedleVolume
  ) async throws(NeedleError) -> NeedleBody? {
    let isRemote = location.isRemote
    let isLong = location.size > (isRemote ? Self.remoteRecordBytesMaximum : Self.wholeRecordBytesMaximum)
    let savesMemory = !isRemote && location.size > MemoryBudget.smallMessageBytes
    guard isLong || (savesMemory && context.needleMemory.isExceeded) else { return nil }
    let body = try await volume.openBody(location, isChecked: !isRemote)
    return body.needle.flags.isDisjoint(with: [.isCompressed, .isChunkManifest]) ? body : nil
  }

  /// Reads a needle from shards. Its checksum is always verified.
  @inline(never)
  func readShards(
    _ exchange: inout Exchange, _ request: ReadRequest, _ address: NeedleAddress, _ volume: ErasureVolume
  ) async throws(HTTPError) {
    let entry: IndexEntry
    do {
      entry = try await volume.find(address.needle)
    } catch {
      return try await respond(&exchange, NeedleError(error))
    }
    context.downloads.enter(Int(entry.size))
    defer { context.downloads.leave(Int(entry.size)) }
    guard await reserveMemory(Int(entry.size), on: exchange.loop) else {
      return try await refuseForMemory(&exchange)
    }
    defer { releaseMemory(Int(entry.size)) }
    let needle: Needle
    do {
      needle = try await server.read(entry, of: volume)
    } catch {
      return try await respond(&exchange, NeedleError(error))
    }
    try await respond(&exchange, request, address, needle, .bytes(needle.data))
  }

  /// Responds to a failed read.
  @inline(never)
  func respond(_ exchange: inout Exchange, _ error: NeedleError) async throws(HTTPError) {
    let metrics = context.metrics
    switch error {
    case .notFound, .alreadyDeleted, .expired:
      metrics.count(.notFound)
      if case .notFound = error { metrics.countUnknownNeedle() }
      return try await exchange.respond(HTTPResponse(404))
    case .checksum: metrics.count(.checksum)
    case .sizeMismatch: metrics.count(.sizeMismatch)
    case .malformed: metrics.count(.outOfRange)
    default: metrics.count(.readFailed)
    }
    server.logger.error(
      "reading needle failed", ["path": .string(exchange.request.path), "cause": .error(error)])
    try await exchange.respond(HTTPResponse(500))
  }

  // MARK: Tokens

  /// Returns whether the request has a valid token for the needle that its path names.
  func hasToken(_ exchange: borrowing Exchange, _ query: RequestQuery, _ key: JWTSigningKey) -> Bool {
    let request = exchange.request
    return AccessToken.allows(
      request, query, key, volume: request.pathText { $0.volume } ?? "",
      needle: request.pathText { $0.needle } ?? "",
      now: exchange.loop.time.wall.seconds)
  }

  // MARK: Overload

  /// Waits until a needle of this length may be read into memory.
  ///
  /// - Returns: false after the timeout.
  private func reserveMemory(_ bytes: Int, on loop: EventLoop) async -> Bool {
    if bytes <= MemoryBudget.smallMessageBytes { return true }
    return await context.needleMemory.enter(bytes, waitingOn: loop)
  }

  private func releaseMemory(_ bytes: Int) {
    if bytes > MemoryBudget.smallMessageBytes { context.needleMemory.leave(bytes) }
  }

  @inline(never)
  func refuseForMemory(_ exchange: inout Exchange) async throws(HTTPError) {
    context.metrics.count(.downloadLimit)
    try await respondWithError(&exchange, 429, "other downloads hold too much memory: try again later")
  }

  /// Waits until fewer bytes are in flight, or forwards the request to a replica.
  ///
  /// - Returns: true when the request has its response.
  @inline(never)
  private func redirectIfOverloaded(
    _ exchange: inout Exchange, _ request: ReadRequest
  ) async throws(HTTPError) -> Bool {
    context.metrics.count(.downloadLimit)
    if request.query["proxied"] != "true" {
      let volume: VolumeID
      do {
        volume = try exchange.request.withDecodedPath { path throws(RequestError) in
          try NeedleName.volume(UnsafeRawBufferPointer(rebasing: path[NeedlePath(path).volume]))
        }
      } catch {
        try await exchange.respond(HTTPResponse(400))
        return true
      }
      if let placement = server.store.volume(volume)?.placement, placement.copyCount > 1 {
        try await forwardToReplica(&exchange, request, volume)
        return true
      }
    }
    if await context.downloads.enter(0, waitingOn: exchange.loop) { return false }
    let excess = context.downloads.excess
    try await respondWithError(
      &exchange, 429,
      "request \(exchange.request.decodedPath) because inflight download data \(excess), and wait timeout")
    return true
  }
}

extension ReadRequest {
  /// True for the usual read of a whole file.
  var isPlain: Bool { conditionalHeaders.isSubset(of: .gzip) && query.parameters.isEmpty }

  /// True when a deleted needle may be returned.
  var wantsDeleted: Bool { !query.parameters.isEmpty && query["readDeleted"] == "true" }

  /// True when the file is to be resized or cropped if it is an image.
  var mayTransformImage: Bool {
    query.parameters.contains { $0.name == "width" || $0.name == "height" || $0.name.hasPrefix("crop_") }
  }
}

extension VolumeHTTPHandler: InlineHTTPHandler {
  /// Responds on the event loop to the most common read: a whole needle in the page cache, unchanged. Static
  /// files are served as well.
  ///
  /// - Returns: false for everything else, which `read` handles.
  public func respondInline(
    to path: UnsafeRawBufferPointer, _ response: inout HTTPResponse, on loop: EventLoop
  ) -> Bool {
    guard path.count > 1, HTTPByte.isDigit(path[1]) else {
      guard let file = StaticFiles.response(to: path) else { return false }
      response = file
      return true
    }
    // Only `/3,01637037d6`: paths with escapes, names, extensions or errors are left to `read`.
    guard let comma = path.firstIndex(of: UInt8(ascii: ",")), comma <= 10,
      path[1..<comma].allSatisfy(HTTPByte.isDigit),
      let (id, cookie) = NeedleName.plainNeedle(UnsafeRawBufferPointer(rebasing: path[(comma + 1)...])),
      !context.downloads.isExceeded, server.readKey == nil
    else { return false }
    let start = loop.now
    let number = path[1..<comma].reduce(0) { $0 &* 10 &+ UInt32($1 &- 0x30) }
    guard let volume = server.store.volume(VolumeID(rawValue: number)) else { return false }
    do {
      guard let needle = try volume.readCached(try volume.locate(id)), needle.isPlain, needle.cookie == cookie
      else {
        return false
      }
      context.addServerFields(to: &response.fields, at: loop.time.wall)
      needle.describe(in: &response.fields)
      response.body = .bytes(needle.data)
    } catch {
      // `read` finds the error again and reports it.
      return false
    }
    context.metrics.countResponse(
      .get, isKnown: true, 200, in: loop.time.monotonic.nanoseconds - start.nanoseconds)
    return true
  }
}

import Core
import HTTP
import HTTPServer
import Images
import JSON
import Needles
import Runtime

extension VolumeHTTPHandler {
  /// Handles POST and PUT.
  func upload(_ exchange: inout Exchange) async throws(HTTPError) {
    var query = RequestQuery(of: exchange.request)
    let isReplica = query["type"] == "replicate"
    // A body of unknown length counts as 0 bytes.
    let bytes = if case .exactly(let count) = exchange.bodyLength { count } else { 0 }
    if isReplica {
      context.uploads.enter(bytes)
    } else if !(await context.uploads.enter(bytes, waitingOn: exchange.loop)) {
      context.metrics.count(.uploadLimit)
      return try await respondWithError(
        &exchange, 429, "reject because inflight upload data \(context.uploads.excess), and wait timeout")
    }
    defer { context.uploads.leave(bytes) }
    let access = server.access
    guard access.whiteList.admits(exchange.peer?.ip) else {
      return try await exchange.respond(HTTPResponse(401))
    }
    let (uploaded, volume): (UploadedNeedle, VolumeID)
    let reader = UploadReader(
      bytesMaximum: server.configuration.uploadBytesMaximum,
      memory: MemoryBudget.Reservation(context.uploadMemory, user: nil))
    defer { reader.memory.resize(to: 0) }
    do {
      (uploaded, volume) = try await receive(&exchange, &query, reader, access.writeKey, isReplica: isReplica)
    } catch {
      switch error {
      case .refused(let error): return try await respondWithError(&exchange, 400, error.explanation)
      case .unauthorized: return try await respondWithError(&exchange, 401, "wrong jwt")
      case .outOfMemory:
        context.metrics.count(.uploadLimit)
        return try await respondWithError(
          &exchange, 429, "other uploads hold too much memory: try again later")
      case .request(let error): throw error
      }
    }
    let result: NeedleWrite
    do {
      result = try await store(uploaded, in: volume, exchange.request, query, isReplica: isReplica)
    } catch {
      return try await respondWithError(&exchange, 500, error.explanation)
    }
    exchange.fields.append("ETag") { uploaded.needle.appendETag(to: &$0) }
    exchange.fields.append("Content-MD5", uploaded.digest)
    if case .unchanged = result { return try await exchange.respond(HTTPResponse(204)) }
    try await respond(&exchange, 201, json: uploaded.receipt(isPretty: !query["pretty"].isEmpty))
  }

  /// Reads and validates an upload. The order of the checks is SeaweedFS's, and decides which error a client
  /// gets.
  private func receive(
    _ exchange: inout Exchange, _ query: inout RequestQuery, _ reader: UploadReader, _ key: JWTSigningKey?,
    isReplica: Bool
  ) async throws(UploadError) -> (UploadedNeedle, VolumeID) {
    let type = try Self.type(of: exchange.request)
    if type.isQuery { try await Self.readParameters(&exchange, into: &query) }
    if let error = query.error { throw .refused(error) }
    let volume = try Self.volume(of: exchange.request)
    if let key, !hasToken(exchange, query, key) { throw .unauthorized }
    // Reading the parameters has consumed the body: the file is empty.
    let file = try await reader.read(&exchange, type)
    let (id, cookie) = try Self.needle(of: exchange.request)
    let options = options(of: exchange, query, file, isReplica: isReplica)
    return (try await context.makeNeedle(file, options, id, cookie), volume)
  }

  // MARK: Parsing

  /// The maximum length of a body of URL-encoded parameters.
  private static let parameterBytesMaximum = 10 << 20

  private static func type(of request: HTTPRequestHead) throws(UploadError) -> MediaTypeField {
    do {
      return try MediaTypeField(of: request.fields)
    } catch {
      throw .refused(error)
    }
  }

  /// Adds the parameters in the body to the query.
  private static func readParameters(
    _ exchange: inout Exchange, into query: inout RequestQuery
  ) async throws(UploadError) {
    do {
      let body = try await exchange.collect(limit: parameterBytesMaximum)
      body.withReadableBytes { query.prepend($0) }
    } catch {
      throw .request(error)
    }
  }

  private static func volume(of request: HTTPRequestHead) throws(UploadError) -> VolumeID {
    do {
      return try request.withDecodedPath { path throws(RequestError) in
        try NeedleName.volume(UnsafeRawBufferPointer(rebasing: path[NeedlePath(path).volume]))
      }
    } catch {
      throw .refused(error)
    }
  }

  private static func needle(of request: HTTPRequestHead) throws(UploadError) -> (NeedleID, NeedleCookie) {
    do throws(RequestError) {
      return try request.withDecodedPath { path throws(RequestError) in
        guard path.lastIndex(of: UInt8(ascii: "/")) == 0 else {
          throw RequestError("the path of an upload must be a file ID, such as /3,01637037d6")
        }
        return try NeedleName.needle(UnsafeRawBufferPointer(rebasing: path[NeedlePath(path).needle]))
      }
    } catch {
      throw .refused(error)
    }
  }

  private func options(
    of exchange: borrowing Exchange, _ query: RequestQuery, _ file: UploadedFile, isReplica: Bool
  ) -> UploadOptions {
    /// Form fields replace missing query parameters.
    func parameter(_ name: String) -> String {
      let value = query[name]
      return value.isEmpty ? file.formFields.first { $0.name == name }?.value ?? "" : value
    }
    let now = UInt64(max(0, exchange.loop.time.wall.seconds))
    let timestamp = UInt64(parameter("ts")) ?? 0
    var options = UploadOptions(lastModified: timestamp == 0 ? now : timestamp)
    let ttl = parameter("ttl")
    if !ttl.isEmpty { options.ttl = TimeToLive(parsing: ttl) }
    options.isChunkManifest = query.isTrue("cm")
    options.isReplica = isReplica
    options.fixesOrientation = server.configuration.fixesOrientation && !isReplica
    options.expandedBytesMaximum = min(options.expandedBytesMaximum, server.configuration.uploadBytesMaximum)
    options.pairs = NeedleHeaders.encode(exchange.request.fields)
    return options
  }

  // MARK: Storing

  /// Writes the needle here, and then on the replicas.
  private func store(
    _ uploaded: UploadedNeedle, in id: VolumeID, _ request: HTTPRequestHead, _ query: RequestQuery,
    isReplica: Bool
  ) async throws(RequestError) -> NeedleWrite {
    guard let volume = server.store.volume(id) else {
      throw RequestError("volume \(id) not found on \(server.identity.address)")
    }
    let replicas = isReplica ? [] : try await context.replicas(of: volume, for: .write)
    let result: NeedleWrite
    do {
      result = try await volume.write(uploaded.needle, isDurable: query.isDurable)
    } catch {
      context.metrics.count(.writeFailed)
      throw RequestError("failed to write to local disk: \(error)")
    }
    if !replicas.isEmpty {
      let token = AccessToken.text(of: request.fields, query)
      try await context.send(
        ReplicaWrite(uploaded, request, token, isDurable: query.isDurable), of: id, to: replicas)
    }
    return result
  }
}

extension VolumeHTTPContext {
  /// Creates the needle, on the pool if the file is large.
  fileprivate func makeNeedle(
    _ file: UploadedFile, _ options: UploadOptions, _ id: NeedleID, _ cookie: NeedleCookie
  ) async throws(UploadError) -> UploadedNeedle {
    let make = { @Sendable (_: ByteBuffer) -> Result<UploadedNeedle, RequestError>? in
      Result { () throws(RequestError) in try UploadedNeedle(file, options, id: id, cookie: cookie) }
    }
    let result: Result<UploadedNeedle, RequestError>?
    if options.fixesOrientation, file.data.withReadableBytes(ImageOrientation.init(ofJPEG:)) != .upright {
      result = await withImagePermit { await onPool { make(file.data) } }
    } else {
      result = await work(on: file.data, make)
    }
    switch result {
    case .success(let needle): return needle
    case .failure(let error): throw .refused(error)
    case nil: throw .request(.unavailable("the server stops"))
    }
  }
}

extension UploadedNeedle {
  /// The JSON body of the response.
  fileprivate func receipt(isPretty: Bool) -> ByteBuffer {
    ResponseJSON.document(isPretty: isPretty) { writer in
      writer.beginObject()
      if !name.isEmpty {
        writer.key("name")
        writer.string(name)
      }
      if byteCount > 0 {
        writer.key("size")
        writer.integer(byteCount)
      }
      writer.key("eTag")
      writer.string(needle.eTag)
      if !mime.isEmpty {
        writer.key("mime")
        writer.string(mime)
      }
      if !digest.isEmpty {
        writer.key("contentMd5")
        writer.string(digest)
      }
      writer.endObject()
    }
  }
}

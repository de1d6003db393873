import Core
import HTTP
import HTTPClient
import HTTPServer
import Needles
import Observability

extension VolumeHTTPHandler {
  /// Responds to a read of a volume that is not on this server, as `readMode` demands.
  func readRemote(
    _ exchange: inout Exchange, _ request: ReadRequest, _ volume: VolumeID
  ) async throws(HTTPError) {
    // A request that another server has forwarded is not forwarded again: it might go in circles.
    if server.configuration.readMode == .local || request.query["proxied"] == "true" {
      context.metrics.count(.notFound)
      return try await exchange.respond(HTTPResponse(404))
    }
    try await forwardToReplica(&exchange, request, volume)
  }

  /// Proxies or redirects a read to another server with the volume.
  func forwardToReplica(
    _ exchange: inout Exchange, _ request: ReadRequest, _ volume: VolumeID
  ) async throws(HTTPError) {
    guard let other = await otherServer(with: volume) else {
      context.metrics.count(.lookupFailed)
      return try await exchange.respond(HTTPResponse(404))
    }
    if server.configuration.readMode == .proxy { return try await proxy(&exchange, volume, to: other) }
    context.metrics.count(.redirected)
    let address = exchange.request.withDecodedPath { path -> String in
      let parts = NeedlePath(path)
      func text(_ part: Range<Int>) -> String {
        PercentEncoding.encode(String(decoding: path[part], as: UTF8.self))
      }
      return "\(text(parts.volume)),\(text(parts.needle))"
    }
    let collection = request.query["collection"]
    let named = collection.isEmpty ? "" : "collection=\(PercentEncoding.encode(collection))&"
    try await redirect(
      &exchange, 301, to: "\(context.scheme)://\(other)/\(address)?\(named)proxied=true", "Moved Permanently")
  }

  private func otherServer(with volume: VolumeID, excluding tried: String? = nil) async -> String? {
    do {
      let addresses = try await server.master.locations(of: volume.rawValue)
      return addresses.shuffled().map(\.url).first { $0 != server.identity.address && $0 != tried }
    } catch {
      server.logger.debug(
        "looking up volume failed", ["volume": .describing(volume), "cause": .error(error)])
      return nil
    }
  }

  /// The minimum age of a cached location before a 404 invalidates it. Requests for needles that never
  /// existed must not each cause a lookup.
  private static let locationAgeMinimum = Duration.seconds(10)

  /// Forwards the request to another server, and its response to the client.
  private func proxy(
    _ exchange: inout Exchange, _ volume: VolumeID, to other: String
  ) async throws(HTTPError) {
    context.metrics.count(.proxied)
    let head = exchange.request
    var response = await fetch(head, from: other)
    // The volume may have moved since the lookup.
    if response == nil || response?.status == 404,
      server.master.invalidateLocations(
        of: volume.rawValue, olderThan: response == nil ? .zero : Self.locationAgeMinimum),
      let next = await otherServer(with: volume, excluding: other)
    {
      await response?.cancel()
      response = await fetch(head, from: next)
    }
    guard let response else { return try await exchange.respond(HTTPResponse(500)) }
    exchange.fields.removeAll()
    exchange.fields.append("Server") { $0.append(context.serverName) }
    response.fields.forEach { name, value in
      if !HTTPByte.equalIgnoringCase(name, "server"), !HTTPByte.equalIgnoringCase(name, "x-request-id") {
        exchange.fields.append(name: name, value: value)
      }
    }
    // The response to HEAD has the length only in this field.
    let length = response.fields["content-length"].flatMap { Int($0) } ?? response.contentLength
    try await exchange.start(
      HTTPResponseHead(response.status), length: length.map { .exactly($0) } ?? .unknown)
    while head.method != .head, let piece = try await Self.nextPiece(of: response) {
      try await exchange.write(piece)
    }
    try await exchange.finish()
  }

  /// Forwards a request to another server; nil when that fails.
  private func fetch(_ head: HTTPRequestHead, from other: String) async -> HTTPClientResponse? {
    let query = head.query.map { $0.isEmpty ? "" : "\($0)&" } ?? ""
    do {
      return try await context.client.execute(
        try HTTPClientRequest(
          head.method, "\(context.scheme)://\(other)\(head.path)?\(query)proxied=true", fields: head.fields))
    } catch {
      context.metrics.count(.proxyFailed)
      server.logger.warning(
        "forwarding read failed", ["server": .string(other), "cause": .error(error)])
      return nil
    }
  }

  private static func nextPiece(of response: HTTPClientResponse) async throws(HTTPError) -> ByteBuffer? {
    do {
      return try await response.nextChunk()
    } catch {
      // A partial response must not look complete: the connection is closed.
      throw .internalFailure(error)
    }
  }
}

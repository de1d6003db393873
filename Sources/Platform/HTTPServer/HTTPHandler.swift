public import HTTP
public import Runtime

/// Responds to requests. It runs on the event loop of the connection and must not block.
public protocol HTTPHandler: Sendable {
  /// Responds to one request, with `respond` or with `start`, `write` and `finish`.
  ///
  /// A response that has begun is completed when this returns. An error thrown before the response begins
  /// becomes the response. One thrown later aborts the connection, so that the client does not take an
  /// incomplete response for a complete one.
  func respond(to exchange: inout Exchange) async throws(HTTPError)
}

/// A handler that can respond to plain GETs on the event loop, without a task.
public protocol InlineHTTPHandler: HTTPHandler {
  /// Responds to a plain GET without suspending or blocking. Returns false to leave the request to
  /// `respond(to:)`.
  ///
  /// The response must be the same as that of `respond(to:)` and depend only on the path. A plain GET has no
  /// query and no fields but `Host`, `User-Agent`, `Accept`, `Accept-Encoding`, `Accept-Language` and
  /// `Connection: keep-alive`.
  ///
  /// - Parameters:
  ///   - path: the escaped path, valid only during the call.
  ///   - response: an empty 200 response to fill in.
  func respondInline(to path: UnsafeRawBufferPointer, _ response: inout HTTPResponse, on loop: EventLoop)
    -> Bool
}

extension HTTPRequestHead {
  /// Fields of a plain GET, in addition to `Connection: keep-alive`.
  private static let plainFields: [StaticString] = [
    "host", "user-agent", "accept", "accept-encoding", "accept-language",
  ]

  /// True when the response can depend only on the path.
  var isPlainGet: Bool {
    guard method == .get, queryExtent == nil, pathExtent == targetExtent else { return false }
    var isPlain = true
    fields.forEach { name, value in
      if Self.plainFields.contains(where: { HTTPByte.equalIgnoringCase(name, $0) }) { return }
      if HTTPByte.equalIgnoringCase(name, "connection"), HTTPByte.equalIgnoringCase(value, "keep-alive") {
        return
      }
      isPlain = false
    }
    return isPlain
  }
}

import Core

/// The head of a request in any version of HTTP. The target and the fields share one buffer.
public struct HTTPRequestHead: Sendable {
  public var method: HTTPMethod
  public var version: HTTPVersion
  public var scheme: HTTPScheme
  public var fields: HTTPFields
  /// The whole target as sent.
  package var targetExtent: HTTPHeadRange
  /// The path, still escaped; `*` for `OPTIONS *`, empty for CONNECT.
  package var pathExtent: HTTPHeadRange
  /// The part after the question mark.
  package var queryExtent: HTTPHeadRange?
  /// Host and port, from the target or the Host field.
  package var authorityExtent: HTTPHeadRange?

  package init() {
    method = .get
    version = .http11
    scheme = .http
    fields = HTTPFields()
    targetExtent = .none
    pathExtent = .none
  }

  /// Creates a request to send.
  ///
  /// - Parameters:
  ///   - target: the escaped path and query: `/search?q=a%20b`.
  ///   - authority: the host, and the port unless it is the scheme's default.
  ///   - fields: header fields without Host.
  public init(
    _ method: HTTPMethod, _ target: String, authority: String, scheme: HTTPScheme = .http,
    fields: HTTPFields = HTTPFields()
  ) {
    precondition(!target.isEmpty && target.utf8.allSatisfy(HTTPByte.isTarget), "the target must be escaped")
    self.init()
    self.method = method
    self.scheme = scheme
    self.fields.adopt(ByteBuffer(target))
    targetExtent = HTTPHeadRange(0, self.fields.bytes.count)
    splitTarget()
    let start = self.fields.bytes.count
    self.fields.bytes.append(authority)
    authorityExtent = HTTPHeadRange(start, self.fields.bytes.count)
    self.fields.append(fields)
  }

  /// Splits an origin-form target into path and query.
  package mutating func splitTarget() {
    let extent = targetExtent
    let mark = fields.bytes.withReadableBytes { extent.of($0).firstIndex(of: UInt8(ascii: "?")) }
    let start = Int(extent.start)
    let end = Int(extent.start) + Int(extent.count)
    pathExtent = HTTPHeadRange(start, mark.map { start + $0 } ?? end)
    queryExtent = mark.map { HTTPHeadRange(start + $0 + 1, end) }
  }

  // MARK: The target

  public var target: String { text(targetExtent) }

  /// The path, still escaped; `*` for `OPTIONS *`, empty for CONNECT.
  public var path: String { text(pathExtent) }

  /// The part after the question mark, still escaped.
  public var query: String? { queryExtent.map(text) }

  /// Host and optional port; nil when the client sent none, which HTTP/1.0 allows.
  public var authority: String? { authorityExtent.map(text) }

  /// Calls `body` with the escaped path. The pointer is valid only during the call.
  public func withPath<Result, Failure: Error>(
    _ body: (UnsafeRawBufferPointer) throws(Failure) -> Result
  ) throws(Failure) -> Result {
    try fields.bytes.withReadableBytes { all throws(Failure) in try body(pathExtent.of(all)) }
  }

  /// Calls `body` with the escaped query; returns nil without one. The pointer is valid only during the call.
  public func withQuery<Result>(_ body: (UnsafeRawBufferPointer) -> Result) -> Result? {
    queryExtent.map { extent in fields.bytes.withReadableBytes { body(extent.of($0)) } }
  }

  /// The decoded segments of the path: `["a b", "c"]` for `/a%20b/c`, and `[""]` for `/`.
  ///
  /// - Throws: 400 for an invalid escape, invalid UTF-8, NUL, and the segments `.` and `..`, which would be
  ///   path traversal.
  public func pathSegments() throws(HTTPError) -> [String] {
    try withPath { path throws(HTTPError) in
      var segments: [String] = []
      let rest = path.first == UInt8(ascii: "/") ? path.dropFirst() : path[...]
      for part in rest.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false) {
        let bytes = UnsafeRawBufferPointer(rebasing: part)
        guard let text = PercentEncoding.decode(bytes), !text.utf8.contains(0) else {
          throw .badRequest(
            code: "malformed_path", "the path has an invalid escape or too many combining marks")
        }
        if text == "." || text == ".." {
          throw .badRequest(code: "malformed_path", "the path has a dot segment")
        }
        segments.append(text)
      }
      return segments
    }
  }

  public func queryParameters(limit: Int = HTTPQuery.parametersMaximum) throws(HTTPError) -> HTTPQuery {
    guard let extent = queryExtent else { return HTTPQuery() }
    return try fields.bytes.withReadableBytes { all throws(HTTPError) in
      try HTTPQuery(extent.of(all), limit: limit)
    }
  }

  private func text(_ extent: HTTPHeadRange) -> String {
    fields.bytes.withReadableBytes { HTTPFields.text(extent.of($0)) }
  }
}

extension HTTPRequestHead: CustomStringConvertible {
  public var description: String { "\(method) \(target)" }
}

/// The head of a response.
public struct HTTPResponseHead: Sendable {
  public var status: HTTPStatus
  /// Header fields without those that frame the message (Content-Length, Transfer-Encoding, Connection),
  /// which the server writes.
  public var fields: HTTPFields

  public init(_ status: HTTPStatus = 200, fields: HTTPFields = HTTPFields()) {
    self.status = status
    self.fields = fields
  }
}

public enum HTTPVersion: String, Hashable, Sendable, CaseIterable {
  case http10 = "HTTP/1.0"
  case http11 = "HTTP/1.1"
  case http2 = "HTTP/2"
}

public enum HTTPScheme: String, Hashable, Sendable {
  case http
  case https
}

/// The length of a message body, as far as it is known before the body is transferred.
public enum HTTPBodyLength: Hashable, Sendable {
  case none
  case exactly(Int)
  /// Delimited by the transfer coding or the end of the stream.
  case unknown
}

/// The `host[:port]` of a request target or Host field (RFC 3986 section 3.2).
package enum HTTPAuthority {
  /// Accepts a host name or address with an optional port, without user information. Empty text is invalid.
  package static func isValid(_ bytes: UnsafeRawBufferPointer, needsPort: Bool) -> Bool {
    var index = 0
    if bytes.first == UInt8(ascii: "[") {
      guard let close = bytes.firstIndex(of: UInt8(ascii: "]")), close > 2 else { return false }
      for byte in bytes[1..<close] {
        guard HTTPByte.hexValue(byte) != nil || byte == UInt8(ascii: ":") || byte == UInt8(ascii: ".") else {
          return false
        }
      }
      index = close + 1
    } else {
      while index < bytes.count, bytes[index] != UInt8(ascii: ":") {
        guard HTTPByte.isHostName(bytes[index]) else { return false }
        if bytes[index] == UInt8(ascii: "%") {
          guard index + 2 < bytes.count, HTTPByte.hexValue(bytes[index + 1]) != nil,
            HTTPByte.hexValue(bytes[index + 2]) != nil
          else { return false }
        }
        index += 1
      }
      if index == 0 { return false }
    }
    if index == bytes.count { return !needsPort }
    guard bytes[index] == UInt8(ascii: ":") else { return false }
    let digits = bytes[(index + 1)...]
    guard digits.count <= 5, digits.allSatisfy(HTTPByte.isDigit) else { return false }
    if digits.isEmpty { return !needsPort }
    return digits.reduce(0) { $0 * 10 + Int($1 - UInt8(ascii: "0")) } <= 65535
  }
}

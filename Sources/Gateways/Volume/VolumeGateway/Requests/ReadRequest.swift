import Core
import HTTP
import Needles

/// The header fields and query parameters that affect a read, found in one pass over the fields.
///
/// Strings are created only when they are needed: most reads have neither a query nor such a field.
struct ReadRequest {
  /// The fields that change the response.
  struct ConditionalHeaders: OptionSet {
    let rawValue: UInt8
    static let range = ConditionalHeaders(rawValue: 1)
    static let ifModifiedSince = ConditionalHeaders(rawValue: 2)
    static let ifNoneMatch = ConditionalHeaders(rawValue: 4)
    /// The client accepts gzip.
    static let gzip = ConditionalHeaders(rawValue: 8)
  }

  private(set) var conditionalHeaders: ConditionalHeaders = []
  let query: RequestQuery

  init(_ request: HTTPRequestHead) {
    query = RequestQuery(of: request)
    var conditionalHeaders: ConditionalHeaders = []
    request.fields.forEach { name, value in
      switch name.count {
      case 5 where HTTPByte.equalIgnoringCase(name, "range"):
        if !value.isEmpty { conditionalHeaders.insert(.range) }
      case 13 where HTTPByte.equalIgnoringCase(name, "if-none-match"): conditionalHeaders.insert(.ifNoneMatch)
      case 15 where HTTPByte.equalIgnoringCase(name, "accept-encoding"):
        if Self.mentionsGzip(value) { conditionalHeaders.insert(.gzip) }
      case 17 where HTTPByte.equalIgnoringCase(name, "if-modified-since"):
        conditionalHeaders.insert(.ifModifiedSince)
      default: break
      }
    }
    self.conditionalHeaders = conditionalHeaders
  }

  /// Returns whether the client's cached copy is current, by If-Modified-Since or else by If-None-Match.
  func isCurrent(_ needle: Needle, _ fields: HTTPFields) -> Bool {
    if conditionalHeaders.contains(.ifModifiedSince), needle.lastModified != 0,
      let text = fields["if-modified-since"],
      // Only an IMF-fixdate counts, which is recognized by its length.
      text.utf8.count == HTTPDate.bytes, let date = HTTPDate.parse(text, now: 0),
      date >= Int64(clamping: needle.lastModified)
    {
      return true
    }
    return conditionalHeaders.contains(.ifNoneMatch) && fields["if-none-match"] == "\"\(needle.eTag)\""
  }

  private static func mentionsGzip(_ value: UnsafeRawBufferPointer) -> Bool {
    value.indices.contains { value[$0] == UInt8(ascii: "g") && value[$0...].starts(with: "gzip".utf8) }
  }
}

extension RequestQuery {
  init(of request: HTTPRequestHead) {
    self = request.withQuery { RequestQuery($0) } ?? RequestQuery()
  }
}

/// The needle that a request's path names.
struct NeedleAddress {
  var volume: VolumeID
  var needle: NeedleID
  var cookie: NeedleCookie
  /// True when the path also has a file name.
  var namesFile: Bool
}

extension HTTPRequestHead {
  /// Calls `body` with the percent-decoded path.
  func withDecodedPath<Result, Failure: Error>(
    _ body: (UnsafeRawBufferPointer) throws(Failure) -> Result
  ) throws(Failure) -> Result {
    try withPath { path throws(Failure) in
      guard path.contains(UInt8(ascii: "%")) else { return try body(path) }
      var decoded = ByteBuffer(capacity: path.count)
      var index = 0
      while index < path.count {
        if path[index] == UInt8(ascii: "%"), index + 2 < path.count {
          // `Route` refuses malformed escapes.
          decoded.append(
            (HTTPByte.hexValue(path[index + 1]) ?? 0) << 4 | (HTTPByte.hexValue(path[index + 2]) ?? 0))
          index += 3
        } else {
          decoded.append(path[index])
          index += 1
        }
      }
      return try decoded.withReadableBytes(body)
    }
  }

  /// A part of the decoded path.
  func pathText(_ part: (NeedlePath) -> Range<Int>?) -> String? {
    withDecodedPath { path in
      part(NeedlePath(path)).map { HTTPFields.text(UnsafeRawBufferPointer(rebasing: path[$0])) }
    }
  }

  var decodedPath: String { withDecodedPath(HTTPFields.text) }

  func needleAddress() throws(RequestError) -> NeedleAddress {
    try withDecodedPath { path throws(RequestError) in
      let parts = NeedlePath(path)
      let volume = try NeedleName.volume(UnsafeRawBufferPointer(rebasing: path[parts.volume]))
      let (needle, cookie) = try NeedleName.needle(UnsafeRawBufferPointer(rebasing: path[parts.needle]))
      return NeedleAddress(volume: volume, needle: needle, cookie: cookie, namesFile: parts.fileName != nil)
    }
  }
}

public import Core

/// An incremental, strict parser for request heads (RFC 9112).
///
/// Constructs that have been used for request smuggling are errors: bare line feeds, folded lines, spaces
/// before colons, and repeated or conflicting lengths. Each line is checked once, when it arrives, so that
/// invalid input is rejected at its first line.
public struct HTTP1RequestParser: Sendable {
  private let limits: HTTP1Limits
  private var scanner = LineScanner()
  private var framing = FramingFields()
  /// The offset of the header fields; 0 until the request line is parsed.
  private var fieldsStart = 0
  private var emptyLines = 0
  /// The last valid Host. It rarely changes on a connection.
  private var knownHost = ByteBuffer()
  /// The head that `next(from:)` fills.
  private var pending = HTTPRequestHead()

  public init(limits: HTTP1Limits = HTTP1Limits()) { self.limits = limits }

  /// Consumes one head from `input`; nil when more bytes are needed. After an error the parser must not be
  /// used again.
  public mutating func next(
    from input: inout ByteBuffer
  ) throws(HTTP1Error) -> (head: HTTPRequestHead, framing: HTTP1Framing)? {
    var head = HTTPRequestHead()
    swap(&head, &pending)
    guard let framing = try next(from: &input, into: &head) else {
      swap(&head, &pending)
      return nil
    }
    return (head, framing)
  }

  /// Consumes one head from `input` into `head`, whose memory is reused. Returns nil when more bytes are
  /// needed; then the next call must pass the same `head`.
  package mutating func next(
    from input: inout ByteBuffer, into head: inout HTTPRequestHead
  ) throws(HTTP1Error) -> HTTP1Framing? {
    if fieldsStart == 0 { try skipEmptyLines(&input) }
    let length = try input.withReadableBytes { bytes throws(HTTP1Error) in
      try parse(bytes, into: &head)
    }
    guard let length else { return nil }
    head.fields.adopt(input.split(length))
    let result = try HTTP1Framing(framing, head.version, limits)
    scanner = LineScanner()
    framing = FramingFields()
    fieldsStart = 0
    emptyLines = 0
    return result
  }

  /// Servers should ignore an empty line before a request line (RFC 9112 section 2.2).
  private mutating func skipEmptyLines(_ input: inout ByteBuffer) throws(HTTP1Error) {
    while input.count >= 2, input[0] == HTTPByte.carriageReturn {
      guard input[1] == HTTPByte.lineFeed else { throw .malformed("a carriage return stands alone") }
      emptyLines += 1
      if emptyLines > HTTP1Limits.leadingEmptyLinesMaximum {
        throw .malformed("there are too many empty lines before the request")
      }
      input.consume(2)
      scanner = LineScanner()
    }
    // Another protocol may never send a line feed: reject a byte that cannot begin a method at once.
    if let first = input.isEmpty ? nil : input[0], !HTTPByte.isToken(first), first != HTTPByte.carriageReturn
    {
      throw .malformed("the request does not begin with a method")
    }
  }

  /// Parses the lines received so far. Returns the length of the head when it is complete.
  private mutating func parse(
    _ bytes: UnsafeRawBufferPointer, into head: inout HTTPRequestHead
  ) throws(HTTP1Error) -> Int? {
    if fieldsStart == 0 {
      let maximum = limits.lineBytesMaximum
      guard let line = try scanner.next(in: bytes, maximum: maximum, tooLong: .lineTooLong(limit: maximum))
      else { return nil }
      head.fields.removeAll()
      try Self.parseRequestLine(bytes, line, into: &head)
      fieldsStart = scanner.lineStart
    }
    while true {
      let left = limits.fieldBytesMaximum - (scanner.lineStart - fieldsStart)
      guard
        let line = try scanner.next(
          in: bytes, maximum: max(left - 2, 0), tooLong: .fieldsTooLong(limit: limits.fieldBytesMaximum))
      else { return nil }
      if line.isEmpty { break }
      if head.fields.entries.count == limits.fieldsMaximum {
        throw .tooManyFields(limit: limits.fieldsMaximum)
      }
      let entry = try FieldLine.parse(bytes, line)
      try framing.record(bytes, entry)
      head.fields.entries.append(entry)
    }
    if framing.hosts == 1 { try checkHost(bytes, &head) }
    return scanner.lineStart
  }

  private static func parseRequestLine(
    _ bytes: UnsafeRawBufferPointer, _ line: Range<Int>, into head: inout HTTPRequestHead
  ) throws(HTTP1Error) {
    var index = line.lowerBound
    while index < line.upperBound, HTTPByte.isToken(bytes[index]) { index += 1 }
    let method = HTTPMethod(UnsafeRawBufferPointer(rebasing: bytes[line.lowerBound..<index]))
    guard let method, index < line.upperBound, bytes[index] == 0x20 else {
      throw .malformed("the request line does not begin with a method and one space")
    }
    index += 1
    let start = index
    while index < line.upperBound, HTTPByte.isTarget(bytes[index]) { index += 1 }
    guard index > start, index < line.upperBound, bytes[index] == 0x20 else {
      throw .malformed(
        "the request target is empty, has a forbidden character or is not followed by one space")
    }
    let extent = HTTPHeadRange(start, index)
    let version = UnsafeRawBufferPointer(rebasing: bytes[(index + 1)..<line.upperBound])
    head.version = try HTTPVersionParser.parse(version)
    let target = try RequestTarget(bytes, extent, method: method)
    head.method = method
    head.targetExtent = extent
    head.pathExtent = target.path
    head.queryExtent = target.query
    head.authorityExtent = target.authority
  }

  /// An absolute-form target overrides the Host field (RFC 9112 section 3.2.2), which must be valid
  /// nevertheless.
  private mutating func checkHost(
    _ bytes: UnsafeRawBufferPointer, _ head: inout HTTPRequestHead
  ) throws(HTTP1Error) {
    if framing.host.count == 0 { return }
    let host = framing.host.of(bytes)
    let isKnown = knownHost.withReadableBytes {
      $0.count == host.count && $0.elementsEqual(host)
    }
    if !isKnown {
      guard HTTPAuthority.isValid(host, needsPort: false) else { throw .malformed("Host is invalid") }
      knownHost = ByteBuffer(copying: host)
    }
    if head.authorityExtent == nil { head.authorityExtent = framing.host }
  }
}

enum HTTPVersionParser {
  static func parse(_ bytes: UnsafeRawBufferPointer) throws(HTTP1Error) -> HTTPVersion {
    guard bytes.count == 8, HTTPByte.isDigit(bytes[5]), bytes[6] == UInt8(ascii: "."),
      HTTPByte.isDigit(bytes[7]),
      bytes[0] == UInt8(ascii: "H"), bytes[1] == UInt8(ascii: "T"), bytes[2] == UInt8(ascii: "T"),
      bytes[3] == UInt8(ascii: "P"), bytes[4] == UInt8(ascii: "/")
    else { throw .malformed("the first line has no HTTP version") }
    guard bytes[5] == UInt8(ascii: "1") else { throw .unsupportedVersion }
    switch bytes[7] {
    case UInt8(ascii: "1"): return .http11
    case UInt8(ascii: "0"): return .http10
    default: throw .unsupportedVersion
    }
  }
}

/// The components of a request target in any of its four forms (RFC 9112 section 3.2).
struct RequestTarget {
  var path: HTTPHeadRange
  var query: HTTPHeadRange?
  /// nil when the host comes from the Host field.
  var authority: HTTPHeadRange?

  /// Parses the target at `extent`, whose characters have been validated.
  init(
    _ bytes: UnsafeRawBufferPointer, _ extent: HTTPHeadRange, method: HTTPMethod
  ) throws(HTTP1Error) {
    let start = Int(extent.start)
    let end = Int(extent.start) + Int(extent.count)
    path = .none
    if method == .connect {
      guard HTTPAuthority.isValid(extent.of(bytes), needsPort: true) else {
        throw .malformed("the target of CONNECT is not a host and a port")
      }
      authority = extent
    } else if bytes[start] == UInt8(ascii: "/") {
      setPath(bytes, start, end)
    } else if extent.count == 1, bytes[start] == UInt8(ascii: "*") {
      guard method == .options else { throw .malformed("only OPTIONS may have the target *") }
      path = extent
    } else {
      try parseAbsolute(bytes, start, end)
    }
  }

  private mutating func setPath(_ bytes: UnsafeRawBufferPointer, _ start: Int, _ end: Int) {
    let mark = bytes[start..<end].firstIndex(of: UInt8(ascii: "?"))
    path = HTTPHeadRange(start, mark ?? end)
    query = mark.map { HTTPHeadRange($0 + 1, end) }
  }

  private mutating func parseAbsolute(
    _ bytes: UnsafeRawBufferPointer, _ start: Int, _ end: Int
  ) throws(HTTP1Error) {
    guard let host = Self.afterScheme(bytes, start, end) else {
      throw .malformed("the request target is neither a path nor an http URI")
    }
    let hostEnd =
      bytes[host..<end].firstIndex { $0 == UInt8(ascii: "/") || $0 == UInt8(ascii: "?") } ?? end
    let extent = HTTPHeadRange(host, hostEnd)
    guard extent.count > 0, HTTPAuthority.isValid(extent.of(bytes), needsPort: false) else {
      throw .malformed("the host of the request target is not valid")
    }
    authority = extent
    setPath(bytes, hostEnd, end)
  }

  /// The offset after `http://` or `https://`.
  private static func afterScheme(_ bytes: UnsafeRawBufferPointer, _ start: Int, _ end: Int) -> Int? {
    for scheme: StaticString in ["http://", "https://"] {
      let count = scheme.utf8CodeUnitCount
      if end - start > count,
        HTTPByte.equalIgnoringCase(UnsafeRawBufferPointer(rebasing: bytes[start..<start + count]), scheme)
      {
        return start + count
      }
    }
    return nil
  }
}

/// Size limits of an HTTP/1.1 message.
public struct HTTP1Limits: Hashable, Sendable {
  /// The request line or status line, in bytes.
  public var lineBytesMaximum = 8 << 10
  /// All header fields with their line breaks, in bytes.
  public var fieldBytesMaximum = 32 << 10
  public var fieldsMaximum = 100
  /// The body without its transfer coding, in bytes.
  public var bodyBytesMaximum = 1 << 20
  /// A chunk header with its extensions, in bytes.
  public var chunkLineBytesMaximum = 256
  /// The extensions of all chunks of a body, in bytes. They have no legitimate use in practice.
  public var chunkExtensionBytesMaximum = 8 << 10
  /// All trailer fields with their line breaks, in bytes.
  public var trailerBytesMaximum = 8 << 10
  public var trailersMaximum = 32

  /// Empty lines before a request. Old clients send one after a body.
  static let leadingEmptyLinesMaximum = 4

  public init() {}
}

/// A parse error of an HTTP/1.1 message.
public enum HTTP1Error: Error, Hashable, Sendable {
  /// A violation of the protocol, with an explanation.
  case malformed(String)
  /// The request line or status line exceeds the limit.
  case lineTooLong(limit: Int)
  case fieldsTooLong(limit: Int)
  case tooManyFields(limit: Int)
  case bodyTooLarge(limit: Int)
  case unsupportedTransferCoding
  case unsupportedVersion
  case unknownExpectation
  /// The connection ended within a message.
  case truncated

  /// The error response. The connection is always closed, because the start of the next request is unknown.
  public var asHTTPError: HTTPError {
    func error(_ status: HTTPStatus, _ code: String, _ text: String) -> HTTPError {
      HTTPError(status, code: code, text, connection: .close)
    }
    return switch self {
    case .malformed(let rule): error(400, "malformed_request", "malformed request: \(rule)")
    case .lineTooLong(let limit):
      error(414, "target_too_long", "the request line is longer than \(limit) bytes")
    case .fieldsTooLong(let limit):
      error(431, "fields_too_large", "the header fields are longer than \(limit) bytes")
    case .tooManyFields(let limit):
      error(431, "too_many_fields", "there are more than \(limit) header fields")
    case .bodyTooLarge(let limit): .bodyTooLarge(limit: limit)
    case .unsupportedTransferCoding:
      error(501, "unsupported_transfer_coding", "the only supported transfer coding is chunked")
    case .unsupportedVersion:
      error(505, "unsupported_version", "the supported versions are HTTP/1.0 and HTTP/1.1")
    case .unknownExpectation:
      error(417, "unknown_expectation", "the only supported expectation is 100-continue")
    case .truncated: error(400, "truncated_request", "the request is truncated")
    }
  }
}

/// The body length and connection options of a request.
public struct HTTP1Framing: Hashable, Sendable {
  /// `.unknown` means chunked.
  public var body: HTTPBodyLength
  /// The client accepts further requests on the connection.
  public var keepsAlive: Bool
  /// The client waits for 100 (Continue) before it sends the body.
  public var expectsContinue: Bool
  public var offersUpgrade: Bool

  public init() {
    body = .none
    keepsAlive = true
    expectsContinue = false
    offersUpgrade = false
  }

  /// Evaluates the framing fields of a complete request head.
  init(
    _ fields: FramingFields, _ version: HTTPVersion, _ limits: HTTP1Limits
  ) throws(HTTP1Error) {
    if fields.hosts > 1 { throw .malformed("Host is repeated") }
    if version == .http11 && fields.hosts == 0 { throw .malformed("Host is missing") }
    if fields.hasTransferEncoding {
      if version == .http10 { throw .malformed("HTTP/1.0 has no Transfer-Encoding") }
      if fields.contentLength != nil { throw .malformed("both Transfer-Encoding and Content-Length") }
      if fields.hasUnknownCoding { throw .unsupportedTransferCoding }
      body = .unknown
    } else if let length = fields.contentLength, length > 0 {
      body = .exactly(length)
    } else {
      body = .none
    }
    switch body {
    case .exactly(let length) where length > limits.bodyBytesMaximum:
      throw .bodyTooLarge(limit: limits.bodyBytesMaximum)
    // A server that accepts no bodies rejects a chunked one without checking that it is not empty.
    case .unknown where limits.bodyBytesMaximum == 0: throw .bodyTooLarge(limit: 0)
    default: break
    }
    // HTTP/1.0 has no expectations; clients send them by mistake.
    if version == .http11 && fields.expectation == .unknown { throw .unknownExpectation }
    expectsContinue = version == .http11 && fields.expectation == .toContinue && body != .none
    keepsAlive = !fields.closes && (version == .http11 || fields.keepsAlive)
    offersUpgrade = version == .http11 && fields.upgrades && fields.hasUpgrade
  }
}

/// The fields that determine the body length and connection persistence (RFC 9112 sections 6 and 9),
/// collected while a head is parsed.
///
/// Request smuggling depends on two parsers that read these fields differently, so everything ambiguous is an
/// error.
struct FramingFields: Sendable {
  enum Expectation: Sendable {
    case none, toContinue, unknown
  }

  private(set) var contentLength: Int?
  private(set) var hasTransferEncoding = false
  private(set) var isChunked = false
  /// Transfer-Encoding has a coding other than chunked.
  private(set) var hasUnknownCoding = false
  private(set) var hosts = 0
  private(set) var host = HTTPHeadRange.none
  private(set) var closes = false
  private(set) var keepsAlive = false
  private(set) var upgrades = false
  private(set) var hasUpgrade = false
  private(set) var expectation = Expectation.none

  @inline(__always)
  mutating func record(
    _ bytes: UnsafeRawBufferPointer, _ entry: HTTPFields.Entry
  ) throws(HTTP1Error) {
    // The length of the name rules out most fields.
    switch entry.name.count {
    case 4, 6, 7, 10, 14, 17: try recordSized(entry.name.of(bytes), entry, bytes)
    default: break
    }
  }

  private mutating func recordSized(
    _ name: UnsafeRawBufferPointer, _ entry: HTTPFields.Entry, _ bytes: UnsafeRawBufferPointer
  ) throws(HTTP1Error) {
    let value = entry.value.of(bytes)
    switch name.count {
    case 4 where HTTPByte.equalIgnoringCase(name, "host"):
      hosts += 1
      host = entry.value
    case 6 where HTTPByte.equalIgnoringCase(name, "expect"):
      let isKnown = expectation != .unknown && HTTPByte.equalIgnoringCase(value, "100-continue")
      expectation = isKnown ? .toContinue : .unknown
    case 7 where HTTPByte.equalIgnoringCase(name, "upgrade"):
      hasUpgrade = true
    case 10 where HTTPByte.equalIgnoringCase(name, "connection"):
      recordConnection(value)
    case 14 where HTTPByte.equalIgnoringCase(name, "content-length"):
      if contentLength != nil { throw .malformed("Content-Length is repeated") }
      contentLength = try Self.length(value)
    case 17 where HTTPByte.equalIgnoringCase(name, "transfer-encoding"):
      try recordCodings(value)
    default:
      break
    }
  }

  private mutating func recordConnection(_ value: UnsafeRawBufferPointer) {
    Self.forEachMember(value) { option in
      if HTTPByte.equalIgnoringCase(option, "close") { closes = true }
      if HTTPByte.equalIgnoringCase(option, "keep-alive") { keepsAlive = true }
      if HTTPByte.equalIgnoringCase(option, "upgrade") { upgrades = true }
    }
  }

  private mutating func recordCodings(_ value: UnsafeRawBufferPointer) throws(HTTP1Error) {
    hasTransferEncoding = true
    var repeats = false
    var isAfterChunked = isChunked
    var isNonempty = false
    var chunked = isChunked
    var unknown = hasUnknownCoding
    Self.forEachMember(value) { coding in
      if coding.isEmpty { return }
      isNonempty = true
      if isAfterChunked { repeats = true }
      if HTTPByte.equalIgnoringCase(coding, "chunked") {
        chunked = true
        isAfterChunked = true
      } else {
        unknown = true
      }
    }
    if !isNonempty { throw .malformed("Transfer-Encoding names no coding") }
    if repeats { throw .malformed("a transfer coding follows chunked") }
    isChunked = chunked
    hasUnknownCoding = unknown
  }

  private static func forEachMember(
    _ list: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer) -> Void
  ) {
    var start = 0
    while start <= list.count {
      let end = list[start...].firstIndex(of: UInt8(ascii: ",")) ?? list.count
      body(HTTPByte.trimmingBlanks(UnsafeRawBufferPointer(rebasing: list[start..<end])))
      start = end + 1
    }
  }

  /// Accepts digits only: no sign, list or inner space.
  private static func length(_ value: UnsafeRawBufferPointer) throws(HTTP1Error) -> Int {
    // Eighteen digits cannot overflow.
    guard value.count > 0, value.count <= 18, value.allSatisfy(HTTPByte.isDigit) else {
      throw .malformed("Content-Length is not a number")
    }
    return value.reduce(0) { $0 * 10 + Int($1 - UInt8(ascii: "0")) }
  }
}

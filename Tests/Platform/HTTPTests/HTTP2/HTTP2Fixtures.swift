import Core
import HTTP
import Testing

/// A server's session with its output and the requests that it received.
final class ServerUnderTest {
  let session: HTTP2Session
  /// The clock, in nanoseconds.
  var now: UInt64 = 0
  var sent: [ReadFrame] = []
  var requested: [HTTP2Stream] = []

  /// A session after the exchange of settings.
  init(limits: HTTP2Limits = HTTP2Limits(), sendsPreface: Bool = true) throws {
    session = try HTTP2Session(.server, limits: limits)
    if sendsPreface {
      // Acknowledges the server's settings, which are sent first.
      try receive(Frames.preface + Frames.frame(.settings))
      try receive(Frames.frame(.settings, Frames.ack))
      sent = []
    }
  }

  /// Receives `bytes` in pieces and collects the output.
  func receive(_ bytes: [UInt8], piece: Int = .max) throws {
    try collectOutput()
    var index = 0
    repeat {
      let end = index + min(piece, bytes.count - index)
      bytes[index..<end].withUnsafeBytes { session.receive($0, now: now) }
      index = end
    } while index < bytes.count
    for case .requested(let stream) in session.takeEvents() { requested.append(stream) }
    try collectOutput()
  }

  /// Collects the session's output.
  func collectOutput() throws {
    var output = ByteBuffer()
    try session.send(into: &output, maximum: .max)
    sent += ReadFrame.all(in: output.withReadableBytes { Array($0) })
  }

  /// The code of the GOAWAY that ended the connection.
  var goAway: HTTP2ErrorCode? {
    sent.last { $0.kind == Frames.Kind.goAway.rawValue }?.code.map { HTTP2ErrorCode(rawValue: $0) }
  }

  /// The codes of the streams that were reset.
  var resets: [UInt32: HTTP2ErrorCode] {
    var resets: [UInt32: HTTP2ErrorCode] = [:]
    for frame in sent where frame.kind == Frames.Kind.reset.rawValue {
      resets[frame.stream] = frame.code.map { HTTP2ErrorCode(rawValue: $0) }
    }
    return resets
  }

  /// The sum of the WINDOW_UPDATE frames for `stream`.
  func granted(_ stream: UInt32) -> Int {
    sent.filter { $0.kind == Frames.Kind.windowUpdate.rawValue && $0.stream == stream }
      .reduce(0) { $0 + Int($1.payload.reduce(0) { $0 << 8 | UInt32($1) }) }
  }
}

/// The error that the server reports.
enum Outcome: Hashable, CustomStringConvertible {
  case fine
  case connection(HTTP2ErrorCode)
  case stream(HTTP2ErrorCode)

  var description: String {
    switch self {
    case .fine: "fine"
    case .connection(let code): "connection: \(code)"
    case .stream(let code): "stream: \(code)"
    }
  }

  init(_ server: ServerUnderTest) {
    if let code = server.goAway, code != .noError {
      self = .connection(code)
    } else if let code = server.resets.values.first {
      self = .stream(code)
    } else {
      self = .fine
    }
  }
}

/// Builds frames byte by byte, without code of the HTTP/2 implementation.
enum Frames {
  static let preface = Array("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".utf8)

  enum Kind: UInt8 {
    case data, headers, priority, reset, settings, pushPromise, ping, goAway, windowUpdate, continuation
  }

  static let endStream: UInt8 = 0x1
  static let ack: UInt8 = 0x1
  static let endHeaders: UInt8 = 0x4
  static let padded: UInt8 = 0x8
  static let hasPriority: UInt8 = 0x20

  /// A frame; `length` overrides its length field.
  static func frame(
    _ kind: Kind, _ flags: UInt8 = 0, on stream: UInt32 = 0, _ payload: [UInt8] = [], length: Int? = nil
  ) -> [UInt8] {
    raw(kind.rawValue, flags, on: stream, payload, length: length)
  }

  static func raw(
    _ kind: UInt8, _ flags: UInt8, on stream: UInt32, _ payload: [UInt8], length: Int? = nil
  ) -> [UInt8] {
    let length = length ?? payload.count
    return [UInt8(length >> 16 & 255), UInt8(length >> 8 & 255), UInt8(length & 255), kind, flags]
      + number(stream) + payload
  }

  static func number(_ value: UInt32) -> [UInt8] {
    [UInt8(value >> 24), UInt8(value >> 16 & 255), UInt8(value >> 8 & 255), UInt8(value & 255)]
  }

  /// An entry of SETTINGS.
  static func setting(_ id: UInt16, _ value: UInt32) -> [UInt8] {
    [UInt8(id >> 8), UInt8(id & 255)] + number(value)
  }

  /// Fields as literals that are not indexed and not compressed (RFC 7541 section 6.2.2).
  static func literals(_ fields: [(String, String)]) -> [UInt8] {
    fields.flatMap { [0] + string($0.0) + string($0.1) }
  }

  /// A string without Huffman coding.
  static func string(_ text: String) -> [UInt8] {
    let bytes = Array(text.utf8)
    if bytes.count < 127 { return [UInt8(bytes.count)] + bytes }
    var rest = bytes.count - 127
    var prefix = [UInt8(127)]
    while rest >= 128 {
      prefix.append(UInt8(rest & 127) | 128)
      rest >>= 7
    }
    return prefix + [UInt8(rest)] + bytes
  }

  static let get = [(":method", "GET"), (":scheme", "http"), (":authority", "a"), (":path", "/")]
  static let post = [(":method", "POST"), (":scheme", "http"), (":authority", "a"), (":path", "/")]

  /// HEADERS with a whole section.
  static func headers(
    _ stream: UInt32, _ fields: [(String, String)] = get, flags: UInt8 = endHeaders | endStream
  ) -> [UInt8] {
    frame(.headers, flags, on: stream, literals(fields))
  }

  /// A POST whose body is still to come.
  static func open(_ stream: UInt32, _ more: [(String, String)] = []) -> [UInt8] {
    headers(stream, post + more, flags: endHeaders)
  }

  static func data(_ stream: UInt32, _ text: String, flags: UInt8 = 0) -> [UInt8] {
    frame(.data, flags, on: stream, Array(text.utf8))
  }
}

/// A parsed frame.
struct ReadFrame: Equatable {
  var kind: UInt8
  var flags: UInt8
  var stream: UInt32
  var payload: [UInt8]

  /// Parses `bytes`, which consist of whole frames.
  static func all(in bytes: [UInt8]) -> [ReadFrame] {
    var frames: [ReadFrame] = []
    var index: Int = 0
    while index + 9 <= bytes.count {
      let length = Int(bytes[index]) << 16 | Int(bytes[index + 1]) << 8 | Int(bytes[index + 2])
      let stream = bytes[index + 5..<index + 9].reduce(0) { $0 << 8 | UInt32($1) } & 0x7fff_ffff
      frames.append(
        ReadFrame(
          kind: bytes[index + 3], flags: bytes[index + 4], stream: stream,
          payload: Array(bytes[index + 9..<index + 9 + length])))
      index += 9 + length
    }
    return frames
  }

  /// The error code that RST_STREAM or GOAWAY carries.
  var code: UInt32? {
    switch Frames.Kind(rawValue: kind) {
    case .reset: payload.reduce(0) { $0 << 8 | UInt32($1) }
    case .goAway: payload[4..<8].reduce(0) { $0 << 8 | UInt32($1) }
    default: nil
    }
  }
}

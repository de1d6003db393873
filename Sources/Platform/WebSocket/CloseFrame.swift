import Core

/// The payload of a close frame.
public struct CloseFrame: Hashable, Sendable {
  public static let reasonBytesMaximum = FrameHeader.controlBytesMaximum - 2

  /// nil for an empty frame.
  public let code: CloseCode?
  public let reason: String

  public static let empty = CloseFrame()

  private init() {
    code = nil
    reason = ""
  }

  /// - Parameters:
  ///   - code: a code that may be sent.
  ///   - reason: truncated at a character boundary if it is too long.
  public init(_ code: CloseCode, _ reason: String = "") {
    precondition(code.isSendable, "close code \(code) must not be sent")
    self.code = code
    if reason.utf8.count <= Self.reasonBytesMaximum {
      self.reason = reason
    } else {
      var count = 0
      self.reason = String(
        reason.unicodeScalars.prefix { scalar in
          count += UTF8.width(scalar)
          return count <= Self.reasonBytesMaximum
        })
    }
  }

  init(parsing payload: ByteBuffer) throws(WebSocketError) {
    if payload.isEmpty {
      self = .empty
      return
    }
    guard payload.count >= 2 else { throw .violation(.closeWithoutCode) }
    let code = CloseCode(rawValue: UInt16(payload[0]) << 8 | UInt16(payload[1]))
    guard code.isSendable else { throw .violation(.closeCode) }
    guard let reason = String(validating: payload.slice(from: 2, count: payload.count - 2)) else {
      throw .invalidText
    }
    self.code = code
    self.reason = reason
  }

  /// The encoded payload.
  var payload: ByteBuffer {
    var buffer = ByteBuffer()
    guard let code else { return buffer }
    buffer.append(bigEndian: code.rawValue)
    buffer.append(reason)
    return buffer
  }
}

/// A close code (RFC 6455 section 7.4 and the IANA registry).
public struct CloseCode: RawRepresentable, Hashable, Sendable {
  public let rawValue: UInt16
  public init(rawValue: UInt16) { self.rawValue = rawValue }

  public static let normal = CloseCode(rawValue: 1000)
  /// The server shuts down, or the browser leaves the page.
  public static let goingAway = CloseCode(rawValue: 1001)
  public static let protocolError = CloseCode(rawValue: 1002)
  /// Represents a close frame without a code. Never sent.
  public static let noStatus = CloseCode(rawValue: 1005)
  /// Represents a connection that ended without a close frame. Never sent.
  public static let abnormal = CloseCode(rawValue: 1006)
  /// Text that is not UTF-8.
  public static let invalidPayload = CloseCode(rawValue: 1007)
  public static let policyViolation = CloseCode(rawValue: 1008)
  public static let messageTooBig = CloseCode(rawValue: 1009)
  public static let internalError = CloseCode(rawValue: 1011)
  /// The server is overloaded.
  public static let tryAgainLater = CloseCode(rawValue: 1013)

  /// Registered codes for close frames, codes of libraries (3000 to 3999) and of applications (4000 to 4999).
  public var isSendable: Bool {
    switch rawValue {
    case 1000...1003, 1007...1014, 3000...4999: true
    default: false
    }
  }
}

extension CloseCode: CustomStringConvertible {
  public var description: String { String(rawValue) }
}

/// The outcome of a connection.
public struct WebSocketCloseStatus: Hashable, Sendable {
  /// The peer's code; `.noStatus` for a close frame without one, `.abnormal` without a close frame.
  public let code: CloseCode
  public let reason: String
  /// Both endpoints sent a close frame, and there was no error.
  public let isClean: Bool
  public let error: WebSocketError?
}

public import Runtime

public enum WebSocketError: Error, Hashable, Sendable {
  case violation(WebSocketProtocolError)
  /// A text message or close reason is not UTF-8.
  case invalidText
  case frameTooLarge(bytesMaximum: Int)
  case messageTooLarge(bytesMaximum: Int)
  case tooManyFragments(maximum: Int)
  /// A close frame was sent, or the connection has ended.
  case closed
  /// No response to a ping or close frame.
  case unresponsive
  /// The connection was lost, or could not be established.
  case network(NetworkError)
  case handshake(WebSocketHandshakeError)

  /// The close code to send; nil to send no close frame.
  public var closeCode: CloseCode? {
    switch self {
    case .violation: .protocolError
    case .invalidText: .invalidPayload
    case .frameTooLarge, .messageTooLarge: .messageTooBig
    case .tooManyFragments: .policyViolation
    case .closed, .unresponsive, .network, .handshake: nil
    }
  }

  public var closeFrame: CloseFrame? {
    var reason = ""
    if case .violation(let violation) = self { reason = violation.rawValue }
    return closeCode.map { CloseFrame($0, reason) }
  }
}

extension WebSocketError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .violation(let violation): "protocol error: \(violation.rawValue)"
    case .invalidText: "a text is not valid UTF-8"
    case .frameTooLarge(let maximum): "a frame exceeds the limit of \(maximum) bytes"
    case .messageTooLarge(let maximum): "a message exceeds the limit of \(maximum) bytes"
    case .tooManyFragments(let maximum): "a message has more than \(maximum) fragments"
    case .closed: "the connection is closed"
    case .unresponsive: "the peer does not respond"
    case .network(let error): error.description
    case .handshake(let error): "the WebSocket handshake failed: \(error)"
    }
  }
}

/// A violation of the framing rules of RFC 6455. The raw value is the reason in the close frame.
public enum WebSocketProtocolError: String, Hashable, Sendable {
  case reservedBit = "a reserved bit is set"
  case reservedOpcode = "the opcode is reserved"
  case fragmentedControl = "a control frame is fragmented"
  /// Over 125 bytes.
  case longControl = "a control frame is too long"
  case unmasked = "a client's frame is not masked"
  case masked = "a server's frame is masked"
  /// The length has a shorter encoding.
  case lengthNotMinimal = "the length is not in its shortest form"
  /// Over 63 bits.
  case lengthOverflow = "the length is too long"
  case strayContinuation = "there is nothing to continue"
  case messageInMessage = "a message begins inside a message"
  /// A payload of one byte.
  case closeWithoutCode = "a close frame has half a code"
  /// The code is reserved and must not be sent.
  case closeCode = "the close code is not allowed"
}

/// An error of the opening handshake.
public enum WebSocketHandshakeError: Hashable, Sendable {
  // Errors detected by servers.
  case method
  case notAnUpgrade
  /// Missing, repeated, or not 16 bytes in base64.
  case key
  /// Other than 13.
  case version
  /// Not allowed by `ServerHandshake.allowsOrigin`.
  case origin
  /// The name of a malformed field.
  case malformed(String)
  /// The client offers none of the required subprotocols.
  case subprotocol

  // Errors detected by clients.
  case malformedResponse(String)
  /// A status other than 101.
  case refused(status: Int)
  /// The wrong Sec-WebSocket-Accept.
  case accept
  /// An extension or parameter that was not offered.
  case unexpectedExtension
  case unexpectedSubprotocol

  /// The status of the error response.
  public var status: Int {
    switch self {
    case .method: 405
    case .origin: 403
    case .version, .notAnUpgrade: 426
    default: 400
    }
  }

  /// The fields of the error response.
  public var fields: [(name: StaticString, value: String)] {
    switch self {
    case .method: [("Allow", "GET")]
    case .version, .notAnUpgrade:
      [("Upgrade", "websocket"), ("Connection", "Upgrade"), ("Sec-WebSocket-Version", "13")]
    default: []
    }
  }
}

extension WebSocketHandshakeError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .method: "the method is not GET"
    case .notAnUpgrade: "the request does not ask for an upgrade to WebSocket"
    case .key: "Sec-WebSocket-Key is missing or malformed"
    case .version: "the version is not 13"
    case .origin: "the origin is not allowed"
    case .malformed(let field): "the field \(field) is malformed"
    case .subprotocol: "the client offers no supported subprotocol"
    case .malformedResponse(let reason): "malformed response: \(reason)"
    case .refused(let status): "the server responded with status \(status)"
    case .accept: "Sec-WebSocket-Accept does not match the key"
    case .unexpectedExtension: "the server chose an extension that was not offered"
    case .unexpectedSubprotocol: "the server chose a subprotocol that was not offered"
    }
  }
}

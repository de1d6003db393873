import CLinux

/// A system call that failed.
public struct SystemError: Error, Hashable, Sendable {
  /// The errno value.
  public let code: Int32
  /// The name of the system call alone: "open", "fdatasync".
  public let operation: String

  public init(code: Int32, operation: String) {
    self.code = code
    self.operation = operation
  }

  /// The error of this thread's last system call. Call it before anything else can overwrite errno.
  public static func last(_ operation: StaticString) -> SystemError {
    let code = clinux_errno()
    return SystemError(code: code, operation: operation.description)
  }

  /// The symbolic name, "ENOENT"; "errno 999" for a number unknown to the C library.
  public var name: String { clinux_error_name(code).map { String(cString: $0) } ?? "errno \(code)" }

  /// The C library's message: "No such file or directory".
  public var text: String { clinux_error_text(code).map { String(cString: $0) } ?? "unknown error" }
}

extension SystemError: CustomStringConvertible {
  /// "open: ENOENT (No such file or directory)".
  public var description: String { "\(operation): \(name) (\(text))" }
}

/// An error of a socket or an event loop.
public enum NetworkError: Error, Hashable, Sendable {
  /// The peer or the network closed the connection.
  case closed
  case timedOut
  /// The task was cancelled, or its loop is stopping.
  case cancelled
  /// The server began to drain during a wait with `yieldsToDraining`.
  case draining
  /// The connection holds `inputBytesMaximum` or more unread bytes.
  case inputLimit(bytes: Int)
  /// A file being sent ended early; the peer still expects `bytesMissing` bytes.
  case fileTruncated(bytesMissing: Int)
  /// Connecting failed. With several addresses, the error is that of the last one.
  case unreachable(SocketAddress, SystemError)
  /// The client's address policy forbids connecting to this address.
  case forbidden(SocketAddress)
  /// A running process listens at the address.
  case addressInUse(SocketAddress)
  /// Binding or listening failed.
  case cannotListen(SocketAddress, SystemError)
  /// The text is not a socket address.
  case malformedAddress(String)
  /// Name resolution failed.
  case unknownHost(String, reason: String)
  /// The blocking pool did not run work for the connection.
  case pool(PoolError)
  case thread(ThreadError)
  case tls(TLSConnectionError)
  /// Any other failed system call.
  case system(SystemError)
}

extension NetworkError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .closed: "the connection was closed"
    case .timedOut: "timed out"
    case .cancelled: "cancelled"
    case .draining: "the server is shutting down"
    case .inputLimit(let bytes): "the connection has reached its limit of \(bytes) unread bytes"
    case .fileTruncated(let bytes): "the file being sent ended \(bytes) bytes early"
    case .unreachable(let address, let cause): "\(address) cannot be reached: \(cause.text)"
    case .forbidden(let address): "connections to \(address) are not allowed"
    case .addressInUse(let address): "the address \(address) is already in use"
    case .cannotListen(let address, let cause): "cannot listen on \(address): \(cause.text)"
    case .malformedAddress(let text): "\"\(text)\" is not a valid address"
    case .unknownHost(let host, let reason): "the host name \(host) cannot be resolved: \(reason)"
    case .pool(let cause): cause.description
    case .thread(let cause): cause.description
    case .tls(let cause): cause.description
    case .system(let cause): cause.description
    }
  }
}

/// A TLS alert (RFC 8446, section 6).
public struct TLSAlert: Hashable, Sendable {
  public let code: UInt8
  /// True for an alert that the peer sent, false for one of this side.
  public let isFromPeer: Bool

  public init(code: UInt8, isFromPeer: Bool) {
    self.code = code
    self.isFromPeer = isFromPeer
  }

  /// The name in IANA's registry: "handshake_failure".
  public var name: String {
    switch code {
    case 0: "close_notify"
    case 10: "unexpected_message"
    case 20: "bad_record_mac"
    case 22: "record_overflow"
    case 40: "handshake_failure"
    case 42: "bad_certificate"
    case 43: "unsupported_certificate"
    case 44: "certificate_revoked"
    case 45: "certificate_expired"
    case 46: "certificate_unknown"
    case 47: "illegal_parameter"
    case 48: "unknown_ca"
    case 49: "access_denied"
    case 50: "decode_error"
    case 51: "decrypt_error"
    case 70: "protocol_version"
    case 71: "insufficient_security"
    case 80: "internal_error"
    case 86: "inappropriate_fallback"
    case 90: "user_canceled"
    case 100: "no_renegotiation"
    case 109: "missing_extension"
    case 110: "unsupported_extension"
    case 112: "unrecognized_name"
    case 113: "bad_certificate_status_response"
    case 115: "unknown_psk_identity"
    case 116: "certificate_required"
    case 120: "no_application_protocol"
    default: "alert \(code)"
    }
  }
}

extension TLSAlert: CustomStringConvertible {
  /// "sent handshake_failure", "received unknown_ca".
  public var description: String { "\(isFromPeer ? "received" : "sent") \(name)" }
}

/// A fatal TLS error: the connection can neither send nor receive after it.
///
/// Declared here and not in the TLS module, so that callers handle one `NetworkError` for plain and encrypted
/// connections.
public enum TLSConnectionError: Error, Hashable, Sendable {
  /// The handshake failed. `reason` is OpenSSL's text; `alert` is the alert sent or received, if any.
  case handshake(reason: String, alert: TLSAlert?)
  /// The peer's certificate was rejected: untrusted, expired, or for another host name.
  case certificate(reason: String, subject: String?, alert: TLSAlert?)
  /// No pre-shared key exists for the identity that the peer sent.
  case unknownIdentity(String)
  /// The peer does not speak TLS; `found` names the protocol that its first bytes look like.
  case notTLS(found: String)
  /// The handshake exceeds the limit for its size.
  case handshakeLimit(bytes: Int)
  /// The connection ended without close_notify: received data may be truncated.
  case truncated
  /// A record after the handshake was rejected, by this side or by the peer.
  case record(reason: String, alert: TLSAlert?)
}

extension TLSConnectionError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .handshake(let reason, let alert):
      "TLS handshake failed: \(reason)\(Self.suffix(alert))"
    case .certificate(let reason, let subject, let alert):
      "the peer's certificate\(subject.map { " (\($0))" } ?? "") was refused: \(reason)\(Self.suffix(alert))"
    case .unknownIdentity(let identity):
      "TLS handshake failed: no key is known for the identity \"\(identity)\""
    case .notTLS(let found):
      "the peer does not speak TLS: \(found)"
    case .handshakeLimit(let bytes):
      "the peer's handshake is longer than \(bytes) bytes"
    case .truncated:
      "the connection ended without close_notify: what was received may be cut short"
    case .record(let reason, let alert):
      "the TLS stream broke: \(reason)\(Self.suffix(alert))"
    }
  }

  private static func suffix(_ alert: TLSAlert?) -> String { alert.map { " (\($0))" } ?? "" }
}

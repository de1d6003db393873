import COpenSSL
public import Core
public import Crypto
public import Runtime

/// One end of a TLS connection without its I/O: received ciphertext goes into `incoming`, ciphertext to be
/// sent appears in `outgoing`. `TLSStream` moves the bytes.
///
/// Used by one thread at a time.
public struct TLSSession: ~Copyable {
  public enum Role: Sendable {
    case server
    case client
  }

  public let role: Role
  public private(set) var isEstablished = false
  /// True after the peer's close_notify.
  public private(set) var peerHasFinished = false
  /// True when `read` stopped at its maximum, so that more may follow without new ciphertext.
  public private(set) var mayHavePlaintext = true

  let ssl: OpaquePointer
  let state: UnsafeMutablePointer<TLSSessionState>
  /// The context of the callbacks, which must outlive the session.
  private let owner: any AnyObject & Sendable
  private let handshakeBytesMaximum: Int
  private var handshakeBytes = 0
  /// The error that ended the session.
  private var failure: TLSConnectionError?

  init(
    _ context: OpaquePointer, role: Role, handshakeBytesMaximum: Int, owner: any AnyObject & Sendable
  ) {
    guard let ssl = SSL_new(context) else {
      preconditionFailure("out of memory for a TLS session: \(TLSErrorQueue.drain().text)")
    }
    self.ssl = ssl
    self.role = role
    self.owner = owner
    self.handshakeBytesMaximum = handshakeBytesMaximum
    state = .allocate(capacity: 1)
    state.initialize(to: TLSSessionState())
    precondition(SSL_set_ex_data(ssl, 0, state) == 1, "out of memory for a TLS session")
    let bio = TLSMemoryBIO.make(state)
    SSL_set_bio(ssl, bio, bio)
    SSL_set_info_callback(ssl, recordAlert)
    role == .server ? SSL_set_accept_state(ssl) : SSL_set_connect_state(ssl)
  }

  deinit {
    // OpenSSL treats a session that was not shut down as attacked and does not resume it. Ours ends when its
    // connection does; only one that failed must not be resumed.
    if failure == nil && isEstablished { SSL_set_shutdown(ssl, SSL_SENT_SHUTDOWN | SSL_RECEIVED_SHUTDOWN) }
    SSL_free(ssl)
    state.deinitialize(count: 1)
    state.deallocate()
  }

  // MARK: Ciphertext

  /// Received ciphertext: append to it, then call `handshake` or `read`.
  public var incoming: ByteBuffer {
    _read { yield state.pointee.incoming }
    _modify {
      // Swift 6.3 cannot compile an access through a stored property under ThreadSanitizer.
      let state = state
      yield &state.pointee.incoming
    }
  }

  public var outgoing: ByteBuffer {
    _read { yield state.pointee.outgoing }
    _modify {
      let state = state
      yield &state.pointee.outgoing
    }
  }

  // MARK: Handshake

  /// Continues the handshake with the ciphertext in `incoming`.
  ///
  /// - Returns: whether it is done. When it fails, `outgoing` may hold an alert for the peer.
  public mutating func handshake() throws(TLSConnectionError) -> Bool {
    if isEstablished { return true }
    if let failure { throw failure }
    let before = incoming.count
    TLSErrorQueue.clear()
    let result = SSL_do_handshake(ssl)
    handshakeBytes += before - incoming.count
    if result == 1 {
      isEstablished = true
      return true
    }
    guard SSL_get_error(ssl, result) == SSL_ERROR_WANT_READ else { throw fail() }
    if handshakeBytes > handshakeBytesMaximum {
      let error = TLSConnectionError.handshakeLimit(bytes: handshakeBytesMaximum)
      failure = error
      throw error
    }
    return false
  }

  // MARK: Plaintext

  /// Decrypts `incoming` and appends at most `maximum` bytes to `buffer`.
  ///
  /// - Returns: the number of bytes added: 0 when more ciphertext is needed, or `peerHasFinished`.
  public mutating func read(into buffer: inout ByteBuffer, maximum: Int) throws(TLSConnectionError) -> Int {
    precondition(isEstablished, "a session is read after its handshake")
    if let failure { throw failure }
    var total = 0
    mayHavePlaintext = false
    while !peerHasFinished && (!incoming.isEmpty || SSL_has_pending(ssl) == 1) {
      if total >= maximum {
        mayHavePlaintext = true
        break
      }
      let result = readRecord(into: &buffer, maximum: maximum - total)
      if result > 0 {
        total += result
        continue
      }
      switch SSL_get_error(ssl, 0) {
      case SSL_ERROR_WANT_READ: return total
      case SSL_ERROR_ZERO_RETURN: peerHasFinished = true
      default:
        let error = fail()
        // Earlier bytes are returned first; the next call throws.
        if total == 0 { throw error }
        mayHavePlaintext = true
        return total
      }
    }
    return total
  }

  private mutating func readRecord(into buffer: inout ByteBuffer, maximum: Int) -> Int {
    let ssl = ssl
    TLSErrorQueue.clear()
    return buffer.withWritableBytes(minimum: min(maximum, Self.readBytesMinimum)) { tail in
      var count = 0
      return SSL_read_ex(ssl, tail.baseAddress, min(tail.count, maximum), &count) == 1 ? count : 0
    }
  }

  /// The least capacity for a record, or the remainder of one.
  private static var readBytesMinimum: Int { 4096 }

  /// Encrypts `bytes` into `outgoing`, in as few records as possible.
  public mutating func write(_ bytes: UnsafeRawBufferPointer) throws(TLSConnectionError) {
    precondition(isEstablished, "a session is written after its handshake")
    if let failure { throw failure }
    guard !bytes.isEmpty else { return }
    TLSErrorQueue.clear()
    var count = 0
    guard SSL_write_ex(ssl, bytes.baseAddress, bytes.count, &count) == 1 else { throw fail() }
    precondition(count == bytes.count, "a buffer takes everything")
  }

  /// Adds a close_notify to `outgoing`: nothing more will be written. Reading goes on.
  public mutating func finish() {
    guard isEstablished && failure == nil else { return }
    TLSErrorQueue.clear()
    // 0: sent, and not received yet; 1: both.
    if SSL_shutdown(ssl) < 0 { _ = fail() }
  }

  /// Upper bound of the ciphertext for `count` bytes of plaintext, so that `outgoing` grows once.
  static func ciphertextBytes(_ count: Int) -> Int {
    count + (count / recordBytesMaximum + 2) * recordOverheadMaximum
  }

  /// The most plaintext in a record.
  static var recordBytesMaximum: Int { 16 << 10 }
  private static var recordOverheadMaximum: Int { 64 }

  /// Records the error of the failed call; the session cannot be used after it.
  private mutating func fail() -> TLSConnectionError {
    let error = Self.failure(TLSErrorQueue.drain(), state.pointee, isEstablished: isEstablished)
    failure = error
    return error
  }
}

extension TLSSession {
  /// Maps OpenSSL's errors to those that an operator can tell apart: whether the peer spoke TLS at all,
  /// whether a certificate was refused and which, and the alert.
  static func failure(
    _ queue: TLSErrorQueue.Content, _ state: TLSSessionState, isEstablished: Bool
  ) -> TLSConnectionError {
    if isEstablished { return .record(reason: queue.text, alert: state.alert) }
    if let identity = state.unknownIdentity { return .unknownIdentity(identity) }
    switch queue.reason {
    case SSL_R_HTTP_REQUEST:
      return .notTLS(found: "an HTTP request")
    case SSL_R_HTTPS_PROXY_REQUEST:
      return .notTLS(found: "an HTTP CONNECT request")
    case SSL_R_WRONG_VERSION_NUMBER where state.alert == nil:
      return .notTLS(found: "data that is not a TLS record")
    case SSL_R_CERTIFICATE_VERIFY_FAILED:
      let refused = state.refusedCertificate
      return .certificate(
        reason: refused?.reason ?? queue.text, subject: refused?.subject, alert: state.alert)
    default:
      return .handshake(reason: queue.text, alert: state.alert)
    }
  }
}

extension TLSSession {
  /// Nil before the handshake is done.
  public var info: TLSInfo? {
    guard isEstablished, let version = TLSVersion(rawValue: SSL_version(ssl)) else { return nil }
    let isResumed = SSL_session_reused(ssl) == 1
    // OpenSSL treats a pre-shared key as a resumed session.
    let identity = isResumed ? state.pointee.identity : nil
    return TLSInfo(
      version: version,
      cipher: SSL_CIPHER_get_name(SSL_get_current_cipher(ssl)).map { String(cString: $0) } ?? "",
      applicationProtocol: applicationProtocol,
      serverName: SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name).map { String(cString: $0) },
      peerCertificate: peerCertificate, preSharedKeyIdentity: identity,
      preSharedKeyDigest: identity == nil ? nil : state.pointee.keyDigest,
      isResumed: isResumed && identity == nil)
  }

  private var applicationProtocol: String? {
    var name: UnsafePointer<UInt8>?
    var count: UInt32 = 0
    SSL_get0_alpn_selected(ssl, &name, &count)
    guard let name, count > 0 else { return nil }
    return String(decoding: UnsafeBufferPointer(start: name, count: Int(count)), as: UTF8.self)
  }

  private var peerCertificate: TLSCertificate? {
    guard let certificate = SSL_get1_peer_certificate(ssl) else { return nil }
    defer { X509_free(certificate) }
    return TLSCertificate(certificate)
  }
}

/// The result of a handshake: protocol parameters and the identity of the peer.
public struct TLSInfo: Hashable, Sendable {
  public var version: TLSVersion
  /// OpenSSL's name of the cipher suite: "TLS_AES_128_GCM_SHA256".
  public var cipher: String
  /// The ALPN protocol ("h2", "http/1.1"); nil when none was negotiated.
  public var applicationProtocol: String?
  /// The host name that the client sent (SNI).
  public var serverName: String?
  /// Verified, unless verification is disabled. Nil when the peer sent none.
  public var peerCertificate: TLSCertificate?
  /// The identity of the pre-shared key in use.
  public var preSharedKeyIdentity: String?
  /// On a server, the digest of that key. A client can delay the end of its handshake until the identity has another key.
  public var preSharedKeyDigest: Digest<SHA256>?
  public var isResumed: Bool
}

/// The supported versions of TLS.
public enum TLSVersion: Int32, Comparable, Sendable {
  /// TLS 1.2, with forward secrecy and authenticated encryption only.
  case v1_2 = 0x0303
  case v1_3 = 0x0304

  public static func < (left: Self, right: Self) -> Bool { left.rawValue < right.rawValue }
}

extension TLSVersion: CustomStringConvertible {
  public var description: String { self == .v1_2 ? "TLSv1.2" : "TLSv1.3" }
}

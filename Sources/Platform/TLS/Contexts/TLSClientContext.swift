import COpenSSL
import Crypto
public import Runtime

/// The configuration, trusted authorities and resumable sessions that a client's TLS sessions share. Any loop
/// may use it.
public final class TLSClientContext: Sendable {
  public let configuration: TLSClientConfiguration

  private struct Reference { weak var context: TLSClientContext? }

  /// The contexts of this process that have read files of their own.
  private static let reloadable = LockedValue<[Reference]>([])

  private let current = LockedValue<OpenSSLContext?>(nil)
  /// The identity of the pre-shared key, at an address that does not change.
  fileprivate let identityBytes: SecretBytes
  let resumption = TLSSessionCache()

  /// Reads the files that `configuration` names, which blocks.
  public init(_ configuration: TLSClientConfiguration = TLSClientConfiguration()) throws(TLSError) {
    self.configuration = configuration
    identityBytes = SecretBytes(utf8: configuration.preSharedKey?.identity ?? "")
    try load()
    var hasFiles = configuration.identity != nil
    if case .authorities = configuration.trust { hasFiles = true }
    if hasFiles {
      Self.reloadable.withLock { $0 = $0.filter { $0.context != nil } + [Reference(context: self)] }
    }
  }

  /// Reads the files of all contexts again, for new sessions. A context with an invalid file stays as it is. Blocks.
  public static func reloadAll() throws(TLSError) {
    var failure: TLSError?
    for reference in reloadable.withLock({ $0 }) {
      do { try reference.context?.load() } catch { failure = error }
    }
    if let failure { throw failure }
  }

  private func load() throws(TLSError) {
    let context = try OpenSSLContext(.client, minimumVersion: configuration.minimumVersion)
    let pointer = context.pointer
    switch configuration.trust {
    case .system:
      try context.require(SSL_CTX_set_default_verify_paths(pointer), "find the system's authorities")
    case .authorities(let path):
      try context.trust(PEMFile(path), announces: false)
    case .preSharedKeyOnly:
      precondition(configuration.preSharedKey != nil, "a client without certificates needs a pre-shared key")
    case .dangerouslyAcceptAnyCertificate:
      break
    }
    let verifies = configuration.trust != .dangerouslyAcceptAnyCertificate
    SSL_CTX_set_verify(pointer, verifies ? SSL_VERIFY_PEER : SSL_VERIFY_NONE, verifies ? recordRefusal : nil)
    if let identity = configuration.identity { try context.use(identity) }
    // The callbacks find this object through the context; sessions keep it alive.
    SSL_CTX_set_ex_data(pointer, 0, Unmanaged.passUnretained(self).toOpaque())
    if configuration.resumesSessions {
      copenssl_set_session_cache(pointer, Int(SSL_SESS_CACHE_CLIENT | SSL_SESS_CACHE_NO_INTERNAL_STORE))
      SSL_CTX_sess_set_new_cb(pointer, keepSession)
    } else {
      copenssl_set_session_cache(pointer, Int(SSL_SESS_CACHE_OFF))
    }
    if configuration.preSharedKey != nil { SSL_CTX_set_psk_use_session_callback(pointer, offerKey) }
    current.withLock { $0 = context }
    // A resumed session would skip the check against the new authorities.
    resumption.removeAll()
  }

  /// Creates a session.
  ///
  /// - Parameters:
  ///   - host: the name or address that the server's certificate must be for.
  ///   - applicationProtocols: ALPN names in order of preference.
  public func makeSession(
    host: String, applicationProtocols: [String] = []
  ) throws(TLSConnectionError) -> TLSSession {
    guard let context = current.withLock({ $0 }) else { preconditionFailure("the initializer has loaded it") }
    // OpenSSL counts the session's own reference, so a reload may drop this one afterwards.
    defer { withExtendedLifetime(context) {} }
    let session = TLSSession(
      context.pointer, role: .client, handshakeBytesMaximum: configuration.handshakeBytesMaximum, owner: self)
    // A trailing dot names the same host; certificates have names without it.
    let name = host.hasSuffix(".") ? String(host.dropLast()) : host
    guard !name.isEmpty, !name.utf8.contains(0), expect(name, of: session.ssl) else {
      TLSErrorQueue.clear()
      throw .handshake(reason: "\"\(host)\" is not a host name", alert: nil)
    }
    if !applicationProtocols.isEmpty {
      ALPNProtocolList(applicationProtocols).offer(on: session.ssl)
    }
    if configuration.resumesSessions {
      session.state.pointee.resumptionName = name
      resumption.resume(session.ssl, name: name)
    }
    return session
  }

  /// Sends the host name (SNI), and requires the certificate to be for it.
  private func expect(_ name: String, of ssl: OpaquePointer) -> Bool {
    let rules = SSL_get0_param(ssl)
    guard configuration.checksHostName else {
      return IPAddress(name) != nil || copenssl_set_host_name(ssl, name) == 1
    }
    if IPAddress(name) != nil { return X509_VERIFY_PARAM_set1_ip_asc(rules, name) == 1 }
    X509_VERIFY_PARAM_set_hostflags(rules, UInt32(X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS))
    return X509_VERIFY_PARAM_set1_host(rules, name, 0) == 1 && copenssl_set_host_name(ssl, name) == 1
  }

  fileprivate static func of(_ ssl: OpaquePointer?) -> TLSClientContext {
    guard let pointer = SSL_CTX_get_ex_data(SSL_get_SSL_CTX(ssl), 0) else {
      preconditionFailure("a callback without its context")
    }
    return Unmanaged<TLSClientContext>.fromOpaque(pointer).takeUnretainedValue()
  }
}

private func keepSession(_ ssl: OpaquePointer?, _ session: OpaquePointer?) -> Int32 {
  let state = TLSSessionState.of(ssl)
  // A session with a pre-shared key is not resumed: the next one uses the key again.
  if let name = state.pointee.resumptionName, state.pointee.identity == nil {
    TLSClientContext.of(ssl).resumption.keep(session, name: name)
  }
  return 0
}

private func offerKey(
  _ ssl: OpaquePointer?, _ digest: OpaquePointer?, _ name: UnsafeMutablePointer<UnsafePointer<UInt8>?>?,
  _ nameCount: UnsafeMutablePointer<Int>?, _ session: UnsafeMutablePointer<OpaquePointer?>?
) -> Int32 {
  session?.pointee = nil
  let context = TLSClientContext.of(ssl)
  // A server that requires another digest cannot use the key.
  guard let key = context.configuration.preSharedKey, digest == nil || EVP_MD_is_a(digest, "SHA256") == 1
  else { return 1 }
  guard let found = TLSPreSharedKey.session(with: key.key, for: TLSPreSharedKey.cipher(of: ssl)) else {
    return 0
  }
  TLSSessionState.of(ssl).pointee.identity = key.identity
  session?.pointee = found
  context.identityBytes.withUnsafeBytes { bytes in
    name?.pointee = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self)
    nameCount?.pointee = bytes.count
  }
  return 1
}

public struct TLSClientConfiguration: Sendable {
  /// The trusted certificate authorities.
  public enum Trust: Hashable, Sendable {
    /// The authorities that the operating system trusts.
    case system
    /// The authorities in a PEM file, and no others.
    case authorities(file: String)
    /// No certificate is accepted: the server must know the client's pre-shared key.
    case preSharedKeyOnly
    /// Any certificate for any host is accepted, so a man in the middle is not noticed.
    case dangerouslyAcceptAnyCertificate
  }

  public var trust: Trust
  /// Requires the server's certificate to be for the requested host. Without that, any certificate of a
  /// trusted authority is valid for every server: only for authorities that sign the servers of one cluster
  /// and nothing else.
  public var checksHostName = true
  /// The client certificate, for servers that request one.
  public var identity: TLSIdentity?
  /// The pre-shared key (TLS 1.3 only). A server that does not know it must have a certificate that `trust`
  /// accepts.
  public var preSharedKey: TLSPreSharedKey?
  public var minimumVersion = TLSVersion.v1_2
  public var resumesSessions = true
  public var handshakeTimeout = Duration.seconds(10)
  /// Limit of the bytes that a server may send before the handshake is done.
  public var handshakeBytesMaximum = 128 << 10

  public init(trust: Trust = .system) { self.trust = trust }
}

/// A client's resumable sessions, by host.
final class TLSSessionCache: Sendable {
  static let hostsMaximum = 256
  /// A ticket of TLS 1.3 is valid for one connection, so several are kept for a host.
  static let perHostMaximum = 4

  private let sessions = LockedValue<[String: [TLSObject]]>([:])

  /// Keeps a copy of `session`, because the original is marked as broken when its connection ends without
  /// close_notify.
  func keep(_ session: OpaquePointer?, name: String) {
    guard let session, SSL_SESSION_is_resumable(session) == 1, let copy = SSL_SESSION_dup(session) else {
      TLSErrorQueue.clear()
      return
    }
    let kept = TLSObject(copy) { SSL_SESSION_free($0) }
    sessions.withLock { sessions in
      if sessions[name] == nil, sessions.count >= Self.hostsMaximum, let other = sessions.keys.first {
        sessions[other] = nil
      }
      sessions[name, default: []].append(kept)
      if let count = sessions[name]?.count, count > Self.perHostMaximum { sessions[name]?.removeFirst() }
    }
  }

  /// Makes `ssl`, which has not begun, resume the latest session with `name`.
  func resume(_ ssl: OpaquePointer, name: String) {
    let session: TLSObject? = sessions.withLock { sessions in
      guard let last = sessions[name]?.last else { return nil }
      // A reused ticket of TLS 1.3 would reveal that both connections are of the same client.
      if SSL_SESSION_get_protocol_version(last.pointer) >= TLSVersion.v1_3.rawValue {
        sessions[name]?.removeLast()
      }
      return last
    }
    // A copy, because OpenSSL marks a session when the server renews its ticket of TLS 1.2.
    guard let session, let copy = SSL_SESSION_dup(session.pointer) else { return TLSErrorQueue.clear() }
    defer { SSL_SESSION_free(copy) }
    // Refused when the session has expired: then the handshake is a full one.
    if SSL_set_session(ssl, copy) != 1 { TLSErrorQueue.clear() }
  }

  func removeAll() { sessions.withLock { $0 = [:] } }

  var count: Int { sessions.withLock { $0.values.reduce(0) { $0 + $1.count } } }
}

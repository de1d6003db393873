import COpenSSL
import Crypto
import Runtime

/// The certificates and contexts of one reading of a server's files: a context for each certificate, all with
/// the same settings.
///
/// It never changes: reloading makes another, and sessions keep the one that they began with.
final class TLSServerCredentials: Sendable {
  let configuration: TLSServerConfiguration
  let tickets: TLSTicketKeys
  let applicationProtocols: ALPNProtocolList
  let certificates: [TLSCertificate]
  private let contexts: [OpenSSLContext]
  private let contextOfName: [String: Int]

  init(_ configuration: TLSServerConfiguration, tickets: TLSTicketKeys) throws(TLSError) {
    if configuration.identities.isEmpty && configuration.preSharedKeys == nil { throw .noIdentity }
    self.configuration = configuration
    self.tickets = tickets
    applicationProtocols = ALPNProtocolList(configuration.applicationProtocols)
    var contexts: [OpenSSLContext] = []
    var certificates: [TLSCertificate] = []
    var contextOfName: [String: Int] = [:]
    for (index, identity) in configuration.identities.enumerated() {
      let context = try Self.makeContext(configuration)
      let certificate = try context.use(identity)
      // By RFC 6125 the common name counts only where there are no other names.
      let names = certificate.names.isEmpty ? [certificate.commonName ?? ""] : certificate.names
      for name in names where contextOfName[name.lowercased()] == nil {
        contextOfName[name.lowercased()] = index
      }
      contexts.append(context)
      certificates.append(certificate)
    }
    if contexts.isEmpty { contexts = [try Self.makeContext(configuration)] }
    self.contexts = contexts
    self.certificates = certificates
    self.contextOfName = contextOfName
    for context in contexts { setCallbacks(of: context.pointer) }
  }

  /// The session begins with the first certificate, until the client has sent its SNI.
  func makeSession() -> TLSSession {
    TLSSession(
      contexts[0].pointer, role: .server, handshakeBytesMaximum: configuration.handshakeBytesMaximum,
      owner: self)
  }

  var acceptsOnlyPreSharedKeys: Bool { configuration.identities.isEmpty }

  /// The context of the certificate for `name`; nil when there is none.
  func context(for name: String) -> OpaquePointer? {
    let name = name.lowercased()
    if let index = contextOfName[name] { return contexts[index].pointer }
    guard let dot = name.firstIndex(of: ".") else { return nil }
    return contextOfName["*\(name[dot...])"].map { contexts[$0].pointer }
  }

  // MARK: Setup

  private static func makeContext(_ configuration: TLSServerConfiguration) throws(TLSError) -> OpenSSLContext
  {
    let usesOnlyKeys = configuration.identities.isEmpty
    let context = try OpenSSLContext(
      .server, minimumVersion: usesOnlyKeys ? .v1_3 : configuration.minimumVersion)
    // The server keeps no sessions: tickets contain all of their state.
    copenssl_set_session_cache(context.pointer, Int(SSL_SESS_CACHE_OFF))
    SSL_CTX_set_timeout(context.pointer, Int(configuration.sessionLifetime.components.seconds))
    // Pre-shared keys make sessions cheap already, and can be withdrawn, which tickets cannot.
    if !configuration.resumesSessions || usesOnlyKeys {
      SSL_CTX_set_options(context.pointer, copenssl_no_ticket)
      try context.require(SSL_CTX_set_num_tickets(context.pointer, 0), "disable session tickets")
    }
    var scope = SHA256()
    switch configuration.clientCertificates {
    case .none:
      break
    case .optional(let path), .required(let path):
      var mode = SSL_VERIFY_PEER
      if case .required = configuration.clientCertificates { mode |= SSL_VERIFY_FAIL_IF_NO_PEER_CERT }
      let file = try PEMFile(path)
      try context.trust(file, announces: true)
      SSL_CTX_set_verify(context.pointer, mode, recordRefusal)
      file.digest().withUnsafeBytes { scope.update($0) }
      withUnsafeBytes(of: mode) { scope.update($0) }
    }
    // A session that began under other client-certificate rules is not resumed.
    try context.limitSessions(to: scope.finalize())
    return context
  }
}

extension TLSServerCredentials {
  /// Sets the callbacks of `context`, one of this object's. Sessions keep this object alive.
  func setCallbacks(of context: OpaquePointer) {
    let reference = Unmanaged.passUnretained(self).toOpaque()
    SSL_CTX_set_ex_data(context, 0, reference)
    copenssl_set_server_name_callback(context, chooseCertificate, reference)
    if !applicationProtocols.isEmpty { SSL_CTX_set_alpn_select_cb(context, chooseProtocol, reference) }
    if configuration.resumesSessions { SSL_CTX_set_tlsext_ticket_key_evp_cb(context, prepareTicket) }
    if configuration.preSharedKeys != nil { SSL_CTX_set_psk_find_session_callback(context, findKey) }
  }

  fileprivate static func of(_ pointer: UnsafeMutableRawPointer?) -> TLSServerCredentials {
    guard let pointer else { preconditionFailure("a callback without its credentials") }
    return Unmanaged<TLSServerCredentials>.fromOpaque(pointer).takeUnretainedValue()
  }

  fileprivate static func of(_ ssl: OpaquePointer?) -> TLSServerCredentials {
    of(SSL_CTX_get_ex_data(SSL_get_SSL_CTX(ssl), 0))
  }
}

private func chooseCertificate(
  _ ssl: OpaquePointer?, _ alert: UnsafeMutablePointer<Int32>?, _ argument: UnsafeMutableRawPointer?
) -> Int32 {
  guard let name = SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name) else { return SSL_TLSEXT_ERR_NOACK }
  if let context = TLSServerCredentials.of(argument).context(for: String(cString: name)) {
    SSL_set_SSL_CTX(ssl, context)
    return SSL_TLSEXT_ERR_OK
  }
  // The default certificate: the client decides whether it accepts it.
  return SSL_TLSEXT_ERR_NOACK
}

private func chooseProtocol(
  _ ssl: OpaquePointer?, _ chosen: UnsafeMutablePointer<UnsafePointer<UInt8>?>?,
  _ chosenCount: UnsafeMutablePointer<UInt8>?, _ offered: UnsafePointer<UInt8>?, _ offeredCount: UInt32,
  _ argument: UnsafeMutableRawPointer?
) -> Int32 {
  let offer = UnsafeBufferPointer(start: offered, count: Int(offeredCount))
  guard let name = TLSServerCredentials.of(argument).applicationProtocols.choose(from: offer) else {
    return SSL_TLSEXT_ERR_ALERT_FATAL
  }
  chosen?.pointee = name.baseAddress
  chosenCount?.pointee = UInt8(name.count)
  return SSL_TLSEXT_ERR_OK
}

private func prepareTicket(
  _ ssl: OpaquePointer?, _ name: UnsafeMutablePointer<UInt8>?, _ vector: UnsafeMutablePointer<UInt8>?,
  _ cipher: OpaquePointer?, _ code: OpaquePointer?, _ seals: Int32
) -> Int32 {
  guard let name, let vector else { return -1 }
  let keys = TLSServerCredentials.of(ssl).tickets
  let nameBytes = TLSTicketKeys.Key.nameBytes
  if seals == 1 {
    let key = keys.current()
    UnsafeMutableRawBufferPointer(start: name, count: nameBytes).copyBytes(from: key.name)
    return key.prepare(cipher: cipher, code: code, vector: vector, seals: true) ? 1 : -1
  }
  guard let (key, isOld) = keys.key(named: UnsafeRawBufferPointer(start: name, count: nameBytes)) else {
    // An unknown or expired ticket: the handshake continues without it.
    return 0
  }
  guard key.prepare(cipher: cipher, code: code, vector: vector, seals: false) else { return -1 }
  // 2 requests a new ticket: always with TLS 1.3, since each ticket is valid for one connection.
  return isOld || SSL_version(ssl) == TLSVersion.v1_3.rawValue ? 2 : 1
}

private func findKey(
  _ ssl: OpaquePointer?, _ name: UnsafePointer<UInt8>?, _ nameCount: Int,
  _ session: UnsafeMutablePointer<OpaquePointer?>?
) -> Int32 {
  session?.pointee = nil
  let credentials = TLSServerCredentials.of(ssl)
  // Session tickets arrive here too; they are not text.
  guard let lookup = credentials.configuration.preSharedKeys,
    nameCount <= TLSPreSharedKey.identityBytesMaximum,
    let identity = String(validating: UnsafeBufferPointer(start: name, count: nameCount), as: UTF8.self),
    case let cipher = SSL_get_pending_cipher(ssl), TLSPreSharedKey.supports(cipher)
  else { return 1 }
  let state = TLSSessionState.of(ssl)
  if let key = lookup(identity) {
    precondition(
      TLSPreSharedKey.keyBytes.contains(key.count), "the lookup returned a key of impossible length")
    guard let found = TLSPreSharedKey.session(with: key, for: cipher) else { return 0 }
    state.pointee.identity = identity
    state.pointee.keyDigest = key.withUnsafeBytes { SHA256.hash($0) }
    session?.pointee = found
    SSL_set_num_tickets(ssl, 0)
    return 1
  }
  guard credentials.acceptsOnlyPreSharedKeys else { return 1 }
  // Treated like a wrong key, so that clients cannot probe for identities.
  state.pointee.unknownIdentity = identity
  session?.pointee = TLSPreSharedKey.session(with: SecretBytes(randomCount: 32), for: cipher)
  return session?.pointee == nil ? 0 : 1
}

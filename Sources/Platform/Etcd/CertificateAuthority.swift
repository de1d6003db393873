import COpenSSL
public import Core
public import Crypto
import Runtime

/// A certificate with its private key, both in PEM.
public struct CertifiedKey: Sendable {
  public let certificate: String
  public let key: Secret

  public init(certificate: String, key: Secret) {
    self.certificate = certificate
    self.key = key
  }
}

/// A node's own Ed25519 key as a certificate authority, for mutual TLS between the nodes of one cluster. The nodes share no authority,
/// so a node that is taken off the list of trusted keys cannot sign its way back in.
///
/// Nothing renews the certificates, and an expired one would stop the cluster. A node with a wrong clock must not lose
/// etcd either, nor issue a certificate that the others refuse. They are therefore valid at all times.
public struct CertificateAuthority: Sendable {
  /// The longest common name that X.509 allows.
  private static let nameCharactersMaximum = 64

  public let key: Ed25519.PrivateKey

  public init(_ key: Ed25519.PrivateKey) { self.key = key }

  /// Returns a certificate in PEM with which TLS trusts the authority that has a public key.
  ///
  /// A trust anchor is only a name and a key (RFC 5280, 6.1.1). Its own signature is not verified, so any key can make that signature.
  public static func anchor(for key: Ed25519.PublicKey) throws(CryptoError) -> String {
    let subject = key.encoded.withUnsafeBytes {
      EVP_PKEY_new_raw_public_key(
        NID_ED25519, nil, $0.baseAddress?.assumingMemoryBound(to: UInt8.self), $0.count)
    }
    guard let subject else { throw failure("load a public key") }
    defer { EVP_PKEY_free(subject) }
    return try certificate(
      for: subject, named: key.encoded.description, issuer: key, signer: try Ed25519.PrivateKey(),
      extensions: [
        (NID_basic_constraints, "critical,CA:TRUE,pathlen:0"), (NID_key_usage, "critical,keyCertSign"),
      ])
  }

  /// Creates a key, and a certificate that is valid for both a server and a client.
  ///
  /// - Parameter hosts: the host names and IP addresses under which clients reach the server.
  public func issue(name: String, hosts: [String]) throws(CryptoError) -> CertifiedKey {
    var extensions = [
      (NID_basic_constraints, "critical,CA:FALSE"), (NID_key_usage, "critical,digitalSignature"),
      (NID_ext_key_usage, "serverAuth,clientAuth"),
    ]
    if !hosts.isEmpty {
      extensions.append((NID_subject_alt_name, try hosts.map(Self.alternativeName).joined(separator: ",")))
    }
    let subject = try Self.generateKey()
    defer { EVP_PKEY_free(subject) }
    return CertifiedKey(
      certificate: try Self.certificate(
        for: subject, named: name, issuer: key.publicKey, signer: key, extensions: extensions),
      key: Secret(try Self.pem { PEM_write_bio_PrivateKey($0, subject, nil, nil, 0, nil, nil) }))
  }

  private static func alternativeName(_ host: String) throws(CryptoError) -> String {
    if IPAddress(host) != nil { return "IP:\(host)" }
    // A comma in the name would add further names to the certificate.
    guard (try? HostPort(parsing: "\(host):0"))?.host == host else {
      throw .malformed(format: "host", reason: "\(Quoting.quoted(host)) is not a host name or an IP address")
    }
    return "DNS:\(host)"
  }

  private static func certificate(
    for key: OpaquePointer, named name: String, issuer: Ed25519.PublicKey, signer: Ed25519.PrivateKey,
    extensions: [(Int32, String)]
  ) throws(CryptoError) -> String {
    let signingKey = signer.seed.withUnsafeBytes {
      EVP_PKEY_new_raw_private_key(
        NID_ED25519, nil, $0.baseAddress?.assumingMemoryBound(to: UInt8.self), $0.count)
    }
    guard let signingKey else { throw failure("load a private key") }
    defer { EVP_PKEY_free(signingKey) }
    guard let certificate = X509_new() else { throw failure("create a certificate") }
    defer { X509_free(certificate) }

    let subject = X509_get_subject_name(certificate)
    let commonName = String(String.UnicodeScalarView(name.unicodeScalars.prefix(nameCharactersMaximum)))
    let serial = UInt64.random(in: 1...UInt64.max)
    guard X509_set_version(certificate, Int(X509_VERSION_3)) == 1,
      ASN1_INTEGER_set_uint64(X509_get_serialNumber(certificate), serial) == 1,
      X509_NAME_add_entry_by_txt(subject, "CN", MBSTRING_UTF8, commonName, -1, -1, 0) == 1,
      X509_NAME_add_entry_by_txt(
        X509_get_issuer_name(certificate), "CN", MBSTRING_UTF8, issuer.encoded.description, -1, -1, 0) == 1,
      X509_set_pubkey(certificate, key) == 1,
      ASN1_TIME_set_string_X509(X509_getm_notBefore(certificate), "19700101000000Z") == 1,
      // RFC 5280 gives this value to certificates that do not expire.
      ASN1_TIME_set_string_X509(X509_getm_notAfter(certificate), "99991231235959Z") == 1
    else { throw failure("fill in the certificate of \(Quoting.quoted(name))") }

    var context = X509V3_CTX()
    X509V3_set_ctx(&context, nil, certificate, nil, nil, 0)
    for (identifier, value) in extensions {
      let entry = X509V3_EXT_nconf_nid(nil, &context, identifier, value)
      defer { X509_EXTENSION_free(entry) }
      guard entry != nil, X509_add_ext(certificate, entry, -1) == 1 else {
        throw failure("add \(value) to a certificate")
      }
    }
    guard X509_sign(certificate, signingKey, nil) > 0 else { throw failure("sign a certificate") }
    return try pem { PEM_write_bio_X509($0, certificate) }
  }

  private static func generateKey() throws(CryptoError) -> OpaquePointer {
    let context = EVP_PKEY_CTX_new_from_name(nil, "EC", nil)
    defer { EVP_PKEY_CTX_free(context) }
    var key: OpaquePointer?
    guard context != nil, EVP_PKEY_keygen_init(context) == 1,
      EVP_PKEY_CTX_set_group_name(context, "P-256") == 1,
      EVP_PKEY_generate(context, &key) == 1, let key
    else { throw failure("generate a P-256 key") }
    return key
  }

  private static func pem(_ write: (OpaquePointer) -> Int32) throws(CryptoError) -> String {
    guard let memory = BIO_new(BIO_s_mem()) else { throw failure("allocate a buffer") }
    defer { BIO_free(memory) }
    guard write(memory) == 1 else { throw failure("write PEM") }
    let count = BIO_ctrl_pending(memory)
    return String(unsafeUninitializedCapacity: count) {
      max(0, Int(BIO_read(memory, $0.baseAddress, Int32(count))))
    }
  }
}

/// The error for a failed call of OpenSSL. It empties the thread's error queue, which TLS expects to find empty.
private func failure(_ operation: String) -> CryptoError {
  defer { ERR_clear_error() }
  let reason = ERR_reason_error_string(ERR_peek_error()).map { String(cString: $0) }
  return .openSSL(operation: operation, queue: reason ?? "no reason given")
}

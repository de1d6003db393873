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

/// A private certificate authority with a P-256 key, for mutual TLS between the nodes of one cluster.
///
/// Nothing renews its certificates, and an expired one would stop the cluster. A node with a wrong clock must not lose
/// etcd either, nor issue a certificate that the others refuse. They are therefore valid at all times.
public struct CertificateAuthority: Sendable {
  /// The longest common name that X.509 allows.
  private static let nameCharactersMaximum = 64

  /// The authority's own certificate and key. Peers that only verify certificates need no more than the certificate.
  public let root: CertifiedKey

  /// Creates an authority with a new key.
  public init(name: String) throws(CryptoError) {
    root = try Self.sign(
      name: name, unit: "authority", by: nil,
      extensions: [
        (NID_basic_constraints, "critical,CA:TRUE,pathlen:0"), (NID_key_usage, "critical,keyCertSign"),
        (NID_subject_key_identifier, "hash"),
      ])
  }

  /// Loads an authority, and checks that the key belongs to the certificate.
  public init(_ root: CertifiedKey) throws(CryptoError) {
    _ = try Issuer(root)
    self.root = root
  }

  /// Creates a key, and a certificate that is valid for both a server and a client.
  ///
  /// - Parameter hosts: the host names and IP addresses under which clients reach the server.
  public func issue(name: String, hosts: [String]) throws(CryptoError) -> CertifiedKey {
    var extensions = [
      (NID_basic_constraints, "critical,CA:FALSE"), (NID_key_usage, "critical,digitalSignature"),
      (NID_ext_key_usage, "serverAuth,clientAuth"), (NID_subject_key_identifier, "hash"),
      (NID_authority_key_identifier, "keyid"),
    ]
    if !hosts.isEmpty {
      extensions.append((NID_subject_alt_name, try hosts.map(Self.alternativeName).joined(separator: ",")))
    }
    return try Self.sign(name: name, unit: "node", by: try Issuer(root), extensions: extensions)
  }

  private static func alternativeName(_ host: String) throws(CryptoError) -> String {
    if IPAddress(host) != nil { return "IP:\(host)" }
    // A comma in the name would add further names to the certificate.
    guard (try? HostPort(parsing: "\(host):0"))?.host == host else {
      throw .malformed(format: "host", reason: "\(Quoting.quoted(host)) is not a host name or an IP address")
    }
    return "DNS:\(host)"
  }

  /// Creates a key and its certificate, which is self-signed if there is no issuer.
  private static func sign(
    name: String, unit: String, by issuer: Issuer?, extensions: [(Int32, String)]
  ) throws(CryptoError) -> CertifiedKey {
    let key = try generateKey()
    defer { EVP_PKEY_free(key) }
    guard let certificate = X509_new() else { throw failure("create a certificate") }
    defer { X509_free(certificate) }
    defer { withExtendedLifetime(issuer) {} }

    let subject = X509_get_subject_name(certificate)
    let commonName = String(String.UnicodeScalarView(name.unicodeScalars.prefix(nameCharactersMaximum)))
    let serial = UInt64.random(in: 1...UInt64.max)
    guard X509_set_version(certificate, Int(X509_VERSION_3)) == 1,
      ASN1_INTEGER_set_uint64(X509_get_serialNumber(certificate), serial) == 1,
      X509_NAME_add_entry_by_txt(subject, "OU", MBSTRING_UTF8, unit, -1, -1, 0) == 1,
      X509_NAME_add_entry_by_txt(subject, "CN", MBSTRING_UTF8, commonName, -1, -1, 0) == 1,
      X509_set_issuer_name(certificate, X509_get_subject_name(issuer?.certificate ?? certificate)) == 1,
      X509_set_pubkey(certificate, key) == 1,
      ASN1_TIME_set_string_X509(X509_getm_notBefore(certificate), "19700101000000Z") == 1,
      // RFC 5280 gives this value to certificates that do not expire.
      ASN1_TIME_set_string_X509(X509_getm_notAfter(certificate), "99991231235959Z") == 1
    else { throw failure("fill in the certificate of \(Quoting.quoted(name))") }

    var context = X509V3_CTX()
    X509V3_set_ctx(&context, issuer?.certificate ?? certificate, certificate, nil, nil, 0)
    for (identifier, value) in extensions {
      let entry = X509V3_EXT_nconf_nid(nil, &context, identifier, value)
      defer { X509_EXTENSION_free(entry) }
      guard entry != nil, X509_add_ext(certificate, entry, -1) == 1 else {
        throw failure("add \(value) to a certificate")
      }
    }
    guard X509_sign(certificate, issuer?.key ?? key, EVP_sha256()) > 0 else {
      throw failure("sign a certificate")
    }
    return CertifiedKey(
      certificate: try pem { PEM_write_bio_X509($0, certificate) },
      key: Secret(try pem { PEM_write_bio_PrivateKey($0, key, nil, nil, 0, nil, nil) }))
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

/// An authority's certificate and key as OpenSSL's objects.
private final class Issuer {
  let certificate: OpaquePointer?
  let key: OpaquePointer?

  init(_ root: CertifiedKey) throws(CryptoError) {
    // Without a callback, OpenSSL would prompt on the terminal for the passphrase of an encrypted key.
    certificate = Self.read(root.certificate) { PEM_read_bio_X509($0, nil, { _, _, _, _ in -1 }, nil) }
    key = Self.read(root.key.reveal()) { PEM_read_bio_PrivateKey($0, nil, { _, _, _, _ in -1 }, nil) }
    defer { ERR_clear_error() }
    guard certificate != nil, X509_check_ca(certificate) == 1 else {
      throw .malformed(format: "PEM", reason: "it is not the certificate of an authority")
    }
    guard key != nil else { throw .malformed(format: "PEM", reason: "it is not an unencrypted private key") }
    guard X509_check_private_key(certificate, key) == 1 else {
      throw .invalidKey(kind: "authority", reason: "it does not belong to the certificate")
    }
  }

  deinit {
    X509_free(certificate)
    EVP_PKEY_free(key)
  }

  private static func read(_ text: String, _ parse: (OpaquePointer) -> OpaquePointer?) -> OpaquePointer? {
    text.withCString { bytes in
      guard let source = BIO_new_mem_buf(bytes, -1) else { return nil }
      defer { BIO_free(source) }
      return parse(source)
    }
  }
}

/// The error for a failed call of OpenSSL. It empties the thread's error queue, which TLS expects to find empty.
private func failure(_ operation: String) -> CryptoError {
  defer { ERR_clear_error() }
  let reason = ERR_reason_error_string(ERR_peek_error()).map { String(cString: $0) }
  return .openSSL(operation: operation, queue: reason ?? "no reason given")
}

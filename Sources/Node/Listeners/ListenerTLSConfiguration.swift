package import Configuration
package import TLS

/// TLS settings of a listener.
package struct ListenerTLSConfiguration: ConfigurationSection {
  package enum ClientCertificates: String, CaseIterable, Sendable {
    case none, optional, required
  }

  package enum Version: String, CaseIterable, Sendable {
    case v1_2 = "1.2"
    case v1_3 = "1.3"
  }

  package var certificateFile: String?
  package var keyFile: String?
  package var clientCertificates = ClientCertificates.none
  package var clientCAFile: String?
  package var preSharedKeysFile: String?
  package var minimumVersion = Version.v1_2
  package var resumesSessions = true
  package var sessionLifetime = Duration.seconds(2 * 3600)
  package var handshakeTimeout = Duration.seconds(10)
  package var handshakeBytesMaximum = 64 << 10
  package var expiryWarning = Duration.seconds(14 * 86_400)

  package var isEnabled: Bool { certificateFile != nil || preSharedKeysFile != nil }

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "certificate_file", \.certificateFile, .path,
      "Certificate chain (PEM), the server's certificate first; reloaded on SIGHUP.")
    section.key(
      "key_file", \.keyFile, .path,
      "Private key of the certificate (PEM, no passphrase); reloaded on SIGHUP.")
    section.key(
      "client_certificates", \.clientCertificates, .choice,
      "Client certificates: not requested, optional, or required.")
    section.key(
      "client_ca_file", \.clientCAFile, .path,
      "CA certificates (PEM) for client certificates; reloaded on SIGHUP.")
    section.key(
      "psk_file", \.preSharedKeysFile, .path,
      "Pre-shared keys, one identity:key per line with the key in hexadecimal; reloaded on SIGHUP. Without a certificate, only clients with such a key can connect."
    )
    section.key(
      "minimum_version", \.minimumVersion, .choice,
      "Minimum TLS version; always 1.3 with pre-shared keys only.")
    section.key(
      "resumes_sessions", \.resumesSessions, .bool, "Allow session resumption with tickets.")
    section.key(
      "session_lifetime", \.sessionLifetime, .duration(.seconds(60) ... .seconds(7 * 86_400)),
      "Lifetime of sessions for resumption.")
    section.key(
      "handshake_timeout", \.handshakeTimeout, .duration(.milliseconds(100) ... .seconds(300)),
      "Timeout for the handshake.")
    section.key(
      "handshake_bytes_maximum", \.handshakeBytesMaximum, .bytes(4 << 10...16 << 20),
      "Maximum number of bytes from a client during the handshake.")
    section.key(
      "expiry_warning", \.expiryWarning, .duration(.zero ... .seconds(365 * 86_400)),
      "Log a warning at start and on SIGHUP when the certificate expires within this time.")
    section.constraint("a certificate and its key must be set together", \.certificateFile, \.keyFile) {
      ($0.certificateFile == nil) == ($0.keyFile == nil)
    }
    section.constraint(
      "client certificates and their CA must be set together", \.clientCertificates,
      \.clientCAFile
    ) { ($0.clientCertificates == .none) == ($0.clientCAFile == nil) }
    section.constraint(
      "client certificates require a server certificate", \.clientCertificates, \.certificateFile
    ) { $0.clientCertificates == .none || $0.certificateFile != nil }
  }
}

extension ListenerTLSConfiguration {
  /// - Parameter applicationProtocols: names for ALPN.
  package func server(
    applicationProtocols: [String], preSharedKeys: TLSServerConfiguration.PreSharedKeyLookup?
  ) -> TLSServerConfiguration {
    var server = TLSServerConfiguration()
    if let certificateFile, let keyFile {
      server.identities = [TLSIdentity(certificateFile: certificateFile, keyFile: keyFile)]
    }
    server.applicationProtocols = applicationProtocols
    if let clientCAFile {
      switch clientCertificates {
      case .none: break
      case .optional: server.clientCertificates = .optional(authoritiesFile: clientCAFile)
      case .required: server.clientCertificates = .required(authoritiesFile: clientCAFile)
      }
    }
    server.preSharedKeys = preSharedKeys
    server.minimumVersion = minimumVersion == .v1_3 ? .v1_3 : .v1_2
    server.resumesSessions = resumesSessions
    server.sessionLifetime = sessionLifetime
    server.handshakeTimeout = handshakeTimeout
    server.handshakeBytesMaximum = handshakeBytesMaximum
    return server
  }

  /// The configuration key with the value `path`; nil for none.
  package func key(of path: String) -> String? {
    switch path {
    case certificateFile: "certificate_file"
    case keyFile: "key_file"
    case clientCAFile: "client_ca_file"
    case preSharedKeysFile: "psk_file"
    default: nil
    }
  }
}

import CommandLine
package import Configuration
package import TLS

/// An entry of `tls`: the certificate and the TLS settings of some ports, or of all.
package struct ListenerTLSConfiguration: ConfigurationSection {
  package enum ClientCertificates: String, CaseIterable, Sendable {
    case none, optional, required
  }

  package enum Version: String, CaseIterable, Sendable {
    case v1_2 = "1.2"
    case v1_3 = "1.3"
  }

  /// Empty for all ports that no other entry names.
  package var ports: [ClientPort] = []
  package var certificateFile: String?
  package var keyFile: String?
  package var clientCertificates = ClientCertificates.none
  package var clientCAFile: String?
  package var preSharedKeysFile: String?
  package var minimumVersion = Version.v1_2

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.list(
      "ports", \.ports, of: .choice, count: 0...ClientPort.allCases.count,
      "Ports that use this entry. Default: all ports that no other entry names.")
    section.key(
      "certificate_file", \.certificateFile, .path,
      "Certificate chain (PEM), the server's certificate first; reloaded when it changes.")
    section.key(
      "key_file", \.keyFile, .path,
      "Private key of the certificate (PEM, no passphrase); reloaded when it changes.")
    section.key(
      "client_certificates", \.clientCertificates, .choice,
      "Client certificates: not requested, optional, or required.")
    section.key(
      "client_ca_file", \.clientCAFile, .path,
      "CA certificates (PEM) for client certificates; reloaded when it changes.")
    section.key(
      "psk_file", \.preSharedKeysFile, .path,
      "Pre-shared keys, one identity:key per line with the key in hexadecimal; reloaded when it changes. Without a certificate, only clients with such a key can connect."
    )
    section.key(
      "minimum_version", \.minimumVersion, .choice,
      "Minimum TLS version; always 1.3 with pre-shared keys only.")
    section.constraint("TLS needs a certificate or pre-shared keys", \.certificateFile, \.preSharedKeysFile) {
      $0.certificateFile != nil || $0.preSharedKeysFile != nil
    }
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

extension NodeConfiguration {
  package func hasTLS(on port: ClientPort) -> Bool { !tlsEntries(of: port).isEmpty }

  /// The index of the port's entry in `tls`; nil for a port without TLS.
  func tlsEntry(of port: ClientPort) throws -> Int? {
    let entries = tlsEntries(of: port)
    // Choosing one of them could silently drop a demand for client certificates.
    guard entries.count <= 1 else {
      throw CommandFailure(
        .configuration, "tls[\(entries[0])] and tls[\(entries[1])] both apply to the port \(port.rawValue)",
        hint: "name each port in one entry, and leave out `ports` in at most one entry")
    }
    return entries.first
  }

  private func tlsEntries(of port: ClientPort) -> [Int] {
    let naming = tls.indices.filter { tls[$0].ports.contains(port) }
    return naming.isEmpty ? tls.indices.filter { tls[$0].ports.isEmpty } : naming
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

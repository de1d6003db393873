import CommandLine
package import Configuration
package import HTTP
package import HTTPServer
package import Observability
package import Runtime

/// An HTTP listener. Each listener of the node is a section of this type with its own defaults.
package struct ListenerConfiguration: ConfigurationSection {
  /// The log level of requests.
  package enum AccessLog: String, CaseIterable, Sendable {
    case none, trace, debug, info

    var level: LogLevel? {
      switch self {
      case .none: nil
      case .trace: .trace
      case .debug: .debug
      case .info: .info
      }
    }
  }

  package var addresses: [ListenAddress] = []
  package var accessLog = AccessLog.debug
  package var requestsPerConnectionMaximum = 100_000
  package var unreadBodyBytesMaximum = 64 << 10
  package var tls = ListenerTLSConfiguration()
  package var http2 = HTTP2Configuration()
  package var limits = HTTP1Limits()
  package var timeouts = HTTPTimeouts()
  package var connections = SocketServer.Limits()
  package var proxies = ProxyConfiguration()

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.list(
      "listen", \.addresses, of: .listenAddress, count: 0...16,
      "Addresses to listen on. A host is an IP address of this machine, 0.0.0.0 or [::] for all, or localhost; port 0 picks a free port."
    )
    section.key(
      "access_log", \.accessLog, .choice,
      "Log level of requests; log.level decides which levels are written.")
    section.key(
      "requests_per_connection_maximum", \.requestsPerConnectionMaximum, .integer(1...1_000_000_000),
      "Close a connection after this many requests, so that clients spread over threads and nodes again.")
    section.key(
      "unread_body_bytes_maximum", \.unreadBodyBytesMaximum, .bytes(0...1 << 30),
      "Maximum size of an unread body that is discarded to keep the connection open.")
    section.section("tls", \.tls, "TLS. Enabled when a certificate or a file of pre-shared keys is set.")
    section.section("http2", \.http2, "HTTP/2 and its limits for each connection.")
    section.section("limits", \.limits, "Size limits of requests.")
    section.section("timeouts", \.timeouts, "Timeouts.")
    section.section("connections", \.connections, "Limits on concurrent connections.")
    section.section("proxies", \.proxies, "Trusted proxies that forward the client's address.")
  }
}

extension ListenerConfiguration {
  /// The defaults of the admin port.
  package static var admin: ListenerConfiguration {
    var listener = ListenerConfiguration()
    listener.addresses = [.tcp(HostPort(host: "127.0.0.1", port: 7070))]
    listener.connections.connectionsMaximum = 256
    listener.connections.connectionsPerAddressMaximum = 256
    // Each route has a limit of its own, and only imports come near this one.
    listener.limits.bodyBytesMaximum = 1 << 40
    return listener
  }

  /// The defaults of the gRPC port: without an address it is disabled.
  package static var grpc: ListenerConfiguration {
    var listener = ListenerConfiguration()
    listener.connections.connectionsMaximum = 10_000
    listener.connections.connectionsPerAddressMaximum = 1000
    return listener
  }

  /// The configuration of the HTTP server.
  ///
  /// - Parameters:
  ///   - name: the server's name in metrics and logs.
  ///   - health: for the health routes of a public port.
  package func server(name: String, tls: ListenerTLS?, health: Health? = nil) throws
    -> HTTPServer.Configuration
  {
    var resolved: [SocketAddress] = []
    for address in addresses { resolved.append(try SocketAddress(resolving: address, key: "\(name).listen")) }
    var server = HTTPServer.Configuration(name: name, addresses: resolved)
    server.tls = tls?.context
    server.limits = limits
    server.http2 = http2.isEnabled ? http2.limits : nil
    server.timeouts = timeouts
    server.connections = connections
    server.requestsPerConnectionMaximum = requestsPerConnectionMaximum
    server.unreadBodyBytesMaximum = unreadBodyBytesMaximum
    server.accessLogLevel = accessLog.level
    server.proxies = proxies.trust
    server.health = health
    return server
  }
}

extension ListenAddress {
  /// False for Unix sockets, behind which a public server may be.
  var isLoopback: Bool {
    guard case .tcp(let address) = self else { return false }
    return address.host == "localhost" || IPAddress(address.host[...])?.isLoopback ?? false
  }

  /// True if other machines can connect to the address.
  var isOnNetwork: Bool {
    if case .unix = self { false } else { !isLoopback }
  }
}

extension SocketAddress {
  /// Converts an address to listen on. Host names other than `localhost` are refused, because their address may
  /// change between two starts.
  ///
  /// - Parameter key: the configuration key, for errors.
  package init(resolving address: ListenAddress, key: String) throws {
    switch address {
    case .unix(let path):
      self = .unix(path: path)
    case .tcp(let endpoint):
      let host = endpoint.host == "localhost" ? "127.0.0.1" : endpoint.host
      guard let ip = IPAddress(host[...]) else {
        throw CommandFailure(
          .configuration, "\(key): cannot listen on \(address): \"\(endpoint.host)\" is not an IP address",
          hint: "use an address of this machine, or 0.0.0.0 for all of them")
      }
      self = .ip(ip, port: endpoint.port)
    }
  }
}

/// Trusted proxies in front of a listener.
package struct ProxyConfiguration: ConfigurationSection {
  /// The header with the client's address.
  package enum Field: String, CaseIterable, Sendable {
    case forwarded = "forwarded"
    case xForwarded = "x-forwarded"
    case cloudflare = "cf-connecting-ip"
  }

  package var trusted: [NetworkPrefix] = []
  package var field = Field.forwarded

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.list(
      "trusted", \.trusted, of: .network, count: 0...256,
      "Networks of trusted proxies. Forwarding headers from other addresses are ignored.")
    section.key(
      "field", \.field, .choice,
      "Header set by the proxies: Forwarded, X-Forwarded-For or CF-Connecting-IP, the last two with X-Forwarded-Proto. The proxies must replace or extend it; the others are ignored."
    )
  }

  /// nil when no proxy is trusted.
  package var trust: TrustedProxies? {
    let field: TrustedProxies.Field =
      switch field {
      case .forwarded: .forwarded
      case .xForwarded: .xForwarded
      case .cloudflare: .cloudflare
      }
    return trusted.isEmpty ? nil : TrustedProxies(networks: trusted, field: field)
  }
}

extension ValueFormat where Value == NetworkPrefix {
  /// A network in CIDR notation, or an address.
  package static var network: ValueFormat {
    ValueFormat(
      name: "network", accepted: "an address, or a network such as 10.0.0.0/8 or fd00::/8",
      placeholder: "NETWORK",
      read: { text throws(ValueFormatError) in
        guard let network = NetworkPrefix(text) else { throw .malformed("is not a network") }
        return network
      },
      write: \.description)
  }
}

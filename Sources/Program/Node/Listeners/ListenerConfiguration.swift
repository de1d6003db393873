import CommandLine
package import Configuration
package import HTTP
import HTTPServer
import Observability
package import Runtime
import TablesGateway

/// A port for clients. The section of its service has its addresses, and `listeners` and `tls` describe the rest.
package enum ClientPort: String, CaseIterable, Sendable {
  case admin, grpc, kafka, sync, tables, webdav, bangumi

  /// The section with the key `listen`.
  var section: String {
    switch self {
    case .admin, .grpc, .kafka: rawValue
    case .sync: "sync.http"
    case .tables: "projections.http"
    case .webdav: "files.http"
    case .bangumi: "bangumi.http"
    }
  }

  fileprivate var defaultConnections: (total: Int, perAddress: Int) {
    switch self {
    case .admin: (256, 256)
    case .grpc: (10_000, 1000)
    case .kafka, .bangumi: (16_384, 4096)
    case .sync: (100_000, 10_000)
    case .tables: (25_000, 25_000)
    case .webdav: (1000, 1000)
    }
  }

  /// True if the port takes files or imports. Its routes then limit bodies themselves, and tell clients the reason.
  fileprivate var takesUploads: Bool { self == .admin || self == .sync || self == .webdav }
}

/// The addresses of an HTTP port.
package struct ListenerConfiguration: ConfigurationSection {
  package var addresses: [ListenAddress] = []

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) { section.listen(\.addresses) }
}

/// The admin port trusts only proxies of its own, because these proxies may sign users in.
package struct AdminPortConfiguration: ConfigurationSection {
  package var addresses: [ListenAddress] = [.tcp(HostPort(host: "127.0.0.1", port: 7070))]
  package var proxies = ProxyConfiguration()

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.listen(\.addresses)
    section.section("proxies", \.proxies, "Trusted proxies in front of the admin port.")
  }
}

extension SectionDeclaration {
  fileprivate mutating func listen(_ addresses: FieldPath<Section, [ListenAddress]>) {
    list(
      "listen", addresses, of: .listenAddress, count: 0...16,
      "Addresses to listen on. A host is an IP address of this machine, 0.0.0.0 or [::] for all, or localhost; port 0 picks a free port."
    )
  }
}

/// The settings that the ports for clients share. The other limits of HTTP are the defaults of `HTTPServer.Configuration`.
package struct ListenersConfiguration: ConfigurationSection {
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

  var accessLog = AccessLog.debug
  var bodyBytesMaximum = HTTP1Limits().bodyBytesMaximum
  var idleTimeout = HTTPTimeouts().idle
  var transferTimeout = HTTPTimeouts().body
  var connectionsMaximum: Int?
  var connectionsPerAddressMaximum: Int?
  package var proxies = ProxyConfiguration()

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    func defaults(_ limit: (ClientPort) -> Int) -> String {
      ClientPort.allCases.map { "\($0.rawValue) \(limit($0))" }.joined(separator: ", ")
    }
    section.key(
      "access_log", \.accessLog, .choice,
      "Log level of HTTP requests; logging.level decides which levels are written.")
    section.key(
      "body_bytes_maximum", \.bodyBytesMaximum, .bytes(0...1 << 60),
      "Maximum size of a request body on the ports grpc, tables and bangumi. The ports that take files and imports have a limit for each route."
    )
    section.key(
      "idle_timeout", \.idleTimeout, .duration(.milliseconds(100) ... .seconds(86_400)),
      "Close an HTTP connection that is idle for this time between two requests, or before the first.")
    section.key(
      "transfer_timeout", \.transferTimeout, .duration(.milliseconds(100) ... .seconds(3600)),
      "Time for an HTTP client to send the head of a request, to send the body, or to receive the response. Bodies get one more second for each \(HTTPTimeouts().bytesPerSecondMinimum) bytes."
    )
    section.key(
      "connections_maximum", \.connectionsMaximum, .integer(1...1_000_000),
      "Maximum number of connections to each port. Further connections wait. Default: \(defaults { $0.defaultConnections.total })."
    )
    section.key(
      "connections_per_address_maximum", \.connectionsPerAddressMaximum, .integer(1...1_000_000),
      "Maximum number of connections to each port from one address, which may be a proxy's. Further connections are closed. Default: \(defaults { $0.defaultConnections.perAddress })."
    )
    section.section(
      "proxies", \.proxies, "Trusted proxies in front of the HTTP ports, apart from the admin port.")
  }

  package var adminConnectionsMaximum: Int { connections(of: .admin).connectionsMaximum }

  func connections(of port: ClientPort) -> SocketServer.Limits {
    var limits = SocketServer.Limits()
    limits.connectionsMaximum = connectionsMaximum ?? port.defaultConnections.total
    limits.connectionsPerAddressMaximum = connectionsPerAddressMaximum ?? port.defaultConnections.perAddress
    return limits
  }
}

extension NodeConfiguration {
  func socketAddresses(of port: ClientPort) throws -> [SocketAddress] {
    let addresses =
      switch port {
      case .admin: admin.addresses
      case .grpc: grpc.addresses
      case .kafka: kafka.addresses
      case .sync: sync.http.addresses
      case .tables: projections.http.listener.addresses
      case .webdav: files.http.addresses
      case .bangumi: bangumi.http.addresses
      }
    return try addresses.map { try SocketAddress(resolving: $0, key: "\(port.section).listen") }
  }

  /// The HTTP server of a port, still without TLS.
  ///
  /// - Parameter name: the server's name in metrics and logs.
  func httpServer(of port: ClientPort, name: String) throws -> HTTPServer.Configuration {
    var server = HTTPServer.Configuration(name: name, addresses: try socketAddresses(of: port))
    server.limits.bodyBytesMaximum = port.takesUploads ? 1 << 40 : listeners.bodyBytesMaximum
    server.timeouts.idle = listeners.idleTimeout
    server.timeouts.head = listeners.transferTimeout
    server.timeouts.body = listeners.transferTimeout
    server.timeouts.response = listeners.transferTimeout
    server.connections = listeners.connections(of: port)
    server.accessLogLevel = listeners.accessLog.level
    server.proxies = (port == .admin ? admin.proxies : listeners.proxies).trust
    server.pageGuard = pageGuard(of: port)
    return server
  }

  private func pageGuard(of port: ClientPort) -> PageGuard? {
    var pages = PageGuard { port == .admin || port == .webdav || port == .tables && TablesPath.isPage($0) }
    switch port {
    // These APIs exist for the apps of other sites, and a browser never adds their credentials by itself.
    case .sync, .bangumi: return nil
    case .admin:
      pages.hosts = console.hosts
      pages.hostsKey = "console.hosts"
    case .tables:
      pages.origins = projections.http.origins
      pages.hostsKey = "projections.http.origins"
    case .grpc, .kafka, .webdav: break
    }
    return pages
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
      "Header set by the proxies: Forwarded, X-Forwarded-For or CF-Connecting-IP, the last two with X-Forwarded-Proto. The proxies must replace or extend this header. The other headers are ignored."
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

import CommandLine
import Features
package import HTTPServer
import Observability
import RelayGateway
package import Runtime

/// A way for clients to reach a feature, as the banner and the admin API show it.
package struct ListenerStatus: Sendable {
  package let name: String
  /// The page to link to; nil if the protocol is not HTTP.
  package let path: String?
  /// Empty until the listener is open.
  package var addresses: [SocketAddress] = []
  package var isEncrypted = false
  /// The directories of mounts, which take the place of addresses.
  package var directories: [String] = []
  /// The key that would turn the listener on; nil if it is on.
  package var keyToEnable: String?

  package init(_ name: String, path: String? = "/") {
    self.name = name
    self.path = path
  }

  package func at(_ addresses: [SocketAddress], isEncrypted: Bool) -> ListenerStatus {
    var open = self
    open.addresses = addresses
    open.isEncrypted = isEncrypted
    return open
  }

  /// The URLs, or the plain addresses or directories, that a client uses.
  package var locations: [String] {
    directories
      + addresses.map { address in
        guard case .ip = address, let path else { return "\(address)" }
        return "\(isEncrypted ? "https" : "http")://\(address)\(path)"
      }
  }
}

extension NodeContext {
  /// Loads the certificates of a listener, which SIGHUP reloads from then on; nil without TLS.
  func tls(of port: ClientPort, in node: NodeConfiguration, applicationProtocols: [String]) throws
    -> ListenerTLS?
  {
    guard let index = try node.tlsEntry(of: port) else { return nil }
    let tls = try ListenerTLS(
      port.section, node.tls[index], entry: "tls[\(index)]", applicationProtocols: applicationProtocols,
      logger: logger("tls"), metrics: metrics, time: time)
    provide(tls)
    return tls
  }

  /// Prepares the HTTP server of a port.
  ///
  /// - Parameters:
  ///   - name: the server's name in metrics, if that is not the name of the port's section.
  ///   - reportsHealth: true for a public port, whose load balancer asks it for the node's health.
  ///   - relayed: set for a port that the followers of a cluster relay to their leader.
  package func server(
    of port: ClientPort, in node: NodeConfiguration, name: String? = nil, reportsHealth: Bool = false,
    relayedAs relayed: ListenerStatus? = nil
  )
    throws -> HTTPServer.Configuration
  {
    var server = try node.httpServer(of: port, name: name ?? port.section)
    server.tls = try tls(of: port, in: node, applicationProtocols: ["h2", "http/1.1"])?.context
    server.health = reportsHealth ? health : nil
    if let relayed { provide(RelayedPort(listener: relayed, server: server)) }
    return server
  }
}

extension FeatureScope {
  /// Opens an HTTP server until the feature stops.
  ///
  /// - Parameter share: the part of the remaining time that open requests get at the stop. The rest is for the features that
  ///   stop later.
  package func listen(
    _ configuration: HTTPServer.Configuration, as listener: ListenerStatus? = nil, share: Double = 0.6,
    handler: some HTTPHandler
  ) async throws {
    func open(after predecessor: SocketServer?) throws -> HTTPServer {
      var configuration = configuration
      configuration.predecessor = predecessor
      return try HTTPServer(
        configuration, on: loops, time: time, metrics: metrics, logger: logger, handler: handler)
    }
    let relay = features.started(RelayFeature.self) ?? nil
    let server = try await relay?.handOver(configuration.name, to: open) ?? open(after: nil)
    opened(listener, at: server.addresses, isEncrypted: configuration.tls != nil, share: share) {
      await server.drain(within: $0)
    }
  }

  /// Announces the addresses of a server of any protocol, and drains it at the stop.
  ///
  /// - Parameter drain: returns the number of connections that it had to cut.
  func opened(
    _ listener: ListenerStatus?, at addresses: [SocketAddress], isEncrypted: Bool, share: Double = 0.6,
    drain: @escaping @Sendable (Duration) async -> Int
  ) {
    for address in addresses {
      logger.info("listening", ["address": .describing(address), "tls": .bool(isEncrypted)])
    }
    if let listener { provide(listener.at(addresses, isEncrypted: isEncrypted)) }
    onStop { [time, logger] deadline in
      let cut = await drain(deadline.since(time.monotonic) * share)
      if cut > 0 { logger.warning("connections cut at the deadline", ["count": .int(cut)]) }
    }
  }
}
